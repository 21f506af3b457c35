# A log shipper that sees only /var/log. It takes the pod's name from the file's, asks the API for its labels, and writes to /out/lines.
apiVersion: v1
kind: Namespace
metadata:
  name: logging
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: rsyslog, namespace: logging}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: rsyslog}
rules:
- {apiGroups: [""], resources: [pods, namespaces], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: rsyslog}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: rsyslog}
subjects: [{kind: ServiceAccount, name: rsyslog, namespace: logging}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: rsyslog, namespace: logging}
data:
  rsyslog.conf: |
    global(workDirectory="/out")
    module(load="imfile")
    module(load="mmkubernetes"
           kubernetesurl="https://kubernetes.default.svc"
           tls.cacert="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
           tokenfile="/var/run/secrets/kubernetes.io/serviceaccount/token")
    template(name="line" type="string"
             string="%$!kubernetes!namespace_name% %$!kubernetes!pod_name% %$!kubernetes!container_name% app=%$!kubernetes!labels!app% %msg:1:80%\n")
    ruleset(name="pods") {
      action(type="mmkubernetes")
      action(type="omfile" file="/out/lines" template="line")
    }
    input(type="imfile" file="/var/log/containers/*.log" tag="pods" addmetadata="on" ruleset="pods")
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: rsyslog, namespace: logging}
spec:
  selector: {matchLabels: {app: rsyslog}}
  template:
    metadata: {labels: {app: rsyslog}}
    spec:
      serviceAccountName: rsyslog
      volumes:
      - {name: logs, hostPath: {path: /var/log}}
      - {name: config, configMap: {name: rsyslog}}
      - {name: out, emptyDir: {}}
      containers:
      - name: main
        image: kagero.test/rsyslog:1
        command: [/bin/rsyslogd, -n, -iNONE, -f, /config/rsyslog.conf]
        volumeMounts:
        - {name: logs, mountPath: /var/log, readOnly: true}
        - {name: config, mountPath: /config}
        - {name: out, mountPath: /out}
