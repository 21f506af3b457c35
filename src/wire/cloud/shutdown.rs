//! Detects that this machine's operating system is shutting down, or that a shutdown is scheduled (`shutdown +5`).
//!
//! Some cloud providers send no notice before they terminate a machine. They only press its virtual power button
//! (ACPI). systemd then stops all services. Each service gets the stop timeout from its unit file.

use std::cell::Cell;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kagero_resource::cache::nodes::DRAIN_PERIOD_MAX;
use kagero_transport::clock::Clock;
use tokio::process::Command;
use tokio::time::timeout;

use super::{
    Cloud, CloudError, InstanceStatus, Machine, Notice, Permission, RegistryLogin, StartAnswer,
};

/// The file in which systemd announces a scheduled shutdown.
pub const SCHEDULE_PATH: &str = "/run/systemd/shutdown/scheduled";
/// Timeout for systemd's answer. It is busy during a shutdown, and without its answer the pods get no grace period.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(8);

/// Whether this machine is shutting down now. The argument is the name or path of the program `systemctl`.
pub async fn is_shutting_down(systemctl: &str) -> bool {
    let output = Command::new(systemctl)
        .arg("is-system-running")
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .output();
    match timeout(SYSTEMCTL_TIMEOUT, output).await {
        Ok(Ok(answer)) => answer.stdout.trim_ascii() == b"stopping",
        // There is no systemd, or it is busy.
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Wraps a cloud, and also reports a shutdown of the operating system as a notice.
pub struct WithShutdownNotices {
    cloud: Rc<dyn Cloud>,
    clock: Rc<dyn Clock>,
    schedule_path: PathBuf,
    has_cloud_deadline: Cell<bool>,
}

impl WithShutdownNotices {
    /// Wraps `cloud`. `schedule_path` is the file in which systemd announces a shutdown.
    pub fn new(cloud: Rc<dyn Cloud>, clock: Rc<dyn Clock>, schedule_path: &Path) -> Self {
        Self {
            cloud,
            clock,
            schedule_path: schedule_path.to_owned(),
            has_cloud_deadline: Cell::new(false),
        }
    }

    /// The time until the planned shutdown, if there is one.
    fn time_until_shutdown(&self) -> Option<Duration> {
        let text = std::fs::read_to_string(&self.schedule_path).ok()?;
        let micros = text.lines().find_map(|line| line.strip_prefix("USEC="))?;
        let shutdown_time = Timestamp::from_microsecond(micros.parse().ok()?).ok()?;
        let time_left = shutdown_time.duration_since(self.clock.wall_time());
        Some(Duration::try_from(time_left).unwrap_or_default())
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the wrapped cloud's method"
)]
#[async_trait(?Send)]
impl Cloud for WithShutdownNotices {
    async fn registry_login(&self, host: &str) -> Result<Option<RegistryLogin>, CloudError> {
        self.cloud.registry_login(host).await
    }

    fn instance_type(&self) -> Option<&str> {
        self.cloud.instance_type()
    }

    async fn public_addresses(&self) -> Result<Option<Vec<IpAddr>>, CloudError> {
        self.cloud.public_addresses().await
    }

    fn is_own_shutdown(&self) -> bool {
        !self.has_cloud_deadline.get()
    }

    async fn notice(&self) -> Result<Option<Notice>, CloudError> {
        let until_shutdown = self.time_until_shutdown();
        let answer = self.cloud.notice().await;
        if let Ok(notice) = &answer {
            let horizon = until_shutdown.map_or(Duration::MAX, |time| time.max(DRAIN_PERIOD_MAX));
            let is_near =
                matches!(notice, Some(Notice::Termination { within }) if *within <= horizon);
            self.has_cloud_deadline.set(is_near);
        }
        match (answer, until_shutdown) {
            (Ok(Some(Notice::Termination { within })), Some(until_shutdown)) => {
                let within = within.min(until_shutdown);
                Ok(Some(Notice::Termination { within }))
            }
            (Ok(None), Some(within)) => Ok(Some(Notice::Termination { within })),
            (_, Some(within)) if within <= DRAIN_PERIOD_MAX => {
                Ok(Some(Notice::Termination { within }))
            }
            // A distant shutdown must not hide that the machine is at risk now, or that the cloud does not answer.
            (answer, _) => answer,
        }
    }

    async fn instance_status(
        &self,
        machine_id: &str,
        boot_id: &str,
    ) -> Result<InstanceStatus, CloudError> {
        self.cloud.instance_status(machine_id, boot_id).await
    }

    async fn acknowledge(&self) -> Result<(), CloudError> {
        self.cloud.acknowledge().await
    }

    async fn machines(&self) -> Result<Option<Vec<Machine>>, CloudError> {
        self.cloud.machines().await
    }

    async fn start(&self, machine: &Machine) -> Result<StartAnswer, CloudError> {
        self.cloud.start(machine).await
    }

    async fn stop(&self, machine: &Machine) -> Result<(), CloudError> {
        self.cloud.stop(machine).await
    }

    async fn start_all(&self, machines: &[Machine]) -> Vec<StartAnswer> {
        self.cloud.start_all(machines).await
    }

    async fn stop_all(&self, machines: &[Machine]) -> Vec<Result<(), CloudError>> {
        self.cloud.stop_all(machines).await
    }

    async fn permissions(&self) -> Result<Vec<Permission>, CloudError> {
        self.cloud.permissions().await
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use kagero_transport::clock::SystemClock;

    use super::*;
    use crate::NoCloud;

    #[tokio::test]
    async fn a_planned_shutdown_is_a_notice_until_it_is_cancelled() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("scheduled");
        let clock = Rc::new(SystemClock::new());
        let cloud = WithShutdownNotices::new(Rc::new(NoCloud), clock.clone(), &file);
        assert_eq!(cloud.notice().await, Ok(None));
        let shutdown_time = clock.wall_time() + Duration::from_secs(300);
        let text = format!(
            "USEC={}\nWARN_WALL=1\nMODE=poweroff\n",
            shutdown_time.as_microsecond()
        );
        std::fs::write(&file, text).unwrap();
        let Ok(Some(Notice::Termination { within })) = cloud.notice().await else {
            panic!("a planned shutdown must be a notice");
        };
        assert!((290..=300).contains(&within.as_secs()), "{within:?}");
        assert!(cloud.is_own_shutdown());
        std::fs::remove_file(&file).unwrap();
        assert_eq!(cloud.notice().await, Ok(None));
    }

    struct AtRisk;

    #[async_trait(?Send)]
    impl Cloud for AtRisk {
        async fn notice(&self) -> Result<Option<Notice>, CloudError> {
            Ok(Some(Notice::AtRisk))
        }

        async fn instance_status(&self, _: &str, _: &str) -> Result<InstanceStatus, CloudError> {
            Ok(InstanceStatus::Unknown)
        }
    }

    #[tokio::test]
    async fn only_a_near_shutdown_hides_the_clouds_warning() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("scheduled");
        let clock = Rc::new(SystemClock::new());
        let cloud = WithShutdownNotices::new(Rc::new(AtRisk), clock.clone(), &file);
        for (seconds, is_hidden) in [(72_000, false), (60, true)] {
            let time = clock.wall_time() + Duration::from_secs(seconds);
            std::fs::write(&file, format!("USEC={}\n", time.as_microsecond())).unwrap();
            let notice = cloud.notice().await.unwrap().unwrap();
            assert_eq!(notice != Notice::AtRisk, is_hidden, "{seconds} s");
        }
    }

    #[tokio::test]
    async fn only_the_systemd_state_stopping_means_a_shutdown() {
        let folder = tempfile::tempdir().unwrap();
        for (state, expected) in [("stopping", true), ("running", false), ("degraded", false)] {
            // Use a new file each time, because a program cannot be started while it is being written.
            let program = folder.path().join(state);
            std::fs::write(&program, format!("#!/bin/sh\necho {state}\nexit 1\n")).unwrap();
            let mode = std::fs::Permissions::from_mode(0o755);
            std::fs::set_permissions(&program, mode).unwrap();
            let program = program.to_str().unwrap();
            assert_eq!(is_shutting_down(program).await, expected, "{state}");
        }
        assert!(!is_shutting_down("/nowhere/systemctl").await);
    }
}
