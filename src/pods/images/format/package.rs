//! [`Package`]: an image as the blobs that a registry stores, ready to be pushed. All functions block.
//!
//! Layers are compressed anew, and manifests are written anew. So an image has the same digest whichever tool saved it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;
use ring::rand::{SystemRandom, generate};
use serde_json::{Value, json};

use crate::digest::{Digest, Hasher};
use crate::documents::{Documents, no_image, read_error};
use crate::manifest::ImageDescription;
use crate::{ImageError, Platform, layer};

/// The processors of nodes, with their variants. The oldest variant comes first, because it runs on every machine.
const PROCESSORS: [(&str, &[u8]); 2] = [("amd64", &[1, 2, 3]), ("arm64", &[8])];
/// The fastest level that looks for long matches. Each push compresses all layers.
const GZIP_LEVEL: u32 = 2;
const BUFFER_BYTES: usize = 256 << 10;

const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const TAR_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";
const GZIP_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// One image, for one or more processors. Its blobs are in a temporary file that has no name.
#[derive(Debug)]
pub struct Package {
    /// The first name that the archive gives the image.
    pub name: Option<String>,
    /// The processors that the image runs on, such as `amd64`.
    pub architectures: Vec<String>,
    /// The digest of the index, which refers to all other blobs.
    pub digest: Digest,
    blobs: BTreeMap<Digest, Blob>,
    spool: Spool,
}

impl Package {
    /// Reads the output of `docker save` or `podman save`, or an OCI layout. It must hold one image.
    pub fn of_archive(archive: impl Read) -> Result<Self, ImageError> {
        let spool = Spool::create().map_err(spool_error)?;
        let mut layers = BTreeMap::new();
        let documents = Documents::of_archive(archive, |content| {
            let (id, blob) = spool.compress(layer::decode(content).map_err(read_error)?)?;
            layers.insert(id, blob);
            Ok(())
        })?;
        let (mut name, mut images, mut errors) = (None, Vec::new(), Vec::new());
        for (architecture, variants) in PROCESSORS {
            for variant in variants {
                let platform = Platform {
                    architecture: architecture.to_owned(),
                    variant: Some(*variant),
                };
                // `docker save` also lists the platforms that the engine has not pulled.
                match only_image(&documents, &platform, &layers) {
                    Ok((names, image)) => {
                        name = name.or(names.into_iter().next());
                        let blobs = image.layers.iter().map(|id| layers[id].clone());
                        images.push((platform.architecture, image.config, blobs.collect()));
                        break;
                    }
                    Err(error @ ImageError::Name(_)) => return Err(error),
                    Err(ImageError::NoPlatform(_)) => {}
                    Err(error) => errors.push(error),
                }
            }
        }
        if images.is_empty() {
            let text = "the archive holds no single image for linux/amd64 or linux/arm64, which nodes run: build it with `--platform`";
            let no_platform = ImageError::NoPlatform(text.to_owned());
            return Err(errors.into_iter().next().unwrap_or(no_platform));
        }
        Self::assemble(spool, name, images).map_err(spool_error)
    }

    /// An image for this machine's processor, of files that every user may run. Each has its path on the disk and its
    /// path in the image. Owners and times are left out, so the digest depends only on the content. Nothing is
    /// compressed, so that a push of an image that the cluster has takes no time.
    pub fn of_files(files: &[(PathBuf, PathBuf)], entrypoint: &str) -> Result<Self, ImageError> {
        let spool = Spool::create().map_err(spool_error)?;
        let mut archive = tar::Builder::new(spool.writer().map_err(spool_error)?);
        for (path, path_in_image) in files {
            let unreadable = |error| ImageError::Store(format!("{}: {error}", path.display()));
            let file = File::open(path).map_err(unreadable)?;
            let mut header = tar::Header::new_gnu();
            header.set_size(file.metadata().map_err(unreadable)?.len());
            header.set_mode(0o755);
            header.set_uid(0);
            header.set_gid(0);
            let content = BufReader::with_capacity(BUFFER_BYTES, file);
            let appended = archive.append_data(&mut header, path_in_image, content);
            appended.map_err(spool_error)?;
        }
        let layer = archive.into_inner().and_then(|it| it.finish(TAR_TYPE));
        let layer = layer.map_err(spool_error)?;
        let architecture = Platform::of_this_machine().architecture;
        let config = json!({"os": "linux", "architecture": architecture, "config": {"Entrypoint": [entrypoint]},
            "rootfs": {"type": "layers", "diff_ids": [layer.digest]}});
        let image = (architecture, config.to_string().into_bytes(), vec![layer]);
        Self::assemble(spool, None, vec![image]).map_err(spool_error)
    }

    /// The size of each blob, in bytes.
    pub fn sizes(&self) -> BTreeMap<Digest, u64> {
        let blobs = self.blobs.values();
        blobs.map(|blob| (blob.digest.clone(), blob.size)).collect()
    }

    /// Up to `bytes_max` bytes of a blob, from `offset` on.
    pub fn read(&self, digest: &Digest, offset: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
        let blob = self.blobs.get(digest).ok_or(io::ErrorKind::NotFound)?;
        let mut piece = vec![0; blob.size.saturating_sub(offset).min(bytes_max) as usize];
        self.spool
            .0
            .read_exact_at(&mut piece, blob.start + offset)?;
        Ok(piece)
    }

    /// Each of `images` has its architecture, its configuration and its layers.
    fn assemble(
        spool: Spool,
        name: Option<String>,
        images: Vec<(String, Vec<u8>, Vec<Blob>)>,
    ) -> io::Result<Self> {
        let (mut blobs, mut manifests, mut architectures) = (Vec::new(), Vec::new(), Vec::new());
        for (architecture, config, layers) in images {
            let config = spool.add(CONFIG_TYPE, &config)?;
            let descriptors: Vec<_> = layers.iter().map(Blob::descriptor).collect();
            let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST_TYPE,
                "config": config.descriptor(), "layers": descriptors});
            let manifest = spool.add(MANIFEST_TYPE, manifest.to_string().as_bytes())?;
            let mut descriptor = manifest.descriptor();
            descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
            manifests.push(descriptor);
            architectures.push(architecture);
            blobs.extend(layers.into_iter().chain([config, manifest]));
        }
        let index = json!({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": manifests});
        let index = spool.add(INDEX_TYPE, index.to_string().as_bytes())?;
        let digest = index.digest.clone();
        let blobs = blobs.into_iter().chain([index]);
        Ok(Self {
            name,
            architectures,
            digest,
            blobs: blobs.map(|blob| (blob.digest.clone(), blob)).collect(),
            spool,
        })
    }
}

/// The archive's image for a platform, with its names. `layers` are by the digests of their uncompressed content.
fn only_image(
    documents: &Documents,
    platform: &Platform,
    layers: &BTreeMap<Digest, Blob>,
) -> Result<(Vec<String>, ImageDescription), ImageError> {
    let mut images = documents.images(platform)?;
    if let count @ 2.. = images.len() {
        return Err(ImageError::Name(format!(
            "the archive holds {count} images: save and push one at a time"
        )));
    }
    let (names, image) = images.pop().ok_or_else(no_image)?;
    if let Some(id) = image.layers.iter().find(|id| !layers.contains_key(id)) {
        return Err(ImageError::Corrupt(format!(
            "the archive's layer {id} is missing or damaged: save the image again"
        )));
    }
    Ok((names, image))
}

#[derive(Clone, Debug)]
struct Blob {
    media_type: &'static str,
    digest: Digest,
    /// The offset in the spool.
    start: u64,
    size: u64,
}

impl Blob {
    fn descriptor(&self) -> Value {
        json!({"mediaType": self.media_type, "digest": self.digest, "size": self.size})
    }
}

/// A file of blobs, one after the other.
#[derive(Debug)]
struct Spool(File);

impl Spool {
    fn create() -> io::Result<Self> {
        let random = generate(&SystemRandom::new());
        let random = random.map_err(|_| io::Error::other("no random numbers"))?;
        let name = format!("kagero-push-{}", u64::from_le_bytes(random.expose()));
        let path = std::env::temp_dir().join(name);
        let mut options = File::options();
        options.read(true).write(true).create_new(true).mode(0o600);
        let file = options.open(&path)?;
        fs::remove_file(path)?;
        Ok(Self(file))
    }

    fn writer(&self) -> io::Result<BlobWriter<'_>> {
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, &self.0);
        Ok(BlobWriter {
            start: file.stream_position()?,
            file,
            hasher: Hasher::sha256(),
        })
    }

    fn add(&self, media_type: &'static str, content: &[u8]) -> io::Result<Blob> {
        let mut writer = self.writer()?;
        writer.write_all(content)?;
        writer.finish(media_type)
    }

    /// Adds a layer. Also returns the digest of its uncompressed content.
    fn compress(&self, mut content: impl Read) -> Result<(Digest, Blob), ImageError> {
        let writer = self.writer().map_err(spool_error)?;
        let mut encoder = GzEncoder::new(writer, Compression::new(GZIP_LEVEL));
        let (mut hasher, mut piece) = (Hasher::sha256(), Vec::with_capacity(BUFFER_BYTES));
        loop {
            // Whole pieces, because the encoder's output depends on how its input is split.
            piece.clear();
            let mut next = content.by_ref().take(BUFFER_BYTES as u64);
            if next.read_to_end(&mut piece).map_err(read_error)? == 0 {
                let blob = encoder.finish().and_then(|it| it.finish(GZIP_TYPE));
                return Ok((hasher.finish(), blob.map_err(spool_error)?));
            }
            hasher.update(&piece);
            encoder.write_all(&piece).map_err(spool_error)?;
        }
    }
}

struct BlobWriter<'a> {
    file: BufWriter<&'a File>,
    start: u64,
    hasher: Hasher,
}

impl BlobWriter<'_> {
    fn finish(mut self, media_type: &'static str) -> io::Result<Blob> {
        self.file.flush()?;
        Ok(Blob {
            media_type,
            digest: self.hasher.finish(),
            start: self.start,
            size: self.file.stream_position()? - self.start,
        })
    }
}

impl Write for BlobWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.file.write(bytes)?;
        self.hasher.update(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn spool_error(error: io::Error) -> ImageError {
    ImageError::Store(format!(
        "cannot keep a copy of the image in {}: {error}. TMPDIR can name another folder",
        std::env::temp_dir().display()
    ))
}
