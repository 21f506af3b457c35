//! Issues ServiceAccount tokens (`kubectl create token`), checks tokens for other programs (`TokenReview`), and
//! publishes the public keys that verify tokens.
//!
//! A token is a JSON Web Token. Its claims are its signed fields, which `kubernetes/resource/account_token.rs` chooses. The
//! signing key is derived from the cluster's secret.

use std::rc::Rc;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, web};
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenRequestSpec, TokenReviewSpec};
use kagero_protocol::messages::Consistency;
use kagero_resource::Status;
use kagero_resource::account_token::{
    Claims, ISSUER, LIFETIME_SECONDS_DEFAULT, TokenParams, common_audiences,
};
use kagero_resource::request::time;
use kagero_resource::schema::always;
use kagero_trust::TokenKeys;
use serde::Deserialize;
use serde_json::{Value, json};

use super::identity::Identity;
use crate::context::Context;
use crate::request::body::CompleteBody;
use crate::request::call::Call;
use crate::request::{accept, body};
use crate::response::answer::{self, Answer};

/// The path of the public keys, relative to the issuer's URL.
const JWKS_PATH: &str = "/openid/v1/jwks";

impl Context {
    /// Authenticates a bearer token that must be for one of `audiences`, by default for this API.
    ///
    /// # Errors
    /// Returns the reason why the token is refused, as a sentence without a full stop.
    pub(crate) async fn authenticate_token(
        &self,
        text: &str,
        audiences: &[String],
    ) -> Result<Identity, String> {
        const OTHER_AUDIENCE: &str = "this token is for another audience";
        let keys = self.state.signer.keys();
        let cached = keys
            .as_ref()
            .and_then(|keys| self.tokens.borrow().find(keys, text));
        if cached.is_none()
            && let Some(login) = &self.state.login
            && let Some(user) = Box::pin(login.user(text, self.wall_time().as_second())).await
        {
            if login_audiences(audiences).is_empty() {
                return Err(OTHER_AUDIENCE.to_owned());
            }
            return user.map(Identity::new);
        }
        let token = cached.or_else(|| self.tokens.borrow_mut().verify(&keys?, text));
        let token = token.ok_or("this token was not issued by this cluster")?;
        let has_audience = match audiences {
            [] => token.is_for_api,
            _ => !token.claims.valid_audiences(audiences).is_empty(),
        };
        if !has_audience {
            return Err(OTHER_AUDIENCE.to_owned());
        }
        let view = self.view(Consistency::AtLeast(0)).await;
        let view = view.map_err(|status| status.message)?;
        token
            .claims
            .check(&view, &self.bound_metadata, self.wall_time())?;
        Ok(Identity {
            user: token.user.clone(),
            impersonator: None,
            token: Some(token),
        })
    }

    /// Returns the keys that sign and verify tokens. Fails if authentication is off.
    fn token_keys(&self) -> Result<Rc<TokenKeys>, Status> {
        let reason =
            "this cluster has no secret, so it issues no tokens: every client has all permissions";
        let keys = self.state.signer.keys();
        keys.ok_or_else(|| Status::bad_request(reason))
    }
}

/// A token of the OpenID Connect provider is valid only for this API, whose audience is [`ISSUER`].
fn login_audiences(requested: &[String]) -> Vec<String> {
    common_audiences(&[ISSUER.to_owned()], requested)
}

/// Answers a `TokenRequest`.
pub(crate) async fn issue(call: &Call, body: &CompleteBody) -> Result<HttpResponse, Status> {
    accept::form(call.accept())?; // only validates the `Accept` header
    let keys = call.context.token_keys()?;
    // Holds the decoded body's share of the memory budget until this function returns.
    let mut memory_reservation = None;
    let mut request = body::object(call, body, &mut memory_reservation)
        .await?
        .value;
    let spec: Option<TokenRequestSpec> = Deserialize::deserialize(&request["spec"])
        .map_err(|error| Status::bad_request(format!("spec: {error}")))?;
    let spec = spec.unwrap_or_default();
    let seconds = spec.expiration_seconds.unwrap_or(LIFETIME_SECONDS_DEFAULT);
    let params = TokenParams {
        audiences: spec.audiences,
        lifetime_seconds: seconds,
        bound: spec.bound_object_ref.map(|object| {
            let or_empty = |text: Option<String>| text.unwrap_or_default();
            (
                or_empty(object.kind),
                or_empty(object.name),
                or_empty(object.uid),
            )
        }),
    };
    let namespace = call.path.namespace.as_deref().unwrap_or_default();
    let account = call.path.name.as_deref().unwrap_or_default();
    let view = call.context.view(Consistency::Linearizable).await?;
    let mut entropy = call.context.state.entropy.fork();
    let now = call.context.wall_time();
    // The ServiceAccount and the bound object may be large, so they are decoded on another thread.
    let names = (namespace.to_owned(), account.to_owned());
    let build = move || {
        Claims::new(
            &view,
            (names.0.as_str(), names.1.as_str()),
            params,
            now,
            &mut entropy,
        )
    };
    let claims = call.context.compute(build).await??;
    let claims_json =
        serde_json::to_vec(&claims).expect("serialising claims to memory cannot fail");
    let expires_at = Timestamp::from_second(claims.exp).unwrap_or(Timestamp::MAX);
    // The response is the request object with more fields filled in.
    request["apiVersion"] = "authentication.k8s.io/v1".into();
    request["kind"] = "TokenRequest".into();
    request["metadata"] =
        json!({"name": account, "namespace": namespace, "creationTimestamp": time::text(now)});
    request["spec"]["expirationSeconds"] = seconds.into();
    request["spec"]["audiences"] = json!(claims.all_audiences());
    request["status"] =
        json!({"token": keys.sign(&claims_json), "expirationTimestamp": time::text(expires_at)});
    Ok(HttpResponse::build(StatusCode::CREATED)
        .content_type("application/json")
        .body(call.context.budget.hold_text(always::to_text(&request))?))
}

/// Checks the token in the `spec` of a `TokenReview`, and returns the review's `status` field.
pub(crate) async fn review(context: &Context, spec: &Value) -> Result<Value, Status> {
    let spec = TokenReviewSpec::deserialize(spec)
        .map_err(|error| Status::bad_request(format!("spec: {error}")))?;
    let token = spec.token.unwrap_or_default();
    if token.is_empty() {
        return Err(Status::bad_request(
            "token is required for TokenReview in authentication",
        ));
    }
    let requested_audiences = spec.audiences.unwrap_or_default();
    Ok(
        match context
            .authenticate_token(&token, &requested_audiences)
            .await
        {
            Ok(Identity { user, token, .. }) => {
                let audiences = match token {
                    Some(token) => token.claims.valid_audiences(&requested_audiences),
                    None => login_audiences(&requested_audiences),
                };
                json!({"authenticated": true, "user": user.info(), "audiences": audiences})
            }
            Err(reason) => json!({"user": {}, "error": reason}),
        },
    )
}

/// `/.well-known/openid-configuration`: tells other programs the URL of the public keys (OpenID Connect Discovery 1.0,
/// section 3).
pub(crate) async fn discovery(context: web::Data<Context>) -> Answer {
    context.token_keys()?;
    Ok(answer::value(&json!({
        "issuer": ISSUER,
        "jwks_uri": format!("{ISSUER}{JWKS_PATH}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    })))
}

/// `/openid/v1/jwks`: returns the public keys as a JSON Web Key Set (RFC 7517).
pub(crate) async fn keys(context: web::Data<Context>) -> Answer {
    let keys = context.token_keys()?;
    let keys = keys.public_keys().iter().map(|key| {
        json!({"use": "sig", "kty": "EC", "kid": key.id, "crv": "P-256", "alg": "ES256", "x": key.x, "y": key.y})
    });
    let key_set = json!({"keys": keys.collect::<Vec<_>>()});
    Ok(HttpResponse::Ok()
        .content_type("application/jwk-set+json")
        .body(key_set.to_string()))
}
