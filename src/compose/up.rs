//! `kagero compose up`: makes a plan, moves the user's files in, applies in the order of `depends_on`, and waits.

use std::collections::BTreeSet;

use anyhow::Context;
use clap::Args;
use kagero_apply::{Action, Object, Reference, Report, Set};
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::{print, print_stderr};
use kagero_client::{visit, yaml};
use kagero_resource::admission::POD_SECURITY_LABEL;
use serde_json::Value;

use crate::dormant::{self, Keys};
use crate::file::{File, Given};
use crate::init_words::{FILL_SUBCOMMAND, FROM_ARCHIVE};
use crate::json::{
    claims, condition, containers, has_node_path, is_among, is_terminating, items, key, kind, name,
    runs_any, service, shown, text,
};
use crate::namespace::{CLAIM, Namespace};
use crate::plan::{Plan, PlanArgs};
use crate::program::Compose;
use crate::rollout::{Rollout, SETTLING_TIME};
use crate::translate::tree::ROOT;
use crate::translate::{self, Project, REVISION_LABEL};
use crate::{
    Options, addresses, certificates, helper, images, level, own_folders, power, removal, transfer,
};

#[derive(Args, Debug)]
pub struct UpArgs {
    /// Change only these services, and those that they depend on [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Has no effect: `up` always returns once the services are ready
    #[arg(short, long, alias = "wait", overrides_with = "detach")]
    detach: bool,
    /// Give the services new pods, even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Delete the data of the services' anonymous volumes, and of their images' VOLUMEs
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    #[command(flatten)]
    plan: PlanArgs,
}

pub async fn execute(
    options: &Options,
    arguments: &UpArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (mut compose, named) = (Compose::find(options)?, &arguments.services);
    let file = File::read(&mut compose, named, &arguments.plan.leave_out)?;
    let mut given = Given {
        may_use_home: arguments.plan.yes,
        ..Given::default()
    };
    given.state.home.node.clone_from(&arguments.plan.home);
    let project = file.translate(&given)?;
    if arguments.plan.no_build {
        images::check_named(&file.config)?;
    }
    if options.dry_run {
        anyhow::ensure!(
            named.is_empty(),
            "--dry-run prints all objects; name no service"
        );
        rehearse(&file, &project, &arguments.plan);
        return Ok(());
    }
    let (client, deadline) = (
        cluster.client_for_change().await?,
        arguments.plan.deadline(),
    );
    let namespace = Namespace::new(client, text(&file.config["name"]), deadline)?;
    helper::cleaning_up(&namespace, async {
        helper::delete_leftovers(&namespace)
            .await
            .or_else(|error| {
                // The plan says better what the user may not do.
                error
                    .code()
                    .filter(|code| *code == 403)
                    .map(drop)
                    .ok_or(error)
            })?;
        let mut plan = Plan::make(&namespace, &compose, &file, &arguments.plan, named).await?;
        for warning in &plan.project.warnings {
            print_stderr(format_args!("warning: {warning}"));
        }
        let filled = move_in(&namespace, &plan).await?;
        if plan.given.leaves_folders {
            own_folders::finish_leaving(&namespace, &plan).await?;
        }
        if arguments.renew_anon_volumes {
            delete_anonymous_volumes(&namespace, &plan, named).await?;
            plan.contents = namespace.contents().await?;
        }
        let must_renew = |workload: &&Value| {
            let is_forced = arguments.force_recreate && runs_any(workload, named);
            is_forced || claims(workload).any(|claim| filled.contains(claim))
        };
        let renewed = plan.workloads().filter(must_renew).collect::<Vec<_>>();
        let objects = roll_out(&namespace, &plan, &renewed).await?;
        name_unsent_files(&namespace, &plan).await;
        conclude(&namespace, &plan, objects).await
    })
    .await
}

/// Prints the addresses, and fails unless visitors can use those of the sites. `objects` are the namespace's.
async fn conclude(
    namespace: &Namespace,
    plan: &Plan,
    mut objects: Vec<Value>,
) -> anyhow::Result<()> {
    objects.retain(|it| namespace.owns(it) && !plan.untouched.contains(service(it)));
    addresses::check_hosts(namespace, &objects).await?;
    let mut outcome = certificates::wait(namespace, &objects).await;
    if objects.iter().any(|it| kind(it) == "Ingress") {
        let visited = visit::check(&namespace.client, Some(&namespace.name)).await;
        let remedy = "Run `up` again";
        if let Some(closed) = outcome.check("the sites' ports were not tried", visited, remedy) {
            outcome.extend(closed);
        }
    }
    let pods = namespace.pods().await?;
    print(addresses::summary(plan.workloads(), &objects, &pods));
    if let Some(warning) = addresses::past_firewalls(&objects) {
        print_stderr(format_args!("warning: {warning}"));
    }
    outcome.finish()?;
    print_stderr(format_args!(
        "{} is up; see `kagero compose ps`",
        namespace.project
    ));
    Ok(())
}

/// Prints the objects, and what they lack without a cluster.
fn rehearse(file: &File, project: &Project, arguments: &PlanArgs) {
    let mut warnings = project
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>();
    if !project.privileged.is_empty() {
        let (needs, namespace) = (level::needs(project), name(&project.objects[0]));
        warnings.push(format!(
            "{needs}\nTo allow it: kubectl label --overwrite namespace {namespace} {POD_SECURITY_LABEL}=privileged"
        ));
    }
    if project.is_tied && arguments.home.is_none() {
        warnings.push(
            "without --home, --dry-run ties no service to the node that has its paths".to_owned(),
        );
    }
    for image in images::built(&file.config)
        .keys()
        .filter(|_| !arguments.no_build)
    {
        warnings.push(format!("--dry-run neither builds nor pushes {image}"));
    }
    for transfer in &project.transfers {
        let shown = transfer.path.display();
        warnings.push(format!(
            "the objects lack the files of {shown}, which only `up` can send"
        ));
    }
    for warning in warnings {
        print_stderr(format_args!("warning: {warning}"));
    }
    for object in &project.objects {
        print(format_args!("---\n{}", yaml::to_text(object)));
    }
}

/// Makes the plan's transfers. Returns the claims that have got files.
pub async fn move_in(namespace: &Namespace, plan: &Plan) -> anyhow::Result<BTreeSet<String>> {
    if plan.project.transfers.is_empty() {
        return Ok(BTreeSet::new());
    }
    let only_claims = set(namespace, &plan.project, |object| kind(object) == CLAIM)?;
    print_changes(&kagero_apply::apply(&namespace.client, &only_claims.sparing(|_| true)).await?);
    let workloads = plan.workloads().collect::<Vec<_>>();
    let filled = transfer::all(namespace, &plan.project.transfers, &workloads).await?;
    helper::delete_own(namespace).await?;
    Ok(filled)
}

/// Those of the named services only, and not of their dependencies.
async fn delete_anonymous_volumes(
    namespace: &Namespace,
    plan: &Plan,
    named: &[String],
) -> anyhow::Result<()> {
    for workload in plan.workloads() {
        let is_own = |claim: &&Value| {
            let source = translate::claim_source(claim);
            let mut containers = containers(workload).filter(|it| is_among(named, it));
            containers.any(|it| translate::anonymous_path(source, text(&it["name"])).is_some())
        };
        let claims = plan.contents.iter().filter(is_own).collect::<Vec<_>>();
        let user = plan.live(workload).filter(|_| !claims.is_empty());
        for object in user.into_iter().chain(claims) {
            delete(namespace, object).await?;
        }
    }
    Ok(())
}

/// Repeats what the init containers say about the files that they have not updated.
async fn name_unsent_files(namespace: &Namespace, plan: &Plan) {
    let has_archive = |pod: &&Value| {
        let mut words = items(&pod["spec"]["initContainers"]).flat_map(|it| items(&it["command"]));
        !is_terminating(pod)
            && !plan.untouched.contains(service(pod))
            && words.any(|it| it == FROM_ARCHIVE)
    };
    let read = async {
        for pod in namespace.pods().await?.iter().filter(has_archive) {
            let query = format!("pods/{}/log?container={FILL_SUBCOMMAND}", name(pod));
            for line in namespace
                .client
                .text(&namespace.path("api/v1", &query))
                .await?
                .lines()
            {
                let line = line.replacen(&format!("{ROOT}/"), "", 1);
                print_stderr(format_args!("{}: in a bind mount, {line}", service(pod)));
            }
        }
        anyhow::Ok(())
    };
    if let Err(error) = read.await {
        print_stderr(format_args!(
            "warning: cannot tell which of your files were not updated: {error}"
        ));
    }
}

/// Deletes the workloads that cannot wait for the pruning, and awaits the end of their pods.
async fn make_way(namespace: &Namespace, plan: &Plan) -> anyhow::Result<()> {
    for old in namespace
        .list_kinds(|kind| matches!(kind, "Job" | "Deployment"))
        .await?
    {
        let is_wanted = plan.workloads().any(|object| key(object) == key(&old));
        if namespace.owns(&old)
            && !plan.untouched.contains(service(&old))
            && is_in_the_way(&old, is_wanted)
        {
            delete(namespace, &old).await?;
        }
    }
    Ok(())
}

async fn delete(namespace: &Namespace, object: &Value) -> anyhow::Result<()> {
    let path = namespace.path_of(object);
    let deleted = namespace
        .client
        .delete(&format!("{path}?propagationPolicy=Foreground"))
        .await;
    deleted.with_context(|| format!("deleting the {}", shown(object)))?;
    let (kind, name) = key(object);
    print_stderr(format_args!("{kind} {}/{name} deleted", namespace.name));
    removal::await_object(namespace, &path).await
}

/// A failed Job runs again only as a new object. An outdated Job, or a database under its old name, must not write
/// beside its successor.
fn is_in_the_way(workload: &Value, is_wanted: bool) -> bool {
    let may_write =
        kind(workload) == "Job" || claims(workload).next().is_some() || has_node_path(workload);
    condition(workload, "Failed", "True").is_some() || may_write && !is_wanted
}

/// Applies each service once the Jobs that it depends on are complete. Returns the objects when all are ready.
/// The workloads in `renewed` get new pods even if they are unchanged.
pub async fn roll_out(
    namespace: &Namespace,
    plan: &Plan,
    renewed: &[&Value],
) -> anyhow::Result<Vec<Value>> {
    let (project, contents, dormant) = (&plan.project, &plan.contents, &plan.untouched);
    make_way(namespace, plan).await?;
    dormant::unpin_dependencies(namespace, project, dormant, contents).await?;
    let deadline = namespace
        .deadline
        .or_after(plan.step_limit.saturating_add(SETTLING_TIME));
    let mut rollout = Rollout::new(namespace, deadline);
    let (others, chosen): (Vec<_>, Vec<_>) =
        (project.workloads.iter()).partition(|workload| dormant.contains(&workload.service));
    let mut complete = others
        .iter()
        .map(|workload| &workload.name)
        .collect::<BTreeSet<_>>();
    let awaited: BTreeSet<_> = chosen.iter().flat_map(|workload| &workload.after).collect();
    let mut woken = BTreeSet::new();
    loop {
        let (due, held): (Vec<&&translate::Workload>, Vec<_>) = chosen
            .iter()
            .partition(|workload| workload.after.iter().all(|job| complete.contains(job)));
        let mut untouched = dormant.clone();
        untouched.extend(held.iter().map(|workload| workload.service.clone()));
        let is_due =
            |object: &Value| kind(object) != "Namespace" && !untouched.contains(service(object));
        let spared = dormant::objects_of(&untouched, contents);
        // Until the new pods are ready, an old one may have to start again with its old files.
        let stage = set(namespace, project, is_due)?.sparing(move |object| {
            is_listed(&spared, object) || matches!(&*object.kind, "ConfigMap" | "Secret")
        });
        print_changes(&kagero_apply::apply(&namespace.client, &stage).await?);
        for workload in plan
            .workloads()
            .filter(|it| is_due(it) && woken.insert(name(it)))
        {
            wake(namespace, plan, workload, renewed.contains(&workload)).await?;
        }

        let objects: Vec<_> = project
            .objects
            .iter()
            .filter(|object| is_due(object))
            .collect();
        if held.is_empty() {
            let ready = rollout.await_all(&objects).await?;
            let spared = dormant::objects_of(dormant, contents);
            let last =
                set(namespace, project, is_due)?.sparing(move |object| is_listed(&spared, object));
            let report = kagero_apply::apply(&namespace.client, &last).await?;
            print_changes(&report);
            print_remarks(&report);
            return Ok(ready);
        }
        let jobs: Vec<_> = due
            .iter()
            .map(|workload| &workload.name)
            .filter(|name| awaited.contains(name) && !complete.contains(name))
            .collect();
        assert!(!jobs.is_empty(), "the translation refuses cycles");
        rollout.await_jobs(&objects, &jobs).await?;
        complete.extend(jobs);
    }
}

/// Starts a workload that `stop` has stopped, and renews one whose pods would stay.
async fn wake(
    namespace: &Namespace,
    plan: &Plan,
    workload: &Value,
    renews: bool,
) -> anyhow::Result<()> {
    let revision =
        |it: &Value| it["spec"]["template"]["metadata"]["labels"][REVISION_LABEL].clone();
    match plan.live(workload) {
        Some(live) if power::is_stopped(live) => {
            power::resume(namespace, live, workload["spec"]["replicas"].as_u64()).await
        }
        Some(live) if renews && kind(live) != "Job" && revision(live) == revision(workload) => {
            power::renew(namespace, live).await
        }
        _ => Ok(()),
    }
}

fn is_listed(keys: &Keys, object: &Reference) -> bool {
    keys.contains(&(object.kind.clone(), object.name.clone()))
}

pub fn set(
    namespace: &Namespace,
    project: &Project,
    is_included: impl Fn(&Value) -> bool,
) -> anyhow::Result<Set> {
    let objects = project
        .objects
        .iter()
        .filter(|object| is_included(object))
        .map(|object| {
            let origin = match service(object) {
                "" => namespace.project.clone(),
                name => format!("services.{name}"),
            };
            Ok(Object::new(origin, object.clone())?)
        });
    Ok(Set::new(
        namespace.set_id(),
        &namespace.name,
        objects.collect::<anyhow::Result<_>>()?,
    )?)
}

pub fn print_changes(report: &Report) {
    let changes = report.changes.iter();
    changes
        .filter(|change| !matches!(change.action, Action::Unchanged | Action::Kept))
        .for_each(print_stderr);
}

/// Prints what each report of the same set repeats.
pub fn print_remarks(report: &Report) {
    for warning in &report.warnings {
        print_stderr(format_args!("warning: {warning}"));
    }
    for change in report
        .changes
        .iter()
        .filter(|change| change.action == Action::Kept)
    {
        print_stderr(format_args!("{} stays, with its data", change.object));
    }
}
