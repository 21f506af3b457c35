//! Tests of `JoinerCore::next_action`, which decides what a node does after the seeds (the nodes in `--seeds`) have
//! answered.
//!
//! Each answer is a tuple: (seed number, process id, cluster id, whether the seed knows a leader).

use super::*;

/// The answer of a seed that is in no cluster.
fn no_cluster(seed: u16, id: u64) -> (u16, u64, Option<u64>, bool) {
    (seed, id, None, false)
}

fn none_has_cluster() -> BTreeMap<String, Identity> {
    answers(&[no_cluster(1, 1), no_cluster(2, 2), no_cluster(3, 3)])
}

fn seed_3_is_silent() -> BTreeMap<String, Identity> {
    answers(&[no_cluster(1, 1), no_cluster(2, 2)])
}

/// Seeds 2 and 3 are in another cluster, and only seed 3 knows its leader.
fn other_cluster() -> BTreeMap<String, Identity> {
    let other_cluster_id = Some(OTHER_CLUSTER);
    answers(&[
        no_cluster(1, 1),
        (2, 2, other_cluster_id, false),
        (3, 3, other_cluster_id, true),
    ])
}

#[actix::test]
async fn a_seed_without_a_cluster_chooses_its_action_from_the_seeds_answers() {
    // Each case is (description, this node's number, the answers, the action).
    let cases = [
        (
            "the first seed bootstraps",
            1,
            none_has_cluster(),
            Action::Bootstrap,
        ),
        ("other seeds wait", 2, none_has_cluster(), Action::Wait),
        (
            "a silent seed may know a cluster",
            1,
            seed_3_is_silent(),
            Action::Wait,
        ),
        (
            "a seed that knows a leader is asked first",
            1,
            other_cluster(),
            join_at(3),
        ),
    ];
    for (name, node_number, identities, expected) in cases {
        assert_eq!(
            joiner(node_number).next_action(&identities),
            expected,
            "{name}"
        );
    }
}

#[actix::test]
async fn a_seed_that_has_begun_an_attempt_chooses_its_action_from_the_seeds_answers() {
    let our_cluster_id = Some(OUR_CLUSTER);
    // A restarted seed has a new process id, such as 22.
    let restarted = answers(&[no_cluster(1, 1), no_cluster(2, 22), no_cluster(3, 3)]);
    let accepted = answers(&[
        no_cluster(1, 1),
        (2, 2, our_cluster_id, false),
        no_cluster(3, 33),
    ]);
    // Each case is (description, the answers, the action).
    let cases = [
        (
            "an attempt is abandoned if another cluster exists",
            other_cluster(),
            join_at(3),
        ),
        ("an attempt goes on", none_has_cluster(), Action::Bootstrap),
        (
            "an attempt goes on while a seed is silent",
            seed_3_is_silent(),
            Action::Bootstrap,
        ),
        (
            "an attempt starts again after a seed has restarted",
            restarted,
            Action::RestartBootstrap,
        ),
        (
            "an attempt goes on if another seed has accepted it",
            accepted,
            Action::Bootstrap,
        ),
    ];
    for (name, identities, expected) in cases {
        let mut joiner = joiner(1);
        joiner.core.new_cluster = Some(bootstrap_attempt());
        assert_eq!(joiner.next_action(&identities), expected, "{name}");
    }
}

/// If two seeds had the same name, the cluster would treat each of them as a restart of the other seed.
#[actix::test]
async fn seeds_with_the_same_name_log_an_error_and_do_not_bootstrap() {
    let mut identities = answers(&[no_cluster(1, 1), no_cluster(2, 22), no_cluster(3, 3)]);
    identities
        .get_mut(&contact(3).address)
        .unwrap()
        .contact
        .name = contact(1).name;
    let expect_refusal = |joiner: &Joiner| match joiner.next_action(&identities) {
        Action::Refuse(reason) => reason,
        other => panic!("{other:?}"),
    };
    let (address_1, address_3) = (contact(1).address, contact(3).address);
    for node_number in 1..=3 {
        let reason = expect_refusal(&joiner(node_number));
        for expected in ["\"n1\"", &address_1, &address_3] {
            assert!(reason.contains(expected), "{reason}");
        }
    }
    let mut joiner = joiner(1);
    joiner.core.new_cluster = Some(bootstrap_attempt());
    expect_refusal(&joiner);
    // Now one process answers at two addresses.
    let identity_1 = identities[&address_1].clone();
    identities.insert(address_3, identity_1);
    joiner.core.new_cluster = None;
    let action = joiner.next_action(&identities);
    assert!(
        matches!(&action, Action::Refuse(why) if why.contains("answers at both")),
        "{action:?}"
    );
}

#[actix::test]
async fn a_member_asks_only_its_own_cluster_for_admission() {
    let mut joiner = joiner(1);
    joiner.set_cluster(cluster(OUR_CLUSTER));
    let only_other_cluster = answers(&[(2, 2, Some(OTHER_CLUSTER), true), (3, 3, None, false)]);
    assert_eq!(
        joiner.next_action(&only_other_cluster),
        join_at(1),
        "the node should ask itself"
    );
    let both = answers(&[
        (2, 2, Some(OTHER_CLUSTER), true),
        (3, 3, Some(OUR_CLUSTER), false),
    ]);
    assert_eq!(joiner.next_action(&both), join_at(3));
}

#[actix::test]
async fn the_latest_epoch_is_joined_even_if_an_earlier_one_has_a_leader() {
    let mut joiner = joiner(1);
    let mut identities = answers(&[
        (2, 2, Some(OUR_CLUSTER), true),
        (3, 3, Some(OUR_CLUSTER), false),
    ]);
    let recovered = ClusterId {
        id: OUR_CLUSTER,
        epoch: 1,
    };
    identities.get_mut(&contact(3).address).unwrap().cluster = Some(recovered);
    assert_eq!(
        joiner.next_action(&identities),
        join_at(3),
        "a node without a cluster should join the latest epoch"
    );
    joiner.set_cluster(cluster(OUR_CLUSTER));
    assert_eq!(
        joiner.next_action(&identities),
        join_at(3),
        "a node of an earlier epoch should join the latest epoch"
    );
}
