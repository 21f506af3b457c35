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

/// Answers of seeds: number, incarnation, cluster, whether it knows a leader.
fn answers(identities: &[(u16, u64, Option<u64>, bool)]) -> BTreeMap<String, Identity> {
    let identity = |&(seed, id, belongs, knows): &(u16, u64, Option<u64>, bool)| {
        let contact = contact(seed);
        let leader = knows.then(|| "somewhere".to_owned());
        let (id, cluster, apis) = (PeerId(id), belongs.map(cluster), Vec::new());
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

fn at(seed: u16) -> Next {
    Next::Join(contact(seed).address)
}

#[actix::test]
async fn decisions_of_a_seed_without_a_cluster() {
    let (ours, others) = (Some(OURS), Some(OTHERS));
    let all_empty = answers(&[
        (1, 1, None, false),
        (2, 2, None, false),
        (3, 3, None, false),
    ]);
    let one_silent = answers(&[(1, 1, None, false), (2, 2, None, false)]);
    let one_lives = answers(&[
        (1, 1, None, false),
        (2, 2, others, false),
        (3, 3, others, true),
    ]);
    let replaced = answers(&[
        (1, 1, None, false),
        (2, 22, None, false),
        (3, 3, None, false),
    ]);
    let accepted = answers(&[
        (1, 1, None, false),
        (2, 2, ours, false),
        (3, 33, None, false),
    ]);
    let cases = [
        ("the first founds", 1, false, &all_empty, Next::Bootstrap),
        ("another does not", 2, false, &all_empty, Next::Wait),
        (
            "a silent seed may know a cluster",
            1,
            false,
            &one_silent,
            Next::Wait,
        ),
        (
            "who knows a leader is asked first",
            1,
            false,
            &one_lives,
            at(3),
        ),
        ("a cluster ends an attempt", 1, true, &one_lives, at(3)),
        ("an attempt goes on", 1, true, &all_empty, Next::Bootstrap),
        (
            "also while a seed is silent",
            1,
            true,
            &one_silent,
            Next::Bootstrap,
        ),
        (
            "a seed restarted",
            1,
            true,
            &replaced,
            Next::RestartBootstrap,
        ),
        ("another had accepted", 1, true, &accepted, Next::Bootstrap),
    ];
    for (what, me, bootstrap, identities, expected) in cases {
        let mut joiner = joiner(me);
        joiner.bootstrap = bootstrap.then(attempt);
        assert_eq!(joiner.next(identities), expected, "{what}");
    }
}

/// Their cluster would treat each of the two processes as a restart of the other.
#[actix::test]
async fn seeds_with_the_same_name_log_an_error_and_do_not_bootstrap() {
    let empty = |seed: u16, id| (seed, id, None, false);
    let mut identities = answers(&[empty(1, 1), empty(2, 22), empty(3, 3)]);
    identities
        .get_mut(&contact(3).address)
        .unwrap()
        .contact
        .name = contact(1).name;
    let refused = |joiner: &Joiner| match joiner.next(&identities) {
        Next::Refuse(refused) => refused,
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
    let reflected = joiner.next(&identities);
    assert!(
        matches!(&reflected, Next::Refuse(why) if why.contains("answers at both")),
        "{reflected:?}"
    );
}

#[actix::test]
async fn a_member_introduces_itself_to_its_own_cluster_only() {
    let joiner = joiner(1);
    joiner.cluster.send_replace(Some(cluster(OURS)));
    let foreign = answers(&[(2, 2, Some(OTHERS), true), (3, 3, None, false)]);
    assert_eq!(joiner.next(&foreign), at(1), "to itself");
    let both = answers(&[(2, 2, Some(OTHERS), true), (3, 3, Some(OURS), false)]);
    assert_eq!(joiner.next(&both), at(3));
}

#[actix::test]
async fn the_latest_epoch_is_joined_even_if_an_earlier_one_has_a_leader() {
    let joiner = joiner(1);
    let mut identities = answers(&[(2, 2, Some(OURS), true), (3, 3, Some(OURS), false)]);
    let recovered = ClusterId { id: OURS, epoch: 1 };
    identities.get_mut(&contact(3).address).unwrap().cluster = Some(recovered);
    assert_eq!(joiner.next(&identities), at(3), "without a cluster");
    joiner.cluster.send_replace(Some(cluster(OURS)));
    assert_eq!(joiner.next(&identities), at(3), "in the epoch before");
}

#[actix::test]
async fn a_later_epoch_is_adopted_and_an_earlier_one_is_not() {
    let of = |id, epoch| ClusterId { id, epoch };
    let joiner = joiner(1);
    joiner.cluster.send_replace(Some(of(OURS, 1)));
    let known = joiner.subscribe();
    let joiner = joiner.start();
    let cases = [
        (of(OURS, 0), of(OURS, 1)),
        (of(OTHERS, 9), of(OURS, 1)),
        (of(OURS, 2), of(OURS, 2)),
        (of(OURS, 1), of(OURS, 2)),
    ];
    for (adopted, expected) in cases {
        joiner.send(Adopt(adopted)).await.unwrap();
        assert_eq!(*known.borrow(), Some(expected), "{adopted:?}");
    }
}

/// By default every machine's API has the same address, which leads back to the asking node.
#[actix::test]
async fn a_client_is_never_passed_on_to_the_node_itself() {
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
    assert_eq!(joiner.send(FindApis).await.unwrap(), ["c"], "by its link");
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
    assert_eq!(joiner.send(FindApis).await.unwrap(), ["c"], "by a seed");
}

#[actix::test]
async fn every_seed_is_asked_in_turn() {
    let mut joiner = joiner(1);
    let identities = answers(&[(2, 2, Some(OTHERS), false), (3, 3, Some(OTHERS), false)]);
    let mut asked = Vec::new();
    for attempts in 0..3 {
        joiner.attempts = attempts;
        asked.push(joiner.next(&identities));
    }
    assert_eq!(asked, [at(2), at(3), at(2)]);
}

#[actix::test]
async fn init_waits_a_while_for_silent_seeds() {
    tokio::time::pause();
    let mut joiner = joiner(1);
    joiner.introduction.init = true;
    let alone = answers(&[(1, 1, None, false)]);
    assert_eq!(joiner.next(&alone), Next::Wait);
    tokio::time::advance(Duration::from_millis(INIT_WAIT_MS)).await;
    assert_eq!(joiner.next(&alone), Next::BootstrapAlone);
    let known = answers(&[(1, 1, None, false), (2, 2, Some(OTHERS), true)]);
    assert_eq!(joiner.next(&known), at(2));
}

#[test]
fn duplicate_seeds_and_seeds_that_may_not_vote() {
    let mut seeds: BTreeMap<PeerId, Contact> = BTreeMap::new();
    for (id, may_vote) in [(1, false), (2, true), (3, true), (4, true)] {
        let contact = Contact {
            may_vote,
            ..contact(id)
        };
        seeds.insert(PeerId(id.into()), contact);
    }
    let founded = first_configuration(seeds, 2);
    assert_eq!(founded.voters, [PeerId(2), PeerId(3)].into());
    assert_eq!(founded.learners, [PeerId(1), PeerId(4)].into());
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
async fn no_node_bootstraps_after_a_leader_called() {
    let empty = |seed: u16| (seed, u64::from(seed), None, false);
    let all_empty = answers(&[empty(1), empty(2), empty(3)]);
    let mut joiner = joiner(1);
    assert_eq!(joiner.next(&all_empty), Next::Bootstrap);
    tokio::time::pause();
    joiner.missed_by = Some((contact(4).address, Instant::now()));
    assert_eq!(joiner.next(&all_empty), Next::Wait);
    joiner.introduction.init = true;
    assert_eq!(joiner.next(&all_empty), Next::Wait, "not alone either");
    joiner.introduction.init = false;
    let with_leader = answers(&[empty(1), empty(2), empty(3), (4, 4, Some(OTHERS), true)]);
    assert_eq!(joiner.next(&with_leader), at(4));
    // That leader is gone too, and no other was elected.
    tokio::time::advance(Duration::from_millis(CALL_LASTS_MS)).await;
    assert_eq!(joiner.next(&all_empty), Next::Bootstrap);
}

/// The node looked idle to others, but had claimed the epoch that it then began.
#[actix::test]
async fn no_node_bootstraps_beside_another_that_is_about_to() {
    tokio::time::pause();
    let empty = |seed: u16| (seed, u64::from(seed), None, false);
    let mut identities = answers(&[empty(1), empty(2), empty(3)]);
    identities.get_mut(&contact(3).address).unwrap().bootstraps = true;
    let mut joiner = joiner(1);
    assert_eq!(joiner.next(&identities), Next::Wait);
    joiner.introduction.init = true;
    tokio::time::advance(Duration::from_millis(INIT_WAIT_MS)).await;
    assert_eq!(joiner.next(&identities), Next::Wait, "not alone either");
    tokio::time::advance(Duration::from_millis(INIT_YIELDS_MS)).await;
    assert_eq!(
        joiner.next(&identities),
        Next::BootstrapAlone,
        "not for ever"
    );
    joiner.introduction.init = false;
    joiner.bootstrap = Some(attempt());
    assert_eq!(
        joiner.next(&identities),
        Next::Bootstrap,
        "it goes on with its own"
    );
    identities.get_mut(&contact(2).address).unwrap().id = PeerId(22);
    assert_eq!(joiner.next(&identities), Next::Yield, "which is of no use");
    identities.get_mut(&contact(3).address).unwrap().bootstraps = false;
    identities.get_mut(&contact(1).address).unwrap().bootstraps = true;
    assert_eq!(
        joiner.next(&identities),
        Next::RestartBootstrap,
        "that is itself"
    );
    let part = joiner.start().send(GetPart).await.unwrap();
    assert!(part.bootstraps, "and says so");
}

/// The old cluster's leader reached one seed in time, but not the bootstrapping one.
#[actix::test]
async fn a_seed_that_a_leader_contacted_refuses_a_new_cluster() {
    tokio::time::pause();
    let empty = |seed: u16| (seed, u64::from(seed), None, false);
    let mut identities = answers(&[empty(1), empty(2), empty(3)]);
    identities.get_mut(&contact(2).address).unwrap().called = true;
    let mut bootstrapper = joiner(1);
    assert_eq!(bootstrapper.next(&identities), Next::Wait);
    bootstrapper.bootstrap = Some(attempt());
    assert_eq!(
        bootstrapper.next(&identities),
        Next::Wait,
        "nor goes on with it"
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
    assert!(called.send(GetPart).await.unwrap().called);
    assert!(called.send(form()).await.unwrap().is_err());
    tokio::time::sleep(Duration::from_millis(CALL_LASTS_MS)).await;
    assert!(!called.send(GetPart).await.unwrap().called, "it lapses");
    assert!(called.send(form()).await.unwrap().is_ok());
}

/// One seed accepts while a leader contacts another one. That is a majority, but a cluster already exists.
#[actix::test]
async fn a_bootstrap_is_abandoned_when_a_seed_knows_a_living_cluster() {
    tokio::time::pause();
    let bootstrapper = joiner(1);
    let known = bootstrapper.subscribe();
    let bootstrapper = bootstrapper.start();
    let (cluster, configuration) = attempt();
    let founded = |vetoed| bootstrap::BootstrapEnded {
        cluster,
        configuration: configuration.clone(),
        accepted: [PeerId(1), PeerId(3)].into(),
        vetoed,
    };
    bootstrapper.send(founded(true)).await.unwrap();
    let form = Form {
        cluster,
        configuration: configuration.clone(),
    };
    let refused = bootstrapper.send(form).await.unwrap();
    assert!(matches!(refused, Err(FormRefused::Elsewhere(_))));
    assert_eq!(*known.borrow(), None);
    bootstrapper.send(founded(false)).await.unwrap();
    assert_eq!(*known.borrow(), Some(cluster));
}

/// No later answer can help, because only a new incarnation can join another cluster.
#[actix::test]
async fn a_member_exits_if_its_new_cluster_can_never_elect_a_leader() {
    let first_members = |identities: &[(u16, u64, Option<u64>, bool)]| {
        let mut joiner = joiner(1);
        let ended = joiner.ends();
        joiner.cluster.send_replace(Some(cluster(OURS)));
        joiner.bootstrap = Some(attempt());
        joiner.exit_if_no_leader_is_possible(&answers(identities), &attempt().1);
        ended.borrow().is_some()
    };
    let own = (1, 1, Some(OURS), false);
    let (lives, died) = ((2, 2, Some(OURS), false), (2, 22, None, false));
    let elsewhere = (3, 3, Some(OTHERS), true);
    assert!(
        !first_members(&[own, lives, elsewhere]),
        "two of three can elect"
    );
    assert!(!first_members(&[own, died]), "the third may live");
    assert!(first_members(&[own, died, elsewhere]));
}

/// The node promised epoch 3 when the winner of epoch 2 was about to begin.
#[actix::test]
async fn node_that_may_not_follow_its_cluster_ends() {
    let peer = silent_peer();
    let (first, configuration) = attempt();
    let bootstrap = Some(configuration);
    let cluster = first;
    assert!(peer.send(StartRaft { cluster, bootstrap }).await.unwrap());
    let promise = Promise {
        epoch: 3,
        winner: PeerId(2),
    };
    let asked = MakePromise {
        cluster: first.id,
        promise,
        to: None,
    };
    let promised = peer.send(asked).await;
    promised.unwrap().unwrap();
    let mut joiner = joiner(1);
    joiner.peer = peer.recipient();
    joiner.cluster.send_replace(Some(first));
    let mut ended = joiner.ends();
    let joiner = joiner.start();
    let epoch = |epoch| ClusterId { epoch, ..first };
    joiner.send(Adopt(epoch(2))).await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(5), ended.wait_for(Option::is_some));
    assert!(end.await.is_ok());
}

#[actix::test]
async fn node_waits_for_a_leaders_call_before_it_bootstraps() {
    tokio::time::pause();
    let mut delay = BootstrapDelay::default();
    assert!(!delay.lasts(false));
    assert!(delay.lasts(true));
    tokio::time::advance(Duration::from_secs(2)).await;
    assert!(delay.lasts(true));
    assert!(!delay.lasts(false), "a seed fell silent");
    assert!(delay.lasts(true), "and the wait begins anew");
    tokio::time::advance(Duration::from_secs(3)).await;
    assert!(!delay.lasts(true));
}
