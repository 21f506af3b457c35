//! Lists which fields of CustomResourceDefinitions Kagero supports. [`TypeEntry`] describes the format of an entry.

use super::Handling::Info;
use super::{FieldRow, TypeEntry};

const OBSERVED_GENERATION: FieldRow = (
    "observedGeneration",
    Info("not written: a definition's status is always that of its newest spec"),
);

/// Each entry has a type's name, its supported fields, and how its other fields are handled. The entries are sorted by
/// name, for binary search.
pub(super) static TYPES: &[TypeEntry] = &[
    (
        "CustomResourceColumnDefinition",
        "description format jsonPath name priority type",
        &[],
    ),
    ("CustomResourceConversion", "strategy webhook", &[]),
    (
        "CustomResourceDefinition",
        "apiVersion kind metadata spec status",
        &[],
    ),
    (
        "CustomResourceDefinitionCondition",
        "lastTransitionTime message reason status type",
        &[OBSERVED_GENERATION],
    ),
    (
        "CustomResourceDefinitionNames",
        "categories kind listKind plural shortNames singular",
        &[],
    ),
    (
        "CustomResourceDefinitionSpec",
        "conversion group names preserveUnknownFields scope versions",
        &[],
    ),
    (
        "CustomResourceDefinitionStatus",
        "acceptedNames conditions storedVersions",
        &[OBSERVED_GENERATION],
    ),
    (
        "CustomResourceDefinitionVersion",
        "additionalPrinterColumns deprecated deprecationWarning name schema selectableFields served storage subresources",
        &[],
    ),
    (
        "CustomResourceSubresourceScale",
        "labelSelectorPath specReplicasPath statusReplicasPath",
        &[],
    ),
    ("CustomResourceSubresourceStatus", "", &[]),
    ("CustomResourceSubresources", "scale status", &[]),
    ("CustomResourceValidation", "openAPIV3Schema", &[]),
    ("SelectableField", "jsonPath", &[]),
    (
        "WebhookConversion",
        "clientConfig conversionReviewVersions",
        &[],
    ),
];
