//! The API definitions of `certificates.k8s.io`. `node/leader/certificates.rs` signs client certificates for the API's
//! users. Requests that name any other signer need an external controller.

use serde_json::{Value, json};

use super::{
    AGE_COLUMN, BASE_KIND, NAME_COLUMN, selectable_field, status_subresource, text_column,
};
use crate::kinds::info::{Kind, Rules, Subresource};
use crate::kinds::table::{age, duration as format_duration, name, text_or};
use crate::request::names;
use crate::schema::json::{copy_field, ensure_object, items, set_default};
use crate::validate::{certificates, kept};

/// The API group of the kinds in this file.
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
            ..status_subresource(GROUP, "CertificateSigningRequest")
        },
        status_subresource(GROUP, "CertificateSigningRequest"),
    ],
    columns: &[
        NAME_COLUMN,
        AGE_COLUMN,
        text_column("SignerName", "The signer that is asked to sign it"),
        text_column("Requestor", "Who created it"),
        text_column("RequestedDuration", "Requested validity of the certificate"),
        text_column("Condition", "The outcome of the request"),
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        let requested_duration = spec["expirationSeconds"].as_i64().map(format_duration);
        vec![
            name(object),
            age(object, now),
            text_or(&spec["signerName"], "<none>"),
            text_or(&spec["username"], "<none>"),
            json!(requested_duration.unwrap_or_else(|| "<none>".to_owned())),
            json!(condition_summary(&object["status"])),
        ]
    },
    selectable_fields: &[selectable_field("spec.signerName", &["/spec/signerName"])],
    rules: Rules {
        name_format: names::path_segment_error,
        // As in Kubernetes, the spec cannot be changed.
        restore_fields: |new, current| copy_field(new, current, "spec"),
        validate: certificates::signing_request,
        warn: certificates::missing_signer_warnings,
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

pub(super) const TRUST_BUNDLE: Kind = Kind {
    group: GROUP,
    kind: "ClusterTrustBundle",
    plural: "clustertrustbundles",
    singular: "clustertrustbundle",
    columns: &[
        NAME_COLUMN,
        text_column("SignerName", "The signer that the bundle belongs to"),
    ],
    cells: |object, _| vec![name(object), text_or(&object["spec"]["signerName"], "")],
    selectable_fields: &[selectable_field("spec.signerName", &["/spec/signerName"])],
    rules: Rules {
        name_format: names::path_segment_error,
        validate: certificates::trust_bundle,
        validate_update: |new, current, causes| {
            kept::check_immutable(new, current, &["spec.signerName"], causes);
        },
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

const SECONDS_PER_DAY: i32 = 86_400;

pub(super) const POD_CERTIFICATE_REQUEST: Kind = Kind {
    group: GROUP,
    kind: "PodCertificateRequest",
    plural: "podcertificaterequests",
    singular: "podcertificaterequest",
    namespaced: true,
    subresources: &[status_subresource(GROUP, "PodCertificateRequest")],
    columns: &[
        NAME_COLUMN,
        text_column("PodName", "The pod that gets the certificate"),
        text_column("ServiceAccountName", "The pod's account"),
        text_column("NodeName", "Where the pod runs"),
        text_column("SignerName", "The signer that is asked to sign it"),
        text_column("State", "The outcome of the request"),
    ],
    cells: |object, _| {
        let spec = &object["spec"];
        let mut conditions = items(&object["status"]["conditions"]).iter();
        let is_final = |condition: &&Value| {
            ["Issued", "Denied", "Failed"]
                .iter()
                .any(|final_type| condition["type"] == *final_type)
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
    selectable_fields: &[
        selectable_field("spec.signerName", &["/spec/signerName"]),
        selectable_field("spec.podName", &["/spec/podName"]),
        selectable_field("spec.nodeName", &["/spec/nodeName"]),
    ],
    rules: Rules {
        metadata_through_status: &[],
        set_defaults: |object| {
            set_default(
                ensure_object(object, "spec"),
                "maxExpirationSeconds",
                SECONDS_PER_DAY,
            );
        },
        validate: certificates::pod_request,
        validate_update: |new, current, causes| {
            kept::check_immutable(new, current, &["spec"], causes);
        },
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

/// Lists the request's conditions, followed by `Issued` if it has a certificate. Example: `Approved,Issued`.
fn condition_summary(status: &Value) -> String {
    let conditions = items(&status["conditions"]).iter();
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
