//! [`Culprit`]: a container that may say why its pod is not ready.

use serde_json::Value;

use crate::init_words::{FILL_SUBCOMMAND, WAIT_SUBCOMMAND};
use crate::json::{containers, final_exit, has_failed, is_alive, items, text};

#[derive(Clone, Copy)]
pub struct Culprit<'a> {
    pub pod: &'a Value,
    pub status: &'a Value,
    /// Whether the run that has ended matters, even if another has begun.
    pub is_about_last_run: bool,
}

impl<'a> Culprit<'a> {
    fn with_helpers(pod: &'a Value) -> impl Iterator<Item = Self> {
        let lists = ["initContainerStatuses", "containerStatuses"];
        let statuses = lists.into_iter().flat_map(|it| items(&pod["status"][it]));
        statuses.map(move |status| Self {
            pod,
            status,
            is_about_last_run: false,
        })
    }

    /// The containers that run services.
    pub fn all(pod: &'a Value) -> impl Iterator<Item = Self> {
        Self::with_helpers(pod).filter(|it| it.is_service())
    }

    /// One that has failed for good, or else the first that holds the pod up.
    pub fn in_pod(pod: &'a Value) -> Option<Self> {
        let is_done = |it: &Self| {
            it.status["ready"] == true
                || it.status["state"]["terminated"]["exitCode"] == 0
                    && (it.is_init() || final_exit(pod, it.name()).is_some())
        };
        let failed = Self::with_helpers(pod).find(|it| has_failed(pod, it.name()));
        failed.or_else(|| Self::with_helpers(pod).find(|it| !is_done(it)))
    }

    pub fn name(self) -> &'a str {
        text(&self.status["name"])
    }

    pub fn spec(self) -> &'a Value {
        let lists = ["initContainers", "containers"].into_iter();
        let mut all = lists.flat_map(|it| items(&self.pod["spec"][it]));
        let own = all.find(|it| it["name"] == self.status["name"]);
        own.unwrap_or(&Value::Null)
    }

    pub fn is_service(self) -> bool {
        containers(self.pod).any(|it| it["name"] == self.status["name"])
    }

    fn is_init(self) -> bool {
        items(&self.pod["spec"]["initContainers"]).any(|it| it["name"] == self.status["name"])
    }

    pub fn awaits_others(self) -> bool {
        self.is_init() && self.spec()["command"][1] == WAIT_SUBCOMMAND
    }

    pub fn fills_volumes(self) -> bool {
        self.is_init() && self.spec()["command"][1] == FILL_SUBCOMMAND
    }

    /// Whether it runs a step of `pre_start`.
    pub fn is_step(self) -> bool {
        self.is_init() && !self.is_service() && !self.awaits_others() && !self.fills_volumes()
    }

    pub fn is_running(self) -> bool {
        is_alive(self.status)
    }

    /// Why its node cannot prepare the pod.
    pub fn obstacle(self) -> Option<&'a str> {
        let waiting = &self.status["state"]["waiting"];
        let is_prepared = !matches!(
            text(&waiting["reason"]),
            "ContainerCreating" | "PodInitializing"
        );
        Some(text(&waiting["message"])).filter(|it| !it.is_empty() && !is_prepared)
    }

    /// The port of its site on which it must answer next.
    pub fn port(self) -> Option<u16> {
        let port = |probe: &str| self.spec()[probe]["tcpSocket"]["port"].as_u64();
        let second = port("readinessProbe").filter(|_| self.status["started"] == true);
        second.or(port("startupProbe"))?.try_into().ok()
    }

    pub fn last_exit(self) -> Option<&'a Value> {
        let exits = ["state", "lastState"].map(|state| &self.status[state]["terminated"]);
        exits.into_iter().find(|exit| exit.is_object())
    }

    pub fn has_ended(self) -> bool {
        !self.is_running() && self.last_exit().is_some()
    }

    #[must_use]
    pub fn at_last_exit(self) -> Self {
        Self {
            is_about_last_run: true,
            ..self
        }
    }

    /// Whether its log can say more than its status does.
    pub fn has_log(self) -> bool {
        if self.is_running() {
            return !self.awaits_others();
        }
        self.last_exit()
            .is_some_and(|exit| text(&exit["message"]).is_empty())
    }

    pub fn exit_words(self, exit: &Value) -> String {
        let cause = format!("{} {}", text(&exit["reason"]), text(&exit["message"]));
        let words = format!("exited with code {} ({})", exit["exitCode"], cause.trim());
        if self.is_step() || self.is_service() && containers(self.pod).count() > 1 {
            format!("{} {words}", self.name())
        } else {
            words
        }
    }
}
