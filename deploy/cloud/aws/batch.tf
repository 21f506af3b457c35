# The pool `batch`: Spot workers, whose number the leader sets. A change applies only to workers that are created after it.

data "aws_ami" "batch" {
  count              = var.batch_disk_gb == null ? 0 : module.common.batch_pools
  include_deprecated = true

  filter {
    name   = "image-id"
    values = [data.aws_ssm_parameter.debian.insecure_value]
  }
}

resource "aws_launch_template" "batch" {
  count       = module.common.batch_pools
  name_prefix = "kagero-batch-"
  image_id    = data.aws_ssm_parameter.debian.value
  key_name    = var.key_name
  user_data   = base64encode(module.common.worker.user_data)

  dynamic "block_device_mappings" {
    for_each = data.aws_ami.batch[*].root_device_name
    content {
      device_name = block_device_mappings.value
      ebs {
        volume_size           = var.batch_disk_gb
        delete_on_termination = true
      }
    }
  }

  # Unlike a NAT gateway, public addresses cost nothing while the pool is empty.
  network_interfaces {
    security_groups             = [aws_security_group.kagero.id]
    associate_public_ip_address = !var.ipv6_only
    ipv6_address_count          = var.ipv6_only ? 1 : null
    delete_on_termination       = true
  }

  # A name made from the address could be that of a Node whose machine has just gone.
  private_dns_name_options {
    hostname_type = "resource-name"
  }

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
    http_protocol_ipv6          = var.ipv6_only ? "enabled" : "disabled"
  }
}

resource "aws_autoscaling_group" "batch" {
  count                     = module.common.batch_pools
  name_prefix               = "kagero-batch-"
  min_size                  = 0
  max_size                  = var.batch_machines
  vpc_zone_identifier       = local.batch_subnets[*].id
  wait_for_capacity_timeout = "0"
  # It would end busy workers after the leader has removed idle ones.
  suspended_processes = ["AZRebalance"]

  mixed_instances_policy {
    instances_distribution {
      on_demand_percentage_above_base_capacity = 0
      spot_allocation_strategy                 = "price-capacity-optimized"
    }

    launch_template {
      launch_template_specification {
        launch_template_id = aws_launch_template.batch[0].id
        version            = aws_launch_template.batch[0].latest_version
      }

      dynamic "override" {
        for_each = coalescelist([for size in local.batch_sizes : size if length(local.zones_of[size]) > 0], local.batch_sizes)
        content {
          instance_type = override.value
        }
      }
    }
  }

  dynamic "tag" {
    for_each = { Name = "kagero-batch", kagero-pool = "batch" }
    content {
      key                 = tag.key
      value               = tag.value
      propagate_at_launch = true
    }
  }

  lifecycle {
    ignore_changes = [desired_capacity]
  }
}
