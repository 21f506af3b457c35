//! Tells a service's settings from the content of its files. As in Docker, `restart` shows a service its edited files,
//! and changes no setting: its command line may well lack an override file or a variable that `up` had.

use std::path::Path;

use serde_json::{Value, json};

use crate::file::File;
use crate::json::{entries, items, text};
use crate::translate;

/// On a workload: a hash of its services' keys.
pub const ANNOTATION: &str = "compose.kagero.dev/settings";
/// They depend on the command line, and say nothing about a container.
const IGNORED_KEYS: [&str; 5] = ["build", "depends_on", "links", "profiles", "scale"];
const FILE_SECTIONS: [&str; 2] = ["secrets", "configs"];

/// The same in each checkout of the project.
pub fn hash(file: &File, workload: &Value) -> String {
    let settings = file.keys_in(workload).into_iter().map(|key| {
        let mut service = file.config["services"][&key].clone();
        for key in IGNORED_KEYS {
            service[key] = Value::Null;
        }
        service["deploy"]["replicas"] = Value::Null;
        translate::remove_blanks(&mut service);
        let networks = entries(&service["networks"]).map(|(key, _)| &file.config["networks"][key]);
        let sections = FILE_SECTIONS.into_iter().chain(["volumes"]);
        let definitions = sections.flat_map(|section| definitions(file, &key, section));
        let described = |it: &Value| json!([it, file.variables.get(text(&it["environment"]))]);
        json!([
            service,
            networks
                .chain(definitions)
                .map(described)
                .collect::<Value>()
        ])
    });
    let mut settings = settings.collect::<Value>().to_string();
    for (name, folder) in translate::folders(&file.folder, &file.variables) {
        settings = settings.replace(&format!("\"{}", folder.display()), &format!("\"{name}"));
    }
    translate::short_hash(&settings)
}

pub fn recorded(workload: &Value) -> Option<&str> {
    workload["metadata"]["annotations"][ANNOTATION].as_str()
}

/// The paths of this machine that the workload has copies of.
pub fn copied_paths<'a>(file: &'a File, workload: &Value, copies_binds: bool) -> Vec<&'a str> {
    let folders = translate::folders(&file.folder, &file.variables);
    let is_own = |path: &&str| {
        folders
            .iter()
            .any(|(_, it)| Path::new(path).starts_with(it))
    };
    let mut paths = Vec::new();
    for key in file.keys_in(workload) {
        let mounts = items(&file.config["services"][&key]["volumes"]);
        let binds = mounts.filter(|it| copies_binds && it["type"] == "bind");
        paths.extend(binds.map(|it| text(&it["source"])).filter(is_own));
        for section in FILE_SECTIONS {
            paths.extend(definitions(file, &key, section).filter_map(|it| it["file"].as_str()));
        }
    }
    paths
}

/// What the top-level section says about the service's volumes, secrets or configs.
fn definitions<'a>(
    file: &'a File,
    key: &str,
    section: &'a str,
) -> impl Iterator<Item = &'a Value> + use<'a> {
    let uses = items(&file.config["services"][key][section]);
    uses.map(move |it| &file.config[section][text(&it["source"])])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_in(folder: &str, change: impl Fn(&mut Value)) -> String {
        let mounts = json!([{"type": "bind", "source": format!("{folder}/app.conf")}, {"type": "volume", "source": "data"}]);
        let mut config = json!({"services": {"app": {"volumes": mounts}, "db": {}}, "volumes": {"data": {"name": "a"}}});
        change(&mut config);
        let file = File {
            config,
            folder: folder.into(),
            variables: std::collections::BTreeMap::new(),
        };
        hash(&file, &json!({"spec": {"containers": [{"name": "app"}]}}))
    }

    #[test]
    fn only_what_a_container_sees_is_a_setting() {
        let usual = hash_in("/ann/shop", |_| {});
        assert_eq!(hash_in("/ci/7/shop", |_| {}), usual);
        let with = |pointer: &str, key: &str, value: Value| {
            hash_in("/ann/shop", |it| {
                it.pointer_mut(pointer).unwrap()[key] = value.clone();
            })
        };
        assert_eq!(
            with("/services/app", "deploy", json!({"replicas": 3})),
            usual
        );
        assert_eq!(with("/services/db", "image", json!("b")), usual);
        assert_ne!(
            with("/services/app", "environment", json!({"A": "b"})),
            usual
        );
        assert_ne!(with("/volumes/data", "name", json!("b")), usual);
    }
}
