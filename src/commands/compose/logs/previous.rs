//! The end of the logs of each service's last replaced pods. A node deletes a log with its pod, so the command that
//! replaces them reads along, and leaves the lines in a Secret. The leader's last words cannot serve: they are only
//! of failed runs, and go with their pod too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use kagero_client::client::WatchStream;
use kagero_client::output::print_stderr;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{LogsArgs, has_run, write_line};
use crate::instances::Instance;
use crate::json::{entries, is_terminating, service, text};
use crate::namespace::Namespace;
use crate::translate::object_name;

const NAME: &str = "kagero-compose-previous-logs";
const LINES_MAX: usize = 1_000;
const SERVICE_BYTES_MAX: usize = 64 << 10;
/// All services share one Secret.
const ALL_BYTES_MAX: usize = 512 << 10;
/// A node that is down must not hold up the update.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);

/// Runs `work`, and keeps the logs of those pods of these services that it replaces.
pub async fn keeping<T>(
    namespace: &Namespace,
    services: &BTreeSet<String>,
    work: impl Future<Output = T>,
) -> T {
    if services.is_empty() {
        return work.await;
    }
    let instances = with_logs(namespace, services).await;
    let mut tails = vec![Vec::new(); instances.len()];
    let streams = join_all(instances.iter().map(|it| open(namespace, it, true))).await;
    let streams = streams.into_iter().map(|it| it.map_err(warn).ok());
    let reading = join_all(
        streams
            .zip(&mut tails)
            .map(|(stream, tail)| read(stream, tail)),
    );
    let result = tokio::select! {
        biased;
        never = async { reading.await; std::future::pending().await } => never,
        result = work => result,
    };
    if !instances.is_empty() {
        store_replaced(namespace, &instances, tails)
            .await
            .unwrap_or_else(warn);
    }
    result
}

/// Keeps the logs of these services as they are. It is for the one-offs of a version that goes: no pod replaces theirs.
pub async fn keep(namespace: &Namespace, services: &BTreeSet<String>) {
    if services.is_empty() {
        return;
    }
    let instances = with_logs(namespace, services).await;
    let tails = instances.iter().map(async |instance| {
        let mut tail = Vec::new();
        let stream = open(namespace, instance, false).await.map_err(warn).ok()?;
        if timeout(ANSWER_TIME_MAX, read(Some(stream), &mut tail))
            .await
            .is_err()
        {
            warn(anyhow!(
                "the node of {} has sent only a part",
                instance.service()
            ));
        }
        Some((instance, tail))
    });
    let tails = join_all(tails).await.into_iter().flatten();
    store(namespace, tails).await.unwrap_or_else(warn);
}

#[expect(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
fn warn(error: anyhow::Error) {
    print_stderr(format_args!(
        "warning: `logs --previous` lacks the replaced pods: {error:#}"
    ));
}

async fn with_logs(namespace: &Namespace, services: &BTreeSet<String>) -> Vec<Instance> {
    let mut pods = namespace
        .pods()
        .await
        .map_err(|it| warn(it.into()))
        .unwrap_or_default();
    pods.retain(|pod| services.contains(service(pod)) && !is_terminating(pod));
    let mut instances = Instance::of(&pods, &[]);
    instances.retain(has_run);
    instances
}

async fn open(
    namespace: &Namespace,
    instance: &Instance,
    follows: bool,
) -> anyhow::Result<WatchStream> {
    let (pod, container) = (instance.pod_path(namespace), instance.service());
    let path = format!(
        "{pod}/log?container={container}&follow={follows}&timestamps=true&tailLines={LINES_MAX}"
    );
    let opened = timeout(ANSWER_TIME_MAX, namespace.client.watch(&path)).await;
    Ok(opened.with_context(|| format!("the node of {container} does not answer"))??)
}

/// The stream of a deleted pod may end in any way.
async fn read(stream: Option<WatchStream>, tail: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    while let Ok(Some(bytes)) = stream.next_bytes().await {
        tail.extend_from_slice(&bytes);
        if tail.len() > 2 * SERVICE_BYTES_MAX {
            *tail = end_of(tail, SERVICE_BYTES_MAX).to_vec();
        }
    }
}

/// The last whole lines that fit.
fn end_of(log: &[u8], bytes_max: usize) -> &[u8] {
    let Some(start) = log.len().checked_sub(bytes_max + 1) else {
        return log;
    };
    let length = log[start..].iter().position(|byte| *byte == b'\n');
    length.map_or(&[], |length| &log[start + length + 1..])
}

async fn store_replaced(
    namespace: &Namespace,
    instances: &[Instance],
    tails: Vec<Vec<u8>>,
) -> anyhow::Result<()> {
    let pods = namespace.pods().await?;
    let stays = |old: &Value| {
        let mut pods = pods.iter().filter(|pod| !is_terminating(pod));
        pods.any(|pod| pod["metadata"]["uid"] == old["metadata"]["uid"])
    };
    let tails = instances.iter().zip(tails);
    store(namespace, tails.filter(|(it, _)| !stays(&it.pod))).await
}

async fn store(
    namespace: &Namespace,
    tails: impl Iterator<Item = (&Instance, Vec<u8>)>,
) -> anyhow::Result<()> {
    let mut new = BTreeMap::<String, Vec<u8>>::new();
    for (instance, mut tail) in tails {
        tail.extend(tail.last().is_some_and(|it| *it != b'\n').then_some(b'\n'));
        new.entry(instance.service().to_owned())
            .or_default()
            .extend(tail);
    }
    if new.is_empty() {
        return Ok(());
    }
    let earlier = load(namespace).await?;
    let mut logs = earlier.clone().unwrap_or_default();
    logs.extend(new);
    let bytes_max = SERVICE_BYTES_MAX.min(ALL_BYTES_MAX / logs.len());
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": NAME}});
    for (service, log) in &logs {
        secret["data"][service] = BASE64_STANDARD.encode(end_of(log, bytes_max)).into();
    }
    let (client, secrets) = (&namespace.client, namespace.path("api/v1", "secrets"));
    match earlier {
        Some(_) => client.put(&path(namespace), &secret).await?,
        None => client.post(&secrets, &secret).await?,
    };
    Ok(())
}

fn path(namespace: &Namespace) -> String {
    namespace.path("api/v1", &format!("secrets/{NAME}"))
}

/// By service.
async fn load(namespace: &Namespace) -> anyhow::Result<Option<BTreeMap<String, Vec<u8>>>> {
    let secret = match namespace.client.get(&path(namespace)).await {
        Err(error) if error.code() == Some(404) => return Ok(None),
        secret => secret.context("reading the logs of the replaced version")?,
    };
    let logs = entries(&secret["data"]);
    let logs = logs.map(|(service, log)| Ok((service.clone(), BASE64_STANDARD.decode(text(log))?)));
    logs.collect::<anyhow::Result<_>>().map(Some)
}

/// For `down`.
pub async fn forget(namespace: &Namespace) -> anyhow::Result<()> {
    match namespace.client.delete(&path(namespace)).await {
        Err(error) if error.code() != Some(404) => {
            Err(error).context("deleting the logs of the replaced version")
        }
        _ => Ok(()),
    }
}

pub(super) async fn show(namespace: &Namespace, arguments: &LogsArgs) -> anyhow::Result<()> {
    let mut logs = load(namespace).await?.unwrap_or_default();
    let named = arguments
        .services
        .iter()
        .map(|key| object_name(key))
        .collect::<Vec<_>>();
    for name in &named {
        ensure!(
            logs.contains_key(name),
            "no update has replaced a service {name} of {}",
            namespace.project
        );
    }
    ensure!(
        !logs.is_empty(),
        "no update has replaced a service of {}",
        namespace.project
    );
    logs.retain(|service, _| named.is_empty() || named.contains(service));
    let width = logs.keys().map(String::len).max().unwrap_or(0);
    for (service, log) in &logs {
        let lines = log
            .split_inclusive(|byte| *byte == b'\n')
            .collect::<Vec<_>>();
        let count = arguments.tail.0.map_or(usize::MAX, |count| count as usize);
        for line in &lines[lines.len().saturating_sub(count)..] {
            let time_end = line.iter().position(|byte| *byte == b' ');
            let start = time_end
                .filter(|_| !arguments.timestamps)
                .map_or(0, |end| end + 1);
            write_line(&format!("{service:width$}"), &line[start..], arguments)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_are_kept() {
        for (bytes_max, expected) in [(8, "one\ntwo\n"), (7, "two\n"), (4, "two\n"), (3, "")] {
            assert_eq!(end_of(b"one\ntwo\n", bytes_max), expected.as_bytes());
        }
    }
}
