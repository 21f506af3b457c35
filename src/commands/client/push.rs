//! `kagero image push`: sends an image to the cluster through its API. `wire/protocol/push.rs` has the protocol.

mod source;
mod transfer;

use std::path::Path;

use anyhow::Context;
use clap::Args;
pub use kagero_image_format::Package;
use kagero_protocol::push::{PROGRAM_PATH, StoredProgram};
pub use source::{from_engine, from_file};
use transfer::{REPLY_TIMEOUT, Transfer, check_processors};

use crate::client::Client;
use crate::cluster_choice::ClusterChoice;
use crate::output::print;
use crate::wait::{Timeout, UNLIMITED};

/// Arguments of `kagero image push`.
#[derive(Args, Debug)]
pub struct PushArgs {
    /// An image of the local Docker or Podman; an archive (./FILE, /FILE, NAME.tar); or - for standard input
    #[arg(value_name = "IMAGE")]
    image: String,
    /// Name for the image, e.g. app:2 [default: its own]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Namespace that owns the image [default: the kubeconfig's]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Push even if no node has the image's processor yet
    #[arg(long)]
    any_architecture: bool,
    #[command(flatten)]
    timeout: Timeout<UNLIMITED>,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

impl PushArgs {
    /// Runs the command.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.client_for_change().await?;
        let deadline = self.timeout.deadline();
        let package = if source::is_archive(&self.image) {
            from_file(Path::new(&self.image)).await?
        } else {
            from_engine(None, &self.image).await?
        };
        let own_name = package.name.as_deref();
        let own_name = own_name.map(|name| name.trim_start_matches("docker.io/library/"));
        let name = self.name.as_deref().or(own_name);
        let transfer = Transfer {
            namespace: self.namespace.as_deref().unwrap_or(client.namespace()),
            name: name.context("the image has no name: give it one with --name")?,
            package: &package,
            needs_node: !self.any_architecture,
        };
        let stored = deadline.bound("the image is not stored", transfer.run(&client));
        print(stored.await?? + "\n");
        Ok(())
    }
}

/// Pushes an image under a name such as `app:1`, and returns the name for pods, which depends on the content. The
/// namespace must exist. Reports its progress on standard error.
pub async fn push(
    client: &Client,
    namespace: &str,
    name: &str,
    package: &Package,
) -> anyhow::Result<String> {
    let transfer = Transfer {
        namespace,
        name,
        package,
        needs_node: true,
    };
    Box::pin(transfer.run(client)).await
}

/// Like [`push`], for the program of the node that answers.
#[doc(hidden)]
pub async fn store_nodes_program(client: &Client, namespace: &str) -> anyhow::Result<String> {
    let client = client.clone().with_timeout(REPLY_TIMEOUT);
    let path = format!("{PROGRAM_PATH}?namespace={namespace}");
    let answer = client.post(&path, &serde_json::json!({})).await;
    let answer = answer.context("making an image of the nodes' binary")?;
    let stored: StoredProgram = serde_json::from_value(answer)?;
    check_processors(&stored.architectures, &stored.node_architectures, true)?;
    Ok(stored.image)
}
