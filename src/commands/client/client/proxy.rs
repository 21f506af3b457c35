//! [`Proxy`]: tunnels through the proxy of a kubeconfig's `proxy-url`, or of `$HTTPS_PROXY`.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use anyhow::{Context, bail, ensure};
use hyper::Uri;
use hyper_util::client::proxy::matcher::Intercept;
use kagero_http_client::ProxyRule;
use kagero_transport::network::{BoxStream, Network};
use kagero_transport::tcp::Tcp;
use kagero_transport::tls::TlsClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::addresses::{host, ip};
use crate::kubeconfig::profile::Profile;

/// The longest CONNECT, or answer to it. Each has only a few headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Which addresses are reached through which proxy.
pub(crate) struct Proxy {
    rule: ProxyRule,
    is_secure: bool,
}

impl Proxy {
    /// Reaches every address directly.
    pub(crate) fn none() -> Self {
        Self {
            rule: ProxyRule::default(),
            is_secure: true,
        }
    }

    pub(crate) fn of(profile: &Profile) -> anyhow::Result<Self> {
        // kubectl ignores `ALL_PROXY`, and a kubeconfig must lead both programs the same way.
        let mut rule = ProxyRule::from_variables(|name| {
            std::env::var(name)
                .ok()
                .filter(|_| !name.eq_ignore_ascii_case("ALL_PROXY"))
        });
        if let Some(url) = profile.cluster.text("proxy-url") {
            rule = rule
                .with_proxy(&url, "")
                .context("proxy-url: expected http://, https:// or socks5://, and HOST:PORT")?;
        }
        let server = &profile.server;
        Ok(Self::of_rule(rule, &server.address, server.is_secure)?)
    }

    /// If `server` is exempt, so are the other members: the user cannot list addresses that keep changing.
    fn of_rule(rule: ProxyRule, server: &str, is_secure: bool) -> io::Result<Self> {
        let proxy = Self { rule, is_secure };
        Ok(match proxy.route(server)? {
            Some(_) => proxy,
            None => Self::none(),
        })
    }

    fn route(&self, address: &str) -> io::Result<Option<Intercept>> {
        let scheme = if self.is_secure { "https" } else { "http" };
        let target = Uri::try_from(format!("{scheme}://{address}")).map_err(io::Error::other)?;
        Ok(self.rule.intercept(&target))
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
    let head = read_head(&mut stream).await?;
    let line = head.lines().next().unwrap_or_default();
    ensure!(line.split(' ').nth(1) == Some("200"), "it answers {line:?}");
    Ok(stream)
}

/// The first line and the headers of an HTTP message, and not a byte of what follows.
pub(crate) async fn read_head(stream: &mut BoxStream) -> anyhow::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(head.len() < HEAD_BYTES_MAX, "its answer is too long");
        head.push(stream.read_u8().await?.into());
    }
    Ok(head)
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
            let rule = ProxyRule::from_variables(|name| match name {
                "HTTPS_PROXY" => Some("proxy.invalid:2".into()),
                "NO_PROXY" => Some("near.invalid".into()),
                _ => None,
            });
            let proxy = Proxy::of_rule(rule, server, true).unwrap();
            assert_eq!(
                proxy.route("192.0.2.1:1").unwrap().is_none(),
                is_exempt,
                "{server}"
            );
        }
    }
}
