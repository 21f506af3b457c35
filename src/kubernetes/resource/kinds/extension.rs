//! The API definition of APIServices. An APIService delegates an API group and version to another server;
//! `node/http/extension.rs` forwards the requests.

use serde_json::{Value, json};

use super::{AGE_COLUMN, BASE_KIND, NAME_COLUMN, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name};
use crate::request::names;
use crate::schema::json::{items, set_default};
use crate::validate::extension;

const GROUP: &str = "apiregistration.k8s.io";

pub(super) const KIND: Kind = Kind {
    group: GROUP,
    kind: "APIService",
    plural: "apiservices",
    singular: "apiservice",
    categories: &["api-extensions"],
    subresources: &[status_subresource(GROUP, "APIService")],
    columns: &[
        NAME_COLUMN,
        text_column("Service", "The Service that serves this API"),
        text_column("Available", "Whether requests reach it"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let service = &object["spec"]["service"];
        let service_field = |field: &str| service[field].as_str().unwrap_or_default();
        let server = match service {
            Value::Null => "Local".to_owned(),
            _ => format!("{}/{}", service_field("namespace"), service_field("name")),
        };
        vec![
            name(object),
            json!(server),
            json!(availability(object)),
            age(object, now),
        ]
    },
    rules: Rules {
        name_format: names::path_segment_error,
        expects_resource_version: true,
        metadata_through_status: &[],
        set_defaults: |object| {
            if let Some(service) = object.pointer_mut("/spec/service") {
                set_default(service, "port", 443);
            }
        },
        validate: extension::api_service,
        warn: extension::warnings,
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};

/// The cell of the column `Available`, for example `True` or `False (MissingEndpoints)`.
fn availability(object: &Value) -> String {
    let condition = items(&object["status"]["conditions"])
        .iter()
        .find(|condition| condition["type"] == "Available");
    match condition {
        None => "Unknown".to_owned(),
        Some(condition) if condition["status"] == "True" => "True".to_owned(),
        Some(condition) => {
            let text = |field: &str| condition[field].as_str().unwrap_or_default();
            format!("{} ({})", text("status"), text("reason"))
        }
    }
}
