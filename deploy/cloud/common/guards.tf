# Refuses a plan that would give a cluster that cannot work, or would end the one that runs.

locals {
  fixed = jsonencode(merge(var.fixed, { ipv6_only = var.ipv6_only }))
  # Neither releases nor repositories' archives can be fetched from there by IPv6.
  github = "(?i)https://([^/@]*@)?((www|api|codeload)\\.)?github\\.com[:/]"
}

resource "terraform_data" "guards" {
  input = local.fixed

  lifecycle {
    ignore_changes = [input]

    precondition {
      condition     = !strcontains(var.archive_url, "-linux-${var.architecture == "amd64" ? "arm64" : "amd64"}.tar.gz")
      error_message = "The archive is not for ${var.architecture}. Change archive_url or architecture."
    }

    precondition {
      condition     = !var.ipv6_only || strcontains(var.admin_cidr, ":")
      error_message = "With ipv6_only, you reach the machines only by IPv6. Set admin_cidr to your IPv6 range."
    }

    precondition {
      condition     = !var.ipv6_only || !can(regex(local.github, "${var.archive_url} ${lookup(local.given, "manifests", "")}"))
      error_message = "With ipv6_only, the machines cannot reach github.com, which has no IPv6 address. Serve archive_url and the setting manifests from a host that has one."
    }

    postcondition {
      condition     = self.input == local.fixed
      error_message = "This change would cut off or replace all machines. The cluster was made with ${self.input}: go back to that. For a new cluster, then run `tofu destroy`."
    }
  }
}
