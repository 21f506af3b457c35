# Works through the database by its full name, as a queue's worker does: three parts, two at a time.
apiVersion: batch/v1
kind: Job
metadata: {name: worker}
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 2
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: worker
          image: kagero.test/wordpress:1
          command:
            - sh
            - -ec
            - |
              mariadb --host=mysql.default.svc.cluster.local --user=wordpress wordpress -e \
                "UPDATE wp_posts SET post_title = CONCAT(post_title, ' seen') WHERE ID % 3 = $JOB_COMPLETION_INDEX"
          env:
            - name: MYSQL_PWD
              valueFrom: {secretKeyRef: {name: mysql, key: password}}
