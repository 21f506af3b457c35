//! The release of Compose that a machine without one is offered.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use kagero_client::output::print_stderr;
use kagero_client::recover::ask_confirmation;
use kagero_http_client::{Client, ProxyRule, client_builder};
use kagero_image_format::Digest;
use reqwest::redirect::Policy;

use crate::question;

/// The one that the tests run.
const VERSION: &str = "5.5.1";
const RELEASES: &str = "https://github.com/docker/compose/releases/download";
/// The system as Rust names it, the end of the file's name, and its SHA-256.
const FILES: [(&str, &str, &str); 4] = [
    (
        "linux x86_64",
        "linux-x86_64",
        "db1889184726840f75c4f9c001048430d4f25b3be3cb084d3ddd762bc0aed576",
    ),
    (
        "linux aarch64",
        "linux-aarch64",
        "732e3a84c1a0f67256ce80bc2598a24546b10ca05f9faa97efceb1171ece2ef7",
    ),
    (
        "macos x86_64",
        "darwin-x86_64",
        "a264d61e824bf08a78867e59cdf32eb09f0aee9ecdf9f6ebfa43f76dc52880f1",
    ),
    (
        "macos aarch64",
        "darwin-aarch64",
        "998735c9b6fe68a4f05895e6ea73d71ad06f9fc7046383ad89e47346781b6af5",
    ),
];
/// The file has some 32 MB, and is held in memory until it is checked.
const BYTES_MAX: usize = 128 << 20;
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The path of the program that was downloaded before, or now if the user agrees. `problem` says why one is needed.
pub fn find_or_offer(problem: &str) -> anyhow::Result<String> {
    let path = cache()?.join(format!("docker-compose-{VERSION}"));
    let shown = path.to_str().context("the cache's path is not UTF-8")?;
    if path.exists() {
        return Ok(shown.to_owned());
    }
    let system = format!("{} {}", std::env::consts::OS, std::env::consts::ARCH);
    let file = FILES.into_iter().find(|(known, ..)| *known == system);
    let (_, end, sum) = file.with_context(|| format!("no download is known for {system}"))?;
    let url = format!("{RELEASES}/v{VERSION}/docker-compose-{end}");
    ensure!(
        question::can_ask(),
        "at a terminal, this command offers to download {url}"
    );
    print_stderr(format_args!("Compose reads the file, but {problem}."));
    let is_agreed = ask_confirmation(&format!("Download {url} to {shown}"))?;
    ensure!(is_agreed, "nothing was downloaded");
    // The caller may run inside a runtime, which cannot block on another.
    let installed = std::thread::scope(|scope| scope.spawn(|| install(&url, sum, &path)).join());
    installed.map_err(|_| anyhow!("the download's thread has failed"))??;
    Ok(shown.to_owned())
}

fn cache() -> anyhow::Result<PathBuf> {
    let chosen = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let root = chosen
        .filter(|path| path.is_absolute())
        .or_else(|| Some(std::env::home_dir()?.join(".cache")));
    Ok(root
        .context("there is no home folder: set HOME")?
        .join("kagero"))
}

/// The file appears only whole, and only with this SHA-256.
fn install(url: &str, sum: &str, path: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let content = runtime
        .block_on(fetch(url))
        .with_context(|| format!("downloading {url}"))?;
    let digest = Digest::of(&content);
    if digest.hex() != sum {
        bail!(
            "the download has the SHA-256 {}, and not {sum}, so it was not kept; try again, or from another network",
            digest.hex()
        );
    }
    let folder = path.parent().context("the cache has no folder")?;
    kagero_durable::create_folders(folder, 0o755)
        .and_then(|()| kagero_durable::write(path, &content, 0o755))
        .with_context(|| format!("writing {}", path.display()))
}

async fn fetch(url: &str) -> anyhow::Result<Vec<u8>> {
    // The request has no credentials, and the checksum vouches for whatever host answers.
    let builder = client_builder(ProxyRule::from_env()).redirect(Policy::default());
    let client = Client::build(
        builder
            .user_agent("kagero")
            .connect_timeout(SILENCE_MAX)
            .read_timeout(SILENCE_MAX),
    )?;
    let mut response = client.get(url).send().await?.error_for_status()?;
    let mut content = Vec::new();
    while let Some(piece) = response.chunk().await? {
        ensure!(
            content.len() + piece.len() <= BYTES_MAX,
            "the answer is too large for Compose"
        );
        content.extend_from_slice(&piece);
    }
    Ok(content)
}

#[cfg(test)]
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a real server"
)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_download_with_its_checksum_is_kept() {
        const PROGRAM: &str = "#!/bin/sh\nexit 7\n";
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/release", listener.local_addr().unwrap());
        let answers = [
            ("404 Not Found", ""),
            ("200 OK", "another program"),
            ("302 Found\r\nLocation: /file", ""),
            ("200 OK", PROGRAM),
        ];
        let server = std::thread::spawn(move || {
            for (head, body) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream)
                    .lines()
                    .find(|line| line.as_ref().unwrap().is_empty());
                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                )
                .unwrap();
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let (path, digest) = (
            folder.path().join("new/compose"),
            Digest::of(PROGRAM.as_bytes()),
        );
        for expected in ["404", "was not kept"] {
            let error = install(&url, digest.hex(), &path).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
            assert!(!path.exists());
        }
        install(&url, digest.hex(), &path).unwrap();
        assert_eq!(Command::new(&path).status().unwrap().code(), Some(7));
        server.join().unwrap();
    }
}
