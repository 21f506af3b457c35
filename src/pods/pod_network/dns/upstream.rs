//! Forwards queries for names outside the cluster to the host's own name servers, in the same way as the C library.

#![expect(
    clippy::disallowed_types,
    reason = "this crate speaks to the real network; a simulation replaces all of it"
)]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// The standard port of DNS.
pub const PORT: u16 = 53;
/// The length of a DNS message's header: id, flags and record counts.
pub const HEADER_BYTES: usize = 12;
/// The maximum number of name servers read from `resolv.conf`, as in the C library.
const SERVERS_MAX: usize = 3;
/// The timeout for one name server. A pod's C library gives up after 5 s, and there must be time to ask a second server
/// before then.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The name servers that resolve names outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Upstream {
    /// The servers in a file like `/etc/resolv.conf`. The file is read again for each query, so a change of the host's
    /// name servers takes effect at once. Reading takes about 10 µs.
    ResolvConf(PathBuf),
    /// A fixed list, tried in order.
    Servers(Vec<SocketAddr>),
}

/// The protocol by which a query arrived. The query is forwarded by the same protocol, because a client uses TCP when the
/// answer is too long for UDP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// In one packet.
    Udp,
    /// Over a connection, with a length prefix.
    Tcp,
}

impl Upstream {
    /// The servers to ask, in order. This DNS server's `own_address` is left out, to avoid a forwarding loop.
    fn servers(&self, own_address: IpAddr) -> Vec<SocketAddr> {
        let mut servers = match self {
            Self::Servers(servers) => servers.clone(),
            Self::ResolvConf(path) => {
                let text = std::fs::read_to_string(path).unwrap_or_else(|error| {
                    tracing::warn!(path = %path.display(), %error, "cannot read the list of the host's name servers");
                    String::new()
                });
                parse_name_servers(&text)
            }
        };
        servers.retain(|server| server.ip() != own_address);
        servers.truncate(SERVERS_MAX);
        servers
    }

    /// Tries the servers in order. If all servers fail, returns the last error response. Returns `None` if no server
    /// responded.
    pub async fn ask(
        &self,
        own_address: IpAddr,
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let mut error_response = None;
        for server in self.servers(own_address) {
            let exchange = async {
                match transport {
                    Transport::Udp => query_by_udp(server, query).await,
                    Transport::Tcp => query_by_tcp(server, query).await,
                }
            };
            match tokio::time::timeout(SERVER_TIMEOUT, exchange).await {
                Ok(Ok(answer)) if is_error_response(&answer) => error_response = Some(answer),
                Ok(Ok(answer)) => return Some(answer),
                Ok(Err(error)) => tracing::debug!(%server, %error, "a name server cannot be asked"),
                Err(_) => tracing::debug!(%server, "a name server does not answer"),
            }
        }
        error_response
    }
}

/// Parses the lines `nameserver ADDRESS`. If there are no such lines, returns `127.0.0.1`, as the C library does.
fn parse_name_servers(text: &str) -> Vec<SocketAddr> {
    let parse_line = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let address = words
            .next()
            .filter(|word| *word == "nameserver")
            .and(words.next())?;
        Some(SocketAddr::new(address.parse().ok()?, PORT))
    };
    let mut servers: Vec<_> = text.lines().filter_map(parse_line).collect();
    if servers.is_empty() {
        servers.push((Ipv4Addr::LOCALHOST, PORT).into());
    }
    servers
}

/// Whether a response is SERVFAIL, NOTIMP or REFUSED, so that the next server should be tried.
fn is_error_response(answer: &[u8]) -> bool {
    const SERVER_FAILURE: u8 = 2;
    const NOT_IMPLEMENTED: u8 = 4;
    const REFUSED: u8 = 5;
    let response_code = answer[3] & 0xf;
    [SERVER_FAILURE, NOT_IMPLEMENTED, REFUSED].contains(&response_code)
}

/// Whether a message is a response with the same id as the query.
fn is_response_to(answer: &[u8], query: &[u8]) -> bool {
    const RESPONSE_FLAG: u8 = 0x80;
    answer.len() >= HEADER_BYTES && answer[..2] == query[..2] && answer[2] & RESPONSE_FLAG != 0
}

async fn query_by_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let unspecified: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    // Use a new random port for each query, so that an attacker who forges responses has to guess the port.
    let socket = UdpSocket::bind((unspecified, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = vec![0; usize::from(u16::MAX)];
    loop {
        let size = socket.recv(&mut answer).await?;
        if is_response_to(&answer[..size], query) {
            answer.truncate(size);
            return Ok(answer);
        }
    }
}

async fn query_by_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write_message(&mut stream, query).await?;
    let answer = read_message(&mut stream).await?;
    if is_response_to(&answer, query) {
        Ok(answer)
    } else {
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// Reads a length-prefixed message.
pub async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a length-prefixed message with a single write, because some clients expect the whole message in their first read.
pub async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    stream
        .write_all(&[&length.to_be_bytes(), message].concat())
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_read_as_the_c_library_does() {
        let text = "# nameserver 1.1.1.1\nsearch example.org\nnameserver 10.0.0.1\nnameserver\tfd00::1 # a comment\nnameserver x\n";
        let expected: [SocketAddr; 2] = [
            "10.0.0.1:53".parse().unwrap(),
            "[fd00::1]:53".parse().unwrap(),
        ];
        assert_eq!(parse_name_servers(text), expected);
        assert_eq!(parse_name_servers(""), ["127.0.0.1:53".parse().unwrap()]);
    }

    #[test]
    fn own_address_is_not_an_upstream_server() {
        let servers = ["10.42.1.1:53", "10.0.0.1:53"].map(|server| server.parse().unwrap());
        let upstream = Upstream::Servers(servers.to_vec());
        assert_eq!(upstream.servers(servers[0].ip()), servers[1..]);
    }
}
