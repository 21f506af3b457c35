//! Commands wait only through `src/commands/client/wait.rs`, so that all have the same limit, messages and failures.

use super::source::Source;
use super::{Violations, sources, violation};

const PAUSES: [&str; 2] = ["sleep", "sleep_until"];
/// The files and folders below `src/commands` that may pause, each with the reason why that is no waiting for a condition.
const EXEMPT: [(&str, &[&str]); 5] = [
    ("it is the wait", &["client/wait.rs"]),
    (
        "it repeats one request, or finds another member for it",
        &[
            "batch/run/link.rs",
            "client/client/failover.rs",
            "client/push/transfer.rs",
        ],
    ),
    (
        "it runs in a node or in a pod, where no user waits",
        &[
            "batch/runner",
            "cli/identity.rs",
            "cli/run/",
            "client/manifests/sources.rs",
            "tenant/address.rs",
            "tenant/controller.rs",
        ],
    ),
    (
        "it serves or supervises until the user ends it",
        &["cli/demo/visitors.rs", "cli/dev.rs", "ui/"],
    ),
    (
        "it shows, measures or renews something while the cases run",
        &[
            "batch/run.rs",
            "batch/run/job.rs",
            "batch/run/local.rs",
            "batch/run/meter.rs",
            "batch/run/pods.rs",
        ],
    ),
];

fn exempt_paths() -> impl Iterator<Item = String> {
    let paths = EXEMPT.iter().flat_map(|(_, paths)| *paths);
    paths.map(|path| format!("src/commands/{path}"))
}

fn pauses(source: &Source) -> impl Iterator<Item = usize> {
    let offsets = PAUSES.iter().flat_map(|word| source.word_offsets(word));
    // The modules about sleeping pods have the same name.
    let is_module = |offset: usize| {
        source.code[offset..].starts_with("sleep::") || source.code[..offset].ends_with("mod ")
    };
    offsets.filter(move |offset| !source.in_test(*offset) && !is_module(*offset))
}

pub(super) fn commands_share_one_wait(source: &Source) -> Violations {
    let is_command = source.path.starts_with("src/commands/");
    if !is_command || exempt_paths().any(|path| source.path.starts_with(&path)) {
        return Violations::new();
    }
    let rule = "a command has no loop or pause of its own: kagero_client::wait";
    pauses(source)
        .map(|offset| violation(source, offset, rule))
        .collect()
}

#[test]
fn a_pause_in_a_command_is_found() {
    let text = "async fn a() { tokio::time::sleep(A).await }";
    let count = |path| commands_share_one_wait(&Source::new(path, text, false)).len();
    assert_eq!(count("src/commands/up/a.rs"), 1);
    assert_eq!(count("src/commands/client/wait.rs"), 0);
    assert_eq!(count("src/node/assembly/a.rs"), 0);
}

#[test]
fn each_exemption_is_needed() {
    let sources = sources();
    for path in exempt_paths() {
        let mut inside = sources.iter().filter(|it| it.path.starts_with(&path));
        let is_needed = inside.any(|source| pauses(source).next().is_some());
        assert!(is_needed, "{path} does not pause: take it off the list");
    }
}
