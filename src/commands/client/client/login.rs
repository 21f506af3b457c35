//! [`Login`]: who a client is. It turns a kubeconfig's user into a [`Session`], and renews that.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName};
use jiff::Timestamp;
use kagero_http_client::header_value;
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::network::Network;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::ClientError;
use super::plugin::{Grant, Plugin};
use super::transport::Transport;
use crate::kubeconfig::profile::{Entry, Profile, elements, read_named_file, text};
use crate::ssh::Server;

/// How long the content of a `tokenFile` is used, as in kubectl.
const TOKEN_FILE_LIFETIME: Duration = Duration::from_secs(60);
/// The pause after a renewal that failed or did not help. Without it, a command that polls would open a browser for
/// each request.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

/// What each request of a logged-in client needs.
pub(super) struct Session {
    pub(super) network: Rc<dyn Network>,
    pub(super) headers: HeaderMap,
    /// What precedes each path.
    pub(super) prefix: String,
    expiry: Option<Timestamp>,
}

/// The current session, and the means to get the next.
pub(crate) struct Login {
    session: RefCell<Rc<Session>>,
    user: Option<User>,
    /// The last failure of a renewal. Locked during a renewal, so that only one runs at a time.
    failure: Mutex<Option<(Instant, String)>>,
    /// When a server last refused a session that had just been renewed.
    renewed_in_vain_at: Cell<Option<Instant>>,
}

struct User {
    method: Method,
    transport: Transport,
    impersonation: HeaderMap,
    prefix: String,
}

enum Method {
    /// The value of the header `Authorization`, if the user has more than a certificate.
    Fixed(Option<String>),
    /// The `id-token` of the auth-provider `oidc`.
    IdToken(String),
    TokenFile(PathBuf),
    Plugin(Plugin),
}

impl Login {
    /// A login whose credentials, if any, are in `network`.
    pub(crate) fn fixed(network: Rc<dyn Network>) -> Self {
        let session = Session {
            network,
            headers: HeaderMap::new(),
            prefix: String::new(),
            expiry: None,
        };
        Self::new(session, None)
    }

    /// Logs in as the profile's user.
    pub(crate) async fn of(profile: &Profile, transport: Transport) -> anyhow::Result<Self> {
        let user = User {
            method: Method::of(profile)?,
            transport,
            impersonation: impersonation(&profile.user).context("the user's `as` settings")?,
            prefix: profile.server.prefix.clone(),
        };
        user.transport.prepare().await?;
        Ok(Self::new(user.log_in().await?, Some(user)))
    }

    fn new(session: Session, user: Option<User>) -> Self {
        Self {
            session: RefCell::new(Rc::new(session)),
            user,
            failure: Mutex::new(None),
            renewed_in_vain_at: Cell::new(None),
        }
    }

    /// The servers of a context with ssh; otherwise none.
    pub(super) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.user.iter().flat_map(|user| user.transport.servers())
    }

    /// The latest session, even if it has expired.
    pub(super) fn latest(&self) -> Rc<Session> {
        self.session.borrow().clone()
    }

    /// Sends a request with a valid session. After a 401, which says that nothing was done, sends it with a new one.
    pub(super) async fn send<T>(
        self: &Rc<Self>,
        request: impl AsyncFn(&Session) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut session = self.latest();
        let Some(user) = &self.user else {
            return request(&session).await;
        };
        if session.expiry.is_some_and(|expiry| expiry <= now()) {
            session = self.renew(&session).await?;
        }
        let refusal = match request(&session).await {
            Err(error) if error.code() == Some(401) => error,
            result => return result,
        };
        let is_pausing = self
            .renewed_in_vain_at
            .get()
            .is_some_and(|time| time.elapsed() < RENEWAL_PAUSE);
        match user.method {
            Method::TokenFile(_) | Method::Plugin(_) if !is_pausing => {
                let session = self.renew(&session).await?;
                let result = request(&session).await;
                if matches!(&result, Err(error) if error.code() == Some(401)) {
                    self.renewed_in_vain_at.set(Some(Instant::now()));
                }
                result
            }
            Method::IdToken(_) => Err(unauthorized(
                "the auth-provider's id-token is refused: if it has expired, any kubectl command renews it".to_owned(),
            )),
            _ => Err(refusal),
        }
    }

    /// Renews in a task of its own: a login in a browser must outlast the request that began it.
    async fn renew(self: &Rc<Self>, old: &Rc<Session>) -> Result<Rc<Session>, ClientError> {
        let (login, old) = (Rc::clone(self), Rc::clone(old));
        let renewal = kagero_transport::task::spawn(async move { login.replace(&old).await });
        renewal
            .await
            .map_err(|error| unauthorized(error.to_string()))?
    }

    /// Replaces the session `old`, unless another request has done so.
    async fn replace(&self, old: &Rc<Session>) -> Result<Rc<Session>, ClientError> {
        let mut failure = self.failure.lock().await;
        failure.take_if(|(time, _)| time.elapsed() >= RENEWAL_PAUSE);
        if let Some(user) = &self.user
            && failure.is_none()
            && Rc::ptr_eq(old, &self.latest())
        {
            match Box::pin(user.log_in()).await {
                Ok(session) => *self.session.borrow_mut() = Rc::new(session),
                Err(error) => *failure = Some((Instant::now(), format!("{error:#}"))),
            }
        }
        match &*failure {
            Some((_, message)) => Err(unauthorized(message.clone())),
            None => Ok(self.latest()),
        }
    }
}

impl User {
    async fn log_in(&self) -> anyhow::Result<Session> {
        let header_only = |authorization, expiry| Grant {
            authorization,
            certificate: None,
            expiry,
        };
        let grant = match &self.method {
            Method::Fixed(authorization) => header_only(authorization.clone(), None),
            Method::IdToken(token) => header_only(Some(bearer(token)), None),
            Method::TokenFile(path) => {
                let token = read_named_file("tokenFile", path)?;
                header_only(Some(bearer(&token)), Some(now() + TOKEN_FILE_LIFETIME))
            }
            Method::Plugin(plugin) => plugin.run().await?,
        };
        let mut headers = self.impersonation.clone();
        if let Some(authorization) = grant.authorization {
            let value = header_value(authorization);
            headers.insert(
                AUTHORIZATION,
                value.context("the token has a line break or a control character")?,
            );
        }
        Ok(Session {
            network: self.transport.network(grant.certificate)?,
            headers,
            prefix: self.prefix.clone(),
            expiry: grant.expiry,
        })
    }
}

impl Method {
    /// Chooses in kubectl's order. Like kubectl, sends no credentials over plain HTTP.
    fn of(profile: &Profile) -> anyhow::Result<Self> {
        let Some(credentials) = profile.credentials()? else {
            return Ok(Self::Fixed(None));
        };
        let user = &profile.user;
        let (token, provider) = (user.text("token"), &user.fields["auth-provider"]);
        let token_file = user.path("tokenFile");
        if let Some(path) = token_file.filter(|path| token.is_none() || path.exists()) {
            Ok(Self::TokenFile(path))
        } else if let Some(token) = token {
            Ok(Self::Fixed(Some(bearer(&token))))
        } else if let Some(name) = user.text("username") {
            let pair = format!("{name}:{}", user.text("password").unwrap_or_default());
            Ok(Self::Fixed(Some(format!(
                "Basic {}",
                STANDARD.encode(pair)
            ))))
        } else if provider["name"] == "oidc" {
            let token = text(&provider["config"]["id-token"]).map(Self::IdToken);
            token.context("the auth-provider has no id-token: any kubectl command fetches one")
        } else if !provider.is_null() {
            bail!(
                "the auth-provider {} is not supported: use its exec plugin",
                provider["name"]
            )
        } else if credentials.user.is_none() && !user.fields["exec"].is_null() {
            Plugin::of(profile).map(Self::Plugin)
        } else {
            Ok(Self::Fixed(None))
        }
    }
}

/// The headers with which a user acts as another.
fn impersonation(user: &Entry) -> anyhow::Result<HeaderMap> {
    let fields = &user.fields;
    let mut pairs = vec![
        ("user".to_owned(), &fields["as"]),
        ("uid".to_owned(), &fields["as-uid"]),
    ];
    let groups = elements(&fields["as-groups"]).iter();
    pairs.extend(groups.map(|group| ("group".to_owned(), group)));
    for (key, values) in fields["as-user-extra"].as_object().into_iter().flatten() {
        let key: String = url::form_urlencoded::byte_serialize(key.as_bytes()).collect();
        let name = format!("extra-{}", key.replace('+', "%20"));
        pairs.extend(elements(values).iter().map(|value| (name.clone(), value)));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        if let Some(value) = text(value) {
            let name = HeaderName::try_from(format!("impersonate-{name}"))?;
            headers.try_append(name, header_value(value)?)?;
        }
    }
    if !headers.is_empty() && user.text("as").is_none() {
        bail!("they name no user: add `as`");
    }
    Ok(headers)
}

fn bearer(token: &str) -> String {
    format!("Bearer {}", token.trim())
}

/// The wall clock, because it also runs while a laptop sleeps.
fn now() -> Timestamp {
    SystemClock::new().wall_time()
}

fn unauthorized(message: String) -> ClientError {
    ClientError::Refused {
        code: 401,
        reason: "Unauthorized".to_owned(),
        message,
    }
}
