//! Renders probes and lifecycle hooks into commands and requests (the kubelet's `prober.go` and
//! `lifecycle/handlers.go`).

use std::net::Ipv6Addr;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    Container, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::Context;
use crate::checks::{Check, HttpCheck};

/// The user agent of HTTP probes, with the Kubernetes version that Kagero implements.
const PROBE_USER_AGENT: &str = "kube-probe/1.33";
const HOOK_USER_AGENT: &str = "kube-lifecycle/1.33";

/// Renders a probe, or returns why that is impossible.
pub fn probe(context: &Context<'_>, container: &Container, probe: &Probe) -> Result<Check, String> {
    if let Some(exec) = &probe.exec {
        return Ok(Check::Exec(exec.command.clone().unwrap_or_default()));
    }
    if let Some(http_get) = &probe.http_get {
        return http_check(context, container, http_get, PROBE_USER_AGENT);
    }
    if let Some(socket) = &probe.tcp_socket {
        return tcp_check(context, container, socket);
    }
    if let Some(grpc) = &probe.grpc {
        return Ok(Check::Grpc {
            host: pod_ip(context),
            port: checked_port(grpc.port)?,
            service: grpc.service.clone().unwrap_or_default(),
        });
    }
    Err(format!(
        "missing probe handler for container {}",
        container.name
    ))
}

/// Renders a lifecycle hook, or returns why that is impossible.
pub fn hook(
    context: &Context<'_>,
    container: &Container,
    hook: &LifecycleHandler,
) -> Result<Check, String> {
    if let Some(exec) = &hook.exec {
        return Ok(Check::Exec(exec.command.clone().unwrap_or_default()));
    }
    if let Some(http_get) = &hook.http_get {
        return http_check(context, container, http_get, HOOK_USER_AGENT);
    }
    if let Some(sleep) = &hook.sleep {
        let seconds = u64::try_from(sleep.seconds).unwrap_or_default();
        return Ok(Check::Sleep(Duration::from_secs(seconds)));
    }
    // Kubernetes accepts `tcpSocket` in a hook only so that old manifests stay valid. Such a hook fails when it runs.
    Err("invalid handler: only exec, httpGet and sleep can be run".to_owned())
}

/// The pod's first address. A probe or a hook connects to this address if it names no host.
fn pod_ip(context: &Context<'_>) -> String {
    context.pod_ips().into_iter().next().unwrap_or_default()
}

fn tcp_check(
    context: &Context<'_>,
    container: &Container,
    socket: &TCPSocketAction,
) -> Result<Check, String> {
    let host = socket.host.clone().filter(|host| !host.is_empty());
    Ok(Check::Tcp {
        host: host.unwrap_or_else(|| pod_ip(context)),
        port: resolve_port(&socket.port, container)?,
    })
}

fn http_check(
    context: &Context<'_>,
    container: &Container,
    http_get: &HTTPGetAction,
    user_agent: &'static str,
) -> Result<Check, String> {
    let host = http_get.host.clone().filter(|host| !host.is_empty());
    let host = host.unwrap_or_else(|| pod_ip(context));
    let host = match host.parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => host,
    };
    let scheme = http_get.scheme.as_deref().unwrap_or("HTTP").to_lowercase();
    let port = resolve_port(&http_get.port, container)?;
    let path = http_get.path.as_deref().unwrap_or_default();
    let slash = if path.starts_with('/') { "" } else { "/" };
    let headers = http_get.http_headers.iter().flatten();
    Ok(Check::Http(HttpCheck {
        url: format!("{scheme}://{host}:{port}{slash}{path}"),
        headers: headers
            .map(|header| (header.name.clone(), header.value.clone()))
            .collect(),
        user_agent,
    }))
}

/// Resolves a port, which is given either as a number or as the name of one of the container's ports.
fn resolve_port(port: &IntOrString, container: &Container) -> Result<u16, String> {
    match port {
        IntOrString::Int(number) => checked_port(*number),
        IntOrString::String(name) => {
            let mut ports = container.ports.iter().flatten();
            match ports.find(|port| port.name.as_ref() == Some(name)) {
                Some(port) => checked_port(port.container_port),
                None => name.parse().map_err(|_| format!("port {name} not found")),
            }
        }
    }
}

fn checked_port(number: i32) -> Result<u16, String> {
    let port = u16::try_from(number).ok().filter(|port| *port > 0);
    port.ok_or_else(|| format!("invalid port number: {number}"))
}
