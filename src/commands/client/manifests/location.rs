//! [`Location`]: the value of `--manifests`, and the forges' forms of an archive's URL.

use std::path::{Path, PathBuf};

use url::{Host, Position, Url};

/// On these hosts it is known which URLs are not archives.
const FORGES: [&str; 5] = [
    "github.com",
    "www.github.com",
    "gitlab.com",
    "codeberg.org",
    "gitea.com",
];

/// Where the manifests are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder that is applied once.
    Folder(PathBuf),
    /// A folder that is followed.
    FollowedFolder(PathBuf),
    /// A repository's archive. The fragment names a folder in it.
    Archive(Url),
}

impl Location {
    /// Checks the value. The error does not repeat it, because it may hold a token.
    pub fn parse(value: &Path) -> Result<Self, String> {
        let text = value.to_string_lossy();
        let text = text.trim();
        let url = match text.strip_prefix("git@") {
            _ if value.exists() => return Ok(Self::Folder(value.to_owned())),
            Some(rest) => format!("ssh://{}", rest.replacen(':', "/", 1)),
            None if text.contains("://") => text.to_owned(),
            None if FORGES.iter().any(|forge| value.starts_with(forge)) => {
                format!("https://{text}")
            }
            None => return Ok(Self::Folder(value.to_owned())),
        };
        let url = Url::parse(&url).map_err(|error| format!("not a URL: {error}"))?;
        match url.scheme() {
            "file" => {
                let path = url.to_file_path().map_err(|()| "expected file:///FOLDER, with three slashes")?;
                Ok(Self::FollowedFolder(path.join(folder_of(&url))))
            }
            "ssh" | "git" => Err(format!("Kagero downloads archives, and does not speak Git. {}", advice(&url))),
            _ if !url.username().is_empty() || url.password().is_some() => {
                Err("the URL has a user or a password: put the token into the file of --manifests-token".into())
            }
            _ if url.scheme() != "https" && !is_local(&url) => {
                Err("expected https://, because whoever changes the archive controls the cluster; http:// is only for loopback".into())
            }
            _ if is_no_archive(&url) => Err(format!("not the URL of a .tar.gz archive. {}", advice(&url))),
            _ => Ok(Self::Archive(url)),
        }
    }
}

/// Whether the URL is plain HTTP on loopback.
pub(super) fn is_local(url: &Url) -> bool {
    url.scheme() == "http"
        && url.host().is_some_and(|host| match host {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(ip) => ip.is_loopback(),
            Host::Ipv6(ip) => ip.is_loopback(),
        })
}

/// The folder after `#`, without slashes around it.
pub(super) fn folder_of(url: &Url) -> String {
    // The decoder is that of queries, in which these two characters have a meaning.
    let fragment = url
        .fragment()
        .unwrap_or_default()
        .replace('+', "%2B")
        .replace('&', "%26");
    let pair = format!("folder={fragment}");
    let folder: String = url::form_urlencoded::parse(pair.as_bytes())
        .map(|(_, value)| value)
        .collect();
    normal_path(&folder)
}

pub(super) fn normal_path(path: &str) -> String {
    let parts: Vec<_> = path
        .split('/')
        .filter(|part| !matches!(*part, "" | "."))
        .collect();
    parts.join("/")
}

/// The URL without its query, which may hold a token. GitLab's branch stays.
pub fn without_secrets(url: &Url) -> String {
    let mut shown = url.clone();
    shown.set_query(
        url.query()
            .and_then(|query| query.split('&').find(|pair| pair.starts_with("sha="))),
    );
    shown.into()
}

fn extension(url: &Url) -> &str {
    url.path()
        .trim_end_matches('/')
        .rsplit('.')
        .next()
        .unwrap_or_default()
}

fn looks_like_archive(url: &Url) -> bool {
    matches!(extension(url), "gz" | "tgz" | "tar")
        || ["/tarball", "/tar.gz/", "/repository/archive"]
            .iter()
            .any(|part| url.path().contains(part))
}

fn is_no_archive(url: &Url) -> bool {
    let is_forge = FORGES.contains(&url.host_str().unwrap_or_default());
    matches!(extension(url), "git" | "zip")
        || url.path().contains("/zipball")
        || (is_forge && !looks_like_archive(url))
}

/// What to try if `url` gives no archive.
pub(super) fn advice(url: &Url) -> String {
    if extension(url) == "zip" || url.path().contains("/zipball") {
        let url = without_secrets(url)
            .replace(".zip", ".tar.gz")
            .replace("/zipball", "/tarball");
        return format!("Use {url}");
    }
    let host = url
        .host_str()
        .unwrap_or_default()
        .trim_start_matches("www.");
    let origin = match url.scheme() {
        "http" | "https" => url[..Position::BeforePath].to_owned(),
        _ => format!("https://{host}"),
    };
    let path = url.path().trim_matches('/').trim_end_matches(".git");
    let parts: Vec<_> = path.trim_end_matches(".tar.gz").split('/').collect();
    if parts.len() < 2 || parts[0] == "api" || host.ends_with(".github.com") {
        return "Check the repository and the branch; a private one needs a --manifests-token that may read it".into();
    }
    let dash = parts.iter().position(|part| *part == "-");
    let is_gitlab = host.contains("gitlab") || dash.is_some();
    let (project, page) = parts.split_at(if is_gitlab {
        dash.unwrap_or(parts.len())
    } else {
        2
    });
    let (branch, folder) = match page {
        ["tree", branch, folder @ ..]
        | ["-", "tree", branch, folder @ ..]
        | ["src", _, branch, folder @ ..] => ((*branch).to_owned(), folder.join("/")),
        ["archive", "refs", _, branch @ ..]
        | ["archive", branch @ ..]
        | ["-", "archive", branch @ .., _] => (branch.join("/"), folder_of(url)),
        _ => ("main".to_owned(), folder_of(url)),
    };
    let folder = if folder.is_empty() {
        folder
    } else {
        format!("#{folder}")
    };
    let (name, encoded) = (project.join("/"), project.join("%2F"));
    let gitlab = format!(
        "{origin}/api/v4/projects/{encoded}/repository/archive.tar.gz?sha={branch}{folder}"
    );
    let gitea = format!("{origin}/api/v1/repos/{name}/archive/{branch}.tar.gz{folder}");
    let urls = match host {
        "github.com" => format!(
            "https://github.com/{name}/archive/{branch}.tar.gz{folder} if it is public, \
             otherwise https://api.github.com/repos/{name}/tarball/{branch}{folder}"
        ),
        _ if is_gitlab => gitlab,
        _ if FORGES.contains(&host) => gitea,
        _ => format!("{gitea} on Gitea and Forgejo, or {gitlab} on GitLab"),
    };
    format!(
        "If the branch is {branch}, the archive is {urls} (a private one needs --manifests-token)"
    )
}
