# The pool `batch`: Spot workers, whose number the leader sets. A change applies only to workers that are created after it.

resource "google_compute_instance_template" "batch" {
  provider     = google-beta
  count        = module.common.batch_pools
  name_prefix  = "kagero-batch-"
  region       = local.region
  machine_type = local.batch_size
  tags         = ["kagero"]
  metadata     = { startup-script = module.common.worker.startup_script, kagero-notice-seconds = local.notice_seconds }

  scheduling {
    provisioning_model          = "SPOT"
    preemptible                 = true
    automatic_restart           = false
    instance_termination_action = "STOP"
    on_host_maintenance         = "TERMINATE"

    preemption_notice_duration {
      seconds = local.notice_seconds
    }
  }

  disk {
    source_image = local.image
    disk_type    = local.disk_types[local.batch_size].cheapest
    disk_size_gb = var.batch_disk_gb
  }

  network_interface {
    subnetwork = google_compute_subnetwork.batch[0].id
    stack_type = local.stack_type

    dynamic "ipv6_access_config" {
      for_each = var.ipv6_only ? ["public"] : []
      content {
        network_tier = "PREMIUM"
      }
    }
  }

  # A template cannot be changed, nor deleted while the group names it.
  lifecycle {
    create_before_destroy = true
  }
}

resource "google_compute_instance_group_manager" "batch" {
  count              = module.common.batch_pools
  name               = "kagero-batch"
  base_instance_name = "kagero-batch"
  zone               = var.zone
  target_size        = 0

  version {
    instance_template = google_compute_instance_template.batch[0].self_link
  }

  # The leader finds an empty group by this label.
  all_instances_config {
    labels = { kagero-pool = "batch" }
  }

  update_policy {
    type                  = "OPPORTUNISTIC"
    minimal_action        = "REPLACE"
    max_unavailable_fixed = 1
  }

  # Another zone would replace the group with its machines.
  lifecycle {
    ignore_changes = [target_size, zone]
  }
}

resource "google_compute_subnetwork" "batch" {
  count                    = module.common.batch_pools
  name                     = "kagero-batch"
  network                  = google_compute_network.kagero.id
  region                   = local.region
  ip_cidr_range            = "10.0.16.0/20"
  stack_type               = local.stack_type
  ipv6_access_type         = var.ipv6_only ? "EXTERNAL" : null
  private_ip_google_access = true
}

# With Cloud NAT, the workers need no quota of public addresses.
resource "google_compute_router" "batch" {
  count   = var.ipv6_only ? 0 : module.common.batch_pools
  name    = "kagero-batch"
  network = google_compute_network.kagero.id
  region  = local.region
}

resource "google_compute_router_nat" "batch" {
  count                              = length(google_compute_router.batch)
  name                               = "kagero-batch"
  router                             = google_compute_router.batch[0].name
  region                             = local.region
  nat_ip_allocate_option             = "AUTO_ONLY"
  min_ports_per_vm                   = 512 # 126 workers share one address.
  source_subnetwork_ip_ranges_to_nat = "LIST_OF_SUBNETWORKS"

  subnetwork {
    name                    = google_compute_subnetwork.batch[0].id
    source_ip_ranges_to_nat = ["ALL_IP_RANGES"]
  }
}
