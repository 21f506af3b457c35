//! Chooses a project's home, and finds out whether this machine is it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use kagero_client::output::print_stderr;
use serde_json::{Value, json};

use crate::file::File;
use crate::helper::{self, Helper, START_TIME_MAX};
use crate::init_words::{FILES_SUBCOMMAND, IDENTIFY};
use crate::json::{claims, has_node_path, is_terminating, items, kind, name, service, text};
use crate::namespace::{CLAIM, Namespace};
use crate::state::State;
use crate::translate::{self, Home, Project};

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Gives the state a home. Returns whether that seems to be this machine.
pub async fn settle(
    namespace: &Namespace,
    contents: &[Value],
    asked: Option<&str>,
    state: &mut State,
) -> anyhow::Result<bool> {
    let nodes = match namespace.client.get("/api/v1/nodes").await {
        Err(error) if error.code() == Some(403) => None,
        nodes => Some(nodes.context("listing the nodes")?),
    };
    let listed = || nodes.iter().flat_map(|list| items(&list["items"]));
    let find = |wanted: &str| listed().find(|node| name(node) == wanted);
    let is_gone = |wanted: &str| nodes.is_some() && find(wanted).is_none();
    let boot_id = std::fs::read_to_string(BOOT_ID).ok();
    let is_here = |node: &&Value| {
        let info = &node["status"]["nodeInfo"];
        // The nodes of `kagero dev` make their boot ids up.
        (boot_id.as_deref()).is_some_and(|id| info["bootID"] == id.trim())
            || address_of(node).is_some_and(is_own_address)
    };
    let home = &mut state.home;
    match (home.node.clone(), asked) {
        (_, Some(asked)) if is_gone(asked) => {
            bail!("--home {asked}: there is no such node; `kubectl get nodes` lists them")
        }
        (old, Some(asked)) if old.as_deref() != Some(asked) => move_to(home, asked),
        (Some(old), _) if is_gone(&old) => {
            ensure!(
                !state.has_paths,
                "the project's home {old} has left the cluster. Bring it back, or put its folders on another node and name that with --home"
            );
            *home = Home::default();
        }
        _ => {}
    }
    if home.node.is_none() {
        adopt(home, &namespace.pods().await?, contents);
        let here = listed().find(is_here).map(|node| name(node).to_owned());
        home.node = home.node.take().filter(|node| !is_gone(node)).or(here);
    }
    let node = home.node.as_deref().and_then(find);
    if let Some(node) = node {
        home.address = address_of(node);
    } else if home.address.is_none() {
        ask_scheduler(namespace, home).await?;
    }
    Ok(node.as_ref().is_some_and(is_here))
}

fn address_of(node: &Value) -> Option<IpAddr> {
    let mut addresses = items(&node["status"]["addresses"]);
    let address = addresses.find(|address| address["type"] == "InternalIP")?;
    text(&address["address"]).parse().ok()
}

#[expect(clippy::disallowed_types, reason = "the socket sends nothing")]
fn is_own_address(address: IpAddr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

fn move_to(home: &mut Home, node: &str) {
    if let Some(old) = &home.node {
        print_stderr(format_args!(
            "warning: the home changes from {old} to {node}. No data moves: paths and claims stay on {old}"
        ));
    }
    *home = Home {
        node: Some(node.to_owned()),
        folders: std::mem::take(&mut home.folders),
        ..Home::default()
    };
}

/// A project that has run without a home gets the node that has its data.
fn adopt(home: &mut Home, pods: &[Value], contents: &[Value]) {
    let has_path = |pod: &&Value| {
        let is_global = pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet";
        !is_global && !is_terminating(pod) && has_node_path(pod)
    };
    let pods = pods.iter().filter(has_path);
    let placed = pods.filter_map(|pod| Some((service(pod), pod["spec"]["nodeName"].as_str()?)));
    let placed: BTreeMap<_, _> = placed.collect();
    let claims = contents.iter().filter(|object| kind(object) == CLAIM);
    let mut of_claims =
        claims.filter_map(|it| it["metadata"]["annotations"][SELECTED_NODE].as_str());
    let node = placed.values().copied().next().or_else(|| of_claims.next());
    for (service, other) in placed.into_iter().filter(|(_, it)| Some(*it) != node) {
        stray(home, service, other);
    }
    home.node = node.map(str::to_owned);
}

/// A service that comes to need the home cannot go there if its volume is on another node. It stays, unless it needs a path.
pub fn keep_with_volumes(home: &mut Home, project: &Project, pods: &[Value]) -> anyhow::Result<()> {
    for workload in &project.objects {
        let affinity = &crate::json::pod_spec(workload)["affinity"]["nodeAffinity"];
        let terms =
            &affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
        let Some(wanted) = terms[0]["matchFields"][0]["values"][0].as_str() else {
            continue;
        };
        let has_claim = |pod: &&Value| claims(pod).any(|it| claims(workload).any(|own| own == it));
        let mut nodes = pods
            .iter()
            .filter(has_claim)
            .filter_map(|pod| pod["spec"]["nodeName"].as_str());
        if let Some(other) = nodes.find(|node| *node != wanted) {
            let service = service(workload);
            ensure!(
                !has_node_path(workload),
                "{service} needs a path of {wanted}, but its volume is on {other}. Move the volume, or remove that mount"
            );
            stray(home, service, other);
        }
    }
    Ok(())
}

fn stray(home: &mut Home, service: &str, node: &str) {
    print_stderr(format_args!(
        "warning: {service} stays on {node}, which has its data, although the home is another node"
    ));
    home.strays.insert(service.to_owned(), node.to_owned());
}

/// Learns the home's address from a pod there. Without a home, the scheduler chooses it.
async fn ask_scheduler(namespace: &Namespace, home: &mut Home) -> anyhow::Result<()> {
    let spec = json!({"nodeName": home.node, "containers": [helper::container(&["version"])]});
    let helper = Helper::create(namespace, "home", json!({"spec": spec})).await;
    let helper = match helper {
        // A project whose quota has no room for this pod may well do without a home.
        Err(error) if error.code() == Some(403) => {
            print_stderr(format_args!(
                "warning: no pod can look for the project's home: {error}"
            ));
            return Ok(());
        }
        helper => helper.context("starting a pod to choose the project's home")?,
    };
    let pod = helper.await_state("terminated", "the home", START_TIME_MAX);
    let pod = pod.await?;
    home.node = Some(text(&pod["spec"]["nodeName"]).to_owned());
    home.address = text(&pod["status"]["hostIP"]).parse().ok();
    Ok(())
}

/// The value of [`Home::folders`] if this machine is the home.
pub fn own_folders(file: &File) -> BTreeMap<String, PathBuf> {
    let folders = translate::folders(&file.folder, &file.variables).into_iter();
    folders
        .map(|(name, path)| (name.to_owned(), path.to_owned()))
        .collect()
}

/// Whether the home has this very folder. A command in a container shares only the node's kernel.
pub async fn has_folder(namespace: &Namespace, home: &Home, folder: &Path) -> anyhow::Result<bool> {
    let (real, own) = (folder.canonicalize()?, folder.metadata()?);
    let path = format!("/machine{}", real.display());
    let mut container = helper::container(&[FILES_SUBCOMMAND, IDENTIFY, &path]);
    container["volumeMounts"] =
        json!([{"name": "machine", "mountPath": "/machine", "readOnly": true}]);
    container["securityContext"] = json!({"runAsUser": 0});
    let volume = json!({"name": "machine", "hostPath": {"path": "/"}});
    let spec = json!({"nodeName": home.node, "containers": [container], "volumes": [volume]});
    let helper = Helper::create(namespace, "home", json!({"spec": spec})).await;
    let helper = helper.context("starting a pod that looks for your folder on the home")?;
    let ended = helper.await_state("terminated", "the home", START_TIME_MAX);
    if ended.await?["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] != 0 {
        return Ok(false);
    }
    let said = namespace
        .client
        .text(&format!("{}/log", helper.path))
        .await?;
    Ok(said.trim() == format!("{} {}", own.dev(), own.ino()))
}
