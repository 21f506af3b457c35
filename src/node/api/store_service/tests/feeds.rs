//! What a lane sees when it reads its feed late.

use futures::FutureExt;
use kagero_replica::testing::store::write;

use super::*;

/// A commit of `bytes` in the term in which peer 1 leads, or while it does not lead.
fn commit(store: &mut Store, leading_term: Option<Term>, bytes: usize) -> Update {
    let key = format!("configmaps/a/{}", store.revision());
    let events = write(store, &key, Some(&"x".repeat(bytes)));
    let mut soft_state = published(&[1], Some(1)).soft_state;
    (soft_state.is_leading, soft_state.term) = (leading_term.is_some(), leading_term.unwrap_or(1));
    let view = store.view();
    Update::new(ClusterView { view, soft_state }, Arc::new(events), false)
}

#[test]
fn a_full_feed_of_a_replica_has_a_gap_and_that_of_a_leader_has_none() {
    let (mut store, replica, leader) = (Store::new(), Feed::for_replica(), Feed::for_leader());
    for _ in 0..40 {
        let update = commit(&mut store, Some(1), 1 << 20);
        replica.add(&update);
        leader.add(&update);
    }
    assert!(leader.has_room(100) && !leader.has_room(1 << 20));
    let update = replica.next().now_or_never().unwrap();
    assert!(update.has_gap);
    assert_eq!(
        update.cluster_view.unwrap().view.revision(),
        store.revision()
    );
    let update = leader.next().now_or_never().unwrap();
    assert_eq!((update.has_gap, update.events().len()), (false, 40));
    assert!(update.events().is_sorted_by_key(|event| event.revision));
    assert!(leader.has_room(1 << 20));
}

#[test]
fn the_leaders_lanes_sleep_on_a_follower() {
    let (mut store, feed) = (Store::new(), Feed::for_leader());
    feed.add(&commit(&mut store, Some(1), 1));
    feed.add(&commit(&mut store, None, 1));
    assert!(feed.next().now_or_never().unwrap().cluster_view.is_none());
    feed.add(&commit(&mut store, None, 1));
    assert!(feed.next().now_or_never().is_none());
}

#[actix::test]
async fn a_write_that_was_decided_in_an_earlier_term_is_refused() {
    let (service, _) = service(&TestNet::default());
    service
        .send(commit(&mut Store::new(), Some(3), 1))
        .await
        .unwrap();
    let mut invalid = create_request();
    invalid.verb = Verb::Create("no object".into());
    for (term, reason) in [(1, "NotLeader"), (3, "BadRequest")] {
        let mut replies = service
            .send(SubmitInTerm(term, vec![invalid.clone()]))
            .await
            .unwrap();
        assert_eq!(replies.remove(0).unwrap_err().reason, reason);
    }
}
