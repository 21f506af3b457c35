//! Replicas that share one machine.

use std::time::Duration;

use jiff::SignedDuration;
use kagero_resource::cache::nodes::{TERMINATION_NOTICE, TerminationNotice};
use kagero_resource::world::template;
use serde_json::{Value, json};

use super::{Lab, assert_has};
use crate::notify::{Notifier, Record};

const REASON: &str = "ReplicasOnOneMachine";

/// Both pods of `web` run on `n1`. They have this field.
fn crowded(field: &str, value: Value) -> Lab {
    let (mut lab, labels) = (Lab::new(), json!({"app": "web"}));
    let mut template = template(&labels, "web:1");
    template["spec"][field] = value;
    let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template});
    lab.create("deployments.apps", "web", spec);
    lab.run_pods_on("n1");
    lab
}

fn plain() -> Lab {
    crowded("hostname", json!("web"))
}

fn spread(lab: &mut Lab) {
    lab.delete(&format!("pods/default/{}", lab.pod_names()[0]));
    lab.run_pods_on("n2");
}

/// Returns how many messages so many minutes bring.
fn messages(lab: &mut Lab, notifier: &mut Notifier, minutes: u64) -> usize {
    let mut count = 0;
    for _ in 0..=minutes {
        if let Some(message) = notifier.follow(&lab.judge(), true) {
            notifier.on_delivered(&message, lab.world.now);
            count += 1;
        }
        lab.world.advance_clock(Duration::from_secs(60));
    }
    count
}

#[test]
fn one_machine_carries_the_site_until_it_is_spread() {
    let mut lab = plain();
    lab.expect_pending(0);
    let problem = lab.expect(1, &[REASON]);
    assert_eq!(
        problem.summary,
        "One machine carries all of Deployment default/web"
    );
    assert_has(&problem.cause, "all 2 ready pods run on n1");
    spread(&mut lab);
    lab.expect_well();

    let mut lab = crowded("volumes", json!([{"name": "v", "emptyDir": {}}]));
    assert_has(&lab.expect(1, &[REASON]).remedy, "kagero.dev/spread=true");
}

#[test]
fn it_is_no_problem_without_another_machine_for_the_pods() {
    let mut lab = plain();
    lab.delete("nodes//n2");
    lab.expect_well();

    let mut lab = plain();
    lab.patch(
        "nodes//n2",
        json!({"spec": {"taints": [{"key": "batch", "effect": "NoSchedule"}]}}),
    );
    lab.expect_well();

    crowded("nodeName", json!("n1")).expect_well();
    crowded("nodeSelector", json!({"disk": "fast"})).expect_well();
}

#[test]
fn an_eviction_sends_no_message_unless_the_pods_stay_together_after_it() {
    let (mut lab, delay) = (plain(), SignedDuration::from_mins(2));
    let mut notifier = Notifier::new(delay, Record::default());
    let notice = TerminationNotice {
        incarnation: "1".into(),
        since: lab.world.now,
        deadline: lab.world.now,
    };
    lab.annotate("nodes//n2", TERMINATION_NOTICE, notice.encode().into());
    lab.set_conditions("n2", &[("Ready", "Unknown")]);
    assert_eq!(messages(&mut lab, &mut notifier, 45), 0);
    let pending = lab.after(0).pending;
    assert!(pending.iter().any(|it| it.reason == REASON), "{pending:?}");
    lab.annotate("nodes//n2", TERMINATION_NOTICE, Value::Null);
    lab.set_conditions("n2", &[("Ready", "True")]);
    assert_eq!(messages(&mut lab, &mut notifier, 8), 0);
    assert_eq!(messages(&mut lab, &mut notifier, 5), 1);
}

#[test]
fn a_dead_machine_is_told_as_back_while_the_pods_are_still_together() {
    let (mut lab, delay) = (plain(), SignedDuration::from_mins(2));
    let mut notifier = Notifier::new(delay, Record::default());
    lab.set_conditions("n2", &[("Ready", "Unknown")]);
    lab.expect(0, &["NodeDown", REASON]);
    assert_eq!(messages(&mut lab, &mut notifier, 30), 1);
    lab.set_conditions("n2", &[("Ready", "True")]);
    assert_eq!(messages(&mut lab, &mut notifier, 3), 1);
    assert!(notifier.ids().is_empty());
}
