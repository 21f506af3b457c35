//! Fuzz target `patch`: the first line of the input names one of the objects that `api.rs` creates at the start, such
//! as `deployments/web` or `pods/web/status`. Each further line is a format and a patch: `json [{"op": …}]`, `merge
//! {…}`, `strategic {…}`, `apply {…}` or `force {…}`. The last two formats are server-side apply, without and with
//! `force=true`. The patches are applied one after the other.

use kagero_resource::kinds::registry;

use crate::api::with_api;
use crate::body::collection_path;

/// Patches the object.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.lines();
    let (plural, subpath) = lines
        .next()
        .unwrap_or_default()
        .split_once('/')
        .unwrap_or_default();
    let Some(kind) = registry::kinds().iter().find(|kind| kind.plural == plural) else {
        return;
    };
    let name = subpath.split('/').next().unwrap_or_default();
    let object_path = format!("{}/{name}", collection_path(kind));
    let patch_path = format!("{}/{subpath}", collection_path(kind));
    with_api(|api| {
        let mut was_patched = false;
        for line in lines {
            let (format, patch) = line.split_once(' ').unwrap_or_default();
            let (content_type, query) = content_type_and_query(format);
            let uri = format!("{patch_path}{query}");
            let answer = api.request("PATCH", &uri, &content_type, patch.as_bytes());
            was_patched |= answer.code == 200;
        }
        // An object that is being deleted is gone after a patch removes its last finalizer.
        if was_patched && api.request("GET", &object_path, "", b"").code != 404 {
            api.assert_round_trip(&object_path);
        }
    });
}

/// The content type and the URL query for a patch format. `apply` and `force` use different field managers, so
/// that they can conflict.
pub fn content_type_and_query(format: &str) -> (String, &'static str) {
    let apply = "application/apply-patch+yaml".to_owned();
    match format {
        "apply" => (apply, "?fieldManager=one"),
        "force" => (apply, "?fieldManager=other&force=true"),
        "strategic" => ("application/strategic-merge-patch+json".to_owned(), ""),
        format => (format!("application/{format}-patch+json"), ""),
    }
}
