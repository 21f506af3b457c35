//! [`Reason`]: the kinds of problems. The manual lists them, in `reference/problems.md`.

macro_rules! reasons {
    ($($topic:literal: $($name:ident),+;)+) => {
        /// Programs rely on these names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "the manual has a line for each")]
        pub enum Reason {
            $($($name,)+)+
        }

        impl Reason {
            /// All reasons.
            pub const ALL: &[Self] = &[$($(Self::$name,)+)+];

            /// As in the list.
            pub fn name(self) -> &'static str {
                match self {
                    $($(Self::$name => stringify!($name),)+)+
                }
            }

            /// `None` for a reason of a later release.
            pub fn of_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|it| it.name() == name)
            }

            /// The part of an object that is wrong. An object has one finding for each part, so a reason that turns into
            /// another of its topic is still the same problem.
            pub fn topic(self) -> &'static str {
                match self {
                    $($(Self::$name)|+ => $topic,)+
                }
            }
        }
    };
}

reasons! {
    "pods": PodsCrashing, ImageNotPulled, PodsCannotStart, DevicePluginMissing, StorageDriverMissing, PodsUnschedulable,
        PodsNotReady, PodsMissing, PodFailed, RolloutStuck;
    "placement": PodsMisplaced;
    "spread": ReplicasOnOneMachine;
    "result": JobFailed, JobOverdue, CronJobFailed;
    "schedule": CronJobMissed;
    "scaling": AutoscalerStuck, AutoscalerAtMaximum;
    "disruptions": DisruptionBudgetUnmet;
    "members": TenantDown, TenantDegraded;
    "tenant": TenantFailing;
    "serving": SiteDown, SiteWithoutAddress, ServiceDown, ApiServiceDown;
    "answers": SiteFailing;
    "rules": SiteMisconfigured;
    "guards": Unguarded;
    "certificate": CertificateMissing, CertificatePending, CertificateInvalid, CertificateExpiring, NodeCertificateNotRenewed;
    "data": ClaimPending, ClaimWithoutData, VolumeOutdated, VolumeFailed;
    "loss": WritesLost;
    "found": FolderFound;
    "space": VolumeFilling, DiskFilling, StateFilling;
    "backups": BackupFailing, BackupOverdue;
    "drain": VolumeNotSaved;
    "damage": BackupDamaged;
    "failover": FailoverUnready;
    "moves": VolumeCannotFollow;
    "up": NodeDown, NodeEvicted, NodeNotReady, NodeFlapping;
    "pressure": NodePressure, PodsEvicted;
    "room": NodeFull;
    "clock": ClockSkew;
    "device-plugins": DevicePluginFailing;
    "devices": DevicesUnhealthy;
    "keeping": StateNotKept;
    "storage-drivers": StorageDriverFailing;
    "vitals": NodeUnmeasured;
    "settings": NotifyUnset, SettingDiffers, SettingCannotChange;
    "dns": DnsCommandFailing;
    "votes": VotesMissing;
    "store": StoreFailing;
    "history": StateForked;
    "checks": ChecksSkipped;
    "outage": ClusterWasDown;
    "epoch": ChangesLost;
    "failed-over": FailedOver;
    "git": ManifestsFailing, ManifestsPaused;
    "machines": PoolShort, CloudFailing;
    "stops": MachineNotStopped;
    "budget": BudgetLow, BudgetSpent;
    "notify": NotifyFailing;
    "heartbeat": HeartbeatFailing;
    "silence": SilenceInvalid;
}
