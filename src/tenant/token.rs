//! `kagero tenant token`.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use clap::Args;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_trust::{ClusterSecret, JoinTokenIssuer, TokenScope};

use crate::address;
use crate::host::Host;
use crate::network::{PEER, Ports};
use crate::plan::Plan;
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
        let ports = Ports::read(client, name).await?;
        let ports = ports.with_context(|| {
            format!("the Services of {name} are gone: repeat `kagero tenant create {name}`")
        })?;
        let pods = Pods::read(client, name).await?;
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
                "warning: the host listens on loopback, so other machines can join only after `kagero tenant create {name} --address IP`"
            ));
        }
        print_stderr(
            "Run this as root on the machine, in a folder with kagero, install.sh and kagero.service:",
        );
        let token = sign(&tenant.secret, &self.token_name.to_string(), "*");
        print(install_line(&token, &seeds, &tenant.plan) + "\n");
        Ok(())
    }
}

/// A join token for the nodes whose names match `pattern`. They serve Ingresses, because members cannot.
pub fn sign(secret: &ClusterSecret, name: &str, pattern: &str) -> String {
    let mut scope = TokenScope {
        token: name.to_owned(),
        nodes: vec![pattern.to_owned()],
        labels: BTreeMap::new(),
        expires_at: None,
    };
    scope.allow_ingresses();
    JoinTokenIssuer::new(secret).sign(&scope)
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
