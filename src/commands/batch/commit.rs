//! [`Commit`]: the state of the Git repository in which a run began.

use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct Commit {
    pub id: String,
    /// Whether tracked files differed from it.
    pub dirty: bool,
}

impl Commit {
    /// `None` outside a repository, and before its first commit.
    pub fn of(directory: &Path) -> anyhow::Result<Option<Self>> {
        if !directory.ancestors().any(|one| one.join(".git").exists()) {
            return Ok(None);
        }
        // Without locks, a run never disturbs the user's own `git commit`.
        let output = Command::new("git")
            .args(["--no-optional-locks", "status", "--porcelain=v2"])
            .args(["--branch", "--untracked-files=no"])
            .current_dir(directory)
            .output()
            .context("install git; it does not start")?;
        let problem = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "git status: {}", problem.trim());
        let status = String::from_utf8_lossy(&output.stdout);
        let mut lines = status.lines();
        let id = lines.find_map(|line| line.strip_prefix("# branch.oid "));
        let id = id.context("git status names no commit")?;
        Ok((id != "(initial)").then(|| Self {
            id: id.to_owned(),
            dirty: lines.any(|line| !line.starts_with('#')),
        }))
    }
}

/// As `git describe --always --dirty` writes it.
impl fmt::Display for Commit {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let suffix = if self.dirty { "-dirty" } else { "" };
        write!(formatter, "{:.7}{suffix}", self.id)
    }
}
