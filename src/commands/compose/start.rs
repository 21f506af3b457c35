//! `kagero compose start` and `restart`. They create no service, and change neither its settings nor its image. Edited
//! files reach it by the plan of `up`.

use std::collections::BTreeSet;

use clap::Args;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;
use kagero_client::wait::Timeout;
use serde_json::Value;

use crate::file::{File, LeaveOut};
use crate::json::{
    claims, containers, entries, final_exit, has_failed, is_terminating, kind, runs_any, service,
    text,
};
use crate::namespace::Namespace;
use crate::origin::Origin;
use crate::plan::{Plan, WAIT_SECONDS};
use crate::readiness::Snapshot;
use crate::rollout::Rollout;
use crate::scope::{self, Scope};
use crate::state::State;
use crate::{Options, helper, power, settings, stages, up, versions};

#[derive(Args, Debug)]
pub struct StartArgs {
    /// The services [default: all of the file]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Neither start the services that these depend on, nor restart those with `depends_on.restart`
    #[arg(long)]
    no_deps: bool,
    /// Take no backup of the volumes before edited files are sent, although the cluster has an object store
    #[arg(long)]
    no_backup: bool,
    #[command(flatten)]
    leave_out: LeaveOut,
    #[command(flatten)]
    timeout: Timeout<WAIT_SECONDS>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Verb {
    Start,
    Restart,
}

pub async fn execute(
    options: &Options,
    arguments: &StartArgs,
    verb: Verb,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (named, deadline) = (&arguments.services, arguments.timeout.deadline());
    let scope =
        Scope::of_services(options, (named, &arguments.leave_out), cluster, deadline).await?;
    let (namespace, state) = (&scope.namespace, State::read(&scope.contents)?);
    versions::ensure_data_fits(&scope.contents)?;
    let mut asked = power::chosen(&scope, named).await?;
    let nearby = match scope.source {
        None => file_nearby(options, arguments, &state)?,
        Some(_) => None,
    };
    let file = scope.source.as_ref().map(|(_, it)| it).or(nearby.as_ref());
    let mut needed = Vec::new();
    if let Some(file) = file.filter(|_| !arguments.no_deps) {
        needed = namespace.workloads(&[]).await?;
        needed.retain(|it| !asked.iter().any(|asked| service(asked) == service(it)));
        while let Some(index) = needed.iter().position(|it| {
            verb == Verb::Restart && !power::is_stopped(it) && follows(file, it, &asked)
        }) {
            asked.push(needed.remove(index));
        }
        needed.retain(|it| asked.iter().any(|user| depends_on(file, user, it)));
    }
    let pods = namespace.pods().await?;
    let has_exited = |pod: &Value, name: &str| final_exit(pod, name).is_some();
    // Each gets new containers.
    let mut due = asked
        .iter()
        .filter(|it| {
            verb == Verb::Restart || power::is_stopped(it) || has_container(&pods, it, has_exited)
        })
        .collect::<Vec<_>>();
    due.extend(
        needed
            .iter()
            .filter(|it| power::is_stopped(it) || has_container(&pods, it, has_failed)),
    );
    due.retain(|it| !power::has_ended(it));
    helper::cleaning_up(namespace, async {
        let plan = match file {
            Some(file) => plan_edits(&scope, file, &state, &due).await,
            None => None,
        };
        let is_asked = |workload: &Value| asked.contains(workload);
        let before = Snapshot::of_workloads(&scope.contents, pods);
        let mut rollout = Rollout::renewing(namespace, before);
        let edits = (plan, arguments.no_backup);
        carry_out(namespace, file, edits, due, is_asked, &mut rollout).await?;
        let all = asked.iter().chain(&needed);
        let all = all.filter(|it| !power::has_ended(it)).collect::<Vec<_>>();
        rollout.await_all(&all).await.map(drop)
    })
    .await
}

/// With `-p` alone, the file of the working folder counts if that is one of the project's folders.
fn file_nearby(
    options: &Options,
    arguments: &StartArgs,
    state: &State,
) -> anyhow::Result<Option<File>> {
    let origin = Origin::of(options)?;
    if origin.files.is_empty() || !state.origins.has_folder(&origin) {
        return Ok(None);
    }
    let read = scope::read(options, &arguments.services, &arguments.leave_out);
    let read = read.inspect_err(warn_of_unsent);
    Ok(read.ok().map(|(_, file)| file))
}

/// A fault of the file must not keep a service from starting as it is.
fn warn_of_unsent(error: &anyhow::Error) {
    print_stderr(format_args!(
        "warning: the services keep the files that they have, and edits are not sent: {error:#}"
    ));
}

fn depends_on(file: &File, user: &Value, other: &Value) -> bool {
    let keys = file.with_dependencies(&file.keys_in(user));
    service(user) != service(other) && !keys.is_empty() && runs_any(other, &keys)
}

/// Whether the workload has `depends_on.restart` for one of the `restarted`.
fn follows(file: &File, workload: &Value, restarted: &[Value]) -> bool {
    let keys = file.keys_in(workload).into_iter();
    let mut uses = keys.flat_map(|key| entries(&file.config["services"][key]["depends_on"]));
    uses.any(|(key, used)| {
        let mut restarted = restarted.iter();
        used["restart"] == true && restarted.any(|it| runs_any(it, std::slice::from_ref(key)))
    })
}

/// Whether the workload has a container like this, by its pod and its name.
fn has_container(pods: &[Value], workload: &Value, is_like: impl Fn(&Value, &str) -> bool) -> bool {
    let mut own = pods
        .iter()
        .filter(|it| service(it) == service(workload) && !is_terminating(it));
    own.any(|pod| containers(pod).any(|it| is_like(pod, text(&it["name"]))))
}

/// A plan for those of the `due` workloads whose files may have been edited, if there are any.
async fn plan_edits(scope: &Scope<'_>, file: &File, state: &State, due: &[&Value]) -> Option<Plan> {
    let paths = |live: &Value| settings::copied_paths(file, live, state.home.folders.is_empty());
    let warn = |live: &Value, what: &str| {
        let unsent = match paths(live).join(", ") {
            none if none.is_empty() => none,
            paths => format!(", and edits of {paths} are not sent"),
        };
        print_stderr(format_args!(
            "warning: {} keeps its {what}{unsent}; `up` applies the file",
            service(live)
        ));
    };
    let mut candidates = Vec::new();
    for &live in due
        .iter()
        .filter(|it| kind(it) != "Job" && !file.keys_in(it).is_empty())
    {
        let has_files = !paths(live).is_empty();
        match settings::recorded(live) {
            Some(hash) if hash == settings::hash(file, live) => {
                candidates.extend(has_files.then_some(live));
            }
            None if !has_files => {}
            _ => warn(live, "settings"),
        }
    }
    if candidates.is_empty() {
        return None;
    }
    let plan = Plan::as_running(&scope.namespace, file, scope.contents.clone()).await;
    let mut plan = plan.inspect_err(warn_of_unsent).ok()?;
    let mut edited = BTreeSet::new();
    for live in candidates {
        let images = |it: &Value| {
            containers(it)
                .map(|it| it["image"].clone())
                .collect::<Vec<_>>()
        };
        let is_streamed = |claim| plan.project.transfers.iter().any(|it| it.claim == claim);
        let planned = plan
            .workloads()
            .find(|it| plan.live(it).is_some() && service(it) == service(live));
        match planned.filter(|it| images(it) == images(live)) {
            Some(it) if stages::is_same_revision(it, live) && !claims(it).any(is_streamed) => {}
            Some(_) => drop(edited.insert(service(live).to_owned())),
            None => warn(live, "image"),
        }
    }
    plan.narrow_to(&edited);
    (!edited.is_empty()).then_some(plan)
}

/// Gives each of the `due` workloads new containers, after those that it depends on.
async fn carry_out<'a>(
    namespace: &Namespace,
    file: Option<&File>,
    (mut plan, skips_backup): (Option<Plan>, bool),
    mut due: Vec<&'a Value>,
    is_asked: impl Fn(&Value) -> bool,
    rollout: &mut Rollout<'a>,
) -> anyhow::Result<()> {
    let is_planned = |live: &mut &Value| {
        let mut planned = plan.iter().flat_map(Plan::workloads);
        planned.any(|it| service(it) == service(live))
    };
    let mut planned = due.extract_if(.., is_planned).collect::<Vec<_>>();
    // Their pods wait for each other.
    for live in due.extract_if(.., |it| power::is_stopped(it)) {
        // One that has completed stays so, unless it is renewed.
        if is_asked(live) {
            power::renew(namespace, live).await?;
        }
        power::resume(namespace, live, None).await?;
    }
    while !due.is_empty() || plan.is_some() {
        let earlier = [&*due, &*planned].concat();
        let is_free = |user: &mut &Value| {
            !file.is_some_and(|file| earlier.iter().any(|it| depends_on(file, user, it)))
        };
        let mut wave = due.extract_if(.., is_free).collect::<Vec<_>>();
        if wave.is_empty() {
            if let Some(mut plan) = plan.take() {
                let manner = up::Manner {
                    is_forced: &|_| true,
                    emptied: None,
                    skips_backup,
                };
                up::carry_out(namespace, &mut plan, &manner).await?;
                planned.clear();
                continue;
            }
            // Services that share pods can form a cycle.
            wave = std::mem::take(&mut due);
        }
        for live in &wave {
            match kind(live) {
                "Job" => print_stderr(format_args!("{}: runs once, and goes on", service(live))),
                "CronJob" => print_stderr(format_args!("{}: keeps its schedule", service(live))),
                _ => {}
            }
            power::renew(namespace, live).await?;
        }
        if !due.is_empty() || plan.is_some() {
            rollout.await_all(&wave).await?;
        }
    }
    Ok(())
}
