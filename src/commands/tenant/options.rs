//! The options of `kagero tenant create`, and their checks. An option that is not given keeps its stored value.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::Toleration;
use kagero_client::keys_file::{self, Dialect, Variable};
use kagero_client::{duration, text_file};
use kagero_records::tenants::Spec;
use kagero_resource::request::names;
use kagero_resource::schema::document::yaml::{self, Scalars};
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::validate::tenant::{MEMORY_BYTES_MIN, NESTED_MAX, cpu_error, image_error};
use serde_json::{Map, Value, json};

use crate::add_ons;
use crate::order::Consent;
use crate::plan::roles_of;
use crate::plan::{CONFIG, Plan};
use crate::record::{Member, SECRET};
use crate::resolve::{PLAN_BYTES_MAX, parse_store};
use crate::template::{MEMBERS_MAX, member_name};

#[derive(Args, Debug, Default)]
pub struct Options {
    /// Pods of the control plane, 1 or 3; a tenant can grow, but not shrink [default: 3 if the host has three machines, otherwise 1]
    #[arg(long, value_name = "N", value_parser = parse_members)]
    members: Option<usize>,
    /// Memory limit of each member; the tenant's state may take a twelfth of it [default: 1Gi]
    #[arg(long, value_name = "QUANTITY", value_parser = parse_memory)]
    memory: Option<String>,
    /// CPU limit of each member, such as 500m, or `none` [default: none]
    #[arg(long, value_name = "QUANTITY", value_parser = parse_cpu)]
    cpu: Option<CpuLimit>,
    /// What each member requests of its machine [default: cpu=25m,memory=32Mi]
    #[arg(long, value_name = "RESOURCE=QUANTITY,…", value_delimiter = ',', value_parser = parse_request)]
    requests: Vec<(String, String)>,
    /// Taints of the host's nodes that the tenant's pods tolerate, or `none`
    #[arg(long = "tolerate", value_name = "KEY[=VALUE][:EFFECT],…", value_delimiter = ',', value_parser = parse_toleration)]
    tolerations: Vec<Option<Toleration>>,
    /// Labels of the host's nodes on which the tenant's pods may run
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_label)]
    node_selector: Vec<(String, String)>,
    /// Nodes in privileged pods. Only for trusted teams: they can take over the host [default: 0]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=NESTED_MAX))]
    nested: Option<u16>,
    /// Memory of each nested node [default: 2Gi]
    #[arg(long, value_name = "QUANTITY", value_parser = parse_memory)]
    nested_memory: Option<String>,
    /// Image whose entry point is Kagero [default: the host's binary]
    #[arg(long, value_name = "IMAGE", value_parser = parse_image)]
    image: Option<String>,
    #[command(flatten)]
    terms: Terms,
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
    /// A setting of `kagero run` for its members or its workers; may be repeated. `KEY:` removes it
    #[arg(long = "set", value_name = "'KEY: VALUE'", value_parser = parse_settings)]
    settings: Vec<Map<String, Value>>,
    /// Address at which users reach the host's node ports [default: one that moves, otherwise a machine's]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Members that give up their disks and start anew, as after the loss of their machines
    #[arg(long, value_name = "MEMBER,…", value_delimiter = ',', value_parser = parse_member)]
    replace: Vec<usize>,
}

/// `None` for `none`.
#[derive(Clone, Debug)]
struct CpuLimit(Option<String>);

/// How a tenant takes another image.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Terms {
    /// How long members must run a new image without a crash to prove it; 0 for no trial. The command waits for that, beyond --timeout. The Tenant keeps it [default: 3m]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    trial: Option<u32>,
    /// Take an image although it has failed, and let other tenants do so once it is proven
    #[arg(long)]
    retry: bool,
}

impl Terms {
    pub fn merge(self, spec: &mut Spec) {
        spec.trial_seconds = self.trial.or(spec.trial_seconds);
    }

    /// `image` is the value of `--image`.
    pub fn consent(self, image: Option<&str>) -> Consent {
        Consent {
            to_downgrade: image.is_some(),
            to_retry: self.retry,
        }
    }
}

impl Options {
    pub fn consent(&self) -> Consent {
        self.terms.consent(self.image.as_deref())
    }

    /// Changes a spec, and the variables, files and manifests that it names. A new tenant may have no image yet.
    pub fn merge(
        &self,
        spec: &mut Spec,
        plan: &mut Plan,
        members: &[Member],
    ) -> anyhow::Result<()> {
        spec.image = self.image.clone().unwrap_or(spec.image.clone());
        spec.members = self.members.or(spec.members);
        spec.memory = self.memory.clone().or(spec.memory.take());
        if let Some(CpuLimit(limit)) = &self.cpu {
            spec.cpu.clone_from(limit);
        }
        self.terms.merge(spec);
        spec.nested = self.nested.unwrap_or(spec.nested);
        spec.nested_memory = self.nested_memory.clone().or(spec.nested_memory.take());
        spec.address = self.address.or(spec.address);
        spec.requests.extend(self.requests.iter().cloned());
        if !self.node_selector.is_empty() {
            spec.node_selector = self.node_selector.iter().cloned().collect();
        }
        if !self.tolerations.is_empty() {
            spec.tolerations = self.tolerations.iter().flatten().cloned().collect();
        }
        for &index in &self.replace {
            let name = member_name(index);
            let member = members
                .get(index)
                .with_context(|| format!("--replace: the tenant has no {name}"))?;
            spec.disks.insert(name, member.disk + 1);
        }
        let settings = &mut spec.settings;
        let is_removed = |key: &str| {
            self.settings
                .iter()
                .any(|it| it.get(key).is_some_and(Value::is_null))
        };
        settings.extend(self.settings.iter().flat_map(Clone::clone));
        settings.retain(|_, value| !value.is_null());
        if let Some(url) = &self.snapshots {
            settings.insert("snapshots".into(), json!(url));
        } else if is_removed("snapshots") {
            settings.remove("auto-recover");
        } else if is_removed("auto-recover") && settings.contains_key("snapshots") {
            settings.insert("auto-recover".into(), json!("false"));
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
            settings.insert("manifests".into(), json!(url));
            plan.manifests = files;
        } else if is_removed("manifests") {
            plan.manifests.clear();
        }
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    // A file in UTF-16 has two bytes for each.
    let text = text_file::read_at_most(path, 2 * PLAN_BYTES_MAX as u64)?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Errors never show a line, which may hold a password.
fn parse_variables(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for variable in keys_file::variables(text, Dialect::Typed) {
        let Variable {
            line: number,
            name,
            value,
            ..
        } = variable?;
        ensure!(
            names::config_key_error(&name).is_none(),
            "line {number}: expected NAME=VALUE"
        );
        ensure!(
            !name.starts_with("KAGERO_"),
            "line {number}: {name} is a setting; use --set"
        );
        variables.insert(name, value);
    }
    Ok(variables)
}

fn parse_settings(text: &str) -> Result<Map<String, Value>, String> {
    let document = yaml::file(text, Scalars::Text).map_err(|error| format!("not YAML: {error}"))?;
    let Value::Object(settings) = document.value else {
        return Err("expected 'KEY: VALUE', with a space after the colon".into());
    };
    for (key, value) in &settings {
        if roles_of(key).is_none() {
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

fn parse_cpu(text: &str) -> Result<CpuLimit, &'static str> {
    match cpu_error(text) {
        _ if text == "none" => Ok(CpuLimit(None)),
        Some(problem) => Err(problem),
        None => Ok(CpuLimit(Quantity::canonical(text))),
    }
}

/// A duration for a field of the spec.
pub fn parse_seconds(text: &str) -> Result<u32, &'static str> {
    let seconds = i32::try_from(duration::parse_limit(text)?.as_secs());
    seconds
        .map(i32::unsigned_abs)
        .map_err(|_| "expected less than 68 years")
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    match names::qualified_name_error(key).or_else(|| names::label_value_error(value)) {
        Some(problem) => Err(problem),
        None => Ok((key.to_owned(), value.to_owned())),
    }
}

pub fn parse_image(text: &str) -> Result<String, &'static str> {
    image_error(text).map_or(Ok(text.to_owned()), Err)
}

fn parse_request(text: &str) -> Result<(String, String), &'static str> {
    let pair = text
        .split_once('=')
        .filter(|(key, amount)| ["cpu", "memory"].contains(key) && !amount.starts_with('-'));
    let pair = pair.and_then(|(key, amount)| Some((key.to_owned(), Quantity::canonical(amount)?)));
    pair.ok_or("expected cpu=QUANTITY or memory=QUANTITY, such as cpu=100m")
}

/// `None` for `none`.
fn parse_toleration(text: &str) -> Result<Option<Toleration>, String> {
    if text == "none" {
        return Ok(None);
    }
    let (taint, effect) = text
        .split_once(':')
        .map_or((text, None), |(taint, effect)| (taint, Some(effect)));
    let (key, value) = taint
        .split_once('=')
        .map_or((taint, None), |(key, value)| (key, Some(value)));
    if let Some(problem) =
        names::qualified_name_error(key).or_else(|| names::label_value_error(value?))
    {
        return Err(problem);
    }
    if effect.is_some_and(|it| !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&it)) {
        return Err("expected the effect NoSchedule, PreferNoSchedule or NoExecute".into());
    }
    Ok(Some(Toleration {
        key: Some(key.to_owned()),
        operator: Some(if value.is_some() { "Equal" } else { "Exists" }.to_owned()),
        value: value.filter(|it| !it.is_empty()).map(str::to_owned),
        effect: effect.map(str::to_owned),
        toleration_seconds: None,
    }))
}
