//! Serves `kubectl logs`, `exec`, `attach` and `port-forward` for this node's pods, and the node's reports.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_interfaces::exec::{AttachSpec, Exec, ExecError, ExecSpec};
use kagero_interfaces::runtime::{LOG_PIECES_MAX, LogPieces, LogQuery};
use kagero_protocol::messages::{LogOptions, LogStream};
use kagero_protocol::node_messages::ReadLog;
use kagero_protocol::streams::{ConnectStream, OpenStream, StreamTarget};
use kagero_replica::cancellation::Cancellable;
use kagero_resource::Status;

use super::NodeAgent;

/// The timeout for opening a log. It is shorter than the caller's timeout, so that the caller receives a precise error.
const OPEN_LOG_TIMEOUT: Duration = Duration::from_secs(8);

impl Handler<ReadLog> for NodeAgent {
    type Result = Cancellable<Result<LogStream, Status>>;

    fn handle(&mut self, request: ReadLog, _: &mut Self::Context) -> Self::Result {
        let options = request.options;
        let id = self
            .agent
            .container_id(&request.uid, &request.container, options.previous);
        let (container, pod) = (request.container, request.pod);
        let Some(id) = id else {
            let qualifier = if options.previous {
                "previous terminated "
            } else {
                ""
            };
            let message = format!(
                "{qualifier}container {container:?} in pod {pod:?} not found or waiting to start"
            );
            return Cancellable::new(std::future::ready(Err(bad_request(message))));
        };
        let since = options.since_seconds.map(|seconds| {
            let seconds =
                jiff::SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(i64::MAX));
            let wall_time = self.clock.wall_time();
            wall_time
                .saturating_sub(seconds)
                .unwrap_or(jiff::Timestamp::MIN)
        });
        let query = LogQuery {
            follow: options.follow,
            timestamps: options.timestamps,
            tail_lines: options.tail_lines,
            since,
        };
        let runtime = Rc::clone(&self.runtime);
        Cancellable::new(async move {
            let open_log = runtime.open_log(&id, &query);
            let open_result = tokio::time::timeout(OPEN_LOG_TIMEOUT, open_log).await;
            let timeout_error =
                |_| Status::internal("the container engine does not answer: no log");
            let pieces = open_result.map_err(timeout_error)?;
            let pieces = pieces.map_err(|error| bad_request(error.to_string()))?;
            Ok(forward_log(pieces, &options))
        })
    }
}

impl Handler<ConnectStream> for NodeAgent {
    type Result = Cancellable<Result<Exec, Status>>;

    fn handle(
        &mut self,
        ConnectStream(request): ConnectStream,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        let Some(woken) = self.wake_for_stream(&request.uid, ctx) else {
            return self.handle(ConnectAwake(request), ctx);
        };
        let me = ctx.address();
        Cancellable::new(async move {
            let guard = woken.await;
            let connected = me.send(ConnectAwake(request)).await;
            let stopping = |_| Status::unavailable("the pod's node is stopping");
            Ok(guard.during(connected.map_err(stopping)??))
        })
    }
}

/// Like [`ConnectStream`], for a pod that does not sleep.
#[derive(Message)]
#[rtype(result = "Result<Exec, Status>")]
struct ConnectAwake(OpenStream);

impl Handler<ConnectAwake> for NodeAgent {
    type Result = Cancellable<Result<Exec, Status>>;

    fn handle(
        &mut self,
        ConnectAwake(request): ConnectAwake,
        _: &mut Self::Context,
    ) -> Self::Result {
        let (uid, runtime) = (&request.uid, Rc::clone(&self.runtime));
        let use_previous_instance = false;
        let not_running_error = |what: String| {
            let message = format!("{what} of pod {:?} does not run", request.pod);
            Cancellable::new(std::future::ready(Err(bad_request(message))))
        };
        match request.target {
            StreamTarget::Node(report) => {
                let reporter = self.reporter.clone();
                let computing = reporter
                    .map(|reporter| reporter.report(report, &self.agent, &self.driver_gauges()));
                let no_reports = || Status::unavailable("this node serves no metrics");
                Cancellable::new(async move { computing.ok_or_else(no_reports)?.await })
            }
            StreamTarget::Port(port) => {
                let Some(id) = self.agent.sandbox_id(uid) else {
                    return not_running_error("the sandbox".to_owned());
                };
                Cancellable::new(async move {
                    runtime.connect(&id, port).await.map_err(exec_error_status)
                })
            }
            StreamTarget::Exec {
                container,
                command,
                stdin,
                terminal,
            } => {
                let id = self
                    .agent
                    .container_id(uid, &container, use_previous_instance);
                let Some(id) = id else {
                    return not_running_error(format!("container {container:?}"));
                };
                let spec = ExecSpec {
                    command,
                    stdin,
                    terminal,
                };
                Cancellable::new(async move {
                    runtime.exec(&id, &spec).await.map_err(exec_error_status)
                })
            }
            StreamTarget::Attach { container, stdin } => {
                let id = self
                    .agent
                    .container_id(uid, &container, use_previous_instance);
                let definition = self.agent.definition(uid, &container);
                let Some((id, definition)) = id.zip(definition) else {
                    return not_running_error(format!("container {container:?}"));
                };
                let spec = AttachSpec {
                    stdin: stdin && definition.stdin == Some(true),
                    stdin_once: definition.stdin_once == Some(true),
                    terminal: definition.tty == Some(true),
                };
                Cancellable::new(async move {
                    runtime.attach(&id, &spec).await.map_err(exec_error_status)
                })
            }
        }
    }
}

fn exec_error_status(error: ExecError) -> Status {
    match error {
        ExecError::NotRunning(_) | ExecError::Unsupported(_) => bad_request(error.to_string()),
        // The same wording as in the kubelet.
        ExecError::Command(_) => {
            Status::internal(format!("error executing command in container: {error}"))
        }
        ExecError::Unreachable(_) | ExecError::Engine(_) => Status::internal(error.to_string()),
    }
}

fn bad_request(message: String) -> Status {
    Status::bad_request(message)
}

/// Converts the runtime's log into the API's stream. The stream ends after `limit_bytes`.
fn forward_log(mut pieces: LogPieces, options: &LogOptions) -> LogStream {
    let (sender, receiver) = tokio::sync::mpsc::channel(LOG_PIECES_MAX);
    let mut bytes_left = options.limit_bytes.unwrap_or(u64::MAX);
    kagero_interfaces::task::spawn(async move {
        // End the stream when the client disconnects, even while nothing is logged.
        while bytes_left > 0 {
            let piece = tokio::select! {
                biased;
                () = sender.closed() => return,
                piece = pieces.recv() => piece,
            };
            let piece = match piece {
                Some(Ok(mut piece)) => {
                    piece.truncate(usize::try_from(bytes_left).unwrap_or(usize::MAX));
                    bytes_left -= piece.len() as u64;
                    Ok(piece)
                }
                Some(Err(error)) => Err(bad_request(error.to_string())),
                None => return,
            };
            if sender.send(piece).await.is_err() {
                return;
            }
        }
    });
    receiver
}
