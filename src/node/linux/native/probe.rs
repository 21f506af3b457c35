//! Finds out whether this machine can run containers with Kagero's built-in runtime, without an engine such as Docker.

use std::io;

use kagero_containers::{ContainerDescription, ImageConfig, Output, StartError};
use kagero_interfaces::runtime::RuntimeOptions;
use kagero_interfaces::volumes::run_blocking;
use kagero_pod_network::OpenError;

use super::Inner;

/// Candidate address ranges for the probe's temporary pod network. They are reserved for documentation (RFC 5737).
/// There are three candidates, because some test machines use one of these ranges anyway.
const CANDIDATE_RANGES: [&str; 3] = ["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"];

/// Calls `use_range` with each of the [`CANDIDATE_RANGES`], until a range does not overlap with the machine's own networks.
fn use_free_range(mut use_range: impl FnMut(&str) -> io::Result<()>) -> io::Result<()> {
    let overlaps = |error: &io::Error| {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(OpenError::Overlaps { .. }))
    };
    let mut result = Ok(());
    for range in CANDIDATE_RANGES {
        result = use_range(range);
        if !result.as_ref().is_err_and(overlaps) {
            break;
        }
    }
    result
}

/// Checks that this machine can run containers, by starting a container whose program does not exist. The check passes
/// if every step before the `exec` call succeeds. The options' `run_dir` and `data_dir` must be empty directories, and
/// are left empty.
pub async fn probe(options: RuntimeOptions) -> io::Result<()> {
    const ID: &str = "probe";
    run_blocking(move || {
        let inner = Inner::open(std::env::current_exe()?, &options)?;
        let network_result = use_free_range(|range| inner.network.use_range(range));
        let layer = options.data_dir.join("empty");
        std::fs::create_dir_all(&layer)?;
        let description = ContainerDescription {
            command: vec!["/no-such-program".to_owned()],
            ..ContainerDescription::default()
        };
        let image = ImageConfig::default();
        let started = inner
            .containers
            .start(ID, &image, &[layer], &description, Output::Log);
        let cleanup_result = inner.clean_up_after_node();
        network_result?;
        match started {
            // This is the expected error: only the program was missing.
            Err(StartError::Command(_)) => cleanup_result,
            Err(error) => Err(io::Error::other(error)),
            Ok(_) => Err(io::Error::other("a container without a program started")),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlap_error(range: &str) -> io::Error {
        io::Error::other(OpenError::Overlaps {
            range: range.parse().unwrap(),
            route: range.parse().unwrap(),
            device: "eth0".to_owned(),
        })
    }

    #[test]
    fn the_next_range_is_tried_if_the_first_overlaps_the_machines_network() {
        let mut tried = Vec::new();
        use_free_range(|range| {
            tried.push(range.to_owned());
            if range == CANDIDATE_RANGES[0] {
                Err(overlap_error(range))
            } else {
                Ok(())
            }
        })
        .unwrap();
        assert_eq!(tried, CANDIDATE_RANGES[..2]);
    }

    #[test]
    fn the_probe_says_why_no_range_can_be_used() {
        let mut tried = 0;
        let refused = use_free_range(|_| {
            tried += 1;
            Err(io::Error::other("no nftables"))
        });
        assert_eq!(refused.unwrap_err().to_string(), "no nftables");
        assert_eq!(tried, 1, "only an overlap should lead to another attempt");
        let refused = use_free_range(|range| Err(overlap_error(range))).unwrap_err();
        assert!(
            refused.to_string().contains(CANDIDATE_RANGES[2]),
            "{refused}"
        );
    }
}
