//! Decides what each machine gets, from what all of them have and from the flags. It does no I/O.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use serde_json::Value;

use crate::home::Record;
use crate::machine::{Facts, Process};
use crate::programs::{VERSION, sha256};
use crate::settings::{
    self, API_PORT, Environment, INIT, PEER_PORT, PERSONAL_KEYS, RESERVED_KEYS, SECRET_PATH,
    Settings,
};

pub const UNIT: &str = include_str!("../../deploy/kagero.service");
const SEEDS_WANTED: usize = 3;

/// What the command line asks for. An empty value removes its setting or variable.
#[derive(Default)]
pub struct Wishes {
    pub settings: BTreeMap<String, String>,
    pub environment: Environment,
    /// The SHA-256 of each architecture's program.
    pub programs: BTreeMap<&'static str, String>,
}

pub struct Step {
    pub action: Action,
    pub settings: Settings,
    pub environment: Environment,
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

/// The secret that the laptop and the machines agree on; `None` if none has one.
pub fn secret<'a>(
    own: Option<&'a str>,
    machines: &[&'a Facts],
    name: &str,
) -> anyhow::Result<Option<&'a str>> {
    let held = machines
        .iter()
        .filter_map(|it| Some((&it.destination, it.secret.as_deref()?)));
    let Some(chosen) = own.or(held.clone().next().map(|(_, secret)| secret)) else {
        return Ok(None);
    };
    let is_other =
        |(_, secret): &(_, &str)| !secret.split_whitespace().eq(chosen.split_whitespace());
    crate::all(held.filter(is_other).map(|(destination, _)| -> anyhow::Result<()> {
        bail!(
            "{destination}: it belongs to another cluster than `{name}`, because its secret differs. Choose another --name, \
             or erase its node and data with `kagero uninstall` there. If you are replacing the secret, copy it there first"
        )
    }))?;
    Ok(Some(chosen))
}

/// A step for each machine.
pub fn steps(machines: &[&Facts], record: &Record, wishes: &Wishes) -> anyhow::Result<Vec<Step>> {
    let (shared_settings, shared_environment) = shared(machines, record);
    let seeds = seeds(machines, None);
    let step = |facts: &&Facts| {
        let numbers = |version: &str| {
            version
                .split('.')
                .map_while(|it| it.parse().ok())
                .collect::<Vec<u64>>()
        };
        ensure!(
            numbers(&facts.version) <= numbers(VERSION),
            "{}: it has Kagero {}, and this is {VERSION}. Upgrade this computer's program",
            facts.destination,
            facts.version
        );
        let (mut settings, mut environment) = match &facts.settings {
            Some(own) => (own.clone(), facts.environment.clone()),
            None => (
                first_settings(facts, machines, &shared_settings),
                shared_environment.clone(),
            ),
        };
        // Variables may have been put there ahead of the node.
        environment.extend(facts.environment.clone());
        settings.insert("seeds".to_owned(), seeds.clone().into());
        grant(&mut settings, &wishes.settings);
        grant(&mut environment, &wishes.environment);
        // The store's owner is gone, which new seeds cannot know.
        let is_heir = !record.lost.is_empty() && machines.iter().all(|it| it.settings.is_none());
        if is_heir && facts.address == machines[0].address && settings.contains_key("snapshots") {
            settings.insert(INIT.to_owned(), "true".into());
        }
        Ok(compare(
            facts,
            settings,
            environment,
            &wishes.programs[facts.architecture],
        ))
    };
    crate::all(machines.iter().map(step))
}

/// What the laptop keeps for the day on which no machine has a node.
pub fn remembered<'a>(steps: impl Iterator<Item = &'a Step> + Clone) -> (Settings, Environment) {
    let settings = agreed(steps.clone().map(|it| &it.settings));
    (inherited(settings), agreed(steps.map(|it| &it.environment)))
}

/// Seeds stay, so that each run finds the same ones. One of them has a node if any machine has, or empty seeds would
/// found a second cluster.
pub fn seeds(machines: &[&Facts], removed: Option<&str>) -> Vec<String> {
    let installed = || machines.iter().filter(|it| it.settings.is_some());
    let first = installed().find_map(|it| it.settings.as_ref());
    let mut seeds = first.map(settings::seeds).unwrap_or_default();
    seeds.retain(|seed| Some(seed.as_str()) != removed);
    if !installed().any(|it| seeds.contains(&it.at(PEER_PORT))) {
        seeds.extend(installed().next().map(|it| it.at(PEER_PORT)));
    }
    for address in machines.iter().map(|it| it.at(PEER_PORT)) {
        if seeds.len() < SEEDS_WANTED && !seeds.contains(&address) {
            seeds.push(address);
        }
    }
    seeds
}

/// What a new machine takes from the others.
fn shared(machines: &[&Facts], record: &Record) -> (Settings, Environment) {
    let installed = machines.iter().filter(|it| it.settings.is_some());
    if installed.clone().next().is_none() {
        return (record.settings.clone(), record.environment.clone());
    }
    let settings = agreed(installed.clone().filter_map(|it| it.settings.as_ref()));
    (
        inherited(settings),
        agreed(installed.map(|it| &it.environment)),
    )
}

fn inherited(mut settings: Settings) -> Settings {
    settings.retain(|key, _| {
        !RESERVED_KEYS
            .iter()
            .chain(&PERSONAL_KEYS)
            .any(|it| it == key)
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

fn first_settings(facts: &Facts, machines: &[&Facts], shared: &Settings) -> Settings {
    let mut settings = shared.clone();
    let own = [
        ("secret", SECRET_PATH.to_owned()),
        ("listen", facts.at(PEER_PORT)),
        ("api", facts.at(API_PORT)),
    ];
    settings.extend(own.map(|(key, value)| (key.to_owned(), Value::from(value))));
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

fn compare(facts: &Facts, settings: Settings, environment: Environment, program: &str) -> Step {
    let Some(old) = &facts.settings else {
        let changes = vec![format!("install a node at {}", facts.address)];
        return Step {
            action: Action::Start,
            settings,
            environment,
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
        ("the program", facts.program != program),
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
        changes,
    }
}

#[cfg(test)]
mod tests;
