//! `kagero compose logs`

pub mod previous;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::{SignedDuration, Timestamp};
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Deadline};
use tokio::time::interval;

use crate::instances::Instance;
use crate::json::{is_alive, name, text};
use crate::namespace::Namespace;

/// How often `--follow` looks for new containers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than an election.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// A longer line is printed in parts.
const LINE_BYTES_MAX: usize = 1 << 20;

#[derive(Args, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct LogsArgs {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Go on until Ctrl-C, also with the containers that start later
    #[arg(short, long)]
    follow: bool,
    /// Begin with so many last lines of each container
    #[arg(short = 'n', long, value_name = "LINES", default_value = "all", value_parser = tail)]
    tail: Tail,
    /// Begin at a time such as 2027-01-02T13:00:00Z, or so long ago, such as 30m
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<String>,
    /// Print the end of the logs of the pods that the last update or rollback of each service has replaced
    #[arg(long, conflicts_with_all = ["follow", "since", "index"])]
    previous: bool,
    /// Only this one of each service's containers, from 1
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    index: Option<u16>,
    /// Print each line's time
    #[arg(short, long)]
    timestamps: bool,
    /// Leave out the service's name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Has no effect: there are no colours
    #[arg(long)]
    no_color: bool,
}

/// A number of lines; `None` for all.
#[derive(Clone, Copy, Debug, Default)]
struct Tail(Option<u32>);

fn tail(lines: &str) -> Result<Tail, &'static str> {
    match lines.parse::<u32>() {
        Ok(count) => Ok(Tail(Some(count))),
        Err(_) if lines == "all" => Ok(Tail(None)),
        Err(_) => Err("give a number, or `all`"),
    }
}

/// Returns the part of the query.
fn since(time: &str) -> Result<String, &'static str> {
    match (time.parse::<Timestamp>(), time.parse::<SignedDuration>()) {
        (Ok(time), _) => Ok(format!("&sinceTime={time}")),
        (_, Ok(age)) if age.as_secs() > 0 => Ok(format!("&sinceSeconds={}", age.as_secs())),
        _ => Err("give a time such as 2027-01-02T13:00:00Z, or a duration such as 30m"),
    }
}

pub async fn execute(namespace: &Namespace, arguments: &LogsArgs) -> anyhow::Result<()> {
    match show(namespace, arguments).await {
        // A reader such as `head` may stop early.
        Err(error) if is_closed(&error) => Ok(()),
        shown => shown,
    }
}

fn is_closed(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<io::Error>();
    error.is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
}

async fn show(namespace: &Namespace, arguments: &LogsArgs) -> anyhow::Result<()> {
    if arguments.previous {
        return previous::show(namespace, arguments).await;
    }
    namespace.workloads(&arguments.services).await?;
    let (mut seen, mut streams) = (BTreeSet::new(), FuturesUnordered::new());
    let (mut ticks, mut failures) = (interval(POLL_INTERVAL), 0);
    let tail = arguments.tail.0.map(|count| format!("&tailLines={count}"));
    let mut start = [tail, arguments.since.clone()]
        .into_iter()
        .flatten()
        .collect::<String>();
    let mut note = |copied: anyhow::Result<()>| match copied {
        Err(error) if !is_closed(&error) => {
            print_stderr(format_args!("warning: {error:#}"));
            failures += 1;
            Ok(())
        }
        other => other,
    };
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Some(copied) = streams.next() => {
                note(copied)?;
                continue;
            }
        }
        let list = async || Ok(namespace.pods().await?);
        let pods = wait::until(Deadline::after(OUTAGE_MAX), list).await?;
        let all = Instance::of(&pods, &arguments.services);
        let width = all
            .iter()
            .map(|it| label(it, &all).len())
            .max()
            .unwrap_or(0);
        let chosen = with_index(&all, arguments.index);
        if let Some(index) = arguments
            .index
            .filter(|_| chosen.is_empty() && !arguments.follow)
        {
            bail!("--index {index}: no service has so many containers");
        }
        for instance in chosen {
            let status = &instance.status;
            let id = (
                text(&instance.pod["metadata"]["uid"]),
                instance.service(),
                &status["containerID"],
            );
            if !has_run(instance) || !seen.insert(format!("{id:?}")) {
                continue;
            }
            let path = format!(
                "{}/log?container={}&follow={}&timestamps={}{start}",
                instance.pod_path(namespace),
                instance.service(),
                arguments.follow,
                arguments.timestamps
            );
            let stream = copy(
                namespace,
                path,
                format!("{:width$}", label(instance, &all)),
                arguments,
            );
            if arguments.follow {
                streams.push(stream);
            } else {
                note(stream.await)?;
            }
        }
        if !arguments.follow {
            break;
        }
        start.clear();
    }
    ensure!(failures == 0, "{failures} of the logs are not whole");
    Ok(())
}

/// Whether it has a log. One that has ended in an earlier pod has no id.
fn has_run(instance: &Instance) -> bool {
    let (state, last) = (&instance.status["state"], &instance.status["lastState"]);
    is_alive(&instance.status)
        || [state, last]
            .iter()
            .any(|it| it["terminated"]["containerID"].is_string())
}

/// The `index`th of each service, or else all.
fn with_index(all: &[Instance], index: Option<u16>) -> Vec<&Instance> {
    let is_chosen = |(at, one): &(usize, &Instance)| {
        let earlier = all[..*at].iter().filter(|it| it.service() == one.service());
        index.is_none_or(|index| earlier.count() + 1 == usize::from(index))
    };
    all.iter()
        .enumerate()
        .filter(is_chosen)
        .map(|(_, one)| one)
        .collect()
}

/// The service's name, with the end of the pod's if there are several.
fn label(instance: &Instance, all: &[Instance]) -> String {
    let service = instance.service();
    match name(&instance.pod).rsplit_once('-') {
        Some((_, end)) if all.iter().filter(|it| it.service() == service).count() > 1 => {
            format!("{service}-{end}")
        }
        _ => service.to_owned(),
    }
}

fn write_line(label: &str, line: &[u8], arguments: &LogsArgs) -> io::Result<()> {
    let prefix = if arguments.no_log_prefix {
        String::new()
    } else {
        format!("{label} | ")
    };
    let end: &[u8] = if line.ends_with(b"\n") { b"" } else { b"\n" };
    io::stdout().write_all(&[prefix.as_bytes(), line, end].concat())
}

pub async fn copy(
    namespace: &Namespace,
    path: String,
    label: String,
    arguments: &LogsArgs,
) -> anyhow::Result<()> {
    let subject = || format!("the log of {}", label.trim_end());
    let write = |line: &[u8]| write_line(&label, line, arguments);
    let mut stream = namespace.client.watch(&path).await.with_context(subject)?;
    let mut line = Vec::new();
    while let Some(bytes) = stream.next_bytes().await.with_context(subject)? {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") || line.len() > LINE_BYTES_MAX {
                write(&std::mem::take(&mut line))?;
            }
        }
    }
    if !line.is_empty() {
        write(&line)?;
    }
    Ok(())
}
