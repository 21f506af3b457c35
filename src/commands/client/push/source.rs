//! Reads the image to push: from a file, from standard input, or from a container engine's command.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use kagero_image_format::Package;
use kagero_transport::task::run_blocking;

const ENGINES: [&str; 2] = ["docker", "podman"];
const ARCHIVE_ENDINGS: [&str; 4] = [".tar", ".tar.gz", ".tgz", ".tar.zst"];
/// The length of the ids that `docker images` shows.
const ID_DIGITS_MIN: usize = 12;

/// Reads an archive; `-` is standard input.
pub async fn from_file(path: &Path) -> anyhow::Result<Package> {
    if path.as_os_str() == "-" {
        ensure!(
            !io::stdin().is_terminal(),
            "standard input is a terminal: pipe `docker save IMAGE` into this command"
        );
        return Ok(run_blocking(|| Package::of_archive(io::stdin().lock())).await?);
    }
    let file = File::open(path).with_context(|| path.display().to_string())?;
    let package = run_blocking(move || Package::of_archive(file)).await;
    package.with_context(|| path.display().to_string())
}

/// Runs `ENGINE save IMAGE`. Without an engine, tries Docker and then Podman.
pub async fn from_engine(engine: Option<&str>, image: &str) -> anyhow::Result<Package> {
    let mut reasons = Vec::new();
    for engine in engine.map_or(ENGINES.to_vec(), |engine| vec![engine]) {
        let mut command = Command::new(engine);
        command.args(["save", "--", &with_tag(image)]);
        match run_blocking(move || save(command)).await {
            Ok(package) => return Ok(package),
            Err(error) => reasons.push(format!("{engine}: {error:#}")),
        }
    }
    bail!(
        "cannot get the image {image}. Build it first, or name an archive as ./FILE\n{}",
        reasons.join("\n")
    )
}

/// Only the text decides, because a folder often has a program with the name of its image.
pub(super) fn is_archive(argument: &str) -> bool {
    argument == "-"
        || argument.starts_with(['.', '/'])
        || ARCHIVE_ENDINGS.iter().any(|end| argument.ends_with(end))
}

/// Without a tag, Docker would save all tags.
fn with_tag(image: &str) -> String {
    let is_id = image.len() >= ID_DIGITS_MIN && image.bytes().all(|it| it.is_ascii_hexdigit());
    let has_version = image.rsplit('/').next().is_some_and(|it| it.contains(':'));
    let tag = if is_id || has_version { "" } else { ":latest" };
    format!("{image}{tag}")
}

fn save(mut command: Command) -> anyhow::Result<Package> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.stdin(Stdio::null()).spawn()?;
    let mut archive = BufReader::new(child.stdout.take().expect("the output is piped"));
    let has_output = !archive.fill_buf()?.is_empty();
    // The package checks every digest, so the engine's exit code adds nothing.
    let package = Package::of_archive(archive);
    let errors = child.wait_with_output()?.stderr;
    match String::from_utf8_lossy(&errors).trim() {
        "" => Ok(package?),
        errors if has_output => package.context(errors.to_owned()),
        errors => bail!("{errors}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_names_one_image_or_an_archive() {
        for archive in ["-", "./app", "/dev/fd/63", "out/app.tar.gz"] {
            assert!(is_archive(archive), "{archive}");
        }
        for (image, tag) in [
            ("db", ":latest"),
            ("host:5000/app", ":latest"),
            ("me/app:1", ""),
            ("0123456789ab", ""),
        ] {
            assert!(!is_archive(image), "{image}");
            assert_eq!(with_tag(image), format!("{image}{tag}"));
        }
    }

    #[test]
    fn an_engines_own_error_is_shown() {
        let mut engine = Command::new("sh");
        engine.args(["-c", "echo no such image >&2; exit 1"]);
        assert_eq!(save(engine).unwrap_err().to_string(), "no such image");
    }
}
