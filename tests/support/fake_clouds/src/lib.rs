//! A fake of the metadata services and APIs of Azure, AWS and Google Cloud. It checks headers, versions, hosts, token
//! expiry and permissions as strictly as the clouds' public documentation describes.
//!
//! [`State::answer`] uses no clock, socket or random numbers, so the simulation calls it directly. `server.rs` serves
//! the fake over HTTP, for `tests/manual/spot` and for the tests of Kagero's cloud clients. The fake does not verify AWS
//! signatures cryptographically. It checks only the signer, the signed content and the service.
//! `tests/judges/clouds` lets the clouds' own SDKs read its answers.

mod aws;
pub mod azure;
mod gcp;
mod registries;
pub mod server;
mod throttling;
pub mod vaults;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use jiff::Timestamp;
use serde_json::{Value, json};

/// The number of entries on a page of a list.
const PAGE_ENTRIES_MAX: usize = 40;

/// An HTTP response with its complete body.
pub type Answer = Response<Bytes>;

/// Whether a machine runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// It runs, or is starting.
    On,
    /// It is stopping.
    Stopping,
    /// It is stopped.
    Off,
}

/// The state of the fake clouds, and settings that control their responses.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The machines by name, each with its pool (the tag `kagero-pool`) and its power state.
    pub machines: BTreeMap<String, (Option<&'static str>, Power)>,
    /// The announced termination time of each machine that has one.
    pub terminations: BTreeMap<String, Timestamp>,
    /// Machines that have received their termination notice.
    pub notified: BTreeSet<String>,
    /// Additional scheduled events of Azure: see [`azure::event`].
    pub events: Vec<Value>,
    /// The rebalance recommendation that AWS returns.
    pub rebalance_recommendation: Option<String>,
    /// The maintenance event that Google Cloud returns.
    pub maintenance_event: Option<&'static str>,
    /// The target size of the scale set `batch`, if it exists. Its machines have names that begin with `batch`.
    pub scale_set_size: Option<usize>,
    /// The ids of Azure's scheduled events that a machine has acknowledged.
    pub acknowledged: Vec<String>,
    /// A stack of status codes. While it is not empty, each request to a metadata service pops a code and fails with
    /// it.
    pub failures: Vec<u16>,
    /// How long to delay the next response with Azure's scheduled events. `State` does not wait; the server does.
    pub next_events_delay: Option<Duration>,
    /// The number in the currently valid access token of all clouds. Incrementing it makes earlier tokens expire.
    pub token: u32,
    /// The machines have no cloud identity (such as an IAM role), so they may not use the API.
    pub has_no_identity: bool,
    /// The cloud has no capacity, so no machine can be started.
    pub has_no_capacity: bool,
    /// EC2 refuses `StartInstances`, as it does for a spot instance that EC2 itself has stopped.
    pub refuses_spot_restarts: bool,
    /// Machines that were started through the API.
    pub started: BTreeSet<String>,
    /// Machines whose last start failed for lack of capacity. Azure and Google accept such a start, and report the
    /// failure when the client polls the operation.
    pub failed_starts: BTreeSet<String>,
    /// The secret store that holds the cluster's secret.
    pub vault: vaults::Vault,
    /// How many machines the account may run, if that is limited.
    pub quota: Option<usize>,
    /// Requests to an API whose URL or body contains this text are throttled. The empty text throttles all.
    pub throttled: Option<String>,
    /// The number of requests to the APIs so far.
    pub api_requests: usize,
    /// Permissions that the clouds report as missing, such as `ec2:StartInstances`. EC2 and the deletion of machines in
    /// Azure also enforce them.
    pub denied: BTreeSet<String>,
    /// The eviction policy of Azure's scale set, if it is not `Delete`.
    pub eviction_policy: Option<String>,
    /// The orchestration mode of Azure's scale set, if it is not `Uniform`.
    pub orchestration_mode: Option<String>,
    /// The metadata `kagero-notice-seconds` of Google's machines.
    pub notice_seconds: Option<String>,
    /// The public address of the machine that asks.
    pub public_address: Option<String>,
}

/// Whether a request is for a metadata service, and not for a cloud's API.
pub fn is_metadata(request: &Request<Bytes>) -> bool {
    let path = request.uri().path();
    let prefixes = ["/metadata/", "/latest/", "/computeMetadata/"];
    prefixes.iter().any(|prefix| path.starts_with(prefix))
}

impl State {
    /// Answers a request from the machine named `caller`.
    pub fn answer(&mut self, caller: &str, request: &Request<Bytes>) -> Answer {
        if lacks_length(request) {
            return refuse(411, "the request must be chunked or have a content length");
        }
        if is_metadata(request) {
            if request.headers().contains_key("x-forwarded-for") {
                return refuse(400, "no proxies");
            }
            if let Some(code) = self.failures.pop() {
                return refuse(code, "try again");
            }
        } else {
            self.api_requests += 1;
            let pattern = self.throttled.as_deref();
            if let Some(answer) = pattern.and_then(|pattern| throttling::answer(request, pattern)) {
                return answer;
            }
        }
        match origin(request).as_str() {
            "https://shop.azurecr.io" => return registries::azure(self, request),
            "https://api.ecr.ap-south-1.amazonaws.com" | "https://ecr.ap-south-1.api.aws" => {
                return registries::aws(self, request);
            }
            "https://safe.vault.azure.net" => return vaults::azure(self, request),
            "https://secretsmanager.eu-north-1.amazonaws.com" => return vaults::aws(self, request),
            "https://secretmanager.googleapis.com" => return vaults::gcp(self, request),
            _ => {}
        }
        let path = request.uri().path();
        let link_local = "169.254.169.254";
        match path.split('/').nth(1) {
            Some("metadata") if is_for_host(request, &[link_local]) => {
                azure::metadata(self, caller, request)
            }
            Some("latest") if is_for_host(request, &[link_local, "[fd00:ec2::254]"]) => {
                aws::metadata(self, caller, request)
            }
            Some("computeMetadata") if is_for_host(request, &["metadata.google.internal"]) => {
                gcp::metadata(self, caller, request)
            }
            Some("subscriptions" | "operations")
                if is_for_host(request, &["management.azure.com"]) =>
            {
                azure::api(self, request)
            }
            Some("compute") if is_for_host(request, &["compute.googleapis.com"]) => {
                gcp::api(self, request)
            }
            Some("v3") if is_for_host(request, &["cloudresourcemanager.googleapis.com"]) => {
                gcp::permissions(self, request)
            }
            Some("") if request.method() == "POST" => aws::api(self, request),
            _ => refuse(404, "no such path"),
        }
    }

    /// Returns this machine's termination time, and records that the machine has received the notice.
    fn deliver_notice(&mut self, caller: &str) -> Option<Timestamp> {
        let deadline = self.terminations.get(caller).copied();
        if deadline.is_some() {
            self.notified.insert(caller.to_owned());
        }
        deadline
    }

    /// Starts an existing machine. Returns false if the cloud has no capacity.
    fn start(&mut self, name: &str) -> bool {
        if self.has_no_capacity {
            self.failed_starts.insert(name.to_owned());
            return false;
        }
        self.failed_starts.remove(name);
        let (_, power) = self.machines.get_mut(name).expect("the machine exists");
        if *power != Power::On {
            *power = Power::On;
            self.started.insert(name.to_owned());
        }
        true
    }

    /// How many more machines the quota allows.
    fn quota_left(&self) -> usize {
        let running = self
            .machines
            .values()
            .filter(|(_, power)| *power == Power::On);
        self.quota
            .map_or(usize::MAX, |quota| quota.saturating_sub(running.count()))
    }

    /// The names of the scale set's machines.
    fn set_members(&self) -> impl Iterator<Item = &String> {
        self.machines
            .keys()
            .filter(|name| name.starts_with("batch"))
    }

    /// Deletes machines of the scale set and shrinks it. Does nothing, and returns false, unless all are in the set.
    fn delete_members(&mut self, names: &[&str]) -> bool {
        if !names
            .iter()
            .all(|name| self.set_members().any(|member| member == name))
        {
            return false;
        }
        self.machines
            .retain(|name, _| !names.contains(&name.as_str()));
        self.scale_set_size = self
            .scale_set_size
            .map(|size| size.saturating_sub(names.len()));
        true
    }

    /// Whether the machines have an identity, and the request carries the currently valid token.
    fn is_authorized(&self, request: &Request<Bytes>) -> bool {
        !self.has_no_identity
            && header(request, "authorization") == format!("Bearer t{}", self.token)
    }
}

/// Whether a request must state that its body is empty, and does not. AWS's metadata service accepts such a request.
fn lacks_length(request: &Request<Bytes>) -> bool {
    matches!(request.method().as_str(), "POST" | "PUT" | "PATCH")
        && request.body().is_empty()
        && !request.headers().contains_key("content-length")
        && !request.headers().contains_key("transfer-encoding")
        && !request.uri().path().starts_with("/latest/")
}

/// Whether a request went to one of these hosts. Also true if the URI has no host, as in requests that arrive through
/// `server.rs`.
fn is_for_host(request: &Request<Bytes>, hosts: &[&str]) -> bool {
    let host = request.uri().host();
    host.is_none_or(|host| hosts.contains(&host))
}

/// The base URL of the requested service, for links that point back to it.
fn origin(request: &Request<Bytes>) -> String {
    let uri = request.uri();
    match (uri.scheme_str(), uri.authority()) {
        (Some(scheme), Some(authority)) => format!("{scheme}://{authority}"),
        _ => format!("http://{}", header(request, HOST.as_str())),
    }
}

fn header<'a>(request: &'a Request<Bytes>, name: &str) -> &'a str {
    let value = request.headers().get(name);
    let value = value.and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// Whether the query contains this `name=value` pair.
fn has_query_pair(request: &Request<Bytes>, pair: &str) -> bool {
    let (name, value) = pair.split_once('=').expect("a pair has an equals sign");
    query_value(request, name) == value
}

/// The decoded value of a query parameter; empty if there is none.
fn query_value(request: &Request<Bytes>, name: &str) -> String {
    let query = request.uri().query().unwrap_or_default();
    let pair = url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name);
    pair.map_or_default(|(_, value)| value.into_owned())
}

/// The page that `token` names, or else the first, and the next page's token. Like real ones, a token must be encoded.
fn page<T>(entries: impl Iterator<Item = T>, token: &str) -> (Vec<T>, Option<String>) {
    let first = token
        .strip_prefix("+/=")
        .and_then(|number| number.parse().ok())
        .unwrap_or(0);
    let mut entries = entries.skip(first);
    let page = entries.by_ref().take(PAGE_ENTRIES_MAX).collect();
    (
        page,
        entries
            .next()
            .map(|_| format!("+/={}", first + PAGE_ENTRIES_MAX)),
    )
}

/// The texts in a JSON array.
fn texts(array: &Value) -> impl Iterator<Item = &str> {
    array
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

/// The request's body as JSON; null if it is not JSON.
fn json_body(request: &Request<Bytes>) -> Value {
    serde_json::from_slice(request.body()).unwrap_or_default()
}

fn text_response(code: u16, text: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(text.into());
    *answer.status_mut() = StatusCode::from_u16(code).expect("callers pass valid status codes");
    answer
}

fn json_response(value: Value) -> Answer {
    json_with_status(200, value)
}

fn json_with_status(code: u16, value: Value) -> Answer {
    with_header(
        text_response(code, value.to_string()),
        "content-type",
        "application/json",
    )
}

/// An error response.
pub fn refuse(code: u16, message: &str) -> Answer {
    text_response(code, json!({ "error": message }).to_string())
}

fn with_header(mut answer: Answer, name: &'static str, value: &str) -> Answer {
    let value = HeaderValue::from_str(value).expect("names and addresses fit into headers");
    answer
        .headers_mut()
        .insert(HeaderName::from_static(name), value);
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(url: &str, header: (&'static str, &'static str)) -> Request<Bytes> {
        let request = Request::get(url).header(header.0, header.1);
        request.body(Bytes::new()).expect("the request is valid")
    }

    #[test]
    fn a_metadata_service_requires_the_right_host_and_header() {
        const EVENTS: &str = "/metadata/scheduledevents?api-version=2020-07-01";
        let mut state = State::default();
        let mut status_code = |host: &str, header| {
            let request = get(&format!("{host}{EVENTS}"), header);
            state.answer("n1", &request).status().as_u16()
        };
        assert_eq!(
            status_code("http://169.254.169.254", ("metadata", "true")),
            200
        );
        assert_eq!(
            status_code("", ("metadata", "true")),
            200,
            "a URI without a host is accepted"
        );
        assert_eq!(status_code("http://example.com", ("metadata", "true")), 404);
        assert_eq!(
            status_code("http://169.254.169.254", ("accept", "*/*")),
            400
        );
    }

    #[test]
    fn an_empty_post_without_a_length_gets_411() {
        let request = Request::post("/compute/start").body(Bytes::new());
        let answer = State::default().answer("n1", &request.expect("the request is valid"));
        assert_eq!(answer.status(), StatusCode::LENGTH_REQUIRED);
    }
}
