//! `kagero compose rollback`: returns to a kept version. `rollback/with_data.rs` brings its data back too.

mod with_data;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::output::print_stderr;
use kagero_client::wait::{Deadline, Timeout, UNLIMITED};
use serde_json::Value;

use crate::json::{has_node_path, key, service};
use crate::namespace::CLAIM;
use crate::plan::WAIT_SECONDS;
use crate::scope::Scope;
use crate::versions::data::{self, Occasion};
use crate::versions::update::WITHOUT_BACKUP;
use crate::versions::way_back::{Goal, WayBack};
use crate::versions::{self, History, Ledger, Parting, Present, Services, Version, objects};
use crate::{helper, power, question, translate};

/// For the services to become ready, unless the command has a deadline.
const STEP_LIMIT: Duration = Duration::from_secs(WAIT_SECONDS);

#[derive(Args, Debug)]
#[command(
    after_help = "A version has its images, settings, secrets, configs and small bind mounts. Only --with-data \
brings back volumes, and the large or written folders that were sent to claims. Your own folders on a node never change.\n\
Services that run once are not run again, and stopped ones stay stopped. With -p, this needs neither the file nor Compose."
)]
pub struct RollbackArgs {
    /// A number from `kagero compose versions` [default: the one before the last update]
    #[arg(value_name = "VERSION")]
    version: Option<u32>,
    /// Also bring back the volumes as that version left them. The services stop meanwhile, and the present data is saved
    #[arg(long)]
    with_data: bool,
    /// Which of the version's backups [default: its last, unless several updates followed that version]
    #[arg(long, value_name = "NUMBER", requires = "with_data")]
    backup: Option<u32>,
    /// Ask no question before the data is replaced, a site loses its present passwords, or a service returns to a
    /// folder that `--in-claims` has left
    #[arg(short, long)]
    yes: bool,
    /// Take no backup first
    #[arg(long, conflicts_with = "with_data")]
    no_backup: bool,
    #[command(flatten)]
    timeout: Timeout<UNLIMITED>,
}

impl RollbackArgs {
    pub fn deadline(&self) -> Deadline {
        self.timeout.deadline()
    }
}

/// A project, and the version to which it returns.
struct Rollback<'a> {
    scope: &'a Scope<'a>,
    history: History<'a>,
    present: Present,
    version: Version,
    objects: Vec<Value>,
}

pub async fn execute(scope: &Scope<'_>, arguments: &RollbackArgs) -> anyhow::Result<()> {
    let (namespace, contents) = (&scope.namespace, &scope.contents);
    if !arguments.with_data {
        versions::ensure_data_fits(contents)?;
    }
    let (mut history, present) = History::open(namespace, contents).await?;
    let version = choose(&history.ledger, !present.astray.is_empty(), arguments)
        .with_context(|| format!("{} stays as it is", namespace.project))?;
    history.note_one_offs(&present).await?;
    let version = history
        .ledger
        .find(version)
        .cloned()
        .context("another command has displaced that version")?;
    let objects = History::objects_of(&version, &namespace.contents().await?)?;
    let rollback = Rollback {
        scope,
        history,
        present,
        version,
        objects,
    };
    if arguments.with_data {
        with_data::execute(rollback, arguments).await
    } else {
        helper::cleaning_up(namespace, rollback.without_data(arguments)).await
    }
}

/// The version's number. If `is_astray`, an update is stuck half way.
fn choose(ledger: &Ledger, is_astray: bool, arguments: &RollbackArgs) -> anyhow::Result<u32> {
    let Some(current) = ledger.current() else {
        bail!("it has no versions; check the name after -p. A successful `up` records one");
    };
    let kept = ledger.versions.iter().map(|it| it.number.to_string());
    let kept = format!(
        "it has the versions {}",
        kept.collect::<Vec<_>>().join(", ")
    );
    if let Some(number) = arguments.version {
        ensure!(
            ledger.find(number).is_some(),
            "there is no version {number}; {kept}"
        );
        return Ok(number);
    }
    if let Some(backup) = arguments.backup {
        let mut versions = ledger.versions.iter();
        let version = versions.find(|it| it.backups.iter().any(|it| it.number == backup));
        return version.map(|it| it.number).with_context(|| {
            format!("there is no backup {backup}; `kagero compose versions` lists them")
        });
    }
    if let Some(restoring) = &ledger.restoring {
        bail!("{}", restoring.advice());
    }
    // The code of the last update has gone already, and what it did to the data has not.
    let has_later_data = current.backups.last().is_some_and(|it| it.precedes_update);
    if is_astray || arguments.with_data && has_later_data {
        return Ok(current.number);
    }
    let previous = current.previous.filter(|it| ledger.find(*it).is_some());
    previous.with_context(|| format!("no version before {} is kept; {kept}", current.number))
}

async fn confirm(words: &str) -> anyhow::Result<()> {
    ensure!(
        question::can_ask(),
        "there is no terminal to ask at; confirm this with --yes"
    );
    ensure!(question::ask(words.to_owned()).await?, "you have said no");
    Ok(())
}

impl Rollback<'_> {
    /// The services that may differ from the version, without those that `down` has removed while others run.
    fn changed(&self) -> Services {
        let Present {
            recorded,
            live,
            astray,
            ..
        } = &self.present;
        let running = objects::services(live);
        if running.is_empty() {
            return objects::services(&self.objects);
        }
        if self.history.ledger.current == Some(self.version.number) {
            // A command that has stopped half way may have removed some.
            let removed = objects::services(recorded)
                .into_iter()
                .filter(|_| !astray.is_empty());
            let mut all = &(&running & &objects::services(recorded)) | astray;
            all.extend(removed);
            return all;
        }
        let down = &objects::services(recorded) - &running;
        &(&objects::differing(recorded, &self.objects) | astray) - &down
    }

    fn stopped(&self) -> Services {
        let stopped = objects::workloads(&self.present.live).filter(|it| power::is_stopped(it));
        stopped.map(|it| service(it).to_owned()).collect()
    }

    fn way(&self, services: Services, stopped: Services, now: &Present) -> WayBack {
        let goal = Goal {
            objects: &self.objects,
            one_offs: &self.version.one_offs,
            services,
            stopped,
        };
        WayBack::new(&goal, now)
    }

    fn warn(&self, way: &WayBack) {
        way.warn(&self.present);
        for workload in objects::workloads(&way.applied).filter(|it| has_node_path(it)) {
            print_stderr(format_args!(
                "{}: the files in its folders on the node stay as they are",
                service(workload)
            ));
        }
    }

    /// The arguments that name this project, and then these.
    fn words(&self, rest: &str) -> String {
        format!("-p {} rollback {rest}", self.history.namespace.project)
    }

    async fn without_data(mut self, arguments: &RollbackArgs) -> anyhow::Result<()> {
        let (namespace, number) = (self.history.namespace, self.version.number);
        let (services, from) = (
            self.changed(),
            self.history.ledger.current.unwrap_or_default(),
        );
        self.scope.ensure_has(&services)?;
        let way = self.way(services.clone(), self.stopped(), &self.present);
        self.warn(&way);
        let questions = [
            (
                way.opens_site(&self.present),
                "Go back without the present passwords",
            ),
            (
                way.leaves_data(&self.present),
                "Go back to the outdated folders",
            ),
        ];
        for (_, words) in questions.iter().filter(|it| it.0 && !arguments.yes) {
            let confirmed = confirm(words).await;
            confirmed.with_context(|| format!("{} stays as it is", namespace.project))?;
        }
        for name in &self.stopped() & &objects::services(&self.objects) {
            print_stderr(format_args!("{name}: stays stopped until `start`"));
        }
        let mounted = objects::claims_of(&self.objects, &services);
        for claim in &self.present.live {
            if let Some(path) = translate::bound_path(claim)
                && matches!(key(claim), (CLAIM, name) if mounted.contains(name))
            {
                print_stderr(format_args!(
                    "the files of {path} are in a claim: a small copy goes back with its version, and all else stays as it is"
                ));
            }
        }
        if !arguments.no_backup && from != number && !services.is_empty() {
            let Present { live, recorded, .. } = &self.present;
            let all = objects::services(recorded);
            let saved = data::back_up(
                &mut self.history,
                (live, recorded),
                &all,
                Occasion::Rollback,
            );
            saved.await.context(WITHOUT_BACKUP)?;
        }
        let again = format!("`kagero compose {}`", self.words(&number.to_string()));
        let undo = format!("`kagero compose {}`", self.words(&from.to_string()));
        let advice = if from == number {
            format!("{again} tries again")
        } else {
            format!("{again} tries again, and {undo} returns to where you were")
        };
        let parting = Parting::new(format!(
            "The cluster goes on with what has been applied. {advice}."
        ));
        let result = way.take(namespace, STEP_LIMIT).await;
        parting.unsaid();
        result.map_err(|error| {
            anyhow::anyhow!("version {number} is not ready: {error:#}\n{advice}")
        })?;
        self.history
            .change(|ledger| ledger.current = Some(number))
            .await?;
        let data = if mounted.is_empty() {
            ""
        } else {
            ", with its present data"
        };
        print_stderr(format_args!(
            "{} is at version {number}{data}. The next `up` applies your files again",
            namespace.project
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_default_is_what_ran_before_the_last_update() {
        let chosen = |current: u32, is_astray: bool, line: &str| {
            let backups = json!([{"number": 7, "precedesUpdate": true}]);
            let versions = json!([
                {"number": 2, "previous": 1, "backups": backups}, {"number": 3, "previous": 2}, {"number": 4, "previous": 2},
            ]);
            let ledger = serde_json::from_value(json!({"current": current, "versions": versions}));
            let command = RollbackArgs::augment_args(clap::Command::new("rollback"));
            let matches = command.get_matches_from(line.split(' '));
            let arguments = RollbackArgs::from_arg_matches(&matches).unwrap();
            choose(&ledger.unwrap(), is_astray, &arguments).ok()
        };
        assert_eq!(chosen(4, false, "rollback"), Some(2));
        assert_eq!(chosen(4, true, "rollback"), Some(4));
        assert_eq!(chosen(4, false, "rollback 3"), Some(3));
        assert_eq!(chosen(4, false, "rollback 1"), None);
        assert_eq!(chosen(2, false, "rollback"), None);
        assert_eq!(chosen(2, false, "rollback --with-data"), Some(2));
        assert_eq!(chosen(4, false, "rollback --with-data"), Some(2));
        assert_eq!(chosen(3, true, "rollback --with-data --backup 7"), Some(2));
    }
}
