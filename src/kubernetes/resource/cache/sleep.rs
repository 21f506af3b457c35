//! Pods that sleep: their node stops their containers while nobody visits them (`src/docs/sleep.md`).
//!
//! A sleeping pod keeps its address and stays ready, so its Services and its workload need not know.

use std::time::Duration;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::lasting_address::SERVICE_LABEL;
use super::storage::annotation;

/// Annotation of a pod: after how long without traffic it sleeps, such as `15m`.
pub const SLEEP_AFTER: &str = "kagero.dev/sleep-after";
/// Annotation of a pod with [`SLEEP_AFTER`]: it sleeps only beside a pod of its group that lacks this one. `kagero compose`
/// gives it to the services without the label, because no visitor may come to wake them.
pub const SLEEPS_ALONG: &str = "kagero.dev/sleeps-along";
/// Annotation of an Ingress: paths that the proxy answers for pods that may sleep, with commas between them.
pub const HEALTH_PATHS: &str = "kagero.dev/health-paths";
/// Label of an EndpointSlice: one of its Service's pods has [`SLEEP_AFTER`].
pub const MAY_SLEEP: &str = "kagero.dev/may-sleep";
/// The reason for which the containers of a sleeping pod wait.
pub const ASLEEP: &str = "Asleep";
/// After this time a pod has failed to wake. Linux gives up a connection attempt after 127 s.
pub const WAKE_TIME_MAX: Duration = Duration::from_secs(100);

/// Helm's and Kubernetes' usual labels for the pods of one application, the wider first.
const GROUP_LABELS: [&str; 2] = ["app.kubernetes.io/part-of", "app.kubernetes.io/instance"];
const IDLE_TIME_MIN: Duration = Duration::from_secs(1);
const IDLE_TIME_MAX: Duration = Duration::from_hours(1_000);

/// Reads a value of [`SLEEP_AFTER`].
pub fn parse_idle_time(text: &str) -> Result<Duration, &'static str> {
    let time = text.trim().parse::<SignedDuration>().ok();
    time.and_then(|time| Duration::try_from(time).ok())
        .filter(|time| (IDLE_TIME_MIN..=IDLE_TIME_MAX).contains(time))
        .ok_or("must be a time from 1s to 1000h, such as 90s, 15m or 2h")
}

/// Reads a value of [`HEALTH_PATHS`].
pub fn parse_health_paths(text: &str) -> Result<Vec<&str>, &'static str> {
    let paths: Vec<&str> = text.split(',').map(str::trim).collect();
    let is_path = |path: &&str| path.starts_with('/') && !path.contains([' ', '?', '*', ';']);
    if paths.contains(&"/") {
        Err(
            "must not name /, because visitors would get the proxy's answer for the home page; let the monitor ask for a path such as /healthz",
        )
    } else if paths.iter().all(is_path) {
        Ok(paths)
    } else {
        Err("must be whole paths without a query, with commas between them, such as /healthz,/ping")
    }
}

/// `None` if the pod is not to sleep.
pub fn idle_time(pod: &Pod) -> Option<Duration> {
    parse_idle_time(annotation(&pod.metadata, SLEEP_AFTER)?).ok()
}

/// On one machine, the pods with the same result sleep and wake together.
pub fn group_of(pod: &Pod) -> String {
    let meta = &pod.metadata;
    let label = |key: &str| meta.labels.as_ref()?.get(key);
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    match GROUP_LABELS.into_iter().find_map(label) {
        _ if label(SERVICE_LABEL).is_some() => namespace.to_owned(),
        Some(application) => format!("{namespace}/{application}"),
        None => format!("{namespace}//{}", meta.name.as_deref().unwrap_or_default()),
    }
}

/// Whether a container sleeps, or is on its way to or from that.
pub fn is_asleep(container: &ContainerStatus) -> bool {
    let waiting = container.state.as_ref().and_then(|it| it.waiting.as_ref());
    waiting.is_some_and(|it| it.reason.as_deref() == Some(ASLEEP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_paths_are_whole_and_leave_the_home_page_alone() {
        assert_eq!(parse_health_paths("/a, /b/"), Ok(vec!["/a", "/b/"]));
        for text in ["", "a", "/", "/a,/", "/a;/b", "/a /b", "/a?b", "/a*"] {
            assert!(parse_health_paths(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_idle_time_needs_a_unit() {
        for text in ["15m", " 900s", "15 min", "15 minutes"] {
            assert_eq!(parse_idle_time(text), Ok(Duration::from_mins(15)), "{text}");
        }
        for text in ["", "15", "0s", "-1m", "true", "2000h"] {
            assert!(parse_idle_time(text).is_err(), "{text}");
        }
    }
}
