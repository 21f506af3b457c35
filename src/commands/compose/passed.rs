//! `kagero compose build`, `config` and `version`, which are Compose's own.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;

use crate::program::Compose;
use crate::{Options, images};

/// `build` works without a cluster, so it does not wait long for one.
const CLUSTER_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct PassedArgs {
    /// What Docker's Compose takes after this verb
    #[arg(value_name = "ARGUMENT", allow_hyphen_values = true)]
    words: Vec<OsString>,
}

pub fn execute(options: &Options, verb: &str, arguments: &PassedArgs) -> anyhow::Result<()> {
    Compose::find(options)?.pass(verb, &arguments.words, None)
}

/// Builds for the platform that `up` will choose, so that it finds the layers in Docker's cache.
pub async fn build(
    options: &Options,
    arguments: &PassedArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let compose = Compose::find(options)?;
    let asked = async {
        let nodes = cluster.client().await?.get("/api/v1/nodes").await?;
        images::platform_of(&nodes, "NAME")
    };
    let answer = tokio::time::timeout(CLUSTER_TIME_MAX, asked).await;
    let platform = answer.context("the cluster does not answer").flatten();
    let platform = platform.unwrap_or_else(|error| {
        print_stderr(format_args!(
            "warning: building for Docker's default platform, which may not be the nodes': {error:#}"
        ));
        None
    });
    let is_argument = |word: &OsString| word.as_encoded_bytes().starts_with(b"--build-arg");
    if arguments.words.iter().any(is_argument) {
        print_stderr(
            "warning: `up` builds again, without --build-arg; to keep a value, put it into the file's `build.args`",
        );
    }
    compose.pass("build", &arguments.words, platform.as_deref())
}
