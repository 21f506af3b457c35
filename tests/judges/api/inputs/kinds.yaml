# For each kind: a minimal object, then rich ones. No pod fits a node, and no webhook or policy matches a request.
parts:
- &spec {nodeSelector: {none: none}, containers: [{name: c, image: "busybox:1.36"}]}
- &template {metadata: {labels: {app: a}}, spec: *spec}
- &once {spec: {<<: *spec, restartPolicy: Never}}
- &selector {matchLabels: {app: a}}
- &expressions {matchExpressions: [{key: app, operator: In, values: [a]}]}
- &workload {selector: *selector, template: *template}
- &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
- &term {matchExpressions: [{key: disk, operator: In, values: [ssd]}]}
- &rule {apiGroups: [none.example], apiVersions: [v1], operations: [CREATE], resources: [nones]}
- &hook {name: a.none.example, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {service: {namespace: RUN, name: none}}}
- &richHook {<<: *hook, rules: [{<<: *rule, scope: Namespaced}], failurePolicy: Ignore, matchPolicy: Exact, timeoutSeconds: 5, objectSelector: *selector,
   namespaceSelector: *expressions, matchConditions: [{name: a, expression: "true"}], clientConfig: {service: {namespace: RUN, name: none, path: /a, port: 8443}}}
- &backend {service: {name: web, port: {number: 80}}}
- &target {apiVersion: apps/v1, kind: Deployment, name: none}
Pod:
- spec: *spec
- spec:
    nodeSelector: {none: none}
    initContainers: [{name: i, image: busybox}, {name: side, image: "busybox:1.36", restartPolicy: Always, startupProbe: {grpc: {port: 90}}}]
    containers:
    - {name: c, image: "busybox:1.36", imagePullPolicy: Never, command: [sh], args: [x], workingDir: /w, stdin: true,
       terminationMessagePath: /end, terminationMessagePolicy: FallbackToLogsOnError,
       ports: [{name: http, containerPort: 80, hostPort: 8080, hostIP: 127.0.0.1, protocol: TCP}],
       env: [{name: A, value: a}, {name: B, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}, {name: C, valueFrom: {secretKeyRef: {name: s, key: k}}},
         {name: D, valueFrom: {configMapKeyRef: {name: m, key: k, optional: true}}}, {name: E, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}],
       envFrom: [{prefix: P_, configMapRef: {name: m}}, {secretRef: {name: s}}],
       resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 500m, memory: 128Mi, ephemeral-storage: 1Gi}},
       resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}],
       livenessProbe: {httpGet: {path: /, port: http, scheme: HTTP, httpHeaders: [{name: X-A, value: a}]}, initialDelaySeconds: 1, periodSeconds: 5,
         timeoutSeconds: 2, successThreshold: 1, failureThreshold: 2, terminationGracePeriodSeconds: 5},
       readinessProbe: {tcpSocket: {port: 80}}, startupProbe: {exec: {command: [ls]}},
       lifecycle: {postStart: {httpGet: {port: 80}}, preStop: {sleep: {seconds: 5}}},
       securityContext: {runAsUser: 1000, runAsGroup: 1000, privileged: false, allowPrivilegeEscalation: false, procMount: Default,
         capabilities: {add: [NET_ADMIN], drop: [ALL]}, seccompProfile: {type: RuntimeDefault}, appArmorProfile: {type: RuntimeDefault}}}
- spec:
    nodeSelector: {none: none}
    containers: [{name: c, image: "busybox:1.36", volumeMounts: [{name: a, mountPath: /a, subPath: x, readOnly: true, mountPropagation: None, recursiveReadOnly: IfPossible}]}]
    volumes:
    - {name: a, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
    - {name: b, configMap: {name: m, defaultMode: 256, items: [{key: k, path: p, mode: 256}]}}
    - {name: c, secret: {secretName: s}}
    - {name: d, hostPath: {path: /tmp/none, type: Directory}}
    - {name: e, persistentVolumeClaim: {claimName: none}}
    - {name: f, downwardAPI: {items: [{path: p, fieldRef: {fieldPath: metadata.labels}}, {path: q, resourceFieldRef: {containerName: c, resource: limits.cpu}}]}}
    - {name: g, projected: {sources: [{serviceAccountToken: {path: t, audience: a, expirationSeconds: 3600}}, {secret: {name: s, items: [{key: k, path: p}]}}]}}
    - {name: h, nfs: {server: 127.0.0.1, path: /x}}
    - {name: i, ephemeral: {volumeClaimTemplate: {spec: *claim}}}
- spec: {<<: *spec, restartPolicy: OnFailure, terminationGracePeriodSeconds: 10, activeDeadlineSeconds: 900, serviceAccountName: default, hostname: h, subdomain: s,
    dnsPolicy: None, dnsConfig: {nameservers: [127.0.0.1], searches: [a.example], options: [{name: ndots, value: "2"}]}, hostAliases: [{ip: 127.0.0.1, hostnames: [a.example]}],
    hostPID: false, hostNetwork: false, shareProcessNamespace: true, enableServiceLinks: false, os: {name: linux}, schedulerName: default-scheduler,
    imagePullSecrets: [{name: s}], readinessGates: [{conditionType: a.example/b}], schedulingGates: [{name: a.example/b}], preemptionPolicy: PreemptLowerPriority,
    securityContext: {runAsUser: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch, supplementalGroups: [5], sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]},
    tolerations: [{key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 5}],
    topologySpreadConstraints: [{maxSkew: 1, minDomains: 2, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *selector, nodeTaintsPolicy: Honor, matchLabelKeys: [b]}],
    affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [*term]}, preferredDuringSchedulingIgnoredDuringExecution: [{weight: 5, preference: *term}]},
      podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: *expressions, namespaces: [a]}]}}}
PodTemplate: [{template: {spec: *spec}}, {template: *template}]
Deployment: [{spec: *workload}, {spec: {<<: *workload, replicas: 1, paused: true, minReadySeconds: 5, progressDeadlineSeconds: 500, revisionHistoryLimit: 2,
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 50%, maxUnavailable: 0}}}}]
ReplicaSet: [{spec: *workload}, {spec: {<<: *workload, selector: *expressions, replicas: 1, minReadySeconds: 5}}]
ReplicationController: [{spec: {template: *template}}, {spec: {template: *template, selector: {app: a}, replicas: 1, minReadySeconds: 5}}]
StatefulSet: [{spec: *workload}, {spec: {<<: *workload, replicas: 1, serviceName: s, podManagementPolicy: Parallel, minReadySeconds: 5, revisionHistoryLimit: 2, ordinals: {start: 1},
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}, persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain},
  volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]}}]
DaemonSet: [{spec: *workload}, {spec: {<<: *workload, minReadySeconds: 5, revisionHistoryLimit: 2, updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}}}]
ControllerRevision: [{data: {}}, {revision: 2, data: {a: b}}]
Job: [{spec: {template: *once}}, {spec: {template: *once, suspend: true, completionMode: Indexed, completions: 3, parallelism: 3, backoffLimit: 4, backoffLimitPerIndex: 1,
  maxFailedIndexes: 1, activeDeadlineSeconds: 900, ttlSecondsAfterFinished: 60, podReplacementPolicy: Failed, successPolicy: {rules: [{succeededIndexes: 0-1, succeededCount: 1}]},
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {containerName: c, operator: In, values: [3]}}, {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]}}}]
CronJob: [{spec: {schedule: 0 0 29 2 *, jobTemplate: {spec: {template: *once}}}}, {spec: {schedule: 0 3 * * *, timeZone: Asia/Tokyo, suspend: true, concurrencyPolicy: Forbid,
  startingDeadlineSeconds: 60, successfulJobsHistoryLimit: 2, failedJobsHistoryLimit: 2, jobTemplate: {metadata: {labels: {a: b}}, spec: {backoffLimit: 1, template: *once}}}}]
Service:
- spec: {ports: [{port: 80}]}
- spec: {type: LoadBalancer, loadBalancerClass: none.example/a, selector: {app: b}, externalTrafficPolicy: Local, internalTrafficPolicy: Local, allocateLoadBalancerNodePorts: true,
    ports: [{name: a, port: 8081, targetPort: http, protocol: TCP, appProtocol: http}, {name: b, port: 8053, targetPort: 53, protocol: UDP}], externalIPs: [192.0.2.1],
    sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}, loadBalancerSourceRanges: [192.0.2.0/24], ipFamilies: [IPv4], ipFamilyPolicy: SingleStack, trafficDistribution: PreferClose}
- spec: {clusterIP: None, selector: {app: b}, publishNotReadyAddresses: true}
- spec: {type: ExternalName, externalName: a.example}
Endpoints: [{}, {subsets: [{addresses: [{ip: 192.0.2.1, hostname: a, nodeName: a}], notReadyAddresses: [{ip: 192.0.2.2}], ports: [{name: a, port: 80, protocol: TCP}]}]}]
EndpointSlice: [{addressType: IPv4}, {addressType: IPv4, ports: [{name: a, port: 80, protocol: TCP}], endpoints: [{addresses: [192.0.2.1], hostname: a, nodeName: a, conditions: {ready: true}}]}]
Ingress: [{spec: {ingressClassName: none, defaultBackend: *backend}}, {spec: {ingressClassName: none, tls: [{hosts: [a.example], secretName: s}],
  rules: [{host: a.example, http: {paths: [{path: /a, pathType: Prefix, backend: *backend}, {path: /b, pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}]}}]}}]
IngressClass: [{spec: {controller: none.example/a}}, {spec: {controller: none.example/a, parameters: {apiGroup: a.example, kind: A, name: a, scope: Namespace, namespace: a}}}]
NetworkPolicy: [{spec: {podSelector: {}}}, {spec: {podSelector: *selector, policyTypes: [Ingress, Egress], egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.0/28]}}]}],
  ingress: [{from: [{podSelector: *selector, namespaceSelector: *expressions}], ports: [{port: 80, endPort: 90, protocol: TCP}, {port: http}]}]}}]
IPAddress: [{metadata: {name: 192.0.2.7}, spec: {parentRef: {resource: nones, name: a}}}, {metadata: {name: 192.0.2.8}, spec: {parentRef: {group: a.example, resource: nones, namespace: a, name: a}}}]
ServiceCIDR: [{spec: {cidrs: [198.51.100.0/28]}}, {spec: {cidrs: [198.51.100.16/28, "2001:db8::/120"]}}]
ConfigMap: [{}, {metadata: {labels: {a: b}, annotations: {a: b}, ownerReferences: [{apiVersion: none.example/v1, kind: A, name: a, uid: a, controller: true}]},
  immutable: true, data: {a: b}, binaryData: {c: YQ==}}]
Secret: [{}, {type: kubernetes.io/tls, data: {tls.crt: YQ==}, stringData: {tls.key: a}}, {type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: "{}"}},
  {type: kubernetes.io/basic-auth, immutable: true, data: {password: YQ==}}, {type: kubernetes.io/ssh-auth, data: {ssh-privatekey: YQ==}}]
ServiceAccount: [{}, {automountServiceAccountToken: false, imagePullSecrets: [{name: s}], secrets: [{name: s}]}]
Namespace: [{}, {metadata: {labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.30}}, spec: {finalizers: [kubernetes]}}]
Node: [{}, {spec: {unschedulable: true, podCIDR: 203.0.113.0/24, providerID: "none://a", taints: [{key: a, value: b, effect: NoSchedule}]}}]
Event: [{involvedObject: {namespace: RUN}}, {involvedObject: {kind: Pod, namespace: RUN, name: p}, reason: R, message: m, type: Normal, count: 2, source: {component: c}, lastTimestamp: "2020-01-01T00:00:00Z"},
  {apiVersion: events.k8s.io/v1, regarding: {kind: Pod, namespace: RUN, name: p}, reason: R, action: A, note: m, type: Normal, reportingController: a.example/b, reportingInstance: a, eventTime: "2020-01-01T00:00:00.000000Z"}]
LimitRange: [{}, {spec: {limits: [{type: Container, max: {cpu: 900m}, min: {cpu: 10m}, default: {cpu: 500m}, defaultRequest: {cpu: 100m}, maxLimitRequestRatio: {cpu: "10"}}, {type: PersistentVolumeClaim, max: {storage: 9Gi}}]}}]
ResourceQuota: [{}, {spec: {hard: {pods: "99", requests.memory: 9Gi}, scopes: [NotTerminating], scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [a]}]}}}]
PersistentVolumeClaim: [{spec: {<<: *claim, storageClassName: none}}, {spec: {<<: *claim, storageClassName: none, volumeMode: Filesystem, volumeName: none, selector: *selector, dataSource: {kind: PersistentVolumeClaim, name: a}}}]
PersistentVolume: [{spec: {accessModes: [ReadOnlyMany], capacity: {storage: 1Gi}, hostPath: {path: /tmp/none}}}, {spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, local: {path: /tmp/none},
  storageClassName: other, persistentVolumeReclaimPolicy: Retain, volumeMode: Filesystem, mountOptions: [ro], nodeAffinity: {required: {nodeSelectorTerms: [*term]}}}}]
StorageClass: [{provisioner: none.example/a}, {provisioner: none.example/a, parameters: {a: b}, reclaimPolicy: Retain, volumeBindingMode: WaitForFirstConsumer, allowVolumeExpansion: true}]
CSIDriver: [{spec: {}}, {spec: {attachRequired: false, fsGroupPolicy: File, volumeLifecycleModes: [Ephemeral]}}]
CSINode: [{spec: {}}, {spec: {drivers: [{name: a.example, nodeID: a}]}}]
CSIStorageCapacity: [{storageClassName: a}, {storageClassName: a, capacity: 1Gi}]
VolumeAttachment: [&attachment {spec: {attacher: a.example, nodeName: a, source: {persistentVolumeName: a}}}, *attachment]
HorizontalPodAutoscaler:
- spec: {scaleTargetRef: *target, maxReplicas: 3}
- spec: {scaleTargetRef: *target, minReplicas: 2, maxReplicas: 3, behavior: {scaleDown: {stabilizationWindowSeconds: 60, selectPolicy: Min, policies: [{type: Pods, value: 1, periodSeconds: 60}]}},
    metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}, {type: Pods, pods: {metric: {name: a}, target: {type: AverageValue, averageValue: 500m}}}]}
- {apiVersion: autoscaling/v1, spec: {scaleTargetRef: *target, maxReplicas: 3, targetCPUUtilizationPercentage: 50}}
PodDisruptionBudget: [{}, {spec: {selector: {matchLabels: {app: b}}, minAvailable: 50%, unhealthyPodEvictionPolicy: AlwaysAllow}}]
PriorityClass: [{}, {value: 10, preemptionPolicy: Never, description: a, globalDefault: false}]
RuntimeClass: [{handler: a}, {handler: a, overhead: {podFixed: {cpu: 10m}}, scheduling: {nodeSelector: {a: b}}}]
Lease: [{}, {spec: {holderIdentity: a, leaseDurationSeconds: 15, leaseTransitions: 1, renewTime: "2020-01-01T00:00:00.000000Z"}}]
Role: [{}, {rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [a], verbs: [get]}]}]
ClusterRole: [{}, {rules: [{nonResourceURLs: [/a], verbs: [get]}]}, {aggregationRule: {clusterRoleSelectors: [*selector]}}]
RoleBinding: [{roleRef: {kind: Role, name: none}}, {roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: none}, subjects: [{kind: ServiceAccount, name: a}, {kind: User, apiGroup: rbac.authorization.k8s.io, name: a}]}]
ClusterRoleBinding: [{roleRef: {kind: ClusterRole, name: none}}, {roleRef: {kind: ClusterRole, name: none}, subjects: [{kind: ServiceAccount, namespace: a, name: a}, {kind: Group, name: a}]}]
CertificateSigningRequest: [{spec: &request {signerName: none.example/a, usages: [client auth], request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlITU1IUUNBUUF3RWpFUU1BNEdBMVVFQXd3SFkyOXRjR0Z5WlRCWk1CTUdCeXFHU000OUFnRUdDQ3FHU000OQpBd0VIQTBJQUJQWkdrN0NyMkhiaC9paUV2QTYxOS9WSmVjVzZDQ2RhWGsrakZNM0FxRlhMbWlTdnNzQTc4Qi9kCjVEQ2g0U0pXZldVQ3FjM0h0R05pUGI0R3hSUnFMS0tnQURBS0JnZ3Foa2pPUFFRREFnTklBREJGQWlFQW5pc3EKU2R1Skx5TllrRGxMa3ZCSVAyY1FrVEFXR0gvVzkxRzk4OVl4a1FVQ0lDR3VVTnJncXRyVWcxMnRRb3FkeFMwMQppSERPaEcxbnZweEltZXdyZHg2SQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K}}, {spec: {<<: *request, expirationSeconds: 3600}}]
ValidatingWebhookConfiguration: [{webhooks: [*hook]}, {webhooks: [*richHook]}]
MutatingWebhookConfiguration: [{webhooks: [*hook]}, {webhooks: [{<<: *hook, rules: [*rule], reinvocationPolicy: IfNeeded}]}]
ValidatingAdmissionPolicy: [{spec: {matchConstraints: {resourceRules: [*rule]}, validations: [{expression: "true"}]}}, {spec: {matchConstraints: {resourceRules: [*rule]}, failurePolicy: Ignore,
  paramKind: {apiVersion: v1, kind: ConfigMap}, variables: [{name: a, expression: "1"}], auditAnnotations: [{key: a, valueExpression: "'a'"}],
  validations: [{expression: variables.a == 1, message: m, messageExpression: "'m'", reason: Forbidden}]}}]
ValidatingAdmissionPolicyBinding: [{spec: {policyName: none, validationActions: [Deny]}}, {spec: {policyName: none, validationActions: [Warn, Audit],
  paramRef: {name: a, namespace: a, parameterNotFoundAction: Allow}, matchResources: {objectSelector: *selector}}}]
FlowSchema: [{spec: {priorityLevelConfiguration: {name: global-default}}}, {spec: {priorityLevelConfiguration: {name: global-default}, matchingPrecedence: 900, distinguisherMethod: {type: ByUser},
  rules: [{subjects: [{kind: User, user: {name: none}}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/none]}]}]}}]
PriorityLevelConfiguration: [{spec: {type: Limited, limited: {limitResponse: {type: Reject}}}}, {spec: {type: Limited, limited: {nominalConcurrencyShares: 1, limitResponse: {type: Queue, queuing: {queues: 16}}}}}]
APIService: [{metadata: {name: v1.a.example}, spec: {group: a.example, version: v1, groupPriorityMinimum: 9, versionPriority: 9}},
  {metadata: {name: v1.b.example}, spec: {group: b.example, version: v1, groupPriorityMinimum: 9, versionPriority: 9, service: {namespace: RUN, name: none}}}]
CustomResourceDefinition:
- {metadata: {name: ants.RUN.example}, spec: {group: RUN.example, scope: Cluster, names: {plural: ants, kind: Ant}, versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
- metadata: {name: bees.RUN.example}
  spec: {group: RUN.example, scope: Namespaced, conversion: {strategy: None}, names: {plural: bees, singular: bee, kind: Bee, listKind: BeeList, shortNames: [be], categories: [insects]},
    versions: [{name: v1, served: true, storage: true, deprecated: true, deprecationWarning: old, selectableFields: [{jsonPath: .spec.a}],
      subresources: {status: {}, scale: {specReplicasPath: .spec.b, statusReplicasPath: .status.b}}, additionalPrinterColumns: [{name: A, type: string, jsonPath: .spec.a, priority: 1}],
      schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, required: [a], properties: {a: {type: string, pattern: ^a, maxLength: 9, default: a}, b: {type: integer, minimum: 1},
        c: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k], items: {type: object, required: [k], properties: {k: {type: string}}}}}}}}}}]}
