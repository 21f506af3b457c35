//! `kagero seal`: encrypts the values of Secrets, so that they can live in a repository. The format is in
//! [`kagero_apply::sealed`].

use std::fs;
use std::io::{IsTerminal, Read, Write, stdin, stdout};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use kagero_apply::manifests::tree::PARSED_BYTES_MAX;
use kagero_apply::sealed::{self, SEALED_WITH_LABEL, SealError};
use kagero_resource::schema::document::DocumentError;
use kagero_resource::schema::document::yaml::{self, Scalars};
use kagero_trust::ClusterSecret;
use serde_json::Value;

use crate::client::Client;
use crate::kubeconfig::write_private;
use crate::secret_source::{SecretChoice, SecretSource};
use crate::status::items;

pub use crate::retired::SealArgs;

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero seal --secret secret < db.yaml > db.sealed.yaml    encrypt the values; names and keys stay readable
  kagero seal --secret secret --open db.sealed.yaml         print the Secret
  kagero seal --secret secret --in-place *.sealed.yaml      seal again, with the newest secret

A cluster with the same secret opens such files among its manifests. The command contacts no node.

Exit codes: 0 done, 1 failed, 2 bad usage.";

/// All manifests of a cluster together may not be larger.
const INPUT_BYTES_MAX: u64 = 16 << 20;
const SEPARATOR: &str = "---\n";

/// Arguments of `kagero seal`.
#[derive(Args, Debug)]
pub struct Seal {
    /// The cluster's secret.
    #[command(flatten)]
    pub cluster: SecretChoice,
    /// Print the Secrets with their values
    #[arg(long)]
    pub(crate) open: bool,
    /// Replace the files instead of printing; comments are dropped
    #[arg(long, requires = "files", conflicts_with = "open")]
    pub(crate) in_place: bool,
    /// YAML or JSON files with Secrets, sealed or not; without any, standard input
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

type Conversion = fn(&Value, &ClusterSecret) -> Result<Value, SealError>;

impl Seal {
    /// Seals or opens all inputs with `secret`, which the caller has found for the chosen cluster.
    /// Writes nothing if one of them is refused.
    pub async fn execute(self, secret: SecretSource) -> anyhow::Result<()> {
        let secret = secret.read().await?;
        let conversion = if self.open {
            sealed::open_as_text
        } else {
            sealed::seal
        };
        let mut outputs = Vec::new();
        if self.files.is_empty() {
            ensure!(
                !stdin().is_terminal(),
                "name a file with a Secret, or send one to standard input"
            );
            outputs.push(convert(&mut stdin(), conversion, &secret).context("standard input")?);
        }
        for path in &self.files {
            let name = || path.display().to_string();
            let mut file = fs::File::open(path).with_context(name)?;
            outputs.push(convert(&mut file, conversion, &secret).with_context(name)?);
        }
        if !self.in_place {
            // A full disk must be an error: the user may delete the plain file next.
            return stdout()
                .write_all(outputs.join(SEPARATOR).as_bytes())
                .context("writing to standard output");
        }
        for (path, output) in self.files.iter().zip(outputs) {
            replace(path, &output).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }
}

/// The Secrets in the cluster whose files need another secret than the `newest`, as `namespace/name`.
pub(crate) async fn sealed_with_older(
    client: &Client,
    newest: &ClusterSecret,
) -> anyhow::Result<Vec<String>> {
    let path = format!(
        "/api/v1/secrets?labelSelector={SEALED_WITH_LABEL},{SEALED_WITH_LABEL}!%3D{}",
        newest.fingerprint()
    );
    let secrets = client.get(&path).await.context("listing sealed Secrets")?;
    let name = |secret: &Value| {
        ["namespace", "name"]
            .map(|field| secret["metadata"][field].as_str().unwrap_or_default())
            .join("/")
    };
    Ok(items(&secrets).iter().map(name).collect())
}

fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    // Replacing a link would leave its target unsealed.
    let path = path.canonicalize()?;
    let permissions = path.metadata()?.permissions();
    write_private(&path, text.as_bytes())?;
    Ok(fs::set_permissions(&path, permissions)?)
}

fn convert(
    input: &mut dyn Read,
    conversion: Conversion,
    secret: &ClusterSecret,
) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    input.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() as u64 <= INPUT_BYTES_MAX,
        "more than {INPUT_BYTES_MAX} bytes; split the file"
    );
    let mut outputs = Vec::new();
    // Read as text, the password `007` keeps its zeros.
    let mut bytes_left = PARSED_BYTES_MAX;
    let documents = yaml::documents_within(&yaml::decode(&bytes)?, Scalars::Text, &mut bytes_left);
    ensure!(
        bytes_left > 0,
        "its values need more than {} MiB of memory, which no repository may; split the file",
        PARSED_BYTES_MAX >> 20
    );
    for (number, document) in (1..).zip(documents) {
        let document = document.map_err(|error| without_content(&error))?;
        if let Some(duplicate) = document.duplicate_lines.first() {
            anyhow::bail!("{duplicate}; remove one of them");
        }
        let objects = match document.value {
            Value::Null => Vec::new(),
            list if list["kind"] == "List" => items(&list).to_vec(),
            object => vec![object],
        };
        for mut object in objects {
            if let Some(flag) = object.get_mut("immutable") {
                let value = flag.as_str().and_then(yaml::boolean);
                *flag = value
                    .with_context(|| format!("document {number}: immutable must be true or false"))?
                    .into();
            }
            let converted =
                conversion(&object, secret).with_context(|| format!("document {number}"))?;
            outputs.push(crate::yaml::to_text(&converted));
        }
    }
    ensure!(!outputs.is_empty(), "it is empty; expected a Secret");
    Ok(outputs.join(SEPARATOR))
}

/// Keeps only the position of a syntax error, because the parser may quote what it found there.
fn without_content(error: &DocumentError) -> anyhow::Error {
    let message = error.to_string();
    let position = message
        .split(':')
        .next()
        .filter(|start| start.starts_with("line "));
    anyhow!(
        "{} is not valid YAML; check the indentation, and put values in quotes",
        position.unwrap_or("it")
    )
}

#[cfg(test)]
mod tests;
