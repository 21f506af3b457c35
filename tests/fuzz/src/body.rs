//! Target `body`: an object as a client sends it. Protobuf begins with its magic bytes, JSON with `{`; anything else is
//! YAML.

use std::cmp::Reverse;

use kagero::resource::kinds::registry::{self, Kind};

use crate::api::{JSON, with_api};

/// The input must name its kind within this many bytes. Otherwise the input is sent as a ConfigMap.
const KIND_BYTES_MAX: usize = 1 << 10;

/// Creates the object.
pub fn run(data: &[u8]) {
    let collection = collection(kind(data));
    let content_type = match data {
        [b'k', b'8', b's', 0, ..] => "application/vnd.kubernetes.protobuf",
        [b'{', ..] => JSON,
        _ => "application/yaml",
    };
    with_api(|api| {
        let created = api.request("POST", &collection, content_type, data);
        if created.code == 201 {
            let created = created.json();
            let name = created["metadata"]["name"]
                .as_str()
                .expect("a created object has a name");
            api.assert_round_trip(&format!("{collection}/{name}"));
        }
    });
}

/// The first kind that the input names. `PodTemplate` counts as that kind, and not as `Pod`.
fn kind(data: &[u8]) -> &'static Kind {
    let text = String::from_utf8_lossy(&data[..data.len().min(KIND_BYTES_MAX)]);
    let mentions = registry::kinds().iter();
    let mentions = mentions.filter_map(|kind| Some((text.find(kind.kind)?, kind)));
    let first = mentions
        .min_by_key(|(at, kind)| (*at, Reverse(kind.kind.len())))
        .map(|(_, kind)| kind);
    first.unwrap_or_else(|| registry::find("", "v1", "configmaps").expect("ConfigMaps are served"))
}

/// The API path at which objects of a kind are created.
pub fn collection(kind: &Kind) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    let namespace = if kind.namespaced {
        "namespaces/default/"
    } else {
        ""
    };
    format!("/{root}/{}/{namespace}{}", kind.api_version(), kind.plural)
}
