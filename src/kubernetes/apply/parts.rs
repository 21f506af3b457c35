//! A set whose *parts* succeed or fail on their own, as the folders of a repository do.
//!
//! The parts share one inventory and one field manager, so an object moves between them without a write. Each entry
//! names the part that answers for it. An object leaves when that part is applied without it, and no other declares it.
//! But it may have moved to a part that has changed at the same time, and cannot be read. The inventory records such
//! parts as *holds* on the object, which is pruned only when none of them fails any more.

mod needs;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use kagero_trust::ClusterSecret;
use serde_json::json;

use self::needs::Needs;
use crate::annotations::Hook;
use crate::api::Api;
use crate::checks::{Checked, Rules, check_all};
use crate::inventory::Entry;
use crate::kinds::{Kinds, Stage};
use crate::pass::Pass;
use crate::prune::Data;
use crate::report::{Action, Error, Identity, Problem, Reference, Report};
use crate::set::{Object, Set, SetId, duplicates};

/// Bounds the size of an entry. In place of more holds it has [`ANY_PART`].
const HOLDS_MAX: usize = 8;
const ANY_PART: &str = "";

/// Objects that are applied together, or not at all.
pub struct Part {
    /// Unique in the set.
    pub name: String,
    /// Its objects, each with its namespace. If it cannot be read: those in its sound files, which may lack a namespace.
    pub content: Result<Vec<Object>, Vec<Reference>>,
    /// Whether it differs from a version that had failed when objects were last pruned.
    pub has_changed: bool,
    /// Whether it has ever been applied in full.
    pub was_complete: bool,
    /// Whether the cluster is known to have it, so that it is not checked again.
    pub is_settled: bool,
}

/// What became of one part.
#[derive(Default)]
pub struct Outcome {
    /// What was done, or would be.
    pub report: Report,
    /// What was not.
    pub problems: Vec<Problem>,
    /// Whether a mistake has kept all its objects from being written.
    pub is_refused: bool,
    /// The objects that conflict with the cluster's, if it has no other problems.
    conflicts: Option<Vec<Reference>>,
}

/// The whole set.
pub struct Parts {
    /// Names the inventory.
    pub id: SetId,
    /// The parts. Where two disagree about a new object, the first has it.
    pub parts: Vec<Part>,
    /// Gives ServiceAccounts their UIDs.
    pub secret: Option<ClusterSecret>,
    /// Whether nothing is written.
    pub is_dry_run: bool,
    /// Whether objects may be pruned. Not while a part is about to be read, because they may have moved there.
    pub is_pruning_due: bool,
}

/// Each object, with the parts that declare it.
type Declarations<'a> = BTreeMap<Identity, Vec<(&'a str, &'a Object)>>;

struct Run<'a> {
    set: &'a Parts,
    declarations: Declarations<'a>,
    pass: Pass<'a>,
    outcomes: BTreeMap<String, Outcome>,
    /// Hooks, which are neither written nor pruned.
    spared: BTreeSet<Identity>,
}

impl Part {
    /// Whether `object` may have moved here. It may have another name in a new part, if its own `is_gone`.
    fn may_have_got(&self, object: &Reference, is_gone: bool) -> bool {
        let Err(known) = &self.content else {
            return self.has_changed && is_gone && !self.was_complete;
        };
        let is_it = |it: &Reference| {
            (&it.kind, &it.name) == (&object.kind, &object.name)
                && (it.namespace.is_empty()
                    || object.namespace.is_empty()
                    || it.namespace == object.namespace)
        };
        self.has_changed || known.iter().any(is_it)
    }
}

impl Parts {
    /// Has an outcome for each part that was tried, and for each absent one that still has objects.
    pub async fn apply(&mut self, api: &dyn Api) -> Result<BTreeMap<String, Outcome>, Error> {
        self.clear_needless_namespaces(api).await?;
        let mut spared = BTreeSet::new();
        for objects in self.parts.iter_mut().flat_map(|part| &mut part.content) {
            let hooks = objects.extract_if(.., |it| {
                matches!(Hook::of(it.value()), Some(Hook::Skipped(_)))
            });
            spared.extend(hooks.map(|it| it.reference.identity()));
        }
        let mut run = Run {
            spared,
            set: self,
            declarations: self.declarations(),
            pass: Pass::begin(api, &self.id).await?,
            outcomes: BTreeMap::new(),
        };
        run.pass.is_dry_run = self.is_dry_run;
        run.assign_entries();
        let mut readable: Vec<_> = self.readable().collect();
        let defines = |object: &Object| object.reference.stage() == Stage::Definitions;
        readable.sort_by_key(|(_, objects)| !objects.iter().any(defines));
        for (part, objects) in readable {
            if !part.is_settled {
                let outcome = Box::pin(run.apply_part(part, objects)).await;
                run.outcomes.insert(part.name.clone(), outcome);
            }
        }
        run.assign_entries();
        if self.is_pruning_due {
            Box::pin(run.prune()).await;
        }
        run.pass.save().await.map_err(Error::refused)?;
        Ok(run.outcomes)
    }

    /// Only a custom kind's definition says whether its objects have a namespace.
    async fn clear_needless_namespaces(&mut self, api: &dyn Api) -> Result<(), Error> {
        let mut kinds = Kinds::new(api);
        for object in self.readable().flat_map(|(_, objects)| objects) {
            if object.reference.stage() == Stage::Definitions {
                kinds.define(object.value());
            }
        }
        for object in self
            .parts
            .iter_mut()
            .flat_map(|part| &mut part.content)
            .flatten()
        {
            let versions = kinds
                .versions(object.reference.group(), &object.reference.kind)
                .await;
            let problem = |status| Problem::of(object.origin(), &object.reference, &status);
            if versions
                .map_err(problem)
                .map_err(Error::refused)?
                .iter()
                .any(|it| !it.is_namespaced)
            {
                object.reference.namespace.clear();
            }
        }
        Ok(())
    }

    fn readable(&self) -> impl Iterator<Item = (&Part, &[Object])> {
        let parts = self.parts.iter();
        parts.filter_map(|part| Some((part, part.content.as_deref().ok()?)))
    }

    fn find(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.name == name)
    }

    fn is_unreadable(&self, name: &str) -> bool {
        self.find(name).is_some_and(|part| part.content.is_err())
    }

    fn declarations(&self) -> Declarations<'_> {
        let mut declarations = Declarations::new();
        for (part, objects) in self.readable() {
            for object in objects {
                let declaring = declarations.entry(object.reference.identity());
                declaring.or_default().push((&part.name, object));
            }
        }
        declarations
    }
}

impl<'a> Run<'a> {
    /// The declaration that counts: that of the part which has the object, or else the first.
    fn winner(&self, object: &Reference) -> Option<(&'a str, &'a Object)> {
        let declaring = self.declarations.get(&object.identity())?;
        let holder = self.pass.inventory.part_of(object);
        let own = declaring.iter().find(|(part, _)| *part == holder);
        own.or(declaring.first()).copied()
    }

    fn entries(&self) -> Vec<(Reference, String)> {
        let entries = self.pass.inventory.entries();
        entries
            .map(|entry| (entry.object.clone(), entry.part.clone()))
            .collect()
    }

    fn assign_entries(&mut self) {
        for (object, holder) in self.entries() {
            if let Some((part, _)) = self.winner(&object)
                && !self.set.is_unreadable(&holder)
            {
                self.pass.inventory.assign(&object, part);
            }
        }
    }

    /// Whether it has more than conflicts.
    fn is_failing(&self, part: &Part) -> bool {
        let outcome = self.outcomes.get(&part.name);
        part.content.is_err()
            || outcome.is_some_and(|it| !it.problems.is_empty() && it.conflicts.is_none())
    }

    async fn apply_part(&mut self, part: &Part, objects: &[Object]) -> Outcome {
        let mut conflicts = Vec::new();
        let result = self.write_part(part, objects, &mut conflicts).await;
        let mut problems = take(&mut self.pass.problems);
        problems.extend_from_slice(result.as_ref().err().map_or(&[], Error::problems));
        let objects = conflicts.iter().filter_map(|it| it.object.clone());
        let only_conflicts = problems.is_empty().then(|| objects.collect());
        problems.extend(conflicts);
        Outcome {
            report: take(&mut self.pass.report),
            problems,
            is_refused: matches!(result, Err(Error::Refused(_))),
            conflicts: only_conflicts,
        }
    }

    async fn write_part(
        &mut self,
        part: &Part,
        objects: &[Object],
        conflicts: &mut Vec<Problem>,
    ) -> Result<(), Error> {
        let mut own = without_repeats(objects)?;
        own.retain(|object| match self.winner(&object.reference) {
            Some((_, other)) if !other.equals(object) => {
                conflicts.push(object.problem(format!(
                    "{} declares it otherwise, and has it; remove one, or make them equal",
                    other.origin()
                )));
                false
            }
            _ => true,
        });
        let needed = self.prerequisites(&own).await?;
        let implied: BTreeSet<_> = needed.iter().map(|it| it.reference.identity()).collect();
        own.extend(needed);
        let mut set = Set::of_any(self.set.id.clone(), own)?;
        set.secret.clone_from(&self.set.secret);
        let rules = Rules::of_part(part.was_complete);
        let Checked {
            mut steps,
            waiting,
            conflicts: found,
        } = Box::pin(check_all(self.pass.api, &set, rules)).await?;
        conflicts.extend(found);
        steps.retain(|(target, action)| {
            let holder = self.pass.inventory.part_of(&target.reference);
            let overwrites = matches!(action, Action::Updated | Action::Replaced);
            if overwrites && self.set.is_unreadable(holder) {
                let why = format!("it belongs to {holder}, which cannot be read now");
                conflicts.push(Problem::new(target.origin, Some(&target.reference), why));
                return false;
            }
            true
        });
        self.pass.unrecorded = implied;
        self.pass.carry_out(steps, &part.name).await?;
        self.pass.problems.extend(waiting);
        Ok(())
    }

    /// The Namespaces that `objects` need and the cluster lacks, as another part declares them, or bare. A dry run also
    /// needs the definitions that other parts would have written.
    async fn prerequisites(&self, objects: &[Object]) -> Result<Vec<Object>, Error> {
        let mut needed = BTreeMap::new();
        for object in objects {
            let namespace = &object.reference.namespace;
            if !namespace.is_empty() {
                let bare = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
                let bare = Object::new(object.origin(), bare).map_err(Error::refused)?;
                let declared = self.winner(&bare.reference).map(|(_, it)| it.clone());
                needed.insert(bare.reference.identity(), declared.unwrap_or(bare));
            }
        }
        if self.set.is_dry_run {
            let declared = self.declarations.values().map(|declaring| declaring[0].1);
            let used = declared.filter(|it| objects.iter().any(|object| it.defines(object)));
            needed.extend(used.map(|it| (it.reference.identity(), it.clone())));
        }
        for object in objects {
            needed.remove(&object.reference.identity());
        }
        let (mut kinds, mut absent) = (Kinds::new(self.pass.api), Vec::new());
        for object in needed.into_values() {
            let live = kinds.read(&object.reference).await;
            let problem = |status| Problem::of(object.origin(), &object.reference, &status);
            if live.map_err(problem).map_err(Error::refused)?.is_none() {
                absent.push(object);
            }
        }
        Ok(absent)
    }

    /// Part by part, so that an object which cannot be deleted holds up only its own.
    async fn prune(&mut self) {
        for (holder, mut objects) in self.leaving() {
            let outcome = self.outcomes.entry(holder).or_default();
            let conflicts = outcome.conflicts.as_deref().unwrap_or_default();
            let needs = match Needs::find(self.pass.api, conflicts, &objects).await {
                Ok(needs) => needs,
                Err(problem) => {
                    outcome.problems.push(problem);
                    continue;
                }
            };
            let why =
                "an object of its folder is not applied, and that one's last version needs it";
            let needed = objects.extract_if(.., |it| needs.include(it));
            let held = &mut outcome.report.held;
            held.extend(needed.map(|it| Problem::new("", Some(&it), why)));
            let objects: BTreeSet<_> = objects.iter().map(Reference::identity).collect();
            let all = self.pass.inventory.entries();
            let others = all.map(|entry| entry.object.identity());
            self.pass.staying = others.filter(|it| !objects.contains(it)).collect();
            self.pass.prune(Data::Keep).await;
            outcome.report.changes.append(&mut self.pass.report.changes);
            outcome.report.held.append(&mut self.pass.report.held);
            outcome.problems.append(&mut self.pass.problems);
        }
    }

    /// The objects that have left each part and that no failing part holds. Records the holds on the others.
    fn leaving(&mut self) -> BTreeMap<String, Vec<Reference>> {
        let set = self.set;
        let failing: Vec<_> = set.parts.iter().filter(|it| self.is_failing(it)).collect();
        let mut leaving = BTreeMap::<_, Vec<_>>::new();
        for (object, holder) in self.entries() {
            let is_declared =
                self.winner(&object).is_some() || self.spared.contains(&object.identity());
            let Some(Entry {
                held_by, has_left, ..
            }) = self.pass.inventory.entry_mut(&object)
            else {
                continue;
            };
            if is_declared {
                held_by.clear();
                *has_left = false;
                continue;
            }
            // What has left a failing part is not known, so each of its objects gets holds when it changes.
            let own = failing.iter().find(|it| it.name == holder);
            let (may_move, is_gone) = (
                !*has_left && own.is_none_or(|it| it.has_changed),
                set.find(&holder).is_none(),
            );
            let holds_it = |it: &&&Part| {
                held_by
                    .iter()
                    .any(|name| *name == it.name || name == ANY_PART)
                    || (may_move && it.may_have_got(&object, is_gone))
            };
            let others = failing
                .iter()
                .filter(|it| it.name != holder && !object.is_data());
            let found: Vec<_> = others.filter(holds_it).map(|it| it.name.clone()).collect();
            let why = found
                .first()
                .map(|part| format!("it may have moved to {part}, which fails"));
            *held_by = if found.len() > HOLDS_MAX {
                vec![ANY_PART.to_owned()]
            } else {
                found
            };
            if own.is_some() {
                continue;
            }
            if let Some(why) = why {
                let outcome = self.outcomes.entry(holder).or_default();
                outcome
                    .report
                    .held
                    .push(Problem::new("", Some(&object), why));
            } else {
                *has_left = true;
                leaving.entry(holder).or_default().push(object);
            }
        }
        leaving
    }
}

/// Keeps one of several equal objects, and refuses unequal ones of the same name.
fn without_repeats(objects: &[Object]) -> Result<Vec<Object>, Error> {
    let (mut first, mut kept) = (BTreeMap::new(), Vec::new());
    for object in objects {
        let earlier = first.insert(object.reference.identity(), object);
        if !earlier.is_some_and(|earlier| earlier.equals(object)) {
            kept.push(object.clone());
        }
    }
    let problems = duplicates(kept.iter().map(|it| (it.origin(), &it.reference)));
    if problems.is_empty() {
        Ok(kept)
    } else {
        Err(Error::Refused(problems))
    }
}
