//! Mutants of the store: bugs that are put in on purpose. The simulation must find each bug within `budget` runs. Each
//! patch consists of a file's path, the text to replace, and its replacement.

use super::Mutant;

const APPLY: &str = "src/consensus/store/apply.rs";
const HISTORY: &str = "src/consensus/store/history.rs";
const OUTCOMES: &str = "src/consensus/store/outcomes.rs";
const VIEW: &str = "src/consensus/store/view.rs";

/// All mutants of the store.
pub const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "split_watch_revision",
        description: "each change of a transaction has a revision of its own",
        budget: 50,
        patches: &[(
            APPLY,
            "events.push(self.view.put(revision, key, value.clone()));",
            "events.push(self.view.put(revision + events.len() as u64, key, value.clone()));",
        )],
    },
    Mutant {
        name: "compare_ignored",
        description: "a transaction is applied even if its comparisons fail",
        budget: 50,
        patches: &[(
            APPLY,
            "            (actual != compare.mod_revision).then(",
            "            (actual > u64::MAX / 2).then(",
        )],
    },
    Mutant {
        name: "repeats_executed",
        description: "a repeated proposal is executed a second time",
        budget: 200,
        patches: &[
            (
                APPLY,
                "if let Some(outcome) = self.outcomes.get(command.id) {",
                "if let Some(outcome) = self.outcomes.get(command.id).filter(|_| false) {",
            ),
            (
                OUTCOMES,
                "        assert!(\n            previous.is_none(),\n            \"a proposal's outcome should be stored only once\"\n        );\n        self.order.push_back(id);\n",
                "        if previous.is_none() {\n            self.order.push_back(id);\n        }\n",
            ),
        ],
    },
    Mutant {
        name: "no_change_has_a_revision",
        description: "a transaction that changes nothing gets a new revision",
        budget: 200,
        patches: &[(
            APPLY,
            "        if !events.is_empty() {",
            "        if revision > 0 {",
        )],
    },
    Mutant {
        name: "history_without_end",
        description: "the watch history is not bounded",
        budget: 500,
        patches: &[(
            HISTORY,
            "        while self.events.len() > self.bounds.events_max || self.bytes > self.bounds.bytes_max {",
            "        while self.events.len() > usize::MAX / 2 {",
        )],
    },
    Mutant {
        name: "history_forgets_early",
        description: "the watch history drops one transaction more than it must",
        budget: 500,
        patches: &[(
            HISTORY,
            "            self.floor = oldest.revision;",
            "            self.floor = oldest.revision + 1;",
        )],
    },
    Mutant {
        name: "compacted_watch_goes_on",
        description: "a watch from the last compacted revision is served with a gap",
        budget: 5_000,
        patches: &[(
            HISTORY,
            "        if after < self.floor {",
            "        if after + 1 < self.floor {",
        )],
    },
    Mutant {
        name: "restored_history_claims_the_past",
        description: "a restored store serves watches from before its snapshot",
        budget: 2_000,
        patches: &[(
            APPLY,
            "            history: History::starting_after(view.revision()),",
            "            history: History::starting_after(0),",
        )],
    },
    Mutant {
        name: "snapshot_forgets_outcomes",
        description: "a restored store forgets which proposals it has executed",
        budget: 2_000,
        patches: &[(
            APPLY,
            "            view,\n            outcomes,\n        }\n    }\n}\n\nimpl Store {",
            "            view,\n            outcomes: if outcomes.len() > 0 { Outcomes::default() } else { outcomes },\n        }\n    }\n}\n\nimpl Store {",
        )],
    },
    Mutant {
        name: "version_not_counted",
        description: "an update does not increment a record's version",
        budget: 50,
        patches: &[(
            VIEW,
            "            current.version = record.version + 1;\n",
            "",
        )],
    },
];
