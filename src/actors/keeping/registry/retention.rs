//! How long the images of `kagero image push` stay. Each new content gets a new name, so old names must go: with their
//! namespace, or when they are neither among the newest nor mentioned by any object.

use k8s_openapi::api::core::v1::Namespace;
use kagero_protocol::push::{NAME_PREFIX, namespace_of};
use kagero_resource::Status;
use kagero_store::{Revision, View};
use memchr::memmem;
use serde_json::{Value, json};

use super::image_service::{IMAGE_KEY_PREFIX, decode_image, too_many};
use super::not_found;

/// How many images of a repository stay even if nothing mentions them.
const NEWEST_KEPT: usize = 5;
/// One namespace cannot take all names of the cluster. Enough for 40 Deployments with their histories.
const NAMES_PER_NAMESPACE_MAX: usize = 500;
/// These objects mention images that nobody wants to run any more.
const IGNORED_KEY_PREFIXES: [&str; 3] = [IMAGE_KEY_PREFIX, "events/", "nodes/"];

/// The owner reference to an image's namespace; `None` for an image of `docker push`.
pub(super) fn owner(view: &View, image: &str) -> Result<Option<Value>, Status> {
    let Some(name) = namespace_of(image) else {
        return Ok(None);
    };
    let record = view.get(&format!("namespaces//{name}"));
    let namespace = record.and_then(|it| serde_json::from_slice::<Namespace>(&it.value).ok());
    let Some(namespace) = namespace.filter(|it| it.metadata.deletion_timestamp.is_none()) else {
        return Err(not_found(format!(
            "the namespace {name} does not exist, or is being deleted: run `kubectl create namespace {name}`"
        )));
    };
    let uid = namespace.metadata.uid;
    Ok(Some(
        json!({"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid}),
    ))
}

/// Fails if the image's namespace has too many other images.
pub(super) fn check_room(view: &View, image: &str) -> Result<(), Status> {
    let namespace = namespace_of(image).unwrap_or_default();
    let names = names(view, &format!("{NAME_PREFIX}{namespace}/"));
    if names.iter().filter(|(_, name)| name != image).count() < NAMES_PER_NAMESPACE_MAX {
        return Ok(());
    }
    Err(too_many("the namespace", NAMES_PER_NAMESPACE_MAX))
}

/// The images of the same repository that may go, with the revisions of their last pushes. May read the whole state.
pub(super) fn outdated(view: &View, image: &str) -> Vec<(Revision, String)> {
    let repository = image.split_inclusive(':').next().unwrap_or(image);
    let mut old = names(view, repository);
    old.sort();
    old.truncate(old.len().saturating_sub(NEWEST_KEPT));
    let finder = memmem::Finder::new(repository);
    for (key, record) in view.range("") {
        if old.is_empty() {
            break;
        }
        if !IGNORED_KEY_PREFIXES.iter().any(|it| key.starts_with(it)) {
            for start in finder.find_iter(&record.value) {
                old.retain(|(_, name)| !record.value[start..].starts_with(name.as_bytes()));
            }
        }
    }
    old
}

fn names(view: &View, prefix: &str) -> Vec<(Revision, String)> {
    view.range(IMAGE_KEY_PREFIX)
        .filter_map(|(_, record)| Some((record.mod_revision, decode_image(record)?.image)))
        .filter(|(_, name)| name.starts_with(prefix))
        .collect()
}
