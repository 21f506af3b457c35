//! `kubectl port-forward`: connects a client to ports of a pod, with one stream for each forwarded connection.
//!
//! kubectl sends SPDY frames inside WebSocket messages; before version 1.31 it sends plain SPDY. The Python client and
//! the Rust crate `kube` list the ports in the URL's query, and use two WebSocket channels for each port: one for data
//! and one for errors.

mod by_channels;
mod by_spdy;

use std::io;

use actix_web::{HttpResponse, web};
use bytes::Bytes;
use kagero_api::ports::open_stream_message;
use kagero_interfaces::exec::{Exec, ExecError, ExecOutput};
use kagero_interfaces::network::BoxStream;
use kagero_protocol::streams::{OpenStream, StreamTarget};
use kagero_resource::Status;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::channels::{V4, V4_BASE64};
use super::upgrade::{HEARTBEAT_INTERVAL, UpgradeRequest, upgrade_required};
use super::websocket::{self, Incoming};
use crate::context::{Context, ask};
use crate::objects::read;
use crate::request::call::Call;
use crate::request::query::Query;

// The subprotocols that a client may choose, beside those of channels.
const SPDY_IN_WEBSOCKET: &str = "SPDY/3.1+portforward.k8s.io";
const PLAIN_SPDY: &str = "portforward.k8s.io";

/// The most ports in a query. Each port uses two of the 256 channels.
const PORTS_MAX: usize = 128;
/// How many pieces of data a queue holds. There is one queue to the client, and one queue to the pod for each
/// connection.
const QUEUED_PIECES_MAX: usize = 4;
/// The most bytes that are buffered between the SPDY frames and the WebSocket messages that carry them.
const TUNNEL_BYTES_MAX: usize = 64 << 10;
/// The most bytes of SPDY data in one WebSocket message.
const TUNNEL_PIECE_BYTES_MAX: usize = 16 << 10;

/// Handles a request to `…/pods/<name>/portforward`. Newer clients use GET, and older clients use POST.
pub(crate) async fn connect(call: Call) -> Result<HttpResponse, Status> {
    let open_message = read::extract_newest(&call, open_message_for).await?;
    let upgrade_request =
        UpgradeRequest::of(call.request.headers()).ok_or_else(upgrade_required)?;
    let protocol = match upgrade_request {
        UpgradeRequest::WebSocket { .. } => {
            upgrade_request.choose(&[SPDY_IN_WEBSOCKET, V4_BASE64, V4])?
        }
        UpgradeRequest::Spdy { .. } => upgrade_request.choose(&[PLAIN_SPDY])?,
    };
    let ports = match protocol {
        V4 | V4_BASE64 => parse_ports(&call.query)?,
        _ => Vec::new(),
    };
    let options = json!({"ports": ports});
    call.admit_connect("PodPortForwardOptions", options).await?;
    let reservation = call.context.budget.reserve_stream()?;
    let metrics_guard = call.begin_connect();
    let pod = TargetPod {
        context: call.context.clone(),
        open_message,
    };
    let switch = call.upgrade();
    let response = switch.accept(&upgrade_request, protocol, async move |stream| {
        let _guards = (reservation, metrics_guard);
        let result = match protocol {
            V4 | V4_BASE64 => by_channels::serve(stream, protocol, &pod, ports).await,
            SPDY_IN_WEBSOCKET => serve_spdy_tunnel(stream, &pod).await,
            _ => by_spdy::serve(stream, &pod).await,
        };
        if let Err(error) = result {
            tracing::debug!(%error, "a client of a pod's port disconnected");
        }
    });
    Ok(response)
}

/// The message that opens a stream to a port of `pod`. Fails unless the pod is running.
fn open_message_for(pod: &Value) -> Result<OpenStream, Status> {
    // Port 0 is a placeholder. Each forwarded connection sets its own port.
    let open_message = open_stream_message(pod, StreamTarget::Port(0))?;
    if pod["status"]["phase"] != "Running" {
        let (name, phase) = (&open_message.pod, &pod["status"]["phase"]);
        let message = format!(
            "unable to forward port because pod {name} is not running: its phase is {phase}"
        );
        return Err(Status::bad_request(message));
    }
    Ok(open_message)
}

/// The ports of a query: `ports=80&ports=81,82`.
fn parse_ports(query: &Query) -> Result<Vec<u16>, Status> {
    let values = query.all("ports").flat_map(|values| values.split(','));
    let port = |value: &str| {
        let port = value.parse::<u16>().ok().filter(|port| *port > 0);
        port.ok_or_else(|| Status::bad_request(format!("unable to parse {value:?} as a port")))
    };
    let ports = values.map(port).collect::<Result<Vec<_>, _>>()?;
    match ports.len() {
        0 => Err(Status::bad_request("query parameter \"ports\" is required")),
        1..=PORTS_MAX => Ok(ports),
        _ => Err(Status::bad_request(format!("more than {PORTS_MAX} ports"))),
    }
}

/// The pod that connections are forwarded to.
#[derive(Clone)]
struct TargetPod {
    context: web::Data<Context>,
    open_message: OpenStream,
}

/// An event of one forwarded connection: data from the pod, or the end of the connection.
enum PortEvent {
    Data(Bytes),
    /// The connection has ended. Holds the error message, if there was an error.
    Ended(Option<String>),
}

impl TargetPod {
    /// Connects to a port, and carries data in both directions until the pod has sent everything.
    async fn forward_port(
        self,
        port: u16,
        mut input: mpsc::Receiver<Bytes>,
        mut emit: impl AsyncFnMut(PortEvent),
    ) {
        let OpenStream { pod, uid, .. } = &self.open_message;
        let failed = |why: String| {
            let message = format!("error forwarding port {port} to pod {pod}, uid {uid}: {why}");
            PortEvent::Ended(Some(message))
        };
        let open_message = OpenStream {
            target: StreamTarget::Port(port),
            ..self.open_message.clone()
        };
        let _reservation = match self.context.budget.reserve_stream() {
            Ok(reservation) => reservation,
            Err(status) => return emit(failed(status.message)).await,
        };
        // A connection to a port has the same interface as a command: `stdin` goes to the pod, and `Stdout` comes back.
        let (stdin, mut output) = match ask(&self.context.state.streams, open_message).await {
            Ok(Ok(Exec { stdin, output, .. })) => (stdin, output),
            Ok(Err(status)) | Err(status) => return emit(failed(status.message)).await,
        };
        let forward_input = async {
            if let Some(stdin) = stdin {
                while let Some(bytes) = input.recv().await {
                    if stdin.send(bytes).await.is_err() {
                        break;
                    }
                }
            }
            // The pod may still send data after the client has finished sending.
            std::future::pending::<()>().await;
        };
        let forward_output = async {
            let end = loop {
                match output.recv().await {
                    Some(ExecOutput::Stdout(bytes)) => emit(PortEvent::Data(bytes)).await,
                    // After an error kubectl forwards no further connection, and PostgreSQL resets each one with TLS.
                    Some(ExecOutput::Ended(Ok(_) | Err(ExecError::Unreachable(_)))) | None => {
                        break PortEvent::Ended(None);
                    }
                    Some(ExecOutput::Ended(Err(error))) => break failed(error.to_string()),
                    Some(ExecOutput::Stderr(_)) => {}
                }
            };
            emit(end).await;
        };
        tokio::select! {
            biased;
            () = forward_output => {}
            () = forward_input => {}
        }
    }
}

/// Carries SPDY frames inside of WebSocket messages.
async fn serve_spdy_tunnel(stream: BoxStream, pod: &TargetPod) -> io::Result<()> {
    let (tunnel_end, spdy_end) = tokio::io::duplex(TUNNEL_BYTES_MAX);
    let (read, write) = tokio::io::split(stream);
    let (mut from_spdy, mut to_spdy) = tokio::io::split(tunnel_end);
    let (pings, mut pending_pings) = mpsc::channel(QUEUED_PIECES_MAX);
    let forward_input = async {
        let mut reader = websocket::Reader::new(read);
        while let Some(incoming) = reader.next().await? {
            match incoming {
                Incoming::Piece { bytes, .. } => to_spdy.write_all(&bytes).await?,
                // If the queue is full, a pong is about to be sent anyway.
                Incoming::Ping(ping) => drop(pings.try_send(ping)),
            }
        }
        Ok::<_, io::Error>(())
    };
    let forward_output = async {
        let mut writer = websocket::Writer::new(write);
        let mut bytes = vec![0; TUNNEL_PIECE_BYTES_MAX];
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(ping) = pending_pings.recv() => writer.pong(&ping).await?,
                _ = heartbeat.tick() => writer.pong(b"").await?,
                result = from_spdy.read(&mut bytes) => match result? {
                    0 => return writer.close().await,
                    length => writer.send(&bytes[..length]).await?,
                },
            }
        }
    };
    tokio::select! {
        biased;
        result = forward_input => result,
        result = forward_output => result,
        result = by_spdy::serve(Box::new(spdy_end), pod) => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_parsed_from_lists_and_repeated_parameters() {
        let parse = |text: &str| parse_ports(&Query::parse(text).unwrap());
        assert_eq!(parse("ports=80&ports=81,82").unwrap(), [80, 81, 82]);
        for bad in ["", "ports=", "ports=0", "ports=x", "ports=70000"] {
            assert_eq!(parse(bad).unwrap_err().code, 400, "{bad}");
        }
    }
}
