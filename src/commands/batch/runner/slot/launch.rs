//! [`Launcher`]: where a slot finds programs, and which variables they get.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use tokio::process::Command;

use crate::bundle::{BIN, LIB};
use crate::protocol::Setup;

/// The variables that a case inherits with `--local`, because installed programs need them. It gets no others, so that
/// a line which depends on one fails at home as it would on a cluster.
const INHERITED: [&str; 5] = ["HOME", "LANG", "LD_LIBRARY_PATH", "TMPDIR", "USER"];

pub struct Launcher {
    pub setup: Setup,
    /// The absolute folder with the unpacked bundle.
    pub work: PathBuf,
    folders: Vec<PathBuf>,
    environment: Vec<(OsString, OsString)>,
}

impl Launcher {
    pub fn new(setup: Setup, work: PathBuf) -> anyhow::Result<Self> {
        let has_programs = fs::read_dir(work.join(BIN))?.next().is_some();
        let mut folders = Vec::from_iter(has_programs.then(|| work.join(BIN)));
        let mut environment = Vec::<(OsString, OsString)>::new();
        if setup.is_local {
            let inherit = |name: &&str| Some((name.into(), std::env::var_os(name)?));
            environment.extend(INHERITED.iter().filter_map(inherit));
        }
        if setup.has_image || setup.is_local {
            let installed = std::env::var_os("PATH").unwrap_or_default();
            folders.extend(std::env::split_paths(&installed));
        } else {
            environment.push(("LD_LIBRARY_PATH".into(), work.join(LIB).into()));
        }
        let path = std::env::join_paths(&folders);
        let path = path.context("choose an --out whose path has no colon")?;
        environment.push(("PATH".into(), path));
        let given = setup.environment.iter();
        environment.extend(given.map(|(name, value)| (name.into(), value.into())));
        Ok(Self {
            setup,
            work,
            folders,
            environment,
        })
    }

    /// A command of a case.
    pub fn command(&self, name: &str) -> Command {
        // With a full path, the standard library spawns without copying this process.
        let mut candidates = self.folders.iter().map(|folder| folder.join(name));
        let found = candidates.find(|path| !name.contains('/') && path.is_file());
        let mut command = Command::new(found.unwrap_or_else(|| name.into()));
        if self.setup.is_local {
            command.env_clear();
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }
}
