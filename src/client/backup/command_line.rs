//! The subcommands and flags of `kagero backup` that [`BackupCommand`] lacks, because released code may match it whole.

use std::time::Duration;

use anyhow::Context;
use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use kagero_records::backup_tasks::Task;
use kagero_records::backups::RestoreRequest;
use kagero_records::claim_backups::Backup;

use super::{BackupCommand, parse_id, parse_namespace, tasks};
use crate::cluster_choice::{ClusterChoice, is_flag};

#[derive(Subcommand)]
enum Further {
    /// Read backups back, and check them
    Verify {
        /// A snapshot or a volume's backup [default: the newest snapshot, each claim's newest backup, and pushed images]
        #[arg(value_name = "BACKUP", value_parser = parse_any, conflicts_with = "namespace")]
        backup: Option<String>,
        /// Only the claims and images of this namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: Option<String>,
    },
    /// Print the repository, password and snapshot with which restic reads a volume's backup
    Key {
        /// A volume's backup
        #[arg(value_name = "BACKUP", value_parser = parse_backup)]
        backup: Backup,
    },
    /// Let new claims start empty although earlier ones of their names have left backups; deletes no backup
    Discard {
        /// The claims' namespace
        #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
        namespace: String,
        /// Only this claim
        #[arg(long, value_name = "NAME")]
        claim: Option<String>,
    },
}

/// The further subcommands.
pub fn subcommands() -> Vec<Command> {
    let all = Further::augment_subcommands(Command::new("backup").next_display_order(100));
    all.get_subcommands().cloned().collect()
}

/// Adds the further flags of `restore`.
pub fn extend_restore(restore: Command) -> Command {
    let flag = |name: &'static str| Arg::new(name).long(name).value_name("NAME");
    let claim = flag("claim")
        .requires("namespace")
        .conflicts_with_all(["from", "allow_empty_volumes"])
        .help(
            "Only replace the data of this claim, and restart its pods. Its present folder is kept",
        );
    let backup = flag("backup")
        .requires("claim")
        .value_parser(parse_backup)
        .help("The backup for --claim [default: the newest of its present data]");
    restore.args([claim, backup])
}

/// The task that these arguments of `kagero backup` ask for; `None` for a subcommand that needs none.
pub fn task_of(matches: &ArgMatches) -> Option<Task> {
    if let Ok(further) = Further::from_arg_matches(matches) {
        return Some(match further {
            Further::Verify { backup, namespace } => Task::Verify { backup, namespace },
            Further::Key { backup } => Task::Key(backup),
            Further::Discard { namespace, claim } => Task::Discard { namespace, claim },
        });
    }
    let Ok(BackupCommand::Restore {
        from: snapshot,
        namespace,
        allow_empty_volumes,
        dry_run,
    }) = BackupCommand::from_arg_matches(matches)
    else {
        return None;
    };
    let request = RestoreRequest {
        snapshot,
        namespace,
        allow_empty_volumes,
        dry_run,
    };
    let (_, flags) = matches.subcommand()?;
    Some(match flags.get_one("claim").cloned() {
        Some(claim) => Task::Refill {
            request,
            claim,
            backup: flags.get_one("backup").cloned(),
        },
        None => Task::Restore(request),
    })
}

/// Runs the result of [`task_of`].
pub async fn execute(
    cluster: ClusterChoice,
    task: Task,
    matches: ArgMatches,
) -> anyhow::Result<()> {
    let timeout = matches
        .get_one::<Duration>("timeout")
        .filter(|_| is_flag(&matches, "timeout"));
    let output = *matches.get_one("output").context("--output has no value")?;
    tasks::execute(&cluster.client().await?, task, timeout.copied(), output).await
}

fn parse_backup(text: &str) -> Result<Backup, &'static str> {
    Backup::parse(text).ok_or("expected a name from the column BACKUP of `kagero backup list`")
}

fn parse_any(text: &str) -> Result<String, &'static str> {
    parse_id(text).or_else(|_| parse_backup(text).map(String::from))
}
