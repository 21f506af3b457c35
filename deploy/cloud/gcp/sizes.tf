# The image, the sizes and the zones. Google tends to preempt machines of one size in one zone together.

data "google_compute_zones" "all" {
  region     = local.region
  depends_on = [google_project_service.needed]
}

data "google_compute_machine_types" "offered" {
  count      = var.machines
  zone       = local.machine_zones[count.index]
  filter     = join(" OR ", formatlist("(name = \"%s\")", local.sizes))
  depends_on = [google_project_service.needed]
}

locals {
  image = { amd64 = "debian-cloud/debian-13", arm64 = "debian-cloud/debian-13-arm64" }[var.architecture]
  default_sizes = {
    amd64 = { main = ["e2-small", "t2d-standard-1", "n2d-highcpu-2"], batch = "e2-standard-2" }
    arm64 = { main = ["c4a-standard-1", "t2a-standard-1"], batch = "c4a-standard-2" }
  }
  sizes      = coalescelist(var.machine_types, compact([var.machine_type]), local.default_sizes[var.architecture].main)
  batch_size = coalesce(var.batch_machine_type, local.default_sizes[var.architecture].batch)
  # The disks that a size accepts depend on its generation, the first digit of its name.
  disk_types = {
    for size in distinct(concat(local.sizes, [local.batch_size])) :
    size => {
      ssd      = can(regex("^[a-z][4-9]", size)) ? "hyperdisk-balanced" : "pd-balanced"
      cheapest = can(regex("^[a-z][4-9]", size)) ? "hyperdisk-balanced" : can(regex("^[a-z]3", size)) ? "pd-balanced" : "pd-standard"
    }
  }

  region = join("-", slice(split("-", var.zone), 0, 2))
  # Zones with longer names are for accelerators.
  regular_zones = [for zone in sort(data.google_compute_zones.all.names) : zone if can(regex("-[a-z]$", zone))]
  zones         = coalescelist(var.zones, distinct(concat([var.zone], local.regular_zones)))
  machine_zones = [for number in range(var.machines) : element(local.zones, var.close_together ? 0 : number)]

  # Custom sizes are in no list. If a zone really offers none of the sizes, Google's error says so.
  machine_sizes = [
    for number, offers in data.google_compute_machine_types.offered :
    element(coalescelist([for size in local.sizes : size if contains(offers.machine_types[*].name, size) || strcontains(size, "custom")], local.sizes), number)
  ]
}
