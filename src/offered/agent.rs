//! The node agent's decisions: which containers to start, stop and remove, and which pod statuses to report.

pub use kagero_agent::{
    Action, Agent, Assignment, CLUSTER_DOMAIN, CPU_PERIOD_US, Check, ContainerRecord,
    ContainerSpec, ContainerState, Data, DataByName, DefinitionRoom, Desired, DesiredPod,
    EXIT_CODE_UNKNOWN, EventContent, Exit, Failure, File, GRACE_DEFAULT, HostPathType, HttpCheck,
    Input, Inventory, LeaderTerm, LeaseGrant, Leases, Limits, LinkedPort, Login, MEASURE_INTERVAL,
    Measurement, Mount, MountSource, NodeCounts, NodeInfo, Operation, Outcome, Pair, PlannedProbe,
    PodDiskUse, PodRef, PodUsage, PortMapping, ProbeKind, Propagation, PullPolicy, Refusal, Report,
    Resolver, ResolverSource, Resource, SandboxRecord, SandboxSpec, ServiceLink, ServiceLinks,
    SharedLimits, Supply, TOKENS, USER_IDS_PER_POD, Uid, Usage, UserNamespaceMode, Verdict, Volume,
    VolumeContent,
};

/// Limits on the resources that one pod may use on its node.
pub mod bounds {
    pub use kagero_agent::bounds::{
        ALL_MESSAGES_BYTES_MAX, BYTES_PER_TICK_MAX, CONTAINERS_PER_POD, CONTAINERS_PER_TICK_MAX,
        DEFINITION_BYTES_PER_POD, ENDED_CONTAINERS_PER_STEP_MAX, FILE_BYTES_MIN, FILES_BYTES_MAX,
        IMAGE_NAME_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MIN, NODE_CONTAINERS_MIN,
        NODE_DEFINITION_BYTES_MIN, PATH_BYTES_MAX, PATH_PARTS_MAX, POD_RENDERED_BYTES_MAX,
        POINTER_BYTES, PROGRAM_BYTES_MAX, RENDERED_BYTES_MAX, STRING_BYTES_MAX, STRING_WORK_BYTES,
    };
}

/// Renders a pod's definition into what a container runtime needs: a sandbox, containers with their
/// environment, and the files of volumes.
pub mod render {
    pub use kagero_agent::render::{
        ConfigError, Context, NodeInfo, absolute_path, check_handler, container, fingerprint, hook,
        init_containers, is_sidecar, limits, main_containers, probe, renders_the_same, sandbox,
        spec_hash, volumes,
    };
}
