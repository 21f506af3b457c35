//! Gives commands what `kagero up` keeps on this computer about the chosen context's cluster.

use anyhow::{Context, ensure};
use kagero_client::access::read_secret;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::print_stderr;
use kagero_client::roll::Destinations;
use kagero_client::secret_source::SecretSource;
use kagero_up::{Managed, cluster_of};

const REMEDY: &str = "name the cluster's secret with --secret FILE";

/// The secret that a flag or a variable names. Else that of the context, with its servers separated by commas.
pub(super) fn secret_of(choice: &ClusterChoice) -> anyhow::Result<(SecretSource, Option<String>)> {
    if let Some(secret) = &choice.secret {
        return Ok((secret.clone(), None));
    }
    let (context, server) = choice.chosen_context().context(REMEDY)?.context(REMEDY)?;
    let Managed {
        secret,
        servers,
        apis,
        ..
    } = cluster_of(&context)?.with_context(|| {
        format!("`kagero up` keeps no secret for the context {context}: {REMEDY}")
    })?;
    // Somebody else's context may have the same name. One that trusts a replaced secret is known by its server.
    ensure!(
        apis.contains(&server) || choice.trusts(&read_secret(&secret)?)?,
        "the context {context} leads to {server}, which is another cluster than that of {}: {REMEDY}",
        secret.display()
    );
    print_stderr(format_args!("using the secret in {}", secret.display()));
    let mut servers: Vec<_> = servers.into_iter().map(|it| it.api).collect();
    if servers.is_empty() {
        servers.push(server);
    }
    Ok((SecretSource::File(secret), Some(servers.join(","))))
}

/// Empty for a context that `kagero up` has not made.
pub(super) fn destinations_of(context: &str) -> anyhow::Result<Destinations> {
    let managed = cluster_of(context)?;
    Ok(managed.map_or_default(|it| it.machines))
}
