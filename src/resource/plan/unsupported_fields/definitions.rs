//! Lists which fields of CustomResourceDefinitions Kagero supports. [`TypeEntry`] describes the format of an entry.

use super::TypeEntry;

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
        &[],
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
        &[],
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
