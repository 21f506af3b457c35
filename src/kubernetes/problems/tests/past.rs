//! What is told afterwards.

use jiff::{SignedDuration, Timestamp};
use kagero_records::vitals::{Leaderless, Vitals};
use serde_json::json;

use super::{Lab, assert_has};
use crate::{Ending, Epoch, past};

impl Lab {
    fn ago(&self, seconds: i64) -> Timestamp {
        self.world.now - SignedDuration::from_secs(seconds)
    }

    fn witness(&mut self, node: &str, from: Option<i64>, until: i64) {
        let leaderless = Some(Leaderless {
            from: from.map(|seconds| self.ago(seconds)),
            until: self.ago(until),
            id: "1.2".into(),
        });
        let vitals = Vitals {
            leaderless,
            ..Vitals::default()
        };
        self.set_vitals(node, vitals);
    }

    /// The summaries of the past events, none of which is on the list.
    fn recounted(&mut self) -> Vec<String> {
        let overview = self.judge().overview;
        let events = past(&self.facts);
        let mut listed = overview.entries();
        assert!(listed.all(|(_, it)| events.iter().all(|event| event.reason != it.reason)));
        events.into_iter().map(|it| it.summary).collect()
    }
}

#[test]
fn an_outage_is_a_time_in_which_no_node_knew_a_leader() {
    let mut lab = Lab::new();
    lab.witness("n1", Some(245), 5);
    lab.witness("n2", None, 2);
    assert_eq!(lab.recounted(), ["The cluster was down for 4 min"]);
    let cause = &past(&lab.facts)[0].cause;
    assert_has(cause, &format!("{:.0} to {:.0}", lab.ago(245), lab.ago(5)));
    // n1 was only cut off.
    lab.witness("n2", None, 9_000);
    assert_eq!(lab.recounted(), [""; 0]);
    lab.witness("n2", Some(30), 5);
    assert_eq!(lab.recounted(), [""; 0]);
}

#[test]
fn a_new_epoch_is_told_if_it_follows_an_outage_or_may_have_lost_changes() {
    let mut lab = Lab::new();
    lab.witness("n1", None, 3);
    let crash = "The cluster was down after a crash or a power cut";
    let lost = "The cluster may have lost changes";
    let cases: [(_, _, &[&str]); 5] = [
        (Ending::Stop(lab.ago(10)), None, &[]),
        (
            Ending::Stop(lab.ago(65)),
            None,
            &["The cluster was down for 60 s"],
        ),
        (Ending::Crash(lab.ago(900)), None, &[crash]),
        (Ending::Crash(lab.ago(900)), Some("a"), &[crash, lost]),
        (Ending::Unknown, Some("a"), &[lost]),
    ];
    for (after, loss, expected) in cases {
        lab.facts.epochs = vec![Epoch {
            number: 3,
            began: lab.ago(5),
            after,
            loss: loss.map(str::to_owned),
        }];
        assert_eq!(lab.recounted(), expected, "{after:?}");
    }
    lab.facts.epochs[0].after = Ending::Crash(lab.ago(90_000));
    let of_crash = past(&lab.facts).remove(0);
    assert_has(&of_crash.cause, "no node knows for how long");
    assert_eq!(of_crash.since, lab.ago(5));
    lab.after(60);
    assert_eq!(lab.recounted(), [""; 0]);
}

#[test]
fn each_failover_has_its_own_id_and_only_the_leader_reports_one() {
    let mut lab = Lab::new();
    let annotations = json!({"kagero.dev/failover-after": "5m"});
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let metadata = json!({"name": "db", "namespace": "default", "annotations": annotations});
    let claim = json!({"metadata": metadata, "spec": spec});
    lab.world.create("persistentvolumeclaims", claim);
    lab.warn_as(
        "alice",
        "PersistentVolumeClaim",
        "default",
        "db",
        "FailedOver",
    );
    assert_eq!(lab.recounted(), [""; 0]);
    let mut ids = Vec::new();
    for _ in 0..2 {
        lab.warn("PersistentVolumeClaim", "default", "db", "FailedOver");
        assert_eq!(lab.recounted(), ["Claim default/db has failed over"]);
        ids.push(past(&lab.facts).remove(0).id);
        lab.after(10);
        assert_eq!(Some(&past(&lab.facts)[0].id), ids.last());
    }
    assert_ne!(ids[0], ids[1]);
    let claim = "persistentvolumeclaims/default/db";
    lab.annotate(claim, "kagero.dev/silence", json!("FailedOver"));
    assert_eq!(lab.recounted(), [""; 0]);
}
