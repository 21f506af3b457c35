//! Decides for every field that a client may send whether it is supported, ignored with a warning, or refused.
//!
//! Each field is in one of three groups:
//!
//! - Supported: some part of Kagero acts on the field.
//! - Informational: Kagero does not act on the field, and neither does Kubernetes.
//! - Unsupported: Kubernetes acts on the field, but Kagero does not. The client gets only a warning, because manifests
//!   are full of such fields, and most pods run well without them.
//!   But if the pod would run with less protection than it asks for, the pod is rejected.
//!
//! The table [`TYPES`] lists all fields. A test compares it with the schema of every kind that clients send. The test
//! fails until a new field or kind is added to the table. The table does not list features that only one container
//! runtime lacks, because the pod's runtime is not known when the request is checked.

mod definitions;
mod extensions;
// Certificates, flow control, and the kinds that Kagero only stores for other programs.
mod kept;
mod limits;
mod placement;
mod walk;
mod workloads;

pub(super) use walk::check;

/// Which values of a field ask for an unsupported feature.
#[derive(Clone, Copy)]
enum When {
    /// Any value that is not absent, false or empty.
    NonEmpty,
    /// One of these strings.
    Is(&'static [&'static str]),
    /// Any string other than these.
    IsNot(&'static [&'static str]),
}

/// How Kagero handles informational or unsupported fields.
#[derive(Clone, Copy)]
enum Handling {
    /// The fields cause no warning, usually because they are only informational. The string explains why.
    Info(#[expect(dead_code, reason = "for readers of the table")] &'static str),
    /// The fields are ignored, and the client is warned.
    Warned(When),
    /// Only a storage driver acts on the fields, and the object does not say whether it gets one. The client is told.
    ForDrivers,
    /// The fields describe a volume that no node can create. The client is warned that the pod will not start.
    BlocksPod(When),
    /// The request is refused, because ignoring the fields would be unsafe. The string says what would go wrong with
    /// the pod.
    Refused(When, &'static str),
}

/// Field names, separated by spaces, and what happens with those fields. A name with a dot, such as `limits.cpu`, means
/// one key of a map.
type FieldRow = (&'static str, Handling);

/// One type of the schema: (name without the API group, supported fields separated by spaces, rows for all other
/// fields).
type TypeEntry = (&'static str, &'static str, &'static [FieldRow]);

use Handling::{BlocksPod, ForDrivers, Info, Refused, Warned};
use When::{Is, IsNot, NonEmpty};

/// The whole table, in several parts. Each part is sorted by type name.
static TYPES: [&[TypeEntry]; 7] = [
    OTHER_TYPES,
    definitions::TYPES,
    extensions::TYPES,
    kept::TYPES,
    limits::TYPES,
    placement::TYPES,
    workloads::TYPES,
];

const STATUS: FieldRow = ("status", Info("written by the object's controller"));

const USER: FieldRow = ("user", Warned(NonEmpty));
const DEFAULT_USER: FieldRow = ("defaultUser", Warned(NonEmpty));

const APP_PROTOCOL: FieldRow = (
    "appProtocol",
    Info("tells clients and proxies which protocol a port uses"),
);

/// The types that are not in one of the submodules. Sorted by name, for binary search.
static OTHER_TYPES: &[TypeEntry] = &[
    ("AggregationRule", "clusterRoleSelectors", &[]),
    (
        "AppArmorProfile",
        "",
        &[LOCALHOST_PROFILE_ROW, PROFILE_TYPE_ROW],
    ),
    ("Binding", "apiVersion kind metadata target", &[]),
    ("BoundObjectReference", "apiVersion kind name uid", &[]),
    ("CSIDriver", "apiVersion kind metadata spec", &[]),
    (
        "CSIDriverSpec",
        "attachRequired fsGroupPolicy podInfoOnMount volumeLifecycleModes",
        &[
            (
                "nodeAllocatableUpdatePeriodSeconds preventPodSchedulingIfMissing requiresRepublish \
                 serviceAccountTokenInSecrets storageCapacity tokenRequests",
                Warned(NonEmpty),
            ),
            (
                "seLinuxMount",
                Info("Kagero's containers have no SELinux labels"),
            ),
        ],
    ),
    (
        "CSINode",
        "apiVersion kind metadata",
        &[
            (
                "spec",
                Info("written for the node, from what its drivers say"),
            ),
            STATUS,
        ],
    ),
    (
        "CSIPersistentVolumeSource",
        "driver fsType nodeExpandSecretRef nodePublishSecretRef nodeStageSecretRef readOnly volumeAttributes volumeHandle",
        &[(
            "controllerExpandSecretRef controllerPublishSecretRef",
            Info("the driver's controllers read them"),
        )],
    ),
    (
        "CSIStorageCapacity",
        "apiVersion kind metadata",
        &[(
            "capacity maximumVolumeSize nodeTopology storageClassName",
            Info("storage drivers write these fields, and other tools read them"),
        )],
    ),
    (
        "CSIVolumeSource",
        "driver fsType nodePublishSecretRef readOnly volumeAttributes",
        &[],
    ),
    ("Capabilities", "add drop", &[]),
    (
        "ClusterRole",
        "aggregationRule apiVersion kind metadata rules",
        &[],
    ),
    (
        "ClusterRoleBinding",
        "apiVersion kind metadata roleRef subjects",
        &[],
    ),
    (
        "ConfigMap",
        "apiVersion binaryData data immutable kind metadata",
        &[],
    ),
    ("ConfigMapEnvSource", "name optional", &[]),
    ("ConfigMapKeySelector", "key name optional", &[]),
    ("ConfigMapProjection", "items name optional", &[]),
    (
        "ConfigMapVolumeSource",
        "defaultMode items name optional",
        &[DEFAULT_USER],
    ),
    (
        "Container",
        "args command env envFrom image imagePullPolicy lifecycle livenessProbe name ports readinessProbe resizePolicy \
         resources restartPolicy restartPolicyRules securityContext startupProbe stdin stdinOnce terminationMessagePath terminationMessagePolicy tty \
         volumeMounts workingDir",
        &[("volumeDevices", Warned(NonEmpty))],
    ),
    (
        "ContainerPort",
        "containerPort hostIP hostPort name protocol",
        &[],
    ),
    ("ContainerResizePolicy", "resourceName restartPolicy", &[]),
    (
        "ContainerRestartRule",
        "exitCodes",
        &[("action", Warned(IsNot(&["Restart"])))],
    ),
    ("ContainerRestartRuleOnExitCodes", "operator values", &[]),
    (
        "DeleteOptions",
        "apiVersion dryRun gracePeriodSeconds kind orphanDependents preconditions propagationPolicy",
        &[(
            "ignoreStoreReadErrorWithClusterBreakingPotential",
            Info("for objects that cannot be decrypted; Kagero encrypts no objects"),
        )],
    ),
    ("DownwardAPIProjection", "items", &[]),
    (
        "DownwardAPIVolumeFile",
        "fieldRef mode path resourceFieldRef",
        &[USER],
    ),
    (
        "DownwardAPIVolumeSource",
        "defaultMode items",
        &[DEFAULT_USER],
    ),
    (
        "EmptyDirVolumeSource",
        "sizeLimit",
        &[
            ("medium", Warned(IsNot(&["Memory"]))),
            ("mode", Warned(NonEmpty)),
        ],
    ),
    (
        "Endpoint",
        "addresses conditions hostname nodeName targetRef",
        &[
            ("deprecatedTopology hints", Warned(NonEmpty)),
            ("zone", Info("only topology hints use the zone")),
        ],
    ),
    ("EndpointAddress", "hostname ip nodeName targetRef", &[]),
    ("EndpointConditions", "ready serving terminating", &[]),
    ("EndpointPort", "name port protocol", &[APP_PROTOCOL]),
    (
        "EndpointSlice",
        "addressType apiVersion endpoints kind metadata ports",
        &[],
    ),
    ("EndpointSubset", "addresses notReadyAddresses ports", &[]),
    ("Endpoints", "apiVersion kind metadata subsets", &[]),
    ("EnvFromSource", "configMapRef prefix secretRef", &[]),
    ("EnvVar", "name value valueFrom", &[]),
    (
        "EnvVarSource",
        "configMapKeyRef fieldRef fileKeyRef resourceFieldRef secretKeyRef",
        &[],
    ),
    (
        "EphemeralContainer",
        "args command env envFrom image imagePullPolicy name securityContext stdin stdinOnce targetContainerName \
         terminationMessagePath terminationMessagePolicy tty volumeMounts workingDir",
        &[(
            "lifecycle livenessProbe ports readinessProbe resizePolicy resources restartPolicy restartPolicyRules startupProbe volumeDevices",
            Info("validation refuses these fields, as in Kubernetes"),
        )],
    ),
    ("EphemeralVolumeSource", "volumeClaimTemplate", &[]),
    (
        "Event",
        "apiVersion kind metadata",
        &[(
            "action count eventTime firstTimestamp involvedObject lastTimestamp message reason related \
             reportingComponent reportingInstance series source type",
            Info("an event tells people what happened"),
        )],
    ),
    ("Eviction", "apiVersion deleteOptions kind metadata", &[]),
    ("ExecAction", "command", &[]),
    ("FileKeySelector", "key optional path volumeName", &[]),
    (
        "GRPCAction",
        "port service",
        &[("mode", Warned(IsNot(&["Plaintext"])))],
    ),
    (
        "HTTPGetAction",
        "host httpHeaders path port scheme",
        &[("protocol", Warned(IsNot(&["HTTP1"])))],
    ),
    ("HTTPHeader", "name value", &[]),
    ("HTTPIngressPath", "backend path pathType", &[]),
    ("HTTPIngressRuleValue", "paths", &[]),
    ("HostAlias", "hostnames ip", &[]),
    ("HostPathVolumeSource", "path type", &[]),
    ("IPAddress", "apiVersion kind metadata spec", &[]),
    ("IPAddressSpec", "parentRef", &[]),
    ("IPBlock", "cidr except", &[]),
    ("ImageVolumeSource", "pullPolicy reference", &[]),
    ("Ingress", "apiVersion kind metadata spec", &[STATUS]),
    (
        "IngressBackend",
        "service",
        &[("resource", Warned(NonEmpty))],
    ),
    ("IngressClass", "apiVersion kind metadata spec", &[]),
    (
        "IngressClassSpec",
        "controller",
        &[(
            "parameters",
            Info("only the class's own Ingress controller reads the parameters"),
        )],
    ),
    ("IngressRule", "host http", &[]),
    ("IngressServiceBackend", "name port", &[]),
    (
        "IngressSpec",
        "defaultBackend ingressClassName rules tls",
        &[],
    ),
    ("IngressTLS", "hosts secretName", &[]),
    ("KeyToPath", "key mode path", &[USER]),
    ("LabelSelector", "matchExpressions matchLabels", &[]),
    ("LabelSelectorRequirement", "key operator values", &[]),
    ("Lease", "apiVersion kind metadata spec", &[]),
    (
        "LeaseSpec",
        "",
        &[
            (
                "acquireTime holderIdentity leaseDurationSeconds leaseTransitions renewTime",
                Info("only the clients that compete for the lease use them"),
            ),
            ("preferredHolder strategy", Warned(NonEmpty)),
        ],
    ),
    (
        "Lifecycle",
        "postStart preStop",
        &[("stopSignal", Warned(NonEmpty))],
    ),
    (
        "LifecycleHandler",
        "exec httpGet sleep",
        &[("tcpSocket", Warned(NonEmpty))],
    ),
    ("LocalObjectReference", "name", &[]),
    (
        "LocalVolumeSource",
        "path",
        &[("fsType", Info("only for block devices"))],
    ),
    ("NFSVolumeSource", "path readOnly server", &[]),
    ("Namespace", "apiVersion kind metadata spec", &[STATUS]),
    ("NamespaceSpec", "finalizers", &[]),
    ("NetworkPolicy", "apiVersion kind metadata spec", &[]),
    ("NetworkPolicyEgressRule", "ports to", &[]),
    ("NetworkPolicyIngressRule", "from ports", &[]),
    (
        "NetworkPolicyPeer",
        "ipBlock namespaceSelector podSelector",
        &[],
    ),
    ("NetworkPolicyPort", "endPort port protocol", &[]),
    (
        "NetworkPolicySpec",
        "egress ingress podSelector policyTypes",
        &[],
    ),
    ("Node", "apiVersion kind metadata spec", &[STATUS]),
    (
        "NodeSpec",
        "podCIDR podCIDRs taints unschedulable",
        &[
            (
                "configSource externalID",
                Info("Kubernetes no longer uses these fields"),
            ),
            ("podPreemptionPolicy", Warned(NonEmpty)),
            ("providerID", Info("for programs that call the cloud's API")),
        ],
    ),
    ("ObjectFieldSelector", "apiVersion fieldPath", &[]),
    (
        "ObjectMeta",
        "annotations finalizers generateName labels name namespace ownerReferences resourceVersion uid",
        &[(
            "creationTimestamp deletionGracePeriodSeconds deletionTimestamp generation managedFields selfLink",
            Info("set by the server"),
        )],
    ),
    (
        "ObjectReference",
        "kind name",
        &[(
            "apiVersion fieldPath namespace resourceVersion uid",
            Info("a Binding needs only the node's name; in a claimRef, these are informational"),
        )],
    ),
    (
        "OwnerReference",
        "apiVersion blockOwnerDeletion controller kind name uid",
        &[],
    ),
    ("ParentReference", "group name namespace resource", &[]),
    (
        "PersistentVolume",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    (
        "PersistentVolumeClaim",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    (
        "PersistentVolumeClaimSpec",
        "accessModes resources selector storageClassName volumeName",
        &[
            (
                "dataSource dataSourceRef volumeAttributesClassName",
                ForDrivers,
            ),
            ("volumeMode", Warned(IsNot(&["Filesystem"]))),
        ],
    ),
    ("PersistentVolumeClaimTemplate", "metadata spec", &[]),
    (
        "PersistentVolumeClaimVolumeSource",
        "claimName readOnly",
        &[],
    ),
    (
        "PersistentVolumeSpec",
        "accessModes capacity claimRef csi hostPath local mountOptions nfs nodeAffinity persistentVolumeReclaimPolicy \
         storageClassName",
        &[
            ("volumeAttributesClassName", ForDrivers),
            ("volumeMode", Warned(IsNot(&["Filesystem"]))),
            (
                "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk \
                 glusterfs iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume",
                BlocksPod(NonEmpty),
            ),
        ],
    ),
    ("Pod", "apiVersion kind metadata spec", &[STATUS]),
    ("PodDNSConfig", "nameservers options searches", &[]),
    ("PodDNSConfigOption", "name value", &[]),
    ("PodOS", "", &[("name", Warned(IsNot(&["linux"])))]),
    ("PodReadinessGate", "conditionType", &[]),
    (
        "PodSecurityContext",
        "appArmorProfile fsGroup runAsGroup runAsNonRoot runAsUser seccompProfile supplementalGroups sysctls",
        &[
            (
                "fsGroupChangePolicy",
                Info("affects only how fast a volume is prepared"),
            ),
            (
                "seLinuxChangePolicy seLinuxOptions windowsOptions",
                Warned(NonEmpty),
            ),
            (
                "supplementalGroupsPolicy",
                Refused(
                    IsNot(&["Merge"]),
                    "its processes would be in the groups that the image adds",
                ),
            ),
        ],
    ),
    (
        "PodSpec",
        "activeDeadlineSeconds affinity automountServiceAccountToken containers dnsConfig dnsPolicy enableServiceLinks ephemeralContainers hostAliases hostIPC hostNetwork hostPID hostUsers hostname hostnameOverride imagePullSecrets initContainers \
         nodeName nodeSelector os overhead preemptionPolicy priority priorityClassName readinessGates resources restartPolicy runtimeClassName schedulerName schedulingGates securityContext serviceAccount \
         serviceAccountName setHostnameAsFQDN shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations topologySpreadConstraints volumes",
        &[
            (
                "resourceClaims",
                Refused(
                    NonEmpty,
                    "its containers would start without the devices that it claims",
                ),
            ),
            ("evictionResponders schedulingGroup", Warned(NonEmpty)),
        ],
    ),
    ("PodTemplateSpec", "metadata spec", &[]),
    (
        "PolicyRule",
        "apiGroups nonResourceURLs resourceNames resources verbs",
        &[],
    ),
    ("Preconditions", "resourceVersion uid", &[]),
    (
        "Probe",
        "exec failureThreshold grpc httpGet initialDelaySeconds periodSeconds successThreshold tcpSocket \
         terminationGracePeriodSeconds timeoutSeconds",
        &[],
    ),
    (
        "ProjectedVolumeSource",
        "defaultMode sources",
        &[DEFAULT_USER],
    ),
    (
        "ResourceFieldSelector",
        "containerName divisor resource",
        &[],
    ),
    (
        "ResourceRequirements",
        "limits requests",
        &[
            ("claims", Warned(NonEmpty)),
            (
                "requests.ephemeral-storage",
                Info(
                    "the scheduler ignores this request; on a full disk, pods within their request are evicted last",
                ),
            ),
        ],
    ),
    ("Role", "apiVersion kind metadata rules", &[]),
    (
        "RoleBinding",
        "apiVersion kind metadata roleRef subjects",
        &[],
    ),
    ("RoleRef", "apiGroup kind name", &[]),
    ("Scale", "apiVersion kind metadata spec", &[STATUS]),
    ("ScaleSpec", "replicas", &[]),
    (
        "SeccompProfile",
        "",
        &[LOCALHOST_PROFILE_ROW, PROFILE_TYPE_ROW],
    ),
    (
        "Secret",
        "apiVersion data immutable kind metadata stringData type",
        &[],
    ),
    ("SecretEnvSource", "name optional", &[]),
    ("SecretKeySelector", "key name optional", &[]),
    ("SecretProjection", "items name optional", &[]),
    ("SecretReference", "name namespace", &[]),
    (
        "SecretVolumeSource",
        "defaultMode items optional secretName",
        &[DEFAULT_USER],
    ),
    (
        "SecurityContext",
        "allowPrivilegeEscalation appArmorProfile capabilities privileged readOnlyRootFilesystem runAsGroup runAsNonRoot runAsUser \
         seccompProfile",
        &[
            ("procMount", Warned(IsNot(&["Default"]))),
            ("seLinuxOptions windowsOptions", Warned(NonEmpty)),
        ],
    ),
    ("Service", "apiVersion kind metadata spec", &[STATUS]),
    (
        "ServiceAccount",
        "apiVersion automountServiceAccountToken imagePullSecrets kind metadata",
        &[("secrets", Info("unused: tokens come from TokenRequests"))],
    ),
    (
        "ServiceAccountTokenProjection",
        "audience expirationSeconds path",
        &[USER],
    ),
    ("ServiceBackendPort", "name number", &[]),
    ("ServiceCIDR", "apiVersion kind metadata spec", &[STATUS]),
    ("ServiceCIDRSpec", "cidrs", &[]),
    (
        "ServicePort",
        "name nodePort port protocol targetPort",
        &[APP_PROTOCOL],
    ),
    (
        "ServiceSpec",
        "allocateLoadBalancerNodePorts clusterIP clusterIPs externalIPs externalName externalTrafficPolicy \
         healthCheckNodePort internalTrafficPolicy ipFamilies ipFamilyPolicy loadBalancerClass ports publishNotReadyAddresses selector \
         loadBalancerIP loadBalancerSourceRanges sessionAffinity trafficDistribution type",
        &[(
            "sessionAffinityConfig",
            Info("there is no timeout: a client stays with its pod while the pod is ready"),
        )],
    ),
    ("SleepAction", "seconds", &[]),
    (
        "StorageClass",
        "allowVolumeExpansion apiVersion kind metadata parameters provisioner reclaimPolicy volumeBindingMode",
        &[(
            "allowedTopologies mountOptions",
            Info("for the class's provisioner; the kind's own rules warn if that is Kagero's"),
        )],
    ),
    ("Subject", "apiGroup kind name namespace", &[]),
    ("Sysctl", "name value", &[]),
    ("TCPSocketAction", "host port", &[]),
    ("Taint", "effect key timeAdded value", &[]),
    ("TokenRequest", "apiVersion kind metadata spec", &[STATUS]),
    (
        "TokenRequestSpec",
        "audiences boundObjectRef expirationSeconds",
        &[("attestations", Warned(NonEmpty))],
    ),
    (
        "Volume",
        "configMap csi downwardAPI emptyDir ephemeral hostPath image name nfs persistentVolumeClaim projected secret",
        &[(
            "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker \
             gcePersistentDisk gitRepo glusterfs iscsi photonPersistentDisk \
             portworxVolume quobyte rbd scaleIO storageos vsphereVolume",
            BlocksPod(NonEmpty),
        )],
    ),
    (
        "VolumeAttachment",
        "apiVersion kind metadata",
        &[("spec", Info("the driver's attacher acts on it")), STATUS],
    ),
    (
        "VolumeMount",
        "mountPath mountPropagation name readOnly subPath subPathExpr",
        &[
            ("bindMountOptions", Warned(NonEmpty)),
            ("recursiveReadOnly", Warned(Is(&["Enabled"]))),
        ],
    ),
    ("VolumeNodeAffinity", "required", &[]),
    (
        "VolumeProjection",
        "clusterTrustBundle configMap downwardAPI podCertificate secret serviceAccountToken",
        &[],
    ),
    (
        "VolumeResourceRequirements",
        "requests",
        &[("limits", Info("no volume is ever larger than its request"))],
    ),
];

// The two fields that AppArmor profiles and seccomp profiles share.
const LOCALHOST_PROFILE_ROW: FieldRow = (
    "localhostProfile",
    Info("used only with the type Localhost, which is refused"),
);
const PROFILE_TYPE_ROW: FieldRow = (
    "type",
    Refused(
        Is(&["Localhost"]),
        "its containers would run without the profile that it names",
    ),
);

#[cfg(test)]
mod tests;
