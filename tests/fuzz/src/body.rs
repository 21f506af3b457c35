//! Fuzz target `body`: the input is the body of a request that creates an object. An input is sent as Protobuf if it
//! begins with `k8s\0`, as JSON if it begins with `{`, and otherwise as YAML.

use std::cmp::Reverse;

use kagero_resource::kinds::registry::{self, Kind};

use crate::api::{JSON, with_api};

/// The input must name its kind within this many bytes. Otherwise the input is sent as a ConfigMap.
const KIND_SEARCH_BYTES_MAX: usize = 1 << 10;

/// Sends the input to the API. If the API creates an object, checks that the object can be read and written back.
pub fn run(data: &[u8]) {
    let collection_path = collection_path(kind_named_in(data));
    let content_type = match data {
        [b'k', b'8', b's', 0, ..] => "application/vnd.kubernetes.protobuf",
        [b'{', ..] => JSON,
        _ => "application/yaml",
    };
    with_api(|api| {
        let created = api.request("POST", &collection_path, content_type, data);
        if created.code == 201 {
            let created = created.json();
            let name = created["metadata"]["name"]
                .as_str()
                .expect("a created object has a name");
            // The name of an RBAC role may contain characters that are special in a URL, so each byte is
            // percent-encoded.
            let name = name.bytes().map(|byte| format!("%{byte:02X}"));
            let name = name.collect::<Vec<_>>().concat();
            api.assert_round_trip(&format!("{collection_path}/{name}"));
        }
    });
}

/// The first kind that the input names. If several names start at the same position, the longest wins, so the text
/// `PodTemplate` does not count as `Pod`.
fn kind_named_in(data: &[u8]) -> &'static Kind {
    let text = String::from_utf8_lossy(&data[..data.len().min(KIND_SEARCH_BYTES_MAX)]);
    let mentions = registry::kinds().iter();
    let mentions = mentions.filter_map(|kind| Some((text.find(kind.kind)?, kind)));
    let first = mentions
        .min_by_key(|(at, kind)| (*at, Reverse(kind.kind.len())))
        .map(|(_, kind)| kind);
    first.unwrap_or_else(|| registry::find("", "v1", "configmaps").expect("ConfigMaps are served"))
}

/// The API path at which objects of a kind are created.
pub fn collection_path(kind: &Kind) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    let namespace = if kind.namespaced {
        "namespaces/default/"
    } else {
        ""
    };
    format!("/{root}/{}/{namespace}{}", kind.api_version(), kind.plural)
}
