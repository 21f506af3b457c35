//! The command line of `kagero ui`.

use std::process::Stdio;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::{print, print_stderr};
use tokio::process::Command;

use crate::cluster::Cluster;
use crate::lookup::is_name;
use crate::server::Server;

const IS_MACOS: bool = cfg!(target_os = "macos");
const OPENER: &str = if IS_MACOS { "open" } else { "xdg-open" };

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero ui                          the current context's cluster, in your browser
  kagero ui --namespace shop         only this namespace's pods, Events and batch runs
  kagero ui --port 8800 --no-open    on a server, for ssh -L 8800:127.0.0.1:8800";

/// Arguments of `kagero ui`.
#[derive(Args, Debug)]
pub struct UiArgs {
    /// The cluster to show.
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// Show only this namespace [default: all, or the context's if you may not read all]
    #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
    namespace: Option<String>,
    /// Port on 127.0.0.1; 0 picks a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// Only print the link; do not start a browser
    #[arg(long)]
    no_open: bool,
}

impl UiArgs {
    /// Serves the page until the process is ended.
    pub async fn execute(self) -> anyhow::Result<()> {
        let client = self.cluster.client().await?;
        // Wrong credentials or a wrong address are better reported here than on an empty page.
        let version = client.get("/version").await;
        version.with_context(|| format!("asking {}", client.current_address()))?;
        let server = Server::start(Cluster::new(vec![client], self.namespace), self.port).await;
        let server = server.context("choose another --port")?;
        print(format_args!("{}\n", server.link()));
        print_stderr("The link shows the cluster with your rights; Ctrl-C ends it");
        // Without a desktop, xdg-open would start a text browser.
        let desktop = ["DISPLAY", "WAYLAND_DISPLAY", "BROWSER"].map(std::env::var_os);
        if !self.no_open
            && (IS_MACOS || desktop.iter().any(Option::is_some))
            && let Err(error) = open(&server.single_use_link()).await
        {
            print_stderr(format_args!("{OPENER}: {error}; open the link yourself"));
        }
        std::future::pending().await
    }
}

async fn open(link: &str) -> anyhow::Result<()> {
    let mut command = Command::new(OPENER);
    command.arg(link).process_group(0); // Ctrl-C must not end the browser
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let status = command.stderr(Stdio::null()).status().await?;
    ensure!(status.success(), "{status}");
    Ok(())
}

fn parse_namespace(text: &str) -> Result<String, &'static str> {
    let name = is_name(text).then(|| text.to_owned());
    name.ok_or("expected lower-case letters, digits and hyphens")
}
