//! Tests of the watch checker: it must accept correct watches, and name the guarantee that a wrong watch violates. The
//! guarantees have etcd's names.

use super::super::fixtures::{content, history_with_changes};
use super::*;

/// `a` and `b` are created, both are deleted in one revision, then `a` is created again and changed. The text "left" or
/// "right" is an object's content, and also the value of its label `side`.
fn applied_history() -> AppliedHistory {
    history_with_changes(&[
        (2, "a", None, Some("left")),
        (3, "b", None, Some("right")),
        (4, "a", Some((2, "left")), None),
        (4, "b", Some((3, "right")), None),
        (5, "a", None, Some("left")),
        (6, "a", Some((5, "left")), Some("right")),
    ])
}

fn added(name: &str, revision: Revision, side: &str) -> WatchEvent {
    WatchEvent::Added(name.to_owned(), revision, content(side))
}

fn modified(name: &str, revision: Revision, side: &str) -> WatchEvent {
    WatchEvent::Modified(name.to_owned(), revision, content(side))
}

fn deleted(name: &str, revision: Revision, side: &str) -> WatchEvent {
    WatchEvent::Deleted(name.to_owned(), revision, content(side))
}

/// All events after revision 1 for a watcher without a selector.
fn all_events() -> Vec<WatchEvent> {
    vec![
        added("a", 2, "left"),
        added("b", 3, "right"),
        deleted("a", 4, "left"),
        deleted("b", 4, "right"),
        added("a", 5, "left"),
        modified("a", 6, "right"),
    ]
}

/// A connection that began after the revision `after`. With `None`, it began with the initial objects.
fn connection(after: Option<Revision>, events: Vec<WatchEvent>) -> Connection {
    let node = "n1".to_owned();
    Connection {
        node,
        after,
        events,
        compacted_up_to: None,
    }
}

/// The guarantee that a watch over these connections violates, if any. `selector` is a value of the label `side`.
fn violated_by_connections(
    selector: Option<&str>,
    connections: Vec<Connection>,
) -> Option<Guarantee> {
    let watch = Watch {
        watcher: 0,
        selector: selector.map(|value| ("side".to_owned(), value.to_owned())),
        connections,
    };
    check(&[watch], &applied_history())
        .err()
        .map(|broken| broken.guarantee)
}

/// The guarantee that these events violate, in a watch without a selector that began after revision 1.
fn violated_by_events(events: Vec<WatchEvent>) -> Option<Guarantee> {
    violated_by_connections(None, vec![connection(Some(1), events)])
}

#[test]
fn a_correct_watch_is_accepted_across_connections_and_with_selectors() {
    assert_eq!(violated_by_events(all_events()), None);
    let mut first_part = all_events()[..2].to_vec();
    let second_part = all_events()[2..].to_vec();
    first_part.push(WatchEvent::Bookmark(3));
    assert_eq!(
        violated_by_connections(
            None,
            vec![
                connection(Some(1), first_part),
                connection(Some(3), second_part)
            ]
        ),
        None
    );
    let left_side_events = vec![
        added("a", 2, "left"),
        deleted("a", 4, "left"),
        added("a", 5, "left"),
        deleted("a", 6, "left"),
    ];
    assert_eq!(
        violated_by_connections(Some("left"), vec![connection(Some(1), left_side_events)]),
        None
    );
    let initial_events = vec![
        added("b", 3, "right"),
        added("a", 2, "left"),
        WatchEvent::InitialEnd(3),
    ];
    let second_connection = connection(Some(3), all_events()[2..].to_vec());
    assert_eq!(
        violated_by_connections(
            None,
            vec![connection(None, initial_events), second_connection]
        ),
        None
    );
}

#[test]
fn each_violated_guarantee_is_reported_by_name() {
    let mut events = all_events();
    events.remove(1);
    assert_eq!(violated_by_events(events), Some(Guarantee::Reliable));

    let mut events = all_events();
    events.insert(2, added("b", 3, "right"));
    assert_eq!(violated_by_events(events), Some(Guarantee::Unique));

    let events = vec![added("b", 3, "right")];
    let out_of_order_connections = vec![
        connection(Some(2), events),
        connection(Some(3), vec![added("a", 2, "left")]),
    ];
    assert_eq!(
        violated_by_connections(None, out_of_order_connections),
        Some(Guarantee::Ordered)
    );

    let mut events = all_events();
    events.remove(3);
    assert_eq!(violated_by_events(events), Some(Guarantee::Atomic));

    let connections_with_gap = vec![
        connection(Some(1), all_events()[..1].to_vec()),
        connection(Some(2), all_events()[2..].to_vec()),
    ];
    assert_eq!(
        violated_by_connections(None, connections_with_gap),
        Some(Guarantee::Resumable)
    );

    let events = vec![added("a", 2, "left"), WatchEvent::Bookmark(3)];
    assert_eq!(violated_by_events(events), Some(Guarantee::Bookmarkable));

    let with_unselected_object = vec![added("a", 2, "left"), added("b", 3, "right")];
    assert_eq!(
        violated_by_connections(
            Some("left"),
            vec![connection(Some(1), with_unselected_object)]
        ),
        Some(Guarantee::Filter)
    );

    let mut events = all_events();
    events[0] = modified("a", 2, "left");
    assert_eq!(violated_by_events(events), Some(Guarantee::IsCreate));

    let mut events = all_events();
    events[2] = deleted("a", 4, "right");
    assert_eq!(violated_by_events(events), Some(Guarantee::PrevKv));
}

#[test]
fn initial_events_must_match_the_store_at_their_end_revision() {
    let without_b = vec![added("a", 2, "left"), WatchEvent::InitialEnd(3)];
    assert_eq!(
        violated_by_connections(None, vec![connection(None, without_b)]),
        Some(Guarantee::Reliable)
    );
    let with_deleted_object = vec![added("a", 2, "left"), WatchEvent::InitialEnd(4)];
    assert_eq!(
        violated_by_connections(None, vec![connection(None, with_deleted_object)]),
        Some(Guarantee::Filter)
    );
}

#[test]
fn a_watcher_that_lacks_a_selected_change_has_not_caught_up() {
    let positions_at = |selector: Option<&str>, revision| {
        let selector = selector.map(|value| ("side".to_owned(), value.to_owned()));
        BTreeMap::from([(0, WatcherPosition { selector, revision })])
    };
    assert!(have_caught_up(&applied_history(), &positions_at(None, 6)));
    assert!(!have_caught_up(&applied_history(), &positions_at(None, 5)));
    let selects_nothing = positions_at(Some("elsewhere"), 1);
    assert!(have_caught_up(&applied_history(), &selects_nothing));
}
