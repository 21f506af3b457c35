//! A clean stop loses no acknowledged write, and a power cut loses only those of the last minute or so. A write that
//! has survived one restore is on a disk, so no later power cut may lose it.
//!
//! The checker compares the revisions of the acknowledged writes with the revision from which each epoch continued.
//! `initial_states.rs` checks that an epoch really began with the state at that revision.

use std::time::Duration;

use kagero_store::Revision;

/// How old a write may be that a power cut loses. Members save their state once a minute; the rest is for the saving.
pub const LOSS_WINDOW: Duration = Duration::from_secs(65);

/// The acknowledged writes that must still exist.
#[derive(Debug, Default)]
pub struct StopChecker {
    writes: Vec<Write>,
}

#[derive(Debug)]
struct Write {
    revision: Revision,
    acknowledged_at: Duration,
    has_survived_restore: bool,
}

/// An epoch began without a write that it must have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{why}: the cluster continued from revision {base}, but revision {revision} was acknowledged at {acknowledged_at:?}"
)]
pub struct LostWrite {
    /// Which promise is broken.
    pub why: &'static str,
    /// The revision from which the epoch continued.
    pub base: Revision,
    /// The write's revision.
    pub revision: Revision,
    /// When the write was acknowledged.
    pub acknowledged_at: Duration,
}

impl StopChecker {
    /// Records an acknowledged write.
    pub fn on_acknowledged(&mut self, now: Duration, revision: Revision) {
        self.writes.push(Write {
            revision,
            acknowledged_at: now,
            has_survived_restore: false,
        });
    }

    /// Checks an epoch whose first revision is `start`, and which continued from the revision `base`. `power_cut_at` is
    /// `None` unless all machines lost their power before this epoch. Returns the number of lost writes.
    pub fn check_epoch(
        &mut self,
        base: Revision,
        start: Revision,
        power_cut_at: Option<Duration>,
    ) -> Result<u64, LostWrite> {
        let is_lost = |write: &Write| base < write.revision && write.revision < start;
        let lost: Vec<Write> = self.writes.extract_if(.., |write| is_lost(write)).collect();
        for write in &lost {
            let why = match power_cut_at {
                None => "a write is lost without a power cut",
                Some(_) if write.has_survived_restore => "a power cut lost a restored write",
                Some(cut_at) if write.acknowledged_at + LOSS_WINDOW < cut_at => {
                    "a power cut lost an old write"
                }
                Some(_) => continue,
            };
            return Err(LostWrite {
                why,
                base,
                revision: write.revision,
                acknowledged_at: write.acknowledged_at,
            });
        }
        for write in &mut self.writes {
            write.has_survived_restore |= write.revision <= base;
        }
        Ok(lost.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Revision 5 was acknowledged after 10 s, revision 6 after 90 s, and revision 101 in the next epoch.
    fn checker() -> StopChecker {
        let mut checker = StopChecker::default();
        for (seconds, revision) in [(10, 5), (90, 6), (120, 101)] {
            checker.on_acknowledged(at(seconds), revision);
        }
        checker
    }

    #[test]
    fn a_clean_stop_may_lose_nothing() {
        assert_eq!(checker().check_epoch(6, 100, None), Ok(0));
        assert_eq!(checker().check_epoch(5, 100, None).unwrap_err().revision, 6);
    }

    #[test]
    fn a_power_cut_may_lose_only_recent_writes_that_were_never_restored() {
        let cut = Some(at(100));
        assert_eq!(checker().check_epoch(5, 100, cut), Ok(1));
        assert_eq!(checker().check_epoch(4, 100, cut).unwrap_err().revision, 5);
        let mut restored = checker();
        assert_eq!(restored.check_epoch(6, 100, None), Ok(0));
        let lost = restored.check_epoch(5, 200, Some(at(130))).unwrap_err();
        assert_eq!(lost.why, "a power cut lost a restored write");
    }
}
