//! Runs [`Rendering`]s in the cluster: one Job for each tool, whose pod waits for commands.
//!
//! The files arrive on a command's standard input, so they are neither in the state nor on a disk. The pod has no token
//! and no privilege. If its caller dies, it ends by itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_resource::{ResourceName, Verb};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::checkout::Files;
use super::printed::Printed;
use super::rendering::{Images, Rendered, Rendering, Tool, without, words_of};
use super::{MARKER_NAMESPACE, lookup};
use crate::api::{self, Api, items, text, uid};

/// The name of the pod's container.
pub const CONTAINER: &str = "tool";
const START_TIME_MAX: Duration = Duration::from_secs(300);
const RUN_TIME_MAX: Duration = Duration::from_secs(120);
/// A Job takes no new command after this time, and ends when the last one must have.
const JOB_TIME: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const OUTPUT_BYTES_MAX: usize = 32 << 20;
const NOT_FOUND: i32 = 127;
/// Ends Helm's message if the chart's templates have failed, and not its download.
const TEMPLATES_FAILED: &str = "Use --debug flag to render out invalid YAML";
/// Unpacks the input into the folder `$0`, and runs the arguments in its `files`.
const SCRIPT: &str = r#"set -e; trap 'rm -rf "$0"' EXIT; export HOME="$0/home" TMPDIR="$0/tmp"
mkdir -p "$HOME" "$TMPDIR" "$0/files"; cd "$0"; tar -xf -; cd files; "$@""#;

/// Runs commands in pods.
#[async_trait(?Send)]
pub trait Shell {
    /// Gives `input` to a command in the pod's [`CONTAINER`], and returns its exit code.
    async fn run(
        &self,
        pod: &Value,
        command: Vec<String>,
        input: Vec<u8>,
        output: &mut Output,
    ) -> Result<i32, String>;

    /// Runs `work`, which may take seconds.
    async fn compute(&self, work: Box<dyn FnOnce() -> Printed + Send>) -> Result<Printed, String> {
        Ok(work())
    }
}

/// What a command has written.
#[derive(Default)]
pub struct Output {
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl Output {
    /// Adds a piece, unless there is too much.
    pub fn add(&mut self, is_stdout: bool, piece: &[u8]) -> Result<(), String> {
        let stream = if is_stdout {
            &mut self.stdout
        } else {
            &mut self.stderr
        };
        if stream.len() + piece.len() > OUTPUT_BYTES_MAX {
            return Err(format!(
                "it prints more than {} MiB; split the folder",
                OUTPUT_BYTES_MAX >> 20
            ));
        }
        stream.extend_from_slice(piece);
        Ok(())
    }
}

/// What is needed to render.
pub struct Jobs<'a> {
    /// Creates the Jobs.
    pub api: &'a dyn Api,
    /// Reaches their pods.
    pub shell: &'a dyn Shell,
    /// Their images.
    pub images: &'a Images,
}

impl Jobs<'_> {
    /// Gives `take` the result of each rendering, as soon as it is there.
    pub async fn render(
        &self,
        renderings: BTreeSet<Arc<Rendering>>,
        mut take: impl FnMut(Arc<Rendering>, Rendered),
    ) {
        let mut left = renderings.into_iter().peekable();
        while let Some(tool) = left.peek().map(|it| it.tool) {
            let job = self.create(tool).await;
            let pod = match &job {
                Ok(job) => self.await_pod(job, tool).await,
                Err(error) => Err(error.clone()),
            };
            let began = Instant::now();
            while let Some(rendering) =
                left.next_if(|it| it.tool == tool && began.elapsed() < JOB_TIME)
            {
                let result = match &pod {
                    Ok(pod) => self.run(pod, &rendering, left.len()).await,
                    Err(error) => Err(error.clone()),
                };
                take(rendering, result);
            }
            if let Ok(job) = job {
                let (name, verb) = (
                    text(&job["metadata"]["name"]),
                    api::deletion_by_uid(uid(&job)),
                );
                // The Job ends by itself.
                drop(
                    api::delete(
                        self.api,
                        api::request(&jobs(), MARKER_NAMESPACE, name, verb),
                    )
                    .await,
                );
            }
        }
    }

    async fn create(&self, tool: Tool) -> Result<Value, String> {
        let creation = Verb::Create(job(tool, self.images.of(tool)));
        let written = self
            .api
            .write(api::request(&jobs(), MARKER_NAMESPACE, "", creation))
            .await;
        let written =
            written.map_err(|status| format!("its Job cannot be created: {}", status.message))?;
        Ok(written.object)
    }

    async fn await_pod(&self, job: &Value, tool: Tool) -> Result<Value, String> {
        let (began, pods) = (Instant::now(), ResourceName::new("", "v1", "pods"));
        let remedy = format!(
            "check the setting manifests-{}-image, which is {}",
            tool.name(),
            self.images.of(tool)
        );
        loop {
            let all = self
                .api
                .list(&pods, MARKER_NAMESPACE)
                .await
                .map_err(|status| status.message)?;
            let mut all = all.into_iter();
            let pod = all
                .find(|it| it["metadata"]["ownerReferences"][0]["uid"] == uid(job))
                .unwrap_or_default();
            let state = &pod["status"]["containerStatuses"][0]["state"];
            let waiting = &state["waiting"];
            if state["running"].is_object() {
                return Ok(pod);
            } else if state["terminated"].is_object() || pod["status"]["phase"] == "Failed" {
                return Err(format!(
                    "its pod has ended at once. The image needs `sh` and `sleep`: {remedy}"
                ));
            } else if !matches!(text(&waiting["reason"]), "" | "ContainerCreating") {
                return Err(format!(
                    "its pod does not start: {}; {remedy}",
                    text(&waiting["message"])
                ));
            } else if began.elapsed() > START_TIME_MAX {
                let mut conditions = items(&pod["status"]["conditions"]).iter();
                let unplaced =
                    conditions.find(|it| it["type"] == "PodScheduled" && it["status"] == "False");
                let why = unplaced.map_or("see `kubectl -n kube-system get events`", |it| {
                    text(&it["message"])
                });
                return Err(format!(
                    "its pod has not started within {} s: {why}",
                    START_TIME_MAX.as_secs()
                ));
            }
            sleep(POLL_INTERVAL.max(began.elapsed() / 20)).await;
        }
    }

    /// Each run has a folder of its own, because one that was given up may go on.
    async fn run(&self, pod: &Value, rendering: &Arc<Rendering>, number: usize) -> Rendered {
        let own = if rendering.is_repeated {
            lookup::own_objects(self.api, &rendering.folder).await
        } else {
            Ok(Vec::new())
        };
        let own = own.map_err(|it| format!("its objects cannot be read: {}", it.message))?;
        let run = async |letter: char, objects: &[Value]| {
            let id = format!("{number}{letter}");
            let result = self.run_once(pod, rendering, objects, &id).await;
            result.map_err(|error| {
                let secrets = objects.iter().filter(|it| it["kind"] == "Secret");
                without(&error, &secrets.flat_map(words_of).collect::<Vec<_>>())
            })
        };
        let mut printed = run('a', &own).await?;
        if rendering.is_repeated {
            printed.second = Some(run('b', &own).await?.first).filter(|it| *it != printed.first);
        }
        if !printed.seen.is_empty() {
            printed.blind = match run('c', &[]).await {
                // The chart needs what it looks up, so it has not drawn that.
                Err(error) if error.ends_with(TEMPLATES_FAILED) => None,
                result => Some(result?.first).filter(|it| *it != printed.first),
            };
        }
        let rendering = rendering.clone();
        let work = Box::new(move || printed.with_proofs(&rendering, &own));
        Ok(Arc::new(self.shell.compute(work).await?))
    }

    /// `lookup` may find `objects`.
    async fn run_once(
        &self,
        pod: &Value,
        rendering: &Rendering,
        objects: &[Value],
        id: &str,
    ) -> Result<Printed, String> {
        let (tool, folder) = (
            rendering.tool.name(),
            format!("/tmp/{}-{id}", text(&pod["metadata"]["name"])),
        );
        let mut command = ["sh", "-c", SCRIPT, &folder].map(str::to_owned).to_vec();
        let mut files: Files = (rendering.files.iter())
            .map(|(path, bytes)| (format!("files/{path}"), bytes.clone()))
            .collect();
        if let Some(cluster) = &rendering.cluster {
            files.extend(lookup::files(cluster, objects));
            command.extend(lookup::COMMAND.map(str::to_owned));
            // Helm 3 does not ask the server for these.
            command.push(format!("--kube-version={}", cluster.version));
            command.push(format!("--api-versions={}", cluster.api_versions.join(",")));
        } else {
            command.push(tool.to_owned());
        }
        command.extend_from_slice(&rendering.arguments);
        let input =
            archive(&files).map_err(|error| format!("its files cannot be packed: {error}"))?;
        let mut output = Output::default();
        let code = timeout(
            RUN_TIME_MAX,
            self.shell.run(pod, command, input, &mut output),
        )
        .await;
        let code =
            code.map_err(|_| format!("it has not ended within {} s", RUN_TIME_MAX.as_secs()))??;
        let stderr = String::from_utf8_lossy(&output.stderr);
        let complaint = stderr.replace(&format!("{folder}/files"), "");
        let complaint = complaint
            .replace(&format!("{folder}: "), "")
            .replace(&folder, "/tmp");
        // Both tools begin with warnings.
        let complaint = complaint
            .find("Error: ")
            .map_or(&*complaint, |start| &complaint[start..]);
        let complaint = complaint.split_whitespace().collect::<Vec<_>>().join(" ");
        match code {
            0 => match String::from_utf8(output.stdout) {
                Ok(first) => Ok(Printed {
                    first,
                    seen: lookup::seen(objects, &stderr),
                    lacks_lookup: !stderr.contains(lookup::SERVED),
                    ..Printed::default()
                }),
                Err(_) => Err("its output is not UTF-8".to_owned()),
            },
            NOT_FOUND => Err(format!(
                "the image {} lacks `{tool}`, `cat` or `tar`; check the setting manifests-{tool}-image",
                self.images.of(rendering.tool)
            )),
            _ if rendering.tool == Tool::Kustomize && rendering.is_repeated => Err(format!(
                "{complaint}. For helmCharts, the image of manifests-kustomize-image must also have helm"
            )),
            _ if complaint.is_empty() => Err(format!("it has ended with the code {code}")),
            _ => Err(complaint),
        }
    }
}

fn jobs() -> ResourceName {
    ResourceName::new("batch", "v1", "jobs")
}

fn job(tool: Tool, image: &str) -> Value {
    let life = JOB_TIME + 2 * RUN_TIME_MAX;
    let container = json!({
        "name": CONTAINER,
        "image": image,
        "command": ["sh", "-c", format!("trap exit TERM; sleep {} & wait", life.as_secs())],
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "1Gi"}},
        "securityContext": {"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}},
    });
    let pod = json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsNonRoot": true, "runAsUser": 65534, "runAsGroup": 65534, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
        "volumes": [{"name": "tmp", "emptyDir": {"medium": "Memory"}}],
    });
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"generateName": format!("kagero-{}-", tool.name())},
        "spec": {
            "backoffLimit": 0,
            "activeDeadlineSeconds": (START_TIME_MAX + life).as_secs(),
            "ttlSecondsAfterFinished": 0,
            "template": {"spec": pod},
        },
    })
}

fn archive(files: &Files) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, path, &**bytes)?;
    }
    archive.into_inner()
}
