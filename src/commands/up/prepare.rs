//! All that `kagero up` does before it changes a machine: it logs in, asks the nodes and the store, plans, and tries the plan.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use futures::future::join_all;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_client::text_file;
use kagero_transport::entropy::Entropy;
use kagero_trust::ClusterSecret;

use crate::cluster::{self, Cluster};
use crate::home::{Entry, Home, Record};
use crate::machine::{Facts, Machine, Process};
use crate::plan::{self, Action, Origin, Phase, Step};
use crate::programs::Programs;
use crate::settings::{self, STORE};
use crate::wishes::Wishes;
use crate::{all, checks, install, logins, network, store};

/// The flags that say what the cluster is made of.
#[derive(Args, Debug)]
pub struct Sources {
    /// Machines to add, as ssh takes them, or the new address of one. Those of earlier runs stay
    #[arg(value_name = "MACHINE")]
    pub machines: Vec<String>,
    /// Your copy of the cluster's secret, if this computer lacks it, and the machines are empty or read it from a vault
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,
    /// Restore from the store although something answers at the address of one of its nodes
    #[arg(long)]
    take_over: bool,
    /// Folder with the release's archives and SHA256SUMS [default: this binary where it fits, otherwise its folder]
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
}

/// A plan that has been tried on each machine.
pub struct Prepared {
    pub secret: String,
    pub phase: Phase,
    pub targets: Vec<Target>,
}

/// A machine, with what the laptop knows of it and will do to it.
pub struct Target {
    pub machine: Machine,
    pub entry: Entry,
    pub step: Step,
}

/// What is known once all machines have answered.
struct Findings<'a> {
    sources: &'a Sources,
    wishes: &'a Wishes,
    record: Record,
    secret: String,
    facts: Vec<Facts>,
    entries: Vec<Entry>,
    programs: Programs,
}

impl Sources {
    pub async fn prepare(&self, home: &Home, wishes: &Wishes) -> anyhow::Result<Prepared> {
        let (record, own_secret) = (home.record()?, self.own_secret(home)?);
        let (mut machines, silent) = logins::connect(&self.machines, &record, wishes).await?;
        let mut facts: Vec<_> = machines.iter().map(|it| it.facts.clone()).collect();
        let secret = choose_secret(own_secret.as_deref(), home, &facts)?;
        let cluster =
            Cluster::new(&ClusterSecret::parse(&secret).context("the cluster's secret")?)?;
        let entries = logins::entries(&cluster, &facts).await?;
        let serving = Box::pin(ask_nodes(&cluster, &mut facts, &entries)).await?;
        let nodes = match &serving {
            Some(client) => Some(cluster::list(client, "nodes").await?),
            None => None,
        };
        silent.check(nodes.as_deref())?;
        let findings = Findings {
            sources: self,
            wishes,
            programs: Programs::find(&facts, self.programs.as_deref())?,
            record,
            secret,
            facts,
            entries,
        };
        let origin = Box::pin(findings.origin(&mut machines[0], serving)).await?;
        let targets = Box::pin(findings.try_plan(machines, &origin)).await?;
        Ok(Prepared {
            secret: findings.secret,
            phase: origin.phase,
            targets,
        })
    }

    fn own_secret(&self, home: &Home) -> anyhow::Result<Option<String>> {
        let Some(path) = &self.secret else {
            return home.secret();
        };
        let flag = || format!("--secret {}", path.display());
        let given = text_file::read(path).with_context(flag)?;
        ClusterSecret::parse(&given).with_context(flag)?;
        ensure!(
            home.secret()?
                .is_none_or(|own| plan::is_same_secret(&own, &given)),
            "{}: the cluster `{}` has another secret. Choose a new --name for this one",
            flag(),
            home.name
        );
        Ok(Some(given))
    }
}

/// The secret of this run, which the laptop will save. [`ask_nodes`] tries it on the nodes that read a vault.
fn choose_secret(own: Option<&str>, home: &Home, machines: &[Facts]) -> anyhow::Result<String> {
    let Some(secret) = plan::secret(own, machines, &home.name)? else {
        return Ok(ClusterSecret::generate(Entropy::from_system().bytes()) + "\n");
    };
    if home.secret()?.is_none() {
        plan::check_secret_can_be_tried(machines)?;
    }
    Ok(secret.to_owned())
}

/// Returns the client of a node that serves the cluster. A node that has found none counts as absent.
async fn ask_nodes(
    cluster: &Cluster,
    machines: &mut [Facts],
    entries: &[Entry],
) -> anyhow::Result<Option<Client>> {
    let mut serving = None;
    for (facts, entry) in machines.iter_mut().zip(entries) {
        // Only its node can tell whether this is the vault's secret.
        if let Some(vault) = facts.vault().filter(|_| facts.is_running()) {
            ensure!(
                cluster.has_node_at(&entry.server).await?,
                "{}: its node does not answer with this secret. If {vault} has another, give a copy of that with --secret, or put it \
                 in the place of this computer's copy in ~/.config/kagero. \
                 Otherwise `journalctl -u kagero` there says why",
                facts.destination
            );
        }
        if cluster.is_alone(entry).await? {
            facts.process = Process::Absent;
        }
        let client = cluster.client(entry)?;
        if serving.is_none() && cluster::status(&client).await.is_ok() {
            serving = Some(client);
        }
    }
    cluster.check_unity(entries, machines.iter()).await?;
    // Members that run wait for a needed voter at its old address. After a restart, they find it by its name.
    if serving.is_none() && machines.iter().any(|it| it.former_address.is_some()) {
        for facts in machines {
            facts.process = Process::Absent;
        }
    }
    Ok(serving)
}

impl Findings<'_> {
    fn steps(&self, origin: &Origin) -> anyhow::Result<Vec<Step>> {
        plan::steps(&self.facts, origin, self.wishes, &self.programs.sums())
    }

    async fn stage(&self, machine: &mut Machine, step: &Step) -> anyhow::Result<&'static str> {
        let program = self.programs.of(&machine.facts);
        install::stage(machine, step, &self.secret, program).await
    }

    /// The machines decide what becomes of the cluster. If none of them has had one, the store does.
    async fn origin(&self, first: &mut Machine, serving: Option<Client>) -> anyhow::Result<Origin> {
        let mut origin = Origin::of(&self.facts, &self.record, serving.is_some());
        if let Some(client) = &serving
            && let Some(recorded) = cluster::recorded_settings(client).await?
        {
            origin.established = vec![recorded];
        }
        if origin.phase != Phase::New {
            return Ok(origin);
        }
        let step = &self.steps(&origin)?[0];
        if let Some(url) = settings::text(&step.settings, STORE) {
            let asked = Box::pin(self.ask_store(first, step, url, &mut origin)).await;
            asked.context(first.facts.destination.clone())?;
        }
        if origin.phase == Phase::New && self.facts.iter().all(|it| it.settings.is_none()) {
            network::add_ranges(&mut origin.settings, &self.facts, self.wishes);
        }
        if origin.phase == Phase::New && step.settings.contains_key(settings::RESTORE_FROM) {
            origin.phase = Phase::Copying;
        }
        Ok(origin)
    }

    async fn ask_store(
        &self,
        machine: &mut Machine,
        step: &Step,
        url: &str,
        origin: &mut Origin,
    ) -> anyhow::Result<()> {
        let is_awaited = self.sources.secret.is_some()
            || self.record.settings.contains_key(STORE)
            || self.facts.iter().any(|it| it.restoring.is_some());
        let program = self.stage(machine, step).await?;
        let backup = store::read(machine, program).await.map_err(|error| {
            let remedy = if is_awaited {
                "Check the URL, the keys of --environment, and the secret"
            } else {
                "Check the URL, and the keys of --environment. To bring back the cluster that has used it, add --secret FILE"
            };
            anyhow::anyhow!("store: {error:#}. {remedy}")
        })?;
        let Some(backup) = backup else {
            ensure!(
                !is_awaited,
                "{url} has no backup, so the cluster cannot come back. Correct --backups. For an empty cluster, run this \
                 with --backups '', and add the store afterwards"
            );
            return Ok(());
        };
        if !self.sources.take_over {
            let (successors, given_up) = (&self.entries, &self.record.lost);
            Box::pin(backup.check_owner_is_gone(machine, program, successors, given_up)).await?;
        }
        print(format_args!(
            "{url}: restore the cluster from its backup of {}\n",
            backup.time
        ));
        if !backup.has_settings() && origin.settings.is_empty() {
            print_stderr(
                "warning: that backup has no settings, because an earlier release made it. Add those that the cluster had, such as \
                 --email, --notify and --set",
            );
        }
        backup.restore(&mut origin.settings);
        for key in &backup.unreadable {
            ensure!(
                origin.settings.contains_key(key) || self.wishes.settings.contains_key(key),
                "an earlier secret has sealed the saved setting `{key}`. Add --set {key}=VALUE, or --set {key}= to go without"
            );
        }
        if backup.has_settings() {
            origin.established = vec![origin.settings.clone()];
        }
        origin.phase = Phase::Returning;
        Ok(())
    }

    /// Prints the plan, and tries it on all machines at once.
    async fn try_plan(
        &self,
        machines: Vec<Machine>,
        origin: &Origin,
    ) -> anyhow::Result<Vec<Target>> {
        let mut targets = Vec::new();
        let parts = machines.into_iter().zip(self.entries.clone());
        for ((machine, entry), step) in parts.zip(self.steps(origin)?) {
            let changes = if step.changes.is_empty() {
                "nothing to change".to_owned()
            } else {
                step.changes.join(", ")
            };
            print(format_args!("{}: {changes}\n", entry.destination));
            targets.push(Target {
                machine,
                entry,
                step,
            });
        }
        let check = async |target: &mut Target| {
            let Target { machine, step, .. } = target;
            let trial = async {
                let program = self.stage(machine, step).await?;
                checks::try_step(machine, step, program, &self.facts).await
            };
            trial.await.context(target.entry.destination.clone())
        };
        let changing = targets
            .iter_mut()
            .filter(|it| it.step.action != Action::Nothing);
        all(join_all(changing.map(check)).await)?;
        Ok(targets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_that_no_machine_can_check_is_refused_unless_it_is_saved() {
        let folder = tempfile::tempdir().unwrap();
        let home = Home::in_folder(folder.path());
        let with_vault = |number, process| Facts {
            settings: Some(settings::parse("secret: azure://vault/kagero").unwrap()),
            process,
            ..Facts::empty(number)
        };
        let with_file = Facts {
            secret: Some("given".to_owned()),
            ..Facts::empty(2)
        };
        let choose = |other: Facts| {
            let machines = [with_vault(1, Process::Absent), other];
            choose_secret(Some("given"), &home, &machines)
        };
        for other in [with_vault(2, Process::Absent), Facts::empty(2)] {
            let error = choose(other).unwrap_err().to_string();
            assert!(error.starts_with("root@m1: no node runs"), "{error}");
        }
        for other in [with_vault(2, Process::Stale), with_file] {
            assert_eq!(choose(other).unwrap(), "given");
        }
        let of_empty_machines = choose_secret(Some("given"), &home, &[Facts::empty(1)]);
        assert_eq!(of_empty_machines.unwrap(), "given");
        home.save_secret("given").unwrap();
        assert_eq!(choose(with_vault(2, Process::Absent)).unwrap(), "given");
    }
}
