//! [`Interruptions`]: the signals that end `kagero roll`. It catches them, so that it can withdraw its notice first.

use anyhow::bail;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGINT, SIGTERM and SIGHUP. Once this value exists, those signals no longer end the process, so each long
/// wait must be wrapped in [`Self::race`].
pub struct Interruptions {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`, where the command must outlive its terminal.
    hang_up: Option<Signal>,
}

impl Interruptions {
    /// Begins to catch them.
    pub fn listen() -> std::io::Result<Self> {
        let process_status = std::fs::read_to_string("/proc/self/status");
        // Without `/proc` that is not known, and the signal keeps the effect that it has.
        let is_under_nohup = process_status
            .ok()
            .is_none_or(|text| ignores_hang_up(&text));
        let hang_up = (!is_under_nohup).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: hang_up.transpose()?,
        })
    }

    /// Runs `work`. If a signal arrives first, or has arrived since the last call, cancels `work` and fails.
    pub async fn race<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let hang_up = async { self.hang_up.as_mut()?.recv().await };
        let name = tokio::select! {
            biased;
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
            Some(()) = hang_up => "SIGHUP",
            result = work => return result,
        };
        bail!("interrupted by {name}; the remaining nodes are untouched")
    }
}

/// Whether the text of `/proc/self/status` says that SIGHUP is ignored. SIGHUP is the lowest bit of the mask.
fn ignores_hang_up(process_status: &str) -> bool {
    let mut lines = process_status.lines();
    let mask = lines.find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nohup_is_recognised() {
        let status = |mask: &str| format!("SigBlk:\t0000000000000001\nSigIgn:\t{mask}\n");
        assert!(ignores_hang_up(&status("0000000000001001")));
        assert!(!ignores_hang_up(&status("0000000000001000")));
    }
}
