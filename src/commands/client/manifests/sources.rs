//! The two [`Source`]s: a forge's archive, and a folder.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kagero_apply::manifests::checkout::Checkout;
use kagero_apply::manifests::source::{FetchError, Source};
use kagero_apply::manifests::tree::Tree;
use kagero_http_client::{Client, ProxyRule, client_builder, retry_after};
use kagero_transport::clock::{Clock, SystemClock};
use reqwest::header::{AUTHORIZATION, ETAG, HeaderValue, IF_NONE_MATCH, LINK};
use reqwest::{Response, StatusCode};
use tokio::time::{sleep, timeout};
use url::Url;

use super::files::{self, GZIP_MAGIC, MAKE_SMALLER};
use super::location::{advice, folder_of, is_local, without_secrets};
use super::token::Token;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A forge packs the archive of a new commit while the request waits.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// The archive is held in memory.
const ARCHIVE_BYTES_MAX: usize = 32 << 20;
/// GitHub needs three for a renamed repository.
const REQUESTS_MAX: usize = 6;
/// GitHub's limits last an hour.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// A folder that changes within this time is still being written.
const SETTLE_TIME: Duration = Duration::from_secs(1);

pub(super) struct Folder {
    pub path: PathBuf,
    /// The last files on which two reads agreed.
    pub settled: RefCell<Option<Arc<Checkout>>>,
}

#[async_trait(?Send)]
impl Source for Folder {
    fn name(&self) -> String {
        format!("file://{}", self.path.display())
    }

    async fn fetch(&self) -> Result<Arc<Tree>, FetchError> {
        Ok(self.fetch_checkout().await?.tree.clone())
    }

    async fn fetch_checkout(&self) -> Result<Arc<Checkout>, FetchError> {
        in_time(self.read_settled()).await
    }
}

impl Folder {
    async fn read_settled(&self) -> Result<Arc<Checkout>, FetchError> {
        let mut previous = self.settled.borrow().clone();
        loop {
            let path = self.path.clone();
            let tree = read_aside(move || files::check_out_folder(&path)).await?;
            if let Some(same) = previous.filter(|previous| *previous == tree) {
                self.settled.replace(Some(same.clone()));
                return Ok(same);
            }
            previous = Some(tree);
            sleep(SETTLE_TIME).await;
        }
    }
}

pub(super) struct Forge {
    pub url: Url,
    pub token: Option<Token>,
    pub cached: RefCell<Option<(Edition, Arc<Checkout>)>>,
}

/// How a forge tells its archives apart. Dates are not used: they go back when a branch is reset.
#[derive(Clone, PartialEq)]
pub(super) enum Edition {
    Tag(HeaderValue),
    /// Gitea sends no ETag, but links to the archive of the commit.
    Link(String),
}

impl Edition {
    fn of(response: &Response) -> Option<Self> {
        let headers = response.headers();
        if let Some(etag) = headers.get(ETAG) {
            return Some(Self::Tag(etag.clone()));
        }
        let values = headers.get_all(LINK).iter();
        values
            .filter_map(|value| value.to_str().ok())
            .flat_map(|links| links.split(','))
            .find(|link| link.trim_end().ends_with(r#"rel="immutable""#))
            .map(|link| Self::Link(link.to_owned()))
    }
}

#[async_trait(?Send)]
impl Source for Forge {
    fn name(&self) -> String {
        without_secrets(&self.url)
    }

    async fn fetch(&self) -> Result<Arc<Tree>, FetchError> {
        Ok(self.fetch_checkout().await?.tree.clone())
    }

    async fn fetch_checkout(&self) -> Result<Arc<Checkout>, FetchError> {
        in_time(self.download()).await
    }
}

impl Forge {
    async fn download(&self) -> Result<Arc<Checkout>, FetchError> {
        let (known, cached) = self.cached.borrow().clone().unzip();
        let etag = match &known {
            Some(Edition::Tag(etag)) => Some(etag.clone()),
            Some(Edition::Link(_)) | None => None,
        };
        let mut response = self.get(etag).await?;
        let edition = Edition::of(&response);
        let has_same_link = matches!(edition, Some(Edition::Link(_))) && edition == known;
        match (response.status(), cached) {
            (StatusCode::NOT_MODIFIED, Some(tree)) => return Ok(tree),
            (StatusCode::OK, Some(tree)) if has_same_link => return Ok(tree),
            (StatusCode::OK, _) => {}
            _ => return Err(self.refusal(&response)),
        }
        let mut archive = Vec::new();
        while let Some(piece) = response
            .chunk()
            .await
            .map_err(|error| format!("the archive is cut: {}", cause(error)))?
        {
            if archive.len() + piece.len() > ARCHIVE_BYTES_MAX {
                return Err(format!(
                    "the archive has more than {} MiB: {MAKE_SMALLER}",
                    ARCHIVE_BYTES_MAX >> 20
                )
                .into());
            }
            archive.extend_from_slice(&piece);
        }
        if !archive.starts_with(GZIP_MAGIC) {
            return Err(format!(
                "the answer is no .tar.gz archive, but perhaps a login page. {}",
                advice(&self.url)
            )
            .into());
        }
        let folder = folder_of(&self.url);
        let tree = read_aside(move || files::check_out_archive(&archive, &folder)).await?;
        self.cached
            .replace(edition.map(|edition| (edition, tree.clone())));
        Ok(tree)
    }

    /// Follows redirects. Only the configured origin gets the token: forges sign the URLs of their other hosts.
    async fn get(&self, etag: Option<HeaderValue>) -> Result<Response, String> {
        let mut url = self.url.clone();
        for _ in 0..REQUESTS_MAX {
            let mut request = client_for(&url).map_err(cause)?.get(url.clone());
            if let Some(token) = self
                .token
                .as_ref()
                .filter(|_| url.origin() == self.url.origin())
            {
                request = request.header(AUTHORIZATION, token.header().await?);
            }
            if let Some(etag) = &etag {
                request = request.header(IF_NONE_MATCH, etag);
            }
            let host = url.host_str().unwrap_or_default();
            let response = request
                .send()
                .await
                .map_err(|error| format!("{host}: {}", cause(error)))?;
            let Some(target) =
                header(&response, "location").filter(|_| response.status().is_redirection())
            else {
                return Ok(response);
            };
            let is_safe =
                |next: &Url| next.scheme() == "https" || (is_local(next) && is_local(&url));
            url = url.join(target).ok().filter(is_safe).ok_or("the server redirects to something other than HTTPS: check its own URL in its settings")?;
        }
        Err(format!(
            "the server redirects without end. {}",
            advice(&self.url)
        ))
    }

    fn refusal(&self, response: &Response) -> FetchError {
        let status = response.status();
        let number = |name| header(response, name)?.parse::<u64>().ok();
        let reset =
            number("x-ratelimit-reset").filter(|_| number("x-ratelimit-remaining") == Some(0));
        let now = SystemClock::new().wall_time().as_second().unsigned_abs();
        let requested = retry_after(response.headers()).map(|delay| delay.as_secs());
        let seconds = requested.or(reset.map(|reset| reset.saturating_sub(now)));
        let remedy = match status.as_u16() {
            500.. => "It is asked again".to_owned(),
            code if code == 429 || seconds.is_some() => {
                "It limits the rate: set --manifests-token, or a longer --manifests-interval"
                    .to_owned()
            }
            401 | 403 => {
                "Set --manifests-token to a token that may read the repository and has not expired"
                    .to_owned()
            }
            _ => advice(&self.url),
        };
        FetchError {
            message: format!("the server answers {status}. {remedy}"),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)).min(RETRY_AFTER_MAX),
        }
    }
}

/// Requests are rare, so no client is kept. A new one also trusts a newly installed authority.
fn client_for(url: &Url) -> reqwest::Result<Client> {
    // GitHub's API refuses a request without a User-Agent.
    let mut builder = client_builder(ProxyRule::from_env())
        .user_agent("kagero")
        .http1_only();
    if is_local(url) {
        builder = builder.tls_certs_only([]);
    }
    Client::build(builder.connect_timeout(CONNECT_TIMEOUT))
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Leaves out the URL, which may be a signed one.
fn cause(error: reqwest::Error) -> String {
    anyhow::Error::new(error.without_url())
        .root_cause()
        .to_string()
}

#[expect(
    clippy::disallowed_methods,
    reason = "only real nodes read files and archives"
)]
async fn read_aside(
    read: impl FnOnce() -> anyhow::Result<Checkout> + Send + 'static,
) -> Result<Arc<Checkout>, FetchError> {
    let tree = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(tree.map_err(|error| format!("{error:#}"))?))
}

async fn in_time(
    fetch: impl Future<Output = Result<Arc<Checkout>, FetchError>>,
) -> Result<Arc<Checkout>, FetchError> {
    let result = timeout(FETCH_TIMEOUT, fetch).await;
    result.map_err(|_| format!("no whole answer within {} s", FETCH_TIMEOUT.as_secs()))?
}
