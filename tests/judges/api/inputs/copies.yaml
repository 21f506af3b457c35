parts:
- &spec {terminationGracePeriodSeconds: 1, automountServiceAccountToken: false, containers: [{name: c, image: "busybox:1.36", imagePullPolicy: Never, command: [sleep, "3000"]}]}
# Each row is [kind, name, fields].
application:
- [Deployment, web, {spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: *spec}}}]
- [Service, web, {metadata: {labels: {app: web}}, spec: {selector: {app: web}, ports: [{port: 80}]}}]
- [StatefulSet, db, {spec: {serviceName: db, selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: *spec}}}]
- [Service, db, {metadata: {labels: {app: db}}, spec: {selector: {app: db}, clusterIP: None}}]
- [DaemonSet, agent, {spec: {selector: {matchLabels: {app: agent}}, template: {metadata: {labels: {app: agent}}, spec: *spec}}}]
- [ReplicationController, old, {spec: {template: {metadata: {labels: {app: old}}, spec: *spec}}}]
- [Job, work, {spec: {template: {metadata: {labels: {app: work}}, spec: {<<: *spec, restartPolicy: Never}}}}]
- [Service, outside, {metadata: {labels: {app: outside}}, spec: {ports: [{port: 80}]}}]
- [Endpoints, outside, {metadata: {labels: {app: outside}}, subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]}]
# Each row is [kind, name, fields, whether it is deleted].
leftovers:
  a Service's former address: [IPAddress, 10.43.0.77, {metadata: {labels: {ipaddress.kubernetes.io/managed-by: ipallocator.k8s.io}}, spec: {parentRef: {resource: services, namespace: default, name: kubernetes}}}, false]
  a user's address: [IPAddress, 10.43.0.78, {spec: {parentRef: {resource: services, namespace: default, name: kubernetes}}}, false]
  a range: [ServiceCIDR, RUN, {metadata: {finalizers: [networking.k8s.io/service-cidr-finalizer]}, spec: {cidrs: [10.43.200.0/24]}}, true]
  a class of attributes: [VolumeAttributesClass, RUN, {metadata: {finalizers: [kubernetes.io/vac-protection]}, driverName: none.example, parameters: {a: b}}, true]
  a claim of devices: [ResourceClaim, copy, {metadata: {finalizers: [resource.kubernetes.io/delete-protection]}, spec: {}}, true]
  a Job's pod: [Pod, copy, {metadata: {finalizers: [batch.kubernetes.io/job-tracking]}, spec: *spec}, true]
  a namespace with a finalizer in its spec: [Namespace, RUN-spec, {spec: {finalizers: [none.example/hold]}}, true]
  a namespace with a finalizer: [Namespace, RUN-meta, {metadata: {finalizers: [none.example/hold]}}, true]
