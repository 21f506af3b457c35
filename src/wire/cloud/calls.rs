//! [`Call`] names every kind of request that Kagero sends to a cloud.

/// A kind of request. Nothing can be sent without one.
///
/// `tests/judges/clouds` reads this list. It fails unless each variant is named at exactly one place in the clients, and
/// its request equals what the cloud's own SDK sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    AwsSession,
    AwsIdentity,
    AwsPublicAddress,
    AwsRoles,
    AwsCredentials,
    AwsInterruption,
    AwsRebalance,
    AwsList,
    AwsStatus,
    AwsStart,
    AwsStop,
    AwsDryRun,
    AwsListSets,
    AwsGetSet,
    AwsResize,
    AwsActivities,
    AwsDeleteOne,
    AwsDeleteMany,
    AwsRegistryLogin,
    AwsReadSecret,
    AwsWriteSecret,

    AzureIdentity,
    AzurePublicAddress,
    AzureEvents,
    AzureApprove,
    AzureToken,
    AzureList,
    AzureStatus,
    AzureStart,
    AzureStop,
    AzureOperation,
    AzurePermissions,
    AzureListSets,
    AzureListUniform,
    AzureListFlexible,
    AzureGetSet,
    AzureResize,
    AzureDelete,
    AzureRegistryLogin,
    AzureReadSecret,
    AzureWriteSecret,

    GcpIdentity,
    GcpPublicAddress,
    GcpNoticeDuration,
    GcpPreemption,
    GcpMaintenance,
    GcpToken,
    GcpList,
    GcpStatus,
    GcpStart,
    GcpStop,
    GcpOperation,
    GcpPermissions,
    GcpListSets,
    GcpListMembers,
    GcpGetSet,
    GcpResize,
    GcpDelete,
    GcpReadSecret,
    GcpWriteSecret,
}

impl Call {
    /// Whether a termination notice depends on the call. Such a call neither queues behind others nor backs off unasked,
    /// because a notice comes only seconds ahead.
    pub(super) fn is_urgent(self) -> bool {
        matches!(
            self,
            Self::AwsSession
                | Self::AwsIdentity
                | Self::AwsInterruption
                | Self::AwsRebalance
                | Self::AzureIdentity
                | Self::AzureEvents
                | Self::AzureApprove
                | Self::GcpIdentity
                | Self::GcpNoticeDuration
                | Self::GcpPreemption
                | Self::GcpMaintenance
        )
    }
}
