//! `up --in-claims`: a project's data leaves the user's folders on the home for claims, which can have backups.
//!
//! The folders are only read. The project's state names them until all claims are filled, so a plain `up` after an
//! interruption goes on with the folders.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use kagero_client::output::print_stderr;
use serde_json::Value;

use crate::file::File;
use crate::home;
use crate::json::{has_node_path, is_workload, items, name, pod_spec, shown, text};
use crate::namespace::Namespace;
use crate::plan::Plan;
use crate::translate::{self, Home, Transfer};

/// Fails unless this command sees the project's folders, and no service can change them.
pub async fn check_leaving(
    namespace: &Namespace,
    file: &File,
    contents: &[Value],
    (home, is_here): (&Home, bool),
) -> anyhow::Result<()> {
    let pods = namespace.pods().await?;
    let workloads = contents.iter().filter(|it| is_workload(it));
    let mut users = workloads.chain(&pods);
    if let Some(user) = users.find(|it| mounts_any(it, &home.folders)) {
        bail!(
            "--in-claims: {} may still write to your folders. Run `kagero compose down` first, which keeps all data",
            name(user)
        );
    }
    if let Some(claim) = contents
        .iter()
        .find(|it| translate::bound_path(it).is_some())
    {
        bail!(
            "--in-claims: the {} exists, and would not get your folder's files. If an interrupted run has left it, delete it: \
             kubectl delete -n {} pvc {}",
            shown(claim),
            namespace.name,
            name(claim)
        );
    }
    ensure!(
        is_here
            && home::own_folders(file) == home.folders
            && home::has_folder(namespace, home, &file.folder).await?,
        "--in-claims: the data is on {}, so run this there, as the project's user or with `sudo -E`, in {}",
        home.node.as_deref().unwrap_or("the home"),
        home.folders
            .get(".")
            .map_or(Path::new("its folder"), |it| it)
            .display()
    );
    Ok(())
}

fn mounts_any(object: &Value, folders: &BTreeMap<String, PathBuf>) -> bool {
    items(&pod_spec(object)["volumes"]).any(|volume| {
        let path = Path::new(text(&volume["hostPath"]["path"]));
        folders.values().any(|folder| path.starts_with(folder))
    })
}

/// Records that the claims have the data. That comes after the transfers, and before a service starts.
pub async fn finish_leaving(namespace: &Namespace, plan: &Plan) -> anyhow::Result<()> {
    let mut state = plan.given.state.clone();
    state.home.folders.clear();
    state.has_paths = plan.project.is_tied && plan.project.objects.iter().any(has_node_path);
    state.write(namespace, &namespace.contents().await?).await?;
    print_stderr(closing_words(&plan.project.transfers));
    Ok(())
}

/// Names the copied data, because a service that is left out, or whose profile is off, has the only copy of its own.
fn closing_words(transfers: &[Transfer]) -> String {
    let data = transfers.iter().filter(|it| it.is_written);
    let paths: Vec<_> = data.map(|it| it.path.display().to_string()).collect();
    if paths.is_empty() {
        return "the bind mounts are in claims. These services had no data to copy".to_owned();
    }
    format!(
        "the bind mounts are in claims. Once the services work, move away only what was copied: {}",
        paths.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_copied_data_is_said_to_be_spare() {
        let transfers = [("/srv/data", true), ("/srv/media", false)];
        let transfers = transfers.map(|(path, is_written)| Transfer {
            path: path.into(),
            claim: String::new(),
            is_written,
        });
        assert!(closing_words(&transfers).ends_with("copied: /srv/data"));
        assert!(!closing_words(&transfers[1..]).contains("move away"));
    }
}
