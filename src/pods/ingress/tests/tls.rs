//! Tests of which certificates the proxy takes, and which it shows.

use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};

use super::framing::{GET, OK};
use super::*;
use crate::{connect_tls_unverified, parse_certificate};

/// From `openssl x509 -req -signkey` of OpenSSL 3.0. The key protects nothing.
const VERSION_1: &[u8] = b"\
-----BEGIN CERTIFICATE-----
MIIBFjCBvQIUcV0GqHgIn55B4cDcjL0SKfhwJYQwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDYXBwMB4XDTI3MDEwMjAwNDgzOVoXDTI3MDIwMTAwNDgzOVowDjEMMAoG
A1UEAwwDYXBwMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEqJbIZi2ZWxs8lMDt
oHZ3Tvq0Mu0NeQ+lkYLFTrFm+C+9pLRY/BI5LW6jDe+iD5yvjeSAdAi6r4nTYf/J
0sXnLzAKBggqhkjOPQQDAgNIADBFAiEAoBkNG931mVjiRyhv9ZqnJtjvVc89tx1r
CQqr2oGzJuwCIHVvVeYhmMmfGUaqkAyRT9iZKRMAPsL9vjGRP/iDDOW/
-----END CERTIFICATE-----
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgATFWYex0eU7//syb
BMiGpqb91pgv6aAigru2eSl2KdWhRANCAASolshmLZlbGzyUwO2gdndO+rQy7Q15
D6WRgsVOsWb4L72ktFj8EjktbqMN76IPnK+N5IB0CLqvidNh/8nSxecv
-----END PRIVATE KEY-----";

#[tokio::test]
async fn a_backend_may_have_a_version_1_certificate_but_must_have_its_key() {
    let own = parse_certificate(VERSION_1, VERSION_1).unwrap();
    let other = self_signed().unwrap();
    for version in [&TLS12, &TLS13] {
        for (key, expected) in [(&own.key, "\r\n\r\ndone"), (&other.key, "502 Bad Gateway")] {
            let identity = SingleCertAndKey::from(CertifiedKey::new(own.cert.clone(), key.clone()));
            let provider = Arc::new(kagero_http_client::tls_provider());
            let config = rustls::ServerConfig::builder_with_provider(provider)
                .with_protocol_versions(&[version])
                .unwrap()
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(identity));
            let listener = bind_any_port().await;
            let route = Route {
                protocol: Protocol::Https,
                ..route(&[listener.local_addr().unwrap()])
            };
            tokio::spawn(async move {
                let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
                let mut stream = acceptor.accept(listener.accept().await?.0).await?;
                while stream.read(&mut [0; 1_000]).await? > 0 {
                    stream.write_all(OK.as_bytes()).await?;
                }
                stream.shutdown().await
            });
            let proxy = start_proxy(vec![("/", route)]);
            let response = get(proxy.http, "/").await;
            assert!(response.contains(expected), "{version:?}: {response}");
        }
    }
}

#[tokio::test]
async fn an_address_with_a_state_of_its_own_has_only_its_rules_and_certificates() {
    let (proxy, backend) = (start_proxy(Vec::new()), start_echo_backend().await);
    let certificate = parse_certificate(VERSION_1, VERSION_1).unwrap();
    let own = Arc::new(State {
        certificates: Certificates::new(BTreeMap::new(), certificate.clone()),
        ..state(Vec::new())
    });
    for (address, is_own, status) in [
        ("127.0.0.1", true, b"HTTP/1.1 404"),
        ("127.0.0.2", false, b"HTTP/1.1 200"),
    ] {
        let by_address = BTreeMap::from([(address.parse().unwrap(), own.clone())]);
        proxy
            .inner
            .set_by_address(state(vec![("/", route(&[backend]))]), by_address);
        let stream = TcpStream::connect(proxy.https).await.unwrap();
        let mut stream = connect_tls_unverified(stream, None).await.unwrap();
        assert_eq!(
            stream.get_ref().1.peer_certificates().unwrap() == certificate.cert,
            is_own
        );
        stream.write_all(GET.as_bytes()).await.unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, status);
    }
}

#[tokio::test]
async fn an_answer_without_a_length_may_end_after_a_record_but_not_within_one() {
    // The header of a record of 100 bytes, and one of them.
    for (last_bytes, is_whole) in [(&[][..], true), (&[23, 3, 3, 0, 100, 0], false)] {
        let identity = SingleCertAndKey::from(self_signed().unwrap());
        let provider = Arc::new(kagero_http_client::tls_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(identity));
        let listener = bind_any_port().await;
        let route = Route {
            protocol: Protocol::Https,
            ..route(&[listener.local_addr().unwrap()])
        };
        tokio::spawn(async move {
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
            let mut stream = acceptor.accept(listener.accept().await?.0).await?;
            assert!(stream.read(&mut [0; 1_000]).await? > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nhalf").await?;
            stream.flush().await?;
            stream.get_mut().0.write_all(last_bytes).await
        });
        let proxy = start_proxy(vec![("/", route)]);
        let mut visitor = TcpStream::connect(proxy.http).await.unwrap();
        let request = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
        visitor.write_all(request).await.unwrap();
        let mut response = Vec::new();
        let has_ended = visitor.read_to_end(&mut response).await.is_ok();
        let response = String::from_utf8_lossy(&response);
        assert_eq!(
            has_ended && response.ends_with("half\r\n0\r\n\r\n"),
            is_whole,
            "{response}"
        );
    }
}
