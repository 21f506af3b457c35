//! The script command `measure-resource`, which sets the machine's available resources and the pods' usage.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::words::Args;
use super::{ScriptError, World};
use crate::{Input, Measurement, PodDiskUse, PodUsage, Resource, Supply, Usage};

impl World {
    /// Runs `measure-resource RESOURCE AVAILABLE CAPACITY USAGE`. `USAGE` is JSON of the form `{"POD_UID": {"NAME":
    /// BYTES}}`, where `NAME` is the name of a container or a volume.
    pub(super) fn measure_resource(&mut self, words: &mut Args<'_>) -> Result<(), ScriptError> {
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
        let bytes_by_pod: BTreeMap<String, BTreeMap<String, u64>> =
            serde_json::from_str(words.word()?)?;
        let mut measurement = Measurement {
            resources: [(resource, supply)].into(),
            ..Measurement::default()
        };
        let uids_to_measure = self.agent.pods_to_measure(self.now);
        for (uid, containers) in bytes_by_pod {
            if resource == Resource::Memory {
                let usage = |bytes| Usage {
                    cpu_nanos: 0,
                    memory_bytes: bytes,
                };
                let containers = containers
                    .into_iter()
                    .map(|(name, bytes)| (name, usage(bytes)));
                let containers = containers.collect();
                measurement
                    .container_usage
                    .push(PodUsage { uid, containers });
            } else if uids_to_measure.contains(&uid) {
                let disk_use = PodDiskUse {
                    volumes: containers.clone(),
                    containers,
                };
                measurement.disk_usage.insert(uid, disk_use);
            }
        }
        self.feed(Input::Measured(Box::new(measurement)));
        let shortages = self.agent.shortages(self.now);
        writeln!(self.output, "short of {shortages:?}")?;
        Ok(())
    }
}
