//! `kagero compose cp`. The container's own `tar` packs and unpacks.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use tar::Archive;

use crate::archive;
use crate::instances::Instance;
use crate::namespace::Namespace;
use crate::session::{self, Input, aside};

#[derive(Args, Debug)]
pub struct CpArgs {
    /// A path of yours, or SERVICE:PATH. With /. at its end, what is in that folder
    source: String,
    /// SERVICE:PATH, or a path of yours. An existing folder gets the copy inside it
    destination: String,
    /// Keep the owners
    #[arg(short, long)]
    archive: bool,
    /// Which of the service's containers [default: to all, and from the first]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    index: Option<u16>,
}

impl CpArgs {
    pub fn is_upload(&self) -> bool {
        remote(&self.destination).is_some()
    }
}

/// The service and the path. As in Docker, `./a:b` is a path of this machine.
fn remote(word: &str) -> Option<(&str, &str)> {
    word.split_once(':')
        .filter(|_| !word.starts_with(['/', '.']))
}

/// The folder that holds what `path` names, and its name there. That is `.` for what is in a folder.
fn split(path: &str) -> (&Path, &OsStr) {
    let whole = Path::new(path);
    match (whole.parent(), whole.file_name()) {
        (Some(parent), Some(name)) if !path.ends_with("/.") => (parent, name),
        _ => (whole, OsStr::new(".")),
    }
}

struct Container<'a> {
    namespace: &'a Namespace,
    instance: Instance,
}

impl Container<'_> {
    async fn run(
        &self,
        command: &[&str],
        input: Option<Input>,
        output: &mut dyn Write,
    ) -> anyhow::Result<i32> {
        let command = command.iter().map(ToString::to_string).collect::<Vec<_>>();
        let path = self.instance.pod_path(self.namespace);
        let place = (&*path, self.instance.service());
        let code = session::run(&self.namespace.client, place, &command, input, output).await;
        code.with_context(|| format!("running `{}` in the container", command[0]))
    }

    async fn tar(
        &self,
        arguments: &[&str],
        input: Option<Input>,
        output: &mut dyn Write,
    ) -> anyhow::Result<()> {
        let code = self
            .run(&[&["tar"], arguments].concat(), input, output)
            .await?;
        ensure!(
            code == 0,
            "the container's `tar` has failed with code {code}, so the copy is not whole"
        );
        Ok(())
    }
}

pub async fn execute(namespace: &Namespace, arguments: &CpArgs) -> anyhow::Result<()> {
    let (source, destination) = (&arguments.source, &arguments.destination);
    ensure!(
        source != "-" && destination != "-",
        "for a stream, use `exec -T SERVICE tar …`"
    );
    let ((key, path), is_upload) = match (remote(source), remote(destination)) {
        (Some(place), None) => (place, false),
        (None, Some(place)) => (place, true),
        _ => bail!("exactly one of the two paths must be SERVICE:PATH"),
    };
    let instances = match arguments.index {
        None if is_upload => Instance::all_running(namespace, key).await?,
        index => vec![Instance::running(namespace, key, index.unwrap_or(1)).await?],
    };
    // Docker's paths begin at the root, not at the working folder.
    let path = format!("/{}", path.trim_start_matches('/'));
    for instance in instances {
        let container = Container {
            namespace,
            instance,
        };
        if is_upload {
            upload(&container, source, &path, arguments.archive).await?;
        } else {
            download(&container, &path, destination, arguments.archive).await?;
        }
    }
    Ok(())
}

async fn upload(
    container: &Container<'_>,
    source: &str,
    destination: &str,
    keeps_owners: bool,
) -> anyhow::Result<()> {
    let file = Path::new(source).symlink_metadata();
    let file = file.with_context(|| format!("cannot read {source}"))?;
    let is_folder = container
        .run(&["test", "-d", destination], None, &mut io::sink())
        .await?
        == 0;
    ensure!(
        is_folder || file.is_dir() || !destination.ends_with('/'),
        "the container has no folder {destination}"
    );
    let (folder, name) = if is_folder {
        (Path::new(destination), split(source).1)
    } else {
        split(destination)
    };
    let (path, name) = (PathBuf::from(source), PathBuf::from(name));
    let pack = move |to: &mut dyn Write| archive::pack(&path, &name, archive::Entries::All, to);
    let flags = if keeps_owners { "-xf" } else { "-xof" };
    let arguments = [flags, "-", "-C", &folder.to_string_lossy()];
    container
        .tar(&arguments, Some(Box::new(pack)), &mut io::sink())
        .await
}

async fn download(
    container: &Container<'_>,
    source: &str,
    destination: &str,
    keeps_owners: bool,
) -> anyhow::Result<()> {
    let (parent, name) = split(source);
    let target = Path::new(destination);
    let folder = if target.is_dir() {
        target
    } else {
        split(destination).0
    };
    let folder = Path::new(".").join(folder);
    // What comes from a container touches your files only when it is whole.
    let staging = tempfile::Builder::new()
        .prefix(".kagero-cp")
        .tempdir_in(&folder);
    let staging = staging.with_context(|| format!("cannot write to {}", folder.display()))?;
    let (unpacked, (reader, mut writer)) = (staging.path().join("copy"), io::pipe()?);
    let into = unpacked.clone();
    let unpacking = aside(move || {
        let mut archive = Archive::new(reader);
        archive.set_preserve_ownerships(keeps_owners);
        archive.unpack(into)?;
        io::copy(&mut archive.into_inner(), &mut io::sink())
    })?;
    let member = format!("./{}", name.to_string_lossy());
    let arguments = ["-cf", "-", "-C", &parent.to_string_lossy(), &member];
    let packed = container.tar(&arguments, None, &mut writer).await;
    drop(writer);
    unpacking.await?.context("unpacking")?;
    packed?;
    let copy: PathBuf = unpacked.join(name).components().collect();
    let target: PathBuf = if target.is_dir() {
        target.canonicalize()?.join(name).components().collect()
    } else {
        target.into()
    };
    merge(&copy, &target).with_context(|| format!("cannot write {}", target.display()))
}

/// Moves a file or a folder. An existing folder keeps its other files.
#[expect(
    clippy::disallowed_methods,
    reason = "a copy is as durable as that of `cp`"
)]
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    let is_folder = |path: &Path| path.symlink_metadata().is_ok_and(|file| file.is_dir());
    if !is_folder(from) || !is_folder(to) {
        return std::fs::rename(from, to);
    }
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        merge(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
