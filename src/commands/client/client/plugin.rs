//! [`Plugin`]: the program in a kubeconfig's `exec`, which prints a token or a certificate.
//!
//! The protocol: <https://kubernetes.io/docs/reference/config-api/client-authentication.v1/>.

use std::io::IsTerminal;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::time::timeout;

use crate::kubeconfig::profile::{Entry, Profile, elements, text};

const VERSIONS: [&str; 2] = [
    "client.authentication.k8s.io/v1",
    "client.authentication.k8s.io/v1beta1",
];
/// The extension of a cluster's entry that is passed to the program.
const EXTENSION: &str = "client.authentication.k8s.io/exec";
/// A person may have to log in with a browser meanwhile.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);
/// Far more than a chain of certificates needs.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// A login program.
pub(super) struct Plugin {
    command: String,
    settings: Entry,
    /// The `ExecCredential` that the program is given.
    request: Value,
}

/// What a login yields.
pub(super) struct Grant {
    /// The value of the header `Authorization`.
    pub(super) authorization: Option<String>,
    /// A certificate and its key, in PEM.
    pub(super) certificate: Option<(String, String)>,
    pub(super) expiry: Option<Timestamp>,
}

impl Plugin {
    pub(super) fn of(profile: &Profile) -> anyhow::Result<Self> {
        let settings = Entry {
            fields: profile.user.fields["exec"].clone(),
            directory: profile.user.directory.clone(),
        };
        let version = settings.text("apiVersion").unwrap_or_default();
        ensure!(
            VERSIONS.contains(&version.as_str()),
            "exec has the apiVersion {version:?}: expected {}",
            VERSIONS.join(" or ")
        );
        let has_terminal = std::io::stdin().is_terminal();
        let interactive = match settings.text("interactiveMode").as_deref() {
            Some("Never") => false,
            Some("Always") if !has_terminal => {
                bail!("exec has interactiveMode Always, but standard input is not a terminal")
            }
            None | Some("Always" | "IfAvailable") => has_terminal,
            Some(mode) => {
                bail!("exec has interactiveMode {mode}: expected Never, IfAvailable or Always")
            }
        };
        let mut spec = json!({"interactive": interactive});
        if settings.fields["provideClusterInfo"] == true {
            spec["cluster"] = describe(&profile.cluster)?;
        }
        Ok(Self {
            command: settings.text("command").context("exec has no command")?,
            request: json!({"apiVersion": version, "kind": "ExecCredential", "spec": spec}),
            settings,
        })
    }

    pub(super) async fn run(&self) -> anyhow::Result<Grant> {
        let output = timeout(RUN_TIMEOUT, self.output()).await;
        let output =
            output.unwrap_or_else(|_| Err(anyhow!("it did not end within {RUN_TIMEOUT:?}")));
        let grant = output.and_then(|output| self.parse(&output));
        grant.with_context(|| format!("logging in with {}", self.command))
    }

    async fn output(&self) -> anyhow::Result<Vec<u8>> {
        let mut command = if self.command.contains('/') {
            Command::new(self.settings.directory.join(&self.command))
        } else {
            Command::new(&self.command)
        };
        let word = |value| text(value).unwrap_or_default();
        let variables = elements(&self.settings.fields["env"]).iter();
        command
            .args(elements(&self.settings.fields["args"]).iter().map(word))
            .envs(variables.map(|one| (word(&one["name"]), word(&one["value"]))))
            .env("KUBERNETES_EXEC_INFO", self.request.to_string())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        if self.request["spec"]["interactive"] == false {
            command.stdin(Stdio::null());
        }
        let mut child = command.spawn().map_err(|error| {
            let hint = self.settings.text("installHint");
            anyhow!("{error}. {}", hint.as_deref().unwrap_or("Is it installed?"))
        })?;
        let pipe = child.stdout.take().expect("standard output is a pipe");
        let mut output = Vec::new();
        pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await?;
        let status = child.wait().await?;
        ensure!(status.success(), "it failed ({status})");
        Ok(output)
    }

    /// The errors do not quote the output, which may hold a credential.
    fn parse(&self, output: &[u8]) -> anyhow::Result<Grant> {
        let answer = kagero_resource::schema::document::from_yaml(output);
        let answer = answer.map_or_default(|document| document.value);
        let version = &self.request["apiVersion"];
        ensure!(
            answer["apiVersion"] == *version,
            "it printed no ExecCredential of the apiVersion {version}"
        );
        let field = |key| text(&answer["status"][key]);
        // A token without an end may say 9999-12-31, which is later than any `Timestamp`.
        let expiry = field("expirationTimestamp").filter(|time| !time.starts_with("9999-"));
        let expiry = expiry.map(|time| time.parse());
        let grant = Grant {
            authorization: field("token").map(|token| format!("Bearer {token}")),
            certificate: field("clientCertificateData").zip(field("clientKeyData")),
            expiry: expiry.transpose().context("expirationTimestamp")?,
        };
        ensure!(
            grant.authorization.is_some() || grant.certificate.is_some(),
            "it printed neither a token nor a certificate with its key"
        );
        Ok(grant)
    }
}

/// A cluster's entry, as `provideClusterInfo` passes it on.
fn describe(cluster: &Entry) -> anyhow::Result<Value> {
    let mut extensions = elements(&cluster.fields["extensions"]).iter();
    let extension = extensions.find(|extension| extension["name"] == EXTENSION);
    let mut description = json!({"config": extension.map(|found| &found["extension"])});
    for key in [
        "server",
        "tls-server-name",
        "insecure-skip-tls-verify",
        "proxy-url",
    ] {
        if let Some(value) = cluster.fields.get(key) {
            description[key] = value.clone();
        }
    }
    if let Some(authority) = cluster.pem("certificate-authority")? {
        description["certificate-authority-data"] = json!(STANDARD.encode(authority));
    }
    Ok(description)
}
