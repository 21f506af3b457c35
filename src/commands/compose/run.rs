//! `kagero compose run`: a command in a pod of its own, with a service's settings. Its dependencies are updated as by `up`.
//!
//! The pod idles, and the command is an `exec`. Unlike a log or an `attach`, that loses no byte of the output.

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_batch::runner::{WORK_DIR, command_line};
use kagero_client::cluster_choice::ClusterChoice;
use kagero_records::image_facts::ImageFacts;
use serde_json::{Value, json};

use crate::exec::{Process, Variables};
use crate::file::{File, Given};
use crate::helper::{self, Helper};
use crate::json::{entries, items, text};
use crate::namespace::Namespace;
use crate::plan::{Plan, PlanArgs};
use crate::program::Compose;
use crate::translate::{self, object_name};
use crate::{Options, one_off, up};

/// What only the service itself has.
const OWN_KEYS: [&str; 14] = [
    "build",
    "container_name",
    "entrypoint",
    "command",
    "expose",
    "healthcheck",
    "hostname",
    "labels",
    "ports",
    "post_start",
    "pre_start",
    "pre_stop",
    "restart",
    "scale",
];

#[derive(Args, Debug)]
pub struct RunArgs {
    #[command(flatten)]
    process: Process,
    /// Replace the entry point; words are split as in a shell
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set the variables of this file; may be repeated
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Print the pod's name, and leave it running. It stays until `down`
    #[arg(short, long)]
    detach: bool,
    /// With --detach, remove the pod when it has ended. Without, it is always removed
    #[arg(long)]
    rm: bool,
    #[command(flatten)]
    plan: PlanArgs,
    /// The service, and then what replaces its command
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 1.., trailing_var_arg = true)]
    words: Vec<String>,
}

impl RunArgs {
    fn variables(&self, compose: &Compose, project: &str) -> anyhow::Result<Variables> {
        let mut variables = Variables::new();
        if !self.env_from_file.is_empty() {
            let files = self.env_from_file.iter().map(std::path::absolute);
            let files = serde_json::to_value(files.collect::<Result<Vec<_>, _>>()?)?;
            variables = compose.environment(project, json!({"env_file": files}))?;
        }
        let look_up = |keys| compose.environment(project, keys);
        variables.extend(self.process.variables(look_up)?);
        Ok(variables)
    }

    fn entrypoint(&self, compose: &Compose, project: &str) -> anyhow::Result<Option<Vec<String>>> {
        let Some(line) = &self.entrypoint else {
            return Ok(None);
        };
        let service = compose.service(project, json!({"entrypoint": line}));
        let service = service.context("--entrypoint needs a command whose quotes are closed")?;
        let words = items(&service["entrypoint"]).map(|word| text(word).to_owned());
        Ok(Some(words.collect()))
    }
}

pub async fn execute(
    options: &Options,
    arguments: &RunArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (named, words) = arguments.words.split_at(1);
    let mut compose = Compose::find(options)?;
    let mut file = File::read(&mut compose, named, &arguments.plan.leave_out)?;
    let (key, twin) = (&named[0], one_off::twin_name(&named[0]));
    ensure!(
        file.config["services"][&twin].is_null(),
        "`run` needs the name {twin}; rename that service"
    );
    let project = text(&file.config["name"]);
    let (variables, entrypoint) = (
        arguments.variables(&compose, project)?,
        arguments.entrypoint(&compose, project)?,
    );
    file.config["services"][&twin] = twin_of(&file.config, key, arguments, variables);
    excuse_bystanders(&mut file, &twin);
    file.translate(&Given::default())?;
    let (client, deadline) = (
        cluster.client_for_change().await?,
        arguments.plan.deadline(),
    );
    let namespace = Namespace::new(client, text(&file.config["name"]), deadline)?;
    helper::cleaning_up(&namespace, async {
        let named = [twin.clone()];
        let mut plan = Plan::make(&namespace, &compose, &file, &arguments.plan, &named).await?;
        let name = object_name(&twin);
        let image = plan.given.pushed.get(&twin).cloned();
        let image = image.unwrap_or_else(|| translate::image_of(&file.config, &twin));
        let original = translate::unescaped(&file.config["services"][key]);
        let command = command(
            &original,
            plan.given.state.images.get(&image),
            entrypoint,
            words,
        )?;
        let job = plan.set_aside(&name);
        let manner = up::Manner {
            is_forced: &|_| false,
            emptied: None,
            skips_backup: arguments.plan.no_backup,
        };
        Box::pin(up::carry_out(&namespace, &mut plan, &manner)).await?;
        let mut pod = job["spec"]["template"].clone();
        if let Some(node) = plan.given.state.home.strays.get(&object_name(key)) {
            (pod["spec"]["nodeName"], pod["spec"]["affinity"]) = (json!(node), Value::Null);
        }
        if arguments.detach {
            let words = command.iter().map(|word| translate::literal(word));
            pod["spec"]["containers"][0]["command"] = words.collect();
            return one_off::start(&namespace, pod, arguments.rm, plan.step_limit).await;
        }
        let helper = Helper::create(&namespace, helper::ONE_OFF, idling(pod)).await;
        let helper = helper.context("starting the pod")?;
        helper.await_state("running", key, plan.step_limit).await?;
        arguments
            .process
            .run(&namespace, (&helper.path, &name), &command)
            .await
    })
    .await
}

/// A service that runs once, with the settings of another.
fn twin_of(config: &Value, key: &str, arguments: &RunArgs, variables: Variables) -> Value {
    let (original, process) = (&config["services"][key], &arguments.process);
    let mut twin = original.clone();
    for key in OWN_KEYS {
        twin[key] = Value::Null;
    }
    for membership in twin["networks"]
        .as_object_mut()
        .into_iter()
        .flat_map(|it| it.values_mut())
    {
        *membership = Value::Null;
    }
    if arguments.plan.no_deps {
        twin["depends_on"] = Value::Null;
    }
    let deploy = &original["deploy"];
    twin["deploy"] = json!({"mode": "replicated-job", "resources": deploy["resources"], "placement": deploy["placement"]});
    let counts = [&deploy["replicas"], &original["scale"]].map(Value::as_u64);
    twin[translate::SPREADS] =
        (deploy["mode"] == "global" || counts.into_iter().max() > Some(Some(1))).into();
    twin["image"] = translate::image_of(config, key).into();
    // Compose doubles each `$` that it prints.
    let escaped = |text: &str| text.replace('$', "$$").into();
    for (name, value) in variables {
        twin["environment"][name] = escaped(&value);
    }
    for (key, value) in [("user", &process.user), ("working_dir", &process.workdir)] {
        if let Some(value) = value {
            twin[key] = escaped(value);
        }
    }
    twin
}

/// Takes the secrets and configs whose variables are not set from the services that `run` leaves alone. One that has
/// another's network may be in the pod of a dependency.
fn excuse_bystanders(file: &mut File, twin: &str) {
    let (needed, before) = (
        file.with_dependencies(&[twin.to_owned()]),
        file.config.clone(),
    );
    for (key, service) in entries(&before["services"]) {
        if needed.contains(key) || service["network_mode"].is_string() {
            continue;
        }
        for kind in ["secrets", "configs"] {
            let is_set = |mount: &Value| {
                let variable = before[kind][text(&mount["source"])]["environment"].as_str();
                variable.is_none_or(|name| file.variables.contains_key(name))
            };
            if let Some(Value::Array(mounts)) = file.config["services"][key].get_mut(kind) {
                mounts.retain(is_set);
            }
        }
    }
}

/// The entry point and the command, by Docker's rules.
fn command(
    service: &Value,
    facts: Option<&ImageFacts>,
    flag: Option<Vec<String>>,
    words: &[String],
) -> anyhow::Result<Vec<String>> {
    let of_service = |key| {
        let words = items(&service[key]).map(|word| text(word).to_owned());
        service[key].is_array().then(|| words.collect::<Vec<_>>())
    };
    let words = words.strip_prefix(&["--".to_owned()]).unwrap_or(words);
    let given = (!words.is_empty() || flag.is_some()).then(|| words.to_vec());
    let command = given.or_else(|| of_service("command"));
    let mut all = match (
        flag.or_else(|| of_service("entrypoint")),
        facts.and_then(|it| it.command.clone()),
    ) {
        (Some(entrypoint), _) => [entrypoint, command.unwrap_or_default()].concat(),
        (None, Some((entrypoint, default))) => [entrypoint, command.unwrap_or(default)].concat(),
        (None, None) => bail!("the image's entry point is not known; name one with --entrypoint"),
    };
    if all.first().is_some_and(String::is_empty) {
        all.remove(0);
    }
    ensure!(
        !all.is_empty(),
        "neither the service nor its image has a command; name one"
    );
    Ok(all)
}

/// Makes the pod's container run this program's batch runner, which does nothing until it gets cases.
fn idling(mut pod: Value) -> Value {
    let mount = json!({"name": "idler", "mountPath": WORK_DIR});
    let mut install = helper::container(&[]);
    (install["command"], install["volumeMounts"]) =
        (json!(command_line("install", false)), json!([mount]));
    let spec = &mut pod["spec"];
    translate::push(&mut spec["initContainers"], install);
    translate::push(
        &mut spec["volumes"],
        json!({"name": "idler", "emptyDir": {}}),
    );
    let container = &mut spec["containers"][0];
    container["command"] = json!(command_line("serve", true));
    translate::push(&mut container["volumeMounts"], mount);
    pod
}
