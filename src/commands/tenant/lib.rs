//! `kagero tenant`: gives each tenant a cluster whose control plane runs in pods of another cluster, the *host*.
//!
//! A command turns its `options` into a Tenant's spec, and places an `order`. On the host's leader, the `controller` does the
//! rest: it has the spec `resolve`d into a `record` and a `plan`, and applies the `template` and the `network`. `rollout`,
//! `turns`, `fit` and `health` are its pure decisions. `src/docs/tenants.md` says why a change is safe.
//! What is `kept` of a deleted tenant lets `restore` bring it back.

mod add_ons;
mod address;
mod controller;
mod create;
mod credentials;
mod delete;
mod fit;
mod health;
mod host;
mod kept;
mod list;
mod network;
mod objects;
mod options;
mod order;
mod plan;
mod pods;
mod record;
mod resolve;
mod restore;
mod rollout;
mod template;
#[cfg(test)]
mod tests;
mod token;
mod turns;

use std::rc::Rc;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use kagero_apply::{items, text};
use kagero_client::access::Credentials;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::push::Package;
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::entropy::Entropy;
use kagero_transport::network::Network;
use serde_json::{Map, Value};

pub use self::controller::Controller;

/// How long one step of a change may take.
const TIMEOUT_SECONDS_DEFAULT: u32 = 120;
/// Keeps a Tenant until its namespace is gone.
const FINALIZER: &str = "kagero.dev/tenant";

/// The end of `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero tenant create shop > shop.kubeconfig
  kagero tenant token shop                       prints the line that joins a machine
  kagero tenant create ci --nested 2 --manifests add-ons > ci.kubeconfig
  kagero tenant set shop --memory 2Gi
  kagero tenant upgrade shop                     to the host's version
  kagero tenant image                            prints an image of the host's binary, for Tenants in Git
  kagero tenant delete ci --forget
  kagero tenant restore shop                     after a deletion by mistake";

/// What the commands and the controller need of the program that runs them. The simulation has its own clock, random numbers
/// and network.
pub trait Program {
    /// The program as an image.
    fn package(&self) -> anyhow::Result<Package>;
    /// Checks the content of a member's configuration file.
    fn check_settings(&self, settings: &Map<String, Value>) -> Result<(), String>;

    /// The controller's time.
    fn wall_time(&self) -> Timestamp {
        SystemClock::new().wall_time()
    }

    /// What the controller makes secrets of.
    fn entropy(&self) -> Entropy {
        Entropy::from_system()
    }

    /// The controller's way to the tenant's member at `server`.
    fn network(&self, credentials: &Credentials, server: &str) -> anyhow::Result<Rc<dyn Network>> {
        credentials.network(server)
    }
}

/// The arguments of `kagero tenant`.
#[derive(Args, Debug)]
pub struct TenantArgs {
    #[command(subcommand)]
    command: TenantCommand,
    /// The host.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

#[derive(Debug, Subcommand)]
enum TenantCommand {
    /// Create a tenant, or change the given options of one, and print its administrator's kubeconfig
    Create(Box<create::CreateArgs>),
    /// Change the given options of a tenant
    #[command(mut_args = create::SetArgs::without_default)]
    Set(Box<create::SetArgs>),
    /// Print the line that makes a machine a worker of a tenant
    Token(token::TokenArgs),
    /// Print another administrator's kubeconfig, which can be revoked alone
    Kubeconfig(credentials::KubeconfigArgs),
    /// Revoke a kubeconfig, a join token or a worker of a tenant
    Revoke(credentials::RevokeArgs),
    /// Replace a tenant's secret, in two steps
    Rotate(credentials::RotateArgs),
    /// Store the host's binary as an image, and print its name for a Tenant's spec
    Image(create::ImageArgs),
    /// List the tenants
    List(list::ListArgs),
    /// Give a tenant the host's version, one member at a time
    Upgrade(create::UpgradeArgs),
    /// Delete a tenant. The host keeps its disks and its secret for 30 days
    Delete(delete::DeleteArgs),
    /// Bring a deleted tenant back, with its objects, its address and its kubeconfigs
    Restore(restore::RestoreArgs),
    /// Erase the disks and the secret of a deleted tenant for good
    Forget(delete::ForgetArgs),
}

impl TenantArgs {
    /// Carries out the command.
    pub async fn execute(self, program: &dyn Program) -> anyhow::Result<()> {
        let client = match self.command {
            TenantCommand::Token(_) | TenantCommand::Kubeconfig(_) | TenantCommand::List(_) => {
                self.cluster.client().await?
            }
            _ => self.cluster.client_for_change().await?,
        };
        match self.command {
            TenantCommand::Create(create) => {
                delete::warn_of_namesakes(&client, &create.target.name).await;
                Box::pin(create.execute(&client, program)).await
            }
            TenantCommand::Set(set) => Box::pin(set.execute(&client, program)).await,
            TenantCommand::Token(token) => token.execute(&client).await,
            TenantCommand::Kubeconfig(kubeconfig) => Box::pin(kubeconfig.execute(&client)).await,
            TenantCommand::Revoke(revoke) => Box::pin(revoke.execute(&client)).await,
            TenantCommand::Rotate(rotate) => Box::pin(rotate.execute(&client)).await,
            TenantCommand::Image(image) => image.execute(&client, program).await,
            TenantCommand::List(list) => list.execute(&client).await,
            TenantCommand::Upgrade(upgrade) => Box::pin(upgrade.execute(&client)).await,
            TenantCommand::Delete(delete) => Box::pin(delete.execute(&client)).await,
            TenantCommand::Restore(restore) => Box::pin(restore.execute(&client)).await,
            TenantCommand::Forget(forget) => Box::pin(forget.execute(&client)).await,
        }
    }
}

/// Whether a pod or a Node has the condition `Ready`.
fn is_ready(object: &Value) -> bool {
    let mut conditions = items(&object["status"]["conditions"]).iter();
    conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn is_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

fn has_finalizer(object: &Value) -> bool {
    let mut finalizers = items(&object["metadata"]["finalizers"]).iter();
    finalizers.any(|it| it == FINALIZER)
}

/// A short name for this content.
fn digest(value: &Value) -> String {
    let digest = kagero_trust::short_digest(value.to_string().as_bytes());
    format!("{digest:016x}")
}
