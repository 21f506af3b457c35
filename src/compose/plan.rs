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
use crate::json::{has_node_path, is_workload, key, kind, name, runs_any, service};
use crate::level::{self, Answer};
use crate::namespace::{CLAIM, Namespace, Standing};
use crate::program::Compose;
use crate::pull::{Policy, Pull};
use crate::state::State;
use crate::translate::{self, Project};
use crate::{dormant, helper, home, images, logins, own_folders, stages};

/// How long the images may take, and then the services.
pub const WAIT_SECONDS: u64 = 600;

/// The flags that `up` and `run` share.
#[derive(Args, Debug)]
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
    /// Like --timeout, but so long for the images, and again for the services; 0 is without a limit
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
    /// How long the images may take, and then the services, unless the command has a deadline.
    pub step_limit: Duration,
}

impl Plan {
    /// For the `named` services, or else for all.
    pub async fn make(
        namespace: &Namespace,
        compose: &Compose<'_>,
        file: &File,
        arguments: &PlanArgs,
        named: &[String],
    ) -> anyhow::Result<Self> {
        let contents = namespace.contents().await?;
        let claims = contents.iter().filter(|object| kind(object) == CLAIM);
        let given = Given {
            state: State::read(&contents)?,
            claims: claims
                .map(|it| (name(it).to_owned(), translate::claim_source(it).to_owned()))
                .collect(),
            plain_hosts: translate::plain_hosts(&contents),
            jobs: namespace.standing_jobs(&contents),
            logins: logins::registries(&contents)?,
            may_use_home: true,
            ..Given::default()
        };
        let mut plan = Self {
            project: file.translate(&given)?,
            given,
            contents,
            untouched: BTreeSet::new(),
            step_limit: arguments.step_limit(),
        };
        plan.given.leaves_folders =
            arguments.in_claims && !plan.given.state.home.folders.is_empty();
        ensure!(
            named.is_empty() || !plan.given.leaves_folders,
            "--in-claims moves all of the project's folders: give it to `up`, and name no service"
        );
        plan.check(namespace).await?;
        let keys = plan.select(compose, file, named, arguments.no_deps)?;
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

    /// The workloads that the command applies.
    pub fn workloads(&self) -> impl Iterator<Item = &Value> {
        let workloads = self.project.objects.iter().filter(|it| is_workload(it));
        workloads.filter(|it| !self.untouched.contains(service(it)))
    }

    /// The object as it was before the command.
    pub fn live(&self, object: &Value) -> Option<&Value> {
        self.contents.iter().find(|it| key(it) == key(object))
    }

    /// Finds what the cluster would refuse, without a write.
    async fn check(&self, namespace: &Namespace) -> anyhow::Result<()> {
        let standing = namespace.standing().await?;
        ensure!(
            standing != Standing::Terminating,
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
            |object: &Value| kind(object) != "Namespace" || standing == Standing::Missing;
        kagero_apply::check(
            &namespace.client,
            &stages::set(namespace, &self.project, is_included)?,
        )
        .await?;
        Ok(())
    }

    /// Sets `untouched`, and returns the keys of the other services.
    fn select(
        &mut self,
        compose: &Compose,
        file: &File,
        named: &[String],
        no_deps: bool,
    ) -> anyhow::Result<Vec<String>> {
        if named.is_empty() {
            self.untouched = dormant::services(compose, file, &self.project, &self.contents)?;
        } else {
            let keys = if no_deps {
                named.to_vec()
            } else {
                file.with_dependencies(named)
            };
            let is_named = |workload: &&Value| runs_any(workload, &keys);
            let chosen = self.project.objects.iter().filter(is_named).map(service);
            let chosen: BTreeSet<_> = chosen.chain([""]).collect();
            let all = self
                .contents
                .iter()
                .chain(&self.project.objects)
                .map(service);
            self.untouched = all
                .filter(|it| !chosen.contains(it))
                .map(str::to_owned)
                .collect();
        }
        let is_chosen = |key: &&String| {
            self.workloads()
                .any(|it| runs_any(it, std::slice::from_ref(*key)))
        };
        Ok(file.keys().filter(is_chosen).cloned().collect())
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
