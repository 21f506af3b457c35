//! An example operator with a custom resource. For each `Site` it creates a Deployment of web servers, and records in
//! the Site's status how many are ready.
//!
//! `cargo run -p examples --example operator` runs it against the cluster of your kubeconfig.
//! `kubectl apply -f deploy/examples/site.yaml` creates a Site.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::{Controller, controller::Action, utils::Backoff, watcher::Config};
use kube::{
    Client, CustomResource, CustomResourceExt as _, Error, Resource as _, ResourceExt as _,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The operator's name as a field manager, for server-side apply.
const FIELD_MANAGER: &str = "site-operator";
/// How long the operator waits after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "example.com", version = "v1", kind = "Site")]
#[kube(namespaced, status = "SiteStatus")]
struct SiteSpec {
    copies: i32,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
struct SiteStatus {
    ready: i32,
}

/// Repeats a failed watch after [`RETRY_DELAY`]. By default, `kube` doubles one delay after each error of any watch, so
/// the restart of a node can stop the operator for most of a minute.
struct ConstantBackoff;

impl Iterator for ConstantBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(RETRY_DELAY)
    }
}

impl Backoff for ConstantBackoff {
    fn reset(&mut self) {}
}

/// Applies the Site's Deployment, and copies the number of ready replicas into the Site's status.
async fn reconcile(site: Arc<Site>, client: Arc<Client>) -> Result<Action, Error> {
    let (name, namespace) = (site.name_any(), site.namespace().unwrap_or_default());
    let container = json!({"name": "web", "image": "kagero.dev/web:built-in", "env": [{"name": "PORT", "value": "0"}]});
    let deployment_patch = Patch::Apply(json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": name, "ownerReferences": [site.controller_owner_ref(&())]},
        "spec": {"replicas": site.spec.copies, "selector": {"matchLabels": {"site": name}},
                 "template": {"metadata": {"labels": {"site": name}}, "spec": {"containers": [container]}}},
    }));
    let deployments: Api<Deployment> = Api::namespaced(client.as_ref().clone(), &namespace);
    let apply_params = PatchParams::apply(FIELD_MANAGER).force();
    let deployment_status = deployments
        .patch(&name, &apply_params, &deployment_patch)
        .await?
        .status;
    let ready = deployment_status
        .unwrap_or_default()
        .ready_replicas
        .unwrap_or(0);
    let sites: Api<Site> = Api::namespaced(client.as_ref().clone(), &namespace);
    let params = PatchParams::default();
    let status_patch = Patch::Merge(json!({"status": {"ready": ready}}));
    sites.patch_status(&name, &params, &status_patch).await?;
    Ok(Action::await_change()) // Reconcile again only when the Site or its Deployment changes.
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = Client::try_default().await?;
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    let (name, apply_params) = (Site::crd_name(), PatchParams::apply(FIELD_MANAGER).force());
    let definition = Patch::Apply(Site::crd());
    definitions.patch(name, &apply_params, &definition).await?;
    let sites: Api<Site> = Api::all(client.clone());
    let deployments: Api<Deployment> = Api::all(client.clone());
    let on_error = |_, error: &Error, _| {
        eprintln!("{error}");
        Action::requeue(RETRY_DELAY)
    };
    let operator = Controller::new(sites, Config::default())
        .owns(deployments, Config::default())
        .trigger_backoff(ConstantBackoff);
    let reconciliations = operator.run(reconcile, on_error, client.into());
    // The controller runs only while its stream of results is polled.
    reconciliations.for_each(|_| async {}).await;
    Ok(())
}
