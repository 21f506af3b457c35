//! [`Documents`]: finds the images in the output of `docker save`, or in a tar file with an OCI layout.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::ImageError;
use crate::digest::Digest;
use crate::layer::{self, Archive, EntryKind};
use crate::manifest::{self, Document, ImageDescription};
use crate::name::Reference;
use crate::platform::Platform;
use crate::specification::Descriptor;

/// The maximum size of a document. A document is a JSON file: a manifest, an index or a configuration.
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;
/// The maximum total size of these documents in one archive.
const TOTAL_DOCUMENT_BYTES_MAX: u64 = 64 << 20;
/// The size of a tar header, which tells a layer from a document.
const HEADER_BYTES: u64 = 512;
/// The maximum nesting depth of indexes. An index lists manifests, and may also list further indexes.
const INDEX_DEPTH_MAX: usize = 3;
/// The annotation with an image's full name, as containerd, Docker and buildx write it in an index.
const FULL_NAME_ANNOTATION: &str = "io.containerd.image.name";
/// The annotation with a tag or a full name, as podman and skopeo write it.
const REFERENCE_ANNOTATION: &str = "org.opencontainers.image.ref.name";

/// The JSON files of an archive, by path.
#[derive(Default)]
pub struct Documents(BTreeMap<PathBuf, Vec<u8>>);

/// An entry of `manifest.json`, Docker's own list of the images in an archive.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifestEntry {
    config: PathBuf,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
}

impl Documents {
    /// Reads an archive, and passes each of its layers to `on_layer`.
    pub fn of_archive(
        archive: impl Read,
        mut on_layer: impl FnMut(&mut dyn BufRead) -> Result<(), ImageError>,
    ) -> Result<Self, ImageError> {
        let mut archive = Archive::new(layer::decode(BufReader::new(archive)).map_err(read_error)?);
        let mut documents = Self::default();
        while let Some(entry) = archive.next_entry().map_err(read_error)? {
            if entry.kind != EntryKind::File {
                continue; // links can be skipped: `docker save` uses them only to repeat an earlier layer
            }
            // One read of a pipe or a decoder may return less than a header.
            let mut first_bytes = Vec::new();
            let mut header = archive.by_ref().take(HEADER_BYTES);
            header.read_to_end(&mut first_bytes).map_err(read_error)?;
            let mut content = BufReader::new(first_bytes.as_slice().chain(&mut archive));
            if is_document(&first_bytes) {
                documents.add(entry.path, content)?;
            } else if is_layer(&first_bytes) {
                on_layer(&mut content)?;
            }
        }
        Ok(documents)
    }

    fn add(&mut self, path: PathBuf, content: impl Read) -> Result<(), ImageError> {
        let mut text = Vec::new();
        content
            .take(DOCUMENT_BYTES_MAX + 1)
            .read_to_end(&mut text)
            .map_err(read_error)?;
        if text.len() as u64 > DOCUMENT_BYTES_MAX {
            return Ok(()); // too large for a manifest; probably a list of packages
        }
        let total_bytes: usize = self.0.values().map(Vec::len).sum();
        if (total_bytes + text.len()) as u64 > TOTAL_DOCUMENT_BYTES_MAX {
            return Err(ImageError::Corrupt(
                "the archive holds too many manifests".to_owned(),
            ));
        }
        self.0.insert(path.components().collect(), text);
        Ok(())
    }

    /// The images for a platform, with their names.
    pub fn images(
        &self,
        platform: &Platform,
    ) -> Result<Vec<(Vec<String>, ImageDescription)>, ImageError> {
        if let Some(index) = self.0.get(Path::new("index.json")) {
            let Document::Index(index) = manifest::parse("the archive", index)? else {
                return Err(ImageError::Corrupt(
                    "the archive's index.json is not an index".to_owned(),
                ));
            };
            return self.images_of_index(&index.manifests, platform);
        }
        let Some(docker_manifest) = self.0.get(Path::new("manifest.json")) else {
            return Ok(Vec::new());
        };
        let malformed = |error| {
            ImageError::Corrupt(format!("the archive's manifest.json is malformed: {error}"))
        };
        let docker_manifest: Vec<DockerManifestEntry> =
            serde_json::from_slice(docker_manifest).map_err(malformed)?;
        docker_manifest
            .into_iter()
            .map(|entry| self.docker_image(entry, platform))
            .collect()
    }

    /// Returns the names and the description of an image that Docker's `manifest.json` lists.
    fn docker_image(
        &self,
        entry: DockerManifestEntry,
        platform: &Platform,
    ) -> Result<(Vec<String>, ImageDescription), ImageError> {
        let names = entry.repo_tags.unwrap_or_default();
        let names: Vec<String> = names
            .iter()
            .map(|name| full_name(name))
            .collect::<Result<_, _>>()?;
        let display_name = names.first().map_or("the archive's image", String::as_str);
        let missing = || {
            ImageError::Corrupt(format!(
                "the archive lacks the configuration of {display_name}"
            ))
        };
        let config = self.0.get(&entry.config).ok_or_else(missing)?.clone();
        let id = Digest::of(&config);
        let layers = manifest::layer_ids(display_name, &config, None, platform)?;
        // This archive format has no registry manifests, so the image's id is used as the manifest's digest.
        let image = ImageDescription {
            digest: id.clone(),
            manifest: id.clone(),
            id,
            config,
            layers,
        };
        Ok((names, image))
    }

    fn images_of_index(
        &self,
        descriptors: &[Descriptor],
        platform: &Platform,
    ) -> Result<Vec<(Vec<String>, ImageDescription)>, ImageError> {
        let mut resolved_images: Vec<(Vec<String>, ImageDescription)> = Vec::new();
        let mut platform_error = None;
        for descriptor in descriptors {
            let name = name_of(descriptor);
            let display_name = name.as_deref().unwrap_or("the archive's image");
            let image = match self.resolve_image(display_name, descriptor, platform) {
                Err(error @ ImageError::NoPlatform(_)) => {
                    platform_error.get_or_insert(error);
                    continue;
                }
                image => image?,
            };
            match resolved_images
                .iter_mut()
                .find(|(_, other)| other.id == image.id)
            {
                Some((names, _)) => names.extend(name),
                None => resolved_images.push((Vec::from_iter(name), image)),
            }
        }
        match platform_error {
            Some(error) if resolved_images.is_empty() => Err(error),
            _ => Ok(resolved_images),
        }
    }

    /// Follows `descriptor` through nested indexes to the image for `platform`.
    fn resolve_image(
        &self,
        name: &str,
        descriptor: &Descriptor,
        platform: &Platform,
    ) -> Result<ImageDescription, ImageError> {
        let digest = descriptor.digest.clone();
        let mut manifest_digest = digest.clone();
        let mut listed_for = descriptor.platform.clone();
        for _ in 0..=INDEX_DEPTH_MAX {
            match manifest::parse(name, self.blob(name, &manifest_digest)?)? {
                Document::Index(index) => {
                    let chosen = platform.choose_from_index(name, &index)?;
                    manifest_digest = chosen.digest.clone();
                    listed_for = chosen.platform.clone().or(listed_for);
                }
                Document::Manifest(document) => {
                    let id = document.config.digest;
                    let config = self.blob(name, &id)?.to_vec();
                    let layers = manifest::layer_ids(name, &config, listed_for.as_ref(), platform)?;
                    return Ok(ImageDescription {
                        digest,
                        manifest: manifest_digest,
                        id,
                        config,
                        layers,
                    });
                }
            }
        }
        Err(ImageError::Corrupt(format!(
            "{name} has indexes that are nested too deeply"
        )))
    }

    fn blob(&self, name: &str, digest: &Digest) -> Result<&[u8], ImageError> {
        let path = Path::new("blobs").join(digest.as_str().replace(':', "/"));
        let blob = self.0.get(&path);
        let blob = blob
            .ok_or_else(|| ImageError::Corrupt(format!("the archive lacks {digest} of {name}")))?;
        manifest::verify_digest(name, blob, digest)?;
        Ok(blob)
    }
}

/// The full name that an index gives an image, if any.
fn name_of(descriptor: &Descriptor) -> Option<String> {
    let annotations = &descriptor.annotations;
    let reference = annotations
        .get(REFERENCE_ANNOTATION)
        .filter(|text| text.contains([':', '/'])); // a tag alone is not a full name
    let name = annotations.get(FULL_NAME_ANNOTATION).or(reference)?;
    name.parse().ok().map(|name: Reference| name.to_string())
}

/// An image's name with its registry and its tag.
pub fn full_name(name: &str) -> Result<String, ImageError> {
    let name: Result<Reference, _> = name.parse();
    name.map(|name| name.to_string())
        .map_err(|error| ImageError::Name(error.to_string()))
}

/// Whether a file that begins with `first_bytes` is JSON. The first byte is not enough: a tar archive begins with a
/// file name, which may start with a brace too.
fn is_document(first_bytes: &[u8]) -> bool {
    matches!(first_bytes.first(), Some(b'{' | b'[')) && !is_tar(first_bytes)
}

/// Whether a file is a tar archive, compressed or not. An empty tar archive starts with a block of 512 zeros.
fn is_layer(first_bytes: &[u8]) -> bool {
    is_tar(first_bytes)
        || layer::is_compressed(first_bytes)
        || (first_bytes.len() >= 512 && first_bytes[..512].iter().all(|byte| *byte == 0))
}

/// Whether the first header has the magic text of a tar archive.
fn is_tar(first_bytes: &[u8]) -> bool {
    first_bytes.get(257..262) == Some(b"ustar")
}

/// The error for an archive without an image.
pub fn no_image() -> ImageError {
    let text = "the archive holds no image: create it with `docker save`, not `docker export`";
    ImageError::Corrupt(text.to_owned())
}

/// The error for an archive that cannot be read.
pub fn read_error(error: io::Error) -> ImageError {
    ImageError::Corrupt(format!("the archive cannot be read: {error}"))
}
