//! Opens byte streams to ports of pods, directly or through a Service. The API server uses them to reach programs on
//! any node of the cluster.

use std::cell::OnceCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use kagero_interfaces::exec::{Exec, ExecError, ExecOutput};
use kagero_interfaces::network::Stream;
use kagero_protocol::streams::{OpenStream, StreamTarget};
use kagero_resource::Status;
use kagero_resource::cache::SERVICE_NAME_LABEL;
use kagero_resource::kinds::registry::{self, KindInfo};
use kagero_resource::schema::json::items;
use kagero_store::View;
use serde_json::Value;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, Join, ReadBuf, duplex, join, split,
};

/// The size of the buffer between the pod's connection and the caller, in bytes.
const PIPE_BYTES: usize = 64 << 10;
const CHUNK_BYTES_MAX: usize = 16 << 10;
/// The search for a Service's endpoints stops reading EndpointSlices once it has found this many ready endpoints. One
/// endpoint is enough for a request; the others only spread the load.
const ENOUGH_ENDPOINTS: usize = 1_000;

/// Where the target program of a stream listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backend {
    /// In a pod.
    Pod(OpenStream),
    /// At `host:port`, outside of the cluster's pods.
    Address(String),
}

/// Builds the message that opens a stream to `target` in a pod. Fails if the pod has no node.
pub fn open_stream_message(pod: &Value, target: StreamTarget) -> Result<OpenStream, Status> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name = text(&pod["metadata"]["name"]);
    let Some(node) = pod["spec"]["nodeName"].as_str() else {
        let message = format!("pod {name} does not have a host assigned");
        return Err(Status::bad_request(message));
    };
    Ok(OpenStream {
        node: node.to_owned(),
        namespace: text(&pod["metadata"]["namespace"]),
        pod: name,
        uid: text(&pod["metadata"]["uid"]),
        target,
    })
}

/// Turns an open connection to a pod's port into an ordinary byte stream. Such a connection has the same type as a
/// command in a pod: `stdin` carries the bytes to the port, and `output` carries the bytes from it.
///
/// If the connection breaks, as with the pod's node, a read fails after the last byte.
pub fn port_stream(exec: Exec) -> impl Stream {
    let end = End::default();
    let (reader, writer) = pipe(exec, end.clone());
    join(reader.chain(end), writer)
}

/// Like [`port_stream`], but a connection that breaks looks like one that the pod has closed.
pub fn into_stream(exec: Exec) -> Join<DuplexStream, DuplexStream> {
    let (reader, writer) = pipe(exec, End::default());
    join(reader, writer)
}

/// What follows a connection's last byte: nothing, or why it broke.
#[derive(Clone, Default)]
struct End(Rc<OnceCell<ExecError>>);

impl AsyncRead for End {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let error = self.0.get().cloned();
        Poll::Ready(error.map_or(Ok(()), |error| Err(io::Error::other(error))))
    }
}

/// Returns the caller's reader and writer.
fn pipe(exec: Exec, end: End) -> (DuplexStream, DuplexStream) {
    let (caller_writer, mut from_caller) = duplex(PIPE_BYTES);
    let (caller_reader, pod_end) = duplex(PIPE_BYTES);
    // The caller never writes to its reader. So a read here ends only when the caller has dropped the stream, and
    // notices that even if the pod neither reads nor writes.
    let (mut never_written, mut to_caller) = split(pod_end);
    let Exec {
        stdin, mut output, ..
    } = exec;
    let copy_input = async move {
        let mut chunk = vec![0; CHUNK_BYTES_MAX];
        while let Ok(length @ 1..) = from_caller.read(&mut chunk).await {
            let Some(stdin) = &stdin else { return };
            if stdin
                .send(Bytes::copy_from_slice(&chunk[..length]))
                .await
                .is_err()
            {
                // The pod has stopped reading, but may still send a response.
                std::future::pending::<()>().await;
            }
        }
    };
    let copy_output = async move {
        loop {
            match output.recv().await {
                Some(ExecOutput::Stdout(bytes)) => {
                    if to_caller.write_all(&bytes).await.is_err() {
                        return;
                    }
                }
                Some(ExecOutput::Ended(Err(error))) => {
                    end.0.get_or_init(|| error);
                    break;
                }
                _ => break,
            }
        }
        // The caller may have closed its end already.
        let _ = to_caller.shutdown().await;
    };
    kagero_interfaces::task::spawn(async move {
        tokio::select! {
            biased;
            () = copy_output => {}
            () = copy_input => {}
            _ = never_written.read_u8() => {}
        }
    });
    (caller_reader, caller_writer)
}

/// Reads an object from the store as JSON.
pub fn read_object(
    view: &View,
    kind: &KindInfo<'_>,
    namespace: &str,
    name: &str,
) -> Result<Value, Status> {
    let record = view.get(&kind.key(Some(namespace), name));
    let record = record.ok_or_else(|| Status::not_found(kind, name))?;
    serde_json::from_slice(&record.value).map_err(|error| Status::internal(error.to_string()))
}

/// The port that a JSON number names, if it is one.
pub fn port_number(port: &Value) -> Option<u16> {
    u16::try_from(port.as_u64()?).ok()
}

fn slices_prefix(namespace: &str) -> String {
    format!("endpointslices.discovery.k8s.io/{namespace}/")
}

/// Decodes the EndpointSlices under `prefix` that belong to the Service `name`, one at a time.
fn slices_of_service<'a>(
    view: &'a View,
    prefix: &'a str,
    name: &'a str,
) -> impl Iterator<Item = Value> {
    // Objects are stored as JSON without spaces. Searching that text is much faster than decoding other Services' slices.
    let label = format!(r#""{SERVICE_NAME_LABEL}":"{name}""#);
    view.range(prefix)
        .filter(move |(_, record)| memchr::memmem::find(&record.value, label.as_bytes()).is_some())
        .filter_map(|(_, record)| serde_json::from_slice::<Value>(&record.value).ok())
        .filter(move |slice| slice["metadata"]["labels"][SERVICE_NAME_LABEL] == name)
}

/// Returns a ready endpoint of a Service port. `port` is the port's name or number. If several endpoints are ready,
/// `call_number` selects one of them, round-robin.
pub fn service_endpoint(
    view: &View,
    namespace: &str,
    name: &str,
    port: &str,
    call_number: usize,
) -> Result<Backend, Status> {
    let kind = registry::find("", "v1", "services").expect("services are served");
    let service = read_object(view, kind, namespace, name)?;
    if let Some(host) = service["spec"]["externalName"].as_str() {
        // An ExternalName Service need not list any ports.
        return Ok(Backend::Address(format!("{host}:{port}")));
    }
    let ports = items(&service["spec"]["ports"]);
    let port_name = match (port.parse::<u64>(), ports) {
        (Ok(number), _) => {
            let service_port = ports.iter().find(|port| port["port"] == number);
            let not_found = || format!("no service port {number} found for service {name:?}");
            service_port.ok_or_else(|| Status::unavailable(not_found()))?["name"].as_str()
        }
        (Err(_), [only_port]) if port.is_empty() => only_port["name"].as_str(),
        _ => Some(port),
    };
    let port_name = port_name.unwrap_or_default();
    let mut ready_endpoints = Vec::new();
    for slice in slices_of_service(view, &slices_prefix(namespace), name) {
        let mut ports = items(&slice["ports"]).iter();
        let slice_port =
            ports.find(|slice_port| slice_port["name"].as_str().unwrap_or_default() == port_name);
        let Some(slice_port) = slice_port.and_then(|slice_port| port_number(&slice_port["port"]))
        else {
            continue;
        };
        let endpoints = items(&slice["endpoints"]).iter();
        let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false);
        ready_endpoints.extend(ready.map(|endpoint| (endpoint.clone(), slice_port)));
        if ready_endpoints.len() >= ENOUGH_ENDPOINTS {
            break;
        }
    }
    if ready_endpoints.is_empty() {
        let reason = format!("no endpoints available for service {name:?}");
        return Err(Status::unavailable(reason));
    }
    let (endpoint, port) = ready_endpoints.swap_remove(call_number % ready_endpoints.len());
    let target = &endpoint["targetRef"];
    if target["kind"] == "Pod" {
        let pods = registry::find("", "v1", "pods").expect("pods are served");
        let name = target["name"].as_str().unwrap_or_default();
        let pod = read_object(view, pods, namespace, name)?;
        return Ok(Backend::Pod(open_stream_message(
            &pod,
            StreamTarget::Port(port),
        )?));
    }
    let address = endpoint["addresses"][0].as_str().unwrap_or_default();
    let host = if address.contains(':') {
        format!("[{address}]")
    } else {
        address.to_owned()
    };
    Ok(Backend::Address(format!("{host}:{port}")))
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store::write;
    use kagero_store::Store;
    use serde_json::json;

    use super::*;

    /// Regression test: the connection to a pod that read nothing stayed open after the caller had gone.
    #[actix::test]
    async fn the_connection_to_a_pod_that_does_not_read_ends_with_its_caller() {
        tokio::time::pause();
        let (stdin, _unread_input) = tokio::sync::mpsc::channel(1);
        let (pod, output) = tokio::sync::mpsc::channel(1);
        let (stdin, size) = (Some(stdin), None);
        let mut stream = into_stream(Exec {
            stdin,
            size,
            output,
        });
        stream.write_all(&vec![0; PIPE_BYTES]).await.unwrap();
        drop(stream);
        let closed = tokio::time::timeout(std::time::Duration::from_secs(1), pod.closed());
        closed.await.unwrap();
    }

    #[actix::test]
    async fn a_connection_that_breaks_does_not_look_closed() {
        for end in [Ok(0), Err(ExecError::Engine("its node is gone".into()))] {
            let (pod, output) = tokio::sync::mpsc::channel(2);
            pod.try_send(ExecOutput::Stdout("half".into())).unwrap();
            pod.try_send(ExecOutput::Ended(end.clone())).unwrap();
            let (stdin, size) = (None, None);
            let mut bytes = Vec::new();
            let read = port_stream(Exec {
                stdin,
                size,
                output,
            })
            .read_to_end(&mut bytes)
            .await;
            assert_eq!((&*bytes, read.is_ok()), (&b"half"[..], end.is_ok()));
        }
    }

    #[test]
    fn searching_many_endpoints_stops_early() {
        let mut store = Store::default();
        write(&mut store, "services/default/s", Some("{}"));
        for n in 0..2 {
            let endpoints = vec![json!({"addresses": [format!("10.0.0.{n}")]}); 1_000];
            let metadata = json!({"labels": {SERVICE_NAME_LABEL: "s"}});
            let slice =
                json!({"metadata": metadata, "ports": [{"port": 80}], "endpoints": endpoints});
            let key = format!("{}s-{n}", slices_prefix("default"));
            write(&mut store, &key, Some(&slice.to_string()));
        }
        let view = store.view();
        // Call number 1,500 would select an endpoint of the second slice, if the search had read that slice.
        let backend = service_endpoint(&view, "default", "s", "", 1_500).unwrap();
        assert_eq!(backend, Backend::Address("10.0.0.0:80".into()));
    }
}
