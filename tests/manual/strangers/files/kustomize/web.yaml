apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: busybox
        command: [busybox, httpd, -f, -p, "80", -h, /www]
        volumeMounts: [{name: page, mountPath: /www}]
        readinessProbe: {httpGet: {port: 80, path: /index.html}, periodSeconds: 1}
        resources: {requests: {cpu: 10m, memory: 16Mi}}
      volumes: [{name: page, configMap: {name: page}}]
