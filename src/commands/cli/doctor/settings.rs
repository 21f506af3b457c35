//! Checks that `kagero run` would accept its settings, and can read what they name.

use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, Finding, Preview, is_root};
use crate::cli::{RuntimeChoice, mounts, real_env};

pub(super) async fn check(node: &anyhow::Result<Preview>) -> Vec<Finding> {
    let node = match node {
        Ok(node) => node,
        Err(error) => return vec![refusal(error)],
    };
    let options = &node.options;
    let role = if node.is_worker() { "worker" } else { "node" };
    let mut findings = vec![match (node.check_options(), &options.config) {
        (_, None) if options.seeds.is_empty() && !options.init => Finding::unchecked(
            "no node is configured, so the defaults are assumed; --config or --seeds checks more",
        ),
        (Err(problem), _) => Finding::fault(problem),
        (Ok(()), Some(file)) => {
            Finding::fine(format!("{role} {}, from {}", node.name, file.display()))
        }
        (Ok(()), None) => Finding::fine(format!("{role} {}", node.name)),
    }];
    // A worker has no state to lose.
    let loss = node.loss.as_ref().filter(|_| !node.is_worker());
    findings.extend(loss.map(Finding::fault));
    let docker = async {
        if options.runtime == Some(RuntimeChoice::Docker) {
            real_env::check_docker().await?;
        }
        Ok(())
    };
    let (input, manifests, docker) = tokio::join!(
        timeout(ANSWER_TIMEOUT, node.read_input()),
        timeout(ANSWER_TIMEOUT, node.read_manifests()),
        timeout(ANSWER_TIMEOUT, docker)
    );
    let silent = |what| {
        Err(anyhow::anyhow!(
            "{what} does not answer within {ANSWER_TIMEOUT:?}"
        ))
    };
    let results = [
        input.unwrap_or_else(|_| silent("the vault of --secret")),
        manifests.unwrap_or_else(|_| silent("the server of --manifests")),
        docker.unwrap_or_else(|_| silent("Docker")),
        mounts::require(&node.runtime),
        real_env::check_ranges(
            options.runtime_or_process(),
            &node.network,
            &node.runtime.run_dir,
        ),
    ];
    findings.extend(
        results
            .iter()
            .filter_map(|result| result.as_ref().err())
            .map(refusal),
    );
    findings
}

/// The finding for an error that would stop the node, unless it comes from this user's lack of rights.
fn refusal(error: &anyhow::Error) -> Finding {
    let text = format!("{error:#}");
    // Further lines are the usage, or quote a file.
    let text = text.lines().next().unwrap_or_default();
    if !is_root() && text.contains("Permission denied") {
        return Finding::needs_root(format!("check this: {text}"));
    }
    Finding::fault(text)
}
