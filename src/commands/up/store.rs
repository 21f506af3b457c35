//! Asks the object store, through a machine that has no cluster, what is saved there and whether its owner is gone.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, bail};
use futures::future::join;
use kagero_client::addresses::ip;
use kagero_client::knock::{self, Answer};
use kagero_settings::Scope;
use serde::Deserialize;

use crate::home::Entry;
use crate::machine::Machine;
use crate::settings::{API_PORT, PEER_PORT, STORE, Settings};

const SAVED: &str = r#"program=$1; set -a; . ./environment
"$program" saved --config trial.yaml 2>errors || { sed 's/^error: //' errors; exit 1; }"#;
/// A machine that accepts one of these is on, also if its firewall hides the node, or the node is stopped for now.
const TELLING_PORTS: [u16; 5] = [PEER_PORT, API_PORT, 22, 80, 443];

/// The answer of `kagero saved`.
#[derive(Deserialize)]
struct Saved {
    backup: Option<Backup>,
}

/// The newest snapshot in a store. It has secrets, so it is never printed.
#[derive(Deserialize)]
pub struct Backup {
    pub time: String,
    /// `None` if a release has written it that saves none.
    settings: Option<BTreeMap<String, String>>,
    /// The secret settings that this secret cannot open.
    #[serde(default)]
    pub unreadable: Vec<String>,
    nodes: Vec<SavedNode>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedNode {
    name: String,
    address: String,
    #[serde(default)]
    public_addresses: Vec<IpAddr>,
}

/// A step's files must be staged. `program` is the path of the new one.
pub async fn read(machine: &mut Machine, program: &str) -> anyhow::Result<Option<Backup>> {
    let text = machine.shell.run(SAVED, &[program]).await?;
    let saved: Saved = serde_json::from_str(&text).context("reading `kagero saved`'s answer")?;
    Ok(saved.backup)
}

impl Backup {
    pub fn has_settings(&self) -> bool {
        self.settings.is_some()
    }

    /// Replaces the cluster-wide ones of the laptop's `settings`. The store's URL stays, because it may have been copied.
    pub fn restore(&self, settings: &mut Settings) {
        let Some(saved) = &self.settings else {
            return;
        };
        let is_saved = |key: &str| {
            key != STORE
                && !self.unreadable.iter().any(|it| it == key)
                && kagero_settings::find(key).is_some_and(|it| it.scope == Scope::Cluster)
        };
        settings.retain(|key, _| !is_saved(key));
        let saved = saved.iter().filter(|(key, _)| *key != STORE);
        settings.extend(saved.map(|(key, text)| (key.clone(), text.clone().into())));
    }

    /// Fails if anything answers at a saved node's address, for `machine` or for the laptop. An idle cluster writes nothing,
    /// so the backup's age tells nothing. At the addresses that `kagero remove --lost` has `given_up`, only a node counts.
    pub async fn check_owner_is_gone(
        &self,
        machine: &mut Machine,
        program: &str,
        successors: &[Entry],
        given_up: &[IpAddr],
    ) -> anyhow::Result<()> {
        let is_successors = |address: &IpAddr| {
            let mut own = successors.iter();
            own.any(|it| it.address == *address || ip(&it.server.api) == Some(*address))
        };
        let (mut names, mut doors) = (Vec::new(), Vec::new());
        for node in &self.nodes {
            let own = ip(&node.address).or_else(|| node.address.parse().ok());
            let is_given_up = own.is_some_and(|it| given_up.contains(&it));
            let ports = if is_given_up {
                &[PEER_PORT][..]
            } else {
                &TELLING_PORTS
            };
            for address in own.iter().chain(&node.public_addresses) {
                for &port in ports.iter().filter(|_| !is_successors(address)) {
                    names.push(&node.name);
                    doors.push(SocketAddr::new(*address, port).to_string());
                }
            }
        }
        let there = crate::knock::from_machine(&mut machine.shell, program, &doors);
        let (there, here) = join(there, knock::all(&doors)).await;
        let mut answers = there?.into_iter().zip(here);
        if let Some(index) = answers.position(|(a, b)| [a, b].contains(&Answer::Accepted)) {
            bail!(
                "the store's cluster may still run: its node {} at {} answers. To add machines to it, name its machines too. \
                 To replace it, switch them off. If that is another machine by now, add --take-over",
                names[index],
                doors[index]
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_store_decides_the_cluster_wide_settings_if_it_has_any() {
        let laptops =
            json!({"snapshots": "s3://copy", "max-pods": "7", "acme-email": "old@example.com"});
        let restored = |saved| {
            let backup = json!({"time": "", "settings": saved, "nodes": []});
            let backup: Backup = serde_json::from_value(backup).unwrap();
            let mut settings = serde_json::from_value(laptops.clone()).unwrap();
            backup.restore(&mut settings);
            json!(settings)
        };
        assert_eq!(restored(json!(null)), laptops);
        assert_eq!(
            restored(json!({"snapshots": "s3://first", "voters": "5"})),
            json!({"snapshots": "s3://copy", "max-pods": "7", "voters": "5"})
        );
    }
}
