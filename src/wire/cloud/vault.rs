//! [`Vault`]: reads and writes one secret in Azure Key Vault, AWS Secrets Manager or Google's Secret Manager. Requests
//! are authenticated with the machine's cloud identity.
//!
//! Access tokens are not cached, because the vault is only read every few minutes. Errors never contain the secret.
//!
//! Sources: learn.microsoft.com, "Get Secret", "Set Secret"; docs.aws.amazon.com, "GetSecretValue", "PutSecretValue";
//! cloud.google.com, "Method: projects.secrets.versions.access", "Method: projects.secrets.addVersion".

use std::fmt;
use std::rc::Rc;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use kagero_transport::clock::Clock;
use kagero_transport::entropy::Entropy;
use serde_json::{Value, json};

use super::aws::{self, Aws};
use super::azure::{self, Azure};
use super::calls::Call;
use super::detect::Provider;
use super::gcp::{self, Gcp};
use super::web::{API_TIMEOUT, Answer, with_json};
use super::{CloudError, Web};

const AZURE_VERSION: &str = "api-version=7.4";

/// The address of a secret in a vault: `azure://VAULT/NAME`, `aws://REGION/NAME` or `gcp://PROJECT/NAME`.
///
/// Invariant: no part contains characters that could redirect a request to another domain. A redirected request would
/// leak the machine's token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VaultAddress {
    provider: Provider,
    /// The vault's name (Azure), the region (AWS) or the project (Google).
    location: String,
    name: String,
}

/// Why reading or writing the secret failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VaultError {
    /// The metadata service or the vault was not reached, or the machine has no identity.
    #[error(
        "cannot ask the vault: {}. Check the vault's name. This machine must be in the vault's cloud and have an identity; \
         elsewhere use a file with the secret", (.0).0
    )]
    Unreachable(CloudError),
    /// The vault refused the request.
    #[error(
        "the vault answers {answer}. Check that the secret exists, and that this machine's identity has {permission}"
    )]
    Refused {
        /// The cloud's error message.
        answer: String,
        /// The permission that the request needs.
        permission: &'static str,
    },
    /// The secret is stored as binary data, and not as text.
    #[error("the vault's answer has no text: store what `kagero secret` prints as plain text")]
    NoText,
}

/// The client for one secret.
pub struct Vault {
    /// The secret's address.
    pub address: VaultAddress,
    /// Sends the requests.
    pub web: Web,
    /// Used to check when credentials expire.
    pub clock: Rc<dyn Clock>,
    /// Generates the unique id that AWS requires for each new version of the secret.
    pub entropy: Entropy,
}

impl FromStr for VaultAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str =
            "expected a file, azure://VAULT/NAME, aws://REGION/NAME or gcp://PROJECT/NAME";
        let (scheme, rest) = text.split_once("://").ok_or(EXPECTED)?;
        let (location, name) = rest.split_once('/').ok_or(EXPECTED)?;
        let (provider, allowed_in_name) = match scheme {
            "azure" => (Provider::Azure, "-"),
            "aws" => (Provider::Aws, "-_/+=.@:"),
            "gcp" => (Provider::Gcp, "-_"),
            _ => return Err(EXPECTED.to_owned()),
        };
        for (part, punctuation) in [(location, "-"), (name, allowed_in_name)] {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
            if part.is_empty() || !part.chars().all(is_allowed) {
                return Err(format!(
                    "{part:?} must consist of letters, digits and {punctuation:?}; {EXPECTED}"
                ));
            }
        }
        Ok(Self {
            provider,
            location: location.to_owned(),
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for VaultAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.provider {
            Provider::Azure => "azure",
            Provider::Aws => "aws",
            Provider::Gcp => "gcp",
        };
        write!(f, "{scheme}://{}/{}", self.location, self.name)
    }
}

impl Vault {
    /// Reads the newest version of the secret.
    pub async fn read(&self) -> Result<String, VaultError> {
        let (permission, json_pointer) = match self.address.provider {
            Provider::Azure => ("the role \"Key Vault Secrets User\"", "/value"),
            Provider::Aws => ("the right secretsmanager:GetSecretValue", "/SecretString"),
            Provider::Gcp => ("roles/secretmanager.secretAccessor", "/payload/data"),
        };
        let answer: Value = self
            .send_request(None, permission)
            .await?
            .json()
            .unwrap_or_default();
        let text = answer.pointer(json_pointer).and_then(Value::as_str);
        let text = text.ok_or(VaultError::NoText)?;
        if self.address.provider != Provider::Gcp {
            return Ok(text.to_owned());
        }
        // Only Google encodes the text in Base64.
        let bytes = BASE64_STANDARD.decode(text).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        text.ok_or(VaultError::NoText)
    }

    /// Adds a new version of the secret.
    pub async fn write(&self, text: &str) -> Result<(), VaultError> {
        let permission = match self.address.provider {
            Provider::Azure => "the role \"Key Vault Secrets Officer\"",
            Provider::Aws => "the right secretsmanager:PutSecretValue",
            Provider::Gcp => "roles/secretmanager.secretVersionAdder",
        };
        self.send_request(Some(text), permission).await.map(drop)
    }

    /// Writes `new_text`, or reads the secret if `new_text` is `None`. `permission` is only used in the error message.
    async fn send_request(
        &self,
        new_text: Option<&str>,
        permission: &'static str,
    ) -> Result<Answer, VaultError> {
        let answer = match self.address.provider {
            Provider::Azure => self.send_azure(new_text).await,
            Provider::Aws => self.send_aws(new_text).await,
            Provider::Gcp => self.send_gcp(new_text).await,
        };
        let answer = answer.map_err(VaultError::Unreachable)?.ok_or_error();
        answer.map_err(|CloudError(answer)| VaultError::Refused { answer, permission })
    }

    async fn send_azure(&self, new_text: Option<&str>) -> Result<Answer, CloudError> {
        let VaultAddress { location, name, .. } = &self.address;
        let urls = azure::Urls::default();
        let azure = Azure::connect(self.web.clone(), urls, self.clock.clone()).await?;
        let (domain, token) = azure.vault_access().await?;
        let url = format!("https://{location}.{domain}/secrets/{name}");
        let (call, request) = match new_text {
            // The empty part after the slash means the newest version.
            None => (
                Call::AzureReadSecret,
                self.web.get(&format!("{url}/?{AZURE_VERSION}")),
            ),
            Some(text) => (
                Call::AzureWriteSecret,
                with_json(
                    self.web.put(&format!("{url}?{AZURE_VERSION}")),
                    &json!({ "value": text }),
                ),
            ),
        };
        self.web
            .send(call, request.bearer_auth(token), API_TIMEOUT)
            .await
    }

    async fn send_aws(&self, new_text: Option<&str>) -> Result<Answer, CloudError> {
        let VaultAddress { location, name, .. } = &self.address;
        let urls = aws::Urls::default();
        let aws = Aws::connect(self.web.clone(), urls, self.clock.clone()).await?;
        let (call, action, body) = match new_text {
            None => (
                Call::AwsReadSecret,
                "secretsmanager.GetSecretValue",
                json!({ "SecretId": name }),
            ),
            Some(text) => {
                let id = uuid::Builder::from_random_bytes(self.entropy.bytes()).into_uuid();
                let body =
                    json!({"SecretId": name, "SecretString": text, "ClientRequestToken": id});
                (Call::AwsWriteSecret, "secretsmanager.PutSecretValue", body)
            }
        };
        let headers = [
            ("content-type", "application/x-amz-json-1.1"),
            ("x-amz-target", action),
        ];
        aws.post(call, "secretsmanager", location, &headers, body.to_string())
            .await
    }

    async fn send_gcp(&self, new_text: Option<&str>) -> Result<Answer, CloudError> {
        let VaultAddress { location, name, .. } = &self.address;
        let gcp = Gcp::connect(self.web.clone(), gcp::Urls::default()).await?;
        let url =
            format!("https://secretmanager.googleapis.com/v1/projects/{location}/secrets/{name}");
        let (call, request) = match new_text {
            None => (
                Call::GcpReadSecret,
                self.web.get(&format!("{url}/versions/latest:access")),
            ),
            Some(text) => {
                let body = json!({"payload": {"data": BASE64_STANDARD.encode(text)}});
                (
                    Call::GcpWriteSecret,
                    with_json(self.web.post(&format!("{url}:addVersion")), &body),
                )
            }
        };
        gcp.call_api(call, request).await
    }
}

/// Creates a fake vault that stores `text`. Returns a client for the vault, and the state of the fake cloud.
#[cfg(any(test, feature = "testing"))]
pub fn fake(address: &str, text: &str) -> (Vault, Rc<std::cell::RefCell<fake_clouds::State>>) {
    let state = Rc::new(std::cell::RefCell::new(fake_clouds::State::default()));
    state.borrow_mut().vault.versions.push(text.to_owned());
    let server_state = state.clone();
    let web = Web::without_network(Rc::new(move |request| {
        Box::pin(std::future::ready(
            server_state.borrow_mut().answer("n1", &request),
        ))
    }));
    let vault = Vault {
        address: address.parse().expect("the test names a vault"),
        web: web.expect("a client without a network starts"),
        clock: Rc::new(kagero_transport::clock::SystemClock::new()),
        entropy: Entropy::from_seed(1),
    };
    (vault, state)
}

#[cfg(test)]
mod tests {
    use fake_clouds::vaults::{ADDRESSES, Rights};

    use super::*;

    #[tokio::test]
    async fn read_returns_the_newest_version_in_each_cloud() {
        for address in ADDRESSES {
            let (vault, state) = fake(address, "old\n");
            assert_eq!(vault.address.to_string(), address);
            assert_eq!(vault.read().await.unwrap(), "old\n", "{address}");
            state.borrow_mut().vault.rights = Rights::Write;
            for text in ["new\nold\n", "new\n"] {
                // Invalidate the old access token: the client must fetch a new one.
                state.borrow_mut().token += 1;
                vault.write(text).await.unwrap();
                assert_eq!(vault.read().await.unwrap(), text, "{address}");
            }
        }
    }

    #[tokio::test]
    async fn an_error_names_the_missing_permission_identity_or_secret() {
        let permissions = [
            ("Secrets User", "Secrets Officer"),
            ("GetSecretValue", "PutSecretValue"),
            ("secretAccessor", "secretVersionAdder"),
        ];
        let assert_contains = |error: VaultError, text: &str| {
            assert!(error.to_string().contains(text), "{text}: {error}");
        };
        for (address, (read_permission, write_permission)) in ADDRESSES.into_iter().zip(permissions)
        {
            let (vault, state) = fake(address, "old");
            assert_contains(vault.write("new").await.unwrap_err(), write_permission);
            state.borrow_mut().vault.rights = Rights::Nothing;
            assert_contains(vault.read().await.unwrap_err(), read_permission);
            state.borrow_mut().has_no_identity = true;
            assert_contains(vault.read().await.unwrap_err(), "this machine has no");
            let (vault_without_secret, _) = fake(&format!("{address}2"), "old");
            assert_contains(vault_without_secret.read().await.unwrap_err(), "NotFound");
        }
    }

    #[test]
    fn an_address_that_could_redirect_the_request_is_rejected() {
        for bad_address in [
            "azure://example.com#/s",
            "azure://v/../keys/k",
            "aws://x@example.com/s",
            "gcp://p/s?x",
            "gcp://p/",
            "gcp://p",
            "https://v/s",
        ] {
            let error = bad_address.parse::<VaultAddress>().unwrap_err();
            assert!(
                error.contains("azure://VAULT/NAME"),
                "{bad_address}: {error}"
            );
        }
    }
}
