//! The options of `kagero tenant create`, and their checks. An option that is not given keeps its stored value.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::text_file;
use kagero_resource::request::names;
use kagero_resource::schema::document::yaml::{self, Scalars};
use kagero_resource::schema::quantity::Quantity;
use serde_json::{Map, Value, json};

use crate::add_ons;
use crate::host::Host;
use crate::plan::{CONFIG, Plan};
use crate::record::{Record, SECRET};
use crate::template::{MEMBERS_MAX, member_name};

/// A twelfth of it is about the smallest quota for a cluster's state.
const MEMORY_BYTES_MIN: u64 = 256 << 20;
/// The size of a Secret.
const PLAN_BYTES_MAX: usize = 1 << 20;
/// The settings on which the template depends.
const FIXED_SETTINGS: [&str; 20] = [
    "name",
    "machine-id",
    "secret",
    "token",
    "listen",
    "api",
    "advertise",
    "advertise-api",
    "api-address",
    "node-ip",
    "seeds",
    "init",
    "require-init",
    "voter",
    "voters",
    "runtime",
    "run-dir",
    "data-dir",
    "local-snapshots",
    "dns-command",
];
/// Each takes the first of its ranges that the host does not use.
const RANGES: [(&str, [&str; 3]); 2] = [
    (
        "pod-cidr",
        ["10.52.0.0/16", "10.62.0.0/16", "172.26.0.0/16"],
    ),
    (
        "service-cidr",
        ["10.53.0.0/16", "10.63.0.0/16", "172.27.0.0/16"],
    ),
];

#[derive(Args, Debug, Default)]
pub struct Options {
    /// Pods of the control plane, 1 or 3 [default: 3 if the host has three machines, otherwise 1]
    #[arg(long, value_name = "N", value_parser = parse_members)]
    members: Option<usize>,
    /// Memory limit of each member; the tenant's state may take a twelfth of it [default: 1Gi]
    #[arg(long, value_name = "QUANTITY", value_parser = parse_memory)]
    memory: Option<String>,
    /// Labels of the host's nodes on which the tenant's pods may run
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_label)]
    node_selector: Vec<(String, String)>,
    /// Nodes in privileged pods. Only for trusted teams: they can take over the host [default: 0]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=100))]
    nested: Option<u16>,
    /// Memory of each nested node [default: 2Gi]
    #[arg(long, value_name = "QUANTITY", value_parser = parse_memory)]
    nested_memory: Option<String>,
    /// Image whose entry point is Kagero [default: this program, pushed to the host]
    #[arg(long, value_name = "IMAGE", value_parser = parse_image)]
    pub image: Option<String>,
    /// Object store for the tenant's backups: s3://, az:// or gs://BUCKET/PATH. Needs --env-file
    #[arg(long, value_name = "URL", value_parser = parse_store)]
    snapshots: Option<String>,
    /// File of NAME=VALUE lines: the members' variables, such as credentials for --snapshots
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Text file that members find in /etc/kagero; may be repeated
    #[arg(long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The tenant's add-ons: a folder of manifests, or the URL of a repository's archive
    #[arg(long, value_name = "DIR|URL")]
    pub manifests: Option<PathBuf>,
    /// A setting of `kagero run` for the members; may be repeated. `KEY:` removes it
    #[arg(long = "set", value_name = "'KEY: VALUE'", value_parser = parse_settings)]
    settings: Vec<Map<String, Value>>,
    /// Address at which users reach the host's node ports [default: one that moves, otherwise a machine's]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Members that give up their disks and start anew, as after the loss of their machines
    #[arg(long, value_name = "MEMBER,…", value_delimiter = ',', value_parser = parse_member)]
    pub replace: Vec<usize>,
}

impl Options {
    /// The record and the plan with these options. `members` stays as it is, and a new tenant may have no image yet.
    pub fn merge(
        &self,
        stored: Option<(Record, Plan)>,
        host: &Host,
    ) -> anyhow::Result<(Record, Plan)> {
        ensure!(
            !host.runs_only_processes(),
            "the host has --runtime process, which has neither images nor Services: start it as root, or with Docker"
        );
        let (mut record, old_plan) = stored.unwrap_or_else(|| {
            let record = Record {
                memory: "1Gi".into(),
                nested_memory: "2Gi".into(),
                ..Record::default()
            };
            (record, Plan::default())
        });
        let mut plan = self.merge_plan(old_plan.clone())?;
        choose_ranges(&mut plan, &old_plan, host)?;
        let bytes: usize = plan.to_data().values().map(String::len).sum();
        ensure!(
            bytes <= PLAN_BYTES_MAX,
            "--manifests, --file and --env-file have {bytes} bytes, and at most 1 MiB fits: give --manifests the URL of a repository"
        );
        record.plan = plan.name();
        record.snapshots = plan
            .settings
            .get("snapshots")
            .map(|it| crate::text(it).to_owned());
        ensure!(
            record.snapshots.is_none() || !plan.variables.is_empty(),
            "--snapshots needs --env-file with credentials for this path only: a tenant cannot use the identity of the host's machines"
        );
        record.image = self.image.clone().unwrap_or(record.image);
        record.memory = self.memory.clone().unwrap_or(record.memory);
        record.nested = self.nested.unwrap_or(record.nested);
        record.nested_memory = self.nested_memory.clone().unwrap_or(record.nested_memory);
        record.address = self.address.or(record.address);
        if !self.node_selector.is_empty() {
            record.node_selector = self.node_selector.iter().cloned().collect();
        }
        self.place(&mut record, host)?;
        Ok((record, plan))
    }

    fn place(&self, record: &mut Record, host: &Host) -> anyhow::Result<()> {
        let machines = host.machines(&record.node_selector);
        let can_spread = machines >= MEMBERS_MAX;
        let size = self.members.unwrap_or(match record.size {
            0 if can_spread => MEMBERS_MAX,
            size => size.max(1),
        });
        ensure!(
            size >= record.size,
            "--members {size}: a tenant can grow to three members, but not shrink"
        );
        if size > record.size {
            ensure!(
                machines > 0,
                "no node of the host is ready, has no taint and matches --node-selector: see `kubectl get nodes --show-labels`"
            );
            (record.size, record.is_spread) = (size, can_spread);
        }
        for &index in &self.replace {
            ensure!(
                index < record.members.len(),
                "--replace: the tenant has no {}",
                member_name(index)
            );
            ensure!(
                machines >= size || !record.is_spread,
                "--replace: each member needs a machine of its own, and only {machines} take pods: add one to the host first"
            );
        }
        Ok(())
    }

    fn merge_plan(&self, mut plan: Plan) -> anyhow::Result<Plan> {
        plan.settings
            .extend(self.settings.iter().flat_map(Clone::clone));
        plan.settings.retain(|_, value| !value.is_null());
        plan.settings.entry("cloud").or_insert(json!("none"));
        if let Some(url) = &self.snapshots {
            plan.settings.insert("snapshots".into(), json!(url));
            plan.settings.entry("auto-recover").or_insert(json!("true"));
        }
        if self.settings.iter().any(|it| it.contains_key("snapshots")) && self.snapshots.is_none() {
            plan.settings.remove("auto-recover");
        }
        if let Some(path) = &self.env_file {
            let variables = read(path).and_then(|text| parse_variables(&text));
            plan.variables = variables.with_context(|| format!("--env-file {}", path.display()))?;
        }
        for path in &self.files {
            let origin = format!("--file {}", path.display());
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            ensure!(
                names::config_key_error(&name).is_none() && ![CONFIG, SECRET].contains(&&*name),
                "{origin}: rename it; expected letters, digits, -, . and _, and neither {CONFIG} nor {SECRET}"
            );
            plan.files
                .insert(name.into_owned(), read(path).context(origin)?);
        }
        if let Some(place) = &self.manifests {
            let (url, files) = add_ons::read(place).context("--manifests")?;
            plan.settings.insert("manifests".into(), json!(url));
            plan.manifests = files;
        }
        if !plan.settings.contains_key("manifests") {
            plan.manifests.clear();
        }
        Ok(plan)
    }
}

fn choose_ranges(plan: &mut Plan, old: &Plan, host: &Host) -> anyhow::Result<()> {
    let overlap = |range: &str| host.overlap(range.parse().ok()?);
    for (key, defaults) in RANGES {
        if old.settings.contains_key(key) {
            ensure!(
                plan.list(key) == old.list(key),
                "--set {key}: it is {}, and cannot change in a cluster that exists",
                old.list(key).join(",")
            );
            continue;
        }
        let free = defaults.into_iter().find(|range| overlap(range).is_none());
        plan.settings
            .entry(key)
            .or_insert(json!(free.unwrap_or(defaults[0])));
        for range in plan.list(key) {
            if let Some(used) = overlap(range) {
                bail!(
                    "{key} {range} overlaps the host's {used}: choose another with --set '{key}: RANGE'"
                );
            }
        }
    }
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<String> {
    Ok(text_file::read(path)?
        .trim_start_matches('\u{feff}')
        .to_owned())
}

/// Errors never show a line, which may hold a password.
fn parse_variables(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let pair = line.trim_start_matches("export ").split_once('=');
        let pair = pair.map(|(name, value)| (name.trim(), value.trim()));
        let pair = pair.filter(|(name, _)| names::config_key_error(name).is_none());
        let (name, value) = pair.with_context(|| format!("line {number}: expected NAME=VALUE"))?;
        ensure!(
            !name.starts_with("KAGERO_"),
            "line {number}: {name} is a setting; use --set"
        );
        let unquoted = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        variables.insert(name.to_owned(), unquoted.unwrap_or(value).to_owned());
    }
    Ok(variables)
}

fn parse_settings(text: &str) -> Result<Map<String, Value>, String> {
    let document = yaml::file(text, Scalars::Text).map_err(|error| format!("not YAML: {error}"))?;
    let Value::Object(settings) = document.value else {
        return Err("expected 'KEY: VALUE', with a space after the colon".into());
    };
    for (key, value) in &settings {
        if FIXED_SETTINGS.contains(&key.as_str()) {
            return Err(format!("`{key}` cannot be chosen for members in pods"));
        }
        if ["snapshots", "manifests"].contains(&key.as_str()) && !value.is_null() {
            return Err(format!("use --{key}"));
        }
    }
    Ok(settings)
}

fn parse_members(text: &str) -> Result<usize, &'static str> {
    let number = text.parse().ok().filter(|it| [1, MEMBERS_MAX].contains(it));
    number.ok_or("expected 1 or 3; two members would stop when either is lost")
}

fn parse_member(text: &str) -> Result<usize, &'static str> {
    let index = (0..MEMBERS_MAX).find(|index| member_name(*index) == text);
    index.ok_or("expected member-1, member-2 or member-3")
}

fn parse_memory(text: &str) -> Result<String, &'static str> {
    let is_enough = Quantity::parse(text).is_ok_and(|it| it.value() >= MEMORY_BYTES_MIN);
    Quantity::canonical(text)
        .filter(|_| is_enough)
        .ok_or("expected a quantity such as 2Gi, at least 256Mi")
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    match names::qualified_name_error(key).or_else(|| names::label_value_error(value)) {
        Some(problem) => Err(problem),
        None => Ok((key.to_owned(), value.to_owned())),
    }
}

pub fn parse_image(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains(char::is_whitespace) {
        return Err("expected a name such as registry.example/kagero:1.0");
    }
    if text.trim_end_matches(":latest") == "kagero.dev/self" {
        return Err("this image changes with each upgrade of the host; leave out --image");
    }
    Ok(text.to_owned())
}

fn parse_store(text: &str) -> Result<String, &'static str> {
    let is_bucket = ["s3://", "az://", "gs://"]
        .iter()
        .any(|it| text.starts_with(it));
    let url = is_bucket.then(|| text.trim_end_matches('/').to_owned());
    url.ok_or("expected s3://, az:// or gs://BUCKET/PATH; members in pods share no folder")
}
