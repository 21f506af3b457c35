//! Performs the agent's operations with a container runtime. For each operation, this module chooses the runtime call
//! and the timeout, and converts the result into an [`Outcome`].

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kagero_agent::bounds::MESSAGE_BYTES_MAX;
use kagero_agent::devices::Attachments;
use kagero_agent::{Check, ContainerSpec, Data, Failure, Operation, Outcome, PullPolicy, Verdict};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::{Cloud, registries};
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::probe::Prober;
use kagero_interfaces::runtime::{ContainerRuntime, ListError, PullError, StartError};
use kagero_protocol::push::NAME_PREFIX;
use kagero_records::image_facts::DESCRIBE_COMMAND;
use kagero_resource::limits::without_middle;
use kagero_volumes::backup::volumes::OutdatedFolders;
use kagero_volumes::folders::catalog::check_before_start;

use super::agent::pushed_images::PullPort;
use super::checks::check;
use super::env_files;

/// The time limit for starting or removing a container or a sandbox, and for other short operations. Even a busy
/// container runtime needs only seconds.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit of a pull, long enough for large images over slow connections.
const PULL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The maximum total size of a pod's pull secrets, in bytes. The size is limited because each pull copies and parses
/// the secrets on the `node` lane. Real credentials need only a few KB.
const PULL_SECRETS_BYTES_MAX: usize = 128 << 10;
/// Time limit of a postStart hook. It is very long because Kubernetes has no limit: there, the container is not ready
/// until the hook has finished.
const HOOK_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// The minimum grace period that is left after a preStop hook (the kubelet's `minimumGracePeriodInSeconds`).
const GRACE_MIN: Duration = Duration::from_secs(2);
/// How much longer than its grace period a stop may take.
const STOP_EXTRA_TIME: Duration = Duration::from_secs(30);

/// Whether an operation mostly waits, for example for a grace period or a registry. Slow operations have their own
/// queue.
pub(super) fn is_slow(operation: &Operation) -> bool {
    match operation {
        // A stop without a grace period (a kill) is quick. It must not wait behind other stops. Some pods must never
        // run on two nodes at once. The node holds a lease for such a pod, and must kill the pod as soon as the lease
        // expires.
        Operation::StopContainer { grace, .. } => !grace.is_zero(),
        Operation::EnsureImage { .. } | Operation::RunHook { .. } => true,
        _ => false,
    }
}

/// Runs `operation`, unless `deadline` (a time since boot) has passed when the returned future is first polled.
pub(super) async fn begin_before(
    deadline: Duration,
    clock: Rc<dyn Clock>,
    operation: impl Future<Output = Outcome>,
) -> Outcome {
    if clock.since_boot() >= deadline {
        return Outcome::Skipped;
    }
    operation.await
}

/// Performs an operation within its time limit.
pub(super) async fn perform_with_timeout(
    runtime: Rc<dyn ContainerRuntime>,
    prober: Rc<dyn Prober>,
    cloud: Rc<dyn Cloud>,
    pull_port: Option<OnLane<PullPort>>,
    outdated: Option<OutdatedFolders>,
    operation: Operation,
    attachments: Option<Attachments>,
) -> Outcome {
    let time_limit = match &operation {
        Operation::StopContainer { grace, .. } => *grace + STOP_EXTRA_TIME,
        Operation::EnsureImage { .. } => PULL_TIMEOUT,
        Operation::RunHook { .. } => HOOK_TIMEOUT,
        _ => DEFAULT_TIMEOUT,
    };
    let name = operation.name();
    let result = tokio::time::timeout(
        time_limit,
        perform(
            &*runtime,
            &*prober,
            &*cloud,
            pull_port,
            outdated,
            operation,
            attachments,
        ),
    )
    .await;
    result.unwrap_or_else(|_| {
        let seconds = time_limit.as_secs();
        failed_outcome(
            Failure::Other,
            &format!("{name} was not done in {seconds} s"),
        )
    })
}

/// Shortens the message, because the agent keeps it for each container, and it may quote a long command or path.
pub(super) fn failed_outcome(failure: Failure, message: &dyn std::fmt::Display) -> Outcome {
    let message = without_middle(message.to_string(), MESSAGE_BYTES_MAX - '…'.len_utf8());
    Outcome::Failed { failure, message }
}

fn outcome_of<E: std::fmt::Display>(result: Result<(), E>) -> Outcome {
    match result {
        Ok(()) => Outcome::Done,
        Err(error) => failed_outcome(Failure::Other, &error),
    }
}

async fn perform(
    runtime: &dyn ContainerRuntime,
    prober: &dyn Prober,
    cloud: &dyn Cloud,
    pull_port: Option<OnLane<PullPort>>,
    outdated: Option<OutdatedFolders>,
    operation: Operation,
    attachments: Option<Attachments>,
) -> Outcome {
    match operation {
        Operation::WriteVolumes { pod, volumes } => {
            if let Err(objection) = check_before_start(runtime, &volumes, outdated.clone()).await {
                return failed_outcome(Failure::Other, &objection);
            }
            if let Some(outdated) = outdated {
                outdated.starts().add(&pod.uid, &volumes);
            }
            outcome_of(runtime.write_volumes(&pod, &volumes).await)
        }
        Operation::StartSandbox(spec) => match runtime.start_sandbox(&spec).await {
            Ok(sandbox) => Outcome::SandboxStarted {
                id: sandbox.id,
                ips: sandbox.ips,
            },
            Err(error) => failed_outcome(Failure::Other, &error),
        },
        Operation::RemoveSandbox { id } => outcome_of(runtime.remove_sandbox(&id).await),
        Operation::EnsureImage {
            image,
            policy,
            secrets,
            ..
        } => ensure_image(runtime, cloud, pull_port, &image, policy, &secrets).await,
        Operation::StartContainer(spec) => match env_files::with_values(runtime, spec).await {
            Ok(spec) => start_container(runtime, &spec, attachments).await,
            Err(why) => failed_outcome(Failure::Config, &why),
        },
        Operation::StopContainer { id, grace, hook } => {
            let grace = match hook {
                Some(hook) => run_pre_stop(runtime, prober, &id, &hook, grace).await,
                None => grace,
            };
            outcome_of(runtime.stop_container(&id, grace).await)
        }
        Operation::ResizeContainer { id, limits } => {
            outcome_of(runtime.resize_container(&id, limits).await)
        }
        Operation::RunHook { id, check: hook } => {
            match check(runtime, prober, &id, &hook, HOOK_TIMEOUT).await {
                Verdict::Succeeded | Verdict::Warned(_) => Outcome::Done,
                Verdict::Failed(reason) | Verdict::Errored(reason) => {
                    failed_outcome(Failure::Other, &reason)
                }
            }
        }
        Operation::RemoveContainer { id } => outcome_of(runtime.remove_container(&id).await),
        Operation::RemovePod { uid } => {
            if let Some(outdated) = outdated {
                outdated.starts().remove(&uid);
            }
            outcome_of(runtime.remove_pod(&uid).await)
        }
    }
}

async fn start_container(
    runtime: &dyn ContainerRuntime,
    spec: &ContainerSpec,
    attachments: Option<Attachments>,
) -> Outcome {
    if spec.command == [DESCRIBE_COMMAND] {
        match runtime.describe_image(&spec.image).await {
            Ok(Some(facts)) => {
                return failed_outcome(Failure::Start, &facts.encode(MESSAGE_BYTES_MAX / 2));
            }
            Ok(None) => {}
            Err(error) => return failed_outcome(Failure::Other, &error),
        }
    }
    let started = match attachments {
        Some(attachments) => runtime.start_with_devices(spec, attachments).await,
        None => runtime.start_container(spec).await,
    };
    match started {
        Ok(container) => Outcome::ContainerStarted {
            id: container.id,
            started_at: container.started_at,
        },
        Err(error) => failed_outcome(failure_of_start(&error), &error),
    }
}

/// Runs a preStop hook, and returns the remaining grace period. As in the kubelet, some time always remains, so that
/// the container can react to SIGTERM.
async fn run_pre_stop(
    runtime: &dyn ContainerRuntime,
    prober: &dyn Prober,
    id: &str,
    hook: &Check,
    grace: Duration,
) -> Duration {
    let started_at = tokio::time::Instant::now();
    if let Verdict::Failed(reason) | Verdict::Errored(reason) =
        check(runtime, prober, id, hook, grace).await
    {
        tracing::info!(container = id, %reason, "a preStop hook failed; stopping the container anyway");
    }
    grace
        .saturating_sub(started_at.elapsed())
        .max(GRACE_MIN.min(grace))
}

fn failure_of_start(error: &StartError) -> Failure {
    match error {
        StartError::Config(_) => Failure::Config,
        StartError::Command(_) => Failure::Start,
        StartError::NoImage(_) | StartError::NoSandbox(_) | StartError::Engine(_) => Failure::Other,
    }
}

async fn ensure_image(
    runtime: &dyn ContainerRuntime,
    cloud: &dyn Cloud,
    pull_port: Option<OnLane<PullPort>>,
    image: &str,
    policy: PullPolicy,
    secrets: &[Arc<Data>],
) -> Outcome {
    if policy != PullPolicy::Always {
        match runtime.find_image(image).await {
            Ok(Some(image_id)) => return Outcome::ImageReady { image_id },
            Ok(None) => {}
            Err(ListError::Unavailable(reason)) => return failed_outcome(Failure::Pull, &reason),
        }
    }
    if policy == PullPolicy::Never {
        let message = format!("Container image {image:?} is not present with pull policy of Never");
        return failed_outcome(Failure::NeverPull, &message);
    }
    let Some(mut secrets) = pull_secret_contents(secrets) else {
        let message = format!(
            "imagePullSecrets: all Secrets together may have at most {PULL_SECRETS_BYTES_MAX} bytes"
        );
        return failed_outcome(Failure::Pull, &message);
    };
    // If the image is in this cloud's registry, add the credentials that the cloud gives to this machine.
    let mut login_error = String::new();
    match registries::pull_secret(cloud, image, &secrets).await {
        Ok(secret) => secrets.extend(secret),
        // Try the pull anyway, because the image may be public.
        Err(error) => login_error = format!("; and this machine's identity gave no login: {error}"),
    }
    let pulled = match pull_port.filter(|_| image.starts_with(NAME_PREFIX)) {
        Some(port) => pull_pushed_image(runtime, &port, image).await,
        None => runtime.pull_image(image, &secrets).await,
    };
    match pulled {
        Ok(image_id) => Outcome::ImageReady { image_id },
        Err(error @ PullError::Name(_)) => failed_outcome(Failure::ImageName, &error),
        Err(error @ (PullError::NotFound(_) | PullError::Unavailable(_))) => {
            failed_outcome(Failure::Pull, &format!("{error}{login_error}"))
        }
    }
}

async fn pull_pushed_image(
    runtime: &dyn ContainerRuntime,
    port: &OnLane<PullPort>,
    image: &str,
) -> Result<String, PullError> {
    let opened = port.call(PullPort::open).await;
    match opened.unwrap_or_else(|ended| Err(std::io::Error::other(ended))) {
        Ok(registry) => runtime.pull_image_from(registry, image).await,
        Err(error) => Err(PullError::Unavailable(format!(
            "cannot open a port on 127.0.0.1 for pushed images: {error}"
        ))),
    }
}

/// Copies the registry credentials out of a pod's pull secrets. Returns `None` if they exceed
/// [`PULL_SECRETS_BYTES_MAX`].
fn pull_secret_contents(secrets: &[Arc<Data>]) -> Option<Vec<Vec<u8>>> {
    // A pull secret stores its credentials under one of these two keys. Other Secrets have neither key.
    let entries = secrets.iter().filter_map(|secret| {
        secret
            .get(".dockerconfigjson")
            .or_else(|| secret.get(".dockercfg"))
    });
    let bytes: usize = entries.clone().map(|entry| entry.value.len()).sum();
    (bytes <= PULL_SECRETS_BYTES_MAX).then(|| entries.map(|entry| entry.value.to_vec()).collect())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use kagero_interfaces::clock::SystemClock;

    use super::*;

    #[actix::test]
    async fn an_operation_is_skipped_if_its_deadline_passes_while_it_waits_for_its_turn() {
        tokio::time::pause();
        let clock: Rc<dyn Clock> = Rc::new(SystemClock::new());
        let wait = Duration::from_secs(10);
        let deadline = clock.since_boot() + wait;
        let operation = || begin_before(deadline, Rc::clone(&clock), async { Outcome::Done });
        let (early, late) = (operation(), operation());
        assert_eq!(early.await, Outcome::Done);
        tokio::time::sleep(2 * wait).await;
        assert_eq!(late.await, Outcome::Skipped);
    }

    #[test]
    fn the_message_of_a_failure_is_shortened() {
        let error = format!("exec {}: not found", "x".repeat(100_000));
        let Outcome::Failed { message, .. } = failed_outcome(Failure::Start, &error) else {
            panic!("the outcome should be a failure");
        };
        assert!(message.len() <= MESSAGE_BYTES_MAX);
        assert!(message.ends_with("not found"));
    }

    #[test]
    fn the_size_of_all_pull_secrets_has_a_limit() {
        let content = ByteString(vec![b' '; PULL_SECRETS_BYTES_MAX / 2]);
        let secret = Arc::new(Data::from(Secret {
            data: Some([(".dockercfg".to_owned(), content)].into()),
            ..Secret::default()
        }));
        let secrets = vec![secret; 3];
        assert_eq!(pull_secret_contents(&secrets[..2]).unwrap().len(), 2);
        assert!(pull_secret_contents(&secrets).is_none());
    }
}
