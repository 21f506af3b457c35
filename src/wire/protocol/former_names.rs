//! The former names of JSON fields. Release f685bcdf says `generation` for `epoch`, and `fromGeneration` for
//! `fromEpoch`. Its programs, and scripts that were written for it, need those names.
//!
//! A cluster's status always has both names. The record of a restore or recovery cannot: release 51897ac5 accepts either
//! name there, but fails if it finds both. So a record gets its second name only on its way to a script.

use serde::Serialize;
use serde_json::Value;

/// The fields of a status or a recovery that hold a record.
const RECORD_FIELDS: [&str; 3] = ["recovery", "restore", "record"];
/// The renamed fields of a record, as (name, former name).
const RENAMED_FIELDS: [(&str, &str); 2] =
    [("epoch", "generation"), ("fromEpoch", "fromGeneration")];

/// A status or a recovery as JSON for scripts: its records have both names.
pub fn with_both_names(answer: &impl Serialize) -> Value {
    to_json(answer, true)
}

/// A status or a recovery as the API serves it. Kagero's own commands send no `User-Agent`. For them the records have
/// only the current names.
pub fn for_client(answer: &impl Serialize, has_user_agent: bool) -> Value {
    to_json(answer, has_user_agent)
}

fn to_json(answer: &impl Serialize, adds_former_names: bool) -> Value {
    let mut json = serde_json::to_value(answer).expect("an answer has only string keys");
    for field in RECORD_FIELDS {
        let Some(record) = json.get_mut(field).and_then(Value::as_object_mut) else {
            continue;
        };
        for (name, former_name) in RENAMED_FIELDS {
            let value = record.get(name).filter(|_| adds_former_names).cloned();
            record.extend(value.map(|value| (former_name.to_owned(), value)));
        }
    }
    json
}

/// For a flattened field: writes an epoch under both names, and reads it under either.
pub(super) mod epoch {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Names {
        epoch: Option<u64>,
        generation: Option<u64>,
    }

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    pub fn serialize<S: Serializer>(epoch: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        let (epoch, generation) = (Some(*epoch), Some(*epoch));
        Names { epoch, generation }.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let Names { epoch, generation } = Names::deserialize(deserializer)?;
        let epoch = epoch.or(generation);
        epoch.ok_or_else(|| D::Error::missing_field("epoch"))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;
    use crate::messages::{ClusterStatus, RestoreRecord};

    /// The status of a restored cluster of release f685bcdf.
    fn former_status() -> Value {
        let restore = json!({"generation": 2, "time": "t", "founder": "n1", "source": "s", "snapshotTime": "t",
            "ageSeconds": 1, "fromGeneration": 1, "lastTerm": 3, "lastIndex": 4, "revision": 5, "skipped": [],
            "mayBeLost": "m"});
        json!({"clusterId": "0b", "generation": 2, "term": 1, "leader": "n1", "votersWanted": 3, "revision": 1,
            "keys": 1, "restore": restore, "members": []})
    }

    /// How release 51897ac5 reads a status.
    #[derive(Deserialize)]
    struct ReleasedStatus {
        epoch: u64,
        restore: RestoreRecord,
    }

    #[test]
    fn this_program_reads_each_releases_status_and_the_last_release_reads_ours() {
        let status: ClusterStatus = serde_json::from_value(former_status()).unwrap();
        let served = for_client(&status, false);
        assert_eq!(served["generation"], 2);
        assert_eq!(served["restore"]["fromEpoch"], 1);
        let frame = rmp_serde::to_vec_named(&status).unwrap();
        let from_api: ReleasedStatus = serde_json::from_value(served.clone()).unwrap();
        let from_peer: ReleasedStatus = rmp_serde::from_slice(&frame).unwrap();
        for released in [from_api, from_peer] {
            assert_eq!((released.epoch, released.restore.from_epoch), (2, 1));
        }
        let from_api: ClusterStatus = serde_json::from_value(served).unwrap();
        let from_peer: ClusterStatus = rmp_serde::from_slice(&frame).unwrap();
        assert_eq!([&from_api, &from_peer], [&status; 2]);
    }

    #[test]
    fn scripts_find_both_names() {
        let status: ClusterStatus = serde_json::from_value(former_status()).unwrap();
        let json = for_client(&status, true);
        for (pointer, expected) in [
            ("/epoch", 2),
            ("/generation", 2),
            ("/restore/epoch", 2),
            ("/restore/generation", 2),
            ("/restore/fromEpoch", 1),
            ("/restore/fromGeneration", 1),
        ] {
            assert_eq!(json.pointer(pointer), Some(&json!(expected)), "{pointer}");
        }
    }
}
