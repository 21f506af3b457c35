//! A pass from its first stage to its last.

use std::collections::BTreeSet;

use kagero_resource::Status;

use crate::api::{Api, delete, dry_run, is_outage, is_temporary, uid};
use crate::checks::{Checked, Rules, check_all};
use crate::inventory::Inventory;
use crate::prune::{Data, Fate, fates};
use crate::report::{Action, Error, Identity, Problem, Reference, Report};
use crate::set::{Set, SetId};
use crate::target::Target;
use crate::write::write;

/// Reports what [`apply`] would do, and writes nothing. The warnings name the objects that would have to wait.
pub async fn check(api: &dyn Api, set: &Set) -> Result<Report, Error> {
    let mut pass = Pass::begin(api, &set.id).await?;
    Ok(pass.check(set).await?.1)
}

/// Makes the cluster match the set. Writes nothing if it already does, or if the API refuses any object.
pub async fn apply(api: &dyn Api, set: &Set) -> Result<Report, Error> {
    let mut pass = Pass::begin(api, &set.id).await?;
    let (Checked { steps, waiting, .. }, _) = pass.check(set).await?;
    pass.carry_out(steps, "").await?;
    pass.problems.extend(waiting);
    if pass.problems.is_empty() {
        pass.inventory.was_complete = true;
        pass.prune(Data::Keep).await;
    }
    pass.finish().await
}

/// Deletes the objects of a set. Does not wait for their pods or finalizers.
pub async fn remove(api: &dyn Api, id: &SetId, data: Data) -> Result<Report, Error> {
    remove_except(api, id, data, &[]).await
}

/// Like [`remove`], but the `spared` objects stay, also in the inventory.
#[doc(hidden)]
pub async fn remove_except(
    api: &dyn Api,
    id: &SetId,
    data: Data,
    spared: &[Reference],
) -> Result<Report, Error> {
    let mut pass = Pass::begin(api, id).await?;
    pass.staying = spared.iter().map(Reference::identity).collect();
    pass.prune(data).await;
    pass.finish().await
}

/// The objects that a set has applied. Some may have been deleted since.
pub async fn inventory(api: &dyn Api, id: &SetId) -> Result<Vec<Reference>, Error> {
    let inventory = Inventory::load(api, id).await.map_err(Error::refused)?;
    Ok(inventory
        .entries()
        .map(|entry| entry.object.clone())
        .collect())
}

pub(crate) struct Pass<'a> {
    pub(crate) api: &'a dyn Api,
    id: &'a SetId,
    pub(crate) inventory: Inventory<'a>,
    pub(crate) staying: BTreeSet<Identity>,
    /// Objects that are written, but do not join the set.
    pub(crate) unrecorded: BTreeSet<Identity>,
    /// Whether only the report is made.
    pub(crate) is_dry_run: bool,
    pub(crate) report: Report,
    pub(crate) problems: Vec<Problem>,
}

impl<'a> Pass<'a> {
    pub(crate) async fn begin(api: &'a dyn Api, id: &'a SetId) -> Result<Self, Error> {
        Ok(Self {
            api,
            id,
            inventory: Inventory::load(api, id).await.map_err(Error::refused)?,
            staying: BTreeSet::new(),
            unrecorded: BTreeSet::new(),
            is_dry_run: false,
            report: Report::default(),
            problems: Vec::new(),
        })
    }

    /// Tries all writes and deletions. Returns the steps, and the report that they should lead to.
    async fn check(&mut self, set: &'a Set) -> Result<(Checked<'a>, Report), Error> {
        let rules = Rules::of_whole(set, self.inventory.was_complete);
        let checked = Box::pin(check_all(self.api, set, rules)).await?;
        let spared = self
            .inventory
            .entries()
            .filter(|entry| (set.is_spared)(&entry.object));
        self.staying = spared.map(|entry| entry.object.identity()).collect();
        // A leader of 0.1.0 applies every hook, so it would run a pruned one again.
        let hooks = set.skipped().iter().filter_map(|hook| hook.object.as_ref());
        self.staying.extend(hooks.map(Reference::identity));
        self.report.warnings = set.skipped().to_vec();
        let mut forecast = self.report.clone();
        for (target, action) in &checked.steps {
            self.staying.insert(target.reference.identity());
            forecast.add(&target.reference, *action);
        }
        if !checked.waiting.is_empty() {
            forecast.warnings.extend_from_slice(&checked.waiting);
            return Ok((checked, forecast));
        }
        let fates = fates(
            self.api,
            self.id,
            &self.inventory,
            &self.staying,
            Data::Keep,
        )
        .await;
        for (object, fate) in fates.map_err(Error::refused)? {
            match fate {
                Fate::Delete(request) => match delete(self.api, dry_run(*request)).await {
                    Err(status) if !is_temporary(&status) => {
                        return Err(Error::refused(Problem::of("", &object, &status)));
                    }
                    // The pass may delete or fix the webhook that is in the way.
                    _ => forecast.add(&object, Action::Deleted),
                },
                Fate::Keep | Fate::Release => forecast.add(&object, Action::Kept),
                Fate::Hold(why) => forecast.held.push(Problem::new("", Some(&object), why)),
                Fate::Forget => {}
            }
        }
        Ok((checked, forecast))
    }

    /// Records the steps, and takes them. New entries belong to `part`.
    pub(crate) async fn carry_out(
        &mut self,
        mut steps: Vec<(Target<'_>, Action)>,
        part: &str,
    ) -> Result<(), Error> {
        for (target, action) in &steps {
            let uid = target.live_uid.clone();
            self.record(
                &target.reference,
                uid.filter(|_| *action != Action::Replaced),
            );
            if self.inventory.part_of(&target.reference).is_empty() {
                self.inventory.assign(&target.reference, part);
            }
        }
        // Only the inventory's own Namespace is written before the inventory.
        let home = steps.iter().position(|(target, action)| {
            *action == Action::Created && self.id.lives_in(&target.reference)
        });
        if let Some((target, action)) = home.map(|index| steps.remove(index)) {
            self.take(&target, action)
                .await
                .map_err(|status| Error::Incomplete(vec![target.problem(&status)]))?;
        }
        if let Err(problem) = self.save().await {
            return Err(if home.is_some() {
                Error::Incomplete(vec![problem])
            } else {
                Error::refused(problem)
            });
        }
        for (target, action) in steps {
            if let Err(status) = self.take(&target, action).await {
                let mut problem = target.problem(&status);
                // Its Namespace or its definition is among the objects that have failed or wait.
                problem.is_temporary |= status.code == 404;
                self.problems.push(problem);
                if is_outage(&status) {
                    break;
                }
            }
        }
        Ok(())
    }

    fn record(&mut self, object: &Reference, uid: Option<String>) {
        if !self.unrecorded.contains(&object.identity()) {
            self.inventory.record(object, uid);
        }
    }

    pub(crate) async fn save(&mut self) -> Result<(), Problem> {
        if self.is_dry_run {
            return Ok(());
        }
        self.inventory.save(self.api).await
    }

    async fn take(&mut self, target: &Target<'_>, action: Action) -> Result<(), Status> {
        if action != Action::Unchanged && !self.is_dry_run {
            let written = Box::pin(write(self.api, target, action)).await?;
            self.record(&target.reference, Some(uid(&written.object).to_owned()));
            for warning in target.warnings.iter().chain(&written.warnings) {
                self.report.warnings.push(Problem::new(
                    target.origin,
                    Some(&target.reference),
                    warning,
                ));
            }
        }
        self.report.add(&target.reference, action);
        Ok(())
    }

    /// Decides anew, because the writes may have changed owners and served versions. Stops at the first error, so that
    /// the inventory outlives all that it lists.
    pub(crate) async fn prune(&mut self, data: Data) {
        let fates = match fates(self.api, self.id, &self.inventory, &self.staying, data).await {
            Ok(fates) => fates,
            Err(problem) => return self.problems.push(problem),
        };
        for (object, fate) in fates {
            match fate {
                Fate::Delete(mut request) => {
                    request.options.dry_run = self.is_dry_run;
                    if let Err(status) = delete(self.api, *request).await {
                        return self.problems.push(Problem::of("", &object, &status));
                    }
                    self.report.add(&object, Action::Deleted);
                }
                Fate::Keep => {
                    self.report.add(&object, Action::Kept);
                    continue;
                }
                Fate::Hold(why) => {
                    self.report.held.push(Problem::new("", Some(&object), why));
                    continue;
                }
                Fate::Release => self.report.add(&object, Action::Kept),
                Fate::Forget => {}
            }
            self.inventory.forget(&object);
        }
    }

    async fn finish(mut self) -> Result<Report, Error> {
        self.problems
            .extend(self.inventory.save(self.api).await.err());
        if self.problems.is_empty() {
            Ok(self.report)
        } else {
            Err(Error::Incomplete(self.problems))
        }
    }
}

#[cfg(test)]
mod tests;
