//! What `up` does without `--detach`: it prints logs, and on request stays until a service ends.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use anyhow::{Context, ensure};
use clap::Args;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kagero_client::output::print_stderr;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::exits::{self, Watch};
use crate::file::File;
use crate::instances::Instance;
use crate::json::{is_among, is_terminating, name, runs_any, service};
use crate::logs::{self, LogsArgs};
use crate::namespace::Namespace;
use crate::translate::object_name;
use crate::{ExitedWith, helper, power, stages};

/// 128 and SIGINT
const INTERRUPTED: i64 = 130;

#[derive(Args, Debug, Default)]
pub struct AttachArgs {
    /// Follow the logs, stop the services when one ends, and exit with its code. Ctrl-C stops them too. Services that had
    /// ended run again
    #[arg(long, conflicts_with = "detach")]
    abort_on_container_exit: bool,
    /// The same, but only for a code that is not 0
    #[arg(long, conflicts_with_all = ["detach", "abort_on_container_exit"])]
    abort_on_container_failure: bool,
    /// Like --abort-on-container-exit, but exit with this service's code
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach")]
    exit_code_from: Option<String>,
    /// The same without an abort: follow the logs, also of the dependencies, until the named services have ended
    #[arg(long, conflicts_with = "detach")]
    attach_dependencies: bool,
    /// Has no effect: there is no menu
    #[arg(long, value_name = "BOOL", value_parser = ["false"], hide = true)]
    menu: Option<String>,
}

impl AttachArgs {
    fn stays(&self) -> bool {
        self.aborts_at(1) || self.attach_dependencies
    }

    fn aborts_at(&self, code: i64) -> bool {
        if self.abort_on_container_failure {
            code != 0
        } else {
            self.abort_on_container_exit || self.exit_code_from.is_some()
        }
    }

    /// Carries out `up`, which changes the `named` services, or all, and without `no_deps` their dependencies.
    pub async fn around(
        &self,
        namespace: &Namespace,
        (file, named, no_deps): (&File, &[String], bool),
        up: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let named = match named {
            [] => file.keys().cloned().collect(),
            named => named.to_vec(),
        };
        let all = if no_deps {
            named.clone()
        } else {
            file.with_dependencies(&named)
        };
        if let Some(key) = &self.exit_code_from {
            ensure!(
                all.contains(key),
                "--exit-code-from {key}: this command starts only {}",
                all.join(", ")
            );
        }
        let before = match namespace.pods().await {
            Ok(pods) => Instance::of(&pods, &all),
            Err(error) if self.stays() => return Err(error).context("listing the pods"),
            // `up` says better what is wrong.
            Err(error) => return up.await.map(|()| warn(&error.into())),
        };
        let observer = Observer {
            arguments: self,
            namespace,
            named,
            all,
            old_pods: before.iter().map(|it| name(&it.pod).to_owned()).collect(),
            printed: exits::ended(&before),
            counted: exits::ended(&before),
            logs: FuturesUnordered::new(),
            named_logs: 0,
            codes: BTreeMap::new(),
            abort: None,
        };
        if self.stays() {
            forget_ends(namespace, &observer.all).await?;
            observer.stay(up).await
        } else {
            observer.accompany(up).await
        }
    }
}

/// Whether a log is that of a named service, and how its copy has ended.
type Copied = (bool, anyhow::Result<()>);

struct Observer<'a> {
    arguments: &'a AttachArgs,
    namespace: &'a Namespace,
    named: Vec<String>,
    /// The named services and their dependencies.
    all: Vec<String>,
    /// Until `up` is done, it may replace these. Their exits say nothing about the new version.
    old_pods: BTreeSet<String>,
    /// The runs whose logs are taken care of.
    printed: BTreeSet<String>,
    /// The runs whose exits are taken care of.
    counted: BTreeSet<String>,
    logs: FuturesUnordered<LocalBoxFuture<'a, Copied>>,
    /// So many of `logs` are those of named services.
    named_logs: usize,
    /// By service: the first failure, or else 0.
    codes: BTreeMap<String, i64>,
    /// The exit code that ends the command.
    abort: Option<i64>,
}

impl Observer<'_> {
    /// Prints the log of each container that ends during `up`.
    async fn accompany(
        mut self,
        up: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let (mut up, mut watch) = (pin!(up), Watch::new(self.namespace));
        let result = loop {
            tokio::select! {
                result = &mut up => break result,
                seen = self.step(&mut watch) => if let Err(error) = seen {
                    warn(&error);
                    break up.await;
                },
            }
        };
        if result.is_ok() {
            self.look().await.map_or_else(|it| warn(&it), drop);
        }
        self.finish_logs().await;
        result
    }

    async fn stay(mut self, up: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let (namespace, mut interrupt) = (self.namespace, signal(SignalKind::interrupt())?);
        let mut terminate = signal(SignalKind::terminate())?;
        let mut watch = Watch::new(namespace);
        let is_interrupted = tokio::select! {
            biased;
            _ = interrupt.recv() => true,
            _ = terminate.recv() => true,
            followed = self.follow(up, &mut watch) => followed.map(|()| false)?,
        };
        helper::delete_own(namespace).await?;
        if is_interrupted || self.abort.is_some() {
            let keys = if is_interrupted {
                &self.named
            } else {
                &self.all
            };
            let mut stopping = pin!(stop(namespace, keys.clone()));
            loop {
                tokio::select! {
                    biased;
                    seen = self.step(&mut watch) => seen?,
                    stopped = &mut stopping => break stopped?,
                    _ = interrupt.recv() => return ExitedWith::result(INTERRUPTED),
                }
            }
            self.finish_logs().await;
        } else {
            self.finish_named_logs().await;
        }
        ExitedWith::result(match &self.arguments.exit_code_from {
            _ if is_interrupted => INTERRUPTED,
            Some(key) => *self.codes.get(&object_name(key)).with_context(|| {
                format!("{key} has no exit code: another service had ended before it started")
            })?,
            None => self.abort.unwrap_or(0),
        })
    }

    /// Returns at an abort, which also ends `up`, or when the named services have ended.
    async fn follow(
        &mut self,
        up: impl Future<Output = anyhow::Result<()>>,
        watch: &mut Watch<'_>,
    ) -> anyhow::Result<()> {
        let mut up = pin!(up);
        while self.abort.is_none() {
            tokio::select! {
                biased;
                seen = self.step(watch) => seen?,
                result = &mut up => {
                    self.look().await?;
                    if self.abort.is_none() {
                        result?;
                    }
                    break;
                }
            }
        }
        self.old_pods.clear();
        while self.abort.is_none() {
            if self.look().await? || self.abort.is_some() {
                break;
            }
            self.step(watch).await?;
        }
        Ok(())
    }

    /// Copies the logs until a pod changes. Safe to cancel.
    async fn step(&mut self, watch: &mut Watch<'_>) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                pod = watch.next() => return pod.map(|pod| self.see(pod)),
                Some(copied) = self.logs.next() => self.note(copied),
            }
        }
    }

    /// Sees all pods as they are. Returns whether the named services have ended.
    async fn look(&mut self) -> anyhow::Result<bool> {
        let pods = self.namespace.pods().await?;
        let named = Instance::of(&pods, &self.named);
        for pod in pods {
            self.see(pod);
        }
        Ok(named.iter().all(|it| it.exit_code().is_some()))
    }

    fn see(&mut self, pod: Value) {
        let (arguments, stays) = (self.arguments, self.arguments.stays());
        for it in Instance::of(&[pod], &self.all) {
            let is_removed = is_terminating(&it.pod);
            if self.old_pods.contains(name(&it.pod)) && self.abort.is_none() || is_removed && !stays
            {
                continue;
            }
            let is_named = is_among(&self.named, &it.container);
            let is_shown = !stays || arguments.attach_dependencies || is_named;
            for run in exits::runs(&it.status) {
                if is_shown && (stays || run.code.is_some()) && self.printed.insert(run.id.clone())
                {
                    let (namespace, label) = (self.namespace, it.service().to_owned());
                    let path = format!(
                        "{}/log?container={label}&follow={}&previous={}",
                        it.pod_path(namespace),
                        run.code.is_none(),
                        run.is_previous
                    );
                    let copy = async move {
                        let manner = LogsArgs::default();
                        (is_named, logs::copy(namespace, path, label, &manner).await)
                    };
                    self.logs.push(copy.boxed_local());
                    self.named_logs += usize::from(is_named);
                }
                let Some(code) = run.code.filter(|_| stays && self.counted.insert(run.id)) else {
                    continue;
                };
                print_stderr(format_args!("{} exited with code {code}", it.service()));
                let first = self.codes.entry(it.service().to_owned()).or_default();
                *first = if *first == 0 { code } else { *first };
                let chosen = arguments.exit_code_from.as_deref().map(object_name);
                if (is_named || chosen.as_deref() == Some(it.service()))
                    && arguments.aborts_at(code)
                {
                    self.abort.get_or_insert(code);
                }
            }
        }
    }

    async fn finish_logs(&mut self) {
        while let Some(copied) = self.logs.next().await {
            self.note(copied);
        }
    }

    /// A dependency may go on for ever.
    async fn finish_named_logs(&mut self) {
        while self.named_logs > 0
            && let Some(copied) = self.logs.next().await
        {
            self.note(copied);
        }
    }

    fn note(&mut self, (is_named, copied): Copied) {
        self.named_logs -= usize::from(is_named);
        copied.unwrap_or_else(|it| warn(&it));
    }
}

/// The workloads of these services, each with the exit codes of its containers.
async fn workloads(
    namespace: &Namespace,
    keys: &[String],
) -> anyhow::Result<Vec<(Value, Vec<Option<i64>>)>> {
    let listed = namespace.list_kinds(|kind| matches!(kind, "Deployment" | "DaemonSet" | "Job"));
    let (mut workloads, pods) = (listed.await?, namespace.pods().await?);
    workloads.retain(|it| namespace.owns(it) && runs_any(it, keys));
    let instances = Instance::of(&pods, &[]);
    let with_codes = |workload: Value| {
        let own = instances
            .iter()
            .filter(|it| service(&it.pod) == service(&workload));
        let codes = own.map(Instance::exit_code).collect();
        (workload, codes)
    };
    Ok(workloads.into_iter().map(with_codes).collect())
}

/// An earlier exit must not pass for this command's, so `up` creates these workloads anew.
async fn forget_ends(namespace: &Namespace, keys: &[String]) -> anyhow::Result<()> {
    for (workload, codes) in workloads(namespace, keys).await? {
        if codes.is_empty() || codes.iter().any(Option::is_some) {
            stages::delete(namespace, &workload).await?;
        }
    }
    Ok(())
}

/// Those that have ended keep their pods, and so their logs.
async fn stop(namespace: &Namespace, keys: Vec<String>) -> anyhow::Result<()> {
    let all = workloads(namespace, &keys).await?.into_iter();
    let running = all.filter(|(_, codes)| codes.is_empty() || codes.contains(&None));
    power::stop_workloads(namespace, &running.map(|it| it.0).collect::<Vec<_>>()).await
}

fn warn(error: &anyhow::Error) {
    print_stderr(format_args!("warning: a log is not whole: {error:#}"));
}
