//! What the cluster's state knows about the backups of a claim's name. It outlives the claim and its namespace, and is
//! there while the object store is not.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::ObjectKey;
pub use kagero_resource::cache::claim_phase::REFILL_FROM;
use kagero_resource::cache::storage::annotation;
use kagero_store::View;
use serde::{Deserialize, Serialize};

use crate::backups::{INTERVAL, STATE_NAMESPACE, VolumeBackup};

/// The folder of the object store that has an object for each backup of a volume.
pub const FOLDER: &str = "backups/volumes/";
/// Annotation of a claim, by the leader: the setting `backup-volumes`. [`INTERVAL`] overrides it.
pub const DEFAULT_INTERVAL: &str = "kagero.dev/backup-default";
/// Value of [`INTERVAL`]: no backups.
pub const NEVER: &str = "never";
/// Condition of a claim: at its `lastProbeTime`, the volume had not changed since the backup that its message names, and
/// the store still had that backup. It is in the status, so that it costs no disk write and no snapshot.
pub const UNCHANGED_CONDITION: &str = "kagero.dev/Unchanged";
/// How a value of [`REQUEST`](crate::backups::REQUEST) begins with which the cluster itself asks for a backup.
pub const OWN_REQUEST_PREFIX: &str = "kagero.dev/";

/// The start of the names of the ConfigMaps in [`STATE_NAMESPACE`] that hold a [`ClaimBackups`] each.
pub const NAME_PREFIX: &str = "kagero-backups.";
/// The entry of such a ConfigMap.
pub const ENTRY: &str = "backups";
/// The shortest time between two backups, because each freezes the volume's pods.
pub const INTERVAL_MIN: SignedDuration = SignedDuration::from_mins(1);
const INTERVAL_MAX: SignedDuration = SignedDuration::from_hours(365 * 24);

/// The text of the time between a claim's backups; `None` if it gets none.
pub fn interval_of(claim: &ObjectMeta) -> Option<&str> {
    let text = annotation(claim, INTERVAL).or_else(|| annotation(claim, DEFAULT_INTERVAL));
    text.filter(|text| *text != NEVER)
}

/// The last moment at which the claim's volume is known to have had exactly the data of `backup`.
pub fn current_until(claim: &PersistentVolumeClaim, backup: &Backup) -> Timestamp {
    let mut conditions = claim
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let confirmed = conditions
        .find(|condition| condition.type_ == UNCHANGED_CONDITION)
        .filter(|condition| condition.message == Some(backup.object()))
        .and_then(|condition| condition.last_probe_time.as_ref());
    confirmed.map_or(backup.time, |time| time.0.max(backup.time))
}

/// Whether this value of [`REQUEST`](crate::backups::REQUEST) is a user's.
pub fn is_users_request(request: &str) -> bool {
    !request.starts_with(OWN_REQUEST_PREFIX)
}

/// Reads the time between two backups.
pub fn parse_interval(text: &str) -> Result<SignedDuration, String> {
    let days = text.strip_suffix('d').and_then(|n| n.parse::<u16>().ok());
    let days = days.map(|days| SignedDuration::from_hours(i64::from(days) * 24));
    let interval = days.or_else(|| text.parse().ok());
    let interval = interval.filter(|interval| (INTERVAL_MIN..=INTERVAL_MAX).contains(interval));
    interval
        .ok_or_else(|| format!("{text:.40} is not a time from 1m to 365d, such as 30m, 6h or 1d"))
}

/// A time as it is written in the names of objects.
pub fn time_text(time: Timestamp) -> String {
    time.strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// Reads the result of [`time_text`].
pub fn parse_time(text: &str) -> Option<Timestamp> {
    text.parse().ok().filter(|time| time_text(*time) == text)
}

/// What a backup's name says. The backups of one claim's name are ordered by sequence, whatever the clocks said.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Backup {
    /// The claim's namespace and name.
    pub claim: ObjectKey,
    /// Counts from 1. A packed backup of release 617c2f7c has 0.
    pub sequence: u64,
    /// The moment that it holds.
    pub time: Timestamp,
    /// The claim's UID.
    pub uid: String,
    /// The generation of the folder that it is a copy of; 0 with sequence 0.
    pub generation: u64,
    /// The [`namespace_mark`] of the claim's namespace; "" with sequence 0.
    pub namespace_mark: String,
}

/// Tells a namespace from an earlier one of its name, by its UID.
pub fn namespace_mark(uid: &str) -> String {
    short_hash(uid)
}

/// Eight characters that tell texts apart.
pub fn short_hash(text: &str) -> String {
    format!("{:08x}", hash(text) as u32)
}

/// FNV-1a.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

impl Backup {
    /// Reads the result of [`Self::object`].
    pub fn parse(object: &str) -> Option<Self> {
        let parts: Vec<&str> = object.strip_prefix(FOLDER)?.split('/').collect();
        let [namespace, name, last] = parts[..] else {
            return None;
        };
        let (sequence, time, uid, generation, mark) = match last.split('_').collect::<Vec<_>>()[..]
        {
            [time, uid] => ("0", time, uid, "0", ""),
            [sequence, time, uid, generation, mark] => (sequence, time, uid, generation, mark),
            _ => return None,
        };
        let backup = Self {
            claim: ObjectKey::new(namespace, name),
            sequence: sequence.parse().ok()?,
            time: parse_time(time)?,
            uid: uid.to_owned(),
            generation: generation.parse().ok()?,
            namespace_mark: mark.to_owned(),
        };
        let is_plain = |part: &&str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
            part.starts_with(char::is_alphanumeric) && part.bytes().all(is_plain)
        };
        (parts.iter().all(is_plain) && backup.object() == object).then_some(backup)
    }

    /// Its name in the object store.
    pub fn object(&self) -> String {
        let ObjectKey { namespace, name } = &self.claim;
        let (time, uid) = (time_text(self.time), &self.uid);
        let (generation, mark) = (self.generation, &self.namespace_mark);
        match self.sequence {
            0 => format!("{FOLDER}{namespace}/{name}/{time}_{uid}"),
            n => format!("{FOLDER}{namespace}/{name}/{n:06}_{time}_{uid}_{generation}_{mark}"),
        }
    }

    /// Whether it was made after `other`. Only for a backup without a number, the clock decides.
    pub fn is_after(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| match self.sequence.min(other.sequence) {
            0 => (self.time, self.sequence) > (other.time, other.sequence),
            _ => self > other,
        })
    }

    /// Whether it is of a folder of this generation or a later one. A generation is the time when its folder was made.
    pub fn is_since(&self, generation: u64) -> bool {
        match self.sequence {
            0 => self.time.as_second() >= generation as i64,
            _ => self.generation >= generation,
        }
    }

    /// As `kagero backup list` shows it.
    pub fn listed(&self) -> VolumeBackup {
        VolumeBackup {
            namespace: self.claim.namespace.clone(),
            claim: self.claim.name.clone(),
            uid: self.uid.clone(),
            time: self.time,
            object: self.object(),
        }
    }
}

impl From<Backup> for String {
    fn from(backup: Backup) -> Self {
        backup.object()
    }
}

impl TryFrom<String> for Backup {
    type Error = String;

    fn try_from(object: String) -> Result<Self, String> {
        Self::parse(&object).ok_or_else(|| {
            format!("{object:.200} is not the name of a backup; `kagero backup list` has them")
        })
    }
}

/// Something that has gone wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// When it was first seen.
    pub since: Timestamp,
    /// The cause, and the remedy.
    pub message: String,
}

/// The repository to which a claim's folder is saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CurrentRepository {
    /// Its folder in the object store.
    pub name: String,
    /// The generations of the folder that may write to it: the holder's, and that of a move from there.
    pub generations: BTreeSet<u64>,
    /// How many versions were completed in it.
    pub versions: usize,
    /// The member that prunes it, or was cut off doing so. No other node adds to it then.
    pub pruned_by: Option<String>,
}

/// The last mark that a folder is known to have on its disk. A folder gets one with each backup and each new pod, before
/// the cluster hears of it. So only a disk that was rolled back has an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FolderMark {
    /// The claim's UID.
    pub claim_uid: String,
    /// The folder's node.
    pub node: String,
    /// The folder's generation.
    pub generation: u64,
    /// The mark.
    pub time: Timestamp,
}

impl FolderMark {
    /// Whether this is a later mark of the same folder.
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        (&self.claim_uid, &self.node, self.generation)
            == (&other.claim_uid, &other.node, other.generation)
            && self.time > other.time
    }
}

/// The record about one namespace and name of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimBackups {
    /// The claim's namespace.
    pub namespace: String,
    /// The claim's name.
    pub claim: String,
    /// The result of [`Self::choose`] among all backups of this name.
    pub newest: Option<Backup>,
    /// The result among the others.
    pub previous: Option<Backup>,
    /// The last backup without a number that a numbered one has followed, whatever their times say.
    pub overtaken: Option<Backup>,
    /// Somebody has decided to go on without this backup and all before it.
    pub discarded: Option<Backup>,
    /// The UID of a namespace to which an administrator has given the backups of its predecessors.
    pub granted_to: Option<String>,
    /// Why the last attempt has failed; `None` after a success.
    pub failure: Option<Problem>,
    /// The backups that cannot be restored.
    pub damaged: BTreeMap<Backup, Problem>,
    /// When a backup was last read back.
    pub verified: Option<Timestamp>,
    /// A backup that is later than all that the claim's folder has made, as after a rollback of its disk. The folder adds
    /// no backup and gets no new pod until somebody decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead_of_folder: Option<Backup>,
    /// Shows a rollback that no backup in the store shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder_mark: Option<FolderMark>,
    /// Where the next backup goes.
    pub repository: Option<CurrentRepository>,
}

impl ClaimBackups {
    /// The ConfigMap of a claim's record.
    pub fn config_map(claim: &ObjectKey) -> ObjectKey {
        let (namespace, hash) = (&claim.namespace, hash(&claim.name));
        ObjectKey::new(
            STATE_NAMESPACE,
            format!("{NAME_PREFIX}{namespace}.{hash:016x}"),
        )
    }

    /// Reads the record from the JSON of its ConfigMap.
    pub fn parse(config_map: &[u8]) -> Option<Self> {
        crate::ledger::parse_entry(config_map, ENTRY)
    }

    /// The record of a claim; an empty one if the state has none.
    pub fn of(view: &View, claim: &ObjectKey) -> Self {
        let stored = view.get(&format!("configmaps/{}", Self::config_map(claim)));
        let stored = stored.and_then(|stored| Self::parse(&stored.value));
        stored.unwrap_or_else(|| Self {
            namespace: claim.namespace.clone(),
            claim: claim.name.clone(),
            ..Self::default()
        })
    }

    /// All records.
    pub fn all(view: &View) -> Vec<Self> {
        let prefix = format!("configmaps/{STATE_NAMESPACE}/{NAME_PREFIX}");
        let stored = view.range(&prefix);
        stored
            .filter_map(|(_, stored)| Self::parse(&stored.value))
            .collect()
    }

    /// The claim's namespace and name.
    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.claim)
    }

    /// The backup to restore among these: the last claim's, of its last folder, and not known to be damaged. So what a
    /// superseded folder has added late does not count. Only if all are damaged, the result is one of those.
    pub fn choose<'a>(
        &self,
        backups: impl Iterator<Item = &'a Backup> + Clone,
    ) -> Option<&'a Backup> {
        let last = backups.clone().max()?;
        // A node that has gone back to release 617c2f7c numbers no backup.
        let packed = backups
            .clone()
            .filter(|backup| backup.sequence == 0 && !self.damaged.contains_key(backup));
        let packed = packed.filter(|packed| Some(*packed) > self.overtaken.as_ref());
        if let Some(packed) = packed.max().filter(|packed| packed.is_after(Some(last))) {
            return Some(packed);
        }
        let of_claim = backups.filter(|backup| backup.uid == last.uid);
        of_claim.max_by_key(|backup| {
            (
                backup.is_after(self.discarded.as_ref()),
                !self.damaged.contains_key(backup),
                backup.generation,
                *backup,
            )
        })
    }

    /// The newest backup, unless somebody has decided to go on without it.
    pub fn offered(&self) -> Option<&Backup> {
        self.newest
            .as_ref()
            .filter(|newest| newest.is_after(self.discarded.as_ref()))
    }

    /// Goes on without this backup and all before it.
    pub fn discard(&mut self, backup: &Backup) {
        if backup.is_after(self.discarded.as_ref()) {
            (self.discarded, self.folder_mark) = (Some(backup.clone()), None);
        }
    }

    /// The newest backup, if the object store has neither that nor a later one.
    pub fn lost_among(&self, listed: &[Backup]) -> Option<&Backup> {
        let newest = self.newest.as_ref();
        newest.filter(|newest| listed.iter().all(|other| other < newest))
    }

    /// Takes in all backups of this name that the object store has.
    pub fn follow(&mut self, listed: &[Backup]) {
        // Its data may be gone too, so the claim's next backup must not build on it.
        if let Some(uid) = self
            .lost_among(listed)
            .map(|lost| format!("/{}_", lost.uid))
        {
            self.repository.take_if(|it| it.name.contains(&uid));
        }
        self.damaged.retain(|backup, _| listed.contains(backup));
        self.newest = self.choose(listed.iter()).cloned();
        let others = listed
            .iter()
            .filter(|backup| Some(*backup) != self.newest.as_ref());
        self.previous = self.choose(others).cloned();
    }

    /// Takes in a new backup. `earlier` are all others of this name, in order.
    pub fn add(&mut self, backup: &Backup, earlier: &[Backup]) {
        self.follow(earlier);
        if let Some(packed) = self.discarded.as_mut().filter(|other| other.sequence == 0) {
            packed.time = packed.time.min(backup.time);
        }
        self.overtaken = earlier.iter().rfind(|other| other.sequence == 0).cloned();
        (self.previous, self.failure) = (self.newest.replace(backup.clone()), None);
    }
}

/// The result of reading a backup back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verified {
    /// The name of the object.
    pub backup: String,
    /// How much was read.
    pub bytes: u64,
    /// Why it cannot be restored now; `None` if it can.
    pub problem: Option<String>,
}

/// What restic needs to read a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The repository's URL, in the form of the setting `snapshots`.
    pub repository: String,
    /// Its password.
    pub password: String,
    /// The id of restic's snapshot.
    pub snapshot: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_backup_builds_on_one_that_the_store_has_lost() {
        let backup =
            |n: u8| Backup::parse(&format!("{FOLDER}a/b/00000{n}_20270101T000000Z_u_0_m")).unwrap();
        for (uid, listed, stays) in [
            ("u", vec![backup(2)], true),
            ("u", vec![backup(3)], true),
            ("u", vec![backup(1)], false),
            ("u", vec![], false),
            ("namesake", vec![], true),
        ] {
            let mut record = ClaimBackups {
                newest: Some(backup(2)),
                repository: Some(CurrentRepository {
                    name: format!("backups/repositories/a/b/{uid}_1"),
                    generations: [0].into(),
                    versions: 2,
                    pruned_by: None,
                }),
                ..ClaimBackups::default()
            };
            record.follow(&listed);
            assert_eq!(record.repository.is_some(), stays, "{uid}: {listed:?}");
        }
    }

    #[test]
    fn neither_a_clock_nor_a_superseded_folder_decides_which_backup_is_the_newest() {
        let names = [
            "20260101T000000Z_u",
            "000001_20990101T000000Z_u_0_m",
            "000002_20270101T090000Z_u_7_m",
            "000003_20270101T000100Z_u_7_m",
            "000004_20270101T000200Z_u_0_m",
        ];
        let backups = names.map(|name| Backup::parse(&format!("{FOLDER}shop/db/{name}")).unwrap());
        assert!(backups.is_sorted());
        let mut record = ClaimBackups::default();
        assert_eq!(record.choose(backups.iter()), Some(&backups[3]));
        let problem = Problem {
            since: backups[0].time,
            message: String::new(),
        };
        record.damaged.insert(backups[3].clone(), problem);
        assert_eq!(record.choose(backups.iter()), Some(&backups[2]));
        let packed = Backup::parse(&format!("{FOLDER}shop/db/20270102T000000Z_u")).unwrap();
        record.discard(&backups[2]);
        record.follow(&[packed.clone(), backups[3].clone()]);
        assert_eq!(record.offered(), Some(&packed), "after going back");
        let listed = [packed, backups[4].clone()];
        record.discard(&listed[0]);
        record.add(&listed[1], &listed[..1]);
        record.follow(&listed);
        assert_eq!(record.offered(), Some(&listed[1]), "its clock was ahead");
        for claim in ["..", "%2e%2e", "", "../bank/db"] {
            assert_eq!(
                Backup::parse(&format!("{FOLDER}shop/{claim}/{}", names[0])),
                None
            );
        }
    }
}
