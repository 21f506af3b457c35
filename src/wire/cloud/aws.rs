//! [`Aws`]: reads Spot interruptions and rebalance recommendations from the instance metadata service (IMDSv2). Manages
//! instances through the Query APIs of EC2 and Auto Scaling, using the machine's role.
//!
//! EC2 itself restarts an interrupted Spot instance if the instance's Spot request is persistent.
//!
//! Sources: docs.aws.amazon.com, "Spot Instance interruption notices", "Use IMDSv2", "StartInstances",
//! "SetDesiredCapacity".

mod endpoints;
mod key;
mod orders;
mod scale_sets;

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::{HeaderMap, HeaderValue};
use jiff::Timestamp;
use kagero_transport::clock::Clock;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use reqwest::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::calls::Call;
use super::web::{self, API_TIMEOUT, Failure, METADATA_TIMEOUT, PAGES_MAX, Web};
use super::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, POOL_TAG, Permission, Power, RegistryLogin,
    StartAnswer, registries,
};

/// The prefix of a machine's id in Kubernetes' `spec.providerID`. The full id is `aws:///ZONE/INSTANCE`.
const ID_PREFIX: &str = "aws:///";
/// The lifetime of a session with the metadata service: six hours, the maximum.
const SESSION_SECONDS: &str = "21600";
/// Credentials are renewed this long before they expire. AWS provides new credentials five minutes before the expiry.
const CREDENTIALS_RENEWAL_MARGIN: Duration = Duration::from_secs(240);
/// EC2's API: its name and version.
const EC2_API: (&str, &str) = ("ec2", "2016-11-15");
/// The tag with which EC2 marks the machines of a scale set (an Auto Scaling group).
const SCALE_SET_TAG: &str = "aws:autoscaling:groupName";

/// The URLs of the metadata service and the API.
#[derive(Clone, Debug)]
pub struct Urls {
    /// The IPv4 and IPv6 URLs of the metadata service. The first URL that answers is used.
    pub metadata: Vec<String>,
    /// The URL of the APIs. If it is empty, the endpoints of the machine's region are used.
    pub api: String,
}

impl Default for Urls {
    fn default() -> Self {
        let metadata = ["http://169.254.169.254", "http://[fd00:ec2::254]"];
        Self {
            metadata: metadata.map(str::to_owned).into(),
            api: String::new(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    instance_id: String,
    region: String,
    availability_zone: String,
    instance_type: Option<String>,
}

#[derive(Debug, Deserialize)]
struct SpotInterruption {
    time: Timestamp,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    token: String,
    expiration: Timestamp,
}

impl RoleCredentials {
    /// Returns all headers of a signed POST.
    fn sign(
        &self,
        service: &str,
        region: &str,
        url: &str,
        headers: &[(&'static str, &'static str)],
        body: &str,
    ) -> Result<HeaderMap, CloudError> {
        let to_cloud_error = |error: &dyn std::fmt::Display| CloudError(error.to_string());
        let mut signed_request = HttpRequest::new(body.to_owned().into());
        *signed_request.method_mut() = reqwest::Method::POST;
        *signed_request.uri_mut() = url.parse::<Uri>().map_err(|error| to_cloud_error(&error))?;
        for &(name, value) in headers {
            let value = HeaderValue::from_static(value);
            signed_request.headers_mut().insert(name, value);
        }
        let credential = AwsCredential {
            key_id: self.access_key_id.clone(),
            secret_key: self.secret_access_key.clone(),
            token: Some(self.token.clone()).filter(|token| !token.is_empty()),
        };
        AwsAuthorizer::new(&credential, service, region)
            .try_authorize(&mut signed_request, None)
            .map_err(|error| to_cloud_error(&error))?;
        Ok(signed_request.headers().clone())
    }
}

/// A list in an answer of the API.
#[derive(Debug, Deserialize)]
struct Items<T> {
    #[serde(default = "Vec::new")]
    item: Vec<T>,
}

impl<T> Default for Items<T> {
    fn default() -> Self {
        Self { item: Vec::new() }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct InstancesPage {
    #[serde(default)]
    reservation_set: Items<Reservation>,
    next_token: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reservation {
    #[serde(default)]
    instances_set: Items<Instance>,
}

#[expect(clippy::struct_field_names, reason = "AWS defines these names")]
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instance {
    instance_id: String,
    instance_type: String,
    instance_state: InstanceState,
    placement: Placement,
    #[serde(default)]
    tag_set: Items<Tag>,
    #[serde(default)]
    hibernation_options: Hibernation,
}

#[derive(Debug, Deserialize)]
struct InstanceState {
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Placement {
    availability_zone: String,
}

#[derive(Debug, Deserialize)]
struct Tag {
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Debug, Default, Deserialize)]
struct Hibernation {
    #[serde(default)]
    configured: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorResponse {
    errors: Errors,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Errors {
    error: ApiError,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ApiError {
    code: String,
    message: String,
}

impl Instance {
    /// The instance's power state; `None` if it is deleted.
    fn power(&self) -> Option<Power> {
        match self.instance_state.name.as_str() {
            "pending" | "running" => Some(Power::On),
            // The instance may have hibernated, so its processes may resume. `Off` would mean that they have ended.
            "stopped" if self.hibernation_options.configured => Some(Power::Stopping),
            "stopped" => Some(Power::Off),
            "terminated" => None,
            _ => Some(Power::Stopping),
        }
    }

    fn tag(&self, key: &str) -> Option<&str> {
        let tag = self.tag_set.item.iter().find(|tag| tag.key == key)?;
        Some(&tag.value)
    }
}

/// The AWS client of this machine.
pub struct Aws {
    web: Web,
    /// The URL of the metadata service that answered in [`Self::connect`].
    metadata_url: String,
    /// See [`Urls::api`].
    api_url: String,
    /// Whether the last answer of an API came from a dual-stack host.
    prefers_dual_stack: Cell<bool>,
    identity: Identity,
    clock: Rc<dyn Clock>,
    /// The session token for the metadata service.
    session_token: RefCell<String>,
    /// The cached credentials of the machine's role.
    credentials: RefCell<Option<Rc<RoleCredentials>>>,
    /// Held while a scale set is resized, so that two concurrent increases do not overwrite each other.
    resize_lock: Mutex<()>,
}

impl Aws {
    /// Creates the client, and reads this machine's identity from the metadata service.
    pub async fn connect(web: Web, urls: Urls, clock: Rc<dyn Clock>) -> Result<Self, CloudError> {
        let mut last_error = CloudError("no address of the metadata service".to_owned());
        for metadata_url in urls.metadata {
            match open_session(&web, &metadata_url).await {
                Ok(session_token) => {
                    let mut aws = Self {
                        web,
                        metadata_url,
                        api_url: urls.api,
                        prefers_dual_stack: Cell::new(false),
                        identity: Identity {
                            instance_id: String::new(),
                            region: String::new(),
                            availability_zone: String::new(),
                            instance_type: None,
                        },
                        clock,
                        session_token: RefCell::new(session_token),
                        credentials: RefCell::default(),
                        resize_lock: Mutex::default(),
                    };
                    aws.read_identity().await?;
                    return Ok(aws);
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Reads this machine's identity.
    async fn read_identity(&mut self) -> Result<(), CloudError> {
        let document = self
            .read_metadata(Call::AwsIdentity, "dynamic/instance-identity/document")
            .await?;
        let document = document.ok_or_else(|| CloudError("no identity document".to_owned()))?;
        self.identity = document.json()?;
        Ok(())
    }

    /// This machine's id.
    pub fn machine_id(&self) -> String {
        let Identity {
            instance_id,
            availability_zone,
            ..
        } = &self.identity;
        format!("{ID_PREFIX}{availability_zone}/{instance_id}")
    }

    /// Reads a path from the metadata service; `None` if it does not exist. Starts a new session if the old one has
    /// expired.
    async fn read_metadata(
        &self,
        call: Call,
        path: &str,
    ) -> Result<Option<web::Answer>, CloudError> {
        let url = format!("{}/latest/{path}", self.metadata_url);
        let token = self.session_token.borrow().clone();
        let mut answer = self.read_with_session(call, &url, &token).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            let new_token = open_session(&self.web, &self.metadata_url).await?;
            answer = self.read_with_session(call, &url, &new_token).await?;
            *self.session_token.borrow_mut() = new_token;
        }
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        answer.ok_or_error().map(Some)
    }

    async fn read_with_session(
        &self,
        call: Call,
        url: &str,
        session_token: &str,
    ) -> Result<web::Answer, CloudError> {
        let request = self
            .web
            .get(url)
            .header("X-aws-ec2-metadata-token", session_token);
        self.web.send(call, request, METADATA_TIMEOUT).await
    }

    /// The credentials of the machine's role.
    async fn credentials(&self) -> Result<Rc<RoleCredentials>, CloudError> {
        const ROLES_PATH: &str = "meta-data/iam/security-credentials/";
        let now = self.clock.wall_time();
        let cached = self.credentials.borrow().clone();
        let is_fresh = |credentials: &Rc<RoleCredentials>| {
            let time_left = credentials.expiration.duration_since(now);
            Duration::try_from(time_left)
                .is_ok_and(|time_left| time_left > CREDENTIALS_RENEWAL_MARGIN)
        };
        if let Some(credentials) = cached.filter(is_fresh) {
            return Ok(credentials);
        }
        let no_role = || CloudError("this machine has no role (instance profile)".to_owned());
        let role_names = self
            .read_metadata(Call::AwsRoles, ROLES_PATH)
            .await?
            .ok_or_else(no_role)?;
        let role = role_names.body.lines().next().ok_or_else(no_role)?;
        let credentials = self
            .read_metadata(Call::AwsCredentials, &format!("{ROLES_PATH}{role}"))
            .await?;
        let credentials: Rc<RoleCredentials> = Rc::new(credentials.ok_or_else(no_role)?.json()?);
        *self.credentials.borrow_mut() = Some(credentials.clone());
        Ok(credentials)
    }

    /// Sends an action to one of the Query APIs of this machine's region.
    async fn call_api(
        &self,
        call: Call,
        (service, version): (&str, &str),
        action: &str,
        query: &[(impl AsRef<str>, &str)],
    ) -> Result<web::Answer, CloudError> {
        let parameters = [("Action", action), ("Version", version)];
        let body = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .extend_pairs(query)
            .finish();
        let content_type = "application/x-www-form-urlencoded; charset=utf-8";
        let headers = [("content-type", content_type)];
        self.post(call, service, &self.identity.region, &headers, body)
            .await
    }

    /// Sends a request to an AWS service, such as `ec2`, signed with the role's credentials.
    ///
    /// A machine that has only IPv6 needs the dual-stack host, which some regions and private networks lack. So if one
    /// host does not answer, the other is tried.
    pub(super) async fn post(
        &self,
        call: Call,
        service: &str,
        region: &str,
        headers: &[(&'static str, &'static str)],
        body: String,
    ) -> Result<web::Answer, CloudError> {
        let credentials = self.credentials().await?;
        let url_of = |is_dual_stack| match self.api_url.as_str() {
            "" => endpoints::url(service, region, is_dual_stack),
            url => format!("{url}/"),
        };
        let request_to = |url: &str| {
            let headers = credentials.sign(service, region, url, headers, &body)?;
            Ok::<_, CloudError>(self.web.post(url).headers(headers).body(body.clone()))
        };
        let is_dual_stack = self.prefers_dual_stack.get();
        let (url, other_url) = (url_of(is_dual_stack), url_of(!is_dual_stack));
        match self
            .web
            .try_send(call, request_to(&url)?, API_TIMEOUT)
            .await
        {
            Err(Failure::NoAnswer(_)) if other_url != url => {
                let answer = self
                    .web
                    .send(call, request_to(&other_url)?, API_TIMEOUT)
                    .await?;
                self.prefers_dual_stack.set(!is_dual_stack);
                Ok(answer)
            }
            result => Ok(result?),
        }
    }

    /// The instances that match a query.
    async fn describe_instances(
        &self,
        call: Call,
        query: &[(&str, &str)],
    ) -> Result<Vec<Instance>, CloudError> {
        let mut instances = Vec::new();
        let mut next_token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let token = next_token.take();
            let page_parameter = token.as_deref().map(|token| ("NextToken", token));
            let query: Vec<_> = query.iter().copied().chain(page_parameter).collect();
            let answer = self
                .call_api(call, EC2_API, "DescribeInstances", &query)
                .await?;
            if !answer.status.is_success() {
                let error = parse_error(&answer);
                if error.code == "InvalidInstanceID.NotFound" {
                    return Ok(Vec::new());
                }
                return Err(answer.to_error());
            }
            let page: InstancesPage = parse_xml(&answer.body)?;
            let reservations = page.reservation_set.item.into_iter();
            instances.extend(reservations.flat_map(|reservation| reservation.instances_set.item));
            next_token = page.next_token.filter(|token| !token.is_empty());
            if next_token.is_none() {
                return Ok(instances);
            }
        }
        Err(web::too_many_pages())
    }

    /// The existing machines of all pools.
    async fn pool_instances(&self) -> Result<Vec<Machine>, CloudError> {
        let filter = [
            ("Filter.1.Name", "tag-key"),
            ("Filter.1.Value.1", POOL_TAG),
            ("MaxResults", "1000"),
        ];
        let machines = self
            .describe_instances(Call::AwsList, &filter)
            .await?
            .into_iter();
        let machines = machines.filter_map(|instance| {
            let name = instance.tag("Name").unwrap_or(&instance.instance_id);
            let zone = &instance.placement.availability_zone;
            Some(Machine {
                id: format!("{ID_PREFIX}{zone}/{}", instance.instance_id),
                name: name.to_owned(),
                pool: instance.tag(POOL_TAG)?.to_owned(),
                power: instance.power()?,
                set: instance.tag(SCALE_SET_TAG).map(str::to_owned),
                size: instance.instance_type,
            })
        });
        Ok(machines.collect())
    }
}

/// Begins a session with the metadata service. Returns the session token.
async fn open_session(web: &Web, metadata_url: &str) -> Result<String, CloudError> {
    let request = web
        .put(&format!("{metadata_url}/latest/api/token"))
        .header("X-aws-ec2-metadata-token-ttl-seconds", SESSION_SECONDS);
    Ok(web
        .send(Call::AwsSession, request, METADATA_TIMEOUT)
        .await?
        .ok_or_error()?
        .body)
}

fn parse_xml<T: DeserializeOwned>(text: &str) -> Result<T, CloudError> {
    quick_xml::de::from_str(text)
        .map_err(|error| CloudError(format!("an answer cannot be read: {error}")))
}

/// Parses the error in a failed EC2 response; an empty error if there is none.
fn parse_error(answer: &web::Answer) -> ApiError {
    parse_xml::<ErrorResponse>(&answer.body).map_or_default(|response| response.errors.error)
}

/// Extracts the EC2 instance id from a machine id; `None` for a machine of another cloud.
fn instance_id(machine_id: &str) -> Option<&str> {
    let (_, instance) = machine_id.strip_prefix(ID_PREFIX)?.split_once('/')?;
    Some(instance)
}

#[async_trait(?Send)]
impl Cloud for Aws {
    async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        const ACTION: &str = "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken";
        let Some(region) = registries::ecr_region(host) else {
            return Ok(None);
        };
        let headers = [
            ("content-type", "application/x-amz-json-1.1"),
            ("x-amz-target", ACTION),
        ];
        let answer = self.post(
            Call::AwsRegistryLogin,
            "ecr",
            region,
            &headers,
            "{}".to_owned(),
        );
        let answer: serde_json::Value = answer.await?.ok_or_error()?.json()?;
        let token = answer["authorizationData"][0]["authorizationToken"].as_str();
        let text = token.and_then(|token| String::from_utf8(STANDARD.decode(token).ok()?).ok());
        let login = text.as_ref().and_then(|text| text.split_once(':'));
        let (user, password) =
            login.ok_or_else(|| CloudError("ECR's answer has no login".to_owned()))?;
        Ok(Some((user.to_owned(), password.to_owned())))
    }

    fn instance_type(&self) -> Option<&str> {
        self.identity.instance_type.as_deref()
    }

    async fn public_addresses(&self) -> Result<Option<Vec<IpAddr>>, CloudError> {
        let answer = self
            .read_metadata(Call::AwsPublicAddress, "meta-data/public-ipv4")
            .await?;
        super::parse_addresses(answer.as_ref().map(|answer| &*answer.body)).map(Some)
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        if let Some(action) = self
            .read_metadata(Call::AwsInterruption, "meta-data/spot/instance-action")
            .await?
        {
            let SpotInterruption { time } = action.json()?;
            let time_left = time.duration_since(self.clock.wall_time());
            let within = Duration::try_from(time_left).unwrap_or_default();
            return Ok(Some(Notice::Termination { within }));
        }
        let rebalance = self
            .read_metadata(
                Call::AwsRebalance,
                "meta-data/events/recommendations/rebalance",
            )
            .await?;
        Ok(rebalance.map(|_| Notice::AtRisk))
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        _: &str,
    ) -> Result<InstanceStatus, CloudError> {
        // The API only knows its own region. It would report a running machine in another region as missing, so do not
        // ask about such a machine.
        let region_prefix = format!("{ID_PREFIX}{}", self.identity.region);
        let id = instance_id(machine_id).filter(|_| machine_id.starts_with(&region_prefix));
        let Some(id) = id else {
            return Ok(InstanceStatus::Unknown);
        };
        let instances = self
            .describe_instances(Call::AwsStatus, &[("InstanceId.1", id)])
            .await?;
        let power = instances.first().and_then(Instance::power);
        Ok(InstanceStatus::of(power))
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        let mut machines = self.pool_instances().await?;
        // A placeholder stands for a machine that a scale set has not created yet.
        let placeholders = self.placeholders(&machines).await?;
        machines.extend(placeholders);
        Ok(Some(machines))
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        super::orders::start(self, machine).await
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        super::orders::stop(self, machine).await
    }

    async fn start_all(&self, machines: &[Machine]) -> Vec<StartAnswer> {
        super::orders::start_all(self, machines).await
    }

    async fn stop_all(&self, machines: &[Machine]) -> Vec<Result<(), CloudError>> {
        super::orders::stop_all(self, machines).await
    }

    async fn permissions(&self) -> Result<Vec<Permission>, CloudError> {
        self.check_permissions().await
    }
}
