//! Logs in with a service account's key, which signs its own tokens (google.aip.dev/auth/4111).

use std::cell::Cell;
use std::fmt::Display;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kagero_transport::clock::Clock;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use super::{Gcp, PREEMPTION_NOTICE, Token, Urls};
use crate::outside::Variables;
use crate::{CloudError, Web};

const VARIABLE: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const TOKEN_SECONDS: u32 = 3_600;

#[derive(Deserialize)]
struct KeyFile {
    project_id: String,
    client_email: String,
    private_key_id: String,
    private_key: String,
}

pub(super) struct Key {
    file: KeyFile,
    pair: RsaKeyPair,
    clock: Rc<dyn Clock>,
}

/// Parsers' errors may quote the key, so they are left out.
fn unusable(_: impl Display) -> CloudError {
    CloudError(format!(
        "{VARIABLE} must hold the JSON from `gcloud iam service-accounts keys create`"
    ))
}

impl Gcp {
    pub(crate) fn with_key(
        web: Web,
        variables: &Variables<'_>,
        clock: Rc<dyn Clock>,
    ) -> Result<Self, CloudError> {
        let file: KeyFile =
            serde_json::from_str(&variables.required(VARIABLE)?).map_err(unusable)?;
        let der =
            PrivatePkcs8KeyDer::from_pem_slice(file.private_key.as_bytes()).map_err(unusable)?;
        let pair = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).map_err(unusable)?;
        Ok(Self {
            web,
            urls: Urls::default(),
            project: file.project_id.clone(),
            zone: String::new(),
            name: String::new(),
            machine_type: None,
            key: Some(Key { file, pair, clock }),
            notice_duration: PREEMPTION_NOTICE,
            preempted_at: Cell::new(None),
            token: Mutex::default(),
            resize_lock: Mutex::default(),
        })
    }
}

impl Key {
    pub(super) fn sign_token(&self, api: &str) -> Result<Token, CloudError> {
        let (account, now) = (&self.file.client_email, self.clock.wall_time().as_second());
        let header = json!({"alg": "RS256", "typ": "JWT", "kid": self.file.private_key_id});
        let claims = json!({
            "iss": account, "sub": account, "aud": format!("{api}/"), "iat": now, "exp": now + i64::from(TOKEN_SECONDS),
        });
        let text = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let mut signature = vec![0; self.pair.public().modulus_len()];
        self.pair
            .sign(
                &RSA_PKCS1_SHA256,
                &SystemRandom::new(),
                text.as_bytes(),
                &mut signature,
            )
            .map_err(unusable)?;
        Ok(Token {
            access_token: format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)),
            expires_in: TOKEN_SECONDS,
        })
    }
}
