//! Streams containers' logs: finds the container, then forwards what its node sends.
//!
//! The error messages are the same as in Kubernetes, for example if the container has not started yet.

mod by_websocket;
mod kept;

use actix_web::HttpResponse;
use bytes::Bytes;
use futures::future::Abortable;
use futures::stream;
use kagero_protocol::messages::{LogOptions, LogStream, OpenLog};
use kagero_resource::Status;
use kagero_resource::cache::sleep::ASLEEP;
use kagero_resource::limits::truncated;
use serde_json::Value;
use tokio::sync::mpsc;

use super::upgrade::UpgradeRequest;
use crate::objects::read;
use crate::request::call::Call;
use crate::request::query::Query;
use crate::response::answer::with_warning;
use crate::transport::connections::ConnectionSlot;

type LogPiece = Result<Bytes, Status>;

/// Handles `GET …/pods/<name>/log`.
pub(crate) async fn logs(call: Call) -> Result<HttpResponse, Status> {
    let options = parse_options(&call.query, call.context.wall_time())?;
    let container = call.query.text("container").to_owned();
    let select = move |pod: &Value| {
        let open = open_message_for(pod, &container, options)?;
        Ok(open.map(|open| (kept::Keys::of(pod, &open), open)))
    };
    let Some((keys, open_message)) = read::extract_newest(&call, select).await? else {
        // Kubernetes sends an empty log for a pod without a node.
        return Ok(crate::response::answer::text(Bytes::new()));
    };
    let upgrade = UpgradeRequest::of(call.request.headers());
    let upgrade = upgrade.filter(|request| matches!(request, UpgradeRequest::WebSocket { .. }));
    let protocol = upgrade
        .as_ref()
        .map(|request| request.choose(&by_websocket::PROTOCOLS));
    let protocol = protocol.transpose()?;
    let reservation = call.context.budget.reserve_stream()?;
    let (log, warning) = kept::open(&call, open_message, keys).await?;
    let peer = call.request.peer_addr();
    let client_ip = peer.map_or([0; 4].into(), |peer| peer.ip());
    let (slot, registration) = call.context.log_readers.add(client_ip);
    slot.activity().set_user(&call.context.flow);
    let abort_handle = registration.handle(); // Aborted if too many logs are read at once.
    let (sender, receiver) = mpsc::channel(1);
    kagero_interfaces::task::spawn(async move {
        let _reservation = reservation;
        Abortable::new(forward_log(log, sender, slot), registration).await
    });
    let metrics_guard = call.begin_connect();
    if let Some((upgrade, protocol)) = upgrade.zip(protocol) {
        let switch = call.upgrade();
        let response = switch.accept(&upgrade, protocol, async move |stream| {
            let _guard = metrics_guard;
            let is_aborted = || abort_handle.is_aborted();
            if let Err(error) = by_websocket::send(stream, protocol, receiver, is_aborted).await {
                tracing::debug!(%error, "a reader of a log disconnected");
            }
        });
        return Ok(with_warning(response, warning));
    }
    // The client may pause for hours.
    let guards = (
        metrics_guard,
        call.context.connection.write_timeout.disable(),
    );
    let pieces = stream::unfold((receiver, guards), move |(mut log, guards)| {
        let abort_handle = abort_handle.clone();
        async move {
            let piece = match log.recv().await {
                Some(piece) => piece,
                // Another reader has taken this reader's place. Send an error, so that the client does not think the
                // log has ended.
                None if abort_handle.is_aborted() => {
                    Err(Status::too_many_requests("too many logs are being read", 1))
                }
                None => return None,
            };
            Some((piece, (log, guards)))
        }
    });
    let response = HttpResponse::Ok()
        .content_type("text/plain; charset=utf-8")
        .streaming(pieces);
    Ok(with_warning(response, warning))
}

/// The message that opens the log of the `requested` container; `None` if the pod has no node.
fn open_message_for(
    pod: &Value,
    requested: &str,
    options: LogOptions,
) -> Result<Option<OpenLog>, Status> {
    let container = select_container(pod, requested)?;
    let Some(node) = pod["spec"]["nodeName"].as_str() else {
        return Ok(None);
    };
    check_has_log(pod, &container, options.previous)?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Ok(Some(OpenLog {
        node: node.to_owned(),
        namespace: text(&pod["metadata"]["namespace"]),
        pod: text(&pod["metadata"]["name"]),
        uid: text(&pod["metadata"]["uid"]),
        container,
        options,
    }))
}

/// Forwards a log until it ends, its reader disconnects, or this task is aborted in favour of another reader. The
/// buffered data is then freed, even if the reader never reads it. `slot` is the reader's place among the limited
/// number of log readers.
async fn forward_log(mut log: LogStream, reader: mpsc::Sender<LogPiece>, slot: ConnectionSlot) {
    loop {
        let piece = tokio::select! {
            biased;
            () = reader.closed() => return,
            piece = log.recv() => piece,
        };
        let Some(piece) = piece else { return };
        if reader.send(piece).await.is_err() {
            return;
        }
        // Reset the idle time of this reader. If there are too many readers, idle ones are evicted first.
        drop(slot.activity().begin());
    }
}

fn parse_options(query: &Query, now: jiff::Timestamp) -> Result<LogOptions, Status> {
    let options = LogOptions {
        follow: query.flag("follow"),
        previous: query.flag("previous"),
        timestamps: query.flag("timestamps"),
        tail_lines: query.number("tailLines")?,
        since_seconds: parse_since(query, now)?,
        limit_bytes: query.number("limitBytes")?,
    };
    for (name, value) in [
        ("sinceSeconds", options.since_seconds),
        ("limitBytes", options.limit_bytes),
    ] {
        if value == Some(0) {
            let message = format!("{name}: Invalid value: 0: must be greater than 0");
            return Err(Status::bad_request(message));
        }
    }
    Ok(options)
}

/// The value of `sinceSeconds`, or `sinceTime` converted to seconds before now, rounded up so that no line is missing.
fn parse_since(query: &Query, now: jiff::Timestamp) -> Result<Option<u64>, Status> {
    let time = query.text("sinceTime");
    if time.is_empty() {
        return query.number("sinceSeconds");
    }
    if query.get("sinceSeconds").is_some() {
        let message = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        return Err(Status::bad_request(message));
    }
    let time: jiff::Timestamp = time.parse().map_err(|error: jiff::Error| {
        let (time, error) = (truncated(time), truncated(&error.to_string()));
        Status::bad_request(format!("sinceTime: Invalid value: {time:?}: {error}"))
    })?;
    let seconds = now.as_second().saturating_sub(time.as_second());
    Ok(Some(u64::try_from(seconds).unwrap_or(0) + 1))
}

fn container_names(pod: &Value, field: &str) -> Vec<String> {
    let containers = pod["spec"][field].as_array().map_or(&[][..], Vec::as_slice);
    let names = containers.iter().filter_map(|c| c["name"].as_str());
    names.map(str::to_owned).collect()
}

/// The name of the requested container. If `requested` is empty, the name of the pod's only container.
pub(crate) fn select_container(pod: &Value, requested: &str) -> Result<String, Status> {
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let containers = container_names(pod, "containers");
    let init = container_names(pod, "initContainers");
    let ephemeral = container_names(pod, "ephemeralContainers");
    if !requested.is_empty() {
        let mut all = containers.iter().chain(&init).chain(&ephemeral);
        if all.any(|name| name == requested) {
            return Ok(requested.to_owned());
        }
        let requested = truncated(requested);
        let message = format!("container {requested} is not valid for pod {name}");
        return Err(Status::bad_request(message));
    }
    if let [only] = containers.as_slice() {
        return Ok(only.clone());
    }
    let containers = containers.join(" ");
    let init_hint = match init.join(" ") {
        init if init.is_empty() => init,
        init => format!(" or one of the init containers: [{init}]"),
    };
    Err(Status::bad_request(format!(
        "a container name must be specified for pod {name}, choose one of: [{containers}]{init_hint}"
    )))
}

/// Fails with the kubelet's message if the container has no log yet. `previous` asks for the log of the container's
/// previous run.
fn check_has_log(pod: &Value, container: &str, previous: bool) -> Result<(), Status> {
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let status_fields = [
        "containerStatuses",
        "initContainerStatuses",
        "ephemeralContainerStatuses",
    ];
    let mut statuses = status_fields
        .iter()
        .filter_map(|field| pod["status"][*field].as_array())
        .flatten();
    let Some(status) = statuses.find(|status| status["name"] == container) else {
        let message = format!("container {container:?} in pod {name:?} is not available");
        return Err(Status::bad_request(message));
    };
    let (state, last_termination) = (&status["state"], &status["lastState"]["terminated"]);
    if previous && last_termination.is_null() {
        let message =
            format!("previous terminated container {container:?} in pod {name:?} not found");
        return Err(Status::bad_request(message));
    }
    let has_log = !last_termination.is_null()
        || !state["running"].is_null()
        || state["waiting"]["reason"] == ASLEEP
        || !state["terminated"].is_null();
    if has_log {
        return Ok(());
    }
    let why = match state["waiting"]["reason"].as_str() {
        Some("ErrImagePull") => ": image can't be pulled",
        Some("ImagePullBackOff") => ": trying and failing to pull image",
        Some(reason) => &format!(": {reason}"),
        None => " - no logs yet",
    };
    let message = format!("container {container:?} in pod {name:?} is waiting to start{why}");
    Err(Status::bad_request(message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(containers: &[&str], init: &[&str]) -> Value {
        let list = |names: &[&str]| {
            names
                .iter()
                .map(|name| json!({"name": name}))
                .collect::<Value>()
        };
        json!({"metadata": {"name": "p"}, "spec": {"containers": list(containers), "initContainers": list(init)}})
    }

    #[test]
    fn the_only_container_is_the_default() {
        assert_eq!(select_container(&pod(&["a"], &["i"]), "").unwrap(), "a");
        assert_eq!(select_container(&pod(&["a"], &["i"]), "i").unwrap(), "i");
        let error = select_container(&pod(&["a", "b"], &[]), "").unwrap_err();
        assert_eq!(
            error.message,
            "a container name must be specified for pod p, choose one of: [a b]"
        );
        let error = select_container(&pod(&["a", "b"], &["i"]), "").unwrap_err();
        assert!(
            error
                .message
                .ends_with("[a b] or one of the init containers: [i]")
        );
        let error = select_container(&pod(&["a"], &[]), "z").unwrap_err();
        assert_eq!(error.message, "container z is not valid for pod p");
    }

    #[test]
    fn options_are_validated_and_since_time_is_converted_to_seconds() {
        let now: jiff::Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let options = |text: &str| parse_options(&Query::parse(text).unwrap(), now);
        let parsed =
            options("follow=true&tailLines=3&sinceTime=2026-01-01T00:00:30%2B00:00").unwrap();
        assert_eq!(
            (parsed.follow, parsed.tail_lines, parsed.since_seconds),
            (true, Some(3), Some(31))
        );
        let future = options("sinceTime=2027-01-01T00:00:00Z").unwrap();
        assert_eq!(future.since_seconds, Some(1));
        for bad in [
            "sinceSeconds=0",
            "limitBytes=0",
            "tailLines=-1",
            "sinceTime=soon",
            "sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z",
        ] {
            assert_eq!(options(bad).unwrap_err().code, 400, "{bad}");
        }
    }

    #[test]
    fn waiting_container_has_no_log() {
        let (current_run, previous_run) = (false, true);
        let with_status = |status: Value| {
            let mut pod = pod(&["a"], &[]);
            pod["status"]["containerStatuses"] = json!([status]);
            pod
        };
        let waiting = with_status(
            json!({"name": "a", "state": {"waiting": {"reason": "ContainerCreating"}}}),
        );
        let error = check_has_log(&waiting, "a", current_run).unwrap_err();
        assert_eq!(
            error.message,
            r#"container "a" in pod "p" is waiting to start: ContainerCreating"#
        );
        let running = with_status(json!({"name": "a", "state": {"running": {}}}));
        assert!(check_has_log(&running, "a", current_run).is_ok());
        assert!(check_has_log(&running, "a", previous_run).is_err());
        let crashed = with_status(
            json!({"name": "a", "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1}}}),
        );
        assert!(check_has_log(&crashed, "a", current_run).is_ok());
        assert!(check_has_log(&crashed, "a", previous_run).is_ok());
        assert_eq!(
            check_has_log(&pod(&["a"], &[]), "a", current_run)
                .unwrap_err()
                .code,
            400
        );
    }
}
