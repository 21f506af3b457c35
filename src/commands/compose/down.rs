//! `kagero compose down`: removes the services and the volumes of its [`Scope`].

use std::collections::BTreeSet;

use anyhow::ensure;
use clap::Args;
use kagero_apply::{Data, Reference};
use kagero_client::client::ClientError;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::outcome::Outcome;
use kagero_client::output::{print, print_stderr};
use kagero_client::wait::Timeout;
use serde_json::Value;

use crate::dormant::Keys;
use crate::file::LeaveOut;
use crate::json::{
    claims, containers, is_terminating, is_workload, items, key, kind, name, runs_any, service,
    shown, text,
};
use crate::namespace::{CLAIM, Namespace, Ownership};
use crate::origin::{self, Origin};
use crate::orphans::{Others, live_services};
use crate::removal::Grace;
use crate::scope::Scope;
use crate::stages::{is_listed, print_changes, print_remarks};
use crate::state::{self, State};
use crate::translate::{anonymous_path, bound_path, claim_source, object_name};
use crate::{Options, dormant, helper, logins, logs, one_off, removal, versions};

#[derive(Args, Debug, Default)]
pub struct DownArgs {
    /// The services [default: all of the file]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also delete their named and anonymous volumes, with the data. That of bind mounts stays
    #[arg(short, long)]
    volumes: bool,
    #[command(flatten)]
    grace: Grace,
    #[command(flatten)]
    timeout: Timeout<{ removal::WAIT_SECONDS }>,
}

impl DownArgs {
    pub fn of(services: &[String]) -> Self {
        Self {
            services: services.to_vec(),
            ..Self::default()
        }
    }
}

pub async fn execute(
    options: &Options,
    arguments: &DownArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (named, deadline) = (&arguments.services, arguments.timeout.deadline());
    let mut scope =
        Scope::of_services(options, (named, &LeaveOut::default()), cluster, deadline).await?;
    // Who stands beside a file may mean that file's data.
    if arguments.volumes && scope.source.is_none() && !Origin::of(options)?.files.is_empty() {
        scope.contents = origin::admit(&scope.namespace, options).await?;
    }
    let (namespace, contents) = (&scope.namespace, &scope.contents);
    let inventory = kagero_apply::inventory(&namespace.client, &namespace.set_id()).await?;
    if inventory.is_empty() {
        explain_nothing(&scope).await?;
    }
    let (going, staying) = choose(&scope, options, named).await?;
    let mut spared = dormant::objects_of(&staying, contents);
    if arguments.volumes {
        spare_claims(&scope, named, &going, &mut spared);
    }
    // The claim of a bind mount outlives its project.
    let goes_on = |(kind, name): &(String, String)| {
        let mut live = contents.iter().filter(|it| key(it) == (kind, name));
        live.any(|it| bound_path(it).is_none())
    };
    let ends = arguments.volumes && named.is_empty() && !spared.iter().any(goes_on);
    if !ends {
        spared.extend(versions::kept_files(contents)?);
    }
    let (spared, doomed): (Vec<_>, Vec<_>) =
        inventory.into_iter().partition(|it| is_listed(&spared, it));
    let forgets = ends && !keeps_home(namespace, &State::read(contents)?) && spared.is_empty();
    let takes_namespace = forgets && namespace.ownership().await? == Ownership::Own;
    if options.dry_run {
        for object in doomed
            .iter()
            .filter(|it| arguments.volumes || it.kind != CLAIM)
        {
            print(format_args!("{object} would be deleted\n"));
        }
        if takes_namespace {
            print(format_args!(
                "Namespace {} would be deleted, unless it holds other objects\n",
                namespace.name
            ));
        }
        return Ok(());
    }

    remove(namespace, arguments, &staying, &spared).await?;
    if staying.is_empty() {
        logs::previous::forget(namespace).await?;
    }
    if ends {
        versions::end(namespace, contents).await?;
        // A version needs them for its images.
        if let Some(logins) = logins::find(contents) {
            namespace.client.delete(&namespace.path_of(logins)).await?;
        }
    }
    if let Some(state) = state::find(contents).filter(|_| forgets) {
        namespace.client.delete(&namespace.path_of(state)).await?;
    }
    if takes_namespace {
        delete_if_empty(namespace).await?;
    }
    Ok(())
}

/// For a project without an inventory.
async fn explain_nothing(scope: &Scope<'_>) -> anyhow::Result<()> {
    let (namespace, project) = (&scope.namespace, &scope.namespace.project);
    ensure!(
        !(scope.contents.iter()).any(|it| namespace.owns(it) && !is_terminating(it)),
        "the objects of {project} were not applied by `kagero compose up`: run that first, or delete them with kubectl"
    );
    let nothing = format!("the cluster has no services or volumes of a project {project}");
    // A name from the file is not mistyped, so a repeated `down` succeeds.
    ensure!(
        scope.source.is_some()
            || state::find(&scope.contents).is_some()
            || matches!(
                namespace.ownership().await?,
                Ownership::Own | Ownership::Terminating
            ),
        "{nothing}: check the name after -p"
    );
    print_stderr(nothing);
    Ok(())
}

/// The services that go, and those that stay. What `run` has made goes or stays with its service.
async fn choose(
    scope: &Scope<'_>,
    options: &Options,
    named: &[String],
) -> anyhow::Result<(BTreeSet<String>, BTreeSet<String>)> {
    let (namespace, contents) = (&scope.namespace, &scope.contents);
    let live = live_services(namespace, contents);
    let (mut going, mut keys) = (BTreeSet::new(), named.to_vec());
    if let Some((compose, file)) = &scope.source {
        let others = Others::find(namespace, compose, file, contents)?;
        if named.is_empty() {
            others.name_dormant();
            keys.extend(file.keys().cloned());
        }
        others.warn_of_orphans(&State::read(contents)?.origins, &Origin::of(options)?);
        going = others.removed;
    } else if named.is_empty() {
        going.clone_from(&live);
    } else {
        namespace.workloads(named).await?;
    }
    for workload in contents
        .iter()
        .filter(|it| is_workload(it) && namespace.owns(it))
    {
        let names = containers(workload)
            .map(|it| text(&it["name"]))
            .collect::<Vec<_>>();
        if !keys.is_empty() && runs_any(workload, &keys) {
            if names.len() > 1 && !named.is_empty() {
                print_stderr(format_args!(
                    "{} share a network, and so a pod",
                    names.join(" and ")
                ));
            }
            going.insert(service(workload).to_owned());
            going.extend(names.into_iter().map(str::to_owned));
        }
    }
    going.extend(keys.iter().map(|key| object_name(key)));
    let mut staying = &live - &going;
    if !staying.is_empty() {
        let twins = going.iter().map(|it| object_name(&one_off::twin_name(it)));
        let gone = &going | &twins.collect();
        let pods = namespace.pods().await?;
        let all = contents.iter().chain(&pods).map(service);
        staying.extend(
            all.filter(|it| !it.is_empty() && !gone.contains(*it))
                .map(str::to_owned),
        );
    }
    Ok((going, staying))
}

/// Adds the claims that `--volumes` does not delete, and says why. `spared` has those of the services that stay.
fn spare_claims(scope: &Scope<'_>, named: &[String], going: &BTreeSet<String>, spared: &mut Keys) {
    let (namespace, contents) = (&scope.namespace, &scope.contents);
    let declared = scope
        .source
        .as_ref()
        .map(|(_, file)| file.volumes_of(named));
    let is_meant = |claim: &Value| {
        let source = claim_source(claim);
        let mut users = contents.iter().filter(|it| going.contains(service(it)));
        going.iter().any(|it| anonymous_path(source, it).is_some())
            || match &declared {
                Some(declared) => declared.contains(source),
                None => named.is_empty() || users.any(|it| claims(it).any(|it| it == name(claim))),
            }
    };
    let own = |it: &&Value| kind(it) == CLAIM && namespace.owns(it) && !is_terminating(it);
    for claim in contents.iter().filter(own) {
        let (name, is_meant) = (name(claim), is_meant(claim));
        let key = (CLAIM.to_owned(), name.to_owned());
        let why = match (spared.contains(&key), bound_path(claim)) {
            (true, _) => is_meant
                .then(|| format!("the volume {name} stays, because another service uses it")),
            // Docker never deletes such data, and the claim may be its only copy.
            (false, Some(path)) => Some(format!("the data of the bind mount {path} stays")),
            (false, None) if is_meant => continue,
            (false, None) => named
                .is_empty()
                .then(|| format!("the volume {name} stays, because the file does not use it")),
        };
        match why {
            Some(why) if spared.contains(&key) => print_stderr(why),
            Some(why) => print_stderr(format_args!(
                "{why}; to delete it: kubectl -n {} delete pvc {name}",
                namespace.name
            )),
            None => {}
        }
        spared.insert(key);
    }
}

async fn remove(
    namespace: &Namespace,
    arguments: &DownArgs,
    staying: &BTreeSet<String>,
    spared: &[Reference],
) -> anyhow::Result<()> {
    let data = if arguments.volumes {
        Data::Delete
    } else {
        Data::Keep
    };
    let going_pods = async || {
        let mut pods = namespace.pods().await?;
        pods.retain(|pod| !staying.contains(service(pod)));
        Ok::<_, ClientError>(pods)
    };
    if staying.is_empty() {
        helper::delete_all(namespace).await?;
    }
    for pod in going_pods()
        .await?
        .iter()
        .filter(|it| helper::is_helper(it))
    {
        helper::delete_one(namespace, pod).await?;
    }
    let (client, id) = (&namespace.client, namespace.set_id());
    let report = kagero_apply::remove_except(client, &id, data, spared).await?;
    print_changes(&report);
    print_remarks(&report);
    // Otherwise the next `up` could start a second database on the files of the first.
    removal::await_all(namespace, async || {
        let pods = going_pods().await?;
        arguments.grace.shorten(namespace, &pods).await?;
        let mut left = namespace.list_kinds(|kind| kind == CLAIM).await?;
        left.retain(|claim| namespace.owns(claim) && is_terminating(claim));
        Ok([pods, left].concat())
    })
    .await
}

/// The next `up` must find the paths that the services have used.
fn keeps_home(namespace: &Namespace, state: &State) -> bool {
    let node = state.home.node.as_ref().filter(|_| state.has_paths);
    if let Some(node) = node {
        print_stderr(format_args!(
            "the paths on the home {node} stay, and so does its record; to forget it: kubectl -n {} delete configmap {}",
            namespace.name,
            state::NAME
        ));
    }
    node.is_some()
}

async fn delete_if_empty(namespace: &Namespace) -> anyhow::Result<()> {
    let (client, path) = (&namespace.client, namespace.own_path());
    let deleted = match foreign_object(namespace).await {
        Ok(None) => client.delete(&path).await.map_err(anyhow::Error::from),
        Ok(Some(object)) => {
            let (name, object) = (&namespace.name, shown(&object));
            print_stderr(format_args!("Namespace {name} stays: it holds {object}"));
            return Ok(());
        }
        Err(error) => Err(anyhow::Error::from(error).context("it may hold other objects")),
    };
    let mut outcome = Outcome::default();
    let what = format!("Namespace {} stays", namespace.name);
    let remedy = format!(
        "An administrator can delete it: kubectl delete namespace {}",
        namespace.name
    );
    outcome.check(what, deleted, remedy);
    outcome.finish()?;
    print_stderr(format_args!("Namespace {} deleted", namespace.name));
    removal::await_object(namespace, &path).await
}

/// An object of any kind that somebody would miss.
async fn foreign_object(namespace: &Namespace) -> Result<Option<Value>, ClientError> {
    let groups = namespace.client.get("/apis").await?;
    let versions = items(&groups["groups"]).flat_map(|group| items(&group["versions"]));
    let apis = versions.map(|version| format!("apis/{}", text(&version["groupVersion"])));
    for api in std::iter::once("api/v1".to_owned()).chain(apis) {
        let resources = namespace.client.get(&format!("/{api}")).await?;
        for resource in items(&resources["resources"]) {
            let allows = |verb: &str| items(&resource["verbs"]).any(|allowed| allowed == verb);
            if resource["namespaced"] == true && allows("list") && allows("delete") {
                let objects = namespace
                    .list(kind(resource), &api, text(&resource["name"]))
                    .await?;
                if let Some(object) = objects.into_iter().find(|object| !is_incidental(object)) {
                    return Ok(Some(object));
                }
            }
        }
    }
    Ok(None)
}

/// Whether the cluster has made the object by itself, for the namespace or for another object in it.
fn is_incidental(object: &Value) -> bool {
    matches!(
        key(object),
        (
            "Event" | "Endpoints" | "EndpointSlice" | "ControllerRevision",
            _
        ) | ("ServiceAccount", "default")
            | ("ConfigMap", "kube-root-ca.crt")
    ) || helper::is_helper(object)
        || kind(object) == "ReplicaSet"
            && object["metadata"]["ownerReferences"][0]["kind"] == "Deployment"
}
