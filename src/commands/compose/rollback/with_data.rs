//! `rollback --with-data`. No service runs while its code and its data are of different versions.
//!
//! | step | after a failure or Ctrl-C |
//! |---|---|
//! | the backups are downloaded beside the present data | nothing has changed |
//! | the services stop, and the present data is saved | they can start again |
//! | the claims switch, and the version's objects are applied | the ledger keeps them stopped until a rollback ends |
//! | the services start | code and data fit |

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, bail, ensure};
use kagero_client::client::ClientError;
use kagero_client::output::print_stderr;
use serde_json::Value;

use super::{Rollback, RollbackArgs, STEP_LIMIT, confirm};
use crate::json::{claims, is_terminating, key, kind, name, service, text};
use crate::namespace::{CLAIM, Namespace};
use crate::readiness::is_over;
use crate::versions::data::{self, Occasion, Restore};
use crate::versions::way_back::WayBack;
use crate::versions::{Backup, Parting, Present, Restoring, Services, objects, shown_time};
use crate::{helper, logs, power, removal, stages};

struct WithData<'a> {
    rollback: Rollback<'a>,
    backup: Backup,
    /// Those that stop.
    services: Services,
    restore: Restore<'a>,
}

pub async fn execute(rollback: Rollback<'_>, arguments: &RollbackArgs) -> anyhow::Result<()> {
    let unchanged = format!("{} stays as it is", rollback.history.namespace.project);
    let mut work = WithData::new(rollback, arguments.backup).context(unchanged.clone())?;
    work.ensure_no_strangers()
        .await
        .context(unchanged.clone())?;
    work.ask(arguments.yes).await.context(unchanged)?;
    let result = helper::cleaning_up(work.restore.namespace, work.carry_out()).await;
    if let Err(error) = work.restore.withdraw().await {
        print_stderr(format_args!(
            "warning: a download may stay on its node for some hours: {error:#}"
        ));
    }
    result
}

impl<'a> WithData<'a> {
    /// Fails unless each volume can come back.
    fn new(rollback: Rollback<'a>, asked: Option<u32>) -> anyhow::Result<Self> {
        let (version, live) = (&rollback.version, &rollback.present.live);
        if asked.is_none() && version.attempts().len() > 1 {
            let choices = version.attempts().iter().map(|it| {
                let words = rollback.words(&format!(
                    "{} --with-data --backup {}",
                    version.number, it.number
                ));
                format!(
                    "\n  before that of {}: kagero compose {words}",
                    shown_time(it.time)
                )
            });
            anyhow::bail!(
                "version {} was followed by several updates, and any may have damaged the data. Choose a backup:{}",
                version.number,
                choices.collect::<Vec<_>>().concat()
            );
        }
        let mut backups = version.backups.iter().rev();
        let backup = backups.find(|it| asked.is_none_or(|number| number == it.number));
        let backup = backup.cloned().with_context(|| {
            let which = asked.map_or_default(|number| format!(" {number}"));
            format!(
                "version {} has no backup{which}; `kagero compose versions` lists them. An update takes one if the cluster \
                 has an object store. Without --with-data, only the code goes back",
                version.number
            )
        })?;
        let mut services = &backup.services | &rollback.present.astray;
        services.extend(objects::differing(
            &rollback.present.recorded,
            &rollback.objects,
        ));
        let mut backups = BTreeMap::new();
        for name in objects::claims_of(&rollback.objects, &services) {
            let claim = live.iter().find(|it| key(it) == (CLAIM, &name));
            let is_unused = claim.is_some_and(|it| it["spec"]["volumeName"].is_null());
            let Some(object) = backup.claims.get(&name) else {
                ensure!(
                    is_unused,
                    "the volume {name} has no backup of version {}: it is external, is no folder of a node, or had no data \
                     then. Without --with-data, only the code goes back",
                    version.number
                );
                continue;
            };
            ensure!(
                claim.is_some_and(data::is_bound),
                "the volume {name} is deleted or not bound. See `kubectl describe pvc {name}`, or first go back without \
                 --with-data, which creates it"
            );
            backups.insert(name, object.clone());
        }
        let users =
            objects::workloads(live).filter(|it| claims(it).any(|it| backups.contains_key(it)));
        services.extend(users.map(|it| service(it).to_owned()));
        let namespace = rollback.history.namespace;
        if let Some(restoring) = &rollback.history.ledger.restoring {
            services.extend(restoring.stopped.iter().cloned());
        }
        rollback.scope.ensure_has(&services)?;
        Ok(Self {
            rollback,
            backup,
            services,
            restore: Restore { namespace, backups },
        })
    }

    /// Fails if a pod that does not stop with the services, such as one of `run`, would write on into a replaced volume.
    async fn ensure_no_strangers(&self) -> anyhow::Result<()> {
        let namespace = self.restore.namespace;
        let strangers = async || {
            let mut pods = namespace.pods().await?;
            pods.retain(|pod| {
                !is_over(pod)
                    && (helper::is_helper(pod) || !self.services.contains(service(pod)))
                    && claims(pod).any(|it| self.restore.backups.contains_key(it))
            });
            Ok::<_, ClientError>(pods)
        };
        let pods = strangers().await?;
        if let Some(pod) = pods.iter().find(|it| !is_terminating(it)) {
            let owner = &pod["metadata"]["ownerReferences"][0];
            let holder = match kind(owner) {
                "Job" => format!("job {}", text(&owner["name"])),
                _ => format!("pod {}", name(pod)),
            };
            bail!(
                "the pod {} uses a volume that would be replaced, and does not stop with the services. Wait for its end, \
                 or end it: kubectl -n {} delete {holder}",
                name(pod),
                namespace.name
            );
        }
        removal::await_all(namespace, strangers).await
    }

    async fn ask(&self, is_granted: bool) -> anyhow::Result<()> {
        let (rollback, version) = (&self.rollback, &self.rollback.version);
        rollback.warn(&rollback.way(self.services.clone(), Services::new(), &rollback.present));
        print_stderr(format_args!(
            "{} goes back to version {}, and the data in {} to {}. The services stop meanwhile, and their present data is \
             saved first.",
            self.restore.namespace.project,
            version.number,
            self.restore
                .backups
                .keys()
                .cloned()
                .collect::<Vec<_>>()
                .join(", "),
            shown_time(self.backup.time)
        ));
        for other in version.backups.iter().filter(|it| **it != self.backup) {
            let time = shown_time(other.time);
            print_stderr(format_args!(
                "With --backup {}, it gets the data of {time} instead.",
                other.number
            ));
        }
        if !is_granted {
            confirm("Replace the data").await?;
        }
        Ok(())
    }

    async fn carry_out(&mut self) -> anyhow::Result<()> {
        let (namespace, number) = (self.restore.namespace, self.rollback.version.number);
        let earlier = self.rollback.history.ledger.restoring.clone();
        let unchanged = earlier.as_ref().map_or_else(
            || "No service or data has changed".to_owned(),
            Restoring::advice,
        );
        step(&unchanged, self.restore.fill()).await?;

        let running = self.running();
        let mut restoring = earlier.clone().unwrap_or_default();
        restoring
            .stopped
            .extend(running.iter().map(|it| service(it).to_owned()));
        restoring.forth = self.words(number, self.backup.number);
        let stop = logs::previous::keeping(
            namespace,
            &restoring.stopped,
            power::stop_workloads(namespace, &running),
        );
        let state = format!(
            "No data has changed. `kagero compose -p {} start` starts the services again",
            namespace.project
        );
        let parting = Parting::new(state.clone());
        let saved = async {
            stop.await?;
            self.ensure_no_strangers().await?;
            // Data that is half restored is worth nothing, and what came before it is saved.
            match earlier {
                Some(earlier) => Ok(earlier.back),
                None => self.save().await,
            }
        };
        let saved = saved.await;
        parting.unsaid();
        restoring.back = match saved {
            Ok(back) => back,
            Err(error) => {
                let started = start_again(namespace, &running).await;
                let state = started.map_or(state, |()| unchanged);
                return Err(anyhow!("{error:#}\n{state}"));
            }
        };

        let way = step(&restoring.advice(), self.replace(&restoring)).await?;
        let undo = restoring
            .back
            .iter()
            .flat_map(|it| ["\nTo get back what you had: kagero compose ", it]);
        let undo: String = undo.collect();
        let state = format!(
            "The code and the data are those of version {number}. `kagero compose -p {} ps` shows the services{undo}",
            namespace.project
        );
        step(&state, self.start(&way, &restoring)).await?;
        print_stderr(format_args!(
            "{} is at version {number}, with its data of {}{undo}",
            namespace.project,
            shown_time(self.backup.time)
        ));
        Ok(())
    }

    fn words(&self, version: u32, backup: u32) -> String {
        self.rollback
            .words(&format!("{version} --with-data --backup {backup}"))
    }

    /// The workloads that may write.
    fn running(&self) -> Vec<Value> {
        let Present { live, one_offs, .. } = &self.rollback.present;
        let has_ended = |it: &Value| match kind(it) {
            "Job" => power::has_ended(it),
            _ => one_offs.contains(service(it)),
        };
        let own = objects::workloads(live).filter(|it| self.services.contains(service(it)));
        own.filter(|it| !power::is_stopped(it) && !has_ended(it))
            .cloned()
            .collect()
    }

    /// Returns the arguments that bring this data back.
    async fn save(&mut self) -> anyhow::Result<Option<String>> {
        let Rollback {
            history,
            present,
            objects,
            ..
        } = &mut self.rollback;
        let (current, occasion) = (
            history.ledger.current,
            Occasion::Restore(self.backup.number),
        );
        let users = [&present.recorded[..], objects].concat();
        let saved = data::back_up(history, (&present.live, &users), &self.services, occasion).await;
        let saved = saved.and_then(|it| it.zip(current).context("the cluster has no object store"));
        let (backup, version) = saved.context("the present data cannot be saved")?;
        Ok(Some(self.words(version, backup)))
    }

    /// Gives the stopped services the version's data and objects.
    async fn replace(&mut self, restoring: &Restoring) -> anyhow::Result<WayBack> {
        let (namespace, number) = (self.restore.namespace, self.rollback.version.number);
        let history = &mut self.rollback.history;
        history
            .change(|ledger| ledger.restoring = Some(restoring.clone()))
            .await?;
        for workload in self.outdated_one_offs() {
            stages::delete(namespace, workload).await?;
        }
        self.restore.switch().await?;
        let now = Present::read(namespace, &namespace.contents().await?).await?;
        let way = self
            .rollback
            .way(self.going_back(restoring), self.services.clone(), &now);
        way.apply(namespace).await?;
        let history = &mut self.rollback.history;
        history
            .change(|ledger| {
                (ledger.current, ledger.restoring) = (Some(number), None);
                for backup in ledger.versions.iter_mut().flat_map(|it| &mut it.backups) {
                    backup.precedes_update &= backup.number < self.backup.number;
                }
            })
            .await?;
        Ok(way)
    }

    /// Starts the services that the user had not stopped, and waits for them.
    async fn start(&self, way: &WayBack, restoring: &Restoring) -> anyhow::Result<()> {
        let (namespace, mut awaited) = (self.restore.namespace, Vec::new());
        let stay_stopped = &self.rollback.stopped() - &restoring.stopped;
        for object in way
            .applied
            .iter()
            .filter(|it| !stay_stopped.contains(service(it)))
        {
            if power::is_stopped(object) {
                power::resume(namespace, object, None).await?;
            }
            awaited.extend(objects::find(&self.rollback.objects, object).cloned());
        }
        way.finish(namespace, &awaited, STEP_LIMIT).await
    }

    /// Without those that `down` has removed while others run.
    fn going_back(&self, restoring: &Restoring) -> Services {
        let there = &objects::services(&self.rollback.present.live) | &self.rollback.changed();
        &(&self.services & &there) | &restoring.stopped
    }

    /// A later migration must not count as done for this data.
    fn outdated_one_offs(&self) -> impl Iterator<Item = &Value> {
        let Present { live, one_offs, .. } = &self.rollback.present;
        objects::workloads(live).filter(move |it| {
            let own = objects::find(&self.rollback.objects, it).map(objects::revision);

            self.services.contains(service(it))
                && one_offs.contains(service(it))
                && own != Some(objects::revision(it))
        })
    }
}

/// `state` is what a failure or Ctrl-C leaves.
async fn step<T>(state: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let parting = Parting::new(state.to_owned());
    let result = work.await;
    parting.unsaid();
    result.map_err(|error| anyhow!("{error:#}\n{state}"))
}

async fn start_again(namespace: &Namespace, workloads: &[Value]) -> anyhow::Result<()> {
    for workload in workloads {
        power::resume(namespace, workload, workload["spec"]["replicas"].as_u64()).await?;
    }
    Ok(())
}
