# The blog's chores. The worker reaches the database by its full name, in three parts, two at a time.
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
          image: mariadb:10
          command:
            - sh
            - -ec
            - |
              mariadb --host=mariadb.default.svc.cluster.local --user=wordpress wordpress -e \
                "UPDATE wp_posts SET post_title = CONCAT(post_title, ' seen') WHERE ID % 3 = $JOB_COMPLETION_INDEX"
          env:
            - name: MYSQL_PWD
              valueFrom: {secretKeyRef: {name: mariadb, key: password}}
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
              image: wordpress:6
              command:
                - sh
                - -ec
                - |
                  kubectl patch secret registry -p "{\"stringData\": {\"password\": \"from $HOSTNAME\"}}"
                  for forbidden in "get secrets" "get secret mariadb" "delete secret registry" "get pods" "create configmap x"; do
                    if said="$(kubectl $forbidden 2>&1)"; then echo "allowed: $forbidden"; exit 1; fi
                    case "$said" in *Forbidden*) ;; *) echo "$forbidden: $said"; exit 1 ;; esac
                  done
