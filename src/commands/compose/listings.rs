//! `kagero compose ls`, `images`, `port` and `top`.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::client::Client;
use kagero_client::output::{OutputFormat, print, table};
use serde_json::{Value, json};

use crate::instances::Instance;
use crate::json::{is_alive, is_asleep, items, name, service, text};
use crate::namespace::{Namespace, PROJECT_LABEL};
use crate::session;
use crate::translate::SERVICE_LABEL;

/// Many images have no `ps`.
const LIST_PROCESSES: &str = r#"for folder in /proc/[0-9]*; do
  [ "$folder" != "/proc/$$" ] || continue
  { while read -r key value _; do case $key in Uid:) user=$value ;; PPid:) parent=$value ;; esac; done <"$folder/status"; } 2>/dev/null || continue
  printf '%s\t%s\t%s\t%s\n' "$user" "${folder#/proc/}" "$parent" "$(tr '\0\n\t' '   ' <"$folder/cmdline")"
done"#;

#[derive(Args, Debug)]
pub struct LsArgs {
    /// Also list the projects in which nothing runs
    #[arg(short, long)]
    all: bool,
    /// Print only the names
    #[arg(short, long)]
    quiet: bool,
    /// As a table, or as a list in JSON
    #[arg(long, value_enum, default_value = "table")]
    format: OutputFormat,
}

pub async fn ls(client: &Client, arguments: &LsArgs) -> anyhow::Result<()> {
    let list = async |path: &str, label: &str| {
        let listed = client.get(&format!("/{path}?labelSelector={label}")).await;
        listed.context("`ls` reads all namespaces; for one project, use `-p NAME ps`")
    };
    let mut projects = BTreeMap::new();
    for path in [
        "apis/apps/v1/deployments",
        "apis/apps/v1/daemonsets",
        "apis/batch/v1/jobs",
    ] {
        for workload in items(&list(path, PROJECT_LABEL).await?["items"]) {
            let metadata = &workload["metadata"];
            let project = text(&metadata["labels"][PROJECT_LABEL]).to_owned();
            projects.insert(project, metadata["namespace"].clone());
        }
    }
    let pods = list("api/v1/pods", SERVICE_LABEL).await?;
    let mut alive = Instance::of(kagero_apply::items(&pods["items"]), &[]);
    alive.retain(|it| is_alive(&it.status));
    let rows = projects.iter().filter_map(|(project, namespace)| {
        let is_there = |it: &&Instance| it.pod["metadata"]["namespace"] == *namespace;
        let mut own = alive.iter().filter(is_there);
        match own.clone().count() {
            0 => arguments.all.then(|| [project.clone(), "exited".into()]),
            count if own.all(|it| is_asleep(&it.status)) => {
                Some([project.clone(), format!("asleep({count})")])
            }
            count => Some([project.clone(), format!("running({count})")]),
        }
    });
    if arguments.quiet {
        rows.for_each(|[name, _]| print(name + "\n"));
    } else if arguments.format == OutputFormat::Json {
        let rows = rows.map(|[name, status]| json!({"Name": name, "Status": status}));
        print(format_args!("{}\n", rows.collect::<Value>()));
    } else {
        print(table(&["NAME", "STATUS"]).add_rows(rows).trim_fmt() + "\n");
    }
    Ok(())
}

fn running(mut instances: Vec<Instance>) -> Vec<Instance> {
    instances.retain(|it| it.status["state"]["running"].is_object());
    instances
}

#[derive(Args, Debug)]
pub struct Named {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Named {
    async fn instances(&self, namespace: &Namespace) -> anyhow::Result<Vec<Instance>> {
        namespace.workloads(&self.services).await?;
        Ok(Instance::of(&namespace.pods().await?, &self.services))
    }
}

pub async fn images(namespace: &Namespace, named: &Named) -> anyhow::Result<()> {
    let mut shown = table(&["SERVICE", "POD", "IMAGE"]);
    for it in named.instances(namespace).await? {
        shown.add_row([it.service(), name(&it.pod), text(&it.container["image"])]);
    }
    print(shown.trim_fmt() + "\n");
    Ok(())
}

pub async fn top(namespace: &Namespace, named: &Named) -> anyhow::Result<()> {
    let mut shown = table(&["SERVICE", "POD", "UID", "PID", "PPID", "CMD"]);
    let (command, mut failures) = (["sh", "-c", LIST_PROCESSES].map(str::to_owned), Vec::new());
    for it in running(named.instances(namespace).await?) {
        let (path, mut output) = (it.pod_path(namespace), Vec::new());
        let place = (&*path, it.service());
        match session::run(&namespace.client, place, &command, None, &mut output).await {
            Ok(0) => {}
            Ok(code) => failures.push(format!("{}: code {code}", it.service())),
            Err(error) => failures.push(format!("{}: {error:#}", it.service())),
        }
        for line in String::from_utf8_lossy(&output).lines() {
            let cells = [it.service(), name(&it.pod)].into_iter();
            let cells = cells.chain(line.splitn(4, '\t'));
            shown.add_row(cells.map(|cell| cell.replace(char::is_control, "?")));
        }
    }
    print(shown.trim_fmt() + "\n");
    ensure!(
        failures.is_empty(),
        "`top` runs the image's `sh`, which has failed; name the other services\n{}",
        failures.join("\n")
    );
    Ok(())
}

#[derive(Args, Debug)]
pub struct PortArgs {
    /// The service
    service: String,
    /// The port in its container
    port: u16,
    /// That port's protocol
    #[arg(long, value_parser = ["tcp", "udp", "sctp"], default_value = "tcp")]
    protocol: String,
}

pub async fn port(namespace: &Namespace, arguments: &PortArgs) -> anyhow::Result<()> {
    let workloads = namespace
        .workloads(std::slice::from_ref(&arguments.service))
        .await?;
    let mut services = namespace.list_kinds(|kind| kind == "Service").await?;
    services.retain(|it| service(it) == service(&workloads[0]));
    let Some(address) = published(&services, &workloads[0], arguments) else {
        let PortArgs {
            service,
            port,
            protocol,
        } = arguments;
        bail!(
            "{service} does not publish {port}/{protocol}; `kagero compose ps` lists its addresses"
        );
    };
    print(address + "\n");
    Ok(())
}

/// As in Docker, 0.0.0.0 stands for any address of a machine.
fn published(services: &[Value], workload: &Value, wanted: &PortArgs) -> Option<String> {
    let is_meant = |port: &Value, key: &str| {
        let protocol = port["protocol"].as_str().unwrap_or("tcp");
        port[key] == wanted.port && protocol.eq_ignore_ascii_case(&wanted.protocol)
    };
    let on_all = services.iter().find_map(|it| {
        let outer = match text(&it["spec"]["type"]) {
            "LoadBalancer" => "port",
            "NodePort" => "nodePort",
            _ => return None,
        };
        let port = items(&it["spec"]["ports"]).find(|port| is_meant(port, "targetPort"))?;
        Some(format!("0.0.0.0:{}", port[outer]))
    });
    on_all.or_else(|| {
        let mut ports = crate::json::containers(workload).flat_map(|it| items(&it["ports"]));
        let port = ports.find(|it| is_meant(it, "containerPort") && it["hostPort"].is_number())?;
        Some(match text(&port["hostIP"]) {
            address if address.contains(':') => format!("[{address}]:{}", port["hostPort"]),
            address => format!("{address}:{}", port["hostPort"]),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_publish_a_port_is_found() {
        let services = [("ClusterIP", 1), ("LoadBalancer", 2), ("NodePort", 3)].map(|(kind, port)| {
            json!({"spec": {"type": kind, "ports": [{"targetPort": port, "port": 80, "nodePort": 30000, "protocol": "TCP"}]}})
        });
        let ports =
            json!([{"containerPort": 4, "hostPort": 53, "hostIP": "::1", "protocol": "UDP"}]);
        let workload = json!({"spec": {"containers": [{"ports": ports}]}});
        for (port, protocol, expected) in [
            (1, "tcp", None),
            (2, "tcp", Some("0.0.0.0:80")),
            (2, "udp", None),
            (3, "tcp", Some("0.0.0.0:30000")),
            (4, "udp", Some("[::1]:53")),
        ] {
            let wanted = PortArgs {
                service: String::new(),
                port,
                protocol: protocol.to_owned(),
            };
            assert_eq!(
                published(&services, &workload, &wanted).as_deref(),
                expected
            );
        }
    }
}
