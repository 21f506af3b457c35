//! Serves the [`RestoreOrder`] of a claim's user: has the next folder filled ahead, and hands over to `refill.rs`.

use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_records::claim_backups::Backup;
use kagero_records::claim_requests::{
    OVERTAKEN, RESTORE_ANSWER, RestoreAnswer, RestoreOrder, RestoreStep, generation_ahead,
};
use kagero_resource::cache::claim_phase::{FillAhead, Phase, Progress, refilled_generation};
use kagero_resource::cache::nodes::is_ready;
use serde_json::{Value, json};

use super::claims::ClaimReconciler;
use super::refill::{origin, record_of, refill_generation};

impl ClaimReconciler<'_> {
    /// Takes the next step for a bound claim. Returns whether it writes.
    pub(super) fn serve_restore_order(&mut self, volume: &PersistentVolume) -> bool {
        let meta = &self.claim.metadata;
        match (RestoreOrder::of(meta), RestoreAnswer::of(meta)) {
            (None, None) => return false,
            (Some(order), Some(answer)) if order.id == answer.id => {
                let fits = order.check_fits(meta);
                return self.follow_order(volume, order, fits, answer);
            }
            (Some(order), _) => {
                let answer = self.first_answer(volume, order);
                self.answer_order(&answer);
            }
            (None, Some(answer)) => match Phase::of_volume(volume) {
                Phase::FillingAhead(ahead, _) if ahead.generation == answer.generation => {
                    self.enter(&Phase::Settled, Some(volume));
                }
                _ => self.annotate(RESTORE_ANSWER, &Value::Null),
            },
        }
        true
    }

    fn answer_order(&mut self, answer: &RestoreAnswer) {
        self.annotate(RESTORE_ANSWER, &json!(answer).to_string().into());
    }

    /// The node checks whether the claim may read the backup.
    fn first_answer(&self, volume: &PersistentVolume, order: RestoreOrder) -> RestoreAnswer {
        let (backup, record) = (
            Backup::parse(&order.backup),
            record_of(self.cache, self.key),
        );
        let backup = backup.filter(|it| it.claim.namespace == self.key.namespace);
        let (claim, now) = ((self.claim, Some(volume)), self.events.now);
        let least = refill_generation(claim, &record, backup.as_ref(), now);
        RestoreAnswer {
            id: order.id,
            generation: generation_ahead(volume, least),
            step: match backup {
                Some(_) => RestoreStep::Ordered,
                None => RestoreStep::Failed("it names no backup of this namespace".to_owned()),
            },
        }
    }

    fn follow_order(
        &mut self,
        volume: &PersistentVolume,
        RestoreOrder { backup, switch, .. }: RestoreOrder,
        fits: Result<(), String>,
        answer: RestoreAnswer,
    ) -> bool {
        let failed = |why: &str| RestoreStep::Failed(why.to_owned());
        let generation = answer.generation;
        let own = FillAhead { backup, generation };
        let has_switched = refilled_generation(&self.claim.metadata) >= generation
            && origin(volume).is_some_and(|used| used.object() == own.backup);
        let step = match (&answer.step, Phase::of_volume(volume)) {
            (RestoreStep::Switched | RestoreStep::Failed(_), _) => return false,
            _ if has_switched => RestoreStep::Switched,
            _ if fits.is_err() => RestoreStep::Failed(fits.err().unwrap_or_default()),
            _ if !self.node_of(volume).is_some_and(is_ready) => {
                failed("its data is not in a folder of a ready node")
            }
            (RestoreStep::Filled, Phase::FillingAhead(ahead, Progress::Filled))
                if ahead == own && switch =>
            {
                self.enter(&Phase::GivenUp(Some(own.backup)), Some(volume));
                return true;
            }
            (_, Phase::FillingAhead(ahead, progress)) if ahead == own => match progress {
                Progress::Ordered => RestoreStep::Ordered,
                Progress::Filling => RestoreStep::Filling,
                Progress::Filled => RestoreStep::Filled,
                Progress::Failed(why) => RestoreStep::Failed(why),
            },
            (RestoreStep::Ordered, phase) if may_begin(&phase, generation) => {
                self.enter(&Phase::FillingAhead(own, Progress::Ordered), Some(volume));
                return true;
            }
            _ => failed(OVERTAKEN),
        };
        let is_news = step != answer.step;
        if is_news {
            self.answer_order(&RestoreAnswer { step, ..answer });
        }
        is_news
    }
}

fn may_begin(phase: &Phase, generation: u64) -> bool {
    match phase {
        Phase::FillingAhead(other, _) => other.generation < generation,
        other => *other == Phase::Settled,
    }
}

#[cfg(test)]
mod tests {
    use kagero_records::claim_requests::{RESTORE_REQUEST, present_data};
    use kagero_resource::cache::storage::RESTORE_FROM;

    use super::super::WRITER;
    use super::super::attach_tests::{
        annotate, annotation, backup, create_volume, read_claim, settle_leader,
    };
    use super::super::follow_tests::read_volume;
    use super::super::local_path::folder_name;
    use super::super::tests::{CLAIM_KEY, phase, world_with_bound_claim};
    use super::*;
    use crate::world::World;

    fn order(world: &mut World, backup: &str, switch: bool) {
        let replaces = present_data(&read_claim(world).metadata);
        let order = json!({"id": "1", "backup": backup, "replaces": replaces, "switch": switch});
        annotate(world, RESTORE_REQUEST, &order.to_string());
    }

    fn step(world: &World) -> RestoreStep {
        RestoreAnswer::of(&read_claim(world).metadata).unwrap().step
    }

    /// A claim whose node has answered its order so. Also returns the volume's key and the backup's name.
    fn filled(progress: Progress) -> (World, String, String) {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let name = backup(&read_claim(&world), 1, 0).object();
        order(&mut world, &name, false);
        assert_eq!(step(&world), RestoreStep::Ordered);
        let volume = read_volume(&world, &volume_key);
        let phase = Phase::FillingAhead(FillAhead::of(&volume.metadata).unwrap().0, progress);
        world.submit(&phase.volume_entry(&volume).request(&WRITER));
        settle_leader(&mut world);
        (world, volume_key, name)
    }

    #[test]
    fn a_claim_takes_the_filled_folder_only_when_its_user_says_so() {
        let (mut world, _, name) = filled(Progress::Filled);
        assert_eq!(step(&world), RestoreStep::Filled);
        assert_eq!(phase(&world, CLAIM_KEY), "Bound");
        order(&mut world, &name, true);
        assert_eq!(phase(&world, CLAIM_KEY), "Pending");
        let folder = folder_name("pvc-x", &read_claim(&world).metadata);
        create_volume(&mut world, &folder, Some((RESTORE_FROM, &name)));
        assert_eq!(step(&world), RestoreStep::Switched);
        annotate(&mut world, RESTORE_ANSWER, "");
        assert!(
            matches!(step(&world), RestoreStep::Failed(_)),
            "obeyed once"
        );
    }

    #[test]
    fn an_order_that_was_copied_from_another_claim_is_refused() {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let name = backup(&read_claim(&world), 1, 0).object();
        let order = json!({"id": "1", "backup": name, "replaces": "other/0", "switch": true});
        annotate(&mut world, RESTORE_REQUEST, &order.to_string());
        assert!(matches!(step(&world), RestoreStep::Failed(_)));
        let volume = read_volume(&world, &volume_key);
        assert_eq!(FillAhead::of(&volume.metadata), None);
    }

    #[test]
    fn a_failed_or_withdrawn_order_leaves_the_claim_as_it_is() {
        let (mut world, volume_key, name) = filled(Progress::Failed("full".to_owned()));
        order(&mut world, &name, true);
        assert_eq!(step(&world), RestoreStep::Failed("full".to_owned()));
        annotate(&mut world, RESTORE_REQUEST, "");
        let volume = read_volume(&world, &volume_key);
        assert_eq!(
            Phase::of(&read_claim(&world), Some(&volume)),
            Phase::Settled
        );
        assert_eq!(annotation(&world, RESTORE_ANSWER), Value::Null);
    }

    #[test]
    fn a_backup_of_another_namespace_is_refused() {
        let (mut world, volume_key) = world_with_bound_claim(None);
        let mut foreign = backup(&read_claim(&world), 1, 0);
        foreign.claim.namespace = "bank".to_owned();
        order(&mut world, &foreign.object(), true);
        assert!(matches!(step(&world), RestoreStep::Failed(_)));
        assert_eq!(
            FillAhead::of(&read_volume(&world, &volume_key).metadata),
            None
        );
    }
}
