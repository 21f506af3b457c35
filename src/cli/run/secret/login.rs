//! The flags of `kagero run` for login through an OpenID Connect provider. They have the same names as in
//! kube-apiserver.

use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::Context;
use clap::Args;
use kagero_env::clock::SystemClock;
use kagero_env::issuer::Issuer;
use kagero_http::{Login, LoginRules};

/// The options for OpenID Connect.
#[derive(Args, Clone, Debug)]
#[expect(
    clippy::struct_field_names,
    reason = "the fields are named after the flags"
)]
pub struct LoginArgs {
    /// URL of the OpenID Connect provider for user login, such as Keycloak, Dex, Entra ID or Google. All nodes need the
    /// same values
    #[arg(long, env = "KAGERO_OIDC_ISSUER_URL", value_name = "URL", value_parser = parse_issuer_url, requires = "oidc_client_id")]
    pub oidc_issuer_url: Option<String>,
    /// Client ID that tokens must be issued for
    #[arg(
        long,
        env = "KAGERO_OIDC_CLIENT_ID",
        value_name = "ID",
        requires = "oidc_issuer_url"
    )]
    pub oidc_client_id: Option<String>,
    /// Token claim to use as the user name, e.g. email
    #[arg(
        long,
        env = "KAGERO_OIDC_USERNAME_CLAIM",
        value_name = "CLAIM",
        default_value = "sub"
    )]
    pub oidc_username_claim: String,
    /// Prefix for user names; - for none [default: none for an email address, otherwise the provider's URL and #]
    #[arg(
        long,
        env = "KAGERO_OIDC_USERNAME_PREFIX",
        value_name = "TEXT",
        allow_hyphen_values = true
    )]
    pub oidc_username_prefix: Option<String>,
    /// Token claim to use as the user's groups, e.g. groups
    #[arg(long, env = "KAGERO_OIDC_GROUPS_CLAIM", value_name = "CLAIM")]
    pub oidc_groups_claim: Option<String>,
    /// Prefix for group names, e.g. oidc:
    #[arg(long, env = "KAGERO_OIDC_GROUPS_PREFIX", value_name = "TEXT")]
    pub oidc_groups_prefix: Option<String>,
    /// Claims that a token must contain, e.g. hd=example.com
    #[arg(long, env = "KAGERO_OIDC_REQUIRED_CLAIM", value_name = "CLAIM=VALUE,…", value_delimiter = ',', value_parser = parse_required_claim)]
    pub oidc_required_claim: Vec<(String, String)>,
    /// File with the CA certificates that verify the provider's server [default: those that this machine trusts]
    #[arg(long, env = "KAGERO_OIDC_CA_FILE", value_name = "FILE")]
    pub oidc_ca_file: Option<PathBuf>,
}

impl LoginArgs {
    /// Builds the login configuration; `None` if no OpenID Connect provider is set.
    pub(in crate::cli::run) fn login(&self) -> anyhow::Result<Option<Rc<Login>>> {
        let (Some(url), Some(client_id)) = (&self.oidc_issuer_url, &self.oidc_client_id) else {
            return Ok(None);
        };
        let ca_certificates = self.oidc_ca_file.as_ref().map(|path| {
            fs::read(path).with_context(|| format!("--oidc-ca-file {}", path.display()))
        });
        let ca_certificates = ca_certificates.transpose()?.unwrap_or_default();
        let issuer = Issuer::new(url, &ca_certificates, Rc::new(SystemClock::new()));
        Ok(Some(Rc::new(Login {
            issuer: issuer
                .map_err(anyhow::Error::msg)
                .context("--oidc-ca-file")?,
            rules: LoginRules {
                issuer: url.clone(),
                client: client_id.clone(),
                user_claim: self.oidc_username_claim.clone(),
                user_prefix: self.user_prefix(url),
                groups_claim: self.oidc_groups_claim.clone(),
                groups_prefix: self.oidc_groups_prefix.clone().unwrap_or_default(),
                required_claims: self.oidc_required_claim.clone(),
            },
        })))
    }

    /// The prefix for user names, with the same defaults as in kube-apiserver.
    fn user_prefix(&self, issuer_url: &str) -> String {
        match self.oidc_username_prefix.as_deref() {
            Some("-") => String::new(),
            Some(prefix) => prefix.to_owned(),
            None if self.oidc_username_claim == "email" => String::new(),
            None => format!("{issuer_url}#"),
        }
    }
}

fn parse_issuer_url(text: &str) -> Result<String, String> {
    let url = url::Url::parse(text).map_err(|error| error.to_string())?;
    let is_valid = url.scheme() == "https" && url.query().is_none() && url.fragment().is_none();
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        "expected the provider's address as its tokens have it, https://…".to_owned()
    })
}

fn parse_required_claim(text: &str) -> Result<(String, String), String> {
    let (claim, value) = text.split_once('=').ok_or("expected CLAIM=VALUE")?;
    Ok((claim.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        login: LoginArgs,
    }

    fn parse_rules(arguments: &[&str]) -> anyhow::Result<Option<LoginRules>> {
        let required_arguments = [
            "kagero",
            "--oidc-issuer-url=https://a.example/b",
            "--oidc-client-id=c",
        ];
        let login = Cli::try_parse_from(required_arguments.iter().chain(arguments))?
            .login
            .login()?;
        Ok(login.map(|login| login.rules.clone()))
    }

    #[test]
    fn user_names_get_a_prefix_unless_they_are_emails_or_the_prefix_is_disabled() {
        let prefix = |arguments: &[&str]| parse_rules(arguments).unwrap().unwrap().user_prefix;
        assert_eq!(prefix(&[]), "https://a.example/b#");
        assert_eq!(prefix(&["--oidc-username-claim=email"]), "");
        assert_eq!(prefix(&["--oidc-username-prefix=-"]), "");
        assert_eq!(prefix(&["--oidc-username-prefix", "x:"]), "x:");
        let without_issuer = Cli::try_parse_from(["kagero", "--oidc-client-id=c"]);
        assert!(without_issuer.is_err(), "a client id needs an issuer");
        let without_tls =
            Cli::try_parse_from(["kagero", "--oidc-issuer-url=http://a", "--oidc-client-id=c"]);
        assert!(without_tls.is_err(), "the issuer must use HTTPS");
        assert!(
            parse_rules(&["--oidc-ca-file=/nowhere"])
                .unwrap_err()
                .to_string()
                .contains("/nowhere")
        );
    }
}
