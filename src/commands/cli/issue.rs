//! The commands that create credentials: `kagero secret`, `kagero kubeconfig` and `kagero token`. They need only random
//! numbers or the cluster's secret, so they work on any machine and without a running node.

use std::time::{Duration, SystemTime};

use clap::Args;
use kagero_client::access::Credentials;
use kagero_client::addresses::parse_api;
use kagero_client::secret_source::{SecretChoice, SecretSource};
use kagero_client::{duration, kubeconfig};
use kagero_resource::request::names;
use kagero_settings::values::label;
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::entropy::Entropy;
use kagero_trust::{ADMINS, ClusterSecret, INGRESS_LABEL, JoinTokenIssuer, TokenScope};

pub(super) const SECRET_EXAMPLES: &str = "Example:
  (umask 077; kagero secret > secret)      once for each cluster; then copy the file to every machine

The secret grants full control of the cluster. Keep it where your machines get their configuration, readable by root only.
All other credentials are derived from it and remain valid after the loss of all machines.

Or keep it in a cloud's vault, which machines read with their own identity: --secret azure://VAULT/NAME, aws://REGION/NAME or
gcp://PROJECT/NAME.

To replace it in a running cluster: kagero secret rotate";

pub(super) const KUBECONFIG_EXAMPLES: &str = "Examples:
  kagero kubeconfig --secret secret --server 10.0.0.1:6443 > ~/.kube/config        an administrator
  kagero kubeconfig alice --group dev --for 90d > alice.yaml       for the current context, if `kagero up` made it

No node is contacted. The file contains a private key. To revoke it before it expires: kagero revoke user/alice --force";

pub(super) const TOKEN_EXAMPLES: &str = "Example:
  (umask 077; kagero token spot --nodes 'spot-*' --labels pool=spot --secret secret > token)
  kagero run --token /etc/kagero/token --name spot-1 --listen … --api … --seeds …          on each of these machines

Such nodes run pods without the secret. A compromised node exposes its token, its own pods and volumes, and the Secrets and
ConfigMaps that these pods read. It can also read what its network needs: all Nodes, Services and EndpointSlices, and,
while any NetworkPolicy exists, the policies, the namespaces and parts of all pods. With --serve-ingresses it also exposes all
Ingresses, and the Secrets that they name: the certificates' keys and the passwords.

The cluster does not store the token, so it works as long as the cluster's secret is the same, or until you revoke it:
  kagero revoke token/spot";

/// Arguments of `kagero token`.
#[derive(Args, Debug)]
pub(super) struct IssueToken {
    /// Name of the token, used to revoke it
    #[arg(value_name = "NAME", value_parser = parse_token_name)]
    pub name: String,
    /// Node names allowed to join with this token; * matches any text
    #[arg(long, value_name = "PATTERN,…", value_delimiter = ',', required = true, value_parser = parse_node_pattern)]
    pub nodes: Vec<String>,
    /// Labels to set on these nodes. KEY=* lets each node choose the value with --node-labels; other labels are not allowed
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_allowed_label)]
    pub labels: Vec<(String, String)>,
    /// Let these nodes serve Ingresses. They get the Secrets that Ingresses name: the certificates' keys and the passwords
    #[arg(long)]
    pub serve_ingresses: bool,
    /// How long nodes can join with the token, e.g. 12h, 90d or 1y. Joined nodes remain after it expires [default: no
    /// expiry]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_validity)]
    pub validity: Option<Duration>,
    #[command(flatten)]
    pub cluster: SecretChoice,
}

impl IssueToken {
    /// Prints the token.
    pub(super) async fn execute(self, secret: SecretSource) -> anyhow::Result<()> {
        let secret = secret.read().await?;
        let now = SystemTime::from(SystemClock::new().wall_time());
        let expires_at = self.validity.map(|validity| now + validity);
        let expires_at =
            expires_at.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let mut scope = TokenScope {
            token: self.name.clone(),
            nodes: self.nodes.clone(),
            labels: self.labels.iter().cloned().collect(),
            expires_at: expires_at.map(|time| time.as_secs()),
        };
        if self.serve_ingresses {
            scope.allow_ingresses();
        }
        let token = JoinTokenIssuer::new(&secret).sign(&scope);
        kagero_client::output::print(format_args!("{token}\n"));
        Ok(())
    }
}

/// Checks the name of a token.
pub(super) fn parse_token_name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let is_valid = !text.is_empty() && text.len() <= 63 && text.chars().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!("`{text}` is not a name: expected up to 63 letters, digits, -, . and _")
    })
}

/// Checks a pattern for node names. The pattern must be a valid node name if each `*` is replaced by a letter.
pub(super) fn parse_node_pattern(text: &str) -> Result<String, String> {
    names::node_name_error(&text.replace('*', "a")).map_or(Ok(text.to_owned()), |problem| {
        Err(format!("no node can have a name like `{text}`: {problem}"))
    })
}

/// Parses a label that a token allows. `KEY=*` allows any value, so only the key is checked.
pub(super) fn parse_allowed_label(text: &str) -> Result<(String, String), String> {
    if text.split('=').next() == Some(INGRESS_LABEL) {
        return Err(format!(
            "the label {INGRESS_LABEL} gives away the keys of all Ingresses: use --serve-ingresses for that"
        ));
    }
    match text.strip_suffix("=*") {
        Some(key) => label(&format!("{key}=any")).map(|(key, _)| (key, "*".to_owned())),
        None => label(text),
    }
}

/// The longest time for which a kubeconfig or a token may be valid. The limit exists because a later version of Kagero
/// may derive the cluster's certificate authorities in another way.
const VALIDITY_MAX: Duration = Duration::from_secs(3_650 * 24 * 3_600);
/// It also refuses `1m`, which may be meant as a month.
const VALIDITY_MIN: Duration = Duration::from_secs(3_600);

/// Arguments of `kagero kubeconfig`.
#[derive(Args, Debug)]
pub(super) struct IssueKubeconfig {
    /// User name [default: admin, with full access]
    #[arg(value_name = "USER")]
    pub user: Option<String>,
    #[command(flatten)]
    pub cluster: SecretChoice,
    /// The nodes' --api-address, the API address of any node, or a load balancer in front of the nodes. Kagero's commands go on with
    /// further ones when the first fails [default: without --secret, the context's]
    #[arg(long, visible_alias = "api", value_name = "HOST[:PORT],…", value_parser = parse_servers)]
    pub server: Option<String>,
    /// Group of the user; may be repeated. `kagero:admins` has full access
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Validity period, e.g. 12h, 90d or 1y
    #[arg(long = "for", value_name = "TIME", default_value = "1y", value_parser = parse_validity)]
    pub validity: Duration,
}

/// Runs `kagero secret`: prints a new cluster secret.
pub(super) fn print_new_secret() {
    let secret = ClusterSecret::generate(Entropy::from_system().bytes());
    kagero_client::output::print(format_args!("{secret}\n"));
}

impl IssueKubeconfig {
    /// Prints the kubeconfig. `servers` are separated by commas.
    pub(super) async fn execute(self, secret: SecretSource, servers: String) -> anyhow::Result<()> {
        let secret = secret.read().await?;
        let mut groups = self.groups.clone();
        if self.user.is_none() && groups.is_empty() {
            groups.push(ADMINS.to_owned());
        }
        let user = self.user.as_deref().unwrap_or("admin");
        let credentials = Credentials::issue(&secret, user, &groups, self.validity)?;
        let name = format!("kagero-{}", secret.fingerprint());
        let servers: Vec<_> = servers.split(',').collect();
        kagero_client::output::print(kubeconfig::render_with_spares(
            &name,
            &servers,
            &credentials,
        ));
        if self.user.is_some() && groups.is_empty() {
            kagero_client::output::print_stderr(format_args!(
                "{user} may do nothing yet. To allow it: kubectl create rolebinding {user} -n NAMESPACE --clusterrole=edit --user={user}"
            ));
        }
        Ok(())
    }
}

pub(super) fn parse_servers(text: &str) -> Result<String, String> {
    let servers: Result<Vec<_>, _> = text.split(',').map(parse_api).collect();
    Ok(servers?.join(","))
}

/// Parses a duration such as `12h`, `90d` or `1y`.
pub(super) fn parse_validity(text: &str) -> Result<Duration, String> {
    let allowed = VALIDITY_MIN..=VALIDITY_MAX;
    let validity = duration::parse(text).ok().filter(|it| allowed.contains(it));
    validity.ok_or_else(|| format!("`{text}` is not a time such as 12h, 90d or 1y, of at most 10y"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_permission_for_ingresses_cannot_be_given_as_a_label() {
        for value in ["true", "*"] {
            let error = parse_allowed_label(&format!("{INGRESS_LABEL}={value}")).unwrap_err();
            assert!(error.contains("--serve-ingresses"), "{error}");
        }
    }

    #[test]
    fn a_validity_needs_a_unit_and_is_at_most_ten_years() {
        let days = |text: &str| parse_validity(text).map(|time| time.as_secs() / 86_400);
        assert_eq!(
            [days("48h"), days("90d"), days("1y")],
            [Ok(2), Ok(90), Ok(365)]
        );
        for invalid in [
            "",
            "1",
            "0d",
            "11y",
            "-1d",
            "1m",
            "99999999999999999999d",
            "1ä",
        ] {
            assert!(parse_validity(invalid).is_err(), "{invalid}");
        }
    }
}
