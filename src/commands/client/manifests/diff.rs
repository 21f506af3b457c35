//! `kagero diff`: what the cluster would create, change and prune if it followed a folder.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use async_trait::async_trait;
use clap::Args;
use kagero_apply::manifests::checkout::Checkout;
use kagero_apply::manifests::folders::{Context, Folders, Obstacle, capabilities};
use kagero_apply::manifests::jobs::{self, Jobs, Shell};
use kagero_apply::manifests::memory::Memory;
use kagero_apply::manifests::record::{Mode, PATH, Record};
use kagero_apply::{Action, Change, Problem, Reference, text};
use serde_json::Value;

use super::files::check_out_folder;
use crate::client::Client;
use crate::cluster_choice::ClusterChoice;
use crate::exec::{Exec, Output};
use crate::output::{print, print_stderr};
use crate::wait::{Timeout, UNLIMITED};

/// The end of the command's `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero diff clusters/home                 before a push, with the folder that the cluster follows
  kagero diff . --secret ~/kagero.secret    also compares sealed Secrets

No object of the folder is written. For a changed folder, Kustomize and Helm run in Jobs of the cluster, as they do for a commit.
Exits with 1 if anything would fail.";

/// Arguments of `kagero diff`.
#[derive(Args, Debug)]
pub struct DiffArgs {
    /// The folder that the cluster follows, in your checkout: the whole of it, since what it lacks would be pruned
    #[arg(value_name = "FOLDER")]
    pub folder: PathBuf,
    /// Assume this value of the setting manifests-mode: folders or whole [default: the cluster's]
    #[arg(long, value_name = "MODE")]
    pub mode: Option<Mode>,
    #[command(flatten)]
    timeout: Timeout<UNLIMITED>,
    /// The cluster.
    #[command(flatten)]
    pub cluster: ClusterChoice,
}

/// The lines about one folder.
#[derive(Default)]
struct Section {
    changes: Vec<Change>,
    /// The sealed Secrets that the cluster has, and that may or may not change.
    uncompared: Vec<Reference>,
    /// What would be pruned later.
    held: Vec<Problem>,
    notes: Vec<String>,
    failures: Vec<String>,
}

impl DiffArgs {
    /// Prints the changes. Fails if a folder would.
    pub async fn execute(self) -> anyhow::Result<()> {
        let deadline = self.timeout.deadline();
        let reason = "the comparison is not complete";
        deadline.bound(reason, self.compare()).await?
    }

    async fn compare(self) -> anyhow::Result<()> {
        let checkout = check_out_folder(&self.folder)?;
        let client = self.cluster.client().await?;
        let before = match client.get(PATH).await {
            Ok(config_map) => Some(Record::of(&config_map)),
            Err(error) if error.code() == Some(404) => None,
            Err(error) => return Err(error).context("reading what the cluster follows"),
        };
        let mode = self.mode.or(before.as_ref().map(|it| it.mode));
        let secret = match &self.cluster.secret {
            Some(source) => Some(source.read().await?),
            None => None,
        };
        let context = Context {
            secret,
            is_preview: true,
            before: before.unwrap_or_default(),
            ..Context::default()
        };
        let (sections, notes) = match mode.unwrap_or(Mode::Folders) {
            Mode::Folders => Box::pin(by_folder(&client, &checkout, context)).await?,
            Mode::Whole => Box::pin(whole(&client, &checkout, &context)).await?,
        };
        print(describe(&sections, &notes));
        let failing = sections.iter().filter(|(_, it)| !it.failures.is_empty());
        let failing: Vec<_> = failing.map(|(path, _)| &**path).collect();
        ensure!(
            failing.is_empty(),
            "these folders would fail: {}",
            failing.join(", ")
        );
        Ok(())
    }
}

/// The folders, and notes about them all.
type Forecast = (Vec<(String, Section)>, Vec<String>);

async fn whole(
    client: &Client,
    checkout: &Checkout,
    context: &Context,
) -> anyhow::Result<Forecast> {
    let contents = checkout.tree.parse(context.secret.as_ref());
    let contents = contents.map_err(anyhow::Error::msg)?;
    let section = match kagero_apply::check(client, &contents.into_preview()).await {
        Ok(report) => Section {
            notes: report.warnings.iter().map(ToString::to_string).collect(),
            changes: report.changes,
            held: report.held,
            ..Section::default()
        },
        Err(error) => Section {
            failures: error.problems().iter().map(ToString::to_string).collect(),
            ..Section::default()
        },
    };
    Ok((vec![(".".to_owned(), section)], Vec::new()))
}

async fn by_folder(
    client: &Client,
    checkout: &Checkout,
    mut context: Context,
) -> anyhow::Result<Forecast> {
    let answer = capabilities(client, checkout).await;
    context.capabilities = answer.map_err(|status| anyhow!(status.message))?;
    let images = context.before.images.clone().unwrap_or_default();
    let jobs = Jobs {
        api: client,
        shell: client,
        images: &images,
    };
    let mut is_memory_read = false;
    let mut folders = loop {
        let mut folders = Folders::read(checkout, &context).map_err(anyhow::Error::msg)?;
        folders
            .renderings
            .retain(|it| context.results.get(it).is_none());
        if folders.renderings.is_empty() {
            break folders;
        } else if !is_memory_read {
            let memory = Memory::load(client, &images).await;
            let memory = memory.map_err(|status| anyhow!(status.message));
            context.results.memory = memory.context("reading the tools' stored output")?.into();
            is_memory_read = true;
            continue;
        }
        print_stderr(format_args!(
            "rendering {} in the cluster",
            folders.renderings.len()
        ));
        let take = |rendering, result| drop(context.results.ended.insert(rendering, result));
        jobs.render(folders.renderings, take).await;
    };
    let mut sections = std::collections::BTreeMap::<_, Section>::new();
    for (path, outcome) in folders.set.apply(client).await? {
        let (uncompared, changes): (Vec<_>, _) =
            (outcome.report.changes.into_iter()).partition(|it| {
                it.action == Action::Unchanged && folders.unopened.contains(&it.object)
            });
        let section = Section {
            changes,
            uncompared: uncompared.into_iter().map(|it| it.object).collect(),
            held: outcome.report.held,
            notes: Vec::new(),
            failures: outcome.problems.iter().map(ToString::to_string).collect(),
        };
        sections.insert(path, section);
    }
    for (path, obstacle) in folders.obstacles {
        if let Obstacle::Broken(why) = obstacle {
            sections.entry(path).or_default().failures.push(why);
        }
    }
    let skipped =
        (!folders.skipped.is_empty()).then(|| format!("skipped: {}", folders.skipped.join(", ")));
    let notes = skipped.into_iter().chain(folders.warnings).collect();
    Ok((Vec::from_iter(sections), notes))
}

fn describe(sections: &[(String, Section)], notes: &[String]) -> String {
    let (mut lines, mut seen, mut actions) = (Vec::new(), BTreeSet::new(), Vec::new());
    for (path, section) in sections {
        let start = lines.len();
        for Change { object, action } in &section.changes {
            let verb = match action {
                Action::Unchanged => "",
                Action::Created => "create",
                Action::Updated => "change",
                Action::Replaced => "replace",
                Action::Deleted => "prune",
                Action::Kept => "keep",
            };
            if seen.insert((object.api_version.clone(), object.to_string())) {
                actions.push(*action);
                let why = if *action == Action::Kept {
                    ": removed here, but it may hold data"
                } else {
                    ""
                };
                lines.extend((!verb.is_empty()).then(|| format!("  {verb:8}{object}{why}")));
            }
        }
        let uncompared = section.uncompared.iter();
        lines.extend(uncompared.map(|it| format!("  sealed  {it}: it may change")));
        lines.extend(
            section
                .held
                .iter()
                .map(|it| format!("  not pruned yet: {it}")),
        );
        lines.extend(section.notes.iter().map(|it| format!("  {it}")));
        lines.extend(section.failures.iter().map(|it| format!("  FAILS   {it}")));
        if lines.len() > start {
            let title = if path.is_empty() {
                "of no folder"
            } else {
                path
            };
            lines.insert(start, format!("{title}:"));
        }
    }
    lines.extend_from_slice(notes);
    let count = |kinds: &[Action]| actions.iter().filter(|it| kinds.contains(it)).count();
    let sealed = match sections.iter().map(|(_, it)| it.uncompared.len()).sum() {
        0_usize => String::new(),
        count => format!(", {count} not compared without --secret"),
    };
    lines.push(format!(
        "{} to create, {} to change, {} to prune, {} unchanged{sealed}",
        count(&[Action::Created]),
        count(&[Action::Updated, Action::Replaced]),
        count(&[Action::Deleted]),
        count(&[Action::Unchanged])
    ));
    let lines = lines
        .iter()
        .map(|line| line.replace(char::is_control, " ") + "\n");
    lines.collect()
}

#[async_trait(?Send)]
impl Shell for Client {
    async fn run(
        &self,
        pod: &Value,
        command: Vec<String>,
        input: Vec<u8>,
        output: &mut jobs::Output,
    ) -> Result<i32, String> {
        let [namespace, name] = ["namespace", "name"].map(|key| text(&pod["metadata"][key]));
        let exec = Exec {
            pod_path: &format!("/api/v1/namespaces/{namespace}/pods/{name}"),
            container: jobs::CONTAINER,
            command: &command,
            has_input: true,
            has_terminal: false,
        };
        let (mut reader, mut writer) = exec.open(self).await.map_err(|error| error.to_string())?;
        let sending = async {
            // If the command ends early, its exit code tells why.
            if writer.send(&input).await.is_ok() {
                drop(writer.close_input().await);
            }
            std::future::pending().await
        };
        let receiving = async {
            loop {
                match reader.next().await.map_err(|error| error.to_string())? {
                    Output::Stdout(piece) => output.add(true, &piece)?,
                    Output::Stderr(piece) => output.add(false, &piece)?,
                    Output::Heartbeat => {}
                    Output::Ended(code) => return code,
                }
            }
        };
        tokio::select! {
            biased;
            code = receiving => code,
            never = sending => never,
        }
    }
}
