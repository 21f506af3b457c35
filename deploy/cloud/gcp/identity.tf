# The machines with the secret may start and stop the project's machines, and resize its groups. Workers have no identity.

resource "google_service_account" "kagero" {
  account_id = "kagero"
  depends_on = [google_project_service.needed]
}

resource "google_project_iam_custom_role" "kagero" {
  role_id = "kagero_${substr(sha256(uuid()), 0, 8)}"
  title   = "Nodes of a Kagero cluster"
  permissions = [
    "compute.instanceGroupManagers.get",
    "compute.instanceGroupManagers.list",
    "compute.instanceGroupManagers.update",
    "compute.instances.get",
    "compute.instances.list",
    "compute.instances.start",
    "compute.instances.stop",
    "compute.zoneOperations.get",
  ]
  depends_on = [google_project_service.needed]

  # The id is random, because Google blocks that of a deleted role for weeks.
  lifecycle {
    ignore_changes = [role_id]
  }
}

resource "google_project_iam_member" "kagero" {
  project = var.project
  role    = google_project_iam_custom_role.kagero.id
  member  = "serviceAccount:${google_service_account.kagero.email}"
}
