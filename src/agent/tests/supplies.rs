//! The script command `short`, which sets the machine's available resources and the pods' usage.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::words::Words;
use super::{ScriptError, World};
use crate::agent::{Input, PodFiles, PodUsage, Resource, Supplies, Supply, Usage};

impl World {
    /// `short RESOURCE AVAILABLE CAPACITY USAGE`
    pub(super) fn measure(&mut self, words: &mut Words<'_>) -> Result<(), ScriptError> {
        let resource = match words.word()? {
            "memory" => Resource::Memory,
            "disk" => Resource::Disk,
            "pids" => Resource::Pids,
            other => return Err(format!("unknown resource {other}").into()),
        };
        let supply = Supply {
            available: words.number()?,
            capacity: words.number()?,
        };
        let used: BTreeMap<String, BTreeMap<String, u64>> = serde_json::from_str(words.word()?)?;
        let mut supplies = Supplies {
            left: [(resource, supply)].into(),
            ..Supplies::default()
        };
        let measured_uids = self.agent.pods_to_measure(self.now);
        for (uid, containers) in used {
            if resource == Resource::Memory {
                let usage = |bytes| Usage {
                    cpu_nanos: 0,
                    memory_bytes: bytes,
                };
                let containers = containers
                    .into_iter()
                    .map(|(name, bytes)| (name, usage(bytes)));
                let containers = containers.collect();
                supplies.usage.push(PodUsage { uid, containers });
            } else if measured_uids.contains(&uid) {
                let files = PodFiles {
                    volumes: containers.clone(),
                    containers,
                };
                supplies.files.insert(uid, files);
            }
        }
        self.feed(Input::Measured(Box::new(supplies)));
        let shortages = self.agent.shortages(self.now);
        writeln!(self.output, "short of {shortages:?}")?;
        Ok(())
    }
}
