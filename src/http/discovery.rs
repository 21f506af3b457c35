//! Discovery: the server's version, and its API groups, versions and resources.

use std::collections::BTreeMap;

use actix_web::http::Method;
use actix_web::http::header::ACCEPT;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use bytes::Bytes;
use serde_json::{Value, json};

use super::accept::{self, Discovery};
use super::answer;
use super::call::header;
use super::context::Context;
use super::extension;
use crate::env::workers::LONG_BYTES_MIN;
use crate::resource::Status;
use crate::resource::custom::{self, Resource};
use crate::resource::discovery::extensions::{self, Extension};
use crate::resource::discovery::{self, KUBERNETES_MINOR};
use crate::store::View;

/// `/version`. Clients compare it with their own version; Google's kubectl selects its binary by it.
pub(super) async fn version() -> HttpResponse {
    answer::value(&json!({
        "major": "1",
        "minor": KUBERNETES_MINOR.to_string(),
        "gitVersion": discovery::git_version(env!("CARGO_PKG_VERSION")),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    }))
}

/// `/api`.
pub(super) async fn core(request: HttpRequest, context: web::Data<Context>) -> HttpResponse {
    let legacy = || {
        let mut versions = discovery::api_versions();
        versions["serverAddressByClientCIDRs"] =
            json!([{"clientCIDR": "0.0.0.0/0", "serverAddress": context.state.server_address}]);
        versions
    };
    match accept::discovery(header(request.headers(), ACCEPT)) {
        Ok(Discovery::Legacy) => answer::value(&legacy()),
        Ok(accepted @ Discovery::Aggregated(version)) => {
            let list = groups_aggregated(true, &[], version);
            response(accepted).body(list.to_string())
        }
        Err(status) => answer::failure(&status),
    }
}

/// `/apis`.
pub(super) async fn groups(request: HttpRequest, context: web::Data<Context>) -> HttpResponse {
    let answer = list_groups(&request, &context).await;
    answer.unwrap_or_else(|status| answer::failure(&status))
}

async fn list_groups(
    request: &HttpRequest,
    context: &web::Data<Context>,
) -> Result<HttpResponse, Status> {
    let accepted = accept::discovery(header(request.headers(), ACCEPT))?;
    let view = context.definitions().await?;
    let servers = Extension::all(&view, None);
    let (format, extension_groups) = match accepted {
        Discovery::Legacy => ("list", extensions::groups(&servers)),
        Discovery::Aggregated(version) => {
            let extension_groups = extension::aggregated(context, &view, &servers).await;
            (version, extension_groups)
        }
    };
    let build = move |custom: &[Resource], extension_groups: Vec<Value>| {
        let (mut list, field) = match accepted {
            Discovery::Legacy => (discovery::api_group_list(custom), "groups"),
            Discovery::Aggregated(version) => (groups_aggregated(false, custom, version), "items"),
        };
        if let Value::Array(groups) = &mut list[field] {
            extensions::merge(groups, extension_groups);
        }
        list.to_string().into_bytes()
    };
    let body = context
        .cached_response(view, format, extension_groups, build)
        .await?;
    answer::large(&mut response(accepted), body, &context.answers)
}

fn groups_aggregated(core: bool, custom: &[Resource], version: &str) -> Value {
    let mut list = discovery::aggregated(core, custom);
    list["apiVersion"] = format!("apidiscovery.k8s.io/{version}").into();
    list
}

fn response(accepted: Discovery) -> HttpResponseBuilder {
    let content_type = match accepted {
        Discovery::Legacy => "application/json".to_owned(),
        Discovery::Aggregated(version) => {
            format!("application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList")
        }
    };
    let mut builder = HttpResponse::Ok();
    builder.content_type(content_type);
    builder
}

/// `/apis/<group>`, `/api/v1`, `/apis/<group>/<version>`. `view` holds the definitions of custom resources; it is
/// `None` if they are not needed.
pub(super) async fn group(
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
    let servers = view.as_ref();
    let servers = servers.map(|view| Extension::all(view, Some(group)));
    let extension_groups = extensions::groups(&servers.unwrap_or_default());
    let (group, version) = (group.to_owned(), version.map(str::to_owned));
    let bytes = view.as_ref();
    let bytes = bytes.map_or(0, |view| custom::work_bytes(view, Some(&group)));
    let build = move || {
        let custom = view.map(|view| custom::all(&view, Some(&group)));
        let custom = custom.unwrap_or_default();
        let document = if let Some(version) = version {
            discovery::api_resource_list(&group, &version, &custom)
        } else {
            let mut groups = Vec::from_iter(discovery::api_group(&group, &custom));
            extensions::merge(&mut groups, extension_groups);
            groups.pop().map(|mut group| {
                group["kind"] = "APIGroup".into();
                group["apiVersion"] = "v1".into();
                group
            })
        };
        document.map(|document| document.to_string())
    };
    let document = context.state.workers.run(bytes, build).await?;
    let document =
        document.ok_or_else(|| Status::unknown_resource(requested.trim_start_matches('/')))?;
    if method != Method::GET {
        return Err(Status::method_not_allowed());
    }
    answer::large(
        &mut response(Discovery::Legacy),
        document.into(),
        &context.answers,
    )
}

impl Context {
    /// Returns the response that `build` creates from all custom resources and from the groups of extension API
    /// servers. There may be thousands of definitions with a hundred megabytes. So the response is built on another
    /// thread, for one client at a time, and is cached until a definition or `extension_groups` changes.
    pub(super) async fn cached_response(
        &self,
        view: View,
        format: &'static str,
        extension_groups: Vec<Value>,
        build: impl FnOnce(&[Resource], Vec<Value>) -> Vec<u8> + Send + 'static,
    ) -> Result<Bytes, Status> {
        let stamp = custom::definitions_version(&view);
        let mut cache = self.custom_discovery.0.lock().await;
        let cached = cache.take().filter(|(cached, _)| *cached == stamp);
        let (_, responses) = cache.insert(cached.unwrap_or_else(|| (stamp, BTreeMap::new())));
        if let Some((cached, body)) = responses.get(format)
            && *cached == extension_groups
        {
            return Ok(body.clone());
        }
        let bytes = custom::work_bytes(&view, None).max(LONG_BYTES_MIN);
        let cached = extension_groups.clone();
        let build = move || build(&custom::all(&view, None), extension_groups);
        let body: Bytes = self.state.workers.run(bytes, build).await?.into();
        responses.insert(format, (cached, body.clone()));
        Ok(body)
    }
}
