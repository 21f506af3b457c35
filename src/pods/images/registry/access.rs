//! Authentication to a registry: parses the challenge of a 401 response, and produces the `Authorization` header
//! (<https://distribution.github.io/distribution/spec/auth/token/>).

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_auth::ChallengeRef;
use http_auth::parser::ChallengeParser;
use kagero_http_client::header_value;
use reqwest::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Response, Url};
use serde::Deserialize;

use super::{Failure, read_body, redirect, response_error};
use crate::ImageError;
use kagero_image_format::credentials::Login;

/// The maximum size of a token server's answer. The tokens of some clouds are several kB long.
const TOKEN_BYTES_MAX: usize = 256 << 10;

/// The state of authentication to a registry: the current login, and the `Authorization` header obtained with it.
pub(super) struct AuthState {
    /// The right that a token must have.
    scope: String,
    /// The logins (sets of credentials) that were not tried yet. The last element is tried next. `None` means anonymous
    /// access.
    untried_logins: Vec<Option<Login>>,
    current_login: Option<Login>,
    /// The header that is sent with every request.
    authorization: Option<HeaderValue>,
    /// Increases each time `authorization` is renewed.
    generation: u64,
    /// The registry's last challenge. It is stored because a 403 response contains no challenge.
    challenge: Option<Challenge>,
    /// Whether the registry has accepted `authorization` before. If so, a refusal means that the token has expired.
    was_accepted: bool,
    /// The first error for refused credentials. It is reported when no login is left.
    first_refusal: Option<ImageError>,
    /// Whether any authorization so far was obtained with a login.
    pub has_sent_login: bool,
}

/// The authentication scheme that a registry asks for in `WWW-Authenticate`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Challenge {
    Basic,
    Bearer {
        realm: String,
        service: Option<String>,
        /// Behind a proxy, a registry may know the repository by another name.
        scope: Option<String>,
    },
}

impl AuthState {
    pub fn new(logins: Vec<Login>, repository: &str) -> Self {
        let mut untried_logins: Vec<_> = std::iter::once(None)
            .chain(logins.into_iter().rev().map(Some))
            .collect();
        let current_login = untried_logins.pop().flatten();
        Self {
            scope: format!("repository:{repository}:pull"),
            untried_logins,
            current_login,
            authorization: None,
            generation: 0,
            challenge: None,
            was_accepted: false,
            first_refusal: None,
            has_sent_login: false,
        }
    }

    /// The current authorization and its generation.
    pub fn authorization(&self) -> (Option<HeaderValue>, u64) {
        (self.authorization.clone(), self.generation)
    }

    /// Records that the registry accepted a request with the authorization of `sent_generation`.
    pub fn record_success(&mut self, sent_generation: u64) {
        self.was_accepted |= sent_generation == self.generation && self.authorization.is_some();
    }

    /// Obtains a new authorization after the registry has refused a request. `sent_generation` is the generation of the
    /// refused authorization. After `Ok`, the caller should retry the request.
    pub async fn renew(
        &mut self,
        http: &kagero_http_client::Client,
        response: &Response,
        sent_generation: u64,
        timeout: Duration,
    ) -> Result<(), Failure> {
        if sent_generation != self.generation {
            return Ok(()); // another refused request has already renewed the authorization
        }
        self.challenge = challenge_of(response).or(self.challenge.take());
        let challenge = self.challenge.clone();
        if self.authorization.is_some() && !self.was_accepted {
            self.switch_to_next_login(response)?;
        }
        // If the token server fails, the next refusal must not count against the login.
        (self.authorization, self.was_accepted) = (None, false);
        loop {
            let result = match &challenge {
                Some(Challenge::Basic) => {
                    authorization_from_login(self.current_login.as_ref()).map_err(Failure::from)
                }
                Some(Challenge::Bearer {
                    realm,
                    service,
                    scope,
                }) => {
                    let asked = scope.as_deref().unwrap_or_default().split_whitespace();
                    let token_request = TokenRequest {
                        realm,
                        service: service.as_deref(),
                        scopes: std::iter::once(self.scope.as_str())
                            .chain(asked.filter(|scope| *scope != self.scope))
                            .collect(),
                        registry_url: response.url(),
                    };
                    let token = token_request.fetch_token(http, self.current_login.as_ref());
                    match tokio::time::timeout(timeout, token).await {
                        Ok(token) => token.map(Some),
                        Err(_) => Err(ImageError::Unavailable(format!(
                            "the token server {realm} did not answer within {} s",
                            timeout.as_secs_f32()
                        ))
                        .into()),
                    }
                }
                None => Ok(None),
            };
            match result {
                Ok(Some(authorization)) => {
                    self.authorization = Some(authorization);
                    self.has_sent_login |= self.current_login.is_some();
                    self.generation += 1;
                    return Ok(());
                }
                Ok(None) => self.switch_to_next_login(response)?,
                Err(Failure {
                    error: error @ ImageError::Unauthorized(_),
                    ..
                }) => {
                    self.first_refusal.get_or_insert(error);
                    self.switch_to_next_login(response)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Switches to the next login. Fails if there is none left.
    fn switch_to_next_login(&mut self, response: &Response) -> Result<(), ImageError> {
        let Some(next) = self.untried_logins.pop() else {
            let host = response.url().host_str().unwrap_or_default();
            let reason = format!(
                "{host} refuses access, or has no such image: check the name, and give credentials for it (imagePullSecrets, \
                 or `docker login {host}`)"
            );
            return Err(self
                .first_refusal
                .clone()
                .unwrap_or(ImageError::Unauthorized(reason)));
        };
        self.current_login = next;
        Ok(())
    }
}

/// Reads the challenge from a response. If the registry offers both Bearer and Basic, chooses Bearer.
fn challenge_of(response: &Response) -> Option<Challenge> {
    let headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
    let texts = headers.filter_map(|header| header.to_str().ok());
    let challenges = texts.flat_map(|text| {
        ChallengeParser::new(text)
            .filter_map(Result::ok)
            .map(|parsed| read_challenge(&parsed))
    });
    let mut challenges: Vec<Challenge> = challenges.flatten().collect();
    let index = challenges
        .iter()
        .position(|challenge| *challenge != Challenge::Basic)
        .unwrap_or(0);
    (index < challenges.len()).then(|| challenges.swap_remove(index))
}

fn read_challenge(challenge: &ChallengeRef) -> Option<Challenge> {
    if challenge.scheme.eq_ignore_ascii_case("basic") {
        return Some(Challenge::Basic);
    }
    let parameter = |name: &str| {
        let found = challenge
            .params
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.to_unescaped())
    };
    let is_bearer = challenge.scheme.eq_ignore_ascii_case("bearer");
    is_bearer
        .then(|| parameter("realm"))
        .flatten()
        .map(|realm| Challenge::Bearer {
            realm,
            service: parameter("service"),
            scope: parameter("scope"),
        })
}

/// Builds the `Authorization` header directly from a login. Returns `None` for anonymous access and for an identity
/// token, which both need a token server.
fn authorization_from_login(login: Option<&Login>) -> Result<Option<HeaderValue>, ImageError> {
    match login {
        Some(Login::Password { user, password }) => sensitive_header(&format!(
            "Basic {}",
            STANDARD.encode(format!("{user}:{password}"))
        ))
        .map(Some),
        Some(Login::Token(token)) => sensitive_header(&format!("Bearer {token}")).map(Some),
        Some(Login::Identity(_)) | None => Ok(None),
    }
}

fn sensitive_header(text: &str) -> Result<HeaderValue, ImageError> {
    let header = header_value(text);
    let mut header = header.map_err(|_| {
        ImageError::Unauthorized(
            "a token contains bytes that are not allowed in a header".to_owned(),
        )
    })?;
    header.set_sensitive(true);
    Ok(header)
}

/// A request to the token server that a registry has named.
struct TokenRequest<'a> {
    /// The URL of the token server.
    realm: &'a str,
    service: Option<&'a str>,
    scopes: Vec<&'a str>,
    /// The URL of the request that was refused.
    registry_url: &'a Url,
}

#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    token: String,
    #[serde(default)]
    access_token: String,
}

impl TokenRequest<'_> {
    /// Fetches a token, and returns it as an `Authorization` header.
    async fn fetch_token(
        &self,
        http: &kagero_http_client::Client,
        login: Option<&Login>,
    ) -> Result<HeaderValue, Failure> {
        if let Some(Login::Token(token)) = login {
            return Ok(sensitive_header(&format!("Bearer {token}"))?);
        }
        let malformed = || {
            ImageError::Unavailable(format!(
                "the registry names a malformed token server: {:?}",
                self.realm
            ))
        };
        let mut url: Url = self.realm.parse().map_err(|_| malformed())?;
        // An HTTPS registry must name an HTTPS token server, even if no password is sent. A hostile registry could
        // otherwise name a plain HTTP server on the node's loopback, or the cloud's metadata service. The node would
        // then pass that server's answer to the registry as a token.
        if url.scheme() != "https" && self.registry_url.scheme() == "https" {
            let reason =
                format!("the registry names the unencrypted token server {url}; that is refused");
            return Err(ImageError::Unauthorized(reason).into());
        }
        let service = self.service.iter().map(|service| ("service", *service));
        let request = if let Some(Login::Identity(token)) = login {
            let mut form = Url::parse("x:").map_err(|_| malformed())?; // a dummy URL, used only to encode the form
            let fields = [
                ("grant_type", "refresh_token"),
                ("client_id", "kagero"),
                ("refresh_token", token.as_str()),
            ];
            form.query_pairs_mut()
                .extend_pairs(fields)
                .extend_pairs(service)
                .append_pair("scope", &self.scopes.join(" "));
            let body = form.query().unwrap_or_default().to_owned();
            http.post(url)
                .header("content-type", "application/x-www-form-urlencoded")
                .body(body)
        } else {
            url.query_pairs_mut()
                .extend_pairs(service)
                .extend_pairs(self.scopes.iter().map(|scope| ("scope", scope)));
            let request = http.get(url);
            match authorization_from_login(login)? {
                Some(authorization) => request.header(AUTHORIZATION, authorization),
                None => request,
            }
        };
        let request = request.build().map_err(super::transport_error)?;
        let response = redirect::send_login(http, request).await?;
        if !response.status().is_success() {
            return Err(response_error(response, "token").await);
        }
        let body = read_body(response, TOKEN_BYTES_MAX).await?;
        let response: TokenResponse = serde_json::from_slice(&body).map_err(|error| {
            ImageError::Unavailable(format!(
                "the token server {} did not return a token: {error}",
                self.realm
            ))
        })?;
        let value = if response.token.is_empty() {
            response.access_token
        } else {
            response.token
        };
        Ok(sensitive_header(&format!("Bearer {value}"))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::Source;

    #[tokio::test]
    async fn a_tls_registry_cannot_name_a_token_server_without_tls() {
        let http = Source::origin("a.example").client(Duration::from_secs(1));
        let registry_url: Url = "https://a.example/v2/".parse().unwrap();
        let token_request = TokenRequest {
            realm: "http://127.0.0.1:1/token",
            service: None,
            scopes: vec!["repository:a:pull"],
            registry_url: &registry_url,
        };
        let error = token_request
            .fetch_token(&http.unwrap(), None)
            .await
            .unwrap_err()
            .error;
        assert!(error.to_string().contains("unencrypted"), "{error}");
    }
}
