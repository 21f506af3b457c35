//! [`Mirror`]: a server that answers each request with an error that says how the client came and logged in.
//!
//! Its one port speaks HTTP, TLS, CONNECT and SOCKS5. A tunnel ends at the mirror itself, whatever its target is.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;

use kagero::env::network::{BoxStream, Network};
use kagero::env::task::spawn;
use kagero::env::tcp::Tcp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;

const USERS: [&str; 4] = ["rsa", "ec", "pkcs8", "ed25519"];
/// Writes `NAME.key` and `NAME.crt` for the server and for each of [`USERS`].
const MAKE_KEYS: &str = "
    openssl genrsa -traditional -out rsa.key 2048
    openssl ecparam -genkey -name prime256v1 -out ec.key
    openssl ecparam -genkey -name prime256v1 -out server.key
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out pkcs8.key
    openssl genpkey -algorithm ed25519 -out ed25519.key
    for key in *.key; do
        openssl req -x509 -key $key -subj /CN=$key -out ${key%key}crt -addext basicConstraints=CA:FALSE \
            -addext subjectAltName=IP:127.0.0.1,DNS:api.invalid
    done";

pub struct Mirror {
    pub address: String,
    directory: TempDir,
    acceptor: TlsAcceptor,
    certificates: [CertificateDer<'static>; USERS.len()],
}

impl Mirror {
    pub async fn start() -> Rc<Self> {
        let directory = tempfile::tempdir().unwrap();
        let output = Command::new("sh")
            .args(["-ec", MAKE_KEYS])
            .current_dir(&directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let certificate = |name| {
            CertificateDer::from_pem_file(directory.path().join(format!("{name}.crt"))).unwrap()
        };
        let certificates = USERS.map(certificate);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.clone());
        let provider = Arc::new(kagero_http_client::tls_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let key = PrivateKeyDer::from_pem_file(directory.path().join("server.key")).unwrap();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
            .with_single_cert(vec![certificate("server")], key);
        let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
        let mirror = Rc::new(Self {
            address: listener.local_addr().unwrap().to_string(),
            directory,
            acceptor: Arc::new(config.unwrap()).into(),
            certificates,
        });
        let server = mirror.clone();
        spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn(server.clone().serve(stream));
            }
        });
        mirror
    }

    /// A file beside the keys.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    async fn serve(self: Rc<Self>, stream: BoxStream) -> io::Result<()> {
        const TLS_HANDSHAKE: u8 = 22;
        const SOCKS: u8 = 5;
        let mut stream = BufReader::new(stream);
        let mut seen = Vec::new();
        let path = loop {
            match stream.fill_buf().await?.first().copied() {
                Some(TLS_HANDSHAKE) => {
                    let tls = self.acceptor.accept(stream).await?;
                    let connection = tls.get_ref().1;
                    seen.extend(connection.server_name().map(|name| format!("name {name}")));
                    let shown = connection.peer_certificates().unwrap_or_default();
                    let user = self.certificates.iter().position(|one| shown.contains(one));
                    seen.extend(user.map(|index| format!("certificate {}", USERS[index])));
                    stream = BufReader::new(Box::new(tls));
                }
                Some(SOCKS) => accept_socks(&mut stream, &mut seen).await?,
                Some(b'C') => {
                    let target = read_head(&mut stream, &mut seen).await?;
                    seen.push(format!("tunnel {target}"));
                    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                }
                _ => break read_head(&mut stream, &mut seen).await?,
            }
        };
        let prefix = path.split_once("/api/v1/").unwrap_or_default().0;
        seen.extend((!prefix.is_empty()).then(|| format!("prefix {prefix}")));
        let message = format!("[[{}]]", seen.join(", "));
        let code = if message.contains("revoked") {
            401
        } else {
            400
        };
        let status = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code, "message": message});
        let length = status.to_string().len();
        let answer = format!(
            "HTTP/1.1 {code} X\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{status}"
        );
        stream.write_all(answer.as_bytes()).await?;
        stream.flush().await?;
        stream.read_to_end(&mut Vec::new()).await.map(drop)
    }
}

/// Notes the headers that say who the client is. Returns the request's target.
async fn read_head(
    stream: &mut BufReader<BoxStream>,
    seen: &mut Vec<String>,
) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    let mut headers: Vec<_> = head
        .lines()
        .filter_map(|line| line.split_once(": "))
        .collect();
    headers.sort_unstable();
    for (name, value) in headers {
        let name = name.to_lowercase();
        seen.extend(name.ends_with("authorization").then(|| value.to_owned()));
        seen.extend(
            name.strip_prefix("impersonate-")
                .map(|part| format!("{part} {value}")),
        );
    }
    Ok(head.split(' ').nth(1).unwrap().to_owned())
}

/// The target must be a name.
async fn accept_socks(stream: &mut BufReader<BoxStream>, seen: &mut Vec<String>) -> io::Result<()> {
    let text_after = async |skipped: usize, stream: &mut BufReader<BoxStream>| {
        stream.read_exact(&mut vec![0; skipped]).await?;
        let mut bytes = vec![0; stream.read_u8().await?.into()];
        stream.read_exact(&mut bytes).await?;
        String::from_utf8(bytes).map_err(io::Error::other)
    };
    let offers_password = text_after(1, stream).await?.contains('\x02');
    if offers_password {
        stream.write_all(&[5, 2]).await?;
        seen.push(text_after(1, stream).await?);
        seen.push(text_after(0, stream).await?);
        stream.write_all(&[1, 0]).await?;
    } else {
        stream.write_all(&[5, 0]).await?;
    }
    let (name, port) = (text_after(4, stream).await?, stream.read_u16().await?);
    seen.push(format!("socks {name}:{port}"));
    stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await
}
