//! Login through an OpenID Connect provider. The settings have the same names as in kube-apiserver.

use std::fs;
use std::rc::Rc;

use anyhow::Context;
use kagero_http::{Login, LoginRules};
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::issuer::Issuer;

use crate::cli::run::Run;

impl Run {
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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        run: Run,
    }

    fn parse_rules(arguments: &[&str]) -> anyhow::Result<Option<LoginRules>> {
        let required_arguments = [
            "kagero",
            "--oidc-issuer-url=https://a.example/b",
            "--oidc-client-id=c",
        ];
        let login = Cli::try_parse_from(required_arguments.iter().chain(arguments))?
            .run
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
