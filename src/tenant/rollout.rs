//! [`Rollout`]: brings a tenant's members to another state, or back to the old one.
//!
//! Every step is in the record before it is made, so an interrupted command can be repeated.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use kagero_apply::{Object, Set, SetId};
use kagero_client::backup;
use kagero_client::client::{Client, Patch};
use kagero_client::output::print_stderr;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::gate::Gate;
use crate::host::Host;
use crate::network::Ports;
use crate::pods::{POLL_INTERVAL, Pods, Progress};
use crate::record::{Member, Name, ROLE_LABEL, Tenant, found};
use crate::template::{self, MEMBER, MEMBER_LABEL, PLAN, TRIAL, claim_name, member_name};
use crate::{address, digest, items, text};

/// About the time of an election on the host.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub struct Rollout<'a> {
    pub client: &'a Client,
    pub host: &'a Host,
    pub name: &'a Name,
    /// For each step.
    pub timeout: Duration,
}

impl Rollout<'_> {
    /// Makes the members what `wanted` describes, and notes them there. Those in `replaced` get new disks. The caller
    /// ends the rollout with [`Self::commit`].
    pub async fn run(
        &self,
        mut current: Tenant,
        wanted: &mut Tenant,
        replaced: &[usize],
    ) -> anyhow::Result<Ports> {
        let pods = Pods::read(self.client, self.name).await?;
        let old = current.record.members.clone();
        let ready: Vec<_> = old.iter().map(|it| pods.is_ready(&it.pod)).collect();
        check_replacement(&ready, replaced, current.record.snapshots.is_some())?;
        if current.record.image != wanted.record.image {
            let trial = self.try_image(wanted).await;
            trial.with_context(|| {
                format!(
                    "nothing was changed, because {} does not run",
                    wanted.record.image
                )
            })?;
        }
        self.store_plan(wanted).await?;
        let ports = self.open_ports(&mut current).await?;
        wanted.record.door = current.record.door;
        // An interrupted command may have added members.
        wanted.record.size = wanted.record.size.max(old.len());
        let member = |index: usize| {
            let disk = old
                .get(index)
                .map_or(1, |it| it.disk + u32::from(replaced.contains(&index)));
            template::member(wanted, self.host, &ports, index, disk)
        };
        let new: Vec<_> = (0..wanted.record.size).map(member).collect();

        let former = current.record.fallback().to_vec();
        wanted.record.settled.clone_from(&new);
        wanted.record.members = new;
        wanted.record.is_founded = true;

        let Err(error) = self.advance(&mut current, wanted, &ports, &ready).await else {
            return Ok(ports);
        };
        if !current.record.is_founded {
            return Err(error);
        }
        // An interrupted command may be the reason why a member was not ready.
        let served: Vec<bool> = (0..old.len())
            .map(|index| ready[index] || old[index] != former[index])
            .collect();
        let result = self.go_back(&mut current, &ports, &former, &served).await;
        result.with_context(|| format!("{error:#}; going back failed too"))?;
        let state = if served.contains(&true) {
            "runs as before"
        } else {
            "is unchanged, and still down"
        };
        Err(error.context(format!("{} {state}", self.name)))
    }

    async fn advance(
        &self,
        current: &mut Tenant,
        wanted: &Tenant,
        ports: &Ports,
        ready: &[bool],
    ) -> anyhow::Result<()> {
        let new = &wanted.record.members;
        let gate = Gate::new(self, wanted, ports);
        for step in steps(&current.record.members, new, ready) {
            let serving = serving_member(&step, ready);
            if let Some(index) = serving {
                let all: Vec<_> = current.record.members.iter().map(|it| &it.pod).collect();
                // The host knows sooner than the tenant that it is taking a member away.
                let waited = self.wait(&all, all.len()).await;
                waited.context("a member restarts only while all are ready; for a lost machine, use `create --replace`")?;
                gate.wait_until_spared(index, all.len()).await?;
            }
            self.change(current, ports, &step, new).await?;
            let changed: Vec<_> = step.iter().map(|index| &new[*index].pod).collect();
            self.wait(&changed, changed.len()).await?;
            if let Some(index) = serving {
                gate.wait_until_back(index).await?;
            }
        }
        // Members that an interrupted command has changed were in no step.
        let was_down = !ready.contains(&true);
        let unproven = new
            .iter()
            .filter(|it| was_down || !current.record.settled.contains(it));
        let unproven: Vec<_> = unproven.map(|it| &it.pod).collect();
        self.wait(&unproven, unproven.len()).await?;
        if current.record.plan != wanted.record.plan {
            self.check_store(wanted, ports).await?;
        }
        Ok(())
    }

    /// A member joins a running tenant without asking the object store, but would wait for it after a reboot.
    async fn check_store(&self, tenant: &Tenant, ports: &Ports) -> anyhow::Result<()> {
        let Some(url) = &tenant.record.snapshots else {
            return Ok(());
        };
        let host_server = self.client.current_address();
        let servers = address::candidates(&tenant.record, self.host, ports, &host_server);
        let server = address::find_server(&tenant.secret, &servers).await?;
        let client = address::client(&tenant.secret, &server)?.with_timeout(self.timeout);
        let list = client.get(backup::LIST_PATH).await;
        list.with_context(|| {
            format!("the members cannot use {url}; correct --snapshots or --env-file")
        })?;
        Ok(())
    }

    /// Makes the members the `former` ones, and waits for those that have `served`.
    async fn go_back(
        &self,
        current: &mut Tenant,
        ports: &Ports,
        former: &[Member],
        served: &[bool],
    ) -> anyhow::Result<()> {
        if current.record.members.len() > former.len() {
            current.record.members.truncate(former.len());
            self.apply(current, Some(ports)).await?;
        }
        let pods = Pods::read(self.client, self.name).await?;
        let ready: Vec<_> = current
            .record
            .members
            .iter()
            .map(|it| pods.is_ready(&it.pod))
            .collect();
        let gate = Gate::new(self, current, ports);
        for step in steps(&current.record.members, former, &ready) {
            if let Some(index) = serving_member(&step, &ready) {
                gate.wait_until_spared(index, former.len()).await?;
            }
            self.change(current, ports, &step, former).await?;
            let awaited = step.iter().filter(|index| served[**index]);
            let awaited: Vec<_> = awaited.map(|index| &former[*index].pod).collect();
            self.wait(&awaited, awaited.len()).await?;
        }
        self.remove_unused_claims(current).await
    }

    /// Stores the new options, and removes what only the old ones needed.
    pub async fn commit(&self, tenant: &Tenant, ports: &Ports) -> anyhow::Result<()> {
        self.apply(tenant, Some(ports)).await?;
        self.remove_others("secrets", PLAN, std::slice::from_ref(&tenant.record.plan))
            .await?;
        self.remove_unused_claims(tenant).await?;
        self.make_durable(tenant).await
    }

    /// A host that does not sync its writes saves them at once only when a volume changes. Without this, a power cut
    /// within a minute would take back an upgrade, or let a member found a cluster again.
    async fn make_durable(&self, tenant: &Tenant) -> anyhow::Result<()> {
        let claims = self
            .client
            .get(&self.name.path("persistentvolumeclaims"))
            .await?;
        let mut claims = items(&claims["items"]).iter();
        let bound = claims.find(|it| {
            it["status"]["phase"] == "Bound" && it["metadata"]["deletionTimestamp"].is_null()
        });
        if let Some(claim) = bound {
            let path = format!(
                "/api/v1/persistentvolumes/{}",
                text(&claim["spec"]["volumeName"])
            );
            let note = json!({"kagero.dev/tenant-record": digest(&json!(tenant.record))});
            let patch = json!({"metadata": {"annotations": note}});
            self.client.patch(&path, Patch::Merge, &patch).await?;
        }
        Ok(())
    }

    pub async fn wait_for_nested(&self, tenant: &Tenant, ports: &Ports) -> anyhow::Result<()> {
        let pod = template::nested_pod(tenant, ports);
        let waited = self.wait(&[&pod], tenant.record.nested.into()).await;
        waited.with_context(|| format!("{} serves, but not all its nested nodes do", self.name))
    }

    async fn try_image(&self, tenant: &Tenant) -> anyhow::Result<()> {
        let pod = template::trial(tenant);
        self.remove_pod(TRIAL).await?;
        self.client.post(&self.name.path("pods"), &pod).await?;
        let result = self.wait(&[&pod], 1).await;
        result.and(self.remove_pod(TRIAL).await)
    }

    async fn store_plan(&self, tenant: &Tenant) -> anyhow::Result<()> {
        let mut secret =
            template::secret(self.name, &tenant.record.plan, json!(tenant.plan.to_data()));
        secret["immutable"] = json!(true);
        match self
            .client
            .post(
                &self.name.path("secrets"),
                &template::with_role(PLAN, secret),
            )
            .await
        {
            Err(error) if error.code() != Some(409) => Err(error).context("storing the settings"),
            _ => Ok(()),
        }
    }

    /// Applies the tenant as it is, with the Services whose ports and address the members must know.
    async fn open_ports(&self, tenant: &mut Tenant) -> anyhow::Result<Ports> {
        let mut ports = Ports::read(self.client, self.name).await?;
        if ports.is_none() {
            self.apply(tenant, None).await?;
            ports = Ports::read(self.client, self.name).await?;
        }
        let ports = ports.context("the host gave the tenant's Services no node ports")?;
        tenant.record.door = tenant.record.door.on(self.host);
        self.apply(tenant, Some(&ports)).await?;
        tenant.record.door = tenant.record.door.settle(self.client, self.name).await?;
        Ok(ports)
    }

    /// Makes the members of `step` those of `target`.
    async fn change(
        &self,
        tenant: &mut Tenant,
        ports: &Ports,
        step: &[usize],
        target: &[Member],
    ) -> anyhow::Result<()> {
        let members = &mut tenant.record.members;
        let mut moved = Vec::new();
        for &index in step {
            let next = &target[index];
            if let Some(member) = members.get_mut(index) {
                print_stderr(format_args!("restarting {}", member_name(index)));
                moved.extend((member.disk != next.disk).then(|| json!(member_name(index))));
                member.clone_from(next);
            } else {
                members.push(next.clone());
            }
        }
        let before = Pods::read(self.client, self.name).await?;
        self.apply(tenant, Some(ports)).await?;
        // A Deployment would wait for a lost machine to confirm the end of its pod.
        for pod in before.0.iter().map(|pod| &pod["metadata"]) {
            if moved.contains(&pod["labels"][MEMBER_LABEL]) {
                self.remove_pod(text(&pod["name"])).await?;
            }
        }
        Ok(())
    }

    async fn apply(&self, tenant: &Tenant, ports: Option<&Ports>) -> anyhow::Result<()> {
        let namespace = self.name.namespace();
        let objects = template::objects(tenant, self.host, ports).into_iter();
        let objects = objects.map(|it| Ok(Object::new(format!("tenant {}", self.name), it)?));
        let set = Set::new(
            SetId::new(&namespace, "kagero-tenant"),
            &namespace,
            objects.collect::<anyhow::Result<_>>()?,
        )?;
        // A tenant that has lost a Service keeps its pods.
        let is_partial = ports.is_none();
        let set = set.sparing(move |_| is_partial);
        let deadline = Instant::now() + self.timeout;
        let report = loop {
            match kagero_apply::apply(self.client, &set).await {
                Err(error) if error.is_temporary() && Instant::now() < deadline => {
                    sleep(RETRY_INTERVAL).await;
                }
                result => break result?,
            }
        };
        for warning in report.warnings {
            print_stderr(format_args!("warning: {warning}"));
        }
        Ok(())
    }

    async fn wait(&self, templates: &[&Value], count: usize) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let progress = match Pods::read(self.client, self.name).await {
                Ok(pods) => pods.progress(templates, count),
                Err(error) => Progress::Waiting(error.to_string()),
            };
            match progress {
                Progress::Done => return Ok(()),
                Progress::Failed(cause) => bail!(cause),
                Progress::Waiting(cause) if Instant::now() >= deadline => {
                    bail!(
                        "after {} s (--timeout): {cause}{}",
                        self.timeout.as_secs(),
                        self.last_words(templates).await
                    )
                }
                Progress::Waiting(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The end of the log of a pod that runs but is not ready, if there is one. It says what the node waits for.
    async fn last_words(&self, templates: &[&Value]) -> String {
        let log = async {
            let pods = Pods::read(self.client, self.name).await.ok()?;
            let mut all = templates.iter().flat_map(|it| pods.of(it));
            let pod = all.find(|it| !crate::is_ready(it) && it["status"]["phase"] == "Running")?;
            let name = text(&pod["metadata"]["name"]);
            let log = self
                .client
                .text(&self.name.path(&format!("pods/{name}/log?tailLines=5")))
                .await
                .ok()?;
            Some(format!(
                "; the log of {name} ends with:\n{}",
                log.trim_end()
            ))
        };
        log.await.unwrap_or_default()
    }

    async fn remove_pod(&self, pod: &str) -> anyhow::Result<()> {
        let path = self.name.path(&format!("pods/{pod}?gracePeriodSeconds=0"));
        found(self.client.delete(&path).await)?;
        Ok(())
    }

    async fn remove_unused_claims(&self, tenant: &Tenant) -> anyhow::Result<()> {
        let members = tenant.record.members.iter().enumerate();
        let members = members.chain(tenant.record.settled.iter().enumerate());
        let used: Vec<_> = members
            .map(|(index, it)| claim_name(index, it.disk))
            .collect();
        self.remove_others("persistentvolumeclaims", MEMBER, &used)
            .await
    }

    async fn remove_others(
        &self,
        resource: &str,
        role: &str,
        used: &[String],
    ) -> anyhow::Result<()> {
        let path = self.name.path(resource);
        let list = self
            .client
            .get(&format!("{path}?labelSelector={ROLE_LABEL}%3D{role}"))
            .await?;
        for name in items(&list["items"])
            .iter()
            .map(|it| text(&it["metadata"]["name"]))
        {
            if !used.iter().any(|it| it == name) {
                found(self.client.delete(&format!("{path}/{name}")).await)?;
            }
        }
        Ok(())
    }
}

/// The members that change together, in order: all that do not serve anyway, each of the others, all new ones.
pub fn steps(old: &[Member], new: &[Member], ready: &[bool]) -> Vec<Vec<usize>> {
    let changed = (0..old.len()).filter(|index| old[*index] != new[*index]);
    let (serving, idle): (Vec<_>, Vec<_>) = changed.partition(|index| ready[*index]);
    let mut steps = vec![idle];
    steps.extend(serving.into_iter().map(|index| vec![index]));
    steps.push((old.len()..new.len()).collect());
    steps.retain(|step| !step.is_empty());
    steps
}

/// The member of a step that serves. Such a member has a step to itself.
fn serving_member(step: &[usize], ready: &[bool]) -> Option<usize> {
    step.iter()
        .copied()
        .find(|index| ready.get(*index) == Some(&true))
}

/// Refuses to give up disks unless the state is somewhere else.
pub fn check_replacement(
    ready: &[bool],
    replaced: &[usize],
    has_snapshots: bool,
) -> anyhow::Result<()> {
    let has_survivor = (0..ready.len()).any(|index| ready[index] && !replaced.contains(&index));
    ensure!(
        replaced.is_empty() || has_survivor || has_snapshots,
        "--replace would lose the tenant's state: no other member is ready, and it has no --snapshots. Start its machines, or delete the tenant"
    );
    Ok(())
}
