//! Lists which fields Kagero supports in certificates, in flow control, and in the kinds that it only stores for other
//! programs. [`TypeEntry`] describes the format of an entry.

use super::Handling::Info;
use super::{FieldRow, STATUS, TypeEntry, USER};

/// The `spec` of a kind that Kagero only stores. A client that creates an object of this kind gets a warning that the
/// object has no effect (`Rules::no_effect_reason`).
const IGNORED_SPEC: FieldRow = ("spec", Info("the client is warned that this has no effect"));

/// Each entry has a type's name, its supported fields, and how its other fields are handled. The entries are sorted by
/// name, for binary search.
pub(super) static TYPES: &[TypeEntry] = &[
    ("APIService", "apiVersion kind metadata spec", &[STATUS]),
    (
        "APIServiceSpec",
        "caBundle group groupPriorityMinimum insecureSkipTLSVerify version versionPriority",
        &[(
            "service",
            Info("supported, but its type cannot be listed: another type has the same short name"),
        )],
    ),
    (
        "CertificateSigningRequest",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    (
        "CertificateSigningRequestSpec",
        "expirationSeconds request signerName usages",
        &[("extra groups uid username", Info("set by the server"))],
    ),
    ("ClusterTrustBundle", "apiVersion kind metadata spec", &[]),
    (
        "ClusterTrustBundleProjection",
        "labelSelector name optional path signerName",
        &[USER],
    ),
    ("ClusterTrustBundleSpec", "signerName trustBundle", &[]),
    ("DeviceClass", "apiVersion kind metadata", &[IGNORED_SPEC]),
    (
        "DeviceTaintRule",
        "apiVersion kind metadata",
        &[IGNORED_SPEC, STATUS],
    ),
    (
        "ExemptPriorityLevelConfiguration",
        "lendablePercent nominalConcurrencyShares",
        &[],
    ),
    ("FlowDistinguisherMethod", "type", &[]),
    ("FlowSchema", "apiVersion kind metadata spec", &[STATUS]),
    (
        "FlowSchemaSpec",
        "distinguisherMethod matchingPrecedence priorityLevelConfiguration",
        &[(
            "rules",
            Info("supported, but its types cannot be listed: RBAC also has a type Subject"),
        )],
    ),
    ("LimitResponse", "queuing type", &[]),
    (
        "LimitedPriorityLevelConfiguration",
        "borrowingLimitPercent lendablePercent limitResponse nominalConcurrencyShares",
        &[],
    ),
    ("Overhead", "podFixed", &[]),
    (
        "PodCertificateProjection",
        "certificateChainPath credentialBundlePath keyPath keyType maxExpirationSeconds signerName userAnnotations",
        &[USER],
    ),
    (
        "PodCertificateRequest",
        "apiVersion kind metadata",
        &[("spec", Info("read by the signer")), STATUS],
    ),
    ("PodTemplate", "apiVersion kind metadata template", &[]),
    (
        "PriorityLevelConfiguration",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    ("PriorityLevelConfigurationReference", "name", &[]),
    ("PriorityLevelConfigurationSpec", "exempt limited type", &[]),
    (
        "QueuingConfiguration",
        "handSize queueLengthLimit queues",
        &[],
    ),
    (
        "ResourceClaim",
        "apiVersion kind metadata",
        &[IGNORED_SPEC, STATUS],
    ),
    (
        "ResourceClaimTemplate",
        "apiVersion kind metadata",
        &[IGNORED_SPEC],
    ),
    ("ResourceSlice", "apiVersion kind metadata", &[IGNORED_SPEC]),
    (
        "RuntimeClass",
        "apiVersion handler kind metadata overhead scheduling",
        &[],
    ),
    ("Scheduling", "nodeSelector tolerations", &[]),
    (
        "StorageVersionMigration",
        "apiVersion kind metadata",
        &[IGNORED_SPEC, STATUS],
    ),
    ("Tenant", "apiVersion kind metadata spec", &[STATUS]),
    (
        "TenantSpec",
        "address allowDowngrade awaitSecret cpu disks image members memory nested nestedMemory nodeSelector requests \
         secretName settings timeoutSeconds tolerations trialSeconds",
        &[],
    ),
    (
        "VolumeAttributesClass",
        "apiVersion kind metadata",
        &[(
            "driverName parameters",
            Info("the client is warned that this has no effect"),
        )],
    ),
];
