//! `kagero image`. `push` talks to a cluster (`commands/client/push.rs`); the other commands are in [`stored`].

#[cfg(target_os = "linux")]
mod stored;

use clap::{ArgMatches, Args, Subcommand};
use kagero_client::push::PushArgs;

pub(super) const EXAMPLES: &str = "Examples:
  kagero image push app:1                              for all nodes; prints the name for pods
  docker save app:1 | kagero image import -            for this machine only
  kagero image import app.tar --name app:2
  kagero image pull nginx:1.27
  kagero image ls
  kagero image rm app:1

`push` needs only a kubeconfig. The others work on this machine's images, and require root.

Exit codes: 0 done, 1 failed, 2 bad usage.";

/// Arguments of `kagero image`.
#[derive(Args, Debug)]
pub struct ImageArgs {
    /// Directory of the images, as in `kagero run --image-dir`
    #[cfg(target_os = "linux")]
    #[arg(long, env = "KAGERO_IMAGE_DIR", value_name = "DIR", default_value = super::real_env::IMAGE_DIR, global = true)]
    pub image_dir: std::path::PathBuf,
    #[command(subcommand)]
    command: ImageCommand,
}

#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// Send an image to the cluster through its API, and print the name by which pods run it
    Push(PushArgs),
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Stored(stored::StoredCommand),
}

impl ImageArgs {
    /// Decides which flags and variables select the cluster of a push.
    pub(super) fn choose_cluster(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        match (&mut self.command, matches.subcommand()) {
            (ImageCommand::Push(push), Some((_, matches))) => push.cluster.decide(matches),
            _ => Ok(()),
        }
    }

    /// Runs the command.
    pub(super) async fn execute(self) -> anyhow::Result<()> {
        match self.command {
            ImageCommand::Push(push) => push.execute().await,
            #[cfg(target_os = "linux")]
            ImageCommand::Stored(command) => command.execute(&self.image_dir).await,
        }
    }
}
