//! [`PodUsageMeter`] computes the current CPU usage of a node and its containers from their cumulative CPU time.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use kagero_protocol::node_messages::NodeDescription;
use kagero_resource::cache::usage::{NodeUsage, ResourceUsage};
use tokio::time::Instant;

/// The window over which CPU usage is averaged. It is the same as in Kubernetes' metrics-server.
const WINDOW: Duration = Duration::from_secs(15);
/// The minimum time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// A sample of the cumulative CPU time of a node and its containers, in nanoseconds.
struct Sample {
    at: Instant,
    /// The CPU time of the whole machine.
    machine: Option<u64>,
    /// The CPU time of each container, by [`container_id`].
    containers: BTreeMap<u64, u64>,
}

/// A hash of a pod's UID and a container's name. With the texts, the samples would take more memory than the pods.
fn container_id(uid: &str, name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((uid, name))
}

/// Measures the usage of one node and its pods.
#[derive(Default)]
pub(super) struct PodUsageMeter {
    /// The samples, oldest first. The first is about [`WINDOW`] old.
    samples: VecDeque<Sample>,
}

impl PodUsageMeter {
    /// Computes the usage of the node and its pods from the node's newest report, `description`. A container is left
    /// out if it is too new to have an earlier sample. `at_ms` is the current wall-clock time. Returns `None` if the
    /// description has no usage.
    pub(super) fn measure(
        &mut self,
        description: &NodeDescription,
        at_ms: i64,
    ) -> Option<NodeUsage> {
        if description.usage_missing {
            return None;
        }
        let now = Instant::now();
        let window_start = self.samples.front().map_or(now, |sample| sample.at);
        let mut usage = NodeUsage {
            at_ms,
            window_ms: (now - window_start).as_millis() as u64,
            ..NodeUsage::default()
        };
        for pod in &description.usage {
            let uid = pod.uid.clone();
            let mut containers = BTreeMap::new();
            for (name, used) in &pod.containers {
                let sampled_nanos =
                    |sample: &Sample| sample.containers.get(&container_id(&uid, name)).copied();
                if let Some(cpu_nanos) = self.cpu_rate(now, used.cpu_nanos, sampled_nanos) {
                    let memory_bytes = used.memory_bytes;
                    containers.insert(
                        name.clone(),
                        ResourceUsage {
                            cpu_nanos,
                            memory_bytes,
                        },
                    );
                }
            }
            if !containers.is_empty() {
                usage.pods.insert(uid, containers);
            }
        }
        usage.machine = description.machine.and_then(|used| {
            let cpu_nanos = self.cpu_rate(now, used.cpu_nanos, |sample| sample.machine)?;
            let memory_bytes = used.memory_bytes;
            Some(ResourceUsage {
                cpu_nanos,
                memory_bytes,
            })
        });
        self.record_sample(now, description);
        Some(usage)
    }

    /// Returns the average CPU time per second since the oldest usable sample. `current_nanos` is the cumulative CPU
    /// time now, and `sampled_nanos` reads the same counter from a sample. A sample is not usable if its counter is
    /// missing or is above `current_nanos`, which happens after a container has restarted.
    fn cpu_rate(
        &self,
        now: Instant,
        current_nanos: u64,
        sampled_nanos: impl Fn(&Sample) -> Option<u64>,
    ) -> Option<u64> {
        self.samples.iter().find_map(|sample| {
            let used = current_nanos.checked_sub(sampled_nanos(sample)?)?;
            let seconds = (now - sample.at).as_secs_f64();
            (seconds > 0.0).then(|| (used as f64 / seconds) as u64)
        })
    }

    fn record_sample(&mut self, now: Instant, description: &NodeDescription) {
        if self
            .samples
            .back()
            .is_some_and(|last| now - last.at < SAMPLE_INTERVAL)
        {
            return;
        }
        // Drop the oldest sample as soon as the second oldest covers the whole window.
        while self
            .samples
            .get(1)
            .is_some_and(|second| now - second.at >= WINDOW)
        {
            self.samples.pop_front();
        }
        let containers = description.usage.iter().flat_map(|pod| {
            let containers = pod.containers.iter();
            containers.map(|(name, used)| (container_id(&pod.uid, name), used.cpu_nanos))
        });
        self.samples.push_back(Sample {
            at: now,
            machine: description.machine.map(|used| used.cpu_nanos),
            containers: containers.collect(),
        });
    }
}

#[cfg(test)]
mod tests {
    use kagero_agent::{PodUsage, Usage};

    use super::*;

    fn description(cpu_millis: u64, container: &str) -> NodeDescription {
        let used = Usage {
            cpu_nanos: cpu_millis * 1_000_000,
            memory_bytes: 7,
        };
        NodeDescription {
            usage: vec![PodUsage {
                uid: "u".into(),
                containers: BTreeMap::from([(container.to_owned(), used)]),
            }],
            machine: Some(used),
            ..NodeDescription::default()
        }
    }

    #[actix::test]
    async fn cumulative_cpu_time_is_converted_to_a_recent_rate() {
        tokio::time::pause();
        let mut meter = PodUsageMeter::default();
        let first = meter.measure(&description(0, "c"), 0).unwrap();
        assert!(first.pods.is_empty(), "one measurement should give no rate");
        // The container uses half a CPU: 1 s of CPU time in every 2 s.
        let mut used = 0;
        for _ in 0..30 {
            tokio::time::advance(Duration::from_secs(2)).await;
            used += 1_000;
            let usage = meter.measure(&description(used, "c"), 0).unwrap();
            let expected = ResourceUsage {
                cpu_nanos: 500_000_000,
                memory_bytes: 7,
            };
            assert_eq!(
                (usage.pods["u"]["c"], usage.machine),
                (expected, Some(expected))
            );
            // The window may be longer than `WINDOW` by up to two sample intervals, which are 6 s each in this test.
            assert!(usage.window_ms <= 27_000, "{}", usage.window_ms);
        }
        // The container is idle from now on, and the rate soon shows that.
        for _ in 0..11 {
            tokio::time::advance(Duration::from_secs(2)).await;
            meter.measure(&description(used, "c"), 0).unwrap();
        }
        let usage = meter.measure(&description(used, "c"), 0).unwrap();
        assert_eq!(usage.pods["u"]["c"].cpu_nanos, 0);
        tokio::time::advance(Duration::from_secs(2)).await;
        let restarted = meter.measure(&description(10, "c"), 0).unwrap();
        assert!(
            restarted.pods.is_empty(),
            "a restarted container should have no rate yet"
        );
        let unmeasured = NodeDescription {
            usage_missing: true,
            ..description(used, "c")
        };
        assert_eq!(meter.measure(&unmeasured, 0), None);
    }
}
