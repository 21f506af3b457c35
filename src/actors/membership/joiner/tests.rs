//! Tests of how the joiner acts on the seeds' answers, and of a bootstrapping seed that dies midway.

use std::collections::BTreeMap;

use actix::prelude::*;

use super::apis::FindApis;
use super::*;
use crate::actors::membership::formation::first_configuration;
use crate::actors::protocol::recovery::{MakePromise, Promise};
use crate::actors::testing::host::contact;
use crate::actors::testing::network::Wires;
use crate::actors::testing::peer::silent_peer;
use crate::actors::testing::seed::serve_identity;

const OURS: u64 = 1;
const OTHERS: u64 = 2;

fn cluster(id: u64) -> ClusterId {
    ClusterId { id, epoch: 0 }
}

/// The joiner of node `me`, with all three seeds.
fn joiner(me: u16) -> Joiner {
    joiner_on(&Wires::default(), me)
}

fn joiner_on(wires: &Wires, me: u16) -> Joiner {
    let introduction = Introduction {
        id: PeerId(me.into()),
        contact: contact(me),
        seeds: (1..=3).map(|seed| contact(seed).address).collect(),
        init: false,
        voters_wanted: 3,
    };
    let rpc_client = RpcClient::new(wires.network()).start();
    let entropy = Entropy::from_seed(1);
    Joiner::new(introduction, rpc_client, silent_peer().recipient(), entropy)
}

/// Builds the seeds' answers. Each tuple is (seed number, process id, cluster id, whether the seed knows a leader).
fn answers(identities: &[(u16, u64, Option<u64>, bool)]) -> BTreeMap<String, Identity> {
    let identity = |&(seed, id, cluster_id, has_leader): &(u16, u64, Option<u64>, bool)| {
        let contact = contact(seed);
        let leader = has_leader.then(|| "somewhere".to_owned());
        let (id, cluster, apis) = (PeerId(id), cluster_id.map(cluster), Vec::new());
        (
            contact.address.clone(),
            Identity {
                id,
                contact,
                cluster,
                leader,
                apis,
                replicas: Vec::new(),
                members: Vec::new(),
                called: false,
                bootstraps: false,
            },
        )
    };
    identities.iter().map(identity).collect()
}

fn attempt() -> (ClusterId, Configuration) {
    let seeds = (1..=3).map(|seed| (PeerId(seed.into()), contact(seed)));
    (cluster(OURS), first_configuration(seeds.collect(), 3))
}

fn join_at(seed: u16) -> Action {
    Action::Join(contact(seed).address)
}

#[actix::test]
async fn a_seed_without_a_cluster_chooses_its_action_from_the_seeds_answers() {
    let (ours, others) = (Some(OURS), Some(OTHERS));
    let empty = |seed, id| (seed, id, None, false);
    let all_empty = answers(&[empty(1, 1), empty(2, 2), empty(3, 3)]);
    let one_silent = answers(&[empty(1, 1), empty(2, 2)]);
    let other_cluster = answers(&[empty(1, 1), (2, 2, others, false), (3, 3, others, true)]);
    let replaced = answers(&[empty(1, 1), empty(2, 22), empty(3, 3)]);
    let accepted = answers(&[empty(1, 1), (2, 2, ours, false), empty(3, 33)]);
    let cases = [
        (
            "the first seed bootstraps",
            1,
            false,
            &all_empty,
            Action::Bootstrap,
        ),
        ("other seeds wait", 2, false, &all_empty, Action::Wait),
        (
            "a silent seed may know a cluster",
            1,
            false,
            &one_silent,
            Action::Wait,
        ),
        (
            "a seed that knows a leader is asked first",
            1,
            false,
            &other_cluster,
            join_at(3),
        ),
        (
            "an attempt is abandoned if another cluster exists",
            1,
            true,
            &other_cluster,
            join_at(3),
        ),
        ("an attempt goes on", 1, true, &all_empty, Action::Bootstrap),
        (
            "an attempt goes on while a seed is silent",
            1,
            true,
            &one_silent,
            Action::Bootstrap,
        ),
        (
            "an attempt starts again after a seed has restarted",
            1,
            true,
            &replaced,
            Action::RestartBootstrap,
        ),
        (
            "an attempt goes on if another seed has accepted it",
            1,
            true,
            &accepted,
            Action::Bootstrap,
        ),
    ];
    for (name, me, bootstrap, identities, expected) in cases {
        let mut joiner = joiner(me);
        joiner.bootstrap = bootstrap.then(attempt);
        assert_eq!(joiner.next_action(identities), expected, "{name}");
    }
}

/// A cluster of these seeds would treat each of the two processes as a restart of the other process.
#[actix::test]
async fn seeds_with_the_same_name_log_an_error_and_do_not_bootstrap() {
    let empty = |seed: u16, id| (seed, id, None, false);
    let mut identities = answers(&[empty(1, 1), empty(2, 22), empty(3, 3)]);
    identities
        .get_mut(&contact(3).address)
        .unwrap()
        .contact
        .name = contact(1).name;
    let refused = |joiner: &Joiner| match joiner.next_action(&identities) {
        Action::Refuse(refused) => refused,
        other => panic!("{other:?}"),
    };
    let (one, three) = (contact(1).address, contact(3).address);
    for me in 1..=3 {
        let refused = refused(&joiner(me));
        for named in ["\"n1\"", &one, &three] {
            assert!(refused.contains(named), "{refused}");
        }
    }
    let mut joiner = joiner(1);
    joiner.bootstrap = Some(attempt());
    refused(&joiner);
    let same = identities[&one].clone();
    identities.insert(three, same);
    joiner.bootstrap = None;
    let reflected = joiner.next_action(&identities);
    assert!(
        matches!(&reflected, Action::Refuse(why) if why.contains("answers at both")),
        "{reflected:?}"
    );
}

#[actix::test]
async fn a_member_asks_only_its_own_cluster_for_admission() {
    let joiner = joiner(1);
    joiner.cluster.send_replace(Some(cluster(OURS)));
    let foreign = answers(&[(2, 2, Some(OTHERS), true), (3, 3, None, false)]);
    assert_eq!(
        joiner.next_action(&foreign),
        join_at(1),
        "the node should ask itself"
    );
    let both = answers(&[(2, 2, Some(OTHERS), true), (3, 3, Some(OURS), false)]);
    assert_eq!(joiner.next_action(&both), join_at(3));
}

#[actix::test]
async fn the_latest_epoch_is_joined_even_if_an_earlier_one_has_a_leader() {
    let joiner = joiner(1);
    let mut identities = answers(&[(2, 2, Some(OURS), true), (3, 3, Some(OURS), false)]);
    let recovered = ClusterId { id: OURS, epoch: 1 };
    identities.get_mut(&contact(3).address).unwrap().cluster = Some(recovered);
    assert_eq!(
        joiner.next_action(&identities),
        join_at(3),
        "a node without a cluster should join the latest epoch"
    );
    joiner.cluster.send_replace(Some(cluster(OURS)));
    assert_eq!(
        joiner.next_action(&identities),
        join_at(3),
        "a node of an earlier epoch should join the latest epoch"
    );
}

#[actix::test]
async fn a_later_epoch_is_adopted_and_an_earlier_one_is_not() {
    let cluster_at = |id, epoch| ClusterId { id, epoch };
    let joiner = joiner(1);
    joiner.cluster.send_replace(Some(cluster_at(OURS, 1)));
    let known = joiner.subscribe();
    let joiner = joiner.start();
    let cases = [
        (cluster_at(OURS, 0), cluster_at(OURS, 1)),
        (cluster_at(OTHERS, 9), cluster_at(OURS, 1)),
        (cluster_at(OURS, 2), cluster_at(OURS, 2)),
        (cluster_at(OURS, 1), cluster_at(OURS, 2)),
    ];
    for (adopted, expected) in cases {
        joiner.send(Adopt(adopted)).await.unwrap();
        assert_eq!(*known.borrow(), Some(expected), "{adopted:?}");
    }
}

/// By default every machine's API has the same address, which leads back to the asking node.
#[actix::test]
async fn find_apis_never_returns_the_nodes_own_address() {
    let own = contact(1).api;
    let cases = [
        (vec![own.clone()], vec![own.clone()], vec![]),
        (
            vec![own.clone()],
            vec!["b".to_owned()],
            vec!["b".to_owned()],
        ),
        (vec![own, "a".to_owned()], vec![], vec!["a".to_owned()]),
    ];
    for (second, third, expected) in cases {
        let wires = Wires::default();
        let joiner = joiner_on(&wires, 1).start();
        let identities = answers(&[(2, 2, Some(OURS), true), (3, 3, Some(OURS), true)]);
        for (seed_identity, apis) in identities.into_values().zip([second, third]) {
            serve_identity(
                &wires,
                Identity {
                    apis,
                    ..seed_identity
                },
            );
        }
        assert_eq!(joiner.send(FindApis).await.unwrap(), expected);
    }
}

/// All seeds may be workers or gone, so only the leader knows the API addresses.
#[actix::test]
async fn the_leader_provides_the_api_addresses() {
    let leader = || {
        let identities = answers(&[(5, 5, Some(OURS), true)]);
        let apis = vec!["c".to_owned()];
        identities.into_values().map(move |seed_identity| Identity {
            apis: apis.clone(),
            ..seed_identity
        })
    };
    let wires = Wires::default();
    let joiner = joiner_on(&wires, 1).start();
    assert_eq!(joiner.send(FindApis).await.unwrap(), [""; 0]);
    leader().for_each(|seed_identity| serve_identity(&wires, seed_identity));
    let linked = SessionChanged(Some(contact(5).address));
    joiner.send(linked).await.unwrap();
    assert_eq!(
        joiner.send(FindApis).await.unwrap(),
        ["c"],
        "the leader should be found through the last session"
    );
    let wires = Wires::default();
    let joiner = joiner_on(&wires, 1).start();
    leader().for_each(|seed_identity| serve_identity(&wires, seed_identity));
    for seed_identity in answers(&[(2, 2, Some(OURS), true)]).into_values() {
        let leader = Some(contact(5).address);
        serve_identity(
            &wires,
            Identity {
                leader,
                ..seed_identity
            },
        );
    }
    assert_eq!(
        joiner.send(FindApis).await.unwrap(),
        ["c"],
        "the leader should be found through a seed"
    );
}

#[actix::test]
async fn every_seed_is_asked_in_turn() {
    let mut joiner = joiner(1);
    let identities = answers(&[(2, 2, Some(OTHERS), false), (3, 3, Some(OTHERS), false)]);
    let mut asked = Vec::new();
    for attempts in 0..3 {
        joiner.attempts = attempts;
        asked.push(joiner.next_action(&identities));
    }
    assert_eq!(asked, [join_at(2), join_at(3), join_at(2)]);
}

#[actix::test]
async fn init_waits_a_while_for_silent_seeds() {
    tokio::time::pause();
    let mut joiner = joiner(1);
    joiner.introduction.init = true;
    let alone = answers(&[(1, 1, None, false)]);
    assert_eq!(joiner.next_action(&alone), Action::Wait);
    tokio::time::advance(Duration::from_millis(INIT_TIMEOUT_MS)).await;
    assert_eq!(joiner.next_action(&alone), Action::BootstrapAlone);
    let known = answers(&[(1, 1, None, false), (2, 2, Some(OTHERS), true)]);
    assert_eq!(joiner.next_action(&known), join_at(2));
}

#[test]
fn surplus_seeds_and_seeds_that_may_not_vote_are_learners() {
    let mut seeds: BTreeMap<PeerId, Contact> = BTreeMap::new();
    for (id, may_vote) in [(1, false), (2, true), (3, true), (4, true)] {
        let contact = Contact {
            may_vote,
            ..contact(id)
        };
        seeds.insert(PeerId(id.into()), contact);
    }
    let configuration = first_configuration(seeds, 2);
    assert_eq!(configuration.voters, [PeerId(2), PeerId(3)].into());
    assert_eq!(configuration.learners, [PeerId(1), PeerId(4)].into());
}

#[actix::test]
async fn a_bootstrapping_seed_accepts_no_other_new_cluster() {
    let mut bootstrapper = joiner(1);
    bootstrapper.bootstrap = Some(attempt());
    let bootstrapper = bootstrapper.start();
    let (_, configuration) = attempt();
    let form = |id| Form {
        cluster: cluster(id),
        configuration: configuration.clone(),
    };
    assert!(bootstrapper.send(form(OTHERS)).await.unwrap().is_err());
    assert!(bootstrapper.send(form(OURS)).await.unwrap().is_ok());
    assert!(bootstrapper.send(form(OTHERS)).await.unwrap().is_err());
}

#[actix::test]
async fn no_node_bootstraps_after_a_leader_has_contacted_it() {
    let empty = |seed: u16| (seed, u64::from(seed), None, false);
    let all_empty = answers(&[empty(1), empty(2), empty(3)]);
    let mut joiner = joiner(1);
    assert_eq!(joiner.next_action(&all_empty), Action::Bootstrap);
    tokio::time::pause();
    joiner.leader_contact = Some((contact(4).address, Instant::now()));
    assert_eq!(joiner.next_action(&all_empty), Action::Wait);
    joiner.introduction.init = true;
    assert_eq!(
        joiner.next_action(&all_empty),
        Action::Wait,
        "a node with --init should wait too"
    );
    joiner.introduction.init = false;
    let with_leader = answers(&[empty(1), empty(2), empty(3), (4, 4, Some(OTHERS), true)]);
    assert_eq!(joiner.next_action(&with_leader), join_at(4));
    // That leader is gone too, and no other was elected.
    tokio::time::advance(Duration::from_millis(LEADER_CONTACT_TTL_MS)).await;
    assert_eq!(joiner.next_action(&all_empty), Action::Bootstrap);
}

/// Regression test: a node looked idle to the other nodes, although it had claimed an epoch and later started it.
#[actix::test]
async fn no_node_bootstraps_while_another_node_prepares_a_bootstrap() {
    tokio::time::pause();
    let empty = |seed: u16| (seed, u64::from(seed), None, false);
    let mut identities = answers(&[empty(1), empty(2), empty(3)]);
    identities.get_mut(&contact(3).address).unwrap().bootstraps = true;
    let mut joiner = joiner(1);
    assert_eq!(joiner.next_action(&identities), Action::Wait);
    joiner.introduction.init = true;
    tokio::time::advance(Duration::from_millis(INIT_TIMEOUT_MS)).await;
    assert_eq!(
        joiner.next_action(&identities),
        Action::Wait,
        "a node with --init should wait too"
    );
    tokio::time::advance(Duration::from_millis(INIT_YIELD_MS)).await;
    assert_eq!(
        joiner.next_action(&identities),
        Action::BootstrapAlone,
        "a node with --init should wait only for a limited time"
    );
    joiner.introduction.init = false;
    joiner.bootstrap = Some(attempt());
    assert_eq!(
        joiner.next_action(&identities),
        Action::Bootstrap,
        "a node should continue its own attempt"
    );
    identities.get_mut(&contact(2).address).unwrap().id = PeerId(22);
    assert_eq!(
        joiner.next_action(&identities),
        Action::Yield,
        "an outdated attempt should be abandoned"
    );
    identities.get_mut(&contact(3).address).unwrap().bootstraps = false;
    identities.get_mut(&contact(1).address).unwrap().bootstraps = true;
    assert_eq!(
        joiner.next_action(&identities),
        Action::RestartBootstrap,
        "a node should not yield to itself"
    );
    let state = joiner.start().send(GetJoinState).await.unwrap();
    assert!(state.bootstraps, "the node should report its bootstrap");
}

/// The old cluster's leader has reached seed 2 in time, but has not reached seed 1, which bootstraps.
#[actix::test]
async fn a_seed_that_a_leader_contacted_refuses_a_new_cluster() {
    tokio::time::pause();
    let empty = |seed: u16| (seed, u64::from(seed), None, false);
    let mut identities = answers(&[empty(1), empty(2), empty(3)]);
    identities.get_mut(&contact(2).address).unwrap().called = true;
    let mut bootstrapper = joiner(1);
    assert_eq!(bootstrapper.next_action(&identities), Action::Wait);
    bootstrapper.bootstrap = Some(attempt());
    assert_eq!(
        bootstrapper.next_action(&identities),
        Action::Wait,
        "a node that has begun an attempt should wait too"
    );

    let called = joiner(2).start();
    let leader = contact(4).address;
    called.send(FoundByLeader { leader }).await.unwrap();
    let form = || {
        let (cluster, configuration) = attempt();
        Form {
            cluster,
            configuration,
        }
    };
    assert!(called.send(GetJoinState).await.unwrap().called);
    assert!(called.send(form()).await.unwrap().is_err());
    tokio::time::sleep(Duration::from_millis(LEADER_CONTACT_TTL_MS)).await;
    assert!(
        !called.send(GetJoinState).await.unwrap().called,
        "the leader's contact should have expired"
    );
    assert!(called.send(form()).await.unwrap().is_ok());
}

/// Seed 3 accepts the new cluster, while a leader contacts seed 2. Seeds 1 and 3 are a majority, but they must not
/// start, because a cluster already exists.
#[actix::test]
async fn a_bootstrap_is_abandoned_when_a_seed_knows_a_living_cluster() {
    tokio::time::pause();
    let bootstrapper = joiner(1);
    let known = bootstrapper.subscribe();
    let bootstrapper = bootstrapper.start();
    let (cluster, configuration) = attempt();
    let outcome = |vetoed| bootstrap::BootstrapEnded {
        cluster,
        configuration: configuration.clone(),
        accepted: [PeerId(1), PeerId(3)].into(),
        vetoed,
    };
    bootstrapper.send(outcome(true)).await.unwrap();
    let form = Form {
        cluster,
        configuration: configuration.clone(),
    };
    let refused = bootstrapper.send(form).await.unwrap();
    assert!(matches!(refused, Err(FormRefused::ClusterExists(_))));
    assert_eq!(*known.borrow(), None);
    bootstrapper.send(outcome(false)).await.unwrap();
    assert_eq!(*known.borrow(), Some(cluster));
}

/// Waiting cannot help, because only a new process can join another cluster.
#[actix::test]
async fn a_member_exits_if_its_new_cluster_can_never_elect_a_leader() {
    let exits = |identities: &[(u16, u64, Option<u64>, bool)]| {
        let mut joiner = joiner(1);
        let exit_reason = joiner.exit_reason();
        joiner.cluster.send_replace(Some(cluster(OURS)));
        joiner.bootstrap = Some(attempt());
        joiner.exit_if_no_leader_is_possible(&answers(identities), &attempt().1);
        exit_reason.borrow().is_some()
    };
    let own = (1, 1, Some(OURS), false);
    let (alive, replaced) = ((2, 2, Some(OURS), false), (2, 22, None, false));
    let elsewhere = (3, 3, Some(OTHERS), true);
    assert!(
        !exits(&[own, alive, elsewhere]),
        "two voters can elect a leader"
    );
    assert!(!exits(&[own, replaced]), "the silent seed may still vote");
    assert!(exits(&[own, replaced, elsewhere]));
}

/// The node has promised to join epoch 3, and then learns that epoch 2 has started. It may not join the older epoch.
#[actix::test]
async fn node_that_promised_a_later_epoch_exits() {
    let peer = silent_peer();
    let (first, configuration) = attempt();
    let bootstrap = Some(configuration);
    let cluster = first;
    assert!(peer.send(StartRaft { cluster, bootstrap }).await.unwrap());
    let promise = Promise {
        epoch: 3,
        winner: PeerId(2),
    };
    let request = MakePromise {
        cluster: first.id,
        promise,
        to: None,
    };
    let promised = peer.send(request).await;
    promised.unwrap().unwrap();
    let mut joiner = joiner(1);
    joiner.peer = peer.recipient();
    joiner.cluster.send_replace(Some(first));
    let mut exit_reason = joiner.exit_reason();
    let joiner = joiner.start();
    let epoch = |epoch| ClusterId { epoch, ..first };
    joiner.send(Adopt(epoch(2))).await.unwrap();
    let end = tokio::time::timeout(
        Duration::from_secs(5),
        exit_reason.wait_for(Option::is_some),
    );
    assert!(end.await.is_ok());
}

#[actix::test]
async fn a_node_delays_its_bootstrap_so_that_a_leader_can_connect() {
    tokio::time::pause();
    let mut delay = BootstrapDelay::default();
    assert!(!delay.must_wait(false));
    assert!(delay.must_wait(true));
    tokio::time::advance(Duration::from_secs(2)).await;
    assert!(delay.must_wait(true));
    assert!(
        !delay.must_wait(false),
        "a node that is not ready should not wait"
    );
    assert!(delay.must_wait(true), "the delay should start again");
    tokio::time::advance(Duration::from_secs(3)).await;
    assert!(!delay.must_wait(true));
}
