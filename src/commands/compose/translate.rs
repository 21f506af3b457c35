//! Translates what `docker compose config --format json` prints into objects.
//!
//! The same input gives the same objects, byte for byte. No key is dropped in silence: `field` records what was read,
//! and `keys` has a verdict for the rest.

mod binds;
mod container;
mod devices;
mod entrances;
mod field;
mod files;
mod home;
mod image;
mod inherited;
mod keys;
mod labels;
mod machine;
mod names;
mod networks;
mod order;
mod output;
mod placement;
mod pod;
mod ports;
mod restart;
mod schedule;
mod security;
mod sites;
mod sleep;
mod steps;
#[cfg(test)]
mod tests;
mod traefik;
pub(crate) mod tree;
mod update;
mod volumes;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use kagero_records::image_facts::ImageFacts;
pub use kagero_resource::cache::lasting_address::SERVICE_LABEL;
use kagero_resource::request::names::dns_label_error;
use serde_json::Value;

pub(crate) use binds::{bound_path, check_claims, folders};
pub use entrances::Entrance;
pub(crate) use entrances::{bridged, entrances};
pub(crate) use field::unescaped;
use field::{Field, Notes};
pub use home::Home;
pub(crate) use image::name_of as image_of;
pub(crate) use inherited::donors;
pub use machine::{Machine, ThisMachine};
pub(crate) use names::object_name;
use output::Output;
pub(crate) use output::{push, remove_blanks, short_hash};
use pod::Pod;
pub(crate) use pod::literal;
pub(crate) use sites::plain_hosts;
pub(crate) use traefik::LEFT_OUT;
pub use tree::{Content, Entry, Tree};
pub(crate) use update::UpdateRules;
#[cfg(test)]
pub(crate) use volumes::SOURCE_ANNOTATION;
pub(crate) use volumes::{anonymous_path, claim_source};
pub use workload::REVISION_LABEL;
pub(crate) use workload::SPREADS;
use workload::Service;

/// All that the objects depend on.
pub struct Input<'a> {
    /// The project, as Compose prints it.
    pub config: &'a Value,
    /// The project's folder, as an absolute path.
    pub folder: &'a Path,
    /// The images that were built and pushed, by service.
    pub images: &'a BTreeMap<String, String>,
    /// What the nodes have told about images, by the names that the services use.
    pub facts: &'a BTreeMap<String, ImageFacts>,
    /// The machine that the file describes.
    pub home: &'a Home,
    /// What each claim of the namespace stands for, by its name.
    pub claims: &'a BTreeMap<String, String>,
    /// Whether services get the parts of the home that they can run without, and that `baseline` forbids.
    pub may_use_home: bool,
    /// Whether claims take the place of the home's folders, which this machine has.
    pub leaves_folders: bool,
    /// The hosts that the project serves now without a redirect to HTTPS.
    pub plain_hosts: &'a BTreeSet<String>,
    /// The routes that the project serves now.
    pub entrances: &'a [Entrance],
    /// The names of the project's Jobs that have not failed.
    pub jobs: &'a BTreeSet<String>,
    /// The registries for which the project has a login.
    pub logins: &'a BTreeSet<String>,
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
    /// One for each service that has a network of its own, after those that it depends on.
    pub workloads: Vec<Workload>,
    /// Where the cluster differs from Docker.
    pub warnings: Vec<Remark>,
    /// What must exist in the namespace.
    pub external: Vec<External>,
    /// The keys that the Pod Security level `baseline` forbids, each with what it allows.
    pub privileged: Vec<Remark>,
    /// What the objects lack, because it is too large for them.
    pub transfers: Vec<Transfer>,
    /// Whether a service runs on the home, or a bind mount is there.
    pub has_home: bool,
    /// Whether a service can run nowhere else.
    pub is_tied: bool,
}

/// A file or a folder of the user's that must be streamed into its claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Where it is on this machine.
    pub path: PathBuf,
    /// The claim's name.
    pub claim: String,
    /// Whether a service may write to it.
    pub is_written: bool,
}

/// The object that runs a service.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The name of the service, as a DNS label.
    pub service: String,
    /// `Deployment`, `DaemonSet`, `Job` or `CronJob`.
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
///
/// A one-off that c41cf81e has run as a Job stays that Job until it changes, so that it does not run again.
pub fn translate(input: &Input<'_>) -> Result<Project, Refusals> {
    let names = input.jobs.iter().filter_map(|job| job.rsplit_once('-'));
    let mut jobs: BTreeSet<_> = names.map(|(service, _hash)| service).collect();
    loop {
        let (outcome, count) = (translate_with(input, &jobs), jobs.len());
        let workloads = outcome.iter().flat_map(|project| &project.workloads);
        jobs.retain(|service| {
            let mut own = workloads.clone().filter(|it| it.service == *service);
            own.any(|it| input.jobs.contains(&it.name))
        });
        if jobs.len() == count {
            return outcome;
        }
    }
}

fn translate_with(input: &Input<'_>, jobs: &BTreeSet<&str>) -> Result<Project, Refusals> {
    let (mut config, notes) = (unescaped(input.config), Notes::default());
    image::add_defaults(&mut config, input);
    inherited::drop_hidden_volumes(&mut config);
    let root = Field::root(&config, &notes);
    let namespace =
        namespace(root.get("name").text().unwrap_or_default()).unwrap_or_else(|refusals| {
            notes.refusals.borrow_mut().extend(refusals.0);
            String::new()
        });
    let services = order::services(input, &root, jobs);
    restart::warn_of_sites(&services);
    let binds = binds::Binds::read(input, &services);
    let mut output = Output::new(&namespace);
    let mut published = ports::Published::default();
    names::translate(&services, &mut output);
    let (mut pods, idle_time) = (Vec::new(), sleep::idle_time(&services));
    for members in services.chunk_by(|one, other| one.pod_name == other.pod_name) {
        let (mut pod, mut open_ports) = (Pod::new(input), BTreeSet::new());
        let mut site_ports = Vec::new();
        for service in members {
            pod.add_container(service);
            names::search_links(service, &mut pod, &namespace);
            container::translate(&service.field, &mut pod);
            container::serve_site(service, &mut pod);
            security::translate(service, &mut pod);
            devices::translate(service, &mut pod);
            placement::translate(service, &mut pod);
            volumes::translate(service, &binds, &mut pod, &mut output);
            inherited::translate(service, &services, &binds, &mut pod, &mut output);
            files::translate(input, &service.field, &mut pod, &mut output);
            steps::translate(service, &mut pod);
            open_ports.extend(published.translate(service, &mut pod, &mut output));
            site_ports.extend(sites::translate(
                (service, &members[0]),
                &mut pod,
                &mut published,
                &mut output,
            ));
        }
        sleep::translate(members, idle_time, &mut pod);
        placement::keep_claims_together(&mut pod);
        networks::translate(
            &members[0],
            (&open_ports, &site_ports),
            &mut pod,
            &mut output,
        );
        pods.push((members, pod));
    }
    binds.warn_of_own_folders(&services, &root.get("services"));
    let is_tied = pods.iter().any(|(_, pod)| pod.needs_home);
    let has_home = is_tied || pods.iter().any(|(_, pod)| pod.has_bind_claim);
    home::place(input.home, &mut pods);
    let mut order = order::Order::default();
    let add = |(members, pod)| order.add_workload(members, pod, &mut output);
    let workloads = pods.into_iter().map(add).collect();
    labels::check(&root);
    keys::judge_unread(&root);
    let refusals = notes.refusals.take();
    if !refusals.is_empty() {
        return Err(Refusals(refusals.into_iter().collect()));
    }
    let (objects, external) = output.finish();
    Ok(Project {
        objects,
        workloads,
        warnings: Vec::from_iter(notes.warnings.take()),
        external,
        privileged: Vec::from_iter(notes.privileged.take()),
        transfers: binds.transfers(),
        has_home,
        is_tied,
    })
}
