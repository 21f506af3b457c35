//! Discovery: the server's version, and its API groups, versions and resources.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::http::Method;
use actix_web::http::header::ACCEPT;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use bytes::Bytes;
use kagero_protocol::messages::Consistency;
use kagero_resource::custom::{self, Resource};
use kagero_resource::discovery;
use kagero_resource::discovery::extensions::{self, Extension};
use kagero_resource::{ReportedVersion, Status};
use kagero_store::View;
use serde_json::{Value, json};
use tokio::sync::MutexGuard;

use super::discovery_cache::ExtensionLists;
use crate::context::Context;
use crate::extension;
use crate::request::accept::{self, DiscoveryForm};
use crate::request::call::header;
use crate::response::answer::{self, Answer};

/// How long `/version` waits for the state. It must also answer on a node that has not joined.
const VERSION_TIMEOUT: Duration = Duration::from_millis(500);

/// `/version`. Clients compare the server's version with their own. Google's kubectl wrapper uses the version to select
/// a kubectl binary.
pub(crate) async fn version(context: web::Data<Context>) -> Answer {
    let reading = context.view(Consistency::AtLeast(0));
    let view = tokio::time::timeout(VERSION_TIMEOUT, reading)
        .await
        .ok()
        .and_then(Result::ok);
    // A node that lacks the state must not report more than its cluster may.
    let version = view.map_or(ReportedVersion::OLDEST, |it| ReportedVersion::in_view(&it));
    Ok(answer::value(&json!({
        "major": "1",
        "minor": version.minor().to_string(),
        "gitVersion": version.git_version(env!("CARGO_PKG_VERSION")),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })))
}

/// `/api`: the versions of the core group.
pub(crate) async fn core(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let form = accept::discovery(header(request.headers(), ACCEPT))?;
    if let DiscoveryForm::Aggregated(version) = form {
        let is_core = true;
        let list = aggregated_list(is_core, &[], version);
        return Ok(response_builder(form).body(list.to_string()));
    }
    let mut versions = discovery::api_versions();
    versions["serverAddressByClientCIDRs"] =
        json!([{"clientCIDR": "0.0.0.0/0", "serverAddress": context.state.server_address}]);
    Ok(answer::value(&versions))
}

/// `/apis`: all other groups, including those of custom resources and extension API servers.
pub(crate) async fn groups(request: HttpRequest, context: web::Data<Context>) -> Answer {
    let form = accept::discovery(header(request.headers(), ACCEPT))?;
    let view = context.definitions_view().await?;
    let (servers, mut lists) = context.all_extensions(&view).await;
    let (cache_key, extension_groups) = match form {
        DiscoveryForm::Legacy => ("list", extensions::group_entries(&servers)),
        DiscoveryForm::Aggregated(version) => {
            let extension_groups =
                extension::aggregated_groups(&context, &servers, &mut lists).await;
            (version, extension_groups)
        }
    };
    let build = move |custom: &[Resource], extension_groups: Vec<Value>| {
        let (mut list, field) = match form {
            DiscoveryForm::Legacy => (discovery::api_group_list(custom), "groups"),
            DiscoveryForm::Aggregated(version) => {
                let is_core = false;
                (aggregated_list(is_core, custom, version), "items")
            }
        };
        if let Value::Array(groups) = &mut list[field] {
            extensions::merge(groups, extension_groups);
        }
        list.to_string().into_bytes()
    };
    let body = context
        .cached_discovery_response(view, cache_key, extension_groups, build)
        .await?;
    answer::with_large_body(&mut response_builder(form), body, &context.budget)
}

/// The `APIGroupDiscoveryList` for `/api` if `is_core` is set, otherwise for `/apis`.
fn aggregated_list(is_core: bool, custom: &[Resource], version: &str) -> Value {
    let mut list = discovery::aggregated(is_core, custom);
    list["apiVersion"] = format!("apidiscovery.k8s.io/{version}").into();
    list
}

fn response_builder(form: DiscoveryForm) -> HttpResponseBuilder {
    let content_type = match form {
        DiscoveryForm::Legacy => "application/json".to_owned(),
        DiscoveryForm::Aggregated(version) => {
            format!("application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList")
        }
    };
    let mut builder = HttpResponse::Ok();
    builder.content_type(content_type);
    builder
}

/// Answers `/apis/<group>`, `/api/v1` and `/apis/<group>/<version>`. `view` is the snapshot of the store from which the
/// CustomResourceDefinitions are read; it is `None` for a built-in group.
pub(crate) async fn group(
    context: &Context,
    method: &Method,
    view: Option<View>,
    group: &str,
    version: Option<&str>,
) -> Result<HttpResponse, Status> {
    let requested = match version {
        Some(version) => format!("{group}/{version}"),
        None => group.to_owned(),
    };
    let (group, version) = (group.to_owned(), version.map(str::to_owned));
    // The estimated input size decides whether `build` runs on another thread.
    let work_bytes = view
        .as_ref()
        .map_or(0, |view| custom::work_bytes(view, Some(&group)));
    let build = move || {
        let custom = view.as_ref().map(|view| custom::all(view, Some(&group)));
        let custom = custom.unwrap_or_default();
        let document = if let Some(version) = version {
            discovery::api_resource_list(&group, &version, &custom)
        } else {
            let mut groups = Vec::from_iter(discovery::api_group(&group, &custom));
            let servers = view.map(|view| Extension::all(&view, Some(&group)));
            extensions::merge(
                &mut groups,
                extensions::group_entries(&servers.unwrap_or_default()),
            );
            groups.pop().map(|mut group| {
                group["kind"] = "APIGroup".into();
                group["apiVersion"] = "v1".into();
                group
            })
        };
        document.map(|document| document.to_string())
    };
    let document = context.run(work_bytes, build).await?;
    let document =
        document.ok_or_else(|| Status::unknown_path(requested.trim_start_matches('/')))?;
    if method != Method::GET {
        return Err(Status::method_not_allowed());
    }
    answer::with_large_body(
        &mut response_builder(DiscoveryForm::Legacy),
        document.into(),
        &context.budget,
    )
}

impl Context {
    /// Decodes all APIServices that point to other servers. Other callers wait until the guard is dropped, so that
    /// thousands of waiting requests do not each hold a copy of the servers and their resources.
    pub(crate) async fn all_extensions(
        &self,
        view: &View,
    ) -> (Vec<Extension>, MutexGuard<'_, ExtensionLists>) {
        let _wait = self.connection.begin_wait();
        let lock = self.extension_discovery.lock().await;
        (Extension::all(view, None), lock)
    }

    /// Returns the response that `build` creates from all custom resources and from the groups of extension API
    /// servers. There may be thousands of definitions, with a hundred megabytes in total. So the response is built on
    /// another thread, for one client at a time, and is cached under `cache_key` until a definition or
    /// `extension_groups` changes.
    pub(crate) async fn cached_discovery_response(
        &self,
        view: View,
        cache_key: &'static str,
        extension_groups: Vec<Value>,
        build: impl FnOnce(&[Resource], Vec<Value>) -> Vec<u8> + Send + 'static,
    ) -> Result<Bytes, Status> {
        let definitions_version = custom::definitions_version(&view);
        let _wait = self.connection.begin_wait();
        let mut cache = self.custom_discovery.lock().await;
        let cached = cache
            .take()
            .filter(|(version, _)| *version == definitions_version);
        let (_, responses) =
            cache.insert(cached.unwrap_or_else(|| (definitions_version, BTreeMap::new())));
        if let Some((cached_groups, body)) = responses.get(cache_key)
            && *cached_groups == extension_groups
        {
            return Ok(body.clone());
        }
        let cached_groups = extension_groups.clone();
        let build = move || build(&custom::all(&view, None), extension_groups);
        let body: Bytes = self.compute(build).await?.into();
        responses.insert(cache_key, (cached_groups, body.clone()));
        Ok(body)
    }
}
