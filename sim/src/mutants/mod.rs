//! Mutation tests. A mutant is a known bug that is put into the consensus core or the store, one at a time. The
//! simulation `sim core` must find each mutant within a fixed number of seeds, the mutant's `budget`.
//!
//! A mutant replaces a few exact pieces of source code, so the product needs no switches that turn bugs on. The
//! replacements are made in a copy of the sources in `target/mutants`, a small crate that builds in seconds. A normal
//! test checks that each piece still occurs exactly once in the sources.
//!
//! A few mutants are in other crates, and need whole clusters (`whole.rs`).

mod alone;
mod raft;
mod run;
mod store;
mod whole;

pub use run::{MutantsArgs, run};

/// A file, the text to replace in it, and the new text.
pub type Patch = (&'static str, &'static str, &'static str);

/// A known bug.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// Its name.
    pub name: &'static str,
    /// A description of the bug.
    pub description: &'static str,
    /// One of the seeds from 1 to this number must find the bug.
    pub budget: u64,
    /// The replacements that make the bug.
    pub patches: &'static [Patch],
}

/// All mutants.
pub fn all() -> impl Iterator<Item = &'static Mutant> {
    raft::MUTANTS.iter().chain(store::MUTANTS)
}

impl Mutant {
    /// Returns `text`, the content of `file`, with the mutant's replacements applied. Fails if a piece to replace does
    /// not occur exactly once.
    pub fn patched(&self, file: &str, text: &str) -> Result<String, String> {
        let mut text = text.to_owned();
        let patches = self.patches.iter().filter(|(path, ..)| *path == file);
        for (_, old_text, new_text) in patches {
            let match_count = text.matches(old_text).count();
            if match_count != 1 {
                let name = self.name;
                return Err(format!(
                    "{name}: {file} has this {match_count} times, not once:\n{old_text}"
                ));
            }
            text = text.replacen(old_text, new_text, 1);
        }
        Ok(text)
    }
}
