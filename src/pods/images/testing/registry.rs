//! Image registries for tests. [`Server`] is a fake registry whose answers the test chooses, including broken answers.
//! `DockerRegistry::push` uploads an image to a real registry.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kagero_image_format::digest::Digest;
use serde_json::json;
use tempfile::TempDir;

use super::{Tar, run};
pub(crate) use crate::docker_registry::DockerRegistry;

/// An image in the form in which a registry stores it.
pub(crate) struct PackedImage {
    pub manifest: Vec<u8>,
    /// The image's configuration and layers, by digest.
    pub blobs: BTreeMap<Digest, Vec<u8>>,
    /// The image's id, which is the digest of its configuration.
    pub id: Digest,
}

impl PackedImage {
    /// Builds an image from `layers`, and compresses each layer with gzip.
    pub fn new(layers: &[Tar]) -> Self {
        Self::for_platform(layers, std::env::consts::ARCH)
    }

    /// Builds an image for `architecture`, which is Rust's name for the processor type, e.g. `x86_64`.
    pub fn for_platform(layers: &[Tar], architecture: &str) -> Self {
        let architecture = match architecture {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let diff_ids: Vec<_> = layers.iter().map(|layer| Digest::of(&layer.0)).collect();
        let config = json!({"os": "linux", "architecture": architecture, "config": {"Entrypoint": ["/a"]},
            "rootfs": {"type": "layers", "diff_ids": diff_ids}});
        let config = config.to_string().into_bytes();
        let id = Digest::of(&config);
        let mut blobs = BTreeMap::new();
        let mut layer_descriptors = Vec::new();
        for layer in layers {
            let mut compressed = Vec::new();
            flate2::read::GzEncoder::new(&layer.0[..], flate2::Compression::fast())
                .read_to_end(&mut compressed)
                .unwrap();
            let digest = Digest::of(&compressed);
            layer_descriptors.push(
                json!({"mediaType": "application/vnd.oci.image.layer.v1.tar+gzip", "digest": digest,
                "size": compressed.len()}),
            );
            blobs.insert(digest, compressed);
        }
        let manifest = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": id, "size": config.len()},
            "layers": layer_descriptors});
        blobs.insert(id.clone(), config);
        Self {
            manifest: manifest.to_string().into_bytes(),
            blobs,
            id,
        }
    }

    /// The answer that a registry with this image gives for a path below `/v2/REPOSITORY/`. Every tag resolves to this
    /// image's manifest.
    pub fn answer(&self, path: &str) -> Answer {
        let (parent, reference) = path.rsplit_once('/').unwrap();
        let reference = reference.split('?').next().unwrap();
        let blob = || self.blobs.get(&reference.parse::<Digest>().ok()?).cloned();
        let body = if parent.ends_with("manifests") {
            Some(self.manifest.clone())
        } else {
            blob()
        };
        body.map_or_else(|| Answer::new(404, b"{}"), |body| Answer::new(200, &body))
    }
}

/// A request that the test server received.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub method: String,
    pub path: String,
    /// The header values, by header name in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl Request {
    /// The offset at which the `Range` header starts, or 0 if there is no such header.
    pub fn range_start(&self) -> usize {
        let range = self.headers.get("range").map_or("0", |range| {
            range.trim_start_matches("bytes=").trim_end_matches('-')
        });
        range.parse().unwrap()
    }
}

/// An HTTP response of the test server.
pub(crate) struct Answer {
    status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    /// If this is `Some((bytes, pause))`, the server sends only the first `bytes` of the body, waits for `pause`, and
    /// closes the connection.
    interruption: Option<(usize, Duration)>,
}

impl Answer {
    pub fn new(status: u16, body: &[u8]) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.to_owned(),
            interruption: None,
        }
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Makes the server close the connection after this many bytes of the body.
    pub fn breaks_after(mut self, bytes: usize) -> Self {
        self.interruption = Some((bytes, Duration::ZERO));
        self
    }

    /// Makes the server send nothing for a minute after this many bytes of the body.
    pub fn stalls_after(mut self, bytes: usize) -> Self {
        self.interruption = Some((bytes, Duration::from_secs(60)));
        self
    }

    /// Answers a range request: leaves out the bytes of the body before `start`.
    pub fn starting_at(mut self, start: usize) -> Self {
        if start > 0 {
            let total_length = self.body.len();
            self.body.drain(..start);
            self.status = 206;
            return self.header(
                "content-range",
                &format!("bytes {start}-{}/{total_length}", total_length - 1),
            );
        }
        self
    }

    fn write(&self, writer: &mut impl Write) -> std::io::Result<()> {
        let mut head = format!(
            "HTTP/1.1 {} x\r\ncontent-length: {}\r\nconnection: close\r\n",
            self.status,
            self.body.len()
        );
        for (name, value) in &self.headers {
            write!(head, "{name}: {value}\r\n").unwrap();
        }
        writer.write_all(head.as_bytes())?;
        writer.write_all(b"\r\n")?;
        let (bytes, stall_duration) = self
            .interruption
            .unwrap_or((self.body.len(), Duration::ZERO));
        writer.write_all(&self.body[..bytes.min(self.body.len())])?;
        writer.flush()?;
        #[expect(
            clippy::disallowed_methods,
            reason = "the test needs a server that stalls"
        )]
        std::thread::sleep(stall_duration);
        Ok(())
    }
}

/// A fake registry: an HTTP server on loopback that lives as long as the test program.
pub(crate) struct Server {
    /// `127.0.0.1:PORT`.
    pub address: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    #[expect(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "the tests need a server on a real socket"
    )]
    pub fn start(handler: impl Fn(&Request) -> Answer + Send + Sync + 'static) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            address: listener.local_addr().unwrap().to_string(),
            requests: Arc::default(),
        };
        let (requests, handler) = (Arc::clone(&server.requests), Arc::new(handler));
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                let (requests, handler) = (Arc::clone(&requests), Arc::clone(&handler));
                std::thread::spawn(move || {
                    let mut connection = connection.unwrap();
                    let Some(request) = read_request(&mut BufReader::new(&connection)) else {
                        return;
                    };
                    requests.lock().unwrap().push(request.clone());
                    // The client may disconnect at any time.
                    let _ = handler(&request).write(&mut connection);
                });
            }
        });
        server
    }

    /// All requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

fn read_request(reader: &mut impl BufRead) -> Option<Request> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let mut words = line.split(' ').map(str::to_owned);
    let (method, path) = (words.next()?, words.next()?);
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(": ") else {
            break;
        };
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut body = vec![
        0;
        headers
            .get("content-length")
            .map_or(0, |length| length.parse().unwrap())
    ];
    reader.read_exact(&mut body).ok()?;
    Some(Request {
        method,
        path,
        headers,
        body: String::from_utf8(body).ok()?,
    })
}

impl DockerRegistry {
    /// Stores an image, as `docker push` does.
    pub(crate) fn push(&self, repository: &str, tag: &str, image: &PackedImage) {
        let repository_url = format!("http://{}/v2/{repository}", self.address);
        let upload_directory = TempDir::new().unwrap();
        let send = |content: &[u8], media_type: &str, arguments: &[&str]| {
            let file = upload_directory.path().join("content");
            std::fs::write(&file, content).unwrap();
            let data = format!("@{}", file.display());
            run(Command::new("curl")
                .args([
                    "-sSf",
                    "--noproxy",
                    "*",
                    "-H",
                    &format!("content-type: {media_type}"),
                ])
                .args(["--data-binary", &data])
                .args(arguments))
        };
        for (digest, blob) in &image.blobs {
            let answer = send(
                b"",
                "text/plain",
                &[
                    "-i",
                    "-X",
                    "POST",
                    &format!("{repository_url}/blobs/uploads/"),
                ],
            );
            let location = answer
                .lines()
                .find_map(|line| line.strip_prefix("Location: "))
                .unwrap()
                .trim();
            send(
                blob,
                "application/octet-stream",
                &["-X", "PUT", &format!("{location}&digest={digest}")],
            );
        }
        let media_type =
            serde_json::from_slice::<serde_json::Value>(&image.manifest).unwrap()["mediaType"]
                .clone();
        send(
            &image.manifest,
            media_type.as_str().unwrap(),
            &["-X", "PUT", &format!("{repository_url}/manifests/{tag}")],
        );
    }
}
