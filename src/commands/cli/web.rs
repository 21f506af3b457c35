//! `kagero web`: a small web server for the demo. It answers every request with the name of its pod, so that the user
//! sees which pod got the request.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use actix_web::{App, HttpResponse, HttpServer, web as routes};

/// Runs the server until SIGTERM. The server listens on all interfaces and prints its address. With port 0, the kernel
/// picks a free port.
pub async fn web(port: u16) -> io::Result<()> {
    let name = pod_name();
    let server = HttpServer::new(move || {
        let name = name.clone();
        App::new().default_service(routes::to(move || {
            let body = format!("{name}\n");
            async move { HttpResponse::Ok().content_type("text/plain").body(body) }
        }))
    });
    let server = server.workers(1).shutdown_timeout(1);
    let server = server.bind(bind_addresses(port).as_slice())?;
    for address in server.addrs() {
        kagero_client::output::print(format_args!("listening on http://{address}\n"));
    }
    server.run().await
}

/// Returns the IPv6 wildcard address `::`, which also accepts IPv4 connections. If the host has no IPv6, returns
/// `0.0.0.0`.
fn bind_addresses(port: u16) -> Vec<SocketAddr> {
    let wildcard: IpAddr = if std::path::Path::new("/proc/net/if_inet6").exists() {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    vec![SocketAddr::new(wildcard, port)]
}

/// The pod's name (`HOSTNAME`), or else the host name.
fn pod_name() -> String {
    let host_name = || {
        let system = rustix::system::uname();
        system.nodename().to_string_lossy().into_owned()
    };
    std::env::var("HOSTNAME").unwrap_or_else(|_| host_name())
}
