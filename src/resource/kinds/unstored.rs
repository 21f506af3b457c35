//! The rows of what is answered and never stored: reviews (questions about users and their rights), and two old resources.

use super::row::{Kind, Rules};
use super::table::{name, or};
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

/// A question about rights.
const fn authorization(kind: &'static str, plural: &'static str, singular: &'static str) -> Kind {
    Kind {
        kind,
        plural,
        singular,
        ..REVIEW
    }
}

/// A question about who somebody is.
const fn authentication(kind: &'static str, plural: &'static str, singular: &'static str) -> Kind {
    Kind {
        group: "authentication.k8s.io",
        ..authorization(kind, plural, singular)
    }
}

/// All of them.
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
            text("Status", "Whether it works"),
            text("Message", "Why not"),
        ],
        cells: |object, _| {
            let condition = &object["conditions"][0];
            let status = if condition["status"] == "True" {
                "Healthy"
            } else {
                "Unhealthy"
            };
            vec![name(object), status.into(), or(&condition["message"], "")]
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
