//! No two pods write to one claim at the same time, whether in one folder or in two copies of it. Each claim of the
//! simulation is meant for one pod.

use crate::world::edges::VolumeWriter;

/// Two pods write to one claim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("two pods write to the volume {claim}: {first} and {second}")]
pub struct TwoWriters {
    /// The claim.
    pub claim: String,
    /// The first pod and its machine.
    pub first: String,
    /// The second pod and its machine.
    pub second: String,
}

/// Checks the containers that write now. Each comes with its machine's name.
pub fn check(writers: &[(&str, VolumeWriter)]) -> Result<(), TwoWriters> {
    let describe = |(machine, writer): &(&str, VolumeWriter)| {
        format!("{} ({}) on {machine}", writer.pod.name, writer.pod.uid)
    };
    for (index, first) in writers.iter().enumerate() {
        let mut later = writers[index + 1..].iter();
        if let Some(second) = later.find(|(_, other)| other.claim == first.1.claim) {
            return Err(TwoWriters {
                claim: first.1.claim.clone(),
                first: describe(first),
                second: describe(second),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::volume_writer;
    use super::*;

    #[test]
    fn a_second_writer_of_a_claim_is_found_on_any_machine() {
        let (db, wiki) = (volume_writer("db"), volume_writer("wiki"));
        assert_eq!(check(&[("n1", db.clone()), ("n1", wiki.clone())]), Ok(()));
        for machine in ["n1", "n2"] {
            let writers = [
                ("n1", db.clone()),
                ("n1", wiki.clone()),
                (machine, db.clone()),
            ];
            assert_eq!(check(&writers).unwrap_err().claim, "db");
        }
    }
}
