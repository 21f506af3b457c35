//! Settings in which the nodes differ.

use kagero_records::settings::Report;

use super::*;
use crate::{Disagreement, Fixed, SettingValue};

fn text(value: &str) -> SettingValue {
    SettingValue::Text(value.to_owned())
}

impl Lab {
    fn disagree(&mut self, setting: &'static str, values: &[(SettingValue, &str)]) {
        let values = values.iter().map(|(value, nodes)| {
            let nodes = nodes.split(' ').map(str::to_owned);
            (value.clone(), nodes.collect())
        });
        self.facts.disagreements = vec![Disagreement {
            setting,
            values: values.collect(),
            fixed: None,
        }];
    }

    fn restart(&mut self, node: &str) {
        let (since, given) = (self.world.now, [].into());
        let vitals = Vitals {
            settings: Some(Report { since, given }),
            ..Vitals::default()
        };
        self.set_vitals(node, vitals);
    }
}

#[test]
fn a_difference_is_a_problem_once_no_node_restarts_any_more() {
    let mut lab = Lab::new();
    let values = [
        (text("restricted"), "n1"),
        (text("baseline"), "a b c d e f"),
    ];
    lab.disagree("pod-security", &values);
    for _ in 0..6 {
        lab.restart("n1");
        lab.world.advance_clock(Duration::from_secs(50));
        lab.expect_pending(0);
    }
    lab.set_conditions("n2", &[("Ready", "Unknown")]);
    let reasons = |list: &[Problem]| list.iter().map(|it| it.reason.clone()).collect::<Vec<_>>();
    assert_eq!(reasons(&lab.after(4).pending), ["SettingDiffers"]);
    lab.set_conditions("n2", &[("Ready", "True")]);
    lab.restart("n2");
    lab.expect_pending(0);

    let problem = lab.expect(1, &["SettingDiffers"]);
    assert_has(&problem.summary, "`pod-security`");
    assert_eq!(
        problem.cause,
        "n1 has `restricted`; a, b, c, d and 2 more have `baseline`"
    );
    assert_has(&problem.remedy, "kagero up --set pod-security=VALUE");
    assert_has(&problem.remedy, "config.yaml");
    lab.facts.disagreements.clear();
    lab.expect_well();
}

#[test]
fn a_voter_without_notify_is_an_effect_of_the_difference() {
    let mut lab = Lab::new();
    lab.facts.votes.answering = ["n1".into(), "n2".into()].into();
    for (node, notifies) in [("n1", false), ("n2", true)] {
        let vitals = Vitals {
            notifies,
            ..Vitals::default()
        };
        lab.set_vitals(node, vitals);
    }
    let values = [
        (SettingValue::Unset, "n1"),
        (SettingValue::Secret, "n2"),
        (SettingValue::Secret, "n3 n4"),
    ];
    lab.disagree("notify", &values);
    assert_eq!(
        lab.expect(5, &["SettingDiffers", "NotifyUnset"]).cause,
        "n1 has none; n2 has a secret value; n3, n4 have another secret value"
    );
}

#[test]
fn a_changed_fixed_setting_is_a_problem_at_once_with_the_reason_and_the_way_back() {
    let mut lab = Lab::new();
    lab.restart("n1");
    lab.disagree("service-cidr", &[(text("10.9.0.0/16"), "n1")]);
    lab.facts.disagreements[0].fixed = Some(Fixed {
        value: "10.43.0.0/16".to_owned(),
        reason: "it is in use",
    });
    let problem = lab.expect(0, &["SettingCannotChange"]);
    assert_eq!(
        problem.cause,
        "n1 has `10.9.0.0/16`, but the cluster keeps `10.43.0.0/16`: it is in use"
    );
    assert_has(&problem.remedy, "--set service-cidr=10.43.0.0/16");
}
