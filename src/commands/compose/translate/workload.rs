//! The object that runs a service: its kind, replicas, restarts and updates.

use kagero_records::image_facts::ImageFacts;
pub use kagero_resource::cache::dependencies::REVISION_LABEL;
use kagero_resource::cache::endings::Policy;
use serde_json::{Value, json};

use super::container::health_command;
use super::names::object_name;
use super::order::{COMPLETED, condition};
use super::output::{annotate, short_hash};
use super::restart::{self, Restart};
use super::{Field, Output, Pod, SERVICE_LABEL, schedule, update};

/// A key for the twin of `run`, which must mount files as the service does.
pub const SPREADS: &str = "x-kagero-spreads";

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Deployment,
    DaemonSet,
    Job,
    CronJob,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Deployment => "Deployment",
            Self::DaemonSet => "DaemonSet",
            Self::Job => "Job",
            Self::CronJob => "CronJob",
        }
    }
}

/// A service of the file, with what several of its objects depend on.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Service<'a> {
    /// As the file has it.
    pub key: &'a str,
    /// The same as a DNS label.
    pub name: String,
    /// The `name` of the service whose network, and so whose pod, it has. Usually its own.
    pub pod_name: String,
    /// Whether a node has told what its image says.
    pub is_described: bool,
    /// The TCP ports that its image exposes.
    pub image_ports: Vec<u16>,
    /// Whether its pod may be unready while its program runs.
    pub may_be_unready: bool,
    pub field: Field<'a>,
    pub kind: Kind,
    pub replicas: u16,
    pub has_health_check: bool,
    /// Whether another service is in its pod.
    pub shares_pod: bool,
    pub restart: Restart,
    pub starts_first: Option<bool>,
}

impl<'a> Service<'a> {
    /// `shared` is the key of the service that its pod is named after, if it is not alone in that pod.
    pub fn new(
        key: &'a str,
        field: Field<'a>,
        shared: Option<&str>,
        facts: Option<&ImageFacts>,
    ) -> Self {
        let deploy = field.get("deploy");
        let has_health_check = health_command(&field.get("healthcheck")).is_some();
        let services = field.top("services").entries();
        let uses = services
            .iter()
            .map(|(_, other)| other.get("depends_on").get(key));
        let conditions: Vec<_> = uses
            .filter(Field::is_set)
            .map(|used| condition(&used))
            .collect();
        let kind = match deploy
            .get("mode")
            .one_of(&["replicated", "global", "replicated-job"])
        {
            _ if schedule::label(&field).is_some() => Kind::CronJob,
            Some("global") => Kind::DaemonSet,
            Some("replicated-job") => Kind::Job,
            _ if conditions.contains(&COMPLETED) => Kind::Job,
            _ => Kind::Deployment,
        };
        let replicas = deploy
            .get("replicas")
            .number()
            .or(field.get("scale").number())
            .unwrap_or(1);
        let exposed = facts.iter().flat_map(|facts| &facts.ports);
        Self {
            key,
            name: object_name(key),
            pod_name: object_name(shared.unwrap_or(key)),
            is_described: facts.is_some(),
            image_ports: exposed
                .filter_map(|port| port.trim_end_matches("/tcp").parse().ok())
                .collect(),
            may_be_unready: has_health_check || shared.is_some(),
            shares_pod: shared.is_some(),
            restart: restart::read(&field),
            starts_first: update::starts_first(&field),
            field,
            kind,
            replicas,
            has_health_check,
        }
    }

    /// Whether c41cf81e may have made a Job of it, where this release makes a Deployment.
    pub fn may_have_been_job(&self) -> bool {
        self.kind == Kind::Deployment && self.restart == Restart::By(Policy::No) && !self.shares_pod
    }

    /// Whether the file says on which nodes it runs.
    pub fn chooses_nodes(&self) -> bool {
        self.kind == Kind::DaemonSet || self.field.get("deploy").peek("placement").is_set()
    }

    /// Whether its pods are meant to run on several nodes, or to move between them.
    pub fn spreads(&self) -> bool {
        self.replicas > 1 || self.chooses_nodes() || self.field.value[SPREADS] == true
    }

    pub fn metadata(&self) -> Value {
        json!({"labels": {SERVICE_LABEL: self.pod_name}})
    }

    pub fn selector(&self) -> Value {
        json!({"matchLabels": {SERVICE_LABEL: self.pod_name}})
    }

    /// Adds the object, and returns its name and the revision of its pods. `members` begin with this service.
    pub fn add_workload(
        &self,
        members: &[Service<'_>],
        pod: Pod<'_>,
        output: &mut Output,
    ) -> (String, String) {
        let has_claim = pod.has_claim();
        let mut template = pod.into_template();
        let revision = short_hash(&template.to_string());
        template["metadata"]["labels"][REVISION_LABEL] = json!(revision);
        let (name, spec) = if self.kind == Kind::Job {
            // A Job cannot be changed, so a change makes another.
            let spec = self.job(template);
            (
                format!("{}-{}", self.name, short_hash(&spec.to_string())),
                spec,
            )
        } else if let Some(label) = schedule::label(&self.field) {
            let spec = schedule::spec(self, &label, self.job(template));
            (self.name.clone(), spec)
        } else {
            (self.name.clone(), self.server(template, has_claim))
        };
        let mut metadata = self.metadata();
        annotate(&mut metadata, &self.field.get("deploy").get("labels"));
        let mut workload = json!({"metadata": metadata, "spec": spec});
        if matches!(self.kind, Kind::Deployment | Kind::DaemonSet) {
            update::translate(members, &mut workload);
        }
        output.add(&self.field, self.kind.name(), &name, workload);
        (name, revision)
    }

    fn job(&self, mut template: Value) -> Value {
        template["spec"]["restartPolicy"] = "Never".into();
        let attempts = restart::max_attempts(&self.field);
        let retries = match restart::key(&self.field).text() {
            None => attempts.or(Some(0)),
            Some("no" | "none") => Some(0),
            Some(policy) => attempts.or_else(|| policy.strip_prefix("on-failure:")?.parse().ok()),
        };
        json!({"template": template, "completions": self.replicas, "parallelism": self.replicas, "backoffLimit": retries})
    }

    fn server(&self, template: Value, has_claim: bool) -> Value {
        let deploy = self.field.get("deploy");
        let mut spec = json!({"selector": self.selector(), "template": template});
        if self.kind == Kind::DaemonSet {
            if has_claim {
                deploy.get("mode").refuse("a volume is on one node, so it cannot serve all; mount an absolute path of the nodes, or add `:ro`");
            }
            return spec;
        }
        if has_claim && self.replicas > 1 {
            self.field
                .get("volumes")
                .warn("all replicas share these volumes, and run on the node that has them");
        }
        spec["replicas"] = self.replicas.into();
        spec
    }
}
