//! [`Update`]: saves the data before a plan is applied, records the version if that succeeds, and goes back if it fails.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow};
use kagero_client::output::print_stderr;
use kagero_client::wait::Deadline;
use serde_json::Value;

use super::data::{self, Occasion};
use super::way_back::{Goal, WayBack};
use super::{History, Parting, Present, Services, Version, objects};
use crate::json::{claims, kind, service};
use crate::namespace::Namespace;
use crate::plan::{Plan, WAIT_SECONDS};
use crate::rollout::StillFailing;
use crate::{logs, power, rollout};

pub const WITHOUT_BACKUP: &str = "the backup has failed, so no service is updated. Fix that, or go on without one with --no-backup";
const AGAIN: &str = "Fix the cause, and run `up` again";

pub struct Update<'a> {
    history: History<'a>,
    before: Present,
    /// The objects of the new version.
    objects: Vec<Value>,
    /// The services that it changes.
    changed: Services,
    /// Those whose data it may touch.
    declared: Services,
    saving: Saving,
}

#[derive(Clone, Copy, PartialEq)]
enum Saving {
    Due,
    /// The user wants no backup, or there is no store or no data.
    Skipped,
    Done,
}

impl<'a> Update<'a> {
    /// Changes no service.
    pub async fn begin(namespace: &'a Namespace, plan: &Plan, saves: bool) -> anyhow::Result<Self> {
        let (mut history, before) = History::open(namespace, &plan.contents).await?;
        let is_applied = |service: &str| !plan.untouched.contains(service);
        let objects = objects::combined(&before.recorded, &plan.project.objects, is_applied);
        let changed = objects::differing(&before.recorded, &objects);
        if !changed.is_empty() {
            // Also for the first version, so that the remains of its failure do not pass for an earlier release's.
            history.note_one_offs(&before).await?;
        }
        let mut update = Self {
            declared: &objects::services(&plan.project.objects) | &changed,
            saving: if saves { Saving::Due } else { Saving::Skipped },
            history,
            before,
            objects,
            changed,
        };
        if !update.changed.is_empty() {
            update.back_up().await?;
        }
        Ok(update)
    }

    /// Takes the backup, unless that has been done.
    pub async fn back_up(&mut self) -> anyhow::Result<()> {
        if self.saving == Saving::Due {
            let objects = (&*self.before.live, &*self.before.recorded);
            let saved = data::back_up(&mut self.history, objects, &self.declared, Occasion::Update);
            let number = saved.await.context(WITHOUT_BACKUP)?;
            self.saving = number.map_or(Saving::Skipped, |_| Saving::Done);
        }
        Ok(())
    }

    /// `roll_out` applies the plan. The workloads in `renewed` get new pods anyway, and the claims in `filled` have got
    /// new files.
    pub async fn carry_out<T>(
        mut self,
        renewed: &[&Value],
        filled: &BTreeSet<String>,
        roll_out: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let namespace = self.history.namespace;
        let parting = Parting::new(self.parting_words());
        let mut replaced = &self.changed | &self.before.astray;
        replaced.extend(renewed.iter().map(|it| service(it).to_owned()));
        let refilled = renewed
            .iter()
            .filter(|it| claims(it).any(|it| filled.contains(it)));
        let refilled: &Services = &refilled.map(|it| service(it).to_owned()).collect();
        let result = logs::previous::keeping(namespace, &replaced, Box::pin(roll_out)).await;
        parting.unsaid();
        let changed = &self.changed | refilled;
        let is_of_others =
            |it: &StillFailing| !changed.is_empty() && it.services.is_disjoint(&changed);
        let result = match result {
            Err(error) if error.downcast_ref().is_some_and(is_of_others) => Err(anyhow!(
                "{error:#}\nThat had failed before this update, which is good and stays. {AGAIN}"
            )),
            Err(error) => return Err(self.fail(&error, refilled).await),
            done => done,
        };
        if !changed.is_empty() {
            let recorded = async {
                let workloads = namespace.list_kinds(|it| !matches!(it, "Secret" | "ConfigMap"));
                let now = Present::read(namespace, &workloads.await?).await?;
                self.history
                    .record(
                        (&self.before.recorded, &self.objects),
                        changed,
                        &now.one_offs,
                    )
                    .await
            };
            let number = recorded.await.context(
                "the services are updated, but their version may not be recorded; run `up` again",
            )?;
            print_stderr(format_args!(
                "this is version {number} of {}",
                namespace.project
            ));
        }
        result
    }

    /// The version that ran before this update.
    fn earlier(&self) -> Option<&Version> {
        let has_run = objects::workloads(&self.before.live).next().is_some();
        let current = self.history.ledger.current();
        current.filter(|_| has_run && !self.before.recorded.is_empty())
    }

    fn command(&self, words: &str) -> String {
        format!(
            "`kagero compose -p {} {words}`",
            self.history.namespace.project
        )
    }

    fn parting_words(&self) -> String {
        let state = "The cluster goes on with what has been applied, and nothing watches it. `up` finishes the work";
        match self.earlier().filter(|_| !self.changed.is_empty()) {
            Some(Version { number, .. }) => {
                let back = self.command(&format!("rollback {number}"));
                format!("{state}, and {back} goes back.")
            }
            None => format!("{state}."),
        }
    }

    /// Goes back if there is a way. Returns the command's error, which says what state it leaves.
    async fn fail(&self, error: &anyhow::Error, refilled: &Services) -> anyhow::Error {
        let current = self.history.ledger.current.unwrap_or_default();
        let back = self.command(&format!("rollback {current}"));
        let mut lines = Vec::new();
        let services = self.going_back();
        match self
            .earlier()
            .filter(|_| !services.is_empty() && !rollout::must_stay(error))
        {
            None => {
                lines.push(format!(
                    "{error:#}\nThe objects stay in the cluster. {AGAIN}"
                ));
                if !self.changed.is_empty() && !self.before.recorded.is_empty() {
                    lines.push(format!("{back} starts the last version"));
                }
            }
            Some(version) => {
                print_stderr(format_args!(
                    "the update has failed; going back to version {current}"
                ));
                let parting = Parting::new(format!(
                    "{error:#}\nThe way back is not finished. {back} finishes it."
                ));
                let result = Box::pin(self.go_back(version, services)).await;
                parting.unsaid();
                lines.push(format!("the update has failed: {error:#}"));
                lines.push(match result {
                    Ok(()) => format!(
                        "Version {current} is back. {} has the failed version's logs. {AGAIN}",
                        self.command("logs --previous")
                    ),
                    Err(also) => format!("Going back to version {current} has failed too: {also:#}\n{back} tries again"),
                });
            }
        }
        if !refilled.is_empty() {
            let names = refilled.iter().cloned().collect::<Vec<_>>().join(", ");
            lines.push(format!(
                "The new files that were sent to the claims of {names} are still there"
            ));
        }
        if self.saving == Saving::Done {
            let attempts = self.history.ledger.current().map(Version::attempts);
            for (index, backup) in attempts.unwrap_or_default().iter().enumerate() {
                let (number, time) = (backup.number, super::shown_time(backup.time));
                let restore =
                    self.command(&format!("rollback {current} --with-data --backup {number}"));
                let which = if index == 0 { "" } else { "only " };
                lines.push(format!(
                    "If {which}the update of {time} has damaged your data: {restore}"
                ));
            }
        }
        anyhow!("{}", lines.join("\n"))
    }

    /// The changed services, without those that were down.
    fn going_back(&self) -> Services {
        let Present { recorded, live, .. } = &self.before;
        &self.changed - &(&objects::services(recorded) - &objects::services(live))
    }

    async fn go_back(&self, version: &Version, services: Services) -> anyhow::Result<()> {
        // The command's own time may be over.
        let own = self.history.namespace;
        let namespace = Namespace::new(own.client.clone(), &own.project, Deadline::NEVER)?;
        let contents = namespace.contents().await?;
        let mut objects = History::objects_of(version, &contents)?;
        let mut stopped = Services::new();
        for object in &mut objects {
            match objects::find(&self.before.live, object) {
                Some(live) if power::is_stopped(live) => drop(stopped.insert(service(live).into())),
                Some(live)
                    if kind(live) == "Deployment"
                        && !self.before.astray.contains(service(live)) =>
                {
                    object["spec"]["replicas"] = live["spec"]["replicas"].clone();
                }
                _ => {}
            }
        }
        let goal = Goal {
            objects: &objects,
            one_offs: &version.one_offs,
            services,
            stopped,
        };
        let now = Present::read(&namespace, &contents).await?;
        let way = WayBack::new(&goal, &now);
        way.warn(&now);
        way.take(&namespace, Duration::from_secs(WAIT_SECONDS))
            .await?;
        let files = objects::files(&self.objects);
        if let Err(error) = self.history.delete_unneeded(&files).await {
            print_stderr(format_args!(
                "warning: the failed version's files stay until the next `up`: {error:#}"
            ));
        }
        Ok(())
    }
}
