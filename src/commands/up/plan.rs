//! Decides what each machine gets, from what all of them have and from the flags. It does no I/O.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use kagero_settings::{Row, Scope, TABLE};
use serde_json::Value;

use crate::home::Record;
use crate::machine::{Facts, Process, Restoring};
use crate::programs::{Sums, VERSION, sha256};
use crate::settings::{
    self, API_PORT, Environment, INIT, PEER_PORT, SECRET_PATH, Settings, VOLUME_INTERVAL,
};
use crate::wishes::Wishes;

pub const UNIT: &str = include_str!("../../../deploy/kagero.service");
const SEEDS_WANTED: usize = 3;
/// How often `--backups` saves volumes, unless the cluster has that setting.
const VOLUME_INTERVAL_DEFAULT: &str = "6h";

/// What the cluster is made from.
pub struct Origin {
    pub phase: Phase,
    /// What a machine without a node gets.
    pub settings: Settings,
    pub environment: Environment,
    /// The settings with which the cluster has run: as it has recorded them, or else on each machine. Empty for a new one.
    pub established: Vec<Settings>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No machine has had a cluster.
    New,
    /// The machines have the cluster, even if it does not run now.
    Existing,
    /// Like `New`, but the cluster starts as a copy of another one, whose backups then fill its volumes.
    Copying,
    /// The cluster comes back from its store, and does not serve yet. One machine gets `init`.
    Returning,
    /// Its state is back, and its volumes are next.
    Filling,
}

pub struct Step {
    pub action: Action,
    pub settings: Settings,
    pub environment: Environment,
    pub restoring: Option<Restoring>,
    /// What differs, in words without a secret.
    pub changes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Nothing,
    /// Only settings change that a running node does not need, such as the seeds.
    Rewrite,
    Start,
    Restart,
}

impl Phase {
    /// The mark that the machines get.
    pub fn restoring(self) -> Option<Restoring> {
        match self {
            Self::New | Self::Existing => None,
            Self::Returning => Some(Restoring::State),
            Self::Copying | Self::Filling => Some(Restoring::Volumes),
        }
    }
}

impl Origin {
    /// What the machines say. The laptop's record counts only if none has a node.
    pub fn of(machines: &[Facts], record: &Record, is_serving: bool) -> Self {
        let exists = is_serving || machines.iter().any(|it| it.remembers);
        let phase = match machines.iter().filter_map(|it| it.restoring).max() {
            _ if !exists => Phase::New,
            None => Phase::Existing,
            Some(Restoring::State) if !is_serving => Phase::Returning,
            Some(_) => Phase::Filling,
        };
        let installed = machines.iter().filter(|it| it.settings.is_some());
        let own = installed.clone().filter_map(|it| it.settings.as_ref());
        let (settings, environment) = if own.clone().next().is_some() {
            let environment = agreed(installed.map(|it| &it.environment));
            (inherited(agreed(own.clone())), environment)
        } else {
            (record.settings.clone(), record.environment.clone())
        };
        Self {
            phase,
            settings,
            environment,
            established: own.filter(|_| exists).cloned().collect(),
        }
    }
}

pub fn is_same_secret(one: &str, other: &str) -> bool {
    one.split_whitespace().eq(other.split_whitespace())
}

/// The secret that the laptop and the machines agree on; `None` if none has one.
pub fn secret<'a>(
    own: Option<&'a str>,
    machines: &'a [Facts],
    name: &str,
) -> anyhow::Result<Option<&'a str>> {
    let held = machines
        .iter()
        .filter_map(|it| Some((&it.destination, it.secret.as_deref()?)));
    let Some(chosen) = own.or(held.clone().next().map(|(_, secret)| secret)) else {
        if let Some((destination, vault)) = first_vault(machines) {
            bail!(
                "{destination}: its secret is in {vault}, which only the cloud's machines read. Add --secret FILE, with your copy"
            );
        }
        return Ok(None);
    };
    let is_other = |(_, secret): &(_, &str)| !is_same_secret(secret, chosen);
    crate::all(held.filter(is_other).map(|(destination, secret)| -> anyhow::Result<()> {
        let is_shared = |line: &str| chosen.split_whitespace().any(|own| own == line);
        ensure!(
            !secret.split_whitespace().any(is_shared),
            "{destination}: the secret of `{name}` is being replaced, and its {SECRET_PATH} is at another step. Copy the newer file \
             to where the older one is, and repeat this"
        );
        bail!(
            "{destination}: it belongs to another cluster than `{name}`, because its secret differs. Choose that cluster with \
             --name. Only if you need it no more, erase its node and data with `kagero uninstall` there"
        )
    }))?;
    Ok(Some(chosen))
}

/// Fails if no machine can tell whether a secret that the laptop has not saved yet is the cluster's. A machine with the
/// secret in a file can, and so can a running node.
pub fn check_secret_can_be_tried(machines: &[Facts]) -> anyhow::Result<()> {
    let can_tell = |it: &Facts| it.secret.is_some() || (it.vault().is_some() && it.is_running());
    match first_vault(machines) {
        Some((destination, vault)) if !machines.iter().any(can_tell) => bail!(
            "{destination}: no node runs, and only a node can tell whether --secret is the secret in {vault}. Run \
             `systemctl start kagero` there, and repeat this. If it does not stay up, `journalctl -u kagero` says why"
        ),
        _ => Ok(()),
    }
}

/// The first machine that reads the secret from a vault, and that vault.
fn first_vault(machines: &[Facts]) -> Option<(&str, &str)> {
    let mut all = machines.iter();
    all.find_map(|it| Some((&*it.destination, it.vault()?)))
}

/// A step for each machine.
pub fn steps(
    machines: &[Facts],
    origin: &Origin,
    wishes: &Wishes,
    programs: &Sums,
) -> anyhow::Result<Vec<Step>> {
    check_fixed(&origin.established, wishes)?;
    check_removals(machines, origin, wishes)?;
    let founder = (origin.phase == Phase::Returning).then(|| founder(machines));
    let seeds = match founder {
        // Earlier seeds may be lost, and the founder would wait for them.
        Some(founder) => filled(vec![founder.at(PEER_PORT)], machines),
        None => seeds(machines, None),
    };
    let step = |facts: &Facts| {
        let numbers = |version: &str| {
            version
                .split('.')
                .map_while(|it| it.parse().ok())
                .collect::<Vec<u64>>()
        };
        ensure!(
            numbers(&facts.version) <= numbers(VERSION),
            "{}: it has Kagero {}, and this is {VERSION}. Upgrade this computer's binary",
            facts.destination,
            facts.version
        );
        if let (None, Some((_, vault))) = (&facts.settings, first_vault(machines)) {
            bail!(
                "{}: it has no node, and `up` would put the secret on its disk, although the cluster keeps that in a vault. Run \
                 `install.sh --secret {vault}` there",
                facts.destination
            );
        }
        let (mut settings, mut environment) = match &facts.settings {
            Some(own) => (own.clone(), facts.environment.clone()),
            None => (
                first_settings(facts, machines, &origin.settings),
                origin.environment.clone(),
            ),
        };
        // Variables may have been put there ahead of the node.
        environment.extend(facts.environment.clone());
        settings.insert("seeds".to_owned(), seeds.clone().into());
        if facts.settings.is_none() || facts.former_address.is_some() {
            let own = [("listen", PEER_PORT), ("api", API_PORT)];
            settings.extend(own.map(|(key, port)| (key.to_owned(), facts.at(port).into())));
        }
        if wishes.saves_volumes {
            let interval = settings.entry(VOLUME_INTERVAL.to_owned());
            interval.or_insert_with(|| VOLUME_INTERVAL_DEFAULT.into());
        }
        grant(&mut settings, &wishes.settings);
        grant(&mut environment, &wishes.environment);
        // The store's owner is gone, which new seeds cannot know.
        if founder.is_some_and(|it| it.address == facts.address) {
            settings.insert(INIT.to_owned(), "true".into());
        }
        let program = programs[facts.architecture];
        Ok(compare(facts, origin.phase, settings, environment, program))
    };
    crate::all(machines.iter().map(step))
}

/// Refuses a wish for a value that the cluster cannot take any more. One that some machine has already fixes the others.
fn check_fixed(established: &[Settings], wishes: &Wishes) -> anyhow::Result<()> {
    let rows = wishes
        .settings
        .keys()
        .filter_map(|key| kagero_settings::find(key));
    for row in rows.filter(|_| !established.is_empty()) {
        let has_it = |settings: &Settings| {
            let present = settings::flag_text(settings, row.name);
            row.same(present.as_deref(), wishes.value(row.name))
        };
        if let Some(reason) = row.fixed.filter(|_| !established.iter().any(has_it)) {
            bail!(
                "`{}` cannot change once the cluster exists: {reason}. Leave it out, or make another cluster with --name",
                row.name
            );
        }
    }
    Ok(())
}

/// A name that is no setting can only be removed from a file that has it by mistake.
fn check_removals(machines: &[Facts], origin: &Origin, wishes: &Wishes) -> anyhow::Result<()> {
    let files = machines.iter().filter_map(|it| it.settings.as_ref());
    let files = files.chain([&origin.settings]);
    for key in wishes.settings.keys() {
        if !files.clone().any(|it| it.contains_key(key)) {
            kagero_settings::row(key)?;
        }
    }
    Ok(())
}

/// The settings that must be the same on all nodes, and are not after these steps. Each has two machines that differ.
pub fn disagreements<'a>(steps: &[(&'a str, &Step)]) -> Vec<(&'static str, [&'a str; 2])> {
    let differing = |row: &Row| {
        let text = |step: &Step| settings::flag_text(&step.settings, row.name);
        let ((first, step), others) = steps.split_first()?;
        let mut others = others.iter();
        let (other, _) =
            others.find(|(_, it)| !row.same(text(step).as_deref(), text(it).as_deref()))?;
        Some((row.name, [*first, *other]))
    };
    let rows = TABLE.iter().filter(|row| row.scope == Scope::Cluster);
    rows.filter_map(differing).collect()
}

/// The machine that takes the store over: the one of an earlier run, or else one that has had the state, or else the first.
fn founder(machines: &[Facts]) -> &Facts {
    let has_init = |it: &Facts| it.settings.as_ref().is_some_and(|it| it.contains_key(INIT));
    let best = machines
        .iter()
        .min_by_key(|it| (!has_init(it), !it.remembers));
    best.expect("a plan has machines")
}

/// What the laptop keeps for the day on which no machine has a node.
pub fn remembered<'a>(steps: impl Iterator<Item = &'a Step> + Clone) -> (Settings, Environment) {
    let settings = agreed(steps.clone().map(|it| &it.settings));
    (inherited(settings), agreed(steps.map(|it| &it.environment)))
}

/// Seeds stay, so that each run finds the same ones. One of them has a node if any machine has, or empty seeds would
/// found a second cluster.
pub fn seeds(machines: &[Facts], removed: Option<&str>) -> Vec<String> {
    let installed = || machines.iter().filter(|it| it.settings.is_some());
    let first = installed().find_map(|it| it.settings.as_ref());
    let mut seeds = first.map_or_default(settings::seeds);
    seeds.retain(|seed| Some(seed.as_str()) != removed);
    for seed in &mut seeds {
        let address = kagero_client::addresses::ip(seed);
        let mut moved = machines.iter().filter(|it| it.former_address.is_some());
        if let Some(facts) = moved.find(|it| it.former_address == address) {
            *seed = facts.at(PEER_PORT);
        }
    }
    if !installed().any(|it| seeds.contains(&it.at(PEER_PORT))) {
        seeds.extend(installed().next().map(|it| it.at(PEER_PORT)));
    }
    filled(seeds, machines)
}

fn filled(mut seeds: Vec<String>, machines: &[Facts]) -> Vec<String> {
    for address in machines.iter().map(|it| it.at(PEER_PORT)) {
        if seeds.len() < SEEDS_WANTED && !seeds.contains(&address) {
            seeds.push(address);
        }
    }
    seeds
}

/// Leaves what a new machine may take from the others.
fn inherited(mut settings: Settings) -> Settings {
    settings.retain(|key, _| {
        let scope = kagero_settings::find(key).map(|row| row.scope);
        !matches!(scope, Some(Scope::Identity | Scope::Machine))
    });
    settings
}

fn agreed<'a, V: Clone + PartialEq + 'a>(
    mut maps: impl Iterator<Item = &'a BTreeMap<String, V>>,
) -> BTreeMap<String, V> {
    let mut common = maps.next().cloned().unwrap_or_default();
    for map in maps {
        common.retain(|key, value| map.get(key) == Some(value));
    }
    common
}

fn grant<V: From<String>>(map: &mut BTreeMap<String, V>, wishes: &BTreeMap<String, String>) {
    for (key, value) in wishes {
        if value.is_empty() {
            map.remove(key);
        } else {
            map.insert(key.clone(), value.clone().into());
        }
    }
}

fn first_settings(facts: &Facts, machines: &[Facts], shared: &Settings) -> Settings {
    let mut settings = shared.clone();
    settings.insert("secret".to_owned(), Value::from(SECRET_PATH));
    // The machines of one image often have one host name.
    let label = |facts: &Facts| {
        facts
            .host_name
            .split('.')
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase()
    };
    if machines
        .iter()
        .filter(|other| label(other) == label(facts))
        .count()
        > 1
    {
        let address = facts.address.to_string().replace(['.', ':'], "-");
        let name = format!("{:.20}-{}", label(facts), address.trim_end_matches('-'));
        settings.insert("name".to_owned(), name.into());
    }
    settings
}

fn compare(
    facts: &Facts,
    phase: Phase,
    settings: Settings,
    environment: Environment,
    program: &str,
) -> Step {
    let restoring = phase.restoring();
    let Some(old) = &facts.settings else {
        let changes = vec![format!("install a node at {}", facts.address)];
        return Step {
            action: Action::Start,
            settings,
            environment,
            restoring,
            changes,
        };
    };
    let mut keys: Vec<_> = old
        .keys()
        .chain(settings.keys())
        .filter(|key| old.get(*key) != settings.get(*key))
        .collect();
    keys.sort();
    keys.dedup();
    let has_new_seeds = keys.iter().any(|key| *key == "seeds");
    let mut changes: Vec<_> = keys.iter().map(|key| format!("change `{key}`")).collect();
    let files = [
        ("the binary", facts.program != program),
        ("the unit", facts.unit != sha256(UNIT.as_bytes())),
        ("the variables", facts.environment != environment),
    ];
    changes.extend(
        files
            .iter()
            .filter(|(_, differs)| *differs)
            .map(|(name, _)| format!("replace {name}")),
    );
    let action = match facts.process {
        Process::Absent => Action::Start,
        // No gate can be asked.
        _ if phase == Phase::Returning => Action::Start,
        Process::Current if changes.is_empty() => Action::Nothing,
        Process::Current if changes.len() == 1 && has_new_seeds => Action::Rewrite,
        Process::Current | Process::Stale => Action::Restart,
    };
    match action {
        Action::Start => changes.push("start the node".to_owned()),
        Action::Restart => {
            changes.push("restart the node when the cluster can spare it".to_owned());
        }
        Action::Nothing | Action::Rewrite => {}
    }
    Step {
        action,
        settings,
        environment,
        restoring,
        changes,
    }
}

#[cfg(test)]
mod tests;
