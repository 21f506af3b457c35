//! Moves the volumes of a machine that `kagero remove` takes out. Their folders pass through this computer's ssh, so it needs
//! no object store.
//!
//! | step | done by | if the command fails here |
//! |---|---|---|
//! | each volume gets a machine with room | `moving/plan.rs` | nothing has changed |
//! | the gate says that the cluster can spare the machine | this file | nothing has changed |
//! | the claims of a pod await a new folder there; the cluster ends their pods | `moving/order.rs` | they go back |
//! | the folders are copied and compared | `moving/disk.rs` | they go back |
//! | the copies get the awaited names, and the claims are bound | their node | the next run goes on |
//! | those with backups get one of their new folders | their node | the next run goes on |
//!
//! Once a claim has its order, no pod can use the old folder, so no copy is ever outdated. The order also lets the next run
//! finish one that was killed. The old folder stays until its machine is erased.

mod disk;
mod order;
mod plan;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow, bail, ensure};
use disk::Disk;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kagero_client::client::{Client, Patch};
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::roll::{self, Interruptions};
use kagero_client::wait::{self, Deadline, Unmet, not_yet};
use kagero_records::claim_backups::ClaimBackups;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::{USE_FOLDER, folder_name_of, folder_node, volume_name};
use kagero_transport::clock::{Clock, SystemClock};
pub use order::Stage;
use order::{MOVED, Move, is_settled};
pub use plan::Inventory;
use plan::{Target, mebibytes, takes_volumes};
use serde_json::{Value, json};

use crate::cluster::{self, PATIENCE};
use crate::home::Entry;
use crate::machine::Machine;
use crate::volumes::{SAVE_PATIENCE, key, save_moved};

/// A claim with the move that it has, or is to get.
struct Cargo<'a> {
    claim: &'a PersistentVolumeClaim,
    order: Move,
}

/// The moves away from one node.
pub struct Mover<'a> {
    pub client: &'a Client,
    pub node: &'a str,
    pub source: &'a mut Machine,
    pub others: &'a [Entry],
    pub deadline: Deadline,
}

impl Mover<'_> {
    /// Finishes the moves that have begun. If `takes_all`, moves the other volumes too. The result lists the backups
    /// that have failed.
    pub async fn run(&mut self, all: &Inventory, takes_all: bool) -> anyhow::Result<Outcome> {
        let (client, deadline, mut outcome) = (self.client, self.deadline, Outcome::default());
        let (holdings, mut cargos) = (all.holdings(self.node), Vec::new());
        for (claim, order, stage) in holdings.moves.iter().cloned() {
            match stage {
                Stage::Ordered => cargos.push(Cargo { claim, order }),
                Stage::Revoked => bail!(
                    "{} is about to get another folder. Repeat the command when that claim is bound",
                    key(claim).join("/")
                ),
                Stage::Arrived => {}
            }
        }
        let movable = if takes_all {
            &holdings.movable[..]
        } else {
            &[]
        };
        if cargos.is_empty() && movable.is_empty() {
            return Ok(outcome);
        }
        let planning = Box::pin(self.plan(all, movable, &holdings.moves));
        let (planned, mut machines) = planning.await?;
        let begun: Vec<_> = cargos.iter().map(|it| it.claim).collect();
        cargos.extend(planned);
        let claims: Vec<_> = cargos.iter().map(|it| it.claim).collect();
        let mut interruptions = Interruptions::listen()?;
        // The pods of a move that has begun are down, so it comes first, and waits for no gate.
        let is_new =
            |claims: &[&PersistentVolumeClaim]| !begun.iter().any(|it| claims.contains(it));
        let mut groups = all.groups(&claims);
        groups.sort_by_key(|claims| is_new(claims));
        for claims in groups {
            if is_new(&claims) {
                let gate = Box::pin(roll::await_sparing(client, self.node, deadline));
                interruptions.race(gate).await?;
            }
            let group = cargos.iter().filter(|it| claims.contains(&it.claim));
            let group: Vec<_> = group.collect();
            let to_node = &group[0].order.to_node;
            let target = machines.get_mut(to_node).with_context(|| {
                let back = group.iter().map(|it| it.way_back()).collect::<Vec<_>>();
                format!(
                    "{} is on its way to {to_node}, which does not answer. If that is gone for good: {}",
                    names(&group),
                    back.join("; ")
                )
            })?;
            let pods = all.pods_of(&claims);
            Box::pin(self.move_group(&group, &pods, target, &mut interruptions)).await?;
            let saving = Box::pin(save_moved(client, &claims, deadline));
            outcome.extend(interruptions.race(saving).await?);
        }
        Ok(outcome)
    }

    /// Changes nothing. Also returns the machines that answer, by their nodes' names.
    async fn plan<'a>(
        &mut self,
        all: &Inventory,
        movable: &[(&'a PersistentVolumeClaim, &PersistentVolume)],
        earlier: &[(&PersistentVolumeClaim, Move, Stage)],
    ) -> anyhow::Result<(Vec<Cargo<'a>>, BTreeMap<String, Machine>)> {
        let (mut machines, mut targets) = (BTreeMap::new(), Vec::new());
        for entry in self.others {
            let Some(node) = cluster::node_at(&all.nodes, entry.address) else {
                continue;
            };
            let mut machine = match Machine::connect(&entry.destination).await {
                Ok(machine) if machine.facts.address == entry.address => machine,
                refused => {
                    let other = || anyhow!("{} has another address", entry.destination);
                    let error = refused.err().unwrap_or_else(other);
                    print_stderr(format_args!("warning: no volume moves there: {error:#}"));
                    continue;
                }
            };
            if takes_volumes(node) {
                let room = Disk::of(&mut machine, cluster::name(node)).room().await?;
                targets.push(Target { node, room });
            }
            machines.insert(cluster::name(node).to_owned(), machine);
        }
        let now = u64::try_from(SystemClock::new().wall_time().as_second())?;
        let mut cargos = Vec::new();
        // A namespace's volumes stay together, because a workload without pods does not show which of them it shares.
        for namespace in movable
            .iter()
            .map(|it| key(it.0)[0])
            .collect::<BTreeSet<_>>()
        {
            let own = movable
                .iter()
                .filter(|it| key(it.0)[0] == namespace)
                .collect::<Vec<_>>();
            let mut bytes = 0;
            for (claim, volume) in &own {
                let size = self.size_if_current(claim, volume).await;
                bytes += size.with_context(|| format!("{} cannot move", key(claim).join("/")))?;
            }
            let first = earlier.iter().find(|it| key(it.0)[0] == namespace);
            let is_open = |it: &&mut Target<'_>| {
                first.is_none_or(|(_, order, _)| order.to_node == cluster::name(it.node))
            };
            let open = targets.iter_mut().filter(is_open).collect();
            let placed = all.place(&own.iter().map(|it| it.0).collect::<Vec<_>>(), bytes, open);
            let to_node = placed.with_context(|| {
                let names = own.iter().map(|it| key(it.0).join("/")).collect::<Vec<_>>();
                format!(
                    "it has the only current copy of the volumes {}, and no machine can take them (--with-volumes gives \
                     them up)",
                    names.join(", ")
                )
            })?;
            for (claim, volume) in own {
                let order = Move::new(claim, volume, to_node, now).context("it has no folder")?;
                cargos.push(Cargo { claim, order });
            }
        }
        Ok((cargos, machines))
    }

    /// A move would let an older copy pass for the newest.
    async fn size_if_current(
        &mut self,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
    ) -> anyhow::Result<u64> {
        let [namespace, name] = key(claim);
        let record = ClaimBackups::config_map(&ObjectKey::new(namespace, name));
        let path = format!(
            "/api/v1/namespaces/{}/configmaps/{}",
            record.namespace, record.name
        );
        let record = get(self.client, &path).await?;
        let record = record.and_then(|it| ClaimBackups::parse(it.to_string().as_bytes()));
        ensure!(
            record.is_none_or(|it| it.ahead_of_folder.is_none()),
            "its folder is older than its backups; `kagero status` says how to decide"
        );
        let folder = folder_name_of(volume).context("it has no folder")?;
        Disk::of(self.source, self.node).size(folder).await
    }

    async fn move_group(
        &mut self,
        group: &[&Cargo<'_>],
        pods: &[&Pod],
        target: &mut Machine,
        interruptions: &mut Interruptions,
    ) -> anyhow::Result<()> {
        let (to_node, shown) = (&group[0].order.to_node, names(group));
        let (client, deadline) = (self.client, self.deadline);
        let destination = target.facts.destination.clone();
        let (mut disk, mut missing) = (Disk::of(target, to_node), Vec::new());
        let looking = async {
            for cargo in group {
                if !disk.has(&cargo.order.to_folder).await? {
                    missing.push(*cargo);
                }
            }
            Ok(())
        };
        interruptions.race(looking).await?;
        let copying = Box::pin(self.stop_and_copy(&missing, pods, &mut disk));
        let failure = match interruptions.race(copying).await {
            Ok(()) => None,
            // Pods may have written to a published copy.
            Err(error) if missing.len() == group.len() => {
                print_stderr(format_args!("{shown} goes back to {}", self.node));
                // Not interrupted: a signal that has ended the copy's ssh arrives only now.
                let going_back = Box::pin(go_back(client, group, &destination));
                let end = going_back.await.map_or_else(
                    |left| format!("{left:#}"),
                    |()| format!("Its data and its pods stay on {}", self.node),
                );
                bail!("{shown} has not moved: {error:#}. {end}");
            }
            Err(error) => Some(error),
        };
        let arriving = Box::pin(async {
            failure.map_or(Ok(()), Err)?;
            for cargo in missing {
                disk.publish(&cargo.order).await?;
            }
            for cargo in group {
                cargo.await_arrival(client, deadline).await?;
            }
            Ok(())
        });
        interruptions.race(arriving).await.with_context(|| {
            format!("the pods of {shown} may wait until you repeat this command. No data is lost")
        })?;
        print_stderr(format_args!("{shown} has arrived on {to_node}"));
        Ok(())
    }

    async fn stop_and_copy(
        &mut self,
        cargos: &[&Cargo<'_>],
        pods: &[&Pod],
        target: &mut Disk<'_>,
    ) -> anyhow::Result<()> {
        let (client, deadline) = (self.client, self.deadline);
        for pod in pods.iter().filter(|_| !cargos.is_empty()) {
            await_budget(client, pod, deadline).await?;
        }
        for cargo in cargos {
            cargo.give_order(client, deadline).await?;
        }
        let mut source = Disk::of(self.source, self.node);
        for cargo in cargos {
            let Cargo { claim, order } = cargo;
            cargo.await_stop(client, deadline).await?;
            let size = mebibytes(source.size(&order.from_folder).await?);
            print_stderr(format_args!(
                "{}: its pods have stopped; copying {size} to {}",
                key(claim).join("/"),
                order.to_node
            ));
            let copying = source.copy(order, target);
            deadline
                .bound("the copy is not complete", copying)
                .await??;
        }
        Ok(())
    }
}

/// Gives the claims their old folders back, and removes the copies from `destination`.
async fn go_back(client: &Client, group: &[&Cargo<'_>], destination: &str) -> anyhow::Result<()> {
    let mut outcome = Outcome::default();
    for cargo in group {
        let what = format!("{} has no folder", key(cargo.claim).join("/"));
        let remedy = format!("Repeat the command, or: {}", cargo.way_back());
        outcome.check(what, cargo.revoke(client).await, remedy);
    }
    let discarding = async {
        // A failed copy ends its connection.
        let mut machine = Machine::connect(destination).await?;
        for Cargo { order, .. } in group {
            let mut disk = Disk::of(&mut machine, &order.to_node);
            disk.discard_copy(order).await?;
        }
        Ok(())
    };
    let what = format!("{destination} may keep a folder …~copy");
    let remedy = "The next move there replaces it";
    let discarded = Deadline::after(PATIENCE).bound("it does not answer", discarding);
    let discarded = discarded.await.unwrap_or_else(|late| Err(late.into()));
    outcome.check(what, discarded, remedy);
    outcome.finish()
}

/// Removes the records of the moves from `node`, whose folders are gone.
pub async fn forget(client: &Client, node: &str, deadline: Deadline) -> anyhow::Result<()> {
    let forget = async || {
        let all = Inventory::read(client).await?;
        for (claim, ..) in all.holdings(node).moves {
            annotate(client, claim, json!({MOVED: null})).await?;
        }
        Ok(())
    };
    wait::until(deadline.or_after(PATIENCE), forget).await
}

/// Waits until the pod's disruption budget lets it stop.
async fn await_budget(client: &Client, pod: &Pod, deadline: Deadline) -> anyhow::Result<()> {
    let [namespace, name] =
        [&pod.metadata.namespace, &pod.metadata.name].map(|it| it.as_deref().unwrap_or_default());
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
    let trial = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": {"dryRun": ["All"]},
    });
    let ask = async || match client.post(&path, &trial).await {
        Err(error) if error.code() != Some(404) => Err(error.into()),
        _ => Ok(()),
    };
    let answer = wait::until(deadline.or_after(PATIENCE), ask).await;
    answer.with_context(|| format!("the pod {namespace}/{name} must not stop"))
}

impl Cargo<'_> {
    async fn give_order(&self, client: &Client, deadline: Deadline) -> anyhow::Result<()> {
        let give = async || {
            let (claim, volume) = self.read(client).await?;
            if self.stage(&claim, volume.as_ref()) == Some(Stage::Ordered) {
                return Ok(());
            }
            let volume = volume.filter(|it| is_settled(&claim, it) && self.is_old(it));
            let volume = volume.ok_or_else(|| self.overruled())?;
            annotate(client, &claim, self.order.annotations(&claim, &volume)).await
        };
        wait::until(deadline.or_after(PATIENCE), give).await
    }

    /// The cluster deletes the old volume once its last pod has ended.
    async fn await_stop(&self, client: &Client, deadline: Deadline) -> anyhow::Result<()> {
        let ask = async || {
            let (claim, volume) = self.read(client).await?;
            match (self.stage(&claim, volume.as_ref()), volume) {
                (Some(Stage::Ordered), None) => Ok(()),
                (Some(Stage::Ordered), _) => not_yet(format!(
                    "the pods of {} have not stopped",
                    key(&claim).join("/")
                )),
                _ => Err(self.overruled()),
            }
        };
        wait::until(deadline.or_after(SAVE_PATIENCE), ask).await
    }

    async fn await_arrival(&self, client: &Client, deadline: Deadline) -> anyhow::Result<()> {
        let ask = async || {
            let (claim, volume) = self.read(client).await?;
            let [namespace, name] = key(&claim);
            match self.stage(&claim, volume.as_ref()) {
                Some(Stage::Arrived) => Ok(()),
                Some(Stage::Ordered) => not_yet(format!(
                    "{} has not attached the copy; see `kubectl describe -n {namespace} pvc {name}`",
                    self.order.to_node
                )),
                _ => Err(self.overruled()),
            }
        };
        wait::until(deadline.or_after(PATIENCE), ask).await
    }

    async fn revoke(&self, client: &Client) -> anyhow::Result<()> {
        let revoke = async || {
            let (claim, volume) = self.read(client).await?;
            match self.stage(&claim, volume.as_ref()) {
                Some(Stage::Ordered) => {
                    annotate(client, &claim, json!({USE_FOLDER: self.order.from_folder})).await?;
                }
                None if volume.is_some_and(|it| is_settled(&claim, &it)) => {
                    return annotate(client, &claim, json!({MOVED: null})).await;
                }
                _ => {}
            }
            not_yet("the claim is not bound again")
        };
        wait::until(Deadline::after(PATIENCE), revoke).await
    }

    /// The claim, and its volume as it is at a moment no earlier.
    async fn read(
        &self,
        client: &Client,
    ) -> anyhow::Result<(PersistentVolumeClaim, Option<PersistentVolume>)> {
        let claim = serde_json::from_value(client.get(&path_of(self.claim)).await?)?;
        let name = volume_name(self.claim).unwrap_or_default();
        let volume = get(client, &format!("/api/v1/persistentvolumes/{name}")).await?;
        Ok((claim, volume.map(serde_json::from_value).transpose()?))
    }

    fn stage(
        &self,
        claim: &PersistentVolumeClaim,
        volume: Option<&PersistentVolume>,
    ) -> Option<Stage> {
        let found = Move::of(claim, volume).filter(|(order, _)| *order == self.order);
        found.map(|(_, stage)| stage)
    }

    fn is_old(&self, volume: &PersistentVolume) -> bool {
        folder_node(volume) == Some(&self.order.from_node)
            && folder_name_of(volume) == Some(&self.order.from_folder)
    }

    fn overruled(&self) -> Unmet {
        let name = key(self.claim).join("/");
        Unmet::Failed(anyhow!("somebody else has given {name} another folder"))
    }

    fn way_back(&self) -> String {
        let ([namespace, name], folder) = (key(self.claim), &self.order.from_folder);
        format!("kubectl annotate -n {namespace} pvc {name} {USE_FOLDER}={folder}")
    }
}

fn names(group: &[&Cargo<'_>]) -> String {
    group
        .iter()
        .map(|it| key(it.claim).join("/"))
        .collect::<Vec<_>>()
        .join(" with ")
}

fn path_of(claim: &PersistentVolumeClaim) -> String {
    let [namespace, name] = key(claim);
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")
}

async fn get(client: &Client, path: &str) -> anyhow::Result<Option<Value>> {
    match client.get(path).await {
        Err(error) if error.code() == Some(404) => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

/// Changes only this version of the claim.
async fn annotate(
    client: &Client,
    claim: &PersistentVolumeClaim,
    annotations: Value,
) -> Result<(), Unmet> {
    let version = &claim.metadata.resource_version;
    let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
    match client.patch(&path_of(claim), Patch::Merge, &patch).await {
        Err(error) if error.code() == Some(409) => Err(Unmet::passing(error)),
        answer => Ok(answer.map(drop)?),
    }
}
