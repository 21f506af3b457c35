//! The actors of a node.

/// `AccountSecrets` writes a token into each Secret of type `kubernetes.io/service-account-token`.
pub mod account_secrets {
    pub use kagero_peer_port::account_secrets::AccountSecrets;
}

/// `AddressKeeper` runs on each node that has `load-balancer-range` or `api-address`.
pub mod addresses {
    pub use kagero_peer_port::addresses::{
        AddressKeeper, AddressOptions, Dependencies, publish_settings,
    };
}

/// The actors that serve requests.
pub mod api {

    /// `Admission` calls every admission webhook that is registered for a write, and then submits the write.
    pub mod admission {
        pub use kagero_peer_port::api::admission::Admission;
    }

    /// Connections to extension API servers, which are registered with APIServices.
    pub mod extension {
        pub use kagero_peer_port::api::extension::{connect, set_request_headers};
    }

    /// A `Feed` carries the newest state and its changes from Raft's lane to the `StoreService` of another lane.
    pub mod feed {
        pub use kagero_peer_port::api::feed::Feed;
    }

    /// `LeaderClient` writes to the store, reads from it, and describes the cluster.
    pub mod leader_client {

        /// Sends transactions to the leader.
        pub mod commit {
            pub use kagero_peer_port::api::leader_client::commit::ProposalIds;
        }

        /// `CommitWindow` limits the bytes of clients' writes that this node has sent to the leader, and that have no
        /// outcome yet.
        pub mod commit_window {}

        /// Limits the memory of clients' writes that are planned, and wait for the leader.
        pub mod plan_memory {}

        /// `PrefixLocks`: makes the writes of some kinds run one at a time on this node.
        pub mod prefix_locks {}
    }

    /// Writes that are never forwarded.
    pub mod leader_only {
        pub use crate::retired::leader_only::LeaderOnly;
    }

    /// Streams a container's log.
    pub mod logs {
        pub use kagero_peer_port::api::logs::PodConnector;
    }

    /// Finds the nodes whose reports a client asks for, by the addresses and the port in their Nodes.
    pub mod nodes {
        pub use kagero_peer_port::api::nodes::{node_at, report_port};
    }

    /// Opens byte streams to ports of pods, directly or through a Service.
    pub mod ports {
        pub use kagero_peer_port::api::ports::{
            Backend, into_stream, open_stream_message, port_number, read_object, service_endpoint,
        };
    }

    /// `ApiProxy` serves the API on a node that has no replica (no copy of the store), such as a worker, which only
    /// runs pods.
    pub mod proxy {
        pub use kagero_peer_port::api::proxy::ApiProxy;
    }

    /// `StoreService` handles every write, read and watch of its lane, no matter which node is the leader.
    pub mod store_service {
        pub use kagero_peer_port::api::store_service::{
            GetClusterView, GetStatusIfLeading, GetUsageIfLeading, StoreService, SubmitIfLeading,
        };
    }

    /// Connects a client to a command, a container or a port in a pod: the node that received the API request (the
    /// *dialler*) relays between the client and the pod's node (the *listener*).
    pub mod streams {}

    /// `Webhooks` calls servers outside of the control plane, at a URL or behind a Service.
    pub mod webhooks {
        pub use kagero_peer_port::api::webhooks::{ResponseText, Webhooks};
    }
}

/// The cluster's archive in an object store: snapshots of its state, node lists, and claims of its epochs.
pub mod archive {
    pub use kagero_peer_port::archive::{
        Archive, ArchiveError, ClaimRefused, EpochClaim as Claim, EpochClaims, FoundSnapshot,
        Header, ListedNode, ListedSnapshot, NodeList, NodeListName, Purpose, SnapshotError,
        SnapshotKind, SnapshotName, VolumeBackup, decode, encode, listed_nodes,
    };

    /// `NodeListWriter` runs on the leader.
    pub mod node_lists {
        pub use kagero_peer_port::archive::node_lists::NodeListWriter;
    }

    /// `ArchiveOwner` checks that the archive (the object store for snapshots) belongs to this node's cluster, and
    /// claims epochs there.
    pub mod ownership {
        pub use kagero_peer_port::archive::ownership::{ArchiveOwner, OwnershipError};
    }

    /// `Snapshots` runs on the leader, and periodically saves the cluster's state to the archive (an object store)
    /// if the state has changed.
    pub mod snapshots {
        pub use kagero_peer_port::archive::snapshots::{
            Dependencies, SaveNow, SnapshotMetrics, Snapshots,
        };
    }
}

/// Backups that an operator can use: older snapshots of the state, copies of volumes, and the restore of
/// objects from them into the living cluster.
pub mod backup {
    pub use kagero_peer_port::backup::{
        ANSWER, Answer, BackupList, Backups, INTERVAL, KEEP, NO_STORE, Outcome, REQUEST, Reporter,
        RestoreReport, RestoreRequest, STATE_NAMESPACE, SnapshotContent,
    };

    /// `StateBackups`: the leader keeps older snapshots of the state, and removes the backups of long-deleted
    /// claims.
    pub mod state {
        pub use kagero_peer_port::backup::state::StateBackups;
    }

    /// `VolumeBackups`: a node backs up the volumes on its disk whose claims ask for it, one after the other.
    pub mod volumes {
        pub use kagero_peer_port::backup::volumes::VolumeBackups;
    }
}

/// `CacheLag` tells the leader's check of writes how far the leader's cache is behind the store.
pub mod cache_lag {
    pub use kagero_peer_port::cache_lag::CacheLag;
}

/// `CertificateSigner` signs approved CertificateSigningRequests for users of the API.
pub mod certificates {
    pub use kagero_peer_port::certificates::CertificateSigner;
}

/// `Disk`: what a node keeps in its data directory, so that its cluster comes back after all machines were off.
pub mod disk {
    pub use kagero_peer_port::disk::{Disk, read_remembered};

    /// `Keeper` decides when a node writes to its `Disk`.
    pub mod keeper {
        pub use kagero_peer_port::disk::copy_writer::{
            COPY_INTERVAL, CopyStatus, CopyWriter as Keeper,
        };
    }

    /// The line of `kagero status` that says what would be lost if all machines stopped now.
    pub mod risk {
        pub use kagero_peer_port::disk::risk::describe;
    }
}

/// `DnsCommand` keeps one DNS name pointing at the living nodes, by running the operator's program on the
/// leader.
pub mod dns_command {
    pub use kagero_peer_port::dns_command::DnsCommand;
}

/// Records how an epoch began, and with which state.
pub mod epoch {

    /// Adapts a state that release f685bcdf stored, so that its pods still run and can be replaced.
    pub mod migration {
        pub use kagero_peer_port::epoch::migration::writes;
    }
}

/// Copies a small part of the state to nodes without a replica (workers), so that their pods can use the
/// network.
pub mod follow {
    pub use kagero_peer_port::follow::Follower;

    /// `FollowerService` is a member's side of `follow.rs`: it streams objects to nodes without a replica, and
    /// commits their writes.
    pub mod service {
        pub use kagero_peer_port::follow::service::FollowerService;
    }

    /// `Subscriber` copies the objects of a topic from a member, while this node has no replica that is up to date.
    pub mod subscriber {
        pub use kagero_peer_port::follow::subscriber::Subscriber;
    }
}

/// The history of a few figures of the whole cluster, for charts without Prometheus (`/kagero/v1/history`).
pub mod history {
    pub use kagero_peer_port::history::{Charts, Dependencies, History, Range};
}

/// Serves Ingresses on this node: watches the cluster's state, and builds the routing table for the HTTP proxy.
pub mod ingress {
    pub use kagero_peer_port::ingress::{
        AddressRanges, Dependencies, Handle, IngressOptions, named_secrets, start, start_server,
        withdraw,
    };

    /// Orders certificates from an ACME server (RFC 8555), e.g. Let's Encrypt, for Ingresses whose Secret is
    /// missing.
    pub mod acme {
        pub use kagero_peer_port::ingress::acme::AcmeOptions;
    }
}

/// The actors that work only on the leader: the cache of all objects, the controllers, the scheduler, and one
/// session with each node.
pub mod leader {

    /// `ClockSkewMonitor` compares a node's clock with the leader's.
    pub mod clocks {
        pub use kagero_peer_port::leader::clocks::SKEW_REPORT_SECONDS;
    }

    /// `ControllerHost` runs the controllers on the leader.
    pub mod controllers {
        pub use kagero_peer_port::leader::controllers::ControllerHost;
    }

    /// `Dispatcher` sends pods to the nodes: it has one `NodeSession` for each Node object, and works out what each
    /// node must receive after a change.
    pub mod dispatcher {
        pub use kagero_peer_port::leader::dispatcher::Dispatcher;
    }

    /// `Informer` keeps the leader's only cache of decoded objects, and informs the leader's other actors of
    /// changes.
    pub mod informer {
        pub use kagero_peer_port::leader::informer::{
            CacheChanged, CacheCompleted, CacheEnded, CacheGrew, CacheReader, Informer,
        };
    }

    /// `MachineKeeper` runs on the leader: it asks the cloud which machines exist, and starts and stops them as
    /// `kubernetes/control/machines.rs` decides.
    pub mod machines {
        pub use kagero_peer_port::leader::machines::{Dependencies, MachineKeeper};
    }

    /// `Manifests` applies the operator's manifests after a cluster was bootstrapped or restored from a backup.
    pub mod manifests {
        pub use kagero_peer_port::leader::manifests::{
            Dependencies, Manifest, ManifestError, Manifests,
        };

        /// Parses one file of manifests.
        pub mod file {
            pub use kagero_peer_port::leader::manifests::file::{File, parse};
        }

        /// `Follower` keeps the cluster like a repository: the leader fetches it, and applies each new commit as one
        /// set.
        pub mod follow {
            pub use kagero_peer_port::leader::manifests::follow::{
                FetchError, Follower, Repository, Source,
            };
        }

        /// `Record`: what the cluster has made of its repository.
        pub mod record {
            pub use kagero_apply::manifests::retired::Record;
            pub use kagero_peer_port::leader::manifests::record::{PATH, PAUSED};
        }

        /// `Tree`: the files of one commit, and which of them are manifests.
        pub mod tree {
            pub use kagero_peer_port::leader::manifests::tree::{Contents, Tree, opened};
        }
    }

    /// `MetricsReader` runs on the leader.
    pub mod outside_metrics {
        pub use kagero_peer_port::leader::outside_metrics::{MetricsClient, MetricsReader};
    }

    /// `Relay` stands for a reader of the informer's cache that runs on another lane.
    pub mod relay {
        pub use kagero_peer_port::leader::relay::{Relay, Writers};
    }

    /// `Scheduler` runs on the leader: it chooses a node for each unbound pod, and submits the bindings.
    pub mod scheduler {
        pub use kagero_peer_port::leader::scheduler::Scheduler;
    }

    /// `NodeSession` is the leader's session with one node.
    pub mod session {}

    /// `StateAlarm` writes a log line and an Event when the cluster's state reaches its size quota, and again when
    /// the state has free space.
    pub mod state_alarm {
        pub use kagero_peer_port::leader::state_alarm::StateAlarm;
    }
}

/// `Mailbox` gives an actor its address before the actor exists, so that actors of different lanes can know
/// each other.
pub mod mailbox {
    pub use kagero_peer_port::mailbox::Mailbox;
}

/// Cluster membership: bootstrap, join, admission, voters, leadership transfer.
pub mod membership {

    /// Decides which process may use a node's name.
    pub mod admission {
        pub use kagero_peer_port::membership::admission::Admit;
    }

    /// Gets a certificate for a worker, which is a node that does not have the cluster's secret.
    pub mod certificate {
        pub use kagero_peer_port::membership::certificate::{
            CertificateError, CertificateRenewer, JoinError, get_certificate,
        };
    }

    /// A voter whose process is about to end gives its vote away if the others would have no majority without it:
    /// one of two, the second of three, or the only voter beside a standby.
    pub mod hand_over {
        pub use kagero_peer_port::membership::hand_over::hand_over;
    }

    /// `Joiner` asks the seeds (the nodes in `--seeds`) for their cluster, and joins it or helps to bootstrap a new
    /// one.
    pub mod joiner {
        pub use kagero_peer_port::membership::joiner::{
            Bootstrap, BootstrapRefused, EnterEpoch, FoundByLeader, GetJoinState, JoinState,
            Joiner, JoinerConfig, SessionChanged,
        };

        /// A *replica* is a node that holds a copy of the cluster's state.
        pub mod apis {
            pub use kagero_peer_port::membership::joiner::apis::{FindApiAddresses, FindReplicas};
        }

        /// Bootstraps a cluster from the archive (the backups in an object store) or from the copy on this node's disk.
        pub mod restore {
            pub use kagero_peer_port::membership::joiner::restore::RestoreState;
        }

        /// Tells other nodes and the operator where this process stands, and backs the founder of a restored epoch.
        pub mod standing {
            pub use kagero_peer_port::membership::joiner::standing::{BeginStop, GetStanding};
        }
    }

    /// `LastContact` records when each node last responded in its session with this leader.
    pub mod last_contact {
        pub use kagero_peer_port::membership::last_contact::NodeContact;
    }

    /// Chooses the voter to which a leader transfers leadership when the leader's node shuts down.
    pub mod leadership_transfer {
        pub use kagero_peer_port::membership::leadership_transfer::{Leaving, SetLeaving};
    }

    /// Whether a node is ready (`/readyz`): it serves requests, and has replaced its earlier process.
    pub mod readiness {
        pub use kagero_peer_port::membership::readiness::{check, cluster_once_settled};
    }

    /// When a process may restart to register with its cloud's machine id.
    pub mod restart_turn {
        pub use kagero_peer_port::membership::restart_turn::wait_for_turn;
    }

    /// `Membership` runs on the leader.
    pub mod voters {
        pub use kagero_peer_port::membership::voters::Membership;
    }

    /// `WorkerService` serves workers, the nodes that do not have the cluster's secret.
    pub mod workers {
        pub use kagero_peer_port::membership::workers::{
            CallQueue, RevocationCache, WorkerService,
        };
    }
}

/// Metrics of one node's actors.
pub mod metrics {
    pub use kagero_peer_port::metrics::{
        ClusterMetrics, IngressMetrics, MachineMetrics, QuotaMetrics, RaftMetrics,
    };
}

/// `PolicyEnforcer` enforces NetworkPolicies for the pods of this machine, using the node's own copy of the
/// state.
pub mod policies {
    pub use kagero_peer_port::policies::PolicyEnforcer;
}

/// The messages between nodes and between actors, their format on the wire, their errors, and the connections
/// that carry them.
pub mod protocol {

    /// `RpcClient` sends requests to other nodes.
    pub mod client {
        pub use kagero_peer_port::protocol::client::{
            RECONNECT_INTERVAL, RpcClient, RpcError, RpcRequest,
        };
    }

    /// `Commit` carries a node's transactions to the leader, which proposes them to Raft.
    pub mod commit {
        pub use kagero_peer_port::protocol::commit::{Commit, ProposeError, Refused};
    }

    /// Connects nodes: the dialling node opens a connection and sends a `Hello` with its protocol version, then
    /// both sides exchange frames.
    pub mod dial {
        pub use kagero_peer_port::protocol::dial::{
            AcceptedConnection, Connection, ConnectionError, DialError, Incompatibility,
            PeerIntroduction, dial, dial_any_role, dial_node, receive_hello,
            receive_hello_with_budget,
        };
    }

    /// Errors that come from consensus, as Kubernetes `Status` objects.
    pub mod errors {
        pub use kagero_peer_port::protocol::errors::{NO_CLUSTER, no_cluster};
    }

    /// The former names of JSON fields.
    pub mod former_names {
        pub use kagero_peer_port::protocol::former_names::{for_client, with_both_names};
    }

    /// Requests between nodes about images that were pushed to the cluster (`node/distribution/registry`).
    pub mod images {
        pub use kagero_peer_port::protocol::images::{
            BLOB_CHUNK_BYTES, ImageAnswer, ImageCall, PushedImage,
        };
    }

    /// Messages between the actors of different modules.
    pub mod messages {
        pub use kagero_peer_port::protocol::messages::{
            Applied, BecameLeader, ClusterStatus, Consistency, DescribeCluster, EVICT_MS_MAX,
            Evict, Evicted, GetView, GetWebhookCalls, LogOptions, LogStream, LostLeadership,
            MeasureCluster, MemberStatus, OpenLog, Recover, Recovery, RecoveryMember,
            RecoveryRecord, RestoreRecord, STATE_FULL_PERCENT, SUBMIT_REQUESTS_MAX, SnapshotStatus,
            StateQuotaStatus, Submit, SubmitInTerm, Subscription, WATCH_BACKLOG_BYTES_MAX,
            WATCH_BATCHES_MAX, Watch,
        };
    }

    /// Messages between two actors of one node.
    pub mod node_messages {
        pub use kagero_peer_port::protocol::node_messages::{
            AssignPods, AssignRefused, DescribeNode, HeldPod, LeasePods, NodeDescription, PodEvent,
            PodReport, PodReports, ReadLog, WireMap, WirePod, WritePodEvents,
        };
    }

    /// The protocol of `kagero image push`, and the names of its images.
    pub mod push {
        pub use kagero_peer_port::protocol::push::{
            NAME_PREFIX, Offer, PATH, PROTOCOL, Reply, STALL_TIMEOUT, name_for_pods, namespace_of,
            receive, send,
        };
    }

    /// The messages of a recovery from a lost majority.
    pub mod recovery {
        pub use kagero_peer_port::protocol::recovery::{
            BeginEpoch, BeginRefused, MakePromise, Promise, PromiseRefused,
        };
    }

    /// Builds the writes that register a process as a Node object, and that report the status of a node and its
    /// pods.
    pub mod registration {
        pub use kagero_peer_port::protocol::registration::{
            announce_termination, patch_pod_status, patch_status, read_registration, register,
            remove_pod,
        };
    }

    /// Defines which role a node needs in order to send each kind of frame (a message between nodes).
    pub mod roles {
        pub use kagero_peer_port::protocol::roles::Role;
    }

    /// What nodes tell each other while they stop, and while they wait for a cluster: what their disks remember,
    /// and whom they allow to begin the next epoch.
    pub mod standing {
        pub use kagero_peer_port::protocol::standing::{
            AskBacking, Backing, CopyInfo, HandOver, ListedNode, Members, Memory, Remembered,
            Standing,
        };
    }

    /// The frames that two nodes exchange to connect a client to a pod, for `kubectl exec`, `attach` and
    /// `port-forward`.
    pub mod streams {
        pub use kagero_peer_port::protocol::streams::{
            ConnectStream, FromPod, NodeReport, OpenStream, STREAM_CHUNKS_MAX, StreamTarget, ToPod,
        };
    }

    /// The frames that nodes exchange: one enum for each direction.
    pub mod wire {
        pub use kagero_peer_port::protocol::wire::{
            Answer, Call, Contact, FromDialler, FromListener, Identity, ToLeader, ToNode,
        };
    }

    /// The messages with which a worker asks a member for certificates, pod tokens, and updates of the cluster's
    /// state.
    pub mod workers {
        pub use kagero_peer_port::protocol::workers::{
            CertificateRequest, IssuedCertificate, PodCertificateCall, PodName, StateUpdatePart,
            Topic, TopicRequest,
        };
    }
}

/// The Raft peer: the consensus core and the store in one actor, and the connections between peers.
pub mod raft {

    /// `ClusterView` is a node's view of its cluster: the newest state, and its Raft peer's `SoftState`.
    pub mod cluster_view {
        pub use kagero_peer_port::raft::cluster_view::{ClusterView, SoftState};
    }

    /// `RaftPeer` is the actor that owns the Raft core and the store.
    pub mod peer {
        pub use kagero_peer_port::raft::peer::{
            EnvelopesReceived, GetHistory, GetStatus, LeaderListener, Outcomes, PeerGone,
            PeerIntroduced, PeerListeners, Propose, ProposeAll, Published, RaftPeer, ReadIndex,
            Reconfigure, SendEnvelopes, SoftState, StartRaft,
        };

        /// Connects a Raft peer to the archive, which holds the cluster's backups.
        pub mod archive {
            pub use kagero_peer_port::raft::peer::archive::{LeaderSnapshot, TakeSnapshot};
        }

        /// A peer's part in a recovery from a lost majority.
        pub mod recovery {
            pub use kagero_peer_port::raft::peer::recovery::GetRaftSummary;
        }

        /// A peer that was removed from the cluster does not stand for election, until a leader contacts it again.
        pub mod removed {
            pub use kagero_peer_port::raft::peer::removed::StopElections;
        }

        /// Creates snapshots for members that lag so far behind that the log no longer has their next entries.
        pub mod snapshot {
            pub use kagero_peer_port::raft::peer::snapshot::encode;
        }

        /// Gives out a peer's state for copies on its own disk, and ends its part in Raft before its process ends.
        pub mod state_copy {
            pub use kagero_peer_port::raft::peer::state_copy::{
                CopyState, LastState, Retire, StateCopy,
            };
        }

        /// Transfers leadership to another voter, because the leader's machine or process is about to stop.
        pub mod transfer {
            pub use kagero_peer_port::raft::peer::transfer::TransferLeadership;
        }
    }

    /// `StartEpoch`: the message that starts a new epoch (a generation of the cluster) from a backup.
    pub mod start_epoch {
        pub use kagero_peer_port::raft::start_epoch::StartEpoch;
    }

    /// `StateQuota` decides whether a write still fits into the cluster's state.
    pub mod state_quota {
        pub use kagero_peer_port::raft::state_quota::{
            QUOTA_BYTES_MIN, WriteOrigin, default_quota,
        };
    }

    /// `RaftTransport` sends envelopes (Raft messages with their sender and receiver) to other peers.
    pub mod transport {
        pub use kagero_peer_port::raft::transport::RaftTransport;
    }
}

/// `RecoveryCoordinator` recovers a cluster that lost its majority: it collects reports from the nodes, makes a
/// plan, and carries it out once an operator confirms it.
pub mod recovery {
    pub use kagero_peer_port::recovery::{Dependencies, GetRecoveryReport, RecoveryCoordinator};
}

/// `Registry` stores images that are pushed to one node, so that all nodes can pull them.
pub mod registry {
    pub use kagero_peer_port::registry::{
        BlobStream, MANIFEST_BYTES_MAX, Registry, invalid, not_found,
    };

    /// `ImageService` answers the requests of nodes about images that were pushed to the cluster's built-in
    /// registry.
    pub mod image_service {
        pub use kagero_peer_port::registry::image_service::ImageService;
    }
}

/// `Replica` lets a node's own actors read and follow the cluster's state, on any node.
pub mod replica {
    pub use kagero_peer_port::replica::{Objects, Replica, StateUpdate};
}

/// The server for connections from other nodes.
pub mod server {
    pub use kagero_peer_port::server::{PeerPort, PeerRouter, PodStreams, serve};
}

/// `ServiceProxy` runs on each node, and sets up the routes and DNS names of Services from the node's own copy
/// of the state.
pub mod services {
    pub use kagero_peer_port::services::{Dependencies, ServiceProxy};
}

/// The actors that run a node's pods.
pub mod worker {

    /// `NodeAgent` is the actor that drives the agent in `kagero_agent`.
    pub mod agent {
        pub use kagero_peer_port::worker::agent::{
            LeaseStore, NodeAgent, ServicesChanged, TokenIssuer,
        };

        /// Finds the machine's public addresses.
        pub mod public_addresses {
            pub use kagero_peer_port::worker::agent::public_addresses::follow;
        }

        /// `PullPort`: where this node's container runtime pulls the images of `kagero image push`.
        pub mod pushed_images {
            pub use kagero_peer_port::worker::agent::pushed_images::{PullPort, UsePullPort};
        }
    }

    /// `GetCurrentLeader` asks the `LeaderSession` actor which leader this node is connected to.
    pub mod current_leader {
        pub use kagero_peer_port::worker::current_leader::{CurrentLeader, GetCurrentLeader};
    }

    /// Creates, checks and removes the folders of this node's PersistentVolumes, like an external provisioner in
    /// Kubernetes.
    pub mod folders {
        pub use kagero_peer_port::worker::folders::{Dependencies, FolderProvisioner, start};
    }

    /// Copies volumes between this node's disk and the object store.
    pub mod moves {
        pub use kagero_peer_port::worker::moves::has_unsaved_volume;
    }

    /// `Reporter` computes what the kubelet serves to monitoring programs: `/metrics`, `/metrics/cadvisor`,
    /// `/metrics/resource` and `/stats/summary`.
    pub mod node_report {
        pub use kagero_peer_port::worker::node_report::Reporter;
    }

    /// `NodeWarnings` writes Events about this node's own Node, with or without a replica.
    pub mod node_warnings {
        pub use kagero_peer_port::worker::node_warnings::NodeWarnings;
    }

    /// Warns if a majority of the voters' machines will stop at the same time, for example after automatic
    /// upgrades.
    pub mod planned_stop {
        pub use kagero_peer_port::worker::planned_stop::PlannedStop;
    }

    /// `Renewal` tracks the certificate of one `podCertificate` volume source of a pod.
    pub mod renewal {
        pub use kagero_peer_port::worker::renewal::Renewal;
    }

    /// Gives a node's data plane the routes to the pods of other machines.
    pub mod routes {
        pub use kagero_peer_port::worker::routes::keep_routes_updated;
    }

    /// `LeaderSession` is the node's side of the session with the leader.
    pub mod session {
        pub use kagero_peer_port::worker::session::{
            CurrentLeader, GetCurrentLeader, LeaderSession, OUTBOX_CAPACITY, ReceivedFromLeader,
            SessionEnded, SessionId, SessionOpened, TerminationNotice,
        };

        /// Passes an assignment (the pods to run) to the agent.
        pub mod assigning {
            pub use kagero_peer_port::worker::session::assigning::IsDrained;
        }
    }

    /// `TerminationWatcher` asks the cloud every second whether this machine will be terminated.
    pub mod termination_watcher {
        pub use kagero_peer_port::worker::termination_watcher::{
            Collaborators, TerminationWatcher,
        };
    }
}
