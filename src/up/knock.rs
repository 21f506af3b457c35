//! Whether a TCP port can be reached, from the laptop or from a machine. A refusal shows that the way is open.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use kagero_io::network::Network;
use kagero_io::tcp::Tcp;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::shell::Shell;

/// TCP repeats a lost first packet after one and after three seconds.
const TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Accepted,
    Refused,
    Silence,
}

pub async fn from_here(addresses: &[String]) -> Vec<Answer> {
    let knock = async |address: &String| match timeout(TIMEOUT, Tcp.connect(address)).await {
        Ok(Ok(_)) => Answer::Accepted,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Answer::Refused,
        _ => Answer::Silence,
    };
    join_all(addresses.iter().map(knock)).await
}

/// `program` is the machine's copy of this one.
pub async fn from_machine(
    shell: &mut Shell,
    program: &str,
    addresses: &[String],
) -> anyhow::Result<Vec<Answer>> {
    if addresses.is_empty() {
        return Ok(Vec::new());
    }
    let text = shell
        .run(r#""$1" up --knock "$2""#, &[program, &addresses.join(",")])
        .await?;
    serde_json::from_str(&text).with_context(|| format!("trying ports: {text}"))
}
