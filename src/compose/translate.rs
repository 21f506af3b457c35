//! Translates what `docker compose config --format json` prints into objects.
//!
//! The same input gives the same objects, byte for byte. No key is dropped in silence: `field` records what was read,
//! and `keys` has a verdict for the rest.

mod binds;
mod container;
mod field;
mod files;
mod keys;
mod machine;
mod names;
mod networks;
mod order;
mod output;
mod placement;
mod pod;
mod ports;
mod security;
#[cfg(test)]
mod tests;
pub(crate) mod tree;
mod volumes;
mod workload;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use kagero_resource::admission::POD_SECURITY_LABEL;
use kagero_resource::request::names::dns_label_error;
use serde_json::Value;

pub(crate) use binds::{bound_path, check_claims};
use field::{Field, Notes};
pub use machine::{Machine, ThisMachine};
use output::Output;
use pod::Pod;
pub use tree::{Content, Entry, Tree};
pub use workload::REVISION_LABEL;
use workload::Service;

/// The label with the service's name, on each object that belongs to one service.
pub const SERVICE_LABEL: &str = "compose.kagero.dev/service";

/// All that the objects depend on.
pub struct Input<'a> {
    /// The project, as Compose prints it.
    pub config: &'a Value,
    /// The project's folder, as an absolute path.
    pub folder: &'a Path,
    /// The images that were built and pushed, by service.
    pub images: &'a BTreeMap<String, String>,
    /// The image of the init containers, which holds this program.
    pub helper_image: &'a str,
    /// Compose's variables, including those of `.env`.
    pub variables: &'a BTreeMap<String, String>,
    /// Reads the files that services mount.
    pub machine: &'a dyn Machine,
}

/// A translated project.
#[derive(Debug)]
pub struct Project {
    /// In the order in which to apply them: the Namespace first, the workloads last.
    pub objects: Vec<Value>,
    /// One for each service, after those that it depends on.
    pub workloads: Vec<Workload>,
    /// Where the cluster differs from Docker.
    pub warnings: Vec<Remark>,
    /// What must exist in the namespace.
    pub external: Vec<External>,
}

/// The object that runs a service.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The name of the service.
    pub service: String,
    /// `Deployment`, `DaemonSet` or `Job`.
    pub kind: &'static str,
    /// The name of the object.
    pub name: String,
    /// The Jobs that must be complete before this object is applied.
    pub after: Vec<String>,
}

/// An object that the file uses with `external: true`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct External {
    /// Where the file declares it.
    pub path: String,
    /// `PersistentVolumeClaim`, `Secret` or `ConfigMap`.
    pub kind: &'static str,
    /// The name of the object.
    pub name: String,
}

/// A warning or a refusal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Remark {
    /// The key, such as `services.web.ports[0]`.
    pub path: String,
    /// The cause and the remedy.
    pub text: String,
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.text)
    }
}

/// All reasons why a project cannot run on a cluster.
#[derive(Debug)]
pub struct Refusals(pub Vec<Remark>);

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the project cannot run on a cluster as it is:")?;
        self.0
            .iter()
            .try_for_each(|remark| write!(f, "\n  {remark}"))
    }
}

impl std::error::Error for Refusals {}

/// The namespace of the project with this name.
pub fn namespace(project_name: &str) -> Result<String, Refusals> {
    let name = project_name.replace('_', "-");
    if dns_label_error(&name).is_none() && !name.starts_with("kube-") {
        return Ok(name);
    }
    let text = format!(
        "{project_name:?} cannot name a namespace; set `name:` to at most 63 lower-case letters, digits and inner \
         hyphens, without `kube-` in front"
    );
    Err(Refusals(vec![Remark {
        path: "name".to_owned(),
        text,
    }]))
}

/// Translates a project, or returns all that is wrong with it.
pub fn translate(input: &Input<'_>) -> Result<Project, Refusals> {
    let (config, notes) = (field::unescaped(input.config), Notes::default());
    let root = Field::root(&config, &notes);
    let namespace =
        namespace(root.get("name").text().unwrap_or_default()).unwrap_or_else(|refusals| {
            notes.refusals.borrow_mut().extend(refusals.0);
            String::new()
        });
    let services = order::services(&root);
    let binds = binds::Binds::read(input, &services);
    let mut output = Output::new(&namespace);
    let mut order = order::Order::default();
    let mut published = ports::Published::default();
    let mut workloads = Vec::new();
    names::translate(&services, &mut output);
    for service in &services {
        let mut pod = Pod::new(input, service);
        container::translate(&service.field, &mut pod);
        security::translate(service, &mut pod);
        placement::translate(service, &mut pod);
        volumes::translate(service, &binds, &mut pod, &mut output);
        placement::keep_claims_together(&mut pod);
        files::translate(input, &service.field, &mut pod, &mut output);
        let open_ports = published.translate(service, &mut output);
        networks::translate(service, &open_ports, &mut pod, &mut output);
        workloads.push(order.add_workload(service, pod, &mut output));
    }
    keys::judge_unread(&root);
    let refusals = notes.refusals.take();
    if !refusals.is_empty() {
        return Err(Refusals(refusals.into_iter().collect()));
    }
    let privileged = Vec::from_iter(notes.privileged.take());
    let mut warnings = Vec::from_iter(notes.warnings.take());
    if !privileged.is_empty() {
        let text = format!(
            "the Pod Security level `baseline` forbids this; to allow it: kubectl create namespace {namespace}; \
             kubectl label --overwrite namespace {namespace} {POD_SECURITY_LABEL}=privileged"
        );
        warnings.push(Remark {
            path: privileged.join(", "),
            text,
        });
    }
    let (objects, external) = output.finish();
    Ok(Project {
        objects,
        workloads,
        warnings,
        external,
    })
}
