# Stands for a DNS server of the local network.
apiVersion: v1
kind: Pod
metadata: {name: port-53, namespace: logging}
spec:
  nodeName: NODE
  containers:
  - name: main
    image: busybox:1.36
    command: [httpd, -f, -p, "53", -h, /etc]
    ports:
    - {containerPort: 53, hostPort: 53, protocol: TCP}
    - {containerPort: 53, hostPort: 53, protocol: UDP}
