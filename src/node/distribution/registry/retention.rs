//! How long the images of `kagero image push` stay. Each new content gets a new name, so old names must go: with their
//! namespace, or when they are neither among the newest nor mentioned by any object.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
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
/// These objects may hold manifests in encoded form.
const ENCODING_KEY_PREFIXES: [&str; 2] = ["configmaps/", "secrets/"];
/// Helm encodes a release, and its Secret does so again.
const BASE64_LAYERS_MAX: usize = 2;
/// A value is unpacked to at most this many times its size, which bounds the work that its writer can cause.
const EXPANSION_MAX: u64 = 100;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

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
/// `image` counts as the newest, whether or not it is stored yet.
pub(super) fn outdated(view: &View, image: &str) -> Vec<(Revision, String)> {
    let repository = image.split_inclusive(':').next().unwrap_or(image);
    let mut old = names(view, repository);
    old.retain(|(_, name)| name != image);
    old.sort();
    old.truncate(old.len().saturating_sub(NEWEST_KEPT - 1));
    let finder = memmem::Finder::new(repository);
    for (key, record) in view.range("") {
        if old.is_empty() {
            break;
        }
        if IGNORED_KEY_PREFIXES.iter().any(|it| key.starts_with(it)) {
            continue;
        }
        let mut search = |text: &[u8]| {
            for start in finder.find_iter(text) {
                old.retain(|(_, name)| !text[start..].starts_with(name.as_bytes()));
            }
        };
        search(&record.value);
        if ENCODING_KEY_PREFIXES.iter().any(|it| key.starts_with(it)) {
            search_decoded(&record.value, &mut search);
        }
    }
    old
}

/// Shows `search` what base64 and gzip hide in the values of a Secret or ConfigMap.
fn search_decoded(object: &[u8], search: &mut dyn FnMut(&[u8])) {
    let object: Value = serde_json::from_slice(object).unwrap_or_default();
    let maps = ["data", "binaryData"].map(|field| object[field].as_object());
    for (_, value) in maps.into_iter().flatten().flatten() {
        let mut text = value.as_str().unwrap_or_default().as_bytes().to_vec();
        for _ in 0..BASE64_LAYERS_MAX {
            if let Ok(decoded) = STANDARD.decode(&text) {
                text = decoded;
                search(&text);
            }
        }
        if text.starts_with(&GZIP_MAGIC) {
            let mut unpacked = Vec::new();
            let mut reader = GzDecoder::new(&text[..]).take(EXPANSION_MAX * text.len() as u64);
            if reader.read_to_end(&mut unpacked).is_ok() {
                search(&unpacked);
            }
        }
    }
}

fn names(view: &View, prefix: &str) -> Vec<(Revision, String)> {
    view.range(IMAGE_KEY_PREFIX)
        .filter_map(|(_, record)| Some((record.mod_revision, decode_image(record)?.image)))
        .filter(|(_, name)| name.starts_with(prefix))
        .collect()
}
