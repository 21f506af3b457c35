//! [`Order`]: a command writes a Tenant, and waits until the host's leader has carried it out.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use kagero_client::client::Client;
use kagero_client::output::print_stderr;
use kagero_io::entropy::Entropy;
use kagero_records::tenants::{ATTEMPT, Phase, Spec, TenantObject, TenantStatus};
use kagero_resource::Verb;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::objects::{Objects, STATEFUL_SETS, TENANTS};
use crate::pods::{POLL_INTERVAL, Pods, Progress};
use crate::record::{Name, found};
use crate::template::{self, NESTED};
use crate::{TIMEOUT_SECONDS_DEFAULT, digest, is_deleted, is_ready, name_of};

/// Shorter than that of pods, because one object is cheap to read.
const STATUS_INTERVAL: Duration = Duration::from_millis(30);
/// An ordinary step is over sooner, and needs no explanation.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// The leader ends each step within the timeout. This is for an election and for asking the tenant.
const GRACE: Duration = Duration::from_secs(90);
const WRITES_MAX: usize = 10;

pub struct Order<'a> {
    pub client: &'a Client,
    pub name: &'a Name,
    /// For each step; `None` leaves it to the Tenant.
    pub timeout_seconds: Option<u32>,
}

/// Fails unless the host has the kind Tenant.
pub async fn check_host(client: &Client) -> anyhow::Result<()> {
    found(client.get("/apis/kagero.dev/v1").await)?
        .context("the host's release has no Tenants: upgrade the host first, or use the program of that release")?;
    Ok(())
}

impl Order<'_> {
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(
            self.timeout_seconds
                .unwrap_or(TIMEOUT_SECONDS_DEFAULT)
                .into(),
        )
    }

    pub async fn read(&self) -> anyhow::Result<Option<(Value, TenantObject)>> {
        let object = Objects::of_cluster(self.client)
            .get(TENANTS, self.name.as_str())
            .await?;
        object
            .map(|it| Ok((it.clone(), serde_json::from_value(it)?)))
            .transpose()
    }

    /// Replaces the spec `old`. If the new one fails, the old one is put back, so that the next command begins with that.
    pub async fn carry_out(
        &self,
        old: Option<&Spec>,
        lasting: Spec,
    ) -> anyhow::Result<TenantStatus> {
        let timeout_seconds = self.timeout_seconds.or(lasting.timeout_seconds);
        let (order, spec) = (
            Self {
                timeout_seconds,
                ..*self
            },
            Spec {
                timeout_seconds,
                ..lasting.clone()
            },
        );
        let attempt = digest(&json!(Entropy::from_system().bytes::<16>()));
        let generation = self.write(old, &spec, &attempt).await?;
        let outcome = order.wait(generation, &attempt).await?;
        if let (Err(cause), Some(old)) = (&outcome, old) {
            let restored = self.write(Some(&spec), old, &attempt).await;
            restored.with_context(|| format!("{cause:#}; its Tenant still has the new spec"))?;
        } else if spec != lasting {
            self.write(Some(&spec), &lasting, &attempt).await?;
        }
        outcome
    }

    /// Returns the new generation.
    async fn write(&self, old: Option<&Spec>, spec: &Spec, attempt: &str) -> anyhow::Result<i64> {
        let (cluster, name) = (Objects::of_cluster(self.client), self.name);
        for _ in 0..WRITES_MAX {
            let stored = self.read().await?;
            let is_as_read = |it: &Spec| old.is_none_or(|old| old == it) || it == spec;
            ensure!(
                stored.iter().all(|(_, it)| is_as_read(&it.spec)),
                "somebody else has changed {name} meanwhile: repeat the command"
            );
            let exists = stored.is_some();
            let mut object = stored.map_or_else(|| template::tenant(name, spec), |it| it.0);
            object["spec"] = json!(spec);
            object["metadata"]["annotations"][ATTEMPT] = json!(attempt);
            let written = if exists {
                cluster
                    .write(TENANTS, Some(name.as_str()), Verb::Update(object))
                    .await
            } else {
                cluster.create(TENANTS, object).await
            };
            match written {
                Err(status) if status.code == 409 => {}
                written => {
                    return Ok(written?["metadata"]["generation"]
                        .as_i64()
                        .unwrap_or_default());
                }
            }
        }
        bail!("the Tenant {name} keeps changing: repeat the command")
    }

    /// The outer error means that the outcome is not known.
    async fn wait(
        &self,
        generation: i64,
        attempt: &str,
    ) -> anyhow::Result<anyhow::Result<TenantStatus>> {
        let name = self.name;
        let (mut message, mut since, mut is_told) = (String::new(), Instant::now(), false);
        let mut step = String::new();
        let (mut last_words, mut read_log_at) = (String::new(), Instant::now());
        loop {
            sleep(if since.elapsed() < QUIET_PERIOD {
                STATUS_INTERVAL
            } else {
                POLL_INTERVAL
            })
            .await;
            let (phase, latest) =
                match self.read().await {
                    Err(error) => (None, format!("waiting: {error:#}")),
                    Ok(Some((object, tenant))) if !is_deleted(&object) => {
                        let metadata = &object["metadata"];
                        ensure!(
                            metadata["generation"] == generation
                                && metadata["annotations"][ATTEMPT] == attempt,
                            "somebody else has changed {name} meanwhile: see `kagero tenant list`"
                        );
                        let status = tenant.status;
                        match status.phase.filter(|_| status.attempt == attempt) {
                        Some(Phase::Applied) => return Ok(Ok(status)),
                        Some(Phase::Failed) => {
                            return Ok(Err(anyhow!("{}{last_words}", status.message)));
                        }
                        Some(Phase::Waiting) => {
                            (status.phase, format!("waiting: {}", status.message))
                        }
                        Some(phase) => {
                            if status.step != step {
                                step = status.step;
                                if !step.is_empty() { print_stderr(&step); }
                            }
                            (Some(phase), status.message)
                        }
                        None => (
                            None,
                            "waiting: the host's leader has not begun; it must run this release"
                                .to_owned(),
                        ),
                    }
                    }
                    Ok(_) => bail!("{name} was deleted meanwhile"),
                };
            if latest != message {
                (message, since, is_told) = (latest, Instant::now(), false);
            }
            if !is_told && !message.is_empty() && since.elapsed() >= QUIET_PERIOD {
                print_stderr(&message);
                is_told = true;
            }
            if since.elapsed().min(read_log_at.elapsed()) >= QUIET_PERIOD / 2 {
                (last_words, read_log_at) = (
                    self.last_words().await.unwrap_or(last_words),
                    Instant::now(),
                );
            }
            if phase == Some(Phase::Waiting) && since.elapsed() >= self.timeout() {
                return Ok(Err(anyhow!(
                    "nothing was changed: after {} s (--timeout), still {message}",
                    self.timeout().as_secs()
                )));
            }
            ensure!(
                since.elapsed() < 2 * self.timeout() + GRACE,
                "{message}. The host goes on: see `kagero tenant list`"
            );
        }
    }

    /// The end of the log of a pod that runs but is not ready, if there is one. It says what the node waits for.
    async fn last_words(&self) -> Option<String> {
        let pods = Pods::read(&self.name.objects(self.client)).await.ok()?;
        let pod = name_of(
            pods.0
                .iter()
                .find(|it| !is_ready(it) && it["status"]["phase"] == "Running")?,
        );
        let log = self
            .client
            .text(&self.name.path(&format!("pods/{pod}/log?tailLines=5")))
            .await
            .ok()?;
        Some(format!("; the log of {pod} ends with:\n{}", log.trim_end()))
    }

    pub async fn wait_for_nested(&self) -> anyhow::Result<()> {
        let (own, deadline) = (
            self.name.objects(self.client),
            Instant::now() + self.timeout(),
        );
        let Some(set) = own.get(STATEFUL_SETS, NESTED).await? else {
            return Ok(());
        };
        let count = set["spec"]["replicas"].as_u64().unwrap_or_default() as usize;
        loop {
            let cause = match Pods::read(&own)
                .await
                .map(|it| it.progress(&[&set["spec"]["template"]], count))
            {
                Ok(Progress::Done) => return Ok(()),
                Ok(Progress::Failed(cause)) => cause,
                _ if Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                Ok(Progress::Waiting(cause)) => {
                    format!("after {} s (--timeout): {cause}", self.timeout().as_secs())
                }
                Err(error) => error.to_string(),
            };
            let last_words = self.last_words().await.unwrap_or_default();
            bail!(
                "{} serves, but not all its nested nodes do: {cause}{last_words}",
                self.name
            );
        }
    }
}
