//! What the controller of tenants sees. Simulated containers run no program, so a stand-in answers for a tenant's API: it has
//! a leader while most of its members' containers run. A run has one tenant at a time, and no partition hides it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::Full;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use kagero_client::access::Credentials;
use kagero_client::push::Package;
use kagero_client::status;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::{BoxStream, Listener, Network};
use kagero_raft::PeerId;
use kagero_resource::cache::nodes::{CONTACT, INCARNATION};
use serde_json::{Map, Value, json};

use crate::world::World;

/// A member serves this long after its container has started.
const JOIN_TIME: Duration = Duration::from_secs(2);
const PIPE_BYTES: usize = 16 << 10;

/// The machine of each member that serves, by the member's name.
pub fn serving_members(world: &World) -> BTreeMap<String, String> {
    let mut members = BTreeMap::new();
    for name in world.machines() {
        world.machine(name).with(|contents| {
            for (id, writer) in &contents.writers {
                if let Some((_, claim)) = writer.claim.split_once('/')
                    && let Some((member, _)) = claim.split_once("-disk-")
                    && contents.start_times[id] + JOIN_TIME <= world.elapsed()
                {
                    members.insert(member.to_owned(), name.to_owned());
                }
            }
        });
    }
    members
}

/// The surroundings of the controller on one machine.
pub struct ControllerProgram {
    /// Has the members' containers.
    pub world: World,
    /// The controller's machine.
    pub machine: String,
    /// That of the controller's process.
    pub entropy: Entropy,
}

impl kagero_tenant::Program for ControllerProgram {
    fn package(&self) -> anyhow::Result<Package> {
        anyhow::bail!("the controller pushes no image")
    }

    fn check_settings(&self, _: &Map<String, Value>) -> Result<(), String> {
        Ok(())
    }

    fn wall_time(&self) -> Timestamp {
        self.world.machine(&self.machine).clock().wall_time()
    }

    fn entropy(&self) -> Entropy {
        self.entropy.clone()
    }

    fn network(&self, _: &Credentials, _: &str) -> anyhow::Result<Rc<dyn Network>> {
        Ok(Rc::new(Members(self.world.clone())))
    }
}

#[derive(Clone)]
struct Members(World);

#[async_trait(?Send)]
impl Network for Members {
    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let address = address
            .parse::<SocketAddr>()
            .map_err(io::Error::other)?
            .ip();
        let mut machines = serving_members(&self.0).into_values();
        if !machines.any(|machine| self.0.plan().address(&machine) == Some(address)) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let ((near, far), members) = (tokio::io::duplex(PIPE_BYTES), self.clone());
        let service = service_fn(move |request: Request<_>| {
            std::future::ready(Ok::<_, Infallible>(members.respond(request.uri().path())))
        });
        kagero_interfaces::task::spawn(async move {
            let mut server = hyper::server::conn::http1::Builder::new();
            // An error means that the controller has gone.
            _ = server
                .auto_date_header(false)
                .serve_connection(TokioIo::new(far), service)
                .await;
        });
        Ok(Box::new(near))
    }
}

impl Members {
    fn respond(&self, path: &str) -> Response<Full<Bytes>> {
        let size = self.0.plan().tenant_members.unwrap_or_default();
        let serving = serving_members(&self.0);
        let leader = serving.keys().next().filter(|_| serving.len() > size / 2);
        let members = (1..=size as u64)
            .map(|number| (format!("member-{number}"), PeerId(number).to_string()));
        let member = |(name, id): (String, String)| {
            let role = if Some(&name) == leader {
                "leader"
            } else {
                "voter"
            };
            let silent_ms = if serving.contains_key(&name) {
                0
            } else {
                60_000
            };
            json!({"name": name, "incarnation": id, "address": "", "api": "", "role": role, "matched": 1, "lag": 0, "silentMs": silent_ms})
        };
        let node = |(name, id): (String, String)| {
            let contact = json!({"name": name, "address": "", "api": "", "machineId": "", "bootId": "", "mayVote": true, "labels": {}, "keepsCopy": true});
            json!({"metadata": {"name": name, "annotations": {INCARNATION: id, CONTACT: contact.to_string()}}})
        };
        let (code, body) = match path {
            "/livez" => (StatusCode::OK, json!("ok")),
            _ if leader.is_none() => (StatusCode::SERVICE_UNAVAILABLE, json!({})),
            status::PATH => {
                let members: Vec<Value> = members.map(member).collect();
                let status = json!({"clusterId": "1", "epoch": 0, "term": 1, "leader": leader, "votersWanted": size, "revision": 1, "keys": 1, "members": members});
                (StatusCode::OK, status)
            }
            "/api/v1/nodes" => (
                StatusCode::OK,
                json!({"metadata": {}, "items": members.map(node).collect::<Vec<_>>()}),
            ),
            _ => (StatusCode::NOT_FOUND, json!({})),
        };
        let mut response = Response::new(Full::from(body.to_string()));
        *response.status_mut() = code;
        response
    }
}
