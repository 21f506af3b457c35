//! [`Restic`]: the [`Engine`] of real machines, whose repositories `restic` can check and restore.
//!
//! The work is done by a child process (`program`), so a panic or a lack of memory ends no node, and no thread or memory
//! outlasts a backup. The child reaches the store only through the node (`child.rs`).

mod child;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use async_trait::async_trait;
use futures::stream::{self, StreamExt};
use kagero_interfaces::repositories::{Capture, Content, Engine, Failure, Repository, Version};
use kagero_interfaces::task::run_blocking;
use kagero_interfaces::volumes::VolumeStore;
pub use kagero_restic_program::run_if_asked;
use kagero_restic_program::wire::{Job, Outcome};

use child::{Child, Step};

const FORMAT: &str = "restic";

/// Reads and writes repositories in restic's format.
pub struct Restic {
    /// A program that calls [`run_if_asked`].
    pub program: Rc<Path>,
}

impl Default for Restic {
    /// Uses the running program, even if an upgrade has replaced its file.
    fn default() -> Self {
        let program = Path::new("/proc/self/exe").into();
        Self { program }
    }
}

#[async_trait(?Send)]
impl Engine for Restic {
    fn format(&self) -> &'static str {
        FORMAT
    }

    fn capture(&self, to: Repository, volumes: &VolumeStore, folder: &str) -> Box<dyn Capture> {
        Box::new(Saving {
            program: Rc::clone(&self.program),
            to,
            volumes: volumes.clone(),
            folder: folder.to_owned(),
            child: None,
            is_held: false,
        })
    }

    async fn stamp(&self, volumes: &VolumeStore, folder: &str) -> Result<u64, Failure> {
        let path = mounted(volumes, folder).await?;
        let stamp = run_blocking(move || kagero_restic_program::stamp(&path)).await;
        stamp.map_err(child::failure)
    }

    fn read(&self, from: Repository, id: &str, progress: Rc<Cell<u64>>) -> Content {
        let start = (
            Child::start(&self.program, from),
            Some(Job::Read(id.to_owned())),
            progress,
        );
        let content = stream::try_unfold(start, |(child, job, progress)| async move {
            let mut child = child?;
            if let Some(job) = job {
                child.begin(&job).await?;
            }
            Ok(match child.serve().await? {
                Step::Content { piece, bytes } => {
                    progress.set(bytes);
                    Some((piece, (Ok(child), None, progress)))
                }
                Step::Done(_) => None,
            })
        });
        content.boxed_local()
    }

    async fn verify(&self, from: Repository, id: &str, bytes_max: u64) -> Result<u64, Failure> {
        let id = id.to_owned();
        let mut child = Child::start(&self.program, from)?;
        Ok(child.run(&Job::Verify { id, bytes_max }).await?.bytes)
    }

    async fn prune(&self, from: Repository, kept: &[String]) -> Result<(), Failure> {
        let mut child = Child::start(&self.program, from)?;
        child.run(&Job::Prune(kept.to_vec())).await.map(drop)
    }
}

async fn mounted(volumes: &VolumeStore, folder: &str) -> Result<PathBuf, Failure> {
    let path = volumes.mounted_folder(folder).await;
    path.map_err(|error| Failure::Machine(format!("cannot open the folder {folder}: {error}")))
}

struct Saving {
    program: Rc<Path>,
    to: Repository,
    volumes: VolumeStore,
    folder: String,
    /// It remembers what was uploaded and set aside. A step that fails or is dropped takes it along.
    child: Option<Child>,
    is_held: bool,
}

impl Saving {
    async fn run(&mut self, job: fn(PathBuf) -> Job) -> Result<Outcome, Failure> {
        let mut child = match self.child.take() {
            Some(child) => child,
            None => Child::start(&self.program, self.to.clone())?,
        };
        let path = mounted(&self.volumes, &self.folder).await?;
        let outcome = child.run(&job(path)).await?;
        self.child = Some(child);
        Ok(outcome)
    }
}

#[async_trait(?Send)]
impl Capture for Saving {
    async fn upload_ahead(&mut self) -> Result<(), Failure> {
        self.is_held = false;
        self.run(Job::UploadAhead).await.map(drop)
    }

    async fn hold(&mut self) -> Result<(), Failure> {
        self.is_held = false;
        self.run(Job::Hold).await?;
        self.is_held = true;
        Ok(())
    }

    async fn finish(&mut self) -> Result<Version, Failure> {
        if self.is_held && self.child.is_none() {
            let text = "the changes that were set aside are gone: start the backup again";
            return Err(Failure::Machine(text.to_owned()));
        }
        let Outcome { id, bytes } = self.run(Job::Finish).await?;
        self.child = None;
        let format = FORMAT.to_owned();
        Ok(Version { format, id, bytes })
    }
}
