//! [`UpArgs`]: the flags of `kagero up`, and the order of its work.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kagero_client::client::Client;
use kagero_client::notify::NotifyArgs;
use kagero_client::output::{print, print_stderr};
use kagero_client::{roll, text_file};
use kagero_io::entropy::Entropy;
use kagero_trust::ClusterSecret;

use crate::cluster::{self, Cluster};
use crate::home::{Entry, Home, HomeChoice, Record, host};
use crate::machine::{Facts, Machine, Process};
use crate::plan::{self, Action, Step, Wishes};
use crate::programs::Program;
use crate::settings::{self, INIT, RESERVED_KEYS};
use crate::volumes::Claims;
use crate::{all, checks, install, knock, report};

/// The end of the command's `--help`.
pub const UP_EXAMPLES: &str = "Examples:
  kagero up root@a ubuntu@b c --email me@example.com       a cluster whose sites get certificates
  kagero up root@d                                         one more machine
  kagero up --backups s3://BUCKET/PATH --environment keys  backups; the file has AWS_ACCESS_KEY_ID=… and so on
  kagero up                                                with a newer program: upgrade

It logs in with your ssh, and checks all machines before it changes one. It also adopts a cluster that install.sh made.
Running nodes restart one at a time, when the cluster can spare them. After a failure, repeat the command.
The secret and the list of machines are in ~/.config/kagero/NAME, and the cluster becomes kubectl's current context.

Exit codes: 0 the cluster is as you asked, 1 refused or failed, 2 bad usage.";

/// How often `--backups` saves volumes, unless the cluster has that setting.
const VOLUME_BACKUP_INTERVAL: &str = "6h";

/// Arguments of `kagero up`.
#[derive(Args, Debug)]
pub struct UpArgs {
    /// Machines to add, as ssh takes them. Those of earlier runs stay
    #[arg(value_name = "MACHINE")]
    machines: Vec<String>,
    /// Order certificates for sites. The authority gets this address, and you agree to its terms
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Object store for backups of the state, and of volumes every 6 hours
    #[arg(long, value_name = "URL")]
    backups: Option<String>,
    /// Send a message here when a problem has lasted
    #[arg(
        long,
        env = "KAGERO_NOTIFY",
        hide_env_values = true,
        value_name = "URL"
    )]
    notify: Option<String>,
    /// Fetch this each minute, so that a service outside notices a dead cluster
    #[arg(
        long,
        env = "KAGERO_HEARTBEAT",
        hide_env_values = true,
        value_name = "URL"
    )]
    heartbeat: Option<String>,
    /// Any other option of `kagero run`, for all machines; may be repeated. An empty value removes it
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
    /// Lines of NAME=VALUE for the nodes, such as the store's keys
    #[arg(long, value_name = "FILE")]
    environment: Option<PathBuf>,
    /// Folder with the release's archives and SHA256SUMS [default: this program where it fits, otherwise its folder]
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// Check the machines and show the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    home: HomeChoice,
    /// Only try these TCP ports, for another computer's `up`
    #[arg(long, hide = true, value_delimiter = ',')]
    knock: Vec<String>,
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let is_key =
        |key: &str| !key.is_empty() && key.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    match text.split_once('=') {
        Some((key, _)) if RESERVED_KEYS.contains(&key) => Err(format!(
            "`{key}` is not one value for all machines: write it into a machine's /etc/kagero/config.yaml"
        )),
        Some((key, value)) if is_key(key) => Ok((key.to_owned(), value.to_owned())),
        _ => {
            Err("expected KEY=VALUE, such as voters=5; `kagero run --help` has the keys".to_owned())
        }
    }
}

/// A machine, with what the laptop knows of it and will do to it.
struct Target {
    machine: Machine,
    entry: Entry,
    step: Step,
}

impl UpArgs {
    /// Succeeds once the cluster is as the flags say.
    pub async fn execute(self) -> anyhow::Result<()> {
        if !self.knock.is_empty() {
            print(serde_json::to_string(&knock::from_here(&self.knock).await)?);
            return Ok(());
        }
        let home = self.home.home()?;
        let _lock = (!self.dry_run).then(|| home.lock()).transpose()?;
        let prepared = Box::pin(self.prepare(&home)).await;
        let (secret_text, mut targets) =
            prepared.map_err(|error| anyhow::anyhow!("{error:#}\nNo machine was changed."))?;
        if self.dry_run {
            print("The machines are fit for this plan. None was changed.\n");
            return Ok(());
        }
        let entries: Vec<_> = targets.iter().map(|it| it.entry.clone()).collect();
        let (settings, environment) = plan::remembered(targets.iter().map(|it| &it.step));
        let mut record = Record {
            machines: entries,
            settings,
            environment,
            lost: home.record()?.lost,
        };
        home.save_secret(&secret_text)?;
        home.save(&record)?;
        let secret = ClusterSecret::parse(&secret_text)?;
        let cluster = Cluster::new(&secret)?;
        let nodes = Box::pin(change(&cluster, &mut targets, &record.machines)).await?;
        home.provide_kubeconfig(&secret, &record.machines).await?;
        let client = cluster.client(&record.machines[0])?;
        let had_init =
            !record.lost.is_empty() && targets.iter().any(|it| it.step.settings.contains_key(INIT));
        if !record.lost.is_empty() {
            Box::pin(end_succession(&client, &mut targets, &nodes, &record)).await?;
            record.lost.clear();
            home.save(&record)?;
        }
        Box::pin(verify(&cluster, &mut targets, &nodes, &record)).await?;
        // Only machines that were all empty have got `init`.
        let claims = Box::pin(Claims::read(&client, had_init)).await?;
        if self.backups.as_ref().is_some_and(|url| !url.is_empty()) {
            Box::pin(claims.save_the_unsaved(&client)).await?;
        }
        if [&self.notify, &self.heartbeat]
            .into_iter()
            .flatten()
            .any(|url| !url.is_empty())
        {
            NotifyArgs {
                cluster: home.choice(),
            }
            .execute()
            .await?;
        }
        if had_init && cluster::status(&client).await?.epoch == 0 {
            print_stderr(
                "warning: the store had no backup, so the cluster is empty. If its URL is wrong, erase the nodes with `kagero uninstall`, and begin again",
            );
        }
        print(report::summary(
            &home,
            targets.len(),
            &record.settings,
            &claims.without_data,
        ));
        Ok(())
    }

    /// Logs in, plans and checks. Returns the secret's text, too.
    async fn prepare(&self, home: &Home) -> anyhow::Result<(String, Vec<Target>)> {
        let (record, own_secret) = (home.record()?, home.secret()?);
        let mut wishes = self.wishes()?;
        let machines = self.connect(&record).await?;
        let mut facts: Vec<_> = machines.iter().map(|it| it.facts.clone()).collect();

        let secret = plan::secret(
            own_secret.as_deref(),
            &facts.iter().collect::<Vec<_>>(),
            &home.name,
        )?;
        let secret = secret.map_or_else(
            || ClusterSecret::generate(Entropy::from_system().bytes()) + "\n",
            str::to_owned,
        );
        let cluster =
            Cluster::new(&ClusterSecret::parse(&secret).context("the cluster's secret")?)?;
        let apis = all(join_all(facts.iter().map(checks::api_address)).await)?;
        let entry = |(facts, api): (&Facts, String)| Entry {
            destination: facts.destination.clone(),
            address: facts.address,
            api,
        };
        let entries: Vec<_> = facts.iter().zip(apis).map(entry).collect();
        cluster.check_unity(&entries).await?;
        for (facts, entry) in facts.iter_mut().zip(&entries) {
            if cluster.is_alone(entry).await? {
                facts.process = Process::Absent;
            }
        }
        let mut programs = BTreeMap::new();
        for Facts {
            architecture,
            destination,
            ..
        } in &facts
        {
            if !programs.contains_key(architecture) {
                let program = Program::find(architecture, self.programs.as_deref())
                    .context(destination.clone())?;
                wishes.programs.insert(*architecture, program.sum.clone());
                programs.insert(*architecture, program);
            }
        }
        if let Some(store) = &self.backups {
            let mut installed = facts
                .iter()
                .filter_map(|it| it.settings.as_ref())
                .chain([&record.settings]);
            let interval = installed
                .find_map(|it| settings::text(it, "backup-volumes"))
                .unwrap_or(VOLUME_BACKUP_INTERVAL);
            let interval = if store.is_empty() { "" } else { interval };
            wishes
                .settings
                .entry("backup-volumes".to_owned())
                .or_insert_with(|| interval.to_owned());
        }
        let steps = plan::steps(&facts.iter().collect::<Vec<_>>(), &record, &wishes)?;
        for (facts, step) in facts.iter().zip(&steps) {
            let changes = if step.changes.is_empty() {
                "nothing to change".to_owned()
            } else {
                step.changes.join(", ")
            };
            print(format_args!("{}: {changes}\n", facts.destination));
        }
        let parts = machines.into_iter().zip(entries).zip(steps);
        let mut targets: Vec<_> = parts
            .map(|((machine, entry), step)| Target {
                machine,
                entry,
                step,
            })
            .collect();
        let check = async |Target {
                               machine,
                               step,
                               entry,
                           }: &mut Target| {
            let trial = async {
                let program = install::stage(
                    machine,
                    step,
                    &secret,
                    &programs[machine.facts.architecture],
                )
                .await?;
                checks::try_step(machine, step, program, &facts).await
            };
            trial.await.context(entry.destination.clone())
        };
        all(join_all(
            targets
                .iter_mut()
                .filter(|it| it.step.action != Action::Nothing)
                .map(check),
        )
        .await)?;
        Ok((secret, targets))
    }

    fn wishes(&self) -> anyhow::Result<Wishes> {
        let flags = [
            ("acme-email", &self.email),
            ("snapshots", &self.backups),
            ("notify", &self.notify),
            ("heartbeat", &self.heartbeat),
        ];
        let flags = flags
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)));
        let mut wishes = Wishes::default();
        for (key, value) in flags.chain(self.set.iter().cloned()) {
            ensure!(
                wishes.settings.insert(key.clone(), value).is_none(),
                "the setting `{key}` is given twice"
            );
        }
        if let Some(path) = &self.environment {
            let variables = text_file::read(path)
                .map_err(anyhow::Error::from)
                .and_then(|text| settings::parse_environment(&text));
            wishes.environment =
                variables.with_context(|| format!("--environment {}", path.display()))?;
        }
        Ok(wishes)
    }

    /// One after the other, because `ssh` and `sudo` may ask the user.
    async fn connect(&self, record: &Record) -> anyhow::Result<Vec<Machine>> {
        let mut destinations: Vec<_> = record
            .machines
            .iter()
            .map(|it| it.destination.as_str())
            .collect();
        for named in &self.machines {
            match destinations
                .iter_mut()
                .find(|known| host(known) == host(named))
            {
                Some(known) => *known = named,
                None => destinations.push(named),
            }
        }
        ensure!(
            !destinations.is_empty(),
            "name the machines, as in: kagero up root@203.0.113.1"
        );
        let (mut connected, mut failures) = (Vec::new(), Vec::new());
        for destination in destinations {
            match Machine::connect(destination).await {
                Ok(machine) => connected.push(machine),
                Err(error) => failures.push((
                    record
                        .machines
                        .iter()
                        .find(|it| it.destination == destination),
                    error,
                )),
            }
        }
        // A recorded machine may have got another public address.
        let is_found = |entry: &Entry| {
            connected
                .iter()
                .any(|it| it.facts.address == entry.address && it.facts.settings.is_some())
        };
        failures.retain(|(entry, _)| !entry.is_some_and(is_found));
        all(failures.into_iter().map(|(entry, error)| -> anyhow::Result<()> {
            match entry {
                Some(entry) => bail!("{error:#}. If it has a new address, name that. If it is gone for good: kagero remove --lost {}", entry.destination),
                None => Err(error),
            }
        }))?;
        let mut machines: Vec<Machine> = Vec::new();
        for machine in connected {
            let facts = &machine.facts;
            match machines
                .iter_mut()
                .find(|other| other.facts.address == facts.address)
            {
                Some(other) if other.facts.boot == facts.boot => *other = machine,
                Some(other) => bail!(
                    "{} and {} both have the address {}. The machines must be in one network, or have public addresses of their own",
                    other.facts.destination,
                    facts.destination,
                    facts.address
                ),
                None => machines.push(machine),
            }
        }
        Ok(machines)
    }
}

/// Starts the nodes that are missing, and then restarts the others, the leader last. Returns each machine's Node.
async fn change(
    cluster: &Cluster,
    targets: &mut [Target],
    entries: &[Entry],
) -> anyhow::Result<Vec<Node>> {
    // In order, so that after an interruption the machines with a node are seeds.
    for target in targets
        .iter_mut()
        .filter(|it| it.step.action != Action::Restart)
    {
        install::carry_out(&mut target.machine, &target.step).await?;
    }
    let nodes = all(join_all(entries.iter().map(|entry| cluster.wait_for(entry))).await)?;
    cluster.check_unity(entries).await?;
    let leader = cluster::status(&cluster.client(&entries[0])?).await?.leader;
    let mut restarts: Vec<_> = targets
        .iter_mut()
        .zip(&nodes)
        .filter(|(it, _)| it.step.action == Action::Restart)
        .collect();
    restarts.sort_by_key(|(_, node)| cluster::name(node) == leader);
    for (
        Target {
            machine,
            entry,
            step,
        },
        node,
    ) in restarts
    {
        let witness = entries
            .iter()
            .find(|other| *other != &*entry)
            .unwrap_or(entry);
        roll::restart_node(
            &cluster.client(witness)?,
            cluster::name(node),
            kagero_client::wait::Deadline::NEVER,
            Box::pin(install::carry_out(machine, step)),
        )
        .await?;
        cluster.wait_for(entry).await?;
    }
    for (entry, node) in entries.iter().zip(&nodes) {
        print_stderr(format_args!(
            "{}: the node {} is ready",
            entry.destination,
            cluster::name(node)
        ));
    }
    Ok(nodes)
}

/// After the loss of all machines: takes `init` back, with which a machine that is installed anew could form a second
/// cluster, and deletes the lost machines' Nodes, which have come back with the state.
async fn end_succession(
    client: &Client,
    targets: &mut [Target],
    nodes: &[Node],
    record: &Record,
) -> anyhow::Result<()> {
    for Target { machine, step, .. } in targets {
        if step.settings.remove(INIT).is_some() {
            step.action = Action::Rewrite;
            install::stage_settings(machine, step).await?;
            install::carry_out(machine, step).await?;
        }
    }
    let all: Vec<Node> = cluster::list(client, "nodes").await?;
    let is_ours = |node: &Node| {
        nodes
            .iter()
            .any(|it| cluster::name(it) == cluster::name(node))
    };
    for node in all.iter().filter(|node| !is_ours(node)) {
        if record.lost.iter().any(|it| cluster::is_at(node, *it)) {
            cluster::delete_node(client, cluster::name(node)).await?;
        }
    }
    Ok(())
}

/// Tries what a ready node does not prove: the pods' network and the backups.
async fn verify(
    cluster: &Cluster,
    targets: &mut [Target],
    nodes: &[Node],
    record: &Record,
) -> anyhow::Result<()> {
    let has_network = |target: &Target| {
        !matches!(
            settings::text(&target.step.settings, "runtime"),
            Some("none" | "process")
        )
    };
    let (machines, nodes): (Vec<_>, Vec<_>) = targets
        .iter_mut()
        .zip(nodes)
        .filter(|(it, _)| has_network(it))
        .unzip();
    all(join_all(
        machines
            .into_iter()
            .map(|it| cluster::check_tunnels(&mut it.machine, &nodes)),
    )
    .await)?;
    if record.settings.contains_key("snapshots") {
        cluster::wait_for_backup(&cluster.client(&record.machines[0])?).await?;
    }
    Ok(())
}
