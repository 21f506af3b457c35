//! Tests of the joiner, which asks the seeds (the nodes in `--seeds`) for their cluster, and then joins that cluster or
//! bootstraps a new one.

mod next_action;
mod phases;
mod successors;

use std::collections::BTreeMap;

use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::recovery::{MakePromise, Promise};
use kagero_protocol::testing::contact;
use kagero_protocol::wire::Identity;
use kagero_replica::testing::peer::silent_peer;
use kagero_replica::testing::seed::serve_identity;

use super::apis::FindApiAddresses;
use super::next_action::{Action, INIT_RIVAL_WAIT, INIT_TIMEOUT};
use super::phases::{LEADER_CONTACT_TTL, Phase};
use super::*;
use crate::membership::formation::{
    BOOTSTRAP_DELAY_MS, BootstrapDelay, BootstrapReplies, first_configuration,
};

const OUR_CLUSTER: u64 = 1;
const OTHER_CLUSTER: u64 = 2;

fn cluster(id: u64) -> ClusterId {
    ClusterId { id, epoch: 0 }
}

/// The joiner of the node with this number. The seeds are nodes 1 to 3.
fn joiner(node_number: u16) -> Joiner {
    joiner_on(&TestNet::default(), node_number)
}

fn joiner_on(net: &TestNet, node_number: u16) -> Joiner {
    let config = JoinerConfig {
        id: PeerId(node_number.into()),
        contact: contact(node_number),
        seeds: (1..=3).map(|seed| contact(seed).address).collect(),
        init: false,
        voters_wanted: 3,
    };
    let rpc_client = RpcClient::new(net.network()).start();
    let entropy = Entropy::from_seed(1);
    Joiner::new(config, rpc_client, silent_peer().recipient(), entropy)
}

impl Joiner {
    fn next_action(&self, identities: &BTreeMap<String, Identity>) -> Action {
        let facts = Facts {
            now: self.now(),
            ..Facts::default()
        };
        self.core.next_action(identities, facts)
    }

    fn set_cluster(&mut self, cluster: ClusterId) {
        self.core.cluster = Some(cluster);
        self.cluster.send_replace(Some(cluster));
    }
}

/// Builds the seeds' answers. Each tuple is (seed number, process id, cluster id, whether the seed knows a leader).
fn answers(identities: &[(u16, u64, Option<u64>, bool)]) -> BTreeMap<String, Identity> {
    let identity = |&(seed, id, cluster_id, has_leader): &(u16, u64, Option<u64>, bool)| {
        let contact = contact(seed);
        let leader = has_leader.then(|| "somewhere".to_owned());
        let (id, cluster, api_addresses) = (PeerId(id), cluster_id.map(cluster), Vec::new());
        (
            contact.address.clone(),
            Identity {
                id,
                contact,
                cluster,
                leader,
                api_addresses,
                peer_addresses: Vec::new(),
                standing: None,
                members: Vec::new(),
                contacted_by_leader: false,
                is_bootstrapping: false,
            },
        )
    };
    identities.iter().map(identity).collect()
}

/// An attempt to bootstrap `OUR_CLUSTER` with all three seeds.
fn bootstrap_attempt() -> (ClusterId, Configuration) {
    let seeds = (1..=3).map(|seed| (PeerId(seed.into()), contact(seed)));
    (
        cluster(OUR_CLUSTER),
        first_configuration(seeds.collect(), 3),
    )
}

fn join_at(seed: u16) -> Action {
    Action::Join(contact(seed).address)
}

#[actix::test]
async fn a_node_enters_a_later_epoch_but_not_an_earlier_one() {
    let cluster_at = |id, epoch| ClusterId { id, epoch };
    let mut joiner = joiner(1);
    joiner.set_cluster(cluster_at(OUR_CLUSTER, 1));
    let current_cluster = joiner.subscribe();
    let joiner = joiner.start();
    let cases = [
        (cluster_at(OUR_CLUSTER, 0), cluster_at(OUR_CLUSTER, 1)),
        (cluster_at(OTHER_CLUSTER, 9), cluster_at(OUR_CLUSTER, 1)),
        (cluster_at(OUR_CLUSTER, 2), cluster_at(OUR_CLUSTER, 2)),
        (cluster_at(OUR_CLUSTER, 1), cluster_at(OUR_CLUSTER, 2)),
    ];
    for (offered, expected) in cases {
        joiner.send(EnterEpoch(offered)).await.unwrap();
        assert_eq!(*current_cluster.borrow(), Some(expected), "{offered:?}");
    }
}

/// By default every node reports the same API address, so a request to that address would reach the sender itself.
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
    for (apis_of_seed_2, apis_of_seed_3, expected) in cases {
        let net = TestNet::default();
        let joiner = joiner_on(&net, 1).start();
        let identities = answers(&[
            (2, 2, Some(OUR_CLUSTER), true),
            (3, 3, Some(OUR_CLUSTER), true),
        ]);
        for (seed_identity, api_addresses) in identities
            .into_values()
            .zip([apis_of_seed_2, apis_of_seed_3])
        {
            serve_identity(
                &net,
                Identity {
                    api_addresses,
                    ..seed_identity
                },
            );
        }
        assert_eq!(joiner.send(FindApiAddresses).await.unwrap(), expected);
    }
}

/// If all seeds are gone or are no longer members, only the leader knows the API addresses.
#[actix::test]
async fn the_leader_provides_the_api_addresses() {
    let leader = || {
        let identities = answers(&[(5, 5, Some(OUR_CLUSTER), true)]);
        let api_addresses = vec!["c".to_owned()];
        identities.into_values().map(move |seed_identity| Identity {
            api_addresses: api_addresses.clone(),
            ..seed_identity
        })
    };
    let net = TestNet::default();
    let joiner = joiner_on(&net, 1).start();
    assert_eq!(joiner.send(FindApiAddresses).await.unwrap(), [""; 0]);
    leader().for_each(|seed_identity| serve_identity(&net, seed_identity));
    let session_opened = SessionChanged(Some(contact(5).address));
    joiner.send(session_opened).await.unwrap();
    assert_eq!(
        joiner.send(FindApiAddresses).await.unwrap(),
        ["c"],
        "the leader should be found through the last session"
    );
    let net = TestNet::default();
    let joiner = joiner_on(&net, 1).start();
    leader().for_each(|seed_identity| serve_identity(&net, seed_identity));
    for seed_identity in answers(&[(2, 2, Some(OUR_CLUSTER), true)]).into_values() {
        let leader = Some(contact(5).address);
        serve_identity(
            &net,
            Identity {
                leader,
                ..seed_identity
            },
        );
    }
    assert_eq!(
        joiner.send(FindApiAddresses).await.unwrap(),
        ["c"],
        "the leader should be found through a seed"
    );
}

#[actix::test]
async fn every_seed_is_asked_in_turn() {
    let mut joiner = joiner(1);
    let identities = answers(&[
        (2, 2, Some(OTHER_CLUSTER), false),
        (3, 3, Some(OTHER_CLUSTER), false),
    ]);
    let mut asked = Vec::new();
    for join_attempts in 0..3 {
        joiner.core.admission.attempts = join_attempts;
        asked.push(joiner.next_action(&identities));
    }
    assert_eq!(asked, [join_at(2), join_at(3), join_at(2)]);
}

#[actix::test]
async fn init_waits_a_while_for_silent_seeds() {
    tokio::time::pause();
    let mut joiner = joiner(1);
    joiner.core.config.init = true;
    let only_own_answer = answers(&[(1, 1, None, false)]);
    assert_eq!(joiner.next_action(&only_own_answer), Action::Wait);
    tokio::time::advance(INIT_TIMEOUT).await;
    assert_eq!(joiner.next_action(&only_own_answer), Action::BootstrapAlone);
    let with_cluster = answers(&[(1, 1, None, false), (2, 2, Some(OTHER_CLUSTER), true)]);
    assert_eq!(joiner.next_action(&with_cluster), join_at(2));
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
    bootstrapper.core.new_cluster = Some(bootstrap_attempt());
    let bootstrapper = bootstrapper.start();
    let (_, configuration) = bootstrap_attempt();
    let bootstrap = |id| Bootstrap {
        cluster: cluster(id),
        configuration: configuration.clone(),
    };
    assert!(
        bootstrapper
            .send(bootstrap(OTHER_CLUSTER))
            .await
            .unwrap()
            .is_err()
    );
    assert!(
        bootstrapper
            .send(bootstrap(OUR_CLUSTER))
            .await
            .unwrap()
            .is_ok()
    );
    assert!(
        bootstrapper
            .send(bootstrap(OTHER_CLUSTER))
            .await
            .unwrap()
            .is_err()
    );
}

#[actix::test]
async fn no_node_bootstraps_after_a_leader_has_contacted_it() {
    let no_cluster = |seed: u16| (seed, u64::from(seed), None, false);
    let none_has_cluster = answers(&[no_cluster(1), no_cluster(2), no_cluster(3)]);
    let mut joiner = joiner(1);
    assert_eq!(joiner.next_action(&none_has_cluster), Action::Bootstrap);
    tokio::time::pause();
    joiner.core.leader_contact = Some((contact(4).address, joiner.now()));
    assert_eq!(joiner.next_action(&none_has_cluster), Action::Wait);
    joiner.core.config.init = true;
    assert_eq!(
        joiner.next_action(&none_has_cluster),
        Action::Wait,
        "a node with --init should wait too"
    );
    joiner.core.config.init = false;
    let with_leader = answers(&[
        no_cluster(1),
        no_cluster(2),
        no_cluster(3),
        (4, 4, Some(OTHER_CLUSTER), true),
    ]);
    assert_eq!(joiner.next_action(&with_leader), join_at(4));
    // The leader stops contacting this node, so the old cluster counts as dead after the TTL.
    tokio::time::advance(LEADER_CONTACT_TTL).await;
    assert_eq!(joiner.next_action(&none_has_cluster), Action::Bootstrap);
}

/// Regression test: a node that was about to start a cluster from a backup did not tell the other nodes so.
#[actix::test]
async fn no_node_bootstraps_while_another_node_prepares_a_bootstrap() {
    tokio::time::pause();
    let no_cluster = |seed: u16| (seed, u64::from(seed), None, false);
    let mut identities = answers(&[no_cluster(1), no_cluster(2), no_cluster(3)]);
    identities
        .get_mut(&contact(3).address)
        .unwrap()
        .is_bootstrapping = true;
    let mut joiner = joiner(1);
    assert_eq!(joiner.next_action(&identities), Action::Wait);
    joiner.core.config.init = true;
    tokio::time::advance(INIT_TIMEOUT).await;
    assert_eq!(
        joiner.next_action(&identities),
        Action::Wait,
        "a node with --init should wait too"
    );
    tokio::time::advance(INIT_RIVAL_WAIT).await;
    assert_eq!(
        joiner.next_action(&identities),
        Action::BootstrapAlone,
        "a node with --init should wait only for a limited time"
    );
    joiner.core.config.init = false;
    joiner.core.new_cluster = Some(bootstrap_attempt());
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
    identities
        .get_mut(&contact(3).address)
        .unwrap()
        .is_bootstrapping = false;
    identities
        .get_mut(&contact(1).address)
        .unwrap()
        .is_bootstrapping = true;
    assert_eq!(
        joiner.next_action(&identities),
        Action::RestartBootstrap,
        "a node should not yield to itself"
    );
    let state = joiner.start().send(GetJoinState).await.unwrap();
    assert!(
        state.is_bootstrapping,
        "the node should report its bootstrap"
    );
}

/// The old cluster's leader has reached seed 2 in time, but has not reached seed 1, which bootstraps.
#[actix::test]
async fn a_seed_that_a_leader_contacted_refuses_a_new_cluster() {
    tokio::time::pause();
    let no_cluster = |seed: u16| (seed, u64::from(seed), None, false);
    let mut identities = answers(&[no_cluster(1), no_cluster(2), no_cluster(3)]);
    identities
        .get_mut(&contact(2).address)
        .unwrap()
        .contacted_by_leader = true;
    let mut bootstrapper = joiner(1);
    assert_eq!(bootstrapper.next_action(&identities), Action::Wait);
    bootstrapper.core.new_cluster = Some(bootstrap_attempt());
    assert_eq!(
        bootstrapper.next_action(&identities),
        Action::Wait,
        "a node that has begun an attempt should wait too"
    );

    let seed_2 = joiner(2).start();
    let leader = contact(4).address;
    seed_2.send(FoundByLeader { leader }).await.unwrap();
    let bootstrap = || {
        let (cluster, configuration) = bootstrap_attempt();
        Bootstrap {
            cluster,
            configuration,
        }
    };
    assert!(seed_2.send(GetJoinState).await.unwrap().contacted_by_leader);
    assert!(seed_2.send(bootstrap()).await.unwrap().is_err());
    tokio::time::sleep(LEADER_CONTACT_TTL).await;
    assert!(
        !seed_2.send(GetJoinState).await.unwrap().contacted_by_leader,
        "the contact from the leader should have expired"
    );
    assert!(seed_2.send(bootstrap()).await.unwrap().is_ok());
}

/// The node has promised to join epoch 3 (an epoch is a generation of the cluster), and then learns that epoch 2 has
/// started. It may not join the older epoch.
#[actix::test]
async fn node_that_promised_a_later_epoch_exits() {
    let peer = silent_peer();
    let (first_epoch, configuration) = bootstrap_attempt();
    let bootstrap = Some(configuration);
    let cluster = first_epoch;
    assert!(peer.send(StartRaft { cluster, bootstrap }).await.unwrap());
    let promise = Promise {
        epoch: 3,
        winner: PeerId(2),
    };
    let request = MakePromise {
        cluster: first_epoch.id,
        promise,
        to: None,
    };
    let promised = peer.send(request).await;
    promised.unwrap().unwrap();
    let mut joiner = joiner(1);
    joiner.peer = peer.recipient();
    joiner.set_cluster(first_epoch);
    let mut exit_reason = joiner.exit_reason();
    let joiner = joiner.start();
    let epoch = |epoch| ClusterId {
        epoch,
        ..first_epoch
    };
    joiner.send(EnterEpoch(epoch(2))).await.unwrap();
    let exit = tokio::time::timeout(
        Duration::from_secs(5),
        exit_reason.wait_for(Option::is_some),
    );
    assert!(exit.await.is_ok());
}

#[test]
fn a_node_delays_its_bootstrap_so_that_a_leader_can_connect() {
    let mut delay = BootstrapDelay::default();
    let ready = Some(Duration::from_millis(BOOTSTRAP_DELAY_MS));
    let mut must_wait = |wanted, seconds| delay.must_wait(wanted, Duration::from_secs(seconds));
    assert!(!must_wait(None, 0));
    assert!(must_wait(ready, 0));
    assert!(must_wait(ready, 2));
    assert!(
        !must_wait(None, 2),
        "a node that is not ready should not wait"
    );
    assert!(must_wait(ready, 2), "the delay should start again");
    assert!(must_wait(ready, 4));
    assert!(!must_wait(ready, 5));
}
