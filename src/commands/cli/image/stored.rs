//! Imports, pulls, lists and removes the images that the built-in container runtime (`--runtime kagero`) uses on this
//! machine.
//!
//! The commands work directly on the files in `--image-dir`, so no node has to be running. Running nodes see the
//! changes at once.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Subcommand;
use kagero_client::output::{OutputFormat, table};
use kagero_client::output::{print, print_stderr};
use kagero_images::{Credentials, Image, ImageStore, Options, Progress, RemoveError};
use kagero_linux::native::DOCKER_CONFIG;
use serde_json::json;
use tokio::sync::watch;

use crate::cli::run::containers::mirrors_by_registry;

/// How many digits of an image's id `kagero image ls` shows. Docker shows the same number.
const ID_DIGITS: usize = 12;
const BYTES_PER_MB: f64 = 1e6;

#[derive(Debug, Subcommand)]
pub(super) enum StoredCommand {
    /// Import images from an archive of `docker save` or in OCI layout; it may be compressed
    Import {
        /// Archive to import; - for standard input
        #[arg(value_name = "FILE")]
        archive: PathBuf,
        /// Additional name for the image; the archive must contain exactly one image
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
    },
    /// Pull an image from its registry, with the credentials in /root/.docker/config.json
    Pull {
        /// The image, e.g. nginx:1.27 or registry.example:5000/app@sha256:…
        #[arg(value_name = "IMAGE")]
        image: String,
        /// Mirrors to try before a registry, as in `kagero run --registry-mirrors`
        #[arg(long, env = "KAGERO_REGISTRY_MIRRORS", value_name = "REGISTRY=URL,…", value_delimiter = ',', value_parser = kagero_settings::values::mirror)]
        registry_mirrors: Vec<(String, String)>,
    },
    /// List the images
    Ls {
        /// Output format
        #[arg(short, long, value_enum, default_value = "table")]
        output: OutputFormat,
    },
    /// Remove images by name or id
    Rm {
        /// Images to remove; an image in use by a container is kept and reported as an error
        #[arg(value_name = "IMAGE", required = true)]
        images: Vec<String>,
    },
}

impl StoredCommand {
    pub(super) async fn execute(self, image_dir: &Path) -> anyhow::Result<()> {
        let mirrors = match &self {
            Self::Pull {
                registry_mirrors, ..
            } => mirrors_by_registry(registry_mirrors),
            _ => BTreeMap::new(),
        };
        let store = || open_store(image_dir, mirrors);
        match self {
            Self::Import { archive, name } => {
                let store = store()?;
                let content: Box<dyn Read> = if archive.as_os_str() == "-" {
                    Box::new(io::stdin().lock())
                } else {
                    let file = File::open(&archive);
                    Box::new(file.with_context(|| archive.display().to_string())?)
                };
                let imported_images = store.import(content, name.as_deref())?;
                imported_images.iter().for_each(print_names);
                Ok(())
            }
            Self::Pull { image, .. } => {
                let store = store()?;
                let credentials = Credentials::from_docker_config(Path::new(DOCKER_CONFIG))?;
                let progress = watch::Sender::new(Progress::default());
                let pulled = store.pull(&image, &credentials, &progress).await?;
                store.sync()?;
                print_names(&pulled);
                Ok(())
            }
            Self::Ls { output } => {
                print(render_list(&store()?.list()?, output)?);
                Ok(())
            }
            Self::Rm { images } => remove(&store()?, &images),
        }
    }
}

fn open_store(
    directory: &Path,
    mirrors: BTreeMap<String, Vec<String>>,
) -> anyhow::Result<ImageStore> {
    anyhow::ensure!(
        rustix::process::geteuid().is_root(),
        "the images belong to root: run this command as root"
    );
    let options = Options {
        mirrors,
        ..Options::default()
    };
    Ok(ImageStore::open(directory, options)?)
}

fn print_names(image: &Image) {
    print(format_args!("{}\n", image.names.join("\n")));
}

fn render_list(images: &[Image], output: OutputFormat) -> anyhow::Result<String> {
    if output == OutputFormat::Json {
        let to_json = |image: &Image| {
            json!({
                "id": image.id.to_string(),
                "names": image.names,
                "digest": image.digest.to_string(),
                "bytes": image.bytes,
            })
        };
        let entries: Vec<_> = images.iter().map(to_json).collect();
        return Ok(serde_json::to_string_pretty(&entries)? + "\n");
    }
    let mut image_table = table(&["NAME", "ID", "SIZE"]);
    for image in images {
        let id = image.id.to_string();
        let digits = id.rsplit(':').next().unwrap_or_default();
        let short_id = digits.get(..ID_DIGITS).unwrap_or(digits);
        let size = format!("{:.1} MB", image.bytes as f64 / BYTES_PER_MB);
        let placeholder_names = ["<none>".to_owned()];
        let names = if image.names.is_empty() {
            &placeholder_names[..]
        } else {
            &image.names
        };
        for name in names {
            image_table.add_row([name, short_id, &*size]);
        }
    }
    Ok(format!("{image_table}\n"))
}

/// Removes as many of the images as possible. Returns an error if at least one image could not be removed.
fn remove(store: &ImageStore, images: &[String]) -> anyhow::Result<()> {
    let mut failure_count = 0;
    for image in images {
        match store.remove(image) {
            Ok(()) => print(format_args!("removed {image}\n")),
            Err(error @ (RemoveError::NotFound(_) | RemoveError::InUse { .. })) => {
                print_stderr(format_args!("error: {error}"));
                failure_count += 1;
            }
            Err(error) => return Err(error.into()),
        }
    }
    anyhow::ensure!(
        failure_count == 0,
        "{failure_count} of {} images were not removed",
        images.len()
    );
    Ok(())
}
