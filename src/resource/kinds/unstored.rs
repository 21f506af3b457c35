//! The rows of resources that are served but never stored: the reviews (authentication and authorization queries), and
//! two legacy resources.

use super::row::{Kind, Rules};
use super::table::{name, text_or};
use super::{NAME, text};

const REVIEW: Kind = Kind {
    group: "authorization.k8s.io",
    version: "v1",
    kind: "",
    plural: "",
    singular: "",
    short_names: &[],
    categories: &[],
    namespaced: false,
    verbs: &["create"],
    subresources: &[],
    columns: &[],
    cells: |_, _| Vec::new(),
    fields: &[],
    rules: Rules::NONE,
};

/// The row of an authorization review.
const fn authorization(kind: &'static str, plural: &'static str, singular: &'static str) -> Kind {
    Kind {
        kind,
        plural,
        singular,
        ..REVIEW
    }
}

/// The row of an authentication review.
const fn authentication(kind: &'static str, plural: &'static str, singular: &'static str) -> Kind {
    Kind {
        group: "authentication.k8s.io",
        ..authorization(kind, plural, singular)
    }
}

/// All resources that are never stored.
pub(super) static UNSTORED: &[Kind] = &[
    Kind {
        kind: "Binding",
        plural: "bindings",
        singular: "binding",
        group: "",
        namespaced: true,
        ..REVIEW
    },
    Kind {
        kind: "ComponentStatus",
        plural: "componentstatuses",
        singular: "componentstatus",
        group: "",
        short_names: &["cs"],
        verbs: &["get", "list"],
        columns: &[
            NAME,
            text("Status", "Whether the component is healthy"),
            text("Message", "Why the component is unhealthy"),
        ],
        cells: |object, _| {
            let condition = &object["conditions"][0];
            let status = if condition["status"] == "True" {
                "Healthy"
            } else {
                "Unhealthy"
            };
            vec![
                name(object),
                status.into(),
                text_or(&condition["message"], ""),
            ]
        },
        ..REVIEW
    },
    authentication(
        "SelfSubjectReview",
        "selfsubjectreviews",
        "selfsubjectreview",
    ),
    authentication("TokenReview", "tokenreviews", "tokenreview"),
    Kind {
        namespaced: true,
        ..authorization(
            "LocalSubjectAccessReview",
            "localsubjectaccessreviews",
            "localsubjectaccessreview",
        )
    },
    authorization(
        "SelfSubjectAccessReview",
        "selfsubjectaccessreviews",
        "selfsubjectaccessreview",
    ),
    authorization(
        "SelfSubjectRulesReview",
        "selfsubjectrulesreviews",
        "selfsubjectrulesreview",
    ),
    authorization(
        "SubjectAccessReview",
        "subjectaccessreviews",
        "subjectaccessreview",
    ),
];
