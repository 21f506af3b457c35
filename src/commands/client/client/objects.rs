//! Lets `kagero_apply` read and write objects through a [`Client`].

use async_trait::async_trait;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, WARNING};
use hyper::{Method, Response};
use kagero_apply::{Api, Resource, Written};
use kagero_resource::grounds::Ground;
use kagero_resource::{Options, PatchType, ResourceName, Status, Verb};
use serde_json::{Value, json};
use url::form_urlencoded;

use super::exchange::{Member, Request};
use super::{Client, ClientError, Patch};

const JSON: &str = "application/json";

#[async_trait(?Send)]
impl Api for Client {
    async fn get(
        &self,
        resource: &ResourceName,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, Status> {
        self.get_if_found(&path(resource, namespace, Some(name)))
            .await
    }

    async fn list(&self, resource: &ResourceName, namespace: &str) -> Result<Vec<Value>, Status> {
        let list = self.read(&path(resource, namespace, None)).await?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    async fn find_kind(&self, group: &str, kind: &str) -> Result<Vec<Resource>, Status> {
        let group_path = format!("/apis/{}", escape(group));
        let discovery = self.get_if_found(&group_path).await?.unwrap_or_default();
        let versions = discovery["versions"].as_array().into_iter().flatten();
        let mut found = Vec::new();
        for version in versions.filter_map(|version| version["version"].as_str()) {
            let list = self
                .read(&format!("{group_path}/{}", escape(version)))
                .await?;
            for resource in list["resources"].as_array().into_iter().flatten() {
                let plural = resource["name"].as_str().unwrap_or_default();
                if resource["kind"] == kind && !plural.contains('/') {
                    found.push(Resource {
                        name: ResourceName::new(group, version, plural),
                        is_namespaced: resource["namespaced"] == true,
                    });
                }
            }
        }
        Ok(found)
    }

    async fn write(&self, request: kagero_resource::Request) -> Result<Written, Status> {
        let (method, content_type, body) = match request.verb {
            Verb::Create(object) => (Method::POST, JSON, object),
            Verb::Update(object) => (Method::PUT, JSON, object),
            Verb::Patch(patch_type, patch) => (Method::PATCH, content_type(patch_type), patch),
            Verb::Delete(deletion) => {
                let condition = deletion.precondition;
                let options = json!({
                    "dryRun": request.options.dry_run.then_some(["All"]),
                    "gracePeriodSeconds": deletion.grace_period_seconds,
                    "preconditions": {"uid": condition.uid, "resourceVersion": condition.resource_version},
                    "propagationPolicy": deletion.propagation_policy,
                });
                (Method::DELETE, JSON, options)
            }
            Verb::DeleteCollection { .. } | Verb::Connect(_) => {
                return Err(Status::method_not_allowed());
            }
        };
        let path = path(
            &request.resource,
            &request.namespace.unwrap_or_default(),
            request.name.as_deref(),
        );
        let path = format!("{path}?{}", query(&request.options));
        let request = Request {
            method,
            body: Some((content_type, &body)),
            ..Request::get(&path)
        };
        let finish = async |member: &Member, response: Response<Incoming>| {
            let warnings = response
                .headers()
                .get_all(WARNING)
                .iter()
                .map(warning)
                .collect();
            let object = serde_json::from_slice(&member.read_body(response).await?)?;
            Ok(Written { object, warnings })
        };
        self.send(&request, finish)
            .await
            .map_err(|error| status(&error, &request))
    }
}

impl Client {
    /// Like [`Self::get`], or with a body like [`Self::post`]. An error comes with its ground.
    #[doc(hidden)]
    pub async fn ask(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, (ClientError, Option<Ground>)> {
        let request = Request {
            method: body.map_or(Method::GET, |_| Method::POST),
            body: body.map(|body| (JSON, body)),
            ..Request::get(path)
        };
        self.json(&request).await.map_err(|error| {
            let ground = status(&error, &request).ground();
            (error, ground)
        })
    }

    async fn get_if_found(&self, path: &str) -> Result<Option<Value>, Status> {
        match self.read(path).await {
            Err(status) if status.code == 404 => Ok(None),
            result => result.map(Some),
        }
    }

    async fn read(&self, path: &str) -> Result<Value, Status> {
        let request = Request::get(path);
        self.json(&request)
            .await
            .map_err(|error| status(&error, &request))
    }

    async fn json(&self, request: &Request<'_>) -> Result<Value, ClientError> {
        let body = self.send(request, Member::read_body).await?;
        Ok(serde_json::from_slice(&body)?)
    }
}

fn path(resource: &ResourceName, namespace: &str, name: Option<&str>) -> String {
    let mut segments = match &*resource.group {
        "" => vec!["", "api", &resource.version],
        group => vec!["", "apis", group, &resource.version],
    };
    if !namespace.is_empty() {
        segments.extend(["namespaces", namespace]);
    }
    segments.push(&resource.plural);
    segments.extend(name);
    segments
        .into_iter()
        .map(escape)
        .collect::<Vec<_>>()
        .join("/")
}

fn escape(segment: &str) -> String {
    form_urlencoded::byte_serialize(segment.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
}

fn query(options: &Options) -> String {
    form_urlencoded::Serializer::new(String::new())
        .append_pair("fieldManager", &options.field_manager)
        .append_pair("fieldValidation", &options.field_validation)
        .extend_pairs(options.dry_run.then_some(("dryRun", "All")))
        .extend_pairs(options.force.then_some(("force", "true")))
        .finish()
}

fn content_type(patch_type: PatchType) -> &'static str {
    match patch_type {
        PatchType::Json => Patch::Json.content_type(),
        PatchType::Merge => Patch::Merge.content_type(),
        PatchType::StrategicMerge => Patch::Strategic.content_type(),
        PatchType::Apply => "application/apply-patch+yaml",
    }
}

/// The text of `299 - "text"`. A header of another form is returned whole.
fn warning(header: &HeaderValue) -> String {
    let header = String::from_utf8_lossy(header.as_bytes());
    let text = header
        .strip_prefix("299 - ")
        .and_then(|quoted| serde_json::from_str(quoted).ok());
    text.unwrap_or_else(|| header.into_owned())
}

fn status(error: &ClientError, request: &Request<'_>) -> Status {
    match error {
        ClientError::Refused {
            code,
            reason,
            message,
        } => Status {
            details: request.refusal_details.take(),
            ..Status::new(*code, reason, message)
        },
        ClientError::Connect { .. } | ClientError::Broken { .. } => {
            Status::unavailable(error.to_string())
        }
        ClientError::Timeout { .. } => Status::timeout(error.to_string()),
        ClientError::Request(_) | ClientError::TooLong(_) | ClientError::NotJson(_) => {
            Status::bad_request(error.to_string())
        }
    }
}
