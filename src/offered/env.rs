//! The traits through which a node uses its environment, and all their implementations for real machines.

pub use kagero_interfaces::Env;

/// `AcmeHttp`: the HTTPS client for one order at an ACME server.
pub mod acme_http {
    pub use kagero_interfaces::acme_http::AcmeHttp;
}

/// Returns unused memory to the operating system after a peak.
pub mod allocator {
    pub use kagero_interfaces::allocator::{release_memory, release_memory_loop};
}

/// `AuditLog`: writes audit records as lines of JSON.
pub mod audit {
    pub use kagero_interfaces::audit::{AuditLevel, AuditLog};
}

/// `Bucket`: implements the trait `Objects`.
pub mod bucket {
    pub use kagero_linux::bucket::{Bucket, BucketError, check, check_until_fine, parse};
}

/// `Checkpoint`: stores a few bytes that the node can read again after its process restarts.
pub mod checkpoint {
    pub use kagero_interfaces::checkpoint::{Checkpoint, FileCheckpoint, NoCheckpoint};
}

/// `Clock`: monotonic time for timeouts, and wall-clock time for timestamps.
pub mod clock {
    pub use kagero_interfaces::clock::{Clock, SystemClock};
}

/// `Cloud`: the interface to the cloud provider.
pub mod cloud {
    pub use kagero_interfaces::cloud::{
        Cloud, CloudError, FromOutside, InstanceStatus, Machine, NoCloud, Notice, POOL_TAG,
        Permission, Power, RegistryLogin, RequestHandler, StartAnswer, Web,
    };

    /// `Aws`: reads Spot interruptions and rebalance recommendations from the instance metadata service (IMDSv2).
    pub mod aws {
        pub use kagero_interfaces::cloud::aws::{Aws, Urls};
    }

    /// `Azure`: reads Scheduled Events, and manages virtual machines with the machine's managed identity.
    pub mod azure {
        pub use kagero_interfaces::cloud::azure::{Azure, Urls};
    }

    /// Detects which cloud this machine runs in, and connects to that cloud.
    pub mod detect {
        pub use kagero_interfaces::cloud::detect::{
            CONNECT_TIMEOUT, CloudAndMachineId, DMI_PATH, LateCloud, Provider, connect,
            connect_with, provider,
        };
    }

    /// `Gcp`: reads preemptions and migrations from Google Cloud's metadata server.
    pub mod gcp {
        pub use kagero_interfaces::cloud::gcp::{Gcp, Urls};
    }

    /// Recognises the clouds' own image registries, and builds a pull secret for them from the machine's identity.
    pub mod registries {
        pub use kagero_interfaces::cloud::registries::{RegistryLogin, pull_secret};
    }

    /// Detects that this machine's operating system is shutting down, or that a shutdown is scheduled (`shutdown
    /// +5`).
    pub mod shutdown {
        pub use kagero_interfaces::cloud::shutdown::{
            SCHEDULE_PATH, WithShutdownNotices, is_shutting_down,
        };
    }

    /// `Vault`: reads and writes one secret in Azure Key Vault, AWS Secrets Manager or Google's Secret Manager.
    pub mod vault {
        pub use kagero_interfaces::cloud::vault::{Vault, VaultAddress, VaultError};
    }
}

/// `ConnectionLimiter`: limits how many unauthenticated connections are served at once.
pub mod connection_limiter {
    pub use kagero_interfaces::connection_limiter::{ConnectionGuard, ConnectionLimiter};
}

/// `DataPlane`: the interface that configures the traffic of a node's pods: Service endpoints, DNS names,
/// routes to other machines and NetworkPolicies.
pub mod data_plane {
    pub use kagero_interfaces::data_plane::{
        AllowRule, Backends, Binding, DataPlane, KernelDataPlane, KernelOptions, MachineRoutes,
        NameChanges, NoDataPlane, OVERLAY_PORT, Peers, PodPolicies, PodPolicy, PortRange, Problems,
        Protocol, ServiceChanges, WIREGUARD_PORT,
    };

    /// `--pod-network`: how pods' packets travel between machines.
    pub mod mode {
        pub use kagero_interfaces::data_plane::mode::{
            PodNetworkInfo, PodNetworkMode, is_public, transport,
        };
    }

    /// `LocalNetwork`: the Ethernet in which this machine holds addresses that move between machines.
    pub mod moving {
        pub use kagero_interfaces::data_plane::moving::{
            Claim, Failures, Heard, Held, Holdings, KernelNetwork, LIFETIME_SECONDS, LocalNetwork,
            Said, Tenure as Standing,
        };
    }
}

/// `DockerRuntime`: runs pods on a Docker engine, through the crate bollard.
pub mod docker {
    pub use kagero_linux::docker::{
        DockerOptions, DockerRuntime, Program, can_use_pod_network, is_engine_local,
    };
}

/// Random numbers.
pub mod entropy {
    pub use kagero_interfaces::entropy::Entropy;
}

/// Types for running commands in containers (`ContainerRuntime::exec`), and the bounded channels that connect a
/// client to such a command.
pub mod exec {
    pub use kagero_interfaces::exec::{
        AttachSpec, CommandIo, EXEC_PIECES_MAX, Exec, ExecError, ExecOutput, ExecSpec,
        TerminalSize, exec_from_stream, forward_stdin,
    };
}

/// `FairTasks`: shares a lane among flows, by the same queue as the worker threads.
pub mod fair_tasks {
    pub use kagero_interfaces::fair_tasks::{FairTasks, TaskFlow};
}

/// Typed messages over any byte stream, with batched writes, heartbeats and timeouts.
pub mod frames {
    pub use kagero_interfaces::frames::{
        BACKOFF_MS_MAX, Backoff, Budget, ConnectionError, FIRST_BACKOFF_MS_MAX, FRAME_BYTES_MAX,
        HEARTBEAT_MS, HELLO_BYTES_MAX, HELLO_MS_MAX, Inbox, Incompatibility, MESSAGE_DEPTH_MAX,
        MESSAGE_VALUES_MAX, OUTBOX_BYTES_MAX, OUTBOX_MESSAGES_MAX, OUTBOX_READY_BYTES_MAX, Outbox,
        SILENCE_MS_MAX, SLOWDOWN_MAX, SendError, Timeouts, UNFINISHED_BYTES_MAX, open,
        open_with_budget, probe_first_version, read_hello, write_hello,
    };
}

/// `GatewayListener`: makes the API also listen at the pods' gateway, which is the node's address in the pod
/// network.
pub mod gateway_listener {
    pub use kagero_interfaces::gateway_listener::GatewayListener;
}

/// `Hook`: an operator's program that a node runs when something has changed.
pub mod hook {
    pub use kagero_interfaces::hook::{Hook, HookFile};
}

/// `Issuer`: the client for an OpenID Connect issuer (a login service).
pub mod issuer {
    pub use kagero_interfaces::issuer::Issuer;
}

/// A *lane* is one of a node's event loops, with its own actors.
pub mod lanes {
    pub use kagero_interfaces::lanes::{
        Build, Lane, LaneEnded, LaneEnv, Lanes, OnLane, OneThread, Portable, Threads, runtime,
    };
}

/// `Listeners`: several listeners as one.
pub mod listeners {
    pub use kagero_interfaces::listeners::Listeners;
}

/// Identifies the local process at the other end of a loopback TCP connection, by searching the kernel's socket
/// tables.
pub mod local_client {
    pub use kagero_interfaces::local_client::LocalClient;
}

/// Exports metrics of the machine and of this process, read from /proc.
pub mod machine {
    pub use kagero_interfaces::machine::{
        Machine, NoMachine, ThisMachine, disk_written_bytes, kernel_at_least, memory_total_bytes,
        os_image, pids_max, resident_bytes,
    };
}

/// The accountant of a node's memory.
pub mod memory {
    pub use kagero_interfaces::memory::{
        Accounts, CONNECTION_BYTES, Class, LIMIT_DIVISOR, Memory, MemoryUsage, OLD_BYTES_MAX,
        Reservation, STATE_PERCENT, STREAM_BYTES,
    };
}

/// Another name for `Memory`.
pub mod memory_shortage {
    pub use kagero_interfaces::memory_shortage::{
        LIMIT_DIVISOR, MemoryShortage, MemoryUsage, OLD_BYTES_MAX,
    };
}

/// `NativeRuntime`: runs containers without a container engine (`--runtime kagero`).
pub mod native {
    pub use kagero_linux::native::{
        DOCKER_CONFIG, HELPER_SUBCOMMAND, NativeRuntime, import_program, probe,
    };
}

/// Byte streams between machines.
pub mod network {
    pub use kagero_interfaces::network::{
        BoxStream, Certificate, Listener, Network, PeerRole, Remote, Stream,
    };
}

/// `Objects`: the interface to an object store (a bucket, or a folder that all machines see) that outlives
/// every machine of a cluster.
pub mod objects {
    pub use kagero_interfaces::objects::{
        LISTED_NAMES_MAX, OPERATION_DECRYPT, Objects, ObjectsError, Pieces,
    };
}

/// Pauses in long computations.
pub mod pace {
    pub use crate::retired::pace::Pace;
}

/// Generates the private keys for pods' certificates, with the node's random number generator.
pub mod pod_key {
    pub use kagero_interfaces::pod_key::pod_key;
}

/// `Prober`: performs HTTP, TCP and gRPC probes of pods, with the rules and messages of the kubelet's
/// `pkg/probe`.
pub mod probe {
    pub use kagero_interfaces::probe::{NetworkProber, Prober};
}

/// `ProcessRuntime`: runs containers as plain processes of the host, without a container engine.
pub mod process {
    pub use kagero_linux::process::{ProcessRuntime, WEB_IMAGE};
}

/// `ContainerRuntime`: the interface between a node's agent and its containers.
pub mod runtime {
    pub use kagero_interfaces::runtime::{
        ContainerRuntime, FreezeError, Frozen, FrozenContainers, Gateway, IMAGE_DIR,
        LOG_PIECES_MAX, ListError, LogError, LogPieces, LogQuery, NetworkError, NoRuntime,
        PullError, RemoveError, ResizeError, RuntimeOptions, RuntimeVersion, SandboxError,
        StartError, StartedContainer, StartedSandbox, StopError, VersionError, VolumeError,
        credentials_of, spool,
    };

    /// `Stats`: what a runtime knows about the resources of its running containers, for the node's metrics.
    pub mod stats {
        pub use kagero_interfaces::runtime::stats::{
            ContainerStats, Counters, Figure, Figures, FiguresByDevice, FileSystemStats, Stats,
        };
    }
}

/// `SealedObjects`: an object store in which snapshots and volumes are encrypted ("sealed") with the cluster's
/// secret.
pub mod sealed {
    pub use kagero_interfaces::sealed::SealedObjects;
}

/// `Signer`: the keys with which this node signs and checks tokens.
pub mod signer {
    pub use kagero_interfaces::signer::Signer;
}

/// `spawn` starts a task on the current lane, and `spawn_group` a crowd of them.
pub mod task {
    pub use kagero_interfaces::task::{spawn, spawn_group, task_set};
}

/// The production `Network`: TCP through tokio.
pub mod tcp {
    pub use kagero_interfaces::tcp::{Tcp, from_std};
}

#[doc(hidden)]
pub mod test_ports {
    pub use kagero_interfaces::test_ports::{reserve_address, reserve_addresses};
}

/// Makes the periodic timers of a node fire together.
pub mod timers {
    pub use kagero_interfaces::timers::{GRID, align, deadline, delay, sleep};
}

/// `TlsNetwork`: a `Network` with TLS on every connection.
pub mod tls {
    pub use kagero_interfaces::tls::{ServerNames, TlsClient, TlsNetwork, WorkerCredentials};
}

/// Removes directories that containers have written to, whatever their depth.
pub mod trees {
    pub use kagero_interfaces::trees::{remove, size};
}

/// Turns on one thread.
pub mod turns {
    pub use crate::retired::turns::{Turn, Turns};
}

/// `VolumeStore`: pods' volumes as directories on the node, for runtimes that mount paths.
pub mod volumes {
    pub use kagero_interfaces::volumes::{
        CLOSED_MODE, FolderDisk, PASSABLE_MODE, RemoveError, VolumeError, VolumeStore, make_dirs,
        run_blocking, run_blocking_with_permit,
    };

    /// Opens paths inside a volume that pods write to.
    pub mod beneath {
        pub use kagero_interfaces::volumes::beneath::{make_file, open_file};
    }

    /// Termination message files (`terminationMessagePath`), in which containers can say why they ended.
    pub mod message {
        pub use kagero_interfaces::volumes::message::{read_file_tail, read_tail};
    }
}

/// `WeakMap` gives the tasks of one thread a shared value for each name, such as a lock or a semaphore.
pub mod weak_map {
    pub use kagero_interfaces::weak_map::WeakMap;
}

/// `WorkerThreads`: the node's pool of threads for clients' computations.
pub mod worker_threads {
    pub use kagero_interfaces::worker_threads::{
        LONG_BYTES_MIN, Panicked, TIME_PER_BYTE, WorkerThreads, catch_panic, catch_panic_async,
        stop_on_panic,
    };
}
