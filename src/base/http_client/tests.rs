//! Tests of the proxy rule, and of real clients against mocks. Even with a wrong rule, only a mock gets a connection.
#![expect(clippy::disallowed_types, reason = "these tests need real sockets")]

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const REFUSAL: &[u8] = b"HTTP/1.1 403 No\r\nConnection: close\r\n\r\n";

fn rule(variables: &[(&str, &str)]) -> ProxyRule {
    ProxyRule::from_variables(|wanted| {
        let variable = variables.iter().find(|(name, _)| *name == wanted);
        variable.map(|(_, value)| (*value).to_owned())
    })
}

fn proxy_for<'a>(rule: &'a ProxyRule, target: &str) -> Option<&'a str> {
    rule.proxy_url(&target.parse().unwrap())
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

/// A server or proxy that records the head of each request, and refuses it.
struct Mock {
    address: SocketAddr,
    heads: Arc<Mutex<String>>,
}

impl Mock {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self {
            address: listener.local_addr().unwrap(),
            heads: Arc::default(),
        };
        let heads = mock.heads.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let head = read_head(&mut stream).await;
                heads.lock().unwrap().push_str(&head);
                stream.write_all(REFUSAL).await.unwrap();
            }
        });
        mock
    }

    #[cfg(feature = "buckets")]
    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn take_heads(&self) -> String {
        std::mem::take(&mut self.heads.lock().unwrap())
    }
}

#[test]
fn each_scheme_has_its_variable() {
    let rule = rule(&[
        ("HTTPS_PROXY", ""),
        ("https_proxy", "secure:1"),
        ("ALL_PROXY", "all:1"),
    ]);
    assert_eq!(proxy_for(&rule, "https://a.test"), Some("secure:1"));
    assert_eq!(proxy_for(&rule, "http://a.test"), Some("all:1"));
    let rule = rule.only_for_https();
    assert_eq!(proxy_for(&rule, "https://a.test"), Some("secure:1"));
    assert_eq!(proxy_for(&rule, "http://a.test"), None);
}

#[test]
fn no_proxy_takes_names_ranges_and_ports() {
    for (list, host, is_exempt) in [
        ("", "localhost:1", true),
        ("", "127.0.0.2", true),
        ("", "[::1]:1", true),
        ("", "localhost.test", false),
        ("x.test, a.test", "b.a.test", true),
        ("a.test", "ba.test", false),
        ("*.a.test", "b.a.test", true),
        ("a.test:443", "a.test", true),
        ("a.test:443", "a.test:8443", false),
        ("192.0.2.0/24", "192.0.2.1", true),
        ("[2001:db8::1]:7", "[2001:db8::1]:7", true),
        ("2001:db8::443", "[2001:db8::443]", true),
        ("*", "192.0.2.1", true),
    ] {
        let rule = rule(&[("HTTPS_PROXY", "proxy:1"), ("NO_PROXY", list)]);
        let proxy = proxy_for(&rule, &format!("https://{host}"));
        assert_eq!(proxy.is_none(), is_exempt, "{host} with {list}");
    }
}

#[test]
fn metadata_services_are_exempt_from_every_proxy() {
    let rule = rule(&[("HTTP_PROXY", "proxy:1"), ("GCE_METADATA_HOST", "own.test")]);
    for rule in [rule.clone(), rule.with_proxy("other:1", "").unwrap()] {
        for host in [
            "169.254.169.254",
            "169.254.170.2",
            "[fd00:ec2::254]",
            "metadata.google.internal",
            "own.test",
        ] {
            assert_eq!(proxy_for(&rule, &format!("http://{host}")), None, "{host}");
        }
        assert!(proxy_for(&rule, "http://own.test:9000").is_some());
    }
}

#[tokio::test]
async fn a_client_logs_in_at_the_proxy_unless_the_server_is_exempt() {
    let (proxy, server) = (Mock::start().await, Mock::start().await);
    let url = format!("a:b@{}", proxy.address);
    let client = client_builder(rule(&[("ALL_PROXY", &url), ("NO_PROXY", "near.test")]))
        .resolve("near.test", server.address)
        .resolve("far.test", server.address)
        .tls_certs_only([])
        .build()
        .unwrap();
    let port = server.address.port();
    let get = |origin| client.get(format!("{origin}:{port}")).send();

    get("https://far.test").await.unwrap_err();
    let head = proxy.take_heads();
    assert!(head.starts_with("CONNECT far.test:"), "{head}");
    assert!(head.contains("Basic YTpi"), "{head}");
    for origin in ["http://near.test", "http://127.0.0.1"] {
        get(origin).await.unwrap();
        let head = server.take_heads();
        assert!(head.starts_with("GET / "), "{head}");
        assert!(!head.contains("Basic"), "{head}");
    }
    assert_eq!(proxy.take_heads(), "");
}

#[tokio::test]
async fn a_socks_proxy_gets_the_login_and_the_servers_name() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let url = format!("socks5://a:b@{address}");
    let builder = client_builder(rule(&[("ALL_PROXY", &url)])).resolve("far.test", address);
    let client = Client::build(builder.tls_certs_only([])).unwrap();
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let dialogue: [(&[u8], &[u8]); 3] = [
            (&[5, 1, 2], &[5, 2]),
            (b"\x01\x01a\x01b", &[1, 0]),
            (
                b"\x05\x01\0\x03\x08far.test\0\x50",
                &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0],
            ),
        ];
        for (request, reply) in dialogue {
            for byte in request {
                assert_eq!(stream.read_u8().await.unwrap(), *byte, "{request:?}");
            }
            stream.write_all(reply).await.unwrap();
        }
        let head = read_head(&mut stream).await;
        stream.write_all(REFUSAL).await.unwrap();
        head
    };
    let get = async { client.get("http://far.test").send().await.unwrap() };
    let (response, head) = tokio::join!(get, serve);
    assert_eq!(response.status(), 403);
    assert!(head.starts_with("GET / "), "{head}");
    assert!(!head.contains("Basic"), "{head}");
}

#[cfg(feature = "buckets")]
#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "it gets the connector")]
async fn a_bucket_uses_its_proxy_but_not_for_credentials() {
    use object_store::ObjectStoreExt;

    let (proxy, store, metadata) = (
        Mock::start().await,
        Mock::start().await,
        Mock::start().await,
    );
    let builder = object_store::aws::AmazonS3Builder::new()
        .with_http_connector(BucketConnector(rule(&[(
            "AWS_METADATA_ENDPOINT",
            &metadata.url(),
        )])))
        .with_metadata_endpoint(metadata.url())
        .with_endpoint(store.url())
        .with_proxy_url(proxy.url())
        .with_allow_http(true)
        .with_bucket_name("b");

    let bucket = builder.clone().build().unwrap();
    bucket.get(&"a".into()).await.unwrap_err();
    assert!(metadata.take_heads().starts_with("PUT /latest/api/token "));
    assert_eq!(proxy.take_heads(), "");

    let bucket = builder.with_skip_signature(true).build().unwrap();
    bucket.get(&"a".into()).await.unwrap_err();
    assert!(
        proxy
            .take_heads()
            .starts_with(&format!("GET {}/b/a ", store.url()))
    );
    assert_eq!(store.take_heads(), "");
}

#[tokio::test]
async fn an_untrusted_certificate_is_told_from_an_expired_one() {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    let client = client_builder(ProxyRule::default())
        .tls_certs_only([])
        .build()
        .unwrap();
    for (is_ca, last_year, expected) in [
        (IsCa::NoCa, 4000, true),
        (IsCa::Ca(BasicConstraints::Unconstrained), 4000, true),
        (IsCa::NoCa, 2000, false),
    ] {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        (params.is_ca, params.not_after) = (is_ca, rcgen::date_time_ymd(last_year, 1, 1));
        let chain = vec![params.self_signed(&key).unwrap().into()];
        let tls = rustls::ServerConfig::builder_with_provider(crate::tls_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key.serialize_der().try_into().unwrap());
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // The URL is part of the error's text, which must not matter.
        let url = format!("https://{}/UnknownIssuer", listener.local_addr().unwrap());
        let serve = async {
            acceptor
                .accept(listener.accept().await.unwrap().0)
                .await
                .unwrap_err()
        };
        let error = tokio::join!(client.get(url).send(), serve).0.unwrap_err();
        assert_eq!(is_untrusted_certificate(&error), expected, "{error:?}");
    }
}

#[test]
fn a_valid_certificate_that_is_refused_gets_the_limit_and_the_remedy() {
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, UnixTime};

    // It has signed itself, and is valid from 2027 on. Its key protects nothing.
    let p521 = CertificateDer::from_pem_slice(include_bytes!("testdata/p521.pem")).unwrap();
    let authority = CertificateDer::from_pem_slice(include_bytes!("testdata/self-signed.pem"));
    let verifier = TrustedOrSigned::new(vec![p521.clone()]).unwrap();
    let in_2027 = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_810_000_000));
    let refusal = |certificate| {
        let name = "hook.example".try_into().unwrap();
        verifier
            .verify_server_cert(&certificate, &[], &name, &[], in_2027)
            .unwrap_err()
    };
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure);
    for (error, expected, is_untrusted) in [
        (refusal(p521), "from such an authority", false),
        (refusal(authority.unwrap()), "without isCA", true),
        (alert, "with such a key", false),
        (rustls::Error::General("other".to_owned()), "other", false),
    ] {
        let error = with_tls_limit(std::io::Error::other(error));
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(is_untrusted_certificate(&error), is_untrusted);
    }
}

/// What a client reads of two records without `close_notify`, if their last `cut_bytes` are lost.
async fn read_records(cut_bytes: usize) -> std::io::Result<String> {
    use std::io::Write;

    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key);
    let tls = rustls::ServerConfig::builder_with_provider(crate::tls_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.unwrap().into()],
            key.serialize_der().try_into().unwrap(),
        );
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
    // The server's headers arrive in pieces.
    let (down, up) = (tokio::io::duplex(3), tokio::io::duplex(1 << 16));
    let (near, far) = (tokio::io::join(down.0, up.0), tokio::io::join(up.1, down.1));
    let serve = async {
        let (mut wire, mut tls) = acceptor.accept(far).await.unwrap().into_inner();
        let mut records = Vec::new();
        for text in ["first", "last"] {
            tls.writer().write_all(text.as_bytes()).unwrap();
            tls.write_tls(&mut records).unwrap();
        }
        records.truncate(records.len() - cut_bytes);
        wire.write_all(&records).await.unwrap();
    };
    let read = async {
        let mut stream = AbruptEndAllowed(connect_tls_unverified(near, None).await.unwrap());
        let mut text = String::new();
        stream.read_to_string(&mut text).await.map(|_| text)
    };
    tokio::join!(read, serve).0
}

#[tokio::test]
async fn tls_may_end_without_notice_only_between_records() {
    // The header, "last", its type and the tag.
    let last_bytes = 5 + 4 + 1 + 16;
    assert_eq!(read_records(0).await.unwrap(), "firstlast");
    assert_eq!(read_records(last_bytes).await.unwrap(), "first");
    for cut_bytes in 1..last_bytes {
        read_records(cut_bytes).await.unwrap_err();
    }
}

#[test]
fn a_header_takes_any_text_without_control_characters() {
    assert_eq!(header_value("会員").unwrap().as_bytes(), "会員".as_bytes());
    header_value("a\r\nb: c").unwrap_err();
}
