//! Tests of `JoinerCore::step`, without an actor and without a clock.

use kagero_protocol::standing::{Memory, Standing};

use super::super::founding::{Failure, Loaded, NewEpoch};
use super::super::phases::{Answers, NotAdmitted, Stores};
use super::super::restore_plan::RestorePlan;
use super::successors::disk;
use super::*;

struct Snapshot;

impl Loaded for Snapshot {
    fn is_empty(&self) -> bool {
        false
    }

    fn is_for(&self, _: Option<&RestorePlan>) -> bool {
        true
    }
}

/// The first of three seeds, and its time.
struct Seed {
    core: JoinerCore<Snapshot>,
    now: Duration,
}

fn empty_seeds() -> BTreeMap<String, Identity> {
    answers(&[1, 2, 3].map(|seed| (seed, seed.into(), None, false)))
}

impl Seed {
    fn new(has_archive: bool) -> Self {
        let config = JoinerConfig {
            id: PeerId(1),
            contact: contact(1),
            seeds: empty_seeds().into_keys().collect(),
            init: false,
            voters_wanted: 3,
        };
        let stores = Stores {
            has_archive,
            has_other: false,
        };
        let setup = Setup {
            stores: Some(stores),
            ..Setup::default()
        };
        Self {
            core: JoinerCore::new(config, setup),
            now: Duration::ZERO,
        }
    }

    fn facts(&self) -> Facts<'static> {
        Facts {
            now: self.now,
            ..Facts::default()
        }
    }

    fn step(&mut self, input: Input<Snapshot>) -> Vec<Effect<Snapshot>> {
        self.core.step(input, self.facts(), &mut || OUR_CLUSTER)
    }

    fn end(&mut self, outcome: Outcome<Snapshot>) -> Vec<Effect<Snapshot>> {
        self.step(Input::Ended(outcome))
    }

    /// A round with these answers, after so many seconds.
    fn round(
        &mut self,
        seconds: u64,
        identities: BTreeMap<String, Identity>,
    ) -> Vec<Effect<Snapshot>> {
        self.now += Duration::from_secs(seconds);
        assert!(matches!(self.step(Input::Tick)[..], [Effect::Ask]));
        self.end(Outcome::Asked(Answers {
            identities,
            ..Answers::default()
        }))
    }

    fn inviting() -> Self {
        let mut seed = Self::new(false);
        assert!(seed.round(0, empty_seeds()).is_empty());
        let effects = seed.round(3, empty_seeds());
        assert!(matches!(effects[..], [Effect::Invite(..)]));
        seed
    }

    fn claiming(init: bool) -> Self {
        let mut seed = Self::new(true);
        assert!(seed.round(0, empty_seeds()).is_empty());
        seed.core.config.init = init;
        let effects = seed.round(3, empty_seeds());
        assert!(matches!(effects[..], [Effect::Load(None)]));
        assert!(seed.end(Outcome::Loaded(Ok(Snapshot))).is_empty());
        let effects = seed.round(0, empty_seeds());
        assert!(matches!(effects[..], [Effect::Survey(_)]));
        assert!(!seed.core.join_state(seed.now).is_bootstrapping);
        let effects = seed.end(Outcome::Surveyed(Snapshot, Ok(empty_seeds())));
        assert!(matches!(effects[..], [Effect::Claim(..)]));
        seed
    }
}

fn seed_3_accepts(vetoed: bool) -> Outcome<Snapshot> {
    let accepted = vec![PeerId(3)];
    Outcome::Invited(BootstrapReplies { accepted, vetoed })
}

#[test]
fn a_claimant_says_that_it_is_bootstrapping_and_starts_nothing_else() {
    let mut seed = Seed::claiming(false);
    assert!(matches!(seed.core.phase, Phase::Claiming { .. }));
    assert!(seed.core.join_state(seed.now).is_bootstrapping);
    assert!(seed.step(Input::Tick).is_empty());
    let effects = seed.end(Outcome::Claimed(Ok(NewEpoch::First(cluster(9)))));
    assert!(matches!(&effects[..], [Effect::Invite((id, _), _)] if *id == cluster(9)));
}

#[test]
fn a_claimed_epoch_is_given_up_if_a_leader_has_called_meanwhile() {
    let mut seed = Seed::claiming(true);
    seed.step(Input::LeaderCalled(contact(4).address));
    let claimed = Outcome::Claimed(Ok(NewEpoch::First(cluster(9))));
    assert!(seed.end(claimed).is_empty());
    let state = seed.core.join_state(seed.now);
    assert_eq!((state.cluster, state.is_bootstrapping), (None, false));
}

#[test]
fn a_lost_claim_is_tried_again_after_a_pause_but_never_with_init() {
    for (init, is_retried) in [(false, true), (true, false)] {
        let mut seed = Seed::claiming(init);
        seed.end(Outcome::Claimed(Err(Failure::ClaimLost("lost".into()))));
        assert!(seed.round(1, empty_seeds()).is_empty());
        let effects = seed.round(1, empty_seeds());
        assert_eq!(matches!(effects[..], [Effect::Load(None)]), is_retried);
    }
}

/// Seed 3 accepts the new cluster, while a leader contacts seed 2. Seeds 1 and 3 are a majority, but they must not
/// start, because a cluster already exists.
#[test]
fn a_bootstrap_is_abandoned_when_a_seed_knows_a_living_cluster() {
    let mut seed = Seed::inviting();
    assert!(seed.end(seed_3_accepts(true)).is_empty());
    let refused = seed
        .core
        .check_invitation(&bootstrap_attempt(), seed.facts());
    assert!(matches!(refused, Err(BootstrapRefused::ClusterExists(_))));
    let effects = Seed::inviting().end(seed_3_accepts(false));
    assert!(matches!(effects[..], [Effect::Enter(id, Some(_))] if id == cluster(OUR_CLUSTER)));
}

/// The member must exit instead of waiting, because only a new process can join another cluster.
#[test]
fn a_member_exits_if_its_new_cluster_can_never_elect_a_leader() {
    let exits = |identities: &[(u16, u64, Option<u64>, bool)]| {
        let mut seed = Seed::inviting();
        seed.end(seed_3_accepts(false));
        let effects = seed.round(0, answers(identities));
        effects.iter().any(|it| matches!(it, Effect::Exit(_)))
    };
    let own = (1, 1, Some(OUR_CLUSTER), false);
    let (alive, restarted) = ((2, 2, Some(OUR_CLUSTER), false), (2, 22, None, false));
    let in_other_cluster = (3, 3, Some(OTHER_CLUSTER), true);
    assert!(
        !exits(&[own, alive, in_other_cluster]),
        "two voters can elect a leader"
    );
    assert!(!exits(&[own, restarted]), "the silent seed may still vote");
    assert!(exits(&[own, restarted, in_other_cluster]));
}

#[test]
fn an_admitted_node_asks_again_only_after_a_while_without_a_leader() {
    let running = || answers(&[(2, 2, Some(OUR_CLUSTER), true)]);
    let is_rejoin = |effects: Vec<Effect<Snapshot>>| match effects[..] {
        [Effect::Join { is_rejoin, .. }] => is_rejoin,
        _ => panic!("the node should ask for admission"),
    };
    let mut seed = Seed::new(false);
    assert!(!is_rejoin(seed.round(0, running())));
    seed.end(Outcome::Joined(Ok(cluster(OUR_CLUSTER))));
    seed.step(Input::SessionOpened);
    seed.now += Duration::from_secs(60);
    assert!(seed.step(Input::Tick).is_empty());
    seed.step(Input::SessionClosed);
    assert!(seed.step(Input::Tick).is_empty());
    assert!(is_rejoin(seed.round(5, running())));
    let effects = seed.end(Outcome::Joined(Err(NotAdmitted::Superseded("late".into()))));
    assert!(matches!(effects[..], [Effect::Exit(_)]));
}

#[test]
#[should_panic(expected = "an outcome must belong to the present phase")]
fn an_outcome_of_another_phase_is_a_bug() {
    Seed::inviting().end(Outcome::Loaded(Ok(Snapshot)));
}

/// Whether node 1 ends its process. It was a voter beside node 2, and was admitted again, but has got no state.
fn steps_aside(change: impl Fn(&mut Identity)) -> bool {
    let mut seed = Seed::new(false);
    seed.round(0, answers(&[(2, 2, Some(OUR_CLUSTER), true)]));
    seed.end(Outcome::Joined(Ok(cluster(OUR_CLUSTER))));
    let mut identities = answers(&[(1, 1, Some(OUR_CLUSTER), false), (2, 22, None, false)]);
    let memories = [voters_disk(), Memory::default()];
    for (identity, memory) in identities.values_mut().zip(memories) {
        keep(identity, memory);
    }
    change(identities.get_mut(&contact(2).address).unwrap());
    let mut ends_after = |seconds| match seed.round(seconds, identities.clone())[..] {
        [Effect::Exit(_)] => true,
        [Effect::Join { .. }] => {
            let refusal = NotAdmitted::Temporary("no leader".into());
            seed.end(Outcome::Joined(Err(refusal)));
            false
        }
        _ => false,
    };
    assert!(!ends_after(5), "a leader gets the time to call");
    ends_after(LEADER_CONTACT_TTL.as_secs())
}

fn voters_disk() -> Memory {
    disk((0, 9), &[[1, 1, 1], [2, 2, 2]], &[])
}

fn keep(identity: &mut Identity, memory: Memory) {
    identity.standing = Some(Box::new(Standing {
        memory: Some(memory),
        ..Standing::default()
    }));
}

#[test]
fn a_process_without_a_replica_ends_only_if_that_lets_a_restore_begin() {
    assert!(steps_aside(|_| {}), "the leader has lost its disk");
    let restores_alone = |it: &mut Identity| keep(it, disk((1, 9), &[[2, 2, 2]], &[]));
    assert!(!steps_aside(restores_alone));
    let is_stranger = |it: &mut Identity| it.contact = contact(4);
    assert!(!steps_aside(is_stranger));
    let has_replica = |it: &mut Identity| {
        it.cluster = Some(cluster(OUR_CLUSTER));
        it.peer_addresses = vec![contact(2).address];
    };
    assert!(!steps_aside(has_replica));
}
