//! [`Judge`] turns findings into the list: it knows how long each has lasted, and puts effects under their cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use kagero_records::problems::{Overview, Problem, Reason, Severity};

use crate::checks::{self, Outages};
use crate::facts::Facts;
use crate::finding::{Finding, Findings, minutes};

/// The longest chain of causes is a site, its workload, a claim, and that claim's machine.
const CHAIN_LENGTH_MAX: usize = 8;
/// A warning whose pod or reason keeps changing is a problem after this time.
const CHANGING_PATIENCE: SignedDuration = minutes(30);

/// One leader's memory between its judgements.
#[derive(Default)]
pub struct Judge {
    /// By the id of each current finding.
    open: BTreeMap<String, Course>,
    outages: Outages,
    has_judged: bool,
}

/// How a finding has gone so far.
struct Course {
    since: Timestamp,
    reason: Reason,
    reason_since: Timestamp,
    /// The longest patience of its reasons so far. A moment with another reason does not shorten that.
    patience_max: SignedDuration,
    /// Once it is a problem, it stays one until it ends.
    is_due: bool,
    is_background: bool,
}

/// The list at one moment.
#[derive(Clone, Debug, Default)]
pub struct Judgement {
    /// All of it. A reader gets what [`crate::cut`] leaves.
    pub overview: Overview,
    /// The ids of all findings that are not silenced, and the told ones of which it is not known whether they have ended.
    pub open: BTreeSet<String>,
    /// The ids of the silenced ones.
    pub silenced: BTreeSet<String>,
}

impl Judge {
    /// Compares what is wanted with what is there. The time is linear in the number of objects.
    pub fn judge(&mut self, facts: &Facts) -> Judgement {
        let mut findings = Findings::new(facts);
        self.outages.follow(facts);
        let (sites, volumes) = checks::run(&mut findings, &self.outages);
        findings.drop_idle_stops();
        let (findings, unrefuted) = (findings.by_id, findings.unrefuted);
        self.follow(&findings, facts);
        let (silenced, heard): (BTreeMap<_, _>, BTreeMap<_, _>) = findings
            .iter()
            .partition(|(_, finding)| finding.is_silenced);
        let mut effects: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
        for id in heard.keys() {
            let root = chain_of(id, &heard).last();
            let root = root.expect("the chain begins with the finding");
            let of_root = effects.entry(root).or_default();
            of_root.extend(Some(*id).filter(|id| *id != root));
        }
        let describe = |id: &String| {
            let mut problem = findings[id].to_problem(self.open[id].since);
            if heard.contains_key(id)
                && chain_of(id, &heard).any(|it| findings[it].orderly_stop.is_some())
            {
                problem.severity = Severity::Warning;
            }
            problem
        };
        let is_due = |id: &String| self.open[id].is_due;
        let (mut problems, mut pending) = (Vec::new(), Vec::new());
        for (root, effects) in effects {
            let is_background = findings[root].is_background;
            if is_background && effects.is_empty() {
                continue;
            }
            // What a machine that may return leaves weaker is no problem yet. What it takes down is.
            let counts = |id: &&String| {
                is_due(id) && (is_due(root) || findings[*id].severity == Severity::Critical)
            };
            let is_problem = is_due(root) && !is_background || effects.iter().any(counts);
            let problem = group(describe(root), effects.into_iter().map(describe).collect());
            if is_problem {
                &mut problems
            } else {
                &mut pending
            }
            .push(problem);
        }
        problems.sort_by_key(order);
        pending.sort_by_key(order);
        let overview = Overview {
            time: facts.now,
            problems,
            pending,
            silenced: silenced.keys().map(|id| describe(id)).collect(),
            sites,
            volumes,
            risks: facts.risks.clone(),
            ..Overview::default()
        };
        Judgement {
            overview,
            open: heard.into_keys().cloned().chain(unrefuted).collect(),
            silenced: silenced.into_keys().cloned().collect(),
        }
    }

    fn follow(&mut self, findings: &BTreeMap<String, Finding>, facts: &Facts) {
        let (earlier, now) = (std::mem::take(&mut self.open), facts.now);
        let is_first = !std::mem::replace(&mut self.has_judged, true);
        for (id, finding) in findings {
            // The time in the background does not count, as for a stopped machine that boots.
            let known = earlier
                .get(id)
                .filter(|known| finding.is_background || !known.is_background);
            let since = known.map_or(now, |known| known.since);
            let since = finding.since.map_or(since, |own| own.min(since));
            let same_reason = known.filter(|known| known.reason == finding.reason);
            let reason_since = same_reason.map_or(now, |known| known.reason_since);
            let patience_max = known
                .map_or(CHANGING_PATIENCE, |known| known.patience_max)
                .max(finding.patience);
            let has_lasted = |since, patience| now.duration_since(since) >= patience;
            // In a rollout, one pod after the other is late for a moment.
            let is_late = match finding.severity {
                Severity::Critical => has_lasted(since, finding.patience),
                Severity::Warning => {
                    has_lasted(finding.since.unwrap_or(reason_since), finding.patience)
                        || has_lasted(since, patience_max)
                }
            };
            let was_due = known.map_or(is_first && facts.told.contains(id), |known| known.is_due);
            let course = Course {
                since,
                reason: finding.reason,
                reason_since,
                patience_max,
                is_due: was_due || is_late,
                is_background: finding.is_background,
            };
            self.open.insert(id.clone(), course);
        }
    }
}

/// A finding that is not silenced, its cause, and so on.
fn chain_of<'a>(
    id: &'a String,
    heard: &BTreeMap<&'a String, &'a Finding>,
) -> impl Iterator<Item = &'a String> {
    let cause = move |id: &&'a String| {
        heard[*id]
            .because
            .as_ref()
            .filter(|it| heard.contains_key(it))
    };
    std::iter::successors(Some(id), cause).take(CHAIN_LENGTH_MAX)
}

fn order(problem: &Problem) -> (Reverse<Severity>, bool, Timestamp) {
    let concerns_site = problem.with_effects().any(|it| it.object.kind == "Ingress");
    (Reverse(problem.severity), !concerns_site, problem.since)
}

fn group(mut root: Problem, mut effects: Vec<Problem>) -> Problem {
    effects.sort_by_key(order);
    root.severity = effects
        .iter()
        .fold(root.severity, |worst, it| worst.max(it.severity));
    Problem { effects, ..root }
}
