//! Checks that this machine's clock is synchronized, and agrees with those of the other nodes.

use std::net::SocketAddr;
use std::path::Path;
use std::time::SystemTime;

use actix_web::http::header::HttpDate;
use futures::future::join_all;
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_leader::clocks::SKEW_REPORT_SECONDS;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::peers::{PEER_TIMEOUT, Peers, remote};
use super::{Finding, output_of};
use crate::cli::real_env;

const COMMAND: &str = "timedatectl set-ntp true";
/// How much of an answer is searched for the header `Date`.
const HEAD_BYTES_MAX: u64 = 4_096;

pub(super) async fn check(peers: &Peers) -> Vec<Finding> {
    let mut findings = join_all(remote(&peers.known).map(|peer| compare(peer.api))).await;
    if Path::new("/run/systemd/system").is_dir() {
        let state = output_of("timedatectl", &["show"]).await;
        findings.push(state.map_or_else(Finding::unchecked, |state| judge_own(&state)));
    } else if findings.is_empty() {
        findings.push(Finding::unchecked(
            "no other node is known to compare with, and there is no systemd to ask",
        ));
    }
    findings.extend(peers.gap());
    findings
}

/// `state` is the output of `timedatectl show`.
fn judge_own(state: &str) -> Finding {
    let has = |wanted| state.lines().any(|line| line == wanted);
    if has("NTPSynchronized=yes") {
        Finding::fine("this clock is synchronized")
    } else if has("NTP=yes") {
        Finding::unchecked("the time service has not set this clock yet")
    } else if has("CanNTP=no") {
        Finding::fault(
            "this machine has no time service: install the package chrony or systemd-timesyncd",
        )
    } else {
        Finding::fault("nothing synchronizes this clock").run(COMMAND)
    }
}

async fn compare(api: SocketAddr) -> Finding {
    let ip = api.ip();
    let Ok(Some(theirs)) = timeout(PEER_TIMEOUT, ask_time(api)).await else {
        return Finding::unchecked(format!("{ip} does not tell its time"));
    };
    let (seconds, direction) = match theirs.duration_since(SystemClock::new().wall_time().into()) {
        Ok(ahead) => (ahead.as_secs(), "ahead of"),
        Err(behind) => (behind.duration().as_secs(), "behind"),
    };
    if seconds <= SKEW_REPORT_SECONDS {
        return Finding::fine(format!("{ip} differs by {seconds} s"));
    }
    Finding::fault(format!(
        "the clock of {ip} is {seconds} s {direction} this one: synchronize both"
    ))
    .run(COMMAND)
}

/// A node dates even its refusal of plain HTTP. So this needs no credentials, and works where a wrong clock breaks TLS.
async fn ask_time(api: SocketAddr) -> Option<SystemTime> {
    let mut stream = real_env::network().connect(&api.to_string()).await.ok()?;
    let request = format!("GET /livez HTTP/1.1\r\nHost: {api}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut lines = BufReader::new(stream.take(HEAD_BYTES_MAX)).lines();
    loop {
        let line = lines.next_line().await.ok()??;
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("date")
        {
            return value.trim().parse::<HttpDate>().ok().map(Into::into);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::doctor::report::Status;

    #[test]
    fn a_time_service_that_has_just_started_is_no_fault() {
        for (state, expected) in [
            ("CanNTP=no\nNTP=no\nNTPSynchronized=yes", Status::Fine),
            ("CanNTP=yes\nNTP=yes\nNTPSynchronized=no", Status::Unchecked),
            ("CanNTP=yes\nNTP=no\nNTPSynchronized=no", Status::Fault),
        ] {
            assert_eq!(judge_own(state).status, expected, "{state}");
        }
    }
}
