//! [`UpArgs`]: the flags of `kagero up`, and the order of its work.

use clap::Args;
use kagero_client::backup::save::save_state;
use kagero_client::client::Client;
use kagero_client::notify::NotifyArgs;
use kagero_client::outcome::Outcome;
use kagero_client::output::print;
use kagero_client::wait::{self, Deadline, Timeout, UNLIMITED};
use kagero_client::{knock, visit};
use kagero_trust::ClusterSecret;

use crate::choice::HomeChoice;
use crate::cluster::{self, Cluster, PATIENCE};
use crate::home::Home;
use crate::plan::{self, Action, Phase};
use crate::prepare::{Prepared, Sources, Target};
use crate::settings::STORE;
use crate::volumes::Claims;
use crate::wishes::{WishArgs, Wishes};
use crate::{change, report, restore};

/// The end of the command's `--help`.
pub const UP_EXAMPLES: &str = "Examples:
  kagero up root@a ubuntu@b c --email me@example.com       a cluster whose sites get certificates
  kagero up root@d                                         one more machine, or one with a new address
  kagero up --backups s3://BUCKET/PATH --environment keys  backups; the file has AWS_ACCESS_KEY_ID=… and so on
  kagero up                                                with a newer program: upgrade
  kagero up --name staging root@e                          a second cluster
  kagero up --secret FILE --backups URL --environment keys root@f
                                                           all is lost: bring back the state, the settings and the volumes

It logs in with your ssh, and checks all machines before it changes one. It also adopts a cluster that install.sh or a cloud module made.
Running nodes restart one at a time, when the cluster can spare them. After a failure, repeat the command.
It changes the cluster of kubectl's current context, and a new cluster becomes that. The secret and the list of machines are
in ~/.config/kagero/NAME.

Exit codes: 0 the cluster is as you asked, 1 refused, failed or done only in part, 2 bad usage.";

/// Arguments of `kagero up`.
#[derive(Args, Debug)]
pub struct UpArgs {
    #[command(flatten)]
    wishes: WishArgs,
    #[command(flatten)]
    sources: Sources,
    /// Check the machines and show the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    home: HomeChoice,
    #[command(flatten)]
    timeout: Timeout<UNLIMITED>,
    /// Only try these TCP ports, for another computer's `up`
    #[arg(long, hide = true, value_delimiter = ',')]
    knock: Vec<String>,
}

impl UpArgs {
    /// Succeeds once the cluster is as the flags say.
    pub async fn execute(self) -> anyhow::Result<()> {
        if !self.knock.is_empty() {
            print(serde_json::to_string(&knock::all(&self.knock).await)?);
            return Ok(());
        }
        let wishes = self.wishes.read()?;
        let home = self.home.home(&self.sources.machines)?;
        let _lock = (!self.dry_run).then(|| home.lock()).transpose()?;
        let deadline = self.timeout.deadline();
        let preparing = Box::pin(self.sources.prepare(&home, &wishes));
        let prepared = deadline
            .bound("the machines are not all checked", preparing)
            .await;
        let prepared = prepared.unwrap_or_else(|error| Err(error.into()));
        let prepared =
            prepared.map_err(|error| anyhow::anyhow!("{error:#}\nNo machine was changed."))?;
        if self.dry_run {
            print("The machines are fit for this plan. None was changed.\n");
            return Ok(());
        }
        Box::pin(carry_out(&home, &wishes, prepared, deadline)).await
    }
}

async fn carry_out(
    home: &Home,
    wishes: &Wishes,
    prepared: Prepared,
    deadline: Deadline,
) -> anyhow::Result<()> {
    let (phase, mut targets) = (prepared.phase, prepared.targets);
    let entries = |targets: &[Target]| targets.iter().map(|it| it.entry.clone()).collect();
    let secret = ClusterSecret::parse(&prepared.secret)?;
    let (cluster, mut record) = (Cluster::new(&secret)?, home.record()?);
    record.machines = entries(&targets);
    record.is_new |= matches!(phase, Phase::New | Phase::Copying | Phase::Returning);
    home.save_secret(&prepared.secret)?;
    home.save(&record)?;

    change::start(&cluster, &mut targets).await?;
    let nodes = Box::pin(change::restart(&cluster, &mut targets, deadline)).await?;
    let is_restoring = phase.restoring().is_some();
    if is_restoring {
        restore::settle_state(&mut targets).await?;
    }
    record.machines = entries(&targets);
    home.provide_kubeconfig(&secret, &record).await?;
    // Only now, because a store in the record promises a backup.
    (record.settings, record.environment) = plan::remembered(targets.iter().map(|it| &it.step));
    (record.is_new, record.lost) = (false, Vec::new());
    home.save(&record)?;

    Box::pin(change::check_pod_network(&mut targets, &nodes, deadline)).await?;
    let client = cluster.client(&record.machines[0])?;
    let mut outcome = Outcome::default();
    let steps: Vec<_> = targets
        .iter()
        .map(|it| (&*it.entry.destination, &it.step))
        .collect();
    for (setting, [one, other]) in plan::disagreements(&steps) {
        outcome.undone(
            format!("the nodes do not agree on `{setting}`"),
            format!("{one} and {other} have different values"),
            format!("Choose one with --set {setting}=VALUE"),
        );
    }
    let votes = change::wait_for_votes(&client, &targets, deadline).await;
    let what = "the cluster would not outlive the loss of a machine";
    outcome.check(what, votes, "`kagero status` shows the members");
    let restored = if is_restoring {
        Some(Box::pin(restore::finish(&client, &mut targets, &nodes, deadline)).await?)
    } else {
        None
    };
    let mut claims = wait::until(deadline.or_after(PATIENCE), async || {
        Ok(Claims::read(&client).await?)
    })
    .await?;
    match restored {
        None => claims.check_data(&mut outcome),
        Some(restored) if restored.is_done() => claims.note_restore(),
        Some(restored) => outcome.extend(restored),
    }
    if record.settings.contains_key(STORE) {
        let has_restarted = targets.iter().any(|it| it.step.action == Action::Restart);
        let saved = Box::pin(back_up_state(
            &client,
            has_restarted || phase != Phase::Existing,
            deadline,
        ))
        .await;
        let remedy = "Fix the store, or correct --backups or --environment";
        if outcome
            .check("the state has no backup", saved, remedy)
            .is_some()
            && wishes.saves_volumes
        {
            outcome.extend(claims.save_the_unsaved(&client, deadline).await);
        }
    }
    outcome.extend(Box::pin(check_outside(home, wishes)).await?);
    let risks = report::risks(&client, &targets, &record.settings, &claims).await?;
    print(report::summary(home, &risks, outcome.is_done())?);
    outcome.finish()
}

/// With `is_outdated`, the store must also get the settings of this run, without which they would not outlive a loss.
async fn back_up_state(
    client: &Client,
    is_outdated: bool,
    deadline: Deadline,
) -> anyhow::Result<()> {
    cluster::wait_for_backup(client, deadline).await?;
    if is_outdated {
        let saved = save_state(client, deadline.or_after(PATIENCE)).await;
        anyhow::ensure!(saved.error.is_empty(), "{}", saved.error);
    }
    Ok(())
}

/// Tries the ways between the cluster and the world: that of visitors, and that of new receivers of messages.
async fn check_outside(home: &Home, wishes: &Wishes) -> anyhow::Result<Outcome> {
    let mut outcome = visit::check(&home.choice().client().await?, None).await?;
    if wishes
        .value("notify")
        .or(wishes.value("heartbeat"))
        .is_some()
    {
        let sent = NotifyArgs::of(home.choice()).execute().await;
        let remedy = "`kagero notify` sends another one";
        outcome.check("the trial message has not arrived", sent, remedy);
    }
    Ok(outcome)
}
