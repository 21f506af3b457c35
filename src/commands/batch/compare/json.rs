//! A comparison as JSON.

use serde_json::{Value, json};

use super::Comparison;
use super::estimate::Change;
use super::groups::Group;
use super::standings::Answer;
use crate::rules::Direction;

pub fn of(comparison: &Comparison) -> Value {
    let Comparison {
        sheets,
        cases,
        standings,
        overall,
        ..
    } = comparison;
    let run = |run: usize| {
        let sheet = &sheets[run];
        let loss = |(case, gain): (usize, f64)| {
            let [first, own] = [0, run].map(|run| standings.answers[run][case].score());
            json!({"case": cases[case], "first": first, "score": own, "gain": gain})
        };
        let mut output = json!(overall[run]);
        output["name"] = json!(sheet.folder.to_string_lossy());
        output["comment"] = json!(sheet.comment());
        output["commit"] = json!(sheet.commit());
        output["summary"] = sheet.summary.to_json();
        output["worst"] = standings.worst(run).into_iter().map(loss).collect();
        output
    };
    let group = |group: &Group| json!({"name": group.name, "cases": group.cases.len(), "runs": standings.among(&group.cases)});
    let mut output = json!({});
    if let [a, b] = &sheets[..] {
        let (both, pairs) = standings.pairs(Answer::score);
        let paired = &standings.among(&both)[1];
        output = json!(Change::of(&pairs, standings.rules.sign()));
        (output["a"], output["b"]) = (a.summary.to_json(), b.summary.to_json());
        (output["wins"], output["losses"]) = (json!(paired.wins), json!(paired.losses));
        (output["pairs"], output["verdict"]) = (json!(pairs.len()), json!(overall[1].verdict));
    }
    output["direction"] = json!(standings.rules.direction.unwrap_or(Direction::Maximize));
    output["cases"] = json!(cases.len());
    output["runs"] = (0..sheets.len()).map(run).collect();
    output["groups"] = comparison.groups.iter().map(group).collect();
    output
}
