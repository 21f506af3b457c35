//! A node's log, and its filter (`--log`).

use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::log_lines::EscapingWriter;

/// A filter may name a module by its path below `kagero`. These are the places where the modules of each path log.
const ALIASES: [(&str, &[&str]); 5] = [
    ("kagero::actors", &["kagero_actors"]),
    ("kagero::cli", &["kagero_client"]),
    ("kagero::env", &["kagero_env", "kagero_host"]),
    (
        "kagero::http",
        &[
            "kagero_http",
            "kagero_http::auth",
            "kagero_http::catalog",
            "kagero_http::limits",
            "kagero_http::objects",
            "kagero_http::operations",
            "kagero_http::request",
            "kagero_http::response",
            "kagero_http::streams",
            "kagero_http::transport",
        ],
    ),
    ("kagero::node", &["kagero_node"]),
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
    for (module, level) in &written {
        for (alias, places) in ALIASES {
            if let Some(rest) = module.strip_prefix(alias) {
                targets.extend(places.iter().map(|place| (format!("{place}{rest}"), level)));
            }
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn a_module_is_selected_by_its_crate_or_by_its_path_below_kagero() {
        for (written, module) in [
            ("kagero", "kagero_actors::raft"),
            ("kagero_actors::raft", "kagero_actors::raft::peer"),
            ("kagero::actors::raft", "kagero_actors::raft::peer"),
            ("kagero::env::docker", "kagero_host::docker"),
            ("kagero::http::watch", "kagero_http::objects::watch"),
            ("kagero::cli::run", "kagero::cli::run"),
        ] {
            let targets = parse(&format!("warn, {written}=debug,")).unwrap();
            assert!(targets.would_enable(module, &Level::DEBUG), "{written}");
            assert!(!targets.would_enable(module, &Level::TRACE), "{written}");
            assert!(targets.would_enable("h2", &Level::WARN), "{written}");
            assert!(!targets.would_enable("h2", &Level::INFO), "{written}");
        }
    }
}
