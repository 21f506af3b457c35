# One MariaDB on a volume. `tests/manual/database/story` sets FOLLOW.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: mariadb, namespace: shop}
stringData:
  users.sql: |
    CREATE USER IF NOT EXISTS shop IDENTIFIED BY 'shop';
    GRANT ALL ON shop.* TO shop;
---
apiVersion: v1
kind: Service
metadata: {name: mariadb, namespace: shop}
spec:
  type: NodePort
  selector: {app: mariadb}
  ports: [{port: 3306, nodePort: 30306}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mariadb, namespace: shop}
spec:
  serviceName: mariadb
  selector: {matchLabels: {app: mariadb}}
  volumeClaimTemplates:
    - metadata: {name: data, annotations: {kagero.dev/follow: "FOLLOW"}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
  template:
    metadata: {labels: {app: mariadb}}
    spec:
      containers:
        - name: mariadb
          image: kagero.test/mariadb:1
          command:
            - sh
            - -ec
            - |
              chown mysql /run/mysqld
              test -d /var/lib/mysql/mysql || mariadb-install-db --user=mysql --skip-test-db
              exec mariadbd --user=mysql --bind-address=0.0.0.0 --skip-name-resolve --init-file=/etc/users/users.sql
          readinessProbe:
            tcpSocket: {port: 3306}
            periodSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/mysql}
            - {name: run, mountPath: /run/mysqld}
            - {name: users, mountPath: /etc/users, readOnly: true}
      volumes:
        - name: run
          emptyDir: {medium: Memory}
        - name: users
          secret: {secretName: mariadb}
