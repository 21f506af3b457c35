//! `kagero remove`: moves a machine's volumes, drains it, erases its node, and makes the cluster and the laptop forget it.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::client::{Client, ClientError};
use kagero_client::knock::{self, Answer};
use kagero_client::outcome::Outcome;
use kagero_client::output::{print, print_stderr};
use kagero_client::wait::{self, Deadline, Timeout, UNLIMITED, not_yet};
use kagero_client::{roll, ssh, status};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::node_name;
use kagero_resource::grounds::Ground;
use kagero_trust::ClusterSecret;

use crate::choice::HomeChoice;
use crate::cluster::{self, Cluster, PATIENCE};
use crate::home::{Entry, host};
use crate::install::{self, INSTALLED_PROGRAM};
use crate::machine::Machine;
use crate::moving::{self, Inventory, Mover, Stage};
use crate::plan::{self, Action, Step};
use crate::settings;
use crate::volumes::{Claims, key, save_moved, save_now};

/// The end of the command's `--help`.
pub const REMOVE_EXAMPLES: &str = "Examples:
  kagero remove root@d            move its volumes and pods away, then erase its node, images and secret
  kagero remove --lost root@d     it is gone for good

Each volume is copied through this computer to the machine with the most room, and its pods are stopped meanwhile. The machine is
erased only when all copies are compared and in use, and the cluster can spare it. After a failure, repeat the command.

Exit codes: 0 removed, 1 refused or failed, 2 bad usage.";

/// The patch with which a released volume goes, and its folder too.
const ERASE_FOLDER: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}"#;

/// Arguments of `kagero remove`.
#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// The machine, as `kagero up` got it
    #[arg(value_name = "MACHINE")]
    machine: String,
    /// Do not log in: the machine is gone for good
    #[arg(long)]
    lost: bool,
    /// Give up the volumes on its disk. Those with backups get a last one, if its node runs; only the backups remain
    #[arg(long)]
    with_volumes: bool,
    #[command(flatten)]
    home: HomeChoice,
    #[command(flatten)]
    timeout: Timeout<UNLIMITED>,
}

impl RemoveArgs {
    /// Succeeds once the cluster no longer counts on the machine.
    pub async fn execute(self) -> anyhow::Result<()> {
        let home = self.home.home(std::slice::from_ref(&self.machine))?;
        let _lock = home.lock()?;
        let deadline = self.timeout.deadline();
        let mut record = home.record()?;
        let Some(index) = record
            .machines
            .iter()
            .position(|it| host(&it.destination) == host(&self.machine))
        else {
            let known: Vec<_> = record
                .machines
                .iter()
                .map(|it| it.destination.as_str())
                .collect();
            bail!(
                "the cluster `{}` has no machine {}; it has: [{}]",
                home.name,
                self.machine,
                known.join(", ")
            );
        };
        let secret_text = home.secret()?.with_context(|| {
            format!(
                "{} is missing: `kagero up` fetches it",
                home.secret_path().display()
            )
        })?;
        let secret = ClusterSecret::parse(&secret_text)?;
        let cluster = Cluster::new(&secret)?;
        let entry = record.machines.remove(index);
        let destination = &entry.destination;
        let asking = Box::pin(first_answering(&cluster, &record.machines));
        let Some(client) = deadline.bound("no other machine answers", asking).await?? else {
            if self.lost
                && let Err(error) = entry.server.open().await
            {
                print_stderr(format_args!("{error:#}"));
            }
            ensure!(
                self.lost && ask(&cluster, &entry).await?.is_none(),
                "no other machine answers, so the cluster would end with {destination}. If you want that, run `kagero uninstall` \
                 there, and then `kagero remove --lost {destination}`"
            );
            ensure!(
                self.with_volumes,
                "no machine answers with a cluster. Check this computer's network and the firewall: if the cluster runs, `kagero up` \
                 with new machines would make a second one from its backups. If {destination} is really gone, add --with-volumes"
            );
            Box::pin(replace_seed(&entry, &record.machines)).await?;
            record.lost.push(entry.address);
            home.save(&record)?;
            print(format_args!(
                "No machine answers, so only this computer has forgotten {destination}. It keeps the secret and the settings for `kagero up`.\n"
            ));
            return Ok(());
        };
        let mut machine = None;
        if !self.lost {
            let connecting = Box::pin(Machine::connect(destination));
            let connected = deadline
                .bound(format!("{destination} does not answer"), connecting)
                .await?;
            let connected = connected.map_err(|error| {
                anyhow::anyhow!("{error:#}. If it is gone for good, add --lost")
            })?;
            plan::secret(
                Some(&secret_text),
                std::slice::from_ref(&connected.facts),
                &home.name,
            )?;
            ensure!(
                connected.facts.settings.is_none() || connected.facts.address == entry.address,
                "{destination} has the address {}, not {}: run `kagero up` first",
                connected.facts.address,
                entry.address
            );
            machine = Some(connected);
        }
        let taking = self.take_out(&client, (&entry, &record.machines), machine, deadline);
        let outcome = Box::pin(taking).await.context(destination.clone())?;
        Box::pin(replace_seed(&entry, &record.machines)).await?;
        home.provide_kubeconfig(&secret, &record).await?;
        home.save(&record)?;
        print(format_args!("{destination} is removed.\n"));
        if self.lost {
            print(
                "Its disk has the cluster's secret. If others can read that disk, replace it: manual/docs/guides/secret.md\n",
            );
        }
        outcome.finish()
    }

    /// `machine` is `None` if it is lost.
    async fn take_out(
        &self,
        client: &Client,
        (entry, others): (&Entry, &[Entry]),
        mut machine: Option<Machine>,
        deadline: Deadline,
    ) -> anyhow::Result<Outcome> {
        let all = Inventory::read(client).await?;
        let Some(node) = cluster::node_at(&all.nodes, entry.address) else {
            self.erase(machine, &[]).await?;
            wait_until_forgotten(client, entry, deadline).await?;
            return Ok(Outcome::default());
        };
        let name = cluster::name(node);
        ensure!(
            !(self.lost && is_ready(node)),
            "its node {name} is ready. Leave out --lost, or wait until the cluster misses it"
        );
        let is_running = machine.as_ref().is_some_and(|it| it.facts.is_running());
        let (holdings, can_act) = (all.holdings(name), is_running && is_ready(node));
        let mut outcome = Outcome::default();
        if let Some(source) = machine.as_mut().filter(|_| can_act) {
            self.refuse_for(
                &holdings.fixed,
                "Only the volume of a bound claim of the provisioner rancher.io/local-path can move, unless it is changing \
                 its folder (`kubectl get pv` shows them). Delete them first",
            )?;
            let remedy = format!(
                "No claim uses these folders, so they cannot move. Copy what you need, and erase them with `kubectl patch pv \
                 {} -p '{ERASE_FOLDER}'`",
                holdings.unclaimed.join(" ")
            );
            self.refuse_for(&holdings.unclaimed, &remedy)?;
            let mut mover = Mover {
                client,
                node: name,
                source,
                others,
                deadline,
            };
            outcome = Box::pin(mover.run(&all, !self.with_volumes)).await?;
        } else {
            let remedy = "Those with backups can come back afterwards with `kagero backup restore`. They can move with all their \
                          data only while its node runs and is ready. Start it";
            self.refuse_for(&holdings.at_stake(), remedy)?;
        }
        // An earlier run may have ended before their backups.
        let arrived = holdings.moves.iter().filter(|it| it.2 == Stage::Arrived);
        let arrived: Vec<_> = arrived.map(|it| it.0).collect();
        let removal = Box::pin(async {
            outcome.extend(save_moved(client, &arrived, deadline).await?);
            if can_act && self.with_volumes {
                save_the_rest(client, name, deadline).await?;
            } else if can_act && !holdings.ending.is_empty() {
                stop_users(client, name, &holdings.ending, deadline).await?;
            }
            let moved = self.await_vacancy(client, name, deadline).await?;
            self.erase(machine, &moved).await?;
            moving::forget(client, name, deadline).await?;
            cluster::delete_node(client, name, deadline).await?;
            wait_until_forgotten(client, entry, deadline).await
        });
        if is_running {
            roll::remove_node(client, name, deadline, removal).await?;
        } else {
            removal.await?;
        }
        Ok(outcome)
    }

    /// Fails if there are such volumes, unless they are given up.
    fn refuse_for(&self, volumes: &[String], remedy: &str) -> anyhow::Result<()> {
        ensure!(
            volumes.is_empty() || self.with_volumes,
            "it has the only current copy of the volumes {}. {remedy}, or give them up with --with-volumes",
            volumes.join(", ")
        );
        Ok(())
    }

    /// Waits until no volume needs the node. Returns the folders there whose claims use their copies.
    async fn await_vacancy(
        &self,
        client: &Client,
        node: &str,
        deadline: Deadline,
    ) -> anyhow::Result<Vec<String>> {
        let ask = async || {
            let all = Inventory::read(client).await?;
            let holdings = all.holdings(node);
            // A claim may have got a volume there meanwhile.
            self.refuse_for(&holdings.at_stake(), "Repeat the command to move them")?;
            if !holdings.ending.is_empty() && !self.with_volumes && !self.lost {
                let names = holdings.ending.join(", ");
                return not_yet(format!(
                    "the volumes {names} are not yet deleted; --with-volumes gives them up"
                ));
            }
            let moves = holdings.moves.into_iter();
            Ok(moves.map(|(_, it, _)| it.from_folder).collect())
        };
        wait::until(deadline.or_after(PATIENCE), ask).await
    }

    async fn erase(&self, machine: Option<Machine>, moved: &[String]) -> anyhow::Result<()> {
        let Some(mut machine) = machine.filter(|it| !it.facts.program.is_empty()) else {
            return Ok(());
        };
        let mut folders = machine.volume_folders().await?;
        folders.retain(|path| !moved.iter().any(|it| Path::new(path).ends_with(it)));
        ensure!(
            folders.is_empty() || self.with_volumes,
            "its disk has folders of volumes: {}. Copy what you need, and add --with-volumes",
            folders.join(" ")
        );
        print_stderr(format_args!(
            "{}: erasing the node",
            machine.facts.destination
        ));
        machine
            .shell
            .change(r#""$1" uninstall --yes"#, &[INSTALLED_PROGRAM])
            .await?;
        Ok(())
    }
}

/// Ends the node's pods that use these claims. A drain leaves those that can run nowhere else.
async fn stop_users(
    client: &Client,
    node: &str,
    claims: &[String],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let users = async || {
        let all = Inventory::read(client).await?;
        let claims = all
            .claims
            .iter()
            .filter(|it| claims.contains(&key(it).join("/")));
        let pods = all.pods_of(&claims.collect::<Vec<_>>()).into_iter();
        let own = pods.filter(|it| node_name(it) == Some(node));
        anyhow::Ok(own.map(|it| it.metadata.clone()).collect::<Vec<_>>())
    };
    // A later pod ignores the drain, so its successors would be deleted without end.
    let first = users().await?;
    let stop = async || {
        let mut left = users().await?;
        left.retain(|pod| first.iter().any(|it| it.uid == pod.uid));
        let mut waiting = Ok(());
        for pod in left {
            let [namespace, name] = [pod.namespace, pod.name].map(Option::unwrap_or_default);
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
            if pod.deletion_timestamp.is_none()
                && let Err(error) = client.delete(&path).await
                && error.code() != Some(404)
            {
                return Err(error.into());
            }
            waiting = not_yet(format!("the pod {namespace}/{name} still uses its volume"));
        }
        waiting
    };
    wait::until(deadline.or_after(PATIENCE), stop).await
}

/// Makes the last backups of the volumes that are given up, once their pods have ended.
async fn save_the_rest(client: &Client, node: &str, deadline: Deadline) -> anyhow::Result<()> {
    let at_stake = async || anyhow::Ok(Inventory::read(client).await?.holdings(node).at_stake());
    let names = at_stake().await?;
    if names.is_empty() {
        return Ok(());
    }
    let names = Claims::read(client).await?.with_backups(names);
    stop_users(client, node, &names, deadline).await?;
    let (failures, mut outcome) = (
        save_now(client, &names, deadline).await?,
        Outcome::default(),
    );
    // A volume that follows its pods has left meanwhile.
    let left = at_stake().await?;
    for (what, cause) in failures.into_iter().filter(|(what, _)| left.contains(what)) {
        let remedy = "Nothing is erased. Fix that, or leave out --with-volumes. To do without that backup, run \
                      `systemctl stop kagero` there first";
        outcome.undone(format!("{what} has no last backup"), cause, remedy);
    }
    outcome.finish()
}

/// `None` if no machine can be reached, or has found a cluster.
async fn first_answering(cluster: &Cluster, entries: &[Entry]) -> anyhow::Result<Option<Client>> {
    let mut refusal = None;
    for entry in entries {
        let answer = match check_login(entry).await {
            Ok(()) => ask(cluster, entry).await,
            Err(error) => Err(error),
        };
        match answer {
            Ok(Some(client)) => return Ok(Some(client)),
            Ok(None) => {}
            Err(error) => refusal = Some(error),
        }
    }
    refusal.map_or(Ok(None), Err)
}

/// Opens the way through ssh, if the machine needs it. A machine that is on but refuses that is not absent.
async fn check_login(entry: &Entry) -> anyhow::Result<()> {
    let Err(error) = entry.server.open().await else {
        return Ok(());
    };
    let host = ssh::host_of(&entry.destination).await?;
    let is_on = host.is_direct && knock::all(&[host.address]).await == [Answer::Accepted];
    ensure!(
        !is_on,
        "{0} is on, so the cluster may run, but: {error:#}. If that is another machine by now: kagero remove --lost {0}",
        entry.destination
    );
    Ok(())
}

/// `None` if the machine cannot be reached, or has found no cluster.
async fn ask(cluster: &Cluster, entry: &Entry) -> anyhow::Result<Option<Client>> {
    const REMEDY: &str = "the cluster does not serve this computer. If it has lost its majority, use `kagero recover` first";
    let client = cluster.client(entry)?;
    let Err((error, ground)) = client.ask(status::PATH, None).await else {
        return Ok(Some(client));
    };
    let is_absent = match &error {
        ClientError::Connect { error, .. } => error.kind() != ErrorKind::InvalidData,
        ClientError::Timeout { .. } => true,
        _ => ground == Some(Ground::NoCluster),
    };
    if !is_absent {
        return Err(error)
            .context(entry.destination.clone())
            .context(REMEDY);
    }
    print_stderr(format_args!("{}: {error}", entry.destination));
    Ok(None)
}

async fn wait_until_forgotten(
    client: &Client,
    entry: &Entry,
    deadline: Deadline,
) -> anyhow::Result<()> {
    let address = entry.peer_address();
    let ask = async || {
        let members = cluster::status(client).await?.members;
        if members.iter().any(|it| it.address == address) {
            return not_yet("the cluster still counts it as a member");
        }
        Ok(())
    };
    wait::until(deadline.or_after(PATIENCE), ask).await
}

/// A machine that is off keeps its seeds until the next `kagero up`.
async fn replace_seed(removed: &Entry, rest: &[Entry]) -> anyhow::Result<()> {
    let mut machines = Vec::new();
    for entry in rest {
        match Machine::connect(&entry.destination).await {
            Ok(machine) => machines.push(machine),
            Err(error) => print_stderr(format_args!(
                "warning: this machine keeps its seeds: {error:#}"
            )),
        }
    }
    let seeds = plan::seeds(
        &machines
            .iter()
            .map(|it| it.facts.clone())
            .collect::<Vec<_>>(),
        Some(&removed.peer_address()),
    );
    for machine in &mut machines {
        let Some(mut settings) = machine
            .facts
            .settings
            .clone()
            .filter(|it| settings::seeds(it) != seeds)
        else {
            continue;
        };
        settings.insert("seeds".to_owned(), seeds.clone().into());
        let mut step = Step {
            action: Action::Rewrite,
            settings,
            environment: machine.facts.environment.clone(),
            restoring: machine.facts.restoring,
            changes: Vec::new(),
        };
        install::rewrite(machine, &mut step).await?;
    }
    Ok(())
}
