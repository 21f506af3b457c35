//! `kagero uninstall`: removes a node from this machine, with everything that the node has created.
//!
//! The cluster notices that the node is gone, and other nodes then run its pods. Volumes on this machine's disk are
//! lost. Backups (`--snapshots`) stay, because they belong to the cluster.

mod pods;
pub(super) mod settings;

use std::fs;
use std::io::{ErrorKind, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use clap::Args;
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::recover::ask_confirmation;
use kagero_interfaces::runtime::RuntimeOptions;
use kagero_interfaces::trees;
use kagero_interfaces::volumes::VolumeStore;
use settings::{configured_node, remove_if_node_owned};

use super::real_env::{DATA_DIR, RUN_DIR};
use super::{RuntimeChoice, leftovers, real_env};

pub(super) const EXAMPLES: &str = "Examples:
  kubectl drain NODE --ignore-daemonsets --delete-emptydir-data      first, if the cluster keeps running
  kagero uninstall                                                   asks, then removes everything
  kagero uninstall --yes                                             for scripts
  kagero uninstall --keep-data                                       only stops the service and the pods

It stops the service, and removes the node's containers, logs, images, volumes, network rules, configuration and secret,
and this program or its Debian package. From directories that the configuration names, it removes only what the node created.
Then `kubectl delete node NAME` makes the cluster forget the node.
After --keep-data, `systemctl enable --now kagero` brings the node and its pods back.

Exit codes: 0 nothing is left, 1 failed or declined, 2 bad usage.";

/// The files that the installers in `deploy/` create. The systemd unit must be the first one.
const INSTALLED_FILES: [&str; 6] = [
    "/etc/systemd/system/kagero.service",
    "/etc/kagero",
    "/usr/local/bin/kagero",
    "/etc/sysctl.d/99-zz-kagero.conf",
    "/etc/needrestart/conf.d/kagero.conf",
    "/run/kagero-install-trouble",
];
/// The folders of other programs that `deploy/install.sh` creates if they are missing, inner ones first.
const SHARED_FOLDERS: [&str; 3] = [
    "/etc/needrestart/conf.d",
    "/etc/needrestart",
    "/etc/sysctl.d",
];
/// This file exists if the Debian package is installed.
const PACKAGE_FILE_LIST: &str = "/var/lib/dpkg/info/kagero.list";
const SERVICE: &str = "kagero.service";

/// Arguments of `kagero uninstall`.
#[derive(Args, Debug)]
pub struct UninstallArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Only stop the service and the pods, with their grace periods, and close their ports. Claims' volumes, the cluster's
    /// state, images, settings and this binary stay
    #[arg(long)]
    keep_data: bool,
}

impl UninstallArgs {
    /// Removes the node.
    pub(super) async fn execute(self) -> anyhow::Result<()> {
        if !rustix::process::geteuid().is_root() {
            bail!("only root can remove a node: use sudo");
        }
        if !self.yes && !self.keep_data {
            if !std::io::stdin().is_terminal() {
                bail!("cannot ask for confirmation without a terminal: use --yes");
            }
            print_stderr(format_args!(
                "This removes the node from this machine, with its containers, volumes, images and secret."
            ));
            if !ask_confirmation("Remove")? {
                bail!("not confirmed; nothing was changed");
            }
        }
        // Read the configuration first, because the following steps delete it.
        let configured_node = configured_node()?;
        let nodes = local_nodes(configured_node.as_ref());
        if self.keep_data {
            return stop_nodes(&nodes).await;
        }
        stop_service()?;
        for options in nodes {
            let path_text = options.run_dir.display();
            let result = remove_pods_and_mounts(&options, Grace::None).await;
            let container_count =
                result.with_context(|| format!("removing the pods of the node in {path_text}"))?;
            print_stderr(format_args!(
                "removed the node in {path_text} and {container_count} containers"
            ));
        }
        let mut outcome = Outcome::default();
        for directory in configured_node.iter().flat_map(custom_directories) {
            if let Some(cause) = remove_if_node_owned(directory)? {
                let what = format!("left {} as it is", directory.display());
                outcome.undone(what, cause, "Delete what you do not need");
            }
        }
        let is_package_installed = Path::new(PACKAGE_FILE_LIST).exists();
        for path in [RUN_DIR, DATA_DIR].into_iter().chain(INSTALLED_FILES) {
            if remove_path(Path::new(path))? {
                print_stderr(format_args!("removed {path}"));
            }
        }
        for name in ["pods", "containers"] {
            // The logs ended with their containers. If a folder is not empty, another program uses it.
            let _ = fs::remove_dir(Path::new(super::run::LOG_DIR).join(name));
        }
        for folder in SHARED_FOLDERS {
            // This fails if another program has files there.
            let _ = fs::remove_dir(folder);
        }
        // Make systemd forget the removed unit. On a machine without systemd this call fails, which is fine.
        let _ = systemctl(&["daemon-reload"]);
        if is_package_installed {
            let purge_status = Command::new("dpkg").args(["--purge", "kagero"]).status();
            if !purge_status.is_ok_and(|status| status.success()) {
                outcome.undone(
                    "the Debian package with the binary is left",
                    "`dpkg --purge kagero` has failed",
                    "Try `apt purge kagero`",
                );
            }
        }
        outcome.finish()
    }
}

/// The grace period of containers that still run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Grace {
    None,
    Whole,
}

/// `--keep-data`.
async fn stop_nodes(nodes: &[RuntimeOptions]) -> anyhow::Result<()> {
    pods::stop_with_service(nodes)?;
    for options in nodes {
        let path_text = options.data_dir.display();
        let result = remove_pods_and_mounts(options, Grace::Whole).await;
        result.with_context(|| format!("stopping the pods of the node in {path_text}"))?;
        print_stderr(format_args!(
            "stopped the node and its pods; the data stays in {path_text}"
        ));
    }
    Ok(())
}

/// Stops the service, and keeps it from starting again.
fn stop_service() -> anyhow::Result<()> {
    let has_unit = Path::new(INSTALLED_FILES[0]).exists()
        || Path::new("/lib/systemd/system").join(SERVICE).exists();
    let runs_systemd = Path::new("/run/systemd/system").exists();
    if has_unit && runs_systemd && !systemctl(&["disable", "--now", SERVICE]) {
        bail!("cannot stop {SERVICE}: `systemctl status kagero` says why");
    }
    Ok(())
}

/// Runs `systemctl`, and returns whether it succeeded.
fn systemctl(arguments: &[&str]) -> bool {
    let status = Command::new("systemctl").args(arguments).status();
    status.is_ok_and(|status| status.success())
}

/// The node's directories that are outside the default locations [`RUN_DIR`] and [`DATA_DIR`].
fn custom_directories(node: &RuntimeOptions) -> impl Iterator<Item = &Path> {
    let paths = [&node.run_dir, &node.data_dir, &node.image_dir];
    let paths = paths.into_iter().map(PathBuf::as_path);
    paths.filter(|path| !path.starts_with(RUN_DIR) && !path.starts_with(DATA_DIR))
}

/// Returns the runtime options of each node on this machine. The options name the node's directories. The configured
/// node comes first, then the nodes in the default locations.
fn local_nodes(configured_node: Option<&RuntimeOptions>) -> Vec<RuntimeOptions> {
    let entries = [RUN_DIR, DATA_DIR]
        .iter()
        .filter_map(|root| fs::read_dir(root).ok());
    let folders = entries.flatten().flatten();
    let folders = folders.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let names = folders.filter_map(|entry| entry.file_name().into_string().ok());
    // Each folder is named after a node, except the default `--image-dir`.
    let mut names: Vec<_> = names.filter(|name| name != "images").collect();
    names.sort();
    names.dedup();
    let default_nodes = names.into_iter().map(|name| RuntimeOptions {
        data_dir: PathBuf::from(DATA_DIR).join(&name),
        ..RuntimeOptions::in_directory(&PathBuf::from(RUN_DIR).join(name))
    });
    let differs_from_configured = |node: &RuntimeOptions| {
        configured_node.is_none_or(|configured| {
            configured.run_dir != node.run_dir && configured.data_dir != node.data_dir
        })
    };
    let has_directories = |node: &&RuntimeOptions| node.run_dir.exists() || node.data_dir.exists();
    let existing_configured_node = configured_node.filter(has_directories).cloned();
    existing_configured_node
        .into_iter()
        .chain(default_nodes.filter(differs_from_configured))
        .collect()
}

/// Removes a node's pods and their kernel resources. Returns how many containers there were.
async fn remove_pods_and_mounts(options: &RuntimeOptions, grace: Grace) -> anyhow::Result<usize> {
    fs::create_dir_all(&options.run_dir)?;
    let _lock = options.lock_run_dir()?;
    // Unmount the volumes even if no container runtime works any more. Otherwise, removing the node's directories would
    // delete the data in the mounted volumes.
    let volumes = VolumeStore::new(&options.run_dir, &options.data_dir);
    let mut container_count = 0;
    for choice in [RuntimeChoice::Kagero, RuntimeChoice::Docker] {
        // If a runtime does not work on this machine, that runtime has no pods to remove.
        let Ok(runtime) = real_env::runtime(choice, options).await else {
            continue;
        };
        if grace == Grace::Whole {
            pods::stop_remaining(&*runtime).await?;
        }
        container_count += leftovers::remove_pods(&*runtime).await?;
        runtime.clean_up_after_node().await?;
    }
    volumes.unmount_all().await?;
    Ok(container_count)
}

/// Removes a file or a folder. Returns whether it existed. What a pod has left mounted in the folder keeps its files.
fn remove_path(path: &Path) -> anyhow::Result<bool> {
    let removed = if path.is_dir() && !path.is_symlink() {
        remove_folder(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("removing {}", path.display())),
    }
}

/// The folder may be a disk of its own, which must be emptied and not just unmounted.
fn remove_folder(folder: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            trees::remove(&entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir(folder)
}
