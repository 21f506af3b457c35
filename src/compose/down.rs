//! `kagero compose down`: removes what `up` has applied, whatever the file says today.

use anyhow::ensure;
use clap::Args;
use kagero_apply::{Data, Reference};
use kagero_client::client::ClientError;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::outcome::Outcome;
use kagero_client::output::{print, print_stderr};
use kagero_client::wait::Timeout;
use serde_json::Value;

use crate::json::{is_terminating, items, key, kind, shown, text};
use crate::namespace::{CLAIM, Namespace, Standing};
use crate::stages::{print_changes, print_remarks};
use crate::state::{self, State};
use crate::translate::bound_path;
use crate::{Options, helper, removal};

#[derive(Args, Debug, Default)]
pub struct DownArgs {
    /// Also delete the named and the anonymous volumes, with their data. The data of bind mounts stays
    #[arg(short, long)]
    volumes: bool,
    #[command(flatten)]
    timeout: Timeout<{ removal::WAIT_SECONDS }>,
}

pub async fn execute(
    options: &Options,
    arguments: &DownArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let (with_volumes, deadline) = (arguments.volumes, arguments.timeout.deadline());
    let namespace = options
        .namespace(cluster.client_for_change(), deadline)
        .await?;
    let project = &namespace.project;
    let (client, id) = (&namespace.client, namespace.set_id());
    let contents = namespace.contents().await?;
    let inventory = kagero_apply::inventory(client, &id).await?;
    if inventory.is_empty() {
        ensure!(
            !contents
                .iter()
                .any(|object| namespace.owns(object) && !is_terminating(object)),
            "the objects of {project} were not applied by `kagero compose up`: run that first, or delete them with kubectl"
        );
        let nothing = format!("the cluster has no services or volumes of a project {project}");
        // A name from the file is not mistyped, so a repeated `down` succeeds.
        ensure!(
            options.project_name.is_none()
                || state::find(&contents).is_some()
                || matches!(
                    namespace.standing().await?,
                    Standing::Own | Standing::Terminating
                ),
            "{nothing}: check the name after -p"
        );
        print_stderr(nothing);
    }
    let spared = if with_volumes {
        spare_bind_mounts(&inventory, &contents)
    } else {
        let files = crate::versions::kept_files(&contents)?;
        let is_kept = |it: &&Reference| files.contains(&(it.kind.clone(), it.name.clone()));
        inventory.iter().filter(is_kept).cloned().collect()
    };
    let forgets =
        with_volumes && !keeps_home(&namespace, &State::read(&contents)?) && spared.is_empty();
    let takes_namespace = forgets && namespace.standing().await? == Standing::Own;
    if options.dry_run {
        for object in inventory
            .iter()
            .filter(|object| (with_volumes || object.kind != CLAIM) && !spared.contains(object))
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

    let data = if with_volumes {
        Data::Delete
    } else {
        Data::Keep
    };
    helper::delete_all(&namespace).await?;
    let report = kagero_apply::remove_except(client, &id, data, &spared).await?;
    print_changes(&report);
    print_remarks(&report);
    // Otherwise the next `up` could start a second database on the files of the first.
    removal::await_all(&namespace, async || {
        let mut left = namespace.list_kinds(|kind| kind == CLAIM).await?;
        left.retain(|claim| namespace.owns(claim) && is_terminating(claim));
        Ok([namespace.pods().await?, left].concat())
    })
    .await?;
    crate::logs::previous::forget(&namespace).await?;
    if with_volumes {
        crate::versions::end(&namespace, &contents).await?;
    }
    if let Some(state) = state::find(&contents).filter(|_| forgets) {
        client.delete(&namespace.path_of(state)).await?;
    }
    if takes_namespace {
        delete_if_empty(&namespace).await?;
    }
    Ok(())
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

/// Names and returns the claims of bind mounts. Docker never deletes such data, and the claim may be its only copy.
fn spare_bind_mounts(inventory: &[Reference], contents: &[Value]) -> Vec<Reference> {
    let mut spared = Vec::new();
    for claim in inventory.iter().filter(|object| object.kind == CLAIM) {
        let Reference {
            namespace, name, ..
        } = claim;
        let live = contents
            .iter()
            .find(|object| key(object) == (CLAIM, name) && !is_terminating(object));
        if let Some(path) = live.and_then(bound_path) {
            print_stderr(format_args!(
                "the data of the bind mount {path} stays; to delete it: kubectl -n {namespace} delete pvc {name}"
            ));
            spared.push(claim.clone());
        }
    }
    spared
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
