//! `kagero tenant create`, `set`, `upgrade` and `image`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::{Arg, Args};
use kagero_client::client::Client;
use kagero_client::outcome::Outcome;
use kagero_client::output::{print, print_stderr};
use kagero_client::push::store_nodes_program;
use kagero_client::wait::Deadline;
use kagero_client::{push, status, text_file};
use kagero_protocol::push::PROGRAM_NAME;
use kagero_records::tenants::{Spec, State, TenantStatus};
use kagero_transport::entropy::Entropy;
use kagero_trust::ClusterSecret;
use serde_json::json;

use crate::address::{self, Door};
use crate::credentials::print_kubeconfig;
use crate::host::Host;
use crate::objects::{NAMESPACES, Objects, SECRETS};
use crate::options::{Options, Terms, parse_image, parse_seconds};
use crate::order::{Order, check_host};
use crate::plan::Plan;
use crate::pods::Pods;
use crate::record::{Name, Record, SECRET, Stored, Tenant};
use crate::resolve::{adopt, resolve};
use crate::rollout::check_replacement;
use crate::template::{self, INPUTS};
use crate::{Program, add_ons, delete, is_deleted};

/// The namespace of the image that all tenants can name.
const SHARED_IMAGES: &str = "kube-system";

/// The arguments of the commands that change a tenant.
#[derive(Args, Debug)]
pub struct Target {
    /// The tenant
    pub name: Name,
    /// How long to wait for each step, such as a pod's start: 90s or 5m [default: the Tenant's, or 2m]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    timeout: Option<u32>,
}

/// The leader gets it as the Tenant's `timeoutSeconds`.
fn parse_timeout(text: &str) -> Result<u32, &'static str> {
    let seconds = Some(parse_seconds(text)?).filter(|it| *it > 0);
    seconds.ok_or("expected a second or more")
}

impl Target {
    pub fn order<'a>(&'a self, client: &'a Client) -> Order<'a> {
        Order {
            client,
            name: &self.name,
            timeout_seconds: self.timeout,
        }
    }
}

/// What the host has of a tenant.
struct Before {
    /// That of its Tenant, or what its record means.
    spec: Option<Spec>,
    stored: Option<(Record, Plan)>,
}

impl Before {
    async fn read(order: &Order<'_>) -> anyhow::Result<Self> {
        let own = order.name.objects(order.client);
        let (object, stored, ()) =
            futures::try_join!(order.read(), Stored::read(&own), check_host(order.client))?;
        let stored = match stored {
            Some(Stored { record, .. }) => Some((Plan::read(&own, &record.plan).await?, record)),
            None => None,
        };
        let adopted = || {
            stored
                .as_ref()
                .map(|(plan, record)| adopt(Spec::default(), record, plan))
        };
        Ok(Self {
            spec: object.map(|it| it.1.spec).or_else(adopted),
            stored: stored.map(|(plan, record)| (record, plan)),
        })
    }
}

#[derive(Args, Debug)]
pub struct CreateArgs {
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    options: Options,
    /// File with the tenant's secret, to restore it from --snapshots or to open sealed Secrets [default: a new one]
    #[arg(long, value_name = "FILE")]
    tenant_secret: Option<PathBuf>,
}

/// The arguments of `kagero tenant set`.
#[derive(Args, Debug)]
pub struct SetArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    options: Options,
}

impl SetArgs {
    /// Takes the default of a new tenant out of an option's help: what `set` is not given stays as it is.
    pub fn without_default(option: Arg) -> Arg {
        let help = option.get_help().map_or_default(ToString::to_string);
        match (option.get_id().as_str(), help.split_once(" [default: ")) {
            ("members", _) => option
                .help(
                    "3 gives a tenant with one pod of the control plane two more; it cannot shrink",
                )
                .value_name("3"),
            ("timeout", _) | (_, None) => option,
            (_, Some((words, _))) => option.help(words.to_owned()),
        }
    }

    pub async fn execute(self, client: &Client, program: &dyn Program) -> anyhow::Result<()> {
        Tenant::load(client, &self.target.name).await?;
        let create = CreateArgs {
            target: self.target,
            options: self.options,
            tenant_secret: None,
        };
        create.apply(client, program, |_, _| Ok(())).await
    }
}

/// Gets the tenant and its server, once the change is made.
type HandOver = fn(&Tenant, &str) -> anyhow::Result<()>;

impl CreateArgs {
    pub async fn execute(self, client: &Client, program: &dyn Program) -> anyhow::Result<()> {
        self.apply(client, program, print_kubeconfig).await
    }

    async fn apply(
        self,
        client: &Client,
        program: &dyn Program,
        hand_over: HandOver,
    ) -> anyhow::Result<()> {
        let (name, order) = (&self.target.name, self.target.order(client));
        let (cluster, own) = (Objects::of_cluster(client), name.objects(client));
        let (namespace, host, before, stored_secret) = futures::try_join!(
            name.find(client),
            Host::read(client),
            Box::pin(Before::read(&order)),
            name.secret(&own)
        )?;
        ensure!(
            !namespace.iter().any(is_deleted),
            "{name} is being deleted: `kagero tenant delete {name}` waits for that"
        );
        let mut spec = before.spec.clone().unwrap_or_default();
        let old_inputs = Plan::read_inputs(&own, &spec).await?;
        let (mut inputs, stored) = (
            old_inputs.clone(),
            before.stored.as_ref().map(|it| (&it.0, &it.1)),
        );
        self.options.merge(
            &mut spec,
            &mut inputs,
            stored.map_or(&[], |it| &it.0.members),
        )?;
        // The leader checks the same, but only after something was written.
        let resolved = resolve(&spec, &inputs, stored, &host)?;
        if stored.is_none_or(|it| it.1.settings != resolved.plan.settings) {
            program
                .check_settings(&resolved.plan.settings)
                .map_err(|problem| anyhow!("the members' settings: {problem}"))?;
            name.check_store_is_free(&cluster, &resolved.record).await?;
        }
        if let Some((record, _)) = stored {
            check_replacement(record, &Pods::read(&own).await?, &resolved.replaced())?;
        }
        let (secret, new_secret) = self.choose_secret(stored_secret, stored.is_some())?;
        if self.options.manifests.is_some() {
            add_ons::check(&inputs.manifests, &secret)?;
        }

        let is_new = namespace.is_none() && before.spec.is_none();
        if namespace.is_none() {
            // Of two commands at once, the second fails here.
            let created = cluster.create(NAMESPACES, template::namespace(name)).await;
            created.with_context(|| format!("creating the namespace {}", name.namespace()))?;
        }
        let start = async {
            if let Some(text) = new_secret {
                own.create(
                    SECRETS,
                    template::secret(name, SECRET, json!({SECRET: text})),
                )
                .await?;
            }
            if spec.image.is_empty() {
                spec.image = store_nodes_program(client, &name.namespace()).await?;
            }
            if inputs != old_inputs {
                spec.secret_name = store_inputs(&own, name, &inputs).await?;
            }
            Box::pin(order.change(self.options.consent(), before.spec.as_ref(), spec.clone())).await
        };
        let status = match Box::pin(start).await {
            Err(error) if is_new => {
                let deadline = Deadline::after(Duration::from_secs(delete::WAIT_SECONDS));
                let removed = delete::remove(client, name, deadline).await;
                removed.with_context(|| format!("{error:#}; cleaning up failed too"))?;
                return Err(error.context(format!("{name} was not created")));
            }
            result => result?,
        };
        if inputs != old_inputs {
            own.delete_unused(
                SECRETS,
                INPUTS,
                &[spec.secret_name.as_deref().unwrap_or_default()],
            )
            .await?;
        }
        // Only now: nobody must store anything while a member may found a cluster.
        let tenant = Tenant::load(client, name).await?;
        let server = report(&order, &tenant, &status, hand_over).await?;
        let mut outcome = Outcome::default();
        check_members(&tenant, &status, &mut outcome);
        if stored.is_some_and(|it| it.1.worker_settings() != tenant.plan.worker_settings()) {
            // The tenant can neither change their settings nor tell whether somebody has.
            print_stderr(format_args!(
                "warning: joined machines keep their settings until you run the line of `kagero tenant token {name}` there, with --restart"
            ));
        }
        if is_new && self.tenant_secret.is_some() {
            check_restored(&tenant, &server, order.timeout(), &mut outcome).await?;
        }
        if tenant.record.nested > 0 {
            let nested = order.wait_for_nested().await;
            outcome.check("--nested", nested, "Fix the cause, and repeat the command");
        }
        if self.options.manifests.is_some() {
            outcome.extend(add_ons::await_outcome(&tenant, &server, order.deadline()).await?);
        }
        outcome.finish()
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

/// Returns the name of their Secret.
async fn store_inputs(
    own: &Objects<'_>,
    name: &Name,
    inputs: &Plan,
) -> anyhow::Result<Option<String>> {
    if !inputs.has_inputs() {
        return Ok(None);
    }
    let own_name = format!("{INPUTS}-{}", crate::digest(&json!(inputs.to_data())));
    let secret = template::with_role(INPUTS, template::plan(name, &own_name, inputs));
    own.ensure(SECRETS, secret)
        .await
        .context("storing the files and variables")?;
    Ok(Some(own_name))
}

/// Says how the tenant is, and returns its server.
async fn report(
    order: &Order<'_>,
    tenant: &Tenant,
    status: &TenantStatus,
    hand_over: HandOver,
) -> anyhow::Result<String> {
    let name = &tenant.name;
    let deadline = order.deadline().at_most(address::ADDRESS_WAIT);
    let (server, answer) = address::reach(order.client, tenant, deadline).await?;
    hand_over(tenant, &server)?;
    let health = status
        .health
        .as_ref()
        .filter(|it| matches!(it.state, State::StateFull | State::BackupsFail));
    let all = status
        .warnings
        .iter()
        .chain(health.map(|it| &it.detail))
        .map(String::as_str);
    for warning in all.chain(warnings(&tenant.record).map(|it| -> &str { it })) {
        print_stderr(format_args!("warning: {warning}"));
    }
    answer.with_context(|| name.unreachable())?;
    print_stderr(format_args!(
        "{name} answers at https://{server}. To add a machine: kagero tenant token {name}"
    ));
    Ok(server)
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

pub fn check_members(tenant: &Tenant, status: &TenantStatus, outcome: &mut Outcome) {
    let (name, ready, all) = (&tenant.name, status.ready_members, status.members);
    if ready < all {
        outcome.undone(
            format!("{name} is not whole"),
            format!("{ready} of {all} members are ready"),
            format!(
                "Start their machines. If one is lost: kagero tenant set {name} --replace MEMBER"
            ),
        );
    }
}

/// A mistyped path is an empty store, which gives an empty tenant.
async fn check_restored(
    tenant: &Tenant,
    server: &str,
    timeout: Duration,
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    let Some(url) = &tenant.record.snapshots else {
        return Ok(());
    };
    let name = &tenant.name;
    let client = address::client(&tenant.secret, server)?.with_timeout(timeout);
    if client.get(status::PATH).await?["epoch"] == 0 {
        outcome.undone(
            format!("{name} is empty"),
            format!("{url} had no snapshot"),
            format!("If you meant to restore it, run `kagero tenant delete {name} --forget`, and correct --snapshots. Otherwise it is ready for use"),
        );
    }
    Ok(())
}

#[derive(Args, Debug)]
pub struct ImageArgs {
    /// Push this binary instead, which must be one for Linux and the host's processors
    #[arg(long)]
    local: bool,
}

impl ImageArgs {
    pub async fn execute(self, client: &Client, program: &dyn Program) -> anyhow::Result<()> {
        let image = if self.local {
            let package = program.package();
            let package = package.context("making an image of this binary")?;
            push::push(client, SHARED_IMAGES, PROGRAM_NAME, &package).await?
        } else {
            check_host(client).await?;
            store_nodes_program(client, SHARED_IMAGES).await?
        };
        print(image + "\n");
        Ok(())
    }
}

#[derive(Args, Debug)]
pub struct UpgradeArgs {
    #[command(flatten)]
    target: Target,
    /// Image whose entry point is Kagero [default: the host's binary]
    #[arg(long, value_name = "IMAGE", value_parser = parse_image)]
    image: Option<String>,
    #[command(flatten)]
    terms: Terms,
}

impl UpgradeArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let name = &self.target.name;
        let order = self.target.order(client);
        let (current, before) =
            futures::try_join!(Tenant::load(client, name), Box::pin(Before::read(&order)))?;
        let mut spec = before.spec.clone().with_context(|| name.unknown())?;
        spec.image = match &self.image {
            Some(image) => image.clone(),
            None => store_nodes_program(client, &name.namespace()).await?,
        };
        self.terms.merge(&mut spec);
        let consent = self.terms.consent(self.image.as_deref());
        let status = Box::pin(order.change(consent, before.spec.as_ref(), spec)).await?;
        order.wait_for_nested().await?;
        let (old, new) = (&current.record.image, &status.image);
        print(if old == new {
            format!("{name} already runs {new}\n")
        } else {
            format!("{name} runs {new} instead of {old}. Joined machines keep their binaries\n")
        });
        let mut outcome = Outcome::default();
        check_members(&current, &status, &mut outcome);
        outcome.finish()
    }
}
