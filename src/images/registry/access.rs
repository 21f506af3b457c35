//! Authentication at a registry: what it demands with a 401, and what we answer
//! (<https://distribution.github.io/distribution/spec/auth/token/>).

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_auth::ChallengeRef;
use http_auth::parser::ChallengeParser;
use reqwest::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Response, Url};
use serde::Deserialize;

use super::{body, failure};
use crate::ImageError;
use crate::credentials::Login;

/// Largest answer of a token server. Some clouds' tokens have several kB.
const TOKEN_BYTES_MAX: usize = 256 << 10;

/// The state of the authentication at a registry: the login in use, and the authorization that it gave.
pub(super) struct Access {
    /// Those not tried yet, the next one last; `None` is anonymous.
    left: Vec<Option<Login>>,
    current: Option<Login>,
    /// Sent with every request; its number tells a renewed one from an old one.
    authorization: Option<HeaderValue>,
    renewed: u64,
    /// What the registry wanted last; a 403 does not say it again.
    demand: Option<Demand>,
    /// It was accepted once, so a refusal means that it has expired.
    worked: bool,
    refusal: Option<ImageError>,
}

/// What a registry wants.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Demand {
    Basic,
    Bearer {
        realm: String,
        service: Option<String>,
    },
}

impl Access {
    pub fn new(logins: Vec<Login>) -> Self {
        let mut left: Vec<_> = std::iter::once(None)
            .chain(logins.into_iter().rev().map(Some))
            .collect();
        let current = left.pop().flatten();
        Self {
            left,
            current,
            authorization: None,
            renewed: 0,
            demand: None,
            worked: false,
            refusal: None,
        }
    }

    /// What to send now, and its number.
    pub fn authorization(&self) -> (Option<HeaderValue>, u64) {
        (self.authorization.clone(), self.renewed)
    }

    pub fn succeeded(&mut self, sent: u64) {
        self.worked |= sent == self.renewed && self.authorization.is_some();
    }

    /// Answers a refusal of what was sent with number `sent`: afterwards there is something new to send.
    pub async fn renew(
        &mut self,
        http: &reqwest::Client,
        refused: &Response,
        sent: u64,
        repository: &str,
        deadline: Duration,
    ) -> Result<(), ImageError> {
        if sent != self.renewed {
            return Ok(()); // another request was refused at the same time
        }
        self.demand = demand(refused).or(self.demand.take());
        let demand = self.demand.clone();
        if self.authorization.is_some() && !self.worked {
            self.next(refused)?;
        }
        self.worked = false;
        loop {
            let answered = match &demand {
                Some(Demand::Basic) => basic(self.current.as_ref()),
                Some(Demand::Bearer { realm, service }) => {
                    let scope = format!("repository:{repository}:pull");
                    let asked = Asked {
                        realm,
                        service: service.as_deref(),
                        scope: &scope,
                        from: refused.url(),
                    };
                    let token = asked.token(http, self.current.as_ref());
                    match tokio::time::timeout(deadline, token).await {
                        Ok(token) => token.map(Some),
                        Err(_) => Err(ImageError::Unavailable(format!(
                            "the token server {realm} did not answer within {} s",
                            deadline.as_secs_f32()
                        ))),
                    }
                }
                None => Ok(None),
            };
            match answered {
                Ok(Some(authorization)) => {
                    self.authorization = Some(authorization);
                    self.renewed += 1;
                    return Ok(());
                }
                Ok(None) => self.next(refused)?,
                Err(error @ ImageError::Unauthorized(_)) => {
                    self.refusal.get_or_insert(error);
                    self.next(refused)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Goes on to the next login; the error if there is none.
    fn next(&mut self, refused: &Response) -> Result<(), ImageError> {
        let Some(next) = self.left.pop() else {
            let host = refused.url().host_str().unwrap_or_default();
            let reason = format!(
                "{host} refuses access, or has no such image: check the name, and give credentials for it (imagePullSecrets, \
                 or `docker login {host}`)"
            );
            return Err(self
                .refusal
                .clone()
                .unwrap_or(ImageError::Unauthorized(reason)));
        };
        self.current = next;
        Ok(())
    }
}

/// Bearer is preferred where both are offered.
fn demand(refused: &Response) -> Option<Demand> {
    let headers = refused.headers().get_all(WWW_AUTHENTICATE).iter();
    let texts = headers.filter_map(|header| header.to_str().ok());
    let demands = texts.flat_map(|text| {
        ChallengeParser::new(text)
            .filter_map(Result::ok)
            .map(|one| read_demand(&one))
    });
    let mut demands: Vec<Demand> = demands.flatten().collect();
    let bearer = demands
        .iter()
        .position(|demand| *demand != Demand::Basic)
        .unwrap_or(0);
    (bearer < demands.len()).then(|| demands.swap_remove(bearer))
}

fn read_demand(challenge: &ChallengeRef) -> Option<Demand> {
    if challenge.scheme.eq_ignore_ascii_case("basic") {
        return Some(Demand::Basic);
    }
    let value = |name: &str| {
        let found = challenge
            .params
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.to_unescaped())
    };
    let is_bearer = challenge.scheme.eq_ignore_ascii_case("bearer");
    is_bearer
        .then(|| value("realm"))
        .flatten()
        .map(|realm| Demand::Bearer {
            realm,
            service: value("service"),
        })
}

fn basic(login: Option<&Login>) -> Result<Option<HeaderValue>, ImageError> {
    match login {
        Some(Login::Password { user, password }) => header(&format!(
            "Basic {}",
            STANDARD.encode(format!("{user}:{password}"))
        ))
        .map(Some),
        Some(Login::Token(token)) => header(&format!("Bearer {token}")).map(Some),
        Some(Login::Identity(_)) | None => Ok(None),
    }
}

fn header(text: &str) -> Result<HeaderValue, ImageError> {
    let header = HeaderValue::from_str(text);
    let mut header = header.map_err(|_| {
        ImageError::Unauthorized("a token holds bytes that no header may".to_owned())
    })?;
    header.set_sensitive(true);
    Ok(header)
}

/// A token that a registry wants from another server.
struct Asked<'a> {
    realm: &'a str,
    service: Option<&'a str>,
    scope: &'a str,
    /// The request that was refused.
    from: &'a Url,
}

#[derive(Deserialize)]
struct Token {
    #[serde(default)]
    token: String,
    #[serde(default)]
    access_token: String,
}

impl Asked<'_> {
    async fn token(
        &self,
        http: &reqwest::Client,
        login: Option<&Login>,
    ) -> Result<HeaderValue, ImageError> {
        if let Some(Login::Token(token)) = login {
            return header(&format!("Bearer {token}"));
        }
        let malformed = || {
            ImageError::Unavailable(format!(
                "the registry names a malformed token server: {:?}",
                self.realm
            ))
        };
        let mut url: Url = self.realm.parse().map_err(|_| malformed())?;
        // Also without a password: the registry gets the token, and could name a program on the node's loopback or the
        // cloud's metadata service.
        if url.scheme() != "https" && self.from.scheme() == "https" {
            let reason =
                format!("the registry names the unencrypted token server {url}; that is refused");
            return Err(ImageError::Unauthorized(reason));
        }
        let service = self.service.iter().map(|service| ("service", *service));
        let request = if let Some(Login::Identity(token)) = login {
            let mut form = Url::parse("x:").map_err(|_| malformed())?; // only to write a query
            let fields = [
                ("grant_type", "refresh_token"),
                ("client_id", "kagero"),
                ("refresh_token", token.as_str()),
            ];
            form.query_pairs_mut()
                .extend_pairs(fields)
                .extend_pairs(service)
                .append_pair("scope", self.scope);
            let body = form.query().unwrap_or_default().to_owned();
            http.post(url)
                .header("content-type", "application/x-www-form-urlencoded")
                .body(body)
        } else {
            url.query_pairs_mut()
                .extend_pairs(service)
                .append_pair("scope", self.scope);
            let request = http.get(url);
            match basic(login)? {
                Some(password) => request.header(AUTHORIZATION, password),
                None => request,
            }
        };
        let response = request.send().await.map_err(super::unreachable)?;
        if !response.status().is_success() {
            return Err(failure(response, "a token").await);
        }
        let token = body(response, TOKEN_BYTES_MAX).await?;
        let token: Token = serde_json::from_slice(&token).map_err(|error| {
            ImageError::Unavailable(format!(
                "the token server {} answers no token: {error}",
                self.realm
            ))
        })?;
        let either = if token.token.is_empty() {
            token.access_token
        } else {
            token.token
        };
        header(&format!("Bearer {either}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::Source;

    #[tokio::test]
    async fn a_registry_with_tls_gets_no_token_of_a_server_without() {
        let http = Source::origin("a.example").client(Duration::from_secs(1));
        let from: Url = "https://a.example/v2/".parse().unwrap();
        let asked = Asked {
            realm: "http://127.0.0.1:1/token",
            service: None,
            scope: "repository:a:pull",
            from: &from,
        };
        let refused = asked.token(&http.unwrap(), None).await.unwrap_err();
        assert!(refused.to_string().contains("unencrypted"), "{refused}");
    }
}
