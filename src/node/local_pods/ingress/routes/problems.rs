//! [`Problems`]: collects what is not served as an Ingress asks, for Events.

use std::collections::BTreeMap;

use kagero_resource::ObjectKey;
use kagero_resource::limits::without_middle;
use kagero_resource::validate::ingress::patterns::path_problem;
use kagero_resource::validate::ingress::served::BadValue;

use crate::ingress::annotations::REASON_BYTES_MAX;

/// An Ingress may have the same mistake in a thousand paths.
const PROBLEMS_PER_INGRESS_MAX: usize = 8;
/// How much text of patterns is parsed to find mistakes, in bytes. That takes time whenever the rules are built.
const CHECKED_PATTERN_BYTES_MAX: usize = 1 << 20;

/// The content of an Event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ingress) struct Problem {
    pub(in crate::ingress) ingress: ObjectKey,
    pub(in crate::ingress) reason: &'static str,
    pub(in crate::ingress) message: String,
}

#[derive(Default)]
pub(super) struct Problems {
    by_ingress: BTreeMap<ObjectKey, Vec<Problem>>,
    pattern_bytes: usize,
}

impl Problems {
    pub(super) fn add(&mut self, ingress: &ObjectKey, reason: &'static str, message: String) {
        let problem = Problem {
            ingress: ingress.clone(),
            reason,
            message: without_middle(message, REASON_BYTES_MAX),
        };
        let known = self.by_ingress.entry(ingress.clone()).or_default();
        if known.len() < PROBLEMS_PER_INGRESS_MAX && !known.contains(&problem) {
            known.push(problem);
        }
    }

    /// `owner` names the object with the annotations. A value that closes the Ingress has an Event of its own.
    pub(super) fn add_bad_values(&mut self, ingress: &ObjectKey, owner: &str, values: &[BadValue]) {
        for BadValue {
            key,
            cause,
            consequence,
            ..
        } in values.iter().filter(|bad| !bad.closes)
        {
            self.add(
                ingress,
                "BadAnnotation",
                format!("the annotation {key} of {owner} {cause}; {consequence}"),
            );
        }
    }

    pub(super) fn check_pattern(
        &mut self,
        ingress: &ObjectKey,
        pattern: &str,
        rewrite: Option<&str>,
    ) {
        self.pattern_bytes += pattern.len();
        if self.pattern_bytes <= CHECKED_PATTERN_BYTES_MAX
            && let Some(problem) = path_problem(pattern, rewrite)
        {
            self.add(ingress, "BadPath", format!("{pattern}: {problem}"));
        }
    }

    pub(super) fn into_list(self) -> Vec<Problem> {
        self.by_ingress.into_values().flatten().collect()
    }
}
