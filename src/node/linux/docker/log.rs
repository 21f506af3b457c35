//! Streams containers' logs. Reads the Docker engine's log files if this process has permission, and otherwise uses the
//! engine's API.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{LogsOptions, WaitContainerOptions};
use futures::StreamExt;
use jiff::Timestamp;
use kagero_interfaces::runtime::{LOG_PIECES_MAX, LogError, LogPieces, LogQuery};
use tokio::sync::mpsc;

use super::errors;
use crate::log_files::{self, Format, Reader};

/// The maximum number of log lines that are used as a termination message (the kubelet's
/// `MaxContainerTerminationMessageLogLines`).
const MESSAGE_LINES_MAX: usize = 80;
/// The maximum number of log bytes in a termination message (the kubelet's `MaxContainerTerminationMessageLogLength`).
const MESSAGE_BYTES_MAX: usize = 2_048;

/// Delay before a retry if the engine does not answer.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Streams a container's log.
pub(super) async fn open(
    docker: &Docker,
    id: &str,
    query: &LogQuery,
) -> Result<LogPieces, LogError> {
    let inspected = docker.inspect_container(id, None).await;
    let inspected = inspected.map_err(|error| {
        if errors::is_missing(&error) {
            LogError::NotFound(id.to_owned())
        } else {
            LogError::Engine(errors::text(&error))
        }
    })?;
    let has_terminal = inspected.config.and_then(|config| config.tty) == Some(true);
    let path = inspected.log_path.filter(|path| !path.is_empty());
    if let Some(path) = path {
        match open_log_files(path.into(), query.clone()).await {
            Ok(reader) => {
                let (docker, id) = (docker.clone(), id.to_owned());
                let container_exit = async move { wait_for_exit(&docker, &id).await };
                return Ok(log_files::stream(reader, container_exit));
            }
            // The files belong to another user, or the engine runs on another machine. Use the engine's API instead.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::NotFound
                ) => {}
            Err(error) => return Err(LogError::Engine(error.to_string())),
        }
    }
    if has_terminal && query.follow {
        // The engine sends a terminal's log as a raw stream, and the client library bollard returns only its complete
        // lines. Output without a newline, such as a prompt, would never arrive.
        return Err(LogError::Engine(
            "the log of a container with a terminal (`tty: true`) can be followed only where Kagero may read \
             Docker's files: ask without `--follow`, or run Kagero as root beside the engine"
                .to_owned(),
        ));
    }
    Ok(stream_from_engine(docker, id, query))
}

async fn open_log_files(path: PathBuf, query: LogQuery) -> io::Result<Reader> {
    log_files::run_on_log_thread(move || Reader::open(Format::Json, path, &query)).await
}

/// Waits until a container has ended.
async fn wait_for_exit(docker: &Docker, id: &str) {
    loop {
        let mut wait = std::pin::pin!(docker.wait_container(id, None::<WaitContainerOptions>));
        match wait.next().await {
            // bollard returns an exit code other than 0 as an error.
            None | Some(Ok(_) | Err(Error::DockerContainerWaitError { .. })) => return,
            Some(Err(error)) if errors::is_missing(&error) => return,
            // The engine does not answer; it may be back soon.
            Some(Err(_)) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Streams a container's log through the engine.
fn stream_from_engine(docker: &Docker, id: &str, query: &LogQuery) -> LogPieces {
    let options = LogsOptions {
        follow: query.follow,
        stdout: true,
        stderr: true,
        since: query.since.map_or(0, engine_seconds),
        timestamps: query.timestamps,
        tail: query
            .tail_lines
            .map_or_else(|| "all".to_owned(), |n| n.to_string()),
        ..LogsOptions::default()
    };
    let mut log = docker.logs(id, Some(options));
    let (sender, receiver) = mpsc::channel(LOG_PIECES_MAX);
    kagero_interfaces::task::spawn(async move {
        loop {
            let piece = tokio::select! {
                biased;
                () = sender.closed() => return,
                piece = log.next() => piece,
            };
            let Some(piece) = piece else { return };
            let piece = piece.map(bollard::container::LogOutput::into_bytes);
            let piece = piece.map_err(|error| LogError::Engine(errors::text(&error)));
            if sender.send(piece).await.is_err() {
                return;
            }
        }
    });
    receiver
}

/// The last lines of a container's log, for its termination message. Empty if the engine does not return them.
pub(super) async fn last_lines(docker: &Docker, id: &str) -> String {
    let options = LogsOptions {
        stdout: true,
        stderr: true,
        tail: MESSAGE_LINES_MAX.to_string(),
        ..LogsOptions::default()
    };
    let mut log = docker.logs(id, Some(options));
    let mut text = Vec::new();
    while let Some(Ok(piece)) = log.next().await {
        text.extend(piece.into_bytes());
        let excess = text.len().saturating_sub(MESSAGE_BYTES_MAX);
        text.drain(..excess);
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Converts a time for the engine: seconds since 1970. Earlier times become 0, the beginning of the log.
fn engine_seconds(time: Timestamp) -> i32 {
    let seconds = time.as_second().clamp(0, i32::MAX.into());
    i32::try_from(seconds).expect("the value was clamped")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_before_1970_selects_the_whole_log() {
        assert_eq!(engine_seconds(Timestamp::MIN), 0);
        assert_eq!(engine_seconds(Timestamp::from_second(-5).unwrap()), 0);
        assert_eq!(engine_seconds(Timestamp::from_second(7).unwrap()), 7);
        assert_eq!(engine_seconds(Timestamp::MAX), i32::MAX);
    }
}
