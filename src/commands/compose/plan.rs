//! [`Plan`]: a project with all that the cluster adds to its file: its home, its level and its images.
//!
//! Making one changes no service.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use kagero_client::output::print_stderr;
use kagero_client::wait::{Deadline, Timeout, UNLIMITED};
use serde_json::Value;

use crate::file::{File, Given, LeaveOut};
use crate::json::{
    containers, has_node_path, is_workload, key, kind, name, runs_any, service, text,
};
use crate::level::{self, Answer};
use crate::namespace::{CLAIM, Namespace, Ownership};
use crate::origin::{self, Origin};
use crate::orphans::{Others, live_services};
use crate::program::Compose;
use crate::pull::{Policy, Pull};
use crate::state::State;
use crate::translate::{self, Project};
use crate::{dormant, helper, home, images, logins, own_folders, power, stages};

/// How long the images may take, and then the services.
pub const WAIT_SECONDS: u64 = 600;

/// The flags that `up` and `run` share.
#[derive(Args, Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct PlanArgs {
    /// Has no effect: images are always built, with Docker's cache
    #[arg(long)]
    build: bool,
    /// Build nothing; the nodes pull each service's `image`
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
    /// Leave the services alone that the named ones depend on
    #[arg(long)]
    pub no_deps: bool,
    /// Take no backup of the volumes before an update, although the cluster has an object store
    #[arg(long)]
    pub no_backup: bool,
    /// When to pull images [default: each service's `pull_policy`]
    #[arg(long, value_enum, value_name = "WHEN")]
    pull: Option<Policy>,
    /// Raise the namespace's Pod Security level without a question, if the file needs that
    #[arg(short, long)]
    pub yes: bool,
    /// The node that has the project's paths and devices [default: the recorded one, or else this machine, or any]
    #[arg(long, value_name = "NODE")]
    pub home: Option<String>,
    /// Keep the data of bind mounts in claims, which can have backups, and not in your own folders on the home. After
    /// `down`, this copies the folders of an existing project
    #[arg(long)]
    in_claims: bool,
    #[command(flatten)]
    logins: logins::Consent,
    #[command(flatten)]
    pub leave_out: LeaveOut,
    #[command(flatten)]
    timeout: Timeout<WAIT_SECONDS>,
    /// Like --timeout, but so long for the images, and again for the services; 0 is without a limit. Without either
    /// flag, a new version must answer within 2 minutes, or within 5 if it goes on writing to its log
    #[arg(long, value_name = "SECONDS", conflicts_with = "timeout")]
    wait_timeout: Option<u32>,
}

impl PlanArgs {
    /// Only a given `--timeout` is for the whole command. Its default must not count the time of builds and transfers.
    pub fn deadline(&self) -> Deadline {
        Timeout::<UNLIMITED>::default()
            .or(self.timeout.given())
            .deadline()
    }

    fn step_limit(&self) -> Duration {
        match self.wait_timeout.map_or(WAIT_SECONDS, u64::from) {
            0 => Duration::MAX,
            seconds => Duration::from_secs(seconds),
        }
    }
}

pub struct Plan {
    pub project: Project,
    pub given: Given,
    /// The namespace's objects before the command.
    pub contents: Vec<Value>,
    /// The services whose objects stay as they are.
    pub untouched: BTreeSet<String>,
    /// The objects of the service that `run` has made. No version has them, and its Job is not applied.
    pub twin: Vec<Value>,
    /// How long the images may take, and then the services, unless the command has a deadline.
    pub step_limit: Duration,
    /// Whether the user has said how long to wait.
    pub has_given_limit: bool,
}

impl Plan {
    fn begin(
        namespace: &Namespace,
        file: &File,
        contents: Vec<Value>,
        arguments: &PlanArgs,
    ) -> anyhow::Result<Self> {
        let claims = contents.iter().filter(|object| kind(object) == CLAIM);
        let given = Given {
            state: State::read(&contents)?,
            claims: claims
                .map(|it| (name(it).to_owned(), translate::claim_source(it).to_owned()))
                .collect(),
            plain_hosts: translate::plain_hosts(&contents),
            entrances: translate::entrances(&contents),
            jobs: namespace.standing_jobs(&contents),
            logins: logins::registries(&contents)?,
            may_use_home: true,
            ..Given::default()
        };
        Ok(Self {
            project: file.translate(&given)?,
            given,
            contents,
            untouched: BTreeSet::new(),
            twin: Vec::new(),
            step_limit: arguments.step_limit(),
            has_given_limit: arguments.wait_timeout.is_some()
                || arguments.timeout.given().is_some(),
        })
    }

    /// For the `named` services, or else for all.
    pub async fn make(
        namespace: &Namespace,
        compose: &Compose<'_>,
        file: &File,
        arguments: &PlanArgs,
        named: &[String],
    ) -> anyhow::Result<Self> {
        let contents = origin::admit(namespace, compose.options()).await?;
        let runs = |key: &String| {
            let mut workloads = contents
                .iter()
                .filter(|it| is_workload(it) && !power::is_stopped(it));
            !arguments.no_deps || workloads.any(|it| runs_any(it, std::slice::from_ref(key)))
        };
        let file = &file.waiting_only_for(named, runs);
        let mut plan = Self::begin(namespace, file, contents, arguments)?;
        plan.given.leaves_folders =
            arguments.in_claims && !plan.given.state.home.folders.is_empty();
        ensure!(
            named.is_empty() || !plan.given.leaves_folders,
            "--in-claims moves all of the project's folders: give it to `up`, and name no service"
        );
        plan.check(namespace).await?;
        let others = Others::find(namespace, compose, file, &plan.contents)?;
        plan.untouched = if named.is_empty() {
            others.name_dormant();
            &(&others.dormant | &others.orphans) | &plan.running_twins(namespace).await?
        } else if arguments.no_deps {
            &plan.all_but(named) - &others.removed
        } else {
            &plan.all_but(&file.with_dependencies(named)) - &others.removed
        };
        plan.face_orphans(file, &others, &Origin::of(compose.options())?)?;
        let keys = plan
            .workloads()
            .flat_map(|it| file.keys_in(it))
            .collect::<Vec<_>>();
        plan.check_donors(file, &keys)?;
        let mut built = images::built(&file.config);
        if arguments.no_build {
            images::check_named(&file.config)?;
            built.clear();
        }
        built.retain(|_, users| users.iter().any(|user| keys.iter().any(|key| key == user)));
        if !built.is_empty() {
            images::build(compose, &file.config, &built, &namespace.client).await?;
        }
        namespace.create_if_missing(&plan.project).await?;
        plan.find_home(namespace, file, arguments).await?;
        translate::check_claims(
            &file.folder,
            &file.variables,
            &plan.contents,
            &plan.project.objects,
        )?;
        plan.given.pushed = images::push(&built, namespace).await?;
        plan.pull(namespace, file, arguments, &keys).await?;
        let (project, home) = (file.translate(&plan.given)?, &mut plan.given.state.home);
        ensure!(
            !project.is_tied || home.node.is_some(),
            "the project needs a home; name its node with --home"
        );
        home::keep_with_volumes(home, &project, &namespace.pods().await?)?;
        plan.project = file.translate(&plan.given)?;
        plan.given.state.has_paths |=
            plan.project.is_tied && plan.project.objects.iter().any(has_node_path);
        plan.given.state.write(namespace, &plan.contents).await?;
        helper::delete_own(namespace).await?;
        Ok(plan)
    }

    /// For all services, with the home and the level that they have, and the images that were built for them. It builds,
    /// pulls and records nothing.
    pub async fn as_running(
        namespace: &Namespace,
        file: &File,
        contents: Vec<Value>,
    ) -> anyhow::Result<Self> {
        let mut plan = Self::begin(namespace, file, contents, &PlanArgs::default())?;
        for key in images::built(&file.config).into_values().flatten() {
            let mut live = plan
                .contents
                .iter()
                .filter(|it| namespace.owns(it))
                .flat_map(containers);
            let image = live.find(|it| it["name"] == translate::object_name(key));
            // After `--no-build`, it has the image that the file names.
            let image = image
                .map(|it| text(&it["image"]))
                .filter(|it| !it.starts_with(&translate::image_of(&file.config, key)));
            plan.given
                .pushed
                .extend(image.map(|it| (key.to_owned(), it.to_owned())));
        }
        plan.given.may_use_home =
            level::raise_if_needed(namespace, &plan.project, &mut Answer::No).await?;
        plan.project = file.translate(&plan.given)?;
        namespace.check_names(&plan.contents, &plan.project.objects)?;
        translate::check_claims(
            &file.folder,
            &file.variables,
            &plan.contents,
            &plan.project.objects,
        )?;
        Ok(plan)
    }

    /// Leaves all but these services alone, and lets these keep their number of replicas.
    pub fn narrow_to(&mut self, services: &BTreeSet<String>) {
        let all = self
            .contents
            .iter()
            .chain(&self.project.objects)
            .map(service);
        let others = all.filter(|it| !it.is_empty() && !services.contains(*it));
        self.untouched = others.map(str::to_owned).collect();
        let needed = dormant::objects_of(services, &self.project.objects);
        let mut objects = std::mem::take(&mut self.project.objects);
        objects.retain(|it| {
            kind(it) == "Namespace" || needed.contains(&(kind(it).into(), name(it).into()))
        });
        for object in objects.iter_mut().filter(|it| kind(it) == "Deployment") {
            object["spec"]["replicas"] = match self.live(object) {
                Some(live) if power::is_stopped(live) => power::replicas_before_stop(live).into(),
                live => live.unwrap_or(object)["spec"]["replicas"].clone(),
            };
        }
        self.project.objects = objects;
    }

    /// Makes this service the [`Self::twin`], and returns its Job. Its claims may be those of others too.
    pub fn set_aside(&mut self, twin: &str) -> Value {
        let is_own = |it: &mut Value| service(it) == twin && kind(it) != CLAIM;
        self.twin = self.project.objects.extract_if(.., is_own).collect();
        let job = self.twin.iter().find(|it| is_workload(it));
        job.expect("the twin is a Job").clone()
    }

    /// The workloads that the command applies.
    pub fn workloads(&self) -> impl Iterator<Item = &Value> {
        let workloads = self.project.objects.iter().filter(|it| is_workload(it));
        workloads.filter(|it| !self.untouched.contains(service(it)))
    }

    /// The object as it was before the command.
    pub fn live(&self, object: &Value) -> Option<&Value> {
        self.contents.iter().find(|it| key(it) == key(object))
    }

    /// A service with `volumes_from` must not be the first to fill its donor's volumes.
    fn check_donors(&self, file: &File, keys: &[String]) -> anyhow::Result<()> {
        for key in keys {
            for donor in translate::donors(&file.config["services"][key]) {
                let live = self.contents.iter().filter(|it| is_workload(it));
                ensure!(
                    live.chain(self.workloads())
                        .any(|it| runs_any(it, &[donor.to_owned()])),
                    "services.{key}.volumes_from: the cluster has no service {donor}; leave out --no-deps"
                );
            }
        }
        Ok(())
    }

    /// Finds what the cluster would refuse, without a write.
    async fn check(&self, namespace: &Namespace) -> anyhow::Result<()> {
        let ownership = namespace.ownership().await?;
        ensure!(
            ownership != Ownership::Terminating,
            "the namespace {} is being deleted: try again when it is gone",
            namespace.name
        );
        crate::versions::ensure_data_fits(&self.contents)?;
        namespace.check_names(&self.contents, &self.project.objects)?;
        for translate::External { path, kind, name } in &self.project.external {
            ensure!(
                self.contents
                    .iter()
                    .any(|object| key(object) == (*kind, name)),
                "{path} is external: first create the {kind} {name} in the namespace {}",
                namespace.name
            );
        }
        let is_included =
            |object: &Value| kind(object) != "Namespace" || ownership == Ownership::Missing;
        kagero_apply::check(
            &namespace.client,
            &stages::set(namespace, &self.project, is_included)?,
        )
        .await?;
        Ok(())
    }

    /// The services of all pods that run none of these.
    fn all_but(&self, keys: &[String]) -> BTreeSet<String> {
        let chosen = self.project.objects.iter().filter(|it| runs_any(it, keys));
        let chosen: BTreeSet<_> = chosen.map(service).chain([""]).collect();
        let all = self
            .contents
            .iter()
            .chain(&self.project.objects)
            .map(service);
        all.filter(|it| !chosen.contains(it))
            .map(str::to_owned)
            .collect()
    }

    /// The services that `run` has made, and whose pods still need their objects.
    async fn running_twins(&self, namespace: &Namespace) -> anyhow::Result<BTreeSet<String>> {
        let mut twins = self
            .contents
            .iter()
            .map(|it| service(it).to_owned())
            .collect::<BTreeSet<_>>();
        twins = &twins - &live_services(namespace, &self.contents);
        twins.retain(|twin| !self.project.objects.iter().any(|it| service(it) == twin));
        if !twins.is_empty() {
            let pods = namespace.pods().await?;
            twins.retain(|twin| {
                pods.iter()
                    .any(|it| helper::is_helper(it) && service(it) == twin)
            });
        }
        Ok(twins)
    }

    /// Fails if an orphan is in the way. Otherwise notes where the applied services come from.
    fn face_orphans(
        &mut self,
        file: &File,
        others: &Others,
        origin: &Origin,
    ) -> anyhow::Result<()> {
        let is_twin = |key: &String| file.config["services"][key][translate::SPREADS].is_boolean();
        let applied = self
            .workloads()
            .filter(|it| !file.keys_in(it).iter().any(is_twin));
        let applied = applied.map(|it| service(it).to_owned()).collect::<Vec<_>>();
        let applied = applied.iter().map(String::as_str).collect::<Vec<_>>();
        let wanted = self
            .project
            .objects
            .iter()
            .filter(|it| applied.contains(&service(it)));
        let origins = &mut self.given.state.origins;
        let is_of_other_file = |orphan: &str| origins.other_files(orphan, origin).is_some();
        others.check_room(
            &wanted.collect::<Vec<_>>(),
            &self.contents,
            is_of_other_file,
        )?;
        others.warn_of_orphans(origins, origin);
        origins.note(origin, &applied, &self.contents);
        Ok(())
    }

    /// Settles the home, and how much of it the services may use.
    async fn find_home(
        &mut self,
        namespace: &Namespace,
        file: &File,
        arguments: &PlanArgs,
    ) -> anyhow::Result<()> {
        let (state, asked) = (&mut self.given.state, arguments.home.as_deref());
        let before = state.home.node.clone();
        let is_here = (self.project.has_home || asked.is_some() || self.given.leaves_folders)
            && home::settle(namespace, &self.contents, asked, state).await?;
        if let Some(node) = state
            .home
            .node
            .as_ref()
            .filter(|_| state.home.node != before)
        {
            print_stderr(format_args!(
                "the home of {} is the node {node}",
                namespace.project
            ));
        }
        let recorded = state.home.folders.clone();
        // Data that is in claims stays there.
        let has_claims = self
            .contents
            .iter()
            .any(|it| translate::bound_path(it).is_some());
        if arguments.in_claims {
            if self.given.leaves_folders {
                let home = (&state.home, is_here);
                own_folders::check_leaving(namespace, file, &self.contents, home).await?;
            }
        } else if is_here && (!has_claims || !recorded.is_empty()) {
            state.home.folders = home::own_folders(file);
        } else if is_here {
            print_stderr(
                "warning: the bind mounts are in claims, and not your own folders. To change that, fetch their files with \
                 `kagero compose cp`, run `down`, delete the claims bind-…, and run `up --yes`",
            );
        } else if let Some(folder) = recorded.get(".") {
            print_stderr(format_args!(
                "warning: the bind mounts are those of {} on the home, and nothing is sent from this machine",
                folder.display()
            ));
        }
        let mut answer = match (arguments.yes, state.has_declined) {
            (true, _) => Answer::Yes,
            (false, true) => Answer::No,
            (false, false) => Answer::Open,
        };
        self.project = file.translate(&self.given)?;
        let is_admitted = level::raise_if_needed(namespace, &self.project, &mut answer).await?;
        let Given {
            state,
            may_use_home,
            ..
        } = &mut self.given;
        state.has_declined = !is_admitted && answer == Answer::No;
        *may_use_home = is_admitted;
        if state.home.folders != recorded
            && !(is_admitted && home::has_folder(namespace, &state.home, &file.folder).await?)
        {
            state.home.folders = recorded;
        }
        self.project = file.translate(&self.given)?;
        if !is_admitted {
            level::require(namespace, &self.project).await?;
            print_stderr(
                "going on without the level `privileged`, which `--yes` asks for. Bind mounts that get claims keep them",
            );
        }
        Ok(())
    }

    async fn pull(
        &mut self,
        namespace: &Namespace,
        file: &File,
        arguments: &PlanArgs,
        keys: &[String],
    ) -> anyhow::Result<()> {
        let pull = Pull {
            namespace,
            file,
            project: &self.project,
            policy: arguments.pull,
            consent: arguments.logins,
            step_limit: self.step_limit,
        };
        let failures = pull.services(keys, &mut self.given).await?;
        // Where nothing runs, nothing can stop, and the nodes keep trying.
        if !failures.is_empty()
            && self
                .contents
                .iter()
                .any(|it| is_workload(it) && namespace.owns(it))
        {
            bail!("{}\nNo service has changed", failures.join("\n"));
        }
        for failure in failures {
            print_stderr(format_args!("warning: {failure}"));
        }
        if self.untouched.is_empty() {
            let mut used = self.given.pushed.values().cloned().collect::<BTreeSet<_>>();
            used.extend(
                file.keys()
                    .map(|key| translate::image_of(&file.config, key)),
            );
            self.given
                .state
                .images
                .retain(|image, _| used.contains(image));
        }
        Ok(())
    }
}
