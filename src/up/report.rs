//! The end of `kagero up`'s output: what the cluster is not yet protected against.

use crate::home::Home;
use crate::settings::Settings;

/// Each setting, and what is at risk without it.
const PROTECTIONS: [(&str, &str); 5] = [
    (
        "snapshots",
        "the loss of all disks: add --backups s3://BUCKET/PATH --environment FILE",
    ),
    (
        "backup-volumes",
        "the loss of a disk with volumes: --backups saves them too",
    ),
    ("notify", "trouble that nobody sees: add --notify URL"),
    (
        "heartbeat",
        "the silent end of all machines: add --heartbeat URL",
    ),
    (
        "acme-email",
        "browsers' warnings, because sites get no certificates: add --email ADDRESS",
    ),
];

/// `settings` are those that all machines have. The `stranded` claims lack their data.
pub fn summary(
    home: &Home,
    machine_count: usize,
    settings: &Settings,
    stranded: &[String],
) -> String {
    let missing = PROTECTIONS
        .iter()
        .filter(|(key, _)| !settings.contains_key(*key));
    let mut risks: Vec<_> = missing.map(|(_, risk)| *risk).collect();
    if machine_count < 3 {
        risks.insert(
            0,
            "the loss of one machine, which stops the cluster: three outlive it",
        );
    }
    let next = match stranded {
        [] => ". Next: `kagero compose up`, `kagero ui` or kubectl.".to_owned(),
        _ => format!(
            ", without the data of {}. Next: `kagero backup restore`.",
            stranded.join(", ")
        ),
    };
    let mut lines = vec![
        format!("The cluster `{}` runs{next}", home.name),
        format!(
            "Keep a copy of {} in a safe place: it opens the cluster and its backups.",
            home.secret_path().display()
        ),
    ];
    if !risks.is_empty() {
        lines.push("Not yet protected against".to_owned());
        lines.extend(risks.iter().map(|risk| format!("  - {risk}")));
    }
    lines.join("\n") + "\n"
}
