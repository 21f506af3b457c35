# What many run on one small server, as they run it on Kubernetes: WordPress, its database, a worker and a nightly job.
# `tests/manual/wordpress/run` tells the story. All programs are Debian's.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mysql}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mysql, labels: {app: mysql}}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: mysql}}
  template:
    metadata: {labels: {app: mysql}}
    spec:
      securityContext: {runAsUser: 100, runAsGroup: 101, fsGroup: 101, runAsNonRoot: true}
      initContainers:
        - name: install
          image: kagero.test/wordpress:1
          command: [sh, -ec, "test -d /var/lib/mysql/mysql || mariadb-install-db --auth-root-authentication-method=normal --skip-test-db"]
          volumeMounts:
            - {name: data, mountPath: /var/lib/mysql, subPath: mysql}
      containers:
        - name: mysql
          image: kagero.test/wordpress:1
          command: [mariadbd, --bind-address=0.0.0.0, --init-file=/etc/users/users.sql]
          ports:
            - {name: mysql, containerPort: 3306}
          env:
            - name: MYSQL_PWD
              valueFrom: {secretKeyRef: {name: mysql, key: password}}
          startupProbe:
            exec: {command: [mariadb-admin, --user=wordpress, ping]}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            tcpSocket: {port: mysql}
          readinessProbe:
            exec: {command: [mariadb, --user=wordpress, wordpress, -e, SELECT 1]}
            periodSeconds: 2
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/mysql, subPath: mysql}
            - {name: run, mountPath: /run/mysqld}
            - {name: users, mountPath: /etc/users, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: mysql}
        - name: run
          emptyDir: {medium: Memory}
        - name: users
          secret: {secretName: mysql, defaultMode: 0440}
---
apiVersion: v1
kind: Service
metadata: {name: mysql}
spec:
  selector: {app: mysql}
  ports: [{port: 3306}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: wordpress}
data:
  config.php: |
    <?php
    define('DB_HOST', getenv('WORDPRESS_DB_HOST'));
    define('DB_PASSWORD', getenv('WORDPRESS_DB_PASSWORD'));
    define('AUTH_KEY', getenv('WORDPRESS_AUTH_KEY'));
    define('WP_HTTP_BLOCK_EXTERNAL', true);
  apache.conf: |
    <VirtualHost *:8080>
      DocumentRoot /usr/share/wordpress
      DirectoryIndex index.php
      Alias /wp-content /var/lib/wordpress/wp-content
      <Directory /usr/share/wordpress>
        Options FollowSymLinks
        Require all granted
      </Directory>
      <Directory /var/lib/wordpress/wp-content>
        Options FollowSymLinks
        Require all granted
      </Directory>
      ErrorLog /dev/stderr
      CustomLog /dev/stdout combined
    </VirtualHost>
  ports.conf: |
    Listen 8080
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wordpress, labels: {app: wordpress}}
spec:
  replicas: 2
  selector: {matchLabels: {app: wordpress}}
  template:
    metadata: {labels: {app: wordpress}}
    spec:
      containers:
        - name: apache
          image: kagero.test/wordpress:1
          command: [apachectl, -D, FOREGROUND]
          ports:
            - {name: http, containerPort: 8080}
          env:
            - {name: WORDPRESS_DB_HOST, value: mysql}
            - name: WORDPRESS_DB_PASSWORD
              valueFrom: {secretKeyRef: {name: mysql, key: password}}
            - name: WORDPRESS_AUTH_KEY
              valueFrom: {secretKeyRef: {name: mysql, key: salt}}
          startupProbe:
            tcpSocket: {port: http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /wp-includes/images/blank.gif, port: http}
          readinessProbe: # a page needs the database
            httpGet:
              path: /wp-login.php
              port: http
              httpHeaders:
                - {name: Host, value: blog.localhost}
                - {name: X-Forwarded-Proto, value: https}
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            preStop: {exec: {command: [sleep, "2"]}} # until nobody sends requests here any more
          volumeMounts:
            - {name: files, mountPath: /etc/wordpress/config-default.php, subPath: config.php}
            - {name: files, mountPath: /etc/apache2/sites-enabled/000-default.conf, subPath: apache.conf}
            - {name: files, mountPath: /etc/apache2/ports.conf, subPath: ports.conf}
      volumes:
        - name: files
          configMap: {name: wordpress}
---
apiVersion: v1
kind: Service
metadata: {name: wordpress}
spec:
  selector: {app: wordpress}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: wordpress}
spec:
  tls: [{hosts: [blog.localhost], secretName: blog-certificate}]
  rules:
    - host: blog.localhost
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: wordpress, port: {number: 80}}}
---
# Writes a new password for a registry every minute, as clouds demand. It may do nothing else.
apiVersion: v1
kind: ServiceAccount
metadata: {name: refresher}
---
apiVersion: v1
kind: Secret
metadata: {name: registry}
stringData: {password: first}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: refresher}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [registry]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: refresher}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: refresher}
subjects: [{kind: ServiceAccount, name: refresher}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: refresher}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          serviceAccountName: refresher
          restartPolicy: Never
          containers:
            - name: kubectl
              image: kagero.test/wordpress:1
              command:
                - sh
                - -ec
                - |
                  kubectl patch secret registry -p "{\"stringData\": {\"password\": \"from $HOSTNAME\"}}"
                  for forbidden in "get secrets" "get secret mysql" "delete secret registry" "get pods" "create configmap x"; do
                    if said="$(kubectl $forbidden 2>&1)"; then echo "allowed: $forbidden"; exit 1; fi
                    case "$said" in *Forbidden*) ;; *) echo "$forbidden: $said"; exit 1 ;; esac
                  done
