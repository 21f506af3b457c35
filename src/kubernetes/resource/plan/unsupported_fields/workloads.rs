//! Lists which fields of workloads Kagero supports. Workloads are the objects that create pods. [`TypeEntry`] describes
//! the format of an entry.

use super::Handling::Warned;
use super::When::NonEmpty;
use super::{STATUS, TypeEntry};

/// Each entry has a type's name, its supported fields, and how its other fields are handled. The entries are sorted by
/// name, for binary search.
pub(super) static TYPES: &[TypeEntry] = &[
    (
        "ControllerRevision",
        "apiVersion data kind metadata revision",
        &[],
    ),
    ("CronJob", "apiVersion kind metadata spec", &[STATUS]),
    (
        "CronJobSpec",
        "concurrencyPolicy failedJobsHistoryLimit jobTemplate schedule startingDeadlineSeconds \
         successfulJobsHistoryLimit suspend timeZone",
        &[],
    ),
    ("DaemonSet", "apiVersion kind metadata spec", &[STATUS]),
    (
        "DaemonSetSpec",
        "minReadySeconds revisionHistoryLimit selector template updateStrategy",
        &[],
    ),
    ("DaemonSetUpdateStrategy", "rollingUpdate type", &[]),
    ("Deployment", "apiVersion kind metadata spec", &[STATUS]),
    (
        "DeploymentSpec",
        "minReadySeconds paused progressDeadlineSeconds replicas revisionHistoryLimit selector strategy template",
        &[],
    ),
    ("DeploymentStrategy", "rollingUpdate type", &[]),
    ("Job", "apiVersion kind metadata spec", &[STATUS]),
    (
        "JobSpec",
        "activeDeadlineSeconds backoffLimit backoffLimitPerIndex completionMode completions managedBy manualSelector \
         maxFailedIndexes parallelism podFailurePolicy podReplacementPolicy selector successPolicy suspend template \
         ttlSecondsAfterFinished",
        &[("scheduling", Warned(NonEmpty))],
    ),
    ("JobTemplateSpec", "metadata spec", &[]),
    (
        "PodDisruptionBudget",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    (
        "PodDisruptionBudgetSpec",
        "maxUnavailable minAvailable selector unhealthyPodEvictionPolicy",
        &[],
    ),
    ("PodFailurePolicy", "rules", &[]),
    (
        "PodFailurePolicyOnExitCodesRequirement",
        "containerName operator values",
        &[],
    ),
    ("PodFailurePolicyOnPodConditionsPattern", "status type", &[]),
    (
        "PodFailurePolicyRule",
        "action onExitCodes onPodConditions",
        &[],
    ),
    ("ReplicaSet", "apiVersion kind metadata spec", &[STATUS]),
    (
        "ReplicaSetSpec",
        "minReadySeconds replicas selector template",
        &[],
    ),
    (
        "ReplicationController",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    (
        "ReplicationControllerSpec",
        "minReadySeconds replicas selector template",
        &[],
    ),
    ("RollingUpdateDaemonSet", "maxSurge maxUnavailable", &[]),
    ("RollingUpdateDeployment", "maxSurge maxUnavailable", &[]),
    (
        "RollingUpdateStatefulSetStrategy",
        "maxUnavailable partition",
        &[],
    ),
    ("StatefulSet", "apiVersion kind metadata spec", &[STATUS]),
    ("StatefulSetOrdinals", "start", &[]),
    (
        "StatefulSetPersistentVolumeClaimRetentionPolicy",
        "whenDeleted whenScaled",
        &[],
    ),
    (
        "StatefulSetSpec",
        "minReadySeconds ordinals persistentVolumeClaimRetentionPolicy podManagementPolicy replicas revisionHistoryLimit \
         selector serviceName template updateStrategy volumeClaimTemplates",
        &[],
    ),
    ("StatefulSetUpdateStrategy", "rollingUpdate type", &[]),
    ("SuccessPolicy", "rules", &[]),
    ("SuccessPolicyRule", "succeededCount succeededIndexes", &[]),
];
