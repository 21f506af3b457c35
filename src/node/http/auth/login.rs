//! [`Login`]: authenticates users by the ID tokens of an OpenID Connect provider, such as a company's directory.
//!
//! The rules and the flag names are those of kube-apiserver, so its documentation applies. The difference is that a
//! token can never grant one of the cluster's reserved user or group names. Otherwise the provider could put a user
//! into the group `system:masters`, which has all permissions.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kagero_interfaces::issuer::Issuer;
use kagero_resource::rbac::{AUTHENTICATED, User};
use serde_json::Value;

/// The prefixes of the cluster's reserved user and group names.
const RESERVED_PREFIXES: [&str; 2] = ["system:", "kagero:"];
/// The allowed difference between the provider's clock and this node's clock.
const LEEWAY_SECONDS: i64 = 60;

/// The rules that map a token to a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginRules {
    /// The provider's URL, exactly as in the `iss` claim of its tokens.
    pub issuer: String,
    /// The OAuth client id. Tokens must name it in their audience (`aud`).
    pub client: String,
    /// The claim that holds the user name.
    pub user_claim: String,
    /// The prefix that is added to the user name.
    pub user_prefix: String,
    /// The claim that holds the user's groups; `None` if groups are not used.
    pub groups_claim: Option<String>,
    /// The prefix that is added to each group name.
    pub groups_prefix: String,
    /// Further claims that a token must have, with their values.
    pub required_claims: Vec<(String, String)>,
}

/// An OpenID Connect provider, and the rules that map its tokens to users.
pub struct Login {
    /// The rules that map a token to a user.
    pub rules: LoginRules,
    /// Fetches the provider's keys and verifies signatures.
    pub issuer: Issuer,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rules.fmt(f)
    }
}

impl Login {
    /// Authenticates a token. Returns `None` if the token is from another issuer. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// Returns the reason why the token is refused, as a sentence without a full stop.
    pub(crate) async fn user(&self, token: &str, now: i64) -> Option<Result<User, String>> {
        // The claims are not verified yet. Only the issuer is read here, so that a token from another issuer does not
        // cause a request to the configured provider.
        let payload = token.split('.').nth(1)?;
        let unverified_claims: Value =
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()?;
        if unverified_claims["iss"] != *self.rules.issuer {
            return None;
        }
        let claims = self.issuer.claims(token).await;
        Some(claims.and_then(|claims| {
            let claims = serde_json::from_slice(&claims).map_err(|error| error.to_string())?;
            self.rules.user(&claims, now)
        }))
    }
}

impl LoginRules {
    /// Maps a token's claims to a user (OpenID Connect Core 1.0, 3.1.3.7).
    fn user(&self, claims: &Value, now: i64) -> Result<User, String> {
        if claims["iss"] != *self.issuer {
            return Err("this token was made by somebody else".to_owned());
        }
        if !string_list(&claims["aud"]).contains(&&*self.client) {
            return Err(format!(
                "this token is not for the client {:?}",
                self.client
            ));
        }
        let time = |claim: &str| claims[claim].as_f64().map(|seconds| seconds as i64);
        let expires_at = time("exp").ok_or("this token has no end")?;
        if now > expires_at.saturating_add(LEEWAY_SECONDS) {
            return Err("this token has ended: log in again".to_owned());
        }
        if time("nbf").is_some_and(|not_before| now < not_before.saturating_sub(LEEWAY_SECONDS)) {
            return Err("this token begins in the future: compare the clocks".to_owned());
        }
        for (claim, expected) in &self.required_claims {
            if claims[claim] != **expected {
                return Err(format!("this token does not say {claim}={expected}"));
            }
        }
        let name = claims[&self.user_claim]
            .as_str()
            .filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| format!("this token has no {:?}", self.user_claim))?;
        // Refuse an e-mail address that the provider marks as unverified. A user could have entered someone else's
        // address.
        if self.user_claim == "email"
            && claims
                .get("email_verified")
                .is_some_and(|verified| *verified != true)
        {
            return Err("the provider has not checked this e-mail address".to_owned());
        }
        let name = format!("{}{name}", self.user_prefix);
        if is_reserved(&name) {
            return Err(format!(
                "{name:?} is a name of the cluster itself: use --oidc-username-prefix"
            ));
        }
        let groups = self
            .groups_claim
            .as_ref()
            .map(|claim| string_list(&claims[claim]));
        let groups = groups.into_iter().flatten();
        let groups = groups.map(|group| format!("{}{group}", self.groups_prefix));
        let groups = groups.filter(|group| !is_reserved(group));
        Ok(User {
            name,
            groups: groups.chain([AUTHENTICATED.to_owned()]).collect(),
            ..User::default()
        })
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED_PREFIXES
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Reads a claim that is a string or an array of strings.
fn string_list(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(values) => values.iter().filter_map(Value::as_str).collect(),
        single => single.as_str().into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rules() -> LoginRules {
        LoginRules {
            issuer: "https://login.example".to_owned(),
            client: "kagero".to_owned(),
            user_claim: "email".to_owned(),
            groups_claim: Some("groups".to_owned()),
            groups_prefix: "oidc:".to_owned(),
            required_claims: vec![("team".to_owned(), "a".to_owned())],
            ..LoginRules::default()
        }
    }

    fn claims() -> Value {
        json!({
            "iss": "https://login.example", "aud": ["other", "kagero"], "exp": 1_000, "nbf": 500.5, "team": "a",
            "email": "alice@example.com", "email_verified": true, "groups": ["dev", "system:masters"],
        })
    }

    #[test]
    fn a_token_maps_to_a_user_and_groups() {
        let user = rules().user(&claims(), 900).unwrap();
        assert_eq!(user.name, "alice@example.com");
        assert_eq!(
            user.groups,
            ["oidc:dev", "oidc:system:masters", AUTHENTICATED]
        );
        let mut unprefixed_rules = rules();
        unprefixed_rules.groups_prefix.clear();
        let mut single_group_claims = claims();
        single_group_claims["groups"] = json!("dev");
        assert_eq!(
            unprefixed_rules.user(&claims(), 900).unwrap().groups,
            ["dev", AUTHENTICATED]
        );
        assert_eq!(
            unprefixed_rules
                .user(&single_group_claims, 900)
                .unwrap()
                .groups,
            ["dev", AUTHENTICATED]
        );
    }

    #[test]
    fn a_token_with_an_invalid_claim_is_refused() {
        for (claim, value, reason) in [
            ("iss", json!("https://other.example"), "somebody else"),
            ("aud", json!("other"), "not for the client"),
            ("exp", json!(800), "log in again"),
            ("exp", Value::Null, "no end"),
            ("nbf", json!(1_000), "clocks"),
            ("team", json!("b"), "team=a"),
            ("email", json!(""), "no \"email\""),
            ("email", json!("system:admin"), "the cluster itself"),
            ("email_verified", json!(false), "not checked"),
        ] {
            let mut claims = claims();
            claims[claim] = value;
            let error = rules().user(&claims, 900).unwrap_err();
            assert!(error.contains(reason), "{claim}: {error}");
        }
    }
}
