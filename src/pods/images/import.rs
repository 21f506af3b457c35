//! Imports images from an archive: the output of `docker save` or `podman save`, or a tar file with an OCI layout
//! (from buildx or skopeo).
//!
//! The archive is read in one pass, so it may come through a pipe. Layers come before the manifests that refer to them.
//! So each layer is first unpacked and stored by its digest. At the end, each image's configuration tells which layers
//! belong to the image.

use std::io::{BufRead, BufReader, Read};

use kagero_image_format::digest::Digest;
use kagero_image_format::documents::{Documents, full_name, no_image, read_error};
use kagero_image_format::manifest::ImageDescription;
use serde_json::json;

use crate::catalog::Origin;
use crate::layers::LayerLock;
use crate::lock::Lock;
use crate::store::{Image, ImageStore};
use crate::{ImageError, layer};

impl ImageStore {
    /// Reads an archive to its end, and stores the images that fit this machine's platform. Each image gets the names in
    /// the archive, and also `name` if given. Garbage collection never removes imported images. This function blocks.
    pub fn import(&self, archive: impl Read, name: Option<&str>) -> Result<Vec<Image>, ImageError> {
        let given_name = name.map(full_name).transpose()?;
        // The locks keep garbage collection from removing the unpacked layers before their images are recorded.
        let mut locks = Vec::new();
        let documents = Documents::of_archive(archive, |content| {
            locks.push(self.import_layer(content)?.1);
            Ok(())
        })?;
        let mut images = documents.images(&self.options.platform)?;
        if images.is_empty() {
            return Err(no_image());
        }
        if let Some(given_name) = given_name {
            let [(names, _)] = &mut images[..] else {
                let reason = format!(
                    "the archive holds {} images, so they cannot all be named {given_name}",
                    images.len()
                );
                return Err(ImageError::Name(reason));
            };
            names.push(given_name);
        }
        images
            .iter()
            .map(|(names, image)| self.import_image(names, image))
            .collect()
    }

    fn import_image(
        &self,
        names: &[String],
        image: &ImageDescription,
    ) -> Result<Image, ImageError> {
        let mut locks = Vec::new();
        for layer in &image.layers {
            let locked = self.layers.wait_for_lock(layer);
            let LayerLock::Present(lock) = locked.map_err(|error| self.store_error(error))? else {
                return Err(ImageError::Corrupt(format!(
                    "the archive lacks the layer {layer} of its image {}",
                    image.id
                )));
            };
            locks.push(lock);
        }
        self.record_image(names, image, Origin::Archive, locks)
    }

    /// Stores a tar archive of a root file system as an image with one layer, like `docker import`. `config` has the
    /// image specification's format: `{"Entrypoint": ["/app"]}`. This function blocks.
    pub fn import_root(
        &self,
        archive: impl Read,
        config: &serde_json::Value,
        name: &str,
    ) -> Result<Image, ImageError> {
        let name = full_name(name)?;
        let content = layer::decode(BufReader::new(archive)).map_err(read_error)?;
        let (layer, lock) = self.import_layer(BufReader::new(content))?;
        let architecture = &self.options.platform.architecture;
        let config = json!({"os": "linux", "architecture": architecture, "config": config,
            "rootfs": {"type": "layers", "diff_ids": [layer]}});
        let config = config.to_string().into_bytes();
        let id = Digest::of(&config);
        let image = ImageDescription {
            digest: id.clone(),
            manifest: id.clone(),
            id,
            config,
            layers: vec![layer],
        };
        self.record_image(&[name], &image, Origin::Archive, vec![lock])
    }

    /// Unpacks a layer into the store. Returns its digest and a lock that protects it from removal.
    fn import_layer(&self, content: impl BufRead) -> Result<(Digest, Lock), ImageError> {
        let store_error = |error| ImageError::from(self.store_error(error));
        let (temporary_name, _name_lock) = self.layers.reserve_name().map_err(store_error)?;
        let partial_layer = self
            .layers
            .create_partial_layer(&temporary_name)
            .map_err(store_error)?;
        let (id, summary) = layer::unpack(content, &partial_layer.content_dir())?;
        let committed = self.layers.commit_if_missing(partial_layer, &id, &summary);
        let lock = committed.map_err(store_error)?;
        // Turn the exclusive lock into a shared one. This is not atomic, so another process may remove the layer
        // meanwhile.
        if !lock.downgrade().map_err(store_error)? || !self.layers.has(&id) {
            return Err(ImageError::Store(
                "a layer was removed just after it was imported; import the archive again"
                    .to_owned(),
            ));
        }
        Ok((id, lock))
    }
}
