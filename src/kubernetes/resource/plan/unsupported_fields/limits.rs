//! Lists which fields of ResourceQuotas, LimitRanges and autoscalers Kagero supports. [`TypeEntry`] describes the format
//! of an entry.

use super::Handling::Info;
use super::{STATUS, TypeEntry};

/// Each entry has a type's name, its supported fields, and how its other fields are handled. The entries are sorted by
/// name, for binary search.
pub(super) static TYPES: &[TypeEntry] = &[
    (
        "ContainerResourceMetricSource",
        "container name target",
        &[],
    ),
    ("CrossVersionObjectReference", "apiVersion kind name", &[]),
    ("ExternalMetricSource", "metric target", &[]),
    ("HPAScalingPolicy", "periodSeconds type value", &[]),
    (
        "HPAScalingRules",
        "policies selectPolicy stabilizationWindowSeconds tolerance",
        &[],
    ),
    (
        "HorizontalPodAutoscaler",
        "apiVersion kind metadata spec",
        &[STATUS],
    ),
    ("HorizontalPodAutoscalerBehavior", "scaleDown scaleUp", &[]),
    (
        "HorizontalPodAutoscalerSpec",
        "behavior maxReplicas metrics minReplicas scaleTargetRef",
        &[],
    ),
    ("LimitRange", "apiVersion kind metadata spec", &[]),
    (
        "LimitRangeItem",
        "default defaultRequest max maxLimitRequestRatio min type",
        &[],
    ),
    ("LimitRangeSpec", "limits", &[]),
    ("MetricIdentifier", "name selector", &[]),
    (
        "MetricSpec",
        "containerResource external object pods resource type",
        &[],
    ),
    (
        "MetricTarget",
        "averageUtilization averageValue value",
        &[("type", Info("implied by the other fields"))],
    ),
    ("ObjectMetricSource", "describedObject metric target", &[]),
    ("PodsMetricSource", "metric target", &[]),
    ("ResourceMetricSource", "name target", &[]),
    ("ResourceQuota", "apiVersion kind metadata spec", &[STATUS]),
    ("ResourceQuotaSpec", "hard scopeSelector scopes", &[]),
    ("ScopeSelector", "matchExpressions", &[]),
    (
        "ScopedResourceSelectorRequirement",
        "operator scopeName values",
        &[],
    ),
];
