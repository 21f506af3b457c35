# A step is [kind, name, fields] to create, or [verb, kind, name, argument]. `until` waits for a pattern in the object's JSON.
parts:
- &container {name: c, image: "busybox:1.36", imagePullPolicy: Never, command: [sleep, "300"]}
- &spec {terminationGracePeriodSeconds: 1, containers: [*container]}
- &pod {metadata: {labels: {app: a}}, spec: *spec}
- &stuck {metadata: {labels: {app: a}}, spec: {<<: *spec, nodeSelector: {none: none}}}
- &good {spec: {restartPolicy: Never, containers: [{<<: *container, command: ["true"]}]}}
- &bad {spec: {restartPolicy: Never, containers: [{<<: *container, command: ["false"]}]}}
- &workload {selector: {matchLabels: {app: a}}, template: *pod}
- &change {spec: {template: {metadata: {annotations: {v: "2"}}}}}
- &claim {accessModes: [ReadWriteOnce], storageClassName: RUN, resources: {requests: {storage: 1Gi}}}
- &held {metadata: {finalizers: [none.example/hold], ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: FIRST, blockOwnerDeletion: true}]}}
rollout: [[Deployment, a, {metadata: {annotations: {kubernetes.io/change-cause: one, team: a}}, spec: *workload}], [until, Deployment, a, NewReplicaSetAvailable], [patch, Deployment, a, *change],
  [until, Deployment, a, '"observedGeneration": 2'], [until, Deployment, a, NewReplicaSetAvailable]]
deadline: [[Deployment, a, {spec: {<<: *workload, template: *stuck, progressDeadlineSeconds: 2}}], [until, Deployment, a, ProgressDeadlineExceeded]]
paused: [[Deployment, a, {spec: {<<: *workload, paused: true}}], [until, Deployment, a, DeploymentPaused]]
quota: [[ResourceQuota, a, {spec: {hard: {pods: "0", count/deployments.apps: "5", requests.storage: 1Gi}}}], [until, ResourceQuota, a, '"used"'],
  [get, ResourceQuota, a, null], # a pause, in which Kubernetes' admission learns of the quota
  [Deployment, a, {spec: *workload}], [until, Deployment, a, ReplicaFailure]]
no-account: [[Deployment, a, {spec: {<<: *workload, template: {<<: *pod, spec: {<<: *spec, serviceAccountName: none}}}}], [until, Deployment, a, ReplicaFailure]]
stateful: [[StatefulSet, a, {spec: {<<: *workload, serviceName: a, replicas: 2}}], [until, StatefulSet, a, '"availableReplicas": 2'], [patch, StatefulSet, a, {spec: {replicas: 1}}], [until, Pod, a-1, NotFound]]
claims: [[StatefulSet, a, {spec: {<<: *workload, persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}, volumeClaimTemplates: [{metadata: {name: d}, spec: {<<: *claim, storageClassName: none}}]}}], [until, Pod, a-0, Unschedulable]]
daemon: [[DaemonSet, a, {spec: *workload}], [until, DaemonSet, a, '"numberAvailable": 3']]
replication: [[ReplicationController, a, {spec: {template: *pod}}], [until, ReplicationController, a, '"availableReplicas": 1']]
job-done: [[Job, a, {spec: {template: *good, completions: 2, completionMode: Indexed}}], [until, Job, a, '"Complete"']]
job-failed: [[Job, a, {spec: {template: *bad, backoffLimit: 0}}], [until, Job, a, '"type": "Failed"']]
job-late: [[Job, a, {spec: {template: {spec: {<<: *spec, restartPolicy: Never}}, activeDeadlineSeconds: 8}}], [until, Job, a, '"type": "Failed"']]
job-resumed: [[Job, a, {spec: {template: *good, suspend: true}}], [until, Job, a, Suspended], [patch, Job, a, {spec: {suspend: false}}], [until, Job, a, '"Complete"']]
job-expired: [[Job, a, {spec: {template: *good, ttlSecondsAfterFinished: 0}}], [until, Job, a, NotFound]]
job-deleted: [[Job, a, {spec: {template: *good}}], [until, Job, a, '"Complete"'], [delete, Job, a, {}], [until, Job, a, NotFound]]
service: [[Pod, a, *pod], [Service, a, {metadata: {labels: {team: a}}, spec: {selector: {app: a}, ports: [{name: web, port: 80, appProtocol: http}]}}], [until, Endpoints, a, '"addresses"']]
headless: [[Pod, a, *pod], [Service, a, {spec: {selector: {app: a}, clusterIP: None}}], [until, Endpoints, a, '"addresses"']]
mirror: [[Service, a, {spec: {ports: [{port: 80}]}}], [Endpoints, a, {metadata: {labels: {team: a}}, subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]}]]
budget: [[ReplicaSet, a, {spec: *workload}], [PodDisruptionBudget, a, {spec: {selector: {matchLabels: {app: a}}, maxUnavailable: 1}}], [until, PodDisruptionBudget, a, '"disruptionsAllowed": 1']]
autoscaler: [[HorizontalPodAutoscaler, a, {spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: none}}}], [until, HorizontalPodAutoscaler, a, AbleToScale]]
bound: [[PersistentVolume, RUN, {spec: {accessModes: [ReadWriteOnce], storageClassName: RUN, capacity: {storage: 2Gi}, hostPath: {path: /tmp/none}}}], [until, PersistentVolume, RUN, Available],
  [PersistentVolumeClaim, a, {spec: *claim}], [until, PersistentVolumeClaim, a, '"Bound"']]
gated: [[Pod, a, {spec: {<<: *spec, schedulingGates: [{name: a}]}}]]
background: [[ConfigMap, owner, {}], [Secret, a, *held], [delete, ConfigMap, owner, {}], [until, Secret, a, deletionTimestamp]]
foreground: [[ConfigMap, owner, {}], [Secret, a, *held], [delete, ConfigMap, owner, {propagationPolicy: Foreground}], [until, Secret, a, deletionTimestamp]]
orphan: [[ConfigMap, owner, {}], [Secret, a, *held], [delete, ConfigMap, owner, {propagationPolicy: Orphan}], [until, ConfigMap, owner, NotFound]]
lost-owner: [[Secret, a, *held], [until, Secret, a, deletionTimestamp]]
unknown-owner: [[Secret, a, {metadata: {ownerReferences: [{apiVersion: none.example/v1, kind: A, name: a, uid: b}]}}]]
held-namespace: [[Secret, a, {metadata: {finalizers: [none.example/hold]}}], [delete, Namespace, RUN-held-namespace, {}], [until, Namespace, RUN-held-namespace, SomeFinalizersRemain]]
