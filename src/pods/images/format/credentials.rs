//! [`Credentials`]: logins for registries. They come from pull secrets, from Docker's configuration file, and from the
//! credential helpers (programs) that this file names.
//!
//! Only the node's own configuration file may name helper programs to run. Helpers named in a Secret are ignored, because
//! many users may write Secrets.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::name::{DOCKER_HUB, Reference};

/// Accepts base64 with and without padding, because some tools omit the padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// The time limit for a credential helper, which may query a keyring or a cloud service.
const HELPER_SECONDS_MAX: u64 = 30;
/// The key for Docker Hub in Docker's configuration files.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// Logins for registries, in the order in which they are tried. The default value has no logins, so pulls are anonymous.
#[derive(Clone, Default)]
pub struct Credentials {
    logins_by_pattern: Vec<(Pattern, Login)>,
    /// The helper's name for each registry. The name `NAME` stands for the program `docker-credential-NAME`. The entry
    /// with the empty key applies to all other registries.
    helpers: BTreeMap<String, String>,
}

/// Shows only the number of logins, no passwords.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Credentials({} logins, {} helpers)",
            self.logins_by_pattern.len(),
            self.helpers.len()
        )
    }
}

/// One way to authenticate to a registry.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// Sent as HTTP's basic authentication.
    Password {
        /// The user's name.
        user: String,
        /// The password, or a personal access token.
        password: String,
    },
    /// An identity token. Like an OAuth 2 refresh token, it is exchanged for an access token.
    Identity(String),
    /// An access token, which is sent to the registry unchanged.
    Token(String),
}

/// Why credentials cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The content has neither the format of `.dockerconfigjson` nor the format of `.dockercfg`.
    #[error(
        "the credentials are not in Docker's format ({{\"auths\": {{\"REGISTRY\": {{\"auth\": \"…\"}}}}}}): {0}"
    )]
    Format(String),
    /// The file is there but cannot be read.
    #[error("cannot read the credentials in {path}: {reason}")]
    File {
        /// The file's path.
        path: String,
        /// The operating system's error message.
        reason: String,
    },
}

/// The content of Docker's `config.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, Auth>,
    #[serde(default)]
    creds_store: Option<String>,
    #[serde(default)]
    cred_helpers: BTreeMap<String, String>,
}

/// The entry for one registry in `auths`.
#[derive(Deserialize)]
struct Auth {
    /// `USER:PASSWORD` in base64.
    #[serde(default, rename = "auth")]
    encoded: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    password: String,
    #[serde(default)]
    identitytoken: String,
    #[serde(default)]
    registrytoken: String,
}

impl Credentials {
    /// Parses the content of a Secret of type `kubernetes.io/dockerconfigjson` (key `.dockerconfigjson`) or
    /// `kubernetes.io/dockercfg` (key `.dockercfg`). Helpers that the Secret names are ignored.
    pub fn from_secret(content: &[u8]) -> Result<Self, CredentialsError> {
        let parsed = Self::parse_config(content)?;
        Ok(Self {
            helpers: BTreeMap::new(),
            ..parsed
        })
    }

    /// Reads a file like `~/.docker/config.json`, including its helpers. Returns no logins if the file does not exist.
    pub fn from_docker_config(path: &Path) -> Result<Self, CredentialsError> {
        match std::fs::read(path) {
            Ok(content) => Self::parse_config(&content),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(CredentialsError::File {
                path: path.display().to_string(),
                reason: error.to_string(),
            }),
        }
    }

    /// Adds the logins and helpers of `others`. Among equally specific logins, those of `self` are tried first.
    #[must_use]
    pub fn and(mut self, others: Self) -> Self {
        self.logins_by_pattern.extend(others.logins_by_pattern);
        for (registry, helper) in others.helpers {
            self.helpers.entry(registry).or_insert(helper);
        }
        self
    }

    fn parse_config(content: &[u8]) -> Result<Self, CredentialsError> {
        let malformed = |error: serde_json::Error| {
            // Report only the position, because the error's full text may quote a password.
            CredentialsError::Format(format!("line {}, column {}", error.line(), error.column()))
        };
        let json: serde_json::Value = serde_json::from_slice(content).map_err(malformed)?;
        // The legacy format (`.dockercfg`) has the entries of `auths` at the top level.
        let is_legacy_format = !["auths", "credsStore", "credHelpers"]
            .iter()
            .any(|key| json.get(key).is_some());
        let file = if is_legacy_format
            && json
                .as_object()
                .is_some_and(|map| map.values().all(serde_json::Value::is_object))
        {
            DockerConfig {
                auths: serde_json::from_value(json).map_err(malformed)?,
                creds_store: None,
                cred_helpers: BTreeMap::new(),
            }
        } else {
            serde_json::from_value(json).map_err(malformed)?
        };
        let mut logins_by_pattern = Vec::new();
        for (key, auth) in file.auths {
            if let Some(login) = auth.login(&key)? {
                logins_by_pattern.push((Pattern::new(&key), login));
            }
        }
        let mut helpers: BTreeMap<_, _> = file
            .cred_helpers
            .into_iter()
            .map(|(key, helper)| (Pattern::new(&key).host, helper))
            .collect();
        helpers.extend(
            file.creds_store
                .filter(|helper| !helper.is_empty())
                .map(|helper| (String::new(), helper)),
        );
        Ok(Self {
            logins_by_pattern,
            helpers,
        })
    }

    /// Returns the user name and password of the most specific login that matches the image. Use this for container
    /// engines that accept only one login. Helpers are not run.
    pub fn password(&self, image: &str) -> Option<(String, String)> {
        let image: Reference = image.parse().ok()?;
        let matching = self
            .logins_by_pattern
            .iter()
            .filter_map(|(pattern, login)| match login {
                Login::Password { user, password } => pattern
                    .matches(&image.registry, &image.repository)
                    .then(|| (pattern.specificity(), (user.clone(), password.clone()))),
                Login::Identity(_) | Login::Token(_) => None,
            });
        matching
            .max_by_key(|(specificity, _)| *specificity)
            .map(|(_, login)| login)
    }
}

/// The logins to try for a repository at a registry, the most specific first.
pub async fn logins(credentials: &Credentials, registry: &str, repository: &str) -> Vec<Login> {
    let matching = credentials
        .logins_by_pattern
        .iter()
        .filter(|(pattern, _)| pattern.matches(registry, repository));
    let mut matching: Vec<_> = matching.collect();
    matching.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.specificity()));
    let mut logins: Vec<Login> = matching
        .into_iter()
        .map(|(_, login)| login.clone())
        .collect();
    if let Some(helper) = credentials
        .helpers
        .get(registry)
        .or_else(|| credentials.helpers.get(""))
    {
        match run_helper(helper, registry).await {
            Ok(login) => logins.extend(login),
            Err(reason) => {
                tracing::warn!(helper, registry, reason, "a credential helper failed");
            }
        }
    }
    logins
}

impl Login {
    /// Its entry in `auths`.
    pub fn to_entry(&self) -> serde_json::Value {
        match self {
            Self::Password { user, password } => {
                serde_json::json!({"auth": BASE64.encode(format!("{user}:{password}"))})
            }
            Self::Identity(token) => serde_json::json!({"identitytoken": token}),
            Self::Token(token) => serde_json::json!({"registrytoken": token}),
        }
    }
}

impl Auth {
    /// Converts the entry to a login, or to `None` if the entry is empty. `key` is the entry's key in `auths`, and is
    /// only used in errors.
    fn login(self, key: &str) -> Result<Option<Login>, CredentialsError> {
        if !self.registrytoken.is_empty() {
            return Ok(Some(Login::Token(self.registrytoken)));
        }
        if !self.identitytoken.is_empty() {
            return Ok(Some(Login::Identity(self.identitytoken)));
        }
        if self.encoded.is_empty() {
            let login = Login::Password {
                user: self.username,
                password: self.password,
            };
            // `docker login` with a credential store leaves an empty entry.
            return Ok(Some(login).filter(
                |login| !matches!(login, Login::Password { user, .. } if user.is_empty()),
            ));
        }
        let malformed = || {
            CredentialsError::Format(format!(
                "`auth` of {key:?} is not the base64 of USER:PASSWORD"
            ))
        };
        let text = BASE64
            .decode(self.encoded.trim())
            .map_err(|_| malformed())?;
        let text = String::from_utf8(text).map_err(|_| malformed())?;
        let (user, password) = text.split_once(':').ok_or_else(malformed)?;
        Ok(Some(Login::Password {
            user: user.to_owned(),
            password: password.trim_end_matches('\0').to_owned(),
        }))
    }
}

/// The registries for which a login is valid, in the kubelet's format: for example `registry.example:5000/path` or
/// `*.example`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    host: String,
    path: String,
}

impl Pattern {
    fn new(key: &str) -> Self {
        let key = key
            .strip_prefix("https://")
            .or_else(|| key.strip_prefix("http://"))
            .unwrap_or(key);
        let (host, path) = key.split_once('/').unwrap_or((key, ""));
        let path = path.trim_matches('/');
        // `v1` and `v2` are versions of the registry API, not repositories.
        let path = if matches!(path, "v1" | "v2") {
            ""
        } else {
            path
        };
        let is_docker_hub = matches!(host, "index.docker.io" | "registry-1.docker.io");
        Self {
            host: if is_docker_hub { DOCKER_HUB } else { host }.to_ascii_lowercase(),
            path: path.to_owned(),
        }
    }

    fn matches(&self, registry: &str, repository: &str) -> bool {
        let (host, port) = split_port(&self.host);
        let registry = registry.to_ascii_lowercase();
        let (actual_host, actual_port) = split_port(&registry);
        let split_labels = |host: &str| host.split('.').map(str::to_owned).collect::<Vec<_>>();
        let (labels, actual_labels) = (split_labels(host), split_labels(actual_host));
        let path = self.path.as_str();
        let is_under_path = repository
            .strip_prefix(path)
            .is_some_and(|rest| path.is_empty() || rest.is_empty() || rest.starts_with('/'));
        port == actual_port
            && labels.len() == actual_labels.len()
            && labels
                .iter()
                .zip(&actual_labels)
                .all(|(pattern, label)| label_matches(pattern, label))
            && is_under_path
    }

    /// A sort key that is greater for a more specific pattern. A longer path wins first, then a host without a
    /// wildcard, then a longer host.
    fn specificity(&self) -> (usize, bool, usize) {
        (self.path.len(), !self.host.contains('*'), self.host.len())
    }
}

/// Splits `host:port` into the host and `:port` (empty if there is no port). Colons within `[…]` are part of an IPv6
/// address.
fn split_port(host: &str) -> (&str, &str) {
    let colon = host.rfind(':').filter(|at| !host[*at..].contains(']'));
    host.split_at(colon.unwrap_or(host.len()))
}

/// Whether a label (one dot-separated part of a host name) matches a pattern. The pattern may have one `*`, which
/// matches any characters.
fn label_matches(pattern: &str, label: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == label,
        Some((start, end)) => {
            label.len() >= start.len() + end.len()
                && label.starts_with(start)
                && label.ends_with(end)
        }
    }
}

/// Runs a credential helper (<https://github.com/docker/docker-credential-helpers>), which reads the registry's name and
/// prints JSON. Returns `None` if the helper does not know the registry.
async fn run_helper(helper: &str, registry: &str) -> Result<Option<Login>, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct HelperOutput {
        username: String,
        secret: String,
    }
    if helper.contains('/') {
        return Err("a helper's name must not contain a slash".to_owned());
    }
    let mut command = Command::new(format!("docker-credential-{helper}"));
    command
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true);
    let mut child = command
        .spawn()
        .map_err(|error| format!("docker-credential-{helper} does not start: {error}"))?;
    let key = if registry == DOCKER_HUB {
        DOCKER_HUB_KEY
    } else {
        registry
    };
    let exchange = async {
        if let Some(mut input) = child.stdin.take() {
            input.write_all(key.as_bytes()).await?;
        }
        child.wait_with_output().await
    };
    let timeout = Duration::from_secs(HELPER_SECONDS_MAX);
    let output = tokio::time::timeout(timeout, exchange).await;
    let output = output.map_err(|_| format!("no answer within {HELPER_SECONDS_MAX} seconds"))?;
    let output = output.map_err(|error| error.to_string())?;
    if !output.status.success() {
        let stdout_text = String::from_utf8_lossy(&output.stdout);
        let is_not_found = stdout_text.contains("credentials not found");
        return if is_not_found {
            Ok(None)
        } else {
            Err(stdout_text.trim().chars().take(200).collect())
        };
    }
    let helper_output: HelperOutput = serde_json::from_slice(&output.stdout)
        .map_err(|_| "the helper's output is malformed".to_owned())?;
    Ok(Some(match helper_output.username.as_str() {
        "<token>" => Login::Identity(helper_output.secret),
        _ => Login::Password {
            user: helper_output.username,
            password: helper_output.secret,
        },
    }))
}
