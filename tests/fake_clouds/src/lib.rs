//! The metadata services and APIs of Azure, AWS and Google Cloud in one fake, as strict as the public documentation says:
//! about headers, versions, hosts, tokens that end, and who may ask.
//!
//! [`State::answer`] is a pure function: no clock, no socket, no chance. The library's tests and `tests/spot` serve it on
//! loopback (`server.rs`), the simulation calls it. It does not check AWS' signature itself, only who signed what for which
//! service.

mod aws;
pub mod azure;
mod gcp;
pub mod server;
pub mod vaults;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use jiff::Timestamp;
use serde_json::{Value, json};

/// An answer with its whole body.
pub type Answer = Response<Bytes>;

/// Whether a machine runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// It runs, or is starting.
    On,
    /// It is stopping.
    Between,
    /// It is stopped.
    Off,
}

/// What the clouds know, and how they answer.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Machines with their pool and power.
    pub machines: BTreeMap<String, (Option<&'static str>, Power)>,
    /// When which machines will be taken away.
    pub ends: BTreeMap<String, Timestamp>,
    /// Machines that have asked since their end was announced.
    pub heard: BTreeSet<String>,
    /// More of Azure's events: see [`azure::event`].
    pub events: Vec<Value>,
    /// What AWS says of a rebalance.
    pub rebalance: Option<String>,
    /// What Google says of maintenance.
    pub maintenance: Option<&'static str>,
    /// How many machines the scale set `batch` shall have, if there is one. Its machines are those whose names begin so.
    pub set: Option<usize>,
    /// Azure's events that were acknowledged.
    pub acknowledged: Vec<String>,
    /// Answers with which the next requests to a metadata service fail.
    pub failures: Vec<u16>,
    /// How long the next question for Azure's events takes. Whoever serves the fake waits.
    pub slow_first: Option<Duration>,
    /// The number of the token that is valid now. All clouds count the same one.
    pub token: u32,
    /// The machines have no identity, so they may not use the API.
    pub is_closed: bool,
    /// No machine can be started for lack of room.
    pub full: bool,
    /// Only EC2 itself may start machines.
    pub only_cloud_starts: bool,
    /// Machines that somebody has started.
    pub started: BTreeSet<String>,
    /// Machines whose last start found no room, which Azure and Google tell only later.
    pub refused: BTreeSet<String>,
    /// The cluster's secret.
    pub vault: vaults::Vault,
}

/// Whether a request is for the metadata service, which is on the machine's own host.
pub fn is_metadata(request: &Request<Bytes>) -> bool {
    let path = request.uri().path();
    let starts = ["/metadata/", "/latest/", "/computeMetadata/"];
    starts.iter().any(|start| path.starts_with(start))
}

impl State {
    /// Answers a request of one of the machines.
    pub fn answer(&mut self, asker: &str, request: &Request<Bytes>) -> Answer {
        if is_metadata(request) {
            if request.headers().contains_key("x-forwarded-for") {
                return refuse(400, "no proxies");
            }
            if let Some(code) = self.failures.pop() {
                return refuse(code, "try again");
            }
        }
        match origin(request).as_str() {
            "https://safe.vault.azure.net" => return vaults::azure(self, request),
            "https://secretsmanager.eu-north-1.amazonaws.com" => return vaults::aws(self, request),
            "https://secretmanager.googleapis.com" => return vaults::gcp(self, request),
            _ => {}
        }
        let path = request.uri().path();
        let local = "169.254.169.254";
        match path.split('/').nth(1) {
            Some("metadata") if is_at(request, &[local]) => azure::metadata(self, asker, request),
            Some("latest") if is_at(request, &[local, "[fd00:ec2::254]"]) => {
                aws::metadata(self, asker, request)
            }
            Some("computeMetadata") if is_at(request, &["metadata.google.internal"]) => {
                gcp::metadata(self, asker, request)
            }
            Some("subscriptions" | "operations") if is_at(request, &["management.azure.com"]) => {
                azure::api(self, request)
            }
            Some("compute") if is_at(request, &["compute.googleapis.com"]) => {
                gcp::api(self, request)
            }
            Some("") if request.method() == "POST" => aws::api(self, request),
            _ => refuse(404, "no such path"),
        }
    }

    /// When this machine will be taken away. Notes that it knows.
    fn end(&mut self, asker: &str) -> Option<Timestamp> {
        let end = self.ends.get(asker).copied();
        if end.is_some() {
            self.heard.insert(asker.to_owned());
        }
        end
    }

    /// Starts a machine that exists, if there is room.
    fn start(&mut self, name: &str) -> bool {
        if self.full {
            self.refused.insert(name.to_owned());
            return false;
        }
        self.refused.remove(name);
        let (_, power) = self.machines.get_mut(name).expect("it exists");
        if *power != Power::On {
            *power = Power::On;
            self.started.insert(name.to_owned());
        }
        true
    }

    /// Whether the API's token is the newest one.
    fn is_allowed(&self, request: &Request<Bytes>) -> bool {
        !self.is_closed && header(request, "authorization") == format!("Bearer t{}", self.token)
    }
}

/// Whether a request went to one of these hosts. Over loopback its address does not say.
fn is_at(request: &Request<Bytes>, hosts: &[&str]) -> bool {
    let host = request.uri().host();
    host.is_none_or(|host| hosts.contains(&host))
}

/// Where the asked service is, for links that lead back to it.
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

/// Whether a part of the query is exactly this.
fn asks(request: &Request<Bytes>, query: &str) -> bool {
    let all = request.uri().query().unwrap_or_default();
    all.split('&').any(|part| part == query)
}

/// The body as JSON; null if it is none.
fn sent(request: &Request<Bytes>) -> Value {
    serde_json::from_slice(request.body()).unwrap_or_default()
}

fn say(code: u16, text: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(text.into());
    *answer.status_mut() = StatusCode::from_u16(code).expect("a valid code");
    answer
}

fn tell(value: Value) -> Answer {
    say(200, value.to_string())
}

/// A refusal.
pub fn refuse(code: u16, why: &str) -> Answer {
    say(code, json!({ "error": why }).to_string())
}

fn with(mut answer: Answer, name: &'static str, value: &str) -> Answer {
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
        request.body(Bytes::new()).expect("a valid request")
    }

    #[test]
    fn a_metadata_service_answers_at_its_own_address_and_with_its_header_only() {
        const EVENTS: &str = "/metadata/scheduledevents?api-version=2020-07-01";
        let mut state = State::default();
        let mut ask = |host: &str, header| {
            let request = get(&format!("{host}{EVENTS}"), header);
            state.answer("n1", &request).status().as_u16()
        };
        assert_eq!(ask("http://169.254.169.254", ("metadata", "true")), 200);
        assert_eq!(ask("", ("metadata", "true")), 200, "over loopback");
        assert_eq!(ask("http://example.com", ("metadata", "true")), 404);
        assert_eq!(ask("http://169.254.169.254", ("accept", "*/*")), 400);
    }
}
