//! `kagero tenant create` and `upgrade`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use kagero_client::access::Credentials;
use kagero_client::client::Client;
use kagero_client::output::{print, print_stderr};
use kagero_client::{kubeconfig, push, status, text_file};
use kagero_io::entropy::Entropy;
use kagero_trust::{ADMINS, ClusterSecret};
use serde_json::json;

use crate::address::{self, Door};
use crate::host::Host;
use crate::network::Ports;
use crate::options::{Options, parse_image};
use crate::pods::{Pods, Progress};
use crate::record::{Name, Record, SECRET, Tenant};
use crate::rollout::Rollout;
use crate::{Program, add_ons, delete, template};

/// As for `kagero kubeconfig`.
const KUBECONFIG_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The arguments that both commands have.
#[derive(Args, Debug)]
struct Target {
    /// The tenant
    name: Name,
    /// How long a pod may take to become ready, and a member may wait for the others
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
}

impl Target {
    fn rollout<'a>(&'a self, client: &'a Client, host: &'a Host) -> Rollout<'a> {
        Rollout {
            client,
            host,
            name: &self.name,
            timeout: Duration::from_secs(self.timeout.into()),
        }
    }
}

#[derive(Args, Debug)]
pub struct CreateArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    options: Options,
    /// File with the tenant's secret, to restore it from --snapshots or to open sealed Secrets [default: a new one]
    #[arg(long, value_name = "FILE")]
    tenant_secret: Option<PathBuf>,
}

impl CreateArgs {
    pub async fn execute(self, client: &Client, program: &dyn Program) -> anyhow::Result<()> {
        let name = &self.target.name;
        let (namespace, host) = futures::try_join!(name.find(client), Host::read(client))?;
        ensure!(
            namespace
                .iter()
                .all(|it| it["metadata"]["deletionTimestamp"].is_null()),
            "{name} is being deleted: `kagero tenant delete {name}` waits for that"
        );
        let stored = name.record(client).await?;
        let (record, plan) = self.options.merge(stored.clone(), &host)?;
        if stored
            .as_ref()
            .is_none_or(|it| it.1.settings != plan.settings)
        {
            program
                .check_settings(&plan.settings)
                .map_err(|problem| anyhow!("the members' settings: {problem}"))?;
            check_store_is_free(client, name, &record).await?;
        }
        let (secret, new_secret) =
            self.choose_secret(name.secret(client).await?, record.is_founded)?;
        let mut tenant = Tenant {
            name: name.clone(),
            secret,
            record,
            plan,
        };
        if self.options.manifests.is_some() {
            add_ons::check(&tenant)?;
        }

        if namespace.is_none() {
            // Of two commands at once, the second fails here.
            let created = client
                .post("/api/v1/namespaces", &template::namespace(name))
                .await;
            created.with_context(|| format!("creating the namespace {}", name.namespace()))?;
        }
        let rollout = self.target.rollout(client, &host);
        let start = async {
            if let Some(text) = new_secret {
                let secret = template::secret(name, SECRET, json!({SECRET: text}));
                client.post(&name.path("secrets"), &secret).await?;
            }
            if tenant.record.image.is_empty() {
                tenant.record.image = push_program(client, name, program).await?;
            }
            let mut current = tenant.clone();
            if let Some(stored) = stored {
                (current.record, current.plan) = stored;
            }
            rollout
                .run(current, &mut tenant, &self.options.replace)
                .await
        };
        let ports = match start.await {
            Err(error) if namespace.is_none() => {
                let removed = delete::remove(client, name).await;
                removed.with_context(|| format!("{error:#}; cleaning up failed too"))?;
                return Err(error.context(format!("{name} was not created")));
            }
            result => result?,
        };
        hand_over(&rollout, &mut tenant, &ports).await?;
        if namespace.is_none() && self.tenant_secret.is_some() {
            warn_if_not_restored(&tenant, rollout.timeout).await?;
        }
        rollout.wait_for_nested(&tenant, &ports).await?;
        if self.options.manifests.is_some() {
            add_ons::await_outcome(&tenant, rollout.timeout).await?;
        }
        Ok(())
    }

    /// The tenant's secret, and its text if it is not stored yet.
    pub fn choose_secret(
        &self,
        stored: Option<ClusterSecret>,
        is_founded: bool,
    ) -> anyhow::Result<(ClusterSecret, Option<String>)> {
        let name = &self.target.name;
        let Some(path) = &self.tenant_secret else {
            if let Some(secret) = stored {
                return Ok((secret, None));
            }
            ensure!(!is_founded, name.lost_secret());
            let text = ClusterSecret::generate(Entropy::from_system().bytes()) + "\n";
            return Ok((ClusterSecret::parse(&text)?, Some(text)));
        };
        let origin = || format!("--tenant-secret {}", path.display());
        let text = text_file::read(path).with_context(origin)?;
        let given = ClusterSecret::parse(&text).with_context(origin)?;
        let Some(secret) = stored else {
            return Ok((given, Some(text)));
        };
        ensure!(
            secret.fingerprint() == given.fingerprint(),
            "{}: {name} has another secret; leave out this flag",
            origin()
        );
        Ok((secret, None))
    }
}

/// Ends the rollout, and only then prints the kubeconfig: nobody must store anything while a member may found a cluster.
async fn hand_over(
    rollout: &Rollout<'_>,
    tenant: &mut Tenant,
    ports: &Ports,
) -> anyhow::Result<()> {
    let Rollout {
        client, host, name, ..
    } = *rollout;
    let servers = address::candidates(&tenant.record, host, ports, &client.current_address());
    let server = address::find_server(&tenant.secret, &servers).await;
    tenant
        .record
        .server
        .clone_from(server.as_ref().unwrap_or(&servers[0]));
    rollout.commit(tenant, ports).await?;

    let record = &tenant.record;
    let credentials = Credentials::issue(
        &tenant.secret,
        "admin",
        &[ADMINS.to_owned()],
        KUBECONFIG_VALIDITY,
    )?;
    print(kubeconfig::render(
        &name.namespace(),
        &record.server,
        &credentials,
    ));
    let members: Vec<_> = record.members.iter().map(|it| &it.pod).collect();
    let progress = Pods::read(client, name)
        .await?
        .progress(&members, members.len());
    if let Progress::Waiting(cause) | Progress::Failed(cause) = progress {
        print_stderr(format_args!(
            "warning: {cause}. If its machine is lost, use --replace"
        ));
    }
    for warning in warnings(record) {
        print_stderr(format_args!("warning: {warning}"));
    }
    let server = server.with_context(|| {
        format!("{name} exists, but does not answer this machine. Open its port in the host's firewall, or repeat with --address IP")
    })?;
    print_stderr(format_args!(
        "{name} answers at https://{server}. To add a machine: kagero tenant token {name}"
    ));
    Ok(())
}

pub fn warnings(record: &Record) -> impl Iterator<Item = &'static str> {
    let is_redundant = record.size > 1 && record.is_spread;
    let all = [
        (
            record.snapshots.is_none(),
            "the tenant has no backups: add --snapshots",
        ),
        (
            !is_redundant,
            "its control plane depends on one machine; only three members on three machines outlast the loss of one",
        ),
        (
            is_redundant && record.door == Door::Machines && record.address.is_none(),
            "the kubeconfig names one machine; if that is lost, use the same port of another. With `api-address` on the host, the address moves",
        ),
        (
            record.nested > 0,
            "nested nodes are privileged: the tenant's administrators can take over the host",
        ),
    ];
    all.into_iter()
        .filter_map(|(applies, warning)| applies.then_some(warning))
}

/// A mistyped path is an empty store, which gives an empty tenant.
async fn warn_if_not_restored(tenant: &Tenant, timeout: Duration) -> anyhow::Result<()> {
    let Some(url) = &tenant.record.snapshots else {
        return Ok(());
    };
    let name = &tenant.name;
    let client = address::client(&tenant.secret, &tenant.record.server)?.with_timeout(timeout);
    if client.get(status::PATH).await?["epoch"] == 0 {
        print_stderr(format_args!(
            "warning: {url} had no snapshot, so {name} is empty"
        ));
    }
    Ok(())
}

/// A second cluster at one URL would save nothing.
async fn check_store_is_free(client: &Client, name: &Name, record: &Record) -> anyhow::Result<()> {
    let Some(url) = &record.snapshots else {
        return Ok(());
    };
    for (namespace, other) in Record::all(client).await? {
        ensure!(
            namespace == name.namespace()
                || !other.is_ok_and(|it| it.snapshots == record.snapshots),
            "--snapshots {url} belongs to {namespace}: give each tenant a path of its own"
        );
    }
    Ok(())
}

async fn push_program(
    client: &Client,
    name: &Name,
    program: &dyn Program,
) -> anyhow::Result<String> {
    let package = program
        .package()
        .context("making an image of this program")?;
    let image = concat!("kagero:", env!("CARGO_PKG_VERSION"));
    push::push(client, &name.namespace(), image, &package).await
}

#[derive(Args, Debug)]
pub struct UpgradeArgs {
    #[command(flatten)]
    target: Target,
    /// Image whose entry point is Kagero [default: this program, pushed to the host]
    #[arg(long, value_name = "IMAGE", value_parser = parse_image)]
    image: Option<String>,
}

impl UpgradeArgs {
    pub async fn execute(self, client: &Client, program: &dyn Program) -> anyhow::Result<()> {
        let name = &self.target.name;
        let (current, host) = futures::try_join!(Tenant::load(client, name), Host::read(client))?;
        let mut tenant = current.clone();
        tenant.record.image = match &self.image {
            Some(image) => image.clone(),
            None => push_program(client, name, program).await?,
        };
        let rollout = self.target.rollout(client, &host);
        let ports = rollout.run(current.clone(), &mut tenant, &[]).await?;
        rollout.commit(&tenant, &ports).await?;
        rollout.wait_for_nested(&tenant, &ports).await?;
        let (old, new) = (&current.record.image, &tenant.record.image);
        print(if old == new {
            format!("{name} already runs {new}\n")
        } else {
            format!("{name} runs {new} instead of {old}. Joined machines keep their programs\n")
        });
        Ok(())
    }
}
