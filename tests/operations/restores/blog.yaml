# WordPress and MariaDB with a volume each, in the images of tests/manual/compose.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mariadb, annotations: {kagero.dev/backup: 1h}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads, annotations: {kagero.dev/backup: 1h}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mariadb}
spec:
  serviceName: mariadb
  selector: {matchLabels: {app: mariadb}}
  template:
    metadata: {labels: {app: mariadb}}
    spec:
      volumes: [{name: data, persistentVolumeClaim: {claimName: mariadb}}, {name: secret, secret: {secretName: mariadb}}]
      containers:
        - name: main
          image: mariadb:10
          env:
            - {name: MARIADB_DATABASE, value: wordpress}
            - {name: MARIADB_USER, value: wordpress}
            - {name: MARIADB_PASSWORD_FILE, value: /secret/password}
          volumeMounts: [{name: data, mountPath: /var/lib/mysql}, {name: secret, mountPath: /secret}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wordpress}
spec:
  selector: {matchLabels: {app: wordpress}}
  template:
    metadata: {labels: {app: wordpress}}
    spec:
      volumes: [{name: uploads, persistentVolumeClaim: {claimName: uploads}}, {name: secret, secret: {secretName: mariadb}}]
      containers:
        - name: main
          image: wordpress:6
          command: [sh, -c, "until mariadb-admin --host mariadb --connect-timeout 2 ping; do sleep 1; done; exec /start-wordpress"]
          env:
            - {name: WORDPRESS_DB_HOST, value: mariadb}
            - {name: WORDPRESS_DB_USER, value: wordpress}
            - {name: WORDPRESS_DB_PASSWORD_FILE, value: /secret/password}
            - {name: WORDPRESS_CONFIG_EXTRA, value: "define('WP_HTTP_BLOCK_EXTERNAL', true); define('DISABLE_WP_CRON', true);"}
          volumeMounts: [{name: uploads, mountPath: /usr/share/wordpress/uploads}, {name: secret, mountPath: /secret}]
---
{apiVersion: v1, kind: Service, metadata: {name: mariadb}, spec: {selector: {app: mariadb}, ports: [{port: 3306}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: wordpress}, spec: {selector: {app: wordpress}, ports: [{port: 80}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: blog}
spec:
  tls: [{hosts: [blog.example.com], secretName: blog}]
  rules:
    - host: blog.example.com
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: wordpress, port: {number: 80}}}}]}
