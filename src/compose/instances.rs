//! [`Instance`]: a container of a service. Also `kagero compose ps`.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::Args;
use kagero_client::output::{OutputFormat, print, table};
use serde_json::{Value, json};

use crate::json::{containers, is_among, is_terminating, items, name, service, text};
use crate::namespace::Namespace;
use crate::{addresses, power};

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

    /// The `index`th one that runs, from 1.
    pub async fn running(namespace: &Namespace, key: &str, index: u16) -> anyhow::Result<Self> {
        let named = [key.to_owned()];
        namespace.workloads(&named).await?;
        let mut all = Self::of(&namespace.pods().await?, &named);
        all.retain(|it| it.status["state"]["running"].is_object() && !is_terminating(&it.pod));
        let count = all.len();
        match all.into_iter().nth(usize::from(index) - 1) {
            Some(instance) => Ok(instance),
            None if count == 0 => bail!("{key} does not run; `kagero compose ps --all` says why"),
            None => bail!("--index {index}: only {count} of {key} run"),
        }
    }

    pub fn service(&self) -> &str {
        text(&self.container["name"])
    }

    pub fn pod_path(&self, namespace: &Namespace) -> String {
        namespace.path("api/v1", &format!("pods/{}", name(&self.pod)))
    }

    /// Docker's word for its state, and details.
    fn state(&self) -> (&'static str, String) {
        let state = &self.status["state"];
        let has_check = self.container["readinessProbe"].is_object();
        if state["terminated"].is_object() {
            (
                "exited",
                format!("code {}", state["terminated"]["exitCode"]),
            )
        } else if is_terminating(&self.pod) {
            ("removing", String::new())
        } else if state["running"].is_object() {
            let health = match (has_check, self.status["ready"] == true) {
                (false, _) => "",
                (true, true) => "healthy",
                (true, false) if self.status["started"] == true => "unhealthy",
                (true, false) => "starting",
            };
            ("running", health.to_owned())
        } else {
            let has_run = self.status["lastState"]["terminated"].is_object();
            let why = crate::readiness::Snapshot::default().of_pod(&self.pod);
            (
                if has_run { "restarting" } else { "created" },
                why.to_string(),
            )
        }
    }
}

#[derive(Args, Debug)]
pub struct PsArgs {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    named: Vec<String>,
    /// Also list the services that are stopped or complete
    #[arg(short, long)]
    all: bool,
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
    let mut rows = Vec::new();
    for instance in &instances {
        let (pod, (state, details)) = (&instance.pod, instance.state());
        if arguments.all || pod["status"]["phase"] != "Succeeded" {
            let own = ways_in.iter().filter(|it| service(it) == service(pod));
            let addresses = own
                .flat_map(addresses::of_object)
                .chain(addresses::on_home(pod));
            rows.push(json!({
                "Name": name(pod), "Service": instance.service(), "Image": instance.container["image"], "State": state,
                "Details": details, "Node": text(&pod["spec"]["nodeName"]), "Addresses": addresses.collect::<Vec<_>>().join(" "),
            }));
        }
    }
    for workload in &workloads {
        let is_stopped = power::is_stopped(workload);
        let has_pod = instances
            .iter()
            .any(|it| service(&it.pod) == service(workload));
        let state = if is_stopped {
            "stopped"
        } else {
            "without a pod"
        };
        for container in containers(workload).filter(|it| is_among(&arguments.named, it)) {
            if !has_pod && (arguments.all || !is_stopped) {
                rows.push(json!({"Service": container["name"], "Image": container["image"], "State": state}));
            }
        }
    }
    rows.sort_by_key(|row| text(&row["Service"]).to_owned());
    print(render(&rows, arguments));
    Ok(())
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
        let status = match details {
            "" => state.to_owned(),
            details => format!("{state} ({details})"),
        };
        let image = image.split('@').next().unwrap_or(image);
        shown.add_row([service, pod, image, &status, node, addresses]);
    }
    shown.trim_fmt() + "\n"
}
