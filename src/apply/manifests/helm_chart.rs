//! k3s' `HelmChart` and `HelmChartConfig`, as arguments of `helm template`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::checkout::Files;
use super::folders::{Capabilities, Obstacle};
use super::rendering::Rendering;
use crate::target::encode_string_data;
use crate::{Object, items, text};

pub(super) const GROUP: &str = "helm.cattle.io";
pub(super) const CHART: &str = "HelmChart";
pub(super) const CONFIG: &str = "HelmChartConfig";

/// The fields that are read below.
const USED: [&str; 11] = [
    "chart",
    "chartContent",
    "insecureSkipTLSVerify",
    "plainHTTP",
    "repo",
    "set",
    "targetNamespace",
    "values",
    "valuesContent",
    "valuesSecrets",
    "version",
];
/// These say how k3s installs a chart, and not what is in it.
const WITHOUT_EFFECT: [&str; 12] = [
    "backOffLimit",
    "bootstrap",
    "createNamespace",
    "failurePolicy",
    "forceConflicts",
    "helmVersion",
    "jobImage",
    "podSecurityContext",
    "securityContext",
    "serverSide",
    "takeOwnership",
    "timeout",
];

pub(super) fn is(object: &Object, kind: &str) -> bool {
    object.reference.group() == GROUP && object.reference.kind == kind
}

/// The namespace of the chart's objects.
pub(super) fn namespace(chart: &Object) -> &str {
    let target = chart.value()["spec"]["targetNamespace"].as_str();
    target
        .filter(|it| !it.is_empty())
        .unwrap_or(&chart.reference.namespace)
}

/// `find` gives the repository's object of a kind and a name, in the namespace of `chart`.
pub(super) fn rendering<'a>(
    chart: &Object,
    find: impl Fn(&str, &str) -> Result<Option<&'a Object>, Obstacle>,
    cluster: &Capabilities,
) -> Result<Rendering, Obstacle> {
    let (spec, name) = (&chart.value()["spec"], &chart.reference.name);
    let (mut flags, mut files) = (Vec::new(), Files::new());
    let config = find(CONFIG, name)?.map(|config| &config.value()["spec"]);
    for spec in [spec].into_iter().chain(config) {
        let mut fields = spec
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, _)| &**key);
        if let Some(field) = fields.find(|it| !USED.contains(it) && !WITHOUT_EFFECT.contains(it)) {
            return Err(format!(
                "Kagero does not know spec.{field}; remove it, or commit the chart into a folder of its own"
            ).into());
        }
        for values in values_of(spec, &find)? {
            let path = format!("values-{:02}.yaml", files.len());
            flags.push(format!("--values={path}"));
            files.insert(path, values.into());
        }
    }
    for (key, value) in spec["set"].as_object().into_iter().flatten() {
        flags.push(match value.as_str() {
            Some(text) if !["true", "false", "null"].contains(&&*text.to_lowercase()) => {
                format!(
                    "--set-string={key}={}",
                    text.replace("\\,", ",").replace(',', "\\,")
                )
            }
            Some(text) => format!("--set={key}={text}"),
            None => format!("--set={key}={value}"),
        });
    }
    let mut source = text(&spec["chart"]);
    if let Some(content) = spec["chartContent"].as_str() {
        let content: String = content.split_whitespace().collect();
        let archive = STANDARD.decode(content);
        let archive = archive
            .map_err(|_| "spec.chartContent is not base64; encode the chart's .tgz".to_owned())?;
        source = "./chart.tgz";
        files.insert("chart.tgz".to_owned(), archive.into());
    } else if source.is_empty() {
        return Err("set spec.chart, or spec.chartContent".to_owned().into());
    } else {
        for (field, flag) in [("repo", "--repo"), ("version", "--version")] {
            match &spec[field] {
                Value::Null => {}
                Value::String(text) => flags.push(format!("{flag}={text}")),
                _ => return Err(format!("spec.{field} is no text; put it in quotes").into()),
            }
        }
        // With a repository, k3s also takes REPOSITORY/CHART.
        if spec["repo"].is_string() && !source.contains("://") {
            source = source.rsplit('/').next().unwrap_or(source);
        }
    }
    for (field, flag) in [
        ("plainHTTP", "--plain-http"),
        ("insecureSkipTLSVerify", "--insecure-skip-tls-verify"),
    ] {
        flags.extend((spec[field] == true).then(|| flag.to_owned()));
    }
    Ok(Rendering::helm(
        [namespace(chart), name, source],
        flags,
        files,
        cluster,
    ))
}

/// The files of values, of which the last wins.
fn values_of<'a>(
    spec: &Value,
    find: &impl Fn(&str, &str) -> Result<Option<&'a Object>, Obstacle>,
) -> Result<Vec<Vec<u8>>, Obstacle> {
    let mut files = Vec::new();
    match &spec["valuesContent"] {
        Value::Null => {}
        Value::String(content) => files.push(content.clone().into_bytes()),
        _ => {
            return Err("spec.valuesContent is no text; write `valuesContent: |-`"
                .to_owned()
                .into());
        }
    }
    files.extend(
        spec.get("values")
            .map(|values| values.to_string().into_bytes()),
    );
    for source in items(&spec["valuesSecrets"]) {
        let name = text(&source["name"]);
        let mut secret = find("Secret", name)?
            .map(|it| it.value().clone())
            .unwrap_or_default();
        encode_string_data(&mut secret);
        for key in items(&source["keys"]).iter().map(text) {
            let content = secret["data"][key]
                .as_str()
                .and_then(|it| STANDARD.decode(it).ok());
            files.push(content.ok_or_else(|| {
                format!("spec.valuesSecrets: the repository has no Secret {name} with the key {key}; commit it with `kagero seal`")
            })?);
        }
    }
    Ok(files)
}
