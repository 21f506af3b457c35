//! [`Sheet`]: the scores of an earlier run, read from its folder.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kagero_client::output::print_stderr;

use crate::cases::Source;
use crate::commit::Commit;
use crate::plan::{PLAN_FILE, Plan};
use crate::results;
use crate::rules::{Rules, Signs};
use crate::score::Place;
use crate::summary::{Summary, printable};

/// The best valid score of each case that has one.
pub type Best = BTreeMap<String, f64>;

pub struct Sheet {
    pub folder: PathBuf,
    /// Results that were copied without their plan can be compared too.
    pub plan: Option<Plan>,
    pub summary: Summary,
    /// Each finished case; `None` if it failed.
    pub scores: BTreeMap<String, Option<f64>>,
}

impl Sheet {
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let (mut summary, mut scores) = (Summary::default(), BTreeMap::new());
        let mut as_recorded = Summary::default();
        results::read(folder, &mut |record| {
            as_recorded.add(&record);
            Ok(())
        })?;
        results::read(folder, &mut |mut record| {
            if let Some(place) = record.claim_place()
                && let Some(reason) = as_recorded.unjudged_in(place)
            {
                (record.score, record.error) = (None, Some(reason));
            }
            summary.add(&record);
            let score = record.score();
            scores.insert(record.case, score);
            Ok(())
        })?;
        if let Some(reason) = as_recorded.unjudged() {
            let name = printable(&folder.to_string_lossy());
            print_stderr(format_args!(
                "warning: in {name}, {reason}. They count as failed"
            ));
        }
        let plan = Plan::read(folder);
        if let Err(error) = &plan
            && folder.join(PLAN_FILE).exists()
        {
            print_stderr(format_args!(
                "warning: a run's direction is unknown: {error:#}"
            ));
        }
        Ok(Self {
            folder: folder.to_owned(),
            plan: plan.ok(),
            summary,
            scores,
        })
    }

    pub fn name(&self) -> String {
        printable(&self.folder.to_string_lossy())
    }

    pub fn comment(&self) -> Option<&str> {
        self.plan.as_ref()?.comment.as_deref()
    }

    pub fn commit(&self) -> Option<&Commit> {
        self.plan.as_ref()?.commit.as_ref()
    }
}

pub fn plans(sheets: &[Sheet]) -> impl Iterator<Item = &Plan> {
    sheets.iter().filter_map(|sheet| sheet.plan.as_ref())
}

pub fn recorded_rules(sheets: &[Sheet]) -> Vec<Rules> {
    plans(sheets).map(|plan| plan.rules).collect()
}

pub fn signs(sheets: &[Sheet]) -> Signs {
    let scores = sheets.iter().flat_map(|sheet| sheet.scores.values());
    scores
        .flatten()
        .copied()
        .fold(Signs::default(), Signs::with)
}

pub fn best(sheets: &[Sheet], rules: Rules) -> Best {
    let mut best = Best::new();
    for (case, score) in sheets.iter().flat_map(|sheet| &sheet.scores) {
        if let Some(score) = rules.valid(*score) {
            let known = best.entry(case.clone()).or_insert(score);
            *known = rules.better(*known, score);
        }
    }
    best
}

/// Names a run whose judge may have been silent in every case.
pub fn silent_judge(sheets: &[Sheet]) -> Option<String> {
    let places = || {
        let sheets = sheets.iter();
        sheets.flat_map(|sheet| {
            sheet
                .summary
                .claim_places()
                .map(move |place| (sheet, place))
        })
    };
    places().find_map(|(sheet, place)| {
        let is_wider = |(other, theirs): &(&Sheet, Place)| other.folder != sheet.folder && place.lacks(*theirs);
        let (other, theirs) = places().find(is_wider)?;
        Some(format!(
            "{} has scores only {place}, and {} {theirs}. If one judge scored both runs, one of them has the solver's claims \
             instead",
            sheet.name(),
            other.name()
        ))
    })
}

pub fn other_inputs_warning(plan: &Plan, sheets: &[Sheet]) -> Option<String> {
    let differ = matches!(plan.cases, Source::Each(_))
        && plans(sheets).any(|other| other.input_digest != plan.input_digest);
    let text = "the runs' inputs differ, or some have fewer; cases are paired by their names";
    differ.then(|| text.to_owned())
}
