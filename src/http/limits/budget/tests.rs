//! Tests of the limits on the memory of requests and responses.

use tokio::time::{advance, pause};

use super::*;

const LARGE_BYTES: usize = 3 << 20;

fn receive_body(bodies: &Bodies, bytes: usize) -> ArrivingBody {
    let body = bodies.begin();
    body.add(&vec![b'x'; bytes]);
    body
}

fn stored_bytes(bodies: &Bodies) -> usize {
    let table = bodies.0.borrow();
    table.bodies.values().map(|body| body.bytes.len()).sum()
}

#[actix::test]
async fn unfinished_bodies_share_a_limit_that_exempts_small_bodies() {
    pause();
    let bodies = Bodies::default();
    let stuck: Vec<_> = (0..300)
        .map(|_| receive_body(&bodies, LARGE_BYTES))
        .collect();
    assert!(stored_bytes(&bodies) <= BODIES_BYTES_MAX + 300 * SMALL_BODY_BYTES);
    let small = receive_body(&bodies, SMALL_BODY_BYTES).finish().unwrap();
    assert_eq!(small.len(), SMALL_BODY_BYTES);
    let refused = receive_body(&bodies, LARGE_BYTES).finish().err().unwrap();
    assert_eq!(
        refused.code, 429,
        "no body is slow enough to be dropped yet"
    );
    // The stuck bodies now count as slow, so the oldest one is dropped for a new body.
    advance(SLOW_BODY_AGE).await;
    assert_eq!(
        receive_body(&bodies, LARGE_BYTES).finish().unwrap().len(),
        LARGE_BYTES
    );
    let mut stuck = stuck.into_iter();
    assert_eq!(stuck.next().unwrap().finish().err().unwrap().code, 429);
    drop(stuck);
    drop(small);
    let table = bodies.0.borrow();
    assert_eq!((table.counted, table.bodies.len()), (0, 0));
}

#[actix::test]
async fn a_body_that_is_being_processed_is_not_dropped() {
    pause();
    let bodies = Bodies::default();
    let complete_body = || receive_body(&bodies, LARGE_BYTES).finish().unwrap();
    let bodies_in_progress: Vec<_> = (0..21).map(|_| complete_body()).collect();
    advance(SLOW_BODY_AGE).await;
    assert_eq!(
        receive_body(&bodies, LARGE_BYTES)
            .finish()
            .err()
            .unwrap()
            .code,
        429
    );
    assert!(
        bodies_in_progress
            .iter()
            .all(|body| body.len() == LARGE_BYTES)
    );
    drop(bodies_in_progress);
    assert_eq!(complete_body().len(), LARGE_BYTES);
}

#[test]
fn unfinished_heads_share_a_limit_that_exempts_small_heads() {
    let heads = HeadBudget::default();
    let begin_long_head = || {
        let mut head = heads.begin();
        head.add(SMALL_HEAD_BYTES + (1 << 20)).then_some(head)
    };
    let mut stuck: Vec<_> = std::iter::from_fn(begin_long_head).take(100).collect();
    assert_eq!(stuck.len(), HEADS_BYTES_MAX >> 20);
    let mut small = heads.begin();
    assert!(small.add(SMALL_HEAD_BYTES));
    assert!(!small.add(1));
    stuck[0].finish();
    assert!(small.add(1));
    drop((stuck, small));
    assert_eq!(heads.0.get(), 0);
}

#[test]
fn unread_objects_of_all_lists_share_a_limit() {
    let budget = MemoryBudget::default();
    let huge = budget.reserve_objects(3 * UNREAD_OBJECTS_MAX).unwrap();
    let extra = budget.reserve_objects(UNCOUNTED_OBJECTS + 1);
    assert_eq!(extra.map(|_| ()).unwrap_err().code, 429);
    assert!(
        budget.reserve_objects(UNCOUNTED_OBJECTS).is_ok(),
        "a short list should always fit"
    );
    drop(huge);
    let mut lists: Vec<_> = (0..20)
        .map(|_| budget.reserve_objects(0).unwrap())
        .collect();
    // All these lists grow at the same time. Lists that hit the limit end, and the others continue.
    for _ in 0..15 {
        lists.retain_mut(|list| list.grow(10_000).is_ok());
    }
    assert_eq!(lists.len(), 13);
    drop(lists);
    let half = || budget.reserve_objects(UNREAD_OBJECTS_MAX / 2);
    let (_first, _second) = (half().unwrap(), half().unwrap());
    assert!(budget.reserve_objects(3 * UNCOUNTED_OBJECTS + 1).is_err());
}

#[test]
fn a_large_text_counts_until_its_last_piece_is_dropped() {
    let budget = MemoryBudget::default();
    let large = || budget.hold_text(vec![b'x'; 1 << 20]);
    let mut texts: Vec<_> = std::iter::from_fn(|| large().ok()).take(1_000).collect();
    assert_eq!(texts.len(), TEXTS_BYTES_MAX >> 20);
    assert_eq!(large().unwrap_err().code, 429);
    assert_eq!(budget.hold_text("small").unwrap(), "small");
    let last_piece = texts.pop().unwrap().split_off((1 << 20) - 1);
    assert!(large().is_err(), "the whole text should still be counted");
    drop(last_piece);
    assert!(large().is_ok());
    drop(texts);
    assert_eq!(budget.texts.load(Ordering::Relaxed), 0);
}

#[test]
fn forwarded_connections_of_all_clients_share_a_limit() {
    let budget = MemoryBudget::default();
    let reservations = (0..1_000).filter_map(|_| budget.reserve_forwarded_connection().ok());
    let reservations: Vec<_> = reservations.collect();
    assert_eq!(reservations.len(), FORWARDED_CONNECTIONS_MAX);
    drop(reservations);
    assert!(budget.reserve_forwarded_connection().is_ok());
}

#[test]
fn writes_to_large_objects_share_a_limit_that_exempts_small_objects() {
    let budget = MemoryBudget::default();
    let reservations = (0..1_000).filter_map(|_| budget.reserve_object_copies(1 << 20).ok());
    let reservations: Vec<_> = reservations.collect();
    assert!(
        (60..70).contains(&reservations.len()),
        "{}",
        reservations.len()
    );
    assert!(budget.reserve_object_copies(10_000).is_ok());
}

#[actix::test]
async fn the_limits_are_lower_while_memory_is_short() {
    let (shortage, set_short) = MemoryShortage::for_test();
    let (budget, bodies) = (MemoryBudget::new(shortage.clone()), Bodies::new(shortage));
    let count_fitting = || {
        let texts = (0..200).filter_map(|_| budget.hold_text(vec![b'x'; 1 << 20]).ok());
        let streams = (0..1_000).filter_map(|_| budget.reserve_pod_stream().ok());
        let complete = (0..30).filter_map(|_| receive_body(&bodies, LARGE_BYTES).finish().ok());
        let held: (Vec<_>, Vec<_>, Vec<_>) =
            (texts.collect(), streams.collect(), complete.collect());
        (held.0.len(), held.1.len(), held.2.len())
    };
    set_short(true);
    assert_eq!(count_fitting(), (16, 32, 2));
    let single_text = budget.hold_text(vec![b'x'; TEXTS_BYTES_MAX / 2]);
    assert!(single_text.is_ok(), "a response cannot be split");
    drop(single_text);
    set_short(false);
    assert_eq!(count_fitting(), (128, 256, 21));
}
