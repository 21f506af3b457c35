//! Limits the bytes of `kagero image push`: those of each namespace's images, and all that a node's folder holds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::Namespace;
use kagero_images::{Blobs, Digest};
use kagero_protocol::push::namespace_of;
use kagero_resource::Status;
use kagero_resource::cache::storage::annotation;
use kagero_resource::schema::quantity::Quantity;
use kagero_store::{Revision, View};

use super::image_service::{IMAGE_KEY_PREFIX, IMAGE_LABEL, sized_blobs};
use super::retention;

/// Annotation of a Namespace: replaces [`NAMESPACE_BYTES_MAX`].
const IMAGE_QUOTA: &str = "kagero.dev/image-quota";
const NAMESPACE_BYTES_MAX: u64 = 10 << 30;

/// The bytes that the pushes in progress may still add to this process's folder.
static EXPECTED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Fails if the images of a namespace would exceed its quota with `image`, which has the blobs `new`. A shared blob counts
/// once, and the images that this push displaces do not count.
pub(super) fn check_namespace(
    view: &View,
    blobs: &Blobs,
    image: &str,
    new: &BTreeMap<Digest, u64>,
) -> Result<(), Status> {
    let namespace = namespace_of(image).unwrap_or_default();
    let record = view.get(&format!("namespaces//{namespace}"));
    let object = record.and_then(|it| serde_json::from_slice::<Namespace>(&it.value).ok());
    let named = object
        .as_ref()
        .and_then(|it| annotation(&it.metadata, IMAGE_QUOTA));
    let bytes_max = named.map_or(Ok(NAMESPACE_BYTES_MAX), |text| {
        Quantity::parse(text).map(Quantity::value).map_err(|_| {
            refusal(format!("the annotation {IMAGE_QUOTA} of the namespace {namespace} is not a size: write one like 20Gi"))
        })
    })?;
    let usage_without = |displaced: &[(Revision, String)]| {
        let stays = |name: &str| {
            namespace_of(name) == Some(namespace) && displaced.iter().all(|(_, it)| it != name)
        };
        let records = view.range(IMAGE_KEY_PREFIX);
        let sizes: BTreeMap<_, _> = records
            .flat_map(|(_, record)| sized_blobs(record, blobs, stays))
            .collect();
        let added = new.iter().filter(|(blob, _)| !sizes.contains_key(blob));
        (total(sizes.values()), total(added.map(|(_, size)| size)))
    };
    let fits = |(used, added): (u64, u64)| added == 0 || used.saturating_add(added) <= bytes_max;
    let (used, added) = usage_without(&[]);
    if fits((used, added)) || fits(usage_without(&retention::outdated(view, image))) {
        return Ok(());
    }
    Err(refusal(format!(
        "the images of the namespace {namespace} have {}, and {} more exceed its quota of {}: delete some of `kubectl -n \
         kube-system get configmaps -l {IMAGE_LABEL}`, or run `kubectl annotate --overwrite namespace {namespace} {IMAGE_QUOTA}=SIZE`",
        mebibytes(used),
        mebibytes(added),
        mebibytes(bytes_max)
    )))
}

/// Room in the folder for one push, until it is dropped.
pub(super) struct Room(u64);

impl Room {
    /// `bytes_max` is the setting `image-quota`.
    pub(super) fn reserve(blobs: &Blobs, bytes: u64, bytes_max: u64) -> Result<Self, Status> {
        let used = blobs.bytes();
        let reserved =
            EXPECTED_BYTES.try_update(Ordering::Relaxed, Ordering::Relaxed, |expected| {
                let expected = expected.checked_add(bytes)?;
                (bytes == 0 || used.saturating_add(expected) <= bytes_max).then_some(expected)
            });
        reserved.map(|_| Self(bytes)).map_err(|expected| {
            refusal(format!(
                "this node holds {} of pushed images, and {} more exceed its setting image-quota of {}: raise that, or delete \
                 images, whose room is free within two hours",
                mebibytes(used.saturating_add(expected)), mebibytes(bytes), mebibytes(bytes_max)
            ))
        })
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        EXPECTED_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

/// A client may name any sizes.
pub(super) fn total<'a>(sizes: impl Iterator<Item = &'a u64>) -> u64 {
    sizes.fold(0, |sum, size| sum.saturating_add(*size))
}

fn mebibytes(bytes: u64) -> String {
    format!("{}Mi", bytes.div_ceil(1 << 20))
}

fn refusal(text: String) -> Status {
    Status::new(403, "Forbidden", text)
}
