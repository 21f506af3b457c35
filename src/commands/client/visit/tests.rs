//! Which addresses are tried, and what their answers mean.

use kagero_resource::cache::ingresses::SERVES_INGRESS;
use kagero_resource::cache::nodes::INCARNATION;
use serde_json::json;

use super::*;

fn node(name: &str, address: &str, listeners: Option<&str>) -> Node {
    let mut annotations = json!({INCARNATION: "0a", SERVES_INGRESS: "0a"});
    if let Some(listeners) = listeners {
        annotations[LISTENERS] = json!(listeners);
    }
    serde_json::from_value(json!({
        "metadata": {"name": name, "annotations": annotations},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    }))
    .unwrap()
}

fn known(address: &str, node: &str) -> Known {
    Known {
        address: address.parse().unwrap(),
        node: node.parse().unwrap(),
    }
}

#[test]
fn a_node_counts_as_reached_only_at_its_true_ports_and_addresses() {
    let by_ssh = [known("203.0.113.1", "10.0.0.1")];
    let translated = [known("203.0.113.1", "203.0.113.1")];
    let (both, any) = ("10.0.0.1 203.0.113.1", Some("[::]:80,[::]:443"));
    for (listeners, known, expected) in [
        (any, &by_ssh[..], Some((both, 80, true))),
        (any, &translated[..], Some((both, 80, true))),
        (any, &[][..], Some(("10.0.0.1", 80, false))),
        (Some("8080,8443"), &by_ssh[..], Some((both, 8080, true))),
        (None, &by_ssh[..], Some((both, 80, false))),
        (
            Some("10.0.0.1:81,10.0.0.1:444"),
            &by_ssh[..],
            Some(("10.0.0.1", 81, false)),
        ),
        (Some("127.0.0.1:80,127.0.0.1:443"), &by_ssh[..], None),
        (Some("off"), &by_ssh[..], None),
    ] {
        let places = places(&[node("a", "10.0.0.1", listeners)], known, None);
        let found =
            (places.first()).map(|it| (listed(&it.addresses, " "), it.ports[0], it.is_reached));
        let expected = expected.map(|(text, port, is_reached)| (text.to_owned(), port, is_reached));
        assert_eq!(found, expected, "{listeners:?}");
    }
}

#[test]
fn reaching_one_machine_says_nothing_about_another() {
    let nodes = [("a", "10.0.0.1"), ("b", "10.0.0.2")];
    let nodes = nodes.map(|(name, address)| node(name, address, Some("80,443")));
    let places = places(&nodes, &[known("10.0.0.1", "10.0.0.1")], None);
    assert_eq!((places[0].is_reached, places[1].is_reached), (true, false));
}

#[test]
fn only_a_needed_port_of_a_reached_machine_is_undone() {
    use Answer::{Accepted, Refused, Silence};
    // The answers; whether the machine is reached, and has a site; the verdict, and the start of what the user reads.
    for (answers, is_reached, has_site, verdict, words) in [
        (&[Silence, Accepted][..], true, true, Verdict::Open, ""),
        (&[Refused][..], true, false, Verdict::Open, ""),
        (&[Refused][..], true, true, Verdict::Closed, "left undone"),
        (&[Silence][..], true, true, Verdict::Closed, "left undone"),
        (&[Silence][..], true, false, Verdict::ClosedUnused, "note"),
        (&[Silence][..], false, true, Verdict::Unknown, "note"),
    ] {
        let place = Place {
            node: "a".into(),
            addresses: BTreeSet::new(),
            ports: [80, 443],
            is_reached,
            is_listening: has_site,
        };
        assert_eq!(place.judge(answers, has_site), verdict, "{answers:?}");
        let (outcome, notes) = report(&[Finding {
            node: place.node,
            port: 80,
            addresses: vec![[10, 0, 0, 1].into()],
            verdict,
        }]);
        let said = (outcome.finish().err()).map_or(notes.concat(), |error| error.to_string());
        assert_eq!(said.split(':').next(), Some(words), "{said}");
        assert_eq!(said.contains("TCP 80 of a (10.0.0.1)"), !words.is_empty());
    }
}
