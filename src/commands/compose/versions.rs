//! The versions of a project, and `kagero compose versions`.
//!
//! The [`Ledger`] is in a ConfigMap beside the project's objects, and outlives `down` as the state does. It names each
//! version's images in plain text, so the cluster keeps those that were pushed.
//!
//! | question | file |
//! |---|---|
//! | what a version consists of | `versions/objects.rs` |
//! | where that is stored | `versions/history.rs` |
//! | how an update is recorded, or taken back | `versions/update.rs`, `versions/way_back.rs` |
//! | how its data is saved and restored | `versions/data.rs` |

pub mod data;
mod history;
pub mod objects;
pub mod update;
pub mod way_back;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use clap::Args;
pub use history::{History, Present, end};
use jiff::Timestamp;
use kagero_client::output::{OutputFormat, print, print_stderr, table};
use kagero_records::claim_requests::HELD_MAX;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::json::{key, text};
use crate::namespace::Namespace;

const NAME: &str = "kagero-compose-versions";
const KEY: &str = "versions.json";
const VERSIONS_MAX: usize = 5;
/// Each failed update adds one to the version that stays.
const BACKUPS_PER_VERSION_MAX: usize = 5;
const _: () = assert!(VERSIONS_MAX * BACKUPS_PER_VERSION_MAX <= HELD_MAX);

/// The kinds and names of objects.
pub type Keys = BTreeSet<(String, String)>;
/// Values of the label that says which service an object belongs to.
pub type Services = BTreeSet<String>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Ledger {
    /// The version that runs. `rollback` moves it, and adds none.
    pub current: Option<u32>,
    /// The oldest first.
    pub versions: Vec<Version>,
    last_backup: u32,
    /// Set while the code and the data may be of different versions.
    pub restoring: Option<Restoring>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Version {
    pub number: u32,
    pub time: Timestamp,
    /// The one that it has replaced.
    pub previous: Option<u32>,
    /// The services in which it differs from that.
    pub changed: Services,
    /// What differs in them: see [`objects::differences`].
    differences: BTreeMap<String, BTreeSet<String>>,
    /// By container.
    pub images: BTreeMap<String, String>,
    /// The Secrets and ConfigMaps that its pods mount.
    pub files: Keys,
    /// The Secrets with the parts of its other objects.
    parts: Vec<String>,
    /// The services that had run to their end.
    pub one_offs: Services,
    /// Its data, at each time when it was about to be replaced. The oldest first.
    pub backups: Vec<Backup>,
}

/// The data of several claims.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backup {
    /// Counts through all versions.
    pub number: u32,
    pub time: Timestamp,
    /// Whose data it is. Those of other files are not among them.
    pub services: Services,
    /// The names in the object store, by claim.
    pub claims: BTreeMap<String, String>,
    /// Whether it is from before an update whose effect on the data is still there.
    pub precedes_update: bool,
    /// Whether a rollback has replaced this data, which may be nowhere else.
    pub is_of_replaced_data: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Restoring {
    /// The arguments of `rollback` that finish it.
    pub forth: String,
    /// Those that undo it.
    pub back: Option<String>,
    /// The services that it has stopped.
    pub stopped: Services,
}

impl Ledger {
    /// `None` if no `up` of this release has run. `contents` are the namespace's objects.
    fn read(contents: &[Value]) -> anyhow::Result<Option<Self>> {
        let object = contents.iter().find(|it| key(it) == ("ConfigMap", NAME));
        let ledger = object.map(|it| serde_json::from_str(text(&it["data"][KEY])));
        ledger.transpose().with_context(|| {
            format!("the ConfigMap {NAME} is damaged; delete it to go on without earlier versions")
        })
    }

    pub fn find(&self, number: u32) -> Option<&Version> {
        self.versions.iter().find(|it| it.number == number)
    }

    pub fn current(&self) -> Option<&Version> {
        self.find(self.current?)
    }

    fn current_mut(&mut self) -> Option<&mut Version> {
        let mut versions = self.versions.iter_mut();
        versions.find(|it| Some(it.number) == self.current)
    }

    /// Makes it the current one. Returns those that are no longer kept. A version with the backup of replaced data
    /// counts as young as that, since its folders are gone.
    fn add(&mut self, mut version: Version) -> Vec<Version> {
        version.number = self.versions.last().map_or(1, |last| last.number + 1);
        version.previous = self.current.replace(version.number);
        let (previous, mut dropped) = (version.previous, Vec::new());
        self.versions.push(version);
        while self.versions.len() > VERSIONS_MAX {
            let time = |(_, it): &(usize, &Version)| {
                let replaced = it.backups.iter().filter(|it| it.is_of_replaced_data);
                replaced.map(|it| it.time).fold(it.time, Timestamp::max)
            };
            let earlier = self.versions[..self.versions.len() - 1].iter().enumerate();
            let may_go = earlier.filter(|(_, it)| Some(it.number) != previous);
            let (oldest, _) = may_go.min_by_key(time).expect("only two must stay");
            dropped.push(self.versions.remove(oldest));
        }
        dropped
    }

    /// Adds it to the current version. If that has too many, the one goes that follows its predecessor most closely: a
    /// retry's backup has whatever damage the attempt before it has done. Replaced data goes last. Returns the one that goes.
    fn add_backup(&mut self, mut backup: Backup, needed: Option<u32>) -> Option<Backup> {
        self.last_backup += 1;
        backup.number = self.last_backup;
        let version = self.current_mut()?;
        let before_all = version.attempts().first().map(|it| it.number);
        let backups = &mut version.backups;
        // A rollback ends a series of attempts, also once its own backup has gone.
        for earlier in backups.iter_mut() {
            earlier.precedes_update &= backup.precedes_update;
        }
        backups.push(backup);
        (backups.len() > BACKUPS_PER_VERSION_MAX).then(|| {
            let may_go =
                |index: &usize| ![needed, before_all].contains(&Some(backups[*index].number));
            let gap = |index: &usize| backups[*index].time.duration_since(backups[index - 1].time);
            let worth = |index: &usize| (backups[*index].is_of_replaced_data, gap(index));
            let closest = (1..backups.len() - 1).filter(may_go).min_by_key(worth);
            backups.remove(closest.expect("at most four must stay"))
        })
    }

    fn files(&self) -> Keys {
        let files = self.versions.iter().flat_map(|version| &version.files);
        files.cloned().collect()
    }
}

/// The Secrets and ConfigMaps that the kept versions mount, which must not be pruned.
pub fn kept_files(contents: &[Value]) -> anyhow::Result<Keys> {
    Ok(Ledger::read(contents)?.unwrap_or_default().files())
}

/// Fails if a service that starts now could get the data of another version.
pub fn ensure_data_fits(contents: &[Value]) -> anyhow::Result<()> {
    match Ledger::read(contents)?.and_then(|ledger| ledger.restoring) {
        Some(restoring) => bail!("{}", restoring.advice()),
        None => Ok(()),
    }
}

impl Version {
    /// The backups from before each of the last updates whose effects on the data are all still there, oldest first.
    pub fn attempts(&self) -> &[Backup] {
        let other = self.backups.iter().rposition(|it| !it.precedes_update);
        &self.backups[other.map_or(0, |index| index + 1)..]
    }
}

impl Backup {
    /// Says that it is no longer kept.
    fn farewell(&self, why: &str) -> String {
        let (number, time) = (self.number, shown_time(self.time));
        if self.is_of_replaced_data {
            format!(
                "warning: backup {number}, with the data that a rollback replaced at {time}, is no longer kept: {why}"
            )
        } else {
            format!("backup {number} of {time} is no longer kept: {why}")
        }
    }

    /// The claims whose part is not among the `usable` backups. `None` if those are unknown.
    fn missing(&self, usable: Option<&BTreeSet<String>>) -> Option<Vec<&str>> {
        let usable = usable?;
        let missing = self.claims.iter().filter(|(_, it)| !usable.contains(*it));
        Some(missing.map(|(claim, _)| claim.as_str()).collect())
    }

    fn line(&self, usable: Option<&BTreeSet<String>>) -> String {
        let note = match self.missing(usable).as_deref() {
            None => " (not checked)".to_owned(),
            Some([]) => String::new(),
            Some(claims) => format!(" (GONE or damaged: {})", claims.join(", ")),
        };
        format!("{}: {}{note}", self.number, shown_time(self.time))
    }
}

impl Restoring {
    pub fn advice(&self) -> String {
        let back = self
            .back
            .iter()
            .flat_map(|it| ["\nTo undo it: kagero compose ", it]);
        format!(
            "a rollback with data is not finished, so the services stay stopped: their data may be of another version.\n\
             To finish it: kagero compose {}{}",
            self.forth,
            back.collect::<String>()
        )
    }
}

/// A time as the user sees it.
pub fn shown_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Prints what state a command leaves, if Ctrl-C drops this before [`Self::unsaid`].
pub struct Parting(Option<String>);

impl Parting {
    pub fn new(words: String) -> Self {
        Self(Some(words))
    }

    pub fn unsaid(mut self) {
        self.0 = None;
    }
}

impl Drop for Parting {
    fn drop(&mut self) {
        self.0.iter().for_each(kagero_client::output::print_stderr);
    }
}

#[derive(Args, Debug)]
pub struct VersionsArgs {
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    format: OutputFormat,
}

pub async fn list(namespace: &Namespace, arguments: &VersionsArgs) -> anyhow::Result<()> {
    let contents = namespace.list_kinds(|kind| kind == "ConfigMap").await?;
    let ledger = Ledger::read(&contents)?.unwrap_or_default();
    ensure!(
        !ledger.versions.is_empty(),
        "the cluster has no versions of a project {}; the next `up` records one",
        namespace.project
    );
    let mut usable = None;
    if ledger.versions.iter().any(|it| !it.backups.is_empty()) {
        match data::usable_backups(namespace).await {
            Ok(names) => usable = Some(names),
            Err(error) => print_stderr(format_args!(
                "warning: cannot check that the object store has the backups: {error:#}"
            )),
        }
    }
    let usable = usable.as_ref();
    let is_current = |version: &Version| Some(version.number) == ledger.current;
    let versions = ledger.versions.iter().rev();
    if arguments.format == OutputFormat::Json {
        let rows = versions.map(|it| {
            let backups = it.backups.iter().map(|backup| {
                let missing = backup.missing(usable);
                json!({"number": backup.number, "time": backup.time, "claims": backup.claims, "missing": missing})
            });
            json!({
                "version": it.number, "current": is_current(it), "time": it.time, "changed": it.changed, "differences": it.differences,
                "images": it.images, "backups": backups.collect::<Value>(),
            })
        });
        print(format_args!("{:#}\n", rows.collect::<Value>()));
        return Ok(());
    }
    let mut table = table(&["VERSION", "CREATED", "CHANGED", "BACKUPS OF ITS DATA"]);
    for version in versions {
        let mark = if is_current(version) {
            " (current)"
        } else {
            ""
        };
        let changed = version.changed.iter().map(|service| {
            let image = version.images.get(service);
            let line = format!("{service}: {}", image.map_or("removed", |it| shortened(it)));
            let words = version.differences.get(service).into_iter().flatten();
            words.fold(line, |line, word| format!("{line}, {word}"))
        });
        let backups = version.backups.iter().rev();
        let backups = backups.map(|it| it.line(usable));
        table.add_row([
            format!("{}{mark}", version.number),
            shown_time(version.time),
            changed.collect::<Vec<_>>().join("\n"),
            backups.collect::<Vec<_>>().join("\n"),
        ]);
    }
    print(format_args!("{}\n", table.trim_fmt()));
    Ok(())
}

/// With twelve digits of its digest.
fn shortened(image: &str) -> &str {
    const MARK: &str = "@sha256:";
    let end = image.find(MARK).map(|start| start + MARK.len() + 12);
    end.and_then(|end| image.get(..end)).unwrap_or(image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_five_stay_and_among_them_the_one_that_ran_before() {
        let mut ledger = Ledger::default();
        let add = |ledger: &mut Ledger| -> Vec<u32> {
            let dropped = ledger.add(Version::default());
            dropped.iter().map(|version| version.number).collect()
        };
        assert!((0..5).all(|_| add(&mut ledger).is_empty()));
        assert_eq!(add(&mut ledger), [1]);
        ledger.current = Some(2);
        assert_eq!(add(&mut ledger), [3]);
        let current = ledger.current().unwrap();
        assert_eq!((current.number, current.previous), (7, Some(2)));
    }

    #[test]
    fn the_next_update_drops_no_version_that_has_just_saved_replaced_data() {
        let mut ledger = Ledger::default();
        for _ in 0..5 {
            ledger.add(Version::default());
        }
        ledger.current = Some(1);
        let backup = Backup {
            is_of_replaced_data: true,
            time: Timestamp::from_second(1).unwrap(),
            ..Backup::default()
        };
        ledger.add_backup(backup, None);
        ledger.current = Some(3);
        assert_eq!(ledger.add(Version::default())[0].number, 2);
    }

    #[test]
    fn repeated_failures_displace_neither_the_first_backup_nor_one_that_is_being_restored() {
        let mut ledger = Ledger::default();
        ledger.add(Version::default());
        for _ in 0..8 {
            ledger.add_backup(Backup::default(), Some(2));
        }
        let kept = ledger.versions[0].backups.iter().map(|it| it.number);
        assert_eq!(kept.collect::<Vec<_>>(), [1, 2, 6, 7, 8]);
    }

    #[test]
    fn the_backup_of_replaced_data_outlasts_those_of_updates() {
        let mut ledger = Ledger::default();
        ledger.add(Version::default());
        let displaced = (1..=8).filter_map(|number| {
            let backup = Backup {
                is_of_replaced_data: number == 2,
                ..Backup::default()
            };
            ledger.add_backup(backup, None).map(|it| it.number)
        });
        assert_eq!(displaced.collect::<Vec<_>>(), [3, 4, 5]);
    }

    #[test]
    fn retries_never_displace_the_backup_from_before_their_first_attempt() {
        // After a restore, and a day after a harmless failure.
        for (second_precedes_update, pause) in [(false, 1), (true, 86_400)] {
            let mut ledger = Ledger::default();
            ledger.add(Version::default());
            let retries = (0..8).map(|retry| (true, 1 + pause + retry * 60));
            for (precedes_update, second) in [(true, 0), (second_precedes_update, 1)]
                .into_iter()
                .chain(retries)
            {
                let time = Timestamp::from_second(second).unwrap();
                ledger.add_backup(
                    Backup {
                        time,
                        precedes_update,
                        ..Backup::default()
                    },
                    None,
                );
            }
            assert!(
                ledger.versions[0]
                    .attempts()
                    .iter()
                    .any(|it| it.number == 3)
            );
        }
    }
}
