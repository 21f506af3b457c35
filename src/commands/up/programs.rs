//! [`Program`]: the file that a machine gets: this program itself, or that of a release's archive.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, ensure};
use flate2::read::GzDecoder;
use kagero_client::text_file;
use kagero_image_format::digest::Digest;

use crate::machine::Facts;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

pub struct Program {
    pub content: Vec<u8>,
    pub sum: String,
}

pub fn sha256(content: &[u8]) -> String {
    Digest::of(content).hex().to_owned()
}

/// The program for each architecture.
pub struct Programs(BTreeMap<&'static str, Program>);

/// The SHA-256 of each architecture's program.
pub type Sums<'a> = BTreeMap<&'static str, &'a str>;

impl Programs {
    pub fn find(machines: &[Facts], folder: Option<&Path>) -> anyhow::Result<Self> {
        let mut programs = BTreeMap::new();
        for facts in machines {
            if !programs.contains_key(facts.architecture) {
                let program = Program::find(facts.architecture, folder);
                programs.insert(
                    facts.architecture,
                    program.context(facts.destination.clone())?,
                );
            }
        }
        Ok(Self(programs))
    }

    pub fn of(&self, machine: &Facts) -> &Program {
        &self.0[machine.architecture]
    }

    pub fn sums(&self) -> Sums<'_> {
        self.0.iter().map(|(key, it)| (*key, &*it.sum)).collect()
    }
}

impl Program {
    /// Without `folder`, the archives are beside this program.
    fn find(architecture: &str, folder: Option<&Path>) -> anyhow::Result<Self> {
        let own = std::env::current_exe()?;
        let is_own = matches!(
            (std::env::consts::OS, std::env::consts::ARCH, architecture),
            ("linux", "x86_64", "amd64") | ("linux", "aarch64", "arm64")
        );
        let content = if is_own && folder.is_none() {
            std::fs::read(&own).with_context(|| format!("reading {}", own.display()))?
        } else {
            unpack(
                folder
                    .or(own.parent())
                    .context("this binary has no folder")?,
                architecture,
            )?
        };
        Ok(Self {
            sum: sha256(&content),
            content,
        })
    }
}

fn unpack(folder: &Path, architecture: &str) -> anyhow::Result<Vec<u8>> {
    let name = format!("kagero-{VERSION}-linux-{architecture}.tar.gz");
    let missing = || {
        format!(
            "put the release's {name} and SHA256SUMS into {}, or name their folder with --programs",
            folder.display()
        )
    };
    let archive = std::fs::read(folder.join(&name)).with_context(missing)?;
    let sums = text_file::read(&folder.join("SHA256SUMS")).with_context(missing)?;
    let sum = sha256(&archive);
    let is_listed = |line: &str| line.starts_with(&sum) && line.trim_end().ends_with(&name);
    ensure!(
        sums.lines().any(is_listed),
        "{name} does not match SHA256SUMS: download both again"
    );
    for entry in tar::Archive::new(GzDecoder::new(&archive[..])).entries()? {
        let mut entry = entry?;
        if entry.path()?.ends_with("kagero") {
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            return Ok(content);
        }
    }
    anyhow::bail!("{name} has no binary")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn only_an_archive_with_its_checksum_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let find =
            || Program::find("arm64", Some(folder.path())).map_err(|error| format!("{error:#}"));
        let name = format!("kagero-{VERSION}-linux-arm64.tar.gz");
        assert!(find().err().unwrap().contains(&name));
        let pack = "echo program >kagero && tar czf $0 ./kagero && sha256sum $0 >SHA256SUMS";
        let status = Command::new("sh")
            .args(["-c", pack, &name])
            .current_dir(&folder)
            .status();
        assert!(status.unwrap().success());
        assert_eq!(find().unwrap().content, b"program\n");
        let whole = fs::read(folder.path().join(&name)).unwrap();
        fs::write(folder.path().join(&name), &whole[1..]).unwrap();
        assert!(find().err().unwrap().contains("does not match"));
    }
}
