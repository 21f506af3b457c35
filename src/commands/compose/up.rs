//! `kagero compose up`: makes a plan, moves the user's files in, applies in the order of `depends_on`, and waits.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::{print, print_stderr};
use kagero_client::{visit, yaml};
use kagero_resource::admission::POD_SECURITY_LABEL;
use serde_json::Value;

use crate::attach::AttachArgs;
use crate::create::{self, CreateArgs};
use crate::file::{File, Given};
use crate::init_words::{FILL_SUBCOMMAND, FROM_ARCHIVE};
use crate::json::{
    claims, containers, is_among, is_terminating, is_workload, items, key, kind, name, runs_any,
    service, text,
};
use crate::namespace::{CLAIM, Namespace};
use crate::plan::{Plan, PlanArgs};
use crate::program::Compose;
use crate::readiness::Snapshot;
use crate::scale::{self, Scale, ScaleArgs};
use crate::stages::{delete, print_changes, roll_out, set};
use crate::translate::Project;
use crate::translate::tree::ROOT;
use crate::versions::update::Update;
use crate::{
    Options, addresses, anonymous, certificates, helper, images, level, own_folders, rollout,
    transfer,
};

#[derive(Args, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct UpArgs {
    /// Change only these services, and those that they depend on [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Print no logs of the containers that end meanwhile. With or without it, `up` returns once the services are ready
    #[arg(short, long, alias = "wait", overrides_with = "detach")]
    detach: bool,
    /// Give the services new pods, even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Delete the data of the services' anonymous volumes, and of their images' VOLUMEs
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    /// Only create the services that are missing, for `start`
    #[arg(long, conflicts_with_all = ["force_recreate", "renew_anon_volumes", "AttachArgs"])]
    no_start: bool,
    /// Run so many containers of a service, until the next `up`; may be repeated
    #[arg(long, value_name = "SERVICE=COUNT")]
    scale: Vec<Scale>,
    #[command(flatten)]
    attach: AttachArgs,
    #[command(flatten)]
    plan: PlanArgs,
}

impl UpArgs {
    /// For `kagero compose create`.
    pub fn creating(arguments: &CreateArgs) -> Self {
        Self {
            services: arguments.services.clone(),
            no_start: true,
            plan: arguments.plan.clone(),
            ..Self::default()
        }
    }

    /// For `kagero compose scale`.
    pub fn scaling(arguments: &ScaleArgs) -> Self {
        let scale = arguments.counts.clone();
        Self {
            services: scale.iter().map(|it| it.service.clone()).collect(),
            detach: true,
            scale,
            plan: arguments.plan.clone(),
            ..Self::default()
        }
    }
}

pub async fn execute(
    options: &Options,
    arguments: &UpArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (mut compose, named) = (Compose::find(options)?, &arguments.services);
    let mut file = File::read(&mut compose, named, &arguments.plan.leave_out)?;
    compose.check_container_names(&file.config, named)?;
    scale::apply(&arguments.scale, &mut file.config)?;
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
    // Even before the plan, helpers and ended services are deleted. Those of a namesake must stay.
    crate::origin::admit(&namespace, options).await?;
    let up = Box::pin(helper::cleaning_up(&namespace, async {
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
        if arguments.no_start {
            return create::carry_out(&namespace, plan).await;
        }
        let is_forced = |workload: &Value| arguments.force_recreate && runs_any(workload, named);
        let manner = Manner {
            is_forced: &is_forced,
            emptied: arguments.renew_anon_volumes.then_some(named),
            skips_backup: arguments.plan.no_backup,
        };
        let objects = carry_out(&namespace, &mut plan, &manner).await?;
        conclude(&namespace, &plan, objects).await
    }));
    if arguments.detach || arguments.no_start {
        return up.await;
    }
    let chosen = (&file, &named[..], arguments.plan.no_deps);
    arguments.attach.around(&namespace, chosen, up).await
}

/// What a command adds to its plan.
pub struct Manner<'a> {
    /// Whether a workload gets new pods even if it is unchanged.
    pub is_forced: &'a dyn Fn(&Value) -> bool,
    /// The services whose anonymous volumes are deleted. An empty list stands for all.
    pub emptied: Option<&'a [String]>,
    pub skips_backup: bool,
}

/// Saves the data, sends the files, applies the plan and waits. Then it records the version, or else goes back. Returns
/// the namespace's objects.
pub async fn carry_out(
    namespace: &Namespace,
    plan: &mut Plan,
    manner: &Manner<'_>,
) -> anyhow::Result<Vec<Value>> {
    let mut before = Snapshot::of_workloads(&plan.contents, Vec::new());
    if !before.objects.is_empty() {
        before.pods = namespace.pods().await?;
    }
    let mut update = Update::begin(namespace, plan, !manner.skips_backup).await?;
    let filled = move_in(namespace, plan, async || update.back_up().await).await?;
    if plan.given.leaves_folders {
        own_folders::finish_leaving(namespace, plan).await?;
    }
    if let Some(named) = manner.emptied {
        delete_anonymous_volumes(namespace, plan, named).await?;
        plan.contents = namespace.contents().await?;
    }
    let must_renew = |workload: &&Value| {
        (manner.is_forced)(workload) || claims(workload).any(|claim| filled.contains(claim))
    };
    let renewed = plan.workloads().filter(must_renew).collect::<Vec<_>>();
    let rolled_out = roll_out(namespace, plan, &renewed, before);
    let objects = update.carry_out(&renewed, &filled, rolled_out).await?;
    name_unsent_files(namespace, plan).await;
    Ok(objects)
}

/// Prints the addresses, and fails unless visitors can use those of the sites. `objects` are the namespace's.
async fn conclude(
    namespace: &Namespace,
    plan: &Plan,
    mut objects: Vec<Value>,
) -> anyhow::Result<()> {
    objects.retain(|it| namespace.owns(it) && !plan.untouched.contains(service(it)));
    addresses::warn_of_lost_aliases(namespace, &objects).await?;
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
    let before = Snapshot::of_workloads(&plan.contents, Vec::new());
    let now = Snapshot::of_workloads(&objects, pods);
    let caveat = match rollout::last_look(&before, &now)?.join(", ") {
        none if none.is_empty() => none,
        names => format!(" so far (only just started: {names})"),
    };
    print_stderr(format_args!(
        "{} is up{caveat}; see `kagero compose ps`",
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
pub async fn move_in(
    namespace: &Namespace,
    plan: &Plan,
    mut before_overwriting: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<BTreeSet<String>> {
    if plan.project.transfers.is_empty() {
        return Ok(BTreeSet::new());
    }
    let only_claims = set(namespace, &plan.project, |object| kind(object) == CLAIM)?;
    print_changes(&kagero_apply::apply(&namespace.client, &only_claims.sparing(|_| true)).await?);
    let twin = plan.twin.iter().filter(|it| is_workload(it));
    let workloads = plan.workloads().chain(twin).collect::<Vec<_>>();
    let filled = transfer::all(
        namespace,
        &plan.project.transfers,
        &workloads,
        &mut before_overwriting,
    )
    .await?;
    helper::delete_own(namespace).await?;
    Ok(filled)
}

/// Those of the named services only, and not of their dependencies.
async fn delete_anonymous_volumes(
    namespace: &Namespace,
    plan: &Plan,
    named: &[String],
) -> anyhow::Result<()> {
    let chosen = plan.workloads().flat_map(containers);
    let chosen = chosen.filter(|it| is_among(named, it));
    let names: Vec<_> = chosen.map(|it| text(&it["name"]).to_owned()).collect();
    let own = plan.contents.iter().filter(|it| namespace.owns(it));
    let doomed = anonymous::with_users(&own.collect::<Vec<_>>(), &names);
    let mut all_users = BTreeMap::new();
    for (claim, users) in &doomed {
        for &user in users {
            anyhow::ensure!(
                !plan.untouched.contains(service(user)),
                "--renew-anon-volumes: {} uses the volume {} too; name that service as well, or remove it",
                service(user),
                name(claim)
            );
            all_users.insert(key(user), user);
        }
    }
    for object in all_users.into_values().chain(doomed.iter().map(|it| it.0)) {
        delete(namespace, object).await?;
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
