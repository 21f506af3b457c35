# Changes of valid objects, and the field that the refusal names. "" means that the API accepts the result.
# Each change is a merge patch of the part that `at` points to. With `update`, the object is stored first.
# kube-apiserver 1.33 accepts and refuses the same objects. It names the same fields, but leaves out some indexes.
groups:
- plural: pods
  object: &pod
    apiVersion: v1
    kind: Pod
    spec: &spec {containers: [{name: c, image: i}], volumes: [{name: v, emptyDir: {}}]}
  at: /spec/containers/0
  path: spec.containers[0].
  changes:
  - [{resources: {limits: {memroy: 1Gi}}}, "resources.limits[memroy]"]
  - [{resources: {limits: {a.example/gpu: 500m}}}, "resources.limits[a.example/gpu]"]
  - [{resources: {requests: {a.example/gpu: "1"}}}, resources.limits]
  - [{resources: {requests: {a.example/gpu: "1"}, limits: {a.example/gpu: "2"}}}, resources.requests]
  - [{resources: {limits: {hugepages-2Mi: 2Mi}}}, resources]
  - [{resources: {limits: {hugepages-2Mi: 2Mi, memory: 1Gi, a.example/gpu: "1"}}}, ""]
  - [{resources: {requests: {kubernetes.io/batch-cpu: 500m}}}, ""]
  - [{resizePolicy: [{resourceName: gpu, restartPolicy: NotRequired}]}, "resizePolicy[0].resourceName"]
  - [{resizePolicy: [{resourceName: cpu}]}, "resizePolicy[0].restartPolicy"]
  - [{resizePolicy: [&cpu {resourceName: cpu, restartPolicy: RestartContainer}, *cpu]}, "resizePolicy[1].resourceName"]
  - [{resizePolicy: [*cpu]}, ""]
  - [{env: [{name: A, valueFrom: {secretKeyRef: {name: My_Secret, key: k}}}]}, "env[0].valueFrom.secretKeyRef.name"]
  - [{env: [{name: A, valueFrom: {configMapKeyRef: {name: m, key: a/b}}}]}, "env[0].valueFrom.configMapKeyRef.key"]
  - [{env: [{name: A, valueFrom: {fieldRef: {fieldPath: "metadata.labels['a b']"}}}]}, "env[0].valueFrom.fieldRef.fieldPath"]
  - [{env: [{name: A, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['A.example/B']"}}}]}, ""]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: memory}}}]}, "env[0].valueFrom.resourceFieldRef.resource"]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1Mi}}}]}, "env[0].valueFrom.resourceFieldRef.divisor"]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1000m}}}]}, ""]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 0}}}]}, ""]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: "0.001"}}}]}, ""]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1024Ki}}}]}, ""]
  - [{env: [{name: A, valueFrom: {resourceFieldRef: {resource: requests.hugepages-2Mi, divisor: 1}}}]}, ""]
  - [{envFrom: [{secretRef: {name: S}}]}, "envFrom[0].secretRef.name"]
  - [{envFrom: [{secretRef: {name: s-}}]}, ""]
  - [{lifecycle: {preStop: {}}}, lifecycle.preStop]
  - [{lifecycle: {preStop: {httpGet: {path: /quit}}}}, lifecycle.preStop.httpGet.port]
  - [{lifecycle: {preStop: {httpGet: {port: "80"}}}}, lifecycle.preStop.httpGet.port]
  - [{lifecycle: {preStop: {exec: {}}}}, lifecycle.preStop.exec.command]
  - [{lifecycle: {preStop: {exec: {command: [a]}, sleep: {seconds: 1}}}}, lifecycle.preStop.sleep]
  - [{lifecycle: {preStop: {sleep: {seconds: 31}}}}, lifecycle.preStop.sleep]
  - [{lifecycle: {preStop: {sleep: {seconds: 30}}, postStart: {sleep: {seconds: 0}}}}, ""]
  - [{livenessProbe: {tcpSocket: {port: 1}, terminationGracePeriodSeconds: 0}}, livenessProbe.terminationGracePeriodSeconds]
  - [{readinessProbe: {tcpSocket: {port: 1}, terminationGracePeriodSeconds: 1}}, readinessProbe.terminationGracePeriodSeconds]
  - [{startupProbe: {httpGet: {port: 1, httpHeaders: [{name: X_A, value: a}]}}}, "startupProbe.httpGet.httpHeaders[0].name"]
  - [{startupProbe: {httpGet: {port: 1, httpHeaders: [{name: X-A, value: ""}]}}}, ""]
  - [{securityContext: {privileged: true, allowPrivilegeEscalation: false}}, securityContext]
  - [{securityContext: {capabilities: {add: [CAP_SYS_ADMIN]}, allowPrivilegeEscalation: false}}, securityContext]
  - [{securityContext: {capabilities: {add: [SYS_ADMIN]}, allowPrivilegeEscalation: false}}, ""]
  - [{securityContext: {procMount: default}}, securityContext.procMount]
  - [{securityContext: {seccompProfile: {type: runtimeDefault}}}, securityContext.seccompProfile.type]
  - [{securityContext: {appArmorProfile: {}}}, securityContext.appArmorProfile.type]
  - [{volumeMounts: [{name: v, mountPath: /a, subPathExpr: ../a}]}, "volumeMounts[0].subPathExpr"]
  - [{volumeMounts: [{name: v, mountPath: /a, subPath: a, subPathExpr: a}]}, "volumeMounts[0].subPathExpr"]
  - [{volumeMounts: [{name: v, mountPath: /a, mountPropagation: none}]}, "volumeMounts[0].mountPropagation"]
  - [{volumeMounts: [{name: v, mountPath: /a, mountPropagation: Bidirectional}]}, "volumeMounts[0].mountPropagation"]
  - [{volumeMounts: [{name: v, mountPath: /a, recursiveReadOnly: IfPossible}]}, "volumeMounts[0].recursiveReadOnly"]
  - [{volumeMounts: [{name: v, mountPath: a, subPath: "", subPathExpr: $(A), recursiveReadOnly: Disabled}]}, ""]
- plural: pods
  object: {<<: *pod, spec: {<<: *spec, volumes: [{name: v}]}}
  at: /spec/volumes/0
  path: spec.volumes[0].
  changes:
  - [{emptyDir: {sizeLimit: "-1"}}, emptyDir.sizeLimit]
  - [{nfs: {path: /data}}, nfs.server]
  - [{nfs: {server: s, path: data}}, nfs.path]
  - [{configMap: {name: m, items: [{key: k, path: ..data}]}}, "configMap.items[0].path"]
  - [{configMap: {name: m, items: [{key: k, path: a/..b}, {key: l, path: a/..b}]}}, ""]
  - [{downwardAPI: {items: [{path: /a, fieldRef: &name {fieldPath: metadata.name}}]}}, "downwardAPI.items[0].path"]
  - [{downwardAPI: {items: [{path: a}]}}, "downwardAPI.items[0]"]
  - [{downwardAPI: {items: [{path: a, fieldRef: {fieldPath: spec.nodeName}}]}}, "downwardAPI.items[0].fieldRef.fieldPath"]
  - [{downwardAPI: {items: [{path: a, resourceFieldRef: {resource: limits.cpu}}]}}, "downwardAPI.items[0].resourceFieldRef.containerName"]
  - [{downwardAPI: {items: [{path: a, fieldRef: {fieldPath: "metadata.labels['a']"}}, {path: a, fieldRef: *name}]}}, ""]
  - [{projected: {sources: [{secret: {}}]}}, "projected.sources[0].secret.name"]
  - [{projected: {sources: [{secret: {name: s}, configMap: {name: m}}]}}, "projected.sources[0].configMap"]
  - [{projected: {sources: [{serviceAccountToken: {path: t, expirationSeconds: 599}}]}}, "projected.sources[0].serviceAccountToken.expirationSeconds"]
  - [{projected: {sources: [{secret: &file {name: s, items: [{key: k, path: t}]}}, {configMap: *file}]}}, projected]
  - [{projected: {sources: [{secret: *file}, {serviceAccountToken: {path: t}}, {}]}}, ""]
  - [{ephemeral: {volumeClaimTemplate: {metadata: {name: a}, spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}, ephemeral.volumeClaimTemplate.metadata.name]
  - [{ephemeral: {volumeClaimTemplate: {metadata: {labels: {a: b}, creationTimestamp: null}, spec: *claim}}}, ""]
  - [{csi: {driver: a_b}}, csi.driver]
  - [{iscsi: {targetPortal: a, lun: 0}}, iscsi.iqn]
- plural: pods
  object: *pod
  at: /spec
  path: spec.
  changes:
  - [{os: {name: Linux}}, os.name]
  - [{readinessGates: [{conditionType: a b}]}, "readinessGates[0].conditionType"]
  - [{securityContext: {fsGroupChangePolicy: always}}, securityContext.fsGroupChangePolicy]
  - [{hostNetwork: true, securityContext: {sysctls: [{name: net/ipv4/tcp_syncookies, value: "1"}]}}, "securityContext.sysctls[0].name"]
  - [{hostIPC: true, securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]}}, "securityContext.sysctls[0].name"]
  - [{hostIPC: true, securityContext: {sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]}}, ""]
  - [{restartPolicy: Never, containers: [{name: c, image: i, resizePolicy: [*cpu]}]}, "containers[0].resizePolicy[0].restartPolicy"]
  - [{terminationGracePeriodSeconds: -1}, ""]
  - [{dnsConfig: {searches: [".", _a._tcp.example., a_b.example]}}, ""]
  - [{dnsConfig: {searches: [a_.example]}}, "dnsConfig.searches[0]"]
  - [{topologySpreadConstraints: [&spread {maxSkew: 1, topologyKey: any text, whenUnsatisfiable: DoNotSchedule}]}, ""]
  - [{topologySpreadConstraints: [{<<: *spread, labelSelector: {matchLabels: {a: b}}, matchLabelKeys: [a]}]}, "topologySpreadConstraints[0].matchLabelKeys[0]"]
- plural: pods
  object: &placed
    <<: *pod
    spec:
      <<: *spec
      schedulingGates: [{name: a}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [&term {matchExpressions: [&disk {key: disk, operator: In, values: [ssd]}]}]}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [&odd {key: a, operator: In, values: [a b]}]}}]
  at: /spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0
  path: spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].
  changes:
  - [{matchExpressions: [*odd]}, "matchExpressions[0].values[0]"]
  - [{matchFields: [{key: name, operator: In, values: [a]}]}, "matchFields[0].key"]
  - [{matchFields: [{key: metadata.name, operator: In, values: [a, b]}]}, "matchFields[0].values"]
  - [{matchFields: [&node {key: metadata.name, operator: NotIn, values: [a]}]}, ""]
- plural: pods
  object: *placed
  update: true
  at: /spec/affinity/nodeAffinity
  path: spec.affinity.nodeAffinity.
  changes:
  - [{preferredDuringSchedulingIgnoredDuringExecution: [{weight: 2, preference: *term}]}, ""]
  - [{requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [*disk, *disk], matchFields: [*node]}]}}, ""]
  - [{requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [*term, *term]}}, requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms]
  - [{requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [*node]}]}}, requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms]
- plural: statefulsets
  object:
    apiVersion: apps/v1
    kind: StatefulSet
    spec: &workload {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: *spec}}
  changes:
  - [{metadata: {name: a.b}}, metadata.name]
  - [{spec: {serviceName: a.b}}, spec.serviceName]
  - [{spec: {updateStrategy: {type: OnDelete, rollingUpdate: {partition: 1}}}}, spec.updateStrategy.rollingUpdate]
  - [{spec: {updateStrategy: {type: OnDelete}, serviceName: "", revisionHistoryLimit: -1}}, ""]
  - [{spec: {volumeClaimTemplates: [&data {metadata: {name: data}, spec: {<<: *claim, storageClassName: ""}}, *data]}}, ""]
- plural: statefulsets
  object: {apiVersion: apps/v1, kind: StatefulSet, spec: {<<: *workload, updateStrategy: {type: RollingUpdate}}}
  update: true
  changes:
  - [{spec: {updateStrategy: {type: OnDelete}}}, ""]
- plural: deployments
  object: {apiVersion: apps/v1, kind: Deployment, spec: *workload}
  at: /spec/template/spec
  path: spec.template.spec.
  changes:
  - [{containers: [{name: c, image: i, resources: {requests: {memroy: 1Gi}}}]}, "containers[0].resources.requests[memroy]"]
  - [{ephemeralContainers: [{name: e, image: i}]}, ephemeralContainers]
  - [{hostNetwork: true, containers: [{name: c, image: i, ports: [{containerPort: 80}]}]}, ""]
- plural: jobs
  object: {apiVersion: batch/v1, kind: Job, spec: &job {template: {spec: {<<: *spec, restartPolicy: Never}}}}
  changes:
  - [{metadata: {name: a.b}}, ""]
  - [{metadata: {name: a.b}, spec: {completionMode: Indexed, completions: 1}}, metadata.name]
  - [{spec: {managedBy: me}}, spec.managedBy]
  - [{spec: {podFailurePolicy: {rules: [{action: Ignore, onExitCodes: {values: [1]}}]}}}, "spec.podFailurePolicy.rules[0].onExitCodes.operator"]
  - [{spec: {podFailurePolicy: {rules: [{action: Ignore, onExitCodes: {operator: In, values: [2, 1]}}]}}}, "spec.podFailurePolicy.rules[0].onExitCodes.values"]
- plural: cronjobs
  object: {apiVersion: batch/v1, kind: CronJob, spec: {schedule: "@yearly", jobTemplate: {spec: *job}}}
  changes:
  - [{spec: {timeZone: asia/tokyo}}, spec.timeZone]
  - [{spec: {timeZone: UTC}}, ""]
  - [{spec: {timeZone: Asia/Calcutta}}, ""]
- plural: horizontalpodautoscalers
  object: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}}}
  changes:
  - [{spec: {metrics: [{type: Resource, resource: {name: cpu, target: {averageUtilization: 1}}}]}}, "spec.metrics[0].resource.target.type"]
  - [{spec: {behavior: {scaleDown: {selectPolicy: Disabled}}}}, ""]
- plural: poddisruptionbudgets
  object: {apiVersion: policy/v1, kind: PodDisruptionBudget}
  changes:
  - [{metadata: {name: My_Budget}}, ""]
- plural: secrets
  object: {apiVersion: v1, kind: Secret}
  changes:
  - [{type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: e30=}}, "data[.dockerconfigjson]"]
  - [{type: kubernetes.io/dockercfg, stringData: {.dockercfg: "[]"}}, "data[.dockercfg]"]
  - [{type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: '{"auths": 1}'}}, ""]
  - [{type: kubernetes.io/basic-auth}, "data[username]"]
  - [{type: kubernetes.io/basic-auth, data: {password: ""}}, ""]
  - [{type: kubernetes.io/ssh-auth, data: {ssh-privatekey: ""}}, "data[ssh-privatekey]"]
- plural: endpoints
  object: {apiVersion: v1, kind: Endpoints, subsets: [{addresses: [{ip: 192.0.2.1}]}]}
  at: /subsets/0
  path: subsets[0].
  changes:
  - [{ports: [{name: a}]}, "ports[0].port"]
  - [{ports: [{name: a, port: 1}, {port: 2}]}, "ports[1].name"]
  - [{addresses: [{ip: 192.0.2.1, nodeName: A}]}, "addresses[0].nodeName"]
- plural: endpointslices
  object: {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: FQDN}
  changes:
  - [{endpoints: [{addresses: [a.example.]}], ports: [{name: a}]}, ""]
  - [{endpoints: [{addresses: [a.example], hostname: ""}]}, "endpoints[0].hostname"]
- plural: ingresses
  object: {apiVersion: networking.k8s.io/v1, kind: Ingress, spec: {ingressClassName: a, defaultBackend: {service: {name: a, port: {number: 1}}}}}
  changes:
  - [{metadata: {annotations: {kubernetes.io/ingress.class: a}}}, ""]
  - [{metadata: {annotations: {kubernetes.io/ingress.class: b}}}, annotations.kubernetes.io/ingress.class]
- plural: networkpolicies
  object: {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {podSelector: {}}}
  changes:
  - [{spec: {ingress: [{from: [{}]}]}}, "spec.ingress[0].from[0]"]
- plural: persistentvolumes
  object: {apiVersion: v1, kind: PersistentVolume, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /a}}}
  at: /spec
  path: spec.
  changes:
  - [{nodeAffinity: {}}, nodeAffinity.required]
  - [{nodeAffinity: {required: {nodeSelectorTerms: []}}}, nodeAffinity.required.nodeSelectorTerms]
  - [{nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: in, values: [a]}]}]}}}, "nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].operator"]
  - [{nodeAffinity: {required: {nodeSelectorTerms: [*term]}}}, ""]
  - [{storageClassName: A}, storageClassName]
  - [{hostPath: {type: Folder}}, hostPath.type]
- plural: persistentvolumeclaims
  object: {apiVersion: v1, kind: PersistentVolumeClaim, spec: *claim}
  changes:
  - [{spec: {storageClassName: "-"}}, spec.storageClassName]
  - [{spec: {storageClassName: "", selector: {}}}, ""]
  - [{spec: {selector: {matchLabels: {a: b c}}}}, spec.selector]
- plural: csidrivers
  object: {apiVersion: storage.k8s.io/v1, kind: CSIDriver, spec: {}}
  update: true
  changes:
  - [{spec: {fsGroupPolicy: file}}, spec.fsGroupPolicy]
  - [{spec: {fsGroupPolicy: File}}, ""]
  - [{spec: {volumeLifecycleModes: [Ephemeral]}}, spec.volumeLifecycleModes]
- plural: csinodes
  object: {apiVersion: storage.k8s.io/v1, kind: CSINode, spec: {drivers: [&driver {name: A.example, nodeID: a}]}}
  update: true
  changes:
  - [{spec: {drivers: [{name: b, nodeID: b}, *driver]}}, ""]
  - [{spec: {drivers: [*driver, *driver]}}, "spec.drivers[1].name"]
  - [{spec: {drivers: [{name: A.example, nodeID: b}]}}, "spec.drivers[0].nodeID"]
- plural: nodes
  object: {apiVersion: v1, kind: Node, spec: {providerID: "a://a"}}
  update: true
  changes:
  - [{spec: {providerID: "a://b"}}, spec.providerID]
  - [{spec: {unschedulable: true}}, ""]
- plural: nodes
  object: {apiVersion: v1, kind: Node}
  update: true
  changes:
  - [{spec: {providerID: "a://b"}}, ""]
- plural: clusterroles
  object: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole}
  changes:
  - [{aggregationRule: {}}, aggregationRule.clusterRoleSelectors]
  - [{aggregationRule: {clusterRoleSelectors: [{}]}}, ""]
- plural: runtimeclasses
  object: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, handler: a}
  changes:
  - [{scheduling: {tolerations: [{operator: Equal}]}}, "scheduling.tolerations[0].operator"]
  - [{scheduling: {nodeSelector: {a: b c}}}, scheduling.nodeSelector]
- plural: validatingwebhookconfigurations
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingWebhookConfiguration
    webhooks: [{name: a.b.example, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {service: {namespace: a, name: a}}}]
  at: /webhooks/0
  path: webhooks[0].
  changes:
  - [{admissionReviewVersions: [v1, v1]}, "admissionReviewVersions[1]"]
  - [{clientConfig: {service: {path: /Check}}}, clientConfig.service.path]
  - [{clientConfig: {service: {path: /a.b/c-d/}}}, ""]
  # Charts have this placeholder until an operator fills in the certificate.
  - [{clientConfig: {caBundle: Cg==}}, ""]
- plural: limitranges
  object: {apiVersion: v1, kind: LimitRange}
  changes:
  - [{spec: {limits: [{type: Pod, min: {cpu: "-1"}}]}}, ""]
  - [{spec: {limits: [{type: Pod, min: {cpu: 100m}, max: {cpu: 300m}, maxLimitRequestRatio: {cpu: "3"}}]}}, ""]
  - [{spec: {limits: [{type: Pod, min: {cpu: "0"}, max: {cpu: 300m}, maxLimitRequestRatio: {cpu: "4"}}]}}, ""]
  - [{spec: {limits: [{type: Pod, min: {cpu: 100m}, max: {cpu: 300m}, maxLimitRequestRatio: {cpu: "4"}}]}}, "spec.limits[0].maxLimitRequestRatio[cpu]"]
