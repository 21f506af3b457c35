//! [`ImageService`] answers the requests of nodes about images that were pushed to the cluster's built-in registry.
//!
//! Each image name is stored as a ConfigMap in `kube-system`. So names are included in backups, and `kubectl` can list
//! and delete them.

use actix::Recipient;
use k8s_openapi::api::core::v1::Node;
use kagero_images::{Blobs, Digest};
use kagero_interfaces::volumes::run_blocking;
use kagero_protocol::errors::stopping;
use kagero_protocol::images::{BLOB_CHUNK_BYTES, ImageAnswer, ImageCall, PushedImage};
use kagero_protocol::messages::{Consistency, GetView, Submit};
use kagero_protocol::registration::read_registration;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::{Deletion, ResourceName, Status, Verb, Writer};
use kagero_store::{Record, Revision, View};
use memchr::memmem;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;

use super::{not_found, retention, with_blobs};

const WRITER: Writer = Writer {
    user: "system:kagero:registry",
};
/// The key prefix of the ConfigMaps that store image names. The rest of the key is the hash of the image's name.
pub(super) const IMAGE_KEY_PREFIX: &str = "configmaps/kube-system/kagero-image-";
pub(super) const IMAGE_LABEL: &str = "kagero.dev/pushed-image";
/// Makes each push a change. Then the image counts as new, and the voters look for missing blobs at once.
const REVISION_ANNOTATION: &str = "kagero.dev/pushed-after";
/// The bytes of each of the image's blobs, in their order. Not every member has the blobs.
const SIZES_ANNOTATION: &str = "kagero.dev/blob-sizes";
/// The maximum number of image names in a cluster. Each blob lookup scans all names.
const IMAGE_NAMES_MAX: usize = 2_000;
/// The maximum number of attempts to store an image name. An attempt fails if another push writes the same name at the
/// same time. After the first attempt the ConfigMap exists, so the second attempt almost always succeeds.
const WRITE_ATTEMPTS_MAX: usize = 5;
/// The maximum number of holders (nodes that may have a blob) to ask for the blob. Each unreachable node adds a delay
/// of one second.
const HOLDERS_MAX: usize = 12;

/// Serves the image names and the blobs that this node has.
#[derive(Clone)]
pub struct ImageService {
    /// This node's blobs; `None` if it has no folder for them.
    pub blobs: Option<Blobs>,
    /// The cluster view, which lists the voters.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Reads image names.
    pub store_reader: Recipient<GetView>,
    /// Writes image names.
    pub submit: Recipient<Submit>,
}

impl ImageService {
    /// Handles a request from another node or from this one.
    pub async fn answer(&self, call: ImageCall) -> Result<ImageAnswer, Status> {
        match call {
            ImageCall::Tag(image) => self
                .store_name(image)
                .await
                .map(ImageAnswer::ManifestDigest),
            ImageCall::Resolve(name) => {
                let image = self
                    .view()
                    .await?
                    .get(&image_key(&name))
                    .and_then(decode_image);
                let image = image
                    .ok_or_else(|| not_found(format!("{name} was not pushed to this cluster, or was removed: push it, and use the name that is printed")))?;
                Ok(ImageAnswer::ManifestDigest(image.digest))
            }
            ImageCall::Locate(digest) => Ok(ImageAnswer::Holders(
                self.holders(&self.view().await?, &digest)?,
            )),
            ImageCall::ReadBlob(digest, offset) => {
                let blobs = self.blobs.as_ref();
                let blobs =
                    blobs.ok_or_else(|| not_found("this node stores no images".to_owned()))?;
                let read = with_blobs(blobs, move |blobs| {
                    blobs.read(&digest, offset, BLOB_CHUNK_BYTES)
                });
                read.await
                    .map(|(size, chunk)| ImageAnswer::Chunk(size, chunk.into()))
            }
        }
    }

    /// A view that includes every completed push, because a pod may be created right after a push.
    pub(super) async fn view(&self) -> Result<View, Status> {
        GetView(Consistency::Linearizable)
            .to(&self.store_reader)
            .await
    }

    /// Stores an image name. If one name is pushed several times at once, all pushes succeed and the last one wins.
    async fn store_name(&self, image: PushedImage) -> Result<Digest, Status> {
        for _ in 1..WRITE_ATTEMPTS_MAX {
            match self.try_store_name(&image).await {
                // The ConfigMap was created, changed or deleted meanwhile.
                Err(status) if matches!(status.code, 404 | 409) => {}
                result => return result,
            }
        }
        self.try_store_name(&image).await
    }

    async fn try_store_name(&self, image: &PushedImage) -> Result<Digest, Status> {
        let (view, key) = (self.view().await?, image_key(&image.image));
        let name = key.rsplit('/').next();
        let owners = Vec::from_iter(retention::owner(&view, &image.image)?);
        let (folder, digests) = (self.blobs.clone(), blobs_of(image));
        let sizes = run_blocking(move || {
            let size_of = |blob| {
                folder
                    .as_ref()
                    .and_then(|it| it.size(blob))
                    .unwrap_or(0)
                    .to_string()
            };
            digests.iter().map(size_of).collect::<Vec<_>>().join(" ")
        });
        let sizes = sizes.await;
        let metadata = json!({"name": name, "labels": {IMAGE_LABEL: "true"}, "ownerReferences": owners,
            "annotations": {REVISION_ANNOTATION: view.revision().to_string(), SIZES_ANNOTATION: sizes}});
        let object =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": image});
        let (name, verb) = if view.get(&key).is_some() {
            (name, Verb::Update(object))
        } else if view.range(IMAGE_KEY_PREFIX).count() < IMAGE_NAMES_MAX {
            (None, Verb::Create(object))
        } else {
            return Err(too_many("the cluster", IMAGE_NAMES_MAX));
        };
        self.write(name, verb).await?;
        Ok(image.digest.clone())
    }

    /// Removes the images that the push of `image` has made outdated.
    pub(super) async fn remove_older_than(&self, image: &str) -> Result<(), Status> {
        let (view, image) = (self.view().await?, image.to_owned());
        for (revision, old) in run_blocking(move || retention::outdated(&view, &image)).await {
            let (key, mut deletion) = (image_key(&old), Deletion::default());
            deletion.precondition.resource_version = Some(revision.to_string());
            match self
                .write(key.rsplit('/').next(), Verb::Delete(deletion))
                .await
            {
                // It was removed, or pushed again, meanwhile.
                Err(status) if matches!(status.code, 404 | 409) => {}
                result => result?,
            }
        }
        Ok(())
    }

    async fn write(&self, name: Option<&str>, verb: Verb) -> Result<(), Status> {
        let request = WRITER.request(
            ResourceName::new("", "v1", "configmaps"),
            "kube-system",
            name,
            verb,
        );
        Submit::one(&self.submit, request).await.map(drop)
    }

    /// The addresses of the nodes that may have a blob. The voters come first, because they copy all blobs. Next are the
    /// nodes that the blob was pushed to. Last are the other members, which may have been voters earlier.
    fn holders(&self, view: &View, digest: &Digest) -> Result<Vec<String>, Status> {
        let finder = memmem::Finder::new(digest.as_str());
        let records = view.range(IMAGE_KEY_PREFIX).map(|(_, record)| record);
        let mut records: Vec<_> = records
            .filter(|record| finder.find(&record.value).is_some())
            .collect();
        if records.is_empty() {
            return Ok(Vec::new());
        }
        records.sort_by_key(|record| record.mod_revision);
        let push_targets = records
            .into_iter()
            .rev()
            .take(HOLDERS_MAX)
            .filter_map(|record| {
                let node = view.get(&format!("nodes//{}", decode_image(record)?.node))?;
                let node: Node = serde_json::from_slice(&node.value).ok()?;
                read_registration(&node).map(|(_, contact)| contact)
            });
        let cluster_view = self.cluster_view.newest().ok_or_else(stopping)?;
        let voters = cluster_view.soft_state.configuration.voters.iter();
        let voters = voters.filter_map(|id| cluster_view.contact(*id));
        let mut holders = Vec::new();
        for contact in voters.chain(push_targets).chain(cluster_view.contacts()) {
            if holders.len() < HOLDERS_MAX && !holders.contains(&contact.address) {
                holders.push(contact.address);
            }
        }
        Ok(holders)
    }
}

pub(super) fn too_many(holder: &str, count: usize) -> Status {
    let text = format!(
        "{holder} has {count} pushed images: delete some of `kubectl -n kube-system get configmaps -l {IMAGE_LABEL}`"
    );
    Status::new(403, "Forbidden", text)
}

/// The store key of the ConfigMap for an image name.
pub(super) fn image_key(name: &str) -> String {
    let config_map = kagero_protocol::push::config_map_of(name);
    format!("configmaps/kube-system/{config_map}")
}

/// All images of a state, in the order of their pushes.
pub(super) fn images(view: &View) -> Vec<PushedImage> {
    let mut records: Vec<_> = view.range(IMAGE_KEY_PREFIX).map(|(_, it)| it).collect();
    records.sort_by_key(|record| record.mod_revision);
    records.into_iter().filter_map(decode_image).collect()
}

/// The revision of the newest image.
pub(super) fn last_push(view: &View) -> Option<Revision> {
    let records = view.range(IMAGE_KEY_PREFIX);
    records.map(|(_, record)| record.mod_revision).max()
}

pub(super) fn blobs_of(image: &PushedImage) -> Vec<Digest> {
    image.blobs.lines().flat_map(str::parse::<Digest>).collect()
}

/// The blobs of a ConfigMap's image with their sizes, if its name `is_wanted`. `folder` has the sizes that are not recorded.
pub(super) fn sized_blobs(
    record: &Record,
    folder: &Blobs,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(Digest, u64)> {
    let Some(image) = decode_image(record).filter(|image| is_wanted(&image.image)) else {
        return Vec::new();
    };
    let object: serde_json::Value = serde_json::from_slice(&record.value).unwrap_or_default();
    let recorded = object["metadata"]["annotations"][SIZES_ANNOTATION].as_str();
    let mut recorded = recorded.unwrap_or_default().split(' ');
    let with_size = |blob| {
        let size = recorded
            .next()
            .and_then(|size| size.parse().ok())
            .filter(|size| *size > 0);
        let size = size.or_else(|| folder.size(&blob));
        (blob, size.unwrap_or(0))
    };
    blobs_of(&image).into_iter().map(with_size).collect()
}

/// The image that a ConfigMap describes.
pub(super) fn decode_image(record: &Record) -> Option<PushedImage> {
    #[derive(Deserialize)]
    struct ConfigMap {
        data: PushedImage,
    }
    let map: ConfigMap = serde_json::from_slice(&record.value).ok()?;
    Some(map.data)
}
