//! `--manifests`: what a tenant follows. Its members get a folder's files as they are, so messages name those files.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::{anyhow, bail, ensure};
use kagero_apply::manifests::checkout::Checkout;
use kagero_apply::manifests::record::{PATH, Record, is_applied_in_part};
use kagero_apply::manifests::tree::Tree;
use kagero_client::manifests::{Location, read_folder, without_secrets};
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Deadline, Unmet};
use kagero_resource::schema::document::yaml;
use kagero_trust::ClusterSecret;
use serde_json::json;

use crate::address;
use crate::record::{Tenant, found};

/// A file's path is a key of a Secret, in base64.
const PATH_BYTES_MAX: usize = 180;

/// The text of each file, by its path.
pub type Files = BTreeMap<String, String>;

/// Where members find the files. The name follows the content, so the tenant's status tells which files it is about.
pub fn folder(files: &Files) -> String {
    format!("/manifests/{}", crate::digest(&json!(files)))
}

/// The setting `manifests` for these files.
pub fn url_of(files: &Files) -> String {
    format!("file://{}/", folder(files))
}

/// The members' setting `manifests`, and a folder's files.
pub fn read(place: &Path) -> anyhow::Result<(String, Files)> {
    match Location::parse(place).map_err(anyhow::Error::msg)? {
        Location::Archive(url) if url.scheme() == "https" => Ok((url.into(), Files::new())),
        Location::Archive(_) => bail!("members cannot reach this machine's loopback; use https://"),
        Location::FollowedFolder(_) => {
            bail!("members cannot follow a folder of this machine; leave out file://")
        }
        Location::Folder(root) => {
            let (tree, mut files) = (read_folder(&root)?, Files::new());
            for path in tree.unread {
                print_stderr(format_args!(
                    "warning: --manifests: the hidden {path} is skipped"
                ));
            }
            for (path, bytes) in tree.files {
                ensure!(
                    path.len() <= PATH_BYTES_MAX,
                    "{path}: shorten this path to {PATH_BYTES_MAX} bytes"
                );
                let text = yaml::decode(&bytes).map_err(|error| anyhow!("{path}: {error}"))?;
                files.insert(path, text.into());
            }
            ensure!(
                !files.is_empty(),
                "{} has no .yaml, .yml or .json file",
                root.display()
            );
            Ok((url_of(&files), files))
        }
    }
}

/// Parses a folder's files as the tenant's leader will.
pub fn check(files: &Files, secret: &ClusterSecret) -> anyhow::Result<()> {
    let files = files.clone().into_iter();
    let tree = Tree {
        files: files.map(|(path, text)| (path, text.into())).collect(),
        ..Tree::default()
    };
    ensure!(
        Checkout::of(tree.clone().into()).inputs.is_empty(),
        "--manifests: Kustomize and Helm need a repository's URL, not a folder of this machine; or give a folder with their output"
    );
    if !tree.files.is_empty() {
        let contents = tree.parse(Some(secret));
        contents.map_err(|problem| anyhow!("--manifests: {problem}"))?;
    }
    Ok(())
}

/// Why a record does not tell the outcome yet.
#[derive(Debug, PartialEq)]
enum Pending {
    OtherSource(String),
    Rendering(Vec<String>),
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherSource(source) => write!(f, "it follows {source}"),
            Self::Rendering(folders) => write!(
                f,
                "Kustomize or Helm has yet to render {}. They run in Jobs, so join a machine to the tenant if it has none",
                folders.join(", ")
            ),
        }
    }
}

fn outcome(record: &Record, source: &str) -> Result<(), Pending> {
    if record.source != source {
        return Err(Pending::OtherSource(record.source.clone()));
    }
    let rendering = record.folders.iter().filter(|it| it.rendering);
    let folders: Vec<_> = rendering.map(|it| it.path.clone()).collect();
    if folders.is_empty() {
        Ok(())
    } else {
        Err(Pending::Rendering(folders))
    }
}

/// Waits until the tenant has tried all folders of its manifests. What it has refused is undone.
pub async fn await_outcome(
    tenant: &Tenant,
    server: &str,
    deadline: Deadline,
) -> anyhow::Result<Outcome> {
    let name = &tenant.name;
    let source = without_secrets(&crate::text(&tenant.plan.settings["manifests"]).parse()?);
    let client = address::client(&tenant.secret, server)?;
    let tried = wait::until(deadline, async || {
        let config_map = found(client.get(PATH).await)?;
        let config_map = config_map.ok_or(Unmet::NotYet("it has not begun".to_owned()))?;
        let record = Record::of(&config_map);
        outcome(&record, &source).map_err(|pending| Unmet::NotYet(pending.to_string()))?;
        Ok((record, is_applied_in_part(&config_map)))
    });
    let mut outcome = Outcome::default();
    let what = format!("{name} serves, but has not tried all of its --manifests");
    let remedy = "Repeat the command to wait again";
    let Some((record, is_in_part)) = outcome.check(what, tried.await, remedy) else {
        return Ok(outcome);
    };
    let lines = kagero_client::status::manifests::describe(&record);
    // A webhook or an operator among the add-ons waits for the first machine, which can join only after this command.
    let awaits_machine = !record.problem.is_empty()
        && is_in_part
        && tenant.record.nested == 0
        && address::joined_machines(tenant, server).await?.is_empty();
    if record.problem.is_empty() || awaits_machine {
        print_stderr(lines.trim_end());
    } else if is_in_part {
        outcome.undone(
            format!("{name} serves, but with only a part of its add-ons"),
            lines.trim_end(),
            "It keeps trying. Repeat the command to see how far it is",
        );
    } else {
        outcome.undone(
            format!("{name} serves, but without these add-ons"),
            lines.trim_end(),
            "Repair them, and repeat the command",
        );
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_is_being_rendered_has_no_outcome_yet() {
        for (rendering, expected) in [
            (true, Err(Pending::Rendering(vec!["web".to_owned()]))),
            (false, Ok(())),
        ] {
            let folders = json!([{"path": "plain"}, {"path": "web", "rendering": rendering}]);
            let status = json!({"source": "url", "folders": folders}).to_string();
            let record = Record::of(&json!({"data": {"status": status}}));
            assert_eq!(outcome(&record, "url"), expected);
            assert!(matches!(
                outcome(&record, "new"),
                Err(Pending::OtherSource(_))
            ));
        }
    }
}
