//! [`Job`]: the runners' Job.
//!
//! Its `activeDeadlineSeconds` is a lease, which the command renews. Without a command, the cluster deletes the Job and
//! all its pods, also those that still wait for a machine.

mod kept;

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use kagero_client::client::{Client, ClientError, Patch};
use kagero_resource::grounds::Ground;
use kagero_transport::clock::{Clock, SystemClock};
use kagero_transport::entropy::Entropy;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::kept::Kept;
use super::shape::Shape;
use super::{Run, items, text};
use crate::plan::short_hex;
use crate::prepare::Prepared;
use crate::runner::{WORK_DIR, command_line};

pub const LABEL: &str = "kagero.dev/batch";
pub const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";
/// `kagero ui` shows it.
const PROGRESS_ANNOTATION: &str = "kagero.dev/batch-progress";
const SELF_IMAGE: &str = "kagero.dev/self";
const PRIORITY_CLASS: &str = "kagero-batch";
/// Below pods without a class.
const PRIORITY: i32 = -10;
const LEASE_SECONDS: i64 = 60;
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// Group, resource and verbs.
const RIGHTS: [(&str, &str, &[&str]); 3] = [
    ("batch", "jobs", &["create", "patch", "deletecollection"]),
    ("", "pods", &["list", "watch"]),
    ("", "pods/exec", &["get", "create"]),
];

pub struct Job {
    pub shape: Shape,
    namespace: String,
    id: String,
    pod: Value,
    lease: RefCell<Option<Lease>>,
    /// With `--keep-runners`.
    kept: Option<Kept>,
}

/// One Job in the cluster. The times are the wall clock's, which also runs while a laptop sleeps.
#[derive(Clone)]
struct Lease {
    name: String,
    created_at: Timestamp,
    renewed_at: Timestamp,
}

impl Lease {
    /// The `activeDeadlineSeconds` with which the Job ends so long after `now`.
    fn deadline(&self, now: Timestamp, seconds: i64) -> i64 {
        now.duration_since(self.created_at).as_secs().max(0) + seconds
    }
}

impl Job {
    /// Makes sure that the cluster would accept the runners. Starts none.
    pub async fn check(client: &Client, prepared: &Prepared) -> anyhow::Result<Self> {
        let shape = Shape::for_cluster(client, prepared).await?;
        let namespace = prepared
            .plan
            .settings
            .namespace
            .as_deref()
            .unwrap_or(client.namespace());
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
        ensure!(
            !namespace.is_empty() && namespace.chars().all(is_name),
            "{namespace:?} is no name of a namespace: see --namespace"
        );
        let mut job = Self {
            shape,
            namespace: namespace.to_owned(),
            id: prepared.plan.id.clone(),
            pod: pod(prepared, shape),
            lease: RefCell::default(),
            kept: None,
        };
        job.check_rights(client).await?;
        let class = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": PRIORITY_CLASS},
            "value": PRIORITY, "preemptionPolicy": "Never", "description": "Runners of `kagero batch` yield to all other pods.",
        });
        match client
            .post("/apis/scheduling.k8s.io/v1/priorityclasses", &class)
            .await
        {
            // The trial shows whether somebody else has made it.
            Err(error) if matches!(error.code(), Some(403 | 409)) => {}
            created => drop(created.context("creating the runners' PriorityClass")?),
        }
        let mut refusal = job.try_pod(client).await;
        // The policies of other tools can only name the field.
        if refusal.as_ref().is_some_and(|(text, ground)| {
            *ground == Some(Ground::PodSecurity) || text.contains("runAsNonRoot")
        }) {
            let security = &mut job.pod["spec"]["securityContext"];
            (security["runAsNonRoot"], security["runAsUser"]) = (json!(true), json!(65_534));
            refusal = job.try_pod(client).await;
        }
        match refusal {
            None => Ok(job),
            Some((text, Some(Ground::NoPriorityClass))) => bail!(
                "{text}: ask an administrator for `kubectl create priorityclass {PRIORITY_CLASS} --value={PRIORITY} --preemption-policy=Never`"
            ),
            Some((text, _)) => bail!(
                "namespace {namespace} refuses the runners; fix that, or choose another with --namespace: {text}"
            ),
        }
    }

    async fn check_rights(&self, client: &Client) -> anyhow::Result<()> {
        let namespace = &self.namespace;
        let check = async |group: &str, name: &str, verb: &str| {
            let (resource, subresource) = name.split_once('/').unwrap_or((name, ""));
            let review = json!({
                "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                "spec": {"resourceAttributes": {"namespace": namespace, "group": group, "resource": resource, "subresource": subresource, "verb": verb}},
            });
            let answer = client
                .post(
                    "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
                    &review,
                )
                .await?;
            ensure!(
                answer["status"]["allowed"] == true,
                "you may not {verb} {name} in namespace {namespace}: ask for the role `edit` there, or choose another with --namespace"
            );
            Ok(())
        };
        let rights = RIGHTS
            .iter()
            .flat_map(|(group, name, verbs)| verbs.iter().map(|verb| check(group, name, verb)));
        futures::future::join_all(rights)
            .await
            .into_iter()
            .collect()
    }

    /// Why the cluster refuses a runner's pod.
    async fn try_pod(&self, client: &Client) -> Option<(String, Option<Ground>)> {
        let mut pod = self.pod.clone();
        (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
        pod["metadata"]["generateName"] = json!("batch-");
        let answer = client
            .ask(&format!("{}?dryRun=All", self.pods_path()), Some(&pod))
            .await;
        answer
            .err()
            .map(|(error, ground)| (error.to_string(), ground))
    }

    pub fn pods_path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.namespace)
    }

    fn jobs_path(&self) -> String {
        format!("/apis/batch/v1/namespaces/{}/jobs", self.namespace)
    }

    pub fn selector(&self) -> String {
        format!("labelSelector={LABEL}%3D{}", self.id)
    }

    /// Deletes all Jobs of the run, also one that a killed command has left.
    pub async fn delete(&self, client: &Client) -> Result<(), ClientError> {
        let path = format!(
            "{}?{}&propagationPolicy=Background",
            self.jobs_path(),
            self.selector()
        );
        client.delete(&path).await.map(drop)
    }

    async fn create(&self, client: &Client) -> Result<Lease, ClientError> {
        self.delete(client).await?;
        let name = format!(
            "batch-{:.6}",
            short_hex(&Entropy::from_system().bytes::<8>())
        );
        let job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "labels": {LABEL: self.id}},
            "spec": {
                // With indexes, a runner can end for good, and the loss of one delays no other's replacement.
                "completionMode": "Indexed", "completions": self.shape.runners, "parallelism": self.shape.runners,
                "backoffLimitPerIndex": 1_000_000, "activeDeadlineSeconds": LEASE_SECONDS, "ttlSecondsAfterFinished": 0,
                // A runner that a case or a lost machine has killed is replaced without a growing delay.
                "podFailurePolicy": {"rules": [
                    {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
                    {"action": "Ignore", "onExitCodes": {"containerName": "runner", "operator": "In", "values": [137]}},
                ]},
                "template": self.pod,
            },
        });
        let created_at = SystemClock::new().wall_time();
        client.post(&self.jobs_path(), &job).await?;
        Ok(Lease {
            name,
            created_at,
            renewed_at: created_at,
        })
    }

    /// Creates the Job and renews it. Returns why that is no longer possible.
    pub async fn keep(&self, run: &Run) -> anyhow::Error {
        loop {
            match self.renew(run).await {
                Ok(()) => {}
                Err(error) if error.code() == Some(404) => {
                    return anyhow::anyhow!("the runners' Job was deleted");
                }
                Err(error) if matches!(error.code(), Some(400..=403 | 422)) => {
                    return anyhow::Error::new(error)
                        .context("the cluster refuses the runners' Job");
                }
                Err(error) => drop(
                    run.trouble
                        .replace(format!("renewing the runners' Job: {error}")),
                ),
            }
            sleep(RENEW_INTERVAL).await;
        }
    }

    async fn renew(&self, run: &Run) -> Result<(), ClientError> {
        let Some(lease) = self.lease.borrow().clone() else {
            let lease = self.create(&run.client).await?;
            self.lease.replace(Some(lease));
            return Ok(());
        };
        if run.lacks_cpu() {
            self.end_idle(&run.client).await?;
        }
        let now = SystemClock::new().wall_time();
        let mut progress = run.progress();
        progress["updated"] = json!(now);
        let patch = json!({
            "metadata": {"annotations": {PROGRESS_ANNOTATION: progress.to_string()}},
            "spec": {"activeDeadlineSeconds": lease.deadline(now, LEASE_SECONDS)},
        });
        let answer = run
            .client
            .patch(
                &format!("{}/{}", self.jobs_path(), lease.name),
                Patch::Merge,
                &patch,
            )
            .await;
        let may_have_expired = SystemClock::new()
            .wall_time()
            .duration_since(lease.renewed_at)
            .as_secs()
            > LEASE_SECONDS / 2;
        let has_expired = match answer {
            Err(error) if error.code() == Some(404) && may_have_expired => true,
            job => has_ended(&job?),
        };
        self.lease.replace((!has_expired).then_some(Lease {
            renewed_at: now,
            ..lease
        }));
        if has_expired {
            run.course
                .screen
                .note("the runners ended while this command was away; starting new ones");
        }
        Ok(())
    }
}

fn has_ended(job: &Value) -> bool {
    let is_end = |condition: &Value| text(&condition["type"]).starts_with("Fail");
    items(&job["status"]["conditions"]).iter().any(is_end)
}

fn pod(prepared: &Prepared, shape: Shape) -> Value {
    let plan = &prepared.plan;
    let container = |name: &str, step: &str, cpu_millis: u64, mounts: &[(&str, &str)]| {
        json!({
            // A node that lacks the built-in image must not look for that name on the internet.
            "name": name, "image": SELF_IMAGE, "imagePullPolicy": "Never", "command": command_line(step, false),
            "resources": {"requests": {"cpu": format!("{cpu_millis}m"), "memory": "16Mi"}},
            "volumeMounts": mounts.iter().map(|(name, path)| json!({"name": name, "mountPath": path})).collect::<Value>(),
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            "terminationMessagePolicy": "FallbackToLogsOnError",
        })
    };
    let mounts = [
        ("work", WORK_DIR),
        ("tmp", "/tmp"),
        ("bin", "/bin"),
        ("bin", "/usr/bin"),
    ];
    let (first_step, mounts) = if plan.image.is_some() {
        ("install", &mounts[..1])
    } else {
        ("reserve", &mounts[..])
    };
    // The scheduler goes by the larger request, but the kernel by the runner's own. So the CPUs are reserved, and yet an
    // application gets them first.
    let first = container(first_step, first_step, shape.cpu_millis, &mounts[..1]);
    let mut runner = container("runner", "serve", 1, mounts);
    if let Some(image) = &plan.image {
        (runner["image"], runner["imagePullPolicy"]) = (json!(image), Value::Null);
        runner["command"] = json!(command_line("serve", true));
    }
    let mut selector: Value = plan
        .settings
        .node_selector
        .iter()
        .flatten()
        .cloned()
        .collect();
    if let Some(architecture) = prepared.bundle.architecture {
        selector[ARCHITECTURE_LABEL] = json!(architecture);
    }
    let volumes = ["work", "tmp", "bin"].map(|name| json!({"name": name, "emptyDir": {}}));
    json!({
        "metadata": {"labels": {LABEL: plan.id}},
        "spec": {
            "initContainers": [first], "containers": [runner], "volumes": volumes, "nodeSelector": selector,
            "restartPolicy": "Never", "priorityClassName": PRIORITY_CLASS, "terminationGracePeriodSeconds": 2,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
        },
    })
}
