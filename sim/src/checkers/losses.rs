//! Each write that a claim has lost is on the list of problems: afterwards as `WritesLost`, from early enough a time, or
//! before, when the claim was outdated or waited for its data and the operator decided. A pending entry does not count.
//!
//! One loss is excused, because nothing is left that could show it: a disk is rolled back, the claim goes on in the
//! same folder, and the store has no whole backup that is newer than the image. The rollback has then erased the writes
//! together with all that knew of them. (With such a backup, `volume_data` lets no pod start unasked.)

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

/// `rolled_back` is the claim's folder and its number in the image, if its disk was rolled back.
pub fn check(
    setback: &Setback,
    told: &Told,
    rolled_back: Option<&(String, u64)>,
) -> Result<Verdict, SilentLoss> {
    let is_image =
        |(folder, number): &(String, u64)| (folder, *number) == (&setback.folder, setback.found);
    match told.lost_after {
        Some(after) if after <= setback.first_lost + TIME_SLACK_MS => Ok(Verdict::Listed),
        None if told.was_asked => Ok(Verdict::Decided),
        None if rolled_back.is_some_and(is_image) => Ok(Verdict::Excused),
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
            (false, None, Some(("a", 10_000)), Some(Verdict::Excused)),
            (false, None, Some(("a", 20_000)), None),
            (false, None, Some(("b", 10_000)), None),
        ] {
            let told = Told {
                was_asked,
                lost_after,
            };
            let image = image.map(|(folder, number)| (folder.to_owned(), number));
            assert_eq!(
                check(&setback, &told, image.as_ref()).ok(),
                expected,
                "{told:?} {image:?}"
            );
        }
    }
}
