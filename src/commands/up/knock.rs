//! Whether TCP ports can be reached from a machine.

use anyhow::Context;
use kagero_client::knock::Answer;

use crate::shell::Shell;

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
