//! [`Proxy`]: tunnels through the proxy of a kubeconfig's `proxy-url`, or of `$HTTPS_PROXY`.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use anyhow::{Context, bail, ensure};
use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use kagero_env::network::{BoxStream, Network};
use kagero_env::tcp::Tcp;
use kagero_env::tls::TlsClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::addresses::{host, ip, is_loopback};
use crate::kubeconfig::profile::Profile;

/// The longest answer to CONNECT. It has only a few headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Which addresses are reached through which proxy.
pub(crate) struct Proxy {
    matcher: Matcher,
    /// As in kubectl, a proxy from the environment is not used for this machine.
    exempts_loopback: bool,
}

impl Proxy {
    /// Reaches every address directly.
    pub(crate) fn none() -> Self {
        Self {
            matcher: Matcher::builder().build(),
            exempts_loopback: true,
        }
    }

    pub(crate) fn of(profile: &Profile) -> anyhow::Result<Self> {
        if let Some(url) = profile.cluster.text("proxy-url") {
            let matcher = Matcher::builder().all(url).build();
            let is_valid = matcher
                .intercept(&Uri::from_static("https://any"))
                .is_some();
            ensure!(
                is_valid,
                "proxy-url: expected http://, https:// or socks5://, and HOST:PORT"
            );
            return Ok(Self {
                matcher,
                exempts_loopback: false,
            });
        }
        let variable = |name: &str| {
            let values = [name, &name.to_lowercase()].map(std::env::var);
            values
                .into_iter()
                .flatten()
                .find(|value| !value.is_empty())
                .unwrap_or_default()
        };
        let url = variable(if profile.server.is_secure {
            "HTTPS_PROXY"
        } else {
            "HTTP_PROXY"
        });
        Ok(Self::of_variables(
            url,
            &variable("NO_PROXY"),
            &profile.server.address,
        )?)
    }

    /// If `server` is exempt, so are the other members: the user cannot list addresses that keep changing.
    fn of_variables(url: String, exemptions: &str, server: &str) -> io::Result<Self> {
        // The matcher knows no ports, and applies `*` only to names.
        let port = server.rsplit(':').next().unwrap_or_default();
        let exemptions = exemptions.split(',').map(|one| match one.trim() {
            "*" => "*,0.0.0.0/0,::/0",
            one if one.ends_with(&format!(":{port}")) => host(one).trim_start_matches('*'),
            one => one.trim_start_matches('*'),
        });
        let exemptions = exemptions.collect::<Vec<_>>().join(",");
        let proxy = Self {
            matcher: Matcher::builder().all(url).no(exemptions).build(),
            exempts_loopback: true,
        };
        Ok(match proxy.route(server)? {
            Some(_) => proxy,
            None => Self::none(),
        })
    }

    fn route(&self, address: &str) -> io::Result<Option<Intercept>> {
        let target = Uri::try_from(format!("https://{address}")).map_err(io::Error::other)?;
        Ok(self
            .matcher
            .intercept(&target)
            .filter(|_| !(self.exempts_loopback && is_loopback(address))))
    }

    /// Connects to `host:port`, directly if no proxy applies.
    pub(super) async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        match self.route(address)? {
            Some(proxy) => {
                let stream = tunnel(&proxy, address).await;
                stream.map_err(|error| {
                    io::Error::other(format!("the proxy {}: {error:#}", proxy.uri()))
                })
            }
            None => Tcp.connect(address).await,
        }
    }
}

async fn tunnel(proxy: &Intercept, address: &str) -> anyhow::Result<BoxStream> {
    let uri = proxy.uri();
    let name = uri.host().context("it has no host")?;
    let at = |default_port| format!("{name}:{}", uri.port_u16().unwrap_or(default_port));
    match uri.scheme_str() {
        Some("http") => http_tunnel(Tcp.connect(&at(80)).await?, proxy, address).await,
        Some("https") => {
            let tls = TlsClient::new(Rc::new(Tcp), &[], None, host(&at(443)))?;
            http_tunnel(tls.connect(&at(443)).await?, proxy, address).await
        }
        Some("socks5" | "socks5h") => {
            socks_tunnel(Tcp.connect(&at(1080)).await?, proxy, address).await
        }
        _ => bail!("expected http://, https:// or socks5://"),
    }
}

/// RFC 9110, section 9.3.6.
async fn http_tunnel(
    mut stream: BoxStream,
    proxy: &Intercept,
    address: &str,
) -> anyhow::Result<BoxStream> {
    let login = match proxy.basic_auth() {
        Some(value) => format!("Proxy-Authorization: {}\r\n", value.to_str()?),
        None => String::new(),
    };
    let request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(head.len() < HEAD_BYTES_MAX, "its answer is too long");
        head.push(stream.read_u8().await?.into());
    }
    let line = head.lines().next().unwrap_or_default();
    ensure!(line.split(' ').nth(1) == Some("200"), "it answers {line:?}");
    Ok(stream)
}

/// RFC 1928, with the passwords of RFC 1929.
async fn socks_tunnel(
    mut stream: BoxStream,
    proxy: &Intercept,
    address: &str,
) -> anyhow::Result<BoxStream> {
    const VERSION: u8 = 5;
    const NO_LOGIN: u8 = 0;
    const PASSWORD: u8 = 2;
    const CONNECT: u8 = 1;
    const IPV4: u8 = 1;
    const NAME: u8 = 3;
    const IPV6: u8 = 4;
    let counted = |text: &str| anyhow::Ok([&[u8::try_from(text.len())?], text.as_bytes()].concat());
    let greeting: &[u8] = match proxy.raw_auth() {
        Some(_) => &[VERSION, 2, NO_LOGIN, PASSWORD],
        None => &[VERSION, 1, NO_LOGIN],
    };
    stream.write_all(greeting).await?;
    match (stream.read_u16().await?.to_be_bytes(), proxy.raw_auth()) {
        ([VERSION, NO_LOGIN], _) => {}
        ([VERSION, PASSWORD], Some((user, password))) => {
            stream
                .write_all(&[vec![1], counted(user)?, counted(password)?].concat())
                .await?;
            let [_, status] = stream.read_u16().await?.to_be_bytes();
            ensure!(status == 0, "it refuses the password");
        }
        _ => bail!("it needs a login, or does not speak SOCKS5"),
    }
    let (kind, target) = match ip(address) {
        Some(IpAddr::V4(ip)) => (IPV4, ip.octets().to_vec()),
        Some(IpAddr::V6(ip)) => (IPV6, ip.octets().to_vec()),
        None => (NAME, counted(host(address))?),
    };
    let port: u16 = address.rsplit(':').next().unwrap_or_default().parse()?;
    let request = [
        &[VERSION, CONNECT, 0, kind],
        &target[..],
        &port.to_be_bytes(),
    ]
    .concat();
    stream.write_all(&request).await?;
    let [_, reply, _, kind] = stream.read_u32().await?.to_be_bytes();
    ensure!(reply == 0, "it cannot connect (SOCKS5 reply {reply})");
    let own_address_bytes = match kind {
        IPV4 => 4,
        IPV6 => 16,
        _ => usize::from(stream.read_u8().await?),
    };
    stream
        .read_exact(&mut vec![0; own_address_bytes + size_of::<u16>()])
        .await?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_members_are_exempt_if_the_server_is() {
        for (server, is_exempt) in [
            ("near.invalid:1", true),
            ("127.0.0.1:1", true),
            ("far.invalid:1", false),
        ] {
            let proxy =
                Proxy::of_variables("proxy.invalid:2".into(), "near.invalid", server).unwrap();
            assert_eq!(
                proxy.route("192.0.2.1:1").unwrap().is_none(),
                is_exempt,
                "{server}"
            );
        }
    }
}
