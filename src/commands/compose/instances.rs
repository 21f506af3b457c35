//! [`Instance`]: a container of a service. Also `kagero compose ps`.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use clap::Args;
use kagero_client::output::{OutputFormat, print, print_stderr, table};
use kagero_resource::cache::lasting_address::ALL_PORTS;
use serde_json::{Value, json};

use crate::json::{
    condition, containers, final_exit, has_failed, is_alive, is_among, is_asleep, is_terminating,
    items, kind, name, service, text,
};
use crate::namespace::Namespace;
use crate::{addresses, power, removal};

const STATES: [&str; 8] = [
    "created",
    "running",
    "asleep",
    "restarting",
    "removing",
    "exited",
    "stopped",
    "scheduled",
];

pub struct Instance {
    pub pod: Value,
    /// Its name is the service's.
    pub container: Value,
    pub status: Value,
}

impl Instance {
    /// Those of the named services, or of all, in the order of their pods' names.
    pub fn of(pods: &[Value], named: &[String]) -> Vec<Self> {
        let mut instances = Vec::new();
        for pod in pods {
            for container in containers(pod).filter(|it| is_among(named, it)) {
                let lists = ["containerStatuses", "initContainerStatuses"].into_iter();
                let mut statuses = lists.flat_map(|list| items(&pod["status"][list]));
                let status = statuses.find(|status| status["name"] == container["name"]);
                instances.push(Self {
                    pod: pod.clone(),
                    container: container.clone(),
                    status: status.cloned().unwrap_or_default(),
                });
            }
        }
        instances
    }

    /// Those that run or sleep. Fails if there is none.
    pub async fn all_running(namespace: &Namespace, key: &str) -> anyhow::Result<Vec<Self>> {
        let named = [key.to_owned()];
        namespace.workloads(&named).await?;
        let mut all = Self::of(&namespace.pods().await?, &named);
        all.retain(|it| is_alive(&it.status) && !is_terminating(&it.pod));
        if all.is_empty() {
            bail!("{key} does not run; `kagero compose ps --all` says why");
        }
        Ok(all)
    }

    /// The `index`th one that runs, from 1.
    pub async fn running(namespace: &Namespace, key: &str, index: u16) -> anyhow::Result<Self> {
        let all = Self::all_running(namespace, key).await?;
        let count = all.len();
        match all.into_iter().nth(usize::from(index) - 1) {
            Some(instance) => Ok(instance),
            None => bail!("--index {index}: only {count} of {key} run"),
        }
    }

    pub fn service(&self) -> &str {
        text(&self.container["name"])
    }

    pub fn pod_path(&self, namespace: &Namespace) -> String {
        namespace.path("api/v1", &format!("pods/{}", name(&self.pod)))
    }

    /// `None` unless it stays ended.
    pub fn exit_code(&self) -> Option<i64> {
        final_exit(&self.pod, self.service())
    }

    /// Docker's word for the result of its health check, or "".
    fn health(&self) -> &'static str {
        let has_check = self.container["readinessProbe"]["exec"].is_object();
        match (
            has_check && self.status["state"]["running"].is_object(),
            self.status["ready"] == true,
        ) {
            (false, _) => "",
            (true, true) => "healthy",
            (true, false) if self.status["started"] == true => "unhealthy",
            (true, false) => "starting",
        }
    }

    /// Docker's word for its state, and details.
    fn state(&self) -> (&'static str, String) {
        let state = &self.status["state"];
        if let Some(code) = self.exit_code() {
            let is_oom = state["terminated"]["reason"] == "OOMKilled";
            (
                "exited",
                format!("code {code}{}", if is_oom { ", out of memory" } else { "" }),
            )
        } else if is_terminating(&self.pod) {
            ("removing", String::new())
        } else if is_asleep(&self.status) {
            ("asleep", String::new())
        } else if state["running"].is_object() {
            ("running", self.health().to_owned())
        } else {
            let has_run = state["terminated"].is_object()
                || self.status["lastState"]["terminated"].is_object();
            let why = crate::readiness::Snapshot::default().of_pod(&self.pod);
            (
                if has_run { "restarting" } else { "created" },
                why.to_string(),
            )
        }
    }
}

fn pods_of<'a>(pods: &'a [Value], workload: &'a Value) -> impl Iterator<Item = &'a Value> {
    let is_own = move |pod: &&Value| service(pod) == service(workload) && !is_terminating(pod);
    pods.iter().filter(is_own)
}

/// Deletes the pods of a Deployment or a DaemonSet that stay ended after a failure, so that it makes new ones.
pub async fn revive(namespace: &Namespace, workload: &Value) -> anyhow::Result<()> {
    if !matches!(kind(workload), "Deployment" | "DaemonSet") {
        return Ok(());
    }
    let pods = namespace.pods().await?;
    for pod in pods_of(&pods, workload).filter(|pod| pod["status"]["phase"] == "Running") {
        if containers(pod).any(|it| has_failed(pod, text(&it["name"]))) {
            print_stderr(format_args!(
                "{}: has ended, and starts again",
                service(pod)
            ));
            let path = namespace.path("api/v1", &format!("pods/{}", name(pod)));
            delete(namespace, &path).await?;
        }
    }
    Ok(())
}

/// Ends the runs of a CronJob that are under way.
pub async fn end_runs(namespace: &Namespace, cron_job: &Value) -> anyhow::Result<()> {
    for job in namespace.list_kinds(|kind| kind == "Job").await? {
        let is_own = job["metadata"]["ownerReferences"][0]["uid"] == cron_job["metadata"]["uid"];
        let mut ends = ["Complete", "Failed"].into_iter();
        if is_own && ends.all(|end| condition(&job, end, "True").is_none()) {
            delete(namespace, &namespace.path_of(&job)).await?;
        }
    }
    Ok(())
}

async fn delete(namespace: &Namespace, path: &str) -> anyhow::Result<()> {
    let query = format!("{path}?propagationPolicy=Foreground");
    let deleted = namespace.client.delete(&query).await;
    deleted.with_context(|| format!("deleting {path}"))?;
    removal::await_object(namespace, path).await
}

#[derive(Args, Debug)]
pub struct PsArgs {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    named: Vec<String>,
    /// Also list the services that are stopped or complete
    #[arg(short, long)]
    all: bool,
    /// List only those in this state; may be repeated
    #[arg(long, value_parser = STATES)]
    status: Vec<String>,
    /// Print only the names of the pods
    #[arg(short, long)]
    quiet: bool,
    /// Print only the names of the services
    #[arg(long, conflicts_with = "quiet")]
    services: bool,
    /// As a table, or as a line of JSON for each container
    #[arg(long, value_enum, default_value = "table")]
    format: OutputFormat,
}

pub async fn ps(namespace: &Namespace, arguments: &PsArgs) -> anyhow::Result<()> {
    let workloads = namespace.workloads(&arguments.named).await?;
    let instances = Instance::of(&namespace.pods().await?, &arguments.named);
    let ways_in = namespace.list_kinds(|kind| matches!(kind, "Service" | "Ingress"));
    let ways_in = ways_in.await?;
    let (mut rows, lists_all) = (Vec::new(), arguments.all || !arguments.status.is_empty());
    for instance in &instances {
        let (pod, (state, details)) = (&instance.pod, instance.state());
        let is_done = instance.exit_code().is_some() && !has_failed(pod, instance.service());
        if lists_all || !is_done {
            let own = ways_in.iter().filter(|it| service(it) == service(pod));
            let addresses = own
                .clone()
                .flat_map(addresses::of_object)
                .chain(addresses::on_home(pod));
            rows.push(json!({
                "Name": name(pod), "Service": instance.service(), "Image": instance.container["image"], "State": state,
                "Details": details, "Node": text(&pod["spec"]["nodeName"]), "Addresses": addresses.collect::<Vec<_>>().join(" "),
                "Project": namespace.project, "ExitCode": instance.exit_code().unwrap_or(0), "Health": instance.health(),
                "Publishers": publishers(own, &instance.container),
            }));
        }
    }
    for workload in &workloads {
        let is_stopped = power::is_stopped(workload);
        let has_pod = instances
            .iter()
            .any(|it| service(&it.pod) == service(workload));
        let spec = &workload["spec"];
        let (state, details) = match spec["schedule"].as_str() {
            Some(_) if is_stopped => ("stopped", String::new()),
            Some(times) => (
                "scheduled",
                format!("{times}, {}", spec["timeZone"].as_str().unwrap_or("UTC")),
            ),
            None if has_pod => continue,
            None if is_stopped => ("stopped", String::new()),
            None => ("without a pod", String::new()),
        };
        for container in containers(workload).filter(|it| is_among(&arguments.named, it)) {
            if lists_all || !is_stopped {
                rows.push(json!({
                    "Service": container["name"], "Image": container["image"], "State": state, "Details": details,
                    "Project": namespace.project,
                }));
            }
        }
    }
    rows.retain(|row| {
        arguments.status.is_empty() || arguments.status.iter().any(|it| row["State"] == *it)
    });
    rows.sort_by_key(|row| text(&row["Service"]).to_owned());
    print(render(&rows, arguments));
    Ok(())
}

/// The ports as Docker lists them. One that is only exposed has the published port 0.
fn publishers<'a>(services: impl Iterator<Item = &'a Value>, container: &Value) -> Vec<Value> {
    let mut ports = BTreeSet::new();
    let mut add = |port: &Value, target, published, host: &str| {
        let protocol = port["protocol"].as_str().unwrap_or("TCP").to_lowercase();
        if let Some(target) = port[target].as_u64() {
            let published = port[published].as_u64();
            let host = published.map_or("", |_| host).to_owned();
            ports.insert((target, protocol, published.unwrap_or(0), host));
        }
    };
    // A lasting address lists a port only because it must.
    let services = services.filter(|it| it["metadata"]["annotations"][ALL_PORTS].is_null());
    for spec in services.map(|it| &it["spec"]) {
        let published = if spec["type"] == "LoadBalancer" {
            "port"
        } else {
            "nodePort"
        };
        items(&spec["ports"]).for_each(|port| add(port, "targetPort", published, "0.0.0.0"));
    }
    for port in items(&container["ports"]) {
        add(
            port,
            "containerPort",
            "hostPort",
            port["hostIP"].as_str().unwrap_or("0.0.0.0"),
        );
    }
    let is_published = |target, protocol: &str| {
        ports
            .iter()
            .any(|it| (it.0, &*it.1) == (target, protocol) && it.2 != 0)
    };
    let shown = ports
        .iter()
        .filter(|it| it.2 != 0 || !is_published(it.0, &it.1));
    shown
        .map(|(target, protocol, published, host)| json!({"URL": host, "TargetPort": target, "PublishedPort": published, "Protocol": protocol}))
        .collect()
}

fn render(rows: &[Value], arguments: &PsArgs) -> String {
    let lines = |lines: Vec<String>| {
        lines
            .into_iter()
            .map(|it| it + "\n")
            .collect::<Vec<_>>()
            .concat()
    };
    if arguments.quiet || arguments.services {
        let key = if arguments.quiet { "Name" } else { "Service" };
        let names: BTreeSet<_> = rows.iter().filter_map(|row| row[key].as_str()).collect();
        return lines(names.into_iter().map(str::to_owned).collect());
    }
    if arguments.format == OutputFormat::Json {
        return lines(rows.iter().map(Value::to_string).collect());
    }
    let mut shown = table(&["SERVICE", "POD", "IMAGE", "STATUS", "NODE", "ADDRESSES"]);
    for row in rows {
        let [service, pod, image, state, details, node, addresses] = [
            "Service",
            "Name",
            "Image",
            "State",
            "Details",
            "Node",
            "Addresses",
        ]
        .map(|key| text(&row[key]));
        let status = match details.trim_start_matches("code ") {
            "" => state.to_owned(),
            details => format!("{state} ({details})"),
        };
        let image = image.split('@').next().unwrap_or(image);
        shown.add_row([service, pod, image, &status, node, addresses]);
    }
    shown.trim_fmt() + "\n"
}
