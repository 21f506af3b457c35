//! Tests of URLs, archives and followed folders, with a server on loopback.
#![expect(clippy::disallowed_types, reason = "the download needs a real socket")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::EntryType;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::files::{read_archive, read_folder};
use super::*;

const COMMIT: &str = "51897ac551897ac551897ac551897ac551897ac5";

/// An archive as Git packs it. A file with the content `->` is a link.
fn archive(files: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let mut add = |kind, path: &str, text: &str| {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_size(text.len() as u64);
        builder
            .append_data(&mut header, path, text.as_bytes())
            .unwrap();
    };
    add(
        EntryType::XGlobalHeader,
        "pax_global_header",
        &format!("52 comment={COMMIT}\n"),
    );
    for &(path, text) in files {
        match text {
            "->" => add(EntryType::Symlink, path, ""),
            _ => add(EntryType::Regular, path, text),
        }
    }
    builder.into_inner().unwrap().finish().unwrap()
}

/// Gives each answer once, as the head's lines and a body. Returns an archive's URL, and the requests so far.
async fn serve(answers: Vec<(String, Vec<u8>)>) -> (Url, Rc<RefCell<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "http://{}/me/infra/archive/main.tar.gz?token=hush",
        listener.local_addr().unwrap()
    );
    let requests = Rc::<RefCell<Vec<String>>>::default();
    let log = requests.clone();
    kagero_transport::task::spawn(async move {
        for (head, body) in answers {
            let (mut stream, mut request) = (
                BufReader::new(listener.accept().await.unwrap().0),
                String::new(),
            );
            while stream.read_line(&mut request).await.unwrap() > 2 {}
            log.borrow_mut().push(request);
            let answer = [format!("HTTP/1.1 {head}\r\n\r\n").into_bytes(), body].concat();
            stream.write_all(&answer).await.unwrap();
        }
    });
    (url.parse().unwrap(), requests)
}

#[test]
fn the_archives_of_all_forges_are_accepted() {
    for url in [
        "https://github.com/me/infra/archive/refs/heads/main.tar.gz#clusters/home\n",
        "https://api.github.com/repos/me/infra/tarball/main",
        "https://gitlab.com/me/infra/-/archive/main/infra-main.tar.gz",
        "https://gitlab.com/api/v4/projects/me%2Finfra/repository/archive?sha=main",
        "https://codeberg.org/api/v1/repos/me/infra/archive/main.tar.gz",
        "http://[::1]:3000/latest",
    ] {
        assert_eq!(
            Location::parse(Path::new(url)),
            Ok(Location::Archive(url.parse().unwrap()))
        );
    }
    assert_eq!(
        Location::parse(Path::new("file:///a b#./é+c/")),
        Ok(Location::FollowedFolder("/a b/é+c".into()))
    );
}

#[test]
fn a_wrong_url_is_answered_with_the_right_one() {
    for (url, expected) in [
        (
            "github.com/me/infra/",
            "https://github.com/me/infra/archive/main.tar.gz ",
        ),
        (
            "git@github.com:me/infra.git",
            "https://api.github.com/repos/me/infra/tarball/main ",
        ),
        (
            "https://github.com/me/infra/tree/dev/a/b",
            "/me/infra/archive/dev.tar.gz#a/b ",
        ),
        (
            "https://github.com/me/infra/archive/v1.zip?t=hush#a",
            "/archive/v1.tar.gz#a",
        ),
        (
            "https://gitlab.com/a/b/c/-/tree/dev/d",
            "/a%2Fb%2Fc/repository/archive.tar.gz?sha=dev#d ",
        ),
        (
            "https://codeberg.org/me/infra/src/branch/dev",
            "/api/v1/repos/me/infra/archive/dev.tar.gz ",
        ),
        (
            "https://git.test:3000/me/infra.git",
            "https://git.test:3000/api/v1/repos/me/infra/",
        ),
        ("https://me:hush@git.test/a.tar.gz", "--manifests-token"),
        ("http://git.test/a.tar.gz", "expected https://"),
        ("file://etc/kagero", "three slashes"),
    ] {
        let error = Location::parse(Path::new(url)).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("hush"),
            "{url}: {error}"
        );
    }
}

#[test]
fn a_folder_is_found_with_or_without_a_top_folder() {
    for top in ["", "infra-main/", "apps/"] {
        let files = [
            ("web/a.yaml", "a"),
            (".github/b.yml", "["),
            ("README.md", ""),
            ("c.yaml", "->"),
        ];
        let files = files.map(|(path, text)| (format!("{top}apps/{path}"), text));
        let archive = archive(&files.each_ref().map(|(path, text)| (&**path, *text)));
        let tree = read_archive(&archive, "apps").unwrap();
        assert_eq!(tree.commit, COMMIT);
        assert_eq!(tree.files, [("web/a.yaml".into(), "a".into())].into());
        assert_eq!(tree.unread, [".github/b.yml", "c.yaml"]);
        assert!(
            read_archive(&archive, "app")
                .err()
                .unwrap()
                .to_string()
                .contains("no folder app")
        );
    }
}

#[test]
fn a_cut_or_too_large_archive_is_refused() {
    let whole = archive(&[("a.yaml", "a"), ("b.yaml", "b")]);
    for length in 0..whole.len() {
        assert!(read_archive(&whole[..length], "").is_err(), "{length}");
    }
    let large = archive(&[("a.yaml", "a"), ("b.yaml", &" ".repeat(16 << 20))]);
    let error = read_archive(&large, "").err().unwrap().to_string();
    assert!(
        error.contains("b.yaml there are more than 16 MiB"),
        "{error}"
    );
}

#[test]
fn each_file_of_a_mounted_config_map_is_read_once() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    fs::create_dir_all(root.join("..data/web")).unwrap();
    fs::write(root.join("..data/web/a.yaml"), "a").unwrap();
    symlink("..data/web", root.join("web")).unwrap();
    assert_eq!(
        read_folder(root).unwrap().files,
        [("web/a.yaml".into(), "a".into())].into()
    );
    fs::remove_dir_all(root.join("..data")).unwrap();
    assert!(read_folder(root).is_err());
}

#[actix::test]
async fn an_archive_with_the_same_immutable_link_is_not_read_again() {
    let head = |commit| format!("200 OK\r\nlink: </{commit}.tar.gz>; rel=\"immutable\"");
    let (url, _) = serve(vec![
        (head(1), archive(&[("a.yaml", "a")])),
        (head(1), b"unread".to_vec()),
        (head(2), archive(&[("a.yaml", "b")])),
    ])
    .await;
    let source = archive_source(url, None).unwrap();
    let first = source.fetch().await.unwrap();
    assert!(source.fetch().await.unwrap() == first);
    assert!(source.fetch().await.unwrap() != first);
}

#[actix::test]
async fn another_host_gets_the_etag_but_never_the_token() {
    let (storage, at_storage) = serve(vec![
        ("302 Found\r\nlocation: /next".into(), Vec::new()),
        (
            "200 OK\r\netag: W/\"1\"".into(),
            archive(&[("a.yaml", "a")]),
        ),
        ("304 Not Modified".into(), Vec::new()),
    ])
    .await;
    let (url, at_forge) = serve(vec![
        (
            format!("302 Found\r\nlocation: {storage}"),
            Vec::new()
        );
        2
    ])
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let token = SecretSource::File(file.path().into());
    assert!(
        archive_source(url.clone(), Some(&token)).is_err(),
        "the token is empty"
    );
    fs::write(&file, "old").unwrap();
    let source = archive_source(url, Some(&token)).unwrap();
    for token in ["one", "two"] {
        fs::write(&file, format!("\u{feff}{token}\r\n")).unwrap();
        assert_eq!(source.fetch().await.unwrap().commit, COMMIT);
        assert!(at_forge.take()[0].contains(&format!("authorization: Bearer {token}\r\n")));
    }
    let requests = at_storage.take().concat();
    assert!(
        requests.contains("if-none-match: W/\"1\"") && !requests.contains("Bearer"),
        "{requests}"
    );
}

#[actix::test]
async fn a_wrong_answer_is_explained() {
    for (head, expected, seconds) in [
        ("200 OK", "login page", 0),
        ("200 OK\r\ncontent-length: 100", "is cut", 0),
        ("302 Found\r\nlocation: ftp://127.0.0.1/", "HTTPS", 0),
        ("401 No", "--manifests-token", 0),
        ("404 No", "/api/v1/repos/me/infra/archive/main.tar.gz", 0),
        ("429 No\r\nretry-after: 90", "rate", 90),
        (
            "403 No\r\nx-ratelimit-remaining: 0\r\nx-ratelimit-reset: 99999999999",
            "rate",
            3_600,
        ),
    ] {
        let (url, _) = serve(vec![(head.into(), "<html>".into())]).await;
        let source = archive_source(url, None).unwrap();
        let error = source.fetch().await.err().unwrap();
        let shown = format!("{}: {error}", source.name());
        assert!(
            shown.contains(expected) && !shown.contains("hush"),
            "{shown}"
        );
        assert_eq!(error.retry_after.as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_written_folder_is_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str| fs::write(folder.path().join(name), "a: b").unwrap();
    let source = folder_source(folder.path().to_owned()).unwrap();
    write("a.yaml");
    let (tree, ()) = futures::join!(source.fetch(), async {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        write("b.yaml");
    });
    assert_eq!(tree.unwrap().files.len(), 2);
}
