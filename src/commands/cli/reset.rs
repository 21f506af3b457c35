//! `kagero reset`: makes a node forget its cluster, and sets its copies of the state aside, so that it starts empty.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::output::print_stderr;

use super::identity::FIXED_FOLDERS;
use super::identity::record::{FILE, Record};
use super::real_env::{DATA_DIR, RUN_DIR};
use super::run::local_snapshots::{self, FOLDER};
use super::uninstall::settings::{configured_node, default_node};

pub(super) const EXAMPLES: &str = "Examples:
  systemctl stop kagero && kagero reset      on every node; then start them, and they form an empty cluster
  kagero reset --data-dir /srv/kagero        for a node that does not run with /etc/kagero/config.yaml

The folder `state` in the data directory gets another name, and only the journal in the run directory is deleted.
The node keeps its name, and volumes stay where they are.
A cluster that still runs on other nodes takes this node in again, and one in --snapshots is restored.

Exit codes: 0 done, 1 failed, 2 bad usage.";

/// The journal's folder in the run directory.
pub(super) const JOURNAL_FOLDER: &str = "journal";

/// Arguments of `kagero reset`.
#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The node's --data-dir [default: that of /etc/kagero/config.yaml, otherwise /var/lib/kagero/NAME]
    #[arg(long, env = "KAGERO_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The node's --run-dir [default: the one that the node has recorded]
    #[arg(long, env = "KAGERO_RUN_DIR", value_name = "DIR")]
    run_dir: Option<PathBuf>,
}

impl ResetArgs {
    /// Resets the node, and says how to undo that.
    pub(super) fn execute(self) -> ExitCode {
        super::run_in_actix(async { self.reset() })
    }

    fn reset(self) -> anyhow::Result<()> {
        let is_whole_machine = self.data_dir.is_none();
        let (data_dir, configured_run_dir) = if let Some(data_dir) = self.data_dir {
            (std::path::absolute(data_dir).context("--data-dir")?, None)
        } else {
            let node = configured_node()?.map_or_else(default_node, Ok)?;
            (node.data_dir, Some(node.run_dir))
        };
        let records = find_records(&data_dir, is_whole_machine);
        let recorded = records.iter().filter_map(|(_, record)| record.as_ref());
        // A copy of a data directory names the run directory of the original.
        let recorded =
            recorded.filter(|it| is_whole_machine || is_same_folder(&it.data_dir, &data_dir));
        let mut run_dirs: Vec<PathBuf> = recorded.map(|record| record.run_dir.clone()).collect();
        run_dirs.extend(self.run_dir.or(configured_run_dir));
        if let Ok(name) = data_dir.strip_prefix(DATA_DIR) {
            run_dirs.push(Path::new(RUN_DIR).join(name));
        }
        ensure!(
            data_dir.is_dir() || !records.is_empty() || run_dirs.iter().any(|it| it.is_dir()),
            "there is no folder {}: name the node's --data-dir",
            data_dir.display()
        );

        let state = data_dir.join(FOLDER);
        let state_lock = lock_if_present(&state)?;
        for run_dir in run_dirs {
            let _lock = lock_if_present(&run_dir)?;
            let journal = run_dir.join(JOURNAL_FOLDER);
            if journal.exists() {
                let removed = fs::remove_dir_all(&journal);
                removed.with_context(|| format!("removing {}", journal.display()))?;
            }
        }
        if state_lock.is_some() {
            set_aside(&state)?;
        } else {
            print_stderr(format_args!(
                "there is no {}: this node has no copy of a cluster",
                state.display()
            ));
        }
        // Last, so that a reset that fails allows no empty cluster.
        for (folder, record) in records {
            let forgotten = forget_cluster(&folder, record, &data_dir);
            forgotten.with_context(|| folder.join(FILE).display().to_string())?;
        }
        print_stderr(format_args!(
            "The node starts empty, unless another node or --snapshots still has the cluster."
        ));
        Ok(())
    }
}

/// The folders that have a record of the node, each with the record unless it is damaged.
fn find_records(data_dir: &Path, is_whole_machine: bool) -> Vec<(PathBuf, Option<Record>)> {
    let folders = std::iter::once(data_dir).chain(FIXED_FOLDERS.map(Path::new));
    let records = folders.filter_map(|folder| {
        let record = Record::read(folder).transpose()?.ok();
        let names_node = record
            .as_ref()
            .is_some_and(|it| is_same_folder(&it.data_dir, data_dir));
        (is_whole_machine || names_node || folder == data_dir).then(|| (folder.to_owned(), record))
    });
    records.collect()
}

fn is_same_folder(one: &Path, other: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    real(one) == real(other)
}

/// Keeps the node from starting until the result is dropped. Fails if it is running.
fn lock_if_present(folder: &Path) -> anyhow::Result<Option<File>> {
    if !folder
        .try_exists()
        .with_context(|| folder.display().to_string())?
    {
        return Ok(None);
    }
    let lock = local_snapshots::lock(folder)?;
    ensure!(
        lock.is_some(),
        "the node is running: stop it first (systemctl stop kagero)"
    );
    Ok(lock)
}

fn set_aside(state: &Path) -> anyhow::Result<()> {
    let path = state.display();
    let mut names = (1..=u32::MAX).map(|number| state.with_extension(number.to_string()));
    let aside = names.find(|name| !name.exists()).context("no free name")?;
    kagero_durable::rename(state, &aside).with_context(|| format!("renaming {path}"))?;
    print_stderr(format_args!(
        "moved {path} to {}; to undo this, reset the node again, and give that folder its name back.",
        aside.display()
    ));
    Ok(())
}

/// The record also forgets an earlier data directory, which may still hold the cluster.
fn forget_cluster(folder: &Path, record: Option<Record>, data_dir: &Path) -> std::io::Result<()> {
    let Some(mut record) = record else {
        fs::remove_file(folder.join(FILE))?;
        return kagero_durable::sync_folder(folder);
    };
    (record.cluster, record.data_dir) = (None, data_dir.to_owned());
    record.write(folder)
}
