//! [`Plan`]: what a run does. It is saved in the run's folder, so that `--resume` needs no other flag.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use kagero_client::{duration, text_file};
use serde::{Deserialize, Serialize};

use crate::cases::Source;
use crate::commit::Commit;
use crate::rules::Rules;

pub const PLAN_FILE: &str = "run.json";
/// Each runner has a stream through the same member, whose memory limits a user's streams.
pub const RUNNERS_MAX: u16 = 200;
/// Ends an endless loop before it costs much.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The value of the label that the run's Jobs and pods have.
    pub id: String,
    /// The folder in which the run was started. The other paths are relative to it.
    pub directory: PathBuf,
    pub cases: Source,
    pub command: Vec<String>,
    pub send: Vec<PathBuf>,
    pub image: Option<String>,
    /// The pattern of a score; `None` if cases need none.
    pub score: Option<String>,
    pub bundle_digest: String,
    pub input_digest: String,
    pub settings: Settings,
    #[serde(flatten)]
    pub rules: Rules,
    #[serde(default)]
    pub scorer: Option<String>,
    #[serde(default)]
    pub build: Option<String>,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    #[serde(default)]
    pub local: bool,
    /// The runs that have the best known scores.
    #[serde(default)]
    pub best: Vec<PathBuf>,
    /// Whether files are also sought after a `cd`, and as Java's classes. Without this in its plan, a resumed run must
    /// find the same files as when it began.
    #[serde(default)]
    pub searches_widely: bool,
    /// Whether the run began under [`decide`](crate::score::decide). Otherwise a solver's claim may be among its scores.
    #[serde(default)]
    pub refuses_two_scores: bool,
    /// The files that are saved of each case, relative to its working directory and without `..`.
    #[serde(default)]
    pub keep: Vec<PathBuf>,
    #[serde(default)]
    pub comment: Option<String>,
    #[serde(default)]
    pub commit: Option<Commit>,
}

// What may change when a run is resumed.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// Number of runner pods; more than fit make a pool grow [default: as many as fit the nodes' free CPUs]
    #[arg(long, value_name = "N", value_parser = parse_runners)]
    pub runners: Option<NonZeroU16>,
    /// Cases that a runner runs at once, each with one CPU [default: what divides each node's free CPUs; with --local, the cores]
    #[arg(long, value_name = "N")]
    pub slots: Option<NonZeroU16>,
    /// A solver that takes longer is killed, and its case fails [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    pub timeout: Option<Duration>,
    /// Stop when the cluster's machines have cost this much since the command began, in the currency of machine-prices
    #[arg(long, value_name = "AMOUNT", value_parser = parse_cost)]
    pub max_cost: Option<f64>,
    /// Use only nodes with these labels
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label)]
    pub node_selector: Option<Vec<(String, String)>>,
    /// Namespace of the runners [default: the kubeconfig's]
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
}

impl Settings {
    /// Fills the gaps from `saved`.
    pub fn or(self, saved: Self) -> Self {
        Self {
            runners: self.runners.or(saved.runners),
            slots: self.slots.or(saved.slots),
            timeout: self.timeout.or(saved.timeout),
            max_cost: self.max_cost.or(saved.max_cost),
            node_selector: self.node_selector.or(saved.node_selector),
            namespace: self.namespace.or(saved.namespace),
        }
    }

    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }
}

impl Plan {
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(PLAN_FILE);
        let shown = path.display();
        let text = text_file::read(&path)
            .with_context(|| format!("name the --out folder of a run; cannot read {shown}"))?;
        serde_json::from_str(&text).with_context(|| format!("{shown} is damaged; start a new run"))
    }

    /// Where the run's files are now. If the project was moved, the digests show whether it is this one.
    pub fn present_directory(&self) -> std::io::Result<PathBuf> {
        if self.directory.is_dir() {
            Ok(self.directory.clone())
        } else {
            std::env::current_dir()
        }
    }

    pub fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let path = folder.join(PLAN_FILE);
        let text = serde_json::to_string_pretty(self)? + "\n";
        kagero_durable::write(&path, text.as_bytes(), 0o666)
            .with_context(|| format!("writing {}", path.display()))
    }
}

/// The first eight bytes in hexadecimal, which is enough to notice a change by accident.
pub fn short_hex(bytes: &[u8]) -> String {
    let first = bytes.iter().take(8);
    let number = first.fold(0, |number, byte| number << 8 | u64::from(*byte));
    format!("{number:016x}")
}

fn parse_runners(text: &str) -> Result<NonZeroU16, String> {
    let count = text
        .parse()
        .ok()
        .filter(|count: &NonZeroU16| count.get() <= RUNNERS_MAX);
    count.ok_or_else(|| {
        format!("expected 1 to {RUNNERS_MAX}; for more cases at once, raise --slots")
    })
}

fn parse_cost(text: &str) -> Result<f64, &'static str> {
    let is_valid = |cost: &f64| cost.is_finite() && *cost > 0.0;
    let cost = text.parse().ok().filter(is_valid);
    cost.ok_or("expected a number above zero, such as 300 or 0.5")
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
