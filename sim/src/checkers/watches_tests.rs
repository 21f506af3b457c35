//! One wrong chain for each guarantee.

use super::super::fixtures::{content, history_with_changes};
use super::*;

/// `a` and `b` are created, both are deleted in one revision, then `a` is created again and changed.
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

fn added(name: &str, revision: Revision, mark: &str) -> Line {
    Line::Added(name.to_owned(), revision, content(mark))
}

fn modified(name: &str, revision: Revision, mark: &str) -> Line {
    Line::Modified(name.to_owned(), revision, content(mark))
}

fn deleted(name: &str, revision: Revision, mark: &str) -> Line {
    Line::Deleted(name.to_owned(), revision, content(mark))
}

/// All events after revision 1 for a watcher without a selector.
fn all_events() -> Vec<Line> {
    vec![
        added("a", 2, "left"),
        added("b", 3, "right"),
        deleted("a", 4, "left"),
        deleted("b", 4, "right"),
        added("a", 5, "left"),
        modified("a", 6, "right"),
    ]
}

fn leg(after: Option<Revision>, lines: Vec<Line>) -> Leg {
    let node = "n1".to_owned();
    Leg {
        node,
        after,
        lines,
        gone: None,
    }
}

fn violated_by_legs(selector: Option<&str>, legs: Vec<Leg>) -> Option<Guarantee> {
    let chain = Chain {
        watcher: 0,
        selector: selector.map(|value| ("side".to_owned(), value.to_owned())),
        legs,
    };
    check(&[chain], &applied_history())
        .err()
        .map(|broken| broken.guarantee)
}

fn violated_by_events(lines: Vec<Line>) -> Option<Guarantee> {
    violated_by_legs(None, vec![leg(Some(1), lines)])
}

#[test]
fn a_correct_watch_is_accepted_across_connections_and_with_selectors() {
    assert_eq!(violated_by_events(all_events()), None);
    let (one, other) = (all_events()[..2].to_vec(), all_events()[2..].to_vec());
    let mut marked = one;
    marked.push(Line::Bookmark(3));
    assert_eq!(
        violated_by_legs(None, vec![leg(Some(1), marked), leg(Some(3), other)]),
        None
    );
    let left = vec![
        added("a", 2, "left"),
        deleted("a", 4, "left"),
        added("a", 5, "left"),
        deleted("a", 6, "left"),
    ];
    assert_eq!(
        violated_by_legs(Some("left"), vec![leg(Some(1), left)]),
        None
    );
    let initial = vec![
        added("b", 3, "right"),
        added("a", 2, "left"),
        Line::InitialEnd(3),
    ];
    let rest = leg(Some(3), all_events()[2..].to_vec());
    assert_eq!(violated_by_legs(None, vec![leg(None, initial), rest]), None);
}

#[test]
fn each_violated_guarantee_is_reported_by_name() {
    let mut lines = all_events();
    lines.remove(1);
    assert_eq!(violated_by_events(lines), Some(Guarantee::Reliable));

    let mut lines = all_events();
    lines.insert(2, added("b", 3, "right"));
    assert_eq!(violated_by_events(lines), Some(Guarantee::Unique));

    let lines = vec![added("b", 3, "right")];
    let backwards = vec![
        leg(Some(2), lines),
        leg(Some(3), vec![added("a", 2, "left")]),
    ];
    assert_eq!(violated_by_legs(None, backwards), Some(Guarantee::Ordered));

    let mut lines = all_events();
    lines.remove(3);
    assert_eq!(violated_by_events(lines), Some(Guarantee::Atomic));

    let gap = vec![
        leg(Some(1), all_events()[..1].to_vec()),
        leg(Some(2), all_events()[2..].to_vec()),
    ];
    assert_eq!(violated_by_legs(None, gap), Some(Guarantee::Resumable));

    let lines = vec![added("a", 2, "left"), Line::Bookmark(3)];
    assert_eq!(violated_by_events(lines), Some(Guarantee::Bookmarkable));

    let unselected = vec![added("a", 2, "left"), added("b", 3, "right")];
    assert_eq!(
        violated_by_legs(Some("left"), vec![leg(Some(1), unselected)]),
        Some(Guarantee::Filter)
    );

    let mut lines = all_events();
    lines[0] = modified("a", 2, "left");
    assert_eq!(violated_by_events(lines), Some(Guarantee::IsCreate));

    let mut lines = all_events();
    lines[2] = deleted("a", 4, "right");
    assert_eq!(violated_by_events(lines), Some(Guarantee::PrevKv));
}

#[test]
fn initial_objects_that_match_no_revision_are_found() {
    let missing = vec![added("a", 2, "left"), Line::InitialEnd(3)];
    assert_eq!(
        violated_by_legs(None, vec![leg(None, missing)]),
        Some(Guarantee::Reliable)
    );
    let gone = vec![added("a", 2, "left"), Line::InitialEnd(4)];
    assert_eq!(
        violated_by_legs(None, vec![leg(None, gone)]),
        Some(Guarantee::Filter)
    );
}

#[test]
fn a_watcher_that_lacks_a_selected_change_has_not_caught_up() {
    let at = |selector: Option<&str>, revision| {
        let selector = selector.map(|value| ("side".to_owned(), value.to_owned()));
        BTreeMap::from([(0, Position { selector, revision })])
    };
    assert!(have_caught_up(&applied_history(), &at(None, 6)));
    assert!(!have_caught_up(&applied_history(), &at(None, 5)));
    let never = at(Some("elsewhere"), 1);
    assert!(have_caught_up(&applied_history(), &never));
}
