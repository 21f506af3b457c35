//! Lists which fields of webhooks and admission policies Kagero supports. [`TypeEntry`] describes the format of an entry.

use super::TypeEntry;

/// The top-level fields of all admission policies and their bindings.
const POLICY_FIELDS: &str = "apiVersion kind metadata spec";

/// Each entry has a type's name, its supported fields, and how its other fields are handled. The entries are sorted by
/// name, for binary search.
pub(super) static TYPES: &[TypeEntry] = &[
    ("ApplyConfiguration", "expression", &[]),
    ("AuditAnnotation", "key valueExpression", &[]),
    ("JSONPatch", "expression", &[]),
    ("MatchCondition", "expression name", &[]),
    (
        "MatchResources",
        "excludeResourceRules matchPolicy namespaceSelector objectSelector resourceRules",
        &[],
    ),
    ("MutatingAdmissionPolicy", POLICY_FIELDS, &[]),
    ("MutatingAdmissionPolicyBinding", POLICY_FIELDS, &[]),
    (
        "MutatingAdmissionPolicyBindingSpec",
        "matchResources paramRef policyName",
        &[],
    ),
    (
        "MutatingAdmissionPolicySpec",
        "failurePolicy matchConditions matchConstraints mutations paramKind reinvocationPolicy variables",
        &[],
    ),
    (
        "MutatingWebhook",
        "admissionReviewVersions clientConfig failurePolicy matchConditions matchPolicy name namespaceSelector \
         objectSelector reinvocationPolicy rules sideEffects timeoutSeconds",
        &[],
    ),
    (
        "MutatingWebhookConfiguration",
        "apiVersion kind metadata webhooks",
        &[],
    ),
    ("Mutation", "applyConfiguration jsonPatch patchType", &[]),
    (
        "NamedRuleWithOperations",
        "apiGroups apiVersions operations resourceNames resources scope",
        &[],
    ),
    ("ParamKind", "apiVersion kind", &[]),
    (
        "ParamRef",
        "name namespace parameterNotFoundAction selector",
        &[],
    ),
    (
        "RuleWithOperations",
        "apiGroups apiVersions operations resources scope",
        &[],
    ),
    ("ServiceReference", "name namespace path port", &[]),
    ("ValidatingAdmissionPolicy", POLICY_FIELDS, &[super::STATUS]),
    ("ValidatingAdmissionPolicyBinding", POLICY_FIELDS, &[]),
    (
        "ValidatingAdmissionPolicyBindingSpec",
        "matchResources paramRef policyName validationActions",
        &[],
    ),
    (
        "ValidatingAdmissionPolicySpec",
        "auditAnnotations failurePolicy matchConditions matchConstraints paramKind validations variables",
        &[],
    ),
    (
        "ValidatingWebhook",
        "admissionReviewVersions clientConfig failurePolicy matchConditions matchPolicy name namespaceSelector \
         objectSelector rules sideEffects timeoutSeconds",
        &[],
    ),
    (
        "ValidatingWebhookConfiguration",
        "apiVersion kind metadata webhooks",
        &[],
    ),
    (
        "Validation",
        "expression message messageExpression reason",
        &[],
    ),
    ("Variable", "expression name", &[]),
    ("WebhookClientConfig", "caBundle service url", &[]),
];
