//! An *orphan* is a service of the project that the command's files do not declare. It may be another file's, so it
//! stays until `--remove-orphans`. It may also be a service under its old name, which must not run beside its successor.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use anyhow::ensure;
use kagero_client::output::print_stderr;
use serde_json::{Value, json};

use crate::file::File;
use crate::json::{containers, is_workload, items, key, kind, number, pod_spec, service, text};
use crate::namespace::Namespace;
use crate::origin::{Origin, Origins};
use crate::power;
use crate::program::Compose;
use crate::translate::{LEFT_OUT, object_name};

const REMOVE_VARIABLE: &str = "COMPOSE_REMOVE_ORPHANS";
const IGNORE_VARIABLE: &str = "COMPOSE_IGNORE_ORPHANS";

/// The services in the cluster that are not among the file's enabled ones.
#[derive(Default)]
pub struct Others {
    /// Those whose profile is off.
    pub dormant: BTreeSet<String>,
    /// The orphans that stay.
    pub orphans: BTreeSet<String>,
    /// The orphans that the user wants removed.
    pub removed: BTreeSet<String>,
    is_quiet: bool,
}

impl Others {
    pub fn find(
        namespace: &Namespace,
        compose: &Compose,
        file: &File,
        contents: &[Value],
    ) -> anyhow::Result<Self> {
        let left_out = crate::json::entries(&file.config[LEFT_OUT]).map(|(key, _)| key);
        let enabled = file.keys().chain(left_out).map(|key| object_name(key));
        let unknown = &live_services(namespace, contents) - &enabled.collect();
        let mut others = Self::default();
        if !unknown.is_empty() {
            let all = compose.all_services()?;
            let all: BTreeSet<_> = all.iter().map(|key| object_name(key)).collect();
            (others.dormant, others.orphans) = unknown.into_iter().partition(|it| all.contains(it));
        }
        if others.orphans.is_empty() {
            return Ok(others);
        }
        let names = json!({"environment": [REMOVE_VARIABLE, IGNORE_VARIABLE]});
        let variables = compose.environment(&namespace.project, names)?;
        let is_on = |name: &str| {
            let value = variables.get(name).map(|it| it.to_ascii_lowercase());
            matches!(value.as_deref(), Some("1" | "t" | "true" | "y"))
        };
        others.is_quiet = is_on(IGNORE_VARIABLE);
        if compose.options().remove_orphans || is_on(REMOVE_VARIABLE) && !others.is_quiet {
            others.removed = std::mem::take(&mut others.orphans);
        }
        Ok(others)
    }

    pub fn name_dormant(&self) {
        for name in &self.dormant {
            print_stderr(format_args!(
                "{name}: left as it is, because its profile is off"
            ));
        }
    }

    pub fn warn_of_orphans(&self, origins: &Origins, origin: &Origin) {
        let shown = |name: &String| match origins.other_files(name, origin) {
            Some(files) => format!("{name} (of {files})"),
            None => name.clone(),
        };
        if !self.orphans.is_empty() && !self.is_quiet {
            print_stderr(format_args!(
                "warning: these orphans stay as they are, since the file does not declare them: {}. --remove-orphans removes them, \
                 and keeps their named volumes",
                self.orphans
                    .iter()
                    .map(shown)
                    .collect::<Vec<_>>()
                    .join(", ")
            ));
        }
    }

    /// Fails if an orphan has what the `wanted` objects need for themselves. Two files may share a volume on purpose.
    pub fn check_room(
        &self,
        wanted: &[&Value],
        contents: &[Value],
        is_of_other_file: impl Fn(&str) -> bool,
    ) -> anyhow::Result<()> {
        let mut clashes = BTreeSet::new();
        let theirs = contents
            .iter()
            .filter(|it| self.orphans.contains(service(it)));
        for (old, &new) in theirs.flat_map(|old| wanted.iter().map(move |new| (old, new))) {
            let (orphan, successor) = (service(old), service(new));
            for held in holdings(old).intersection(&holdings(new)) {
                clashes.insert(format!("{successor} needs {held}, which {orphan} has"));
            }
            let before = contents.iter().filter(|it| service(it) == successor);
            let before: Vec<_> = before.flat_map(written).collect();
            // `start` or `rollback` may start a stopped one.
            let may_write = !power::has_ended(old);
            for place in written(new).filter(|it| may_write && !before.contains(it)) {
                let line = format!("{successor} would write to {place}, as {orphan} does");
                match (
                    written(old).any(|it| it.overlaps(place)),
                    is_of_other_file(orphan),
                ) {
                    (false, _) => {}
                    (true, false) => drop(clashes.insert(line)),
                    (true, true) => print_stderr(format_args!("warning: {line}")),
                }
            }
        }
        ensure!(
            clashes.is_empty(),
            "a service that the file does not declare is in the way, so no service has changed:\n  {}\n\
             If you have renamed or removed it, add --remove-orphans, which keeps its named volumes. Otherwise change the file",
            Vec::from_iter(clashes).join("\n  ")
        );
        Ok(())
    }
}

/// The services that have a workload.
pub fn live_services(namespace: &Namespace, contents: &[Value]) -> BTreeSet<String> {
    let workloads = contents
        .iter()
        .filter(|it| is_workload(it) && namespace.owns(it));
    workloads.map(|it| service(it).to_owned()).collect()
}

/// What only one service can have.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Holding<'a> {
    Object((&'a str, &'a str)),
    Container(&'a str),
    Port(i64, &'a str),
    Site(&'a str, &'a str),
}

impl fmt::Display for Holding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object((kind, name)) => write!(f, "the {kind} {name}"),
            Self::Container(name) => write!(f, "the container {name}"),
            Self::Port(number, protocol) => write!(f, "the {protocol} port {number}"),
            Self::Site(host, path) => write!(f, "the site {host}{path}"),
        }
    }
}

fn holdings(object: &Value) -> BTreeSet<Holding<'_>> {
    fn port<'a>(item: &'a Value, field: &str) -> Option<Holding<'a>> {
        let protocol = item["protocol"].as_str().unwrap_or("TCP");
        let number = number(&item[field]);
        (number > 0).then_some(Holding::Port(number, protocol))
    }
    let (mut held, spec) = (
        BTreeSet::from([Holding::Object(key(object))]),
        &object["spec"],
    );
    if kind(object) == "Service" && spec["type"] == "LoadBalancer" {
        held.extend(items(&spec["ports"]).filter_map(|it| port(it, "port")));
    }
    for rule in items(&spec["rules"]) {
        let paths = items(&rule["http"]["paths"]);
        held.extend(paths.map(|it| Holding::Site(text(&rule["host"]), text(&it["path"]))));
    }
    for container in containers(object) {
        held.insert(Holding::Container(text(&container["name"])));
        held.extend(items(&container["ports"]).filter_map(|it| port(it, "hostPort")));
    }
    held
}

#[derive(Clone, Copy, PartialEq)]
enum Place<'a> {
    Claim(&'a str),
    Path(&'a Path),
}

impl Place<'_> {
    fn overlaps(self, other: Place<'_>) -> bool {
        match (self, other) {
            (Self::Path(one), Place::Path(other)) => {
                one.starts_with(other) || other.starts_with(one)
            }
            _ => self == other,
        }
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim(name) => write!(f, "the volume {name}"),
            Self::Path(path) => write!(f, "{}", path.display()),
        }
    }
}

fn written(workload: &Value) -> impl Iterator<Item = Place<'_>> {
    let is_written = move |volume: &&Value| {
        let mut mounts = containers(workload).flat_map(|it| items(&it["volumeMounts"]));
        mounts.any(|it| it["name"] == volume["name"] && it["readOnly"] != true)
    };
    let volumes = items(&pod_spec(workload)["volumes"]).filter(is_written);
    volumes.filter_map(|volume| {
        let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
        let path = volume["hostPath"]["path"].as_str().map(Path::new);
        claim.map(Place::Claim).or(path.map(Place::Path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translate::SERVICE_LABEL;

    fn object(kind: &str, service: &str, spec: &Value) -> Value {
        json!({"kind": kind, "metadata": {"name": service, "labels": {SERVICE_LABEL: service}}, "spec": spec})
    }

    fn mounting(service: &str, mut volume: Value, is_read_only: bool) -> Value {
        volume["name"] = "data".into();
        let mount = json!({"name": "data", "readOnly": is_read_only});
        let pod = json!({"containers": [{"name": service, "volumeMounts": [mount]}], "volumes": [volume]});
        object("Deployment", service, &json!({"template": {"spec": pod}}))
    }

    fn refusal(new: &Value, contents: &[Value], is_of_other_file: bool) -> Option<String> {
        let others = Others {
            orphans: ["old".to_owned()].into(),
            ..Others::default()
        };
        let checked = others.check_room(&[new], contents, |_| is_of_other_file);
        Some(checked.err()?.to_string().lines().nth(1)?.trim().to_owned())
    }

    #[test]
    fn a_successor_does_not_write_beside_its_orphan() {
        let claim = || json!({"persistentVolumeClaim": {"claimName": "rows"}});
        let (old, new) = (
            mounting("old", claim(), false),
            mounting("new", claim(), false),
        );
        let alone = std::slice::from_ref(&old);
        assert_eq!(
            refusal(&new, alone, false).unwrap(),
            "new would write to the volume rows, as old does"
        );
        let mut stopped = old.clone();
        json_patch::merge(&mut stopped, &power::switch(&old, None));
        assert!(refusal(&new, &[stopped], false).is_some());
        assert_eq!(refusal(&new, alone, true), None);
        assert_eq!(refusal(&mounting("new", claim(), true), alone, false), None);
        assert_eq!(refusal(&new, &[old.clone(), new.clone()], false), None);

        let at =
            |service, path: &str| mounting(service, json!({"hostPath": {"path": path}}), false);
        assert!(refusal(&at("new", "/srv/a/b"), &[at("old", "/srv/a")], false).is_some());
        assert!(refusal(&at("new", "/srv/ab"), &[at("old", "/srv/a")], false).is_none());
    }

    #[test]
    fn no_file_takes_the_port_or_the_site_of_an_orphan() {
        let published = json!({"type": "LoadBalancer", "ports": [{"port": 8080}]});
        let site = json!({"rules": [{"host": "shop.test", "http": {"paths": [{"path": "/"}]}}]});
        for (kind, spec, expected) in [
            ("Service", published, Some("the TCP port 8080")),
            ("Service", json!({"ports": [{"port": 8080}]}), None),
            ("Ingress", site, Some("the site shop.test/")),
        ] {
            assert_eq!(
                refusal(
                    &object(kind, "new", &spec),
                    &[object(kind, "old", &spec)],
                    true
                ),
                expected.map(|it| format!("new needs {it}, which old has"))
            );
        }
    }
}
