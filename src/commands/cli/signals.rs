//! [`StopSignals`] receives the signals that stop a command: SIGINT (Ctrl-C), SIGTERM, and SIGHUP from a closed
//! terminal.
//!
//! The first signal starts a clean shutdown. The second one ends the command at once.

use std::time::Duration;

use anyhow::bail;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How long a command may take to clean up, which means removing its pods. The time is enough to remove a hundred pods
/// from a busy container engine. After the timeout, the remaining pods are left behind.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// Receives the signals. Create this value before anything else, so that a signal during start-up is not lost.
///
/// Once this value exists, the signals no longer end the process. So a command must wrap each long wait in
/// [`Self::race`], or wait for [`Self::next_signal`] at the same time.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
}

impl StopSignals {
    /// Starts to receive the signals.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for a signal and returns its name. Returns at once if a signal has already arrived.
    pub async fn next_signal(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.hang_up.recv() => "SIGHUP",
        }
    }

    /// Runs `work` until it ends or a signal arrives. If a signal arrives first, `work` is cancelled, and the error is
    /// the signal's name.
    pub async fn race<T>(&mut self, work: impl Future<Output = T>) -> Result<T, &'static str> {
        tokio::select! {
            biased;
            signal = self.next_signal() => Err(signal),
            output = work => Ok(output),
        }
    }

    /// Runs the clean-up `work`. Gives up if another signal arrives, or after [`CLEAN_UP_TIMEOUT`].
    pub async fn run_clean_up(
        mut self,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        match tokio::time::timeout(CLEAN_UP_TIMEOUT, self.race(work)).await {
            Ok(Ok(output)) => output,
            Ok(Err(signal)) => {
                bail!("{signal} again: stopped without cleaning up, pods may be left behind")
            }
            Err(_) => {
                let seconds = CLEAN_UP_TIMEOUT.as_secs();
                bail!("cleaning up took more than {seconds} s, pods may be left behind")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal as RawSignal, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn the_first_signal_cancels_the_work_and_the_second_cancels_the_clean_up() {
        let mut stop_signals = StopSignals::listen().unwrap();
        assert_eq!(stop_signals.race(async { 7 }).await, Ok(7));
        let send_signal = async {
            kill_process(getpid(), RawSignal::HUP).unwrap();
            std::future::pending::<()>().await;
        };
        assert_eq!(stop_signals.race(send_signal).await, Err("SIGHUP"));
        let endless_clean_up = async {
            kill_process(getpid(), RawSignal::HUP).unwrap();
            std::future::pending().await
        };
        let error = stop_signals
            .run_clean_up(endless_clean_up)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("SIGHUP again"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn cleaning_up_times_out() {
        let stop_signals = StopSignals::listen().unwrap();
        let error = stop_signals
            .run_clean_up(std::future::pending())
            .await
            .unwrap_err();
        assert!(error.to_string().contains("120 s"), "{error}");
    }
}
