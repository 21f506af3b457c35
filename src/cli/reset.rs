//! `kagero reset`: sets a node's copies of the cluster's state aside, so that it starts empty.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use kagero_client::output::print_stderr;

use super::run::local_snapshots::{self, FOLDER};
use super::uninstall::settings::configured_node;
use super::{machine, real_env};

pub(super) const EXAMPLES: &str = "Examples:
  systemctl stop kagero && kagero reset      on every node; then start them, and they form an empty cluster
  kagero reset --data-dir /srv/kagero        for a node that does not run with /etc/kagero/config.yaml

Nothing is deleted: the folder `state` in the data directory gets another name, and volumes stay where they are.
A cluster that still runs on other nodes takes this node in again, and one in --snapshots is restored.

Exit codes: 0 done, 1 failed, 2 bad usage.";

/// Arguments of `kagero reset`.
#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The node's --data-dir [default: that of /etc/kagero/config.yaml, otherwise /var/lib/kagero/HOST]
    #[arg(long, env = "KAGERO_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

impl ResetArgs {
    /// Renames the folder, and says how to undo that.
    pub(super) fn execute(self) -> ExitCode {
        super::run_in_actix(async { self.reset() })
    }

    fn reset(self) -> anyhow::Result<()> {
        let data_dir = match self.data_dir {
            Some(data_dir) => data_dir,
            None => match configured_node()? {
                Some(node) => node.data_dir,
                None => PathBuf::from(real_env::DATA_DIR)
                    .join(machine::node_name(&machine::host_name())?),
            },
        };
        let directory = File::open(&data_dir);
        let directory = directory
            .with_context(|| format!("{}: name the node's --data-dir", data_dir.display()))?;
        let folder = data_dir.join(FOLDER);
        let path = folder.display();
        if !folder.try_exists().with_context(|| path.to_string())? {
            print_stderr(format_args!(
                "there is no {path}: this node has no copy of a cluster"
            ));
            return Ok(());
        }
        let Some(_lock) = local_snapshots::lock(&folder)? else {
            bail!("the node is running: stop it first (systemctl stop kagero)");
        };
        let mut names = (1..=u32::MAX).map(|number| data_dir.join(format!("{FOLDER}.{number}")));
        let aside = names.find(|name| !name.exists()).context("no free name")?;
        let renamed = fs::rename(&folder, &aside).and_then(|()| directory.sync_all());
        renamed.with_context(|| format!("renaming {path}"))?;
        print_stderr(format_args!(
            "moved {path} to {}; to undo this, reset the node again, and give that folder its name back.\nThe node starts \
             empty, unless another node or --snapshots still has the cluster.",
            aside.display()
        ));
        Ok(())
    }
}
