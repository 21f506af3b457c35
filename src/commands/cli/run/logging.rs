//! A node's log, and its filter (`--log`).

use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::log_lines::EscapingWriter;

/// A filter may name a module by its path below `kagero`, or as an earlier release logs it. A row has such a name, what
/// it stands for, and the modules below it for which that holds ("" for all). Rows also apply to the results of earlier rows.
#[rustfmt::skip]
const ALIASES: &[(&str, &str, &str)] = &[
    ("kagero::actors", "kagero_actors", ""),
    ("kagero::cli", "kagero_client", ""),
    ("kagero::env", "kagero_env", ""),
    ("kagero::env", "kagero_host", ""),
    ("kagero::http", "kagero_http", ""),
    ("kagero::http", "kagero_http::auth", ""),
    ("kagero::http", "kagero_http::catalog", ""),
    ("kagero::http", "kagero_http::limits", ""),
    ("kagero::http", "kagero_http::objects", ""),
    ("kagero::http", "kagero_http::operations", ""),
    ("kagero::http", "kagero_http::request", ""),
    ("kagero::http", "kagero_http::response", ""),
    ("kagero::http", "kagero_http::streams", ""),
    ("kagero::http", "kagero_http::transport", ""),
    ("kagero::node", "kagero_node", ""),
    ("kagero_actors", "kagero_cluster", "epoch metrics raft replica"),
    ("kagero_actors", "kagero_keeping", "archive backup disk follow history membership recovery registry"),
    ("kagero_actors", "kagero_leader", "account_secrets certificates"),
    ("kagero_actors", "kagero_machine", "addresses dns_command ingress policies services worker"),
    ("kagero_actors::worker", "kagero_keeping", "folders moves volume_support"),
    ("kagero_keeping", "kagero_epochs", "archive disk membership recovery"),
    ("kagero_keeping", "kagero_volumes", "backup folders moves volume_support"),
    ("kagero_env", "kagero_io", "frames tls"),
    ("kagero_actors::api", "kagero_api", ""),
    ("kagero_actors::leader", "kagero_leader", ""),
    ("kagero_actors::protocol", "kagero_protocol", ""),
    ("kagero_actors::protocol::client", "kagero_cluster::rpc", ""),
    ("kagero_images", "kagero_image_format", "credentials"),
    ("kagero_env::cloud", "kagero_cloud", ""),
    ("kagero_epochs::disk::keeper", "kagero_epochs::disk::copy_writer", ""),
    ("kagero_epochs::membership::joiner::restore_plan", "kagero_epochs::membership::joiner::restorer", ""),
    ("kagero_leader::watchman", "kagero_leader::monitor", ""),
    ("kagero_tenant::keeper", "kagero_tenant::controller", ""),
    ("kagero_tenant::controller::tending", "kagero_tenant::controller::reconcile", ""),
    ("kagero_actors", "kagero_peer_port", ""),
    ("kagero_cluster", "kagero_replica", ""),
    ("kagero_env", "kagero_interfaces", ""),
    ("kagero_host", "kagero_linux", ""),
    ("kagero_io", "kagero_transport", ""),
    ("kagero_keeping", "kagero_distribution", ""),
    ("kagero_machine", "kagero_local_pods", ""),
    ("kagero_node", "kagero_assembly", ""),
    ("kagero_outbound", "kagero_http_client", ""),
];

/// Checks a log filter. Each part without `=` must be a log level. [`Targets`] alone would read a mistyped level, such
/// as `inof`, as a module's name, and would then log only that module.
pub(super) fn check_filter(filter: &str) -> Result<(), String> {
    parse(filter).map_err(|error| format!("--log {filter}: {error}"))?;
    for part in filter.split(',').filter(|part| !part.contains('=')) {
        part.trim().parse::<LevelFilter>().map_err(|_| {
            format!("--log {filter}: `{part}` is not a level: expected error, warn, info, debug, trace or module=level")
        })?;
    }
    Ok(())
}

/// Logs to standard error only, because a node writes nothing to disk. `RUST_LOG` is used if `--log` has its default
/// value.
pub(super) fn start(filter: &str) {
    let filter = match std::env::var("RUST_LOG") {
        Ok(configured) if filter == "info" => configured,
        _ => filter.to_owned(),
    };
    let parsed = parse(&filter);
    let default = Targets::new().with_default(LevelFilter::INFO);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| EscapingWriter(std::io::stderr()))
        // Otherwise a failed write to standard error would be reported with `eprintln!`, which would panic.
        .log_internal_errors(false)
        .with_ansi(crate::cli::should_use_colour());
    tracing_subscriber::registry()
        .with(lines)
        .with(parsed.as_ref().map_or(default, Targets::clone))
        .init();
    if let Err(error) = parsed {
        tracing::warn!(filter, %error, "RUST_LOG is invalid, so the level is info: use a level, or module=level");
    }
}

fn parse(filter: &str) -> Result<Targets, ParseError> {
    let parts = filter.split(',').map(str::trim);
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    let written: Targets = parts.join(",").parse()?;
    let mut targets = written.clone();
    // Two names may lead to one module. The longer name must win, so it comes last.
    let mut named: Vec<_> = written.iter().collect();
    named.sort_by_key(|(name, _)| name.len());
    for (name, level) in named {
        targets.extend(paths_of(name).into_iter().map(|path| (path, level)));
    }
    Ok(targets.with_targets(written))
}

/// The starts of the paths of all modules that `name` selects.
fn paths_of(name: &str) -> Vec<String> {
    let mut paths = vec![name.to_owned()];
    for (alias, place, modules) in ALIASES {
        for module in modules.split(' ') {
            let colons = if module.is_empty() { "" } else { "::" };
            let [alias, place] = [alias, place].map(|parent| format!("{parent}{colons}{module}"));
            for path in paths.clone() {
                if let Some(rest) = path.strip_prefix(&alias) {
                    paths.push(format!("{place}{rest}"));
                } else if alias.starts_with(&path) && !place.starts_with(&path) {
                    paths.push(place.clone());
                }
            }
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn a_module_is_selected_by_its_crate_or_by_its_path_below_kagero() {
        for (written, module) in [
            ("kagero", "kagero_replica::raft"),
            ("kagero_cluster::raft", "kagero_replica::raft::peer"),
            ("kagero_actors", "kagero_leader::session"),
            ("kagero_actors::worker", "kagero_volumes::moves"),
            ("kagero_keeping", "kagero_epochs::recovery"),
            ("kagero_keeping::backup", "kagero_volumes::backup::depot"),
            ("kagero::actors::leader::session", "kagero_leader::session"),
            ("kagero::env", "kagero_cloud::aws"),
            ("kagero_actors::raft", "kagero_replica::raft::peer"),
            ("kagero::actors::raft", "kagero_replica::raft::peer"),
            ("kagero::env::docker", "kagero_linux::docker"),
            ("kagero::http::watch", "kagero_http::objects::watch"),
            ("kagero_env::tls", "kagero_transport::tls"),
            ("kagero_node", "kagero_assembly::stop"),
            ("kagero_machine::worker", "kagero_local_pods::worker::agent"),
            ("kagero_images", "kagero_image_format::credentials"),
            ("kagero::cli::run", "kagero::cli::run"),
            ("kagero_leader::watchman", "kagero_leader::monitor"),
            (
                "kagero_keeping::disk::keeper",
                "kagero_epochs::disk::copy_writer",
            ),
            (
                "kagero_keeping::membership::joiner::restore_plan",
                "kagero_epochs::membership::joiner::restorer",
            ),
            (
                "kagero_tenant::keeper::tending",
                "kagero_tenant::controller::reconcile",
            ),
        ] {
            let targets = parse(&format!("warn, {written}=debug,")).unwrap();
            assert!(targets.would_enable(module, &Level::DEBUG), "{written}");
            assert!(!targets.would_enable(module, &Level::TRACE), "{written}");
            assert!(targets.would_enable("h2", &Level::WARN), "{written}");
            assert!(!targets.would_enable("h2", &Level::INFO), "{written}");
        }
    }

    #[test]
    fn the_longest_name_of_a_module_sets_its_level() {
        for filter in [
            "kagero_actors::leader=debug,kagero_actors=warn",
            "kagero::actors=warn,kagero::actors::leader=debug",
            "kagero_leader=debug,kagero_actors=warn",
            "kagero=warn,kagero_leader=debug",
        ] {
            let targets = parse(filter).unwrap();
            let debugs = |module| targets.would_enable(module, &Level::DEBUG);
            assert!(debugs("kagero_leader::session"), "{filter}");
            assert!(!debugs("kagero_replica::raft"), "{filter}");
        }
    }
}
