//! Each write that a claim has lost is on the list of problems: afterwards as `WritesLost`, from early enough a time, or
//! before, when the claim was outdated or waited for its data and the operator decided. A pending entry does not count.
//!
//! One loss is excused: a disk is rolled back, the claim goes on in the same folder, and nothing outside that disk has
//! heard of the folder since the image. The cluster hears of each backup and each new pod of a claim with backups. Between
//! those, only the pod writes, and only to that disk. So the disk, the state and the store are then exactly as if the pod
//! had written nothing after the image and the power had failed, which must raise no alarm. To tell the two apart, the
//! node would have to scan, sync and report each folder all the time, and would still miss what came after its last report.

use super::volume_data::Setback;

/// How far a backup's data may be from its time, which has whole seconds.
pub const TIME_SLACK_MS: u64 = 2_000;

/// What the operator was told about a claim during one action.
#[derive(Clone, Debug, Default)]
pub struct Told {
    /// The list had the claim as outdated or waiting, and the operator has decided.
    pub was_asked: bool,
    /// The list says that the writes after this number are lost.
    pub lost_after: Option<u64>,
}

/// The claim's folder has gone back to an image of its disk.
#[derive(Clone, Debug)]
pub struct Rollback {
    /// The folder.
    pub folder: String,
    /// Its number in the image.
    pub number: u64,
    /// Whether it has had a backup or a new pod since the image, of which another disk or the store has heard.
    pub has_witness: bool,
}

/// How a loss came to be known, or why it could not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is listed as `WritesLost`.
    Listed,
    /// The operator was asked first.
    Decided,
    /// A rollback has left no trace.
    Excused,
}

/// Writes are lost in silence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("writes are lost in silence: the pod found {} in {}, but {} was written; listed are those after {lost_after:?}", setback.found, setback.folder, setback.newest)]
pub struct SilentLoss {
    /// The loss.
    pub setback: Setback,
    /// See [`Told::lost_after`].
    pub lost_after: Option<u64>,
}

/// Judges one loss of an action, which may have rolled the claim's disk back.
pub fn check(
    setback: &Setback,
    told: &Told,
    rolled_back: Option<&Rollback>,
) -> Result<Verdict, SilentLoss> {
    let is_excuse = |it: &Rollback| {
        !it.has_witness && (&it.folder, it.number) == (&setback.folder, setback.found)
    };
    match told.lost_after {
        Some(after) if after <= setback.first_lost + TIME_SLACK_MS => Ok(Verdict::Listed),
        None if told.was_asked => Ok(Verdict::Decided),
        None if rolled_back.is_some_and(is_excuse) => Ok(Verdict::Excused),
        lost_after => Err(SilentLoss {
            setback: setback.clone(),
            lost_after,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_that_is_not_listed_or_is_understated_is_found() {
        let setback = Setback {
            folder: "a".to_owned(),
            found: 10_000,
            first_lost: 10_000,
            newest: 70_000,
        };
        for (was_asked, lost_after, image, expected) in [
            (false, None, None, None),
            (false, Some(10_000), None, Some(Verdict::Listed)),
            (true, Some(60_000), None, None),
            (true, None, None, Some(Verdict::Decided)),
            (
                false,
                None,
                Some(("a", 10_000, false)),
                Some(Verdict::Excused),
            ),
            (false, None, Some(("a", 10_000, true)), None),
            (false, None, Some(("a", 20_000, false)), None),
            (false, None, Some(("b", 10_000, false)), None),
        ] {
            let told = Told {
                was_asked,
                lost_after,
            };
            let image = image.map(|(folder, number, has_witness)| Rollback {
                folder: folder.to_owned(),
                number,
                has_witness,
            });
            assert_eq!(
                check(&setback, &told, image.as_ref()).ok(),
                expected,
                "{told:?} {image:?}"
            );
        }
    }
}
