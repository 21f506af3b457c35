# The bucket for backups.

resource "google_storage_bucket" "backups" {
  count                       = var.backups ? 1 : 0
  name                        = coalesce(var.bucket, "kagero-${uuid()}")
  location                    = local.region
  uniform_bucket_level_access = true
  force_destroy               = true

  # By default, Google bills each deleted object for seven more days.
  soft_delete_policy {
    retention_duration_seconds = 0
  }

  # The parts of an upload that an eviction has cut are billed, and no listing shows them.
  lifecycle_rule {
    condition {
      age = 1
    }
    action {
      type = "AbortIncompleteMultipartUpload"
    }
  }

  # Another name would delete the backups.
  lifecycle {
    ignore_changes = [name]
  }
}

resource "google_storage_bucket_iam_member" "backups" {
  count  = var.backups ? 1 : 0
  bucket = google_storage_bucket.backups[0].name
  role   = "roles/storage.objectAdmin"
  member = "serviceAccount:${google_service_account.kagero.email}"
}
