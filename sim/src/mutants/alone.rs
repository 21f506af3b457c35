//! Records which mutants (deliberate bugs) each checker finds alone. Each checker tests one property, and has that
//! property's name. "Alone" means that the assertions in the consensus core and the store are off, and that no other
//! checker can end the run first. The result shows that a checker works, even if it is never the first to find a bug.

use std::collections::BTreeMap;

use crate::core::checkers::PROPERTIES;

/// Pairs of a property and a mutant that violates the property. The property's checker must find the mutant alone.
pub(super) const TARGETED_MUTANTS: &[(&str, &str)] = &[
    ("acknowledged", "leader_gives_up_its_end"),
    ("append_only", "leader_gives_up_its_end"),
    ("bounds", "log_never_compacted"),
    ("check_quorum", "no_check_quorum"),
    ("commits", "counts_sent_as_held"),
    ("completeness", "replaces_committed"),
    ("configurations", "two_changes_in_flight"),
    ("election_safety", "double_vote"),
    ("handover", "transfer_to_laggard"),
    ("liveness", "lost_append_not_resent"),
    ("log_matching", "accepts_conflicting_prev"),
    ("pre_votes", "no_pre_vote"),
    ("reads", "stale_read_index"),
    ("state_machine", "acknowledges_before_commit"),
    ("state_machine", "skips_an_entry"),
    ("strangers", "cluster_unchecked"),
    ("strangers", "epoch_unchecked"),
    ("strangers", "recipient_unchecked"),
    ("up_to_date", "votes_for_shorter_log"),
    ("votes", "double_vote"),
    ("watches", "history_forgets_early"),
    ("watches", "split_watch_revision"),
];

/// Properties whose checker finds no mutant alone, each with the reason why that is acceptable.
pub(super) const EXEMPT_PROPERTIES: &[(&str, &str)] = &[];

/// For one mutant: the number of seeds after which each property's checker found the mutant.
pub(super) type SeedsByProperty = BTreeMap<String, u64>;

/// The mutants that each property's checker found.
#[derive(Debug, Default)]
pub(super) struct FindingsByProperty {
    /// Maps a property to pairs of (mutant, number of seeds that were needed to find it).
    by_property: BTreeMap<String, Vec<(&'static str, u64)>>,
    /// A message for each pair in [`TARGETED_MUTANTS`] whose checker did not find the mutant.
    missed: Vec<String>,
}

/// The properties whose checkers must find this mutant.
pub(super) fn targeted_properties(mutant: &str) -> impl Iterator<Item = &'static str> {
    let pairs = TARGETED_MUTANTS
        .iter()
        .filter(move |(_, name)| *name == mutant);
    pairs.map(|(property, _)| *property)
}

/// Parses the output of the probe, which is the program that runs seeds with a mutant (`probe.rs`). Returns `None` if
/// the probe died.
pub(super) fn parse_probe_output(output: &str) -> Option<SeedsByProperty> {
    let lines = output.trim().strip_suffix("ended")?.lines();
    let lines = lines.filter(|line| !line.is_empty());
    lines
        .map(|line| {
            let (property, seed) = line.split_once(' ')?;
            Some((property.to_owned(), seed.parse().ok()?))
        })
        .collect()
}

/// Formats one mutant's findings for a cell of a Markdown table, e.g. `votes 3, election_safety 7`.
pub(super) fn format_cell(findings: &SeedsByProperty) -> String {
    let mut findings: Vec<_> = findings.iter().collect();
    findings.sort_by_key(|(_, seed)| **seed);
    let entries = findings
        .iter()
        .map(|(property, seed)| format!("{property} {seed}"));
    entries.collect::<Vec<_>>().join(", ")
}

impl FindingsByProperty {
    /// Adds the results of one mutant.
    pub(super) fn add(&mut self, mutant: &'static str, findings: &SeedsByProperty) {
        for (property, seed) in findings {
            let mutants = self.by_property.entry(property.clone()).or_default();
            mutants.push((mutant, *seed));
        }
        for property in
            targeted_properties(mutant).filter(|property| !findings.contains_key(*property))
        {
            self.missed.push(format!(
                "{property} did not find {mutant}, which was made for it"
            ));
        }
    }

    /// The lines of a Markdown table that lists each property with the mutants that its checker found.
    pub(super) fn table(&self) -> Vec<String> {
        let mut lines = vec![
            "| property | finds alone | of them, after seeds |".to_owned(),
            "|---|---|---|".to_owned(),
        ];
        for property in PROPERTIES {
            let findings = self
                .by_property
                .get(property)
                .map_or(&[][..], Vec::as_slice);
            let entries = findings
                .iter()
                .map(|(mutant, seed)| format!("{mutant} {seed}"));
            let entries = entries.collect::<Vec<_>>().join(", ");
            lines.push(format!("| {property} | {} | {entries} |", findings.len()));
        }
        lines
    }

    /// Returns a message for each checker that missed a targeted mutant, found nothing, or is exempt but found
    /// something. `has_run_all` is true if every mutant was run.
    pub(super) fn failures(&self, has_run_all: bool) -> Vec<String> {
        let mut failures = self.missed.clone();
        let is_exempt =
            |property: &str| EXEMPT_PROPERTIES.iter().any(|(name, _)| *name == property);
        for property in PROPERTIES {
            let has_found_any = self.by_property.contains_key(property);
            if has_run_all && !has_found_any && !is_exempt(property) {
                failures.push(format!("{property} finds no mutant alone"));
            }
            if has_found_any && is_exempt(property) {
                failures.push(format!("{property} finds mutants and is said to find none"));
            }
        }
        failures
    }
}

#[cfg(test)]
mod tests {
    use super::super::all;
    use super::*;

    #[test]
    fn every_property_has_a_targeted_mutant_or_is_exempt() {
        for (property, mutant) in TARGETED_MUTANTS {
            assert!(PROPERTIES.contains(property), "{property}");
            assert!(all().any(|existing| existing.name == *mutant), "{mutant}");
        }
        for property in PROPERTIES {
            let is_listed = TARGETED_MUTANTS
                .iter()
                .chain(EXEMPT_PROPERTIES)
                .any(|(name, _)| *name == property);
            assert!(is_listed, "{property}");
        }
    }

    #[test]
    fn a_property_that_finds_nothing_is_reported() {
        let findings =
            parse_probe_output("votes 3\nelection_safety 7\nended\n").expect("the output is valid");
        assert_eq!(format_cell(&findings), "votes 3, election_safety 7");
        assert_eq!(
            parse_probe_output("votes 3\n"),
            None,
            "output without `ended` means that the probe died"
        );
        let mut all_findings = FindingsByProperty::default();
        all_findings.add("double_vote", &findings);
        assert!(all_findings.failures(false).is_empty());
        let failures = all_findings.failures(true);
        assert_eq!(
            failures.len(),
            PROPERTIES.len() - 2 - EXEMPT_PROPERTIES.len()
        );
        all_findings.add("no_pre_vote", &findings);
        let expected = "pre_votes did not find no_pre_vote, which was made for it";
        assert_eq!(all_findings.failures(false), [expected]);
    }
}
