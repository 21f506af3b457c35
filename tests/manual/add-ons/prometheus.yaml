# Prometheus with the usual jobs of a cluster, and a Service whose endpoints it scrapes.
apiVersion: v1
kind: Namespace
metadata: {name: monitoring}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [""], resources: [nodes, services, endpoints, pods], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [nodes/metrics, nodes/proxy], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: Service
metadata:
  name: chatty
  namespace: default
  annotations: {prometheus.io/scrape: "true"}
spec:
  selector: {app: chatty}
  ports: [{port: 8080}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yaml: |
    global: {scrape_interval: 5s}
    scrape_configs:
    - job_name: apiserver
      kubernetes_sd_configs: [{role: endpoints}]
      scheme: https
      tls_config: &verified {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      relabel_configs:
      - source_labels: [__meta_kubernetes_namespace, __meta_kubernetes_service_name, __meta_kubernetes_endpoint_port_name]
        regex: default;kubernetes;https
        action: keep
    - job_name: nodes
      metrics_path: /metrics
      kubernetes_sd_configs: [{role: node}]
      scheme: https
      tls_config: {insecure_skip_verify: true}
      authorization: *token
    - job_name: cadvisor
      metrics_path: /metrics/cadvisor
      kubernetes_sd_configs: [{role: node}]
      scheme: https
      tls_config: {insecure_skip_verify: true}
      authorization: *token
    - job_name: resource
      metrics_path: /metrics/resource
      kubernetes_sd_configs: [{role: node}]
      scheme: https
      tls_config: {insecure_skip_verify: true}
      authorization: *token
    - job_name: cadvisor-by-proxy
      kubernetes_sd_configs: [{role: node}]
      scheme: https
      tls_config: *verified
      authorization: *token
      relabel_configs:
      - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
      - {source_labels: [__meta_kubernetes_node_name], target_label: __metrics_path__, replacement: /api/v1/nodes/$1/proxy/metrics/cadvisor}
    - job_name: pods
      kubernetes_sd_configs: [{role: pod}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape], regex: "true", action: keep}
    - job_name: endpoints
      kubernetes_sd_configs: [{role: endpoints}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_service_annotation_prometheus_io_scrape], regex: "true", action: keep}
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus, namespace: monitoring}
spec:
  serviceAccountName: prometheus
  volumes:
  - {name: config, configMap: {name: prometheus}}
  - {name: data, emptyDir: {}}
  containers:
  - name: main
    image: kagero.test/prometheus:1
    command: [/bin/prometheus, --config.file=/config/prometheus.yaml, --storage.tsdb.path=/data]
    volumeMounts:
    - {name: config, mountPath: /config}
    - {name: data, mountPath: /data}
