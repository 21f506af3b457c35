//! Has the nodes pull images before any service stops, and learns what they are. Also `kagero compose pull`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use futures::future::join_all;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;
use kagero_client::wait::{Timeout, UNLIMITED};
use kagero_records::image_facts::{DESCRIBE_COMMAND, ImageFacts};
use serde_json::{Value, json};

use crate::file::{File, Given, LeaveOut};
use crate::helper::{self, Helper};
use crate::json::{containers, is_terminating, service, text};
use crate::logins::{self, Consent, Offers};
use crate::namespace::Namespace;
use crate::program::Compose;
use crate::state::State;
use crate::translate::{self, Project, object_name};
use crate::{Options, images};

#[derive(Args, Debug)]
pub struct PullArgs {
    /// The services [default: all that are not built]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Succeed even if an image cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Has no effect: `pull` prints one line for each image
    #[arg(short, long, alias = "ignore-buildable")]
    quiet: bool,
    #[command(flatten)]
    logins: Consent,
    #[command(flatten)]
    leave_out: LeaveOut,
    #[command(flatten)]
    timeout: Timeout<UNLIMITED>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Policy {
    /// Use only what the node has
    Never,
    /// Keep the image that was pulled last
    Missing,
    /// Ask the registry for a newer one
    Always,
}

impl Policy {
    fn of(service: &Value) -> Self {
        match service["pull_policy"].as_str() {
            None | Some("missing" | "if_not_present" | "build") => Self::Missing,
            Some("never") => Self::Never,
            Some(_) => Self::Always,
        }
    }
}

pub async fn execute(
    options: &Options,
    arguments: &PullArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let named = &arguments.services;
    let file = File::read(&mut Compose::find(options)?, named, &arguments.leave_out)?;
    let (client, deadline) = (
        cluster.client_for_change().await?,
        arguments.timeout.deadline(),
    );
    let namespace = Namespace::new(client, text(&file.config["name"]), deadline)?;
    let contents = crate::origin::admit(&namespace, options).await?;
    let mut given = Given {
        state: State::read(&contents)?,
        logins: logins::registries(&contents)?,
        ..Given::default()
    };
    let project = file.translate(&given)?;
    namespace.create_if_missing(&project).await?;
    let built = images::built(&file.config).into_values().flatten();
    let built = built.collect::<Vec<_>>();
    let keys = file.keys().filter(|key| {
        (named.is_empty() || named.contains(key))
            && !built.contains(&key.as_str())
            && Policy::of(&file.config["services"][key]) != Policy::Never
    });
    let pull = Pull {
        namespace: &namespace,
        file: &file,
        project: &project,
        policy: Some(Policy::Always),
        consent: arguments.logins,
        step_limit: Duration::MAX,
    };
    let keys = keys.cloned().collect::<Vec<_>>();
    let failures = helper::cleaning_up(&namespace, pull.services(&keys, &mut given)).await?;
    given.state.write(&namespace, &contents).await?;
    if !failures.is_empty() && !arguments.ignore_pull_failures {
        bail!("{}", failures.join("\n"));
    }
    for failure in failures {
        print_stderr(format_args!("warning: {failure}"));
    }
    Ok(())
}

pub struct Pull<'a> {
    pub namespace: &'a Namespace,
    pub file: &'a File,
    pub project: &'a Project,
    /// Replaces each service's own.
    pub policy: Option<Policy>,
    pub consent: Consent,
    pub step_limit: Duration,
}

impl Pull<'_> {
    /// Records the services' images in `given`. Returns a line for each that has failed.
    pub async fn services(
        &self,
        keys: &[String],
        given: &mut Given,
    ) -> anyhow::Result<Vec<String>> {
        let mut wanted = BTreeMap::<String, (Policy, &str)>::new();
        for key in keys {
            let config = &self.file.config;
            let policy = self.policy.unwrap_or(Policy::of(&config["services"][key]));
            let pushed = given.pushed.get(key).cloned();
            let is_pushed = pushed.is_some();
            let policy = if is_pushed { Policy::Missing } else { policy };
            let image = pushed.unwrap_or_else(|| translate::image_of(config, key));
            // An image without a digest may have been imported again.
            let known = given.state.images.get(&image);
            if policy == Policy::Always || !known.is_some_and(|it| is_pushed || it.digest.is_some())
            {
                let strongest = wanted.entry(image).or_insert((policy, key));
                *strongest = (*strongest).max((policy, key));
            }
        }
        let pods = self.namespace.pods().await?;
        let pull = async |image: &String, logins: &BTreeSet<String>| {
            let (policy, key) = wanted[image];
            self.image(image, policy, key, &pods, logins).await
        };
        let mut results = join_all(wanted.keys().map(|image| pull(image, &given.logins))).await;
        let mut offers = Offers::new(self.namespace, self.consent);
        for (image, result) in wanted.keys().zip(&mut results) {
            if let Err(failure) = result
                && wanted[image].0 != Policy::Never
                && offers.make(image, failure, &mut given.logins).await?
            {
                *result = pull(image, &given.logins).await;
            }
        }
        let mut failures = Vec::new();
        for ((image, (policy, _)), pulled) in wanted.iter().zip(results) {
            match pulled {
                Ok(Ok(facts)) => {
                    let old = given.state.images.insert(image.clone(), facts.clone());
                    let shown = facts.digest.as_ref().unwrap_or(&facts.id);
                    if old.is_none_or(|old| old.id != facts.id) {
                        print_stderr(format_args!("{image} is {shown}"));
                    } else if *policy == Policy::Always {
                        print_stderr(format_args!("{image} is unchanged"));
                    }
                }
                // The service would keep the old image.
                Ok(Err(reason))
                    if *policy == Policy::Always
                        && (self.policy.is_some() || given.state.images.contains_key(image)) =>
                {
                    failures.push(format!(
                        "{image}: its newest digest is not known, because {reason}"
                    ));
                }
                Ok(Err(reason)) => print_stderr(format_args!(
                    "warning: the digest and the VOLUMEs of {image} are not known, because {reason}"
                )),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        Ok(failures)
    }

    /// The inner error says why nothing is known about an image that may well run.
    async fn image(
        &self,
        image: &str,
        policy: Policy,
        key: &str,
        pods: &[Value],
        logins: &BTreeSet<String>,
    ) -> anyhow::Result<Result<ImageFacts, String>> {
        let policy = match policy {
            Policy::Never => "Never",
            Policy::Missing => "IfNotPresent",
            Policy::Always => "Always",
        };
        let mut spec = self.placement(key, pods);
        spec["containers"] = json!([{"name": "pull", "image": image, "imagePullPolicy": policy, "command": [DESCRIBE_COMMAND]}]);
        spec["imagePullSecrets"] = logins::pull_secrets(image, logins).into();
        let helper = match Helper::create(self.namespace, "pull", json!({"spec": spec})).await {
            // A quota may have room for the services, and not for this pod.
            Err(error) if error.code() == Some(403) => return Ok(Err(error.to_string())),
            helper => helper.with_context(|| format!("{image}: starting a pod that pulls it"))?,
        };
        let pod = helper
            .await_state("terminated", image, self.step_limit)
            .await?;
        let exit = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
        Ok(serde_json::from_str(text(&exit["message"])).map_err(|_| {
            let node = text(&pod["spec"]["nodeName"]);
            format!("the version or the runtime of {node} does not tell them")
        }))
    }

    /// The part of a pod's spec that takes it to where the service will run.
    fn placement(&self, key: &str, pods: &[Value]) -> Value {
        let name = object_name(key);
        let mut workloads = self.project.objects.iter();
        let workload = workloads.find(|it| containers(it).any(|it| it["name"] == *name));
        let workload = workload.expect("each service has a container");
        let own = crate::json::pod_spec(workload);
        let mut affinity = own["affinity"]["nodeAffinity"].clone();
        let running = pods
            .iter()
            .filter(|pod| service(pod) == service(workload) && !is_terminating(pod));
        if let Some(node) = running
            .map(|pod| &pod["spec"]["nodeName"])
            .find(|it| it.is_string())
        {
            let fields = json!([{"key": "metadata.name", "operator": "In", "values": [node]}]);
            affinity["preferredDuringSchedulingIgnoredDuringExecution"] =
                json!([{"weight": 100, "preference": {"matchFields": fields}}]);
        }
        json!({"nodeSelector": own["nodeSelector"], "affinity": {"nodeAffinity": affinity}})
    }
}
