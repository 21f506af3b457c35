//! CustomResourceDefinitions that an earlier release has accepted, and of which this one cannot compile every check.

use std::collections::BTreeMap;

use kagero_records::problems::Reason;
use kagero_resource::ObjectKey;
use kagero_resource::cache::CustomDefinition;
use kagero_resource::custom::{DEFINITIONS, skipped_checks};
use kagero_store::{Revision, View};

use crate::finding::{Finding, Findings, object_of};
use crate::words::count;

/// What each definition lacks, by its name. Compiling is slow, so it is done once for each revision.
#[derive(Clone, Default)]
pub struct SkippedChecks(BTreeMap<String, (Revision, Option<String>)>);

impl SkippedChecks {
    /// Looks at the definitions that have changed.
    pub fn follow(&mut self, view: &View) {
        let mut earlier = std::mem::take(&mut self.0);
        for (key, record) in view.range(DEFINITIONS) {
            let name = key.rsplit('/').next().unwrap_or(key);
            let known = earlier.remove(name);
            let known = known.filter(|(revision, _)| *revision == record.mod_revision);
            let entry = known.unwrap_or_else(|| (record.mod_revision, cause(&record.value)));
            self.0.insert(name.to_owned(), entry);
        }
    }
}

fn cause(definition: &[u8]) -> Option<String> {
    let skipped = skipped_checks(definition);
    let first = skipped.iter().next()?;
    Some(format!(
        "this release cannot compile {} of it, so invalid objects are accepted. {}: {}",
        count(skipped.count(), "check"),
        first.field,
        first.message
    ))
}

pub(super) fn check(findings: &mut Findings<'_>) {
    let facts = findings.facts;
    for (name, (_, cause)) in &facts.skipped_checks.0 {
        let key = || ObjectKey::new("", name);
        if let Some(cause) = cause
            && let Some(definition) = facts.cache.get::<CustomDefinition>(&key())
        {
            let summary = format!("Some checks of {name} are skipped");
            let finding = Finding::new(object_of(&**definition), Reason::ChecksSkipped, summary)
                .cause(cause)
                .remedy("simplify or remove that pattern or rule, and apply the definition again");
            findings.add(Some(&definition.metadata), finding);
        }
    }
}
