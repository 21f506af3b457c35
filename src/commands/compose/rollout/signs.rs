//! What a container shows beyond its status: its log, and where it listens.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kagero_client::exec::{Exec, Output};
use kagero_client::wait::Deadline;

use crate::json::name;
use crate::namespace::Namespace;
use crate::readiness::Culprit;

const LOG_LINES: usize = 10;
/// A node that is slow to tell must not hold up the way back for long.
const LOG_TIME_MAX: Duration = Duration::from_secs(10);
/// Signs are soon read again.
const READING_TIME_MAX: Duration = Duration::from_secs(3);
const SOCKETS: [&str; 3] = ["cat", "/proc/net/tcp", "/proc/net/tcp6"];
const TABLE_HEADING: &str = "local_address";
const LISTENING: &str = "0A";

/// Each is `None` if it cannot be read.
#[derive(Clone, Default)]
pub struct Signs {
    /// With its time.
    pub last_line: Option<String>,
    /// They are read with the image's `cat`.
    pub listeners: Option<Vec<SocketAddr>>,
}

pub async fn read(namespace: &Namespace, culprit: Culprit<'_>) -> Signs {
    let (last_line, table) = futures::join!(
        tail(
            namespace,
            culprit,
            "tailLines=1&timestamps=true",
            READING_TIME_MAX
        ),
        Deadline::after(READING_TIME_MAX).bound("no answer", sockets(namespace, culprit)),
    );
    Signs {
        last_line: last_line.ok(),
        listeners: table.ok().flatten().and_then(|table| listeners(&table)),
    }
}

/// The last lines of the container, each after a line break.
pub async fn log(namespace: &Namespace, culprit: Option<Culprit<'_>>) -> String {
    let Some(culprit) = culprit.filter(|it| it.has_log()) else {
        return String::new();
    };
    let query = format!("tailLines={LOG_LINES}");
    let mut log = tail(namespace, culprit, &query, LOG_TIME_MAX).await;
    // The container may start again at any moment. Until it has, there is no previous run, or one that failed too.
    if culprit.is_about_last_run {
        let query = format!("{query}&previous=true");
        log = tail(namespace, culprit, &query, LOG_TIME_MAX).await.or(log);
    }
    let log = log.unwrap_or_else(|error| format!("(no log: {error})"));
    log.lines().flat_map(|line| ["\n  | ", line]).collect()
}

async fn tail(
    namespace: &Namespace,
    culprit: Culprit<'_>,
    query: &str,
    limit: Duration,
) -> anyhow::Result<String> {
    let (pod, container) = (name(culprit.pod), culprit.name());
    let resource = format!("pods/{pod}/log?container={container}&{query}");
    let path = namespace.path("api/v1", &resource);
    let log = Deadline::after(limit).bound("no answer", namespace.client.text(&path));
    Ok(log.await??)
}

async fn sockets(namespace: &Namespace, culprit: Culprit<'_>) -> Option<String> {
    let exec = Exec {
        pod_path: &namespace.path("api/v1", &format!("pods/{}", name(culprit.pod))),
        container: culprit.name(),
        command: &SOCKETS.map(str::to_owned),
        has_input: false,
        has_terminal: false,
    };
    let (mut reader, _writer) = exec.open(&namespace.client).await.ok()?;
    let mut table = Vec::new();
    loop {
        match reader.next().await.ok()? {
            Output::Stdout(bytes) => table.extend(bytes),
            Output::Stderr(_) | Output::Heartbeat => {}
            // A kernel without IPv6 lacks the second file.
            Output::Ended(Ok(0 | 1)) => return String::from_utf8(table).ok(),
            Output::Ended(_) => return None,
        }
    }
}

fn listeners(table: &str) -> Option<Vec<SocketAddr>> {
    let listener = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        let [_, own, _, LISTENING, ..] = columns[..] else {
            return None;
        };
        let (address, port) = own.split_once(':')?;
        let mut bytes = Vec::new();
        for start in (0..address.len()).step_by(8) {
            let word = u32::from_str_radix(address.get(start..start + 8)?, 16);
            // All nodes are little-endian.
            bytes.extend(word.ok()?.to_le_bytes());
        }
        let four = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
        let address = four.or(<[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
        let port = u16::from_str_radix(port, 16).ok()?;
        Some(SocketAddr::new(address.ok()?.to_canonical(), port))
    };
    let all = table.lines().filter_map(listener);
    table.contains(TABLE_HEADING).then(|| all.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_table_names_the_listeners() {
        let table = "  sl  local_address rem_address   st
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000
   1: 02002A0A:9C40 01002A0A:0050 01 00000000:00000000
   0: 00000000000000000000000000000000:0050 00000000000000000000000000000000:0000 0A 0
   1: 0000000000000000FFFF00000100007F:0051 00000000000000000000000000000000:0000 0A 0";
        let expected = ["127.0.0.1:8080", "[::]:80", "127.0.0.1:81"].map(|it| it.parse().unwrap());
        assert_eq!(listeners(table), Some(expected.to_vec()));
        assert_eq!(listeners("cat: not found"), None);
    }
}
