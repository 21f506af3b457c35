//! Imports a container image that holds the running `kagero` program, so that the demo and batch runners need no
//! registry.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kagero_images::{Image, ImageError, ImageStore, Options, RemoveError};
use kagero_interfaces::runtime::PullError;
use kagero_interfaces::volumes::run_blocking;
use serde_json::json;

use super::{NativeRuntime, pull_error};
use crate::docker::Program;
use crate::self_image;

/// The label with the hash of the program and its libraries.
const CONTENT_LABEL: &str = "kagero.dev/content";

/// Imports this program as the image `name`, unless the same build was imported before. If another build had this name,
/// the image of that build is removed.
pub async fn import_program(
    image_dir: &Path,
    program: Program,
    entrypoint: &[String],
    name: &str,
) -> Result<(), ImageError> {
    let (directory, name) = (image_dir.to_path_buf(), name.to_owned());
    let entrypoint = entrypoint.to_vec();
    run_blocking(move || {
        let store = ImageStore::open(&directory, Options::default())?;
        import(&store, &program, &entrypoint, &name)
    })
    .await
}

impl NativeRuntime {
    /// Makes the built-in image, and returns its id.
    pub(super) async fn provide_built_in_image(&self) -> Result<String, PullError> {
        let _importing = self_image::IMPORTING.lock().await;
        let inner = Arc::clone(&self.inner);
        let provided = run_blocking(move || {
            let program =
                Program::current().map_err(|error| ImageError::Store(error.to_string()))?;
            let program = program.named(self_image::PROGRAM);
            import(
                &inner.images,
                &program,
                &[program.path_in_image()],
                self_image::NAME,
            )?;
            let image = inner.images.find(self_image::NAME)?;
            image.ok_or_else(|| ImageError::Store("the built-in image was removed".to_owned()))
        });
        Ok(provided.await.map_err(pull_error)?.id.to_string())
    }
}

fn import(
    store: &ImageStore,
    program: &Program,
    entrypoint: &[String],
    name: &str,
) -> Result<(), ImageError> {
    let content_hash = program.content_hash(entrypoint);
    let content_hash = content_hash.map_err(|error| ImageError::Store(error.to_string()))?;
    let old_image = store.find(name)?;
    let has_same_content =
        |image: &Image| image.config.labels.get(CONTENT_LABEL) == Some(&content_hash);
    if old_image.as_ref().is_some_and(has_same_content) {
        return Ok(());
    }
    let config = json!({"Entrypoint": entrypoint, "Labels": {CONTENT_LABEL: content_hash}});
    let tar_reader = PieceReader {
        pieces: program.tar(),
        piece: Bytes::new(),
    };
    store.import_root(tar_reader, &config, name)?;
    match old_image.map(|image| store.remove(&image.id.to_string())) {
        // Containers of a running cluster may still use the old image.
        None | Some(Ok(()) | Err(RemoveError::InUse { .. } | RemoveError::NotFound(_))) => Ok(()),
        Some(Err(RemoveError::Store(error))) => Err(error.into()),
    }
}

/// Implements `Read` for an iterator of byte chunks.
struct PieceReader<P> {
    pieces: P,
    piece: Bytes,
}

impl<P: Iterator<Item = io::Result<Bytes>>> Read for PieceReader<P> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.pieces.next() {
                Some(piece) => self.piece = piece?,
                None => return Ok(0),
            }
        }
        let length = self.piece.len().min(buffer.len());
        self.piece.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
