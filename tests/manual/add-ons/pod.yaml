# A pod with a claim and metrics of its own. Between /tmp/begin and /tmp/end it logs numbered lines, about 600 KB a second.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: NAME
  labels: {app: chatty}
  annotations: {prometheus.io/scrape: "true"}
spec:
  nodeSelector: {kubernetes.io/hostname: NODE}
  terminationGracePeriodSeconds: 0
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: NAME}}
  containers:
  - name: main
    image: busybox:1.36
    ports: [{containerPort: 8080}]
    resources: {limits: {cpu: 500m, memory: 128Mi}, requests: {cpu: 10m}}
    volumeMounts: [{name: data, mountPath: /data}]
    command:
    - sh
    - -ec
    - |
      echo 'chatty_up 1' >/data/metrics
      dd if=/dev/zero of=/data/file bs=64k count=16 oflag=direct 2>/dev/null
      httpd -p 8080 -h /data
      echo started
      until [ -e /tmp/begin ]; do sleep 0.5; done
      count=0
      until [ -e /tmp/end ]; do
        for number in $(seq $((count + 1)) $((count + 200))); do printf 'line %d %01000d\n' $number 0; done
        count=$((count + 200))
        sleep 0.3
      done
      echo "end $count"
      echo $count >/tmp/count
      sleep 1000
