//! The pod template of a service, while its keys are translated.

use std::collections::BTreeSet;
use std::path::Path;

use kagero_resource::cache::endings::RESTART;
use serde_json::{Value, json};

use super::output::{push, remove_blanks};
use super::{Field, Input, SERVICE_LABEL, Service, image, restart};
use crate::init_words::{FILL_SUBCOMMAND, WAIT_SUBCOMMAND};

/// A null or an empty list in these values stands for an absent field.
pub struct Pod<'a> {
    pub metadata: Value,
    pub spec: Value,
    /// That of the service which is being translated.
    pub container: Value,
    pub input: &'a Input<'a>,
    /// Whether it uses something that only the home has.
    pub needs_home: bool,
    /// Whether it has the claim of a bind mount.
    pub has_bind_claim: bool,
    /// So many of the first containers must be healthy, one after the other, before the others start.
    pub awaited_count: usize,
    earlier_containers: Vec<Value>,
    /// The names that must resolve before the service starts.
    pub waits: BTreeSet<String>,
    /// The init containers of `pre_start`.
    pub steps: Vec<Value>,
    restart_rules: Vec<String>,
    volumes: Vec<Value>,
    fill_arguments: Vec<String>,
    fill_volumes: BTreeSet<String>,
}

impl<'a> Pod<'a> {
    pub fn new(input: &'a Input<'a>) -> Self {
        Self {
            metadata: Value::Null,
            // A variable such as `DB_PORT=tcp://…` would be taken for a setting.
            spec: json!({"enableServiceLinks": false, "automountServiceAccountToken": false}),
            container: Value::Null,
            input,
            needs_home: false,
            has_bind_claim: false,
            awaited_count: 0,
            earlier_containers: Vec::new(),
            waits: BTreeSet::new(),
            steps: Vec::new(),
            restart_rules: Vec::new(),
            volumes: Vec::new(),
            fill_arguments: Vec::new(),
            fill_volumes: BTreeSet::new(),
        }
    }

    pub fn add_container(&mut self, service: &Service<'_>) {
        let earlier = std::mem::replace(&mut self.container, json!({"name": service.name}));
        self.earlier_containers
            .extend(Some(earlier).filter(Value::is_object));
        self.metadata["labels"][SERVICE_LABEL] = json!(service.pod_name);
        self.restart_rules
            .extend(restart::rule(service).map(|rule| rule.to_string()));
        image::translate(service, self);
    }

    /// The name of a volume with this source. Only an `emptyDir` is new each time.
    pub fn volume(&mut self, source: Value) -> String {
        let known = self
            .volumes
            .iter()
            .position(|known| *known == source && source["emptyDir"].is_null());
        volume_name(known.unwrap_or_else(|| {
            self.volumes.push(source);
            self.volumes.len() - 1
        }))
    }

    pub fn has_claim(&self) -> bool {
        self.claims().next().is_some()
    }

    pub fn claims(&self) -> impl Iterator<Item = &str> {
        let volumes = self.volumes.iter();
        volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
    }

    pub fn has_mount_at(&self, target: &str) -> bool {
        let mut mounts = self.container["volumeMounts"]
            .as_array()
            .into_iter()
            .flatten();
        mounts.any(|mount| mount["mountPath"].as_str().map(Path::new) == Some(Path::new(target)))
    }

    pub fn mount(&mut self, at: &Target<'_>, volume: &str, sub_path: Option<&str>) {
        let path = &at.path;
        if !path.starts_with('/') || path == "/" || self.has_mount_at(path) {
            at.origin.refuse(format!("cannot be mounted at {path:?}; choose an absolute path below / that has no other mount"));
        }
        let mount = json!({"name": volume, "mountPath": path, "subPath": sub_path, "readOnly": at.is_read_only.then_some(true)});
        push(&mut self.container["volumeMounts"], mount);
    }

    /// Adds a step of [`crate::fill`], which reads `path` in the volume `from` and writes the volume `to`.
    pub fn fill(&mut self, step: &str, from: &str, path: &str, to: &str) {
        self.fill_arguments.extend([
            step.to_owned(),
            format!("/{from}"),
            literal(path),
            format!("/{to}"),
        ]);
        self.fill_volumes.extend([from, to].map(str::to_owned));
    }

    pub fn into_template(mut self) -> Value {
        let helper = |subcommand: &str, arguments: Vec<String>| {
            let command = [
                vec!["./kagero".to_owned(), subcommand.to_owned()],
                arguments,
            ]
            .concat();
            json!({
                // A node that lacks the built-in image must not look for that name on the internet.
                "name": subcommand, "image": self.input.helper_image, "imagePullPolicy": "Never", "command": command,
                "terminationMessagePolicy": "FallbackToLogsOnError",
            })
        };
        if !self.waits.is_empty() {
            push(
                &mut self.spec["initContainers"],
                helper(WAIT_SUBCOMMAND, Vec::from_iter(self.waits)),
            );
        }
        if !self.fill_arguments.is_empty() {
            let mut container = helper(FILL_SUBCOMMAND, self.fill_arguments);
            let mount = |name| json!({"name": name, "mountPath": format!("/{name}")});
            container["volumeMounts"] = self.fill_volumes.iter().map(mount).collect();
            // Only root can give files their owners.
            container["securityContext"] = json!({"runAsUser": 0});
            push(&mut self.spec["initContainers"], container);
        }
        for step in self.steps {
            push(&mut self.spec["initContainers"], step);
        }
        if !self.restart_rules.is_empty() {
            self.metadata["annotations"][RESTART] = self.restart_rules.join(" ").into();
        }
        for (index, mut volume) in self.volumes.into_iter().enumerate() {
            volume["name"] = volume_name(index).into();
            push(&mut self.spec["volumes"], volume);
        }
        let mut containers = self.earlier_containers;
        containers.push(self.container);
        for mut awaited in containers.drain(..self.awaited_count) {
            awaited["restartPolicy"] = "Always".into();
            push(&mut self.spec["initContainers"], awaited);
        }
        self.spec["containers"] = containers.into();
        let mut template = json!({"metadata": self.metadata, "spec": self.spec});
        remove_blanks(&mut template);
        template
    }
}

/// Where in the container something is mounted, and the key that says so.
pub struct Target<'a> {
    pub origin: Field<'a>,
    pub path: String,
    pub is_read_only: bool,
}

impl<'a> Target<'a> {
    /// The target of an item of `volumes`.
    pub fn of(mount: &Field<'a>) -> Self {
        let path = mount.get("target").text().unwrap_or_default();
        Self::new(mount, path, mount.get("read_only").is_true())
    }

    pub fn new(origin: &Field<'a>, path: &str, is_read_only: bool) -> Self {
        Self {
            origin: origin.clone(),
            path: path.to_owned(),
            is_read_only,
        }
    }
}

/// Escapes an argument or a variable, in which a node would expand `$(NAME)` and `$$`.
pub fn literal(text: &str) -> String {
    if text.contains("$(") || text.contains("$$") {
        text.replace('$', "$$")
    } else {
        text.to_owned()
    }
}

fn volume_name(index: usize) -> String {
    format!("volume-{index}")
}
