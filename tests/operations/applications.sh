# shellcheck shell=bash
# The machines, and two small applications for the cases: a web server, and a "database" that keeps one text on a volume.
# shellcheck source=tests/tools/machines.sh
[[ -v story ]] || source "$(dirname "${BASH_SOURCE[0]}")/../tools/machines.sh"

expose() {
  cat <<END
---
{apiVersion: v1, kind: Service, metadata: {name: $1}, spec: {selector: {app: $1}, ports: [{port: 80, targetPort: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: $1}
spec: {rules: [{host: $1, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: $1, port: {number: 80}}}}]}}]}
END
}

# Runs the Deployment `web`, whose page is "hello".
run_web() {
  apply <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: main
          image: busybox:1.36
          command: [sh, -c, "trap exit TERM; echo hello >/tmp/index.html; httpd -fp 8080 -h /tmp & wait"]
$(expose web)
END
}

# [follow=true] [stop_seconds=N] [last_words=TEXT] [pinned_to=N] run_database TEXT: runs the Deployment `db`, and writes the text to its volume.
# Its page is that text, or "empty" on a new volume. A stop that is not cut short writes the last words there.
# With workload=StatefulSet, its pod is unique.
run_database() {
  local own="strategy: {type: Recreate}"
  [[ "${workload:-}" != StatefulSet ]] || own="serviceName: db"
  apply <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db, annotations: {kagero.dev/follow: "${follow:-false}"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: ${workload:-Deployment}
metadata: {name: db}
spec:
  $own
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {${pinned_to:+kubernetes.io/hostname: $(name "$pinned_to")}}
      volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]
      containers:
        - name: main
          image: busybox:1.36
          command:
            - sh
            - -c
            - |
              trap 'sleep ${stop_seconds:-0}; ${last_words:+echo $last_words >/data/index.html; }exit' TERM
              [ -f /data/index.html ] || echo empty >/data/index.html
              httpd -fp 8080 -h /data & wait
          volumeMounts: [{name: data, mountPath: /data}]
$(expose db)
END
  put "$1"
}

in_database() { await "the database runs [$1]" k exec service/db -- sh -c "$1"; }
put() { in_database "echo $1 >/data/index.html"; }

# page N APPLICATION: through the Ingress of that machine.
page() { curl --silent --show-error --fail --max-time 3 --header "Host: $2" "http://10.0.0.$1/"; }

write() { await "the ConfigMap $1 is written" k create configmap "$1"; }

# has_kept WHAT NAME…: these are the ConfigMaps, once the cluster answers.
has_kept() {
  answers "$1" "${*:2}" query /api/v1/namespaces/default/configmaps '[.items[].metadata.name] - ["kube-root-ca.crt"] | join(" ")'
}
