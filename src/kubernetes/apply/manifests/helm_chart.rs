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
    if config.is_some_and(|it| !it["set"].is_null()) {
        return Err(format!("a {CONFIG} has no spec.set; move it into spec.valuesContent").into());
    } else if !spec["set"].is_null() && !spec["set"].is_object() {
        return Err("spec.set is no map; write `key: value` lines"
            .to_owned()
            .into());
    }
    for (key, value) in spec["set"].as_object().into_iter().flatten() {
        flags.push(set_flag(key, value)?);
    }
    for field in [
        "chart",
        "chartContent",
        "repo",
        "targetNamespace",
        "version",
    ] {
        if !spec[field].is_null() && !spec[field].is_string() {
            return Err(format!("spec.{field} is no text; put it in quotes").into());
        }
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
            flags.extend(spec[field].as_str().map(|text| format!("{flag}={text}")));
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

/// As k3s, which takes only a text or a whole number. A truth value and null mean what their texts do.
fn set_flag(key: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) if ["true", "false", "null"].contains(&&*text.to_lowercase()) => {
            Ok(format!("--set={key}={text}"))
        }
        Value::String(text) => {
            let (mut flag, mut is_escaped) = (format!("--set-string={key}="), false);
            for character in text.chars() {
                flag.extend((character == ',' && !is_escaped).then_some('\\'));
                flag.push(character);
                is_escaped = character == '\\' && !is_escaped;
            }
            Ok(flag)
        }
        Value::Number(number) if !number.is_i64() => Err(format!(
            "spec.set.{key} is a number with a point or too many digits, which would be rounded; put it in quotes, or move it into spec.valuesContent"
        )),
        Value::Array(_) | Value::Object(_) => Err(format!(
            "spec.set.{key} is a list or a map, but `set` takes only single values; move it into spec.valuesContent"
        )),
        Value::Number(_) | Value::Bool(_) | Value::Null => Ok(format!("--set={key}={value}")),
    }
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
        let mut secret = find("Secret", name)?.map_or_default(|it| it.value().clone());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifests::file;

    fn first_flag(set: &str) -> Result<String, Obstacle> {
        let text = format!(
            "{{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {{name: a}}, spec: {{chart: a, set: {set}}}}}"
        );
        let (_, value) = file::parse(&text, &mut (1 << 20))
            .unwrap()
            .objects
            .remove(0);
        let chart = Object::new("", value).unwrap();
        Ok(
            rendering(&chart, |_, _| Ok(None), &Capabilities::default())?
                .arguments
                .remove(0),
        )
    }

    #[test]
    fn set_is_read_as_by_k3s_or_refused() {
        for (set, flag) in [
            ("{a: '1.10'}", "--set-string=a=1.10"),
            ("{a: 9007199254740993}", "--set=a=9007199254740993"),
            ("{a: -1}", "--set=a=-1"),
            // kubectl's YAML makes a whole number of it before k3s sees it.
            ("{a: 2.0}", "--set=a=2"),
            ("{a: yes}", "--set=a=true"),
            ("{a: 'Null'}", "--set=a=Null"),
            (r"{a: 'b,c\,d\\,e'}", r"--set-string=a=b\,c\,d\\\,e"),
        ] {
            assert_eq!(first_flag(set).as_deref(), Ok(flag));
        }
        for (set, remedy) in [
            ("{a: 1.10}", "quotes"),
            ("{a: 1e-3}", "quotes"),
            ("{a: 12345678901234567890}", "quotes"),
            ("{a: 123456789012345678901234}", "quotes"),
            ("{a: {value: y}}", "valuesContent"),
            ("{a: [b, c]}", "valuesContent"),
            ("[a=b]", "no map"),
        ] {
            let result = first_flag(set);
            let is_refused = matches!(&result, Err(Obstacle::Broken(why)) if why.contains(remedy));
            assert!(is_refused, "{set}: {result:?}");
        }
    }
}
