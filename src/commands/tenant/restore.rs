//! `kagero tenant restore`. Each step may be repeated, and the record comes last: until then the leader waits.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_client::client::Client;
use kagero_client::outcome::Outcome;
use kagero_client::output::{print, print_stderr};
use kagero_client::wait::{self, Deadline, TimedOut, not_yet};
use kagero_records::tenants::{Phase, TenantObject, TenantStatus};
use kagero_resource::kept_tenants::{KEPT_DAYS, Marker};
use serde_json::{Value, json};

use crate::address::{self, Door};
use crate::create::{Target, check_members};
use crate::kept::keepsake::{Keepsake, remove};
use crate::kept::{Shelf, date, images, uid};
use crate::objects::{CLAIMS, CONFIG_MAPS, NAMESPACES, POLICIES, SECRETS, SERVICES, TENANTS};
use crate::order::{Order, check_host};
use crate::record::{RECORD, SECRET, Stored, Tenant};
use crate::{is_deleted, items, name_of, text};

const AWAIT_SECRET: &str = "awaitSecret";

#[derive(Args, Debug)]
pub struct RestoreArgs {
    #[command(flatten)]
    target: Target,
    /// Which one, if several of this name were deleted: see `kagero tenant list --deleted`
    #[arg(long)]
    id: Option<String>,
    /// Go on if a Service has taken one of its ports or its address. It then needs new kubeconfigs
    #[arg(long)]
    new_address: bool,
}

impl RestoreArgs {
    pub async fn execute(self, client: &Client) -> anyhow::Result<()> {
        let (name, order) = (&self.target.name, self.target.order(client));
        check_host(client).await?;
        Box::pin(await_deletion(&order)).await?;
        let mut shelf = Shelf::read(client, name).await?;
        let (id, marker) = choose(&shelf, self.id.as_deref())?;
        let plan = Return::prepare(&shelf, id, marker, self.new_address);
        let plan = Box::pin(plan).await?;
        let (has_moved, source) = (plan.has_moved, plan.source());
        Box::pin(plan.await_leader(&shelf, order.deadline())).await?;
        Box::pin(plan.carry_out(&mut shelf)).await?;

        // The record says that the tenant has served, so no member founds an empty cluster: an answer is the old state.
        let answer = async {
            let spec = order.read().await?.with_context(|| name.unknown())?.1.spec;
            order.carry_out(Some(&spec), spec.clone()).await?;
            let tenant = Tenant::load(client, name).await?;
            let (server, answer) = address::reach(client, &tenant, order.deadline()).await?;
            answer.with_context(|| name.unreachable())?;
            anyhow::Ok((tenant, server))
        };
        let (tenant, server) = Box::pin(answer).await.with_context(|| {
            format!("{name} is not back yet; it never starts empty. Fix the cause, and run `kagero tenant set {name}`")
        })?;
        print(format!(
            "restored {name} {source}. It answers at https://{server}\n"
        ));
        if has_moved {
            print_stderr(format_args!(
                "warning: its address has changed: run `kagero tenant kubeconfig {name}`, and the line of `kagero tenant token {name}` on its machines"
            ));
        }
        let mut outcome = Outcome::default();
        check_members(&tenant, &await_members(&order).await?, &mut outcome);
        let nested = order.wait_for_nested().await;
        outcome.check("its nested nodes", nested, "See `kagero tenant list`");
        outcome.finish()
    }
}

/// A command that follows a deletion at once finds the old namespace.
async fn await_deletion(order: &Order<'_>) -> anyhow::Result<()> {
    let name = order.name;
    wait::until(order.deadline(), async || {
        let (object, namespace) = (order.read().await?, name.find(order.client).await?);
        let shelf = Shelf::read(order.client, name).await?;
        let is_ending = match (&object, &namespace) {
            (Some((object, _)), _) if is_deleted(object) => true,
            (_, Some(namespace)) if is_deleted(namespace) => true,
            (None, Some(namespace)) => shelf.of_namespace(namespace).is_some(),
            (_, None) => shelf.deleted().len() < shelf.markers.len(),
            _ => false,
        };
        if is_ending {
            return not_yet(format!(
                "{name} is still being deleted: see `kubectl get pods -o wide -n {}`",
                name.namespace()
            ));
        }
        Ok(())
    })
    .await
}

/// The status once all members are ready, or when the time is over. A majority serves sooner.
async fn await_members(order: &Order<'_>) -> anyhow::Result<TenantStatus> {
    let read = async || {
        let (_, tenant) = order.read().await?.with_context(|| order.name.unknown())?;
        anyhow::Ok(tenant.status)
    };
    let whole = wait::until(order.deadline(), async || match read().await? {
        status if status.ready_members < status.members => not_yet("not all members are ready"),
        status => Ok(status),
    });
    match whole.await {
        Err(error) if error.is::<TimedOut>() => read().await,
        result => result,
    }
}

/// Never guesses: the newest may be an empty namesake.
pub fn choose(shelf: &Shelf<'_>, id: Option<&str>) -> anyhow::Result<(String, Marker)> {
    let (name, mut deleted) = (shelf.name, shelf.deleted());
    ensure!(
        !deleted.is_empty(),
        "there is no deleted tenant {name}: see `kagero tenant list --deleted`. One is kept for {KEPT_DAYS} days"
    );
    let all = deleted.iter();
    let all: Vec<_> = all
        .map(|(id, it)| format!("{id} (deleted {})", date(it.deleted())))
        .collect();
    deleted.retain(|it| id.is_none_or(|id| it.0 == id));
    match deleted[..] {
        [(id, marker)] => Ok((id.clone(), marker.clone())),
        _ => bail!(
            "choose one of the deleted tenants {name} with --id: {}",
            all.join(", ")
        ),
    }
}

/// A return that has passed its checks.
pub struct Return {
    id: String,
    marker: Marker,
    /// Its Secrets have their data, and it has only the claims whose disks exist.
    keepsake: Keepsake,
    /// How many members have a disk with the state, and how many there are.
    disks: (usize, usize),
    has_moved: bool,
}

impl Return {
    /// Writes nothing.
    pub async fn prepare(
        shelf: &Shelf<'_>,
        id: String,
        marker: Marker,
        may_move: bool,
    ) -> anyhow::Result<Self> {
        let (name, cluster) = (shelf.name, shelf.cluster());
        let own = name.objects(cluster.api);
        let is_repeated =
            (name.find(cluster.api).await?.iter()).any(|it| uid(it) == marker.namespace_uid);
        ensure!(
            is_repeated || own.get(CONFIG_MAPS, RECORD).await?.is_none(),
            "another tenant has the name {name}: first run `kagero tenant delete {name}`, and then repeat this with --id {id}"
        );
        let keepsake = shelf.read_keepsake(&id).await?;
        let keepsake = keepsake.filter(|it| it.secrets.iter().any(|it| name_of(it) == SECRET));
        let mut keepsake = keepsake.with_context(|| {
            format!("the host has no copy of the secret of {name}. With your own: kagero tenant create {name} --tenant-secret FILE --snapshots URL --env-file FILE")
        })?;
        for secret in &mut keepsake.secrets {
            *secret = shelf.read_secret(&id, secret).await?;
            let present = own.get(SECRETS, name_of(secret)).await?;
            ensure!(
                name_of(secret) != SECRET || present.is_none_or(|it| it["data"] == secret["data"]),
                "the Secret {}/{SECRET} is not that of the deleted tenant: delete it, also in Git",
                own.namespace
            );
        }
        let mut stored = Stored::of(&keepsake.record)?;
        name.check_store_is_free(&cluster, &stored.record).await?;

        let mut claims = Box::pin(shelf.claims_for(&keepsake.places)).await?;
        let disks = (claims.len(), stored.record.members.len());
        ensure!(
            disks.0 > 0 || stored.record.snapshots.is_some(),
            "{name} cannot return: its members' disks are gone or empty, and it had no --snapshots. Bring back their machines, and run `kagero tenant restore {name} --id {id}` when `kubectl get pv` lists such a disk. One that has outlived its volume appears within 5 minutes, as found-…"
        );
        for claim in keepsake.claims {
            if claims.iter().any(|it| name_of(it) == name_of(&claim)) {
                continue;
            }
            if shelf.has_volume(&claim).await? {
                claims.push(claim);
            } else {
                let claim = name_of(&claim);
                print_stderr(format_args!("warning: the disk of {claim} is gone"));
            }
        }
        keepsake.claims = claims;
        let mut others = cluster.list(SERVICES).await?;
        others.retain(|it| it["metadata"]["namespace"] != own.namespace);
        let taken = give_way(&mut keepsake.services, &mut stored.record.door, &others);
        // Without the ports, which the leader reads from the Services.
        keepsake.record["data"] = stored.to_data();
        let plan = Self {
            id,
            marker,
            keepsake,
            disks,
            has_moved: !taken.is_empty(),
        };
        ensure!(
            may_move || taken.is_empty(),
            "nothing was changed, because {}. Delete that Service for a moment, or add --new-address",
            Vec::from_iter(taken).join(", and ")
        );
        Ok(plan)
    }

    pub fn source(&self) -> String {
        match (self.disks, &self.marker.snapshots) {
            ((0, _), Some(url)) => {
                format!("from its last snapshot in {url}, without later writes and revocations")
            }
            ((kept, all), _) if kept < all => format!("from {kept} of its {all} disks"),
            _ => "from its disks".to_owned(),
        }
    }

    /// Makes the Tenant, and waits until the leader holds it back. One of c41cf81e would found an empty tenant in the
    /// place of the kept one, so the Tenant awaits its secret meanwhile.
    pub async fn await_leader(&self, shelf: &Shelf<'_>, deadline: Deadline) -> anyhow::Result<()> {
        let (name, cluster) = (shelf.name, shelf.cluster());
        if name
            .objects(cluster.api)
            .get(CONFIG_MAPS, RECORD)
            .await?
            .is_some()
        {
            return Ok(());
        }
        let mut tenant = self.keepsake.tenant.clone();
        tenant["spec"][AWAIT_SECRET] = true.into();
        cluster.ensure(TENANTS, tenant).await?;
        let read = async || {
            let object = cluster.get(TENANTS, name.as_str()).await?;
            let tenant: TenantObject =
                serde_json::from_value(object.with_context(|| name.unknown())?)?;
            anyhow::Ok(tenant.status.phase)
        };
        let phase = wait::until(deadline, async || match read().await? {
            Some(phase) => Ok(phase),
            None => not_yet("the host's leader has not seen the Tenant"),
        });
        ensure!(
            phase.await? == Phase::Waiting,
            "{name} stays deleted, because the host's leader would found an empty tenant: upgrade the host first. If you have done that, run `kagero tenant delete {name}`, and repeat this"
        );
        Ok(())
    }

    pub async fn carry_out(self, shelf: &mut Shelf<'_>) -> anyhow::Result<()> {
        let (name, cluster, keepsake) = (shelf.name, shelf.cluster(), self.keepsake);
        let own = name.objects(cluster.api);
        // Git may have made it anew, without the fields that commands had set.
        let present = cluster.get(TENANTS, name.as_str()).await?;
        let mut spec = keepsake.tenant["spec"].clone();
        overlay(&mut spec, &present.unwrap_or_default()["spec"]);
        spec[AWAIT_SECRET] = keepsake.tenant["spec"][AWAIT_SECRET].clone();
        cluster
            .merge(TENANTS, name.as_str(), json!({"spec": spec}))
            .await?;
        let labels = json!({"metadata": {"labels": keepsake.namespace["metadata"]["labels"]}});
        cluster.ensure(NAMESPACES, keepsake.namespace).await?;
        let namespace = cluster.merge(NAMESPACES, &own.namespace, labels).await?;
        // The leader gives each claim the volume that the marker has.
        let volume_of = |claim: &Value| {
            let volume = claim["spec"]["volumeName"].as_str()?;
            Some((name_of(claim).to_owned(), volume.to_owned()))
        };
        let volumes: BTreeMap<_, _> = keepsake.claims.iter().filter_map(volume_of).collect();
        for (claim, volume) in &self.marker.volumes {
            if volumes.get(claim) != Some(volume) {
                shelf.release(&self.id, volume).await?;
            }
        }
        let marker = Marker {
            namespace_uid: uid(&namespace).to_owned(),
            volumes,
            ..self.marker
        };
        shelf.put(&self.id, marker).await?;

        for image in &keepsake.images {
            images::put_back(cluster.api, image, &namespace).await?;
        }
        for (kind, objects) in [
            (SERVICES, keepsake.services),
            (POLICIES, keepsake.policies),
            (CLAIMS, keepsake.claims),
            (SECRETS, keepsake.secrets),
            (CONFIG_MAPS, vec![keepsake.record]),
        ] {
            for object in objects {
                own.ensure(kind, object).await.with_context(|| {
                    format!("the return of {name} is unfinished: fix this, and repeat the command")
                })?;
            }
        }
        Ok(())
    }
}

/// Takes out of `services` and `door` what `others` have taken. Returns those losses that clients notice.
fn give_way(services: &mut [Value], door: &mut Door, others: &[Value]) -> BTreeSet<String> {
    let mut taken = BTreeSet::new();
    let title = |it: &Value| {
        let namespace = text(&it["metadata"]["namespace"]);
        format!("the Service {namespace}/{}", name_of(it))
    };
    if let Door::Own(Some(address)) = *door {
        let holder = others.iter().find(|it| {
            let granted = items(&it["status"]["loadBalancer"]["ingress"]);
            granted.iter().any(|it| it["ip"] == address.to_string())
        });
        if let Some(holder) = holder {
            taken.insert(format!("{} has its address {address}", title(holder)));
            *door = Door::Own(None);
        }
    }
    for service in services {
        let spec = &mut service["spec"];
        let mut addresses = others
            .iter()
            .flat_map(|it| items(&it["spec"]["clusterIPs"]));
        if addresses.any(|it| items(&spec["clusterIPs"]).contains(it)) {
            remove(Some(spec), "clusterIP");
            remove(Some(spec), "clusterIPs");
        }
        for port in spec["ports"].as_array_mut().into_iter().flatten() {
            let Some(number) = port["nodePort"].as_i64() else {
                continue;
            };
            let holder = others.iter().find(|it| {
                let mut ports = items(&it["spec"]["ports"]).iter();
                ports.any(|it| it["nodePort"] == number)
                    || it["spec"]["healthCheckNodePort"] == number
            });
            if let Some(holder) = holder {
                taken.insert(format!("{} has its port {number}", title(holder)));
                remove(Some(port), "nodePort");
            }
        }
    }
    taken
}

/// Gives `base` all values of `newer`, and keeps its other members.
fn overlay(base: &mut Value, newer: &Value) {
    match newer.as_object().filter(|_| base.is_object()) {
        Some(members) => members
            .iter()
            .for_each(|(key, value)| overlay(&mut base[key], value)),
        None if newer.is_null() => {}
        None => base.clone_from(newer),
    }
}
