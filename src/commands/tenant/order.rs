//! [`Order`]: a command writes a Tenant, and waits until the host's leader has carried it out.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use kagero_client::client::Client;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Deadline, TimedOut, Timeout, Unmet, Wait, not_yet};
use kagero_records::tenants::{ATTEMPT, Phase, Spec, TenantObject, TenantStatus};
use kagero_resource::Verb;
use kagero_transport::entropy::Entropy;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::objects::{Objects, STATEFUL_SETS, TENANTS};
use crate::pods::{Pods, Progress};
use crate::record::{Name, Stored, found};
use crate::resolve::version::are_same;
use crate::rollout::proof;
use crate::template::{self, NESTED};
use crate::turns::failed::Failed;
use crate::{TIMEOUT_SECONDS_DEFAULT, digest, is_deleted, is_ready, name_of};

/// One object is cheap to read, and most steps take less than a second.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// The same during a trial, which takes minutes.
const TRIAL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the log of a slow member is read. When the change has failed, that pod is gone.
const LOG_INTERVAL: Duration = Duration::from_millis(2_500);
/// The leader ends each step within the timeout. This is for an election and for asking the tenant.
const GRACE: Duration = Duration::from_secs(90);
const WRITES_MAX: usize = 10;

pub struct Order<'a> {
    pub client: &'a Client,
    pub name: &'a Name,
    /// For each step; `None` leaves it to the Tenant.
    pub timeout_seconds: Option<u32>,
}

/// What holds only for one change.
#[derive(Clone, Copy, Default)]
pub struct Consent {
    /// The user has named the image, which may therefore be an earlier version.
    pub to_downgrade: bool,
    /// `--retry`.
    pub to_retry: bool,
}

/// When an order is carried out.
#[derive(Clone, Copy, PartialEq)]
enum Goal {
    Applied,
    /// And no trial can take it back.
    Proven,
}

/// Fails unless the host has the kind Tenant.
pub async fn check_host(client: &Client) -> anyhow::Result<()> {
    found(client.get("/apis/kagero.dev/v1").await)?
        .context("the host's release has no Tenants: upgrade the host first, or use the binary of that release")?;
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

    /// For one step, which begins now.
    pub fn deadline(&self) -> Deadline {
        Timeout::<0>::of(self.timeout()).deadline()
    }

    pub async fn read(&self) -> anyhow::Result<Option<(Value, TenantObject)>> {
        let object = Objects::of_cluster(self.client)
            .get(TENANTS, self.name.as_str())
            .await?;
        object
            .map(|it| Ok((it.clone(), serde_json::from_value(it)?)))
            .transpose()
    }

    /// For a new secret or a restore, which no trial takes back. Otherwise like [`Self::change`].
    pub async fn carry_out(
        &self,
        old: Option<&Spec>,
        lasting: Spec,
    ) -> anyhow::Result<TenantStatus> {
        self.place(Goal::Applied, Consent::default(), old, lasting)
            .await
    }

    /// Replaces the spec `old`, and waits until the new one lasts. If it fails, the old one is put back, so that the next
    /// command begins with that.
    pub async fn change(
        &self,
        consent: Consent,
        old: Option<&Spec>,
        lasting: Spec,
    ) -> anyhow::Result<TenantStatus> {
        self.place(Goal::Proven, consent, old, lasting).await
    }

    async fn place(
        &self,
        goal: Goal,
        consent: Consent,
        old: Option<&Spec>,
        lasting: Spec,
    ) -> anyhow::Result<TenantStatus> {
        let timeout_seconds = self.timeout_seconds.or(lasting.timeout_seconds);
        let (order, mut spec) = (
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
        // The leader checks the same, unless it is of an earlier release.
        if let Some(stored) = Stored::read(&self.name.objects(self.client)).await?
            && let Err(refusal) = proof::check_consent(&stored, &spec)
        {
            ensure!(consent.to_downgrade, refusal);
            spec.allow_downgrade = true;
        }
        if consent.to_retry {
            Failed::forget(self.client, &spec.image).await?;
        }
        let written = self.write(old, &spec, &attempt).await?;
        let outcome = order.wait(goal, &written, &attempt).await?;
        if let (Err(cause), Some(old)) = (&outcome, old) {
            let restored = self.write(Some(&written.spec), old, &attempt).await;
            restored.with_context(|| format!("{cause:#}; its Tenant still has the new spec"))?;
        } else if spec != lasting {
            self.write(Some(&written.spec), &lasting, &attempt).await?;
        }
        outcome
    }

    /// Returns what is stored: a host of an earlier release drops the fields that it does not know.
    async fn write(
        &self,
        old: Option<&Spec>,
        spec: &Spec,
        attempt: &str,
    ) -> anyhow::Result<TenantObject> {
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
                written => return Ok(serde_json::from_value(written?)?),
            }
        }
        bail!("the Tenant {name} keeps changing: repeat the command")
    }

    /// The outer error means that the outcome is not known. The timeout is for each step, and a trial's length is added to it.
    async fn wait(
        &self,
        goal: Goal,
        written: &TenantObject,
        attempt: &str,
    ) -> anyhow::Result<anyhow::Result<TenantStatus>> {
        let (image, trial) = (&written.spec.image, proof::length(&written.spec));
        let mut follower = Follower {
            order: self,
            generation: written.metadata.generation.unwrap_or_default(),
            attempt,
            last_words: String::new(),
            read_log_at: Instant::now(),
        };
        let mut status = TenantStatus::default();
        loop {
            let (step, mut interval) = (2 * self.timeout() + GRACE, STATUS_INTERVAL);
            let deadline = match status.phase {
                Some(Phase::Applied) if goal == Goal::Applied || status.on_trial.is_empty() => {
                    return Ok(Ok(status));
                }
                Some(Phase::Applied) => {
                    interval = TRIAL_INTERVAL;
                    // A member whose machine reboots begins its time anew.
                    Deadline::after(2 * trial + step)
                }
                Some(Phase::Failed) => {
                    return Ok(Err(anyhow!("{}{}", status.message, follower.last_words)));
                }
                Some(Phase::Waiting) => {
                    if let Some(refusal) = self.refusal(image, &status).await {
                        return Ok(Err(anyhow!("nothing was changed: {refusal}")));
                    }
                    if are_same(image, &status.image) {
                        self.deadline()
                    } else {
                        // Another tenant's trial may come first.
                        Timeout::<0>::of(self.timeout() + trial).deadline()
                    }
                }
                _ => Deadline::after(step),
            };
            let wait = Wait::new(deadline).every(interval);
            let next = match wait.until(async || follower.next(&status).await).await {
                Ok(next) => next,
                Err(error) if !error.is::<TimedOut>() => return Err(error),
                Err(error) if status.phase == Some(Phase::Waiting) => {
                    return Ok(Err(error.context("nothing was changed")));
                }
                Err(error) => bail!("{error}. The host goes on: see `kagero tenant list`"),
            };
            if next.step != status.step && !next.step.is_empty() {
                print_stderr(&next.step);
            }
            status = next;
        }
    }

    /// Set if the tenant waits for an image that has failed. A user who may not read their record waits until the timeout.
    async fn refusal(&self, image: &str, status: &TenantStatus) -> Option<String> {
        let failed = Failed::read(self.client, image).await.ok()??;
        (!are_same(image, &status.image)).then(|| failed.refusal(self.name, image))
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
        let own = self.name.objects(self.client);
        let Some(set) = own.get(STATEFUL_SETS, NESTED).await? else {
            return Ok(());
        };
        let count = set["spec"]["replicas"].as_u64().unwrap_or_default() as usize;
        let ready = wait::until(self.deadline(), async || {
            match Pods::read(&own)
                .await?
                .progress(&[&set["spec"]["template"]], count)
            {
                Progress::Done => Ok(()),
                Progress::Waiting(cause) => not_yet(cause),
                Progress::Failed(cause) => Err(Unmet::Failed(anyhow!(cause))),
            }
        });
        if let Err(cause) = ready.await {
            let last_words = self.last_words().await.unwrap_or_default();
            bail!(
                "{} serves, but not all its nested nodes do: {cause:#}{last_words}",
                self.name
            );
        }
        Ok(())
    }
}

/// Reads what the leader says about one attempt.
struct Follower<'a> {
    order: &'a Order<'a>,
    generation: i64,
    attempt: &'a str,
    last_words: String,
    read_log_at: Instant,
}

impl Follower<'_> {
    /// Returns the status once it tells something else than `known`.
    async fn next(&mut self, known: &TenantStatus) -> Result<TenantStatus, Unmet> {
        let status = self.status().await?;
        if (
            status.phase,
            &status.step,
            &status.message,
            &status.on_trial,
        ) != (known.phase, &known.step, &known.message, &known.on_trial)
        {
            self.read_log_at = Instant::now();
            return Ok(status);
        }
        if self.read_log_at.elapsed() >= LOG_INTERVAL {
            if let Some(words) = self.order.last_words().await {
                self.last_words = words;
            }
            self.read_log_at = Instant::now();
        }
        not_yet(match status.phase {
            None => "the host's leader has not begun; it must run this release",
            Some(_) if status.message.is_empty() => "the host's leader is at work",
            Some(_) => status.message.trim_start_matches("waiting: "),
        })
    }

    /// An empty status until the leader has seen the attempt.
    async fn status(&self) -> anyhow::Result<TenantStatus> {
        let name = self.order.name;
        let stored = self.order.read().await?.filter(|it| !is_deleted(&it.0));
        let (object, tenant) = stored.with_context(|| format!("{name} was deleted meanwhile"))?;
        let metadata = &object["metadata"];
        ensure!(
            metadata["generation"] == self.generation
                && metadata["annotations"][ATTEMPT] == self.attempt,
            "somebody else has changed {name} meanwhile: see `kagero tenant list`"
        );
        Ok(Some(tenant.status)
            .filter(|it| it.attempt == self.attempt)
            .unwrap_or_default())
    }
}
