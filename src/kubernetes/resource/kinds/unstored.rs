//! The API definitions of resources that are served but never stored: the reviews (authentication and authorization
//! queries), and the legacy resources Binding and ComponentStatus.

use super::info::{Kind, Rules};
use super::table::{name, text_or};
use super::{NAME_COLUMN, text_column};

/// The default values for the kinds in this file. They fit an authorization review; other kinds override some fields.
const BASE_UNSTORED_KIND: Kind = Kind {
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
    selectable_fields: &[],
    rules: Rules::DEFAULT,
};

/// Defines a kind of authorization review.
const fn authorization_review(
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
) -> Kind {
    Kind {
        kind,
        plural,
        singular,
        ..BASE_UNSTORED_KIND
    }
}

/// Defines a kind of authentication review.
const fn authentication_review(
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
) -> Kind {
    Kind {
        group: "authentication.k8s.io",
        ..authorization_review(kind, plural, singular)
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
        ..BASE_UNSTORED_KIND
    },
    Kind {
        kind: "ComponentStatus",
        plural: "componentstatuses",
        singular: "componentstatus",
        group: "",
        short_names: &["cs"],
        verbs: &["get", "list"],
        columns: &[
            NAME_COLUMN,
            text_column("Status", "Whether the component is healthy"),
            text_column("Message", "Why the component is unhealthy"),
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
        ..BASE_UNSTORED_KIND
    },
    authentication_review(
        "SelfSubjectReview",
        "selfsubjectreviews",
        "selfsubjectreview",
    ),
    authentication_review("TokenReview", "tokenreviews", "tokenreview"),
    Kind {
        namespaced: true,
        ..authorization_review(
            "LocalSubjectAccessReview",
            "localsubjectaccessreviews",
            "localsubjectaccessreview",
        )
    },
    authorization_review(
        "SelfSubjectAccessReview",
        "selfsubjectaccessreviews",
        "selfsubjectaccessreview",
    ),
    authorization_review(
        "SelfSubjectRulesReview",
        "selfsubjectrulesreviews",
        "selfsubjectrulesreview",
    ),
    authorization_review(
        "SubjectAccessReview",
        "subjectaccessreviews",
        "subjectaccessreview",
    ),
];
