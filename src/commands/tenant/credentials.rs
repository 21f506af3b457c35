//! `kagero tenant kubeconfig`, `revoke` and `rotate`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use clap::Args;
use kagero_client::access::Credentials;
use kagero_client::client::Client;
use kagero_client::kubeconfig;
use kagero_client::output::{print, print_stderr};
use kagero_client::revoke::Revocation;
use kagero_client::rotate::{Keyring, Rotation};
use kagero_client::wait::{Deadline, Timeout};
use kagero_protocol::wire::Contact;
use kagero_trust::{ADMINS, ClusterSecret};
use serde_json::json;

use crate::address;
use crate::create::Target;
use crate::objects::{Objects, SECRETS};
use crate::order::check_host;
use crate::record::{Name, SECRET, Tenant, secret_data};
use crate::template::NESTED;

/// As for `kagero kubeconfig`.
const KUBECONFIG_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Prints an administrator's kubeconfig, with a user of its own.
pub fn print_kubeconfig(tenant: &Tenant, server: &str) -> anyhow::Result<()> {
    let user = Credentials::new_administrator_name();
    let credentials = Credentials::issue(
        &tenant.secret,
        &user,
        &[ADMINS.to_owned()],
        KUBECONFIG_VALIDITY,
    )?;
    print(kubeconfig::render(
        &tenant.name.namespace(),
        server,
        &credentials,
    ));
    print_stderr(format_args!(
        "To take this kubeconfig back: kagero tenant revoke {} user/{user} --force",
        tenant.name
    ));
    Ok(())
}

#[derive(Args, Debug)]
pub struct KubeconfigArgs {
    /// The tenant
    name: Name,
    #[command(flatten)]
    timeout: Timeout<{ address::WAIT_SECONDS }>,
}

impl KubeconfigArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let tenant = Tenant::load(client, &self.name).await?;
        let (server, answer) = address::reach(client, &tenant, self.timeout.deadline()).await?;
        print_kubeconfig(&tenant, &server)?;
        answer.with_context(|| self.name.unreachable())
    }
}

#[derive(Args, Debug)]
pub struct RevokeArgs {
    /// The tenant
    name: Name,
    #[command(flatten)]
    revocation: Revocation,
    #[command(flatten)]
    timeout: Timeout<60>,
}

impl RevokeArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let tenant = Tenant::load(client, &self.name).await?;
        let deadline = self.timeout.deadline();
        let (server, answer) = address::reach(client, &tenant, deadline).await?;
        answer.with_context(|| self.name.unreachable())?;
        let client = address::client(&tenant.secret, &server)?;
        self.revocation.carry_out(&client, deadline).await
    }
}

#[derive(Args, Debug)]
pub struct RotateArgs {
    #[command(flatten)]
    target: Target,
    /// Remove the old secret, once all users and machines have new credentials
    #[arg(long)]
    finish: bool,
}

impl RotateArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let (name, order) = (&self.target.name, self.target.order(client));
        check_host(client).await?;
        let mut tenant = Tenant::load(client, name).await?;
        let (_, object) = order.read().await?.with_context(|| name.unfinished())?;
        // An interrupted first step may have left members that know only the old secret, and a second one only the new.
        let mut secrets = tenant.secret.split();
        tenant.secret = if self.finish {
            secrets.swap_remove(0)
        } else {
            tenant.secret
        };
        let (server, answer) = address::reach(
            client,
            &tenant,
            order.deadline().at_most(address::ADDRESS_WAIT),
        )
        .await?;
        answer.with_context(|| name.unreachable())?;
        let store = StoredSecret {
            name,
            own: name.objects(client),
        };
        // Nested nodes must have their new token before the old one ends.
        let renew_nested = async || {
            order
                .carry_out(Some(&object.spec), object.spec.clone())
                .await?;
            order.wait_for_nested().await
        };
        if self.finish {
            Box::pin(renew_nested()).await?;
        }
        Box::pin(
            Rotation {
                store: &store,
                api: &server,
                machines: &[],
                finish: self.finish,
                // Machines may take ten minutes, far longer than a step's default.
                deadline: order
                    .timeout_seconds
                    .map_or(Deadline::NEVER, |_| order.deadline()),
            }
            .run(),
        )
        .await?;
        if !self.finish {
            Box::pin(renew_nested()).await?;
        }
        Ok(())
    }
}

/// The Secret from which the members' files are made.
struct StoredSecret<'a> {
    name: &'a Name,
    own: Objects<'a>,
}

impl fmt::Display for StoredSecret<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The Secret {}/{SECRET}", self.own.namespace)
    }
}

#[async_trait(?Send)]
impl Keyring for StoredSecret<'_> {
    async fn read_with_text(&self) -> anyhow::Result<(ClusterSecret, String)> {
        let text = secret_data(&self.own, SECRET)
            .await?
            .and_then(|mut it| it.remove(SECRET));
        let text = text.with_context(|| self.name.lost_secret())?;
        Ok((ClusterSecret::parse(&text)?, text))
    }

    async fn write(&self, text: &str) -> anyhow::Result<()> {
        self.own
            .merge(SECRETS, SECRET, json!({"stringData": {SECRET: text}}))
            .await?;
        Ok(())
    }

    fn explain(&self, _: &BTreeMap<String, Contact>) {
        let name = self.name;
        print_stderr(format_args!(
            "Members read it within seconds, and machines learn it from them within 10 minutes. Replace your copies of it. \
             `kagero tenant kubeconfig {name}` and `kagero tenant token {name}` use it."
        ));
    }

    fn argument(&self) -> String {
        format!("{}.secret", self.name)
    }

    fn finishing_command(&self, _: &str) -> String {
        format!("kagero tenant rotate {} --finish", self.name)
    }

    /// Nested nodes cannot be reached from outside, and restart with a new token.
    fn vouches_for(&self, node: &Contact) -> bool {
        node.token.as_deref() == Some(NESTED)
    }
}
