//! `kagero tenant token`.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_trust::{JoinTokenIssuer, TokenScope};

use crate::address;
use crate::host::Host;
use crate::network::{PEER, Ports};
use crate::plan::{Plan, list};
use crate::pods::Pods;
use crate::record::{Name, Tenant};

#[derive(Args, Debug)]
pub struct TokenArgs {
    /// The tenant
    name: Name,
    /// Name of the token, used to revoke it
    #[arg(long, value_name = "NAME", default_value = "machines")]
    token_name: Name,
}

impl TokenArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let name = &self.name;
        let (tenant, host) = futures::try_join!(Tenant::load(client, name), Host::read(client))?;
        let ports = Ports::read(&name.objects(client), name).await?;
        let ports = ports.with_context(|| name.lost_services())?;
        let pods = Pods::read(&name.objects(client)).await?;
        let record = &tenant.record;
        let mut seeds = Vec::new();
        for (index, member) in record.members.iter().enumerate() {
            let host_ip = pods
                .of(&member.pod)
                .find_map(|pod| pod["status"]["hostIP"].as_str());
            seeds.extend(host_ip.map(|it| ports.advertised(record, &host, PEER, index, it)));
        }
        // This one still works when all those machines have been replaced.
        seeds.extend(address::lasting(record, &ports, PEER).map(|it| it.to_string()));
        ensure!(
            !seeds.is_empty(),
            "no member of {name} runs: see `kubectl get pods -n {}`",
            name.namespace()
        );
        if host.node_address().or(record.address).is_none() {
            print_stderr(format_args!(
                "warning: the host listens on loopback, so other machines can join only after `kagero tenant set {name} --address IP`"
            ));
        }
        print_stderr(
            "Run this as root on the machine, in a folder with kagero, install.sh and kagero.service:",
        );
        let token = sign(&tenant, &self.token_name.to_string(), "*");
        print(install_line(&token, &seeds, &tenant.plan) + "\n");
        Ok(())
    }
}

/// A join token for the nodes whose names match `pattern`. They serve Ingresses, because members cannot.
pub fn sign(tenant: &Tenant, name: &str, pattern: &str) -> String {
    let mut scope = TokenScope {
        token: name.to_owned(),
        nodes: vec![pattern.to_owned()],
        labels: node_labels(&tenant.plan),
        expires_at: None,
    };
    scope.allow_ingresses();
    JoinTokenIssuer::new(&tenant.secret).sign(&scope)
}

/// A worker may have only the labels of its token.
fn node_labels(plan: &Plan) -> BTreeMap<String, String> {
    const KEY: &str = "node-labels";
    let map = plan
        .settings
        .get(KEY)
        .and_then(serde_json::Value::as_object)
        .into_iter()
        .flatten();
    let pairs = list(&plan.settings, KEY)
        .into_iter()
        .filter_map(|it| it.split_once('='));
    let pairs = pairs.chain(map.map(|(key, value)| (key.as_str(), crate::text(value))));
    pairs
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// `echo` is part of the shell, so the token is in the arguments of no process.
pub fn install_line(token: &str, seeds: &[String], plan: &Plan) -> String {
    let mut words = vec![format!(
        "echo {} | sh install.sh --token - --seeds {}",
        quote(token),
        quote(&seeds.join(","))
    )];
    for (key, value) in plan.worker_settings() {
        words.push(format!("--set {}", quote(&format!("{key}: {value}"))));
    }
    words.join(" ")
}

fn quote(word: &str) -> String {
    if word
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_.,:".contains(it))
    {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
