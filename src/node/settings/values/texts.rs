//! Names, labels and URLs.

use std::convert::Infallible;
use std::str::FromStr;

use kagero_resource::request::names;
use url::Url;

/// Checks a node's name by the rules of Kubernetes.
pub(crate) fn node_name(text: &str) -> Result<String, String> {
    names::node_name_error(text).map_or(Ok(text.to_owned()), |problem| {
        Err(format!("`{text}` is not a valid node name: {problem}"))
    })
}

/// Parses a Node's label, and checks it by the same rules as the API.
pub fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| format!("`{text}` is not KEY=VALUE"))?;
    if let Some(problem) = names::qualified_name_error(key) {
        return Err(format!("key `{key}`: {problem}"));
    }
    if let Some(problem) = names::label_value_error(value) {
        return Err(format!("value `{value}` of `{key}`: {problem}"));
    }
    Ok((key.to_owned(), value.to_owned()))
}

pub(crate) fn email(text: &str) -> Result<String, String> {
    let parts = text.split_once('@');
    let is_valid = parts.is_some_and(|(name, host)| !name.is_empty() && host.contains('.'));
    let invalid = || format!("`{text}` is not an e-mail address");
    is_valid.then(|| text.to_owned()).ok_or_else(invalid)
}

/// Parses `REGISTRY=URL` into a registry and the URL of its mirror.
pub fn mirror(text: &str) -> Result<(String, String), String> {
    let invalid = || {
        format!("`{text}` is not a registry and its mirror, like docker.io=https://mirror.example")
    };
    let (registry, url) = text.split_once('=').ok_or_else(invalid)?;
    let parsed_url: Url = url.parse().map_err(|_| invalid())?;
    let is_valid_url =
        matches!(parsed_url.scheme(), "http" | "https") && parsed_url.username().is_empty();
    if registry.is_empty() || registry.contains('/') || !is_valid_url {
        return Err(invalid());
    }
    Ok((registry.to_owned(), url.to_owned()))
}

pub(crate) fn issuer_url(text: &str) -> Result<String, String> {
    let url = url::Url::parse(text).map_err(|error| error.to_string())?;
    let is_valid = url.scheme() == "https" && url.query().is_none() && url.fragment().is_none();
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        "expected the provider's address as its tokens have it, https://…".to_owned()
    })
}

pub(crate) fn required_claim(text: &str) -> Result<(String, String), String> {
    let (claim, value) = text.split_once('=').ok_or("expected CLAIM=VALUE")?;
    Ok((claim.to_owned(), value.to_owned()))
}

#[expect(clippy::unnecessary_wraps, reason = "clap's parsers return a `Result`")]
pub(crate) fn trimmed(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

/// A URL, or the path of a file with one. Any text is accepted here, because clap's errors repeat the value.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretUrl(pub String);

impl FromStr for SecretUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl std::fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}
