//! The part of the table for certificates and flow control, and for kinds that Kagero only stores for other programs.

use super::Handling::Info;
use super::{Fields, Row, STATUS};

/// A client that creates such an object gets a warning that Kagero does not act on it (`Rules::no_effect_reason`).
const SPEC: Row = ("spec", Info("its author is told that nothing acts on it"));

/// Sorted by name, for binary search.
pub(super) static TYPES: &[Fields] = &[
    ("APIService", "apiVersion kind metadata spec", &[STATUS]),
    (
        "APIServiceSpec",
        "caBundle group groupPriorityMinimum insecureSkipTLSVerify version versionPriority",
        &[(
            "service",
            Info("requests go there; but its type has the short name of another"),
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
        &[],
    ),
    ("ClusterTrustBundleSpec", "signerName trustBundle", &[]),
    ("DeviceClass", "apiVersion kind metadata", &[SPEC]),
    (
        "DeviceTaintRule",
        "apiVersion kind metadata",
        &[SPEC, STATUS],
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
            Info("all of it is served; but its type Subject has the short name of another"),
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
        &[],
    ),
    (
        "PodCertificateRequest",
        "apiVersion kind metadata",
        &[("spec", Info("its signer acts on it")), STATUS],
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
    ("ResourceClaim", "apiVersion kind metadata", &[SPEC, STATUS]),
    ("ResourceClaimTemplate", "apiVersion kind metadata", &[SPEC]),
    ("ResourceSlice", "apiVersion kind metadata", &[SPEC]),
    (
        "RuntimeClass",
        "apiVersion handler kind metadata overhead scheduling",
        &[],
    ),
    ("Scheduling", "nodeSelector tolerations", &[]),
    (
        "StorageVersionMigration",
        "apiVersion kind metadata",
        &[SPEC, STATUS],
    ),
    (
        "VolumeAttributesClass",
        "apiVersion kind metadata",
        &[(
            "driverName parameters",
            Info("its author is told that nothing acts on it"),
        )],
    ),
];
