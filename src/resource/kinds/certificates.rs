//! The registry rows of `certificates.k8s.io`. `actors/certificates.rs` signs client certificates for the API's users.
//! All other signers need an external controller.

use serde_json::{Value, json};

use super::{AGE, BASE_ROW, NAME, field, status, text};
use crate::resource::kinds::row::{Kind, Rules, Subresource};
use crate::resource::kinds::table::{age, duration, name, text_or};
use crate::resource::request::names;
use crate::resource::schema::json::{copy_field, ensure_object, set_default};
use crate::resource::validate::{certificates, kept};

/// Their API group.
pub(crate) const GROUP: &str = "certificates.k8s.io";

pub(super) const SIGNING_REQUEST: Kind = Kind {
    group: GROUP,
    kind: "CertificateSigningRequest",
    plural: "certificatesigningrequests",
    singular: "certificatesigningrequest",
    short_names: &["csr"],
    subresources: &[
        Subresource {
            name: "approval",
            ..status(GROUP, "CertificateSigningRequest")
        },
        status(GROUP, "CertificateSigningRequest"),
    ],
    columns: &[
        NAME,
        AGE,
        text("SignerName", "The signer that is asked to sign it"),
        text("Requestor", "Who created it"),
        text("RequestedDuration", "Requested validity of the certificate"),
        text("Condition", "The outcome of the request"),
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        let seconds = spec["expirationSeconds"].as_i64().map(duration);
        vec![
            name(object),
            age(object, now),
            text_or(&spec["signerName"], "<none>"),
            text_or(&spec["username"], "<none>"),
            json!(seconds.unwrap_or_else(|| "<none>".to_owned())),
            json!(state(&object["status"])),
        ]
    },
    fields: &[field("spec.signerName", &["/spec/signerName"])],
    rules: Rules {
        name: names::path_segment,
        // As in Kubernetes, the spec cannot be changed.
        restore_fields: |new, current| copy_field(new, current, "spec"),
        validate: certificates::signing_request,
        warn: certificates::missing_signer_warnings,
        ..Rules::NONE
    },
    ..BASE_ROW
};

pub(super) const TRUST_BUNDLE: Kind = Kind {
    group: GROUP,
    kind: "ClusterTrustBundle",
    plural: "clustertrustbundles",
    singular: "clustertrustbundle",
    columns: &[
        NAME,
        text("SignerName", "The signer that the bundle belongs to"),
    ],
    cells: |object, _| vec![name(object), text_or(&object["spec"]["signerName"], "")],
    fields: &[field("spec.signerName", &["/spec/signerName"])],
    rules: Rules {
        name: names::path_segment,
        validate: certificates::trust_bundle,
        validate_update: |new, current, causes| {
            kept::immutable(new, current, &["spec.signerName"], causes);
        },
        ..Rules::NONE
    },
    ..BASE_ROW
};

pub(super) const POD_REQUEST: Kind = Kind {
    group: GROUP,
    kind: "PodCertificateRequest",
    plural: "podcertificaterequests",
    singular: "podcertificaterequest",
    namespaced: true,
    subresources: &[status(GROUP, "PodCertificateRequest")],
    columns: &[
        NAME,
        text("PodName", "The pod that gets the certificate"),
        text("ServiceAccountName", "The pod's account"),
        text("NodeName", "Where the pod runs"),
        text("SignerName", "The signer that is asked to sign it"),
        text("State", "The outcome of the request"),
    ],
    cells: |object, _| {
        let spec = &object["spec"];
        let mut conditions = object["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let is_final = |condition: &&Value| {
            ["Issued", "Denied", "Failed"]
                .iter()
                .any(|kind| condition["type"] == *kind)
        };
        let state = conditions
            .find(is_final)
            .map(|condition| text_or(&condition["type"], ""));
        vec![
            name(object),
            text_or(&spec["podName"], ""),
            text_or(&spec["serviceAccountName"], ""),
            text_or(&spec["nodeName"], ""),
            text_or(&spec["signerName"], ""),
            state.unwrap_or_else(|| json!("Pending")),
        ]
    },
    fields: &[
        field("spec.signerName", &["/spec/signerName"]),
        field("spec.podName", &["/spec/podName"]),
        field("spec.nodeName", &["/spec/nodeName"]),
    ],
    rules: Rules {
        default: |object| {
            set_default(
                ensure_object(object, "spec"),
                "maxExpirationSeconds",
                86_400,
            );
        },
        validate: certificates::pod_request,
        validate_update: |new, current, causes| {
            kept::immutable(new, current, &["spec"], causes);
        },
        ..Rules::NONE
    },
    ..BASE_ROW
};

/// Lists the request's conditions, followed by `Issued` if it has a certificate. Example: `Approved,Issued`.
fn state(status: &Value) -> String {
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let types: Vec<&str> = conditions
        .filter_map(|condition| condition["type"].as_str())
        .collect();
    let mut words: Vec<&str> = ["Approved", "Denied", "Failed"].into();
    words.retain(|word| types.contains(word));
    if words.is_empty() {
        words.push("Pending");
    }
    if !status["certificate"].is_null() {
        words.push("Issued");
    }
    words.join(",")
}
