terraform {
  required_providers {
    kubernetes = { source = "registry.terraform.io/hashicorp/kubernetes" }
  }
}

provider "kubernetes" {}

variable "replicas" { default = 1 }

resource "kubernetes_namespace_v1" "shop" {
  metadata { name = "terraform-task" }
}

resource "kubernetes_secret_v1" "key" {
  metadata {
    name      = "key"
    namespace = kubernetes_namespace_v1.shop.metadata[0].name
  }
  data = { key = "value" }
}

# It waits for the rollout.
resource "kubernetes_deployment_v1" "web" {
  metadata {
    name      = "web"
    namespace = kubernetes_namespace_v1.shop.metadata[0].name
  }
  spec {
    replicas = var.replicas
    selector { match_labels = { app = "web" } }
    template {
      metadata { labels = { app = "web" } }
      spec {
        container {
          name    = "web"
          image   = "busybox:1.36"
          command = ["sh", "-c", "trap exit TERM; sleep infinity & wait"]
          env_from {
            secret_ref { name = kubernetes_secret_v1.key.metadata[0].name }
          }
          resources { requests = { cpu = "10m", memory = "1Mi" } }
        }
      }
    }
  }
}

resource "kubernetes_service_v1" "web" {
  metadata {
    name      = "web"
    namespace = kubernetes_namespace_v1.shop.metadata[0].name
  }
  spec {
    selector = { app = "web" }
    port {
      port        = 80
      target_port = 8080
    }
  }
}

# The provider reads its type from /openapi/v2.
resource "kubernetes_manifest" "policy" {
  manifest = {
    apiVersion = "networking.k8s.io/v1"
    kind       = "NetworkPolicy"
    metadata   = { name = "web", namespace = kubernetes_namespace_v1.shop.metadata[0].name }
    spec = {
      podSelector = { matchLabels = { app = "web" } }
      policyTypes = ["Ingress"]
      ingress     = [{ ports = [{ port = 8080, protocol = "TCP" }, { port = "http", protocol = "TCP" }] }]
    }
  }
}

resource "kubernetes_manifest" "greeting" {
  manifest = {
    apiVersion = "strangers.test/v1"
    kind       = "Greeting"
    metadata   = { name = "hello", namespace = kubernetes_namespace_v1.shop.metadata[0].name }
    spec       = { text = "Hello" }
  }
}
