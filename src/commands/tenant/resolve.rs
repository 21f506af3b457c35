//! Turns a Tenant's spec into its record and plan, and an earlier release's record into a spec. No I/O.

pub mod version;

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use kagero_records::tenants::Spec;
use kagero_resource::cache::addresses::Span;
use kagero_resource::schema::quantity::Quantity;
use serde_json::{Map, Value, json};

use crate::host::Host;
use crate::plan::roles_of;
use crate::plan::{Plan, list};
use crate::record::{Placement, Record};
use crate::template::{MEMBERS_MAX, member_name};
use crate::{add_ons, text};

/// The size of a Secret.
pub const PLAN_BYTES_MAX: usize = 1 << 20;
const MEMORY_DEFAULT: &str = "1Gi";
const NESTED_MEMORY_DEFAULT: &str = "2Gi";
const AUTO_RECOVER: &str = "auto-recover";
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

/// What a spec means on this host.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// Its members are still the stored ones.
    pub record: Record,
    pub plan: Plan,
    pub placement: Placement,
    /// The number of each member's disk.
    pub disks: Vec<u32>,
}

impl Resolved {
    /// The members that give up their disks.
    pub fn replaced(&self) -> Vec<usize> {
        let members = self.record.members.iter().zip(&self.disks).enumerate();
        members
            .filter(|(_, (member, disk))| member.disk != **disk)
            .map(|it| it.0)
            .collect()
    }
}

/// `inputs` has the variables, files and manifests of the spec's Secret. A spec that means what is `stored` gives exactly
/// that, so it restarts nobody.
pub fn resolve(
    spec: &Spec,
    inputs: &Plan,
    stored: Option<(&Record, &Plan)>,
    host: &Host,
) -> anyhow::Result<Resolved> {
    ensure!(
        !host.runs_only_processes(),
        "the host has --runtime process, which has neither images nor Services: start it as root, or with Docker"
    );
    let (mut record, old_plan) =
        stored.map_or_default(|(record, plan)| (record.clone(), plan.clone()));
    let mut plan = Plan {
        settings: with_defaults(&spec.settings, inputs)?,
        ..inputs.clone()
    };
    choose_ranges(&mut plan, &old_plan, host)?;
    let old_settings = with_defaults(&settings_of(&old_plan), &old_plan).unwrap_or_default();
    if stored.is_some()
        && plan
            == (Plan {
                settings: old_settings,
                ..old_plan.clone()
            })
    {
        plan = old_plan;
    } else {
        record.plan = plan.name();
    }
    let bytes: usize = plan.to_data().values().map(String::len).sum();
    ensure!(
        bytes <= PLAN_BYTES_MAX,
        "--manifests, --file and --env-file have {bytes} bytes, and at most 1 MiB fits: give --manifests the URL of a repository"
    );
    record.snapshots = plan.settings.get("snapshots").map(|it| text(it).to_owned());
    ensure!(
        record.snapshots.is_none() || !plan.variables.is_empty(),
        "--snapshots needs --env-file, or a Tenant's secretName, with credentials for this path only: a tenant cannot use the \
         identity of the host's machines"
    );
    record.image.clone_from(&spec.image);
    spec.memory
        .as_deref()
        .unwrap_or(MEMORY_DEFAULT)
        .clone_into(&mut record.memory);
    record.nested = spec.nested;
    spec.nested_memory
        .as_deref()
        .unwrap_or(NESTED_MEMORY_DEFAULT)
        .clone_into(&mut record.nested_memory);
    record.address = spec.address;
    record.node_selector.clone_from(&spec.node_selector);
    if let Some(request) = spec.requests.get("memory") {
        ensure!(
            Quantity::parse(request)? <= Quantity::parse(&record.memory)?,
            "a member requests {request} of memory, which is more than its limit: raise --memory above {}",
            record.memory
        );
    }
    if let Some((request, limit)) = spec.requests.get("cpu").zip(spec.cpu.as_ref()) {
        ensure!(
            Quantity::parse(request)? <= Quantity::parse(limit)?,
            "a member requests {request} of cpu, which is more than its limit: raise --cpu above {limit}"
        );
    }
    let placement = Placement {
        cpu: spec.cpu.clone(),
        requests: spec.requests.clone(),
        tolerations: spec.tolerations.clone(),
    };
    let mut resolved = Resolved {
        record,
        plan,
        placement,
        disks: Vec::new(),
    };
    place(&mut resolved, spec, host)?;
    Ok(resolved)
}

fn place(resolved: &mut Resolved, spec: &Spec, host: &Host) -> anyhow::Result<()> {
    let record = &mut resolved.record;
    let machines = host.machines(&record.node_selector, &spec.tolerations);
    let can_spread = machines >= MEMBERS_MAX;
    // An interrupted change may have added members.
    let least = record.size.max(record.members.len());
    let size = spec.members.unwrap_or(match least {
        0 if can_spread => MEMBERS_MAX,
        size => size.max(1),
    });
    ensure!(
        size >= least,
        "--members {size}: a tenant can grow to three members, but not shrink"
    );
    if size > record.size {
        ensure!(
            machines > 0,
            "no node of the host is ready, has only tolerated taints and matches --node-selector: see `kubectl get nodes --show-labels`"
        );
        (record.size, record.is_spread) = (size, can_spread);
    }
    let names: Vec<_> = (0..size).map(member_name).collect();
    if let Some(unknown) = spec.disks.keys().find(|name| !names.contains(name)) {
        bail!("--replace: the tenant has no {unknown}");
    }
    let disk = |(index, name): (usize, &String)| {
        let stored = record.members.get(index).map_or(1, |it| it.disk);
        spec.disks
            .get(name)
            .map_or(stored, |wanted| stored.max(*wanted))
    };
    resolved.disks = names.iter().enumerate().map(disk).collect();
    ensure!(
        resolved.replaced().is_empty() || machines >= size || !resolved.record.is_spread,
        "--replace: each member needs a machine of its own, and only {machines} take pods: add one to the host first"
    );
    Ok(())
}

fn with_defaults(given: &Map<String, Value>, inputs: &Plan) -> anyhow::Result<Map<String, Value>> {
    let given = given.iter().filter(|(_, value)| !value.is_null());
    let mut settings: Map<_, _> = given
        .map(|(key, value)| (key.clone(), as_texts(value)))
        .collect();
    if let Some(key) = settings.keys().find(|key| roles_of(key).is_none()) {
        bail!("`{key}` cannot be chosen for members in pods");
    }
    settings.entry("cloud").or_insert(json!("none"));
    if let Some(url) = settings.get("snapshots") {
        parse_store(text(url)).map_err(|problem| anyhow::anyhow!("snapshots: {problem}"))?;
        settings.entry(AUTO_RECOVER).or_insert(json!("true"));
    }
    if inputs.manifests.is_empty() {
        ensure!(
            settings
                .get("manifests")
                .is_none_or(|url| text(url).starts_with("https://")),
            "manifests: expected the https:// URL of a repository's archive"
        );
    } else if settings
        .get("manifests")
        .is_none_or(|url| !text(url).starts_with("https://"))
    {
        settings.insert(
            "manifests".into(),
            json!(add_ons::url_of(&inputs.manifests)),
        );
    }
    Ok(settings)
}

/// A manifest has numbers and booleans where `--set` has texts.
fn as_texts(value: &Value) -> Value {
    match value {
        Value::Bool(_) | Value::Number(_) => value.to_string().into(),
        Value::Array(items) => items.iter().map(as_texts).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(key, it)| (key.clone(), as_texts(it)))
            .collect::<Map<_, _>>()
            .into(),
        other => other.clone(),
    }
}

pub fn parse_store(text: &str) -> Result<String, &'static str> {
    let is_bucket = ["s3://", "az://", "gs://"]
        .iter()
        .any(|it| text.starts_with(it));
    let url = is_bucket.then(|| text.trim_end_matches('/').to_owned());
    url.ok_or("expected s3://, az:// or gs://BUCKET/PATH; members in pods share no folder")
}

/// Keeps the stored value of each setting that cannot change, and refuses another.
fn keep_fixed(plan: &mut Plan, old: &Plan) -> anyhow::Result<()> {
    for row in kagero_settings::TABLE.iter() {
        let (key, Some(reason), Some(stored)) = (row.name, row.fixed, old.settings.get(row.name))
        else {
            continue;
        };
        if let Some(wanted) = plan.settings.insert(key.to_owned(), stored.clone()) {
            let stored = row.text_of(stored)?;
            ensure!(
                row.same(&*row.text_of(&wanted)?, &*stored),
                "--set {key}: it is {stored}, and cannot change in a cluster that exists, because {reason}"
            );
        }
    }
    Ok(())
}

fn choose_ranges(plan: &mut Plan, old: &Plan, host: &Host) -> anyhow::Result<()> {
    keep_fixed(plan, old)?;
    let overlap = |range: &str| host.overlap(range.parse().ok()?);
    for (key, defaults) in RANGES {
        if old.settings.contains_key(key) {
            continue;
        }
        let free = defaults.into_iter().find(|range| overlap(range).is_none());
        plan.settings
            .entry(key)
            .or_insert(json!(free.unwrap_or(defaults[0])));
        for range in list(&plan.settings, key) {
            if let Some(used) = overlap(range) {
                bail!(
                    "{key} {range} overlaps the host's {used}: choose another with --set '{key}: RANGE'"
                );
            }
        }
    }
    Ok(())
}

/// The settings of a spec that means this plan.
fn settings_of(plan: &Plan) -> Map<String, Value> {
    let mut settings = plan.settings.clone();
    if settings.contains_key("snapshots") {
        settings.entry(AUTO_RECOVER).or_insert(json!("false"));
    }
    settings
}

/// `spec`, changed to mean what an earlier release has stored.
pub fn adopt(spec: Spec, record: &Record, plan: &Plan) -> Spec {
    let unless = |default: &str, value: &String| (value != default).then(|| value.clone());
    Spec {
        image: record.image.clone(),
        members: Some(record.size.max(record.members.len())),
        memory: unless(MEMORY_DEFAULT, &record.memory),
        node_selector: record.node_selector.clone(),
        nested: record.nested,
        nested_memory: unless(NESTED_MEMORY_DEFAULT, &record.nested_memory),
        address: record.address,
        settings: settings_of(plan),
        secret_name: plan.has_inputs().then(|| record.plan.clone()),
        ..spec
    }
}

/// The addresses of a tenant's LoadBalancers.
pub fn balancer_ranges(spec: &Spec) -> Vec<Span> {
    let ranges = list(&spec.settings, "load-balancer-range").into_iter();
    ranges.filter_map(|it| it.parse().ok()).collect()
}

/// A warning for each of `own` that the host or one of the `others` uses too. In separate networks that does no harm.
pub fn overlaps(own: &[Span], others: &BTreeMap<String, Vec<Span>>, host: &Host) -> Vec<String> {
    let mut warnings = Vec::new();
    for range in own {
        let meets = |other: &Span| range.intersection(*other).is_some();
        let moving = host
            .moving
            .ranges
            .iter()
            .copied()
            .chain(host.moving.api.iter().map(|it| Span::from(*it)));
        let of_host = moving
            .filter(meets)
            .map(|it| it.to_string())
            .chain(host.overlap(*range));
        let of_tenants = others.iter().flat_map(|(name, ranges)| {
            ranges
                .iter()
                .filter(|it| meets(it))
                .map(move |it| format!("{it} of the tenant {name}"))
        });
        warnings.extend(of_host.map(|it| format!("the host's {it}")).chain(of_tenants).map(|used| {
            format!("load-balancer-range {range} overlaps {used}. In one network, two Services may get one address: choose another range")
        }));
    }
    warnings
}
