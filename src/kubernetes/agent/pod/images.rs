//! Gets the images that a container needs before it starts: the image that it runs, and the images that it mounts as
//! volumes.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Container;
use kagero_resource::defaults;

use super::super::maps::Data;
use super::super::operation::Operation;
use super::super::types::{Assignment, PullPolicy};
use super::{InFlight, PodState, Slot, StepContext};

/// How long a container's status shows `ErrImagePull` before `ImagePullBackOff`.
const PULL_ERROR_DISPLAY_TIME: Duration = Duration::from_secs(2);

impl PodState {
    /// Starts a pull of the first missing image, unless a pull or a back-off is in progress. Returns true if all images
    /// for the container's next start are on the node.
    pub(super) fn ensure_images(
        &mut self,
        assignment: &Assignment,
        container: &Container,
        step: &mut StepContext<'_>,
    ) -> bool {
        let is_pulling = self.in_flight.is_pulling(&container.name);
        let is_waking =
            self.is_dormant() || self.slot(&container.name).is_some_and(Slot::is_asleep);
        let slot = self.slots.entry(container.name.clone()).or_default();
        let mut required = required_images(assignment, container);
        let Some((image, policy)) = required.find(|(image, _)| !slot.images.contains_key(*image))
        else {
            return true;
        };
        if !slot.pull_backoff.is_over(step.now) {
            let is_display_time_over = slot.pull_backoff.remaining(step.now)
                + PULL_ERROR_DISPLAY_TIME
                <= slot.pull_backoff.delay();
            if let Some(waiting) = &mut slot.waiting
                && waiting.reason == "ErrImagePull"
                && is_display_time_over
            {
                waiting.reason = "ImagePullBackOff";
                waiting.message = format!("Back-off pulling image {image:?}: {}", waiting.message);
            }
            return false;
        }
        if !is_pulling {
            // Waking must neither wait for a registry nor change the version.
            let policy = match pull_policy(policy, image) {
                PullPolicy::Always if is_waking => PullPolicy::IfNotPresent,
                policy => policy,
            };
            let secrets = self
                .pull_secrets
                .get_or_insert_with(|| pull_secrets(assignment));
            let operation = Operation::EnsureImage {
                container: container.name.clone(),
                image: image.to_owned(),
                policy,
                secrets: secrets.clone(),
            };
            let entry = InFlight::Image(container.name.clone(), image.to_owned());
            self.perform(entry, operation, step);
        }
        false
    }
}

/// The images that a container needs, each with its pull policy. The image that the container runs comes first.
fn required_images<'a>(
    assignment: &'a Assignment,
    container: &'a Container,
) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
    let main_image = container.image.as_deref().unwrap_or_default();
    let spec = assignment.pod.spec.iter();
    let volumes = spec.flat_map(|spec| spec.volumes.iter().flatten());
    let mount_names: LazyCell<BTreeSet<_>, _> = LazyCell::new(|| {
        let mounts = container.volume_mounts.iter().flatten();
        mounts.map(|mount| &mount.name).collect()
    });
    let mounted = volumes.filter_map(move |volume| {
        let source = volume.image.as_ref()?;
        let image = source.reference.as_deref().unwrap_or_default();
        let is_mounted = mount_names.contains(&volume.name);
        is_mounted.then_some((image, source.pull_policy.as_deref()))
    });
    std::iter::once((main_image, container.image_pull_policy.as_deref())).chain(mounted)
}

/// The Secrets in `imagePullSecrets`, without duplicates. As in the kubelet, a missing Secret is skipped, because the
/// image may be public.
fn pull_secrets(assignment: &Assignment) -> Vec<Arc<Data>> {
    let spec = assignment.pod.spec.iter();
    let references = spec.flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    let mut seen = BTreeSet::new();
    let references = references.filter(|secret| seen.insert(secret.name.as_str()));
    let found = references.filter_map(|secret| assignment.secrets.get(&secret.name));
    found.cloned().collect()
}

/// When to pull an image. If the pod sets no policy, the API's default applies.
fn pull_policy(policy_name: Option<&str>, image: &str) -> PullPolicy {
    match policy_name.unwrap_or_else(|| defaults::pod::pull_policy(image)) {
        "Always" => PullPolicy::Always,
        "Never" => PullPolicy::Never,
        _ => PullPolicy::IfNotPresent,
    }
}
