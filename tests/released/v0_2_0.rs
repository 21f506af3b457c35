//! What release 0.2.0 offered. Generated: see README.md, and never edit it.

use super::*;
use actix::{Actor, Addr, Context as actix_Context, Handler, Message as actix_Message, Recipient};
use actix_http::body::{BoxBody};
use actix_service::{ServiceFactory};
use actix_web::{App, Error as actix_web_Error};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use anyhow::{Error as anyhow_Error, Result as anyhow_Result};
use bytes::{Bytes};
use clap::{ArgMatches, Args, CommandFactory, Error as clap_Error, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::{Shell as clap_complete_Shell};
use futures::future::{AbortHandle, LocalBoxFuture};
use futures::stream::{LocalBoxStream, Stream as stream_Stream};
use http::{Error as http_Error, HeaderMap, Request as http_Request, Response};
use http_body_util::{Full};
use hyper::{Error as hyper_Error};
use hyper::upgrade::{Upgraded};
use hyper_util::rt::{TokioIo};
use imbl::{GenericOrdMap, OrdMap};
use imbl::shared_ptr::{DefaultSharedPtr};
use instant_acme::{Error as instant_acme_Error, HttpClient};
use jiff::{SignedDuration, Timestamp};
use jiff::tz::{TimeZone};
use k8s_openapi::{ByteString, ClusterResourceScope, NamespaceResourceScope, Resource as k8s_openapi_Resource};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::{Lease};
use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, ConfigMap, Container, Endpoints, LifecycleHandler, LimitRange, Namespace, Node as v1_Node, NodeCondition, NodeSelector, NodeSelectorTerm, ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, PodCondition, PodSpec, PodStatus, PodTemplateSpec, Probe, ReplicationController, ResourceQuota, ResourceRequirements, Secret, Service, ServiceAccount, ServiceSpec, ServiceStatus, Taint, Toleration, Volume as v1_Volume, VolumeProjection};
use k8s_openapi::api::discovery::v1::{EndpointSlice};
use k8s_openapi::api::flowcontrol::v1::{FlowSchema};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, IngressRule, NetworkPolicy, ServiceCIDR};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role as v1_Role, RoleBinding};
use k8s_openapi::api::scheduling::v1::{PriorityClass};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, StorageClass, VolumeAttachment};
use k8s_openapi::apimachinery::pkg::api::resource::{Quantity as resource_Quantity};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResource, Condition, LabelSelector, ObjectMeta, OwnerReference};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService};
use kagero::actors::account_secrets::{AccountSecrets};
use kagero::actors::addresses::{AddressKeeper, AddressOptions, Dependencies as addresses_Dependencies};
use kagero::actors::api::admission::{Admission};
use kagero::actors::api::feed::{Feed};
use kagero::actors::api::leader_client::commit::{ProposalIds};
use kagero::actors::api::leader_only::{LeaderOnly};
use kagero::actors::api::logs::{PodConnector};
use kagero::actors::api::ports::{Backend};
use kagero::actors::api::proxy::{ApiProxy};
use kagero::actors::api::store_service::{GetClusterView, GetStatusIfLeading, GetUsageIfLeading, StoreService, SubmitIfLeading};
use kagero::actors::api::webhooks::{ResponseText, Webhooks};
use kagero::actors::archive::{Archive, ArchiveError, Claim as archive_Claim, ClaimRefused, EpochClaims, FoundSnapshot, Header, ListedNode, ListedSnapshot, NodeList, NodeListName, Purpose as archive_Purpose, SnapshotError, SnapshotKind, SnapshotName, VolumeBackup};
use kagero::actors::archive::node_lists::{NodeListWriter};
use kagero::actors::archive::ownership::{ArchiveOwner, OwnershipError};
use kagero::actors::archive::snapshots::{Dependencies as snapshots_Dependencies, SaveNow, SnapshotMetrics, Snapshots};
use kagero::actors::backup::{Answer as backup_Answer, BackupList, Backups, Outcome as backup_Outcome, Reporter as backup_Reporter, RestoreReport, RestoreRequest, SnapshotContent};
use kagero::actors::backup::state::{StateBackups};
use kagero::actors::backup::volumes::{VolumeBackups};
use kagero::actors::cache_lag::{CacheLag};
use kagero::actors::certificates::{CertificateSigner};
use kagero::actors::disk::{Disk};
use kagero::actors::disk::keeper::{CopyStatus, Keeper};
use kagero::actors::dns_command::{DnsCommand};
use kagero::actors::follow::{Follower as actors_follow_Follower};
use kagero::actors::follow::service::{FollowerService};
use kagero::actors::follow::subscriber::{Subscriber};
use kagero::actors::history::{Charts, Dependencies as history_Dependencies, History, Range as history_Range};
use kagero::actors::ingress::{AddressRanges, Dependencies as ingress_Dependencies, Handle, IngressOptions};
use kagero::actors::ingress::acme::{AcmeOptions};
use kagero::actors::leader::controllers::{ControllerHost};
use kagero::actors::leader::dispatcher::{Dispatcher};
use kagero::actors::leader::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew, CacheReader, Informer};
use kagero::actors::leader::machines::{Dependencies as machines_Dependencies, MachineKeeper};
use kagero::actors::leader::manifests::{Dependencies as manifests_Dependencies, Manifest, ManifestError, Manifests};
use kagero::actors::leader::manifests::file::{File as file_File};
use kagero::actors::leader::manifests::follow::{FetchError, Follower as manifests_follow_Follower, Repository, Source as follow_Source};
use kagero::actors::leader::manifests::record::{Record as record_Record};
use kagero::actors::leader::manifests::tree::{Contents, Tree};
use kagero::actors::leader::outside_metrics::{MetricsClient, MetricsReader};
use kagero::actors::leader::relay::{Relay, Writers};
use kagero::actors::leader::scheduler::{Scheduler};
use kagero::actors::leader::state_alarm::{StateAlarm};
use kagero::actors::mailbox::{Mailbox};
use kagero::actors::membership::admission::{Admit};
use kagero::actors::membership::certificate::{CertificateError, CertificateRenewer, JoinError};
use kagero::actors::membership::joiner::{Bootstrap as joiner_Bootstrap, BootstrapRefused, EnterEpoch, FoundByLeader, GetJoinState, JoinState, Joiner, JoinerConfig, SessionChanged};
use kagero::actors::membership::joiner::apis::{FindApiAddresses, FindReplicas};
use kagero::actors::membership::joiner::restore::{RestoreState};
use kagero::actors::membership::joiner::standing::{BeginStop, GetStanding};
use kagero::actors::membership::last_contact::{NodeContact};
use kagero::actors::membership::leadership_transfer::{Leaving, SetLeaving};
use kagero::actors::membership::voters::{Membership};
use kagero::actors::membership::workers::{CallQueue, RevocationCache, WorkerService};
use kagero::actors::metrics::{ClusterMetrics, IngressMetrics, MachineMetrics, QuotaMetrics, RaftMetrics};
use kagero::actors::policies::{PolicyEnforcer};
use kagero::actors::protocol::client::{RpcClient, RpcError, RpcRequest};
use kagero::actors::protocol::commit::{Commit, ProposeError, Refused};
use kagero::actors::protocol::dial::{AcceptedConnection, Connection, DialError, PeerIntroduction};
use kagero::actors::protocol::images::{ImageAnswer, ImageCall, PushedImage};
use kagero::actors::protocol::messages::{Applied as messages_Applied, BecameLeader, ClusterStatus, Consistency, DescribeCluster, Evict, Evicted, GetView, GetWebhookCalls, LogOptions, LogStream, LostLeadership, MeasureCluster, MemberStatus, OpenLog, Recover, Recovery, RecoveryMember, RecoveryRecord, RestoreRecord, SnapshotStatus, StateQuotaStatus, Submit, SubmitInTerm, Subscription, Watch};
use kagero::actors::protocol::node_messages::{AssignPods, AssignRefused, DescribeNode, HeldPod, LeasePods, NodeDescription, PodEvent, PodReport, PodReports, ReadLog, WireMap, WirePod, WritePodEvents};
use kagero::actors::protocol::push::{Offer as push_Offer, Reply as push_Reply};
use kagero::actors::protocol::recovery::{BeginEpoch, BeginRefused, MakePromise, Promise, PromiseRefused};
use kagero::actors::protocol::roles::{Role as roles_Role};
use kagero::actors::protocol::standing::{AskBacking, Backing, CopyInfo, HandOver, Members, Memory as standing_Memory, Remembered, Standing as standing_Standing};
use kagero::actors::protocol::streams::{ConnectStream, FromPod, NodeReport, OpenStream, StreamTarget, ToPod};
use kagero::actors::protocol::wire::{Answer as wire_Answer, Call, Contact, FromDialler, FromListener, Identity, ToLeader, ToNode};
use kagero::actors::protocol::workers::{CertificateRequest, IssuedCertificate, PodCertificateCall, PodName, StateUpdatePart, Topic, TopicRequest};
use kagero::actors::raft::cluster_view::{ClusterView, SoftState};
use kagero::actors::raft::peer::{EnvelopesReceived, GetHistory, GetStatus, LeaderListener, Outcomes, PeerGone, PeerIntroduced, PeerListeners, Propose, ProposeAll, Published, RaftPeer, ReadIndex, Reconfigure, SendEnvelopes, StartRaft};
use kagero::actors::raft::peer::archive::{LeaderSnapshot, TakeSnapshot};
use kagero::actors::raft::peer::recovery::{GetRaftSummary};
use kagero::actors::raft::peer::removed::{StopElections};
use kagero::actors::raft::peer::state_copy::{CopyState, LastState, Retire, StateCopy};
use kagero::actors::raft::peer::transfer::{TransferLeadership};
use kagero::actors::raft::start_epoch::{StartEpoch};
use kagero::actors::raft::state_quota::{WriteOrigin};
use kagero::actors::raft::transport::{RaftTransport};
use kagero::actors::recovery::{Dependencies as actors_recovery_Dependencies, GetRecoveryReport, RecoveryCoordinator};
use kagero::actors::registry::{BlobStream, Registry as registry_Registry};
use kagero::actors::registry::image_service::{ImageService};
use kagero::actors::replica::{Objects as replica_Objects, Replica, StateUpdate};
use kagero::actors::server::{PeerPort, PeerRouter, PodStreams};
use kagero::actors::services::{Dependencies as services_Dependencies, ServiceProxy};
use kagero::actors::worker::agent::{LeaseStore, NodeAgent, ServicesChanged, TokenIssuer};
use kagero::actors::worker::agent::pushed_images::{PullPort, UsePullPort};
use kagero::actors::worker::current_leader::{CurrentLeader, GetCurrentLeader};
use kagero::actors::worker::folders::{Dependencies as folders_Dependencies, FolderProvisioner};
use kagero::actors::worker::node_report::{Reporter as node_report_Reporter};
use kagero::actors::worker::node_warnings::{NodeWarnings};
use kagero::actors::worker::planned_stop::{PlannedStop};
use kagero::actors::worker::renewal::{Renewal};
use kagero::actors::worker::session::{LeaderSession, ReceivedFromLeader, SessionEnded, SessionId, SessionOpened, TerminationNotice as session_TerminationNotice};
use kagero::actors::worker::session::assigning::{IsDrained};
use kagero::actors::worker::termination_watcher::{Collaborators, TerminationWatcher};
use kagero::agent::{Action, Agent, Assignment as agent_Assignment, Check, ContainerRecord, ContainerSpec, ContainerState, Data, DataByName, DefinitionRoom, Desired, DesiredPod, EventContent, Exit, Failure, File as agent_File, HostPathType, HttpCheck, Input as agent_Input, Inventory, LeaderTerm, LeaseGrant, Leases, Limits as agent_Limits, LinkedPort, Login as agent_Login, Measurement, Mount, MountSource, NodeCounts, NodeInfo, Operation as agent_Operation, Outcome as agent_Outcome, Pair, PlannedProbe, PodDiskUse, PodRef, PodUsage, PortMapping, ProbeKind, Propagation, PullPolicy, Refusal as agent_Refusal, Report, Resolver, ResolverSource, Resource as agent_Resource, SandboxRecord, SandboxSpec, ServiceLink, ServiceLinks, SharedLimits, Supply, Uid, Usage as agent_Usage, UserNamespaceMode, Verdict as agent_Verdict, Volume as agent_Volume, VolumeContent};
use kagero::agent::render::{ConfigError, Context as render_Context};
use kagero::cli::{Cli, Command as cli_Command, RuntimeChoice, SecretCommand};
use kagero::cli::access::{Access as access_Access, Credentials as access_Credentials};
use kagero::cli::client::{Client, ClientError, Patch, WatchStream};
use kagero::cli::run::{RunArgs, VoterChoice};
use kagero::cli::secret_source::{SecretSource, SecretStore};
use kagero::control::{Addresses, Adopters, ApiService, Autoscalers, Bootstrap as control_Bootstrap, Controller, CronJobs, CustomResources, DaemonSets, Deployments, DisruptionBudgets, EndpointSlices, EndpointsMirror, EventFilter, EventSource, EventTtl, Extensions, FlowSchemas, GarbageCollector, Ingresses, Jobs, LeftoverEndpoints, Level, LoadBalancers, NamespaceDeletion, NodeLifecycle, Outcome as control_Outcome, OwnerState, PodCleanup, ReconcileError, ReplicaSets, ReplicationControllers, ResourceQuotas, RevokedNodes, Roles, RootCa, StatefulSets, WholeEndpoints, WorkQueue, Write as control_Write};
use kagero::control::machines::{Fleet as machines_Fleet, FleetSnapshot, Ledger, Machine as machines_Machine, MachineOptions, Order, Orders, PendingPods as machines_PendingPods, PoolSize, Power, SizeCosts, StartAnswer};
use kagero::control::volumes::{EphemeralVolumes, VolumeClaims, Volumes};
use kagero::control::volumes::found::{Attachment, FoundFolder};
use kagero::control::volumes::local_path::{FolderAction};
use kagero::control::world::{Reconcile, World};
use kagero::env::{Env};
use kagero::env::acme_http::{AcmeHttp};
use kagero::env::audit::{AuditLevel, AuditLog};
use kagero::env::bucket::{Bucket, BucketError};
use kagero::env::checkpoint::{Checkpoint, FileCheckpoint, NoCheckpoint};
use kagero::env::clock::{Clock, SystemClock};
use kagero::env::cloud::{Cloud, CloudError, FromOutside, InstanceStatus, NoCloud, Notice, Permission, RegistryLogin, RequestHandler, Web};
use kagero::env::cloud::aws::{Aws, Urls as aws_Urls};
use kagero::env::cloud::azure::{Azure, Urls as azure_Urls};
use kagero::env::cloud::detect::{CloudAndMachineId, LateCloud, Provider};
use kagero::env::cloud::gcp::{Gcp, Urls as gcp_Urls};
use kagero::env::cloud::shutdown::{WithShutdownNotices};
use kagero::env::cloud::vault::{Vault, VaultAddress, VaultError};
use kagero::env::connection_limiter::{ConnectionGuard, ConnectionLimiter};
use kagero::env::data_plane::{AllowRule, Backends, Binding as data_plane_Binding, DataPlane, KernelDataPlane, KernelOptions, MachineRoutes, NameChanges, NoDataPlane, Peers, PodPolicies, PodPolicy, PortRange, Problems, Protocol, ServiceChanges};
use kagero::env::data_plane::mode::{PodNetworkInfo, PodNetworkMode};
use kagero::env::data_plane::moving::{Claim as moving_Claim, Failures, Heard, Held, Holdings, KernelNetwork, LocalNetwork, Said, Standing as moving_Standing};
use kagero::env::docker::{DockerOptions, DockerRuntime, Program as docker_Program};
use kagero::env::entropy::{Entropy};
use kagero::env::exec::{AttachSpec, CommandIo, Exec, ExecError, ExecOutput, ExecSpec, TerminalSize};
use kagero::env::fair_tasks::{FairTasks, TaskFlow};
use kagero::env::frames::{Backoff, Budget, ConnectionError, Inbox, Incompatibility, Outbox, SendError, Timeouts as frames_Timeouts};
use kagero::env::gateway_listener::{GatewayListener};
use kagero::env::hook::{Hook, HookFile};
use kagero::env::issuer::{Issuer};
use kagero::env::lanes::{Build, Lane, LaneEnded, LaneEnv, Lanes, OnLane, OneThread, Portable, Threads};
use kagero::env::listeners::{Listeners};
use kagero::env::local_client::{LocalClient};
use kagero::env::machine::{Machine as machine_Machine, NoMachine, ThisMachine};
use kagero::env::memory::{Accounts, Class, Memory as memory_Memory, MemoryUsage, Reservation};
use kagero::env::memory_shortage::{MemoryShortage};
use kagero::env::native::{NativeRuntime};
use kagero::env::network::{BoxStream, Certificate, Listener, Network, PeerRole, Remote, Stream as network_Stream};
use kagero::env::objects::{Objects as objects_Objects, ObjectsError, Pieces};
use kagero::env::pace::{Pace};
use kagero::env::probe::{NetworkProber, Prober};
use kagero::env::process::{ProcessRuntime};
use kagero::env::runtime::{ContainerRuntime, FreezeError, Frozen, FrozenContainers, Gateway, ListError, LogError, LogPieces, LogQuery, NetworkError, NoRuntime, PullError, RemoveError as runtime_RemoveError, ResizeError, RuntimeOptions, RuntimeVersion, SandboxError, StartError as runtime_StartError, StartedContainer, StartedSandbox, StopError, VersionError, VolumeError};
use kagero::env::runtime::stats::{ContainerStats, Counters as stats_Counters, Figure, Figures, FiguresByDevice, FileSystemStats, Stats};
use kagero::env::sealed::{SealedObjects};
use kagero::env::signer::{Signer};
use kagero::env::tcp::{Tcp};
use kagero::env::tls::{ServerNames, TlsClient, TlsNetwork, WorkerCredentials};
use kagero::env::turns::{Turn, Turns};
use kagero::env::volumes::{FolderDisk, VolumeStore};
use kagero::env::weak_map::{WeakMap};
use kagero::env::worker_threads::{Panicked, WorkerThreads};
use kagero::http::{LocalNode, Login as http_Login, LoginRules, State};
use kagero::http::spdy::{Frame, Reader as spdy_Reader};
use kagero::http::websocket::{Incoming, Reader as websocket_Reader};
use kagero::node::{FinalSave, Node as node_Node, Options as node_Options, RegistryOptions, Setup, StartError as node_StartError};
use kagero::raft::{Answer as raft_Answer, Change as raft_Change, Chunk, ClusterId, Config, Configuration, Counters as raft_Counters, Entry, Envelope, Evidence, Index, Input as raft_Input, Log, MemberCandidate, MemberReport, MemberState, MembershipLimits, Message as raft_Message, Payload, PeerId, PeerProgress, Position, ProcessInfo, Raft, RaftSummary, Ready, RecoveryPlan, RecoveryRefused, RecoveryReport, Rejected, Role as raft_Role, Snapshot as raft_Snapshot, Start, Status as raft_Status, Tag, Term, Usage as raft_Usage};
use kagero::resource::{Cache, ConnectionTier, Deletion, ObjectKey, Options as resource_Options, PatchType, Plan as resource_Plan, PlanInputs, PlannedReply, PodSecurity, Precondition, Reply as resource_Reply, ReplyRevision, Request as resource_Request, ResourceName, Status as resource_Status, Verb, Writer as resource_Writer};
use kagero::resource::account_token::{Claims, PodTokens, TokenParams};
use kagero::resource::admission::quota::{Amounts, Object as quota_Object};
use kagero::resource::apply::{Conflict, FieldSet, Managers, ValueType, Writer as apply_Writer};
use kagero::resource::bound_objects::{BoundMetadataCache};
use kagero::resource::cache::{AppliedChanges, Cached, CachedRevision, Change as cache_Change, CustomDefinition, CustomObject, Decode, Filling, Owner, Partial, PodRelease, PodSummary, StoredData, SweepResult, Table};
use kagero::resource::cache::addresses::{Assignment as addresses_Assignment, Offer as addresses_Offer, Purpose as addresses_Purpose, Settings, Span};
use kagero::resource::cache::ingress_hosts::{HostOwners, Place};
use kagero::resource::cache::nodes::{TerminationNotice as nodes_TerminationNotice};
use kagero::resource::cache::pods::{AmountKind, Requests};
use kagero::resource::cache::ports::{Holder, Port};
use kagero::resource::cache::reads::{ReadTarget};
use kagero::resource::cache::storage::{ClaimReference};
use kagero::resource::cache::usage::{ClusterUsage, NodeUsage, ResourceUsage};
use kagero::resource::cel::{AuthzValue, CompileError, Patterns, Program as cel_Program, Text, Typed, Val};
use kagero::resource::corefile::{Corefile, Host, Verdict as corefile_Verdict};
use kagero::resource::cron::{Fields, Schedule, ScheduleError};
use kagero::resource::custom::{Definition, Names, Resource as custom_Resource, Version};
use kagero::resource::custom::structure::{Schema as structure_Schema};
use kagero::resource::discovery::extensions::{Extension};
use kagero::resource::discovery::openapi::{Served as openapi_Served};
use kagero::resource::external_calls::{Address, Answer as external_calls_Answer, Answers, Question, Server};
use kagero::resource::flow::{Objects as flow_Objects, Refusal as flow_Refusal, Schema as flow_Schema, Schemas, Seats, Ticket};
use kagero::resource::image::{Reference as image_Reference, ReferenceError};
use kagero::resource::indexes::{Indexes, IndexesError};
use kagero::resource::kinds::info::{Column, Kind, KindInfo, Subresource};
use kagero::resource::kinds::registry::{AnyKind};
use kagero::resource::kinds::table::{IncludeObject};
use kagero::resource::limits::{Exceeded, Limit, SizeCounter};
use kagero::resource::node_reads::{ClusterScopedObjects, PodClusterRefs};
use kagero::resource::outside_metrics::{MetricQuery, OutsideMetrics, Reading, Readings, Subject as outside_metrics_Subject};
use kagero::resource::patch::{PatchError};
use kagero::resource::plan::{Batch};
use kagero::resource::pod_certificate::{Part, Source as pod_certificate_Source, Verdict as pod_certificate_Verdict};
use kagero::resource::rbac::{Access as rbac_Access, Authorizer, Grant, Policy, Revoked, RoleRef, Rule as rbac_Rule, Target, User};
use kagero::resource::rbac::escalation::{MissingPermissions};
use kagero::resource::request::{Annotations};
use kagero::resource::request::names::{NameError, Rule as names_Rule};
use kagero::resource::schema::{Field, Leaf, Merge, Ownership, Presence, Root, Shape, Type, TypeId};
use kagero::resource::schema::document::{Document, DocumentError};
use kagero::resource::schema::document::yaml::{Scalars};
use kagero::resource::schema::protobuf::{DecodeError};
use kagero::resource::schema::quantity::{Quantity as quantity_Quantity, QuantityError};
use kagero::resource::schema::strict::{Problem as strict_Problem, ProblemKind};
use kagero::resource::selector::{Labels, Selector, SelectorError};
use kagero::resource::validate::{Cause, Causes};
use kagero::resource::validate::ingress::served::{BadValue, Dialect, Served as served_Served, Values};
use kagero::resource::validate::ingress::syntax::{Syntax};
use kagero::schedule::{AwaitedClaims, Binding as schedule_Binding, Cluster, PendingPods as schedule_PendingPods, Plan as schedule_Plan, Preemption, Retry};
use kagero::store::{Applied as store_Applied, Command as store_Command, CommandError, Compacted, Compare, Encoder, Event, HistoryBounds, Operation as store_Operation, Outcome as store_Outcome, ProposalId, RecallResult, Record as store_Record, RestoreError, Revision, Snapshot as store_Snapshot, Store, StoreUsage, Transaction, View};
use kagero_apply::{Api, Error as kagero_apply_Error, Object as kagero_apply_Object, Problem as kagero_apply_Problem, Reference as kagero_apply_Reference, Resource as kagero_apply_Resource, Set, SetId, Written};
use kagero_apply::manifests::jobs::{Output, Shell as jobs_Shell};
use kagero_apply::manifests::record::{Mode};
use kagero_apply::manifests::rendering::{Images};
use kagero_apply::manifests::retired::{Folder};
use kagero_batch::{BatchArgs, BatchError};
use kagero_client::backup::{BackupArgs, BackupCommand};
use kagero_client::cluster_choice::{ApiChoice, ClusterChoice};
use kagero_client::evict::{EvictArgs};
use kagero_client::output::{OutputFormat};
use kagero_client::recover::{RecoverArgs};
use kagero_client::revoke::{RevokeArgs, Subject as revoke_Subject};
use kagero_client::roll::{RollArgs};
use kagero_client::rotate::{Keyring, RotateArgs};
use kagero_client::seal::{SealArgs};
use kagero_client::status::{StatusArgs};
use kagero_compose::{ComposeArgs};
use kagero_epochs::recovery::{Dependencies as kagero_epochs_recovery_Dependencies};
use kagero_image_format::{Digest, DigestError, ImageConfig, ImageError, Package, Platform};
use kagero_images::{Blobs, CollectionReport, Credentials as kagero_images_Credentials, CredentialsError, Image, ImageId, ImageStore, Limits as kagero_images_Limits, Options as kagero_images_Options, Progress, RemoveError as kagero_images_RemoveError, StoreError, Timeouts as kagero_images_Timeouts};
use kagero_ingress::{Observer};
use kagero_leader::informer::{GetCache};
use kagero_leader::machines::{DescribeFleet};
use kagero_local_pods::worker::agent::halt::{GetUnfinishedHalt, HaltPods};
use kagero_local_pods::worker::agent::space::{MeasureSpace};
use kagero_local_pods::worker::agent::storage::{ReportDrivers};
use kagero_local_pods::worker::session::{SessionSlowed};
use kagero_local_pods::worker::session::notices::{GetCloudDeadline, Shutdown};
use kagero_pod_network::{AttachError, DnsEndpoint, DnsPort, DnsRecords, DnsService, Endpoint, IpFamily, KernelError, NameSource, NameUpdate, OpenError, OwnNames, PeerRanges, PublicKey as kagero_pod_network_PublicKey, PublishError, Range as kagero_pod_network_Range, RangeError, Ranges, Restrictions, RouteOptions, ServiceName, Sources, Transport, Upstream, WireGuardKey, ZoneError};
use kagero_pod_network::moving::{Subnet, SubnetError};
use kagero_problems::{Fleet as kagero_problems_Fleet};
use kagero_protocol::inquiry::{InquiryError};
use kagero_records::vitals::{VolumeSpace};
use kagero_replica::raft::peer::durability::{GetWarning, GetWholeLog, Receipt, WholeLog};
use kagero_tenant::{Program as kagero_tenant_Program, TenantArgs};
use kagero_trust::{ChainAndKey, ClusterSecret, JoinRequest, JoinToken, PodKey, PublicKey as kagero_trust_PublicKey, SecretError, TokenError, TokenKeys, TokenScope, WorkerCertificate};
use kagero_ui::{UiArgs};
use object_store::{Error as object_store_Error};
use procfs::{ProcResult};
use procfs::process::{Process};
use prometheus::{Error as prometheus_Error, Gauge, GaugeVec, IntCounter, IntGauge, IntGaugeVec, Registry as prometheus_Registry, Result as prometheus_Result};
use rand::{RngCore};
use rand::rngs::{StdRng};
use ring::rand::{SecureRandom};
use rmp_serde::decode::{Error as decode_Error};
use rustix::io::{Errno};
use serde::de::{Deserialize, DeserializeOwned};
use serde::ser::{Serialize};
use serde_json::{Error as serde_json_Error, Map, Value};
use std::borrow::{Cow};
use std::boxed::{Box};
use std::cell::{RefCell};
use std::clone::{Clone};
use std::cmp::{Eq, Ord, PartialEq, PartialOrd};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::{From, Into, TryFrom};
use std::default::{Default};
use std::error::{Error as error_Error};
use std::ffi::{OsString};
use std::fmt::{Debug, Display};
use std::fs::{File as fs_File};
use std::future::{Future};
use std::hash::{Hash};
use std::io::{Error as io_Error, ErrorKind, Read, Result as io_Result, Write as io_Write};
use std::iter::{DoubleEndedIterator, FromIterator, IntoIterator, Iterator};
use std::marker::{Copy, Send, Sized, Sync, Unpin};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::ops::{AsyncFn, Deref, DerefMut, Fn, FnMut, FnOnce};
use std::option::{Option};
use std::panic::{RefUnwindSafe};
use std::path::{Path, PathBuf};
use std::pin::{Pin};
use std::process::{ExitCode};
use std::rc::{Rc};
use std::result::{Result as result_Result};
use std::slice::{IterMut};
use std::str::{FromStr};
use std::string::{String};
use std::sync::{Arc};
use std::sync::atomic::{AtomicBool};
use std::time::{Duration, SystemTime};
use std::vec::{Vec};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, Join};
use tokio::runtime::{Runtime};
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::sync::mpsc::{Receiver as mpsc_Receiver, Sender as mpsc_Sender};
use tokio::sync::oneshot::{Receiver as oneshot_Receiver, Sender as oneshot_Sender};
use tokio::sync::watch::{Receiver as watch_Receiver, Sender as watch_Sender};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, Sleep};
use url::{Url};
mod kagero__paths { use kagero::{actors, agent, cli, control, env, http, node, raft, resource, schedule, store}; }
mod kagero_actors__paths { use kagero::actors::{account_secrets, addresses, api, archive, backup, cache_lag, certificates, disk, dns_command, epoch, follow, history, ingress, leader, mailbox, membership, metrics, policies, protocol, raft, recovery, registry, replica, server, services, worker}; }
mod kagero_actors_account_secrets__paths { use kagero::actors::account_secrets::{AccountSecrets}; }
mod kagero_actors_addresses__paths { use kagero::actors::addresses::{AddressKeeper, AddressOptions, Dependencies, publish_settings}; }
mod kagero_actors_api__paths { use kagero::actors::api::{admission, extension, feed, leader_client, leader_only, logs, nodes, ports, proxy, store_service, streams, webhooks}; }
mod kagero_actors_api_admission__paths { use kagero::actors::api::admission::{Admission}; }
mod kagero_actors_api_extension__paths { use kagero::actors::api::extension::{connect, set_request_headers}; }
mod kagero_actors_api_feed__paths { use kagero::actors::api::feed::{Feed}; }
mod kagero_actors_api_leader_client__paths { use kagero::actors::api::leader_client::{commit, commit_window, plan_memory, prefix_locks}; }
mod kagero_actors_api_leader_client_commit__paths { use kagero::actors::api::leader_client::commit::{ProposalIds}; }
mod kagero_actors_api_leader_only__paths { use kagero::actors::api::leader_only::{LeaderOnly}; }
mod kagero_actors_api_logs__paths { use kagero::actors::api::logs::{PodConnector}; }
mod kagero_actors_api_nodes__paths { use kagero::actors::api::nodes::{node_at, report_port}; }
mod kagero_actors_api_ports__paths { use kagero::actors::api::ports::{Backend, into_stream, open_stream_message, port_number, read_object, service_endpoint}; }
mod kagero_actors_api_proxy__paths { use kagero::actors::api::proxy::{ApiProxy}; }
mod kagero_actors_api_store_service__paths { use kagero::actors::api::store_service::{GetClusterView, GetStatusIfLeading, GetUsageIfLeading, StoreService, SubmitIfLeading}; }
mod kagero_actors_api_webhooks__paths { use kagero::actors::api::webhooks::{ResponseText, Webhooks}; }
mod kagero_actors_archive__paths { use kagero::actors::archive::{Archive, ArchiveError, Claim, ClaimRefused, EpochClaims, FoundSnapshot, Header, ListedNode, ListedSnapshot, NodeList, NodeListName, Purpose, SnapshotError, SnapshotKind, SnapshotName, VolumeBackup, decode, encode, listed_nodes, node_lists, ownership, snapshots}; }
mod kagero_actors_archive_node_lists__paths { use kagero::actors::archive::node_lists::{NodeListWriter}; }
mod kagero_actors_archive_ownership__paths { use kagero::actors::archive::ownership::{ArchiveOwner, OwnershipError}; }
mod kagero_actors_archive_snapshots__paths { use kagero::actors::archive::snapshots::{Dependencies, SaveNow, SnapshotMetrics, Snapshots}; }
mod kagero_actors_backup__paths { use kagero::actors::backup::{ANSWER, Answer, BackupList, Backups, INTERVAL, KEEP, NO_STORE, Outcome, REQUEST, Reporter, RestoreReport, RestoreRequest, STATE_NAMESPACE, SnapshotContent, state, volumes}; }
mod kagero_actors_backup_state__paths { use kagero::actors::backup::state::{StateBackups}; }
mod kagero_actors_backup_volumes__paths { use kagero::actors::backup::volumes::{VolumeBackups}; }
mod kagero_actors_cache_lag__paths { use kagero::actors::cache_lag::{CacheLag}; }
mod kagero_actors_certificates__paths { use kagero::actors::certificates::{CertificateSigner}; }
mod kagero_actors_disk__paths { use kagero::actors::disk::{Disk, keeper, read_remembered, risk}; }
mod kagero_actors_disk_keeper__paths { use kagero::actors::disk::keeper::{COPY_INTERVAL, CopyStatus, Keeper}; }
mod kagero_actors_disk_risk__paths { use kagero::actors::disk::risk::{describe}; }
mod kagero_actors_dns_command__paths { use kagero::actors::dns_command::{DnsCommand}; }
mod kagero_actors_epoch__paths { use kagero::actors::epoch::{migration}; }
mod kagero_actors_epoch_migration__paths { use kagero::actors::epoch::migration::{writes}; }
mod kagero_actors_follow__paths { use kagero::actors::follow::{Follower, service, subscriber}; }
mod kagero_actors_follow_service__paths { use kagero::actors::follow::service::{FollowerService}; }
mod kagero_actors_follow_subscriber__paths { use kagero::actors::follow::subscriber::{Subscriber}; }
mod kagero_actors_history__paths { use kagero::actors::history::{Charts, Dependencies, History, Range}; }
mod kagero_actors_ingress__paths { use kagero::actors::ingress::{AddressRanges, Dependencies, Handle, IngressOptions, acme, named_secrets, start, start_server, withdraw}; }
mod kagero_actors_ingress_acme__paths { use kagero::actors::ingress::acme::{AcmeOptions}; }
mod kagero_actors_leader__paths { use kagero::actors::leader::{clocks, controllers, dispatcher, informer, machines, manifests, outside_metrics, relay, scheduler, session, state_alarm}; }
mod kagero_actors_leader_clocks__paths { use kagero::actors::leader::clocks::{SKEW_REPORT_SECONDS}; }
mod kagero_actors_leader_controllers__paths { use kagero::actors::leader::controllers::{ControllerHost}; }
mod kagero_actors_leader_dispatcher__paths { use kagero::actors::leader::dispatcher::{Dispatcher}; }
mod kagero_actors_leader_informer__paths { use kagero::actors::leader::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew, CacheReader, Informer}; }
mod kagero_actors_leader_machines__paths { use kagero::actors::leader::machines::{Dependencies, MachineKeeper}; }
mod kagero_actors_leader_manifests__paths { use kagero::actors::leader::manifests::{Dependencies, Manifest, ManifestError, Manifests, file, follow, record, tree}; }
mod kagero_actors_leader_manifests_file__paths { use kagero::actors::leader::manifests::file::{File, parse}; }
mod kagero_actors_leader_manifests_follow__paths { use kagero::actors::leader::manifests::follow::{FetchError, Follower, Repository, Source}; }
mod kagero_actors_leader_manifests_record__paths { use kagero::actors::leader::manifests::record::{PATH, PAUSED, Record}; }
mod kagero_actors_leader_manifests_tree__paths { use kagero::actors::leader::manifests::tree::{Contents, Tree, opened}; }
mod kagero_actors_leader_outside_metrics__paths { use kagero::actors::leader::outside_metrics::{MetricsClient, MetricsReader}; }
mod kagero_actors_leader_relay__paths { use kagero::actors::leader::relay::{Relay, Writers}; }
mod kagero_actors_leader_scheduler__paths { use kagero::actors::leader::scheduler::{Scheduler}; }
mod kagero_actors_leader_state_alarm__paths { use kagero::actors::leader::state_alarm::{StateAlarm}; }
mod kagero_actors_mailbox__paths { use kagero::actors::mailbox::{Mailbox}; }
mod kagero_actors_membership__paths { use kagero::actors::membership::{admission, certificate, hand_over, joiner, last_contact, leadership_transfer, readiness, restart_turn, voters, workers}; }
mod kagero_actors_membership_admission__paths { use kagero::actors::membership::admission::{Admit}; }
mod kagero_actors_membership_certificate__paths { use kagero::actors::membership::certificate::{CertificateError, CertificateRenewer, JoinError, get_certificate}; }
mod kagero_actors_membership_hand_over__paths { use kagero::actors::membership::hand_over::{hand_over}; }
mod kagero_actors_membership_joiner__paths { use kagero::actors::membership::joiner::{Bootstrap, BootstrapRefused, EnterEpoch, FoundByLeader, GetJoinState, JoinState, Joiner, JoinerConfig, SessionChanged, apis, restore, standing}; }
mod kagero_actors_membership_joiner_apis__paths { use kagero::actors::membership::joiner::apis::{FindApiAddresses, FindReplicas}; }
mod kagero_actors_membership_joiner_restore__paths { use kagero::actors::membership::joiner::restore::{RestoreState}; }
mod kagero_actors_membership_joiner_standing__paths { use kagero::actors::membership::joiner::standing::{BeginStop, GetStanding}; }
mod kagero_actors_membership_last_contact__paths { use kagero::actors::membership::last_contact::{NodeContact}; }
mod kagero_actors_membership_leadership_transfer__paths { use kagero::actors::membership::leadership_transfer::{Leaving, SetLeaving}; }
mod kagero_actors_membership_readiness__paths { use kagero::actors::membership::readiness::{check, cluster_once_settled}; }
mod kagero_actors_membership_restart_turn__paths { use kagero::actors::membership::restart_turn::{wait_for_turn}; }
mod kagero_actors_membership_voters__paths { use kagero::actors::membership::voters::{Membership}; }
mod kagero_actors_membership_workers__paths { use kagero::actors::membership::workers::{CallQueue, RevocationCache, WorkerService}; }
mod kagero_actors_metrics__paths { use kagero::actors::metrics::{ClusterMetrics, IngressMetrics, MachineMetrics, QuotaMetrics, RaftMetrics}; }
mod kagero_actors_policies__paths { use kagero::actors::policies::{PolicyEnforcer}; }
mod kagero_actors_protocol__paths { use kagero::actors::protocol::{client, commit, dial, errors, former_names, images, messages, node_messages, push, recovery, registration, roles, standing, streams, wire, workers}; }
mod kagero_actors_protocol_client__paths { use kagero::actors::protocol::client::{RECONNECT_INTERVAL, RpcClient, RpcError, RpcRequest}; }
mod kagero_actors_protocol_commit__paths { use kagero::actors::protocol::commit::{Commit, ProposeError, Refused}; }
mod kagero_actors_protocol_dial__paths { use kagero::actors::protocol::dial::{AcceptedConnection, Connection, ConnectionError, DialError, Incompatibility, PeerIntroduction, dial, dial_any_role, dial_node, receive_hello, receive_hello_with_budget}; }
mod kagero_actors_protocol_errors__paths { use kagero::actors::protocol::errors::{NO_CLUSTER, no_cluster}; }
mod kagero_actors_protocol_former_names__paths { use kagero::actors::protocol::former_names::{for_client, with_both_names}; }
mod kagero_actors_protocol_images__paths { use kagero::actors::protocol::images::{BLOB_CHUNK_BYTES, ImageAnswer, ImageCall, PushedImage}; }
mod kagero_actors_protocol_messages__paths { use kagero::actors::protocol::messages::{Applied, BecameLeader, ClusterStatus, Consistency, DescribeCluster, EVICT_MS_MAX, Evict, Evicted, GetView, GetWebhookCalls, LogOptions, LogStream, LostLeadership, MeasureCluster, MemberStatus, OpenLog, Recover, Recovery, RecoveryMember, RecoveryRecord, RestoreRecord, STATE_FULL_PERCENT, SUBMIT_REQUESTS_MAX, SnapshotStatus, StateQuotaStatus, Submit, SubmitInTerm, Subscription, WATCH_BACKLOG_BYTES_MAX, WATCH_BATCHES_MAX, Watch}; }
mod kagero_actors_protocol_node_messages__paths { use kagero::actors::protocol::node_messages::{AssignPods, AssignRefused, DescribeNode, HeldPod, LeasePods, NodeDescription, PodEvent, PodReport, PodReports, ReadLog, WireMap, WirePod, WritePodEvents}; }
mod kagero_actors_protocol_push__paths { use kagero::actors::protocol::push::{NAME_PREFIX, Offer, PATH, PROTOCOL, Reply, STALL_TIMEOUT, name_for_pods, namespace_of, receive, send}; }
mod kagero_actors_protocol_recovery__paths { use kagero::actors::protocol::recovery::{BeginEpoch, BeginRefused, MakePromise, Promise, PromiseRefused}; }
mod kagero_actors_protocol_registration__paths { use kagero::actors::protocol::registration::{announce_termination, patch_pod_status, patch_status, read_registration, register, remove_pod}; }
mod kagero_actors_protocol_roles__paths { use kagero::actors::protocol::roles::{Role}; }
mod kagero_actors_protocol_standing__paths { use kagero::actors::protocol::standing::{AskBacking, Backing, CopyInfo, HandOver, ListedNode, Members, Memory, Remembered, Standing}; }
mod kagero_actors_protocol_streams__paths { use kagero::actors::protocol::streams::{ConnectStream, FromPod, NodeReport, OpenStream, STREAM_CHUNKS_MAX, StreamTarget, ToPod}; }
mod kagero_actors_protocol_wire__paths { use kagero::actors::protocol::wire::{Answer, Call, Contact, FromDialler, FromListener, Identity, ToLeader, ToNode}; }
mod kagero_actors_protocol_workers__paths { use kagero::actors::protocol::workers::{CertificateRequest, IssuedCertificate, PodCertificateCall, PodName, StateUpdatePart, Topic, TopicRequest}; }
mod kagero_actors_raft__paths { use kagero::actors::raft::{cluster_view, peer, start_epoch, state_quota, transport}; }
mod kagero_actors_raft_cluster_view__paths { use kagero::actors::raft::cluster_view::{ClusterView, SoftState}; }
mod kagero_actors_raft_peer__paths { use kagero::actors::raft::peer::{EnvelopesReceived, GetHistory, GetStatus, LeaderListener, Outcomes, PeerGone, PeerIntroduced, PeerListeners, Propose, ProposeAll, Published, RaftPeer, ReadIndex, Reconfigure, SendEnvelopes, SoftState, StartRaft, archive, recovery, removed, snapshot, state_copy, transfer}; }
mod kagero_actors_raft_peer_archive__paths { use kagero::actors::raft::peer::archive::{LeaderSnapshot, TakeSnapshot}; }
mod kagero_actors_raft_peer_recovery__paths { use kagero::actors::raft::peer::recovery::{GetRaftSummary}; }
mod kagero_actors_raft_peer_removed__paths { use kagero::actors::raft::peer::removed::{StopElections}; }
mod kagero_actors_raft_peer_snapshot__paths { use kagero::actors::raft::peer::snapshot::{encode}; }
mod kagero_actors_raft_peer_state_copy__paths { use kagero::actors::raft::peer::state_copy::{CopyState, LastState, Retire, StateCopy}; }
mod kagero_actors_raft_peer_transfer__paths { use kagero::actors::raft::peer::transfer::{TransferLeadership}; }
mod kagero_actors_raft_start_epoch__paths { use kagero::actors::raft::start_epoch::{StartEpoch}; }
mod kagero_actors_raft_state_quota__paths { use kagero::actors::raft::state_quota::{QUOTA_BYTES_MIN, WriteOrigin, default_quota}; }
mod kagero_actors_raft_transport__paths { use kagero::actors::raft::transport::{RaftTransport}; }
mod kagero_actors_recovery__paths { use kagero::actors::recovery::{Dependencies, GetRecoveryReport, RecoveryCoordinator}; }
mod kagero_actors_registry__paths { use kagero::actors::registry::{BlobStream, MANIFEST_BYTES_MAX, Registry, image_service, invalid, not_found}; }
mod kagero_actors_registry_image_service__paths { use kagero::actors::registry::image_service::{ImageService}; }
mod kagero_actors_replica__paths { use kagero::actors::replica::{Objects, Replica, StateUpdate}; }
mod kagero_actors_server__paths { use kagero::actors::server::{PeerPort, PeerRouter, PodStreams, serve}; }
mod kagero_actors_services__paths { use kagero::actors::services::{Dependencies, ServiceProxy}; }
mod kagero_actors_worker__paths { use kagero::actors::worker::{agent, current_leader, folders, moves, node_report, node_warnings, planned_stop, renewal, routes, session, termination_watcher}; }
mod kagero_actors_worker_agent__paths { use kagero::actors::worker::agent::{LeaseStore, NodeAgent, ServicesChanged, TokenIssuer, public_addresses, pushed_images}; }
mod kagero_actors_worker_agent_public_addresses__paths { use kagero::actors::worker::agent::public_addresses::{follow}; }
mod kagero_actors_worker_agent_pushed_images__paths { use kagero::actors::worker::agent::pushed_images::{PullPort, UsePullPort}; }
mod kagero_actors_worker_current_leader__paths { use kagero::actors::worker::current_leader::{CurrentLeader, GetCurrentLeader}; }
mod kagero_actors_worker_folders__paths { use kagero::actors::worker::folders::{Dependencies, FolderProvisioner, start}; }
mod kagero_actors_worker_moves__paths { use kagero::actors::worker::moves::{has_unsaved_volume}; }
mod kagero_actors_worker_node_report__paths { use kagero::actors::worker::node_report::{Reporter}; }
mod kagero_actors_worker_node_warnings__paths { use kagero::actors::worker::node_warnings::{NodeWarnings}; }
mod kagero_actors_worker_planned_stop__paths { use kagero::actors::worker::planned_stop::{PlannedStop}; }
mod kagero_actors_worker_renewal__paths { use kagero::actors::worker::renewal::{Renewal}; }
mod kagero_actors_worker_routes__paths { use kagero::actors::worker::routes::{keep_routes_updated}; }
mod kagero_actors_worker_session__paths { use kagero::actors::worker::session::{CurrentLeader, GetCurrentLeader, LeaderSession, OUTBOX_CAPACITY, ReceivedFromLeader, SessionEnded, SessionId, SessionOpened, TerminationNotice, assigning}; }
mod kagero_actors_worker_session_assigning__paths { use kagero::actors::worker::session::assigning::{IsDrained}; }
mod kagero_actors_worker_termination_watcher__paths { use kagero::actors::worker::termination_watcher::{Collaborators, TerminationWatcher}; }
mod kagero_agent__paths { use kagero::agent::{Action, Agent, Assignment, CLUSTER_DOMAIN, CPU_PERIOD_US, Check, ContainerRecord, ContainerSpec, ContainerState, Data, DataByName, DefinitionRoom, Desired, DesiredPod, EXIT_CODE_UNKNOWN, EventContent, Exit, Failure, File, GRACE_DEFAULT, HostPathType, HttpCheck, Input, Inventory, LeaderTerm, LeaseGrant, Leases, Limits, LinkedPort, Login, MEASURE_INTERVAL, Measurement, Mount, MountSource, NodeCounts, NodeInfo, Operation, Outcome, Pair, PlannedProbe, PodDiskUse, PodRef, PodUsage, PortMapping, ProbeKind, Propagation, PullPolicy, Refusal, Report, Resolver, ResolverSource, Resource, SandboxRecord, SandboxSpec, ServiceLink, ServiceLinks, SharedLimits, Supply, TOKENS, USER_IDS_PER_POD, Uid, Usage, UserNamespaceMode, Verdict, Volume, VolumeContent, bounds, render}; }
mod kagero_agent_bounds__paths { use kagero::agent::bounds::{ALL_MESSAGES_BYTES_MAX, BYTES_PER_TICK_MAX, CONTAINERS_PER_POD, CONTAINERS_PER_TICK_MAX, DEFINITION_BYTES_PER_POD, ENDED_CONTAINERS_PER_STEP_MAX, FILES_BYTES_MAX, FILE_BYTES_MIN, IMAGE_NAME_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MIN, NODE_CONTAINERS_MIN, NODE_DEFINITION_BYTES_MIN, PATH_BYTES_MAX, PATH_PARTS_MAX, POD_RENDERED_BYTES_MAX, POINTER_BYTES, PROGRAM_BYTES_MAX, RENDERED_BYTES_MAX, STRING_BYTES_MAX, STRING_WORK_BYTES}; }
mod kagero_agent_render__paths { use kagero::agent::render::{ConfigError, Context, NodeInfo, absolute_path, check_handler, container, fingerprint, hook, init_containers, is_sidecar, limits, main_containers, probe, renders_the_same, sandbox, spec_hash, volumes}; }
mod kagero_cli__paths { use kagero::cli::{Cli, Command, RuntimeChoice, SecretCommand, access, client, main, pause, run, secret_source, web}; }
mod kagero_cli_access__paths { use kagero::cli::access::{Access, Credentials, read_secret}; }
mod kagero_cli_client__paths { use kagero::cli::client::{Client, ClientError, Patch, RESPONSE_BYTES_MAX, TIMEOUT_DEFAULT, WATCH_LINE_BYTES_MAX, WatchStream}; }
mod kagero_cli_pause__paths { use kagero::cli::pause::{pause}; }
mod kagero_cli_run__paths { use kagero::cli::run::{RunArgs, VoterChoice}; }
mod kagero_cli_secret_source__paths { use kagero::cli::secret_source::{FILE_RELOAD_INTERVAL, SecretSource, SecretStore, VAULT_RELOAD_INTERVAL}; }
mod kagero_cli_web__paths { use kagero::cli::web::{web}; }
mod kagero_control__paths { use kagero::control::{Addresses, Adopters, ApiService, Autoscalers, Bootstrap, Controller, CronJobs, CustomResources, DEPENDENTS_MAX, DaemonSets, Deployments, DisruptionBudgets, EndpointSlices, EndpointsMirror, EventFilter, EventSource, EventTtl, Extensions, FlowSchemas, GarbageCollector, Ingresses, Jobs, LeftoverEndpoints, Level, LoadBalancers, NamespaceDeletion, NodeLifecycle, OUTCOME_WRITES_MAX, Outcome, OwnerState, PodCleanup, ReconcileError, ReplicaSets, ReplicationControllers, ResourceQuotas, RevokedNodes, Roles, RootCa, StatefulSets, WholeEndpoints, WorkQueue, Write, controllers, event, machines, metric_queries, named, owner_state, pod_events, replica_set, volumes, world}; }
mod kagero_control_machines__paths { use kagero::control::machines::{Fleet, FleetSnapshot, LEDGER_NAME, LEDGER_NAMESPACE, Ledger, Machine, MachineOptions, Order, Orders, PendingPods, PoolSize, Power, SizeCosts, StartAnswer, delete_node, machine_id, unready_nodes}; }
mod kagero_control_replica_set__paths { use kagero::control::replica_set::{ReplicaSets, ReplicationControllers, WRITER, failure_condition_patch}; }
mod kagero_control_volumes__paths { use kagero::control::volumes::{EphemeralVolumes, VolumeClaims, Volumes, found, local_path}; }
mod kagero_control_volumes_found__paths { use kagero::control::volumes::found::{Attachment, FoundFolder, NAME_PREFIX, claim_generation, is_first_folder, parse_folder_name, volume_generation}; }
mod kagero_control_volumes_local_path__paths { use kagero::control::volumes::local_path::{CLASS, FolderAction, create_annotated_volume_request, create_volume_request, delete_volume_request, deselect_node_request, enforced_size, folder_action, folder_name, mark_in_snapshot_request, mark_saved_request, may_recreate_local_folder, owner_object_name, parse_owner_object_name, pending_move_id, remove_choice_request, remove_finalizer_request, saved_object_name, saved_volumes_folder, set_generation_request, should_provision, size_limit_for_claim, volume_name}; }
mod kagero_control_world__paths { use kagero::control::world::{Reconcile, World, all_keys_of, key, template}; }
mod kagero_env__paths { use kagero::env::{Env, acme_http, allocator, audit, bucket, checkpoint, clock, cloud, connection_limiter, data_plane, docker, entropy, exec, fair_tasks, frames, gateway_listener, hook, issuer, lanes, listeners, local_client, machine, memory, memory_shortage, native, network, objects, pace, pod_key, probe, process, runtime, sealed, signer, task, tcp, test_ports, timers, tls, trees, turns, volumes, weak_map, worker_threads}; }
mod kagero_env_acme_http__paths { use kagero::env::acme_http::{AcmeHttp}; }
mod kagero_env_allocator__paths { use kagero::env::allocator::{release_memory, release_memory_loop}; }
mod kagero_env_audit__paths { use kagero::env::audit::{AuditLevel, AuditLog}; }
mod kagero_env_bucket__paths { use kagero::env::bucket::{Bucket, BucketError, check, check_until_fine, parse}; }
mod kagero_env_checkpoint__paths { use kagero::env::checkpoint::{Checkpoint, FileCheckpoint, NoCheckpoint}; }
mod kagero_env_clock__paths { use kagero::env::clock::{Clock, SystemClock}; }
mod kagero_env_cloud__paths { use kagero::env::cloud::{Cloud, CloudError, FromOutside, InstanceStatus, Machine, NoCloud, Notice, POOL_TAG, Permission, Power, RegistryLogin, RequestHandler, StartAnswer, Web, aws, azure, detect, gcp, registries, shutdown, vault}; }
mod kagero_env_cloud_aws__paths { use kagero::env::cloud::aws::{Aws, Urls}; }
mod kagero_env_cloud_azure__paths { use kagero::env::cloud::azure::{Azure, Urls}; }
mod kagero_env_cloud_detect__paths { use kagero::env::cloud::detect::{CONNECT_TIMEOUT, CloudAndMachineId, DMI_PATH, LateCloud, Provider, connect, connect_with, provider}; }
mod kagero_env_cloud_gcp__paths { use kagero::env::cloud::gcp::{Gcp, Urls}; }
mod kagero_env_cloud_registries__paths { use kagero::env::cloud::registries::{RegistryLogin, pull_secret}; }
mod kagero_env_cloud_shutdown__paths { use kagero::env::cloud::shutdown::{SCHEDULE_PATH, WithShutdownNotices, is_shutting_down}; }
mod kagero_env_cloud_vault__paths { use kagero::env::cloud::vault::{Vault, VaultAddress, VaultError}; }
mod kagero_env_connection_limiter__paths { use kagero::env::connection_limiter::{ConnectionGuard, ConnectionLimiter}; }
mod kagero_env_data_plane__paths { use kagero::env::data_plane::{AllowRule, Backends, Binding, DataPlane, KernelDataPlane, KernelOptions, MachineRoutes, NameChanges, NoDataPlane, OVERLAY_PORT, Peers, PodPolicies, PodPolicy, PortRange, Problems, Protocol, ServiceChanges, WIREGUARD_PORT, mode, moving}; }
mod kagero_env_data_plane_mode__paths { use kagero::env::data_plane::mode::{PodNetworkInfo, PodNetworkMode, is_public, transport}; }
mod kagero_env_data_plane_moving__paths { use kagero::env::data_plane::moving::{Claim, Failures, Heard, Held, Holdings, KernelNetwork, LIFETIME_SECONDS, LocalNetwork, Said, Standing}; }
mod kagero_env_docker__paths { use kagero::env::docker::{DockerOptions, DockerRuntime, Program, can_use_pod_network, is_engine_local}; }
mod kagero_env_entropy__paths { use kagero::env::entropy::{Entropy}; }
mod kagero_env_exec__paths { use kagero::env::exec::{AttachSpec, CommandIo, EXEC_PIECES_MAX, Exec, ExecError, ExecOutput, ExecSpec, TerminalSize, exec_from_stream, forward_stdin}; }
mod kagero_env_fair_tasks__paths { use kagero::env::fair_tasks::{FairTasks, TaskFlow}; }
mod kagero_env_frames__paths { use kagero::env::frames::{BACKOFF_MS_MAX, Backoff, Budget, ConnectionError, FIRST_BACKOFF_MS_MAX, FRAME_BYTES_MAX, HEARTBEAT_MS, HELLO_BYTES_MAX, HELLO_MS_MAX, Inbox, Incompatibility, MESSAGE_DEPTH_MAX, MESSAGE_VALUES_MAX, OUTBOX_BYTES_MAX, OUTBOX_MESSAGES_MAX, OUTBOX_READY_BYTES_MAX, Outbox, SILENCE_MS_MAX, SLOWDOWN_MAX, SendError, Timeouts, UNFINISHED_BYTES_MAX, open, open_with_budget, probe_first_version, read_hello, write_hello}; }
mod kagero_env_gateway_listener__paths { use kagero::env::gateway_listener::{GatewayListener}; }
mod kagero_env_hook__paths { use kagero::env::hook::{Hook, HookFile}; }
mod kagero_env_issuer__paths { use kagero::env::issuer::{Issuer}; }
mod kagero_env_lanes__paths { use kagero::env::lanes::{Build, Lane, LaneEnded, LaneEnv, Lanes, OnLane, OneThread, Portable, Threads, runtime}; }
mod kagero_env_listeners__paths { use kagero::env::listeners::{Listeners}; }
mod kagero_env_local_client__paths { use kagero::env::local_client::{LocalClient}; }
mod kagero_env_machine__paths { use kagero::env::machine::{Machine, NoMachine, ThisMachine, disk_written_bytes, kernel_at_least, memory_total_bytes, os_image, pids_max, resident_bytes}; }
mod kagero_env_memory__paths { use kagero::env::memory::{Accounts, CONNECTION_BYTES, Class, LIMIT_DIVISOR, Memory, MemoryUsage, OLD_BYTES_MAX, Reservation, STATE_PERCENT, STREAM_BYTES}; }
mod kagero_env_memory_shortage__paths { use kagero::env::memory_shortage::{LIMIT_DIVISOR, MemoryShortage, MemoryUsage, OLD_BYTES_MAX}; }
mod kagero_env_native__paths { use kagero::env::native::{DOCKER_CONFIG, HELPER_SUBCOMMAND, NativeRuntime, import_program, probe}; }
mod kagero_env_network__paths { use kagero::env::network::{BoxStream, Certificate, Listener, Network, PeerRole, Remote, Stream}; }
mod kagero_env_objects__paths { use kagero::env::objects::{LISTED_NAMES_MAX, OPERATION_DECRYPT, Objects, ObjectsError, Pieces}; }
mod kagero_env_pace__paths { use kagero::env::pace::{Pace}; }
mod kagero_env_pod_key__paths { use kagero::env::pod_key::{pod_key}; }
mod kagero_env_probe__paths { use kagero::env::probe::{NetworkProber, Prober}; }
mod kagero_env_process__paths { use kagero::env::process::{ProcessRuntime, WEB_IMAGE}; }
mod kagero_env_runtime__paths { use kagero::env::runtime::{ContainerRuntime, FreezeError, Frozen, FrozenContainers, Gateway, IMAGE_DIR, LOG_PIECES_MAX, ListError, LogError, LogPieces, LogQuery, NetworkError, NoRuntime, PullError, RemoveError, ResizeError, RuntimeOptions, RuntimeVersion, SandboxError, StartError, StartedContainer, StartedSandbox, StopError, VersionError, VolumeError, credentials_of, spool, stats}; }
mod kagero_env_runtime_stats__paths { use kagero::env::runtime::stats::{ContainerStats, Counters, Figure, Figures, FiguresByDevice, FileSystemStats, Stats}; }
mod kagero_env_sealed__paths { use kagero::env::sealed::{SealedObjects}; }
mod kagero_env_signer__paths { use kagero::env::signer::{Signer}; }
mod kagero_env_task__paths { use kagero::env::task::{spawn, spawn_group, task_set}; }
mod kagero_env_tcp__paths { use kagero::env::tcp::{Tcp, from_std}; }
mod kagero_env_test_ports__paths { use kagero::env::test_ports::{reserve_address, reserve_addresses}; }
mod kagero_env_timers__paths { use kagero::env::timers::{GRID, align, deadline, delay, sleep}; }
mod kagero_env_tls__paths { use kagero::env::tls::{ServerNames, TlsClient, TlsNetwork, WorkerCredentials}; }
mod kagero_env_trees__paths { use kagero::env::trees::{remove, size}; }
mod kagero_env_turns__paths { use kagero::env::turns::{Turn, Turns}; }
mod kagero_env_volumes__paths { use kagero::env::volumes::{CLOSED_MODE, FolderDisk, PASSABLE_MODE, RemoveError, VolumeError, VolumeStore, beneath, make_dirs, message, run_blocking, run_blocking_with_permit}; }
mod kagero_env_volumes_beneath__paths { use kagero::env::volumes::beneath::{make_file, open_file}; }
mod kagero_env_volumes_message__paths { use kagero::env::volumes::message::{read_file_tail, read_tail}; }
mod kagero_env_weak_map__paths { use kagero::env::weak_map::{WeakMap}; }
mod kagero_env_worker_threads__paths { use kagero::env::worker_threads::{LONG_BYTES_MIN, Panicked, TIME_PER_BYTE, WorkerThreads, catch_panic, catch_panic_async, stop_on_panic}; }
mod kagero_http__paths { use kagero::http::{LocalNode, Login, LoginRules, State, app, connections_max, serve, serve_on_node, serve_pulls, serve_registry, spdy, websocket}; }
mod kagero_http_spdy__paths { use kagero::http::spdy::{Frame, Reader}; }
mod kagero_http_websocket__paths { use kagero::http::websocket::{Incoming, Reader}; }
mod kagero_node__paths { use kagero::node::{FinalSave, Node, Options, RegistryOptions, Setup, StartError, start, start_with}; }
mod kagero_raft__paths { use kagero::raft::{Answer, BOOTSTRAP_INDEX, BOOTSTRAP_TERM, Change, Chunk, ClusterId, Config, Configuration, Counters, Entry, Envelope, Evidence, Index, Input, Log, MemberCandidate, MemberReport, MemberState, MembershipLimits, Message, Payload, PeerId, PeerProgress, Position, ProcessInfo, Raft, RaftSummary, Ready, RecoveryPlan, RecoveryRefused, RecoveryReport, Rejected, Role, Snapshot, Start, Status, Tag, Term, Usage, plan_membership, plan_recovery, show}; }
mod kagero_raft_show__paths { use kagero::raft::show::{configuration, entries, envelope}; }
mod kagero_resource__paths { use kagero::resource::{CLIENT_SIGNER, Cache, ConnectionTier, Deletion, ObjectKey, Options, PatchType, Plan, PlanInputs, PlannedReply, PodSecurity, Precondition, Reply, ReplyRevision, Request, ResourceName, Status, Verb, Writer, account_token, admission, apply, bound_objects, cache, cel, corefile, cron, custom, defaults, discovery, external_calls, flow, fnv, image, indexes, kinds, limits, node_reads, outside_metrics, patch, plan, pod_certificate, rbac, request, scale_of, schema, selector, urls, validate, world}; }
mod kagero_resource_account_token__paths { use kagero::resource::account_token::{ACCOUNT_NAME_ANNOTATION, Claims, ISSUER, LIFETIME_SECONDS_DEFAULT, LIFETIME_SECONDS_MAX, LIFETIME_SECONDS_MIN, MOUNTED_TOKEN_SECONDS, PodTokens, TOKEN_SECRET_TYPE, TokenParams, common_audiences, token_key}; }
mod kagero_resource_admission__paths { use kagero::resource::admission::{POD_SECURITY_LABEL, quota, required_level}; }
mod kagero_resource_admission_quota__paths { use kagero::resource::admission::quota::{Amounts, Object, format_amount, hard_limits, is_in_scope, kind_counts_toward, to_quantity, usage}; }
mod kagero_resource_apply__paths { use kagero::resource::apply::{BEFORE_FIRST_APPLY, Conflict, FieldSet, Managers, ValueType, Writer, changed_fields, find_duplicate_key, last_applied, last_applied_fields, merge}; }
mod kagero_resource_bound_objects__paths { use kagero::resource::bound_objects::{BoundMetadataCache}; }
mod kagero_resource_cache__paths { use kagero::resource::cache::{AppliedChanges, Cache, Cached, CachedRevision, Change, CustomDefinition, CustomObject, Decode, Filling, ObjectKey, Owner, Partial, PodRelease, PodSummary, SERVICE_NAME_LABEL, StoredData, SweepResult, Table, addresses, controller_of, decoded_pod_bytes, hide_managed_fields, ingress_hosts, ingresses, kinds_without_own_table, nodes, pods, ports, reads, split_key, storage, taints, templates, usage}; }
mod kagero_resource_cache_addresses__paths { use kagero::resource::cache::addresses::{ADDRESS, ADDRESSES_MAX, Assignment, FORMER_ADDRESS, LEASE_KEY_PREFIX, LEASE_NAME_PREFIX, NAMESPACE, OFFER, OFFER_BYTES_MAX, Offer, Purpose, RECORD, Settings, Span, asks_for_address, fingerprint, has_range, has_range_in, holder_of, lease_key, may_change_range, record_of, settings_key}; }
mod kagero_resource_cache_ingress_hosts__paths { use kagero::resource::cache::ingress_hosts::{HOST_PLACES, HostOwners, Place, SHARE_HOSTS_WITH, WWW_REDIRECT, claims, is_acme_solver, redirected_host, redirected_hosts, rules_of, wildcard_of}; }
mod kagero_resource_cache_ingresses__paths { use kagero::resource::cache::ingresses::{CLASS, CONTROLLER, SERVES_INGRESS, SERVES_OWN_ADDRESSES, class_of, is_served_by_kagero, is_served_in, serves_ingresses, serves_own_addresses, serving_addresses, status_addresses}; }
mod kagero_resource_cache_nodes__paths { use kagero::resource::cache::nodes::{ALL_NODES_PATH, CONTACT, DRAIN_PERIOD_MAX, INCARNATION, NO_RUNTIME, REGISTRAR, TERMINATION_NOTICE, TerminationNotice, address_of, addresses_of, announced_termination_of, api_address, condition, has_runtime, has_runtime_in, is_ready, join_token, outside_addresses, own_ports, takes_visitors, termination_notice_of, with_runtime}; }
mod kagero_resource_cache_pods__paths { use kagero::resource::cache::pods::{AmountKind, EPHEMERAL_STORAGE, METADATA_SERVICE_ANNOTATION, Requests, are_readiness_gates_met, condition, ephemeral_containers, has_finished_without_containers, is_active, is_bound, is_extended, is_pod_level_resource, is_ready, is_terminated, is_terminating, is_unique, manages_unique_pods, node_name, other_requests, phase, pod_level_resources, requests, totals}; }
mod kagero_resource_cache_ports__paths { use kagero::resource::cache::ports::{EXCLUDED_LABEL, Holder, INGRESS_PORTS, LISTEN_ON, POOL_LABEL, PORTS_ASSIGNED, Port, SOURCE_RANGES, assigned_ports, assignment, holder, host_ports, is_in_pool, is_load_balancer, pool, service_ports}; }
mod kagero_resource_cache_reads__paths { use kagero::resource::cache::reads::{ReadTarget, objects_read_by}; }
mod kagero_resource_cache_storage__paths { use kagero::resource::cache::storage::{ATTACH, AWAITS_SNAPSHOT, CLAIM_PROTECTION, ClaimReference, FOLDER_FINALIZER, FOLLOW_PODS, FORMER_NODE, FOUND_FOR, GENERATION, IS_DEFAULT_CLASS, IS_DEFAULT_CLASS_BETA, LEAVING, LOCAL_PATH, LOGIN_ATTRIBUTE_PREFIX, NFS_DRIVER, NODE_LOST_POLICY, PROVISIONED_BY, RECLAIM_POLICY, RECREATED_AT, RECREATE_EMPTY, RESTORE, RESTORE_FROM, SAVED, SELECTED_NODE, SIZE_ENFORCED, SIZE_POLICY, SMB_DRIVER, START_EMPTY, STORAGE_PROVISIONER, USE_FOLDER, VOLUME_PROTECTION, WAIT, annotation, best_available_volume, bound_volume, bytes, claim_reference, claims_of, class_name, class_of, default_class, folder_name_of, folder_node, follows_pods, is_usable_on, login_secret, matches_term, mismatch, parse_move_id, phase, pods_using_claim, refers_to_claim, requested_bytes, selects, volume_name, volume_phase, waits_for_first_consumer}; }
mod kagero_resource_cache_taints__paths { use kagero::resource::cache::taints::{EVICTING, MANAGED_TAINT_KEYS, MEMORY_PRESSURE, NOT_READY, PRESSURE_TAINTS, UNREACHABLE, UNSCHEDULABLE, taints, tolerates, tolerations}; }
mod kagero_resource_cache_templates__paths { use kagero::resource::cache::templates::{HASH_LABEL, REVISION_LABEL, are_equivalent, fingerprint}; }
mod kagero_resource_cache_usage__paths { use kagero::resource::cache::usage::{ClusterUsage, NodeUsage, ResourceUsage}; }
mod kagero_resource_cel__paths { use kagero::resource::cel::{AuthzValue, CompileError, Patterns, Program, Text, Typed, Val, authorizer, from_json}; }
mod kagero_resource_corefile__paths { use kagero::resource::corefile::{Corefile, Host, STORE_KEY, Verdict}; }
mod kagero_resource_cron__paths { use kagero::resource::cron::{Fields, Schedule, ScheduleError, time_zone}; }
mod kagero_resource_custom__paths { use kagero::resource::custom::{DEFINITIONS, Definition, Names, Resource, SCHEMAS_BYTES_MAX, Version, all, definitions_in_group, definitions_version, find, load_definition, structure, work_bytes}; }
mod kagero_resource_custom_structure__paths { use kagero::resource::custom::structure::{Schema}; }
mod kagero_resource_defaults__paths { use kagero::resource::defaults::{pod}; }
mod kagero_resource_defaults_pod__paths { use kagero::resource::defaults::pod::{pull_policy}; }
mod kagero_resource_discovery__paths { use kagero::resource::discovery::{KUBERNETES_MINOR, aggregated, api_group, api_group_list, api_resource_list, api_versions, extensions, git_version, metrics_api, openapi}; }
mod kagero_resource_discovery_extensions__paths { use kagero::resource::discovery::extensions::{DEFAULT_PORT, Extension, aggregated, aggregated_resources, group_entries, is_built_in, merge}; }
mod kagero_resource_discovery_metrics_api__paths { use kagero::resource::discovery::metrics_api::{API_VERSION, GROUP, VERSION}; }
mod kagero_resource_discovery_openapi__paths { use kagero::resource::discovery::openapi::{Served, custom, document, index, v2}; }
mod kagero_resource_discovery_openapi_custom__paths { use kagero::resource::discovery::openapi::custom::{described_document, document, index_entries}; }
mod kagero_resource_discovery_openapi_v2__paths { use kagero::resource::discovery::openapi::v2::{HASH_BYTES, document_with_hash_prefix}; }
mod kagero_resource_external_calls__paths { use kagero::resource::external_calls::{Address, Answer, Answers, Question, Server}; }
mod kagero_resource_flow__paths { use kagero::resource::flow::{GROUP, Objects, Refusal, Schema, Schemas, Seats, Ticket, stored_objects}; }
mod kagero_resource_fnv__paths { use kagero::resource::fnv::{INITIAL_STATE, hash}; }
mod kagero_resource_image__paths { use kagero::resource::image::{PATH_BYTES_MAX, Reference, ReferenceError, TAG_BYTES_MAX, parse}; }
mod kagero_resource_indexes__paths { use kagero::resource::indexes::{Indexes, IndexesError}; }
mod kagero_resource_kinds__paths { use kagero::resource::kinds::{flow_control, info, registry, table}; }
mod kagero_resource_kinds_flow_control__paths { use kagero::resource::kinds::flow_control::{default_objects}; }
mod kagero_resource_kinds_info__paths { use kagero::resource::kinds::info::{Column, Kind, KindInfo, Subresource}; }
mod kagero_resource_kinds_registry__paths { use kagero::resource::kinds::registry::{AnyKind, Column, Kind, KindInfo, Subresource, find, find_served, is_unstored, kinds, served}; }
mod kagero_resource_kinds_table__paths { use kagero::resource::kinds::table::{IncludeObject, column_definitions, duration, row}; }
mod kagero_resource_limits__paths { use kagero::resource::limits::{ACCEPT_BYTES_MAX, BODY_BYTES_MAX, CAUSE_BYTES_MAX, CONTINUE_BYTES_MAX, DEPTH_MAX, Exceeded, FINALIZERS_MAX, HEAD_BYTES_MAX, INTER_POD_REQUIREMENTS_MAX, ITEMS_MAX, KEY_BYTES_MAX, LIST_DEPTH_MAX, LIST_VALUES_MAX, Limit, MESSAGE_BYTES_MAX, OWNERS_MAX, PATCH_COPIED_BYTES_MAX, PATCH_OPERATIONS_MAX, PATCH_SAME_ELEMENT_MAX, PATCH_SHIFTED_ELEMENTS_MAX, PATCH_WRITTEN_VALUES_MAX, PATH_BYTES_MAX, QUERY_BYTES_MAX, QUERY_PARAMETERS_MAX, SELECTOR_REQUIREMENTS_MAX, SELECTOR_VALUES_MAX, SHOWN_CHARS_MAX, SizeCounter, VALUES_MAX, YAML_ALIAS_EVENTS_MIN, YAML_ALIAS_EVENTS_PER_BYTE, YAML_ANCHORS_MAX, shorten_message, truncated, without_middle}; }
mod kagero_resource_node_reads__paths { use kagero::resource::node_reads::{ClusterScopedObjects, HANDLER_KEY, PodClusterRefs, bundle_key}; }
mod kagero_resource_outside_metrics__paths { use kagero::resource::outside_metrics::{MetricQuery, OutsideMetrics, Reading, Readings, Subject}; }
mod kagero_resource_patch__paths { use kagero::resource::patch::{PatchError, apply}; }
mod kagero_resource_plan__paths { use kagero::resource::plan::{Batch, CLEANUP_FINALIZER, EXPENSIVE_WORK_BYTES, FOREGROUND_FINALIZER, ORPHAN_FINALIZER, ROOT_CA_CONFIG_MAP, SERVICE_RANGE, TOKENS_ANNOTATION, charged_namespace, codec, first_service_address, kind_limits, may_need_webhooks, plan, plan_again, questions, scale_of, work_bytes}; }
mod kagero_resource_plan_codec__paths { use kagero::resource::plan::codec::{decode, encode, with_revision, write_start, write_with_revision}; }
mod kagero_resource_plan_kind_limits__paths { use kagero::resource::plan::kind_limits::{limited_prefix}; }
mod kagero_resource_pod_certificate__paths { use kagero::resource::pod_certificate::{Part, Source, Verdict, carrier, leaf_certificate}; }
mod kagero_resource_pod_certificate_carrier__paths { use kagero::resource::pod_certificate::carrier::{restore_sources, source, sources}; }
mod kagero_resource_rbac__paths { use kagero::resource::rbac::{ADMINS, AUTHENTICATED, Access, Authorizer, GROUP, Grant, MASTERS, Policy, REVOKED_KEY, Revoked, RoleRef, Rule, SERVICE_ACCOUNT_PREFIX, Target, UNAUTHENTICATED, User, escalation}; }
mod kagero_resource_rbac_escalation__paths { use kagero::resource::rbac::escalation::{MissingPermissions}; }
mod kagero_resource_request__paths { use kagero::resource::request::{Annotations, ConnectionTier, Deletion, FRONT_PROXY_USER, INTERNAL_USER_PREFIX, MANIFESTS_USER, Options, PatchType, Plan, PlanInputs, PlannedReply, Precondition, Reply, ReplyRevision, Request, ResourceName, Status, Verb, flow_name, names, status, time}; }
mod kagero_resource_request_names__paths { use kagero::resource::request::names::{ALPHABET, NameError, Rule, config_key_error, dns_1035_label_error, dns_label_error, dns_subdomain_error, env_name_error, generate, ip_address_error, label_value_error, node_name_error, path_segment_error, port_name_error, qualified_name_error, uid, with_suffix}; }
mod kagero_resource_request_status__paths { use kagero::resource::request::status::{success}; }
mod kagero_resource_request_time__paths { use kagero::resource::request::time::{duration, text, whole_second}; }
mod kagero_resource_schema__paths { use kagero::resource::schema::{Field, Leaf, Merge, Ownership, Presence, Root, Shape, Type, TypeId, document, find, json, metadata, protobuf, prune, quantity, root, roots, strict, text, types}; }
mod kagero_resource_schema_document__paths { use kagero::resource::schema::document::{Document, DocumentError, check, from_json, from_json_part, from_yaml, list_from_json, yaml}; }
mod kagero_resource_schema_document_yaml__paths { use kagero::resource::schema::document::yaml::{Scalars, boolean, decode, documents, documents_within, file}; }
mod kagero_resource_schema_json__paths { use kagero::resource::schema::json::{ensure_object, items, items_mut, memory_bytes}; }
mod kagero_resource_schema_protobuf__paths { use kagero::resource::schema::protobuf::{CONTENT_TYPE, DecodeError, decode}; }
mod kagero_resource_schema_prune__paths { use kagero::resource::schema::prune::{prune, zero_value}; }
mod kagero_resource_schema_quantity__paths { use kagero::resource::schema::quantity::{Quantity, QuantityError}; }
mod kagero_resource_schema_strict__paths { use kagero::resource::schema::strict::{Problem, ProblemKind, check, check_metadata}; }
mod kagero_resource_selector__paths { use kagero::resource::selector::{Labels, Selector, SelectorError, field_pointers, selector_text, selects}; }
mod kagero_resource_urls__paths { use kagero::resource::urls::{join, parse}; }
mod kagero_resource_validate__paths { use kagero::resource::validate::{Cause, Causes, autoscaler, ingress, priority_class, workload}; }
mod kagero_resource_validate_autoscaler__paths { use kagero::resource::validate::autoscaler::{autoscaler}; }
mod kagero_resource_validate_ingress__paths { use kagero::resource::validate::ingress::{CLASS_ANNOTATION, NGINX_PREFIX, SUPPORTED_NGINX_ANNOTATIONS, access_rule_of_service, ingress, is_unenforced_access_rule, patterns, restricts_access, served, suggests_restriction, syntax}; }
mod kagero_resource_validate_ingress_patterns__paths { use kagero::resource::validate::ingress::patterns::{is_pattern, path_problem, split_look_ahead}; }
mod kagero_resource_validate_ingress_served__paths { use kagero::resource::validate::ingress::served::{BadValue, Dialect, NGINX, Served, TRAEFIK_SERVICE, Values}; }
mod kagero_resource_validate_ingress_syntax__paths { use kagero::resource::validate::ingress::syntax::{Syntax, VARIABLES, is_origin, list_items, parse_seconds, parse_set_headers, parse_size}; }
mod kagero_resource_validate_priority_class__paths { use kagero::resource::validate::priority_class::{SYSTEM_CLASSES}; }
mod kagero_resource_validate_workload__paths { use kagero::resource::validate::workload::{daemon_set, replica_set, stateful_set}; }
mod kagero_resource_world__paths { use kagero::resource::world::{World, key, template}; }
mod kagero_schedule__paths { use kagero::schedule::{AwaitedClaims, Binding, Cluster, PODS_PER_PLAN_MAX, PendingPods, Plan, Preemption, Retry, bind, estimate_node_checks, evict, has_pod_rules, mark_unschedulable, needs_scheduling, plan, select_node}; }
mod kagero_store__paths { use kagero::store::{Applied, COMMAND_VERSION, Command, CommandError, Compacted, Compare, Encoder, Event, HISTORY_BYTES_MAX, HISTORY_EVENTS_MAX, HistoryBounds, OUTCOMES_REMEMBERED_MAX, Operation, Outcome, ProposalId, RECORD_BYTES, RecallResult, Record, RestoreError, Revision, SNAPSHOT_VERSION, Snapshot, Store, StoreUsage, Transaction, View, checksum}; }
fn Action__Variants(v: Action) { [v, Action::Perform { ticket: any::<u64>(), uid: any::<Uid>(), operation: any::<agent_Operation>() }, Action::Probe(any::<Box<PlannedProbe>>()), Action::WriteEvent(any::<Box<EventContent>>()), Action::Report(any::<Box<Report>>()), Action::Relist, Action::StepAgain]; }
fn Action__Match(v: Action) { let (Action::Perform { .. } | Action::Probe { .. } | Action::WriteEvent { .. } | Action::Report { .. } | Action::Relist { .. } | Action::StepAgain { .. }) = v; }
fn Action__Traits() { fn has<U: ?Sized + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Action>(); }
fn Agent__definition_room(a0: &Agent, a1: &[Uid], a2: bool) -> DefinitionRoom { <Agent>::definition_room(a0, a1, a2) }
fn Agent__shortages(a0: &Agent, a1: Duration) -> BTreeSet<agent_Resource> { <Agent>::shortages(a0, a1) }
fn Agent__pods_to_measure(a0: &Agent, a1: Duration) -> Vec<Uid> { <Agent>::pods_to_measure(a0, a1) }
fn Agent__new(a0: NodeInfo) -> Agent { <Agent>::new(a0) }
fn Agent__inherit_leases(a0: &mut Agent, a1: Leases) { <Agent>::inherit_leases(a0, a1) }
fn Agent__leases(a0: &Agent) -> Leases { <Agent>::leases(a0) }
fn Agent__has_expired_lease(a0: &Agent, a1: Duration) -> bool { <Agent>::has_expired_lease(a0, a1) }
fn Agent__begin_deadline(a0: &Agent, a1: &str, a2: &agent_Operation) -> Duration { <Agent>::begin_deadline(a0, a1, a2) }
fn Agent__ended_operation_count(a0: &Agent) -> u64 { <Agent>::ended_operation_count(a0) }
fn Agent__disk_bytes(a0: &Agent) -> u64 { <Agent>::disk_bytes(a0) }
fn Agent__node<'this>(a0: &'this Agent) -> &'this NodeInfo { <Agent>::node(a0) }
fn Agent__set_services(a0: &mut Agent, a1: ServiceLinks) { <Agent>::set_services(a0, a1) }
fn Agent__check_leader(a0: &Agent, a1: LeaderTerm, a2: bool) -> result_Result<(), agent_Refusal> { <Agent>::check_leader(a0, a1, a2) }
fn Agent__container_id(a0: &Agent, a1: &str, a2: &str, a3: bool) -> Option<String> { <Agent>::container_id(a0, a1, a2, a3) }
fn Agent__sandbox_id(a0: &Agent, a1: &str) -> Option<String> { <Agent>::sandbox_id(a0, a1) }
fn Agent__definition<'this>(a0: &'this Agent, a1: &str, a2: &str) -> Option<&'this Container> { <Agent>::definition(a0, a1, a2) }
fn Agent__is_compact(a0: &Agent, a1: &str) -> bool { <Agent>::is_compact(a0, a1) }
fn Agent__counts(a0: &Agent) -> NodeCounts { <Agent>::counts(a0) }
fn Agent__running_pods<'this>(a0: &'this Agent) -> impl Iterator<Item = &'this agent_Assignment> { <Agent>::running_pods(a0) }
fn Agent__running_container_count(a0: &Agent) -> usize { <Agent>::running_container_count(a0) }
fn Agent__step(a0: &mut Agent, a1: agent_Input, a2: Duration, a3: Timestamp) -> Vec<Action> { <Agent>::step(a0, a1, a2, a3) }
fn Agent__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Agent>(); }
fn agent_Assignment__Fields(v: agent_Assignment) { let _: Pod = v.pod; let _: Vec<Container> = v.ephemeral; let _: DataByName = v.config_maps; let _: DataByName = v.secrets; let _: DataByName = v.claims; }
fn agent_Assignment__Literal(v: agent_Assignment) { let _: agent_Assignment = agent_Assignment { pod: any(), ephemeral: any(), config_maps: any(), secrets: any(), claims: any() }; }
fn agent_Assignment__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<agent_Assignment>(); }
fn agent_CLUSTER_DOMAIN() { let _: *const &str = const { &kagero::agent::CLUSTER_DOMAIN }; }
fn agent_CPU_PERIOD_US() { let _: *const u64 = const { &kagero::agent::CPU_PERIOD_US }; }
fn Check__Variants(v: Check) { [v, Check::Exec(any::<Vec<String>>()), Check::Http(any::<HttpCheck>()), Check::Tcp { host: any::<String>(), port: any::<u16>() }, Check::Grpc { host: any::<String>(), port: any::<u16>(), service: any::<String>() }, Check::Sleep(any::<Duration>())]; }
fn Check__Match(v: Check) { let (Check::Exec { .. } | Check::Http { .. } | Check::Tcp { .. } | Check::Grpc { .. } | Check::Sleep { .. }) = v; }
fn Check__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Check>(); }
fn ContainerRecord__Fields(v: ContainerRecord) { let _: String = v.id; let _: PodRef = v.pod; let _: String = v.name; let _: u32 = v.attempt; let _: String = v.sandbox_id; let _: String = v.spec_hash; let _: Option<agent_Limits> = v.limits; let _: String = v.image; let _: String = v.image_id; let _: ContainerState = v.state; }
fn ContainerRecord__Literal(v: ContainerRecord) { let _: ContainerRecord = ContainerRecord { id: any(), pod: any(), name: any(), attempt: any(), sandbox_id: any(), spec_hash: any(), limits: any(), image: any(), image_id: any(), state: any() }; }
fn ContainerRecord__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ContainerRecord>(); }
fn ContainerSpec__Fields(v: ContainerSpec) { let _: PodRef = v.pod; let _: String = v.sandbox_id; let _: String = v.name; let _: u32 = v.attempt; let _: String = v.spec_hash; let _: String = v.image; let _: Vec<String> = v.command; let _: Vec<String> = v.args; let _: Option<String> = v.working_dir; let _: Vec<(String, String)> = v.env; let _: Vec<Mount> = v.mounts; let _: agent_Limits = v.limits; let _: i32 = v.oom_score; let _: Option<String> = v.user; let _: bool = v.non_root; let _: Vec<i64> = v.groups; let _: bool = v.privileged; let _: bool = v.read_only_root; let _: bool = v.no_new_privileges; let _: bool = v.seccomp_unconfined; let _: bool = v.app_armor_unconfined; let _: Vec<String> = v.capabilities_add; let _: Vec<String> = v.capabilities_drop; let _: bool = v.host_pid; let _: bool = v.host_ipc; let _: bool = v.share_processes; let _: Option<String> = v.target_container_id; let _: bool = v.stdin; let _: bool = v.stdin_once; let _: bool = v.tty; let _: u64 = v.grace_seconds; let _: Option<String> = v.message_path; let _: bool = v.message_from_log; }
fn ContainerSpec__Literal(v: ContainerSpec) { let _: ContainerSpec = ContainerSpec { pod: any(), sandbox_id: any(), name: any(), attempt: any(), spec_hash: any(), image: any(), command: any(), args: any(), working_dir: any(), env: any(), mounts: any(), limits: any(), oom_score: any(), user: any(), non_root: any(), groups: any(), privileged: any(), read_only_root: any(), no_new_privileges: any(), seccomp_unconfined: any(), app_armor_unconfined: any(), capabilities_add: any(), capabilities_drop: any(), host_pid: any(), host_ipc: any(), share_processes: any(), target_container_id: any(), stdin: any(), stdin_once: any(), tty: any(), grace_seconds: any(), message_path: any(), message_from_log: any() }; }
fn ContainerSpec__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ContainerSpec>(); }
fn ContainerState__Variants(v: ContainerState) { [v, ContainerState::Created, ContainerState::Running { started_at: any::<Timestamp>() }, ContainerState::Exited(any::<Exit>())]; }
fn ContainerState__Match(v: ContainerState) { let (ContainerState::Created { .. } | ContainerState::Running { .. } | ContainerState::Exited { .. }) = v; }
fn ContainerState__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ContainerState>(); }
fn Data__pairs<'this>(a0: &'this Data) -> impl Iterator<Item = Pair<'this>> { <Data>::pairs(a0) }
fn Data__get<'this>(a0: &'this Data, a1: &str) -> Option<Pair<'this>> { <Data>::get(a0, a1) }
fn Data__volume_spec(a0: &Data) -> Option<PersistentVolumeSpec> { <Data>::volume_spec(a0) }
fn Data__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + From<ConfigMap> + From<PersistentVolume> + From<Secret> + Default + Debug + Send + Sync + Unpin>() {} has::<Data>(); }
fn DataByName__Alias(v: DataByName) { let _: BTreeMap<String, Arc<Data>> = v; }
fn DefinitionRoom__admit(a0: &mut DefinitionRoom, a1: Pod, a2: &[u8], a3: bool) -> DesiredPod { <DefinitionRoom>::admit(a0, a1, a2, a3) }
fn DefinitionRoom__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<DefinitionRoom>(); }
fn Desired__Fields(v: Desired) { let _: LeaderTerm = v.leader_term; let _: bool = v.full; let _: Vec<(ReadTarget, Option<Arc<Data>>)> = v.maps; let _: Vec<DesiredPod> = v.upsert; let _: Vec<Uid> = v.remove; let _: Vec<Uid> = v.unreadable; }
fn Desired__Literal(v: Desired) { let _: Desired = Desired { leader_term: any(), full: any(), maps: any(), upsert: any(), remove: any(), unreadable: any() }; }
fn Desired__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Desired>(); }
fn DesiredPod__new(a0: Pod, a1: bool) -> DesiredPod { <DesiredPod>::new(a0, a1) }
fn DesiredPod__pod<'this>(a0: &'this DesiredPod) -> &'this Pod { <DesiredPod>::pod(a0) }
fn DesiredPod__Traits() { fn has<U: ?Sized + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<DesiredPod>(); }
fn agent_EXIT_CODE_UNKNOWN() { let _: *const i32 = const { &kagero::agent::EXIT_CODE_UNKNOWN }; }
fn EventContent__Fields(v: EventContent) { let _: PodRef = v.pod; let _: bool = v.is_warning; let _: &'static str = v.reason; let _: String = v.message; }
fn EventContent__Literal(v: EventContent) { let _: EventContent = EventContent { pod: any(), is_warning: any(), reason: any(), message: any() }; }
fn EventContent__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<EventContent>(); }
fn Exit__Fields(v: Exit) { let _: i32 = v.code; let _: Option<Timestamp> = v.started_at; let _: Timestamp = v.finished_at; let _: Option<String> = v.reason; let _: String = v.message; }
fn Exit__Literal(v: Exit) { let _: Exit = Exit { code: any(), started_at: any(), finished_at: any(), reason: any(), message: any() }; }
fn Exit__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Exit>(); }
fn Failure__Variants(v: Failure) { [v, Failure::Pull, Failure::NeverPull, Failure::ImageName, Failure::Config, Failure::Start, Failure::Other]; }
fn Failure__Match(v: Failure) { let (Failure::Pull { .. } | Failure::NeverPull { .. } | Failure::ImageName { .. } | Failure::Config { .. } | Failure::Start { .. } | Failure::Other { .. }) = v; }
fn Failure__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Failure>(); }
fn agent_File__Fields(v: agent_File) { let _: String = v.path; let _: Option<u32> = v.owner; let _: u32 = v.mode; let _: Bytes = v.content; }
fn agent_File__Literal(v: agent_File) { let _: agent_File = agent_File { path: any(), owner: any(), mode: any(), content: any() }; }
fn agent_File__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Hash + Send + Sync + Unpin>() {} has::<agent_File>(); }
fn agent_GRACE_DEFAULT() { let _: *const Duration = const { &kagero::agent::GRACE_DEFAULT }; }
fn HostPathType__Variants(v: HostPathType) { [v, HostPathType::Any, HostPathType::DirectoryOrCreate, HostPathType::Directory, HostPathType::FileOrCreate, HostPathType::File, HostPathType::Socket, HostPathType::CharDevice, HostPathType::BlockDevice]; }
fn HostPathType__Match(v: HostPathType) { let (HostPathType::Any { .. } | HostPathType::DirectoryOrCreate { .. } | HostPathType::Directory { .. } | HostPathType::FileOrCreate { .. } | HostPathType::File { .. } | HostPathType::Socket { .. } | HostPathType::CharDevice { .. } | HostPathType::BlockDevice { .. }) = v; }
fn HostPathType__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Hash + Copy + Send + Sync + Unpin>() {} has::<HostPathType>(); }
fn HttpCheck__Fields(v: HttpCheck) { let _: String = v.url; let _: Vec<(String, String)> = v.headers; let _: &'static str = v.user_agent; }
fn HttpCheck__Literal(v: HttpCheck) { let _: HttpCheck = HttpCheck { url: any(), headers: any(), user_agent: any() }; }
fn HttpCheck__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<HttpCheck>(); }
fn agent_Input__Variants(v: agent_Input) { [v, agent_Input::Desired(any::<Desired>()), agent_Input::LeaseGrant(any::<LeaseGrant>()), agent_Input::Listed { ended_operation_count: any::<u64>(), inventory: any::<Inventory>() }, agent_Input::Performed { ticket: any::<u64>(), uid: any::<Uid>(), outcome: any::<agent_Outcome>() }, agent_Input::Probed { probe: any::<Box<PlannedProbe>>(), verdict: any::<agent_Verdict>() }, agent_Input::Measured(any::<Box<Measurement>>()), agent_Input::Tick]; }
fn agent_Input__Match(v: agent_Input) { let (agent_Input::Desired { .. } | agent_Input::LeaseGrant { .. } | agent_Input::Listed { .. } | agent_Input::Performed { .. } | agent_Input::Probed { .. } | agent_Input::Measured { .. } | agent_Input::Tick { .. }) = v; }
fn agent_Input__Traits() { fn has<U: ?Sized + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<agent_Input>(); }
fn Inventory__Fields(v: Inventory) { let _: Vec<SandboxRecord> = v.sandboxes; let _: Vec<ContainerRecord> = v.containers; }
fn Inventory__Literal(v: Inventory) { let _: Inventory = Inventory { sandboxes: any(), containers: any() }; }
fn Inventory__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Inventory>(); }
fn LeaderTerm__Fields(v: LeaderTerm) { let _: u64 = v.epoch; let _: u64 = v.term; }
fn LeaderTerm__Literal(v: LeaderTerm) { let _: LeaderTerm = LeaderTerm { epoch: any(), term: any() }; }
fn LeaderTerm__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<LeaderTerm>(); }
fn LeaseGrant__Fields(v: LeaseGrant) { let _: LeaderTerm = v.leader_term; let _: Duration = v.until; let _: bool = v.start; }
fn LeaseGrant__Literal(v: LeaseGrant) { let _: LeaseGrant = LeaseGrant { leader_term: any(), until: any(), start: any() }; }
fn LeaseGrant__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<LeaseGrant>(); }
fn Leases__Alias(v: Leases) { let _: BTreeMap<Uid, Duration> = v; }
fn agent_Limits__Fields(v: agent_Limits) { let _: u64 = v.cpu_shares; let _: Option<u64> = v.cpu_quota_us; let _: Option<u64> = v.memory_bytes; let _: Option<SharedLimits> = v.shared; }
fn agent_Limits__Literal(v: agent_Limits) { let _: agent_Limits = agent_Limits { cpu_shares: any(), cpu_quota_us: any(), memory_bytes: any(), shared: any() }; }
fn agent_Limits__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<agent_Limits>(); }
fn LinkedPort__Fields(v: LinkedPort) { let _: String = v.name; let _: String = v.protocol; let _: i32 = v.port; }
fn LinkedPort__Literal(v: LinkedPort) { let _: LinkedPort = LinkedPort { name: any(), protocol: any(), port: any() }; }
fn LinkedPort__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<LinkedPort>(); }
fn agent_Login__Fields(v: agent_Login) { let _: String = v.username; let _: String = v.password; let _: Option<String> = v.domain; }
fn agent_Login__Literal(v: agent_Login) { let _: agent_Login = agent_Login { username: any(), password: any(), domain: any() }; }
fn agent_Login__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Hash + Send + Sync + Unpin>() {} has::<agent_Login>(); }
fn agent_MEASURE_INTERVAL() { let _: *const Duration = const { &kagero::agent::MEASURE_INTERVAL }; }
fn Measurement__Fields(v: Measurement) { let _: BTreeMap<agent_Resource, Supply> = v.resources; let _: Vec<PodUsage> = v.container_usage; let _: BTreeMap<Uid, PodDiskUse> = v.disk_usage; }
fn Measurement__Literal(v: Measurement) { let _: Measurement = Measurement { resources: any(), container_usage: any(), disk_usage: any() }; }
fn Measurement__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Measurement>(); }
fn Mount__Fields(v: Mount) { let _: String = v.target; let _: MountSource = v.source; let _: String = v.sub_path; let _: bool = v.read_only; let _: Propagation = v.propagation; }
fn Mount__Literal(v: Mount) { let _: Mount = Mount { target: any(), source: any(), sub_path: any(), read_only: any(), propagation: any() }; }
fn Mount__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Mount>(); }
fn MountSource__Variants(v: MountSource) { [v, MountSource::Volume(any::<String>()), MountSource::Image(any::<String>()), MountSource::HostPath { path: any::<String>(), create: any::<bool>() }]; }
fn MountSource__Match(v: MountSource) { let (MountSource::Volume { .. } | MountSource::Image { .. } | MountSource::HostPath { .. }) = v; }
fn MountSource__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<MountSource>(); }
fn NodeCounts__Fields(v: NodeCounts) { let _: usize = v.active; let _: usize = v.running; let _: usize = v.unassigned; }
fn NodeCounts__Literal(v: NodeCounts) { let _: NodeCounts = NodeCounts { active: any(), running: any(), unassigned: any() }; }
fn NodeCounts__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<NodeCounts>(); }
fn NodeInfo__Fields(v: NodeInfo) { let _: String = v.name; let _: Vec<IpAddr> = v.addresses; let _: u64 = v.cpu_millis; let _: u64 = v.memory_bytes; let _: u64 = v.pods_max; let _: &'static str = v.runtime; let _: ServiceLinks = v.services; }
fn NodeInfo__Literal(v: NodeInfo) { let _: NodeInfo = NodeInfo { name: any(), addresses: any(), cpu_millis: any(), memory_bytes: any(), pods_max: any(), runtime: any(), services: any() }; }
fn NodeInfo__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<NodeInfo>(); }
fn agent_Operation__Variants(v: agent_Operation) { [v, agent_Operation::WriteVolumes { pod: any::<PodRef>(), volumes: any::<Vec<agent_Volume>>() }, agent_Operation::StartSandbox(any::<SandboxSpec>()), agent_Operation::RemoveSandbox { id: any::<String>() }, agent_Operation::EnsureImage { container: any::<String>(), image: any::<String>(), policy: any::<PullPolicy>(), secrets: any::<Vec<Arc<Data>>>() }, agent_Operation::StartContainer(any::<Box<ContainerSpec>>()), agent_Operation::StopContainer { id: any::<String>(), grace: any::<Duration>(), hook: any::<Option<Box<Check>>>() }, agent_Operation::ResizeContainer { id: any::<String>(), limits: any::<agent_Limits>() }, agent_Operation::RunHook { id: any::<String>(), check: any::<Box<Check>>() }, agent_Operation::RemoveContainer { id: any::<String>() }, agent_Operation::RemovePod { uid: any::<Uid>() }]; }
fn agent_Operation__Match(v: agent_Operation) { let (agent_Operation::WriteVolumes { .. } | agent_Operation::StartSandbox { .. } | agent_Operation::RemoveSandbox { .. } | agent_Operation::EnsureImage { .. } | agent_Operation::StartContainer { .. } | agent_Operation::StopContainer { .. } | agent_Operation::ResizeContainer { .. } | agent_Operation::RunHook { .. } | agent_Operation::RemoveContainer { .. } | agent_Operation::RemovePod { .. }) = v; }
fn agent_Operation__name(a0: &agent_Operation) -> &'static str { <agent_Operation>::name(a0) }
fn agent_Operation__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<agent_Operation>(); }
fn agent_Outcome__Variants(v: agent_Outcome) { [v, agent_Outcome::Done, agent_Outcome::SandboxStarted { id: any::<String>(), ips: any::<Vec<IpAddr>>() }, agent_Outcome::ImageReady { image_id: any::<String>() }, agent_Outcome::ContainerStarted { id: any::<String>(), started_at: any::<Timestamp>() }, agent_Outcome::Skipped, agent_Outcome::Failed { failure: any::<Failure>(), message: any::<String>() }]; }
fn agent_Outcome__Match(v: agent_Outcome) { let (agent_Outcome::Done { .. } | agent_Outcome::SandboxStarted { .. } | agent_Outcome::ImageReady { .. } | agent_Outcome::ContainerStarted { .. } | agent_Outcome::Skipped { .. } | agent_Outcome::Failed { .. }) = v; }
fn agent_Outcome__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<agent_Outcome>(); }
fn Pair__Fields<'a>(v: Pair<'a>) { let _: &'a str = v.key; let _: &'a [u8] = v.value; let _: bool = v.is_valid_in_env; }
fn Pair__Literal<'a>(v: Pair<'a>) { let _: Pair<'a> = Pair { key: any(), value: any(), is_valid_in_env: any() }; }
fn Pair__Traits<'a>() where  { fn has<'a>() where Pair<'a>: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn PlannedProbe__Fields(v: PlannedProbe) { let _: Uid = v.uid; let _: String = v.container; let _: String = v.id; let _: ProbeKind = v.kind; let _: Duration = v.at; let _: Duration = v.timeout; let _: Check = v.check; }
fn PlannedProbe__Literal(v: PlannedProbe) { let _: PlannedProbe = PlannedProbe { uid: any(), container: any(), id: any(), kind: any(), at: any(), timeout: any(), check: any() }; }
fn PlannedProbe__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PlannedProbe>(); }
fn PodDiskUse__Fields(v: PodDiskUse) { let _: BTreeMap<String, u64> = v.volumes; let _: BTreeMap<String, u64> = v.containers; }
fn PodDiskUse__Literal(v: PodDiskUse) { let _: PodDiskUse = PodDiskUse { volumes: any(), containers: any() }; }
fn PodDiskUse__total(a0: &PodDiskUse) -> u64 { <PodDiskUse>::total(a0) }
fn PodDiskUse__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<PodDiskUse>(); }
fn PodRef__Fields(v: PodRef) { let _: String = v.namespace; let _: String = v.name; let _: Uid = v.uid; let _: bool = v.unique; }
fn PodRef__Literal(v: PodRef) { let _: PodRef = PodRef { namespace: any(), name: any(), uid: any(), unique: any() }; }
fn PodRef__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<PodRef>(); }
fn PodUsage__Fields(v: PodUsage) { let _: String = v.uid; let _: BTreeMap<String, agent_Usage> = v.containers; }
fn PodUsage__Literal(v: PodUsage) { let _: PodUsage = PodUsage { uid: any(), containers: any() }; }
fn PodUsage__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodUsage>(); }
fn PortMapping__Fields(v: PortMapping) { let _: u16 = v.container_port; let _: u16 = v.host_port; let _: Option<IpAddr> = v.host_ip; let _: String = v.protocol; }
fn PortMapping__Literal(v: PortMapping) { let _: PortMapping = PortMapping { container_port: any(), host_port: any(), host_ip: any(), protocol: any() }; }
fn PortMapping__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PortMapping>(); }
fn ProbeKind__Variants(v: ProbeKind) { [v, ProbeKind::Startup, ProbeKind::Liveness, ProbeKind::Readiness]; }
fn ProbeKind__Match(v: ProbeKind) { let (ProbeKind::Startup { .. } | ProbeKind::Liveness { .. } | ProbeKind::Readiness { .. }) = v; }
fn ProbeKind__ALL() { let _: *const [ProbeKind; 3] = const { &<ProbeKind>::ALL }; }
fn ProbeKind__name(a0: ProbeKind) -> &'static str { <ProbeKind>::name(a0) }
fn ProbeKind__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Hash + Copy + Send + Sync + Unpin>() {} has::<ProbeKind>(); }
fn Propagation__Variants(v: Propagation) { [v, Propagation::None, Propagation::HostToContainer, Propagation::Bidirectional]; }
fn Propagation__Match(v: Propagation) { let (Propagation::None { .. } | Propagation::HostToContainer { .. } | Propagation::Bidirectional { .. }) = v; }
fn Propagation__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Propagation>(); }
fn PullPolicy__Variants(v: PullPolicy) { [v, PullPolicy::Always, PullPolicy::IfNotPresent, PullPolicy::Never]; }
fn PullPolicy__Match(v: PullPolicy) { let (PullPolicy::Always { .. } | PullPolicy::IfNotPresent { .. } | PullPolicy::Never { .. }) = v; }
fn PullPolicy__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<PullPolicy>(); }
fn agent_Refusal__Variants(v: agent_Refusal) { [v, agent_Refusal::Superseded { seen: any::<LeaderTerm>() }, agent_Refusal::FullSetWanted]; }
fn agent_Refusal__Match(v: agent_Refusal) { let (agent_Refusal::Superseded { .. } | agent_Refusal::FullSetWanted { .. }) = v; }
fn agent_Refusal__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<agent_Refusal>(); }
fn Report__Fields(v: Report) { let _: PodRef = v.pod; let _: PodStatus = v.status; let _: Option<ResourceRequirements> = v.resources; let _: bool = v.gone; }
fn Report__Literal(v: Report) { let _: Report = Report { pod: any(), status: any(), resources: any(), gone: any() }; }
fn Report__Traits() { fn has<U: ?Sized + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Report>(); }
fn Resolver__Fields(v: Resolver) { let _: ResolverSource = v.source; let _: Vec<String> = v.servers; let _: Vec<String> = v.searches; let _: Vec<String> = v.options; }
fn Resolver__Literal(v: Resolver) { let _: Resolver = Resolver { source: any(), servers: any(), searches: any(), options: any() }; }
fn Resolver__of(a0: &PodSpec, a1: &str) -> Resolver { <Resolver>::of(a0, a1) }
fn Resolver__text(a0: &Resolver, a1: Option<IpAddr>, a2: &str) -> String { <Resolver>::text(a0, a1, a2) }
fn Resolver__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Resolver>(); }
fn ResolverSource__Variants(v: ResolverSource) { [v, ResolverSource::Host, ResolverSource::Cluster(any::<String>()), ResolverSource::PodOnly]; }
fn ResolverSource__Match(v: ResolverSource) { let (ResolverSource::Host { .. } | ResolverSource::Cluster { .. } | ResolverSource::PodOnly { .. }) = v; }
fn ResolverSource__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<ResolverSource>(); }
fn agent_Resource__Variants(v: agent_Resource) { [v, agent_Resource::Memory, agent_Resource::Disk, agent_Resource::Pids]; }
fn agent_Resource__Match(v: agent_Resource) { let (agent_Resource::Memory { .. } | agent_Resource::Disk { .. } | agent_Resource::Pids { .. }) = v; }
fn agent_Resource__ALL() { let _: *const [agent_Resource; 3] = const { &<agent_Resource>::ALL }; }
fn agent_Resource__condition(a0: agent_Resource) -> &'static str { <agent_Resource>::condition(a0) }
fn agent_Resource__is_short(a0: agent_Resource, a1: Supply) -> bool { <agent_Resource>::is_short(a0, a1) }
fn agent_Resource__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<agent_Resource>(); }
fn SandboxRecord__Fields(v: SandboxRecord) { let _: String = v.id; let _: PodRef = v.pod; let _: u32 = v.attempt; let _: bool = v.running; let _: Vec<IpAddr> = v.ips; let _: Timestamp = v.created_at; let _: u64 = v.grace_seconds; }
fn SandboxRecord__Literal(v: SandboxRecord) { let _: SandboxRecord = SandboxRecord { id: any(), pod: any(), attempt: any(), running: any(), ips: any(), created_at: any(), grace_seconds: any() }; }
fn SandboxRecord__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<SandboxRecord>(); }
fn SandboxSpec__Fields(v: SandboxSpec) { let _: PodRef = v.pod; let _: u32 = v.attempt; let _: String = v.hostname; let _: bool = v.host_network; let _: bool = v.full_hostname; let _: bool = v.host_pid; let _: bool = v.host_ipc; let _: bool = v.share_processes; let _: UserNamespaceMode = v.users; let _: Vec<PortMapping> = v.ports; let _: Vec<(String, Vec<String>)> = v.host_aliases; let _: String = v.domain; let _: Resolver = v.resolver; let _: BTreeMap<String, String> = v.sysctls; let _: bool = v.metadata_access; let _: u64 = v.grace_seconds; }
fn SandboxSpec__Literal(v: SandboxSpec) { let _: SandboxSpec = SandboxSpec { pod: any(), attempt: any(), hostname: any(), host_network: any(), full_hostname: any(), host_pid: any(), host_ipc: any(), share_processes: any(), users: any(), ports: any(), host_aliases: any(), domain: any(), resolver: any(), sysctls: any(), metadata_access: any(), grace_seconds: any() }; }
fn SandboxSpec__kernel_hostname(a0: &SandboxSpec) -> result_Result<String, String> { <SandboxSpec>::kernel_hostname(a0) }
fn SandboxSpec__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<SandboxSpec>(); }
fn ServiceLink__Fields(v: ServiceLink) { let _: String = v.address; let _: Vec<LinkedPort> = v.ports; }
fn ServiceLink__Literal(v: ServiceLink) { let _: ServiceLink = ServiceLink { address: any(), ports: any() }; }
fn ServiceLink__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ServiceLink>(); }
fn ServiceLinks__set(a0: &mut ServiceLinks, a1: &ObjectKey, a2: Option<ServiceLink>) -> bool { <ServiceLinks>::set(a0, a1, a2) }
fn ServiceLinks__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<ServiceLinks>(); }
fn SharedLimits__Fields(v: SharedLimits) { let _: u64 = v.cpu_shares; let _: Option<u64> = v.cpu_quota_us; let _: Option<u64> = v.memory_bytes; }
fn SharedLimits__Literal(v: SharedLimits) { let _: SharedLimits = SharedLimits { cpu_shares: any(), cpu_quota_us: any(), memory_bytes: any() }; }
fn SharedLimits__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<SharedLimits>(); }
fn Supply__Fields(v: Supply) { let _: u64 = v.available; let _: u64 = v.capacity; }
fn Supply__Literal(v: Supply) { let _: Supply = Supply { available: any(), capacity: any() }; }
fn Supply__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Supply>(); }
fn agent_TOKENS() { let _: *const &str = const { &kagero::agent::TOKENS }; }
fn agent_USER_IDS_PER_POD() { let _: *const u32 = const { &kagero::agent::USER_IDS_PER_POD }; }
fn Uid__Alias(v: Uid) { let _: String = v; }
fn agent_Usage__Fields(v: agent_Usage) { let _: u64 = v.cpu_nanos; let _: u64 = v.memory_bytes; }
fn agent_Usage__Literal(v: agent_Usage) { let _: agent_Usage = agent_Usage { cpu_nanos: any(), memory_bytes: any() }; }
fn agent_Usage__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<agent_Usage>(); }
fn UserNamespaceMode__Variants(v: UserNamespaceMode) { [v, UserNamespaceMode::Host, UserNamespaceMode::OwnIfPossible, UserNamespaceMode::Own]; }
fn UserNamespaceMode__Match(v: UserNamespaceMode) { let (UserNamespaceMode::Host { .. } | UserNamespaceMode::OwnIfPossible { .. } | UserNamespaceMode::Own { .. }) = v; }
fn UserNamespaceMode__check_host_users_allowed(a0: UserNamespaceMode, a1: &str) -> result_Result<(), String> { <UserNamespaceMode>::check_host_users_allowed(a0, a1) }
fn UserNamespaceMode__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<UserNamespaceMode>(); }
fn agent_Verdict__Variants(v: agent_Verdict) { [v, agent_Verdict::Succeeded, agent_Verdict::Warned(any::<String>()), agent_Verdict::Failed(any::<String>()), agent_Verdict::Errored(any::<String>())]; }
fn agent_Verdict__Match(v: agent_Verdict) { let (agent_Verdict::Succeeded { .. } | agent_Verdict::Warned { .. } | agent_Verdict::Failed { .. } | agent_Verdict::Errored { .. }) = v; }
fn agent_Verdict__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<agent_Verdict>(); }
fn agent_Volume__Fields(v: agent_Volume) { let _: String = v.name; let _: Option<u32> = v.group; let _: VolumeContent = v.content; }
fn agent_Volume__Literal(v: agent_Volume) { let _: agent_Volume = agent_Volume { name: any(), group: any(), content: any() }; }
fn agent_Volume__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Hash + Send + Sync + Unpin>() {} has::<agent_Volume>(); }
fn VolumeContent__Variants(v: VolumeContent) { [v, VolumeContent::Files(any::<Vec<agent_File>>()), VolumeContent::Empty { memory: any::<bool>() }, VolumeContent::Memory { bytes: any::<u64>() }, VolumeContent::Nfs { source: any::<String>(), options: any::<Vec<String>>() }, VolumeContent::Smb { source: any::<String>(), options: any::<Vec<String>>(), login: any::<Option<agent_Login>>() }, VolumeContent::Folder { path: any::<String>() }, VolumeContent::HostPath { path: any::<String>(), kind: any::<HostPathType>() }]; }
fn VolumeContent__Match(v: VolumeContent) { let (VolumeContent::Files { .. } | VolumeContent::Empty { .. } | VolumeContent::Memory { .. } | VolumeContent::Nfs { .. } | VolumeContent::Smb { .. } | VolumeContent::Folder { .. } | VolumeContent::HostPath { .. }) = v; }
fn VolumeContent__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Hash + Send + Sync + Unpin>() {} has::<VolumeContent>(); }
fn Cli__Fields(v: Cli) { let _: cli_Command = v.command; }
fn Cli__Literal(v: Cli) { let _: Cli = Cli { command: any() }; }
fn Cli__Traits() { fn has<U: ?Sized + Args + CommandFactory + FromArgMatches + Parser + Debug + Send + Sync + Unpin>() {} has::<Cli>(); }
fn cli_Command__Variants(v: cli_Command) { [v, cli_Command::Run(any::<Box<RunArgs>>()), cli_Command::Dev(any::<_>()), cli_Command::Demo(any::<_>()), cli_Command::Secret { command: any::<Option<SecretCommand>>() }, cli_Command::Seal(any::<SealArgs>()), cli_Command::Kubeconfig(any::<_>()), cli_Command::Token(any::<_>()), cli_Command::Revoke(any::<RevokeArgs>()), cli_Command::Status(any::<StatusArgs>()), cli_Command::Ui(any::<UiArgs>()), cli_Command::Tenant(any::<TenantArgs>()), cli_Command::Evict(any::<EvictArgs>()), cli_Command::Roll(any::<RollArgs>()), cli_Command::Image(any::<_>()), cli_Command::Recover(any::<RecoverArgs>()), cli_Command::Backup(any::<BackupArgs>()), cli_Command::Compose(any::<Box<ComposeArgs>>()), cli_Command::Batch(any::<BatchArgs>()), cli_Command::Doctor(any::<Box<_>>()), cli_Command::Reset(any::<_>()), cli_Command::Uninstall(any::<_>()), cli_Command::Completion { shell: any::<clap_complete_Shell>() }, cli_Command::Version, cli_Command::Pause, cli_Command::Helper(any::<_>()), cli_Command::Web { port: any::<u16>() }]; }
fn cli_Command__Match(v: cli_Command) { let (cli_Command::Run { .. } | cli_Command::Dev { .. } | cli_Command::Demo { .. } | cli_Command::Secret { .. } | cli_Command::Seal { .. } | cli_Command::Kubeconfig { .. } | cli_Command::Token { .. } | cli_Command::Revoke { .. } | cli_Command::Status { .. } | cli_Command::Ui { .. } | cli_Command::Tenant { .. } | cli_Command::Evict { .. } | cli_Command::Roll { .. } | cli_Command::Image { .. } | cli_Command::Recover { .. } | cli_Command::Backup { .. } | cli_Command::Compose { .. } | cli_Command::Batch { .. } | cli_Command::Doctor { .. } | cli_Command::Reset { .. } | cli_Command::Uninstall { .. } | cli_Command::Completion { .. } | cli_Command::Version { .. } | cli_Command::Pause { .. } | cli_Command::Helper { .. } | cli_Command::Web { .. }) = v; }
fn cli_Command__Traits() { fn has<U: ?Sized + FromArgMatches + Subcommand + Debug + Send + Sync + Unpin>() {} has::<cli_Command>(); }
fn RuntimeChoice__Variants(v: RuntimeChoice) { [v, RuntimeChoice::Auto, RuntimeChoice::Docker, RuntimeChoice::Kagero, RuntimeChoice::Process]; }
fn RuntimeChoice__Match(v: RuntimeChoice) { let (RuntimeChoice::Auto { .. } | RuntimeChoice::Docker { .. } | RuntimeChoice::Kagero { .. } | RuntimeChoice::Process { .. }) = v; }
fn RuntimeChoice__Traits() { fn has<U: ?Sized + ValueEnum + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<RuntimeChoice>(); }
fn SecretCommand__Variants(v: SecretCommand) { [v, SecretCommand::Rotate(any::<RotateArgs>())]; }
fn SecretCommand__Match(v: SecretCommand) { let (SecretCommand::Rotate { .. }) = v; }
fn SecretCommand__Traits() { fn has<U: ?Sized + FromArgMatches + Subcommand + Debug + Send + Sync + Unpin>() {} has::<SecretCommand>(); }
fn cli_main(a0: Vec<OsString>) -> ExitCode { kagero::cli::main(a0) }
fn Addresses__Literal(v: Addresses) { let _: Addresses = Addresses; }
fn Addresses__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Addresses>(); }
fn Adopters__Fields(v: Adopters) { let _: Vec<ObjectKey> = v.keys; let _: Option<ObjectKey> = v.last; }
fn Adopters__Literal(v: Adopters) { let _: Adopters = Adopters { keys: any(), last: any() }; }
fn Adopters__Traits() { fn has<U: ?Sized + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Adopters>(); }
fn ApiService__Literal(v: ApiService) { let _: ApiService = ApiService; }
fn ApiService__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<ApiService>(); }
fn Autoscalers__Literal(v: Autoscalers) { let _: Autoscalers = Autoscalers; }
fn Autoscalers__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Autoscalers>(); }
fn control_Bootstrap__Fields(v: control_Bootstrap) { let _: Vec<String> = v.service_ranges; let _: RootCa = v.root_ca; }
fn control_Bootstrap__Literal(v: control_Bootstrap) { let _: control_Bootstrap = control_Bootstrap { service_ranges: any(), root_ca: any() }; }
fn control_Bootstrap__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<control_Bootstrap>(); }
fn Controller__name<This>(a0: &This) -> &'static str where This: Controller { <This as Controller>::name(a0) }
fn Controller__keys_for<This>(a0: &This, a1: &cache_Change, a2: &Cache) -> Vec<ObjectKey> where This: Controller { <This as Controller>::keys_for(a0, a1, a2) }
fn Controller__changed_owner_id<This>(a0: &This, a1: &cache_Change, a2: &Cache) -> Option<String> where This: Controller { <This as Controller>::changed_owner_id(a0, a1, a2) }
fn Controller__dependents<This>(a0: &This, a1: &str, a2: &Cache, a3: Option<&ObjectKey>) -> Vec<ObjectKey> where This: Controller { <This as Controller>::dependents(a0, a1, a2, a3) }
fn Controller__may_adopt<This>(a0: &This, a1: &cache_Change, a2: &Cache) -> bool where This: Controller { <This as Controller>::may_adopt(a0, a1, a2) }
fn Controller__adopters<This>(a0: &This, a1: &ObjectKey, a2: &Cache, a3: Option<&ObjectKey>) -> Adopters where This: Controller { <This as Controller>::adopters(a0, a1, a2, a3) }
fn Controller__kind_prefix<This>(a0: &This) -> &'static str where This: Controller { <This as Controller>::kind_prefix(a0) }
fn Controller__initial_keys<This>(a0: &This) -> Vec<ObjectKey> where This: Controller { <This as Controller>::initial_keys(a0) }
fn Controller__reconcile<This>(a0: &This, a1: &Cache, a2: &ObjectKey, a3: Timestamp, a4: &mut dyn RngCore) -> result_Result<control_Outcome, ReconcileError> where This: Controller { <This as Controller>::reconcile(a0, a1, a2, a3, a4) }
fn Controller__Impl() { struct Own<T>(T); impl<This> Controller for Own<(This,)> where Self: Send + Sync { fn name(self: &Self) -> &'static str { any() } fn keys_for(self: &Self, _: &cache_Change, _: &Cache) -> Vec<ObjectKey> { any() } fn kind_prefix(self: &Self) -> &'static str { any() } fn reconcile(self: &Self, _: &Cache, _: &ObjectKey, _: Timestamp, _: &mut dyn RngCore) -> result_Result<control_Outcome, ReconcileError> { any() } } }
fn Controller__Dyn(_: &dyn Controller) {}
fn Controller__Supertraits<This: Controller>() { fn has<U: Send + Sync>() {} has::<This>(); }
fn CronJobs__Literal(v: CronJobs) { let _: CronJobs = CronJobs; }
fn CronJobs__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<CronJobs>(); }
fn CustomResources__Literal(v: CustomResources) { let _: CustomResources = CustomResources; }
fn CustomResources__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<CustomResources>(); }
fn control_DEPENDENTS_MAX() { let _: *const usize = const { &kagero::control::DEPENDENTS_MAX }; }
fn DaemonSets__Literal(v: DaemonSets) { let _: DaemonSets = DaemonSets; }
fn DaemonSets__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<DaemonSets>(); }
fn Deployments__Literal(v: Deployments) { let _: Deployments = Deployments; }
fn Deployments__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Deployments>(); }
fn DisruptionBudgets__Literal(v: DisruptionBudgets) { let _: DisruptionBudgets = DisruptionBudgets; }
fn DisruptionBudgets__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<DisruptionBudgets>(); }
fn EndpointSlices__Literal(v: EndpointSlices) { let _: EndpointSlices = EndpointSlices; }
fn EndpointSlices__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<EndpointSlices>(); }
fn EndpointsMirror__Literal(v: EndpointsMirror) { let _: EndpointsMirror = EndpointsMirror; }
fn EndpointsMirror__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<EndpointsMirror>(); }
fn EventFilter__retain_allowed(a0: &mut EventFilter, a1: Vec<resource_Request>, a2: Duration) -> Vec<resource_Request> { <EventFilter>::retain_allowed(a0, a1, a2) }
fn EventFilter__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<EventFilter>(); }
fn EventSource__Fields<'a>(v: EventSource<'a>) { let _: &'static str = v.component; let _: &'a str = v.api_version; let _: &'static str = v.kind; let _: &'a ObjectMeta = v.meta; }
fn EventSource__Literal<'a>(v: EventSource<'a>) { let _: EventSource<'a> = EventSource { component: any(), api_version: any(), kind: any(), meta: any() }; }
fn EventSource__core<'a>(a0: &'static str, a1: &'static str, a2: &'a ObjectMeta) -> EventSource<'a> { <EventSource<'a>>::core(a0, a1, a2) }
fn EventSource__Traits<'a>() where  { fn has<'a>() where EventSource<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn EventTtl__observe(a0: &mut EventTtl, a1: &[Event], a2: Timestamp) { <EventTtl>::observe(a0, a1, a2) }
fn EventTtl__is_overfull(a0: &EventTtl) -> bool { <EventTtl>::is_overfull(a0) }
fn EventTtl__sweep(a0: &EventTtl, a1: Timestamp) -> Vec<resource_Request> { <EventTtl>::sweep(a0, a1) }
fn EventTtl__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<EventTtl>(); }
fn Extensions__Literal(v: Extensions) { let _: Extensions = Extensions; }
fn Extensions__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Extensions>(); }
fn FlowSchemas__Literal(v: FlowSchemas) { let _: FlowSchemas = FlowSchemas; }
fn FlowSchemas__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<FlowSchemas>(); }
fn GarbageCollector__Traits<T>() where T: Send { fn has<T>() where GarbageCollector<T>: Send, T: Send {} has::<T>(); }
fn GarbageCollector__Traits1<T>() where T: Sync { fn has<T>() where GarbageCollector<T>: Sync, T: Sync {} has::<T>(); }
fn GarbageCollector__Traits2<T>() where T: Unpin { fn has<T>() where GarbageCollector<T>: Unpin, T: Unpin {} has::<T>(); }
fn GarbageCollector__Traits3<T>() where  { fn has<T>() where GarbageCollector<T>: Default + Debug,  {} has::<T>(); }
fn GarbageCollector__Traits4<T>() where T: Cached + k8s_openapi_Resource { fn has<T>() where GarbageCollector<T>: Controller, T: Cached + k8s_openapi_Resource {} has::<T>(); }
fn Ingresses__Literal(v: Ingresses) { let _: Ingresses = Ingresses; }
fn Ingresses__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Ingresses>(); }
fn Jobs__Literal(v: Jobs) { let _: Jobs = Jobs; }
fn Jobs__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Jobs>(); }
fn LeftoverEndpoints__Literal(v: LeftoverEndpoints) { let _: LeftoverEndpoints = LeftoverEndpoints; }
fn LeftoverEndpoints__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<LeftoverEndpoints>(); }
fn Level__Variants(v: Level) { [v, Level::Normal, Level::Warning]; }
fn Level__Match(v: Level) { let (Level::Normal { .. } | Level::Warning { .. }) = v; }
fn Level__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Level>(); }
fn LoadBalancers__Literal(v: LoadBalancers) { let _: LoadBalancers = LoadBalancers; }
fn LoadBalancers__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<LoadBalancers>(); }
fn NamespaceDeletion__Literal(v: NamespaceDeletion) { let _: NamespaceDeletion = NamespaceDeletion; }
fn NamespaceDeletion__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<NamespaceDeletion>(); }
fn NodeLifecycle__Literal(v: NodeLifecycle) { let _: NodeLifecycle = NodeLifecycle; }
fn NodeLifecycle__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<NodeLifecycle>(); }
fn control_OUTCOME_WRITES_MAX() { let _: *const usize = const { &kagero::control::OUTCOME_WRITES_MAX }; }
fn control_Outcome__Fields(v: control_Outcome) { let _: Vec<control_Write> = v.writes; let _: Option<Duration> = v.requeue_after; }
fn control_Outcome__Literal(v: control_Outcome) { let _: control_Outcome = control_Outcome { writes: any(), requeue_after: any() }; }
fn control_Outcome__is_full(a0: &control_Outcome) -> bool { <control_Outcome>::is_full(a0) }
fn control_Outcome__requeue_within(a0: &mut control_Outcome, a1: Duration) { <control_Outcome>::requeue_within(a0, a1) }
fn control_Outcome__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<control_Outcome>(); }
fn OwnerState__Variants(v: OwnerState) { [v, OwnerState::Present, OwnerState::DeletingDependents, OwnerState::Orphaning, OwnerState::Gone]; }
fn OwnerState__Match(v: OwnerState) { let (OwnerState::Present { .. } | OwnerState::DeletingDependents { .. } | OwnerState::Orphaning { .. } | OwnerState::Gone { .. }) = v; }
fn OwnerState__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<OwnerState>(); }
fn PodCleanup__Literal(v: PodCleanup) { let _: PodCleanup = PodCleanup; }
fn PodCleanup__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<PodCleanup>(); }
fn ReconcileError__Variants(v: ReconcileError) { [v, ReconcileError::InvalidSelector { kind: any::<&'static str>(), key: any::<ObjectKey>(), reason: any::<SelectorError>() }, ReconcileError::SelectsByHash(any::<ObjectKey>()), ReconcileError::SelectsByRevision(any::<ObjectKey>()), ReconcileError::Incomplete { kind: any::<&'static str>(), key: any::<ObjectKey>(), field: any::<&'static str>() }]; }
fn ReconcileError__Match(v: ReconcileError) { let (ReconcileError::InvalidSelector { .. } | ReconcileError::SelectsByHash { .. } | ReconcileError::SelectsByRevision { .. } | ReconcileError::Incomplete { .. }) = v; }
fn ReconcileError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ReconcileError>(); }
fn ReplicaSets__Literal(v: ReplicaSets) { let _: ReplicaSets = ReplicaSets; }
fn ReplicaSets__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<ReplicaSets>(); }
fn ReplicationControllers__Literal(v: ReplicationControllers) { let _: ReplicationControllers = ReplicationControllers; }
fn ReplicationControllers__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<ReplicationControllers>(); }
fn ResourceQuotas__Literal(v: ResourceQuotas) { let _: ResourceQuotas = ResourceQuotas; }
fn ResourceQuotas__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<ResourceQuotas>(); }
fn RevokedNodes__Literal(v: RevokedNodes) { let _: RevokedNodes = RevokedNodes; }
fn RevokedNodes__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<RevokedNodes>(); }
fn Roles__Literal(v: Roles) { let _: Roles = Roles; }
fn Roles__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Roles>(); }
fn RootCa__new(a0: impl Fn() -> Option<String> + Send + Sync + 'static) -> RootCa { <RootCa>::new(a0) }
fn RootCa__Traits() { fn has<U: ?Sized + Controller + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<RootCa>(); }
fn StatefulSets__Literal(v: StatefulSets) { let _: StatefulSets = StatefulSets; }
fn StatefulSets__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<StatefulSets>(); }
fn WholeEndpoints__Literal(v: WholeEndpoints) { let _: WholeEndpoints = WholeEndpoints; }
fn WholeEndpoints__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<WholeEndpoints>(); }
fn WorkQueue__add<K>(a0: &mut WorkQueue<K>, a1: K) where K: Ord + Clone { <WorkQueue<K>>::add(a0, a1) }
fn WorkQueue__add_in_background<K>(a0: &mut WorkQueue<K>, a1: K) where K: Ord + Clone { <WorkQueue<K>>::add_in_background(a0, a1) }
fn WorkQueue__add_at<K>(a0: &mut WorkQueue<K>, a1: K, a2: Duration) where K: Ord + Clone { <WorkQueue<K>>::add_at(a0, a1, a2) }
fn WorkQueue__add_failed<K>(a0: &mut WorkQueue<K>, a1: K, a2: Duration, a3: &mut dyn RngCore) where K: Ord + Clone { <WorkQueue<K>>::add_failed(a0, a1, a2, a3) }
fn WorkQueue__retry_failed_now<K>(a0: &mut WorkQueue<K>, a1: impl Fn(&K) -> bool) where K: Ord + Clone { <WorkQueue<K>>::retry_failed_now(a0, a1) }
fn WorkQueue__succeeded<K>(a0: &mut WorkQueue<K>, a1: &K) where K: Ord + Clone { <WorkQueue<K>>::succeeded(a0, a1) }
fn WorkQueue__take<K>(a0: &mut WorkQueue<K>, a1: Duration) -> Option<K> where K: Ord + Clone { <WorkQueue<K>>::take(a0, a1) }
fn WorkQueue__done<K>(a0: &mut WorkQueue<K>, a1: &K) where K: Ord + Clone { <WorkQueue<K>>::done(a0, a1) }
fn WorkQueue__next_due<K>(a0: &WorkQueue<K>, a1: Duration) -> Option<Duration> where K: Ord + Clone { <WorkQueue<K>>::next_due(a0, a1) }
fn WorkQueue__len<K>(a0: &WorkQueue<K>) -> usize where K: Ord + Clone { <WorkQueue<K>>::len(a0) }
fn WorkQueue__is_empty<K>(a0: &WorkQueue<K>) -> bool where K: Ord + Clone { <WorkQueue<K>>::is_empty(a0) }
fn WorkQueue__Traits<K>() where K: Send { fn has<K>() where WorkQueue<K>: Send, K: Send {} has::<K>(); }
fn WorkQueue__Traits1<K>() where K: Sync { fn has<K>() where WorkQueue<K>: Sync, K: Sync {} has::<K>(); }
fn WorkQueue__Traits2<K>() where K: Unpin { fn has<K>() where WorkQueue<K>: Unpin, K: Unpin {} has::<K>(); }
fn WorkQueue__Traits3<K>() where K: Debug { fn has<K>() where WorkQueue<K>: Debug, K: Debug {} has::<K>(); }
fn WorkQueue__Traits4<K>() where K: Ord + Clone { fn has<K>() where WorkQueue<K>: Default, K: Ord + Clone {} has::<K>(); }
fn control_Write__Fields(v: control_Write) { let _: resource_Request = v.request; let _: Option<resource_Request> = v.event; }
fn control_Write__Literal(v: control_Write) { let _: control_Write = control_Write { request: any(), event: any() }; }
fn control_Write__Traits() { fn has<U: ?Sized + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<control_Write>(); }
fn control_controllers(a0: control_Bootstrap) -> Vec<Box<dyn Controller>> { kagero::control::controllers(a0) }
fn control_event(a0: EventSource<'_>, a1: Level, a2: &str, a3: &str, a4: Timestamp, a5: &mut dyn RngCore) -> resource_Request { kagero::control::event(a0, a1, a2, a3, a4, a5) }
fn control_metric_queries(a0: &Cache) -> BTreeSet<MetricQuery> { kagero::control::metric_queries(a0) }
fn control_named(a0: &str) -> ObjectMeta { kagero::control::named(a0) }
fn control_owner_state(a0: &Cache, a1: &str, a2: &OwnerReference) -> OwnerState { kagero::control::owner_state(a0, a1, a2) }
fn control_pod_events(a0: &[Event], a1: Timestamp, a2: &mut dyn RngCore) -> Vec<resource_Request> { kagero::control::pod_events(a0, a1, a2) }
fn Env__Fields(v: Env) { let _: Rc<dyn Network> = v.network; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: Rc<dyn ContainerRuntime> = v.runtime; let _: Rc<dyn DataPlane> = v.data_plane; let _: Rc<dyn Prober> = v.prober; let _: Rc<dyn machine_Machine> = v.machine; let _: Option<Rc<dyn objects_Objects>> = v.objects; let _: Rc<dyn Checkpoint> = v.checkpoint; let _: Rc<dyn Cloud> = v.cloud; let _: WorkerThreads = v.workers; }
fn Env__Literal(v: Env) { let _: Env = Env { network: any(), clock: any(), entropy: any(), runtime: any(), data_plane: any(), prober: any(), machine: any(), objects: any(), checkpoint: any(), cloud: any(), workers: any() }; }
fn Env__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Env>(); }
fn Env__Traits1() { fn has<U: ?Sized + From<&'static Env>>() {} has::<LaneEnv>(); }
fn LocalNode__Fields(v: LocalNode) { let _: String = v.name; let _: Recipient<ConnectStream> = v.agent; let _: Option<OnLane<History>> = v.history; let _: Option<OnLane<registry_Registry>> = v.registry; }
fn LocalNode__Literal(v: LocalNode) { let _: LocalNode = LocalNode { name: any(), agent: any(), history: any(), registry: any() }; }
fn LocalNode__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<LocalNode>(); }
fn http_Login__Fields(v: http_Login) { let _: LoginRules = v.rules; let _: Issuer = v.issuer; }
fn http_Login__Literal(v: http_Login) { let _: http_Login = http_Login { rules: any(), issuer: any() }; }
fn http_Login__Traits() { fn has<U: ?Sized + Debug + Unpin>() {} has::<http_Login>(); }
fn LoginRules__Fields(v: LoginRules) { let _: String = v.issuer; let _: String = v.client; let _: String = v.user_claim; let _: String = v.user_prefix; let _: Option<String> = v.groups_claim; let _: String = v.groups_prefix; let _: Vec<(String, String)> = v.required_claims; }
fn LoginRules__Literal(v: LoginRules) { let _: LoginRules = LoginRules { issuer: any(), client: any(), user_claim: any(), user_prefix: any(), groups_claim: any(), groups_prefix: any(), required_claims: any() }; }
fn LoginRules__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<LoginRules>(); }
fn State__Fields(v: State) { let _: Recipient<Submit> = v.submit; let _: Admission = v.admission; let _: Recipient<GetView> = v.get_view; let _: Rc<dyn Fn() -> Option<View>> = v.newest_view; let _: Recipient<Watch> = v.watch; let _: Recipient<OpenLog> = v.logs; let _: Recipient<OpenStream> = v.streams; let _: Recipient<DescribeCluster> = v.cluster; let _: Recipient<MeasureCluster> = v.usage; let _: Recipient<Recover> = v.recovery; let _: Option<OnLane<Backups>> = v.backups; let _: prometheus_Registry = v.registry; let _: Rc<dyn Clock> = v.clock; let _: WorkerThreads = v.workers; let _: Entropy = v.entropy; let _: Rc<dyn Fn() -> result_Result<(), String>> = v.readiness; let _: Signer = v.signer; let _: Option<Rc<http_Login>> = v.login; let _: Option<AuditLog> = v.audit; let _: usize = v.connections_max; let _: memory_Memory = v.memory_shortage; let _: String = v.server_address; }
fn State__Literal(v: State) { let _: State = State { submit: any(), admission: any(), get_view: any(), newest_view: any(), watch: any(), logs: any(), streams: any(), cluster: any(), usage: any(), recovery: any(), backups: any(), registry: any(), clock: any(), workers: any(), entropy: any(), readiness: any(), signer: any(), login: any(), audit: any(), connections_max: any(), memory_shortage: any(), server_address: any() }; }
fn State__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<State>(); }
fn http_app(a0: State) -> App<impl ServiceFactory<ServiceRequest, Config = (), Response = ServiceResponse<BoxBody>, Error = actix_web_Error, InitError = ()>> { kagero::http::app(a0) }
fn http_connections_max(a0: Option<u64>) -> usize { kagero::http::connections_max(a0) }
async fn http_serve(a0: Box<dyn Listener>, a1: State) { kagero::http::serve(a0, a1).await }
async fn http_serve_on_node(a0: Box<dyn Listener>, a1: State, a2: Option<LocalNode>) { kagero::http::serve_on_node(a0, a1, a2).await }
async fn http_serve_pulls(a0: Box<dyn Listener>, a1: Rc<registry_Registry>) { kagero::http::serve_pulls(a0, a1).await }
async fn http_serve_registry(a0: Box<dyn Listener>, a1: Rc<registry_Registry>) { kagero::http::serve_registry(a0, a1).await }
fn FinalSave__Variants(v: FinalSave) { [v, FinalSave::Saved, FinalSave::NoArchive, FinalSave::Failed(any::<String>()), FinalSave::NotLeader]; }
fn FinalSave__Match(v: FinalSave) { let (FinalSave::Saved { .. } | FinalSave::NoArchive { .. } | FinalSave::Failed { .. } | FinalSave::NotLeader { .. }) = v; }
fn FinalSave__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<FinalSave>(); }
fn node_Node__Fields(v: node_Node) { let _: SocketAddr = v.peer_address; let _: SocketAddr = v.api_address; let _: PeerId = v.id; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: RaftMetrics = v.raft_metrics; let _: Recipient<Watch> = v.watch; let _: watch_Receiver<Option<String>> = v.exit_reason; let _: Recipient<FindReplicas> = v.find_replicas; let _: NodeWarnings = v.warnings; }
async fn node_Node__wait_for_restart_turn(a0: &node_Node) { <node_Node>::wait_for_restart_turn(a0).await }
async fn node_Node__stop(a0: &mut node_Node) { <node_Node>::stop(a0).await }
fn node_Node__readiness(a0: &node_Node) -> result_Result<(), String> { <node_Node>::readiness(a0) }
async fn node_Node__drain(a0: &node_Node, a1: Duration) { <node_Node>::drain(a0, a1).await }
async fn node_Node__transfer_leadership(a0: &mut node_Node, a1: Duration) -> bool { <node_Node>::transfer_leadership(a0, a1).await }
async fn node_Node__save_state(a0: &node_Node, a1: Duration) -> FinalSave { <node_Node>::save_state(a0, a1).await }
fn node_Node__is_last_voter(a0: &node_Node) -> bool { <node_Node>::is_last_voter(a0) }
fn node_Node__Traits() { fn has<U: ?Sized + Unpin>() {} has::<node_Node>(); }
fn node_Options__Fields(v: node_Options) { let _: String = v.name; let _: String = v.listen; let _: Option<String> = v.advertise; let _: String = v.api; let _: Vec<String> = v.seeds; let _: usize = v.voters; let _: bool = v.may_vote; let _: bool = v.init; let _: BTreeMap<String, String> = v.labels; let _: String = v.machine_id; let _: String = v.boot_id; let _: u64 = v.cpu_millis; let _: u64 = v.memory_bytes; let _: u64 = v.pods_max; let _: String = v.pod_cidr; let _: Vec<IpAddr> = v.node_ips; let _: MachineOptions = v.machines; let _: bool = v.auto_recover; let _: Duration = v.snapshot_interval; let _: Vec<String> = v.service_cidr; let _: PodSecurity = v.pod_security; let _: Vec<Manifest> = v.manifests; let _: Config = v.consensus; let _: HistoryBounds = v.history; let _: u64 = v.state_quota; let _: u64 = v.process_memory_bytes; let _: Option<AuditLog> = v.audit; let _: Option<Rc<http_Login>> = v.login; let _: Option<IngressOptions> = v.ingress; let _: Option<RegistryOptions> = v.registry; }
fn node_Options__Literal(v: node_Options) { let _: node_Options = node_Options { name: any(), listen: any(), advertise: any(), api: any(), seeds: any(), voters: any(), may_vote: any(), init: any(), labels: any(), machine_id: any(), boot_id: any(), cpu_millis: any(), memory_bytes: any(), pods_max: any(), pod_cidr: any(), node_ips: any(), machines: any(), auto_recover: any(), snapshot_interval: any(), service_cidr: any(), pod_security: any(), manifests: any(), consensus: any(), history: any(), state_quota: any(), process_memory_bytes: any(), audit: any(), login: any(), ingress: any(), registry: any() }; }
fn node_Options__Traits() { fn has<U: ?Sized + Clone + Debug + Unpin>() {} has::<node_Options>(); }
fn RegistryOptions__Fields(v: RegistryOptions) { let _: u16 = v.port; let _: PathBuf = v.directory; }
fn RegistryOptions__Literal(v: RegistryOptions) { let _: RegistryOptions = RegistryOptions { port: any(), directory: any() }; }
fn RegistryOptions__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<RegistryOptions>(); }
fn Setup__Fields(v: Setup) { let _: Box<dyn Lanes> = v.lanes; let _: Option<AddressOptions> = v.addresses; let _: Option<Rc<dyn objects_Objects>> = v.disk; let _: Option<Repository> = v.repository; let _: bool = v.keeps_history; let _: Option<PathBuf> = v.pushed_images; let _: AddressRanges = v.trusted_proxies; let _: Option<Vec<IpAddr>> = v.public_addresses; let _: Option<SocketAddr> = v.advertise_api; let _: bool = v.requires_init; let _: Settings = v.addresses_of_others; }
fn Setup__Literal(v: Setup) { let _: Setup = Setup { lanes: any(), addresses: any(), disk: any(), repository: any(), keeps_history: any(), pushed_images: any(), trusted_proxies: any(), public_addresses: any(), advertise_api: any(), requires_init: any(), addresses_of_others: any() }; }
fn Setup__Traits() { fn has<U: ?Sized + Default + Unpin>() {} has::<Setup>(); }
fn node_StartError__Variants(v: node_StartError) { [v, node_StartError::Listen { flag: any::<&'static str>(), address: any::<String>(), error: any::<io_Error>() }, node_StartError::Metric(any::<prometheus_Error>()), node_StartError::Disk(any::<ObjectsError>()), node_StartError::Lane(any::<io_Error>())]; }
fn node_StartError__Match(v: node_StartError) { let (node_StartError::Listen { .. } | node_StartError::Metric { .. } | node_StartError::Disk { .. } | node_StartError::Lane { .. }) = v; }
fn node_StartError__Traits() { fn has<U: ?Sized + From<LaneEnded> + From<ObjectsError> + From<prometheus_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<node_StartError>(); }
fn node_start(a0: Env, a1: node_Options) -> LocalBoxFuture<'static, result_Result<node_Node, node_StartError>> { kagero::node::start(a0, a1) }
fn node_start_with(a0: Env, a1: node_Options, a2: Setup) -> LocalBoxFuture<'static, result_Result<node_Node, node_StartError>> { kagero::node::start_with(a0, a1, a2) }
fn raft_Answer__Alias<T>(v: raft_Answer<T>) { let _: (Tag, result_Result<T, Rejected>) = v; }
fn raft_BOOTSTRAP_INDEX() { let _: *const Index = const { &kagero::raft::BOOTSTRAP_INDEX }; }
fn raft_BOOTSTRAP_TERM() { let _: *const Term = const { &kagero::raft::BOOTSTRAP_TERM }; }
fn raft_Change__Variants(v: raft_Change) { [v, raft_Change::AddLearner(any::<PeerId>(), any::<Bytes>()), raft_Change::RemoveLearners(any::<BTreeSet<PeerId>>()), raft_Change::SetVoters(any::<BTreeSet<PeerId>>())]; }
fn raft_Change__Match(v: raft_Change) { let (raft_Change::AddLearner { .. } | raft_Change::RemoveLearners { .. } | raft_Change::SetVoters { .. }) = v; }
fn raft_Change__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<raft_Change>(); }
fn Chunk__Fields(v: Chunk) { let _: Index = v.index; let _: Term = v.term; let _: Option<Configuration> = v.configuration; let _: u64 = v.total; let _: u64 = v.offset; let _: Bytes = v.data; }
fn Chunk__Literal(v: Chunk) { let _: Chunk = Chunk { index: any(), term: any(), configuration: any(), total: any(), offset: any(), data: any() }; }
fn Chunk__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Chunk>(); }
fn ClusterId__Fields(v: ClusterId) { let _: u64 = v.id; let _: u64 = v.epoch; }
fn ClusterId__Literal(v: ClusterId) { let _: ClusterId = ClusterId { id: any(), epoch: any() }; }
fn ClusterId__precedes(a0: ClusterId, a1: ClusterId) -> bool { <ClusterId>::precedes(a0, a1) }
fn ClusterId__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Hash + Copy + Send + Sync + Unpin>() {} has::<ClusterId>(); }
fn Config__Fields(v: Config) { let _: Duration = v.heartbeat; let _: Duration = v.idle_heartbeat; let _: Duration = v.idle_after; let _: Duration = v.election_timeout; let _: usize = v.append_bytes_max; let _: usize = v.inflight_messages_max; let _: usize = v.inflight_bytes_max; let _: usize = v.uncommitted_bytes_max; let _: usize = v.snapshot_chunk_bytes; let _: usize = v.log_entries_kept; let _: usize = v.log_bytes_kept; }
fn Config__Literal(v: Config) { let _: Config = Config { heartbeat: any(), idle_heartbeat: any(), idle_after: any(), election_timeout: any(), append_bytes_max: any(), inflight_messages_max: any(), inflight_bytes_max: any(), uncommitted_bytes_max: any(), snapshot_chunk_bytes: any(), log_entries_kept: any(), log_bytes_kept: any() }; }
fn Config__idle_pause(a0: &Config) -> Duration { <Config>::idle_pause(a0) }
fn Config__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<Config>(); }
fn Configuration__Fields(v: Configuration) { let _: BTreeSet<PeerId> = v.voters; let _: BTreeSet<PeerId> = v.outgoing; let _: BTreeSet<PeerId> = v.learners; let _: BTreeMap<PeerId, Bytes> = v.contacts; }
fn Configuration__Literal(v: Configuration) { let _: Configuration = Configuration { voters: any(), outgoing: any(), learners: any(), contacts: any() }; }
fn Configuration__is_voter(a0: &Configuration, a1: PeerId) -> bool { <Configuration>::is_voter(a0, a1) }
fn Configuration__is_member(a0: &Configuration, a1: PeerId) -> bool { <Configuration>::is_member(a0, a1) }
fn Configuration__is_joint(a0: &Configuration) -> bool { <Configuration>::is_joint(a0) }
fn Configuration__members<'this>(a0: &'this Configuration) -> impl Iterator<Item = PeerId> + 'this { <Configuration>::members(a0) }
fn Configuration__is_quorum(a0: &Configuration, a1: impl Fn(PeerId) -> bool) -> bool { <Configuration>::is_quorum(a0, a1) }
fn Configuration__quorum_index(a0: &Configuration, a1: impl Fn(PeerId) -> Index) -> Index { <Configuration>::quorum_index(a0, a1) }
fn Configuration__tally(a0: &Configuration, a1: &BTreeMap<PeerId, bool>) { let _: _ = <Configuration>::tally(a0, a1); }
fn Configuration__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Configuration>(); }
fn raft_Counters__Fields(v: raft_Counters) { let _: u64 = v.dropped_cluster; let _: u64 = v.dropped_recipient; let _: u64 = v.dropped_term; let _: u64 = v.pre_votes; let _: u64 = v.elections; let _: u64 = v.elections_won; let _: u64 = v.quorums_lost; let _: u64 = v.appends_refused; let _: u64 = v.read_rounds; let _: u64 = v.snapshots_sent; let _: u64 = v.snapshots_installed; let _: u64 = v.laggards_restored; let _: u64 = v.compactions; }
fn raft_Counters__Literal(v: raft_Counters) { let _: raft_Counters = raft_Counters { dropped_cluster: any(), dropped_recipient: any(), dropped_term: any(), pre_votes: any(), elections: any(), elections_won: any(), quorums_lost: any(), appends_refused: any(), read_rounds: any(), snapshots_sent: any(), snapshots_installed: any(), laggards_restored: any(), compactions: any() }; }
fn raft_Counters__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<raft_Counters>(); }
fn Entry__Fields(v: Entry) { let _: Index = v.index; let _: Term = v.term; let _: Payload = v.payload; }
fn Entry__Literal(v: Entry) { let _: Entry = Entry { index: any(), term: any(), payload: any() }; }
fn Entry__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Entry>(); }
fn Envelope__Fields(v: Envelope) { let _: ClusterId = v.cluster; let _: PeerId = v.from; let _: PeerId = v.to; let _: Term = v.term; let _: raft_Message = v.message; }
fn Envelope__Literal(v: Envelope) { let _: Envelope = Envelope { cluster: any(), from: any(), to: any(), term: any(), message: any() }; }
fn Envelope__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Envelope>(); }
fn Evidence__Variants(v: Evidence) { [v, Evidence::Superseded { by: any::<PeerId>() }, Evidence::Cloud, Evidence::Operator]; }
fn Evidence__Match(v: Evidence) { let (Evidence::Superseded { .. } | Evidence::Cloud { .. } | Evidence::Operator { .. }) = v; }
fn Evidence__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<Evidence>(); }
fn Index__Alias(v: Index) { let _: u64 = v; }
fn raft_Input__Variants(v: raft_Input) { [v, raft_Input::Tick, raft_Input::Message(any::<Envelope>()), raft_Input::Propose(any::<Tag>(), any::<Vec<Bytes>>()), raft_Input::Read(any::<Tag>()), raft_Input::Reconfigure(any::<Tag>(), any::<raft_Change>()), raft_Input::Transfer(any::<PeerId>()), raft_Input::Unreachable(any::<PeerId>()), raft_Input::Snapshot { index: any::<Index>(), data: any::<Bytes>() }]; }
fn raft_Input__Match(v: raft_Input) { let (raft_Input::Tick { .. } | raft_Input::Message { .. } | raft_Input::Propose { .. } | raft_Input::Read { .. } | raft_Input::Reconfigure { .. } | raft_Input::Transfer { .. } | raft_Input::Unreachable { .. } | raft_Input::Snapshot { .. }) = v; }
fn raft_Input__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<raft_Input>(); }
fn Log__base(a0: &Log) -> Index { <Log>::base(a0) }
fn Log__bytes(a0: &Log) -> usize { <Log>::bytes(a0) }
fn Log__last(a0: &Log) -> Index { <Log>::last(a0) }
fn Log__last_term(a0: &Log) -> Term { <Log>::last_term(a0) }
fn Log__commit(a0: &Log) -> Index { <Log>::commit(a0) }
fn Log__term(a0: &Log, a1: Index) -> Option<Term> { <Log>::term(a0, a1) }
fn Log__get<'this>(a0: &'this Log, a1: Index) -> Option<&'this Entry> { <Log>::get(a0, a1) }
fn Log__len(a0: &Log) -> usize { <Log>::len(a0) }
fn Log__is_empty(a0: &Log) -> bool { <Log>::is_empty(a0) }
fn Log__committed_bytes(a0: &Log) -> usize { <Log>::committed_bytes(a0) }
fn Log__uncommitted_bytes(a0: &Log) -> usize { <Log>::uncommitted_bytes(a0) }
fn Log__configuration<'this>(a0: &'this Log) -> &'this Configuration { <Log>::configuration(a0) }
fn Log__configuration_index(a0: &Log) -> Index { <Log>::configuration_index(a0) }
fn Log__configuration_at<'this>(a0: &'this Log, a1: Index) -> &'this Configuration { <Log>::configuration_at(a0, a1) }
fn Log__configurations<'this>(a0: &'this Log) -> impl Iterator<Item = (Index, &'this Configuration)> { <Log>::configurations(a0) }
fn Log__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Log>(); }
fn MemberCandidate__Fields(v: MemberCandidate) { let _: bool = v.proven_dead; let _: Duration = v.silent; let _: bool = v.may_vote; let _: String = v.zone; let _: bool = v.has_notice; let _: String = v.name; let _: Bytes = v.contact; }
fn MemberCandidate__Literal(v: MemberCandidate) { let _: MemberCandidate = MemberCandidate { proven_dead: any(), silent: any(), may_vote: any(), zone: any(), has_notice: any(), name: any(), contact: any() }; }
fn MemberCandidate__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<MemberCandidate>(); }
fn MemberReport__Fields(v: MemberReport) { let _: ProcessInfo = v.process; let _: Bytes = v.contact; let _: bool = v.is_voter; let _: MemberState = v.state; }
fn MemberReport__Literal(v: MemberReport) { let _: MemberReport = MemberReport { process: any(), contact: any(), is_voter: any(), state: any() }; }
fn MemberReport__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<MemberReport>(); }
fn MemberState__Variants(v: MemberState) { [v, MemberState::Survives(any::<RaftSummary>()), MemberState::Dead(any::<Evidence>())]; }
fn MemberState__Match(v: MemberState) { let (MemberState::Survives { .. } | MemberState::Dead { .. }) = v; }
fn MemberState__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<MemberState>(); }
fn MembershipLimits__Fields(v: MembershipLimits) { let _: usize = v.standbys_max; let _: Duration = v.member_silent_max; let _: Duration = v.swap_silent_max; let _: Duration = v.notice_silent_max; let _: Duration = v.candidate_silent_max; }
fn MembershipLimits__Literal(v: MembershipLimits) { let _: MembershipLimits = MembershipLimits { standbys_max: any(), member_silent_max: any(), swap_silent_max: any(), notice_silent_max: any(), candidate_silent_max: any() }; }
fn MembershipLimits__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<MembershipLimits>(); }
fn raft_Message__Variants(v: raft_Message) { [v, raft_Message::PreVote { last: any::<Index>(), last_term: any::<Term>() }, raft_Message::PreVoteReply { term: any::<Term>(), granted: any::<bool>() }, raft_Message::Vote { last: any::<Index>(), last_term: any::<Term>(), transfer: any::<bool>() }, raft_Message::VoteReply { granted: any::<bool>() }, raft_Message::Append { prev: any::<Index>(), prev_term: any::<Term>(), commit: any::<Index>(), round: any::<u64>(), entries: any::<Vec<Entry>>() }, raft_Message::Appended { matched: any::<Index>(), round: any::<u64>() }, raft_Message::Committed { index: any::<Index>() }, raft_Message::AppendRefused { prev: any::<Index>(), hint: any::<Index>(), hint_term: any::<Term>(), round: any::<u64>() }, raft_Message::Chunk(any::<Chunk>()), raft_Message::ChunkReceived { index: any::<Index>(), offset: any::<u64>() }, raft_Message::TimeoutNow, raft_Message::Read { batch: any::<u64>() }, raft_Message::ReadReply { batch: any::<u64>(), index: any::<Option<Index>>() }, raft_Message::Idle]; }
fn raft_Message__Match(v: raft_Message) { let (raft_Message::PreVote { .. } | raft_Message::PreVoteReply { .. } | raft_Message::Vote { .. } | raft_Message::VoteReply { .. } | raft_Message::Append { .. } | raft_Message::Appended { .. } | raft_Message::Committed { .. } | raft_Message::AppendRefused { .. } | raft_Message::Chunk { .. } | raft_Message::ChunkReceived { .. } | raft_Message::TimeoutNow { .. } | raft_Message::Read { .. } | raft_Message::ReadReply { .. } | raft_Message::Idle { .. }) = v; }
fn raft_Message__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<raft_Message>(); }
fn Payload__Variants(v: Payload) { [v, Payload::Empty, Payload::Command(any::<Bytes>()), Payload::Configuration(any::<Configuration>())]; }
fn Payload__Match(v: Payload) { let (Payload::Empty { .. } | Payload::Command { .. } | Payload::Configuration { .. }) = v; }
fn Payload__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Payload>(); }
fn PeerId__Fields(v: PeerId) { let _: u64 = v.0; }
fn PeerId__Literal(v: PeerId) { let _: PeerId = PeerId(any()); }
fn PeerId__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Display + Hash + Copy + Send + Sync + Unpin>() {} has::<PeerId>(); }
fn PeerProgress__Fields(v: PeerProgress) { let _: Index = v.matched; let _: Duration = v.silent; let _: bool = v.gone; let _: bool = v.caught_up; let _: Option<(u64, u64)> = v.snapshot; }
fn PeerProgress__Literal(v: PeerProgress) { let _: PeerProgress = PeerProgress { matched: any(), silent: any(), gone: any(), caught_up: any(), snapshot: any() }; }
fn PeerProgress__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PeerProgress>(); }
fn Position__Fields(v: Position) { let _: u64 = v.epoch; let _: Term = v.term; let _: Index = v.index; }
fn Position__Literal(v: Position) { let _: Position = Position { epoch: any(), term: any(), index: any() }; }
fn Position__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Position>(); }
fn ProcessInfo__Fields(v: ProcessInfo) { let _: String = v.name; let _: String = v.machine; let _: String = v.address; }
fn ProcessInfo__Literal(v: ProcessInfo) { let _: ProcessInfo = ProcessInfo { name: any(), machine: any(), address: any() }; }
fn ProcessInfo__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<ProcessInfo>(); }
fn Raft__allow_idle(a0: &mut Raft, a1: bool) { <Raft>::allow_idle(a0, a1) }
fn Raft__new(a0: Config, a1: PeerId, a2: ClusterId, a3: Start, a4: Duration, a5: StdRng) -> Raft { <Raft>::new(a0, a1, a2, a3, a4, a5) }
fn Raft__step(a0: &mut Raft, a1: raft_Input, a2: Duration) -> Ready { <Raft>::step(a0, a1, a2) }
fn Raft__deadline(a0: &Raft) -> Duration { <Raft>::deadline(a0) }
fn Raft__status(a0: &Raft, a1: Duration) -> raft_Status { <Raft>::status(a0, a1) }
fn Raft__counters<'this>(a0: &'this Raft) -> &'this raft_Counters { <Raft>::counters(a0) }
fn Raft__usage(a0: &Raft) -> raft_Usage { <Raft>::usage(a0) }
fn Raft__has_lagging_member(a0: &Raft, a1: Duration) -> bool { <Raft>::has_lagging_member(a0, a1) }
fn Raft__id(a0: &Raft) -> PeerId { <Raft>::id(a0) }
fn Raft__term(a0: &Raft) -> Term { <Raft>::term(a0) }
fn Raft__leader(a0: &Raft) -> Option<PeerId> { <Raft>::leader(a0) }
fn Raft__log<'this>(a0: &'this Raft) -> &'this Log { <Raft>::log(a0) }
fn Raft__role(a0: &Raft) -> raft_Role { <Raft>::role(a0) }
fn Raft__log_end(a0: &Raft) -> (Term, Index) { <Raft>::log_end(a0) }
fn Raft__uncommitted(a0: &Raft) -> Vec<Entry> { <Raft>::uncommitted(a0) }
fn Raft__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Raft>(); }
fn RaftSummary__Fields(v: RaftSummary) { let _: ClusterId = v.cluster; let _: u64 = v.promised; let _: bool = v.frozen; let _: bool = v.hears_leader; let _: Term = v.term; let _: Position = v.position; let _: Index = v.commit; let _: Configuration = v.configuration; }
fn RaftSummary__Literal(v: RaftSummary) { let _: RaftSummary = RaftSummary { cluster: any(), promised: any(), frozen: any(), hears_leader: any(), term: any(), position: any(), commit: any(), configuration: any() }; }
fn RaftSummary__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RaftSummary>(); }
fn Ready__Fields(v: Ready) { let _: Option<raft_Snapshot> = v.restore; let _: Vec<Entry> = v.committed; let _: Vec<raft_Answer<(Index, Term)>> = v.proposed; let _: Vec<raft_Answer<Index>> = v.reads; let _: Vec<Envelope> = v.messages; let _: bool = v.role_changed; let _: bool = v.snapshot_wanted; }
fn Ready__Literal(v: Ready) { let _: Ready = Ready { restore: any(), committed: any(), proposed: any(), reads: any(), messages: any(), role_changed: any(), snapshot_wanted: any() }; }
fn Ready__append(a0: &mut Ready, a1: Ready) -> Option<Ready> { <Ready>::append(a0, a1) }
fn Ready__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<Ready>(); }
fn RecoveryPlan__Fields(v: RecoveryPlan) { let _: ClusterId = v.from; let _: u64 = v.epoch; let _: PeerId = v.winner; let _: Position = v.position; let _: Term = v.term; let _: BTreeMap<PeerId, MemberReport> = v.members; }
fn RecoveryPlan__Literal(v: RecoveryPlan) { let _: RecoveryPlan = RecoveryPlan { from: any(), epoch: any(), winner: any(), position: any(), term: any(), members: any() }; }
fn RecoveryPlan__survivors<'this>(a0: &'this RecoveryPlan) -> impl Iterator<Item = (PeerId, &'this MemberReport, &'this RaftSummary)> { <RecoveryPlan>::survivors(a0) }
fn RecoveryPlan__token(a0: &RecoveryPlan) -> String { <RecoveryPlan>::token(a0) }
fn RecoveryPlan__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RecoveryPlan>(); }
fn RecoveryRefused__Variants(v: RecoveryRefused) { [v, RecoveryRefused::NoReplica, RecoveryRefused::LeaderAlive { name: any::<String>(), epoch: any::<u64>() }, RecoveryRefused::MajorityLives { answering: any::<usize>(), voters: any::<usize>() }, RecoveryRefused::AlreadyInProgress { name: any::<String>() }, RecoveryRefused::DeclaredDeadButAnswers { name: any::<String>() }, RecoveryRefused::UnknownName { name: any::<String>() }, RecoveryRefused::Silent { members: any::<Vec<(String, &'static str)>>() }, RecoveryRefused::NotMember { name: any::<String>() }, RecoveryRefused::NoState]; }
fn RecoveryRefused__Match(v: RecoveryRefused) { let (RecoveryRefused::NoReplica { .. } | RecoveryRefused::LeaderAlive { .. } | RecoveryRefused::MajorityLives { .. } | RecoveryRefused::AlreadyInProgress { .. } | RecoveryRefused::DeclaredDeadButAnswers { .. } | RecoveryRefused::UnknownName { .. } | RecoveryRefused::Silent { .. } | RecoveryRefused::NotMember { .. } | RecoveryRefused::NoState { .. }) = v; }
fn RecoveryRefused__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<RecoveryRefused>(); }
fn RecoveryReport__Fields(v: RecoveryReport) { let _: PeerId = v.id; let _: ProcessInfo = v.process; let _: Bytes = v.contact; let _: bool = v.is_coordinating; let _: Option<RaftSummary> = v.summary; }
fn RecoveryReport__Literal(v: RecoveryReport) { let _: RecoveryReport = RecoveryReport { id: any(), process: any(), contact: any(), is_coordinating: any(), summary: any() }; }
fn RecoveryReport__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RecoveryReport>(); }
fn Rejected__Variants(v: Rejected) { [v, Rejected::NotLeader { leader: any::<Option<PeerId>>() }, Rejected::Overloaded, Rejected::Transferring, Rejected::ChangeInFlight, Rejected::InvalidChange(any::<String>())]; }
fn Rejected__Match(v: Rejected) { let (Rejected::NotLeader { .. } | Rejected::Overloaded { .. } | Rejected::Transferring { .. } | Rejected::ChangeInFlight { .. } | Rejected::InvalidChange { .. }) = v; }
fn Rejected__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<Rejected>(); }
fn raft_Role__Variants(v: raft_Role) { [v, raft_Role::Follower, raft_Role::PreCandidate, raft_Role::Candidate, raft_Role::Leader]; }
fn raft_Role__Match(v: raft_Role) { let (raft_Role::Follower { .. } | raft_Role::PreCandidate { .. } | raft_Role::Candidate { .. } | raft_Role::Leader { .. }) = v; }
fn raft_Role__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<raft_Role>(); }
fn raft_Snapshot__Fields(v: raft_Snapshot) { let _: Index = v.index; let _: Term = v.term; let _: Configuration = v.configuration; let _: Bytes = v.data; }
fn raft_Snapshot__Literal(v: raft_Snapshot) { let _: raft_Snapshot = raft_Snapshot { index: any(), term: any(), configuration: any(), data: any() }; }
fn raft_Snapshot__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<raft_Snapshot>(); }
fn Start__Variants(v: Start) { [v, Start::Bootstrap(any::<Configuration>()), Start::Recovered { index: any::<Index>(), term: any::<Term>(), configuration: any::<Configuration>() }, Start::Join]; }
fn Start__Match(v: Start) { let (Start::Bootstrap { .. } | Start::Recovered { .. } | Start::Join { .. }) = v; }
fn Start__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Start>(); }
fn raft_Status__Fields(v: raft_Status) { let _: PeerId = v.id; let _: raft_Role = v.role; let _: Term = v.term; let _: Option<PeerId> = v.leader; let _: Index = v.last; let _: Index = v.commit; let _: Index = v.applied; let _: Configuration = v.configuration; let _: BTreeMap<PeerId, PeerProgress> = v.progress; }
fn raft_Status__Literal(v: raft_Status) { let _: raft_Status = raft_Status { id: any(), role: any(), term: any(), leader: any(), last: any(), commit: any(), applied: any(), configuration: any(), progress: any() }; }
fn raft_Status__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<raft_Status>(); }
fn Tag__Alias(v: Tag) { let _: u64 = v; }
fn Term__Alias(v: Term) { let _: u64 = v; }
fn raft_Usage__Fields(v: raft_Usage) { let _: usize = v.inflight_messages; let _: usize = v.inflight_bytes; let _: usize = v.snapshot_bytes; let _: usize = v.reads_waiting; }
fn raft_Usage__Literal(v: raft_Usage) { let _: raft_Usage = raft_Usage { inflight_messages: any(), inflight_bytes: any(), snapshot_bytes: any(), reads_waiting: any() }; }
fn raft_Usage__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<raft_Usage>(); }
fn raft_plan_membership(a0: &raft_Status, a1: &BTreeMap<PeerId, MemberCandidate>, a2: usize, a3: &MembershipLimits) -> Option<raft_Change> { kagero::raft::plan_membership(a0, a1, a2, a3) }
fn raft_plan_recovery(a0: PeerId, a1: &BTreeMap<String, RecoveryReport>, a2: &BTreeMap<PeerId, ProcessInfo>, a3: &BTreeSet<PeerId>, a4: &BTreeSet<String>) -> result_Result<RecoveryPlan, RecoveryRefused> { kagero::raft::plan_recovery(a0, a1, a2, a3, a4) }
fn resource_CLIENT_SIGNER() { let _: *const &str = const { &kagero::resource::CLIENT_SIGNER }; }
fn Cache__definition<'this>(a0: &'this Cache, a1: &str, a2: &str) -> Option<&'this Arc<CustomDefinition>> { <Cache>::definition(a0, a1, a2) }
fn Cache__definitions_of<'this>(a0: &'this Cache, a1: &str) -> impl Iterator<Item = &'this Arc<CustomDefinition>> { <Cache>::definitions_of(a0, a1) }
fn Cache__host_port_pods_on<'this>(a0: &'this Cache, a1: &str) -> impl Iterator<Item = (&'this ObjectKey, &'this Pod)> { <Cache>::host_port_pods_on(a0, a1) }
fn Cache__released_pod_bytes(a0: &Cache) -> u64 { <Cache>::released_pod_bytes(a0) }
fn Cache__len(a0: &Cache) -> usize { <Cache>::len(a0) }
fn Cache__is_empty(a0: &Cache) -> bool { <Cache>::is_empty(a0) }
fn Cache__fill(a0: &View) -> (Cache, Vec<(String, serde_json_Error)>) { <Cache>::fill(a0) }
fn Cache__apply(a0: &mut Cache, a1: &[Event]) -> (Vec<cache_Change>, Vec<(String, serde_json_Error)>) { <Cache>::apply(a0, a1) }
fn Cache__revision(a0: &Cache) -> Revision { <Cache>::revision(a0) }
fn Cache__usage<'this>(a0: &'this Cache) -> &'this ClusterUsage { <Cache>::usage(a0) }
fn Cache__set_usage(a0: &mut Cache, a1: ClusterUsage) { <Cache>::set_usage(a0, a1) }
fn Cache__outside_metrics<'this>(a0: &'this Cache) -> &'this OutsideMetrics { <Cache>::outside_metrics(a0) }
fn Cache__set_outside_metrics(a0: &mut Cache, a1: OutsideMetrics) { <Cache>::set_outside_metrics(a0, a1) }
fn Cache__get<'this, T>(a0: &'this Cache, a1: &ObjectKey) -> Option<&'this Arc<T>> where T: Cached { <Cache>::get::<T>(a0, a1) }
fn Cache__list<'this, T>(a0: &'this Cache) -> impl Iterator<Item = (&'this ObjectKey, &'this Arc<T>)> where T: Cached { <Cache>::list::<T>(a0) }
fn Cache__list_after<'a, T>(a0: &'a Cache, a1: Option<&ObjectKey>) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> + use<'a, T> where T: Cached { <Cache>::list_after::<T>(a0, a1) }
fn Cache__in_namespace<'a, T>(a0: &'a Cache, a1: &'a str) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> where T: Cached { <Cache>::in_namespace::<T>(a0, a1) }
fn Cache__pods_matching<'a>(a0: &'a Cache, a1: &'a str, a2: impl Fn(&PodSummary) -> bool) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<Pod>)> { <Cache>::pods_matching(a0, a1, a2) }
fn Cache__pod_summary<'this>(a0: &'this Cache, a1: &ObjectKey) -> Option<&'this PodSummary> { <Cache>::pod_summary(a0, a1) }
fn Cache__has_unique_pods_on(a0: &Cache, a1: &str) -> bool { <Cache>::has_unique_pods_on(a0, a1) }
fn Cache__may_concern_notice(a0: &Cache, a1: &cache_Change) -> bool { <Cache>::may_concern_notice(a0, a1) }
fn Cache__may_be_selected_by_replica_set(a0: &Cache, a1: &ObjectKey) -> bool { <Cache>::may_be_selected_by_replica_set(a0, a1) }
fn Cache__pod_summaries_after<'a>(a0: &'a Cache, a1: Option<&ObjectKey>) -> impl Iterator<Item = (&'a ObjectKey, &'a PodSummary)> + use<'a> { <Cache>::pod_summaries_after(a0, a1) }
fn Cache__pod_summaries_on<'a>(a0: &'a Cache, a1: &str, a2: Option<&ObjectKey>) -> impl Iterator<Item = (&'a ObjectKey, &'a PodSummary)> + use<'a> { <Cache>::pod_summaries_on(a0, a1, a2) }
fn Cache__decoded_pod_count(a0: &Cache) -> usize { <Cache>::decoded_pod_count(a0) }
fn Cache__owned_by<'a, T>(a0: &'a Cache, a1: &str, a2: &str) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> where T: Cached { <Cache>::owned_by::<T>(a0, a1, a2) }
fn Cache__dependents_of<'a, T>(a0: &'a Cache, a1: &str) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> where T: Cached { <Cache>::dependents_of::<T>(a0, a1) }
fn Cache__owned_keys<'a, T>(a0: &'a Cache, a1: &str, a2: Option<&ObjectKey>) -> impl Iterator<Item = &'a ObjectKey> + use<'a, T> where T: Cached { <Cache>::owned_keys::<T>(a0, a1, a2) }
fn Cache__unmanaged_in<'a, T>(a0: &'a Cache, a1: &'a str) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<T>)> where T: Cached { <Cache>::unmanaged_in::<T>(a0, a1) }
fn Cache__pods_on<'a>(a0: &'a Cache, a1: &str) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<Pod>)> { <Cache>::pods_on(a0, a1) }
fn Cache__fingerprint(a0: &Cache, a1: &str) -> Option<u64> { <Cache>::fingerprint(a0, a1) }
fn Cache__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<Cache>(); }
fn ConnectionTier__after(a0: usize) -> ConnectionTier { <ConnectionTier>::after(a0) }
fn ConnectionTier__queue_name(a0: ConnectionTier, a1: impl Display) -> String { <ConnectionTier>::queue_name(a0, a1) }
fn ConnectionTier__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<ConnectionTier>(); }
fn Deletion__Fields(v: Deletion) { let _: Option<i64> = v.grace_period_seconds; let _: Option<String> = v.propagation_policy; let _: Precondition = v.precondition; }
fn Deletion__Literal(v: Deletion) { let _: Deletion = Deletion { grace_period_seconds: any(), propagation_policy: any(), precondition: any() }; }
fn Deletion__from_options(a0: &Value) -> (Deletion, bool) { <Deletion>::from_options(a0) }
fn Deletion__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Deletion>(); }
fn ObjectKey__Fields(v: ObjectKey) { let _: String = v.namespace; let _: String = v.name; }
fn ObjectKey__Literal(v: ObjectKey) { let _: ObjectKey = ObjectKey { namespace: any(), name: any() }; }
fn ObjectKey__new(a0: impl Into<String>, a1: impl Into<String>) -> ObjectKey { <ObjectKey>::new(a0, a1) }
fn ObjectKey__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Display + Hash + Send + Sync + Unpin>() {} has::<ObjectKey>(); }
fn resource_Options__Fields(v: resource_Options) { let _: bool = v.dry_run; let _: String = v.field_validation; let _: String = v.field_manager; let _: bool = v.force; let _: Option<Arc<Answers>> = v.webhook_answers; let _: Option<String> = v.impersonator; let _: bool = v.may_create; let _: ConnectionTier = v.connection_tier; }
fn resource_Options__Literal(v: resource_Options) { let _: resource_Options = resource_Options { dry_run: any(), field_validation: any(), field_manager: any(), force: any(), webhook_answers: any(), impersonator: any(), may_create: any(), connection_tier: any() }; }
fn resource_Options__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<resource_Options>(); }
fn PatchType__Variants(v: PatchType) { [v, PatchType::Json, PatchType::Merge, PatchType::StrategicMerge, PatchType::Apply]; }
fn PatchType__Match(v: PatchType) { let (PatchType::Json { .. } | PatchType::Merge { .. } | PatchType::StrategicMerge { .. } | PatchType::Apply { .. }) = v; }
fn PatchType__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<PatchType>(); }
fn resource_Plan__Fields(v: resource_Plan) { let _: Vec<Transaction> = v.transactions; let _: PlannedReply = v.reply; let _: bool = v.retry_on_conflict; }
fn resource_Plan__Literal(v: resource_Plan) { let _: resource_Plan = resource_Plan { transactions: any(), reply: any(), retry_on_conflict: any() }; }
fn resource_Plan__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<resource_Plan>(); }
fn PlanInputs__Fields<'a>(v: PlanInputs<'a>) { let _: Timestamp = v.now; let _: &'a mut dyn RngCore = v.entropy; let _: PodSecurity = v.pod_security; }
fn PlanInputs__Literal<'a>(v: PlanInputs<'a>) { let _: PlanInputs<'a> = PlanInputs { now: any(), entropy: any(), pod_security: any() }; }
fn PlanInputs__Traits<'a>() where  { fn has<'a>() where PlanInputs<'a>: Unpin,  {} has(); }
fn PlannedReply__Fields(v: PlannedReply) { let _: u16 = v.code; let _: Bytes = v.object; let _: Option<ReplyRevision> = v.revision_source; let _: Vec<String> = v.warnings; let _: Annotations = v.annotations; }
fn PlannedReply__Literal(v: PlannedReply) { let _: PlannedReply = PlannedReply { code: any(), object: any(), revision_source: any(), warnings: any(), annotations: any() }; }
fn PlannedReply__finish(a0: PlannedReply, a1: Revision) -> resource_Reply { <PlannedReply>::finish(a0, a1) }
fn PlannedReply__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<PlannedReply>(); }
fn PodSecurity__Variants(v: PodSecurity) { [v, PodSecurity::Privileged, PodSecurity::Warn, PodSecurity::Baseline, PodSecurity::Restricted]; }
fn PodSecurity__Match(v: PodSecurity) { let (PodSecurity::Privileged { .. } | PodSecurity::Warn { .. } | PodSecurity::Baseline { .. } | PodSecurity::Restricted { .. }) = v; }
fn PodSecurity__parse_default(a0: &str) -> result_Result<PodSecurity, String> { <PodSecurity>::parse_default(a0) }
fn PodSecurity__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Default + Debug + Display + Copy + Send + Sync + Unpin + FromStr<Err = String>>() {} has::<PodSecurity>(); }
fn Precondition__Fields(v: Precondition) { let _: Option<String> = v.uid; let _: Option<String> = v.resource_version; }
fn Precondition__Literal(v: Precondition) { let _: Precondition = Precondition { uid: any(), resource_version: any() }; }
fn Precondition__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Precondition>(); }
fn resource_Reply__Fields(v: resource_Reply) { let _: u16 = v.code; let _: Bytes = v.body; let _: Vec<String> = v.warnings; let _: Annotations = v.annotations; let _: Revision = v.revision; }
fn resource_Reply__Literal(v: resource_Reply) { let _: resource_Reply = resource_Reply { code: any(), body: any(), warnings: any(), annotations: any(), revision: any() }; }
fn resource_Reply__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<resource_Reply>(); }
fn ReplyRevision__Variants(v: ReplyRevision) { [v, ReplyRevision::Committed, ReplyRevision::Known(any::<Revision>())]; }
fn ReplyRevision__Match(v: ReplyRevision) { let (ReplyRevision::Committed { .. } | ReplyRevision::Known { .. }) = v; }
fn ReplyRevision__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<ReplyRevision>(); }
fn resource_Request__Fields(v: resource_Request) { let _: ResourceName = v.resource; let _: Option<String> = v.namespace; let _: Option<String> = v.name; let _: Option<String> = v.subresource; let _: Verb = v.verb; let _: resource_Options = v.options; let _: String = v.user; let _: Vec<String> = v.groups; }
fn resource_Request__Literal(v: resource_Request) { let _: resource_Request = resource_Request { resource: any(), namespace: any(), name: any(), subresource: any(), verb: any(), options: any(), user: any(), groups: any() }; }
fn resource_Request__on(a0: resource_Request, a1: &str) -> resource_Request { <resource_Request>::on(a0, a1) }
fn resource_Request__queue_name(a0: &resource_Request) -> String { <resource_Request>::queue_name(a0) }
fn resource_Request__is_internal(a0: &resource_Request) -> bool { <resource_Request>::is_internal(a0) }
fn resource_Request__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<resource_Request>(); }
fn ResourceName__Fields(v: ResourceName) { let _: String = v.group; let _: String = v.version; let _: String = v.plural; }
fn ResourceName__Literal(v: ResourceName) { let _: ResourceName = ResourceName { group: any(), version: any(), plural: any() }; }
fn ResourceName__of<T>() -> ResourceName where T: Cached { <ResourceName>::of::<T>() }
fn ResourceName__new(a0: &str, a1: &str, a2: &str) -> ResourceName { <ResourceName>::new(a0, a1, a2) }
fn ResourceName__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Hash + Send + Sync + Unpin>() {} has::<ResourceName>(); }
fn resource_Status__Fields(v: resource_Status) { let _: u16 = v.code; let _: String = v.reason; let _: String = v.message; let _: String = v.details; let _: Annotations = v.annotations; }
fn resource_Status__Literal(v: resource_Status) { let _: resource_Status = resource_Status { code: any(), reason: any(), message: any(), details: any(), annotations: any() }; }
fn resource_Status__is_awaiting_webhook(a0: &resource_Status) -> bool { <resource_Status>::is_awaiting_webhook(a0) }
fn resource_Status__is_invalid_write(a0: &resource_Status) -> bool { <resource_Status>::is_invalid_write(a0) }
fn resource_Status__new(a0: u16, a1: &str, a2: impl Into<String>) -> resource_Status { <resource_Status>::new(a0, a1, a2) }
fn resource_Status__bad_request(a0: impl Into<String>) -> resource_Status { <resource_Status>::bad_request(a0) }
fn resource_Status__forbidden(a0: &KindInfo<'_>, a1: &str, a2: &str) -> resource_Status { <resource_Status>::forbidden(a0, a1, a2) }
fn resource_Status__namespace_terminating(a0: &KindInfo<'_>, a1: &str, a2: &str) -> resource_Status { <resource_Status>::namespace_terminating(a0, a1, a2) }
fn resource_Status__not_found(a0: &KindInfo<'_>, a1: &str) -> resource_Status { <resource_Status>::not_found(a0, a1) }
fn resource_Status__unknown_path(a0: &str) -> resource_Status { <resource_Status>::unknown_path(a0) }
fn resource_Status__not_served(a0: &str, a1: &str, a2: Option<&str>) -> resource_Status { <resource_Status>::not_served(a0, a1, a2) }
fn resource_Status__method_not_allowed() -> resource_Status { <resource_Status>::method_not_allowed() }
fn resource_Status__already_exists(a0: &KindInfo<'_>, a1: &str) -> resource_Status { <resource_Status>::already_exists(a0, a1) }
fn resource_Status__conflict(a0: &KindInfo<'_>, a1: &str, a2: &str) -> resource_Status { <resource_Status>::conflict(a0, a1, a2) }
fn resource_Status__modified(a0: &KindInfo<'_>, a1: &str) -> resource_Status { <resource_Status>::modified(a0, a1) }
fn resource_Status__apply_conflict(a0: String, a1: impl Iterator<Item = (String, String)>) -> resource_Status { <resource_Status>::apply_conflict(a0, a1) }
fn resource_Status__with_cause(a0: resource_Status, a1: &str) -> resource_Status { <resource_Status>::with_cause(a0, a1) }
fn resource_Status__expired(a0: impl Into<String>) -> resource_Status { <resource_Status>::expired(a0) }
fn resource_Status__too_large(a0: impl Into<String>) -> resource_Status { <resource_Status>::too_large(a0) }
fn resource_Status__unsupported_media_type(a0: impl Into<String>) -> resource_Status { <resource_Status>::unsupported_media_type(a0) }
fn resource_Status__invalid(a0: &KindInfo<'_>, a1: &str, a2: &Causes) -> resource_Status { <resource_Status>::invalid(a0, a1, a2) }
fn resource_Status__invalid_as(a0: &str, a1: &str, a2: &str, a3: &Causes) -> resource_Status { <resource_Status>::invalid_as(a0, a1, a2, a3) }
fn resource_Status__too_many_requests(a0: impl Into<String>, a1: u32) -> resource_Status { <resource_Status>::too_many_requests(a0, a1) }
fn resource_Status__internal(a0: impl Into<String>) -> resource_Status { <resource_Status>::internal(a0) }
fn resource_Status__unavailable(a0: impl Into<String>) -> resource_Status { <resource_Status>::unavailable(a0) }
fn resource_Status__timeout(a0: impl Into<String>) -> resource_Status { <resource_Status>::timeout(a0) }
fn resource_Status__to_json(a0: &resource_Status) -> Value { <resource_Status>::to_json(a0) }
fn resource_Status__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + From<PatchError> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<resource_Status>(); }
fn Verb__Variants(v: Verb) { [v, Verb::Create(any::<Value>()), Verb::Update(any::<Value>()), Verb::Patch(any::<PatchType>(), any::<Value>()), Verb::Delete(any::<Deletion>()), Verb::DeleteCollection { label_selector: any::<String>(), field_selector: any::<String>(), deletion: any::<Deletion>() }, Verb::Connect(any::<Value>())]; }
fn Verb__Match(v: Verb) { let (Verb::Create { .. } | Verb::Update { .. } | Verb::Patch { .. } | Verb::Delete { .. } | Verb::DeleteCollection { .. } | Verb::Connect { .. }) = v; }
fn Verb__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Verb>(); }
fn resource_Writer__Fields(v: resource_Writer) { let _: &'static str = v.user; }
fn resource_Writer__Literal(v: resource_Writer) { let _: resource_Writer = resource_Writer { user: any() }; }
fn resource_Writer__create(a0: resource_Writer, a1: ResourceName, a2: &str, a3: Value) -> resource_Request { <resource_Writer>::create(a0, a1, a2, a3) }
fn resource_Writer__patch<T>(a0: resource_Writer, a1: &ObjectKey, a2: Value) -> resource_Request where T: Cached { <resource_Writer>::patch::<T>(a0, a1, a2) }
fn resource_Writer__patch_status<T>(a0: resource_Writer, a1: &ObjectKey, a2: Value) -> resource_Request where T: Cached { <resource_Writer>::patch_status::<T>(a0, a1, a2) }
fn resource_Writer__merge_status<T>(a0: resource_Writer, a1: &ObjectKey, a2: Value) -> resource_Request where T: Cached { <resource_Writer>::merge_status::<T>(a0, a1, a2) }
fn resource_Writer__delete<T>(a0: resource_Writer, a1: &ObjectKey, a2: &ObjectMeta) -> resource_Request where T: Cached { <resource_Writer>::delete::<T>(a0, a1, a2) }
fn resource_Writer__delete_with_options<T>(a0: resource_Writer, a1: &ObjectKey, a2: &ObjectMeta, a3: Deletion) -> resource_Request where T: Cached { <resource_Writer>::delete_with_options::<T>(a0, a1, a2, a3) }
fn resource_Writer__request(a0: resource_Writer, a1: ResourceName, a2: &str, a3: Option<&str>, a4: Verb) -> resource_Request { <resource_Writer>::request(a0, a1, a2, a3, a4) }
fn resource_Writer__Traits() { fn has<U: ?Sized + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<resource_Writer>(); }
fn resource_plan(a0: &View, a1: &resource_Request, a2: &mut PlanInputs<'_>) -> result_Result<resource_Plan, resource_Status> { kagero::resource::plan(a0, a1, a2) }
fn resource_scale_of(a0: &KindInfo<'_>, a1: &Value) -> Value { kagero::resource::scale_of(a0, a1) }
fn AwaitedClaims__set(a0: &mut AwaitedClaims, a1: &ObjectKey, a2: Option<&Arc<Pod>>) { <AwaitedClaims>::set(a0, a1, a2) }
fn AwaitedClaims__on_claim_changed(a0: &mut AwaitedClaims, a1: &ObjectKey) { <AwaitedClaims>::on_claim_changed(a0, a1) }
fn AwaitedClaims__has_pods_to_wake(a0: &AwaitedClaims) -> bool { <AwaitedClaims>::has_pods_to_wake(a0) }
fn AwaitedClaims__take_pods_to_wake(a0: &mut AwaitedClaims) -> Vec<ObjectKey> { <AwaitedClaims>::take_pods_to_wake(a0) }
fn AwaitedClaims__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<AwaitedClaims>(); }
fn schedule_Binding__Fields(v: schedule_Binding) { let _: ObjectKey = v.pod; let _: String = v.node; }
fn schedule_Binding__Literal(v: schedule_Binding) { let _: schedule_Binding = schedule_Binding { pod: any(), node: any() }; }
fn schedule_Binding__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<schedule_Binding>(); }
fn Cluster__of(a0: &Cache) -> Cluster { <Cluster>::of(a0) }
fn Cluster__with_cache(a0: &Cluster, a1: &Cache) -> Cluster { <Cluster>::with_cache(a0, a1) }
fn Cluster__apply_change(a0: &mut Cluster, a1: &cache_Change, a2: &Cache) -> Retry { <Cluster>::apply_change(a0, a1, a2) }
fn Cluster__assume(a0: &mut Cluster, a1: ObjectKey, a2: &Pod, a3: &str) { <Cluster>::assume(a0, a1, a2, a3) }
fn Cluster__nominate(a0: &mut Cluster, a1: &ObjectKey, a2: Option<&str>) { <Cluster>::nominate(a0, a1, a2) }
fn Cluster__end_assumption(a0: &mut Cluster, a1: &Cache, a2: &ObjectKey) { <Cluster>::end_assumption(a0, a1, a2) }
fn Cluster__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<Cluster>(); }
fn schedule_PODS_PER_PLAN_MAX() { let _: *const usize = const { &kagero::schedule::PODS_PER_PLAN_MAX }; }
fn schedule_PendingPods__add(a0: &mut schedule_PendingPods, a1: ObjectKey, a2: Duration) { <schedule_PendingPods>::add(a0, a1, a2) }
fn schedule_PendingPods__remove(a0: &mut schedule_PendingPods, a1: &ObjectKey) { <schedule_PendingPods>::remove(a0, a1) }
fn schedule_PendingPods__take(a0: &mut schedule_PendingPods, a1: Duration) -> Vec<ObjectKey> { <schedule_PendingPods>::take(a0, a1) }
fn schedule_PendingPods__on_unschedulable(a0: &mut schedule_PendingPods, a1: &ObjectKey, a2: &str, a3: Duration, a4: &mut dyn RngCore) -> bool { <schedule_PendingPods>::on_unschedulable(a0, a1, a2, a3, a4) }
fn schedule_PendingPods__await_neighbours(a0: &mut schedule_PendingPods, a1: &ObjectKey) { <schedule_PendingPods>::await_neighbours(a0, a1) }
fn schedule_PendingPods__on_other_pod_placed(a0: &mut schedule_PendingPods, a1: Duration) { <schedule_PendingPods>::on_other_pod_placed(a0, a1) }
fn schedule_PendingPods__on_bind_failed(a0: &mut schedule_PendingPods, a1: &ObjectKey, a2: Duration, a3: &mut dyn RngCore) { <schedule_PendingPods>::on_bind_failed(a0, a1, a2, a3) }
fn schedule_PendingPods__postpone(a0: &mut schedule_PendingPods, a1: &ObjectKey, a2: Duration) { <schedule_PendingPods>::postpone(a0, a1, a2) }
fn schedule_PendingPods__await_volumes(a0: &mut schedule_PendingPods, a1: &ObjectKey, a2: Duration) { <schedule_PendingPods>::await_volumes(a0, a1, a2) }
fn schedule_PendingPods__wake(a0: &mut schedule_PendingPods, a1: &ObjectKey, a2: Duration) { <schedule_PendingPods>::wake(a0, a1, a2) }
fn schedule_PendingPods__on_capacity_freed(a0: &mut schedule_PendingPods) { <schedule_PendingPods>::on_capacity_freed(a0) }
fn schedule_PendingPods__next_due(a0: &schedule_PendingPods) -> Option<Duration> { <schedule_PendingPods>::next_due(a0) }
fn schedule_PendingPods__len(a0: &schedule_PendingPods) -> usize { <schedule_PendingPods>::len(a0) }
fn schedule_PendingPods__is_empty(a0: &schedule_PendingPods) -> bool { <schedule_PendingPods>::is_empty(a0) }
fn schedule_PendingPods__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<schedule_PendingPods>(); }
fn schedule_Plan__Fields(v: schedule_Plan) { let _: Vec<schedule_Binding> = v.bindings; let _: Vec<(ObjectKey, String)> = v.unschedulable; let _: Vec<ObjectKey> = v.postponed; let _: Vec<ObjectKey> = v.awaiting_volumes; let _: BTreeMap<ObjectKey, String> = v.selected_nodes; let _: Vec<Preemption> = v.preemptions; }
fn schedule_Plan__Literal(v: schedule_Plan) { let _: schedule_Plan = schedule_Plan { bindings: any(), unschedulable: any(), postponed: any(), awaiting_volumes: any(), selected_nodes: any(), preemptions: any() }; }
fn schedule_Plan__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<schedule_Plan>(); }
fn Preemption__Fields(v: Preemption) { let _: ObjectKey = v.pod; let _: String = v.node; let _: Vec<ObjectKey> = v.victims; }
fn Preemption__Literal(v: Preemption) { let _: Preemption = Preemption { pod: any(), node: any(), victims: any() }; }
fn Preemption__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Preemption>(); }
fn Retry__Variants(v: Retry) { [v, Retry::None, Retry::WithPodRules, Retry::All]; }
fn Retry__Match(v: Retry) { let (Retry::None { .. } | Retry::WithPodRules { .. } | Retry::All { .. }) = v; }
fn Retry__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<Retry>(); }
fn schedule_bind(a0: &Pod, a1: &schedule_Binding) -> resource_Request { kagero::schedule::bind(a0, a1) }
fn schedule_estimate_node_checks(a0: &Cluster, a1: &[(ObjectKey, Arc<Pod>)]) -> usize { kagero::schedule::estimate_node_checks(a0, a1) }
fn schedule_evict(a0: &ObjectKey, a1: &Pod, a2: Timestamp) -> [resource_Request; 2] { kagero::schedule::evict(a0, a1, a2) }
fn schedule_has_pod_rules(a0: &Pod) -> bool { kagero::schedule::has_pod_rules(a0) }
fn schedule_mark_unschedulable(a0: &ObjectKey, a1: &Pod, a2: &str, a3: Option<&str>, a4: Timestamp) -> Option<resource_Request> { kagero::schedule::mark_unschedulable(a0, a1, a2, a3, a4) }
fn schedule_needs_scheduling(a0: &Pod) -> bool { kagero::schedule::needs_scheduling(a0) }
fn schedule_plan(a0: &Cluster, a1: &[(ObjectKey, Arc<Pod>)], a2: &mut dyn RngCore) -> schedule_Plan { kagero::schedule::plan(a0, a1, a2) }
fn schedule_select_node(a0: &ObjectKey, a1: &str) -> resource_Request { kagero::schedule::select_node(a0, a1) }
fn store_Applied__Fields(v: store_Applied) { let _: store_Outcome = v.outcome; let _: Vec<Event> = v.events; }
fn store_Applied__Literal(v: store_Applied) { let _: store_Applied = store_Applied { outcome: any(), events: any() }; }
fn store_Applied__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<store_Applied>(); }
fn store_COMMAND_VERSION() { let _: *const u8 = const { &kagero::store::COMMAND_VERSION }; }
fn store_Command__Fields(v: store_Command) { let _: ProposalId = v.id; let _: i64 = v.time_ms; let _: Transaction = v.transaction; }
fn store_Command__Literal(v: store_Command) { let _: store_Command = store_Command { id: any(), time_ms: any(), transaction: any() }; }
fn store_Command__encode(a0: &store_Command) -> Bytes { <store_Command>::encode(a0) }
fn store_Command__decode(a0: &[u8]) -> result_Result<store_Command, CommandError> { <store_Command>::decode(a0) }
fn store_Command__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<store_Command>(); }
fn CommandError__Variants(v: CommandError) { [v, CommandError::Empty, CommandError::UnknownVersion(any::<u8>()), CommandError::Unreadable(any::<decode_Error>()), CommandError::TrailingBytes]; }
fn CommandError__Match(v: CommandError) { let (CommandError::Empty { .. } | CommandError::UnknownVersion { .. } | CommandError::Unreadable { .. } | CommandError::TrailingBytes { .. }) = v; }
fn CommandError__Traits() { fn has<U: ?Sized + From<decode_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<CommandError>(); }
fn Compacted__Fields(v: Compacted) { let _: Revision = v.oldest; }
fn Compacted__Literal(v: Compacted) { let _: Compacted = Compacted { oldest: any() }; }
fn Compacted__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<Compacted>(); }
fn Compare__Fields(v: Compare) { let _: String = v.key; let _: Revision = v.mod_revision; }
fn Compare__Literal(v: Compare) { let _: Compare = Compare { key: any(), mod_revision: any() }; }
fn Compare__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Compare>(); }
fn Encoder__encode_more(a0: &mut Encoder, a1: usize) -> bool { <Encoder>::encode_more(a0, a1) }
fn Encoder__finish(a0: Encoder) -> Bytes { <Encoder>::finish(a0) }
fn Encoder__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Encoder>(); }
fn Event__Fields(v: Event) { let _: Revision = v.revision; let _: Arc<str> = v.key; let _: Option<store_Record> = v.previous; let _: Option<store_Record> = v.current; }
fn Event__Literal(v: Event) { let _: Event = Event { revision: any(), key: any(), previous: any(), current: any() }; }
fn Event__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Event>(); }
fn store_HISTORY_BYTES_MAX() { let _: *const usize = const { &kagero::store::HISTORY_BYTES_MAX }; }
fn store_HISTORY_EVENTS_MAX() { let _: *const usize = const { &kagero::store::HISTORY_EVENTS_MAX }; }
fn HistoryBounds__Fields(v: HistoryBounds) { let _: usize = v.events_max; let _: usize = v.bytes_max; }
fn HistoryBounds__Literal(v: HistoryBounds) { let _: HistoryBounds = HistoryBounds { events_max: any(), bytes_max: any() }; }
fn HistoryBounds__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<HistoryBounds>(); }
fn store_OUTCOMES_REMEMBERED_MAX() { let _: *const usize = const { &kagero::store::OUTCOMES_REMEMBERED_MAX }; }
fn store_Operation__Variants(v: store_Operation) { [v, store_Operation::Put { key: any::<String>(), value: any::<Bytes>() }, store_Operation::Delete { key: any::<String>() }]; }
fn store_Operation__Match(v: store_Operation) { let (store_Operation::Put { .. } | store_Operation::Delete { .. }) = v; }
fn store_Operation__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<store_Operation>(); }
fn store_Outcome__Variants(v: store_Outcome) { [v, store_Outcome::Committed { revision: any::<Revision>() }, store_Outcome::Conflict { key: any::<String>(), actual: any::<Revision>() }]; }
fn store_Outcome__Match(v: store_Outcome) { let (store_Outcome::Committed { .. } | store_Outcome::Conflict { .. }) = v; }
fn store_Outcome__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<store_Outcome>(); }
fn ProposalId__Fields(v: ProposalId) { let _: u64 = v.origin; let _: u64 = v.sequence; }
fn ProposalId__Literal(v: ProposalId) { let _: ProposalId = ProposalId { origin: any(), sequence: any() }; }
fn ProposalId__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Hash + Copy + Send + Sync + Unpin>() {} has::<ProposalId>(); }
fn store_RECORD_BYTES() { let _: *const u64 = const { &kagero::store::RECORD_BYTES }; }
fn RecallResult__Variants(v: RecallResult) { [v, RecallResult::Applied(any::<store_Outcome>()), RecallResult::NotApplied, RecallResult::Forgotten]; }
fn RecallResult__Match(v: RecallResult) { let (RecallResult::Applied { .. } | RecallResult::NotApplied { .. } | RecallResult::Forgotten { .. }) = v; }
fn RecallResult__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RecallResult>(); }
fn store_Record__Fields(v: store_Record) { let _: Revision = v.create_revision; let _: Revision = v.mod_revision; let _: u64 = v.version; let _: Bytes = v.value; }
fn store_Record__Literal(v: store_Record) { let _: store_Record = store_Record { create_revision: any(), mod_revision: any(), version: any(), value: any() }; }
fn store_Record__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<store_Record>(); }
fn RestoreError__Variants(v: RestoreError) { [v, RestoreError::Truncated(any::<usize>()), RestoreError::UnknownVersion(any::<u8>()), RestoreError::Checksum, RestoreError::Unreadable(any::<decode_Error>()), RestoreError::Impossible(any::<&'static str>())]; }
fn RestoreError__Match(v: RestoreError) { let (RestoreError::Truncated { .. } | RestoreError::UnknownVersion { .. } | RestoreError::Checksum { .. } | RestoreError::Unreadable { .. } | RestoreError::Impossible { .. }) = v; }
fn RestoreError__Traits() { fn has<U: ?Sized + From<decode_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<RestoreError>(); }
fn Revision__Alias(v: Revision) { let _: u64 = v; }
fn store_SNAPSHOT_VERSION() { let _: *const u8 = const { &kagero::store::SNAPSHOT_VERSION }; }
fn store_Snapshot__view<'this>(a0: &'this store_Snapshot) -> &'this View { <store_Snapshot>::view(a0) }
fn store_Snapshot__encode(a0: &store_Snapshot) -> Bytes { <store_Snapshot>::encode(a0) }
fn store_Snapshot__encoder(a0: store_Snapshot) -> Encoder { <store_Snapshot>::encoder(a0) }
fn store_Snapshot__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<store_Snapshot>(); }
fn store_Snapshot__Traits1() { fn has<U: ?Sized + From<store_Snapshot>>() {} has::<Store>(); }
fn Store__new() -> Store { <Store>::new() }
fn Store__restore(a0: &[u8]) -> result_Result<Store, RestoreError> { <Store>::restore(a0) }
fn Store__with_history(a0: Store, a1: HistoryBounds) -> Store { <Store>::with_history(a0, a1) }
fn Store__view(a0: &Store) -> View { <Store>::view(a0) }
fn Store__revision(a0: &Store) -> Revision { <Store>::revision(a0) }
fn Store__snapshot(a0: &Store) -> store_Snapshot { <Store>::snapshot(a0) }
fn Store__history(a0: &Store, a1: Revision, a2: &str) -> result_Result<Vec<Event>, Compacted> { <Store>::history(a0, a1, a2) }
fn Store__usage(a0: &Store) -> StoreUsage { <Store>::usage(a0) }
fn Store__apply(a0: &mut Store, a1: &store_Command) -> store_Applied { <Store>::apply(a0, a1) }
fn Store__begin_epoch(a0: &mut Store, a1: u64, a2: &[store_Operation]) -> Revision { <Store>::begin_epoch(a0, a1, a2) }
fn Store__recall(a0: &Store, a1: ProposalId, a2: Revision) -> RecallResult { <Store>::recall(a0, a1, a2) }
fn Store__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<Store>(); }
fn StoreUsage__Fields(v: StoreUsage) { let _: usize = v.history_events; let _: usize = v.history_bytes; let _: usize = v.outcomes; }
fn StoreUsage__Literal(v: StoreUsage) { let _: StoreUsage = StoreUsage { history_events: any(), history_bytes: any(), outcomes: any() }; }
fn StoreUsage__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<StoreUsage>(); }
fn Transaction__Fields(v: Transaction) { let _: Vec<Compare> = v.compare; let _: Vec<store_Operation> = v.operations; }
fn Transaction__Literal(v: Transaction) { let _: Transaction = Transaction { compare: any(), operations: any() }; }
fn Transaction__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Transaction>(); }
fn View__revision(a0: &View) -> Revision { <View>::revision(a0) }
fn View__get<'this>(a0: &'this View, a1: &str) -> Option<&'this store_Record> { <View>::get(a0, a1) }
fn View__range<'a>(a0: &'a View, a1: &'a str) -> impl Iterator<Item = (&'a str, &'a store_Record)> { <View>::range(a0, a1) }
fn View__range_from<'a>(a0: &'a View, a1: &'a str, a2: &str) -> impl Iterator<Item = (&'a str, &'a store_Record)> + use<'a> { <View>::range_from(a0, a1, a2) }
fn View__len(a0: &View) -> usize { <View>::len(a0) }
fn View__is_empty(a0: &View) -> bool { <View>::is_empty(a0) }
fn View__value_bytes(a0: &View) -> u64 { <View>::value_bytes(a0) }
fn View__bytes_replaced_since(a0: &View, a1: &View) -> u64 { <View>::bytes_replaced_since(a0, a1) }
fn View__memory_bytes(a0: &View) -> u64 { <View>::memory_bytes(a0) }
fn View__memory_growth(a0: &View, a1: &store_Operation) -> i64 { <View>::memory_growth(a0, a1) }
fn View__digest(a0: &View) -> u64 { <View>::digest(a0) }
fn View__changes_since<'a>(a0: &'a View, a1: &'a View) -> impl Iterator<Item = (&'a str, Option<&'a store_Record>)> { <View>::changes_since(a0, a1) }
fn View__changes_under<'a>(a0: &'a View, a1: &'a str, a2: &'a View) -> impl Iterator<Item = (&'a str, Option<&'a store_Record>)> { <View>::changes_under(a0, a1, a2) }
fn View__copy_changes(a0: &mut View, a1: Revision, a2: impl IntoIterator<Item = (String, Option<store_Record>)>) { <View>::copy_changes(a0, a1, a2) }
fn View__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<View>(); }
fn store_checksum(a0: &[u8]) -> u64 { kagero::store::checksum(a0) }
fn AccountSecrets__Fields(v: AccountSecrets) { let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Signer = v.signer; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn AccountSecrets__Literal(v: AccountSecrets) { let _: AccountSecrets = AccountSecrets { cluster_view: any(), signer: any(), submit: any(), clock: any(), entropy: any() }; }
async fn AccountSecrets__run(a0: AccountSecrets) { <AccountSecrets>::run(a0).await }
fn AccountSecrets__Traits() { fn has<U: ?Sized + Unpin>() {} has::<AccountSecrets>(); }
fn AddressKeeper__start(a0: AddressOptions, a1: addresses_Dependencies) -> AddressKeeper { <AddressKeeper>::start(a0, a1) }
async fn AddressKeeper__hand_over(a0: &mut AddressKeeper) { <AddressKeeper>::hand_over(a0).await }
fn AddressKeeper__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<AddressKeeper>(); }
fn AddressOptions__Fields(v: AddressOptions) { let _: Settings = v.settings; let _: Box<dyn LocalNetwork> = v.network; }
fn AddressOptions__Literal(v: AddressOptions) { let _: AddressOptions = AddressOptions { settings: any(), network: any() }; }
fn AddressOptions__Traits() { fn has<U: ?Sized + Unpin>() {} has::<AddressOptions>(); }
fn addresses_Dependencies__Fields(v: addresses_Dependencies) { let _: PeerId = v.incarnation; let _: Replica = v.replica; let _: NodeWarnings = v.own_node; let _: u16 = v.api_port; let _: BTreeSet<u16> = v.ingress_ports; }
fn addresses_Dependencies__Literal(v: addresses_Dependencies) { let _: addresses_Dependencies = addresses_Dependencies { incarnation: any(), replica: any(), own_node: any(), api_port: any(), ingress_ports: any() }; }
fn addresses_Dependencies__Traits() { fn has<U: ?Sized + Unpin>() {} has::<addresses_Dependencies>(); }
fn actors_addresses_publish_settings(a0: Settings, a1: PeerId, a2: NodeWarnings) { kagero::actors::addresses::publish_settings(a0, a1, a2) }
async fn Archive__keep_snapshot(a0: &Archive, a1: &Header, a2: Bytes, a3: bool) -> result_Result<String, ArchiveError> { <Archive>::keep_snapshot(a0, a1, a2, a3).await }
async fn Archive__list_snapshots(a0: &Archive) -> result_Result<Vec<ListedSnapshot>, ArchiveError> { <Archive>::list_snapshots(a0).await }
async fn Archive__read_snapshot(a0: &Archive, a1: &ListedSnapshot) -> result_Result<result_Result<(Header, Bytes), String>, ArchiveError> { <Archive>::read_snapshot(a0, a1).await }
async fn Archive__volume_backups(a0: &Archive) -> result_Result<Vec<VolumeBackup>, ArchiveError> { <Archive>::volume_backups(a0).await }
async fn Archive__backups_of_claim(a0: &Archive, a1: (&str, &str, &str)) -> result_Result<Vec<VolumeBackup>, ArchiveError> { <Archive>::backups_of_claim(a0, a1).await }
async fn Archive__save_volume_backup(a0: &Archive, a1: (&str, &str, &str), a2: Timestamp, a3: Pieces, a4: usize) -> result_Result<(String, u64), ArchiveError> { <Archive>::save_volume_backup(a0, a1, a2, a3, a4).await }
async fn Archive__prune_volume_backups(a0: &Archive, a1: impl Fn(&VolumeBackup) -> bool, a2: Timestamp) -> result_Result<bool, ArchiveError> { <Archive>::prune_volume_backups(a0, a1, a2).await }
async fn Archive__prune_volumes(a0: &Archive, a1: &View, a2: Timestamp) -> result_Result<usize, ArchiveError> { <Archive>::prune_volumes(a0, a1, a2).await }
fn Archive__new(a0: Rc<dyn objects_Objects>) -> Archive { <Archive>::new(a0) }
fn Archive__url<'this>(a0: &'this Archive) -> &'this str { <Archive>::url(a0) }
fn Archive__encryption_fingerprint(a0: &Archive) -> Option<String> { <Archive>::encryption_fingerprint(a0) }
async fn Archive__epoch_claims(a0: &Archive) -> result_Result<EpochClaims, ArchiveError> { <Archive>::epoch_claims(a0).await }
async fn Archive__claim_of(a0: &Archive, a1: u64) -> result_Result<archive_Claim, ArchiveError> { <Archive>::claim_of(a0, a1).await }
async fn Archive__claim(a0: &Archive, a1: &archive_Claim) -> result_Result<archive_Claim, ArchiveError> { <Archive>::claim(a0, a1).await }
async fn Archive__make_void(a0: &Archive, a1: &archive_Claim) -> result_Result<(), ArchiveError> { <Archive>::make_void(a0, a1).await }
async fn Archive__has_data_since(a0: &Archive, a1: u64) -> result_Result<bool, ArchiveError> { <Archive>::has_data_since(a0, a1).await }
async fn Archive__newest_snapshot_name(a0: &Archive) -> result_Result<Option<SnapshotName>, ArchiveError> { <Archive>::newest_snapshot_name(a0).await }
async fn Archive__newest_node_list(a0: &Archive, a1: u64) -> result_Result<Option<NodeList>, ArchiveError> { <Archive>::newest_node_list(a0, a1).await }
async fn Archive__save_node_list(a0: &Archive, a1: &NodeList) -> result_Result<(), ArchiveError> { <Archive>::save_node_list(a0, a1).await }
async fn Archive__newest_snapshot(a0: &Archive, a1: Option<u64>) -> result_Result<Option<FoundSnapshot>, ArchiveError> { <Archive>::newest_snapshot(a0, a1).await }
async fn Archive__save_snapshot(a0: &Archive, a1: &Header, a2: Bytes) -> result_Result<(), ArchiveError> { <Archive>::save_snapshot(a0, a1, a2).await }
async fn Archive__prune_snapshots(a0: &Archive, a1: ClusterId) -> result_Result<usize, ArchiveError> { <Archive>::prune_snapshots(a0, a1).await }
fn Archive__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Archive>(); }
fn ArchiveError__Variants(v: ArchiveError) { [v, ArchiveError::Objects(any::<ObjectsError>()), ArchiveError::Timeout { store: any::<String>(), operation: any::<&'static str>(), name: any::<String>(), within: any::<Duration>() }, ArchiveError::Damaged { name: any::<String>(), store: any::<String>(), reason: any::<String>() }, ArchiveError::SeveralClusters { store: any::<String>(), clusters: any::<Vec<String>>() }, ArchiveError::NoReadableSnapshot { store: any::<String>(), skipped: any::<Vec<String>>() }]; }
fn ArchiveError__Match(v: ArchiveError) { let (ArchiveError::Objects { .. } | ArchiveError::Timeout { .. } | ArchiveError::Damaged { .. } | ArchiveError::SeveralClusters { .. } | ArchiveError::NoReadableSnapshot { .. }) = v; }
fn ArchiveError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + From<ObjectsError> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ArchiveError>(); }
fn ArchiveError__Traits1() { fn has<U: ?Sized + From<ArchiveError>>() {} has::<OwnershipError>(); }
fn archive_Claim__Fields(v: archive_Claim) { let _: u64 = v.cluster; let _: u64 = v.epoch; let _: archive_Purpose = v.purpose; let _: PeerId = v.claimant; let _: String = v.node; let _: String = v.address; let _: String = v.machine; let _: BTreeSet<String> = v.seeds; let _: String = v.time; }
fn archive_Claim__Literal(v: archive_Claim) { let _: archive_Claim = archive_Claim { cluster: any(), epoch: any(), purpose: any(), claimant: any(), node: any(), address: any(), machine: any(), seeds: any(), time: any() }; }
fn archive_Claim__cluster(a0: &archive_Claim) -> ClusterId { <archive_Claim>::cluster(a0) }
fn archive_Claim__check_may_bootstrap(a0: &archive_Claim, a1: &[String], a2: &str) -> result_Result<(), ClaimRefused> { <archive_Claim>::check_may_bootstrap(a0, a1, a2) }
fn archive_Claim__is_aborted_recovery(a0: &archive_Claim, a1: &BTreeSet<PeerId>) -> bool { <archive_Claim>::is_aborted_recovery(a0, a1) }
fn archive_Claim__addresses(a0: &archive_Claim) -> BTreeSet<String> { <archive_Claim>::addresses(a0) }
fn archive_Claim__epoch_never_began(a0: &archive_Claim, a1: &BTreeMap<String, RecoveryReport>, a2: bool) -> bool { <archive_Claim>::epoch_never_began(a0, a1, a2) }
fn archive_Claim__superseded_error(a0: &archive_Claim) -> ClaimRefused { <archive_Claim>::superseded_error(a0) }
fn archive_Claim__other_cluster_error(a0: &archive_Claim) -> ClaimRefused { <archive_Claim>::other_cluster_error(a0) }
fn archive_Claim__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<archive_Claim>(); }
fn ClaimRefused__Variants(v: ClaimRefused) { [v, ClaimRefused::OtherClusterMayBeAlive { epoch: any::<u64>(), node: any::<String>(), time: any::<String>(), seeds: any::<String>() }, ClaimRefused::Superseded { epoch: any::<u64>(), node: any::<String>(), time: any::<String>(), object: any::<String>() }, ClaimRefused::OtherCluster { cluster: any::<u64>(), epoch: any::<u64>(), node: any::<String>(), time: any::<String>() }]; }
fn ClaimRefused__Match(v: ClaimRefused) { let (ClaimRefused::OtherClusterMayBeAlive { .. } | ClaimRefused::Superseded { .. } | ClaimRefused::OtherCluster { .. }) = v; }
fn ClaimRefused__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ClaimRefused>(); }
fn ClaimRefused__Traits1() { fn has<U: ?Sized + From<ClaimRefused>>() {} has::<OwnershipError>(); }
fn EpochClaims__Fields(v: EpochClaims) { let _: Option<u64> = v.latest; let _: Vec<u64> = v.valid; }
fn EpochClaims__Literal(v: EpochClaims) { let _: EpochClaims = EpochClaims { latest: any(), valid: any() }; }
fn EpochClaims__after(a0: &EpochClaims, a1: u64) -> impl Iterator<Item = u64> { <EpochClaims>::after(a0, a1) }
fn EpochClaims__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<EpochClaims>(); }
fn FoundSnapshot__Fields(v: FoundSnapshot) { let _: String = v.name; let _: Header = v.header; let _: Store = v.store; let _: Vec<String> = v.skipped; }
fn FoundSnapshot__Literal(v: FoundSnapshot) { let _: FoundSnapshot = FoundSnapshot { name: any(), header: any(), store: any(), skipped: any() }; }
fn FoundSnapshot__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<FoundSnapshot>(); }
fn Header__Fields(v: Header) { let _: u64 = v.cluster; let _: u64 = v.epoch; let _: Term = v.term; let _: Index = v.index; let _: Revision = v.revision; let _: i64 = v.time_ms; let _: String = v.node; }
fn Header__Literal(v: Header) { let _: Header = Header { cluster: any(), epoch: any(), term: any(), index: any(), revision: any(), time_ms: any(), node: any() }; }
fn Header__of(a0: &StateCopy, a1: Timestamp, a2: &str) -> Header { <Header>::of(a0, a1, a2) }
fn Header__name(a0: &Header) -> SnapshotName { <Header>::name(a0) }
fn Header__cluster(a0: &Header) -> ClusterId { <Header>::cluster(a0) }
fn Header__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Header>(); }
fn ListedNode__Fields(v: ListedNode) { let _: String = v.name; let _: String = v.address; let _: String = v.machine_id; let _: String = v.boot_id; }
fn ListedNode__Literal(v: ListedNode) { let _: ListedNode = ListedNode { name: any(), address: any(), machine_id: any(), boot_id: any() }; }
fn ListedNode__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + From<Contact> + Default + Debug + Send + Sync + Unpin>() {} has::<ListedNode>(); }
fn ListedSnapshot__Fields(v: ListedSnapshot) { let _: String = v.id; let _: Option<Timestamp> = v.time; let _: SnapshotKind = v.kind; let _: String = v.object; }
fn ListedSnapshot__Literal(v: ListedSnapshot) { let _: ListedSnapshot = ListedSnapshot { id: any(), time: any(), kind: any(), object: any() }; }
fn ListedSnapshot__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ListedSnapshot>(); }
fn NodeList__Fields(v: NodeList) { let _: u64 = v.cluster; let _: u64 = v.epoch; let _: Term = v.term; let _: Index = v.index; let _: String = v.node; let _: BTreeMap<String, ListedNode> = v.nodes; }
fn NodeList__Literal(v: NodeList) { let _: NodeList = NodeList { cluster: any(), epoch: any(), term: any(), index: any(), node: any(), nodes: any() }; }
fn NodeList__name(a0: &NodeList) -> NodeListName { <NodeList>::name(a0) }
fn NodeList__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<NodeList>(); }
fn NodeListName__Fields(v: NodeListName) { let _: SnapshotName = v.0; }
fn NodeListName__Literal(v: NodeListName) { let _: NodeListName = NodeListName(any()); }
fn NodeListName__path(a0: &NodeListName) -> String { <NodeListName>::path(a0) }
fn NodeListName__parse(a0: &str) -> Option<NodeListName> { <NodeListName>::parse(a0) }
fn NodeListName__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<NodeListName>(); }
fn archive_Purpose__Variants(v: archive_Purpose) { [v, archive_Purpose::Bootstrap, archive_Purpose::Recovery, archive_Purpose::AlreadyRunning]; }
fn archive_Purpose__Match(v: archive_Purpose) { let (archive_Purpose::Bootstrap { .. } | archive_Purpose::Recovery { .. } | archive_Purpose::AlreadyRunning { .. }) = v; }
fn archive_Purpose__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<archive_Purpose>(); }
fn SnapshotError__Variants(v: SnapshotError) { [v, SnapshotError::Truncated, SnapshotError::Checksum, SnapshotError::Header(any::<serde_json_Error>()), SnapshotError::Body(any::<RestoreError>()), SnapshotError::Misnamed]; }
fn SnapshotError__Match(v: SnapshotError) { let (SnapshotError::Truncated { .. } | SnapshotError::Checksum { .. } | SnapshotError::Header { .. } | SnapshotError::Body { .. } | SnapshotError::Misnamed { .. }) = v; }
fn SnapshotError__Traits() { fn has<U: ?Sized + From<RestoreError> + From<serde_json_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<SnapshotError>(); }
fn SnapshotKind__Variants(v: SnapshotKind) { [v, SnapshotKind::Latest, SnapshotKind::Recent, SnapshotKind::Hourly, SnapshotKind::Daily, SnapshotKind::Saved]; }
fn SnapshotKind__Match(v: SnapshotKind) { let (SnapshotKind::Latest { .. } | SnapshotKind::Recent { .. } | SnapshotKind::Hourly { .. } | SnapshotKind::Daily { .. } | SnapshotKind::Saved { .. }) = v; }
fn SnapshotKind__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<SnapshotKind>(); }
fn SnapshotName__Fields(v: SnapshotName) { let _: u64 = v.epoch; let _: Index = v.index; let _: Term = v.term; let _: u64 = v.cluster; }
fn SnapshotName__Literal(v: SnapshotName) { let _: SnapshotName = SnapshotName { epoch: any(), index: any(), term: any(), cluster: any() }; }
fn SnapshotName__path(a0: &SnapshotName) -> String { <SnapshotName>::path(a0) }
fn SnapshotName__parse(a0: &str) -> Option<SnapshotName> { <SnapshotName>::parse(a0) }
fn SnapshotName__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<SnapshotName>(); }
fn VolumeBackup__Fields(v: VolumeBackup) { let _: String = v.namespace; let _: String = v.claim; let _: String = v.uid; let _: Timestamp = v.time; let _: String = v.object; }
fn VolumeBackup__Literal(v: VolumeBackup) { let _: VolumeBackup = VolumeBackup { namespace: any(), claim: any(), uid: any(), time: any(), object: any() }; }
fn VolumeBackup__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<VolumeBackup>(); }
fn actors_archive_decode(a0: &Bytes) -> result_Result<(Header, Bytes), SnapshotError> { kagero::actors::archive::decode(a0) }
fn actors_archive_encode(a0: &Header, a1: Bytes) -> Vec<Bytes> { kagero::actors::archive::encode(a0, a1) }
fn actors_archive_listed_nodes<'a>(a0: &View, a1: impl Iterator<Item = (&'a PeerId, &'a Bytes)>) -> BTreeMap<String, ListedNode> { kagero::actors::archive::listed_nodes(a0, a1) }
fn actors_backup_ANSWER() { let _: *const &str = const { &kagero::actors::backup::ANSWER }; }
fn backup_Answer__Fields(v: backup_Answer) { let _: String = v.request; let _: String = v.backup; let _: String = v.error; }
fn backup_Answer__Literal(v: backup_Answer) { let _: backup_Answer = backup_Answer { request: any(), backup: any(), error: any() }; }
fn backup_Answer__of(a0: &ObjectMeta) -> Option<backup_Answer> { <backup_Answer>::of(a0) }
fn backup_Answer__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<backup_Answer>(); }
fn BackupList__Fields(v: BackupList) { let _: String = v.store; let _: Vec<ListedSnapshot> = v.snapshots; let _: Vec<VolumeBackup> = v.volumes; }
fn BackupList__Literal(v: BackupList) { let _: BackupList = BackupList { store: any(), snapshots: any(), volumes: any() }; }
fn BackupList__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<BackupList>(); }
fn Backups__new(a0: Archive, a1: backup_Reporter, a2: WorkerThreads) -> Backups { <Backups>::new(a0, a1, a2) }
async fn Backups__list(a0: &Backups) -> result_Result<BackupList, resource_Status> { <Backups>::list(a0).await }
async fn Backups__show(a0: &Backups, a1: Option<&str>, a2: Option<&str>) -> result_Result<SnapshotContent, resource_Status> { <Backups>::show(a0, a1, a2).await }
async fn Backups__restore(a0: &Backups, a1: RestoreRequest, a2: View) -> result_Result<RestoreReport, resource_Status> { <Backups>::restore(a0, a1, a2).await }
fn Backups__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Backups>(); }
fn actors_backup_INTERVAL() { let _: *const &str = const { &kagero::actors::backup::INTERVAL }; }
fn actors_backup_KEEP() { let _: *const &str = const { &kagero::actors::backup::KEEP }; }
fn actors_backup_NO_STORE() { let _: *const &str = const { &kagero::actors::backup::NO_STORE }; }
fn backup_Outcome__Fields(v: backup_Outcome) { let _: String = v.object; let _: String = v.note; }
fn backup_Outcome__Literal(v: backup_Outcome) { let _: backup_Outcome = backup_Outcome { object: any(), note: any() }; }
fn backup_Outcome__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<backup_Outcome>(); }
fn actors_backup_REQUEST() { let _: *const &str = const { &kagero::actors::backup::REQUEST }; }
fn backup_Reporter__Fields(v: backup_Reporter) { let _: String = v.node; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn backup_Reporter__Literal(v: backup_Reporter) { let _: backup_Reporter = backup_Reporter { node: any(), submit: any(), clock: any(), entropy: any() }; }
fn backup_Reporter__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<backup_Reporter>(); }
fn RestoreReport__Fields(v: RestoreReport) { let _: String = v.snapshot; let _: Option<Timestamp> = v.time; let _: Vec<backup_Outcome> = v.restored; let _: usize = v.unchanged; let _: Vec<backup_Outcome> = v.kept; let _: Vec<backup_Outcome> = v.skipped; let _: Vec<backup_Outcome> = v.failed; }
fn RestoreReport__Literal(v: RestoreReport) { let _: RestoreReport = RestoreReport { snapshot: any(), time: any(), restored: any(), unchanged: any(), kept: any(), skipped: any(), failed: any() }; }
fn RestoreReport__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<RestoreReport>(); }
fn RestoreRequest__Fields(v: RestoreRequest) { let _: Option<String> = v.snapshot; let _: Option<String> = v.namespace; let _: bool = v.allow_empty_volumes; let _: bool = v.dry_run; }
fn RestoreRequest__Literal(v: RestoreRequest) { let _: RestoreRequest = RestoreRequest { snapshot: any(), namespace: any(), allow_empty_volumes: any(), dry_run: any() }; }
fn RestoreRequest__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<RestoreRequest>(); }
fn RestoreRequest__Traits1<'de>() where RestoreRequest: Default { fn has<'de>() where RestoreRequest: Deserialize<'de>, RestoreRequest: Default {} has(); }
fn actors_backup_STATE_NAMESPACE() { let _: *const &str = const { &kagero::actors::backup::STATE_NAMESPACE }; }
fn SnapshotContent__Fields(v: SnapshotContent) { let _: ListedSnapshot = v.snapshot; let _: Vec<backup_Outcome> = v.unreadable; let _: BTreeMap<String, BTreeMap<String, Vec<String>>> = v.objects; let _: BTreeMap<String, Option<VolumeBackup>> = v.claims; }
fn SnapshotContent__Literal(v: SnapshotContent) { let _: SnapshotContent = SnapshotContent { snapshot: any(), unreadable: any(), objects: any(), claims: any() }; }
fn SnapshotContent__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<SnapshotContent>(); }
fn CacheLag__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<CacheLag>(); }
fn CertificateSigner__Fields(v: CertificateSigner) { let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Rc<dyn Network> = v.network; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: WorkerThreads = v.workers; }
fn CertificateSigner__Literal(v: CertificateSigner) { let _: CertificateSigner = CertificateSigner { cluster_view: any(), network: any(), submit: any(), clock: any(), entropy: any(), workers: any() }; }
async fn CertificateSigner__run(a0: CertificateSigner) { <CertificateSigner>::run(a0).await }
fn CertificateSigner__Traits() { fn has<U: ?Sized + Unpin>() {} has::<CertificateSigner>(); }
async fn Disk__open(a0: Rc<dyn objects_Objects>, a1: bool) -> result_Result<Disk, ObjectsError> { <Disk>::open(a0, a1).await }
fn Disk__url<'this>(a0: &'this Disk) -> &'this str { <Disk>::url(a0) }
fn Disk__memory(a0: &Disk) -> standing_Memory { <Disk>::memory(a0) }
fn Disk__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Disk>(); }
async fn actors_disk_read_remembered(a0: &dyn objects_Objects) -> result_Result<Option<Remembered>, ObjectsError> { kagero::actors::disk::read_remembered(a0).await }
fn DnsCommand__Fields(v: DnsCommand) { let _: Rc<dyn Hook> = v.hook; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: WorkerThreads = v.workers; let _: NodeWarnings = v.warnings; }
fn DnsCommand__Literal(v: DnsCommand) { let _: DnsCommand = DnsCommand { hook: any(), cluster_view: any(), workers: any(), warnings: any() }; }
async fn DnsCommand__run(a0: DnsCommand) { <DnsCommand>::run(a0).await }
fn DnsCommand__Traits() { fn has<U: ?Sized + Unpin>() {} has::<DnsCommand>(); }
fn actors_follow_Follower__Fields(v: actors_follow_Follower) { let _: Rc<dyn Network> = v.network; let _: Addr<Joiner> = v.joiner; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: watch_Receiver<Option<ClusterId>> = v.cluster; let _: Entropy = v.entropy; }
fn actors_follow_Follower__Literal(v: actors_follow_Follower) { let _: actors_follow_Follower = actors_follow_Follower { network: any(), joiner: any(), cluster_view: any(), cluster: any(), entropy: any() }; }
fn actors_follow_Follower__start(a0: actors_follow_Follower) -> watch_Receiver<Option<View>> { <actors_follow_Follower>::start(a0) }
fn actors_follow_Follower__Traits() { fn has<U: ?Sized + Unpin>() {} has::<actors_follow_Follower>(); }
fn Charts__Traits() { fn has<U: ?Sized + Serialize + Send + Sync + Unpin>() {} has::<Charts>(); }
fn history_Dependencies__Fields(v: history_Dependencies) { let _: String = v.node; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: ClusterMetrics = v.cluster_metrics; let _: MachineMetrics = v.machine_metrics; let _: Addr<RpcClient> = v.rpc_client; let _: Option<ArchiveOwner> = v.archive_owner; let _: Rc<dyn Clock> = v.clock; }
fn history_Dependencies__Literal(v: history_Dependencies) { let _: history_Dependencies = history_Dependencies { node: any(), cluster_view: any(), cluster_metrics: any(), machine_metrics: any(), rpc_client: any(), archive_owner: any(), clock: any() }; }
fn history_Dependencies__Traits() { fn has<U: ?Sized + Unpin>() {} has::<history_Dependencies>(); }
async fn History__save_at_stop(a0: &History, a1: ClusterId, a2: Duration) { <History>::save_at_stop(a0, a1, a2).await }
fn History__start(a0: history_Dependencies) -> Rc<History> { <History>::start(a0) }
fn History__charts(a0: &History, a1: history_Range) -> Charts { <History>::charts(a0, a1) }
fn History__Traits() { fn has<U: ?Sized + Unpin>() {} has::<History>(); }
fn history_Range__Variants(v: history_Range) { [v, history_Range::Hour, history_Range::Day, history_Range::Quarter]; }
fn history_Range__Match(v: history_Range) { let (history_Range::Hour { .. } | history_Range::Day { .. } | history_Range::Quarter { .. }) = v; }
fn history_Range__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<history_Range>(); }
fn AddressRanges__parse(a0: &str) -> Option<AddressRanges> { <AddressRanges>::parse(a0) }
fn AddressRanges__contains(a0: &AddressRanges, a1: IpAddr) -> bool { <AddressRanges>::contains(a0, a1) }
fn AddressRanges__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + FromIterator<AddressRanges> + Send + Sync + Unpin>() {} has::<AddressRanges>(); }
fn ingress_Dependencies__Fields(v: ingress_Dependencies) { let _: PeerId = v.incarnation; let _: String = v.node_name; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: watch_Receiver<Option<View>> = v.topic_view; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: IngressMetrics = v.metrics; let _: WorkerThreads = v.workers; }
fn ingress_Dependencies__Literal(v: ingress_Dependencies) { let _: ingress_Dependencies = ingress_Dependencies { incarnation: any(), node_name: any(), cluster_view: any(), topic_view: any(), submit: any(), clock: any(), entropy: any(), metrics: any(), workers: any() }; }
fn ingress_Dependencies__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<ingress_Dependencies>(); }
fn Handle__has_visitors(a0: &Handle) -> bool { <Handle>::has_visitors(a0) }
async fn Handle__stop(a0: &Handle) { <Handle>::stop(a0).await }
fn Handle__Traits() { fn has<U: ?Sized + Clone + Default + Unpin>() {} has::<Handle>(); }
fn IngressOptions__Fields(v: IngressOptions) { let _: Vec<SocketAddr> = v.http; let _: Vec<SocketAddr> = v.https; let _: Option<AcmeOptions> = v.acme; }
fn IngressOptions__Literal(v: IngressOptions) { let _: IngressOptions = IngressOptions { http: any(), https: any(), acme: any() }; }
fn IngressOptions__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<IngressOptions>(); }
fn actors_ingress_named_secrets(a0: &Ingress) -> BTreeSet<ObjectKey> { kagero::actors::ingress::named_secrets(a0) }
fn actors_ingress_start(a0: IngressOptions, a1: &ingress_Dependencies, a2: Option<u64>, a3: u64) { kagero::actors::ingress::start(a0, a1, a2, a3) }
fn actors_ingress_start_server(a0: IngressOptions, a1: Option<AddressRanges>, a2: &ingress_Dependencies, a3: Option<u64>, a4: u64) -> Handle { kagero::actors::ingress::start_server(a0, a1, a2, a3, a4) }
async fn actors_ingress_withdraw(a0: String, a1: Replica, a2: Recipient<Submit>) { kagero::actors::ingress::withdraw(a0, a1, a2).await }
fn Mailbox__open<A>() -> (Addr<A>, Mailbox<A>) where A: Actor<Context = actix_Context<A>> { <Mailbox<A>>::open() }
fn Mailbox__start<A>(a0: Mailbox<A>, a1: A) -> Addr<A> where A: Actor<Context = actix_Context<A>> { <Mailbox<A>>::start(a0, a1) }
fn Mailbox__Traits<A>() where A: Actor { fn has<A>() where Mailbox<A>: Send + Sync + Unpin, A: Actor {} has::<A>(); }
fn ClusterMetrics__Fields(v: ClusterMetrics) { let _: IntGaugeVec = v.pods; let _: IntGaugeVec = v.nodes; let _: GaugeVec = v.cpu; let _: IntGaugeVec = v.memory; let _: IntGaugeVec = v.clock_offsets; let _: Arc<watch_Sender<ClusterUsage>> = v.usage; }
fn ClusterMetrics__Literal(v: ClusterMetrics) { let _: ClusterMetrics = ClusterMetrics { pods: any(), nodes: any(), cpu: any(), memory: any(), clock_offsets: any(), usage: any() }; }
fn ClusterMetrics__new(a0: &prometheus_Registry) -> prometheus_Result<ClusterMetrics> { <ClusterMetrics>::new(a0) }
fn ClusterMetrics__usage(a0: &ClusterMetrics) -> watch_Receiver<ClusterUsage> { <ClusterMetrics>::usage(a0) }
fn ClusterMetrics__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<ClusterMetrics>(); }
fn IngressMetrics__new(a0: &prometheus_Registry) -> prometheus_Result<IngressMetrics> { <IngressMetrics>::new(a0) }
fn IngressMetrics__Traits() { fn has<U: ?Sized + Observer + Clone + Debug + Send + Sync + Unpin>() {} has::<IngressMetrics>(); }
fn MachineMetrics__Fields(v: MachineMetrics) { let _: Gauge = v.cost; }
fn MachineMetrics__new(a0: &prometheus_Registry) -> prometheus_Result<MachineMetrics> { <MachineMetrics>::new(a0) }
fn MachineMetrics__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<MachineMetrics>(); }
fn QuotaMetrics__Fields(v: QuotaMetrics) { let _: IntGauge = v.used; let _: IntGauge = v.quota; let _: IntCounter = v.no_space; }
fn QuotaMetrics__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<QuotaMetrics>(); }
fn RaftMetrics__new(a0: &prometheus_Registry) -> prometheus_Result<RaftMetrics> { <RaftMetrics>::new(a0) }
fn RaftMetrics__quota_metrics(a0: &RaftMetrics) -> QuotaMetrics { <RaftMetrics>::quota_metrics(a0) }
fn RaftMetrics__commit_and_applied_index(a0: &RaftMetrics) -> (u64, u64) { <RaftMetrics>::commit_and_applied_index(a0) }
fn RaftMetrics__progress(a0: &RaftMetrics) -> (u64, u64, u64, u64) { <RaftMetrics>::progress(a0) }
fn RaftMetrics__history_and_log_bytes(a0: &RaftMetrics) -> (u64, u64) { <RaftMetrics>::history_and_log_bytes(a0) }
fn RaftMetrics__events(a0: &RaftMetrics) -> Vec<(&'static str, u64)> { <RaftMetrics>::events(a0) }
fn RaftMetrics__Traits() { fn has<U: ?Sized + Clone + Send + Unpin>() {} has::<RaftMetrics>(); }
fn PolicyEnforcer__new(a0: String, a1: Replica, a2: Rc<dyn DataPlane>, a3: WorkerThreads, a4: u64) -> PolicyEnforcer { <PolicyEnforcer>::new(a0, a1, a2, a3, a4) }
async fn PolicyEnforcer__run(a0: PolicyEnforcer) { <PolicyEnforcer>::run(a0).await }
fn PolicyEnforcer__Traits() { fn has<U: ?Sized + Unpin>() {} has::<PolicyEnforcer>(); }
fn actors_recovery_Dependencies__Fields(v: actors_recovery_Dependencies) { let _: PeerId = v.id; let _: Contact = v.contact; let _: Vec<String> = v.seeds; let _: Addr<RaftPeer> = v.peer; let _: Addr<LeaderSession> = v.leader_session; let _: Addr<Joiner> = v.joiner; let _: Addr<RpcClient> = v.rpc_client; let _: Option<ArchiveOwner> = v.archive_owner; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: Rc<dyn Cloud> = v.cloud; let _: bool = v.unattended; }
fn actors_recovery_Dependencies__Literal(v: actors_recovery_Dependencies) { let _: actors_recovery_Dependencies = actors_recovery_Dependencies { id: any(), contact: any(), seeds: any(), peer: any(), leader_session: any(), joiner: any(), rpc_client: any(), archive_owner: any(), cluster_view: any(), clock: any(), entropy: any(), cloud: any(), unattended: any() }; }
fn actors_recovery_Dependencies__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<actors_recovery_Dependencies>(); }
fn actors_recovery_Dependencies__Traits1() { fn has<U: ?Sized + From<actors_recovery_Dependencies>>() {} has::<kagero_epochs_recovery_Dependencies>(); }
fn GetRecoveryReport__Literal(v: GetRecoveryReport) { let _: GetRecoveryReport = GetRecoveryReport; }
fn GetRecoveryReport__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<RecoveryReport, resource_Status>> + Send + Sync + Unpin>() {} has::<GetRecoveryReport>(); }
fn GetRecoveryReport__Traits1() { fn has<U: ?Sized + Handler<GetRecoveryReport>>() {} has::<RecoveryCoordinator>(); }
fn RecoveryCoordinator__new(a0: impl Into<kagero_epochs_recovery_Dependencies>) -> RecoveryCoordinator { <RecoveryCoordinator>::new(a0) }
fn RecoveryCoordinator__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<RecoveryCoordinator>> + Handler<Recover> + Unpin>() {} has::<RecoveryCoordinator>(); }
fn BlobStream__Alias(v: BlobStream) { let _: LocalBoxStream<'static, result_Result<Bytes, resource_Status>> = v; }
fn actors_registry_MANIFEST_BYTES_MAX() { let _: *const usize = const { &kagero::actors::registry::MANIFEST_BYTES_MAX }; }
fn registry_Registry__Fields(v: registry_Registry) { let _: String = v.node; let _: bool = v.is_worker; let _: Blobs = v.blobs; let _: ImageService = v.service; let _: Addr<RpcClient> = v.rpc_client; let _: Recipient<FindReplicas> = v.replicas; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn registry_Registry__Literal(v: registry_Registry) { let _: registry_Registry = registry_Registry { node: any(), is_worker: any(), blobs: any(), service: any(), rpc_client: any(), replicas: any(), clock: any(), entropy: any() }; }
async fn registry_Registry__receive(a0: Rc<registry_Registry>, a1: String, a2: String, a3: DuplexStream) { <registry_Registry>::receive(a0, a1, a2, a3).await }
async fn registry_Registry__run_replication(a0: Rc<registry_Registry>) { <registry_Registry>::run_replication(a0).await }
async fn registry_Registry__run_garbage_collection(a0: Rc<registry_Registry>) { <registry_Registry>::run_garbage_collection(a0).await }
async fn registry_Registry__resolve(a0: &registry_Registry, a1: String) -> result_Result<Digest, resource_Status> { <registry_Registry>::resolve(a0, a1).await }
async fn registry_Registry__open(a0: &Rc<registry_Registry>, a1: &Digest) -> result_Result<(u64, BlobStream), resource_Status> { <registry_Registry>::open(a0, a1).await }
async fn registry_Registry__parse_manifest<T>(a0: &Rc<registry_Registry>, a1: &Digest, a2: impl FnOnce(&[u8]) -> T + Send + 'static) -> result_Result<T, resource_Status> where T: Send + 'static { <registry_Registry>::parse_manifest::<T>(a0, a1, a2).await }
async fn registry_Registry__renew(a0: &registry_Registry, a1: &Digest) -> result_Result<u64, resource_Status> { <registry_Registry>::renew(a0, a1).await }
async fn registry_Registry__begin_upload(a0: &registry_Registry) -> result_Result<u64, resource_Status> { <registry_Registry>::begin_upload(a0).await }
async fn registry_Registry__append(a0: &registry_Registry, a1: u64, a2: LocalBoxStream<'_, result_Result<Bytes, resource_Status>>, a3: Option<Digest>) -> result_Result<u64, resource_Status> { <registry_Registry>::append(a0, a1, a2, a3).await }
async fn registry_Registry__cancel_upload(a0: &registry_Registry, a1: u64) -> result_Result<(), resource_Status> { <registry_Registry>::cancel_upload(a0, a1).await }
async fn registry_Registry__write(a0: &registry_Registry, a1: &Digest, a2: LocalBoxStream<'_, result_Result<Bytes, resource_Status>>) -> result_Result<(), resource_Status> { <registry_Registry>::write(a0, a1, a2).await }
async fn registry_Registry__publish_image(a0: &Rc<registry_Registry>, a1: String, a2: Digest) -> result_Result<(), resource_Status> { <registry_Registry>::publish_image(a0, a1, a2).await }
fn registry_Registry__Traits() { fn has<U: ?Sized + Unpin>() {} has::<registry_Registry>(); }
fn actors_registry_invalid(a0: &dyn Display) -> resource_Status { kagero::actors::registry::invalid(a0) }
fn actors_registry_not_found(a0: String) -> resource_Status { kagero::actors::registry::not_found(a0) }
fn replica_Objects__new<T>(a0: &'static str) -> replica_Objects<T> where T: DeserializeOwned + Send + 'static { <replica_Objects<T>>::new(a0) }
fn replica_Objects__trimmed_by<T>(a0: replica_Objects<T>, a1: fn(&mut T)) -> replica_Objects<T> where T: DeserializeOwned + Send + 'static { <replica_Objects<T>>::trimmed_by(a0, a1) }
fn replica_Objects__ignoring_other_fields<T>(a0: replica_Objects<T>) -> replica_Objects<T> where T: DeserializeOwned + Send + 'static, T: PartialEq { <replica_Objects<T>>::ignoring_other_fields(a0) }
async fn replica_Objects__update<T>(a0: &mut replica_Objects<T>, a1: &StateUpdate) -> BTreeSet<ObjectKey> where T: DeserializeOwned + Send + 'static { <replica_Objects<T>>::update(a0, a1).await }
fn replica_Objects__get<'this, T>(a0: &'this replica_Objects<T>, a1: &ObjectKey) -> Option<&'this Arc<T>> where T: DeserializeOwned + Send + 'static { <replica_Objects<T>>::get(a0, a1) }
fn replica_Objects__iter<'this, T>(a0: &'this replica_Objects<T>) -> impl Iterator<Item = (&'this ObjectKey, &'this Arc<T>)> where T: DeserializeOwned + Send + 'static { <replica_Objects<T>>::iter(a0) }
fn replica_Objects__Traits<T>() where T: Sync + Send { fn has<T>() where replica_Objects<T>: Send + Sync, T: Sync + Send {} has::<T>(); }
fn replica_Objects__Traits1<T>() where  { fn has<T>() where replica_Objects<T>: Unpin,  {} has::<T>(); }
fn replica_Objects__Traits2<T>() where T: Debug { fn has<T>() where replica_Objects<T>: Debug, T: Debug {} has::<T>(); }
fn Replica__new(a0: watch_Receiver<Option<ClusterView>>, a1: WorkerThreads) -> Replica { <Replica>::new(a0, a1) }
fn Replica__with_fallback(a0: Replica, a1: watch_Receiver<Option<View>>) -> Replica { <Replica>::with_fallback(a0, a1) }
fn Replica__with_topic(a0: Replica, a1: watch_Receiver<Option<View>>) -> Replica { <Replica>::with_topic(a0, a1) }
fn Replica__after_registration(a0: Replica, a1: &str, a2: PeerId) -> Replica { <Replica>::after_registration(a0, a1, a2) }
async fn Replica__next(a0: &mut Replica) -> Option<StateUpdate> { <Replica>::next(a0).await }
fn Replica__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<Replica>(); }
fn StateUpdate__Fields(v: StateUpdate) { let _: View = v.view; let _: Option<View> = v.earlier; }
fn StateUpdate__changes<'this>(a0: &'this StateUpdate) -> Option<&'this BTreeMap<String, Option<store_Record>>> { <StateUpdate>::changes(a0) }
fn StateUpdate__changes_under<'a>(a0: &'a StateUpdate, a1: &'a str) -> Option<impl Iterator<Item = (&'a str, Option<&'a store_Record>)>> { <StateUpdate>::changes_under(a0, a1) }
fn StateUpdate__as_full_update(a0: &StateUpdate) -> StateUpdate { <StateUpdate>::as_full_update(a0) }
fn StateUpdate__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<StateUpdate>(); }
fn PeerPort__Fields(v: PeerPort) { let _: Addr<RaftPeer> = v.peer; let _: Addr<LeaderSession> = v.leader_session; let _: Addr<NodeAgent> = v.agent; let _: PodStreams = v.pod_streams; let _: WorkerService = v.workers; let _: FollowerService = v.followers; let _: Budget = v.budget; let _: OnLane<PeerRouter> = v.router; }
fn PeerPort__Literal(v: PeerPort) { let _: PeerPort = PeerPort { peer: any(), leader_session: any(), agent: any(), pod_streams: any(), workers: any(), followers: any(), budget: any(), router: any() }; }
async fn PeerPort__serve(a0: PeerPort, a1: Box<dyn Listener>) { <PeerPort>::serve(a0, a1).await }
fn PeerPort__Traits() { fn has<U: ?Sized + Unpin>() {} has::<PeerPort>(); }
fn PeerRouter__Fields(v: PeerRouter) { let _: PeerId = v.id; let _: Contact = v.contact; let _: Addr<RaftPeer> = v.peer; let _: Addr<StoreService> = v.store_service; let _: Addr<Membership> = v.membership; let _: Addr<Joiner> = v.joiner; let _: Addr<RecoveryCoordinator> = v.recovery_coordinator; let _: Addr<RpcClient> = v.rpc_client; let _: Addr<LeaderSession> = v.leader_session; let _: Addr<NodeAgent> = v.agent; let _: PodStreams = v.pod_streams; let _: WorkerService = v.workers; let _: FollowerService = v.followers; let _: ImageService = v.images; let _: Option<Rc<History>> = v.history; }
fn PeerRouter__Literal(v: PeerRouter) { let _: PeerRouter = PeerRouter { id: any(), contact: any(), peer: any(), store_service: any(), membership: any(), joiner: any(), recovery_coordinator: any(), rpc_client: any(), leader_session: any(), agent: any(), pod_streams: any(), workers: any(), followers: any(), images: any(), history: any() }; }
fn PeerRouter__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<PeerRouter>(); }
fn PodStreams__new(a0: Rc<dyn Clock>, a1: memory_Memory) -> PodStreams { <PodStreams>::new(a0, a1) }
fn PodStreams__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<PodStreams>(); }
async fn actors_server_serve(a0: Box<dyn Listener>, a1: PeerRouter) { kagero::actors::server::serve(a0, a1).await }
fn services_Dependencies__Fields(v: services_Dependencies) { let _: String = v.node; let _: Replica = v.replica; let _: Rc<dyn DataPlane> = v.data_plane; let _: Rc<dyn Network> = v.network; let _: Recipient<ServicesChanged> = v.agent; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: u64 = v.process_memory_bytes; }
fn services_Dependencies__Literal(v: services_Dependencies) { let _: services_Dependencies = services_Dependencies { node: any(), replica: any(), data_plane: any(), network: any(), agent: any(), submit: any(), clock: any(), entropy: any(), process_memory_bytes: any() }; }
fn services_Dependencies__Traits() { fn has<U: ?Sized + Unpin>() {} has::<services_Dependencies>(); }
fn ServiceProxy__new(a0: services_Dependencies) -> ServiceProxy { <ServiceProxy>::new(a0) }
async fn ServiceProxy__run(a0: ServiceProxy) { <ServiceProxy>::run(a0).await }
fn ServiceProxy__Traits() { fn has<U: ?Sized + Unpin>() {} has::<ServiceProxy>(); }
fn agent_bounds_ALL_MESSAGES_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::ALL_MESSAGES_BYTES_MAX }; }
fn agent_bounds_BYTES_PER_TICK_MAX() { let _: *const usize = const { &kagero::agent::bounds::BYTES_PER_TICK_MAX }; }
fn agent_bounds_CONTAINERS_PER_POD() { let _: *const u64 = const { &kagero::agent::bounds::CONTAINERS_PER_POD }; }
fn agent_bounds_CONTAINERS_PER_TICK_MAX() { let _: *const u64 = const { &kagero::agent::bounds::CONTAINERS_PER_TICK_MAX }; }
fn agent_bounds_DEFINITION_BYTES_PER_POD() { let _: *const u64 = const { &kagero::agent::bounds::DEFINITION_BYTES_PER_POD }; }
fn agent_bounds_ENDED_CONTAINERS_PER_STEP_MAX() { let _: *const u64 = const { &kagero::agent::bounds::ENDED_CONTAINERS_PER_STEP_MAX }; }
fn agent_bounds_FILES_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::FILES_BYTES_MAX }; }
fn agent_bounds_FILE_BYTES_MIN() { let _: *const usize = const { &kagero::agent::bounds::FILE_BYTES_MIN }; }
fn agent_bounds_IMAGE_NAME_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::IMAGE_NAME_BYTES_MAX }; }
fn agent_bounds_MESSAGE_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::MESSAGE_BYTES_MAX }; }
fn agent_bounds_MESSAGE_BYTES_MIN() { let _: *const usize = const { &kagero::agent::bounds::MESSAGE_BYTES_MIN }; }
fn agent_bounds_NODE_CONTAINERS_MIN() { let _: *const u64 = const { &kagero::agent::bounds::NODE_CONTAINERS_MIN }; }
fn agent_bounds_NODE_DEFINITION_BYTES_MIN() { let _: *const u64 = const { &kagero::agent::bounds::NODE_DEFINITION_BYTES_MIN }; }
fn agent_bounds_PATH_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::PATH_BYTES_MAX }; }
fn agent_bounds_PATH_PARTS_MAX() { let _: *const usize = const { &kagero::agent::bounds::PATH_PARTS_MAX }; }
fn agent_bounds_POD_RENDERED_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::POD_RENDERED_BYTES_MAX }; }
fn agent_bounds_POINTER_BYTES() { let _: *const usize = const { &kagero::agent::bounds::POINTER_BYTES }; }
fn agent_bounds_PROGRAM_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::PROGRAM_BYTES_MAX }; }
fn agent_bounds_RENDERED_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::RENDERED_BYTES_MAX }; }
fn agent_bounds_STRING_BYTES_MAX() { let _: *const usize = const { &kagero::agent::bounds::STRING_BYTES_MAX }; }
fn agent_bounds_STRING_WORK_BYTES() { let _: *const usize = const { &kagero::agent::bounds::STRING_WORK_BYTES }; }
fn ConfigError__Variants(v: ConfigError) { [v, ConfigError::Missing { kind: any::<&'static str>(), name: any::<String>() }, ConfigError::MissingKey { kind: any::<&'static str>(), namespace: any::<String>(), name: any::<String>(), key: any::<String>() }, ConfigError::UnsupportedField(any::<String>()), ConfigError::Volume(any::<String>()), ConfigError::MissingAttribute(any::<String>()), ConfigError::Path(any::<String>()), ConfigError::PathTooDeep(any::<String>()), ConfigError::HostPathType(any::<String>()), ConfigError::InvalidGroup(any::<i64>()), ConfigError::Quantity(any::<QuantityError>()), ConfigError::StringTooLong(any::<String>()), ConfigError::TotalTooLong(any::<String>()), ConfigError::FilesTooLarge(any::<String>()), ConfigError::TokensNotReady, ConfigError::Certificate { signer: any::<String>(), why: any::<String>() }, ConfigError::UnsupportedHandler { class: any::<String>(), handler: any::<String>() }, ConfigError::RunsAsRoot]; }
fn ConfigError__Match(v: ConfigError) { let (ConfigError::Missing { .. } | ConfigError::MissingKey { .. } | ConfigError::UnsupportedField { .. } | ConfigError::Volume { .. } | ConfigError::MissingAttribute { .. } | ConfigError::Path { .. } | ConfigError::PathTooDeep { .. } | ConfigError::HostPathType { .. } | ConfigError::InvalidGroup { .. } | ConfigError::Quantity { .. } | ConfigError::StringTooLong { .. } | ConfigError::TotalTooLong { .. } | ConfigError::FilesTooLarge { .. } | ConfigError::TokensNotReady { .. } | ConfigError::Certificate { .. } | ConfigError::UnsupportedHandler { .. } | ConfigError::RunsAsRoot { .. }) = v; }
fn ConfigError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + From<QuantityError> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ConfigError>(); }
fn render_Context__Fields<'a>(v: render_Context<'a>) { let _: &'a agent_Assignment = v.assignment; let _: &'a NodeInfo = v.node; let _: &'a [IpAddr] = v.ips; }
fn render_Context__Literal<'a>(v: render_Context<'a>) { let _: render_Context<'a> = render_Context { assignment: any(), node: any(), ips: any() }; }
fn render_Context__spec<'a>(a0: &render_Context<'a>) -> &'a PodSpec { <render_Context<'a>>::spec(a0) }
fn render_Context__host_ips<'a>(a0: &render_Context<'a>) -> Vec<String> { <render_Context<'a>>::host_ips(a0) }
fn render_Context__pod_ips<'a>(a0: &render_Context<'a>) -> Vec<String> { <render_Context<'a>>::pod_ips(a0) }
fn render_Context__Traits<'a>() where  { fn has<'a>() where render_Context<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn agent_render_absolute_path(a0: &str) -> String { kagero::agent::render::absolute_path(a0) }
fn agent_render_check_handler(a0: &render_Context<'_>) -> result_Result<(), ConfigError> { kagero::agent::render::check_handler(a0) }
fn agent_render_container(a0: &render_Context<'_>, a1: &PodRef, a2: &str, a3: &Container, a4: u32) -> (result_Result<ContainerSpec, ConfigError>, usize) { kagero::agent::render::container(a0, a1, a2, a3, a4) }
fn agent_render_fingerprint(a0: &impl Serialize) -> u64 { kagero::agent::render::fingerprint(a0) }
fn agent_render_hook(a0: &render_Context<'_>, a1: &Container, a2: &LifecycleHandler) -> result_Result<Check, String> { kagero::agent::render::hook(a0, a1, a2) }
fn agent_render_init_containers(a0: &agent_Assignment) -> impl Iterator<Item = &Container> { kagero::agent::render::init_containers(a0) }
fn agent_render_is_sidecar(a0: &Container) -> bool { kagero::agent::render::is_sidecar(a0) }
fn agent_render_limits(a0: Option<&ResourceRequirements>, a1: Option<&ResourceRequirements>) -> result_Result<agent_Limits, ConfigError> { kagero::agent::render::limits(a0, a1) }
fn agent_render_main_containers(a0: &agent_Assignment) -> impl Iterator<Item = &Container> { kagero::agent::render::main_containers(a0) }
fn agent_render_probe(a0: &render_Context<'_>, a1: &Container, a2: &Probe) -> result_Result<Check, String> { kagero::agent::render::probe(a0, a1, a2) }
fn agent_render_renders_the_same(a0: &agent_Assignment, a1: &agent_Assignment) -> bool { kagero::agent::render::renders_the_same(a0, a1) }
fn agent_render_sandbox(a0: &render_Context<'_>, a1: &PodRef, a2: u32) -> SandboxSpec { kagero::agent::render::sandbox(a0, a1, a2) }
fn agent_render_spec_hash(a0: &Container) -> String { kagero::agent::render::spec_hash(a0) }
fn agent_render_volumes(a0: &render_Context<'_>) -> (result_Result<Vec<agent_Volume>, ConfigError>, usize) { kagero::agent::render::volumes(a0) }
fn access_Access__Fields(v: access_Access) { let _: String = v.address; let _: Option<access_Credentials> = v.credentials; }
fn access_Access__Literal(v: access_Access) { let _: access_Access = access_Access { address: any(), credentials: any() }; }
async fn access_Access__for_address(a0: &str, a1: Option<&SecretSource>) -> anyhow_Result<access_Access> { <access_Access>::for_address(a0, a1).await }
async fn access_Access__for_default_address(a0: Option<&SecretSource>) -> anyhow_Result<access_Access> { <access_Access>::for_default_address(a0).await }
fn access_Access__from_kubeconfig(a0: &Path) -> anyhow_Result<access_Access> { <access_Access>::from_kubeconfig(a0) }
fn access_Access__client(a0: &access_Access) -> anyhow_Result<Client> { <access_Access>::client(a0) }
fn access_Access__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<access_Access>(); }
fn access_Credentials__Fields(v: access_Credentials) { let _: String = v.authorities; let _: Option<String> = v.server_name; let _: Option<(String, String)> = v.user; }
fn access_Credentials__Literal(v: access_Credentials) { let _: access_Credentials = access_Credentials { authorities: any(), server_name: any(), user: any() }; }
fn access_Credentials__issue(a0: &ClusterSecret, a1: &str, a2: &[String], a3: Duration) -> anyhow_Result<access_Credentials> { <access_Credentials>::issue(a0, a1, a2, a3) }
fn access_Credentials__administrator(a0: &ClusterSecret) -> anyhow_Result<access_Credentials> { <access_Credentials>::administrator(a0) }
fn access_Credentials__network(a0: &access_Credentials, a1: &str) -> anyhow_Result<Rc<dyn Network>> { <access_Credentials>::network(a0, a1) }
fn access_Credentials__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<access_Credentials>(); }
fn cli_access_read_secret(a0: &Path) -> anyhow_Result<ClusterSecret> { kagero::cli::access::read_secret(a0) }
fn Client__new(a0: Rc<dyn Network>, a1: impl Into<String>) -> Client { <Client>::new(a0, a1) }
fn Client__of_node(a0: &Client, a1: &str) -> Option<Client> { <Client>::of_node(a0, a1) }
fn Client__with_timeout(a0: Client, a1: Duration) -> Client { <Client>::with_timeout(a0, a1) }
fn Client__address<'this>(a0: &'this Client) -> &'this str { <Client>::address(a0) }
fn Client__current_address(a0: &Client) -> String { <Client>::current_address(a0) }
fn Client__namespace<'this>(a0: &'this Client) -> &'this str { <Client>::namespace(a0) }
async fn Client__get(a0: &Client, a1: &str) -> result_Result<Value, ClientError> { <Client>::get(a0, a1).await }
async fn Client__text(a0: &Client, a1: &str) -> result_Result<String, ClientError> { <Client>::text(a0, a1).await }
async fn Client__post(a0: &Client, a1: &str, a2: &Value) -> result_Result<Value, ClientError> { <Client>::post(a0, a1, a2).await }
async fn Client__put(a0: &Client, a1: &str, a2: &Value) -> result_Result<Value, ClientError> { <Client>::put(a0, a1, a2).await }
async fn Client__patch(a0: &Client, a1: &str, a2: Patch, a3: &Value) -> result_Result<Value, ClientError> { <Client>::patch(a0, a1, a2, a3).await }
async fn Client__delete(a0: &Client, a1: &str) -> result_Result<Value, ClientError> { <Client>::delete(a0, a1).await }
async fn Client__watch(a0: &Client, a1: &str) -> result_Result<WatchStream, ClientError> { <Client>::watch(a0, a1).await }
async fn Client__upgrade(a0: &Client, a1: &str, a2: &[(&str, &str)]) -> result_Result<TokioIo<Upgraded>, ClientError> { <Client>::upgrade(a0, a1, a2).await }
fn Client__Traits() { fn has<U: ?Sized + Api + jobs_Shell + Clone + Unpin>() {} has::<Client>(); }
fn ClientError__Variants(v: ClientError) { [v, ClientError::Connect { address: any::<String>(), error: any::<io_Error>() }, ClientError::Timeout { address: any::<String>(), timeout: any::<Duration>() }, ClientError::Broken { address: any::<String>(), error: any::<hyper_Error>() }, ClientError::Request(any::<http_Error>()), ClientError::TooLong(any::<usize>()), ClientError::Refused { code: any::<u16>(), reason: any::<String>(), message: any::<String>() }, ClientError::NotJson(any::<serde_json_Error>())]; }
fn ClientError__Match(v: ClientError) { let (ClientError::Connect { .. } | ClientError::Timeout { .. } | ClientError::Broken { .. } | ClientError::Request { .. } | ClientError::TooLong { .. } | ClientError::Refused { .. } | ClientError::NotJson { .. }) = v; }
fn ClientError__code(a0: &ClientError) -> Option<u16> { <ClientError>::code(a0) }
fn ClientError__Traits() { fn has<U: ?Sized + From<http_Error> + From<serde_json_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ClientError>(); }
fn Patch__Variants(v: Patch) { [v, Patch::Merge, Patch::Strategic, Patch::Json]; }
fn Patch__Match(v: Patch) { let (Patch::Merge { .. } | Patch::Strategic { .. } | Patch::Json { .. }) = v; }
fn Patch__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Patch>(); }
fn cli_client_RESPONSE_BYTES_MAX() { let _: *const usize = const { &kagero::cli::client::RESPONSE_BYTES_MAX }; }
fn cli_client_TIMEOUT_DEFAULT() { let _: *const Duration = const { &kagero::cli::client::TIMEOUT_DEFAULT }; }
fn cli_client_WATCH_LINE_BYTES_MAX() { let _: *const usize = const { &kagero::cli::client::WATCH_LINE_BYTES_MAX }; }
async fn WatchStream__next(a0: &mut WatchStream, a1: Duration) -> result_Result<Option<Value>, ClientError> { <WatchStream>::next(a0, a1).await }
fn WatchStream__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<WatchStream>(); }
fn cli_pause_pause() { kagero::cli::pause::pause() }
fn RunArgs__Fields(v: RunArgs) { let _: Option<PathBuf> = v.config; let _: Option<String> = v.name; let _: _ = v.secret; let _: String = v.listen; let _: String = v.api; let _: Option<String> = v.advertise; let _: Option<SocketAddr> = v.advertise_api; let _: Vec<String> = v.seeds; let _: bool = v.init; let _: bool = v.require_init; let _: usize = v.voters; let _: VoterChoice = v.voter; let _: _ = v.runs_pods; let _: RuntimeChoice = v.runtime; let _: Vec<(String, String)> = v.node_labels; let _: u64 = v.max_pods; let _: _ = v.network; let _: PodSecurity = v.pod_security; let _: u64 = v.reserved_cpu; let _: u64 = v.reserved_memory; let _: Option<u64> = v.state_quota; let _: Option<PathBuf> = v.run_dir; let _: Option<PathBuf> = v.data_dir; let _: bool = v.pod_log_files; let _: _ = v.containers; let _: Vec<SocketAddr> = v.dns_upstream; let _: Option<PathBuf> = v.dns_command; let _: bool = v.local_snapshots; let _: Option<String> = v.snapshots; let _: Duration = v.snapshot_interval; let _: Option<PathBuf> = v.manifests; let _: _ = v.following; let _: _ = v.ingress; let _: _ = v.cloud; let _: bool = v.auto_recover; let _: String = v.log; let _: Option<String> = v.machine_id; let _: Option<String> = v.boot_id; let _: bool = v.die_with_parent; }
fn RunArgs__Literal(v: RunArgs) { let _: RunArgs = RunArgs { config: any(), name: any(), secret: any(), listen: any(), api: any(), advertise: any(), advertise_api: any(), seeds: any(), init: any(), require_init: any(), voters: any(), voter: any(), runs_pods: any(), runtime: any(), node_labels: any(), max_pods: any(), network: any(), pod_security: any(), reserved_cpu: any(), reserved_memory: any(), state_quota: any(), run_dir: any(), data_dir: any(), pod_log_files: any(), containers: any(), dns_upstream: any(), dns_command: any(), local_snapshots: any(), snapshots: any(), snapshot_interval: any(), manifests: any(), following: any(), ingress: any(), cloud: any(), auto_recover: any(), log: any(), machine_id: any(), boot_id: any(), die_with_parent: any() }; }
fn RunArgs__labels(a0: &RunArgs) -> BTreeMap<String, String> { <RunArgs>::labels(a0) }
fn RunArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<RunArgs>(); }
fn VoterChoice__Variants(v: VoterChoice) { [v, VoterChoice::Auto, VoterChoice::Never]; }
fn VoterChoice__Match(v: VoterChoice) { let (VoterChoice::Auto { .. } | VoterChoice::Never { .. }) = v; }
fn VoterChoice__Traits() { fn has<U: ?Sized + ValueEnum + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<VoterChoice>(); }
fn cli_secret_source_FILE_RELOAD_INTERVAL() { let _: *const Duration = const { &kagero::cli::secret_source::FILE_RELOAD_INTERVAL }; }
fn SecretSource__Variants(v: SecretSource) { [v, SecretSource::File(any::<PathBuf>()), SecretSource::Vault(any::<VaultAddress>())]; }
fn SecretSource__Match(v: SecretSource) { let (SecretSource::File { .. } | SecretSource::Vault { .. }) = v; }
async fn SecretSource__read(a0: &SecretSource) -> anyhow_Result<ClusterSecret> { <SecretSource>::read(a0).await }
fn SecretSource__open(a0: &SecretSource) -> anyhow_Result<SecretStore> { <SecretSource>::open(a0) }
fn SecretSource__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + FromStr<Err = String>>() {} has::<SecretSource>(); }
fn SecretStore__Variants(v: SecretStore) { [v, SecretStore::File(any::<PathBuf>()), SecretStore::Vault(any::<Vault>())]; }
fn SecretStore__Match(v: SecretStore) { let (SecretStore::File { .. } | SecretStore::Vault { .. }) = v; }
async fn SecretStore__read(a0: &SecretStore) -> anyhow_Result<ClusterSecret> { <SecretStore>::read(a0).await }
fn SecretStore__warning(a0: &SecretStore, a1: &ClusterSecret) -> Option<String> { <SecretStore>::warning(a0, a1) }
fn SecretStore__reload_interval(a0: &SecretStore) -> Duration { <SecretStore>::reload_interval(a0) }
fn SecretStore__Traits() { fn has<U: ?Sized + Keyring + Display + Unpin>() {} has::<SecretStore>(); }
fn cli_secret_source_VAULT_RELOAD_INTERVAL() { let _: *const Duration = const { &kagero::cli::secret_source::VAULT_RELOAD_INTERVAL }; }
async fn cli_web_web(a0: u16) -> io_Result<()> { kagero::cli::web::web(a0).await }
fn machines_Fleet__on_start_answer(a0: &mut machines_Fleet, a1: &machines_Machine, a2: &StartAnswer, a3: FleetSnapshot<'_>, a4: &mut dyn RngCore) -> Option<resource_Request> { <machines_Fleet>::on_start_answer(a0, a1, a2, a3, a4) }
fn machines_Fleet__on_start_answers(a0: &mut machines_Fleet, a1: &[(machines_Machine, StartAnswer)], a2: FleetSnapshot<'_>, a3: &mut dyn RngCore) -> Vec<resource_Request> { <machines_Fleet>::on_start_answers(a0, a1, a2, a3) }
fn machines_Fleet__on_listing_failure(a0: &mut machines_Fleet, a1: &str, a2: Timestamp, a3: &mut dyn RngCore) -> Option<resource_Request> { <machines_Fleet>::on_listing_failure(a0, a1, a2, a3) }
fn machines_Fleet__on_stop_failure(a0: &mut machines_Fleet, a1: &machines_Machine, a2: &str, a3: Timestamp, a4: &mut dyn RngCore) -> Option<resource_Request> { <machines_Fleet>::on_stop_failure(a0, a1, a2, a3, a4) }
fn machines_Fleet__recall_pools(a0: &mut machines_Fleet, a1: &Cache) { <machines_Fleet>::recall_pools(a0, a1) }
fn machines_Fleet__remember_pools(a0: &machines_Fleet, a1: &MachineOptions) -> Option<resource_Request> { <machines_Fleet>::remember_pools(a0, a1) }
fn machines_Fleet__reconcile(a0: &mut machines_Fleet, a1: &MachineOptions, a2: FleetSnapshot<'_>, a3: f64, a4: &mut dyn RngCore) -> Orders { <machines_Fleet>::reconcile(a0, a1, a2, a3, a4) }
fn machines_Fleet__is_shrinking(a0: &machines_Fleet) -> bool { <machines_Fleet>::is_shrinking(a0) }
fn machines_Fleet__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<machines_Fleet>(); }
fn FleetSnapshot__Fields<'a>(v: FleetSnapshot<'a>) { let _: &'a Cache = v.cache; let _: &'a [machines_Machine] = v.machines; let _: &'a machines_PendingPods = v.pending; let _: &'a BTreeSet<String> = v.voters; let _: Timestamp = v.now; }
fn FleetSnapshot__Literal<'a>(v: FleetSnapshot<'a>) { let _: FleetSnapshot<'a> = FleetSnapshot { cache: any(), machines: any(), pending: any(), voters: any(), now: any() }; }
fn FleetSnapshot__Traits<'a>() where  { fn has<'a>() where FleetSnapshot<'a>: Clone + Copy + Send + Sync + Unpin,  {} has(); }
fn control_machines_LEDGER_NAME() { let _: *const &str = const { &kagero::control::machines::LEDGER_NAME }; }
fn control_machines_LEDGER_NAMESPACE() { let _: *const &str = const { &kagero::control::machines::LEDGER_NAMESPACE }; }
fn Ledger__Fields(v: Ledger) { let _: String = v.month; let _: Timestamp = v.until; let _: BTreeMap<String, SizeCosts> = v.sizes; let _: Option<f64> = v.budget; let _: u64 = v.evictions; let _: f64 = v.interrupted_pod_minutes; let _: Option<f64> = v.last_month; let _: BTreeSet<String> = v.running_ids; }
fn Ledger__Literal(v: Ledger) { let _: Ledger = Ledger { month: any(), until: any(), sizes: any(), budget: any(), evictions: any(), interrupted_pod_minutes: any(), last_month: any(), running_ids: any() }; }
fn Ledger__read(a0: &Cache) -> Ledger { <Ledger>::read(a0) }
fn Ledger__cost_this_month(a0: &View, a1: Timestamp) -> f64 { <Ledger>::cost_this_month(a0, a1) }
fn Ledger__cost(a0: &Ledger) -> f64 { <Ledger>::cost(a0) }
fn Ledger__hours(a0: &Ledger) -> f64 { <Ledger>::hours(a0) }
fn Ledger__update(a0: &mut Ledger, a1: &MachineOptions, a2: &[machines_Machine], a3: usize, a4: &BTreeSet<String>, a5: Timestamp) { <Ledger>::update(a0, a1, a2, a3, a4, a5) }
fn Ledger__write_request(a0: &Ledger, a1: &Cache) -> resource_Request { <Ledger>::write_request(a0, a1) }
fn Ledger__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Ledger>(); }
fn machines_Machine__Fields(v: machines_Machine) { let _: String = v.id; let _: String = v.name; let _: String = v.pool; let _: String = v.size; let _: Power = v.power; let _: Option<String> = v.set; }
fn machines_Machine__Literal(v: machines_Machine) { let _: machines_Machine = machines_Machine { id: any(), name: any(), pool: any(), size: any(), power: any(), set: any() }; }
fn machines_Machine__scale_set_to_grow<'this>(a0: &'this machines_Machine) -> Option<&'this str> { <machines_Machine>::scale_set_to_grow(a0) }
fn machines_Machine__scale_set_to_retry<'this>(a0: &'this machines_Machine) -> Option<&'this str> { <machines_Machine>::scale_set_to_retry(a0) }
fn machines_Machine__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<machines_Machine>(); }
fn MachineOptions__Fields(v: MachineOptions) { let _: BTreeMap<String, PoolSize> = v.pools; let _: BTreeMap<String, f64> = v.prices; let _: Option<f64> = v.budget; let _: Duration = v.idle_timeout; }
fn MachineOptions__Literal(v: MachineOptions) { let _: MachineOptions = MachineOptions { pools: any(), prices: any(), budget: any(), idle_timeout: any() }; }
fn MachineOptions__price(a0: &MachineOptions, a1: &str) -> f64 { <MachineOptions>::price(a0, a1) }
fn MachineOptions__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<MachineOptions>(); }
fn Order__Variants(v: Order) { [v, Order::Start(any::<machines_Machine>()), Order::Stop(any::<machines_Machine>())]; }
fn Order__Match(v: Order) { let (Order::Start { .. } | Order::Stop { .. }) = v; }
fn Order__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Order>(); }
fn Orders__Fields(v: Orders) { let _: Vec<Order> = v.machines; let _: Vec<resource_Request> = v.writes; }
fn Orders__Literal(v: Orders) { let _: Orders = Orders { machines: any(), writes: any() }; }
fn Orders__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Orders>(); }
fn machines_PendingPods__update(a0: &mut machines_PendingPods, a1: &ObjectKey, a2: Option<&Pod>) { <machines_PendingPods>::update(a0, a1, a2) }
fn machines_PendingPods__count(a0: &machines_PendingPods) -> usize { <machines_PendingPods>::count(a0) }
fn machines_PendingPods__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<machines_PendingPods>(); }
fn PoolSize__Fields(v: PoolSize) { let _: usize = v.min; let _: usize = v.max; }
fn PoolSize__Literal(v: PoolSize) { let _: PoolSize = PoolSize { min: any(), max: any() }; }
fn PoolSize__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<PoolSize>(); }
fn Power__Variants(v: Power) { [v, Power::On, Power::Stopping, Power::Off, Power::Awaited, Power::Placeholder]; }
fn Power__Match(v: Power) { let (Power::On { .. } | Power::Stopping { .. } | Power::Off { .. } | Power::Awaited { .. } | Power::Placeholder { .. }) = v; }
fn Power__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Power>(); }
fn SizeCosts__Fields(v: SizeCosts) { let _: usize = v.running; let _: f64 = v.hours; let _: f64 = v.cost; let _: f64 = v.price; }
fn SizeCosts__Literal(v: SizeCosts) { let _: SizeCosts = SizeCosts { running: any(), hours: any(), cost: any(), price: any() }; }
fn SizeCosts__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<SizeCosts>(); }
fn StartAnswer__Variants(v: StartAnswer) { [v, StartAnswer::Yes, StartAnswer::NoCapacity(any::<String>()), StartAnswer::StartsLater(any::<String>()), StartAnswer::Failed(any::<String>())]; }
fn StartAnswer__Match(v: StartAnswer) { let (StartAnswer::Yes { .. } | StartAnswer::NoCapacity { .. } | StartAnswer::StartsLater { .. } | StartAnswer::Failed { .. }) = v; }
fn StartAnswer__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<StartAnswer>(); }
fn control_machines_delete_node(a0: &Cache, a1: &ObjectKey, a2: Timestamp, a3: &mut dyn RngCore) -> Vec<resource_Request> { kagero::control::machines::delete_node(a0, a1, a2, a3) }
fn control_machines_machine_id(a0: &v1_Node) -> Option<&String> { kagero::control::machines::machine_id(a0) }
fn control_machines_unready_nodes(a0: &Cache, a1: Timestamp) -> Vec<(ObjectKey, String, String)> { kagero::control::machines::unready_nodes(a0, a1) }
fn control_replica_set_WRITER() { let _: *const resource_Writer = const { &kagero::control::replica_set::WRITER }; }
fn control_replica_set_failure_condition_patch(a0: &Cache, a1: &resource_Request, a2: &resource_Status, a3: Timestamp) -> Option<resource_Request> { kagero::control::replica_set::failure_condition_patch(a0, a1, a2, a3) }
fn EphemeralVolumes__Literal(v: EphemeralVolumes) { let _: EphemeralVolumes = EphemeralVolumes; }
fn EphemeralVolumes__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<EphemeralVolumes>(); }
fn VolumeClaims__Literal(v: VolumeClaims) { let _: VolumeClaims = VolumeClaims; }
fn VolumeClaims__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<VolumeClaims>(); }
fn Volumes__Literal(v: Volumes) { let _: Volumes = Volumes; }
fn Volumes__Traits() { fn has<U: ?Sized + Controller + Default + Debug + Send + Sync + Unpin>() {} has::<Volumes>(); }
fn Reconcile__apply_outcome<This>(a0: &mut This, a1: &control_Outcome) where This: Reconcile { <This as Reconcile>::apply_outcome(a0, a1) }
fn Reconcile__reconcile<This>(a0: &mut This, a1: &dyn Controller, a2: &ObjectKey) -> bool where This: Reconcile { <This as Reconcile>::reconcile(a0, a1, a2) }
fn Reconcile__settle<This>(a0: &mut This, a1: &[&dyn Controller]) where This: Reconcile { <This as Reconcile>::settle(a0, a1) }
fn Reconcile__Impl() { struct Own<T>(T); impl<This> Reconcile for Own<(This,)> { fn apply_outcome(self: &mut Self, _: &control_Outcome) { any() } fn reconcile(self: &mut Self, _: &dyn Controller, _: &ObjectKey) -> bool { any() } fn settle(self: &mut Self, _: &[&dyn Controller]) { any() } } }
fn Reconcile__Dyn(_: &dyn Reconcile) {}
fn World__Fields(v: World) { let _: Cache = v.cache; let _: Timestamp = v.now; let _: StdRng = v.entropy; let _: Vec<String> = v.events; }
fn World__new() -> World { <World>::new() }
fn World__view(a0: &World) -> View { <World>::view(a0) }
fn World__create(a0: &mut World, a1: &str, a2: Value) -> String { <World>::create(a0, a1, a2) }
fn World__patch(a0: &mut World, a1: &str, a2: Value) { <World>::patch(a0, a1, a2) }
fn World__delete(a0: &mut World, a1: &str, a2: &str) { <World>::delete(a0, a1, a2) }
fn World__get(a0: &World, a1: &str) -> Option<Value> { <World>::get(a0, a1) }
fn World__merge(a0: &mut World, a1: &str, a2: Value) { <World>::merge(a0, a1, a2) }
fn World__remove(a0: &mut World, a1: &str) { <World>::remove(a0, a1) }
fn World__submit(a0: &mut World, a1: &resource_Request) { <World>::submit(a0, a1) }
fn World__advance_clock(a0: &mut World, a1: Duration) { <World>::advance_clock(a0, a1) }
fn World__cluster_scoped_names<T>(a0: &World) -> Vec<String> where T: Cached { <World>::cluster_scoped_names::<T>(a0) }
fn World__names<T>(a0: &World) -> Vec<String> where T: Cached { <World>::names::<T>(a0) }
fn World__run_pod(a0: &mut World, a1: &str, a2: &str) { <World>::run_pod(a0, a1, a2) }
fn World__run_pods(a0: &mut World) { <World>::run_pods(a0) }
fn World__remove_terminating_pods(a0: &mut World) { <World>::remove_terminating_pods(a0) }
fn World__pods(a0: &World) -> Vec<(ObjectKey, Arc<Pod>)> { <World>::pods(a0) }
fn World__Traits() { fn has<U: ?Sized + Default + Send + Sync + Unpin>() {} has::<World>(); }
fn control_world_all_keys_of(a0: &dyn Controller, a1: &Cache) -> BTreeSet<ObjectKey> { kagero::control::world::all_keys_of(a0, a1) }
fn control_world_key(a0: &str) -> ObjectKey { kagero::control::world::key(a0) }
fn control_world_template(a0: &Value, a1: &str) -> Value { kagero::control::world::template(a0, a1) }
fn AcmeHttp__new() -> result_Result<AcmeHttp, instant_acme_Error> { <AcmeHttp>::new() }
fn AcmeHttp__Traits() { fn has<U: ?Sized + HttpClient + Clone + Send + Sync + Unpin>() {} has::<AcmeHttp>(); }
fn env_allocator_release_memory() { kagero::env::allocator::release_memory() }
async fn env_allocator_release_memory_loop() { kagero::env::allocator::release_memory_loop().await }
fn AuditLevel__Variants(v: AuditLevel) { [v, AuditLevel::Writes, AuditLevel::All]; }
fn AuditLevel__Match(v: AuditLevel) { let (AuditLevel::Writes { .. } | AuditLevel::All { .. }) = v; }
fn AuditLevel__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<AuditLevel>(); }
fn AuditLog__Fields(v: AuditLog) { let _: AuditLevel = v.level; }
fn AuditLog__new(a0: AuditLevel, a1: impl io_Write + Send + 'static) -> AuditLog { <AuditLog>::new(a0, a1) }
fn AuditLog__write_anonymous(a0: &AuditLog, a1: Value, a2: Duration) { <AuditLog>::write_anonymous(a0, a1, a2) }
fn AuditLog__write(a0: &AuditLog, a1: Value) { <AuditLog>::write(a0, a1) }
fn AuditLog__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<AuditLog>(); }
fn Bucket__open(a0: &str) -> result_Result<Bucket, BucketError> { <Bucket>::open(a0) }
fn Bucket__Traits() { fn has<U: ?Sized + objects_Objects + Send + Sync + Unpin>() {} has::<Bucket>(); }
fn BucketError__Variants(v: BucketError) { [v, BucketError::Url(any::<String>()), BucketError::NoFolder(any::<String>()), BucketError::Client(any::<object_store_Error>())]; }
fn BucketError__Match(v: BucketError) { let (BucketError::Url { .. } | BucketError::NoFolder { .. } | BucketError::Client { .. }) = v; }
fn BucketError__Traits() { fn has<U: ?Sized + From<object_store_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<BucketError>(); }
async fn env_bucket_check(a0: &dyn objects_Objects) -> result_Result<(), ObjectsError> { kagero::env::bucket::check(a0).await }
async fn env_bucket_check_until_fine(a0: Rc<dyn objects_Objects>) { kagero::env::bucket::check_until_fine(a0).await }
fn env_bucket_parse(a0: &str) -> result_Result<Url, BucketError> { kagero::env::bucket::parse(a0) }
fn Checkpoint__put<This>(a0: &This, a1: &[u8]) -> io_Result<()> where This: Checkpoint { <This as Checkpoint>::put(a0, a1) }
fn Checkpoint__get<This>(a0: &This) -> Option<Vec<u8>> where This: Checkpoint { <This as Checkpoint>::get(a0) }
fn Checkpoint__Impl() { struct Own<T>(T); impl<This> Checkpoint for Own<(This,)> { fn put(self: &Self, _: &[u8]) -> io_Result<()> { any() } fn get(self: &Self) -> Option<Vec<u8>> { any() } } }
fn Checkpoint__Dyn(_: &dyn Checkpoint) {}
fn FileCheckpoint__new(a0: PathBuf) -> FileCheckpoint { <FileCheckpoint>::new(a0) }
fn FileCheckpoint__Traits() { fn has<U: ?Sized + Checkpoint + Clone + Debug + Send + Sync + Unpin>() {} has::<FileCheckpoint>(); }
fn NoCheckpoint__Literal(v: NoCheckpoint) { let _: NoCheckpoint = NoCheckpoint; }
fn NoCheckpoint__Traits() { fn has<U: ?Sized + Checkpoint + Clone + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<NoCheckpoint>(); }
fn Clock__now<This>(a0: &This) -> Duration where This: Clock { <This as Clock>::now(a0) }
fn Clock__wall_time<This>(a0: &This) -> Timestamp where This: Clock { <This as Clock>::wall_time(a0) }
fn Clock__since_boot<This>(a0: &This) -> Duration where This: Clock { <This as Clock>::since_boot(a0) }
fn Clock__portable<This>(a0: &This) -> Option<Portable<dyn Clock>> where This: Clock { <This as Clock>::portable(a0) }
fn Clock__Impl() { struct Own<T>(T); impl<This> Clock for Own<(This,)> { fn now(self: &Self) -> Duration { any() } fn wall_time(self: &Self) -> Timestamp { any() } fn since_boot(self: &Self) -> Duration { any() } } }
fn Clock__Dyn(_: &dyn Clock) {}
fn SystemClock__new() -> SystemClock { <SystemClock>::new() }
fn SystemClock__Traits() { fn has<U: ?Sized + Clock + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<SystemClock>(); }
fn Cloud__notice<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Option<Notice>, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait { <This as Cloud>::notice(a0) }
fn Cloud__instance_status<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 str) -> Pin<Box<dyn Future<Output = result_Result<InstanceStatus, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as Cloud>::instance_status(a0, a1, a2) }
fn Cloud__acknowledge<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<(), CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait { <This as Cloud>::acknowledge(a0) }
fn Cloud__registry_login<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<Option<RegistryLogin>, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Cloud>::registry_login(a0, a1) }
fn Cloud__public_addresses<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Option<Vec<IpAddr>>, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait { <This as Cloud>::public_addresses(a0) }
fn Cloud__machines<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Option<Vec<machines_Machine>>, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait { <This as Cloud>::machines(a0) }
fn Cloud__start<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 machines_Machine) -> Pin<Box<dyn Future<Output = result_Result<StartAnswer, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Cloud>::start(a0, a1) }
fn Cloud__stop<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 machines_Machine) -> Pin<Box<dyn Future<Output = result_Result<(), CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Cloud>::stop(a0, a1) }
fn Cloud__start_all<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 [machines_Machine]) -> Pin<Box<dyn Future<Output = Vec<StartAnswer>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Cloud>::start_all(a0, a1) }
fn Cloud__stop_all<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 [machines_Machine]) -> Pin<Box<dyn Future<Output = Vec<result_Result<(), CloudError>>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Cloud>::stop_all(a0, a1) }
fn Cloud__permissions<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Vec<Permission>, CloudError>> + 'async_trait>> where This: Cloud, This: 'async_trait, 'life0: 'async_trait { <This as Cloud>::permissions(a0) }
fn Cloud__Impl() { struct Own<T>(T); impl<This> Cloud for Own<(This,)> { fn notice<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = result_Result<Option<Notice>, CloudError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn instance_status<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 str) -> Pin<Box<dyn Future<Output = result_Result<InstanceStatus, CloudError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } } }
fn Cloud__Dyn(_: &dyn Cloud) {}
fn CloudError__Fields(v: CloudError) { let _: String = v.0; }
fn CloudError__Literal(v: CloudError) { let _: CloudError = CloudError(any()); }
fn CloudError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<CloudError>(); }
fn FromOutside__new(a0: Web, a1: Provider, a2: &dyn Fn(&str) -> Option<String>, a3: Rc<dyn Clock>) -> result_Result<FromOutside, CloudError> { <FromOutside>::new(a0, a1, a2, a3) }
fn FromOutside__Traits() { fn has<U: ?Sized + Cloud + Unpin>() {} has::<FromOutside>(); }
fn InstanceStatus__Variants(v: InstanceStatus) { [v, InstanceStatus::Unknown, InstanceStatus::Exists, InstanceStatus::Stopped, InstanceStatus::Deleted]; }
fn InstanceStatus__Match(v: InstanceStatus) { let (InstanceStatus::Unknown { .. } | InstanceStatus::Exists { .. } | InstanceStatus::Stopped { .. } | InstanceStatus::Deleted { .. }) = v; }
fn InstanceStatus__is_dead(a0: InstanceStatus) -> bool { <InstanceStatus>::is_dead(a0) }
fn InstanceStatus__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<InstanceStatus>(); }
fn NoCloud__Literal(v: NoCloud) { let _: NoCloud = NoCloud; }
fn NoCloud__Traits() { fn has<U: ?Sized + Cloud + Clone + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<NoCloud>(); }
fn Notice__Variants(v: Notice) { [v, Notice::Termination { within: any::<Duration>() }, Notice::AtRisk]; }
fn Notice__Match(v: Notice) { let (Notice::Termination { .. } | Notice::AtRisk { .. }) = v; }
fn Notice__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Notice>(); }
fn env_cloud_POOL_TAG() { let _: *const &str = const { &kagero::env::cloud::POOL_TAG }; }
fn Permission__Fields(v: Permission) { let _: String = v.name; let _: bool = v.is_granted; }
fn Permission__Literal(v: Permission) { let _: Permission = Permission { name: any(), is_granted: any() }; }
fn Permission__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Permission>(); }
fn RegistryLogin__Alias(v: RegistryLogin) { let _: (String, String) = v; }
fn RequestHandler__Alias(v: RequestHandler) { let _: Rc<dyn Fn(http_Request<Bytes>) -> LocalBoxFuture<'static, Response<Bytes>>> = v; }
fn Web__new() -> result_Result<Web, CloudError> { <Web>::new() }
fn Web__without_network(a0: RequestHandler) -> result_Result<Web, CloudError> { <Web>::without_network(a0) }
fn Web__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Web>(); }
fn ConnectionGuard__Traits() { fn has<U: ?Sized + Unpin>() {} has::<ConnectionGuard>(); }
fn ConnectionLimiter__new(a0: usize) -> ConnectionLimiter { <ConnectionLimiter>::new(a0) }
fn ConnectionLimiter__with_kept_per_address(a0: ConnectionLimiter, a1: usize) -> ConnectionLimiter { <ConnectionLimiter>::with_kept_per_address(a0, a1) }
fn ConnectionLimiter__register(a0: &ConnectionLimiter, a1: IpAddr, a2: AbortHandle) -> ConnectionGuard { <ConnectionLimiter>::register(a0, a1, a2) }
fn ConnectionLimiter__admit<F>(a0: &ConnectionLimiter, a1: IpAddr, a2: F) -> impl Future<Output = Option<<F as Future>::Output>> + use<F> where F: Future { <ConnectionLimiter>::admit::<F>(a0, a1, a2) }
fn ConnectionLimiter__count_from(a0: &ConnectionLimiter, a1: IpAddr) -> usize { <ConnectionLimiter>::count_from(a0, a1) }
fn ConnectionLimiter__has_room(a0: &ConnectionLimiter) -> bool { <ConnectionLimiter>::has_room(a0) }
fn ConnectionLimiter__Traits() { fn has<U: ?Sized + Unpin>() {} has::<ConnectionLimiter>(); }
fn AllowRule__Fields(v: AllowRule) { let _: Peers = v.peers; let _: BTreeSet<PortRange> = v.ports; }
fn AllowRule__Literal(v: AllowRule) { let _: AllowRule = AllowRule { peers: any(), ports: any() }; }
fn AllowRule__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<AllowRule>(); }
fn Backends__Fields(v: Backends) { let _: BTreeSet<Endpoint> = v.endpoints; let _: bool = v.sticky; }
fn Backends__Literal(v: Backends) { let _: Backends = Backends { endpoints: any(), sticky: any() }; }
fn Backends__slot_count(a0: &Backends) -> usize { <Backends>::slot_count(a0) }
fn Backends__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Backends>(); }
fn data_plane_Binding__Fields(v: data_plane_Binding) { let _: Option<IpAddr> = v.address; let _: Protocol = v.protocol; let _: u16 = v.port; }
fn data_plane_Binding__Literal(v: data_plane_Binding) { let _: data_plane_Binding = data_plane_Binding { address: any(), protocol: any(), port: any() }; }
fn data_plane_Binding__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<data_plane_Binding>(); }
fn DataPlane__update_services<'life0, 'async_trait, This>(a0: &'life0 This, a1: ServiceChanges) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::update_services(a0, a1) }
fn DataPlane__update_restricted_services<'life0, 'async_trait, This>(a0: &'life0 This, a1: ServiceChanges, a2: Restrictions) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::update_restricted_services(a0, a1, a2) }
fn DataPlane__machine_addresses<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = Option<Vec<IpAddr>>> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::machine_addresses(a0) }
fn DataPlane__update_names<'life0, 'async_trait, This>(a0: &'life0 This, a1: NameChanges) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::update_names(a0, a1) }
fn DataPlane__update_other_names<'life0, 'async_trait, This>(a0: &'life0 This, a1: Vec<NameUpdate>) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::update_other_names(a0, a1) }
fn DataPlane__set_routes<'life0, 'async_trait, This>(a0: &'life0 This, a1: MachineRoutes) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::set_routes(a0, a1) }
fn DataPlane__set_policies<'life0, 'async_trait, This>(a0: &'life0 This, a1: Option<PodPolicies>) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::set_policies(a0, a1) }
fn DataPlane__wait_for_policies<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: DataPlane, This: 'async_trait, 'life0: 'async_trait { <This as DataPlane>::wait_for_policies(a0) }
fn DataPlane__info<This>(a0: &This) -> PodNetworkInfo where This: DataPlane { <This as DataPlane>::info(a0) }
fn DataPlane__problems<This>(a0: &This) -> watch_Receiver<Problems> where This: DataPlane { <This as DataPlane>::problems(a0) }
fn DataPlane__Impl() { struct Own<T>(T); impl<This> DataPlane for Own<(This,)> { fn update_services<'life0, 'async_trait>(self: &'life0 Self, _: ServiceChanges) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn update_names<'life0, 'async_trait>(self: &'life0 Self, _: NameChanges) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn set_routes<'life0, 'async_trait>(self: &'life0 Self, _: MachineRoutes) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn set_policies<'life0, 'async_trait>(self: &'life0 Self, _: Option<PodPolicies>) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn wait_for_policies<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn problems(self: &Self) -> watch_Receiver<Problems> { any() } } }
fn DataPlane__Dyn(_: &dyn DataPlane) {}
fn KernelDataPlane__is_in_use() -> bool { <KernelDataPlane>::is_in_use() }
fn KernelDataPlane__start(a0: KernelOptions, a1: watch_Receiver<Option<Gateway>>, a2: DnsRecords) -> io_Result<KernelDataPlane> { <KernelDataPlane>::start(a0, a1, a2) }
fn KernelDataPlane__relay(a0: &KernelDataPlane, a1: watch_Receiver<Option<String>>) { <KernelDataPlane>::relay(a0, a1) }
fn KernelDataPlane__Traits() { fn has<U: ?Sized + DataPlane + Send + Sync + Unpin>() {} has::<KernelDataPlane>(); }
fn KernelOptions__Fields(v: KernelOptions) { let _: Ranges = v.pods; let _: Ranges = v.services; let _: PodNetworkMode = v.mode; let _: RouteOptions = v.routes; let _: Upstream = v.upstream; }
fn KernelOptions__Literal(v: KernelOptions) { let _: KernelOptions = KernelOptions { pods: any(), services: any(), mode: any(), routes: any(), upstream: any() }; }
fn KernelOptions__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<KernelOptions>(); }
fn MachineRoutes__Alias(v: MachineRoutes) { let _: PeerRanges = v; }
fn NameChanges__Alias(v: NameChanges) { let _: BTreeMap<ServiceName, Option<DnsService>> = v; }
fn NoDataPlane__Literal(v: NoDataPlane) { let _: NoDataPlane = NoDataPlane; }
fn NoDataPlane__Traits() { fn has<U: ?Sized + DataPlane + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<NoDataPlane>(); }
fn env_data_plane_OVERLAY_PORT() { let _: *const u16 = const { &kagero::env::data_plane::OVERLAY_PORT }; }
fn Peers__Variants(v: Peers) { [v, Peers::All, Peers::Pods(any::<Arc<BTreeSet<IpAddr>>>()), Peers::Block { range: any::<kagero_pod_network_Range>(), except: any::<BTreeSet<kagero_pod_network_Range>>() }]; }
fn Peers__Match(v: Peers) { let (Peers::All { .. } | Peers::Pods { .. } | Peers::Block { .. }) = v; }
fn Peers__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<Peers>(); }
fn PodPolicies__Alias(v: PodPolicies) { let _: BTreeMap<IpAddr, PodPolicy> = v; }
fn PodPolicy__Fields(v: PodPolicy) { let _: Option<BTreeSet<AllowRule>> = v.ingress; let _: Option<BTreeSet<AllowRule>> = v.egress; }
fn PodPolicy__Literal(v: PodPolicy) { let _: PodPolicy = PodPolicy { ingress: any(), egress: any() }; }
fn PodPolicy__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<PodPolicy>(); }
fn PortRange__Fields(v: PortRange) { let _: Protocol = v.protocol; let _: u16 = v.first; let _: u16 = v.last; }
fn PortRange__Literal(v: PortRange) { let _: PortRange = PortRange { protocol: any(), first: any(), last: any() }; }
fn PortRange__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<PortRange>(); }
fn Problems__Alias(v: Problems) { let _: BTreeMap<&'static str, String> = v; }
fn Protocol__Variants(v: Protocol) { [v, Protocol::Tcp, Protocol::Udp, Protocol::Sctp]; }
fn Protocol__Match(v: Protocol) { let (Protocol::Tcp { .. } | Protocol::Udp { .. } | Protocol::Sctp { .. }) = v; }
const fn Protocol__number(a0: Protocol) -> u8 { <Protocol>::number(a0) }
const fn Protocol__from_number(a0: u8) -> Option<Protocol> { <Protocol>::from_number(a0) }
fn Protocol__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<Protocol>(); }
fn ServiceChanges__Alias(v: ServiceChanges) { let _: BTreeMap<data_plane_Binding, Backends> = v; }
fn env_data_plane_WIREGUARD_PORT() { let _: *const u16 = const { &kagero::env::data_plane::WIREGUARD_PORT }; }
fn DockerOptions__Fields(v: DockerOptions) { let _: String = v.scope; let _: PathBuf = v.run_dir; let _: PathBuf = v.data_dir; let _: docker_Program = v.program; let _: Vec<String> = v.pause_args; let _: bool = v.use_pod_network; let _: bool = v.over_ipv6; }
fn DockerOptions__Literal(v: DockerOptions) { let _: DockerOptions = DockerOptions { scope: any(), run_dir: any(), data_dir: any(), program: any(), pause_args: any(), use_pod_network: any(), over_ipv6: any() }; }
fn DockerOptions__new(a0: &str, a1: &Path, a2: &Path) -> io_Result<DockerOptions> { <DockerOptions>::new(a0, a1, a2) }
fn DockerOptions__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<DockerOptions>(); }
async fn DockerRuntime__run_helper(a0: &DockerRuntime, a1: Vec<String>) -> result_Result<(), SandboxError> { <DockerRuntime>::run_helper(a0, a1).await }
async fn DockerRuntime__ensure_self_image(a0: &DockerRuntime, a1: &str, a2: &[String]) -> result_Result<String, PullError> { <DockerRuntime>::ensure_self_image(a0, a1, a2).await }
async fn DockerRuntime__tag_image(a0: &DockerRuntime, a1: &str, a2: &str, a3: &str) -> result_Result<(), PullError> { <DockerRuntime>::tag_image(a0, a1, a2, a3).await }
async fn DockerRuntime__connect(a0: DockerOptions) -> result_Result<DockerRuntime, VersionError> { <DockerRuntime>::connect(a0).await }
async fn DockerRuntime__ensure_pause_image(a0: &DockerRuntime) -> result_Result<String, PullError> { <DockerRuntime>::ensure_pause_image(a0).await }
fn DockerRuntime__Traits() { fn has<U: ?Sized + ContainerRuntime + Unpin>() {} has::<DockerRuntime>(); }
fn docker_Program__current() -> io_Result<docker_Program> { <docker_Program>::current() }
fn docker_Program__statically_linked(a0: impl Into<PathBuf>) -> docker_Program { <docker_Program>::statically_linked(a0) }
fn docker_Program__path_in_image(a0: &docker_Program) -> String { <docker_Program>::path_in_image(a0) }
fn docker_Program__package(a0: docker_Program) -> result_Result<Package, ImageError> { <docker_Program>::package(a0) }
fn docker_Program__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<docker_Program>(); }
fn env_docker_can_use_pod_network() -> bool { kagero::env::docker::can_use_pod_network() }
fn env_docker_is_engine_local() -> bool { kagero::env::docker::is_engine_local() }
fn Entropy__from_system() -> Entropy { <Entropy>::from_system() }
fn Entropy__from_seed(a0: u64) -> Entropy { <Entropy>::from_seed(a0) }
fn Entropy__bytes<const N: usize>(a0: &Entropy) -> [u8; N] { <Entropy>::bytes::<N>(a0) }
fn Entropy__fork(a0: &Entropy) -> StdRng { <Entropy>::fork(a0) }
fn Entropy__Traits() { fn has<U: ?Sized + RngCore + Clone + From<StdRng> + Debug + Unpin>() {} has::<Entropy>(); }
fn AttachSpec__Fields(v: AttachSpec) { let _: bool = v.stdin; let _: bool = v.stdin_once; let _: bool = v.terminal; }
fn AttachSpec__Literal(v: AttachSpec) { let _: AttachSpec = AttachSpec { stdin: any(), stdin_once: any(), terminal: any() }; }
fn AttachSpec__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<AttachSpec>(); }
fn CommandIo__Fields(v: CommandIo) { let _: Option<Box<dyn AsyncWrite + Unpin>> = v.stdin; let _: Option<Box<dyn AsyncRead + Unpin>> = v.stdout; let _: Option<Box<dyn AsyncRead + Unpin>> = v.stderr; let _: Option<Box<dyn Fn(TerminalSize)>> = v.resize; }
fn CommandIo__Literal(v: CommandIo) { let _: CommandIo = CommandIo { stdin: any(), stdout: any(), stderr: any(), resize: any() }; }
fn CommandIo__connect(a0: CommandIo, a1: impl Future<Output = result_Result<i32, ExecError>> + 'static) -> Exec { <CommandIo>::connect(a0, a1) }
fn CommandIo__connect_until_eof(a0: CommandIo) -> Exec { <CommandIo>::connect_until_eof(a0) }
fn CommandIo__Traits() { fn has<U: ?Sized + Unpin>() {} has::<CommandIo>(); }
fn env_exec_EXEC_PIECES_MAX() { let _: *const usize = const { &kagero::env::exec::EXEC_PIECES_MAX }; }
fn Exec__Fields(v: Exec) { let _: Option<mpsc_Sender<Bytes>> = v.stdin; let _: Option<watch_Sender<TerminalSize>> = v.size; let _: mpsc_Receiver<ExecOutput> = v.output; }
fn Exec__Literal(v: Exec) { let _: Exec = Exec { stdin: any(), size: any(), output: any() }; }
fn Exec__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Exec>(); }
fn ExecError__Variants(v: ExecError) { [v, ExecError::NotRunning(any::<String>()), ExecError::Command(any::<String>()), ExecError::Unreachable(any::<String>()), ExecError::Unsupported(any::<String>()), ExecError::Engine(any::<String>())]; }
fn ExecError__Match(v: ExecError) { let (ExecError::NotRunning { .. } | ExecError::Command { .. } | ExecError::Unreachable { .. } | ExecError::Unsupported { .. } | ExecError::Engine { .. }) = v; }
fn ExecError__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ExecError>(); }
fn ExecOutput__Variants(v: ExecOutput) { [v, ExecOutput::Stdout(any::<Bytes>()), ExecOutput::Stderr(any::<Bytes>()), ExecOutput::Ended(any::<result_Result<i32, ExecError>>())]; }
fn ExecOutput__Match(v: ExecOutput) { let (ExecOutput::Stdout { .. } | ExecOutput::Stderr { .. } | ExecOutput::Ended { .. }) = v; }
fn ExecOutput__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ExecOutput>(); }
fn ExecSpec__Fields(v: ExecSpec) { let _: Vec<String> = v.command; let _: bool = v.stdin; let _: bool = v.terminal; }
fn ExecSpec__Literal(v: ExecSpec) { let _: ExecSpec = ExecSpec { command: any(), stdin: any(), terminal: any() }; }
fn ExecSpec__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<ExecSpec>(); }
fn TerminalSize__Fields(v: TerminalSize) { let _: u16 = v.rows; let _: u16 = v.columns; }
fn TerminalSize__Literal(v: TerminalSize) { let _: TerminalSize = TerminalSize { rows: any(), columns: any() }; }
fn TerminalSize__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<TerminalSize>(); }
fn env_exec_exec_from_stream(a0: BoxStream) -> Exec { kagero::env::exec::exec_from_stream(a0) }
fn env_exec_forward_stdin(a0: impl AsyncWrite + Unpin + 'static) -> (mpsc_Sender<Bytes>, oneshot_Receiver<()>) { kagero::env::exec::forward_stdin(a0) }
fn FairTasks__start() -> FairTasks { <FairTasks>::start() }
fn FairTasks__spawn(a0: &FairTasks, a1: TaskFlow, a2: impl Future<Output = ()> + 'static) { <FairTasks>::spawn(a0, a1, a2) }
fn FairTasks__Traits() { fn has<U: ?Sized + Unpin>() {} has::<FairTasks>(); }
fn TaskFlow__new(a0: &str) -> TaskFlow { <TaskFlow>::new(a0) }
fn TaskFlow__set(a0: &TaskFlow, a1: &str) { <TaskFlow>::set(a0, a1) }
fn TaskFlow__name(a0: &TaskFlow) -> Arc<str> { <TaskFlow>::name(a0) }
fn TaskFlow__Traits() { fn has<U: ?Sized + Clone + Default + Unpin>() {} has::<TaskFlow>(); }
fn env_frames_BACKOFF_MS_MAX() { let _: *const u64 = const { &kagero::env::frames::BACKOFF_MS_MAX }; }
fn Backoff__next_delay(a0: &mut Backoff, a1: &mut dyn RngCore) -> Duration { <Backoff>::next_delay(a0, a1) }
fn Backoff__reset(a0: &mut Backoff) { <Backoff>::reset(a0) }
fn Backoff__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Backoff>(); }
fn Budget__of(a0: &memory_Memory) -> Budget { <Budget>::of(a0) }
fn Budget__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Unpin>() {} has::<Budget>(); }
fn ConnectionError__Variants(v: ConnectionError) { [v, ConnectionError::Gone(any::<ErrorKind>()), ConnectionError::Silent(any::<Duration>()), ConnectionError::TooLarge { bytes: any::<usize>(), max: any::<usize>() }, ConnectionError::WrongProtocol, ConnectionError::Incompatible(any::<Incompatibility>()), ConnectionError::OverBudget, ConnectionError::Decode(any::<String>()), ConnectionError::Encode(any::<String>()), ConnectionError::Io(any::<String>())]; }
fn ConnectionError__Match(v: ConnectionError) { let (ConnectionError::Gone { .. } | ConnectionError::Silent { .. } | ConnectionError::TooLarge { .. } | ConnectionError::WrongProtocol { .. } | ConnectionError::Incompatible { .. } | ConnectionError::OverBudget { .. } | ConnectionError::Decode { .. } | ConnectionError::Encode { .. } | ConnectionError::Io { .. }) = v; }
fn ConnectionError__is_gone(a0: &ConnectionError) -> bool { <ConnectionError>::is_gone(a0) }
fn ConnectionError__is_protocol_error(a0: &ConnectionError) -> bool { <ConnectionError>::is_protocol_error(a0) }
fn ConnectionError__is_incompatible(a0: &ConnectionError) -> bool { <ConnectionError>::is_incompatible(a0) }
fn ConnectionError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + From<io_Error> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ConnectionError>(); }
fn env_frames_FIRST_BACKOFF_MS_MAX() { let _: *const u64 = const { &kagero::env::frames::FIRST_BACKOFF_MS_MAX }; }
fn env_frames_FRAME_BYTES_MAX() { let _: *const usize = const { &kagero::env::frames::FRAME_BYTES_MAX }; }
fn env_frames_HEARTBEAT_MS() { let _: *const u64 = const { &kagero::env::frames::HEARTBEAT_MS }; }
fn env_frames_HELLO_BYTES_MAX() { let _: *const usize = const { &kagero::env::frames::HELLO_BYTES_MAX }; }
fn env_frames_HELLO_MS_MAX() { let _: *const u64 = const { &kagero::env::frames::HELLO_MS_MAX }; }
fn Inbox__limit_frame_size<R>(a0: &mut Inbox<R>, a1: usize) { <Inbox<R>>::limit_frame_size(a0, a1) }
fn Inbox__limit_values<R>(a0: &mut Inbox<R>, a1: usize) { <Inbox<R>>::limit_values(a0, a1) }
async fn Inbox__next<R>(a0: &mut Inbox<R>) -> Option<result_Result<R, ConnectionError>> where R: DeserializeOwned { <Inbox<R>>::next(a0).await }
fn Inbox__Traits<R>() where  { fn has<R>() where Inbox<R>: Debug + Unpin,  {} has::<R>(); }
fn Inbox__Traits1<R>() where R: DeserializeOwned { fn has<R>() where Inbox<R>: stream_Stream<Item = result_Result<R, ConnectionError>>, R: DeserializeOwned {} has::<R>(); }
fn Incompatibility__Fields(v: Incompatibility) { let _: String = v.theirs; let _: String = v.ours; }
fn Incompatibility__Literal(v: Incompatibility) { let _: Incompatibility = Incompatibility { theirs: any(), ours: any() }; }
fn Incompatibility__of_messages(a0: u32, a1: u32) -> Incompatibility { <Incompatibility>::of_messages(a0, a1) }
fn Incompatibility__log_once(a0: &Incompatibility, a1: impl Display) { <Incompatibility>::log_once(a0, a1) }
async fn Incompatibility__refuse(a0: Incompatibility, a1: &mut BoxStream) -> ConnectionError { <Incompatibility>::refuse(a0, a1).await }
fn Incompatibility__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<Incompatibility>(); }
fn env_frames_MESSAGE_DEPTH_MAX() { let _: *const usize = const { &kagero::env::frames::MESSAGE_DEPTH_MAX }; }
fn env_frames_MESSAGE_VALUES_MAX() { let _: *const usize = const { &kagero::env::frames::MESSAGE_VALUES_MAX }; }
fn env_frames_OUTBOX_BYTES_MAX() { let _: *const usize = const { &kagero::env::frames::OUTBOX_BYTES_MAX }; }
fn env_frames_OUTBOX_MESSAGES_MAX() { let _: *const usize = const { &kagero::env::frames::OUTBOX_MESSAGES_MAX }; }
fn env_frames_OUTBOX_READY_BYTES_MAX() { let _: *const usize = const { &kagero::env::frames::OUTBOX_READY_BYTES_MAX }; }
fn Outbox__relax<S>(a0: &Outbox<S>) { <Outbox<S>>::relax(a0) }
fn Outbox__allow_slowdown<S>(a0: &Outbox<S>) { <Outbox<S>>::allow_slowdown(a0) }
fn Outbox__slow_down<S>(a0: &Outbox<S>, a1: u32) { <Outbox<S>>::slow_down(a0, a1) }
fn Outbox__slowdown<S>(a0: &Outbox<S>) -> u32 { <Outbox<S>>::slowdown(a0) }
fn Outbox__is_closed<S>(a0: &Outbox<S>) -> bool { <Outbox<S>>::is_closed(a0) }
fn Outbox__send<S>(a0: &Outbox<S>, a1: &S) -> result_Result<(), SendError> where S: Serialize { <Outbox<S>>::send(a0, a1) }
async fn Outbox__send_when_ready<S>(a0: &Outbox<S>, a1: &S) -> result_Result<(), SendError> where S: Serialize { <Outbox<S>>::send_when_ready(a0, a1).await }
fn Outbox__Traits<S>() where  { fn has<S>() where Outbox<S>: Debug + Unpin,  {} has::<S>(); }
fn env_frames_SILENCE_MS_MAX() { let _: *const u64 = const { &kagero::env::frames::SILENCE_MS_MAX }; }
fn env_frames_SLOWDOWN_MAX() { let _: *const u32 = const { &kagero::env::frames::SLOWDOWN_MAX }; }
fn SendError__Variants(v: SendError) { [v, SendError::Full, SendError::Closed, SendError::TooLarge { bytes: any::<usize>() }, SendError::Encode(any::<String>())]; }
fn SendError__Match(v: SendError) { let (SendError::Full { .. } | SendError::Closed { .. } | SendError::TooLarge { .. } | SendError::Encode { .. }) = v; }
fn SendError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<SendError>(); }
fn frames_Timeouts__Fields(v: frames_Timeouts) { let _: Duration = v.heartbeat; let _: Duration = v.silence; }
fn frames_Timeouts__Literal(v: frames_Timeouts) { let _: frames_Timeouts = frames_Timeouts { heartbeat: any(), silence: any() }; }
fn frames_Timeouts__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<frames_Timeouts>(); }
fn env_frames_UNFINISHED_BYTES_MAX() { let _: *const usize = const { &kagero::env::frames::UNFINISHED_BYTES_MAX }; }
fn env_frames_open<S, R>(a0: BoxStream) -> (Outbox<S>, Inbox<R>) { kagero::env::frames::open::<S, R>(a0) }
fn env_frames_open_with_budget<S, R>(a0: BoxStream, a1: &Budget) -> (Outbox<S>, Inbox<R>) { kagero::env::frames::open_with_budget::<S, R>(a0, a1) }
async fn env_frames_probe_first_version(a0: &dyn Network, a1: &str) -> Option<Incompatibility> { kagero::env::frames::probe_first_version(a0, a1).await }
async fn env_frames_read_hello<H>(a0: &mut BoxStream) -> result_Result<H, ConnectionError> where H: DeserializeOwned { kagero::env::frames::read_hello::<H>(a0).await }
async fn env_frames_write_hello<H>(a0: &mut BoxStream, a1: &H) -> result_Result<(), ConnectionError> where H: Serialize { kagero::env::frames::write_hello::<H>(a0, a1).await }
fn GatewayListener__new(a0: Box<dyn Listener>, a1: Rc<dyn Network>, a2: watch_Receiver<Option<Gateway>>) -> io_Result<GatewayListener> { <GatewayListener>::new(a0, a1, a2) }
fn GatewayListener__Traits() { fn has<U: ?Sized + Listener + Unpin>() {} has::<GatewayListener>(); }
fn Hook__run<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 [(&'life2 str, String)]) -> Pin<Box<dyn Future<Output = io_Result<()>> + 'async_trait>> where This: Hook, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as Hook>::run(a0, a1) }
fn Hook__Impl() { struct Own<T>(T); impl<This> Hook for Own<(This,)> { fn run<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 [(&'life2 str, String)]) -> Pin<Box<dyn Future<Output = io_Result<()>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } } }
fn Hook__Dyn(_: &dyn Hook) {}
fn HookFile__open(a0: &Path) -> io_Result<HookFile> { <HookFile>::open(a0) }
fn HookFile__Traits() { fn has<U: ?Sized + Hook + Clone + Debug + Send + Sync + Unpin>() {} has::<HookFile>(); }
fn Issuer__new(a0: &str, a1: &[u8], a2: Rc<dyn Clock>) -> result_Result<Issuer, String> { <Issuer>::new(a0, a1, a2) }
fn Issuer__portable(a0: &Issuer) -> impl FnOnce(Rc<dyn Clock>) -> Issuer + Send + use<> { <Issuer>::portable(a0) }
async fn Issuer__claims(a0: &Issuer, a1: &str) -> result_Result<Vec<u8>, String> { <Issuer>::claims(a0, a1).await }
fn Issuer__Traits() { fn has<U: ?Sized + Unpin>() {} has::<Issuer>(); }
fn Build__Alias(v: Build) { let _: Box<dyn FnOnce(LaneEnv) + Send> = v; }
fn Lane__Variants(v: Lane) { [v, Lane::Cluster, Lane::Control, Lane::Sessions, Lane::Node, Lane::Api]; }
fn Lane__Match(v: Lane) { let (Lane::Cluster { .. } | Lane::Control { .. } | Lane::Sessions { .. } | Lane::Node { .. } | Lane::Api { .. }) = v; }
fn Lane__ALL() { let _: *const [Lane; 5] = const { &<Lane>::ALL }; }
fn Lane__name(a0: Lane) -> &'static str { <Lane>::name(a0) }
fn Lane__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Lane>(); }
fn LaneEnded__Literal(v: LaneEnded) { let _: LaneEnded = LaneEnded; }
fn LaneEnded__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<LaneEnded>(); }
fn LaneEnded__Traits1() { fn has<U: ?Sized + From<LaneEnded>>() {} has::<resource_Status>(); }
fn LaneEnv__Fields(v: LaneEnv) { let _: Rc<dyn Network> = v.network; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: Rc<dyn machine_Machine> = v.machine; let _: WorkerThreads = v.workers; }
fn LaneEnv__Literal(v: LaneEnv) { let _: LaneEnv = LaneEnv { network: any(), clock: any(), entropy: any(), machine: any(), workers: any() }; }
fn LaneEnv__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<LaneEnv>(); }
fn Lanes__start<This>(a0: &This, a1: Lane, a2: LaneEnv, a3: Build) -> io_Result<()> where This: Lanes { <This as Lanes>::start(a0, a1, a2, a3) }
fn Lanes__Impl() { struct Own<T>(T); impl<This> Lanes for Own<(This,)> { fn start(self: &Self, _: Lane, _: LaneEnv, _: Build) -> io_Result<()> { any() } } }
fn Lanes__Dyn(_: &dyn Lanes) {}
fn OnLane__new<T>(a0: Rc<T>) -> OnLane<T> where T: 'static { <OnLane<T>>::new(a0) }
async fn OnLane__call<T, F>(a0: &OnLane<T>, a1: impl FnOnce(Rc<T>) -> F + Send + 'static) -> result_Result<<F as Future>::Output, LaneEnded> where T: 'static, F: Future<Output: Send> + 'static { <OnLane<T>>::call::<F>(a0, a1).await }
fn OnLane__start(a0: &dyn Lanes, a1: Lane, a2: LaneEnv) -> io_Result<OnLane<LaneEnv>> { <OnLane<LaneEnv>>::start(a0, a1, a2) }
fn OnLane__Traits<T>() where  { fn has<T>() where OnLane<T>: Clone + Send + Sync + Unpin,  {} has::<T>(); }
fn OneThread__Literal(v: OneThread) { let _: OneThread = OneThread; }
fn OneThread__Traits() { fn has<U: ?Sized + Lanes + Send + Sync + Unpin>() {} has::<OneThread>(); }
fn Portable__Alias<T>(v: Portable<T>) { let _: Box<dyn FnOnce() -> Rc<T> + Send> = v; }
fn Threads__from_here() -> Threads { <Threads>::from_here() }
fn Threads__Traits() { fn has<U: ?Sized + Lanes + Send + Sync + Unpin>() {} has::<Threads>(); }
fn env_lanes_runtime() -> io_Result<Runtime> { kagero::env::lanes::runtime() }
fn Listeners__new(a0: Box<dyn Listener>, a1: Box<dyn Listener>) -> io_Result<Listeners> { <Listeners>::new(a0, a1) }
fn Listeners__Traits() { fn has<U: ?Sized + Listener + Unpin>() {} has::<Listeners>(); }
fn LocalClient__Variants(v: LocalClient) { [v, LocalClient::Owner, LocalClient::ThisProcess, LocalClient::Stranger]; }
fn LocalClient__Match(v: LocalClient) { let (LocalClient::Owner { .. } | LocalClient::ThisProcess { .. } | LocalClient::Stranger { .. }) = v; }
async fn LocalClient__identify(a0: SocketAddr, a1: SocketAddr) -> LocalClient { <LocalClient>::identify(a0, a1).await }
fn LocalClient__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<LocalClient>(); }
fn machine_Machine__register<This>(a0: &This, a1: &prometheus_Registry) -> result_Result<(), prometheus_Error> where This: machine_Machine { <This as machine_Machine>::register(a0, a1) }
fn machine_Machine__resident_bytes<This>(a0: &This) -> Option<u64> where This: machine_Machine { <This as machine_Machine>::resident_bytes(a0) }
fn machine_Machine__usage<This>(a0: &This) -> Option<agent_Usage> where This: machine_Machine { <This as machine_Machine>::usage(a0) }
fn machine_Machine__resource_amounts<This>(a0: &This) -> BTreeMap<agent_Resource, Supply> where This: machine_Machine { <This as machine_Machine>::resource_amounts(a0) }
fn machine_Machine__open_files_max<This>(a0: &This) -> Option<u64> where This: machine_Machine { <This as machine_Machine>::open_files_max(a0) }
fn machine_Machine__measure_event_loop_lag<This>(a0: &This, a1: &prometheus_Registry) -> result_Result<(), prometheus_Error> where This: machine_Machine { <This as machine_Machine>::measure_event_loop_lag(a0, a1) }
fn machine_Machine__Impl() { struct Own<T>(T); impl<This> machine_Machine for Own<(This,)> { fn register(self: &Self, _: &prometheus_Registry) -> result_Result<(), prometheus_Error> { any() } fn measure_event_loop_lag(self: &Self, _: &prometheus_Registry) -> result_Result<(), prometheus_Error> { any() } } }
fn machine_Machine__Dyn(_: &dyn machine_Machine) {}
fn NoMachine__Literal(v: NoMachine) { let _: NoMachine = NoMachine; }
fn NoMachine__Traits() { fn has<U: ?Sized + machine_Machine + Clone + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<NoMachine>(); }
fn ThisMachine__Literal(v: ThisMachine) { let _: ThisMachine = ThisMachine; }
fn ThisMachine__Traits() { fn has<U: ?Sized + machine_Machine + Clone + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<ThisMachine>(); }
fn env_machine_disk_written_bytes(a0: &Process) -> ProcResult<u64> { kagero::env::machine::disk_written_bytes(a0) }
fn env_machine_kernel_at_least(a0: u32, a1: u32) -> bool { kagero::env::machine::kernel_at_least(a0, a1) }
fn env_machine_memory_total_bytes() -> ProcResult<u64> { kagero::env::machine::memory_total_bytes() }
fn env_machine_os_image() -> &'static str { kagero::env::machine::os_image() }
fn env_machine_pids_max() -> Option<u64> { kagero::env::machine::pids_max() }
fn env_machine_resident_bytes(a0: &Process) -> ProcResult<u64> { kagero::env::machine::resident_bytes(a0) }
fn Accounts__new(a0: u64) -> Accounts { <Accounts>::new(a0) }
fn Accounts__on_lane(a0: &Accounts, a1: Rc<dyn machine_Machine>) -> memory_Memory { <Accounts>::on_lane(a0, a1) }
fn Accounts__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<Accounts>(); }
fn env_memory_CONNECTION_BYTES() { let _: *const usize = const { &kagero::env::memory::CONNECTION_BYTES }; }
fn Class__Variants(v: Class) { [v, Class::Bodies, Class::Decoded, Class::Plans, Class::Webhooks, Class::WebhookTexts, Class::Responses, Class::Streams, Class::Connections, Class::PodStreams, Class::OldViews, Class::Peers]; }
fn Class__Match(v: Class) { let (Class::Bodies { .. } | Class::Decoded { .. } | Class::Plans { .. } | Class::Webhooks { .. } | Class::WebhookTexts { .. } | Class::Responses { .. } | Class::Streams { .. } | Class::Connections { .. } | Class::PodStreams { .. } | Class::OldViews { .. } | Class::Peers { .. }) = v; }
const fn Class__uncounted_bytes(a0: Class) -> usize { <Class>::uncounted_bytes(a0) }
fn Class__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Class>(); }
fn env_memory_LIMIT_DIVISOR() { let _: *const usize = const { &kagero::env::memory::LIMIT_DIVISOR }; }
fn memory_Memory__new(a0: Rc<dyn machine_Machine>, a1: u64) -> memory_Memory { <memory_Memory>::new(a0, a1) }
fn memory_Memory__for_flow(a0: &memory_Memory, a1: &str) -> memory_Memory { <memory_Memory>::for_flow(a0, a1) }
fn memory_Memory__reserve(a0: &memory_Memory, a1: Class, a2: usize) -> result_Result<Reservation, resource_Status> { <memory_Memory>::reserve(a0, a1, a2) }
fn memory_Memory__empty_reservation(a0: &memory_Memory, a1: Class) -> Reservation { <memory_Memory>::empty_reservation(a0, a1) }
fn memory_Memory__share(a0: &memory_Memory, a1: Class) -> usize { <memory_Memory>::share(a0, a1) }
fn memory_Memory__fits(a0: &memory_Memory, a1: Class, a2: usize) -> bool { <memory_Memory>::fits(a0, a1, a2) }
fn memory_Memory__allows_old_view(a0: &memory_Memory, a1: &View, a2: &View) -> bool { <memory_Memory>::allows_old_view(a0, a1, a2) }
fn memory_Memory__current_limit(a0: &memory_Memory, a1: usize) -> usize { <memory_Memory>::current_limit(a0, a1) }
fn memory_Memory__allows(a0: &memory_Memory, a1: usize, a2: usize) -> bool { <memory_Memory>::allows(a0, a1, a2) }
fn memory_Memory__usage(a0: &memory_Memory) -> MemoryUsage { <memory_Memory>::usage(a0) }
fn memory_Memory__set_reserved_bytes(a0: &memory_Memory, a1: u64) { <memory_Memory>::set_reserved_bytes(a0, a1) }
fn memory_Memory__forget_reading(a0: &memory_Memory) { <memory_Memory>::forget_reading(a0) }
fn memory_Memory__Traits() { fn has<U: ?Sized + Clone + Default + Unpin>() {} has::<memory_Memory>(); }
fn MemoryUsage__Fields(v: MemoryUsage) { let _: u64 = v.resident; let _: u64 = v.limit; }
fn MemoryUsage__Literal(v: MemoryUsage) { let _: MemoryUsage = MemoryUsage { resident: any(), limit: any() }; }
fn MemoryUsage__is_above(a0: MemoryUsage, a1: u64) -> bool { <MemoryUsage>::is_above(a0, a1) }
fn MemoryUsage__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<MemoryUsage>(); }
fn env_memory_OLD_BYTES_MAX() { let _: *const usize = const { &kagero::env::memory::OLD_BYTES_MAX }; }
fn Reservation__grow(a0: &mut Reservation, a1: usize) -> result_Result<(), resource_Status> { <Reservation>::grow(a0, a1) }
fn Reservation__clear(a0: &mut Reservation) { <Reservation>::clear(a0) }
fn Reservation__uncounted_bytes_left(a0: &Reservation) -> usize { <Reservation>::uncounted_bytes_left(a0) }
fn Reservation__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Reservation>(); }
fn env_memory_STATE_PERCENT() { let _: *const u64 = const { &kagero::env::memory::STATE_PERCENT }; }
fn env_memory_STREAM_BYTES() { let _: *const usize = const { &kagero::env::memory::STREAM_BYTES }; }
fn MemoryShortage__Alias(v: MemoryShortage) { let _: memory_Memory = v; }
fn env_native_DOCKER_CONFIG() { let _: *const &str = const { &kagero::env::native::DOCKER_CONFIG }; }
fn env_native_HELPER_SUBCOMMAND() { let _: *const &str = const { &kagero::env::native::HELPER_SUBCOMMAND }; }
async fn NativeRuntime__open(a0: RuntimeOptions, a1: Rc<dyn Clock>) -> io_Result<NativeRuntime> { <NativeRuntime>::open(a0, a1).await }
async fn NativeRuntime__open_with(a0: PathBuf, a1: RuntimeOptions, a2: Rc<dyn Clock>) -> io_Result<NativeRuntime> { <NativeRuntime>::open_with(a0, a1, a2).await }
fn NativeRuntime__images<'this>(a0: &'this NativeRuntime) -> &'this ImageStore { <NativeRuntime>::images(a0) }
fn NativeRuntime__Traits() { fn has<U: ?Sized + ContainerRuntime + Unpin>() {} has::<NativeRuntime>(); }
async fn env_native_import_program(a0: &Path, a1: docker_Program, a2: &[String], a3: &str) -> result_Result<(), ImageError> { kagero::env::native::import_program(a0, a1, a2, a3).await }
async fn env_native_probe(a0: RuntimeOptions) -> io_Result<()> { kagero::env::native::probe(a0).await }
fn BoxStream__Alias(v: BoxStream) { let _: Box<dyn network_Stream> = v; }
fn Certificate__Fields(v: Certificate) { let _: String = v.user; let _: Vec<String> = v.groups; let _: Option<String> = v.problem; }
fn Certificate__Literal(v: Certificate) { let _: Certificate = Certificate { user: any(), groups: any(), problem: any() }; }
fn Certificate__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Certificate>(); }
fn Listener__local_addr<This>(a0: &This) -> io_Result<SocketAddr> where This: Listener { <This as Listener>::local_addr(a0) }
fn Listener__accept<'life0, 'async_trait, This>(a0: &'life0 mut This) -> Pin<Box<dyn Future<Output = io_Result<(BoxStream, Remote)>> + 'async_trait>> where This: Listener, This: 'async_trait, 'life0: 'async_trait { <This as Listener>::accept(a0) }
fn Listener__Impl() { struct Own<T>(T); impl<This> Listener for Own<(This,)> { fn local_addr(self: &Self) -> io_Result<SocketAddr> { any() } fn accept<'life0, 'async_trait>(self: &'life0 mut Self) -> Pin<Box<dyn Future<Output = io_Result<(BoxStream, Remote)>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } } }
fn Listener__Dyn(_: &dyn Listener) {}
fn Network__listen<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<Box<dyn Listener>>> + 'async_trait>> where This: Network, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Network>::listen(a0, a1) }
fn Network__connect<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<BoxStream>> + 'async_trait>> where This: Network, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Network>::connect(a0, a1) }
fn Network__connect_to_any<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<(BoxStream, PeerRole)>> + 'async_trait>> where This: Network, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Network>::connect_to_any(a0, a1) }
fn Network__secret<This>(a0: &This) -> Option<ClusterSecret> where This: Network { <This as Network>::secret(a0) }
fn Network__fingerprint<This>(a0: &This) -> Option<String> where This: Network { <This as Network>::fingerprint(a0) }
fn Network__is_worker<This>(a0: &This) -> bool where This: Network { <This as Network>::is_worker(a0) }
fn Network__listen_for_clients<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<Box<dyn Listener>>> + 'async_trait>> where This: Network, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Network>::listen_for_clients(a0, a1) }
fn Network__listen_ahead<This>(a0: &This, a1: SocketAddr) -> io_Result<Box<dyn Listener>> where This: Network { <This as Network>::listen_ahead(a0, a1) }
fn Network__connect_without_tls<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<BoxStream>> + 'async_trait>> where This: Network, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Network>::connect_without_tls(a0, a1) }
fn Network__connect_to_backend<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<BoxStream>> + 'async_trait>> where This: Network, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Network>::connect_to_backend(a0, a1) }
fn Network__with_client_handshake<This>(a0: &This, a1: Box<dyn Listener>) -> Box<dyn Listener> where This: Network { <This as Network>::with_client_handshake(a0, a1) }
fn Network__portable<This>(a0: &This) -> Option<Portable<dyn Network>> where This: Network { <This as Network>::portable(a0) }
fn Network__Impl() { struct Own<T>(T); impl<This> Network for Own<(This,)> { fn listen<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<Box<dyn Listener>>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn connect<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<BoxStream>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } } }
fn Network__Dyn(_: &dyn Network) {}
fn PeerRole__Variants(v: PeerRole) { [v, PeerRole::Member, PeerRole::Worker(any::<Rc<WorkerCertificate>>()), PeerRole::Unauthenticated]; }
fn PeerRole__Match(v: PeerRole) { let (PeerRole::Member { .. } | PeerRole::Worker { .. } | PeerRole::Unauthenticated { .. }) = v; }
fn PeerRole__portable(a0: &PeerRole) -> Box<dyn FnOnce() -> PeerRole + Send> { <PeerRole>::portable(a0) }
fn PeerRole__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Unpin>() {} has::<PeerRole>(); }
fn Remote__Fields(v: Remote) { let _: SocketAddr = v.address; let _: Option<Rc<Certificate>> = v.certificate; let _: PeerRole = v.peer_role; }
fn Remote__Literal(v: Remote) { let _: Remote = Remote { address: any(), certificate: any(), peer_role: any() }; }
fn Remote__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + From<SocketAddr> + Debug + Unpin>() {} has::<Remote>(); }
fn network_Stream__Dyn(_: &dyn network_Stream) {}
fn network_Stream__Supertraits<This: network_Stream>() { fn has<U: AsyncRead + AsyncWrite + Unpin + 'static>() {} has::<This>(); }
fn network_Stream__Traits<T>() where T: AsyncRead + AsyncWrite + Unpin + 'static { fn has<T>() where T: network_Stream, T: AsyncRead + AsyncWrite + Unpin + 'static {} has::<T>(); }
fn env_objects_LISTED_NAMES_MAX() { let _: *const usize = const { &kagero::env::objects::LISTED_NAMES_MAX }; }
fn env_objects_OPERATION_DECRYPT() { let _: *const &str = const { &kagero::env::objects::OPERATION_DECRYPT }; }
fn objects_Objects__url<'this, This>(a0: &'this This) -> &'this str where This: objects_Objects { <This as objects_Objects>::url(a0) }
fn objects_Objects__create<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Vec<Bytes>) -> Pin<Box<dyn Future<Output = result_Result<bool, ObjectsError>> + 'async_trait>> where This: objects_Objects, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as objects_Objects>::create(a0, a1, a2) }
fn objects_Objects__read<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: u64) -> Pin<Box<dyn Future<Output = result_Result<Option<Bytes>, ObjectsError>> + 'async_trait>> where This: objects_Objects, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as objects_Objects>::read(a0, a1, a2) }
fn objects_Objects__upload<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Pieces) -> Pin<Box<dyn Future<Output = result_Result<u64, ObjectsError>> + 'async_trait>> where This: objects_Objects, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as objects_Objects>::upload(a0, a1, a2) }
fn objects_Objects__download<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<Option<Pieces>, ObjectsError>> + 'async_trait>> where This: objects_Objects, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as objects_Objects>::download(a0, a1) }
fn objects_Objects__list<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<Vec<String>, ObjectsError>> + 'async_trait>> where This: objects_Objects, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as objects_Objects>::list(a0, a1) }
fn objects_Objects__encryption_fingerprint<This>(a0: &This) -> Option<String> where This: objects_Objects { <This as objects_Objects>::encryption_fingerprint(a0) }
fn objects_Objects__delete<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), ObjectsError>> + 'async_trait>> where This: objects_Objects, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as objects_Objects>::delete(a0, a1) }
fn objects_Objects__error<This>(a0: &This, a1: &'static str, a2: &str, a3: &dyn Display) -> ObjectsError where This: objects_Objects { <This as objects_Objects>::error(a0, a1, a2, a3) }
fn objects_Objects__Impl() { struct Own<T>(T); impl<This> objects_Objects for Own<(This,)> { fn url(self: &Self) -> &str { any() } fn create<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: Vec<Bytes>) -> Pin<Box<dyn Future<Output = result_Result<bool, ObjectsError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn read<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: u64) -> Pin<Box<dyn Future<Output = result_Result<Option<Bytes>, ObjectsError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn list<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<Vec<String>, ObjectsError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn delete<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), ObjectsError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } } }
fn objects_Objects__Dyn(_: &dyn objects_Objects) {}
fn ObjectsError__Fields(v: ObjectsError) { let _: &'static str = v.operation; let _: String = v.name; let _: String = v.store; let _: String = v.reason; }
fn ObjectsError__Literal(v: ObjectsError) { let _: ObjectsError = ObjectsError { operation: any(), name: any(), store: any(), reason: any() }; }
fn ObjectsError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ObjectsError>(); }
fn Pieces__Alias(v: Pieces) { let _: LocalBoxStream<'static, io_Result<Bytes>> = v; }
fn Pace__Literal(v: Pace) { let _: Pace = Pace; }
fn Pace__start() -> Pace { <Pace>::start() }
fn Pace__pausing_after(a0: Duration) -> Pace { <Pace>::pausing_after(a0) }
async fn Pace__pause_if_due(a0: &mut Pace) { <Pace>::pause_if_due(a0).await }
fn Pace__restart(a0: &mut Pace) { <Pace>::restart(a0) }
fn Pace__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Pace>(); }
fn env_pod_key_pod_key(a0: &str, a1: &Entropy) -> Option<PodKey> { kagero::env::pod_key::pod_key(a0, a1) }
fn NetworkProber__new(a0: Rc<dyn Network>) -> NetworkProber { <NetworkProber>::new(a0) }
fn NetworkProber__Traits() { fn has<U: ?Sized + Prober + Unpin>() {} has::<NetworkProber>(); }
fn Prober__http<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 HttpCheck, a2: Duration) -> Pin<Box<dyn Future<Output = agent_Verdict> + 'async_trait>> where This: Prober, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Prober>::http(a0, a1, a2) }
fn Prober__tcp<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Duration) -> Pin<Box<dyn Future<Output = agent_Verdict> + 'async_trait>> where This: Prober, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Prober>::tcp(a0, a1, a2) }
fn Prober__grpc<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 str, a3: Duration) -> Pin<Box<dyn Future<Output = agent_Verdict> + 'async_trait>> where This: Prober, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as Prober>::grpc(a0, a1, a2, a3) }
fn Prober__Impl() { struct Own<T>(T); impl<This> Prober for Own<(This,)> { fn http<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 HttpCheck, _: Duration) -> Pin<Box<dyn Future<Output = agent_Verdict> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn tcp<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: Duration) -> Pin<Box<dyn Future<Output = agent_Verdict> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn grpc<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 str, _: Duration) -> Pin<Box<dyn Future<Output = agent_Verdict> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } } }
fn Prober__Dyn(_: &dyn Prober) {}
fn ProcessRuntime__new(a0: &Path, a1: &Path, a2: Rc<dyn Clock>) -> io_Result<ProcessRuntime> { <ProcessRuntime>::new(a0, a1, a2) }
fn ProcessRuntime__with_program(a0: PathBuf, a1: &Path, a2: &Path, a3: Rc<dyn Clock>) -> io_Result<ProcessRuntime> { <ProcessRuntime>::with_program(a0, a1, a2, a3) }
fn ProcessRuntime__Traits() { fn has<U: ?Sized + ContainerRuntime + Unpin>() {} has::<ProcessRuntime>(); }
fn env_process_WEB_IMAGE() { let _: *const &str = const { &kagero::env::process::WEB_IMAGE }; }
fn ContainerRuntime__name<This>(a0: &This) -> &'static str where This: ContainerRuntime { <This as ContainerRuntime>::name(a0) }
fn ContainerRuntime__runs_pods<This>(a0: &This) -> bool where This: ContainerRuntime { <This as ContainerRuntime>::runs_pods(a0) }
fn ContainerRuntime__version<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<RuntimeVersion, VersionError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait { <This as ContainerRuntime>::version(a0) }
fn ContainerRuntime__close<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = ()> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait { <This as ContainerRuntime>::close(a0) }
fn ContainerRuntime__clean_up_after_node<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait { <This as ContainerRuntime>::clean_up_after_node(a0) }
fn ContainerRuntime__use_pod_range<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: Option<&'life1 str>) -> Pin<Box<dyn Future<Output = result_Result<(), NetworkError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::use_pod_range(a0, a1) }
fn ContainerRuntime__gateway<This>(a0: &This) -> watch_Receiver<Option<Gateway>> where This: ContainerRuntime { <This as ContainerRuntime>::gateway(a0) }
fn ContainerRuntime__network_warning<This>(a0: &This) -> watch_Receiver<Option<String>> where This: ContainerRuntime { <This as ContainerRuntime>::network_warning(a0) }
fn ContainerRuntime__changed<This>(a0: &This) -> watch_Receiver<u64> where This: ContainerRuntime { <This as ContainerRuntime>::changed(a0) }
fn ContainerRuntime__list<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Inventory, ListError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait { <This as ContainerRuntime>::list(a0) }
fn ContainerRuntime__write_volumes<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 PodRef, a2: &'life2 [agent_Volume]) -> Pin<Box<dyn Future<Output = result_Result<(), VolumeError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as ContainerRuntime>::write_volumes(a0, a1, a2) }
fn ContainerRuntime__remove_pod<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::remove_pod(a0, a1) }
fn ContainerRuntime__volume_store<'this, This>(a0: &'this This) -> Option<&'this VolumeStore> where This: ContainerRuntime { <This as ContainerRuntime>::volume_store(a0) }
fn ContainerRuntime__make_folder<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Option<u64>) -> Pin<Box<dyn Future<Output = result_Result<String, VolumeError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::make_folder(a0, a1, a2) }
fn ContainerRuntime__has_folder<This>(a0: &This, a1: &str) -> bool where This: ContainerRuntime { <This as ContainerRuntime>::has_folder(a0, a1) }
fn ContainerRuntime__remove_folder<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::remove_folder(a0, a1) }
fn ContainerRuntime__start_sandbox<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 SandboxSpec) -> Pin<Box<dyn Future<Output = result_Result<StartedSandbox, SandboxError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::start_sandbox(a0, a1) }
fn ContainerRuntime__remove_sandbox<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::remove_sandbox(a0, a1) }
fn ContainerRuntime__start_container<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 ContainerSpec) -> Pin<Box<dyn Future<Output = result_Result<StartedContainer, runtime_StartError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::start_container(a0, a1) }
fn ContainerRuntime__stop_container<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Duration) -> Pin<Box<dyn Future<Output = result_Result<(), StopError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::stop_container(a0, a1, a2) }
fn ContainerRuntime__resize_container<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: agent_Limits) -> Pin<Box<dyn Future<Output = result_Result<(), ResizeError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::resize_container(a0, a1, a2) }
fn ContainerRuntime__freeze<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 [ContainerRecord]) -> Pin<Box<dyn Future<Output = result_Result<Frozen, FreezeError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::freeze(a0, a1) }
fn ContainerRuntime__frozen<'this, This>(a0: &'this This) -> Option<&'this FrozenContainers> where This: ContainerRuntime { <This as ContainerRuntime>::frozen(a0) }
fn ContainerRuntime__remove_container<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::remove_container(a0, a1) }
fn ContainerRuntime__find_image<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<Option<String>, ListError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::find_image(a0, a1) }
fn ContainerRuntime__pull_image<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 [Vec<u8>]) -> Pin<Box<dyn Future<Output = result_Result<String, PullError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as ContainerRuntime>::pull_image(a0, a1, a2) }
fn ContainerRuntime__pull_image_from<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: SocketAddr, a2: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<String, PullError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::pull_image_from(a0, a1, a2) }
fn ContainerRuntime__open_log<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 LogQuery) -> Pin<Box<dyn Future<Output = result_Result<LogPieces, LogError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as ContainerRuntime>::open_log(a0, a1, a2) }
fn ContainerRuntime__exec<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 ExecSpec) -> Pin<Box<dyn Future<Output = result_Result<Exec, ExecError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as ContainerRuntime>::exec(a0, a1, a2) }
fn ContainerRuntime__attach<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 AttachSpec) -> Pin<Box<dyn Future<Output = result_Result<Exec, ExecError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as ContainerRuntime>::attach(a0, a1, a2) }
fn ContainerRuntime__connect<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: u16) -> Pin<Box<dyn Future<Output = result_Result<Exec, ExecError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::connect(a0, a1, a2) }
fn ContainerRuntime__disk_usage<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 [String]) -> Pin<Box<dyn Future<Output = (Option<Supply>, BTreeMap<String, PodDiskUse>)> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as ContainerRuntime>::disk_usage(a0, a1) }
fn ContainerRuntime__usage<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Vec<PodUsage>, ListError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait { <This as ContainerRuntime>::usage(a0) }
fn ContainerRuntime__stats<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Stats, ListError>> + 'async_trait>> where This: ContainerRuntime, This: 'async_trait, 'life0: 'async_trait { <This as ContainerRuntime>::stats(a0) }
fn ContainerRuntime__Impl() { struct Own<T>(T); impl<This> ContainerRuntime for Own<(This,)> { fn name(self: &Self) -> &'static str { any() } fn version<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = result_Result<RuntimeVersion, VersionError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn changed(self: &Self) -> watch_Receiver<u64> { any() } fn list<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = result_Result<Inventory, ListError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn write_volumes<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 PodRef, _: &'life2 [agent_Volume]) -> Pin<Box<dyn Future<Output = result_Result<(), VolumeError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn remove_pod<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn start_sandbox<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 SandboxSpec) -> Pin<Box<dyn Future<Output = result_Result<StartedSandbox, SandboxError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn remove_sandbox<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn start_container<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 ContainerSpec) -> Pin<Box<dyn Future<Output = result_Result<StartedContainer, runtime_StartError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn stop_container<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: Duration) -> Pin<Box<dyn Future<Output = result_Result<(), StopError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn resize_container<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: agent_Limits) -> Pin<Box<dyn Future<Output = result_Result<(), ResizeError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn remove_container<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<(), runtime_RemoveError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn find_image<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = result_Result<Option<String>, ListError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn pull_image<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 [Vec<u8>]) -> Pin<Box<dyn Future<Output = result_Result<String, PullError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn open_log<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 LogQuery) -> Pin<Box<dyn Future<Output = result_Result<LogPieces, LogError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn exec<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 ExecSpec) -> Pin<Box<dyn Future<Output = result_Result<Exec, ExecError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn attach<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 AttachSpec) -> Pin<Box<dyn Future<Output = result_Result<Exec, ExecError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn connect<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: u16) -> Pin<Box<dyn Future<Output = result_Result<Exec, ExecError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn usage<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = result_Result<Vec<PodUsage>, ListError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } } }
fn ContainerRuntime__Dyn(_: &dyn ContainerRuntime) {}
fn FreezeError__Fields(v: FreezeError) { let _: String = v.0; }
fn FreezeError__Literal(v: FreezeError) { let _: FreezeError = FreezeError(any()); }
fn FreezeError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<FreezeError>(); }
fn Frozen__new(a0: impl FnOnce() + 'static) -> Frozen { <Frozen>::new(a0) }
fn Frozen__Traits() { fn has<U: ?Sized + Unpin>() {} has::<Frozen>(); }
fn FrozenContainers__mark(a0: &FrozenContainers, a1: Vec<String>) -> Frozen { <FrozenContainers>::mark(a0, a1) }
async fn FrozenContainers__check_while_thawed<T, F>(a0: &FrozenContainers, a1: &str, a2: impl Fn() -> F, a3: impl Fn(&T) -> bool) -> T where F: Future<Output = T> { <FrozenContainers>::check_while_thawed::<T, F>(a0, a1, a2, a3).await }
fn FrozenContainers__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<FrozenContainers>(); }
fn Gateway__Fields(v: Gateway) { let _: IpAddr = v.address; let _: Option<IpAddr> = v.second_address; let _: u32 = v.mtu; }
fn Gateway__Literal(v: Gateway) { let _: Gateway = Gateway { address: any(), second_address: any(), mtu: any() }; }
fn Gateway__addresses(a0: Gateway) -> impl Iterator<Item = IpAddr> { <Gateway>::addresses(a0) }
fn Gateway__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Gateway>(); }
fn env_runtime_IMAGE_DIR() { let _: *const &str = const { &kagero::env::runtime::IMAGE_DIR }; }
fn env_runtime_LOG_PIECES_MAX() { let _: *const usize = const { &kagero::env::runtime::LOG_PIECES_MAX }; }
fn ListError__Variants(v: ListError) { [v, ListError::Unavailable(any::<String>())]; }
fn ListError__Match(v: ListError) { let (ListError::Unavailable { .. }) = v; }
fn ListError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ListError>(); }
fn LogError__Variants(v: LogError) { [v, LogError::NotFound(any::<String>()), LogError::Engine(any::<String>())]; }
fn LogError__Match(v: LogError) { let (LogError::NotFound { .. } | LogError::Engine { .. }) = v; }
fn LogError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<LogError>(); }
fn LogPieces__Alias(v: LogPieces) { let _: mpsc_Receiver<result_Result<Bytes, LogError>> = v; }
fn LogQuery__Fields(v: LogQuery) { let _: bool = v.follow; let _: bool = v.timestamps; let _: Option<u64> = v.tail_lines; let _: Option<Timestamp> = v.since; }
fn LogQuery__Literal(v: LogQuery) { let _: LogQuery = LogQuery { follow: any(), timestamps: any(), tail_lines: any(), since: any() }; }
fn LogQuery__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<LogQuery>(); }
fn NetworkError__Fields(v: NetworkError) { let _: String = v.0; }
fn NetworkError__Literal(v: NetworkError) { let _: NetworkError = NetworkError(any()); }
fn NetworkError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<NetworkError>(); }
fn NoRuntime__Traits() { fn has<U: ?Sized + ContainerRuntime + Default + Send + Sync + Unpin>() {} has::<NoRuntime>(); }
fn PullError__Variants(v: PullError) { [v, PullError::Name(any::<String>()), PullError::NotFound(any::<String>()), PullError::Unavailable(any::<String>())]; }
fn PullError__Match(v: PullError) { let (PullError::Name { .. } | PullError::NotFound { .. } | PullError::Unavailable { .. }) = v; }
fn PullError__invalid_name(a0: &str, a1: ReferenceError) -> PullError { <PullError>::invalid_name(a0, a1) }
fn PullError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<PullError>(); }
fn runtime_RemoveError__Variants(v: runtime_RemoveError) { [v, runtime_RemoveError::Engine(any::<String>())]; }
fn runtime_RemoveError__Match(v: runtime_RemoveError) { let (runtime_RemoveError::Engine { .. }) = v; }
fn runtime_RemoveError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<runtime_RemoveError>(); }
fn ResizeError__Variants(v: ResizeError) { [v, ResizeError::InUse { limit: any::<u64>(), usage: any::<u64>() }, ResizeError::Engine(any::<String>())]; }
fn ResizeError__Match(v: ResizeError) { let (ResizeError::InUse { .. } | ResizeError::Engine { .. }) = v; }
fn ResizeError__check_memory_limit(a0: Option<u64>, a1: u64) -> result_Result<(), ResizeError> { <ResizeError>::check_memory_limit(a0, a1) }
fn ResizeError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ResizeError>(); }
fn RuntimeOptions__Fields(v: RuntimeOptions) { let _: PathBuf = v.run_dir; let _: PathBuf = v.data_dir; let _: PathBuf = v.image_dir; let _: BTreeMap<String, Vec<String>> = v.registry_mirrors; let _: Option<PathBuf> = v.oci_runtime; let _: bool = v.over_ipv6; let _: u64 = v.reserved_memory_bytes; let _: Option<PathBuf> = v.log_dir; let _: bool = v.automatic_user_namespaces; }
fn RuntimeOptions__Literal(v: RuntimeOptions) { let _: RuntimeOptions = RuntimeOptions { run_dir: any(), data_dir: any(), image_dir: any(), registry_mirrors: any(), oci_runtime: any(), over_ipv6: any(), reserved_memory_bytes: any(), log_dir: any(), automatic_user_namespaces: any() }; }
fn RuntimeOptions__in_directory(a0: &Path) -> RuntimeOptions { <RuntimeOptions>::in_directory(a0) }
fn RuntimeOptions__lock_run_dir(a0: &RuntimeOptions) -> anyhow_Result<fs_File> { <RuntimeOptions>::lock_run_dir(a0) }
fn RuntimeOptions__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<RuntimeOptions>(); }
fn RuntimeVersion__Fields(v: RuntimeVersion) { let _: String = v.runtime; let _: String = v.kernel; let _: String = v.os_image; }
fn RuntimeVersion__Literal(v: RuntimeVersion) { let _: RuntimeVersion = RuntimeVersion { runtime: any(), kernel: any(), os_image: any() }; }
fn RuntimeVersion__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RuntimeVersion>(); }
fn SandboxError__Variants(v: SandboxError) { [v, SandboxError::PortInUse(any::<String>()), SandboxError::Engine(any::<String>())]; }
fn SandboxError__Match(v: SandboxError) { let (SandboxError::PortInUse { .. } | SandboxError::Engine { .. }) = v; }
fn SandboxError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<SandboxError>(); }
fn runtime_StartError__Variants(v: runtime_StartError) { [v, runtime_StartError::NoImage(any::<String>()), runtime_StartError::NoSandbox(any::<String>()), runtime_StartError::Config(any::<String>()), runtime_StartError::Command(any::<String>()), runtime_StartError::Engine(any::<String>())]; }
fn runtime_StartError__Match(v: runtime_StartError) { let (runtime_StartError::NoImage { .. } | runtime_StartError::NoSandbox { .. } | runtime_StartError::Config { .. } | runtime_StartError::Command { .. } | runtime_StartError::Engine { .. }) = v; }
fn runtime_StartError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<runtime_StartError>(); }
fn StartedContainer__Fields(v: StartedContainer) { let _: String = v.id; let _: Timestamp = v.started_at; }
fn StartedContainer__Literal(v: StartedContainer) { let _: StartedContainer = StartedContainer { id: any(), started_at: any() }; }
fn StartedContainer__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<StartedContainer>(); }
fn StartedSandbox__Fields(v: StartedSandbox) { let _: String = v.id; let _: Vec<IpAddr> = v.ips; }
fn StartedSandbox__Literal(v: StartedSandbox) { let _: StartedSandbox = StartedSandbox { id: any(), ips: any() }; }
fn StartedSandbox__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<StartedSandbox>(); }
fn StopError__Variants(v: StopError) { [v, StopError::Engine(any::<String>())]; }
fn StopError__Match(v: StopError) { let (StopError::Engine { .. }) = v; }
fn StopError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<StopError>(); }
fn VersionError__Variants(v: VersionError) { [v, VersionError::Unavailable(any::<String>()), VersionError::Unsupported(any::<String>())]; }
fn VersionError__Match(v: VersionError) { let (VersionError::Unavailable { .. } | VersionError::Unsupported { .. }) = v; }
fn VersionError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<VersionError>(); }
fn VolumeError__Variants(v: VolumeError) { [v, VolumeError::Path(any::<String>()), VolumeError::Write { volume: any::<String>(), reason: any::<String>() }]; }
fn VolumeError__Match(v: VolumeError) { let (VolumeError::Path { .. } | VolumeError::Write { .. }) = v; }
fn VolumeError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<VolumeError>(); }
fn env_runtime_credentials_of(a0: &[Vec<u8>]) -> result_Result<kagero_images_Credentials, PullError> { kagero::env::runtime::credentials_of(a0) }
async fn env_runtime_spool(a0: &Path, a1: Pieces) -> io_Result<Pieces> { kagero::env::runtime::spool(a0, a1).await }
fn SealedObjects__new(a0: Rc<dyn objects_Objects>, a1: Rc<dyn Network>, a2: Entropy, a3: bool) -> SealedObjects { <SealedObjects>::new(a0, a1, a2, a3) }
fn SealedObjects__Traits() { fn has<U: ?Sized + objects_Objects + Unpin>() {} has::<SealedObjects>(); }
fn Signer__new(a0: Rc<dyn Network>) -> Signer { <Signer>::new(a0) }
fn Signer__is_worker(a0: &Signer) -> bool { <Signer>::is_worker(a0) }
fn Signer__keys(a0: &Signer) -> Option<Rc<TokenKeys>> { <Signer>::keys(a0) }
fn Signer__fingerprint(a0: &Signer) -> Option<String> { <Signer>::fingerprint(a0) }
fn Signer__sign(a0: &Signer, a1: Vec<(String, Claims)>) -> Option<BTreeMap<String, String>> { <Signer>::sign(a0, a1) }
fn Signer__front_proxy_certificate(a0: &Signer, a1: SystemTime, a2: &Entropy) -> io_Result<Option<Rc<ChainAndKey>>> { <Signer>::front_proxy_certificate(a0, a1, a2) }
fn Signer__authorities(a0: &Signer) -> Option<String> { <Signer>::authorities(a0) }
fn Signer__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Signer>(); }
fn env_task_spawn<T>(a0: impl Future<Output = T> + 'static) -> JoinHandle<T> where T: 'static { kagero::env::task::spawn::<T>(a0) }
fn env_task_spawn_group(a0: impl Future<Output = ()> + 'static) { kagero::env::task::spawn_group(a0) }
fn env_task_task_set() -> LocalSet { kagero::env::task::task_set() }
fn Tcp__Literal(v: Tcp) { let _: Tcp = Tcp; }
fn Tcp__Traits() { fn has<U: ?Sized + Network + Clone + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Tcp>(); }
fn env_tcp_from_std(a0: TcpStream) -> io_Result<BoxStream> { kagero::env::tcp::from_std(a0) }
fn env_test_ports_reserve_address() -> SocketAddr { kagero::env::test_ports::reserve_address() }
fn env_test_ports_reserve_addresses<const N: usize>() -> [String; N] { kagero::env::test_ports::reserve_addresses::<N>() }
fn env_timers_GRID() { let _: *const Duration = const { &kagero::env::timers::GRID }; }
fn env_timers_align() { kagero::env::timers::align() }
fn env_timers_deadline(a0: Duration) -> Instant { kagero::env::timers::deadline(a0) }
fn env_timers_delay(a0: Duration) -> Duration { kagero::env::timers::delay(a0) }
fn env_timers_sleep(a0: Duration) -> Sleep { kagero::env::timers::sleep(a0) }
fn ServerNames__Fields(v: ServerNames) { let _: Vec<String> = v.names; let _: Vec<IpAddr> = v.addresses; }
fn ServerNames__Literal(v: ServerNames) { let _: ServerNames = ServerNames { names: any(), addresses: any() }; }
fn ServerNames__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<ServerNames>(); }
fn TlsClient__new(a0: Rc<dyn Network>, a1: &[u8], a2: Option<(&[u8], &[u8])>, a3: &str) -> io_Result<TlsClient> { <TlsClient>::new(a0, a1, a2, a3) }
fn TlsClient__in_simulated_time(a0: TlsClient) -> TlsClient { <TlsClient>::in_simulated_time(a0) }
async fn TlsClient__handshake(a0: &TlsClient, a1: BoxStream) -> io_Result<BoxStream> { <TlsClient>::handshake(a0, a1).await }
fn TlsClient__Traits() { fn has<U: ?Sized + Network + Unpin>() {} has::<TlsClient>(); }
fn TlsNetwork__new(a0: Rc<dyn Network>, a1: &ClusterSecret, a2: ServerNames, a3: Rc<dyn Clock>, a4: Entropy) -> io_Result<TlsNetwork> { <TlsNetwork>::new(a0, a1, a2, a3, a4) }
fn TlsNetwork__for_worker(a0: Rc<dyn Network>, a1: &WorkerCredentials, a2: Rc<dyn Clock>, a3: Entropy) -> io_Result<TlsNetwork> { <TlsNetwork>::for_worker(a0, a1, a2, a3) }
fn TlsNetwork__refusing_peers_with_two_secrets(a0: TlsNetwork) -> TlsNetwork { <TlsNetwork>::refusing_peers_with_two_secrets(a0) }
fn TlsNetwork__renew(a0: &TlsNetwork, a1: &WorkerCredentials) -> io_Result<()> { <TlsNetwork>::renew(a0, a1) }
fn TlsNetwork__refresh(a0: &TlsNetwork, a1: &ClusterSecret) -> io_Result<bool> { <TlsNetwork>::refresh(a0, a1) }
fn TlsNetwork__Traits() { fn has<U: ?Sized + Network + Unpin>() {} has::<TlsNetwork>(); }
fn WorkerCredentials__Fields(v: WorkerCredentials) { let _: Option<ChainAndKey> = v.own; let _: Vec<Vec<u8>> = v.authorities; }
fn WorkerCredentials__Literal(v: WorkerCredentials) { let _: WorkerCredentials = WorkerCredentials { own: any(), authorities: any() }; }
fn WorkerCredentials__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin>() {} has::<WorkerCredentials>(); }
fn env_trees_remove(a0: &Path) -> io_Result<()> { kagero::env::trees::remove(a0) }
fn env_trees_size(a0: &Path) -> u64 { kagero::env::trees::size(a0) }
fn Turn__Literal(v: Turn) { let _: Turn = Turn; }
fn Turn__with_topic(a0: Turn, a1: u64) -> Turn { <Turn>::with_topic(a0, a1) }
fn Turn__with_expected_poll_time(a0: Turn, a1: Duration) -> Turn { <Turn>::with_expected_poll_time(a0, a1) }
fn Turn__among_newcomers(a0: Turn) -> Turn { <Turn>::among_newcomers(a0) }
async fn Turn__take<F>(a0: Turn, a1: F) -> <F as Future>::Output where F: Future { <Turn>::take::<F>(a0, a1).await }
fn Turn__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Turn>(); }
fn Turns__Literal(v: Turns) { let _: Turns = Turns; }
fn Turns__new(a0: Rc<dyn Clock>) -> Turns { <Turns>::new(a0) }
fn Turns__enter(a0: &Turns) -> Turn { <Turns>::enter(a0) }
fn Turns__enter_as(a0: &Turns, a1: &str) -> Turn { <Turns>::enter_as(a0, a1) }
fn Turns__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<Turns>(); }
fn env_volumes_CLOSED_MODE() { let _: *const u32 = const { &kagero::env::volumes::CLOSED_MODE }; }
fn FolderDisk__list<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = io_Result<Vec<String>>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait { <This as FolderDisk>::list(a0) }
fn FolderDisk__exists<This>(a0: &This, a1: &str) -> bool where This: FolderDisk { <This as FolderDisk>::exists(a0, a1) }
fn FolderDisk__is_empty<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<bool>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as FolderDisk>::is_empty(a0, a1) }
fn FolderDisk__make<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Option<u64>) -> Pin<Box<dyn Future<Output = io_Result<String>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as FolderDisk>::make(a0, a1, a2) }
fn FolderDisk__remove<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<()>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as FolderDisk>::remove(a0, a1) }
fn FolderDisk__pack<This>(a0: &This, a1: &str) -> Pieces where This: FolderDisk { <This as FolderDisk>::pack(a0, a1) }
fn FolderDisk__unpack<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Option<u64>, a3: Pieces) -> Pin<Box<dyn Future<Output = io_Result<String>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as FolderDisk>::unpack(a0, a1, a2, a3) }
fn FolderDisk__records<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = io_Result<BTreeMap<String, Vec<u8>>>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait { <This as FolderDisk>::records(a0) }
fn FolderDisk__write_record<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: Option<Vec<u8>>) -> Pin<Box<dyn Future<Output = io_Result<()>> + 'async_trait>> where This: FolderDisk, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as FolderDisk>::write_record(a0, a1, a2) }
fn FolderDisk__Impl() { struct Own<T>(T); impl<This> FolderDisk for Own<(This,)> where Self: Debug + Send + Sync { fn list<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = io_Result<Vec<String>>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn exists(self: &Self, _: &str) -> bool { any() } fn is_empty<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<bool>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn make<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: Option<u64>) -> Pin<Box<dyn Future<Output = io_Result<String>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn remove<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = io_Result<()>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn pack(self: &Self, _: &str) -> Pieces { any() } fn unpack<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: Option<u64>, _: Pieces) -> Pin<Box<dyn Future<Output = io_Result<String>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn records<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = io_Result<BTreeMap<String, Vec<u8>>>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn write_record<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: Option<Vec<u8>>) -> Pin<Box<dyn Future<Output = io_Result<()>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } } }
fn FolderDisk__Dyn(_: &dyn FolderDisk) {}
fn FolderDisk__Supertraits<This: FolderDisk>() { fn has<U: Debug + Send + Sync>() {} has::<This>(); }
fn env_volumes_PASSABLE_MODE() { let _: *const u32 = const { &kagero::env::volumes::PASSABLE_MODE }; }
fn VolumeStore__create_message_file(a0: &VolumeStore, a1: &str, a2: &str, a3: u32) -> io_Result<PathBuf> { <VolumeStore>::create_message_file(a0, a1, a2, a3) }
fn VolumeStore__message(a0: &VolumeStore, a1: &str, a2: &str, a3: u32) -> String { <VolumeStore>::message(a0, a1, a2, a3) }
fn VolumeStore__make_mount_points(a0: &VolumeStore, a1: &str, a2: &[Mount]) -> io_Result<()> { <VolumeStore>::make_mount_points(a0, a1, a2) }
fn VolumeStore__pack_folder(a0: &VolumeStore, a1: &str) -> Pieces { <VolumeStore>::pack_folder(a0, a1) }
async fn VolumeStore__unpack_folder(a0: &VolumeStore, a1: &str, a2: Option<u64>, a3: Pieces) -> result_Result<String, VolumeError> { <VolumeStore>::unpack_folder(a0, a1, a2, a3).await }
async fn VolumeStore__folders_of(a0: &VolumeStore, a1: &str) -> Vec<String> { <VolumeStore>::folders_of(a0, a1).await }
fn VolumeStore__new(a0: impl Into<PathBuf>, a1: impl Into<PathBuf>) -> VolumeStore { <VolumeStore>::new(a0, a1) }
fn VolumeStore__on_disk(a0: Arc<dyn FolderDisk>) -> VolumeStore { <VolumeStore>::on_disk(a0) }
fn VolumeStore__disk(a0: &VolumeStore) -> Arc<dyn FolderDisk> { <VolumeStore>::disk(a0) }
fn VolumeStore__for_host_processes(a0: VolumeStore, a1: u32) -> VolumeStore { <VolumeStore>::for_host_processes(a0, a1) }
fn VolumeStore__memory_dir(a0: &VolumeStore, a1: &str) -> PathBuf { <VolumeStore>::memory_dir(a0, a1) }
fn VolumeStore__disk_dir(a0: &VolumeStore, a1: &str) -> PathBuf { <VolumeStore>::disk_dir(a0, a1) }
async fn VolumeStore__write(a0: &VolumeStore, a1: &str, a2: &[agent_Volume]) -> result_Result<(), VolumeError> { <VolumeStore>::write(a0, a1, a2).await }
async fn VolumeStore__remove(a0: &VolumeStore, a1: &str) -> result_Result<(), runtime_RemoveError> { <VolumeStore>::remove(a0, a1).await }
fn VolumeStore__path(a0: &VolumeStore, a1: &str, a2: &str) -> PathBuf { <VolumeStore>::path(a0, a1, a2) }
fn VolumeStore__resolve(a0: &VolumeStore, a1: &str, a2: &Mount) -> io_Result<PathBuf> { <VolumeStore>::resolve(a0, a1, a2) }
async fn VolumeStore__make_folder(a0: &VolumeStore, a1: &str, a2: Option<u64>) -> result_Result<String, VolumeError> { <VolumeStore>::make_folder(a0, a1, a2).await }
fn VolumeStore__has_folder(a0: &VolumeStore, a1: &str) -> bool { <VolumeStore>::has_folder(a0, a1) }
async fn VolumeStore__remove_folder(a0: &VolumeStore, a1: &str) -> result_Result<(), runtime_RemoveError> { <VolumeStore>::remove_folder(a0, a1).await }
async fn VolumeStore__unmount_all(a0: &VolumeStore) -> result_Result<(), runtime_RemoveError> { <VolumeStore>::unmount_all(a0).await }
async fn VolumeStore__measure(a0: &VolumeStore, a1: &[String]) -> (Option<Supply>, BTreeMap<String, PodDiskUse>) { <VolumeStore>::measure(a0, a1).await }
fn VolumeStore__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<VolumeStore>(); }
fn env_volumes_make_dirs(a0: &Path, a1: u32) -> io_Result<()> { kagero::env::volumes::make_dirs(a0, a1) }
async fn env_volumes_run_blocking<T>(a0: impl FnOnce() -> T + Send + 'static) -> T where T: Send + 'static { kagero::env::volumes::run_blocking::<T>(a0).await }
async fn env_volumes_run_blocking_with_permit<T>(a0: &'static Semaphore, a1: impl FnOnce() -> T + Send + 'static) -> T where T: Send + 'static { kagero::env::volumes::run_blocking_with_permit::<T>(a0, a1).await }
fn WeakMap__get_or_create<T>(a0: &WeakMap<T>, a1: &str, a2: impl FnOnce() -> T) -> Arc<T> { <WeakMap<T>>::get_or_create(a0, a1, a2) }
fn WeakMap__Traits<T>() where T: Sync + Send { fn has<T>() where WeakMap<T>: Send, T: Sync + Send {} has::<T>(); }
fn WeakMap__Traits1<T>() where  { fn has<T>() where WeakMap<T>: Default + Unpin,  {} has::<T>(); }
fn env_worker_threads_LONG_BYTES_MIN() { let _: *const usize = const { &kagero::env::worker_threads::LONG_BYTES_MIN }; }
fn Panicked__Literal(v: Panicked) { let _: Panicked = Panicked; }
fn Panicked__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<Panicked>(); }
fn Panicked__Traits1() { fn has<U: ?Sized + From<Panicked>>() {} has::<resource_Status>(); }
fn env_worker_threads_TIME_PER_BYTE() { let _: *const Duration = const { &kagero::env::worker_threads::TIME_PER_BYTE }; }
fn WorkerThreads__none() -> WorkerThreads { <WorkerThreads>::none() }
fn WorkerThreads__with_threads() -> WorkerThreads { <WorkerThreads>::with_threads() }
fn WorkerThreads__simulated(a0: u64) -> WorkerThreads { <WorkerThreads>::simulated(a0) }
fn WorkerThreads__for_flow(a0: &WorkerThreads, a1: &str) -> WorkerThreads { <WorkerThreads>::for_flow(a0, a1) }
async fn WorkerThreads__compute<T>(a0: &WorkerThreads, a1: impl FnOnce() -> T + Send + 'static) -> result_Result<T, Panicked> where T: Send + 'static { <WorkerThreads>::compute::<T>(a0, a1).await }
async fn WorkerThreads__run<T, F>(a0: &WorkerThreads, a1: usize, a2: F) -> result_Result<T, Panicked> where T: Send + 'static, F: FnOnce() -> T + Send + 'static { <WorkerThreads>::run::<T, F>(a0, a1, a2).await }
fn WorkerThreads__separate_pool(a0: &WorkerThreads) -> WorkerThreads { <WorkerThreads>::separate_pool(a0) }
fn WorkerThreads__with_operation(a0: WorkerThreads, a1: impl Hash, a2: impl Hash) -> WorkerThreads { <WorkerThreads>::with_operation(a0, a1, a2) }
fn WorkerThreads__for_custom_resource(a0: WorkerThreads) -> WorkerThreads { <WorkerThreads>::for_custom_resource(a0) }
fn WorkerThreads__discard<T>(a0: &WorkerThreads, a1: T) where T: Send + 'static { <WorkerThreads>::discard::<T>(a0, a1) }
fn WorkerThreads__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<WorkerThreads>(); }
fn env_worker_threads_catch_panic<T>(a0: impl FnOnce() -> T) -> result_Result<T, Panicked> { kagero::env::worker_threads::catch_panic::<T>(a0) }
async fn env_worker_threads_catch_panic_async<F>(a0: F) -> result_Result<<F as Future>::Output, Panicked> where F: Future { kagero::env::worker_threads::catch_panic_async::<F>(a0).await }
fn env_worker_threads_stop_on_panic() { kagero::env::worker_threads::stop_on_panic() }
fn Frame__Variants(v: Frame) { [v, Frame::Open { stream: any::<u32>(), headers: any::<BTreeMap<String, String>>() }, Frame::Data { stream: any::<u32>(), bytes: any::<Bytes>(), is_last: any::<bool>() }, Frame::Reset { stream: any::<u32>() }, Frame::Ping(any::<u32>()), Frame::GoAway]; }
fn Frame__Match(v: Frame) { let (Frame::Open { .. } | Frame::Data { .. } | Frame::Reset { .. } | Frame::Ping { .. } | Frame::GoAway { .. }) = v; }
fn Frame__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Frame>(); }
fn spdy_Reader__new<R>(a0: R) -> spdy_Reader<R> where R: AsyncRead + Unpin { <spdy_Reader<R>>::new(a0) }
async fn spdy_Reader__next<R>(a0: &mut spdy_Reader<R>) -> io_Result<Option<Frame>> where R: AsyncRead + Unpin { <spdy_Reader<R>>::next(a0).await }
fn spdy_Reader__Traits<R>() where R: Send { fn has<R>() where spdy_Reader<R>: Send, R: Send {} has::<R>(); }
fn spdy_Reader__Traits1<R>() where R: Sync { fn has<R>() where spdy_Reader<R>: Sync, R: Sync {} has::<R>(); }
fn spdy_Reader__Traits2<R>() where R: Unpin { fn has<R>() where spdy_Reader<R>: Unpin, R: Unpin {} has::<R>(); }
fn Incoming__Variants(v: Incoming) { [v, Incoming::Piece { bytes: any::<Bytes>(), is_first: any::<bool>(), is_last: any::<bool>() }, Incoming::Ping(any::<Bytes>())]; }
fn Incoming__Match(v: Incoming) { let (Incoming::Piece { .. } | Incoming::Ping { .. }) = v; }
fn Incoming__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Incoming>(); }
fn websocket_Reader__new<R>(a0: R) -> websocket_Reader<R> where R: AsyncRead + Unpin { <websocket_Reader<R>>::new(a0) }
async fn websocket_Reader__next<R>(a0: &mut websocket_Reader<R>) -> io_Result<Option<Incoming>> where R: AsyncRead + Unpin { <websocket_Reader<R>>::next(a0).await }
fn websocket_Reader__Traits<R>() where R: Send { fn has<R>() where websocket_Reader<R>: Send, R: Send {} has::<R>(); }
fn websocket_Reader__Traits1<R>() where R: Sync { fn has<R>() where websocket_Reader<R>: Sync, R: Sync {} has::<R>(); }
fn websocket_Reader__Traits2<R>() where R: Unpin { fn has<R>() where websocket_Reader<R>: Unpin, R: Unpin {} has::<R>(); }
fn raft_show_configuration(a0: &Configuration) -> String { kagero::raft::show::configuration(a0) }
fn raft_show_entries<'a>(a0: impl IntoIterator<Item = &'a Entry>) -> String { kagero::raft::show::entries(a0) }
fn raft_show_envelope(a0: &Envelope) -> String { kagero::raft::show::envelope(a0) }
fn resource_account_token_ACCOUNT_NAME_ANNOTATION() { let _: *const &str = const { &kagero::resource::account_token::ACCOUNT_NAME_ANNOTATION }; }
fn Claims__Fields(v: Claims) { let _: i64 = v.exp; }
fn Claims__new(a0: &View, a1: (&str, &str), a2: TokenParams, a3: Timestamp, a4: &mut dyn RngCore) -> result_Result<Claims, resource_Status> { <Claims>::new(a0, a1, a2, a3, a4) }
fn Claims__all_audiences<'this>(a0: &'this Claims) -> &'this [String] { <Claims>::all_audiences(a0) }
fn Claims__valid_audiences(a0: &Claims, a1: &[String]) -> Vec<String> { <Claims>::valid_audiences(a0, a1) }
fn Claims__user(a0: &Claims, a1: &View, a2: &BoundMetadataCache, a3: Timestamp) -> result_Result<User, String> { <Claims>::user(a0, a1, a2, a3) }
fn Claims__check(a0: &Claims, a1: &View, a2: &BoundMetadataCache, a3: Timestamp) -> result_Result<(), String> { <Claims>::check(a0, a1, a2, a3) }
fn Claims__subject(a0: &Claims) -> User { <Claims>::subject(a0) }
fn Claims__check_bound_objects(a0: &Claims, a1: &View, a2: &BoundMetadataCache, a3: Timestamp) -> result_Result<(), String> { <Claims>::check_bound_objects(a0, a1, a2, a3) }
fn Claims__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Claims>(); }
fn resource_account_token_ISSUER() { let _: *const &str = const { &kagero::resource::account_token::ISSUER }; }
fn resource_account_token_LIFETIME_SECONDS_DEFAULT() { let _: *const i64 = const { &kagero::resource::account_token::LIFETIME_SECONDS_DEFAULT }; }
fn resource_account_token_LIFETIME_SECONDS_MAX() { let _: *const i64 = const { &kagero::resource::account_token::LIFETIME_SECONDS_MAX }; }
fn resource_account_token_LIFETIME_SECONDS_MIN() { let _: *const i64 = const { &kagero::resource::account_token::LIFETIME_SECONDS_MIN }; }
fn resource_account_token_MOUNTED_TOKEN_SECONDS() { let _: *const i64 = const { &kagero::resource::account_token::MOUNTED_TOKEN_SECONDS }; }
fn PodTokens__of(a0: &Pod) -> Option<PodTokens> { <PodTokens>::of(a0) }
fn PodTokens__renewal_seconds(a0: &PodTokens) -> i64 { <PodTokens>::renewal_seconds(a0) }
fn PodTokens__claims(a0: &PodTokens, a1: &View, a2: Timestamp, a3: &mut dyn RngCore) -> Option<Vec<(String, Claims)>> { <PodTokens>::claims(a0, a1, a2, a3) }
fn PodTokens__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodTokens>(); }
fn resource_account_token_TOKEN_SECRET_TYPE() { let _: *const &str = const { &kagero::resource::account_token::TOKEN_SECRET_TYPE }; }
fn TokenParams__Fields(v: TokenParams) { let _: Vec<String> = v.audiences; let _: i64 = v.lifetime_seconds; let _: Option<(String, String, String)> = v.bound; }
fn TokenParams__Literal(v: TokenParams) { let _: TokenParams = TokenParams { audiences: any(), lifetime_seconds: any(), bound: any() }; }
fn TokenParams__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<TokenParams>(); }
fn resource_account_token_common_audiences(a0: &[String], a1: &[String]) -> Vec<String> { kagero::resource::account_token::common_audiences(a0, a1) }
fn resource_account_token_token_key(a0: Option<&str>, a1: Option<i64>) -> String { kagero::resource::account_token::token_key(a0, a1) }
fn resource_admission_POD_SECURITY_LABEL() { let _: *const &str = const { &kagero::resource::admission::POD_SECURITY_LABEL }; }
fn resource_admission_required_level(a0: &Value, a1: &Value) -> PodSecurity { kagero::resource::admission::required_level(a0, a1) }
fn resource_apply_BEFORE_FIRST_APPLY() { let _: *const &str = const { &kagero::resource::apply::BEFORE_FIRST_APPLY }; }
fn Conflict__Fields(v: Conflict) { let _: String = v.owner; let _: String = v.field; }
fn Conflict__Literal(v: Conflict) { let _: Conflict = Conflict { owner: any(), field: any() }; }
fn Conflict__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Conflict>(); }
fn FieldSet__is_empty(a0: &FieldSet) -> bool { <FieldSet>::is_empty(a0) }
fn FieldSet__read(a0: &Value) -> FieldSet { <FieldSet>::read(a0) }
fn FieldSet__to_json(a0: &FieldSet) -> Value { <FieldSet>::to_json(a0) }
fn FieldSet__add(a0: &mut FieldSet, a1: &FieldSet) { <FieldSet>::add(a0, a1) }
fn FieldSet__without(a0: &FieldSet, a1: &FieldSet) -> FieldSet { <FieldSet>::without(a0, a1) }
fn FieldSet__intersection(a0: &FieldSet, a1: &FieldSet) -> FieldSet { <FieldSet>::intersection(a0, a1) }
fn FieldSet__paths(a0: &FieldSet, a1: usize) -> Vec<String> { <FieldSet>::paths(a0, a1) }
fn FieldSet__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<FieldSet>(); }
fn Managers__read(a0: &Value) -> Managers { <Managers>::read(a0) }
fn Managers__is_empty(a0: &Managers) -> bool { <Managers>::is_empty(a0) }
fn Managers__before_first_apply(a0: &Value, a1: Option<&Value>, a2: &FieldSet, a3: ValueType<'_>, a4: &str) -> Managers { <Managers>::before_first_apply(a0, a1, a2, a3, a4) }
fn Managers__to_json(a0: &Managers) -> Value { <Managers>::to_json(a0) }
fn Managers__apply(a0: &mut Managers, a1: &Value, a2: &Value, a3: ValueType<'_>, a4: apply_Writer<'_>, a5: bool) -> result_Result<Value, Vec<Conflict>> { <Managers>::apply(a0, a1, a2, a3, a4, a5) }
fn Managers__update(a0: &mut Managers, a1: &Value, a2: &Value, a3: ValueType<'_>, a4: apply_Writer<'_>) { <Managers>::update(a0, a1, a2, a3, a4) }
fn Managers__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Managers>(); }
fn ValueType__Variants<'a>(v: ValueType<'a>) { [v, ValueType::Object(any::<&'static Type>()), ValueType::Value(any::<Shape>(), any::<Ownership>()), ValueType::Custom(any::<&'a structure_Schema>()), ValueType::Any]; }
fn ValueType__Match<'a>(v: ValueType<'a>) { let (ValueType::Object { .. } | ValueType::Value { .. } | ValueType::Custom { .. } | ValueType::Any { .. }) = v; }
fn ValueType__of<'a>(a0: &KindInfo<'a>) -> ValueType<'a> { <ValueType<'a>>::of(a0) }
fn ValueType__Traits<'a>() where  { fn has<'a>() where ValueType<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn apply_Writer__Fields<'a>(v: apply_Writer<'a>) { let _: &'a str = v.manager; let _: &'a str = v.api_version; let _: &'a str = v.subresource; let _: Timestamp = v.now; }
fn apply_Writer__Literal<'a>(v: apply_Writer<'a>) { let _: apply_Writer<'a> = apply_Writer { manager: any(), api_version: any(), subresource: any(), now: any() }; }
fn apply_Writer__Traits<'a>() where  { fn has<'a>() where apply_Writer<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn resource_apply_changed_fields(a0: &Value, a1: &Value, a2: ValueType<'_>) -> FieldSet { kagero::resource::apply::changed_fields(a0, a1, a2) }
fn resource_apply_find_duplicate_key(a0: &Value, a1: ValueType<'_>) -> Option<(String, String)> { kagero::resource::apply::find_duplicate_key(a0, a1) }
fn resource_apply_last_applied(a0: &Value) -> Option<Value> { kagero::resource::apply::last_applied(a0) }
fn resource_apply_last_applied_fields(a0: &Value, a1: ValueType<'_>) -> FieldSet { kagero::resource::apply::last_applied_fields(a0, a1) }
fn resource_apply_merge(a0: &Value, a1: &Value, a2: ValueType<'_>) -> Value { kagero::resource::apply::merge(a0, a1, a2) }
fn BoundMetadataCache__Traits() { fn has<U: ?Sized + Default + Debug + Send + Unpin>() {} has::<BoundMetadataCache>(); }
fn AppliedChanges__Fields(v: AppliedChanges) { let _: Vec<cache_Change> = v.changes; let _: Vec<Event> = v.events; let _: Vec<(String, serde_json_Error)> = v.unreadable; }
fn AppliedChanges__Literal(v: AppliedChanges) { let _: AppliedChanges = AppliedChanges { changes: any(), events: any(), unreadable: any() }; }
fn AppliedChanges__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<AppliedChanges>(); }
fn Cached__meta<'this, This>(a0: &'this This) -> &'this ObjectMeta where This: Cached { <This as Cached>::meta(a0) }
fn Cached__meta_mut<'this, This>(a0: &'this mut This) -> &'this mut ObjectMeta where This: Cached { <This as Cached>::meta_mut(a0) }
fn Cached__table<This>(a0: &Cache) -> &Table<This> where This: Cached { <This as Cached>::table(a0) }
fn Cached__table_mut<This>(a0: &mut Cache) -> &mut Table<This> where This: Cached { <This as Cached>::table_mut(a0) }
fn Cached__Impl() { struct Own<T>(T); impl<This> Cached for Own<(This,)> where Self: Decode + k8s_openapi_Resource + Send + Sync + 'static { const KIND_PREFIX: &'static str = any(); fn meta(self: &Self) -> &ObjectMeta { any() } fn meta_mut(self: &mut Self) -> &mut ObjectMeta { any() } fn table(_: &Cache) -> &Table<Self> { any() } fn table_mut(_: &mut Cache) -> &mut Table<Self> { any() } } }
fn Cached__Supertraits<This: Cached>() { fn has<U: Decode + k8s_openapi_Resource + Send + Sync + 'static>() {} has::<This>(); }
fn Cached__Traits() { fn has<U: ?Sized + Cached>() {} has::<Namespace>(); }
fn Cached__Traits1() { fn has<U: ?Sized + Cached>() {} has::<v1_Node>(); }
fn Cached__Traits2() { fn has<U: ?Sized + Cached>() {} has::<Pod>(); }
fn Cached__Traits3() { fn has<U: ?Sized + Cached>() {} has::<ServiceAccount>(); }
fn Cached__Traits4() { fn has<U: ?Sized + Cached>() {} has::<ReplicaSet>(); }
fn Cached__Traits5() { fn has<U: ?Sized + Cached>() {} has::<Deployment>(); }
fn Cached__Traits6() { fn has<U: ?Sized + Cached>() {} has::<DaemonSet>(); }
fn Cached__Traits7() { fn has<U: ?Sized + Cached>() {} has::<StatefulSet>(); }
fn Cached__Traits8() { fn has<U: ?Sized + Cached>() {} has::<ReplicationController>(); }
fn Cached__Traits9() { fn has<U: ?Sized + Cached>() {} has::<PodDisruptionBudget>(); }
fn Cached__Traits10() { fn has<U: ?Sized + Cached>() {} has::<CronJob>(); }
fn Cached__Traits11() { fn has<U: ?Sized + Cached>() {} has::<Job>(); }
fn Cached__Traits12() { fn has<U: ?Sized + Cached>() {} has::<Lease>(); }
fn Cached__Traits13() { fn has<U: ?Sized + Cached>() {} has::<Service>(); }
fn Cached__Traits14() { fn has<U: ?Sized + Cached>() {} has::<Endpoints>(); }
fn Cached__Traits15() { fn has<U: ?Sized + Cached>() {} has::<EndpointSlice>(); }
fn Cached__Traits16() { fn has<U: ?Sized + Cached>() {} has::<Ingress>(); }
fn Cached__Traits17() { fn has<U: ?Sized + Cached>() {} has::<IngressClass>(); }
fn Cached__Traits18() { fn has<U: ?Sized + Cached>() {} has::<PersistentVolume>(); }
fn Cached__Traits19() { fn has<U: ?Sized + Cached>() {} has::<PersistentVolumeClaim>(); }
fn Cached__Traits20() { fn has<U: ?Sized + Cached>() {} has::<StorageClass>(); }
fn Cached__Traits21() { fn has<U: ?Sized + Cached>() {} has::<CSIDriver>(); }
fn Cached__Traits22() { fn has<U: ?Sized + Cached>() {} has::<CSINode>(); }
fn Cached__Traits23() { fn has<U: ?Sized + Cached>() {} has::<VolumeAttachment>(); }
fn Cached__Traits24() { fn has<U: ?Sized + Cached>() {} has::<HorizontalPodAutoscaler>(); }
fn Cached__Traits25() { fn has<U: ?Sized + Cached>() {} has::<ResourceQuota>(); }
fn Cached__Traits26() { fn has<U: ?Sized + Cached>() {} has::<PriorityClass>(); }
fn Cached__Traits27() { fn has<U: ?Sized + Cached>() {} has::<ClusterRole>(); }
fn Cached__Traits28() { fn has<U: ?Sized + Cached>() {} has::<ServiceCIDR>(); }
fn Cached__Traits29() { fn has<U: ?Sized + Cached>() {} has::<APIService>(); }
fn Cached__Traits30() { fn has<U: ?Sized + Cached>() {} has::<FlowSchema>(); }
fn CachedRevision__Fields(v: CachedRevision) { let _: ObjectMeta = v.metadata; let _: i64 = v.revision; let _: Bytes = v.json; }
fn CachedRevision__Literal(v: CachedRevision) { let _: CachedRevision = CachedRevision { metadata: any(), revision: any(), json: any() }; }
fn CachedRevision__has_data(a0: &CachedRevision, a1: &StoredData) -> bool { <CachedRevision>::has_data(a0, a1) }
fn CachedRevision__template(a0: &CachedRevision) -> Option<PodTemplateSpec> { <CachedRevision>::template(a0) }
fn CachedRevision__Traits() { fn has<U: ?Sized + k8s_openapi_Resource<Scope = NamespaceResourceScope> + Cached + Decode + Clone + Debug + Send + Sync + Unpin>() {} has::<CachedRevision>(); }
fn cache_Change__Fields(v: cache_Change) { let _: String = v.kind_prefix; let _: ObjectKey = v.key; let _: String = v.uid; let _: Vec<Owner> = v.owners; let _: bool = v.is_deleted_or_deleting; let _: bool = v.deletion_progressed; let _: Option<BTreeMap<String, String>> = v.labels_before; }
fn cache_Change__Literal(v: cache_Change) { let _: cache_Change = cache_Change { kind_prefix: any(), key: any(), uid: any(), owners: any(), is_deleted_or_deleting: any(), deletion_progressed: any(), labels_before: any() }; }
fn cache_Change__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<cache_Change>(); }
fn CustomDefinition__Fields(v: CustomDefinition) { let _: ObjectMeta = v.metadata; }
fn CustomDefinition__is_established(a0: &CustomDefinition) -> bool { <CustomDefinition>::is_established(a0) }
fn CustomDefinition__has_name_conflict(a0: &CustomDefinition, a1: &Cache) -> bool { <CustomDefinition>::has_name_conflict(a0, a1) }
fn CustomDefinition__is_namespaced(a0: &CustomDefinition) -> bool { <CustomDefinition>::is_namespaced(a0) }
fn CustomDefinition__key(a0: &CustomDefinition, a1: &str, a2: &str) -> ObjectKey { <CustomDefinition>::key(a0, a1, a2) }
fn CustomDefinition__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + k8s_openapi_Resource<Scope = ClusterResourceScope> + Cached + Clone + Debug + Send + Sync + Unpin>() {} has::<CustomDefinition>(); }
fn CustomObject__Fields(v: CustomObject) { let _: ObjectMeta = v.metadata; }
fn CustomObject__Literal(v: CustomObject) { let _: CustomObject = CustomObject { metadata: any() }; }
fn CustomObject__split_key(a0: &ObjectKey) -> (&str, &str) { <CustomObject>::split_key(a0) }
fn CustomObject__resource_and_name(a0: &ObjectKey) -> (ResourceName, &str) { <CustomObject>::resource_and_name(a0) }
fn CustomObject__key_for_built_in(a0: &Kind, a1: &str, a2: &str) -> ObjectKey { <CustomObject>::key_for_built_in(a0, a1, a2) }
fn CustomObject__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + k8s_openapi_Resource<Scope = NamespaceResourceScope> + Cached + Clone + Debug + Send + Sync + Unpin>() {} has::<CustomObject>(); }
fn Decode__decode<This>(a0: &Bytes) -> result_Result<This, serde_json_Error> where This: Decode { <This as Decode>::decode(a0) }
fn Decode__Supertraits<This: Decode>() { fn has<U: Sized>() {} has::<This>(); }
fn Decode__Traits<T>() where T: DeserializeOwned + Clone { fn has<T>() where T: Decode, T: DeserializeOwned + Clone {} has::<T>(); }
fn Filling__cache<'this>(a0: &'this Filling) -> &'this Cache { <Filling>::cache(a0) }
fn Filling__complete_cache(a0: &Filling) -> Option<Cache> { <Filling>::complete_cache(a0) }
fn Filling__read_piece(a0: &mut Filling, a1: &View) -> AppliedChanges { <Filling>::read_piece(a0, a1) }
fn Filling__apply_events(a0: &mut Filling, a1: &View, a2: &[Event]) -> AppliedChanges { <Filling>::apply_events(a0, a1, a2) }
fn Filling__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<Filling>(); }
fn Owner__Fields(v: Owner) { let _: String = v.kind; let _: String = v.name; let _: String = v.uid; let _: bool = v.controller; }
fn Owner__Literal(v: Owner) { let _: Owner = Owner { kind: any(), name: any(), uid: any(), controller: any() }; }
fn Owner__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<Owner>(); }
fn Partial__Fields<T>(v: Partial<T>) { let _: ObjectMeta = v.metadata; }
fn Partial__json<'this, T>(a0: &'this Partial<T>) -> &'this Bytes { <Partial<T>>::json(a0) }
fn Partial__Traits<T>() where  { fn has<T>() where Partial<T>: Decode + Clone + Debug + Send + Sync + Unpin,  {} has::<T>(); }
fn Partial__Traits1<T>() where T: k8s_openapi_Resource { fn has<T>() where Partial<T>: k8s_openapi_Resource<Scope = <T as k8s_openapi_Resource>::Scope>, T: k8s_openapi_Resource {} has::<T>(); }
fn Partial__Traits2() { fn has<U: ?Sized + Cached>() {} has::<Partial<ConfigMap>>(); }
fn Partial__Traits3() { fn has<U: ?Sized + Cached>() {} has::<Partial<Secret>>(); }
fn Partial__Traits4() { fn has<U: ?Sized + Cached>() {} has::<Partial<NetworkPolicy>>(); }
fn Partial__Traits5() { fn has<U: ?Sized + Cached>() {} has::<Partial<LimitRange>>(); }
fn Partial__Traits6() { fn has<U: ?Sized + Cached>() {} has::<Partial<v1_Role>>(); }
fn Partial__Traits7() { fn has<U: ?Sized + Cached>() {} has::<Partial<RoleBinding>>(); }
fn Partial__Traits8() { fn has<U: ?Sized + Cached>() {} has::<Partial<ClusterRoleBinding>>(); }
fn PodRelease__SWEEP_INTERVAL() { let _: *const Duration = const { &<PodRelease>::SWEEP_INTERVAL }; }
fn PodRelease__quick_interval(a0: &Cache) -> Option<Duration> { <PodRelease>::quick_interval(a0) }
fn PodRelease__new(a0: u64) -> PodRelease { <PodRelease>::new(a0) }
fn PodRelease__reset(a0: &mut PodRelease) { <PodRelease>::reset(a0) }
fn PodRelease__on_changes(a0: &mut PodRelease, a1: &mut Cache, a2: &[cache_Change]) { <PodRelease>::on_changes(a0, a1, a2) }
fn PodRelease__sweep(a0: &mut PodRelease, a1: &mut Cache) -> SweepResult { <PodRelease>::sweep(a0, a1) }
fn PodRelease__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<PodRelease>(); }
fn PodSummary__labels<'this>(a0: &'this PodSummary) -> Option<&'this BTreeMap<String, String>> { <PodSummary>::labels(a0) }
fn PodSummary__node_name<'this>(a0: &'this PodSummary) -> Option<&'this str> { <PodSummary>::node_name(a0) }
fn PodSummary__phase<'this>(a0: &'this PodSummary) -> &'this str { <PodSummary>::phase(a0) }
fn PodSummary__is_active(a0: &PodSummary) -> bool { <PodSummary>::is_active(a0) }
fn PodSummary__is_unique(a0: &PodSummary) -> bool { <PodSummary>::is_unique(a0) }
fn PodSummary__is_unschedulable(a0: &PodSummary) -> bool { <PodSummary>::is_unschedulable(a0) }
fn PodSummary__is_ready(a0: &PodSummary) -> bool { <PodSummary>::is_ready(a0) }
fn PodSummary__has_finalizers(a0: &PodSummary) -> bool { <PodSummary>::has_finalizers(a0) }
fn PodSummary__has_claims(a0: &PodSummary) -> bool { <PodSummary>::has_claims(a0) }
fn PodSummary__controller<'this>(a0: &'this PodSummary, a1: &str) -> Option<&'this str> { <PodSummary>::controller(a0, a1) }
fn PodSummary__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<PodSummary>(); }
fn resource_cache_SERVICE_NAME_LABEL() { let _: *const &str = const { &kagero::resource::cache::SERVICE_NAME_LABEL }; }
fn StoredData__of(a0: Value) -> StoredData { <StoredData>::of(a0) }
fn StoredData__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<StoredData>(); }
fn SweepResult__Fields(v: SweepResult) { let _: usize = v.released_count; let _: bool = v.is_finished; }
fn SweepResult__Literal(v: SweepResult) { let _: SweepResult = SweepResult { released_count: any(), is_finished: any() }; }
fn SweepResult__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<SweepResult>(); }
fn Table__Traits<T>() where T: Sync + Send { fn has<T>() where Table<T>: Send + Sync, T: Sync + Send {} has::<T>(); }
fn Table__Traits1<T>() where  { fn has<T>() where Table<T>: Default + Unpin,  {} has::<T>(); }
fn Table__Traits2<T>() where T: Clone { fn has<T>() where Table<T>: Clone, T: Clone {} has::<T>(); }
fn Table__Traits3<T>() where T: Debug { fn has<T>() where Table<T>: Debug, T: Debug {} has::<T>(); }
fn resource_cache_controller_of(a0: &ObjectMeta) -> Option<&OwnerReference> { kagero::resource::cache::controller_of(a0) }
fn resource_cache_decoded_pod_bytes(a0: &Pod, a1: &[u8]) -> usize { kagero::resource::cache::decoded_pod_bytes(a0, a1) }
fn resource_cache_hide_managed_fields(a0: &[u8]) -> Cow<'_, [u8]> { kagero::resource::cache::hide_managed_fields(a0) }
fn resource_cache_kinds_without_own_table(a0: &str) -> impl Iterator<Item = &'static Kind> { kagero::resource::cache::kinds_without_own_table(a0) }
fn resource_cache_split_key(a0: &str) -> Option<(&str, ObjectKey)> { kagero::resource::cache::split_key(a0) }
fn AuthzValue__Variants<'a>(v: AuthzValue<'a>) { [v, AuthzValue::Authorizer(any::<_>(), any::<Option<&'a Value>>()), AuthzValue::Path(any::<_>(), any::<Text<'a>>()), AuthzValue::Group(any::<_>(), any::<Text<'a>>()), AuthzValue::Resource(any::<_>(), any::<_>()), AuthzValue::Decision(any::<Option<String>>())]; }
fn AuthzValue__Match<'a>(v: AuthzValue<'a>) { let (AuthzValue::Authorizer { .. } | AuthzValue::Path { .. } | AuthzValue::Group { .. } | AuthzValue::Resource { .. } | AuthzValue::Decision { .. }) = v; }
fn AuthzValue__Traits<'a>() where  { fn has<'a>() where AuthzValue<'a>: Clone + Debug + Unpin,  {} has(); }
fn CompileError__Variants(v: CompileError) { [v, CompileError::Syntax(any::<String>()), CompileError::UnknownFunction(any::<String>()), CompileError::Undeclared(any::<String>())]; }
fn CompileError__Match(v: CompileError) { let (CompileError::Syntax { .. } | CompileError::UnknownFunction { .. } | CompileError::Undeclared { .. }) = v; }
fn CompileError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<CompileError>(); }
fn Patterns__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<Patterns>(); }
fn cel_Program__parse(a0: &str, a1: &mut Patterns) -> result_Result<cel_Program, CompileError> { <cel_Program>::parse(a0, a1) }
fn cel_Program__parse_standalone(a0: &str) -> result_Result<cel_Program, CompileError> { <cel_Program>::parse_standalone(a0) }
fn cel_Program__uses(a0: &cel_Program, a1: &str) -> bool { <cel_Program>::uses(a0, a1) }
fn cel_Program__parse_with_variables(a0: &str, a1: &[&str]) -> result_Result<cel_Program, CompileError> { <cel_Program>::parse_with_variables(a0, a1) }
fn cel_Program__run<'a>(a0: &'a cel_Program, a1: BTreeMap<&'a str, Val<'a>>, a2: &mut usize) -> result_Result<Val<'a>, String> { <cel_Program>::run(a0, a1, a2) }
fn cel_Program__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<cel_Program>(); }
fn Text__Variants<'a>(v: Text<'a>) { [v, Text::Borrowed(any::<&'a str>()), Text::Owned(any::<Rc<str>>())]; }
fn Text__Match<'a>(v: Text<'a>) { let (Text::Borrowed { .. } | Text::Owned { .. }) = v; }
fn Text__Traits<'a>() where  { fn has<'a>() where Text<'a>: Clone + Debug + Unpin,  {} has(); }
fn Text__Traits1() { fn has<U: ?Sized + Display + Deref<Target = str>>() {} has::<Text<'static>>(); }
fn Typed__Traits<'a>() where  { fn has<'a>() where Typed<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn Val__Variants<'a>(v: Val<'a>) { [v, Val::Null, Val::Bool(any::<bool>()), Val::Int(any::<i64>()), Val::Uint(any::<u64>()), Val::Double(any::<f64>()), Val::Text(any::<Text<'a>>()), Val::Bytes(any::<Rc<Vec<u8>>>()), Val::Array(any::<&'a [Value]>()), Val::List(any::<Rc<Vec<Val<'a>>>>()), Val::Object(any::<&'a Map<String, Value>>()), Val::Map(any::<Rc<Vec<(Val<'a>, Val<'a>)>>>()), Val::Typed(any::<Typed<'a>>()), Val::Duration(any::<SignedDuration>()), Val::Time(any::<Timestamp>()), Val::Optional(any::<Option<Rc<Val<'a>>>>()), Val::Quantity(any::<quantity_Quantity>()), Val::Ip(any::<IpAddr>()), Val::Cidr(any::<IpAddr>(), any::<u8>()), Val::Uri(any::<Text<'a>>()), Val::Url(any::<Rc<Url>>()), Val::Format(any::<&'static str>()), Val::AuthzValue(any::<Rc<AuthzValue<'a>>>()), Val::Type(any::<&'static str>())]; }
fn Val__Match<'a>(v: Val<'a>) { let (Val::Null { .. } | Val::Bool { .. } | Val::Int { .. } | Val::Uint { .. } | Val::Double { .. } | Val::Text { .. } | Val::Bytes { .. } | Val::Array { .. } | Val::List { .. } | Val::Object { .. } | Val::Map { .. } | Val::Typed { .. } | Val::Duration { .. } | Val::Time { .. } | Val::Optional { .. } | Val::Quantity { .. } | Val::Ip { .. } | Val::Cidr { .. } | Val::Uri { .. } | Val::Url { .. } | Val::Format { .. } | Val::AuthzValue { .. } | Val::Type { .. }) = v; }
fn Val__to_json<'a>(a0: &Val<'a>) -> result_Result<Value, String> { <Val<'a>>::to_json(a0) }
fn Val__Traits<'a>() where  { fn has<'a>() where Val<'a>: Clone + From<&'a Value> + Debug + Unpin,  {} has(); }
fn resource_cel_authorizer<'a>(a0: &'a Authorizer<'a>, a1: &'a Value) -> Val<'a> { kagero::resource::cel::authorizer(a0, a1) }
fn resource_cel_from_json(a0: &Value) -> Val<'_> { kagero::resource::cel::from_json(a0) }
fn Corefile__read(a0: &Value) -> (Corefile, Vec<String>) { <Corefile>::read(a0) }
fn Corefile__find<'this>(a0: &'this Corefile, a1: &str) -> (Option<String>, corefile_Verdict<'this>) { <Corefile>::find(a0, a1) }
fn Corefile__names_of<'this>(a0: &'this Corefile, a1: IpAddr) -> &'this [String] { <Corefile>::names_of(a0, a1) }
fn Corefile__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Corefile>(); }
fn Host__Fields(v: Host) { let _: BTreeSet<IpAddr> = v.addresses; let _: Option<u32> = v.ttl; }
fn Host__Literal(v: Host) { let _: Host = Host { addresses: any(), ttl: any() }; }
fn Host__Traits() { fn has<U: ?Sized + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Host>(); }
fn resource_corefile_STORE_KEY() { let _: *const &str = const { &kagero::resource::corefile::STORE_KEY }; }
fn corefile_Verdict__Variants<'a>(v: corefile_Verdict<'a>) { [v, corefile_Verdict::Host(any::<&'a Host>()), corefile_Verdict::Unlisted, corefile_Verdict::Forward(any::<&'a [SocketAddr]>())]; }
fn corefile_Verdict__Match<'a>(v: corefile_Verdict<'a>) { let (corefile_Verdict::Host { .. } | corefile_Verdict::Unlisted { .. } | corefile_Verdict::Forward { .. }) = v; }
fn corefile_Verdict__Traits<'a>() where  { fn has<'a>() where corefile_Verdict<'a>: Eq + PartialEq + Debug + Send + Sync + Unpin,  {} has(); }
fn Fields__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Fields>(); }
fn Schedule__Variants(v: Schedule) { [v, Schedule::Every(any::<SignedDuration>()), Schedule::At(any::<Fields>())]; }
fn Schedule__Match(v: Schedule) { let (Schedule::Every { .. } | Schedule::At { .. }) = v; }
fn Schedule__parse(a0: &str) -> result_Result<Schedule, ScheduleError> { <Schedule>::parse(a0) }
fn Schedule__next(a0: &Schedule, a1: Timestamp, a2: &TimeZone) -> Option<Timestamp> { <Schedule>::next(a0, a1, a2) }
fn Schedule__latest_due(a0: &Schedule, a1: Timestamp, a2: Timestamp, a3: &TimeZone) -> Option<Timestamp> { <Schedule>::latest_due(a0, a1, a2, a3) }
fn Schedule__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Schedule>(); }
fn ScheduleError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ScheduleError>(); }
fn resource_cron_time_zone(a0: &str) -> Option<TimeZone> { kagero::resource::cron::time_zone(a0) }
fn resource_custom_DEFINITIONS() { let _: *const &str = const { &kagero::resource::custom::DEFINITIONS }; }
fn Definition__Fields(v: Definition) { let _: String = v.group; let _: String = v.kind; let _: String = v.list_kind; let _: String = v.plural; let _: String = v.singular; let _: Vec<String> = v.short_names; let _: Vec<String> = v.categories; let _: bool = v.namespaced; let _: bool = v.established; let _: bool = v.terminating; let _: Vec<Version> = v.versions; }
fn Definition__is_parsed_from(a0: &Definition, a1: &Bytes) -> bool { <Definition>::is_parsed_from(a0, a1) }
fn Definition__names<'this>(a0: &'this Definition) -> Names<'this> { <Definition>::names(a0) }
fn Definition__fingerprint(a0: &Definition) -> u64 { <Definition>::fingerprint(a0) }
fn Definition__source<'this>(a0: &'this Definition) -> &'this Bytes { <Definition>::source(a0) }
fn Definition__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Definition>(); }
fn Names__new<'a>(a0: [&'a str; 4], a1: impl IntoIterator<Item = &'a str>) -> Names<'a> { <Names<'a>>::new(a0, a1) }
fn Names__find_conflict<'a>(a0: &Names<'a>, a1: &Names<'_>) -> Option<(&'static str, &'a str)> { <Names<'a>>::find_conflict(a0, a1) }
fn Names__Traits<'a>() where  { fn has<'a>() where Names<'a>: Clone + Debug + Send + Sync + Unpin,  {} has(); }
fn custom_Resource__column_definitions(a0: &custom_Resource) -> Value { <custom_Resource>::column_definitions(a0) }
fn custom_Resource__has_conversion_webhook(a0: &custom_Resource) -> bool { <custom_Resource>::has_conversion_webhook(a0) }
fn custom_Resource__needs_conversion(a0: &custom_Resource, a1: &[u8]) -> bool { <custom_Resource>::needs_conversion(a0, a1) }
fn custom_Resource__conversion_request(a0: &custom_Resource, a1: &[Value], a2: Option<&str>, a3: (u64, &str)) -> Option<Question> { <custom_Resource>::conversion_request(a0, a1, a2, a3) }
fn custom_Resource__cache_conversions(a0: &custom_Resource, a1: &[Value], a2: &str, a3: &external_calls_Answer) -> result_Result<usize, String> { <custom_Resource>::cache_conversions(a0, a1, a2, a3) }
fn custom_Resource__clear_conversions(a0: &custom_Resource) { <custom_Resource>::clear_conversions(a0) }
fn custom_Resource__definition<'this>(a0: &'this custom_Resource) -> &'this Definition { <custom_Resource>::definition(a0) }
fn custom_Resource__version<'this>(a0: &'this custom_Resource) -> &'this Version { <custom_Resource>::version(a0) }
fn custom_Resource__schema<'this>(a0: &'this custom_Resource) -> &'this structure_Schema { <custom_Resource>::schema(a0) }
fn custom_Resource__is_schema_loaded(a0: &custom_Resource) -> bool { <custom_Resource>::is_schema_loaded(a0) }
fn custom_Resource__load_schema(a0: &custom_Resource, a1: usize) -> bool { <custom_Resource>::load_schema(a0, a1) }
fn custom_Resource__schema_json(a0: &custom_Resource, a1: &Value) -> Value { <custom_Resource>::schema_json(a0, a1) }
fn custom_Resource__cells(a0: &custom_Resource, a1: &Value, a2: Timestamp) -> Vec<Value> { <custom_Resource>::cells(a0, a1, a2) }
fn custom_Resource__decode_work_bytes(a0: &custom_Resource, a1: usize) -> usize { <custom_Resource>::decode_work_bytes(a0, a1) }
fn custom_Resource__convert_for_client(a0: &custom_Resource, a1: &mut Value) { <custom_Resource>::convert_for_client(a0, a1) }
fn custom_Resource__prune(a0: &custom_Resource, a1: &mut Value) -> Vec<String> { <custom_Resource>::prune(a0, a1) }
fn custom_Resource__normalize(a0: &custom_Resource, a1: &mut Value) -> result_Result<Vec<String>, Exceeded> { <custom_Resource>::normalize(a0, a1) }
fn custom_Resource__validate(a0: &custom_Resource, a1: &Value, a2: Option<&Value>, a3: &mut Causes) { <custom_Resource>::validate(a0, a1, a2, a3) }
fn custom_Resource__is_new_generation(a0: &custom_Resource, a1: &Value, a2: &Value) -> bool { <custom_Resource>::is_new_generation(a0, a1, a2) }
fn custom_Resource__replicas(a0: &custom_Resource, a1: &Value) -> (i64, i64, String) { <custom_Resource>::replicas(a0, a1) }
fn custom_Resource__set_replicas(a0: &custom_Resource, a1: &mut Value, a2: Value) { <custom_Resource>::set_replicas(a0, a1, a2) }
fn custom_Resource__info<'this>(a0: &'this custom_Resource) -> KindInfo<'this> { <custom_Resource>::info(a0) }
fn custom_Resource__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<custom_Resource>(); }
fn resource_custom_SCHEMAS_BYTES_MAX() { let _: *const usize = const { &kagero::resource::custom::SCHEMAS_BYTES_MAX }; }
fn Version__Fields(v: Version) { let _: String = v.name; let _: bool = v.served; let _: bool = v.storage; let _: Option<String> = v.deprecation; let _: bool = v.has_status; let _: Option<_> = v.scale; let _: Vec<(String, String)> = v.fields; }
fn Version__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Version>(); }
fn resource_custom_all(a0: &View, a1: Option<&str>) -> Vec<custom_Resource> { kagero::resource::custom::all(a0, a1) }
fn resource_custom_definitions_in_group<'a>(a0: &'a View, a1: &'a str) -> impl Iterator<Item = (&'a str, Arc<Definition>)> { kagero::resource::custom::definitions_in_group(a0, a1) }
fn resource_custom_definitions_version(a0: &View) -> (usize, Revision) { kagero::resource::custom::definitions_version(a0) }
fn resource_custom_find(a0: &View, a1: &str, a2: &str, a3: &str) -> Option<custom_Resource> { kagero::resource::custom::find(a0, a1, a2, a3) }
fn resource_custom_load_definition(a0: &str, a1: &Bytes) -> Option<Arc<Definition>> { kagero::resource::custom::load_definition(a0, a1) }
fn resource_custom_work_bytes(a0: &View, a1: Option<&str>) -> usize { kagero::resource::custom::work_bytes(a0, a1) }
fn resource_discovery_KUBERNETES_MINOR() { let _: *const u32 = const { &kagero::resource::discovery::KUBERNETES_MINOR }; }
fn resource_discovery_aggregated(a0: bool, a1: &[custom_Resource]) -> Value { kagero::resource::discovery::aggregated(a0, a1) }
fn resource_discovery_api_group(a0: &str, a1: &[custom_Resource]) -> Option<Value> { kagero::resource::discovery::api_group(a0, a1) }
fn resource_discovery_api_group_list(a0: &[custom_Resource]) -> Value { kagero::resource::discovery::api_group_list(a0) }
fn resource_discovery_api_resource_list(a0: &str, a1: &str, a2: &[custom_Resource]) -> Option<Value> { kagero::resource::discovery::api_resource_list(a0, a1, a2) }
fn resource_discovery_api_versions() -> Value { kagero::resource::discovery::api_versions() }
fn resource_discovery_git_version(a0: &str) -> String { kagero::resource::discovery::git_version(a0) }
fn Address__Variants(v: Address) { [v, Address::Url(any::<String>()), Address::Service { namespace: any::<String>(), name: any::<String>(), port: any::<u16>(), path: any::<String>() }]; }
fn Address__Match(v: Address) { let (Address::Url { .. } | Address::Service { .. }) = v; }
fn Address__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Address>(); }
fn external_calls_Answer__Alias(v: external_calls_Answer) { let _: result_Result<Value, String> = v; }
fn Answers__Fields(v: Answers) { let _: Timestamp = v.now; let _: u64 = v.seed; }
fn Answers__new(a0: Timestamp, a1: u64) -> Answers { <Answers>::new(a0, a1) }
fn Answers__add(a0: &mut Answers, a1: u64, a2: external_calls_Answer) { <Answers>::add(a0, a1, a2) }
fn Answers__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Answers>(); }
fn Question__Fields(v: Question) { let _: u64 = v.id; let _: Server = v.server; let _: Value = v.body; let _: u32 = v.timeout_seconds; }
fn Question__Literal(v: Question) { let _: Question = Question { id: any(), server: any(), body: any(), timeout_seconds: any() }; }
fn Question__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Question>(); }
fn Server__Fields(v: Server) { let _: Address = v.address; let _: Vec<u8> = v.ca_bundle; }
fn Server__Literal(v: Server) { let _: Server = Server { address: any(), ca_bundle: any() }; }
fn Server__url(a0: &Server) -> String { <Server>::url(a0) }
fn Server__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Server>(); }
fn resource_flow_GROUP() { let _: *const &str = const { &kagero::resource::flow::GROUP }; }
fn flow_Objects__Alias(v: flow_Objects) { let _: BTreeMap<String, Value> = v; }
fn flow_Refusal__Variants(v: flow_Refusal) { [v, flow_Refusal::NoSeat, flow_Refusal::QueueFull]; }
fn flow_Refusal__Match(v: flow_Refusal) { let (flow_Refusal::NoSeat { .. } | flow_Refusal::QueueFull { .. }) = v; }
fn flow_Refusal__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<flow_Refusal>(); }
fn flow_Schema__Fields(v: flow_Schema) { let _: String = v.name; let _: Bytes = v.uid; let _: String = v.level; let _: Bytes = v.level_uid; }
fn flow_Schema__flow_hash(a0: &flow_Schema, a1: &User, a2: &rbac_Access<'_>) -> u64 { <flow_Schema>::flow_hash(a0, a1, a2) }
fn flow_Schema__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<flow_Schema>(); }
fn Schemas__new(a0: &flow_Objects, a1: &flow_Objects) -> Schemas { <Schemas>::new(a0, a1) }
fn Schemas__find<'this>(a0: &'this Schemas, a1: &User, a2: &rbac_Access<'_>) -> Option<&'this Arc<flow_Schema>> { <Schemas>::find(a0, a1, a2) }
fn Schemas__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<Schemas>(); }
fn Seats__configure<W>(a0: &mut Seats<W>, a1: &flow_Objects) -> Vec<W> { <Seats<W>>::configure(a0, a1) }
fn Seats__acquire<W>(a0: &mut Seats<W>, a1: &str, a2: u64, a3: impl FnOnce() -> W) -> result_Result<Option<Ticket>, flow_Refusal> { <Seats<W>>::acquire(a0, a1, a2, a3) }
fn Seats__release<W>(a0: &mut Seats<W>, a1: &str, a2: Ticket) -> Vec<W> { <Seats<W>>::release(a0, a1, a2) }
fn Seats__Traits<W>() where W: Send { fn has<W>() where Seats<W>: Send, W: Send {} has::<W>(); }
fn Seats__Traits1<W>() where W: Sync { fn has<W>() where Seats<W>: Sync, W: Sync {} has::<W>(); }
fn Seats__Traits2<W>() where  { fn has<W>() where Seats<W>: Default + Unpin,  {} has::<W>(); }
fn Seats__Traits3<W>() where W: Debug { fn has<W>() where Seats<W>: Debug, W: Debug {} has::<W>(); }
fn Ticket__Traits() { fn has<U: ?Sized + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<Ticket>(); }
fn resource_flow_stored_objects(a0: &View) -> [flow_Objects; 2] { kagero::resource::flow::stored_objects(a0) }
fn resource_fnv_INITIAL_STATE() { let _: *const u64 = const { &kagero::resource::fnv::INITIAL_STATE }; }
fn resource_fnv_hash(a0: u64, a1: &[u8]) -> u64 { kagero::resource::fnv::hash(a0, a1) }
fn resource_image_PATH_BYTES_MAX() { let _: *const usize = const { &kagero::resource::image::PATH_BYTES_MAX }; }
fn image_Reference__Fields<'a>(v: image_Reference<'a>) { let _: Option<&'a str> = v.registry; let _: &'a str = v.path; let _: Option<&'a str> = v.tag; let _: Option<&'a str> = v.digest; }
fn image_Reference__Literal<'a>(v: image_Reference<'a>) { let _: image_Reference<'a> = image_Reference { registry: any(), path: any(), tag: any(), digest: any() }; }
fn image_Reference__Traits<'a>() where  { fn has<'a>() where image_Reference<'a>: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn ReferenceError__Variants(v: ReferenceError) { [v, ReferenceError::Uppercase, ReferenceError::Scheme, ReferenceError::Id, ReferenceError::Format]; }
fn ReferenceError__Match(v: ReferenceError) { let (ReferenceError::Uppercase { .. } | ReferenceError::Scheme { .. } | ReferenceError::Id { .. } | ReferenceError::Format { .. }) = v; }
fn ReferenceError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<ReferenceError>(); }
fn resource_image_TAG_BYTES_MAX() { let _: *const usize = const { &kagero::resource::image::TAG_BYTES_MAX }; }
fn resource_image_parse(a0: &str) -> result_Result<image_Reference<'_>, ReferenceError> { kagero::resource::image::parse(a0) }
fn Indexes__parse(a0: &str) -> result_Result<Indexes, IndexesError> { <Indexes>::parse(a0) }
fn Indexes__contains(a0: &Indexes, a1: i32) -> bool { <Indexes>::contains(a0, a1) }
fn Indexes__insert(a0: &mut Indexes, a1: i32) { <Indexes>::insert(a0, a1) }
fn Indexes__len(a0: &Indexes) -> usize { <Indexes>::len(a0) }
fn Indexes__is_empty(a0: &Indexes) -> bool { <Indexes>::is_empty(a0) }
fn Indexes__last(a0: &Indexes) -> Option<i32> { <Indexes>::last(a0) }
fn Indexes__count_common(a0: &Indexes, a1: &Indexes) -> usize { <Indexes>::count_common(a0, a1) }
fn Indexes__below(a0: &Indexes, a1: i32) -> Indexes { <Indexes>::below(a0, a1) }
fn Indexes__union(a0: &Indexes, a1: &Indexes) -> Indexes { <Indexes>::union(a0, a1) }
fn Indexes__missing(a0: &Indexes, a1: i32) -> impl Iterator<Item = i32> { <Indexes>::missing(a0, a1) }
fn Indexes__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Display + Send + Sync + Unpin>() {} has::<Indexes>(); }
fn IndexesError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<IndexesError>(); }
fn resource_limits_ACCEPT_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::ACCEPT_BYTES_MAX }; }
fn resource_limits_BODY_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::BODY_BYTES_MAX }; }
fn resource_limits_CAUSE_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::CAUSE_BYTES_MAX }; }
fn resource_limits_CONTINUE_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::CONTINUE_BYTES_MAX }; }
fn resource_limits_DEPTH_MAX() { let _: *const usize = const { &kagero::resource::limits::DEPTH_MAX }; }
fn Exceeded__Fields(v: Exceeded) { let _: String = v.field; let _: Limit = v.limit; }
fn Exceeded__Literal(v: Exceeded) { let _: Exceeded = Exceeded { field: any(), limit: any() }; }
fn Exceeded__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<Exceeded>(); }
fn Exceeded__Traits1() { fn has<U: ?Sized + From<Exceeded>>() {} has::<DocumentError>(); }
fn Exceeded__Traits2() { fn has<U: ?Sized + From<Exceeded>>() {} has::<DecodeError>(); }
fn resource_limits_FINALIZERS_MAX() { let _: *const usize = const { &kagero::resource::limits::FINALIZERS_MAX }; }
fn resource_limits_HEAD_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::HEAD_BYTES_MAX }; }
fn resource_limits_INTER_POD_REQUIREMENTS_MAX() { let _: *const usize = const { &kagero::resource::limits::INTER_POD_REQUIREMENTS_MAX }; }
fn resource_limits_ITEMS_MAX() { let _: *const usize = const { &kagero::resource::limits::ITEMS_MAX }; }
fn resource_limits_KEY_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::KEY_BYTES_MAX }; }
fn resource_limits_LIST_DEPTH_MAX() { let _: *const usize = const { &kagero::resource::limits::LIST_DEPTH_MAX }; }
fn resource_limits_LIST_VALUES_MAX() { let _: *const usize = const { &kagero::resource::limits::LIST_VALUES_MAX }; }
fn Limit__Variants(v: Limit) { [v, Limit::Depth, Limit::Values, Limit::List, Limit::Key, Limit::Text]; }
fn Limit__Match(v: Limit) { let (Limit::Depth { .. } | Limit::Values { .. } | Limit::List { .. } | Limit::Key { .. } | Limit::Text { .. }) = v; }
fn Limit__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<Limit>(); }
fn resource_limits_MESSAGE_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::MESSAGE_BYTES_MAX }; }
fn resource_limits_OWNERS_MAX() { let _: *const usize = const { &kagero::resource::limits::OWNERS_MAX }; }
fn resource_limits_PATCH_COPIED_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::PATCH_COPIED_BYTES_MAX }; }
fn resource_limits_PATCH_OPERATIONS_MAX() { let _: *const usize = const { &kagero::resource::limits::PATCH_OPERATIONS_MAX }; }
fn resource_limits_PATCH_SAME_ELEMENT_MAX() { let _: *const usize = const { &kagero::resource::limits::PATCH_SAME_ELEMENT_MAX }; }
fn resource_limits_PATCH_SHIFTED_ELEMENTS_MAX() { let _: *const usize = const { &kagero::resource::limits::PATCH_SHIFTED_ELEMENTS_MAX }; }
fn resource_limits_PATCH_WRITTEN_VALUES_MAX() { let _: *const usize = const { &kagero::resource::limits::PATCH_WRITTEN_VALUES_MAX }; }
fn resource_limits_PATH_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::PATH_BYTES_MAX }; }
fn resource_limits_QUERY_BYTES_MAX() { let _: *const usize = const { &kagero::resource::limits::QUERY_BYTES_MAX }; }
fn resource_limits_QUERY_PARAMETERS_MAX() { let _: *const usize = const { &kagero::resource::limits::QUERY_PARAMETERS_MAX }; }
fn resource_limits_SELECTOR_REQUIREMENTS_MAX() { let _: *const usize = const { &kagero::resource::limits::SELECTOR_REQUIREMENTS_MAX }; }
fn resource_limits_SELECTOR_VALUES_MAX() { let _: *const usize = const { &kagero::resource::limits::SELECTOR_VALUES_MAX }; }
fn resource_limits_SHOWN_CHARS_MAX() { let _: *const usize = const { &kagero::resource::limits::SHOWN_CHARS_MAX }; }
fn SizeCounter__for_list() -> SizeCounter { <SizeCounter>::for_list() }
fn SizeCounter__count_value(a0: &SizeCounter, a1: usize) -> result_Result<(), Limit> { <SizeCounter>::count_value(a0, a1) }
fn SizeCounter__count_text(a0: &SizeCounter, a1: &str) -> result_Result<(), Limit> { <SizeCounter>::count_text(a0, a1) }
fn SizeCounter__count_key(a0: &SizeCounter, a1: &str) -> result_Result<(), Limit> { <SizeCounter>::count_key(a0, a1) }
fn SizeCounter__Traits() { fn has<U: ?Sized + Default + Debug + Send + Unpin>() {} has::<SizeCounter>(); }
fn resource_limits_VALUES_MAX() { let _: *const usize = const { &kagero::resource::limits::VALUES_MAX }; }
fn resource_limits_YAML_ALIAS_EVENTS_MIN() { let _: *const usize = const { &kagero::resource::limits::YAML_ALIAS_EVENTS_MIN }; }
fn resource_limits_YAML_ALIAS_EVENTS_PER_BYTE() { let _: *const usize = const { &kagero::resource::limits::YAML_ALIAS_EVENTS_PER_BYTE }; }
fn resource_limits_YAML_ANCHORS_MAX() { let _: *const usize = const { &kagero::resource::limits::YAML_ANCHORS_MAX }; }
fn resource_limits_shorten_message(a0: String) -> String { kagero::resource::limits::shorten_message(a0) }
fn resource_limits_truncated(a0: &str) -> String { kagero::resource::limits::truncated(a0) }
fn resource_limits_without_middle(a0: String, a1: usize) -> String { kagero::resource::limits::without_middle(a0, a1) }
fn ClusterScopedObjects__new(a0: Vec<Value>, a1: Vec<Value>) -> ClusterScopedObjects { <ClusterScopedObjects>::new(a0, a1) }
fn ClusterScopedObjects__update(a0: &mut ClusterScopedObjects, a1: &View) -> bool { <ClusterScopedObjects>::update(a0, a1) }
fn ClusterScopedObjects__find(a0: &ClusterScopedObjects, a1: &PodClusterRefs) -> (BTreeMap<String, ByteString>, usize) { <ClusterScopedObjects>::find(a0, a1) }
fn ClusterScopedObjects__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<ClusterScopedObjects>(); }
fn resource_node_reads_HANDLER_KEY() { let _: *const &str = const { &kagero::resource::node_reads::HANDLER_KEY }; }
fn PodClusterRefs__of(a0: &Pod) -> Option<PodClusterRefs> { <PodClusterRefs>::of(a0) }
fn PodClusterRefs__source_count(a0: &PodClusterRefs) -> usize { <PodClusterRefs>::source_count(a0) }
fn PodClusterRefs__has_bundles(a0: &PodClusterRefs) -> bool { <PodClusterRefs>::has_bundles(a0) }
fn PodClusterRefs__Traits() { fn has<U: ?Sized + Clone + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<PodClusterRefs>(); }
fn resource_node_reads_bundle_key(a0: &ClusterTrustBundleProjection) -> String { kagero::resource::node_reads::bundle_key(a0) }
fn MetricQuery__Fields(v: MetricQuery) { let _: String = v.namespace; let _: String = v.metric; let _: String = v.selector; let _: outside_metrics_Subject = v.subject; }
fn MetricQuery__Literal(v: MetricQuery) { let _: MetricQuery = MetricQuery { namespace: any(), metric: any(), selector: any(), subject: any() }; }
fn MetricQuery__server_and_path(a0: &MetricQuery, a1: &View) -> result_Result<(Extension, String), String> { <MetricQuery>::server_and_path(a0, a1) }
fn MetricQuery__parse_response(a0: &MetricQuery, a1: &Value) -> Readings { <MetricQuery>::parse_response(a0, a1) }
fn MetricQuery__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<MetricQuery>(); }
fn OutsideMetrics__Alias(v: OutsideMetrics) { let _: Arc<BTreeMap<MetricQuery, Readings>> = v; }
fn Reading__Fields(v: Reading) { let _: String = v.object_name; let _: u64 = v.millis; }
fn Reading__Literal(v: Reading) { let _: Reading = Reading { object_name: any(), millis: any() }; }
fn Reading__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Reading>(); }
fn Readings__Alias(v: Readings) { let _: result_Result<Arc<[Reading]>, String> = v; }
fn outside_metrics_Subject__Variants(v: outside_metrics_Subject) { [v, outside_metrics_Subject::Pods(any::<String>()), outside_metrics_Subject::Object { api_version: any::<String>(), kind: any::<String>(), name: any::<String>() }, outside_metrics_Subject::External]; }
fn outside_metrics_Subject__Match(v: outside_metrics_Subject) { let (outside_metrics_Subject::Pods { .. } | outside_metrics_Subject::Object { .. } | outside_metrics_Subject::External { .. }) = v; }
fn outside_metrics_Subject__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<outside_metrics_Subject>(); }
fn PatchError__Variants(v: PatchError) { [v, PatchError::Malformed(any::<String>()), PatchError::NoMergeKey { element: any::<String>(), key: any::<&'static str>() }, PatchError::BadDirective { path: any::<String>(), reason: any::<String>() }, PatchError::Rejected(any::<String>()), PatchError::TooLarge(any::<String>()), PatchError::Unsupported { accepted: any::<&'static str>() }]; }
fn PatchError__Match(v: PatchError) { let (PatchError::Malformed { .. } | PatchError::NoMergeKey { .. } | PatchError::BadDirective { .. } | PatchError::Rejected { .. } | PatchError::TooLarge { .. } | PatchError::Unsupported { .. }) = v; }
fn PatchError__code(a0: &PatchError) -> u16 { <PatchError>::code(a0) }
fn PatchError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<PatchError>(); }
fn resource_patch_apply(a0: Option<&Type>, a1: &Value, a2: PatchType, a3: &Value) -> result_Result<Value, PatchError> { kagero::resource::patch::apply(a0, a1, a2, a3) }
fn Batch__new<'a>(a0: &'a View, a1: Revision) -> Batch<'a> { <Batch<'a>>::new(a0, a1) }
fn Batch__plan<'a>(a0: &mut Batch<'a>, a1: &'a resource_Request, a2: &mut PlanInputs<'_>) -> result_Result<resource_Plan, resource_Status> { <Batch<'a>>::plan(a0, a1, a2) }
fn Batch__Traits<'a>() where  { fn has<'a>() where Batch<'a>: Send + Sync + Unpin,  {} has(); }
fn resource_plan_CLEANUP_FINALIZER() { let _: *const &str = const { &kagero::resource::plan::CLEANUP_FINALIZER }; }
fn resource_plan_EXPENSIVE_WORK_BYTES() { let _: *const usize = const { &kagero::resource::plan::EXPENSIVE_WORK_BYTES }; }
fn resource_plan_FOREGROUND_FINALIZER() { let _: *const &str = const { &kagero::resource::plan::FOREGROUND_FINALIZER }; }
fn resource_plan_ORPHAN_FINALIZER() { let _: *const &str = const { &kagero::resource::plan::ORPHAN_FINALIZER }; }
fn resource_plan_ROOT_CA_CONFIG_MAP() { let _: *const &str = const { &kagero::resource::plan::ROOT_CA_CONFIG_MAP }; }
fn resource_plan_SERVICE_RANGE() { let _: *const &str = const { &kagero::resource::plan::SERVICE_RANGE }; }
fn resource_plan_TOKENS_ANNOTATION() { let _: *const &str = const { &kagero::resource::plan::TOKENS_ANNOTATION }; }
fn resource_plan_charged_namespace<'a>(a0: &View, a1: &'a resource_Request) -> Option<&'a str> { kagero::resource::plan::charged_namespace(a0, a1) }
fn resource_plan_first_service_address(a0: Option<&str>) -> Option<IpAddr> { kagero::resource::plan::first_service_address(a0) }
fn resource_plan_may_need_webhooks(a0: &View, a1: &resource_Request) -> bool { kagero::resource::plan::may_need_webhooks(a0, a1) }
fn resource_plan_plan_again(a0: &View, a1: &resource_Request, a2: &mut PlanInputs<'_>, a3: Revision) -> result_Result<resource_Plan, resource_Status> { kagero::resource::plan::plan_again(a0, a1, a2, a3) }
fn resource_plan_questions(a0: &View, a1: &resource_Request, a2: &mut PlanInputs<'_>) -> result_Result<Vec<Question>, resource_Status> { kagero::resource::plan::questions(a0, a1, a2) }
fn resource_plan_work_bytes(a0: &View, a1: &resource_Request) -> usize { kagero::resource::plan::work_bytes(a0, a1) }
fn Part__Variants(v: Part) { [v, Part::Key, Part::Chain, Part::Refusal]; }
fn Part__Match(v: Part) { let (Part::Key { .. } | Part::Chain { .. } | Part::Refusal { .. }) = v; }
fn Part__Traits() { fn has<U: ?Sized + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<Part>(); }
fn pod_certificate_Source__Fields(v: pod_certificate_Source) { let _: String = v.signer_name; let _: String = v.key_type; let _: Option<i32> = v.max_expiration_seconds; let _: String = v.credential_bundle_path; let _: String = v.key_path; let _: String = v.certificate_chain_path; let _: BTreeMap<String, String> = v.user_annotations; }
fn pod_certificate_Source__Literal(v: pod_certificate_Source) { let _: pod_certificate_Source = pod_certificate_Source { signer_name: any(), key_type: any(), max_expiration_seconds: any(), credential_bundle_path: any(), key_path: any(), certificate_chain_path: any(), user_annotations: any() }; }
fn pod_certificate_Source__id(a0: &pod_certificate_Source) -> u64 { <pod_certificate_Source>::id(a0) }
fn pod_certificate_Source__key(a0: &pod_certificate_Source, a1: Part) -> String { <pod_certificate_Source>::key(a0, a1) }
fn pod_certificate_Source__find(a0: &Value, a1: u64) -> Option<pod_certificate_Source> { <pod_certificate_Source>::find(a0, a1) }
fn pod_certificate_Source__request_name(a0: &pod_certificate_Source, a1: &Value) -> String { <pod_certificate_Source>::request_name(a0, a1) }
fn pod_certificate_Source__request(a0: &pod_certificate_Source, a1: &Value, a2: &Value, a3: &Value, a4: &[u8]) -> Value { <pod_certificate_Source>::request(a0, a1, a2, a3, a4) }
fn pod_certificate_Source__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<pod_certificate_Source>(); }
fn pod_certificate_Source__Traits1<'de>() where pod_certificate_Source: Default { fn has<'de>() where pod_certificate_Source: Deserialize<'de>, pod_certificate_Source: Default {} has(); }
fn pod_certificate_Verdict__Variants(v: pod_certificate_Verdict) { [v, pod_certificate_Verdict::Pending, pod_certificate_Verdict::Issued { chain: any::<String>(), refresh_at: any::<i64>() }, pod_certificate_Verdict::Refused(any::<String>())]; }
fn pod_certificate_Verdict__Match(v: pod_certificate_Verdict) { let (pod_certificate_Verdict::Pending { .. } | pod_certificate_Verdict::Issued { .. } | pod_certificate_Verdict::Refused { .. }) = v; }
fn pod_certificate_Verdict__of(a0: &Value) -> pod_certificate_Verdict { <pod_certificate_Verdict>::of(a0) }
fn pod_certificate_Verdict__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<pod_certificate_Verdict>(); }
fn resource_pod_certificate_leaf_certificate(a0: &str) -> Option<Vec<u8>> { kagero::resource::pod_certificate::leaf_certificate(a0) }
fn resource_rbac_ADMINS() { let _: *const &str = const { &kagero::resource::rbac::ADMINS }; }
fn resource_rbac_AUTHENTICATED() { let _: *const &str = const { &kagero::resource::rbac::AUTHENTICATED }; }
fn rbac_Access__Fields<'a>(v: rbac_Access<'a>) { let _: &'a str = v.verb; let _: Target<'a> = v.target; }
fn rbac_Access__Literal<'a>(v: rbac_Access<'a>) { let _: rbac_Access<'a> = rbac_Access { verb: any(), target: any() }; }
fn rbac_Access__to<'a>(a0: &'a str, a1: &'a str, a2: &'a str, a3: &'a str) -> rbac_Access<'a> { <rbac_Access<'a>>::to(a0, a1, a2, a3) }
fn rbac_Access__named<'a>(a0: rbac_Access<'a>, a1: &'a str) -> rbac_Access<'a> { <rbac_Access<'a>>::named(a0, a1) }
fn rbac_Access__Traits<'a>() where  { fn has<'a>() where rbac_Access<'a>: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn Authorizer__new<'a>(a0: &'a View, a1: User) -> Authorizer<'a> { <Authorizer<'a>>::new(a0, a1) }
fn Authorizer__sender<'this, 'a>(a0: &'this Authorizer<'a>) -> &'this User { <Authorizer<'a>>::sender(a0) }
fn Authorizer__reason_if_allowed<'a>(a0: &Authorizer<'a>, a1: &User, a2: &rbac_Access<'_>) -> result_Result<Option<String>, String> { <Authorizer<'a>>::reason_if_allowed(a0, a1, a2) }
fn Authorizer__Traits<'a>() where  { fn has<'a>() where Authorizer<'a>: Debug + Send + Unpin,  {} has(); }
fn resource_rbac_GROUP() { let _: *const &str = const { &kagero::resource::rbac::GROUP }; }
fn Grant__Fields<'a>(v: Grant<'a>) { let _: &'a rbac_Rule = v.rule; let _: &'a ObjectKey = v.binding; let _: &'a ObjectKey = v.role; }
fn Grant__Literal<'a>(v: Grant<'a>) { let _: Grant<'a> = Grant { rule: any(), binding: any(), role: any() }; }
fn Grant__reason(a0: &Grant<'_>) -> String { <Grant<'_>>::reason(a0) }
fn Grant__Traits<'a>() where  { fn has<'a>() where Grant<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn resource_rbac_MASTERS() { let _: *const &str = const { &kagero::resource::rbac::MASTERS }; }
fn Policy__check_has_permissions(a0: &Policy, a1: &User, a2: &str, a3: &[rbac_Rule]) -> result_Result<(), MissingPermissions> { <Policy>::check_has_permissions(a0, a1, a2, a3) }
fn Policy__has_verb_on_role(a0: &Policy, a1: &User, a2: &str, a3: &RoleRef, a4: &str) -> bool { <Policy>::has_verb_on_role(a0, a1, a2, a3, a4) }
fn Policy__refusal(a0: &Policy, a1: &User, a2: &rbac_Access<'_>) -> resource_Status { <Policy>::refusal(a0, a1, a2) }
fn Policy__of(a0: &View) -> Policy { <Policy>::of(a0) }
fn Policy__in_namespace(a0: &View, a1: &str) -> Policy { <Policy>::in_namespace(a0, a1) }
fn Policy__update(a0: &mut Policy, a1: &str, a2: Option<&[u8]>) { <Policy>::update(a0, a1, a2) }
fn Policy__grants<'a>(a0: &'a Policy, a1: &'a User, a2: &'a str) -> impl Iterator<Item = Grant<'a>> { <Policy>::grants(a0, a1, a2) }
fn Policy__find_grant<'a>(a0: &'a Policy, a1: &'a User, a2: &rbac_Access<'a>) -> Option<Grant<'a>> { <Policy>::find_grant(a0, a1, a2) }
fn Policy__allows(a0: &Policy, a1: &User, a2: &rbac_Access<'_>) -> bool { <Policy>::allows(a0, a1, a2) }
fn Policy__allows_cached(a0: &Policy, a1: &User, a2: &rbac_Access<'_>, a3: &mut Option<ObjectKey>) -> bool { <Policy>::allows_cached(a0, a1, a2, a3) }
fn Policy__is_revoked(a0: &Policy, a1: &str) -> bool { <Policy>::is_revoked(a0, a1) }
fn Policy__rules_of<'this>(a0: &'this Policy, a1: &RoleRef, a2: &str) -> Option<&'this [rbac_Rule]> { <Policy>::rules_of(a0, a1, a2) }
fn Policy__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<Policy>(); }
fn resource_rbac_REVOKED_KEY() { let _: *const &str = const { &kagero::resource::rbac::REVOKED_KEY }; }
fn Revoked__Fields(v: Revoked) { let _: BTreeSet<String> = v.users; let _: BTreeSet<String> = v.tokens; let _: BTreeSet<String> = v.nodes; }
fn Revoked__Literal(v: Revoked) { let _: Revoked = Revoked { users: any(), tokens: any(), nodes: any() }; }
fn Revoked__of(a0: &View) -> Revoked { <Revoked>::of(a0) }
fn Revoked__read(a0: Option<&[u8]>) -> Revoked { <Revoked>::read(a0) }
fn Revoked__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Revoked>(); }
fn RoleRef__Fields(v: RoleRef) { let _: String = v.kind; let _: String = v.name; }
fn RoleRef__Literal(v: RoleRef) { let _: RoleRef = RoleRef { kind: any(), name: any() }; }
fn RoleRef__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<RoleRef>(); }
fn RoleRef__Traits1<'de>() where RoleRef: Default { fn has<'de>() where RoleRef: Deserialize<'de>, RoleRef: Default {} has(); }
fn rbac_Rule__Fields(v: rbac_Rule) { let _: Vec<String> = v.verbs; let _: Vec<String> = v.api_groups; let _: Vec<String> = v.resources; let _: Vec<String> = v.resource_names; let _: Vec<String> = v.urls; }
fn rbac_Rule__Literal(v: rbac_Rule) { let _: rbac_Rule = rbac_Rule { verbs: any(), api_groups: any(), resources: any(), resource_names: any(), urls: any() }; }
fn rbac_Rule__everything() -> [rbac_Rule; 2] { <rbac_Rule>::everything() }
fn rbac_Rule__strings<'this>(a0: &'this rbac_Rule) -> impl Iterator<Item = &'this String> { <rbac_Rule>::strings(a0) }
fn rbac_Rule__allows(a0: &rbac_Rule, a1: &rbac_Access<'_>) -> bool { <rbac_Rule>::allows(a0, a1) }
fn rbac_Rule__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Default + Debug + Send + Sync + Unpin>() {} has::<rbac_Rule>(); }
fn rbac_Rule__Traits1<'de>() where rbac_Rule: Default { fn has<'de>() where rbac_Rule: Deserialize<'de>, rbac_Rule: Default {} has(); }
fn resource_rbac_SERVICE_ACCOUNT_PREFIX() { let _: *const &str = const { &kagero::resource::rbac::SERVICE_ACCOUNT_PREFIX }; }
fn Target__Variants<'a>(v: Target<'a>) { [v, Target::Path(any::<&'a str>()), Target::Resource { group: any::<&'a str>(), resource: any::<&'a str>(), subresource: any::<&'a str>(), namespace: any::<&'a str>(), name: any::<&'a str>() }]; }
fn Target__Match<'a>(v: Target<'a>) { let (Target::Path { .. } | Target::Resource { .. }) = v; }
fn Target__Traits<'a>() where  { fn has<'a>() where Target<'a>: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn resource_rbac_UNAUTHENTICATED() { let _: *const &str = const { &kagero::resource::rbac::UNAUTHENTICATED }; }
fn User__Fields(v: User) { let _: String = v.name; let _: String = v.uid; let _: Vec<String> = v.groups; let _: BTreeMap<String, Vec<String>> = v.extra; }
fn User__Literal(v: User) { let _: User = User { name: any(), uid: any(), groups: any(), extra: any() }; }
fn User__new(a0: &str, a1: &[&str]) -> User { <User>::new(a0, a1) }
fn User__service_account(a0: &str, a1: &str) -> User { <User>::service_account(a0, a1) }
fn User__is_superuser(a0: &User) -> bool { <User>::is_superuser(a0) }
fn User__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<User>(); }
fn Annotations__Alias(v: Annotations) { let _: BTreeMap<String, String> = v; }
fn resource_request_FRONT_PROXY_USER() { let _: *const &str = const { &kagero::resource::request::FRONT_PROXY_USER }; }
fn resource_request_INTERNAL_USER_PREFIX() { let _: *const &str = const { &kagero::resource::request::INTERNAL_USER_PREFIX }; }
fn resource_request_MANIFESTS_USER() { let _: *const &str = const { &kagero::resource::request::MANIFESTS_USER }; }
fn resource_request_flow_name(a0: &str, a1: Option<&str>) -> String { kagero::resource::request::flow_name(a0, a1) }
fn Field__Fields(v: Field) { let _: &'static str = v.name; let _: Shape = v.shape; let _: u16 = v.tag; let _: u16 = v.outer_tag; let _: Presence = v.presence; let _: Merge = v.merge; let _: bool = v.retain_keys; let _: Ownership = v.ownership; }
fn Field__Literal(v: Field) { let _: Field = Field { name: any(), shape: any(), tag: any(), outer_tag: any(), presence: any(), merge: any(), retain_keys: any(), ownership: any() }; }
fn Field__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Field>(); }
fn Leaf__Variants(v: Leaf) { [v, Leaf::String, Leaf::Bool, Leaf::Int32, Leaf::Int64, Leaf::Number, Leaf::Quantity, Leaf::Time, Leaf::MicroTime, Leaf::IntOrString, Leaf::Bytes, Leaf::Raw, Leaf::Fields, Leaf::Object(any::<TypeId>())]; }
fn Leaf__Match(v: Leaf) { let (Leaf::String { .. } | Leaf::Bool { .. } | Leaf::Int32 { .. } | Leaf::Int64 { .. } | Leaf::Number { .. } | Leaf::Quantity { .. } | Leaf::Time { .. } | Leaf::MicroTime { .. } | Leaf::IntOrString { .. } | Leaf::Bytes { .. } | Leaf::Raw { .. } | Leaf::Fields { .. } | Leaf::Object { .. }) = v; }
fn Leaf__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Leaf>(); }
fn Merge__Variants(v: Merge) { [v, Merge::Replace, Merge::Scalars, Merge::Objects(any::<&'static str>())]; }
fn Merge__Match(v: Merge) { let (Merge::Replace { .. } | Merge::Scalars { .. } | Merge::Objects { .. }) = v; }
fn Merge__key(a0: Merge) -> Option<&'static str> { <Merge>::key(a0) }
fn Merge__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Merge>(); }
fn Ownership__Variants(v: Ownership) { [v, Ownership::Default, Ownership::Atomic, Ownership::Set, Ownership::Map(any::<&'static str>())]; }
fn Ownership__Match(v: Ownership) { let (Ownership::Default { .. } | Ownership::Atomic { .. } | Ownership::Set { .. } | Ownership::Map { .. }) = v; }
fn Ownership__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Ownership>(); }
fn Presence__Variants(v: Presence) { [v, Presence::Optional, Presence::Pointer, Presence::Required]; }
fn Presence__Match(v: Presence) { let (Presence::Optional { .. } | Presence::Pointer { .. } | Presence::Required { .. }) = v; }
fn Presence__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Presence>(); }
fn Root__Fields(v: Root) { let _: &'static str = v.group; let _: &'static str = v.version; let _: &'static str = v.kind; let _: TypeId = v.id; }
fn Root__api_version(a0: &Root) -> &'static str { <Root>::api_version(a0) }
fn Root__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Root>(); }
fn Shape__Variants(v: Shape) { [v, Shape::One(any::<Leaf>()), Shape::List(any::<Leaf>()), Shape::Map(any::<Leaf>()), Shape::MapOfLists(any::<Leaf>())]; }
fn Shape__Match(v: Shape) { let (Shape::One { .. } | Shape::List { .. } | Shape::Map { .. } | Shape::MapOfLists { .. }) = v; }
fn Shape__element(a0: Shape) -> Shape { <Shape>::element(a0) }
fn Shape__leaf(a0: Shape) -> Leaf { <Shape>::leaf(a0) }
fn Shape__object(a0: Shape) -> Option<&'static Type> { <Shape>::object(a0) }
fn Shape__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Shape>(); }
fn Type__Fields(v: Type) { let _: &'static str = v.name; let _: bool = v.atomic; }
fn Type__short_name(a0: &Type) -> &'static str { <Type>::short_name(a0) }
fn Type__fields<'this>(a0: &'this Type) -> &'this [Field] { <Type>::fields(a0) }
fn Type__field<'this>(a0: &'this Type, a1: &str) -> Option<&'this Field> { <Type>::field(a0, a1) }
fn Type__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Type>(); }
fn TypeId__get(a0: TypeId) -> &'static Type { <TypeId>::get(a0) }
fn TypeId__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<TypeId>(); }
fn resource_schema_find(a0: &str) -> Option<&'static Type> { kagero::resource::schema::find(a0) }
fn resource_schema_metadata() -> &'static Type { kagero::resource::schema::metadata() }
fn resource_schema_root(a0: &str, a1: &str) -> Option<&'static Type> { kagero::resource::schema::root(a0, a1) }
fn resource_schema_roots() -> &'static [Root] { kagero::resource::schema::roots() }
fn resource_schema_text() -> &'static str { kagero::resource::schema::text() }
fn resource_schema_types() -> &'static [Type] { kagero::resource::schema::types() }
fn Labels__parse(a0: &str) -> result_Result<Labels, SelectorError> { <Labels>::parse(a0) }
fn Labels__of(a0: &LabelSelector) -> result_Result<Labels, SelectorError> { <Labels>::of(a0) }
fn Labels__from_json(a0: &Value) -> result_Result<Labels, SelectorError> { <Labels>::from_json(a0) }
fn Labels__is_everything(a0: &Labels) -> bool { <Labels>::is_everything(a0) }
fn Labels__has_requirement_on(a0: &Labels, a1: &str) -> bool { <Labels>::has_requirement_on(a0, a1) }
fn Labels__matches(a0: &Labels, a1: Option<&BTreeMap<String, String>>) -> bool { <Labels>::matches(a0, a1) }
fn Labels__matches_with<'a>(a0: &Labels, a1: impl Fn(&str) -> Option<&'a str>) -> bool { <Labels>::matches_with(a0, a1) }
fn Labels__matches_json(a0: &Labels, a1: &Value) -> bool { <Labels>::matches_json(a0, a1) }
fn Labels__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Labels>(); }
fn Selector__parse(a0: &KindInfo<'_>, a1: &str, a2: &str) -> result_Result<Selector, resource_Status> { <Selector>::parse(a0, a1, a2) }
fn Selector__is_everything(a0: &Selector) -> bool { <Selector>::is_everything(a0) }
fn Selector__value_count(a0: &Selector) -> usize { <Selector>::value_count(a0) }
fn Selector__matches(a0: &Selector, a1: &Value) -> bool { <Selector>::matches(a0, a1) }
fn Selector__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<Selector>(); }
fn SelectorError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<SelectorError>(); }
fn resource_selector_field_pointers<'a>(a0: &'a KindInfo<'_>) -> impl Iterator<Item = &'a str> { kagero::resource::selector::field_pointers(a0) }
fn resource_selector_selector_text(a0: &Value) -> String { kagero::resource::selector::selector_text(a0) }
fn resource_selector_selects(a0: &LabelSelector, a1: Option<&BTreeMap<String, String>>) -> bool { kagero::resource::selector::selects(a0, a1) }
fn resource_urls_join(a0: &Url, a1: &str) -> result_Result<Url, String> { kagero::resource::urls::join(a0, a1) }
fn resource_urls_parse(a0: &str) -> result_Result<Url, String> { kagero::resource::urls::parse(a0) }
fn Cause__Fields(v: Cause) { let _: &'static str = v.reason; let _: String = v.message; let _: String = v.field; }
fn Cause__Literal(v: Cause) { let _: Cause = Cause { reason: any(), message: any(), field: any() }; }
fn Cause__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Cause>(); }
fn Causes__is_empty(a0: &Causes) -> bool { <Causes>::is_empty(a0) }
fn Causes__count(a0: &Causes) -> usize { <Causes>::count(a0) }
fn Causes__iter<'this>(a0: &'this Causes) -> impl Iterator<Item = &'this Cause> { <Causes>::iter(a0) }
fn Causes__required(a0: &mut Causes, a1: impl Into<String>, a2: &str) { <Causes>::required(a0, a1, a2) }
fn Causes__invalid(a0: &mut Causes, a1: impl Into<String>, a2: &Value, a3: &str) { <Causes>::invalid(a0, a1, a2, a3) }
fn Causes__not_supported(a0: &mut Causes, a1: impl Into<String>, a2: &Value, a3: &[&str]) { <Causes>::not_supported(a0, a1, a2, a3) }
fn Causes__duplicate(a0: &mut Causes, a1: impl Into<String>, a2: &Value) { <Causes>::duplicate(a0, a1, a2) }
fn Causes__not_found(a0: &mut Causes, a1: impl Into<String>, a2: &Value) { <Causes>::not_found(a0, a1, a2) }
fn Causes__forbidden(a0: &mut Causes, a1: impl Into<String>, a2: &str) { <Causes>::forbidden(a0, a1, a2) }
fn Causes__too_long(a0: &mut Causes, a1: impl Into<String>, a2: usize) { <Causes>::too_long(a0, a1, a2) }
fn Causes__append(a0: &mut Causes, a1: Causes) { <Causes>::append(a0, a1) }
fn Causes__invalid_type(a0: &mut Causes, a1: impl Into<String>, a2: &Value, a3: &str) { <Causes>::invalid_type(a0, a1, a2, a3) }
fn Causes__too_many(a0: &mut Causes, a1: impl Into<String>, a2: usize, a3: u64) { <Causes>::too_many(a0, a1, a2, a3) }
fn Causes__to_json(a0: &Causes) -> Value { <Causes>::to_json(a0) }
fn Causes__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Display + Send + Sync + Unpin>() {} has::<Causes>(); }
fn Admission__new(a0: Recipient<GetWebhookCalls>, a1: Recipient<Submit>, a2: Webhooks, a3: Rc<dyn Clock>, a4: Entropy) -> Admission { <Admission>::new(a0, a1, a2, a3, a4) }
fn Admission__with_shortage(a0: Admission, a1: memory_Memory) -> Admission { <Admission>::with_shortage(a0, a1) }
fn Admission__webhooks<'this>(a0: &'this Admission) -> &'this Webhooks { <Admission>::webhooks(a0) }
fn Admission__with_submit(a0: Admission, a1: Recipient<Submit>) -> Admission { <Admission>::with_submit(a0, a1) }
async fn Admission__write<T>(a0: &Admission, a1: resource_Request, a2: impl AsyncFn() -> result_Result<T, resource_Status>) -> result_Result<resource_Reply, resource_Status> { <Admission>::write::<T>(a0, a1, a2).await }
async fn Admission__check_connect(a0: &Admission, a1: resource_Request) -> result_Result<(), resource_Status> { <Admission>::check_connect(a0, a1).await }
fn Admission__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Admission>(); }
async fn actors_api_extension_connect(a0: &Webhooks, a1: &Extension, a2: Option<&ChainAndKey>) -> io_Result<BoxStream> { kagero::actors::api::extension::connect(a0, a1, a2).await }
fn actors_api_extension_set_request_headers(a0: &mut HeaderMap, a1: &Extension, a2: &User) -> io_Result<()> { kagero::actors::api::extension::set_request_headers(a0, a1, a2) }
fn Feed__for_replica() -> Feed { <Feed>::for_replica() }
fn Feed__for_leader() -> Feed { <Feed>::for_leader() }
fn Feed__has_room(a0: &Feed, a1: usize) -> bool { <Feed>::has_room(a0, a1) }
fn Feed__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<Feed>(); }
fn LeaderOnly__new(a0: Addr<StoreService>) -> LeaderOnly { <LeaderOnly>::new(a0) }
fn LeaderOnly__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<LeaderOnly>> + Handler<Submit> + Send + Sync + Unpin>() {} has::<LeaderOnly>(); }
fn PodConnector__new(a0: Rc<dyn Network>, a1: Recipient<GetView>, a2: WorkerThreads) -> PodConnector { <PodConnector>::new(a0, a1, a2) }
fn PodConnector__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<PodConnector>> + Handler<OpenLog> + Handler<OpenStream> + Clone + Unpin>() {} has::<PodConnector>(); }
fn actors_api_nodes_node_at(a0: &View, a1: &str, a2: u16, a3: Option<&str>) -> result_Result<Option<String>, resource_Status> { kagero::actors::api::nodes::node_at(a0, a1, a2, a3) }
fn actors_api_nodes_report_port(a0: &View, a1: &str) -> result_Result<u16, resource_Status> { kagero::actors::api::nodes::report_port(a0, a1) }
fn Backend__Variants(v: Backend) { [v, Backend::Pod(any::<OpenStream>()), Backend::Address(any::<String>())]; }
fn Backend__Match(v: Backend) { let (Backend::Pod { .. } | Backend::Address { .. }) = v; }
fn Backend__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Backend>(); }
fn actors_api_ports_into_stream(a0: Exec) -> Join<DuplexStream, DuplexStream> { kagero::actors::api::ports::into_stream(a0) }
fn actors_api_ports_open_stream_message(a0: &Value, a1: StreamTarget) -> result_Result<OpenStream, resource_Status> { kagero::actors::api::ports::open_stream_message(a0, a1) }
fn actors_api_ports_port_number(a0: &Value) -> Option<u16> { kagero::actors::api::ports::port_number(a0) }
fn actors_api_ports_read_object(a0: &View, a1: &KindInfo<'_>, a2: &str, a3: &str) -> result_Result<Value, resource_Status> { kagero::actors::api::ports::read_object(a0, a1, a2, a3) }
fn actors_api_ports_service_endpoint(a0: &View, a1: &str, a2: &str, a3: &str, a4: usize) -> result_Result<Backend, resource_Status> { kagero::actors::api::ports::service_endpoint(a0, a1, a2, a3, a4) }
fn ApiProxy__new(a0: Box<dyn Listener>, a1: Rc<dyn Network>, a2: watch_Receiver<Option<ClusterView>>, a3: watch_Receiver<Option<ClusterId>>, a4: Addr<Joiner>) -> ApiProxy { <ApiProxy>::new(a0, a1, a2, a3, a4) }
fn ApiProxy__Traits() { fn has<U: ?Sized + Listener + Unpin>() {} has::<ApiProxy>(); }
fn GetClusterView__Literal(v: GetClusterView) { let _: GetClusterView = GetClusterView; }
fn GetClusterView__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<ClusterView>> + Send + Sync + Unpin>() {} has::<GetClusterView>(); }
fn GetClusterView__Traits1() { fn has<U: ?Sized + Handler<GetClusterView>>() {} has::<StoreService>(); }
fn GetStatusIfLeading__Literal(v: GetStatusIfLeading) { let _: GetStatusIfLeading = GetStatusIfLeading; }
fn GetStatusIfLeading__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<ClusterStatus, resource_Status>> + Send + Sync + Unpin>() {} has::<GetStatusIfLeading>(); }
fn GetStatusIfLeading__Traits1() { fn has<U: ?Sized + Handler<GetStatusIfLeading>>() {} has::<StoreService>(); }
fn GetUsageIfLeading__Literal(v: GetUsageIfLeading) { let _: GetUsageIfLeading = GetUsageIfLeading; }
fn GetUsageIfLeading__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<GenericOrdMap<String, Arc<NodeUsage>, DefaultSharedPtr>, resource_Status>> + Send + Sync + Unpin>() {} has::<GetUsageIfLeading>(); }
fn GetUsageIfLeading__Traits1() { fn has<U: ?Sized + Handler<GetUsageIfLeading>>() {} has::<StoreService>(); }
fn StoreService__new(a0: impl Into<ProposalIds>, a1: watch_Sender<Option<ClusterView>>, a2: Addr<RaftPeer>, a3: Addr<RpcClient>, a4: impl Into<LaneEnv>, a5: usize) -> StoreService { <StoreService>::new(a0, a1, a2, a3, a4, a5) }
fn StoreService__feeding(a0: StoreService, a1: Vec<Feed>) -> StoreService { <StoreService>::feeding(a0, a1) }
fn StoreService__fed_by(a0: StoreService, a1: Feed, a2: Duration) -> StoreService { <StoreService>::fed_by(a0, a1, a2) }
fn StoreService__with_leader_listeners(a0: StoreService, a1: Vec<LeaderListener>) -> StoreService { <StoreService>::with_leader_listeners(a0, a1) }
fn StoreService__with_status_sources(a0: StoreService, a1: watch_Receiver<Option<SnapshotStatus>>, a2: watch_Receiver<ClusterUsage>) -> StoreService { <StoreService>::with_status_sources(a0, a1, a2) }
fn StoreService__with_pod_security(a0: StoreService, a1: PodSecurity) -> StoreService { <StoreService>::with_pod_security(a0, a1) }
fn StoreService__with_shortage(a0: StoreService, a1: memory_Memory) -> StoreService { <StoreService>::with_shortage(a0, a1) }
fn StoreService__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<StoreService>> + Handler<SubmitIfLeading> + Handler<DescribeCluster> + Handler<GetView> + Handler<GetWebhookCalls> + Handler<MeasureCluster> + Handler<SubmitInTerm> + Handler<Submit> + Handler<Watch> + Handler<Published> + Unpin>() {} has::<StoreService>(); }
fn SubmitIfLeading__Fields(v: SubmitIfLeading) { let _: Vec<resource_Request> = v.0; }
fn SubmitIfLeading__Literal(v: SubmitIfLeading) { let _: SubmitIfLeading = SubmitIfLeading(any()); }
fn SubmitIfLeading__Traits() { fn has<U: ?Sized + actix_Message<Result = Vec<result_Result<resource_Reply, resource_Status>>> + Send + Sync + Unpin>() {} has::<SubmitIfLeading>(); }
fn ResponseText__Alias<'a>(v: ResponseText<'a>) { let _: (Bytes, Vec<SemaphorePermit<'a>>) = v; }
fn Webhooks__new(a0: Rc<dyn Network>, a1: Recipient<OpenStream>, a2: Recipient<GetView>, a3: WorkerThreads) -> Webhooks { <Webhooks>::new(a0, a1, a2, a3) }
fn Webhooks__for_flow(a0: &Webhooks, a1: &str) -> Webhooks { <Webhooks>::for_flow(a0, a1) }
async fn Webhooks__ask(a0: &Webhooks, a1: &Question, a2: &Mutex<()>) -> external_calls_Answer { <Webhooks>::ask(a0, a1, a2).await }
async fn Webhooks__call(a0: &Webhooks, a1: &Question, a2: Bytes) -> result_Result<(Bytes, Reservation), String> { <Webhooks>::call(a0, a1, a2).await }
async fn Webhooks__ask_with_text<'this>(a0: &'this Webhooks, a1: &Question, a2: Bytes) -> result_Result<ResponseText<'this>, String> { <Webhooks>::ask_with_text(a0, a1, a2).await }
async fn Webhooks__request_json(a0: &Webhooks, a1: BoxStream, a2: http_Request<Full<Bytes>>) -> io_Result<Value> { <Webhooks>::request_json(a0, a1, a2).await }
async fn Webhooks__connect_to_service(a0: &Webhooks, a1: &str, a2: &str, a3: &str) -> io_Result<BoxStream> { <Webhooks>::connect_to_service(a0, a1, a2, a3).await }
async fn Webhooks__start_tls(a0: &Webhooks, a1: BoxStream, a2: Option<&[u8]>, a3: Option<&ChainAndKey>, a4: &str) -> io_Result<BoxStream> { <Webhooks>::start_tls(a0, a1, a2, a3, a4).await }
fn Webhooks__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Webhooks>(); }
fn NodeListWriter__new(a0: ArchiveOwner, a1: SnapshotMetrics) -> NodeListWriter { <NodeListWriter>::new(a0, a1) }
fn NodeListWriter__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<NodeListWriter>> + Handler<messages_Applied> + Handler<BecameLeader> + Handler<LostLeadership> + Unpin>() {} has::<NodeListWriter>(); }
fn ArchiveOwner__Fields(v: ArchiveOwner) { let _: Archive = v.archive; let _: Addr<RpcClient> = v.rpc_client; let _: Addr<RaftPeer> = v.peer; let _: PeerId = v.id; let _: Contact = v.contact; let _: Vec<String> = v.seeds; let _: Rc<dyn Clock> = v.clock; }
fn ArchiveOwner__Literal(v: ArchiveOwner) { let _: ArchiveOwner = ArchiveOwner { archive: any(), rpc_client: any(), peer: any(), id: any(), contact: any(), seeds: any(), clock: any() }; }
async fn ArchiveOwner__ensure_ownership(a0: &ArchiveOwner, a1: ClusterId) -> result_Result<(), OwnershipError> { <ArchiveOwner>::ensure_ownership(a0, a1).await }
async fn ArchiveOwner__next_recovery_epoch(a0: &ArchiveOwner, a1: &RecoveryPlan) -> result_Result<u64, resource_Status> { <ArchiveOwner>::next_recovery_epoch(a0, a1).await }
async fn ArchiveOwner__claim_recovery(a0: &ArchiveOwner, a1: &archive_Claim) -> result_Result<(), OwnershipError> { <ArchiveOwner>::claim_recovery(a0, a1).await }
async fn ArchiveOwner__epoch_never_began(a0: &ArchiveOwner, a1: &archive_Claim) -> result_Result<bool, ArchiveError> { <ArchiveOwner>::epoch_never_began(a0, a1).await }
fn ArchiveOwner__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<ArchiveOwner>(); }
fn OwnershipError__Variants(v: OwnershipError) { [v, OwnershipError::Archive(any::<ArchiveError>()), OwnershipError::ClaimRefused(any::<ClaimRefused>())]; }
fn OwnershipError__Match(v: OwnershipError) { let (OwnershipError::Archive { .. } | OwnershipError::ClaimRefused { .. }) = v; }
fn OwnershipError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<OwnershipError>(); }
fn snapshots_Dependencies__Fields(v: snapshots_Dependencies) { let _: ArchiveOwner = v.archive_owner; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: SnapshotMetrics = v.metrics; let _: Duration = v.interval; let _: watch_Sender<Option<SnapshotStatus>> = v.status_sender; }
fn snapshots_Dependencies__Literal(v: snapshots_Dependencies) { let _: snapshots_Dependencies = snapshots_Dependencies { archive_owner: any(), submit: any(), clock: any(), entropy: any(), metrics: any(), interval: any(), status_sender: any() }; }
fn snapshots_Dependencies__Traits() { fn has<U: ?Sized + Unpin>() {} has::<snapshots_Dependencies>(); }
fn SaveNow__Literal(v: SaveNow) { let _: SaveNow = SaveNow; }
fn SaveNow__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<bool, OwnershipError>> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<SaveNow>(); }
fn SaveNow__Traits1() { fn has<U: ?Sized + Handler<SaveNow>>() {} has::<Snapshots>(); }
fn SnapshotMetrics__new(a0: &prometheus_Registry) -> result_Result<SnapshotMetrics, prometheus_Error> { <SnapshotMetrics>::new(a0) }
fn SnapshotMetrics__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<SnapshotMetrics>(); }
fn Snapshots__new(a0: snapshots_Dependencies) -> Snapshots { <Snapshots>::new(a0) }
fn Snapshots__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Snapshots>> + Handler<messages_Applied> + Handler<BecameLeader> + Handler<LostLeadership> + Unpin>() {} has::<Snapshots>(); }
fn StateBackups__Fields(v: StateBackups) { let _: Archive = v.archive; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Recipient<SaveNow> = v.save_now; let _: Recipient<TakeSnapshot> = v.take_snapshot; let _: backup_Reporter = v.reporter; }
fn StateBackups__Literal(v: StateBackups) { let _: StateBackups = StateBackups { archive: any(), cluster_view: any(), save_now: any(), take_snapshot: any(), reporter: any() }; }
async fn StateBackups__run(a0: StateBackups) { <StateBackups>::run(a0).await }
fn StateBackups__Traits() { fn has<U: ?Sized + Unpin>() {} has::<StateBackups>(); }
fn VolumeBackups__Fields(v: VolumeBackups) { let _: Option<Archive> = v.archive; let _: Rc<dyn ContainerRuntime> = v.runtime; let _: Rc<dyn Fn() -> bool> = v.is_leading; let _: backup_Reporter = v.reporter; }
fn VolumeBackups__Literal(v: VolumeBackups) { let _: VolumeBackups = VolumeBackups { archive: any(), runtime: any(), is_leading: any(), reporter: any() }; }
async fn VolumeBackups__run(a0: VolumeBackups, a1: Replica) { <VolumeBackups>::run(a0, a1).await }
fn VolumeBackups__Traits() { fn has<U: ?Sized + Unpin>() {} has::<VolumeBackups>(); }
fn actors_disk_keeper_COPY_INTERVAL() { let _: *const Duration = const { &kagero::actors::disk::keeper::COPY_INTERVAL }; }
fn CopyStatus__Fields(v: CopyStatus) { let _: Option<Instant> = v.unsaved_since; let _: Option<String> = v.problem; }
fn CopyStatus__Literal(v: CopyStatus) { let _: CopyStatus = CopyStatus { unsaved_since: any(), problem: any() }; }
fn CopyStatus__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<CopyStatus>(); }
fn Keeper__Fields(v: Keeper) { let _: Disk = v.disk; let _: String = v.node; let _: bool = v.has_init; let _: Addr<RaftPeer> = v.peer; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: watch_Receiver<Option<ClusterId>> = v.cluster; let _: Recipient<FindReplicas> = v.find_replicas; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: Rc<RefCell<CopyStatus>> = v.status; }
fn Keeper__Literal(v: Keeper) { let _: Keeper = Keeper { disk: any(), node: any(), has_init: any(), peer: any(), cluster_view: any(), cluster: any(), find_replicas: any(), submit: any(), clock: any(), entropy: any(), status: any() }; }
fn Keeper__start(a0: &Keeper) { <Keeper>::start(a0) }
async fn Keeper__write_final(a0: &Keeper, a1: StateCopy) -> result_Result<(), ObjectsError> { <Keeper>::write_final(a0, a1).await }
fn Keeper__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Keeper>(); }
fn actors_disk_risk_describe(a0: Option<&CopyStatus>, a1: usize, a2: Option<&SnapshotStatus>) -> String { kagero::actors::disk::risk::describe(a0, a1, a2) }
fn actors_epoch_migration_writes(a0: &View, a1: Timestamp, a2: &mut dyn RngCore) -> Vec<store_Operation> { kagero::actors::epoch::migration::writes(a0, a1, a2) }
fn FollowerService__new(a0: WorkerService, a1: WorkerThreads, a2: Recipient<Submit>) -> FollowerService { <FollowerService>::new(a0, a1, a2) }
fn FollowerService__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<FollowerService>(); }
fn Subscriber__Fields(v: Subscriber) { let _: actors_follow_Follower = v.follower; let _: String = v.node; let _: Topic = v.topic; }
fn Subscriber__Literal(v: Subscriber) { let _: Subscriber = Subscriber { follower: any(), node: any(), topic: any() }; }
fn Subscriber__start(a0: Subscriber, a1: Recipient<Submit>, a2: Addr<RpcClient>) -> (watch_Receiver<Option<View>>, Recipient<Submit>) { <Subscriber>::start(a0, a1, a2) }
fn Subscriber__Traits() { fn has<U: ?Sized + Unpin>() {} has::<Subscriber>(); }
fn AcmeOptions__Fields(v: AcmeOptions) { let _: String = v.email; let _: String = v.server; }
fn AcmeOptions__Literal(v: AcmeOptions) { let _: AcmeOptions = AcmeOptions { email: any(), server: any() }; }
fn AcmeOptions__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<AcmeOptions>(); }
fn actors_leader_clocks_SKEW_REPORT_SECONDS() { let _: *const u64 = const { &kagero::actors::leader::clocks::SKEW_REPORT_SECONDS }; }
fn ControllerHost__with_admission(a0: ControllerHost, a1: Admission, a2: watch_Receiver<Option<ClusterView>>) -> ControllerHost { <ControllerHost>::with_admission(a0, a1, a2) }
fn ControllerHost__new(a0: Vec<Box<dyn Controller>>, a1: Recipient<Submit>, a2: Rc<dyn Clock>, a3: Entropy) -> ControllerHost { <ControllerHost>::new(a0, a1, a2, a3) }
fn ControllerHost__with_metrics(a0: ControllerHost, a1: watch_Receiver<ClusterUsage>, a2: watch_Receiver<OutsideMetrics>) -> ControllerHost { <ControllerHost>::with_metrics(a0, a1, a2) }
fn ControllerHost__with_workers(a0: ControllerHost, a1: WorkerThreads) -> ControllerHost { <ControllerHost>::with_workers(a0, a1) }
fn ControllerHost__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<ControllerHost>> + Handler<CacheChanged> + Handler<CacheCompleted> + Handler<CacheEnded> + Handler<CacheGrew> + Unpin>() {} has::<ControllerHost>(); }
fn Dispatcher__new(a0: impl Into<LaneEnv>, a1: Recipient<Submit>, a2: Addr<RaftPeer>, a3: Recipient<NodeContact>, a4: ClusterMetrics) -> Dispatcher { <Dispatcher>::new(a0, a1, a2, a3, a4) }
fn Dispatcher__with_store(a0: Dispatcher, a1: Recipient<SubmitInTerm>) -> Dispatcher { <Dispatcher>::with_store(a0, a1) }
fn Dispatcher__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Dispatcher>> + Handler<CacheChanged> + Handler<CacheCompleted> + Handler<CacheEnded> + Handler<CacheGrew> + Handler<Submit> + Unpin>() {} has::<Dispatcher>(); }
fn CacheChanged__Fields(v: CacheChanged) { let _: Cache = v.cache; let _: Arc<Vec<cache_Change>> = v.changes; let _: Arc<Vec<Event>> = v.events; }
fn CacheChanged__Literal(v: CacheChanged) { let _: CacheChanged = CacheChanged { cache: any(), changes: any(), events: any() }; }
fn CacheChanged__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Send + Sync + Unpin>() {} has::<CacheChanged>(); }
fn CacheChanged__Traits1() { fn has<U: ?Sized + Handler<CacheChanged>>() {} has::<MachineKeeper>(); }
fn CacheChanged__Traits2() { fn has<U: ?Sized + Handler<CacheChanged>>() {} has::<MetricsReader>(); }
fn CacheChanged__Traits3<W>() where W: Unpin + 'static { fn has<W>() where Relay<W>: Handler<CacheChanged>, W: Unpin + 'static {} has::<W>(); }
fn CacheChanged__Traits4() { fn has<U: ?Sized + Handler<CacheChanged>>() {} has::<Scheduler>(); }
fn CacheCompleted__Fields(v: CacheCompleted) { let _: Term = v.term; let _: Cache = v.cache; }
fn CacheCompleted__Literal(v: CacheCompleted) { let _: CacheCompleted = CacheCompleted { term: any(), cache: any() }; }
fn CacheCompleted__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Send + Sync + Unpin>() {} has::<CacheCompleted>(); }
fn CacheCompleted__Traits1() { fn has<U: ?Sized + Handler<CacheCompleted>>() {} has::<MachineKeeper>(); }
fn CacheCompleted__Traits2() { fn has<U: ?Sized + Handler<CacheCompleted>>() {} has::<MetricsReader>(); }
fn CacheCompleted__Traits3<W>() where W: Unpin + 'static { fn has<W>() where Relay<W>: Handler<CacheCompleted>, W: Unpin + 'static {} has::<W>(); }
fn CacheCompleted__Traits4() { fn has<U: ?Sized + Handler<CacheCompleted>>() {} has::<Scheduler>(); }
fn CacheEnded__Literal(v: CacheEnded) { let _: CacheEnded = CacheEnded; }
fn CacheEnded__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Send + Sync + Unpin>() {} has::<CacheEnded>(); }
fn CacheEnded__Traits1() { fn has<U: ?Sized + Handler<CacheEnded>>() {} has::<MachineKeeper>(); }
fn CacheEnded__Traits2() { fn has<U: ?Sized + Handler<CacheEnded>>() {} has::<MetricsReader>(); }
fn CacheEnded__Traits3<W>() where W: Unpin + 'static { fn has<W>() where Relay<W>: Handler<CacheEnded>, W: Unpin + 'static {} has::<W>(); }
fn CacheEnded__Traits4() { fn has<U: ?Sized + Handler<CacheEnded>>() {} has::<Scheduler>(); }
fn CacheGrew__Fields(v: CacheGrew) { let _: View = v.view; let _: Cache = v.cache; let _: Arc<Vec<cache_Change>> = v.changes; let _: Arc<Vec<Event>> = v.events; }
fn CacheGrew__Literal(v: CacheGrew) { let _: CacheGrew = CacheGrew { view: any(), cache: any(), changes: any(), events: any() }; }
fn CacheGrew__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Send + Sync + Unpin>() {} has::<CacheGrew>(); }
fn CacheGrew__Traits1() { fn has<U: ?Sized + Handler<CacheGrew>>() {} has::<MachineKeeper>(); }
fn CacheGrew__Traits2() { fn has<U: ?Sized + Handler<CacheGrew>>() {} has::<MetricsReader>(); }
fn CacheGrew__Traits3<W>() where W: Unpin + 'static { fn has<W>() where Relay<W>: Handler<CacheGrew>, W: Unpin + 'static {} has::<W>(); }
fn CacheGrew__Traits4() { fn has<U: ?Sized + Handler<CacheGrew>>() {} has::<Scheduler>(); }
fn CacheReader__of<A>(a0: &Addr<A>) -> CacheReader where A: Actor<Context = actix_Context<A>> + Handler<CacheGrew> + Handler<CacheCompleted> + Handler<CacheChanged> + Handler<CacheEnded> { <CacheReader>::of::<A>(a0) }
fn CacheReader__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<CacheReader>(); }
fn Informer__of(a0: Vec<CacheReader>) -> Informer { <Informer>::of(a0) }
fn Informer__new(a0: Vec<CacheReader>, a1: WorkerThreads) -> Informer { <Informer>::new(a0, a1) }
fn Informer__with_lag(a0: Informer, a1: CacheLag) -> Informer { <Informer>::with_lag(a0, a1) }
fn Informer__lag(a0: &Informer) -> CacheLag { <Informer>::lag(a0) }
fn Informer__with_shortage(a0: Informer, a1: memory_Memory) -> Informer { <Informer>::with_shortage(a0, a1) }
fn Informer__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Informer>> + Handler<messages_Applied> + Handler<BecameLeader> + Handler<LostLeadership> + Handler<GetCache> + Unpin>() {} has::<Informer>(); }
fn machines_Dependencies__Fields(v: machines_Dependencies) { let _: Rc<dyn Cloud> = v.cloud; let _: MachineOptions = v.options; let _: Recipient<Submit> = v.submit; let _: Recipient<Submit> = v.submit_to_leader; let _: Box<dyn Fn() -> BTreeSet<String>> = v.voters; let _: Box<dyn Fn() -> bool> = v.has_leader; let _: Box<dyn Fn(Timestamp) -> f64> = v.cost_this_month; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: MachineMetrics = v.metrics; }
fn machines_Dependencies__Literal(v: machines_Dependencies) { let _: machines_Dependencies = machines_Dependencies { cloud: any(), options: any(), submit: any(), submit_to_leader: any(), voters: any(), has_leader: any(), cost_this_month: any(), clock: any(), entropy: any(), metrics: any() }; }
fn machines_Dependencies__Traits() { fn has<U: ?Sized + Unpin>() {} has::<machines_Dependencies>(); }
fn MachineKeeper__new(a0: machines_Dependencies) -> MachineKeeper { <MachineKeeper>::new(a0) }
fn MachineKeeper__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<MachineKeeper>> + Handler<DescribeFleet> + Unpin>() {} has::<MachineKeeper>(); }
fn manifests_Dependencies__Fields(v: manifests_Dependencies) { let _: Vec<Manifest> = v.manifests; let _: Addr<RaftPeer> = v.peer; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Network> = v.network; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn manifests_Dependencies__Literal(v: manifests_Dependencies) { let _: manifests_Dependencies = manifests_Dependencies { manifests: any(), peer: any(), submit: any(), network: any(), clock: any(), entropy: any() }; }
fn manifests_Dependencies__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<manifests_Dependencies>(); }
fn Manifest__Fields(v: Manifest) { let _: String = v.origin; let _: ResourceName = v.resource; let _: bool = v.is_custom; let _: String = v.namespace; let _: String = v.name; }
fn Manifest__new(a0: String, a1: Value) -> result_Result<Manifest, ManifestError> { <Manifest>::new(a0, a1) }
fn Manifest__with_definitions(a0: String, a1: Value, a2: &[Value]) -> result_Result<Manifest, ManifestError> { <Manifest>::with_definitions(a0, a1, a2) }
fn Manifest__is_namespace(a0: &Manifest) -> bool { <Manifest>::is_namespace(a0) }
fn Manifest__object<'this>(a0: &'this Manifest) -> &'this Value { <Manifest>::object(a0) }
fn Manifest__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Manifest>(); }
fn ManifestError__Variants(v: ManifestError) { [v, ManifestError::Missing(any::<&'static str>()), ManifestError::NotServed { api_version: any::<String>(), kind: any::<String>() }]; }
fn ManifestError__Match(v: ManifestError) { let (ManifestError::Missing { .. } | ManifestError::NotServed { .. }) = v; }
fn ManifestError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ManifestError>(); }
fn Manifests__new(a0: manifests_Dependencies) -> Manifests { <Manifests>::new(a0) }
fn Manifests__with_follower(a0: Manifests, a1: Option<manifests_follow_Follower>) -> Manifests { <Manifests>::with_follower(a0, a1) }
fn Manifests__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Manifests>> + Handler<messages_Applied> + Handler<BecameLeader> + Handler<LostLeadership> + Unpin>() {} has::<Manifests>(); }
fn MetricsClient__Fields(v: MetricsClient) { let _: Webhooks = v.webhook_client; let _: Signer = v.signer; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn MetricsClient__Literal(v: MetricsClient) { let _: MetricsClient = MetricsClient { webhook_client: any(), signer: any(), clock: any(), entropy: any() }; }
fn MetricsClient__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<MetricsClient>(); }
fn MetricsReader__new(a0: MetricsClient, a1: impl Fn() -> Option<View> + 'static) -> (MetricsReader, watch_Receiver<OutsideMetrics>) { <MetricsReader>::new(a0, a1) }
fn MetricsReader__with_workers(a0: MetricsReader, a1: WorkerThreads) -> MetricsReader { <MetricsReader>::with_workers(a0, a1) }
fn MetricsReader__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<MetricsReader>> + Unpin>() {} has::<MetricsReader>(); }
fn Relay__to_machine_keeper(a0: &Addr<MachineKeeper>) -> Relay { <Relay>::to_machine_keeper(a0) }
fn Relay__to_dispatcher(a0: &Addr<Dispatcher>, a1: Recipient<Submit>) -> Relay<Writers> { <Relay<Writers>>::to_dispatcher(a0, a1) }
fn Relay__Traits<W>() where W: Send { fn has<W>() where Relay<W>: Send, W: Send {} has::<W>(); }
fn Relay__Traits1<W>() where W: Sync { fn has<W>() where Relay<W>: Sync, W: Sync {} has::<W>(); }
fn Relay__Traits2<W>() where W: Unpin { fn has<W>() where Relay<W>: Unpin, W: Unpin {} has::<W>(); }
fn Relay__Traits3<W>() where W: Unpin + 'static { fn has<W>() where Relay<W>: Actor<Context = actix_Context<Relay<W>>>, W: Unpin + 'static {} has::<W>(); }
fn Relay__Traits4() { fn has<U: ?Sized + Handler<Submit>>() {} has::<Relay<Writers>>(); }
fn Writers__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Writers>(); }
fn Scheduler__new(a0: Recipient<Submit>, a1: Rc<dyn Clock>, a2: Entropy) -> Scheduler { <Scheduler>::new(a0, a1, a2) }
fn Scheduler__with_workers(a0: Scheduler, a1: WorkerThreads) -> Scheduler { <Scheduler>::with_workers(a0, a1) }
fn Scheduler__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Scheduler>> + Unpin>() {} has::<Scheduler>(); }
fn StateAlarm__new(a0: Recipient<Submit>, a1: Rc<dyn Clock>, a2: Entropy, a3: QuotaMetrics) -> StateAlarm { <StateAlarm>::new(a0, a1, a2, a3) }
fn StateAlarm__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<StateAlarm>> + Handler<messages_Applied> + Handler<BecameLeader> + Handler<LostLeadership> + Unpin>() {} has::<StateAlarm>(); }
fn Admit__Fields(v: Admit) { let _: PeerId = v.id; let _: Contact = v.contact; let _: bool = v.is_rejoin; }
fn Admit__Literal(v: Admit) { let _: Admit = Admit { id: any(), contact: any(), is_rejoin: any() }; }
fn Admit__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<ClusterId, resource_Status>> + Clone + Send + Sync + Unpin>() {} has::<Admit>(); }
fn Admit__Traits1() { fn has<U: ?Sized + Handler<Admit>>() {} has::<Membership>(); }
fn CertificateError__Variants(v: CertificateError) { [v, CertificateError::Refused(any::<String>()), CertificateError::Temporary(any::<String>())]; }
fn CertificateError__Match(v: CertificateError) { let (CertificateError::Refused { .. } | CertificateError::Temporary { .. }) = v; }
fn CertificateError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<CertificateError>(); }
async fn CertificateRenewer__join(a0: &mut Env, a1: JoinToken, a2: JoinRequest, a3: Vec<String>) -> result_Result<CertificateRenewer, JoinError> { <CertificateRenewer>::join(a0, a1, a2, a3).await }
fn CertificateRenewer__spawn_renewal(a0: CertificateRenewer, a1: Recipient<FindReplicas>) { <CertificateRenewer>::spawn_renewal(a0, a1) }
fn CertificateRenewer__Traits() { fn has<U: ?Sized + Unpin>() {} has::<CertificateRenewer>(); }
fn JoinError__Variants(v: JoinError) { [v, JoinError::Token(any::<io_Error>()), JoinError::Refused(any::<String>())]; }
fn JoinError__Match(v: JoinError) { let (JoinError::Token { .. } | JoinError::Refused { .. }) = v; }
fn JoinError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<JoinError>(); }
async fn actors_membership_certificate_get_certificate(a0: &dyn Network, a1: &str, a2: CertificateRequest) -> result_Result<IssuedCertificate, CertificateError> { kagero::actors::membership::certificate::get_certificate(a0, a1, a2).await }
async fn actors_membership_hand_over_hand_over(a0: PeerId, a1: &watch_Receiver<Option<ClusterView>>, a2: &Addr<RpcClient>) -> bool { kagero::actors::membership::hand_over::hand_over(a0, a1, a2).await }
fn joiner_Bootstrap__Fields(v: joiner_Bootstrap) { let _: ClusterId = v.cluster; let _: Configuration = v.configuration; }
fn joiner_Bootstrap__Literal(v: joiner_Bootstrap) { let _: joiner_Bootstrap = joiner_Bootstrap { cluster: any(), configuration: any() }; }
fn joiner_Bootstrap__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<(), BootstrapRefused>> + Send + Sync + Unpin>() {} has::<joiner_Bootstrap>(); }
fn joiner_Bootstrap__Traits1() { fn has<U: ?Sized + Handler<joiner_Bootstrap>>() {} has::<Joiner>(); }
fn BootstrapRefused__Variants(v: BootstrapRefused) { [v, BootstrapRefused::ClusterExists(any::<String>()), BootstrapRefused::Invalid(any::<&'static str>())]; }
fn BootstrapRefused__Match(v: BootstrapRefused) { let (BootstrapRefused::ClusterExists { .. } | BootstrapRefused::Invalid { .. }) = v; }
fn BootstrapRefused__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<BootstrapRefused>(); }
fn EnterEpoch__Fields(v: EnterEpoch) { let _: ClusterId = v.0; }
fn EnterEpoch__Literal(v: EnterEpoch) { let _: EnterEpoch = EnterEpoch(any()); }
fn EnterEpoch__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Copy + Send + Sync + Unpin>() {} has::<EnterEpoch>(); }
fn EnterEpoch__Traits1() { fn has<U: ?Sized + Handler<EnterEpoch>>() {} has::<Joiner>(); }
fn FoundByLeader__Fields(v: FoundByLeader) { let _: String = v.leader; }
fn FoundByLeader__Literal(v: FoundByLeader) { let _: FoundByLeader = FoundByLeader { leader: any() }; }
fn FoundByLeader__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Send + Sync + Unpin>() {} has::<FoundByLeader>(); }
fn FoundByLeader__Traits1() { fn has<U: ?Sized + Handler<FoundByLeader>>() {} has::<Joiner>(); }
fn GetJoinState__Literal(v: GetJoinState) { let _: GetJoinState = GetJoinState; }
fn GetJoinState__Traits() { fn has<U: ?Sized + actix_Message<Result = JoinState> + Send + Sync + Unpin>() {} has::<GetJoinState>(); }
fn GetJoinState__Traits1() { fn has<U: ?Sized + Handler<GetJoinState>>() {} has::<Joiner>(); }
fn JoinState__Fields(v: JoinState) { let _: Option<ClusterId> = v.cluster; let _: bool = v.contacted_by_leader; let _: bool = v.is_bootstrapping; }
fn JoinState__Literal(v: JoinState) { let _: JoinState = JoinState { cluster: any(), contacted_by_leader: any(), is_bootstrapping: any() }; }
fn JoinState__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<JoinState>(); }
fn Joiner__with_archive(a0: Joiner, a1: RestoreState) -> Joiner { <Joiner>::with_archive(a0, a1) }
fn Joiner__new(a0: JoinerConfig, a1: Addr<RpcClient>, a2: Recipient<StartRaft>, a3: Entropy) -> Joiner { <Joiner>::new(a0, a1, a2, a3) }
fn Joiner__with_pod_gateway(a0: Joiner, a1: watch_Receiver<Option<Gateway>>) -> Joiner { <Joiner>::with_pod_gateway(a0, a1) }
fn Joiner__with_disk(a0: Joiner, a1: Option<Disk>) -> Joiner { <Joiner>::with_disk(a0, a1) }
fn Joiner__requiring_init(a0: Joiner, a1: bool) -> Joiner { <Joiner>::requiring_init(a0, a1) }
fn Joiner__subscribe(a0: &Joiner) -> watch_Receiver<Option<ClusterId>> { <Joiner>::subscribe(a0) }
fn Joiner__exit_reason(a0: &Joiner) -> watch_Receiver<Option<String>> { <Joiner>::exit_reason(a0) }
fn Joiner__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Joiner>> + Handler<SessionChanged> + Handler<FindApiAddresses> + Handler<FindReplicas> + Handler<BeginStop> + Handler<GetStanding> + Handler<AskBacking> + Unpin>() {} has::<Joiner>(); }
fn JoinerConfig__Fields(v: JoinerConfig) { let _: PeerId = v.id; let _: Contact = v.contact; let _: Vec<String> = v.seeds; let _: bool = v.init; let _: usize = v.voters_wanted; }
fn JoinerConfig__Literal(v: JoinerConfig) { let _: JoinerConfig = JoinerConfig { id: any(), contact: any(), seeds: any(), init: any(), voters_wanted: any() }; }
fn JoinerConfig__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<JoinerConfig>(); }
fn SessionChanged__Fields(v: SessionChanged) { let _: Option<String> = v.0; }
fn SessionChanged__Literal(v: SessionChanged) { let _: SessionChanged = SessionChanged(any()); }
fn SessionChanged__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Send + Sync + Unpin>() {} has::<SessionChanged>(); }
fn NodeContact__Fields(v: NodeContact) { let _: PeerId = v.0; }
fn NodeContact__Literal(v: NodeContact) { let _: NodeContact = NodeContact(any()); }
fn NodeContact__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<NodeContact>(); }
fn NodeContact__Traits1() { fn has<U: ?Sized + Handler<NodeContact>>() {} has::<Membership>(); }
fn Leaving__Variants(v: Leaving) { [v, Leaving::No, Leaving::AtRisk, Leaving::TerminationAnnounced, Leaving::Now]; }
fn Leaving__Match(v: Leaving) { let (Leaving::No { .. } | Leaving::AtRisk { .. } | Leaving::TerminationAnnounced { .. } | Leaving::Now { .. }) = v; }
fn Leaving__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Leaving>(); }
fn SetLeaving__Fields(v: SetLeaving) { let _: Leaving = v.0; }
fn SetLeaving__Literal(v: SetLeaving) { let _: SetLeaving = SetLeaving(any()); }
fn SetLeaving__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<SetLeaving>(); }
fn SetLeaving__Traits1() { fn has<U: ?Sized + Handler<SetLeaving>>() {} has::<Membership>(); }
fn actors_membership_readiness_check(a0: Option<&ClusterView>, a1: &str) -> result_Result<(), String> { kagero::actors::membership::readiness::check(a0, a1) }
fn actors_membership_readiness_cluster_once_settled(a0: watch_Receiver<Option<ClusterId>>, a1: watch_Receiver<Option<ClusterView>>, a2: Recipient<FindReplicas>, a3: String, a4: usize) -> watch_Receiver<Option<ClusterId>> { kagero::actors::membership::readiness::cluster_once_settled(a0, a1, a2, a3, a4) }
async fn actors_membership_restart_turn_wait_for_turn(a0: &watch_Receiver<Option<ClusterView>>, a1: &str, a2: bool) { kagero::actors::membership::restart_turn::wait_for_turn(a0, a1, a2).await }
fn Membership__new(a0: PeerId, a1: Addr<RaftPeer>, a2: Recipient<Submit>, a3: Addr<RpcClient>, a4: usize, a5: Rc<dyn Cloud>) -> Membership { <Membership>::new(a0, a1, a2, a3, a4, a5) }
fn Membership__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<Membership>> + Handler<messages_Applied> + Handler<BecameLeader> + Handler<LostLeadership> + Handler<HandOver> + Unpin>() {} has::<Membership>(); }
async fn CallQueue__wait(a0: &CallQueue) { <CallQueue>::wait(a0).await }
fn CallQueue__Traits() { fn has<U: ?Sized + Clone + Default + Unpin>() {} has::<CallQueue>(); }
fn RevocationCache__Alias(v: RevocationCache) { let _: Rc<RefCell<(Revision, Rc<Revoked>)>> = v; }
fn WorkerService__Fields(v: WorkerService) { let _: Rc<dyn Network> = v.network; let _: Signer = v.signer; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: RevocationCache = v.revocation_cache; let _: CallQueue = v.queue; }
fn WorkerService__Literal(v: WorkerService) { let _: WorkerService = WorkerService { network: any(), signer: any(), clock: any(), entropy: any(), cluster_view: any(), revocation_cache: any(), queue: any() }; }
async fn WorkerService__pod_certificate(a0: &WorkerService, a1: &PeerRole, a2: &PodCertificateCall, a3: Recipient<Submit>) -> result_Result<pod_certificate_Verdict, resource_Status> { <WorkerService>::pod_certificate(a0, a1, a2, a3).await }
fn WorkerService__role(a0: &WorkerService, a1: &PeerRole) -> roles_Role { <WorkerService>::role(a0, a1) }
async fn WorkerService__until_role_changes(a0: &WorkerService, a1: &PeerRole, a2: roles_Role) { <WorkerService>::until_role_changes(a0, a1, a2).await }
async fn WorkerService__wait_for_turn(a0: &WorkerService, a1: &PeerRole) { <WorkerService>::wait_for_turn(a0, a1).await }
fn WorkerService__issue_certificate(a0: &WorkerService, a1: &PeerRole, a2: &CertificateRequest) -> result_Result<wire_Answer, resource_Status> { <WorkerService>::issue_certificate(a0, a1, a2) }
fn WorkerService__trusted_contact(a0: &PeerRole, a1: Contact, a2: &Contact) -> result_Result<Contact, resource_Status> { <WorkerService>::trusted_contact(a0, a1, a2) }
fn WorkerService__issue_pod_tokens(a0: &mut WorkerService, a1: &PeerRole, a2: &PodName) -> result_Result<wire_Answer, resource_Status> { <WorkerService>::issue_pod_tokens(a0, a1, a2) }
fn WorkerService__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<WorkerService>(); }
fn actors_protocol_client_RECONNECT_INTERVAL() { let _: *const Duration = const { &kagero::actors::protocol::client::RECONNECT_INTERVAL }; }
fn RpcClient__new(a0: Rc<dyn Network>) -> RpcClient { <RpcClient>::new(a0) }
fn RpcClient__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<RpcClient>> + Handler<RpcRequest> + Unpin>() {} has::<RpcClient>(); }
fn RpcError__Variants(v: RpcError) { [v, RpcError::Refused(any::<resource_Status>()), RpcError::TooLarge { bytes: any::<usize>() }, RpcError::NotSent(any::<String>()), RpcError::Lost(any::<String>())]; }
fn RpcError__Match(v: RpcError) { let (RpcError::Refused { .. } | RpcError::TooLarge { .. } | RpcError::NotSent { .. } | RpcError::Lost { .. }) = v; }
fn RpcError__is_incompatible(a0: &RpcError) -> bool { <RpcError>::is_incompatible(a0) }
fn RpcError__Traits() { fn has<U: ?Sized + Clone + PartialEq + From<SendError> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<RpcError>(); }
fn RpcRequest__Fields(v: RpcRequest) { let _: String = v.address; let _: Call = v.call; let _: Instant = v.deadline; }
fn RpcRequest__Literal(v: RpcRequest) { let _: RpcRequest = RpcRequest { address: any(), call: any(), deadline: any() }; }
fn RpcRequest__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<wire_Answer, RpcError>> + Send + Sync + Unpin>() {} has::<RpcRequest>(); }
fn Commit__Fields(v: Commit) { let _: Term = v.term; let _: i64 = v.time_ms; let _: Option<Revision> = v.retry_planned_at; let _: Vec<(ProposalId, Transaction)> = v.transactions; }
fn Commit__Literal(v: Commit) { let _: Commit = Commit { term: any(), time_ms: any(), retry_planned_at: any(), transactions: any() }; }
fn Commit__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<Commit>(); }
fn ProposeError__Variants(v: ProposeError) { [v, ProposeError::Rejected(any::<Rejected>()), ProposeError::Replaced, ProposeError::Unknown, ProposeError::Forgotten, ProposeError::Refused(any::<Refused>()), ProposeError::NotMember]; }
fn ProposeError__Match(v: ProposeError) { let (ProposeError::Rejected { .. } | ProposeError::Replaced { .. } | ProposeError::Unknown { .. } | ProposeError::Forgotten { .. } | ProposeError::Refused { .. } | ProposeError::NotMember { .. }) = v; }
fn ProposeError__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + From<Refused> + From<Rejected> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ProposeError>(); }
fn Refused__Variants(v: Refused) { [v, Refused::NoSpace { used: any::<u64>(), growth: any::<u64>(), quota: any::<u64>(), node: any::<String>() }, Refused::NoMemory { resident: any::<u64>(), limit: any::<u64>() }, Refused::TooManyEvents, Refused::CacheBehind]; }
fn Refused__Match(v: Refused) { let (Refused::NoSpace { .. } | Refused::NoMemory { .. } | Refused::TooManyEvents { .. } | Refused::CacheBehind { .. }) = v; }
fn Refused__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + From<MemoryUsage> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<Refused>(); }
fn AcceptedConnection__Fields(v: AcceptedConnection) { let _: Outbox<FromListener> = v.outbox; let _: Inbox<FromDialler> = v.inbox; let _: Option<PeerIntroduction> = v.from; }
fn AcceptedConnection__Literal(v: AcceptedConnection) { let _: AcceptedConnection = AcceptedConnection { outbox: any(), inbox: any(), from: any() }; }
fn AcceptedConnection__Traits() { fn has<U: ?Sized + Unpin>() {} has::<AcceptedConnection>(); }
fn Connection__Alias(v: Connection) { let _: (Outbox<FromDialler>, Inbox<FromListener>) = v; }
fn DialError__Variants(v: DialError) { [v, DialError::Connection(any::<ConnectionError>()), DialError::TimedOut, DialError::OtherNode]; }
fn DialError__Match(v: DialError) { let (DialError::Connection { .. } | DialError::TimedOut { .. } | DialError::OtherNode { .. }) = v; }
fn DialError__is_incompatible(a0: &DialError) -> bool { <DialError>::is_incompatible(a0) }
fn DialError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + From<ConnectionError> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<DialError>(); }
fn DialError__Traits1() { fn has<U: ?Sized + From<DialError>>() {} has::<InquiryError>(); }
fn PeerIntroduction__Fields(v: PeerIntroduction) { let _: PeerId = v.id; let _: Bytes = v.contact; }
fn PeerIntroduction__Literal(v: PeerIntroduction) { let _: PeerIntroduction = PeerIntroduction { id: any(), contact: any() }; }
fn PeerIntroduction__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PeerIntroduction>(); }
async fn actors_protocol_dial_dial(a0: &dyn Network, a1: &str, a2: Option<PeerIntroduction>) -> result_Result<Connection, DialError> { kagero::actors::protocol::dial::dial(a0, a1, a2).await }
async fn actors_protocol_dial_dial_any_role(a0: &dyn Network, a1: &str, a2: Option<PeerIntroduction>) -> result_Result<(Connection, PeerRole), DialError> { kagero::actors::protocol::dial::dial_any_role(a0, a1, a2).await }
async fn actors_protocol_dial_dial_node(a0: &dyn Network, a1: &str, a2: &str, a3: Option<&str>) -> result_Result<(Connection, PeerRole), DialError> { kagero::actors::protocol::dial::dial_node(a0, a1, a2, a3).await }
async fn actors_protocol_dial_receive_hello(a0: BoxStream) -> result_Result<AcceptedConnection, ConnectionError> { kagero::actors::protocol::dial::receive_hello(a0).await }
async fn actors_protocol_dial_receive_hello_with_budget(a0: BoxStream, a1: &Budget) -> result_Result<AcceptedConnection, ConnectionError> { kagero::actors::protocol::dial::receive_hello_with_budget(a0, a1).await }
fn actors_protocol_errors_NO_CLUSTER() { let _: *const &str = const { &kagero::actors::protocol::errors::NO_CLUSTER }; }
fn actors_protocol_errors_no_cluster(a0: &str) -> resource_Status { kagero::actors::protocol::errors::no_cluster(a0) }
fn actors_protocol_former_names_for_client(a0: &impl Serialize, a1: bool) -> Value { kagero::actors::protocol::former_names::for_client(a0, a1) }
fn actors_protocol_former_names_with_both_names(a0: &impl Serialize) -> Value { kagero::actors::protocol::former_names::with_both_names(a0) }
fn actors_protocol_images_BLOB_CHUNK_BYTES() { let _: *const u64 = const { &kagero::actors::protocol::images::BLOB_CHUNK_BYTES }; }
fn ImageAnswer__Variants(v: ImageAnswer) { [v, ImageAnswer::ManifestDigest(any::<Digest>()), ImageAnswer::Holders(any::<Vec<String>>()), ImageAnswer::Chunk(any::<u64>(), any::<Bytes>())]; }
fn ImageAnswer__Match(v: ImageAnswer) { let (ImageAnswer::ManifestDigest { .. } | ImageAnswer::Holders { .. } | ImageAnswer::Chunk { .. }) = v; }
fn ImageAnswer__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<ImageAnswer>(); }
fn ImageCall__Variants(v: ImageCall) { [v, ImageCall::Tag(any::<PushedImage>()), ImageCall::Resolve(any::<String>()), ImageCall::Locate(any::<Digest>()), ImageCall::ReadBlob(any::<Digest>(), any::<u64>())]; }
fn ImageCall__Match(v: ImageCall) { let (ImageCall::Tag { .. } | ImageCall::Resolve { .. } | ImageCall::Locate { .. } | ImageCall::ReadBlob { .. }) = v; }
fn ImageCall__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<ImageCall>(); }
fn PushedImage__Fields(v: PushedImage) { let _: String = v.image; let _: Digest = v.digest; let _: String = v.blobs; let _: String = v.node; }
fn PushedImage__Literal(v: PushedImage) { let _: PushedImage = PushedImage { image: any(), digest: any(), blobs: any(), node: any() }; }
fn PushedImage__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<PushedImage>(); }
fn messages_Applied__Fields(v: messages_Applied) { let _: View = v.view; let _: Arc<Vec<Event>> = v.events; }
fn messages_Applied__Literal(v: messages_Applied) { let _: messages_Applied = messages_Applied { view: any(), events: any() }; }
fn messages_Applied__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Send + Sync + Unpin>() {} has::<messages_Applied>(); }
fn BecameLeader__Fields(v: BecameLeader) { let _: u64 = v.term; let _: View = v.view; }
fn BecameLeader__Literal(v: BecameLeader) { let _: BecameLeader = BecameLeader { term: any(), view: any() }; }
fn BecameLeader__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Send + Sync + Unpin>() {} has::<BecameLeader>(); }
fn ClusterStatus__Fields(v: ClusterStatus) { let _: String = v.cluster_id; let _: u64 = v.epoch; let _: u64 = v.term; let _: String = v.leader; let _: usize = v.voters_wanted; let _: u64 = v.revision; let _: u64 = v.keys; let _: Option<RecoveryRecord> = v.recovery; let _: Option<Box<RestoreRecord>> = v.restore; let _: Option<Box<SnapshotStatus>> = v.snapshots; let _: Option<Box<StateQuotaStatus>> = v.quota; let _: Option<String> = v.at_risk; let _: Vec<MemberStatus> = v.members; }
fn ClusterStatus__Literal(v: ClusterStatus) { let _: ClusterStatus = ClusterStatus { cluster_id: any(), epoch: any(), term: any(), leader: any(), voters_wanted: any(), revision: any(), keys: any(), recovery: any(), restore: any(), snapshots: any(), quota: any(), at_risk: any(), members: any() }; }
fn ClusterStatus__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ClusterStatus>(); }
fn Consistency__Variants(v: Consistency) { [v, Consistency::Linearizable, Consistency::AtLeast(any::<Revision>())]; }
fn Consistency__Match(v: Consistency) { let (Consistency::Linearizable { .. } | Consistency::AtLeast { .. }) = v; }
fn Consistency__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Consistency>(); }
fn DescribeCluster__Literal(v: DescribeCluster) { let _: DescribeCluster = DescribeCluster; }
fn DescribeCluster__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<ClusterStatus, resource_Status>> + Debug + Send + Sync + Unpin>() {} has::<DescribeCluster>(); }
fn actors_protocol_messages_EVICT_MS_MAX() { let _: *const u64 = const { &kagero::actors::protocol::messages::EVICT_MS_MAX }; }
fn Evict__Fields(v: Evict) { let _: String = v.node; let _: u64 = v.in_ms; }
fn Evict__Literal(v: Evict) { let _: Evict = Evict { node: any(), in_ms: any() }; }
fn Evict__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Evict>(); }
fn Evicted__Fields(v: Evicted) { let _: String = v.node; let _: String = v.incarnation; let _: String = v.since; let _: String = v.deadline; }
fn Evicted__Literal(v: Evicted) { let _: Evicted = Evicted { node: any(), incarnation: any(), since: any(), deadline: any() }; }
fn Evicted__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Evicted>(); }
fn GetView__Fields(v: GetView) { let _: Consistency = v.0; }
fn GetView__Literal(v: GetView) { let _: GetView = GetView(any()); }
fn GetView__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<View, resource_Status>> + Debug + Send + Sync + Unpin>() {} has::<GetView>(); }
fn GetWebhookCalls__Fields(v: GetWebhookCalls) { let _: Arc<resource_Request> = v.0; let _: Consistency = v.1; }
fn GetWebhookCalls__Literal(v: GetWebhookCalls) { let _: GetWebhookCalls = GetWebhookCalls(any(), any()); }
fn GetWebhookCalls__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<Vec<Question>, resource_Status>> + Debug + Send + Sync + Unpin>() {} has::<GetWebhookCalls>(); }
fn LogOptions__Fields(v: LogOptions) { let _: bool = v.follow; let _: bool = v.previous; let _: bool = v.timestamps; let _: Option<u64> = v.tail_lines; let _: Option<u64> = v.since_seconds; let _: Option<u64> = v.limit_bytes; }
fn LogOptions__Literal(v: LogOptions) { let _: LogOptions = LogOptions { follow: any(), previous: any(), timestamps: any(), tail_lines: any(), since_seconds: any(), limit_bytes: any() }; }
fn LogOptions__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<LogOptions>(); }
fn LogStream__Alias(v: LogStream) { let _: mpsc_Receiver<result_Result<Bytes, resource_Status>> = v; }
fn LostLeadership__Literal(v: LostLeadership) { let _: LostLeadership = LostLeadership; }
fn LostLeadership__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<LostLeadership>(); }
fn MeasureCluster__Literal(v: MeasureCluster) { let _: MeasureCluster = MeasureCluster; }
fn MeasureCluster__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<GenericOrdMap<String, Arc<NodeUsage>, DefaultSharedPtr>, resource_Status>> + Debug + Send + Sync + Unpin>() {} has::<MeasureCluster>(); }
fn MemberStatus__Fields(v: MemberStatus) { let _: String = v.name; let _: String = v.incarnation; let _: String = v.address; let _: String = v.api; let _: String = v.role; let _: u64 = v.matched; let _: u64 = v.lag; let _: u64 = v.silent_ms; }
fn MemberStatus__Literal(v: MemberStatus) { let _: MemberStatus = MemberStatus { name: any(), incarnation: any(), address: any(), api: any(), role: any(), matched: any(), lag: any(), silent_ms: any() }; }
fn MemberStatus__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<MemberStatus>(); }
fn OpenLog__Fields(v: OpenLog) { let _: String = v.node; let _: String = v.namespace; let _: String = v.pod; let _: String = v.uid; let _: String = v.container; let _: LogOptions = v.options; }
fn OpenLog__Literal(v: OpenLog) { let _: OpenLog = OpenLog { node: any(), namespace: any(), pod: any(), uid: any(), container: any(), options: any() }; }
fn OpenLog__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<mpsc_Receiver<result_Result<Bytes, resource_Status>>, resource_Status>> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<OpenLog>(); }
fn Recover__Fields(v: Recover) { let _: BTreeSet<String> = v.dead; let _: Option<String> = v.confirm; let _: bool = v.unattended; }
fn Recover__Literal(v: Recover) { let _: Recover = Recover { dead: any(), confirm: any(), unattended: any() }; }
fn Recover__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<Recovery, resource_Status>> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Recover>(); }
fn Recovery__Fields(v: Recovery) { let _: RecoveryRecord = v.record; let _: String = v.confirm; let _: Option<u64> = v.revision; }
fn Recovery__Literal(v: Recovery) { let _: Recovery = Recovery { record: any(), confirm: any(), revision: any() }; }
fn Recovery__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Recovery>(); }
fn RecoveryMember__Fields(v: RecoveryMember) { let _: String = v.name; let _: String = v.incarnation; let _: String = v.role; let _: String = v.dead_reason; let _: u64 = v.last_term; let _: u64 = v.last_index; }
fn RecoveryMember__Literal(v: RecoveryMember) { let _: RecoveryMember = RecoveryMember { name: any(), incarnation: any(), role: any(), dead_reason: any(), last_term: any(), last_index: any() }; }
fn RecoveryMember__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RecoveryMember>(); }
fn RecoveryRecord__Fields(v: RecoveryRecord) { let _: u64 = v.epoch; let _: u64 = v.from_epoch; let _: String = v.time; let _: String = v.coordinator; let _: String = v.winner; let _: u64 = v.last_term; let _: u64 = v.last_index; let _: u64 = v.commit_index; let _: String = v.may_be_lost; let _: Vec<RecoveryMember> = v.members; }
fn RecoveryRecord__Literal(v: RecoveryRecord) { let _: RecoveryRecord = RecoveryRecord { epoch: any(), from_epoch: any(), time: any(), coordinator: any(), winner: any(), last_term: any(), last_index: any(), commit_index: any(), may_be_lost: any(), members: any() }; }
fn RecoveryRecord__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RecoveryRecord>(); }
fn RestoreRecord__Fields(v: RestoreRecord) { let _: u64 = v.epoch; let _: String = v.time; let _: String = v.founder; let _: String = v.source; let _: String = v.snapshot_time; let _: u64 = v.age_seconds; let _: u64 = v.from_epoch; let _: u64 = v.last_term; let _: u64 = v.last_index; let _: u64 = v.revision; let _: Vec<String> = v.skipped; let _: String = v.may_be_lost; }
fn RestoreRecord__Literal(v: RestoreRecord) { let _: RestoreRecord = RestoreRecord { epoch: any(), time: any(), founder: any(), source: any(), snapshot_time: any(), age_seconds: any(), from_epoch: any(), last_term: any(), last_index: any(), revision: any(), skipped: any(), may_be_lost: any() }; }
fn RestoreRecord__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<RestoreRecord>(); }
fn actors_protocol_messages_STATE_FULL_PERCENT() { let _: *const u64 = const { &kagero::actors::protocol::messages::STATE_FULL_PERCENT }; }
fn actors_protocol_messages_SUBMIT_REQUESTS_MAX() { let _: *const usize = const { &kagero::actors::protocol::messages::SUBMIT_REQUESTS_MAX }; }
fn SnapshotStatus__Fields(v: SnapshotStatus) { let _: String = v.store; let _: String = v.time; let _: u64 = v.revision; let _: String = v.problem; }
fn SnapshotStatus__Literal(v: SnapshotStatus) { let _: SnapshotStatus = SnapshotStatus { store: any(), time: any(), revision: any(), problem: any() }; }
fn SnapshotStatus__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<SnapshotStatus>(); }
fn StateQuotaStatus__Fields(v: StateQuotaStatus) { let _: u64 = v.used_bytes; let _: u64 = v.quota_bytes; let _: String = v.limiting_node; }
fn StateQuotaStatus__Literal(v: StateQuotaStatus) { let _: StateQuotaStatus = StateQuotaStatus { used_bytes: any(), quota_bytes: any(), limiting_node: any() }; }
fn StateQuotaStatus__is_full(a0: &StateQuotaStatus) -> bool { <StateQuotaStatus>::is_full(a0) }
fn StateQuotaStatus__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<StateQuotaStatus>(); }
fn Submit__Fields(v: Submit) { let _: Vec<resource_Request> = v.0; }
fn Submit__Literal(v: Submit) { let _: Submit = Submit(any()); }
fn Submit__Traits() { fn has<U: ?Sized + actix_Message<Result = Vec<result_Result<resource_Reply, resource_Status>>> + Debug + Send + Sync + Unpin>() {} has::<Submit>(); }
fn SubmitInTerm__Fields(v: SubmitInTerm) { let _: Term = v.0; let _: Vec<resource_Request> = v.1; }
fn SubmitInTerm__Literal(v: SubmitInTerm) { let _: SubmitInTerm = SubmitInTerm(any(), any()); }
fn SubmitInTerm__Traits() { fn has<U: ?Sized + actix_Message<Result = Vec<result_Result<resource_Reply, resource_Status>>> + Send + Sync + Unpin>() {} has::<SubmitInTerm>(); }
fn Subscription__Fields(v: Subscription) { let _: Vec<Event> = v.backlog; let _: Revision = v.revision; let _: mpsc_Receiver<Arc<Vec<Event>>> = v.events; }
fn Subscription__Literal(v: Subscription) { let _: Subscription = Subscription { backlog: any(), revision: any(), events: any() }; }
fn Subscription__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Subscription>(); }
fn actors_protocol_messages_WATCH_BACKLOG_BYTES_MAX() { let _: *const u64 = const { &kagero::actors::protocol::messages::WATCH_BACKLOG_BYTES_MAX }; }
fn actors_protocol_messages_WATCH_BATCHES_MAX() { let _: *const usize = const { &kagero::actors::protocol::messages::WATCH_BATCHES_MAX }; }
fn Watch__Fields(v: Watch) { let _: String = v.prefix; let _: Revision = v.after; }
fn Watch__Literal(v: Watch) { let _: Watch = Watch { prefix: any(), after: any() }; }
fn Watch__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<Subscription, resource_Status>> + Debug + Send + Sync + Unpin>() {} has::<Watch>(); }
fn AssignPods__Fields(v: AssignPods) { let _: u64 = v.epoch; let _: u64 = v.term; let _: bool = v.full; let _: Vec<WireMap> = v.maps; let _: Vec<WirePod> = v.upsert; let _: Vec<String> = v.remove; }
fn AssignPods__Literal(v: AssignPods) { let _: AssignPods = AssignPods { epoch: any(), term: any(), full: any(), maps: any(), upsert: any(), remove: any() }; }
fn AssignPods__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<(), AssignRefused>> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<AssignPods>(); }
fn AssignRefused__Variants(v: AssignRefused) { [v, AssignRefused::Superseded { epoch: any::<u64>(), term: any::<u64>() }, AssignRefused::FullSetWanted, AssignRefused::Stopped]; }
fn AssignRefused__Match(v: AssignRefused) { let (AssignRefused::Superseded { .. } | AssignRefused::FullSetWanted { .. } | AssignRefused::Stopped { .. }) = v; }
fn AssignRefused__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<AssignRefused>(); }
fn DescribeNode__Fields(v: DescribeNode) { let _: Option<String> = v.pod_range; }
fn DescribeNode__Literal(v: DescribeNode) { let _: DescribeNode = DescribeNode { pod_range: any() }; }
fn DescribeNode__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = NodeDescription> + Serialize + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<DescribeNode>(); }
fn HeldPod__Fields(v: HeldPod) { let _: String = v.uid; let _: Bytes = v.pod; let _: Bytes = v.status; let _: Bytes = v.signature; }
fn HeldPod__Literal(v: HeldPod) { let _: HeldPod = HeldPod { uid: any(), pod: any(), status: any(), signature: any() }; }
fn HeldPod__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<HeldPod>(); }
fn LeasePods__Fields(v: LeasePods) { let _: u64 = v.epoch; let _: u64 = v.term; let _: Duration = v.until; let _: bool = v.start; }
fn LeasePods__Literal(v: LeasePods) { let _: LeasePods = LeasePods { epoch: any(), term: any(), until: any(), start: any() }; }
fn LeasePods__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<LeasePods>(); }
fn NodeDescription__Fields(v: NodeDescription) { let _: String = v.container_runtime_version; let _: String = v.kernel_version; let _: String = v.os_image; let _: u64 = v.cpu_millis; let _: u64 = v.memory_bytes; let _: u64 = v.pods_max; let _: Vec<IpAddr> = v.addresses; let _: Option<String> = v.problem; let _: usize = v.active_pods; let _: usize = v.running_pods; let _: usize = v.unclaimed_pods; let _: Vec<PodUsage> = v.usage; let _: bool = v.usage_missing; let _: Option<agent_Usage> = v.machine; let _: BTreeSet<agent_Resource> = v.shortages; let _: u64 = v.number; let _: u64 = v.disk_bytes; let _: Option<i64> = v.wall_ms; let _: u16 = v.report_port; let _: Option<Vec<IpAddr>> = v.public_addresses; }
fn NodeDescription__Literal(v: NodeDescription) { let _: NodeDescription = NodeDescription { container_runtime_version: any(), kernel_version: any(), os_image: any(), cpu_millis: any(), memory_bytes: any(), pods_max: any(), addresses: any(), problem: any(), active_pods: any(), running_pods: any(), unclaimed_pods: any(), usage: any(), usage_missing: any(), machine: any(), shortages: any(), number: any(), disk_bytes: any(), wall_ms: any(), report_port: any(), public_addresses: any() }; }
fn NodeDescription__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<NodeDescription>(); }
fn PodEvent__Fields(v: PodEvent) { let _: String = v.namespace; let _: String = v.name; let _: String = v.uid; let _: bool = v.is_warning; let _: String = v.reason; let _: String = v.message; }
fn PodEvent__Literal(v: PodEvent) { let _: PodEvent = PodEvent { namespace: any(), name: any(), uid: any(), is_warning: any(), reason: any(), message: any() }; }
fn PodEvent__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodEvent>(); }
fn PodReport__Fields(v: PodReport) { let _: String = v.namespace; let _: String = v.name; let _: String = v.uid; let _: Bytes = v.status; let _: bool = v.gone; }
fn PodReport__Literal(v: PodReport) { let _: PodReport = PodReport { namespace: any(), name: any(), uid: any(), status: any(), gone: any() }; }
fn PodReport__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodReport>(); }
fn PodReports__Fields(v: PodReports) { let _: Vec<PodReport> = v.0; }
fn PodReports__Literal(v: PodReports) { let _: PodReports = PodReports(any()); }
fn PodReports__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = ()> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodReports>(); }
fn ReadLog__Fields(v: ReadLog) { let _: String = v.pod; let _: String = v.uid; let _: String = v.container; let _: LogOptions = v.options; }
fn ReadLog__Literal(v: ReadLog) { let _: ReadLog = ReadLog { pod: any(), uid: any(), container: any(), options: any() }; }
fn ReadLog__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<mpsc_Receiver<result_Result<Bytes, resource_Status>>, resource_Status>> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<ReadLog>(); }
fn WireMap__Fields(v: WireMap) { let _: ReadTarget = v.target; let _: Option<Bytes> = v.object; }
fn WireMap__Literal(v: WireMap) { let _: WireMap = WireMap { target: any(), object: any() }; }
fn WireMap__bytes(a0: &WireMap) -> usize { <WireMap>::bytes(a0) }
fn WireMap__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<WireMap>(); }
fn WirePod__Fields(v: WirePod) { let _: String = v.uid; let _: Bytes = v.pod; let _: bool = v.never_ran; let _: Bytes = v.signature; }
fn WirePod__Literal(v: WirePod) { let _: WirePod = WirePod { uid: any(), pod: any(), never_ran: any(), signature: any() }; }
fn WirePod__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<WirePod>(); }
fn WritePodEvents__Fields(v: WritePodEvents) { let _: Vec<PodEvent> = v.0; }
fn WritePodEvents__Literal(v: WritePodEvents) { let _: WritePodEvents = WritePodEvents(any()); }
fn WritePodEvents__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = ()> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<WritePodEvents>(); }
fn actors_protocol_push_NAME_PREFIX() { let _: *const &str = const { &kagero::actors::protocol::push::NAME_PREFIX }; }
fn push_Offer__Fields(v: push_Offer) { let _: Digest = v.digest; let _: BTreeMap<Digest, u64> = v.sizes; }
fn push_Offer__Literal(v: push_Offer) { let _: push_Offer = push_Offer { digest: any(), sizes: any() }; }
fn push_Offer__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Debug + Send + Sync + Unpin>() {} has::<push_Offer>(); }
fn actors_protocol_push_PATH() { let _: *const &str = const { &kagero::actors::protocol::push::PATH }; }
fn actors_protocol_push_PROTOCOL() { let _: *const &str = const { &kagero::actors::protocol::push::PROTOCOL }; }
fn push_Reply__Variants(v: push_Reply) { [v, push_Reply::Wanted { blobs: any::<BTreeSet<Digest>>(), architectures: any::<BTreeSet<String>>() }, push_Reply::Stored(any::<String>()), push_Reply::Failed { code: any::<u16>(), message: any::<String>() }]; }
fn push_Reply__Match(v: push_Reply) { let (push_Reply::Wanted { .. } | push_Reply::Stored { .. } | push_Reply::Failed { .. }) = v; }
fn push_Reply__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Debug + Send + Sync + Unpin>() {} has::<push_Reply>(); }
fn actors_protocol_push_STALL_TIMEOUT() { let _: *const Duration = const { &kagero::actors::protocol::push::STALL_TIMEOUT }; }
fn actors_protocol_push_name_for_pods(a0: &str, a1: &str, a2: &Digest) -> result_Result<String, ReferenceError> { kagero::actors::protocol::push::name_for_pods(a0, a1, a2) }
fn actors_protocol_push_namespace_of(a0: &str) -> Option<&str> { kagero::actors::protocol::push::namespace_of(a0) }
async fn actors_protocol_push_receive<T>(a0: &mut (impl AsyncRead + Unpin)) -> io_Result<T> where T: DeserializeOwned { kagero::actors::protocol::push::receive::<T>(a0).await }
async fn actors_protocol_push_send(a0: &mut (impl AsyncWrite + Unpin), a1: &impl Serialize) -> io_Result<()> { kagero::actors::protocol::push::send(a0, a1).await }
fn BeginEpoch__Fields(v: BeginEpoch) { let _: ClusterId = v.cluster; let _: Term = v.term; let _: BTreeMap<PeerId, Bytes> = v.survivors; let _: Vec<store_Operation> = v.record; }
fn BeginEpoch__Literal(v: BeginEpoch) { let _: BeginEpoch = BeginEpoch { cluster: any(), term: any(), survivors: any(), record: any() }; }
fn BeginEpoch__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<u64, BeginRefused>> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<BeginEpoch>(); }
fn BeginRefused__Variants(v: BeginRefused) { [v, BeginRefused::NotPromised, BeginRefused::NoState]; }
fn BeginRefused__Match(v: BeginRefused) { let (BeginRefused::NotPromised { .. } | BeginRefused::NoState { .. }) = v; }
fn BeginRefused__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<BeginRefused>(); }
fn MakePromise__Fields(v: MakePromise) { let _: u64 = v.cluster; let _: Promise = v.promise; let _: Option<PeerId> = v.to; }
fn MakePromise__Literal(v: MakePromise) { let _: MakePromise = MakePromise { cluster: any(), promise: any(), to: any() }; }
fn MakePromise__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<Position, PromiseRefused>> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<MakePromise>(); }
fn Promise__Fields(v: Promise) { let _: u64 = v.epoch; let _: PeerId = v.winner; }
fn Promise__Literal(v: Promise) { let _: Promise = Promise { epoch: any(), winner: any() }; }
fn Promise__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Promise>(); }
fn PromiseRefused__Variants(v: PromiseRefused) { [v, PromiseRefused::NotMember, PromiseRefused::OtherPeer, PromiseRefused::AlreadyBegun(any::<u64>()), PromiseRefused::Promised(any::<Promise>()), PromiseRefused::LeaderAlive]; }
fn PromiseRefused__Match(v: PromiseRefused) { let (PromiseRefused::NotMember { .. } | PromiseRefused::OtherPeer { .. } | PromiseRefused::AlreadyBegun { .. } | PromiseRefused::Promised { .. } | PromiseRefused::LeaderAlive { .. }) = v; }
fn PromiseRefused__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<PromiseRefused>(); }
fn actors_protocol_registration_announce_termination(a0: &str, a1: Option<&nodes_TerminationNotice>) -> resource_Request { kagero::actors::protocol::registration::announce_termination(a0, a1) }
fn actors_protocol_registration_patch_pod_status(a0: &ObjectKey, a1: &str, a2: Value) -> resource_Request { kagero::actors::protocol::registration::patch_pod_status(a0, a1, a2) }
fn actors_protocol_registration_patch_status(a0: &str, a1: Value) -> resource_Request { kagero::actors::protocol::registration::patch_status(a0, a1) }
fn actors_protocol_registration_read_registration(a0: &v1_Node) -> Option<(PeerId, Contact)> { kagero::actors::protocol::registration::read_registration(a0) }
fn actors_protocol_registration_register(a0: Option<&(v1_Node, Revision)>, a1: PeerId, a2: &Contact) -> resource_Request { kagero::actors::protocol::registration::register(a0, a1, a2) }
fn actors_protocol_registration_remove_pod(a0: &ObjectKey, a1: &str) -> resource_Request { kagero::actors::protocol::registration::remove_pod(a0, a1) }
fn roles_Role__Variants(v: roles_Role) { [v, roles_Role::Unauthenticated, roles_Role::Worker, roles_Role::Member]; }
fn roles_Role__Match(v: roles_Role) { let (roles_Role::Unauthenticated { .. } | roles_Role::Worker { .. } | roles_Role::Member { .. }) = v; }
fn roles_Role__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + From<&'static PeerRole> + Debug + Copy + Send + Sync + Unpin>() {} has::<roles_Role>(); }
fn AskBacking__Fields(v: AskBacking) { let _: PeerId = v.to; let _: Option<Backing> = v.replaces; let _: Backing = v.backing; }
fn AskBacking__Literal(v: AskBacking) { let _: AskBacking = AskBacking { to: any(), replaces: any(), backing: any() }; }
fn AskBacking__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<(), resource_Status>> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<AskBacking>(); }
fn Backing__Fields(v: Backing) { let _: u64 = v.epoch; let _: PeerId = v.founder; let _: ListedNode = v.node; }
fn Backing__Literal(v: Backing) { let _: Backing = Backing { epoch: any(), founder: any(), node: any() }; }
fn Backing__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Backing>(); }
fn CopyInfo__Fields(v: CopyInfo) { let _: Position = v.position; let _: bool = v.is_final; }
fn CopyInfo__Literal(v: CopyInfo) { let _: CopyInfo = CopyInfo { position: any(), is_final: any() }; }
fn CopyInfo__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<CopyInfo>(); }
fn HandOver__Fields(v: HandOver) { let _: BTreeSet<PeerId> = v.stopping; let _: BTreeSet<PeerId> = v.voters; }
fn HandOver__Literal(v: HandOver) { let _: HandOver = HandOver { stopping: any(), voters: any() }; }
fn HandOver__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<(), resource_Status>> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<HandOver>(); }
fn Members__Fields(v: Members) { let _: Position = v.position; let _: Vec<ListedNode> = v.voters; let _: Vec<ListedNode> = v.outgoing; let _: Vec<ListedNode> = v.learners; }
fn Members__Literal(v: Members) { let _: Members = Members { position: any(), voters: any(), outgoing: any(), learners: any() }; }
fn Members__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Members>(); }
fn Members__Traits1<'de>() where Members: Default { fn has<'de>() where Members: Deserialize<'de>, Members: Default {} has(); }
fn standing_Memory__Fields(v: standing_Memory) { let _: Remembered = v.remembered; let _: Option<CopyInfo> = v.copy; let _: Option<Position> = v.archived; let _: Vec<String> = v.unreadable; let _: bool = v.is_forced; }
fn standing_Memory__Literal(v: standing_Memory) { let _: standing_Memory = standing_Memory { remembered: any(), copy: any(), archived: any(), unreadable: any(), is_forced: any() }; }
fn standing_Memory__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<standing_Memory>(); }
fn standing_Memory__Traits1<'de>() where standing_Memory: Default { fn has<'de>() where standing_Memory: Deserialize<'de>, standing_Memory: Default {} has(); }
fn Remembered__Fields(v: Remembered) { let _: Option<u64> = v.cluster; let _: BTreeSet<String> = v.addresses; let _: Option<Members> = v.members; let _: Option<Backing> = v.backing; let _: bool = v.had_init; }
fn Remembered__Literal(v: Remembered) { let _: Remembered = Remembered { cluster: any(), addresses: any(), members: any(), backing: any(), had_init: any() }; }
fn Remembered__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Remembered>(); }
fn Remembered__Traits1<'de>() where Remembered: Default { fn has<'de>() where Remembered: Deserialize<'de>, Remembered: Default {} has(); }
fn standing_Standing__Fields(v: standing_Standing) { let _: bool = v.is_stopping; let _: String = v.waits_for; let _: bool = v.is_called; let _: Option<standing_Memory> = v.memory; let _: bool = v.keeps_history; }
fn standing_Standing__Literal(v: standing_Standing) { let _: standing_Standing = standing_Standing { is_stopping: any(), waits_for: any(), is_called: any(), memory: any(), keeps_history: any() }; }
fn standing_Standing__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<standing_Standing>(); }
fn standing_Standing__Traits1<'de>() where standing_Standing: Default { fn has<'de>() where standing_Standing: Deserialize<'de>, standing_Standing: Default {} has(); }
fn ConnectStream__Fields(v: ConnectStream) { let _: OpenStream = v.0; }
fn ConnectStream__Literal(v: ConnectStream) { let _: ConnectStream = ConnectStream(any()); }
fn ConnectStream__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<Exec, resource_Status>> + Clone + Debug + Send + Sync + Unpin>() {} has::<ConnectStream>(); }
fn FromPod__Variants(v: FromPod) { [v, FromPod::Opened { stdin: any::<bool>(), terminal: any::<bool>() }, FromPod::Refused(any::<resource_Status>()), FromPod::Output(any::<ExecOutput>()), FromPod::InputAck(any::<usize>())]; }
fn FromPod__Match(v: FromPod) { let (FromPod::Opened { .. } | FromPod::Refused { .. } | FromPod::Output { .. } | FromPod::InputAck { .. }) = v; }
fn FromPod__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<FromPod>(); }
fn NodeReport__Variants(v: NodeReport) { [v, NodeReport::Metrics, NodeReport::Cadvisor, NodeReport::Resource, NodeReport::Summary]; }
fn NodeReport__Match(v: NodeReport) { let (NodeReport::Metrics { .. } | NodeReport::Cadvisor { .. } | NodeReport::Resource { .. } | NodeReport::Summary { .. }) = v; }
fn NodeReport__ALL() { let _: *const [NodeReport; 4] = const { &<NodeReport>::ALL }; }
const fn NodeReport__path(a0: NodeReport) -> &'static str { <NodeReport>::path(a0) }
fn NodeReport__at(a0: &str) -> Option<NodeReport> { <NodeReport>::at(a0) }
fn NodeReport__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<NodeReport>(); }
fn OpenStream__Fields(v: OpenStream) { let _: String = v.node; let _: String = v.namespace; let _: String = v.pod; let _: String = v.uid; let _: StreamTarget = v.target; }
fn OpenStream__Literal(v: OpenStream) { let _: OpenStream = OpenStream { node: any(), namespace: any(), pod: any(), uid: any(), target: any() }; }
fn OpenStream__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + actix_Message<Result = result_Result<Exec, resource_Status>> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<OpenStream>(); }
fn actors_protocol_streams_STREAM_CHUNKS_MAX() { let _: *const usize = const { &kagero::actors::protocol::streams::STREAM_CHUNKS_MAX }; }
fn StreamTarget__Variants(v: StreamTarget) { [v, StreamTarget::Exec { container: any::<String>(), command: any::<Vec<String>>(), stdin: any::<bool>(), terminal: any::<bool>() }, StreamTarget::Attach { container: any::<String>(), stdin: any::<bool>() }, StreamTarget::Port(any::<u16>()), StreamTarget::Node(any::<NodeReport>())]; }
fn StreamTarget__Match(v: StreamTarget) { let (StreamTarget::Exec { .. } | StreamTarget::Attach { .. } | StreamTarget::Port { .. } | StreamTarget::Node { .. }) = v; }
fn StreamTarget__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<StreamTarget>(); }
fn ToPod__Variants(v: ToPod) { [v, ToPod::Open(any::<OpenStream>()), ToPod::Input(any::<Bytes>()), ToPod::InputEnded, ToPod::Size(any::<TerminalSize>()), ToPod::OutputAck(any::<usize>())]; }
fn ToPod__Match(v: ToPod) { let (ToPod::Open { .. } | ToPod::Input { .. } | ToPod::InputEnded { .. } | ToPod::Size { .. } | ToPod::OutputAck { .. }) = v; }
fn ToPod__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<ToPod>(); }
fn wire_Answer__Variants(v: wire_Answer) { [v, wire_Answer::Identity(any::<Identity>()), wire_Answer::Bootstrapped, wire_Answer::Joined(any::<ClusterId>()), wire_Answer::Committed(any::<Vec<result_Result<store_Outcome, ProposeError>>>()), wire_Answer::ClusterStatus(any::<ClusterStatus>()), wire_Answer::Usage(any::<Vec<(String, NodeUsage)>>()), wire_Answer::RecoveryReport(any::<RecoveryReport>()), wire_Answer::Promised(any::<Position>()), wire_Answer::EpochBegun(any::<Revision>()), wire_Answer::Agreed, wire_Answer::Certificate(any::<IssuedCertificate>()), wire_Answer::Tokens(any::<BTreeMap<String, String>>()), wire_Answer::Image(any::<ImageAnswer>()), wire_Answer::PodCertificate(any::<pod_certificate_Verdict>()), wire_Answer::Written(any::<resource_Reply>()), wire_Answer::History { version: any::<u32>(), rows: any::<Bytes>() }]; }
fn wire_Answer__Match(v: wire_Answer) { let (wire_Answer::Identity { .. } | wire_Answer::Bootstrapped { .. } | wire_Answer::Joined { .. } | wire_Answer::Committed { .. } | wire_Answer::ClusterStatus { .. } | wire_Answer::Usage { .. } | wire_Answer::RecoveryReport { .. } | wire_Answer::Promised { .. } | wire_Answer::EpochBegun { .. } | wire_Answer::Agreed { .. } | wire_Answer::Certificate { .. } | wire_Answer::Tokens { .. } | wire_Answer::Image { .. } | wire_Answer::PodCertificate { .. } | wire_Answer::Written { .. } | wire_Answer::History { .. }) = v; }
fn wire_Answer__trusted_part(a0: wire_Answer, a1: &PeerRole) -> Option<wire_Answer> { <wire_Answer>::trusted_part(a0, a1) }
fn wire_Answer__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<wire_Answer>(); }
fn Call__Variants(v: Call) { [v, Call::GetIdentity, Call::Bootstrap { cluster: any::<ClusterId>(), configuration: any::<Configuration>() }, Call::Join { id: any::<PeerId>(), contact: any::<Contact>(), is_rejoin: any::<bool>(), forward: any::<bool>() }, Call::Commit(any::<Box<Commit>>()), Call::GetClusterStatus, Call::GetUsage, Call::GetRecoveryReport, Call::Promise(any::<MakePromise>()), Call::BeginEpoch(any::<BeginEpoch>()), Call::Back(any::<Box<AskBacking>>()), Call::HandOver(any::<HandOver>()), Call::GetCertificate(any::<Box<CertificateRequest>>()), Call::GetTokens(any::<PodName>()), Call::Image(any::<ImageCall>()), Call::GetPodCertificate(any::<Box<PodCertificateCall>>()), Call::Write(any::<Box<resource_Request>>()), Call::GetHistory { of: any::<PeerId>(), after: any::<u32>() }]; }
fn Call__Match(v: Call) { let (Call::GetIdentity { .. } | Call::Bootstrap { .. } | Call::Join { .. } | Call::Commit { .. } | Call::GetClusterStatus { .. } | Call::GetUsage { .. } | Call::GetRecoveryReport { .. } | Call::Promise { .. } | Call::BeginEpoch { .. } | Call::Back { .. } | Call::HandOver { .. } | Call::GetCertificate { .. } | Call::GetTokens { .. } | Call::Image { .. } | Call::GetPodCertificate { .. } | Call::Write { .. } | Call::GetHistory { .. }) = v; }
fn Call__required_role(a0: &Call) -> roles_Role { <Call>::required_role(a0) }
fn Call__may_be_sent_to(a0: &Call, a1: &PeerRole) -> bool { <Call>::may_be_sent_to(a0, a1) }
fn Call__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<Call>(); }
fn Contact__Fields(v: Contact) { let _: String = v.name; let _: String = v.address; let _: String = v.api; let _: String = v.machine_id; let _: String = v.boot_id; let _: bool = v.may_vote; let _: BTreeMap<String, String> = v.labels; let _: bool = v.supports_commit; let _: bool = v.supports_idle; let _: bool = v.keeps_copy; let _: u64 = v.state_quota; let _: Option<String> = v.pod_cidr; let _: Option<IpAddr> = v.pod_gateway; let _: Option<String> = v.token; let _: Option<String> = v.process; let _: bool = v.api_at_gateway; let _: PodNetworkInfo = v.pod_network; }
fn Contact__Literal(v: Contact) { let _: Contact = Contact { name: any(), address: any(), api: any(), machine_id: any(), boot_id: any(), may_vote: any(), labels: any(), supports_commit: any(), supports_idle: any(), keeps_copy: any(), state_quota: any(), pod_cidr: any(), pod_gateway: any(), token: any(), process: any(), api_at_gateway: any(), pod_network: any() }; }
fn Contact__encode(a0: &Contact) -> Bytes { <Contact>::encode(a0) }
fn Contact__decode(a0: &[u8]) -> result_Result<Contact, serde_json_Error> { <Contact>::decode(a0) }
fn Contact__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Contact>(); }
fn FromDialler__Variants(v: FromDialler) { [v, FromDialler::Raft(any::<Vec<Envelope>>()), FromDialler::Call { id: any::<u64>(), call: any::<Call>() }, FromDialler::Session(any::<ToNode>()), FromDialler::ReadLog(any::<OpenLog>()), FromDialler::LogAck(any::<usize>()), FromDialler::Stream(any::<ToPod>()), FromDialler::WatchState, FromDialler::Subscribe(any::<TopicRequest>())]; }
fn FromDialler__Match(v: FromDialler) { let (FromDialler::Raft { .. } | FromDialler::Call { .. } | FromDialler::Session { .. } | FromDialler::ReadLog { .. } | FromDialler::LogAck { .. } | FromDialler::Stream { .. } | FromDialler::WatchState { .. } | FromDialler::Subscribe { .. }) = v; }
fn FromDialler__required_role(a0: &FromDialler) -> roles_Role { <FromDialler>::required_role(a0) }
fn FromDialler__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<FromDialler>(); }
fn FromListener__Variants(v: FromListener) { [v, FromListener::Answer { id: any::<u64>(), answer: any::<result_Result<wire_Answer, resource_Status>>() }, FromListener::Session(any::<ToLeader>()), FromListener::Log(any::<Bytes>()), FromListener::LogEnded(any::<Option<resource_Status>>()), FromListener::Stream(any::<FromPod>()), FromListener::StateUpdate(any::<StateUpdatePart>()), FromListener::TopicUpdate { revision: any::<Revision>(), part: any::<StateUpdatePart<store_Record>>() }, FromListener::TopicRefused(any::<String>())]; }
fn FromListener__Match(v: FromListener) { let (FromListener::Answer { .. } | FromListener::Session { .. } | FromListener::Log { .. } | FromListener::LogEnded { .. } | FromListener::Stream { .. } | FromListener::StateUpdate { .. } | FromListener::TopicUpdate { .. } | FromListener::TopicRefused { .. }) = v; }
fn FromListener__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<FromListener>(); }
fn Identity__Fields(v: Identity) { let _: PeerId = v.id; let _: Contact = v.contact; let _: Option<ClusterId> = v.cluster; let _: Option<String> = v.leader; let _: Vec<PeerId> = v.members; let _: bool = v.contacted_by_leader; let _: bool = v.is_bootstrapping; let _: Vec<String> = v.api_addresses; let _: Vec<String> = v.peer_addresses; let _: Option<Box<standing_Standing>> = v.standing; }
fn Identity__Literal(v: Identity) { let _: Identity = Identity { id: any(), contact: any(), cluster: any(), leader: any(), members: any(), contacted_by_leader: any(), is_bootstrapping: any(), api_addresses: any(), peer_addresses: any(), standing: any() }; }
fn Identity__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Identity>(); }
fn ToLeader__Variants(v: ToLeader) { [v, ToLeader::HeldPods(any::<Vec<HeldPod>>()), ToLeader::Opened(any::<NodeDescription>()), ToLeader::Refused(any::<String>()), ToLeader::Reports(any::<Vec<PodReport>>()), ToLeader::Alive(any::<NodeDescription>()), ToLeader::TerminationNotice(any::<Option<u64>>()), ToLeader::PodEvents(any::<Vec<PodEvent>>())]; }
fn ToLeader__Match(v: ToLeader) { let (ToLeader::HeldPods { .. } | ToLeader::Opened { .. } | ToLeader::Refused { .. } | ToLeader::Reports { .. } | ToLeader::Alive { .. } | ToLeader::TerminationNotice { .. } | ToLeader::PodEvents { .. }) = v; }
fn ToLeader__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<ToLeader>(); }
fn ToNode__Variants(v: ToNode) { [v, ToNode::Open { cluster: any::<ClusterId>(), term: any::<u64>(), to: any::<PeerId>(), leader: any::<String>(), pod_range: any::<Option<String>>() }, ToNode::Maps(any::<Vec<WireMap>>()), ToNode::AssignPart(any::<Vec<WirePod>>()), ToNode::Assign { full: any::<bool>(), upsert: any::<Vec<WirePod>>(), remove: any::<Vec<String>>() }, ToNode::Poll, ToNode::Lease { number: any::<u64>(), start: any::<bool>() }]; }
fn ToNode__Match(v: ToNode) { let (ToNode::Open { .. } | ToNode::Maps { .. } | ToNode::AssignPart { .. } | ToNode::Assign { .. } | ToNode::Poll { .. } | ToNode::Lease { .. }) = v; }
fn ToNode__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Debug + Send + Sync + Unpin>() {} has::<ToNode>(); }
fn CertificateRequest__Fields(v: CertificateRequest) { let _: String = v.token; let _: JoinRequest = v.join_request; let _: Bytes = v.public_key; }
fn CertificateRequest__Literal(v: CertificateRequest) { let _: CertificateRequest = CertificateRequest { token: any(), join_request: any(), public_key: any() }; }
fn CertificateRequest__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<CertificateRequest>(); }
fn IssuedCertificate__Fields(v: IssuedCertificate) { let _: Vec<Bytes> = v.chain; let _: Vec<Bytes> = v.authorities; let _: u64 = v.renew_after_seconds; }
fn IssuedCertificate__Literal(v: IssuedCertificate) { let _: IssuedCertificate = IssuedCertificate { chain: any(), authorities: any(), renew_after_seconds: any() }; }
fn IssuedCertificate__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<IssuedCertificate>(); }
fn PodCertificateCall__Fields(v: PodCertificateCall) { let _: PodName = v.pod; let _: u64 = v.source; let _: Bytes = v.stub; }
fn PodCertificateCall__Literal(v: PodCertificateCall) { let _: PodCertificateCall = PodCertificateCall { pod: any(), source: any(), stub: any() }; }
fn PodCertificateCall__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodCertificateCall>(); }
fn PodName__Fields(v: PodName) { let _: String = v.namespace; let _: String = v.name; let _: String = v.uid; }
fn PodName__Literal(v: PodName) { let _: PodName = PodName { namespace: any(), name: any(), uid: any() }; }
fn PodName__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<PodName>(); }
fn StateUpdatePart__Fields<V>(v: StateUpdatePart<V>) { let _: bool = v.begins_full_state; let _: Vec<(String, Option<V>)> = v.changes; let _: bool = v.is_last; }
fn StateUpdatePart__Literal<V>(v: StateUpdatePart<V>) { let _: StateUpdatePart<V> = StateUpdatePart { begins_full_state: any(), changes: any(), is_last: any() }; }
fn StateUpdatePart__Traits<V>() where V: Send { fn has<V>() where StateUpdatePart<V>: Send, V: Send {} has::<V>(); }
fn StateUpdatePart__Traits1<V>() where V: Sync { fn has<V>() where StateUpdatePart<V>: Sync, V: Sync {} has::<V>(); }
fn StateUpdatePart__Traits2<V>() where V: Unpin { fn has<V>() where StateUpdatePart<V>: Unpin, V: Unpin {} has::<V>(); }
fn StateUpdatePart__Traits3<V>() where V: Clone { fn has<V>() where StateUpdatePart<V>: Clone, V: Clone {} has::<V>(); }
fn StateUpdatePart__Traits4<V>() where V: Debug { fn has<V>() where StateUpdatePart<V>: Debug, V: Debug {} has::<V>(); }
fn StateUpdatePart__Traits5<V>() where V: Default { fn has<V>() where StateUpdatePart<V>: Default, V: Default {} has::<V>(); }
fn StateUpdatePart__Traits6<V>() where V: PartialEq { fn has<V>() where StateUpdatePart<V>: PartialEq, V: PartialEq {} has::<V>(); }
fn StateUpdatePart__Traits7<V>() where V: Eq { fn has<V>() where StateUpdatePart<V>: Eq, V: Eq {} has::<V>(); }
fn StateUpdatePart__Traits8<V>() where V: Serialize { fn has<V>() where StateUpdatePart<V>: Serialize, V: Serialize {} has::<V>(); }
fn StateUpdatePart__Traits9<'de, V>() where V: Deserialize<'de> { fn has<'de, V>() where StateUpdatePart<V>: Deserialize<'de>, V: Deserialize<'de> {} has::<V>(); }
fn Topic__Variants(v: Topic) { [v, Topic::Volumes, Topic::Ingresses]; }
fn Topic__Match(v: Topic) { let (Topic::Volumes { .. } | Topic::Ingresses { .. }) = v; }
fn Topic__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Topic>(); }
fn TopicRequest__Fields(v: TopicRequest) { let _: Topic = v.topic; let _: String = v.node; let _: u64 = v.cluster; }
fn TopicRequest__Literal(v: TopicRequest) { let _: TopicRequest = TopicRequest { topic: any(), node: any(), cluster: any() }; }
fn TopicRequest__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<TopicRequest>(); }
fn ClusterView__Fields(v: ClusterView) { let _: View = v.view; let _: SoftState = v.soft_state; }
fn ClusterView__Literal(v: ClusterView) { let _: ClusterView = ClusterView { view: any(), soft_state: any() }; }
fn ClusterView__contact(a0: &ClusterView, a1: PeerId) -> Option<Contact> { <ClusterView>::contact(a0, a1) }
fn ClusterView__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<ClusterView>(); }
fn SoftState__Fields(v: SoftState) { let _: ClusterId = v.cluster; let _: PeerId = v.id; let _: raft_Role = v.role; let _: Term = v.term; let _: Option<PeerId> = v.leader; let _: Arc<Configuration> = v.configuration; let _: bool = v.is_leading; }
fn SoftState__Literal(v: SoftState) { let _: SoftState = SoftState { cluster: any(), id: any(), role: any(), term: any(), leader: any(), configuration: any(), is_leading: any() }; }
fn SoftState__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<SoftState>(); }
fn EnvelopesReceived__Fields(v: EnvelopesReceived) { let _: Vec<Envelope> = v.0; }
fn EnvelopesReceived__Literal(v: EnvelopesReceived) { let _: EnvelopesReceived = EnvelopesReceived(any()); }
fn EnvelopesReceived__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<EnvelopesReceived>(); }
fn EnvelopesReceived__Traits1() { fn has<U: ?Sized + Handler<EnvelopesReceived>>() {} has::<RaftPeer>(); }
fn GetHistory__Fields(v: GetHistory) { let _: String = v.prefix; let _: Revision = v.after; }
fn GetHistory__Literal(v: GetHistory) { let _: GetHistory = GetHistory { prefix: any(), after: any() }; }
fn GetHistory__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<Vec<Event>, Compacted>> + Debug + Send + Sync + Unpin>() {} has::<GetHistory>(); }
fn GetHistory__Traits1() { fn has<U: ?Sized + Handler<GetHistory>>() {} has::<RaftPeer>(); }
fn GetStatus__Literal(v: GetStatus) { let _: GetStatus = GetStatus; }
fn GetStatus__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<(ClusterId, raft_Status)>> + Debug + Send + Sync + Unpin>() {} has::<GetStatus>(); }
fn GetStatus__Traits1() { fn has<U: ?Sized + Handler<GetStatus>>() {} has::<RaftPeer>(); }
fn LeaderListener__Fields(v: LeaderListener) { let _: Recipient<BecameLeader> = v.became_leader; let _: Recipient<messages_Applied> = v.applied; let _: Recipient<LostLeadership> = v.lost_leadership; }
fn LeaderListener__Literal(v: LeaderListener) { let _: LeaderListener = LeaderListener { became_leader: any(), applied: any(), lost_leadership: any() }; }
fn LeaderListener__of<A>(a0: &Addr<A>) -> LeaderListener where A: Actor<Context = actix_Context<A>> + Handler<BecameLeader> + Handler<messages_Applied> + Handler<LostLeadership> { <LeaderListener>::of::<A>(a0) }
fn LeaderListener__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<LeaderListener>(); }
fn Outcomes__Alias(v: Outcomes) { let _: Vec<result_Result<store_Outcome, ProposeError>> = v; }
fn PeerGone__Fields(v: PeerGone) { let _: PeerId = v.0; }
fn PeerGone__Literal(v: PeerGone) { let _: PeerGone = PeerGone(any()); }
fn PeerGone__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<PeerGone>(); }
fn PeerGone__Traits1() { fn has<U: ?Sized + Handler<PeerGone>>() {} has::<RaftPeer>(); }
fn PeerIntroduced__Fields(v: PeerIntroduced) { let _: PeerIntroduction = v.0; }
fn PeerIntroduced__Literal(v: PeerIntroduced) { let _: PeerIntroduced = PeerIntroduced(any()); }
fn PeerIntroduced__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<PeerIntroduced>(); }
fn PeerIntroduced__Traits1() { fn has<U: ?Sized + Handler<PeerIntroduced>>() {} has::<RaftPeer>(); }
fn PeerListeners__Fields(v: PeerListeners) { let _: Recipient<SendEnvelopes> = v.send; let _: Recipient<Published> = v.published; let _: Vec<LeaderListener> = v.leader_listeners; }
fn PeerListeners__Literal(v: PeerListeners) { let _: PeerListeners = PeerListeners { send: any(), published: any(), leader_listeners: any() }; }
fn PeerListeners__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<PeerListeners>(); }
fn Propose__Fields(v: Propose) { let _: i64 = v.time_ms; let _: Option<Term> = v.term; let _: Option<Revision> = v.retry_planned_at; let _: WriteOrigin = v.origin; let _: Vec<(Option<ProposalId>, Transaction)> = v.transactions; }
fn Propose__Literal(v: Propose) { let _: Propose = Propose { time_ms: any(), term: any(), retry_planned_at: any(), origin: any(), transactions: any() }; }
fn Propose__Traits() { fn has<U: ?Sized + actix_Message<Result = Vec<result_Result<store_Outcome, ProposeError>>> + Debug + Send + Sync + Unpin>() {} has::<Propose>(); }
fn Propose__Traits1() { fn has<U: ?Sized + Handler<Propose>>() {} has::<RaftPeer>(); }
fn ProposeAll__Fields(v: ProposeAll) { let _: Vec<(Propose, oneshot_Sender<Outcomes>)> = v.0; }
fn ProposeAll__Literal(v: ProposeAll) { let _: ProposeAll = ProposeAll(any()); }
fn ProposeAll__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<ProposeAll>(); }
fn ProposeAll__Traits1() { fn has<U: ?Sized + Handler<ProposeAll>>() {} has::<RaftPeer>(); }
fn Published__Fields(v: Published) { let _: View = v.view; let _: Arc<Vec<Event>> = v.events; let _: bool = v.restored; let _: SoftState = v.soft_state; }
fn Published__Literal(v: Published) { let _: Published = Published { view: any(), events: any(), restored: any(), soft_state: any() }; }
fn Published__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Send + Sync + Unpin>() {} has::<Published>(); }
fn RaftPeer__new(a0: PeerId, a1: Config, a2: Rc<dyn Clock>, a3: Entropy, a4: PeerListeners, a5: RaftMetrics) -> RaftPeer { <RaftPeer>::new(a0, a1, a2, a3, a4, a5) }
fn RaftPeer__with_history(a0: RaftPeer, a1: HistoryBounds) -> RaftPeer { <RaftPeer>::with_history(a0, a1) }
fn RaftPeer__with_load(a0: RaftPeer, a1: memory_Memory, a2: CacheLag) -> RaftPeer { <RaftPeer>::with_load(a0, a1, a2) }
fn RaftPeer__with_brake(a0: RaftPeer, a1: impl Fn(usize) -> bool + 'static) -> RaftPeer { <RaftPeer>::with_brake(a0, a1) }
fn RaftPeer__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<RaftPeer>> + Handler<BeginEpoch> + Handler<MakePromise> + Handler<ReadIndex> + Handler<Reconfigure> + Handler<StartRaft> + Handler<TakeSnapshot> + Handler<GetRaftSummary> + Handler<StopElections> + Handler<CopyState> + Handler<Retire> + Handler<TransferLeadership> + Handler<StartEpoch> + Handler<GetWarning> + Handler<GetWholeLog> + Handler<Receipt> + Unpin>() {} has::<RaftPeer>(); }
fn ReadIndex__Literal(v: ReadIndex) { let _: ReadIndex = ReadIndex; }
fn ReadIndex__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<View, ProposeError>> + Debug + Send + Sync + Unpin>() {} has::<ReadIndex>(); }
fn Reconfigure__Fields(v: Reconfigure) { let _: raft_Change = v.0; }
fn Reconfigure__Literal(v: Reconfigure) { let _: Reconfigure = Reconfigure(any()); }
fn Reconfigure__Traits() { fn has<U: ?Sized + actix_Message<Result = result_Result<(), Rejected>> + Debug + Send + Sync + Unpin>() {} has::<Reconfigure>(); }
fn SendEnvelopes__Fields(v: SendEnvelopes) { let _: Vec<Envelope> = v.envelopes; let _: Arc<BTreeMap<PeerId, Bytes>> = v.contacts; }
fn SendEnvelopes__Literal(v: SendEnvelopes) { let _: SendEnvelopes = SendEnvelopes { envelopes: any(), contacts: any() }; }
fn SendEnvelopes__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<SendEnvelopes>(); }
fn SendEnvelopes__Traits1() { fn has<U: ?Sized + Handler<SendEnvelopes>>() {} has::<RaftTransport>(); }
fn StartRaft__Fields(v: StartRaft) { let _: ClusterId = v.cluster; let _: Option<Configuration> = v.bootstrap; }
fn StartRaft__Literal(v: StartRaft) { let _: StartRaft = StartRaft { cluster: any(), bootstrap: any() }; }
fn StartRaft__Traits() { fn has<U: ?Sized + actix_Message<Result = bool> + Debug + Send + Sync + Unpin>() {} has::<StartRaft>(); }
fn StartEpoch__Fields(v: StartEpoch) { let _: ClusterId = v.cluster; let _: Configuration = v.configuration; let _: Store = v.store; let _: Index = v.index; let _: Term = v.term; let _: Vec<store_Operation> = v.record; }
fn StartEpoch__Literal(v: StartEpoch) { let _: StartEpoch = StartEpoch { cluster: any(), configuration: any(), store: any(), index: any(), term: any(), record: any() }; }
fn StartEpoch__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Debug + Send + Sync + Unpin>() {} has::<StartEpoch>(); }
fn actors_raft_state_quota_QUOTA_BYTES_MIN() { let _: *const u64 = const { &kagero::actors::raft::state_quota::QUOTA_BYTES_MIN }; }
fn WriteOrigin__Variants(v: WriteOrigin) { [v, WriteOrigin::Leader, WriteOrigin::Client]; }
fn WriteOrigin__Match(v: WriteOrigin) { let (WriteOrigin::Leader { .. } | WriteOrigin::Client { .. }) = v; }
fn WriteOrigin__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<WriteOrigin>(); }
fn actors_raft_state_quota_default_quota(a0: u64) -> u64 { kagero::actors::raft::state_quota::default_quota(a0) }
fn RaftTransport__new(a0: PeerIntroduction, a1: Rc<dyn Network>, a2: Entropy, a3: Recipient<PeerGone>) -> RaftTransport { <RaftTransport>::new(a0, a1, a2, a3) }
fn RaftTransport__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<RaftTransport>> + Unpin>() {} has::<RaftTransport>(); }
fn ImageService__Fields(v: ImageService) { let _: Option<Blobs> = v.blobs; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Recipient<GetView> = v.store_reader; let _: Recipient<Submit> = v.submit; }
fn ImageService__Literal(v: ImageService) { let _: ImageService = ImageService { blobs: any(), cluster_view: any(), store_reader: any(), submit: any() }; }
async fn ImageService__answer(a0: &ImageService, a1: ImageCall) -> result_Result<ImageAnswer, resource_Status> { <ImageService>::answer(a0, a1).await }
fn ImageService__Traits() { fn has<U: ?Sized + Clone + Send + Sync + Unpin>() {} has::<ImageService>(); }
fn LeaseStore__new(a0: Rc<dyn Checkpoint>, a1: String) -> LeaseStore { <LeaseStore>::new(a0, a1) }
fn LeaseStore__Traits() { fn has<U: ?Sized + Unpin>() {} has::<LeaseStore>(); }
fn NodeAgent__with_leases(a0: NodeAgent, a1: LeaseStore) -> NodeAgent { <NodeAgent>::with_leases(a0, a1) }
fn NodeAgent__with_policy_wait(a0: NodeAgent, a1: Rc<dyn DataPlane>) -> NodeAgent { <NodeAgent>::with_policy_wait(a0, a1) }
fn NodeAgent__new(a0: NodeInfo, a1: Rc<dyn ContainerRuntime>, a2: Rc<dyn Clock>, a3: Entropy, a4: Recipient<PodReports>) -> NodeAgent { <NodeAgent>::new(a0, a1, a2, a3, a4) }
fn NodeAgent__with_tokens(a0: NodeAgent, a1: TokenIssuer) -> NodeAgent { <NodeAgent>::with_tokens(a0, a1) }
fn NodeAgent__with_workers(a0: NodeAgent, a1: &WorkerThreads) -> NodeAgent { <NodeAgent>::with_workers(a0, a1) }
fn NodeAgent__with_machine(a0: NodeAgent, a1: Rc<dyn machine_Machine>) -> NodeAgent { <NodeAgent>::with_machine(a0, a1) }
fn NodeAgent__with_reporter(a0: NodeAgent, a1: node_report_Reporter) -> NodeAgent { <NodeAgent>::with_reporter(a0, a1) }
fn NodeAgent__with_cloud(a0: NodeAgent, a1: Rc<dyn Cloud>) -> NodeAgent { <NodeAgent>::with_cloud(a0, a1) }
fn NodeAgent__with_probes(a0: NodeAgent, a1: Rc<dyn Prober>, a2: Recipient<WritePodEvents>) -> NodeAgent { <NodeAgent>::with_probes(a0, a1, a2) }
fn NodeAgent__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<NodeAgent>> + Handler<AssignPods> + Handler<DescribeNode> + Handler<LeasePods> + Handler<ReadLog> + Handler<ConnectStream> + Handler<ServicesChanged> + Handler<UsePullPort> + Handler<GetUnfinishedHalt> + Handler<HaltPods> + Handler<MeasureSpace> + Handler<ReportDrivers> + Unpin>() {} has::<NodeAgent>(); }
fn ServicesChanged__Fields(v: ServicesChanged) { let _: ServiceLinks = v.0; }
fn ServicesChanged__Literal(v: ServicesChanged) { let _: ServicesChanged = ServicesChanged(any()); }
fn ServicesChanged__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<ServicesChanged>(); }
fn TokenIssuer__Fields(v: TokenIssuer) { let _: Signer = v.signer; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: watch_Receiver<Option<View>> = v.partial_view; let _: Entropy = v.entropy; let _: Addr<RpcClient> = v.rpc_client; let _: Recipient<GetCurrentLeader> = v.leader; }
fn TokenIssuer__Literal(v: TokenIssuer) { let _: TokenIssuer = TokenIssuer { signer: any(), cluster_view: any(), partial_view: any(), entropy: any(), rpc_client: any(), leader: any() }; }
fn TokenIssuer__Traits() { fn has<U: ?Sized + Unpin>() {} has::<TokenIssuer>(); }
fn CurrentLeader__Fields(v: CurrentLeader) { let _: ClusterId = v.cluster; let _: String = v.address; }
fn CurrentLeader__Literal(v: CurrentLeader) { let _: CurrentLeader = CurrentLeader { cluster: any(), address: any() }; }
fn CurrentLeader__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<CurrentLeader>(); }
fn GetCurrentLeader__Literal(v: GetCurrentLeader) { let _: GetCurrentLeader = GetCurrentLeader; }
fn GetCurrentLeader__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<CurrentLeader>> + Send + Sync + Unpin>() {} has::<GetCurrentLeader>(); }
fn folders_Dependencies__Fields(v: folders_Dependencies) { let _: String = v.node; let _: Rc<dyn ContainerRuntime> = v.runtime; let _: Option<Rc<dyn objects_Objects>> = v.objects; let _: Recipient<GetView> = v.read; let _: Recipient<Watch> = v.watch; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn folders_Dependencies__Literal(v: folders_Dependencies) { let _: folders_Dependencies = folders_Dependencies { node: any(), runtime: any(), objects: any(), read: any(), watch: any(), submit: any(), clock: any(), entropy: any() }; }
fn folders_Dependencies__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<folders_Dependencies>(); }
fn FolderProvisioner__Fields(v: FolderProvisioner) { let _: folders_Dependencies = v.0; }
fn FolderProvisioner__Literal(v: FolderProvisioner) { let _: FolderProvisioner = FolderProvisioner(any()); }
fn FolderProvisioner__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<FolderProvisioner>> + Unpin>() {} has::<FolderProvisioner>(); }
fn actors_worker_folders_start(a0: folders_Dependencies, a1: Replica) -> Rc<dyn Fn() -> bool> { kagero::actors::worker::folders::start(a0, a1) }
fn actors_worker_moves_has_unsaved_volume(a0: &View, a1: &str) -> bool { kagero::actors::worker::moves::has_unsaved_volume(a0, a1) }
fn node_report_Reporter__new(a0: &Env, a1: u16, a2: prometheus_Registry) -> node_report_Reporter { <node_report_Reporter>::new(a0, a1, a2) }
fn node_report_Reporter__Traits() { fn has<U: ?Sized + Unpin>() {} has::<node_report_Reporter>(); }
fn NodeWarnings__Fields(v: NodeWarnings) { let _: String = v.node; let _: Replica = v.replica; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn NodeWarnings__Literal(v: NodeWarnings) { let _: NodeWarnings = NodeWarnings { node: any(), replica: any(), submit: any(), clock: any(), entropy: any() }; }
async fn NodeWarnings__write(a0: &NodeWarnings, a1: &str, a2: &str) -> result_Result<(), resource_Status> { <NodeWarnings>::write(a0, a1, a2).await }
fn NodeWarnings__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<NodeWarnings>(); }
fn PlannedStop__Fields(v: PlannedStop) { let _: String = v.node; let _: watch_Receiver<Option<Instant>> = v.deadline; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Recipient<Submit> = v.submit; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn PlannedStop__Literal(v: PlannedStop) { let _: PlannedStop = PlannedStop { node: any(), deadline: any(), cluster_view: any(), submit: any(), clock: any(), entropy: any() }; }
async fn PlannedStop__run(a0: PlannedStop) { <PlannedStop>::run(a0).await }
fn PlannedStop__Traits() { fn has<U: ?Sized + Unpin>() {} has::<PlannedStop>(); }
fn Renewal__new(a0: pod_certificate_Source) -> Renewal { <Renewal>::new(a0) }
fn Renewal__source<'this>(a0: &'this Renewal) -> &'this pod_certificate_Source { <Renewal>::source(a0) }
fn Renewal__due(a0: &Renewal) -> Option<i64> { <Renewal>::due(a0) }
fn Renewal__begin_request(a0: &mut Renewal, a1: i64, a2: &Entropy) -> Option<Vec<u8>> { <Renewal>::begin_request(a0, a1, a2) }
fn Renewal__on_answered(a0: &mut Renewal, a1: Option<pod_certificate_Verdict>, a2: i64, a3: Timestamp) -> bool { <Renewal>::on_answered(a0, a1, a2, a3) }
fn Renewal__refusal<'this>(a0: &'this Renewal) -> Option<&'this str> { <Renewal>::refusal(a0) }
fn Renewal__data(a0: &Renewal) -> Vec<(String, ByteString)> { <Renewal>::data(a0) }
fn Renewal__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Renewal>(); }
async fn actors_worker_routes_keep_routes_updated(a0: Replica, a1: String, a2: Rc<dyn DataPlane>) { kagero::actors::worker::routes::keep_routes_updated(a0, a1, a2).await }
fn LeaderSession__new(a0: PeerId, a1: Rc<dyn Clock>, a2: Addr<NodeAgent>, a3: Addr<Joiner>) -> LeaderSession { <LeaderSession>::new(a0, a1, a2, a3) }
fn LeaderSession__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<LeaderSession>> + Handler<PodReports> + Handler<WritePodEvents> + Handler<GetCurrentLeader> + Handler<ReceivedFromLeader> + Handler<SessionEnded> + Handler<SessionOpened> + Handler<session_TerminationNotice> + Handler<IsDrained> + Handler<SessionSlowed> + Handler<GetCloudDeadline> + Handler<Shutdown> + Unpin>() {} has::<LeaderSession>(); }
fn actors_worker_session_OUTBOX_CAPACITY() { let _: *const usize = const { &kagero::actors::worker::session::OUTBOX_CAPACITY }; }
fn ReceivedFromLeader__Fields(v: ReceivedFromLeader) { let _: SessionId = v.session_id; let _: ToNode = v.message; }
fn ReceivedFromLeader__Literal(v: ReceivedFromLeader) { let _: ReceivedFromLeader = ReceivedFromLeader { session_id: any(), message: any() }; }
fn ReceivedFromLeader__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<ReceivedFromLeader>(); }
fn SessionEnded__Fields(v: SessionEnded) { let _: SessionId = v.session_id; }
fn SessionEnded__Literal(v: SessionEnded) { let _: SessionEnded = SessionEnded { session_id: any() }; }
fn SessionEnded__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<SessionEnded>(); }
fn SessionId__Alias(v: SessionId) { let _: u64 = v; }
fn SessionOpened__Fields(v: SessionOpened) { let _: ClusterId = v.cluster; let _: Term = v.term; let _: PeerId = v.to; let _: String = v.leader; let _: Option<String> = v.pod_range; let _: mpsc_Sender<ToLeader> = v.outbox; }
fn SessionOpened__Literal(v: SessionOpened) { let _: SessionOpened = SessionOpened { cluster: any(), term: any(), to: any(), leader: any(), pod_range: any(), outbox: any() }; }
fn SessionOpened__Traits() { fn has<U: ?Sized + actix_Message<Result = u64> + Send + Sync + Unpin>() {} has::<SessionOpened>(); }
fn session_TerminationNotice__Fields(v: session_TerminationNotice) { let _: Option<Instant> = v.0; }
fn session_TerminationNotice__Literal(v: session_TerminationNotice) { let _: session_TerminationNotice = session_TerminationNotice(any()); }
fn session_TerminationNotice__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<session_TerminationNotice>(); }
fn Collaborators__Fields(v: Collaborators) { let _: Recipient<session_TerminationNotice> = v.leader_session; let _: Recipient<IsDrained> = v.drain_status; let _: Recipient<SetLeaving> = v.membership; let _: Box<dyn Fn() -> bool> = v.is_node_needed; }
fn Collaborators__Literal(v: Collaborators) { let _: Collaborators = Collaborators { leader_session: any(), drain_status: any(), membership: any(), is_node_needed: any() }; }
fn Collaborators__Traits() { fn has<U: ?Sized + Unpin>() {} has::<Collaborators>(); }
fn TerminationWatcher__new(a0: Rc<dyn Cloud>, a1: Collaborators) -> TerminationWatcher { <TerminationWatcher>::new(a0, a1) }
fn TerminationWatcher__deadline(a0: &TerminationWatcher) -> watch_Receiver<Option<Instant>> { <TerminationWatcher>::deadline(a0) }
fn TerminationWatcher__Traits() { fn has<U: ?Sized + Actor<Context = actix_Context<TerminationWatcher>> + Unpin>() {} has::<TerminationWatcher>(); }
fn Attachment__Fields(v: Attachment) { let _: String = v.folder; let _: u64 = v.generation; }
fn Attachment__Literal(v: Attachment) { let _: Attachment = Attachment { folder: any(), generation: any() }; }
fn Attachment__of(a0: &ObjectMeta) -> Option<Attachment> { <Attachment>::of(a0) }
fn Attachment__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Attachment>(); }
fn FoundFolder__Fields(v: FoundFolder) { let _: String = v.node; let _: String = v.folder; let _: ObjectKey = v.claim; let _: String = v.claim_uid; let _: u64 = v.generation; }
fn FoundFolder__Literal(v: FoundFolder) { let _: FoundFolder = FoundFolder { node: any(), folder: any(), claim: any(), claim_uid: any(), generation: any() }; }
fn FoundFolder__of(a0: &PersistentVolume) -> Option<FoundFolder> { <FoundFolder>::of(a0) }
fn FoundFolder__volume_name(a0: &FoundFolder) -> String { <FoundFolder>::volume_name(a0) }
fn FoundFolder__announce_request(a0: &FoundFolder, a1: &str) -> resource_Request { <FoundFolder>::announce_request(a0, a1) }
fn FoundFolder__question(a0: &FoundFolder) -> String { <FoundFolder>::question(a0) }
fn FoundFolder__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<FoundFolder>(); }
fn control_volumes_found_NAME_PREFIX() { let _: *const &str = const { &kagero::control::volumes::found::NAME_PREFIX }; }
fn control_volumes_found_claim_generation(a0: &PersistentVolumeClaim, a1: Option<&PersistentVolume>) -> u64 { kagero::control::volumes::found::claim_generation(a0, a1) }
fn control_volumes_found_is_first_folder(a0: &PersistentVolumeClaim) -> bool { kagero::control::volumes::found::is_first_folder(a0) }
fn control_volumes_found_parse_folder_name(a0: &str) -> Option<(ObjectKey, &str, u64)> { kagero::control::volumes::found::parse_folder_name(a0) }
fn control_volumes_found_volume_generation(a0: &PersistentVolume) -> u64 { kagero::control::volumes::found::volume_generation(a0) }
fn control_volumes_local_path_CLASS() { let _: *const &str = const { &kagero::control::volumes::local_path::CLASS }; }
fn FolderAction__Variants(v: FolderAction) { [v, FolderAction::Remove, FolderAction::Keep]; }
fn FolderAction__Match(v: FolderAction) { let (FolderAction::Remove { .. } | FolderAction::Keep { .. }) = v; }
fn FolderAction__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<FolderAction>(); }
fn control_volumes_local_path_create_annotated_volume_request(a0: &PersistentVolumeClaim, a1: &StorageClass, a2: &str, a3: &str, a4: Option<(&str, &str)>) -> resource_Request { kagero::control::volumes::local_path::create_annotated_volume_request(a0, a1, a2, a3, a4) }
fn control_volumes_local_path_create_volume_request(a0: &PersistentVolumeClaim, a1: &StorageClass, a2: &str, a3: &str) -> resource_Request { kagero::control::volumes::local_path::create_volume_request(a0, a1, a2, a3) }
fn control_volumes_local_path_delete_volume_request(a0: &ObjectMeta) -> resource_Request { kagero::control::volumes::local_path::delete_volume_request(a0) }
fn control_volumes_local_path_deselect_node_request(a0: &PersistentVolumeClaim) -> resource_Request { kagero::control::volumes::local_path::deselect_node_request(a0) }
fn control_volumes_local_path_enforced_size(a0: &PersistentVolume) -> Option<u64> { kagero::control::volumes::local_path::enforced_size(a0) }
fn control_volumes_local_path_folder_action(a0: &PersistentVolume, a1: &str) -> Option<FolderAction> { kagero::control::volumes::local_path::folder_action(a0, a1) }
fn control_volumes_local_path_folder_name(a0: &str, a1: &ObjectMeta) -> String { kagero::control::volumes::local_path::folder_name(a0, a1) }
fn control_volumes_local_path_mark_in_snapshot_request(a0: &ObjectMeta) -> resource_Request { kagero::control::volumes::local_path::mark_in_snapshot_request(a0) }
fn control_volumes_local_path_mark_saved_request(a0: &PersistentVolume, a1: u64) -> resource_Request { kagero::control::volumes::local_path::mark_saved_request(a0, a1) }
fn control_volumes_local_path_may_recreate_local_folder(a0: &PersistentVolume, a1: &str) -> Option<bool> { kagero::control::volumes::local_path::may_recreate_local_folder(a0, a1) }
fn control_volumes_local_path_owner_object_name(a0: &str, a1: &str, a2: u64) -> String { kagero::control::volumes::local_path::owner_object_name(a0, a1, a2) }
fn control_volumes_local_path_parse_owner_object_name<'a>(a0: &str, a1: &'a str) -> Option<(&'a str, u64)> { kagero::control::volumes::local_path::parse_owner_object_name(a0, a1) }
fn control_volumes_local_path_pending_move_id(a0: &PersistentVolume, a1: &str) -> Option<u64> { kagero::control::volumes::local_path::pending_move_id(a0, a1) }
fn control_volumes_local_path_remove_choice_request(a0: &ObjectMeta) -> resource_Request { kagero::control::volumes::local_path::remove_choice_request(a0) }
fn control_volumes_local_path_remove_finalizer_request(a0: &PersistentVolume) -> resource_Request { kagero::control::volumes::local_path::remove_finalizer_request(a0) }
fn control_volumes_local_path_saved_object_name(a0: &str, a1: &str, a2: u64) -> String { kagero::control::volumes::local_path::saved_object_name(a0, a1, a2) }
fn control_volumes_local_path_saved_volumes_folder(a0: &View) -> Option<String> { kagero::control::volumes::local_path::saved_volumes_folder(a0) }
fn control_volumes_local_path_set_generation_request(a0: &PersistentVolume, a1: u64) -> resource_Request { kagero::control::volumes::local_path::set_generation_request(a0, a1) }
fn control_volumes_local_path_should_provision(a0: &PersistentVolumeClaim, a1: &str) -> bool { kagero::control::volumes::local_path::should_provision(a0, a1) }
fn control_volumes_local_path_size_limit_for_claim(a0: &PersistentVolumeClaim, a1: &StorageClass) -> Option<u64> { kagero::control::volumes::local_path::size_limit_for_claim(a0, a1) }
fn control_volumes_local_path_volume_name(a0: &ObjectMeta) -> String { kagero::control::volumes::local_path::volume_name(a0) }
async fn Aws__connect(a0: Web, a1: aws_Urls, a2: Rc<dyn Clock>) -> result_Result<Aws, CloudError> { <Aws>::connect(a0, a1, a2).await }
fn Aws__machine_id(a0: &Aws) -> String { <Aws>::machine_id(a0) }
fn Aws__Traits() { fn has<U: ?Sized + Cloud + Unpin>() {} has::<Aws>(); }
fn aws_Urls__Fields(v: aws_Urls) { let _: Vec<String> = v.metadata; let _: String = v.api; }
fn aws_Urls__Literal(v: aws_Urls) { let _: aws_Urls = aws_Urls { metadata: any(), api: any() }; }
fn aws_Urls__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<aws_Urls>(); }
async fn Azure__connect(a0: Web, a1: azure_Urls, a2: Rc<dyn Clock>) -> result_Result<Azure, CloudError> { <Azure>::connect(a0, a1, a2).await }
fn Azure__machine_id(a0: &Azure) -> String { <Azure>::machine_id(a0) }
fn Azure__Traits() { fn has<U: ?Sized + Cloud + Unpin>() {} has::<Azure>(); }
fn azure_Urls__Fields(v: azure_Urls) { let _: String = v.metadata; let _: String = v.api; }
fn azure_Urls__Literal(v: azure_Urls) { let _: azure_Urls = azure_Urls { metadata: any(), api: any() }; }
fn azure_Urls__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<azure_Urls>(); }
fn env_cloud_detect_CONNECT_TIMEOUT() { let _: *const Duration = const { &kagero::env::cloud::detect::CONNECT_TIMEOUT }; }
fn CloudAndMachineId__Alias(v: CloudAndMachineId) { let _: (Rc<dyn Cloud>, String) = v; }
fn env_cloud_detect_DMI_PATH() { let _: *const &str = const { &kagero::env::cloud::detect::DMI_PATH }; }
fn LateCloud__new(a0: Web, a1: Provider, a2: Rc<dyn Clock>) -> LateCloud { <LateCloud>::new(a0, a1, a2) }
async fn LateCloud__connect(a0: &LateCloud, a1: impl FnMut(CloudError)) -> String { <LateCloud>::connect(a0, a1).await }
fn LateCloud__Traits() { fn has<U: ?Sized + Cloud + Unpin>() {} has::<LateCloud>(); }
fn Provider__Variants(v: Provider) { [v, Provider::Azure, Provider::Aws, Provider::Gcp]; }
fn Provider__Match(v: Provider) { let (Provider::Azure { .. } | Provider::Aws { .. } | Provider::Gcp { .. }) = v; }
fn Provider__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Provider>(); }
async fn env_cloud_detect_connect(a0: Provider, a1: Rc<dyn Clock>) -> result_Result<CloudAndMachineId, CloudError> { kagero::env::cloud::detect::connect(a0, a1).await }
async fn env_cloud_detect_connect_with(a0: Web, a1: Provider, a2: Rc<dyn Clock>) -> result_Result<CloudAndMachineId, CloudError> { kagero::env::cloud::detect::connect_with(a0, a1, a2).await }
fn env_cloud_detect_provider(a0: &Path) -> Option<Provider> { kagero::env::cloud::detect::provider(a0) }
async fn Gcp__connect(a0: Web, a1: gcp_Urls) -> result_Result<Gcp, CloudError> { <Gcp>::connect(a0, a1).await }
fn Gcp__machine_id(a0: &Gcp) -> String { <Gcp>::machine_id(a0) }
fn Gcp__Traits() { fn has<U: ?Sized + Cloud + Unpin>() {} has::<Gcp>(); }
fn gcp_Urls__Fields(v: gcp_Urls) { let _: String = v.metadata; let _: String = v.api; }
fn gcp_Urls__Literal(v: gcp_Urls) { let _: gcp_Urls = gcp_Urls { metadata: any(), api: any() }; }
fn gcp_Urls__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<gcp_Urls>(); }
async fn env_cloud_registries_pull_secret(a0: &dyn Cloud, a1: &str, a2: &[Vec<u8>]) -> result_Result<Option<Vec<u8>>, CloudError> { kagero::env::cloud::registries::pull_secret(a0, a1, a2).await }
fn env_cloud_shutdown_SCHEDULE_PATH() { let _: *const &str = const { &kagero::env::cloud::shutdown::SCHEDULE_PATH }; }
fn WithShutdownNotices__new(a0: Rc<dyn Cloud>, a1: Rc<dyn Clock>, a2: &Path) -> WithShutdownNotices { <WithShutdownNotices>::new(a0, a1, a2) }
fn WithShutdownNotices__Traits() { fn has<U: ?Sized + Cloud + Unpin>() {} has::<WithShutdownNotices>(); }
async fn env_cloud_shutdown_is_shutting_down(a0: &str) -> bool { kagero::env::cloud::shutdown::is_shutting_down(a0).await }
fn Vault__Fields(v: Vault) { let _: VaultAddress = v.address; let _: Web = v.web; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; }
fn Vault__Literal(v: Vault) { let _: Vault = Vault { address: any(), web: any(), clock: any(), entropy: any() }; }
async fn Vault__read(a0: &Vault) -> result_Result<String, VaultError> { <Vault>::read(a0).await }
async fn Vault__write(a0: &Vault, a1: &str) -> result_Result<(), VaultError> { <Vault>::write(a0, a1).await }
fn Vault__Traits() { fn has<U: ?Sized + Unpin>() {} has::<Vault>(); }
fn VaultAddress__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin + FromStr<Err = String>>() {} has::<VaultAddress>(); }
fn VaultError__Variants(v: VaultError) { [v, VaultError::Unreachable(any::<CloudError>()), VaultError::Refused { answer: any::<String>(), permission: any::<&'static str>() }, VaultError::NoText]; }
fn VaultError__Match(v: VaultError) { let (VaultError::Unreachable { .. } | VaultError::Refused { .. } | VaultError::NoText { .. }) = v; }
fn VaultError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<VaultError>(); }
fn PodNetworkInfo__Fields(v: PodNetworkInfo) { let _: PodNetworkMode = v.mode; let _: Option<String> = v.public_key; }
fn PodNetworkInfo__Literal(v: PodNetworkInfo) { let _: PodNetworkInfo = PodNetworkInfo { mode: any(), public_key: any() }; }
fn PodNetworkInfo__new(a0: PodNetworkMode, a1: Option<[u8; 32]>) -> PodNetworkInfo { <PodNetworkInfo>::new(a0, a1) }
fn PodNetworkInfo__is_default(a0: &PodNetworkInfo) -> bool { <PodNetworkInfo>::is_default(a0) }
fn PodNetworkInfo__key(a0: &PodNetworkInfo) -> Option<[u8; 32]> { <PodNetworkInfo>::key(a0) }
fn PodNetworkInfo__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<PodNetworkInfo>(); }
fn PodNetworkInfo__Traits1<'de>() where PodNetworkInfo: Default { fn has<'de>() where PodNetworkInfo: Deserialize<'de>, PodNetworkInfo: Default {} has(); }
fn PodNetworkMode__Variants(v: PodNetworkMode) { [v, PodNetworkMode::Auto, PodNetworkMode::WireGuard, PodNetworkMode::Direct, PodNetworkMode::Overlay]; }
fn PodNetworkMode__Match(v: PodNetworkMode) { let (PodNetworkMode::Auto { .. } | PodNetworkMode::WireGuard { .. } | PodNetworkMode::Direct { .. } | PodNetworkMode::Overlay { .. }) = v; }
fn PodNetworkMode__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Default + Debug + Copy + Send + Sync + Unpin + FromStr<Err = &'static str>>() {} has::<PodNetworkMode>(); }
fn env_data_plane_mode_is_public(a0: IpAddr) -> bool { kagero::env::data_plane::mode::is_public(a0) }
fn env_data_plane_mode_transport(a0: [(PodNetworkMode, IpAddr); 2], a1: Option<kagero_pod_network_PublicKey>) -> Transport { kagero::env::data_plane::mode::transport(a0, a1) }
fn moving_Claim__Fields(v: moving_Claim) { let _: IpAddr = v.address; let _: u64 = v.lease; let _: u32 = v.version; let _: u64 = v.node; let _: moving_Standing = v.standing; }
fn moving_Claim__Literal(v: moving_Claim) { let _: moving_Claim = moving_Claim { address: any(), lease: any(), version: any(), node: any(), standing: any() }; }
fn moving_Claim__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<moving_Claim>(); }
fn Failures__Alias(v: Failures) { let _: Vec<(IpAddr, KernelError)> = v; }
fn Heard__Fields(v: Heard) { let _: Vec<(moving_Claim, IpAddr)> = v.claims; let _: Vec<(IpAddr, [u8; 6])> = v.answers; }
fn Heard__Literal(v: Heard) { let _: Heard = Heard { claims: any(), answers: any() }; }
fn Heard__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Heard>(); }
fn Held__Fields(v: Held) { let _: BTreeSet<u16> = v.ports; let _: Option<IpAddr> = v.former_holder; let _: bool = v.is_finishing; }
fn Held__Literal(v: Held) { let _: Held = Held { ports: any(), former_holder: any(), is_finishing: any() }; }
fn Held__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Held>(); }
fn Holdings__Alias(v: Holdings) { let _: BTreeMap<IpAddr, Held> = v; }
fn KernelNetwork__open(a0: &str, a1: Vec<Subnet>) -> io_Result<KernelNetwork> { <KernelNetwork>::open(a0, a1) }
fn KernelNetwork__Traits() { fn has<U: ?Sized + LocalNetwork + Debug + Send + Sync + Unpin>() {} has::<KernelNetwork>(); }
fn env_data_plane_moving_LIFETIME_SECONDS() { let _: *const u32 = const { &kagero::env::data_plane::moving::LIFETIME_SECONDS }; }
fn LocalNetwork__hold<This>(a0: &mut This, a1: &Holdings) -> Failures where This: LocalNetwork { <This as LocalNetwork>::hold(a0, a1) }
fn LocalNetwork__say<This>(a0: &mut This, a1: &Said) -> io_Result<()> where This: LocalNetwork { <This as LocalNetwork>::say(a0, a1) }
fn LocalNetwork__listen<This>(a0: &mut This) -> io_Result<Heard> where This: LocalNetwork { <This as LocalNetwork>::listen(a0) }
fn LocalNetwork__Impl() { struct Own<T>(T); impl<This> LocalNetwork for Own<(This,)> { fn hold(self: &mut Self, _: &Holdings) -> Failures { any() } fn say(self: &mut Self, _: &Said) -> io_Result<()> { any() } fn listen(self: &mut Self) -> io_Result<Heard> { any() } } }
fn LocalNetwork__Dyn(_: &dyn LocalNetwork) {}
fn Said__Fields(v: Said) { let _: Vec<moving_Claim> = v.claims; let _: Vec<IpAddr> = v.announcements; let _: Vec<IpAddr> = v.probes; }
fn Said__Literal(v: Said) { let _: Said = Said { claims: any(), announcements: any(), probes: any() }; }
fn Said__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Said>(); }
fn moving_Standing__Variants(v: moving_Standing) { [v, moving_Standing::Finishing, moving_Standing::Former, moving_Standing::Resigning, moving_Standing::Acting, moving_Standing::Named]; }
fn moving_Standing__Match(v: moving_Standing) { let (moving_Standing::Finishing { .. } | moving_Standing::Former { .. } | moving_Standing::Resigning { .. } | moving_Standing::Acting { .. } | moving_Standing::Named { .. }) = v; }
fn moving_Standing__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<moving_Standing>(); }
fn ContainerStats__Fields(v: ContainerStats) { let _: PodRef = v.pod; let _: String = v.name; let _: String = v.id; let _: String = v.sandbox_id; let _: String = v.image; let _: Timestamp = v.started_at; let _: stats_Counters = v.counters; }
fn ContainerStats__Literal(v: ContainerStats) { let _: ContainerStats = ContainerStats { pod: any(), name: any(), id: any(), sandbox_id: any(), image: any(), started_at: any(), counters: any() }; }
fn ContainerStats__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ContainerStats>(); }
fn stats_Counters__Fields(v: stats_Counters) { let _: String = v.cgroup; let _: Figures = v.figures; let _: FiguresByDevice = v.disks; let _: FiguresByDevice = v.interfaces; }
fn stats_Counters__Literal(v: stats_Counters) { let _: stats_Counters = stats_Counters { cgroup: any(), figures: any(), disks: any(), interfaces: any() }; }
fn stats_Counters__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<stats_Counters>(); }
fn Figure__Variants(v: Figure) { [v, Figure::CpuNanos, Figure::CpuUserNanos, Figure::CpuSystemNanos, Figure::CpuQuotaMicros, Figure::CpuPeriodMicros, Figure::CpuPeriods, Figure::CpuThrottledPeriods, Figure::CpuThrottledNanos, Figure::MemoryBytes, Figure::WorkingSetBytes, Figure::InactiveFileBytes, Figure::RssBytes, Figure::CacheBytes, Figure::SwapBytes, Figure::MemoryLimitBytes, Figure::PageFaults, Figure::MajorPageFaults, Figure::OomKills, Figure::Threads, Figure::Reads, Figure::Writes, Figure::ReadBytes, Figure::WrittenBytes, Figure::ReceivedBytes, Figure::ReceivedPackets, Figure::ReceiveErrors, Figure::ReceiveDrops, Figure::SentBytes, Figure::SentPackets, Figure::SendErrors, Figure::SendDrops]; }
fn Figure__Match(v: Figure) { let (Figure::CpuNanos { .. } | Figure::CpuUserNanos { .. } | Figure::CpuSystemNanos { .. } | Figure::CpuQuotaMicros { .. } | Figure::CpuPeriodMicros { .. } | Figure::CpuPeriods { .. } | Figure::CpuThrottledPeriods { .. } | Figure::CpuThrottledNanos { .. } | Figure::MemoryBytes { .. } | Figure::WorkingSetBytes { .. } | Figure::InactiveFileBytes { .. } | Figure::RssBytes { .. } | Figure::CacheBytes { .. } | Figure::SwapBytes { .. } | Figure::MemoryLimitBytes { .. } | Figure::PageFaults { .. } | Figure::MajorPageFaults { .. } | Figure::OomKills { .. } | Figure::Threads { .. } | Figure::Reads { .. } | Figure::Writes { .. } | Figure::ReadBytes { .. } | Figure::WrittenBytes { .. } | Figure::ReceivedBytes { .. } | Figure::ReceivedPackets { .. } | Figure::ReceiveErrors { .. } | Figure::ReceiveDrops { .. } | Figure::SentBytes { .. } | Figure::SentPackets { .. } | Figure::SendErrors { .. } | Figure::SendDrops { .. }) = v; }
fn Figure__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<Figure>(); }
fn Figures__Alias(v: Figures) { let _: BTreeMap<Figure, u64> = v; }
fn FiguresByDevice__Alias(v: FiguresByDevice) { let _: BTreeMap<String, Figures> = v; }
fn FileSystemStats__Fields(v: FileSystemStats) { let _: u64 = v.capacity_bytes; let _: u64 = v.available_bytes; let _: u64 = v.used_bytes; let _: u64 = v.inodes; let _: u64 = v.free_inodes; }
fn FileSystemStats__Literal(v: FileSystemStats) { let _: FileSystemStats = FileSystemStats { capacity_bytes: any(), available_bytes: any(), used_bytes: any(), inodes: any(), free_inodes: any() }; }
fn FileSystemStats__read(a0: &Path) -> io_Result<FileSystemStats> { <FileSystemStats>::read(a0) }
fn FileSystemStats__used_inodes(a0: &FileSystemStats) -> u64 { <FileSystemStats>::used_inodes(a0) }
fn FileSystemStats__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<FileSystemStats>(); }
fn Stats__Fields(v: Stats) { let _: Vec<ContainerStats> = v.containers; let _: FiguresByDevice = v.interfaces; let _: Option<u64> = v.cpu_count; let _: Option<Timestamp> = v.booted_at; }
fn Stats__Literal(v: Stats) { let _: Stats = Stats { containers: any(), interfaces: any(), cpu_count: any(), booted_at: any() }; }
fn Stats__from_usage(a0: Inventory, a1: &[PodUsage]) -> Stats { <Stats>::from_usage(a0, a1) }
fn Stats__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Stats>(); }
fn env_volumes_beneath_make_file(a0: &Path, a1: &Path, a2: u32) -> io_Result<()> { kagero::env::volumes::beneath::make_file(a0, a1, a2) }
fn env_volumes_beneath_open_file(a0: &Path, a1: &Path) -> io_Result<fs_File> { kagero::env::volumes::beneath::open_file(a0, a1) }
fn env_volumes_message_read_file_tail(a0: fs_File) -> io_Result<String> { kagero::env::volumes::message::read_file_tail(a0) }
fn env_volumes_message_read_tail(a0: &Path) -> io_Result<String> { kagero::env::volumes::message::read_tail(a0) }
fn Amounts__Alias(v: Amounts) { let _: BTreeMap<String, quantity_Quantity> = v; }
fn quota_Object__Variants<'a>(v: quota_Object<'a>) { [v, quota_Object::Pod(any::<&'a Pod>()), quota_Object::Service(any::<&'a Service>()), quota_Object::Claim(any::<&'a PersistentVolumeClaim>()), quota_Object::Other]; }
fn quota_Object__Match<'a>(v: quota_Object<'a>) { let (quota_Object::Pod { .. } | quota_Object::Service { .. } | quota_Object::Claim { .. } | quota_Object::Other { .. }) = v; }
fn quota_Object__Traits<'a>() where  { fn has<'a>() where quota_Object<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn resource_admission_quota_format_amount(a0: &str, a1: quantity_Quantity) -> String { kagero::resource::admission::quota::format_amount(a0, a1) }
fn resource_admission_quota_hard_limits(a0: &ResourceQuota) -> Amounts { kagero::resource::admission::quota::hard_limits(a0) }
fn resource_admission_quota_is_in_scope(a0: &ResourceQuota, a1: quota_Object<'_>) -> bool { kagero::resource::admission::quota::is_in_scope(a0, a1) }
fn resource_admission_quota_kind_counts_toward(a0: &str, a1: &str) -> bool { kagero::resource::admission::quota::kind_counts_toward(a0, a1) }
fn resource_admission_quota_to_quantity(a0: &str, a1: u64) -> quantity_Quantity { kagero::resource::admission::quota::to_quantity(a0, a1) }
fn resource_admission_quota_usage(a0: &str, a1: quota_Object<'_>, a2: Timestamp) -> (Amounts, Option<Duration>) { kagero::resource::admission::quota::usage(a0, a1, a2) }
fn resource_cache_addresses_ADDRESS() { let _: *const &str = const { &kagero::resource::cache::addresses::ADDRESS }; }
fn resource_cache_addresses_ADDRESSES_MAX() { let _: *const usize = const { &kagero::resource::cache::addresses::ADDRESSES_MAX }; }
fn addresses_Assignment__Fields(v: addresses_Assignment) { let _: IpAddr = v.address; let _: addresses_Purpose = v.purpose; let _: String = v.namespace; let _: String = v.name; let _: Vec<String> = v.candidates; let _: Option<Timestamp> = v.vacant_since; let _: bool = v.was_held; let _: u32 = v.version; }
fn addresses_Assignment__Literal(v: addresses_Assignment) { let _: addresses_Assignment = addresses_Assignment { address: any(), purpose: any(), namespace: any(), name: any(), candidates: any(), vacant_since: any(), was_held: any(), version: any() }; }
fn addresses_Assignment__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<addresses_Assignment>(); }
fn resource_cache_addresses_FORMER_ADDRESS() { let _: *const &str = const { &kagero::resource::cache::addresses::FORMER_ADDRESS }; }
fn resource_cache_addresses_LEASE_KEY_PREFIX() { let _: *const &str = const { &kagero::resource::cache::addresses::LEASE_KEY_PREFIX }; }
fn resource_cache_addresses_LEASE_NAME_PREFIX() { let _: *const &str = const { &kagero::resource::cache::addresses::LEASE_NAME_PREFIX }; }
fn resource_cache_addresses_NAMESPACE() { let _: *const &str = const { &kagero::resource::cache::addresses::NAMESPACE }; }
fn resource_cache_addresses_OFFER() { let _: *const &str = const { &kagero::resource::cache::addresses::OFFER }; }
fn resource_cache_addresses_OFFER_BYTES_MAX() { let _: *const usize = const { &kagero::resource::cache::addresses::OFFER_BYTES_MAX }; }
fn addresses_Offer__Fields(v: addresses_Offer) { let _: String = v.incarnation; let _: Settings = v.settings; let _: BTreeMap<IpAddr, u32> = v.taken; let _: BTreeMap<IpAddr, [u8; 6]> = v.strangers; }
fn addresses_Offer__Literal(v: addresses_Offer) { let _: addresses_Offer = addresses_Offer { incarnation: any(), settings: any(), taken: any(), strangers: any() }; }
fn addresses_Offer__of(a0: &ObjectMeta) -> Option<addresses_Offer> { <addresses_Offer>::of(a0) }
fn addresses_Offer__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<addresses_Offer>(); }
fn addresses_Offer__Traits1<'de>() where addresses_Offer: Default { fn has<'de>() where addresses_Offer: Deserialize<'de>, addresses_Offer: Default {} has(); }
fn addresses_Purpose__Variants(v: addresses_Purpose) { [v, addresses_Purpose::Api, addresses_Purpose::Service, addresses_Purpose::Ingress]; }
fn addresses_Purpose__Match(v: addresses_Purpose) { let (addresses_Purpose::Api { .. } | addresses_Purpose::Service { .. } | addresses_Purpose::Ingress { .. }) = v; }
fn addresses_Purpose__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin>() {} has::<addresses_Purpose>(); }
fn resource_cache_addresses_RECORD() { let _: *const &str = const { &kagero::resource::cache::addresses::RECORD }; }
fn Settings__Fields(v: Settings) { let _: BTreeSet<Span> = v.ranges; let _: BTreeSet<IpAddr> = v.api; }
fn Settings__Literal(v: Settings) { let _: Settings = Settings { ranges: any(), api: any() }; }
fn Settings__is_empty(a0: &Settings) -> bool { <Settings>::is_empty(a0) }
fn Settings__has_in_range(a0: &Settings, a1: IpAddr) -> bool { <Settings>::has_in_range(a0, a1) }
fn Settings__include(a0: &mut Settings, a1: &Settings) { <Settings>::include(a0, a1) }
fn Settings__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Settings>(); }
fn Settings__Traits1<'de>() where Settings: Default { fn has<'de>() where Settings: Deserialize<'de>, Settings: Default {} has(); }
fn Span__new(a0: IpAddr, a1: IpAddr) -> Option<Span> { <Span>::new(a0, a1) }
fn Span__first(a0: Span) -> IpAddr { <Span>::first(a0) }
fn Span__last(a0: Span) -> IpAddr { <Span>::last(a0) }
fn Span__contains(a0: Span, a1: IpAddr) -> bool { <Span>::contains(a0, a1) }
fn Span__intersection(a0: Span, a1: Span) -> Option<Span> { <Span>::intersection(a0, a1) }
fn Span__addresses(a0: Span) -> impl DoubleEndedIterator<Item = IpAddr> { <Span>::addresses(a0) }
fn Span__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + From<IpAddr> + TryFrom<String, Error = String> + Debug + Display + Copy + Send + Sync + Unpin + FromStr<Err = String>>() {} has::<Span>(); }
fn Span__Traits1() { fn has<U: ?Sized + From<Span>>() {} has::<String>(); }
fn resource_cache_addresses_asks_for_address(a0: &ObjectMeta) -> bool { kagero::resource::cache::addresses::asks_for_address(a0) }
fn resource_cache_addresses_fingerprint(a0: &str) -> u64 { kagero::resource::cache::addresses::fingerprint(a0) }
fn resource_cache_addresses_has_range(a0: &Cache) -> bool { kagero::resource::cache::addresses::has_range(a0) }
fn resource_cache_addresses_has_range_in(a0: &View) -> bool { kagero::resource::cache::addresses::has_range_in(a0) }
fn resource_cache_addresses_holder_of(a0: &Lease) -> Option<&str> { kagero::resource::cache::addresses::holder_of(a0) }
fn resource_cache_addresses_lease_key(a0: IpAddr) -> ObjectKey { kagero::resource::cache::addresses::lease_key(a0) }
fn resource_cache_addresses_may_change_range(a0: &cache_Change) -> bool { kagero::resource::cache::addresses::may_change_range(a0) }
fn resource_cache_addresses_record_of<T>(a0: &Lease) -> Option<T> where T: DeserializeOwned { kagero::resource::cache::addresses::record_of::<T>(a0) }
fn resource_cache_addresses_settings_key() -> ObjectKey { kagero::resource::cache::addresses::settings_key() }
fn resource_cache_ingress_hosts_HOST_PLACES() { let _: *const &str = const { &kagero::resource::cache::ingress_hosts::HOST_PLACES }; }
fn HostOwners__new<'a>(a0: impl Iterator<Item = &'a Ingress>) -> HostOwners<'a> { <HostOwners<'a>>::new(a0) }
fn HostOwners__hosts<'this, 'a>(a0: &'this HostOwners<'a>) -> impl Iterator<Item = &'this str> { <HostOwners<'a>>::hosts(a0) }
fn HostOwners__may_use<'a>(a0: &HostOwners<'a>, a1: &str, a2: &str) -> bool { <HostOwners<'a>>::may_use(a0, a1, a2) }
fn HostOwners__refusal<'a>(a0: &HostOwners<'a>, a1: &str, a2: &str) -> Option<String> { <HostOwners<'a>>::refusal(a0, a1, a2) }
fn HostOwners__Traits<'a>() where  { fn has<'a>() where HostOwners<'a>: Send + Sync + Unpin,  {} has(); }
fn Place__Fields(v: Place) { let _: u32 = v.number; let _: String = v.behind; }
fn Place__Literal(v: Place) { let _: Place = Place { number: any(), behind: any() }; }
fn Place__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Place>(); }
fn resource_cache_ingress_hosts_SHARE_HOSTS_WITH() { let _: *const &str = const { &kagero::resource::cache::ingress_hosts::SHARE_HOSTS_WITH }; }
fn resource_cache_ingress_hosts_WWW_REDIRECT() { let _: *const &str = const { &kagero::resource::cache::ingress_hosts::WWW_REDIRECT }; }
fn resource_cache_ingress_hosts_claims(a0: &Ingress) -> BTreeMap<String, Place> { kagero::resource::cache::ingress_hosts::claims(a0) }
fn resource_cache_ingress_hosts_is_acme_solver(a0: &IngressRule) -> bool { kagero::resource::cache::ingress_hosts::is_acme_solver(a0) }
fn resource_cache_ingress_hosts_redirected_host(a0: &str) -> Option<String> { kagero::resource::cache::ingress_hosts::redirected_host(a0) }
fn resource_cache_ingress_hosts_redirected_hosts(a0: &Ingress) -> impl Iterator<Item = String> { kagero::resource::cache::ingress_hosts::redirected_hosts(a0) }
fn resource_cache_ingress_hosts_rules_of(a0: &Ingress) -> impl Iterator<Item = &IngressRule> { kagero::resource::cache::ingress_hosts::rules_of(a0) }
fn resource_cache_ingress_hosts_wildcard_of(a0: &str) -> Option<String> { kagero::resource::cache::ingress_hosts::wildcard_of(a0) }
fn resource_cache_ingresses_CLASS() { let _: *const &str = const { &kagero::resource::cache::ingresses::CLASS }; }
fn resource_cache_ingresses_CONTROLLER() { let _: *const &str = const { &kagero::resource::cache::ingresses::CONTROLLER }; }
fn resource_cache_ingresses_SERVES_INGRESS() { let _: *const &str = const { &kagero::resource::cache::ingresses::SERVES_INGRESS }; }
fn resource_cache_ingresses_SERVES_OWN_ADDRESSES() { let _: *const &str = const { &kagero::resource::cache::ingresses::SERVES_OWN_ADDRESSES }; }
fn resource_cache_ingresses_class_of(a0: &Ingress) -> Option<&str> { kagero::resource::cache::ingresses::class_of(a0) }
fn resource_cache_ingresses_is_served_by_kagero<'a>(a0: &Ingress, a1: impl FnOnce(&str) -> Option<&'a IngressClass>) -> bool { kagero::resource::cache::ingresses::is_served_by_kagero(a0, a1) }
fn resource_cache_ingresses_is_served_in(a0: &View, a1: &Ingress) -> bool { kagero::resource::cache::ingresses::is_served_in(a0, a1) }
fn resource_cache_ingresses_serves_ingresses(a0: &ObjectMeta) -> bool { kagero::resource::cache::ingresses::serves_ingresses(a0) }
fn resource_cache_ingresses_serves_own_addresses(a0: &ObjectMeta) -> bool { kagero::resource::cache::ingresses::serves_own_addresses(a0) }
fn resource_cache_ingresses_serving_addresses(a0: &v1_Node) -> Option<impl Iterator<Item = &str>> { kagero::resource::cache::ingresses::serving_addresses(a0) }
fn resource_cache_ingresses_status_addresses(a0: &Ingress) -> impl Iterator<Item = &str> { kagero::resource::cache::ingresses::status_addresses(a0) }
fn resource_cache_nodes_ALL_NODES_PATH() { let _: *const &str = const { &kagero::resource::cache::nodes::ALL_NODES_PATH }; }
fn resource_cache_nodes_CONTACT() { let _: *const &str = const { &kagero::resource::cache::nodes::CONTACT }; }
fn resource_cache_nodes_DRAIN_PERIOD_MAX() { let _: *const Duration = const { &kagero::resource::cache::nodes::DRAIN_PERIOD_MAX }; }
fn resource_cache_nodes_INCARNATION() { let _: *const &str = const { &kagero::resource::cache::nodes::INCARNATION }; }
fn resource_cache_nodes_NO_RUNTIME() { let _: *const &str = const { &kagero::resource::cache::nodes::NO_RUNTIME }; }
fn resource_cache_nodes_REGISTRAR() { let _: *const &str = const { &kagero::resource::cache::nodes::REGISTRAR }; }
fn resource_cache_nodes_TERMINATION_NOTICE() { let _: *const &str = const { &kagero::resource::cache::nodes::TERMINATION_NOTICE }; }
fn nodes_TerminationNotice__Fields(v: nodes_TerminationNotice) { let _: String = v.incarnation; let _: Timestamp = v.since; let _: Timestamp = v.deadline; }
fn nodes_TerminationNotice__Literal(v: nodes_TerminationNotice) { let _: nodes_TerminationNotice = nodes_TerminationNotice { incarnation: any(), since: any(), deadline: any() }; }
fn nodes_TerminationNotice__encode(a0: &nodes_TerminationNotice) -> String { <nodes_TerminationNotice>::encode(a0) }
fn nodes_TerminationNotice__is_in_force(a0: &nodes_TerminationNotice) -> bool { <nodes_TerminationNotice>::is_in_force(a0) }
fn nodes_TerminationNotice__time_until_drain(a0: &nodes_TerminationNotice, a1: Timestamp) -> Duration { <nodes_TerminationNotice>::time_until_drain(a0, a1) }
fn nodes_TerminationNotice__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<nodes_TerminationNotice>(); }
fn resource_cache_nodes_address_of<'a>(a0: &'a v1_Node, a1: &str) -> Option<&'a str> { kagero::resource::cache::nodes::address_of(a0, a1) }
fn resource_cache_nodes_addresses_of<'a>(a0: &'a v1_Node, a1: &str) -> impl Iterator<Item = &'a str> { kagero::resource::cache::nodes::addresses_of(a0, a1) }
fn resource_cache_nodes_announced_termination_of(a0: &v1_Node) -> Option<nodes_TerminationNotice> { kagero::resource::cache::nodes::announced_termination_of(a0) }
fn resource_cache_nodes_api_address(a0: &v1_Node) -> Option<SocketAddr> { kagero::resource::cache::nodes::api_address(a0) }
fn resource_cache_nodes_condition<'a>(a0: &'a v1_Node, a1: &str) -> Option<&'a NodeCondition> { kagero::resource::cache::nodes::condition(a0, a1) }
fn resource_cache_nodes_has_runtime(a0: &v1_Node) -> bool { kagero::resource::cache::nodes::has_runtime(a0) }
fn resource_cache_nodes_has_runtime_in(a0: &[u8]) -> bool { kagero::resource::cache::nodes::has_runtime_in(a0) }
fn resource_cache_nodes_is_ready(a0: &v1_Node) -> bool { kagero::resource::cache::nodes::is_ready(a0) }
fn resource_cache_nodes_join_token(a0: &v1_Node) -> Option<String> { kagero::resource::cache::nodes::join_token(a0) }
fn resource_cache_nodes_outside_addresses(a0: &v1_Node) -> impl Iterator<Item = &str> { kagero::resource::cache::nodes::outside_addresses(a0) }
fn resource_cache_nodes_own_ports(a0: &v1_Node) -> impl Iterator<Item = u16> { kagero::resource::cache::nodes::own_ports(a0) }
fn resource_cache_nodes_takes_visitors(a0: &v1_Node) -> bool { kagero::resource::cache::nodes::takes_visitors(a0) }
fn resource_cache_nodes_termination_notice_of(a0: &v1_Node) -> Option<nodes_TerminationNotice> { kagero::resource::cache::nodes::termination_notice_of(a0) }
fn resource_cache_nodes_with_runtime(a0: &Cache) -> impl Iterator<Item = (&ObjectKey, &Arc<v1_Node>)> { kagero::resource::cache::nodes::with_runtime(a0) }
fn AmountKind__Variants(v: AmountKind) { [v, AmountKind::Requests, AmountKind::Limits]; }
fn AmountKind__Match(v: AmountKind) { let (AmountKind::Requests { .. } | AmountKind::Limits { .. }) = v; }
fn AmountKind__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<AmountKind>(); }
fn resource_cache_pods_EPHEMERAL_STORAGE() { let _: *const &str = const { &kagero::resource::cache::pods::EPHEMERAL_STORAGE }; }
fn resource_cache_pods_METADATA_SERVICE_ANNOTATION() { let _: *const &str = const { &kagero::resource::cache::pods::METADATA_SERVICE_ANNOTATION }; }
fn Requests__Fields(v: Requests) { let _: u64 = v.cpu_millis; let _: u64 = v.memory_bytes; }
fn Requests__Literal(v: Requests) { let _: Requests = Requests { cpu_millis: any(), memory_bytes: any() }; }
fn Requests__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Requests>(); }
fn resource_cache_pods_are_readiness_gates_met(a0: &Pod) -> bool { kagero::resource::cache::pods::are_readiness_gates_met(a0) }
fn resource_cache_pods_condition<'a>(a0: &'a Pod, a1: &str) -> Option<&'a PodCondition> { kagero::resource::cache::pods::condition(a0, a1) }
fn resource_cache_pods_ephemeral_containers(a0: &Pod) -> Vec<Container> { kagero::resource::cache::pods::ephemeral_containers(a0) }
fn resource_cache_pods_has_finished_without_containers(a0: &Pod) -> bool { kagero::resource::cache::pods::has_finished_without_containers(a0) }
fn resource_cache_pods_is_active(a0: &Pod) -> bool { kagero::resource::cache::pods::is_active(a0) }
fn resource_cache_pods_is_bound(a0: &Pod) -> bool { kagero::resource::cache::pods::is_bound(a0) }
fn resource_cache_pods_is_extended(a0: &str) -> bool { kagero::resource::cache::pods::is_extended(a0) }
fn resource_cache_pods_is_pod_level_resource(a0: &str) -> bool { kagero::resource::cache::pods::is_pod_level_resource(a0) }
fn resource_cache_pods_is_ready(a0: &Pod) -> bool { kagero::resource::cache::pods::is_ready(a0) }
fn resource_cache_pods_is_terminated(a0: &Pod) -> bool { kagero::resource::cache::pods::is_terminated(a0) }
fn resource_cache_pods_is_terminating(a0: &Pod) -> bool { kagero::resource::cache::pods::is_terminating(a0) }
fn resource_cache_pods_is_unique(a0: &Pod) -> bool { kagero::resource::cache::pods::is_unique(a0) }
fn resource_cache_pods_manages_unique_pods(a0: &str, a1: &str) -> bool { kagero::resource::cache::pods::manages_unique_pods(a0, a1) }
fn resource_cache_pods_node_name(a0: &Pod) -> Option<&str> { kagero::resource::cache::pods::node_name(a0) }
fn resource_cache_pods_other_requests(a0: &Pod) -> result_Result<BTreeMap<String, u64>, QuantityError> { kagero::resource::cache::pods::other_requests(a0) }
fn resource_cache_pods_phase(a0: &Pod) -> &str { kagero::resource::cache::pods::phase(a0) }
fn resource_cache_pods_pod_level_resources(a0: &PodSpec) -> Option<&ResourceRequirements> { kagero::resource::cache::pods::pod_level_resources(a0) }
fn resource_cache_pods_requests(a0: &Pod) -> result_Result<Requests, QuantityError> { kagero::resource::cache::pods::requests(a0) }
fn resource_cache_pods_totals(a0: &PodSpec, a1: AmountKind) -> result_Result<BTreeMap<&str, u64>, QuantityError> { kagero::resource::cache::pods::totals(a0, a1) }
fn resource_cache_ports_EXCLUDED_LABEL() { let _: *const &str = const { &kagero::resource::cache::ports::EXCLUDED_LABEL }; }
fn Holder__Variants(v: Holder) { [v, Holder::Node, Holder::Ingress, Holder::Pod(any::<ObjectKey>()), Holder::Service(any::<ObjectKey>())]; }
fn Holder__Match(v: Holder) { let (Holder::Node { .. } | Holder::Ingress { .. } | Holder::Pod { .. } | Holder::Service { .. }) = v; }
fn Holder__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin>() {} has::<Holder>(); }
fn resource_cache_ports_INGRESS_PORTS() { let _: *const [Port<'static>; 2] = const { &kagero::resource::cache::ports::INGRESS_PORTS }; }
fn resource_cache_ports_LISTEN_ON() { let _: *const &str = const { &kagero::resource::cache::ports::LISTEN_ON }; }
fn resource_cache_ports_POOL_LABEL() { let _: *const &str = const { &kagero::resource::cache::ports::POOL_LABEL }; }
fn resource_cache_ports_PORTS_ASSIGNED() { let _: *const &str = const { &kagero::resource::cache::ports::PORTS_ASSIGNED }; }
fn Port__Fields<'a>(v: Port<'a>) { let _: u16 = v.number; let _: &'a str = v.protocol; }
fn Port__Literal<'a>(v: Port<'a>) { let _: Port<'a> = Port { number: any(), protocol: any() }; }
const fn Port__tcp<'a>(a0: u16) -> Port<'a> { <Port<'a>>::tcp(a0) }
fn Port__new<'a>(a0: i32, a1: Option<&'a str>) -> Option<Port<'a>> { <Port<'a>>::new(a0, a1) }
fn Port__Traits<'a>() where  { fn has<'a>() where Port<'a>: Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn Port__Traits1() { fn has<U: ?Sized + Display>() {} has::<Port<'static>>(); }
fn resource_cache_ports_SOURCE_RANGES() { let _: *const &str = const { &kagero::resource::cache::ports::SOURCE_RANGES }; }
fn resource_cache_ports_assigned_ports(a0: &ServiceStatus) -> Option<BTreeSet<Port<'_>>> { kagero::resource::cache::ports::assigned_ports(a0) }
fn resource_cache_ports_assignment(a0: &ServiceStatus) -> Option<&Condition> { kagero::resource::cache::ports::assignment(a0) }
fn resource_cache_ports_holder<'a>(a0: Port<'_>, a1: &ObjectMeta, a2: impl IntoIterator<Item = (&'a ObjectKey, &'a Service)>, a3: impl IntoIterator<Item = (&'a ObjectKey, &'a Pod)>) -> Option<Holder> { kagero::resource::cache::ports::holder(a0, a1, a2, a3) }
fn resource_cache_ports_host_ports(a0: &Pod) -> impl Iterator<Item = Port<'_>> { kagero::resource::cache::ports::host_ports(a0) }
fn resource_cache_ports_is_in_pool(a0: &ObjectMeta, a1: Option<&str>) -> bool { kagero::resource::cache::ports::is_in_pool(a0, a1) }
fn resource_cache_ports_is_load_balancer(a0: &ServiceSpec) -> bool { kagero::resource::cache::ports::is_load_balancer(a0) }
fn resource_cache_ports_pool(a0: &ObjectMeta) -> Option<&str> { kagero::resource::cache::ports::pool(a0) }
fn resource_cache_ports_service_ports(a0: &ServiceSpec) -> impl Iterator<Item = Port<'_>> { kagero::resource::cache::ports::service_ports(a0) }
fn ReadTarget__Variants(v: ReadTarget) { [v, ReadTarget::ConfigMap(any::<ObjectKey>()), ReadTarget::Secret(any::<ObjectKey>()), ReadTarget::Claim(any::<ObjectKey>()), ReadTarget::NodeGenerated(any::<ObjectKey>())]; }
fn ReadTarget__Match(v: ReadTarget) { let (ReadTarget::ConfigMap { .. } | ReadTarget::Secret { .. } | ReadTarget::Claim { .. } | ReadTarget::NodeGenerated { .. }) = v; }
fn ReadTarget__key<'this>(a0: &'this ReadTarget) -> &'this ObjectKey { <ReadTarget>::key(a0) }
fn ReadTarget__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<ReadTarget>(); }
fn resource_cache_reads_objects_read_by(a0: &Pod) -> BTreeSet<ReadTarget> { kagero::resource::cache::reads::objects_read_by(a0) }
fn resource_cache_storage_ATTACH() { let _: *const &str = const { &kagero::resource::cache::storage::ATTACH }; }
fn resource_cache_storage_AWAITS_SNAPSHOT() { let _: *const &str = const { &kagero::resource::cache::storage::AWAITS_SNAPSHOT }; }
fn resource_cache_storage_CLAIM_PROTECTION() { let _: *const &str = const { &kagero::resource::cache::storage::CLAIM_PROTECTION }; }
fn ClaimReference__Fields(v: ClaimReference) { let _: String = v.claim; let _: bool = v.ephemeral; let _: bool = v.read_only; }
fn ClaimReference__Literal(v: ClaimReference) { let _: ClaimReference = ClaimReference { claim: any(), ephemeral: any(), read_only: any() }; }
fn ClaimReference__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ClaimReference>(); }
fn resource_cache_storage_FOLDER_FINALIZER() { let _: *const &str = const { &kagero::resource::cache::storage::FOLDER_FINALIZER }; }
fn resource_cache_storage_FOLLOW_PODS() { let _: *const &str = const { &kagero::resource::cache::storage::FOLLOW_PODS }; }
fn resource_cache_storage_FORMER_NODE() { let _: *const &str = const { &kagero::resource::cache::storage::FORMER_NODE }; }
fn resource_cache_storage_FOUND_FOR() { let _: *const &str = const { &kagero::resource::cache::storage::FOUND_FOR }; }
fn resource_cache_storage_GENERATION() { let _: *const &str = const { &kagero::resource::cache::storage::GENERATION }; }
fn resource_cache_storage_IS_DEFAULT_CLASS() { let _: *const &str = const { &kagero::resource::cache::storage::IS_DEFAULT_CLASS }; }
fn resource_cache_storage_IS_DEFAULT_CLASS_BETA() { let _: *const &str = const { &kagero::resource::cache::storage::IS_DEFAULT_CLASS_BETA }; }
fn resource_cache_storage_LEAVING() { let _: *const &str = const { &kagero::resource::cache::storage::LEAVING }; }
fn resource_cache_storage_LOCAL_PATH() { let _: *const &str = const { &kagero::resource::cache::storage::LOCAL_PATH }; }
fn resource_cache_storage_LOGIN_ATTRIBUTE_PREFIX() { let _: *const &str = const { &kagero::resource::cache::storage::LOGIN_ATTRIBUTE_PREFIX }; }
fn resource_cache_storage_NFS_DRIVER() { let _: *const &str = const { &kagero::resource::cache::storage::NFS_DRIVER }; }
fn resource_cache_storage_NODE_LOST_POLICY() { let _: *const &str = const { &kagero::resource::cache::storage::NODE_LOST_POLICY }; }
fn resource_cache_storage_PROVISIONED_BY() { let _: *const &str = const { &kagero::resource::cache::storage::PROVISIONED_BY }; }
fn resource_cache_storage_RECLAIM_POLICY() { let _: *const &str = const { &kagero::resource::cache::storage::RECLAIM_POLICY }; }
fn resource_cache_storage_RECREATED_AT() { let _: *const &str = const { &kagero::resource::cache::storage::RECREATED_AT }; }
fn resource_cache_storage_RECREATE_EMPTY() { let _: *const &str = const { &kagero::resource::cache::storage::RECREATE_EMPTY }; }
fn resource_cache_storage_RESTORE() { let _: *const &str = const { &kagero::resource::cache::storage::RESTORE }; }
fn resource_cache_storage_RESTORE_FROM() { let _: *const &str = const { &kagero::resource::cache::storage::RESTORE_FROM }; }
fn resource_cache_storage_SAVED() { let _: *const &str = const { &kagero::resource::cache::storage::SAVED }; }
fn resource_cache_storage_SELECTED_NODE() { let _: *const &str = const { &kagero::resource::cache::storage::SELECTED_NODE }; }
fn resource_cache_storage_SIZE_ENFORCED() { let _: *const &str = const { &kagero::resource::cache::storage::SIZE_ENFORCED }; }
fn resource_cache_storage_SIZE_POLICY() { let _: *const &str = const { &kagero::resource::cache::storage::SIZE_POLICY }; }
fn resource_cache_storage_SMB_DRIVER() { let _: *const &str = const { &kagero::resource::cache::storage::SMB_DRIVER }; }
fn resource_cache_storage_START_EMPTY() { let _: *const &str = const { &kagero::resource::cache::storage::START_EMPTY }; }
fn resource_cache_storage_STORAGE_PROVISIONER() { let _: *const &str = const { &kagero::resource::cache::storage::STORAGE_PROVISIONER }; }
fn resource_cache_storage_USE_FOLDER() { let _: *const &str = const { &kagero::resource::cache::storage::USE_FOLDER }; }
fn resource_cache_storage_VOLUME_PROTECTION() { let _: *const &str = const { &kagero::resource::cache::storage::VOLUME_PROTECTION }; }
fn resource_cache_storage_WAIT() { let _: *const &str = const { &kagero::resource::cache::storage::WAIT }; }
fn resource_cache_storage_annotation<'a>(a0: &'a ObjectMeta, a1: &str) -> Option<&'a str> { kagero::resource::cache::storage::annotation(a0, a1) }
fn resource_cache_storage_best_available_volume<'a>(a0: &'a Cache, a1: &PersistentVolumeClaim, a2: Option<&v1_Node>) -> Option<&'a Arc<PersistentVolume>> { kagero::resource::cache::storage::best_available_volume(a0, a1, a2) }
fn resource_cache_storage_bound_volume<'a>(a0: &'a Cache, a1: &ObjectKey) -> Option<&'a Arc<PersistentVolume>> { kagero::resource::cache::storage::bound_volume(a0, a1) }
fn resource_cache_storage_bytes(a0: Option<&BTreeMap<String, resource_Quantity>>) -> u64 { kagero::resource::cache::storage::bytes(a0) }
fn resource_cache_storage_claim_reference(a0: &str, a1: &v1_Volume) -> Option<ClaimReference> { kagero::resource::cache::storage::claim_reference(a0, a1) }
fn resource_cache_storage_claims_of(a0: &Pod) -> impl Iterator<Item = ClaimReference> { kagero::resource::cache::storage::claims_of(a0) }
fn resource_cache_storage_class_name(a0: &PersistentVolumeClaim) -> Option<&str> { kagero::resource::cache::storage::class_name(a0) }
fn resource_cache_storage_class_of<'a>(a0: &'a Cache, a1: &PersistentVolumeClaim) -> Option<&'a Arc<StorageClass>> { kagero::resource::cache::storage::class_of(a0, a1) }
fn resource_cache_storage_default_class<'a>(a0: impl Iterator<Item = &'a StorageClass>) -> Option<&'a str> { kagero::resource::cache::storage::default_class(a0) }
fn resource_cache_storage_folder_name_of(a0: &PersistentVolume) -> Option<&str> { kagero::resource::cache::storage::folder_name_of(a0) }
fn resource_cache_storage_folder_node(a0: &PersistentVolume) -> Option<&str> { kagero::resource::cache::storage::folder_node(a0) }
fn resource_cache_storage_follows_pods(a0: &PersistentVolumeClaim, a1: Option<&StorageClass>, a2: &PersistentVolume) -> bool { kagero::resource::cache::storage::follows_pods(a0, a1, a2) }
fn resource_cache_storage_is_usable_on(a0: &PersistentVolume, a1: &v1_Node) -> bool { kagero::resource::cache::storage::is_usable_on(a0, a1) }
fn resource_cache_storage_login_secret(a0: &PersistentVolume) -> Option<ObjectKey> { kagero::resource::cache::storage::login_secret(a0) }
fn resource_cache_storage_matches_term(a0: &NodeSelectorTerm, a1: &v1_Node) -> bool { kagero::resource::cache::storage::matches_term(a0, a1) }
fn resource_cache_storage_mismatch(a0: &PersistentVolume, a1: &PersistentVolumeClaim) -> Option<&'static str> { kagero::resource::cache::storage::mismatch(a0, a1) }
fn resource_cache_storage_parse_move_id(a0: &ObjectMeta, a1: &str) -> Option<u64> { kagero::resource::cache::storage::parse_move_id(a0, a1) }
fn resource_cache_storage_phase(a0: &PersistentVolumeClaim) -> &str { kagero::resource::cache::storage::phase(a0) }
fn resource_cache_storage_pods_using_claim<'a>(a0: &'a Cache, a1: &'a ObjectKey) -> impl Iterator<Item = &'a Arc<Pod>> { kagero::resource::cache::storage::pods_using_claim(a0, a1) }
fn resource_cache_storage_refers_to_claim(a0: &ObjectReference, a1: &ObjectMeta) -> bool { kagero::resource::cache::storage::refers_to_claim(a0, a1) }
fn resource_cache_storage_requested_bytes(a0: &PersistentVolumeClaim) -> u64 { kagero::resource::cache::storage::requested_bytes(a0) }
fn resource_cache_storage_selects(a0: &NodeSelector, a1: &v1_Node) -> bool { kagero::resource::cache::storage::selects(a0, a1) }
fn resource_cache_storage_volume_name(a0: &PersistentVolumeClaim) -> Option<&str> { kagero::resource::cache::storage::volume_name(a0) }
fn resource_cache_storage_volume_phase(a0: &PersistentVolume) -> &str { kagero::resource::cache::storage::volume_phase(a0) }
fn resource_cache_storage_waits_for_first_consumer(a0: &StorageClass) -> bool { kagero::resource::cache::storage::waits_for_first_consumer(a0) }
fn resource_cache_taints_EVICTING() { let _: *const &str = const { &kagero::resource::cache::taints::EVICTING }; }
fn resource_cache_taints_MANAGED_TAINT_KEYS() { let _: *const [&str; 7] = const { &kagero::resource::cache::taints::MANAGED_TAINT_KEYS }; }
fn resource_cache_taints_MEMORY_PRESSURE() { let _: *const &str = const { &kagero::resource::cache::taints::MEMORY_PRESSURE }; }
fn resource_cache_taints_NOT_READY() { let _: *const &str = const { &kagero::resource::cache::taints::NOT_READY }; }
fn resource_cache_taints_PRESSURE_TAINTS() { let _: *const [(&str, &str); 3] = const { &kagero::resource::cache::taints::PRESSURE_TAINTS }; }
fn resource_cache_taints_UNREACHABLE() { let _: *const &str = const { &kagero::resource::cache::taints::UNREACHABLE }; }
fn resource_cache_taints_UNSCHEDULABLE() { let _: *const &str = const { &kagero::resource::cache::taints::UNSCHEDULABLE }; }
fn resource_cache_taints_taints(a0: &v1_Node) -> &[Taint] { kagero::resource::cache::taints::taints(a0) }
fn resource_cache_taints_tolerates(a0: &Pod, a1: &Taint) -> bool { kagero::resource::cache::taints::tolerates(a0, a1) }
fn resource_cache_taints_tolerations<'a>(a0: &'a Pod, a1: &'a Taint) -> impl Iterator<Item = &'a Toleration> { kagero::resource::cache::taints::tolerations(a0, a1) }
fn resource_cache_templates_HASH_LABEL() { let _: *const &str = const { &kagero::resource::cache::templates::HASH_LABEL }; }
fn resource_cache_templates_REVISION_LABEL() { let _: *const &str = const { &kagero::resource::cache::templates::REVISION_LABEL }; }
fn resource_cache_templates_are_equivalent(a0: &PodTemplateSpec, a1: &PodTemplateSpec) -> bool { kagero::resource::cache::templates::are_equivalent(a0, a1) }
fn resource_cache_templates_fingerprint(a0: &PodTemplateSpec) -> u64 { kagero::resource::cache::templates::fingerprint(a0) }
fn ClusterUsage__Alias(v: ClusterUsage) { let _: OrdMap<String, Arc<NodeUsage>> = v; }
fn NodeUsage__Fields(v: NodeUsage) { let _: i64 = v.at_ms; let _: u64 = v.window_ms; let _: Option<ResourceUsage> = v.machine; let _: BTreeMap<String, BTreeMap<String, ResourceUsage>> = v.pods; }
fn NodeUsage__Literal(v: NodeUsage) { let _: NodeUsage = NodeUsage { at_ms: any(), window_ms: any(), machine: any(), pods: any() }; }
fn NodeUsage__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<NodeUsage>(); }
fn ResourceUsage__Fields(v: ResourceUsage) { let _: u64 = v.cpu_nanos; let _: u64 = v.memory_bytes; }
fn ResourceUsage__Literal(v: ResourceUsage) { let _: ResourceUsage = ResourceUsage { cpu_nanos: any(), memory_bytes: any() }; }
fn ResourceUsage__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<ResourceUsage>(); }
fn structure_Schema__Traits() { fn has<U: ?Sized + Default + Debug + Send + Sync + Unpin>() {} has::<structure_Schema>(); }
fn resource_defaults_pod_pull_policy(a0: &str) -> &'static str { kagero::resource::defaults::pod::pull_policy(a0) }
fn resource_discovery_extensions_DEFAULT_PORT() { let _: *const u16 = const { &kagero::resource::discovery::extensions::DEFAULT_PORT }; }
fn Extension__Fields(v: Extension) { let _: String = v.name; let _: String = v.group; let _: String = v.version; let _: Revision = v.mod_revision; let _: (String, String) = v.service; let _: u16 = v.port; let _: Option<Vec<u8>> = v.authorities; }
fn Extension__for_path(a0: &View, a1: &str) -> Option<Extension> { <Extension>::for_path(a0, a1) }
fn Extension__all(a0: &View, a1: Option<&str>) -> Vec<Extension> { <Extension>::all(a0, a1) }
fn Extension__group_version(a0: &Extension) -> String { <Extension>::group_version(a0) }
fn Extension__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Extension>(); }
fn resource_discovery_extensions_aggregated(a0: &[Extension], a1: impl Fn(&Extension) -> (Vec<Value>, bool)) -> Vec<Value> { kagero::resource::discovery::extensions::aggregated(a0, a1) }
fn resource_discovery_extensions_aggregated_resources(a0: &Extension, a1: &[APIResource]) -> Vec<Value> { kagero::resource::discovery::extensions::aggregated_resources(a0, a1) }
fn resource_discovery_extensions_group_entries(a0: &[Extension]) -> Vec<Value> { kagero::resource::discovery::extensions::group_entries(a0) }
fn resource_discovery_extensions_is_built_in(a0: &str) -> bool { kagero::resource::discovery::extensions::is_built_in(a0) }
fn resource_discovery_extensions_merge(a0: &mut Vec<Value>, a1: Vec<Value>) { kagero::resource::discovery::extensions::merge(a0, a1) }
fn resource_discovery_metrics_api_API_VERSION() { let _: *const &str = const { &kagero::resource::discovery::metrics_api::API_VERSION }; }
fn resource_discovery_metrics_api_GROUP() { let _: *const &str = const { &kagero::resource::discovery::metrics_api::GROUP }; }
fn resource_discovery_metrics_api_VERSION() { let _: *const &str = const { &kagero::resource::discovery::metrics_api::VERSION }; }
fn openapi_Served__Fields<'a>(v: openapi_Served<'a>) { let _: &'a str = v.group; let _: &'a str = v.version; let _: &'a str = v.plural; let _: &'a str = v.kind; let _: bool = v.namespaced; let _: Option<&'a str> = v.no_effect_reason; let _: &'a [&'a str] = v.verbs; let _: &'a [Subresource] = v.subresources; }
fn openapi_Served__Literal<'a>(v: openapi_Served<'a>) { let _: openapi_Served<'a> = openapi_Served { group: any(), version: any(), plural: any(), kind: any(), namespaced: any(), no_effect_reason: any(), verbs: any(), subresources: any() }; }
fn openapi_Served__of<'a>(a0: &KindInfo<'a>) -> openapi_Served<'a> { <openapi_Served<'a>>::of(a0) }
fn openapi_Served__Traits<'a>() where  { fn has<'a>() where openapi_Served<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn resource_discovery_openapi_document(a0: &[openapi_Served<'_>], a1: &str, a2: &str) -> Option<Value> { kagero::resource::discovery::openapi::document(a0, a1, a2) }
fn resource_discovery_openapi_index(a0: &[openapi_Served<'_>]) -> Value { kagero::resource::discovery::openapi::index(a0) }
fn resource_kinds_flow_control_default_objects() -> impl Iterator<Item = (&'static str, Value)> { kagero::resource::kinds::flow_control::default_objects() }
fn Column__Fields(v: Column) { let _: &'static str = v.name; let _: &'static str = v.type_; let _: &'static str = v.description; let _: bool = v.wide; }
fn Column__Literal(v: Column) { let _: Column = Column { name: any(), type_: any(), description: any(), wide: any() }; }
fn Column__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Column>(); }
fn Kind__Alias(v: Kind) { let _: KindInfo<'static> = v; }
fn KindInfo__Fields<'a>(v: KindInfo<'a>) { let _: &'a str = v.group; let _: &'a str = v.version; let _: &'a str = v.kind; let _: &'a str = v.plural; let _: &'a str = v.singular; let _: &'static [&'static str] = v.short_names; let _: &'static [&'static str] = v.categories; let _: bool = v.namespaced; let _: &'static [&'static str] = v.verbs; let _: &'static [Subresource] = v.subresources; let _: &'static [Column] = v.columns; }
fn KindInfo__qualified_plural(a0: &KindInfo<'_>) -> String { <KindInfo<'_>>::qualified_plural(a0) }
fn KindInfo__key(a0: &KindInfo<'_>, a1: Option<&str>, a2: &str) -> String { <KindInfo<'_>>::key(a0, a1, a2) }
fn KindInfo__key_prefix(a0: &KindInfo<'_>, a1: Option<&str>) -> String { <KindInfo<'_>>::key_prefix(a0, a1) }
fn KindInfo__built_in_kind<'this>(a0: &'this KindInfo<'_>) -> &'this str { <KindInfo<'_>>::built_in_kind(a0) }
fn KindInfo__list_kind(a0: &KindInfo<'_>) -> String { <KindInfo<'_>>::list_kind(a0) }
fn KindInfo__api_version(a0: &KindInfo<'_>) -> String { <KindInfo<'_>>::api_version(a0) }
fn KindInfo__resource_name(a0: &KindInfo<'_>) -> ResourceName { <KindInfo<'_>>::resource_name(a0) }
fn KindInfo__no_effect_reason(a0: &KindInfo<'_>) -> Option<&'static str> { <KindInfo<'_>>::no_effect_reason(a0) }
fn KindInfo__translation(a0: &KindInfo<'_>) -> Option<fn(&mut Value)> { <KindInfo<'_>>::translation(a0) }
fn KindInfo__subresource(a0: &KindInfo<'_>, a1: &str) -> Option<&'static Subresource> { <KindInfo<'_>>::subresource(a0, a1) }
fn KindInfo__Traits<'a>() where  { fn has<'a>() where KindInfo<'a>: Clone + Debug + Copy + Send + Sync + Unpin,  {} has(); }
fn Subresource__Fields(v: Subresource) { let _: &'static str = v.name; let _: &'static str = v.group; let _: &'static str = v.version; let _: &'static str = v.kind; let _: &'static [&'static str] = v.verbs; }
fn Subresource__Literal(v: Subresource) { let _: Subresource = Subresource { name: any(), group: any(), version: any(), kind: any(), verbs: any() }; }
fn Subresource__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Subresource>(); }
fn AnyKind__Variants(v: AnyKind) { [v, AnyKind::BuiltIn(any::<&'static Kind>()), AnyKind::Custom(any::<custom_Resource>())]; }
fn AnyKind__Match(v: AnyKind) { let (AnyKind::BuiltIn { .. } | AnyKind::Custom { .. }) = v; }
fn AnyKind__find(a0: &View, a1: &str, a2: &str, a3: &str) -> Option<AnyKind> { <AnyKind>::find(a0, a1, a2, a3) }
fn AnyKind__find_by_kind(a0: &View, a1: &str, a2: &str) -> Option<AnyKind> { <AnyKind>::find_by_kind(a0, a1, a2) }
fn AnyKind__decode_work_bytes(a0: &AnyKind, a1: usize) -> usize { <AnyKind>::decode_work_bytes(a0, a1) }
fn AnyKind__info<'this>(a0: &'this AnyKind) -> KindInfo<'this> { <AnyKind>::info(a0) }
fn AnyKind__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<AnyKind>(); }
fn resource_kinds_registry_find(a0: &str, a1: &str, a2: &str) -> Option<&'static Kind> { kagero::resource::kinds::registry::find(a0, a1, a2) }
fn resource_kinds_registry_find_served(a0: &str, a1: &str, a2: &str) -> Option<&'static Kind> { kagero::resource::kinds::registry::find_served(a0, a1, a2) }
fn resource_kinds_registry_is_unstored(a0: &Kind) -> bool { kagero::resource::kinds::registry::is_unstored(a0) }
fn resource_kinds_registry_kinds() -> &'static [Kind] { kagero::resource::kinds::registry::kinds() }
fn resource_kinds_registry_served() -> impl Iterator<Item = &'static Kind> { kagero::resource::kinds::registry::served() }
fn IncludeObject__Variants(v: IncludeObject) { [v, IncludeObject::None, IncludeObject::Metadata, IncludeObject::Object]; }
fn IncludeObject__Match(v: IncludeObject) { let (IncludeObject::None { .. } | IncludeObject::Metadata { .. } | IncludeObject::Object { .. }) = v; }
fn IncludeObject__parse(a0: &str) -> Option<IncludeObject> { <IncludeObject>::parse(a0) }
fn IncludeObject__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<IncludeObject>(); }
fn resource_kinds_table_column_definitions(a0: &KindInfo<'_>) -> Value { kagero::resource::kinds::table::column_definitions(a0) }
fn resource_kinds_table_duration(a0: i64) -> String { kagero::resource::kinds::table::duration(a0) }
fn resource_kinds_table_row(a0: &KindInfo<'_>, a1: &Value, a2: Timestamp, a3: IncludeObject) -> Value { kagero::resource::kinds::table::row(a0, a1, a2, a3) }
fn resource_plan_codec_decode(a0: &[u8], a1: Revision) -> result_Result<Value, serde_json_Error> { kagero::resource::plan::codec::decode(a0, a1) }
fn resource_plan_codec_encode(a0: &Value) -> Bytes { kagero::resource::plan::codec::encode(a0) }
fn resource_plan_codec_with_revision(a0: &Bytes, a1: Revision) -> Bytes { kagero::resource::plan::codec::with_revision(a0, a1) }
fn resource_plan_codec_write_start(a0: &mut Vec<u8>, a1: &[u8], a2: Revision) -> usize { kagero::resource::plan::codec::write_start(a0, a1, a2) }
fn resource_plan_codec_write_with_revision(a0: &mut Vec<u8>, a1: &[u8], a2: Revision) { kagero::resource::plan::codec::write_with_revision(a0, a1, a2) }
fn resource_plan_kind_limits_limited_prefix(a0: &resource_Request) -> Option<String> { kagero::resource::plan::kind_limits::limited_prefix(a0) }
fn resource_pod_certificate_carrier_restore_sources(a0: &mut Value) { kagero::resource::pod_certificate::carrier::restore_sources(a0) }
fn resource_pod_certificate_carrier_source(a0: &VolumeProjection) -> Option<pod_certificate_Source> { kagero::resource::pod_certificate::carrier::source(a0) }
fn resource_pod_certificate_carrier_sources(a0: &Pod) -> impl Iterator<Item = pod_certificate_Source> { kagero::resource::pod_certificate::carrier::sources(a0) }
fn MissingPermissions__Variants(v: MissingPermissions) { [v, MissingPermissions::Rules(any::<Vec<rbac_Rule>>()), MissingPermissions::TooManyRules]; }
fn MissingPermissions__Match(v: MissingPermissions) { let (MissingPermissions::Rules { .. } | MissingPermissions::TooManyRules { .. }) = v; }
fn MissingPermissions__text(a0: &MissingPermissions, a1: &User) -> String { <MissingPermissions>::text(a0, a1) }
fn MissingPermissions__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<MissingPermissions>(); }
fn resource_request_names_ALPHABET() { let _: *const &[u8] = const { &kagero::resource::request::names::ALPHABET }; }
fn NameError__Alias(v: NameError) { let _: Option<String> = v; }
fn names_Rule__Alias(v: names_Rule) { let _: fn(&str) -> NameError = v; }
fn resource_request_names_config_key_error(a0: &str) -> NameError { kagero::resource::request::names::config_key_error(a0) }
fn resource_request_names_dns_1035_label_error(a0: &str) -> NameError { kagero::resource::request::names::dns_1035_label_error(a0) }
fn resource_request_names_dns_label_error(a0: &str) -> NameError { kagero::resource::request::names::dns_label_error(a0) }
fn resource_request_names_dns_subdomain_error(a0: &str) -> NameError { kagero::resource::request::names::dns_subdomain_error(a0) }
fn resource_request_names_env_name_error(a0: &str) -> NameError { kagero::resource::request::names::env_name_error(a0) }
fn resource_request_names_generate(a0: &str, a1: &mut dyn RngCore) -> String { kagero::resource::request::names::generate(a0, a1) }
fn resource_request_names_ip_address_error(a0: &str) -> NameError { kagero::resource::request::names::ip_address_error(a0) }
fn resource_request_names_label_value_error(a0: &str) -> NameError { kagero::resource::request::names::label_value_error(a0) }
fn resource_request_names_node_name_error(a0: &str) -> NameError { kagero::resource::request::names::node_name_error(a0) }
fn resource_request_names_path_segment_error(a0: &str) -> NameError { kagero::resource::request::names::path_segment_error(a0) }
fn resource_request_names_port_name_error(a0: &str) -> NameError { kagero::resource::request::names::port_name_error(a0) }
fn resource_request_names_qualified_name_error(a0: &str) -> NameError { kagero::resource::request::names::qualified_name_error(a0) }
fn resource_request_names_uid(a0: &mut dyn RngCore) -> String { kagero::resource::request::names::uid(a0) }
fn resource_request_names_with_suffix(a0: &str, a1: &str) -> String { kagero::resource::request::names::with_suffix(a0, a1) }
fn resource_request_status_success(a0: &KindInfo<'_>, a1: &str, a2: Option<&str>) -> Bytes { kagero::resource::request::status::success(a0, a1, a2) }
fn resource_request_time_text(a0: Timestamp) -> String { kagero::resource::request::time::text(a0) }
fn resource_request_time_whole_second(a0: Timestamp) -> Timestamp { kagero::resource::request::time::whole_second(a0) }
fn Document__Fields(v: Document) { let _: Value = v.value; let _: Vec<String> = v.duplicates; let _: Vec<String> = v.duplicate_lines; }
fn Document__Literal(v: Document) { let _: Document = Document { value: any(), duplicates: any(), duplicate_lines: any() }; }
fn Document__duplicate_messages(a0: &Document) -> Vec<String> { <Document>::duplicate_messages(a0) }
fn Document__Traits() { fn has<U: ?Sized + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Document>(); }
fn DocumentError__Variants(v: DocumentError) { [v, DocumentError::Malformed(any::<String>()), DocumentError::LimitExceeded(any::<Exceeded>())]; }
fn DocumentError__Match(v: DocumentError) { let (DocumentError::Malformed { .. } | DocumentError::LimitExceeded { .. }) = v; }
fn DocumentError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<DocumentError>(); }
fn resource_schema_document_check(a0: &Value) -> result_Result<(), Exceeded> { kagero::resource::schema::document::check(a0) }
fn resource_schema_document_from_json(a0: &[u8]) -> result_Result<Document, DocumentError> { kagero::resource::schema::document::from_json(a0) }
fn resource_schema_document_from_json_part(a0: &[u8], a1: &SizeCounter) -> result_Result<Document, DocumentError> { kagero::resource::schema::document::from_json_part(a0, a1) }
fn resource_schema_document_from_yaml(a0: &[u8]) -> result_Result<Document, DocumentError> { kagero::resource::schema::document::from_yaml(a0) }
fn resource_schema_document_list_from_json(a0: &[u8]) -> result_Result<Document, DocumentError> { kagero::resource::schema::document::list_from_json(a0) }
fn resource_schema_json_ensure_object<'a>(a0: &'a mut Value, a1: &str) -> &'a mut Value { kagero::resource::schema::json::ensure_object(a0, a1) }
fn resource_schema_json_items(a0: &Value) -> &[Value] { kagero::resource::schema::json::items(a0) }
fn resource_schema_json_items_mut<'a>(a0: &'a mut Value, a1: &str) -> IterMut<'a, Value> { kagero::resource::schema::json::items_mut(a0, a1) }
fn resource_schema_json_memory_bytes(a0: &Value) -> usize { kagero::resource::schema::json::memory_bytes(a0) }
fn resource_schema_protobuf_CONTENT_TYPE() { let _: *const &str = const { &kagero::resource::schema::protobuf::CONTENT_TYPE }; }
fn DecodeError__Variants(v: DecodeError) { [v, DecodeError::NoEnvelope, DecodeError::Unsupported(any::<String>()), DecodeError::UnknownKind { api_version: any::<String>(), kind: any::<String>() }, DecodeError::Malformed { offset: any::<usize>(), reason: any::<&'static str>() }, DecodeError::LimitExceeded(any::<Exceeded>())]; }
fn DecodeError__Match(v: DecodeError) { let (DecodeError::NoEnvelope { .. } | DecodeError::Unsupported { .. } | DecodeError::UnknownKind { .. } | DecodeError::Malformed { .. } | DecodeError::LimitExceeded { .. }) = v; }
fn DecodeError__code(a0: &DecodeError) -> u16 { <DecodeError>::code(a0) }
fn DecodeError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<DecodeError>(); }
fn resource_schema_protobuf_decode(a0: &[u8]) -> result_Result<Value, DecodeError> { kagero::resource::schema::protobuf::decode(a0) }
fn resource_schema_prune_prune(a0: &mut Value, a1: &Type) { kagero::resource::schema::prune::prune(a0, a1) }
fn resource_schema_prune_zero_value(a0: &Type) -> Value { kagero::resource::schema::prune::zero_value(a0) }
fn quantity_Quantity__parse(a0: &str) -> result_Result<quantity_Quantity, QuantityError> { <quantity_Quantity>::parse(a0) }
fn quantity_Quantity__millis(a0: quantity_Quantity) -> u64 { <quantity_Quantity>::millis(a0) }
fn quantity_Quantity__value(a0: quantity_Quantity) -> u64 { <quantity_Quantity>::value(a0) }
fn quantity_Quantity__nanos(a0: quantity_Quantity) -> i128 { <quantity_Quantity>::nanos(a0) }
fn quantity_Quantity__divided_by(a0: quantity_Quantity, a1: quantity_Quantity) -> u64 { <quantity_Quantity>::divided_by(a0, a1) }
fn quantity_Quantity__from_units(a0: u64) -> quantity_Quantity { <quantity_Quantity>::from_units(a0) }
fn quantity_Quantity__from_millis(a0: u64) -> quantity_Quantity { <quantity_Quantity>::from_millis(a0) }
fn quantity_Quantity__from_nanos(a0: i128) -> quantity_Quantity { <quantity_Quantity>::from_nanos(a0) }
fn quantity_Quantity__plus(a0: quantity_Quantity, a1: quantity_Quantity) -> quantity_Quantity { <quantity_Quantity>::plus(a0, a1) }
fn quantity_Quantity__saturating_sub(a0: quantity_Quantity, a1: quantity_Quantity) -> quantity_Quantity { <quantity_Quantity>::saturating_sub(a0, a1) }
fn quantity_Quantity__ratio(a0: quantity_Quantity, a1: quantity_Quantity) -> f64 { <quantity_Quantity>::ratio(a0, a1) }
fn quantity_Quantity__format_decimal(a0: quantity_Quantity) -> String { <quantity_Quantity>::format_decimal(a0) }
fn quantity_Quantity__format_bytes(a0: quantity_Quantity) -> String { <quantity_Quantity>::format_bytes(a0) }
fn quantity_Quantity__canonical(a0: &str) -> Option<String> { <quantity_Quantity>::canonical(a0) }
fn quantity_Quantity__is_whole(a0: quantity_Quantity) -> bool { <quantity_Quantity>::is_whole(a0) }
fn quantity_Quantity__is_negative(a0: quantity_Quantity) -> bool { <quantity_Quantity>::is_negative(a0) }
fn quantity_Quantity__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<quantity_Quantity>(); }
fn QuantityError__Variants(v: QuantityError) { [v, QuantityError::Syntax, QuantityError::TooLong, QuantityError::Range]; }
fn QuantityError__Match(v: QuantityError) { let (QuantityError::Syntax { .. } | QuantityError::TooLong { .. } | QuantityError::Range { .. }) = v; }
fn QuantityError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<QuantityError>(); }
fn strict_Problem__Fields(v: strict_Problem) { let _: String = v.path; let _: String = v.message; let _: ProblemKind = v.kind; }
fn strict_Problem__Literal(v: strict_Problem) { let _: strict_Problem = strict_Problem { path: any(), message: any(), kind: any() }; }
fn strict_Problem__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<strict_Problem>(); }
fn ProblemKind__Variants(v: ProblemKind) { [v, ProblemKind::Unknown, ProblemKind::WrongType]; }
fn ProblemKind__Match(v: ProblemKind) { let (ProblemKind::Unknown { .. } | ProblemKind::WrongType { .. }) = v; }
fn ProblemKind__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<ProblemKind>(); }
fn resource_schema_strict_check(a0: &Value, a1: &Type) -> Vec<strict_Problem> { kagero::resource::schema::strict::check(a0, a1) }
fn resource_schema_strict_check_metadata(a0: &Value) -> Vec<strict_Problem> { kagero::resource::schema::strict::check_metadata(a0) }
fn resource_validate_autoscaler_autoscaler(a0: &Value, a1: &mut Causes) { kagero::resource::validate::autoscaler::autoscaler(a0, a1) }
fn resource_validate_ingress_CLASS_ANNOTATION() { let _: *const &str = const { &kagero::resource::validate::ingress::CLASS_ANNOTATION }; }
fn resource_validate_ingress_NGINX_PREFIX() { let _: *const &str = const { &kagero::resource::validate::ingress::NGINX_PREFIX }; }
fn resource_validate_ingress_SUPPORTED_NGINX_ANNOTATIONS() { let _: *const [&str; 56] = const { &kagero::resource::validate::ingress::SUPPORTED_NGINX_ANNOTATIONS }; }
fn resource_validate_ingress_access_rule_of_service(a0: &[u8]) -> Option<String> { kagero::resource::validate::ingress::access_rule_of_service(a0) }
fn resource_validate_ingress_ingress(a0: &Value, a1: &mut Causes) { kagero::resource::validate::ingress::ingress(a0, a1) }
fn resource_validate_ingress_is_unenforced_access_rule<'a>(a0: &str, a1: &str, a2: impl FnOnce(&str) -> Option<&'a str>) -> bool { kagero::resource::validate::ingress::is_unenforced_access_rule(a0, a1, a2) }
fn resource_validate_ingress_restricts_access(a0: &str, a1: &str) -> bool { kagero::resource::validate::ingress::restricts_access(a0, a1) }
fn resource_validate_ingress_suggests_restriction(a0: &str) -> bool { kagero::resource::validate::ingress::suggests_restriction(a0) }
fn resource_validate_priority_class_SYSTEM_CLASSES() { let _: *const [(&str, i32, &str); 2] = const { &kagero::resource::validate::priority_class::SYSTEM_CLASSES }; }
fn resource_validate_workload_daemon_set(a0: &Value, a1: &mut Causes) { kagero::resource::validate::workload::daemon_set(a0, a1) }
fn resource_validate_workload_replica_set(a0: &Value, a1: &mut Causes) { kagero::resource::validate::workload::replica_set(a0, a1) }
fn resource_validate_workload_stateful_set(a0: &Value, a1: &mut Causes) { kagero::resource::validate::workload::stateful_set(a0, a1) }
fn ProposalIds__Traits() { fn has<U: ?Sized + Clone + From<PeerId> + Debug + Send + Sync + Unpin>() {} has::<ProposalIds>(); }
fn file_File__Fields(v: file_File) { let _: Vec<(usize, Value)> = v.objects; let _: Vec<String> = v.duplicate_keys; }
fn file_File__Literal(v: file_File) { let _: file_File = file_File { objects: any(), duplicate_keys: any() }; }
fn file_File__Traits() { fn has<U: ?Sized + Default + Send + Sync + Unpin>() {} has::<file_File>(); }
fn actors_leader_manifests_file_parse(a0: &str, a1: &mut usize) -> result_Result<file_File, String> { kagero::actors::leader::manifests::file::parse(a0, a1) }
fn FetchError__Fields(v: FetchError) { let _: String = v.message; let _: Duration = v.retry_after; }
fn FetchError__Literal(v: FetchError) { let _: FetchError = FetchError { message: any(), retry_after: any() }; }
fn FetchError__Traits() { fn has<U: ?Sized + Clone + From<String> + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<FetchError>(); }
fn manifests_follow_Follower__Fields(v: manifests_follow_Follower) { let _: Repository = v.repository; let _: Recipient<GetView> = v.reader; let _: Admission = v.admission; let _: WorkerThreads = v.workers; }
fn manifests_follow_Follower__Literal(v: manifests_follow_Follower) { let _: manifests_follow_Follower = manifests_follow_Follower { repository: any(), reader: any(), admission: any(), workers: any() }; }
fn manifests_follow_Follower__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<manifests_follow_Follower>(); }
fn Repository__Fields(v: Repository) { let _: Rc<dyn follow_Source> = v.source; let _: Duration = v.interval; }
fn Repository__Literal(v: Repository) { let _: Repository = Repository { source: any(), interval: any() }; }
fn Repository__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<Repository>(); }
fn follow_Source__name<This>(a0: &This) -> String where This: follow_Source { <This as follow_Source>::name(a0) }
fn follow_Source__fetch<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = result_Result<Arc<Tree>, FetchError>> + 'async_trait>> where This: follow_Source, This: 'async_trait, 'life0: 'async_trait { <This as follow_Source>::fetch(a0) }
fn follow_Source__Impl() { struct Own<T>(T); impl<This> follow_Source for Own<(This,)> { fn name(self: &Self) -> String { any() } fn fetch<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = result_Result<Arc<Tree>, FetchError>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } } }
fn follow_Source__Dyn(_: &dyn follow_Source) {}
fn actors_leader_manifests_record_PATH() { let _: *const &str = const { &kagero::actors::leader::manifests::record::PATH }; }
fn actors_leader_manifests_record_PAUSED() { let _: *const &str = const { &kagero::actors::leader::manifests::record::PAUSED }; }
fn record_Record__Fields(v: record_Record) { let _: String = v.source; let _: String = v.commit; let _: String = v.time; let _: usize = v.objects; let _: Vec<String> = v.skipped; let _: Vec<String> = v.kept; let _: Vec<String> = v.warnings; let _: String = v.problem; let _: bool = v.paused; let _: Vec<Folder> = v.folders; let _: Vec<String> = v.withheld; let _: bool = v.do_only_folders_fail; let _: Option<Images> = v.images; let _: Mode = v.mode; let _: String = v.path_hashes; }
fn record_Record__Literal(v: record_Record) { let _: record_Record = record_Record { source: any(), commit: any(), time: any(), objects: any(), skipped: any(), kept: any(), warnings: any(), problem: any(), paused: any(), folders: any(), withheld: any(), do_only_folders_fail: any(), images: any(), mode: any(), path_hashes: any() }; }
fn record_Record__of(a0: &Value) -> record_Record { <record_Record>::of(a0) }
fn record_Record__summary(a0: &record_Record) -> String { <record_Record>::summary(a0) }
fn record_Record__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<record_Record>(); }
fn record_Record__Traits1<'de>() where record_Record: Default { fn has<'de>() where record_Record: Deserialize<'de>, record_Record: Default {} has(); }
fn Contents__Fields(v: Contents) { let _: Set = v.set; let _: Vec<String> = v.manifests; let _: Vec<String> = v.skipped; }
fn Contents__Literal(v: Contents) { let _: Contents = Contents { set: any(), manifests: any(), skipped: any() }; }
fn Contents__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Contents>(); }
fn Tree__Fields(v: Tree) { let _: String = v.commit; let _: BTreeMap<String, Vec<u8>> = v.files; let _: Vec<String> = v.unread; }
fn Tree__Literal(v: Tree) { let _: Tree = Tree { commit: any(), files: any(), unread: any() }; }
fn Tree__parse(a0: &Tree, a1: Option<&ClusterSecret>) -> result_Result<Contents, String> { <Tree>::parse(a0, a1) }
fn Tree__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Send + Sync + Unpin>() {} has::<Tree>(); }
fn actors_leader_manifests_tree_opened(a0: Value, a1: Option<&ClusterSecret>) -> result_Result<Value, String> { kagero::actors::leader::manifests::tree::opened(a0, a1) }
fn FindApiAddresses__Literal(v: FindApiAddresses) { let _: FindApiAddresses = FindApiAddresses; }
fn FindApiAddresses__Traits() { fn has<U: ?Sized + actix_Message<Result = Vec<String>> + Send + Sync + Unpin>() {} has::<FindApiAddresses>(); }
fn FindReplicas__Literal(v: FindReplicas) { let _: FindReplicas = FindReplicas; }
fn FindReplicas__Traits() { fn has<U: ?Sized + actix_Message<Result = Vec<String>> + Send + Sync + Unpin>() {} has::<FindReplicas>(); }
fn RestoreState__new(a0: Archive, a1: Recipient<StartEpoch>, a2: Rc<dyn Clock>) -> RestoreState { <RestoreState>::new(a0, a1, a2) }
fn RestoreState__without_archive(a0: Recipient<StartEpoch>, a1: Rc<dyn Clock>) -> RestoreState { <RestoreState>::without_archive(a0, a1) }
fn RestoreState__with_cloud(a0: RestoreState, a1: Rc<dyn Cloud>) -> RestoreState { <RestoreState>::with_cloud(a0, a1) }
fn RestoreState__Traits() { fn has<U: ?Sized + Unpin>() {} has::<RestoreState>(); }
fn BeginStop__Literal(v: BeginStop) { let _: BeginStop = BeginStop; }
fn BeginStop__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<BeginStop>(); }
fn GetStanding__Literal(v: GetStanding) { let _: GetStanding = GetStanding; }
fn GetStanding__Traits() { fn has<U: ?Sized + actix_Message<Result = standing_Standing> + Send + Sync + Unpin>() {} has::<GetStanding>(); }
fn LeaderSnapshot__Fields(v: LeaderSnapshot) { let _: ClusterId = v.cluster; let _: Index = v.index; let _: Term = v.term; let _: store_Snapshot = v.snapshot; let _: Arc<BTreeMap<PeerId, Bytes>> = v.contacts; }
fn LeaderSnapshot__Literal(v: LeaderSnapshot) { let _: LeaderSnapshot = LeaderSnapshot { cluster: any(), index: any(), term: any(), snapshot: any(), contacts: any() }; }
fn LeaderSnapshot__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<LeaderSnapshot>(); }
fn TakeSnapshot__Literal(v: TakeSnapshot) { let _: TakeSnapshot = TakeSnapshot; }
fn TakeSnapshot__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<LeaderSnapshot>> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<TakeSnapshot>(); }
fn GetRaftSummary__Literal(v: GetRaftSummary) { let _: GetRaftSummary = GetRaftSummary; }
fn GetRaftSummary__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<RaftSummary>> + Debug + Send + Sync + Unpin>() {} has::<GetRaftSummary>(); }
fn StopElections__Fields(v: StopElections) { let _: ClusterId = v.0; }
fn StopElections__Literal(v: StopElections) { let _: StopElections = StopElections(any()); }
fn StopElections__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<StopElections>(); }
async fn actors_raft_peer_snapshot_encode(a0: store_Snapshot) -> Bytes { kagero::actors::raft::peer::snapshot::encode(a0).await }
fn CopyState__Literal(v: CopyState) { let _: CopyState = CopyState; }
fn CopyState__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<StateCopy>> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<CopyState>(); }
fn LastState__Fields(v: LastState) { let _: StateCopy = v.committed; let _: StateCopy = v.whole_log; }
fn LastState__Literal(v: LastState) { let _: LastState = LastState { committed: any(), whole_log: any() }; }
fn LastState__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<LastState>(); }
fn Retire__Literal(v: Retire) { let _: Retire = Retire; }
fn Retire__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<LastState>> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<Retire>(); }
fn StateCopy__Fields(v: StateCopy) { let _: ClusterId = v.cluster; let _: Index = v.index; let _: Term = v.term; let _: store_Snapshot = v.snapshot; }
fn StateCopy__Literal(v: StateCopy) { let _: StateCopy = StateCopy { cluster: any(), index: any(), term: any(), snapshot: any() }; }
fn StateCopy__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<StateCopy>(); }
fn TransferLeadership__Fields(v: TransferLeadership) { let _: PeerId = v.0; }
fn TransferLeadership__Literal(v: TransferLeadership) { let _: TransferLeadership = TransferLeadership(any()); }
fn TransferLeadership__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<TransferLeadership>(); }
async fn actors_worker_agent_public_addresses_follow(a0: Option<Vec<IpAddr>>, a1: Rc<dyn Cloud>, a2: Addr<NodeAgent>) { kagero::actors::worker::agent::public_addresses::follow(a0, a1, a2).await }
fn PullPort__new(a0: Rc<dyn Network>, a1: impl Fn(Box<dyn Listener>) + 'static) -> PullPort { <PullPort>::new(a0, a1) }
fn PullPort__Traits() { fn has<U: ?Sized + Unpin>() {} has::<PullPort>(); }
fn UsePullPort__Fields(v: UsePullPort) { let _: OnLane<PullPort> = v.0; }
fn UsePullPort__Literal(v: UsePullPort) { let _: UsePullPort = UsePullPort(any()); }
fn UsePullPort__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<UsePullPort>(); }
fn IsDrained__Literal(v: IsDrained) { let _: IsDrained = IsDrained; }
fn IsDrained__Traits() { fn has<U: ?Sized + actix_Message<Result = bool> + Send + Sync + Unpin>() {} has::<IsDrained>(); }
fn resource_discovery_openapi_custom_described_document(a0: &[custom_Resource], a1: &dyn Fn(&mut Value)) -> String { kagero::resource::discovery::openapi::custom::described_document(a0, a1) }
fn resource_discovery_openapi_custom_document(a0: &[custom_Resource]) -> String { kagero::resource::discovery::openapi::custom::document(a0) }
fn resource_discovery_openapi_custom_index_entries(a0: &[custom_Resource]) -> Map<String, Value> { kagero::resource::discovery::openapi::custom::index_entries(a0) }
fn resource_discovery_openapi_v2_HASH_BYTES() { let _: *const usize = const { &kagero::resource::discovery::openapi::v2::HASH_BYTES }; }
fn resource_discovery_openapi_v2_document_with_hash_prefix(a0: &[openapi_Served<'_>], a1: &[custom_Resource], a2: bool) -> Vec<u8> { kagero::resource::discovery::openapi::v2::document_with_hash_prefix(a0, a1, a2) }
fn Scalars__Variants(v: Scalars) { [v, Scalars::Typed, Scalars::Text]; }
fn Scalars__Match(v: Scalars) { let (Scalars::Typed { .. } | Scalars::Text { .. }) = v; }
fn Scalars__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Scalars>(); }
fn resource_schema_document_yaml_boolean(a0: &str) -> Option<bool> { kagero::resource::schema::document::yaml::boolean(a0) }
fn resource_schema_document_yaml_decode(a0: &[u8]) -> result_Result<Cow<'_, str>, DocumentError> { kagero::resource::schema::document::yaml::decode(a0) }
fn resource_schema_document_yaml_documents(a0: &str, a1: Scalars) -> Vec<result_Result<Document, DocumentError>> { kagero::resource::schema::document::yaml::documents(a0, a1) }
fn resource_schema_document_yaml_documents_within(a0: &str, a1: Scalars, a2: &mut usize) -> Vec<result_Result<Document, DocumentError>> { kagero::resource::schema::document::yaml::documents_within(a0, a1, a2) }
fn resource_schema_document_yaml_file(a0: &str, a1: Scalars) -> result_Result<Document, DocumentError> { kagero::resource::schema::document::yaml::file(a0, a1) }
fn resource_validate_ingress_patterns_is_pattern(a0: &str, a1: &str, a2: Option<&str>, a3: bool) -> bool { kagero::resource::validate::ingress::patterns::is_pattern(a0, a1, a2, a3) }
fn resource_validate_ingress_patterns_path_problem(a0: &str, a1: Option<&str>) -> Option<String> { kagero::resource::validate::ingress::patterns::path_problem(a0, a1) }
fn resource_validate_ingress_patterns_split_look_ahead(a0: &str) -> Option<(String, String)> { kagero::resource::validate::ingress::patterns::split_look_ahead(a0) }
fn BadValue__Fields(v: BadValue) { let _: String = v.key; let _: String = v.cause; let _: bool = v.closes; let _: &'static str = v.consequence; }
fn BadValue__Literal(v: BadValue) { let _: BadValue = BadValue { key: any(), cause: any(), closes: any(), consequence: any() }; }
fn BadValue__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<BadValue>(); }
fn Dialect__Fields(v: Dialect) { let _: &'static str = v.prefix; let _: &'static [served_Served] = v.annotations; }
fn Dialect__Literal(v: Dialect) { let _: Dialect = Dialect { prefix: any(), annotations: any() }; }
fn Dialect__find(a0: &Dialect, a1: &str) -> Option<&'static served_Served> { <Dialect>::find(a0, a1) }
fn Dialect__read<'a>(a0: &'static Dialect, a1: impl IntoIterator<Item = (&'a str, &'a str)>) -> Values<'a> { <Dialect>::read(a0, a1) }
fn Dialect__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Dialect>(); }
fn resource_validate_ingress_served_NGINX() { let _: *const Dialect = const { &kagero::resource::validate::ingress::served::NGINX }; }
fn served_Served__Fields(v: served_Served) { let _: &'static str = v.name; let _: Syntax = v.syntax; let _: &'static str = v.default; let _: &'static str = v.effect; let _: bool = v.is_vital; }
fn served_Served__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<served_Served>(); }
fn resource_validate_ingress_served_TRAEFIK_SERVICE() { let _: *const Dialect = const { &kagero::resource::validate::ingress::served::TRAEFIK_SERVICE }; }
fn Values__Fields<'a>(v: Values<'a>) { let _: Vec<BadValue> = v.bad; }
fn Values__text<'a>(a0: &Values<'a>, a1: &str) -> Option<&'a str> { <Values<'a>>::text(a0, a1) }
fn Values__flag<'a>(a0: &Values<'a>, a1: &str) -> Option<bool> { <Values<'a>>::flag(a0, a1) }
fn Values__is_true<'a>(a0: &Values<'a>, a1: &str) -> bool { <Values<'a>>::is_true(a0, a1) }
fn Values__parsed<'a, T>(a0: &Values<'a>, a1: &str) -> Option<T> where T: FromStr { <Values<'a>>::parsed::<T>(a0, a1) }
fn Values__has_any<'a>(a0: &Values<'a>, a1: &str) -> bool { <Values<'a>>::has_any(a0, a1) }
fn Values__Traits<'a>() where  { fn has<'a>() where Values<'a>: Send + Sync + Unpin,  {} has(); }
fn Syntax__Variants(v: Syntax) { [v, Syntax::Attribute, Syntax::Flag, Syntax::Line, Syntax::Location, Syntax::Names, Syntax::Number(any::<i64>(), any::<i64>()), Syntax::OneOf(any::<&'static [&'static str]>()), Syntax::Origins, Syntax::Path, Syntax::Pattern, Syntax::Ranges, Syntax::Seconds, Syntax::SetHeaders, Syntax::Size, Syntax::Template, Syntax::Token, Syntax::Url]; }
fn Syntax__Match(v: Syntax) { let (Syntax::Attribute { .. } | Syntax::Flag { .. } | Syntax::Line { .. } | Syntax::Location { .. } | Syntax::Names { .. } | Syntax::Number { .. } | Syntax::OneOf { .. } | Syntax::Origins { .. } | Syntax::Path { .. } | Syntax::Pattern { .. } | Syntax::Ranges { .. } | Syntax::Seconds { .. } | Syntax::SetHeaders { .. } | Syntax::Size { .. } | Syntax::Template { .. } | Syntax::Token { .. } | Syntax::Url { .. }) = v; }
fn Syntax__Traits() { fn has<U: ?Sized + Clone + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<Syntax>(); }
fn resource_validate_ingress_syntax_VARIABLES() { let _: *const [&str; 15] = const { &kagero::resource::validate::ingress::syntax::VARIABLES }; }
fn resource_validate_ingress_syntax_is_origin(a0: &str) -> bool { kagero::resource::validate::ingress::syntax::is_origin(a0) }
fn resource_validate_ingress_syntax_list_items(a0: &str) -> impl Iterator<Item = &str> { kagero::resource::validate::ingress::syntax::list_items(a0) }
fn resource_validate_ingress_syntax_parse_seconds(a0: &str) -> Option<u64> { kagero::resource::validate::ingress::syntax::parse_seconds(a0) }
fn resource_validate_ingress_syntax_parse_set_headers(a0: &str) -> Option<Vec<(&str, &str)>> { kagero::resource::validate::ingress::syntax::parse_set_headers(a0) }
fn resource_validate_ingress_syntax_parse_size(a0: &str) -> Option<u64> { kagero::resource::validate::ingress::syntax::parse_size(a0) }
fn dev_DevArgs__Field_nodes() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: usize = v.nodes; }
fn dev_DevArgs__Field_containers() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: _ = v.containers; }
fn dev_DevArgs__Field_kubeconfig() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: Option<PathBuf> = v.kubeconfig; }
fn dev_DevArgs__Field_ingress_trusted_proxies() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: Vec<String> = v.ingress_trusted_proxies; }
fn dev_DevArgs__Field_manifests() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: Option<PathBuf> = v.manifests; }
fn dev_DevArgs__Field_following() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: _ = v.following; }
fn dev_DevArgs__Field_log() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }); let _: String = v.log; }
fn dev_DevArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() })); }
fn demo_DemoArgs__Field_pods() { let v = (match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() }); let _: u16 = v.pods; }
fn demo_DemoArgs__Field_nodes() { let v = (match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() }); let _: usize = v.nodes; }
fn demo_DemoArgs__Field_containers() { let v = (match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() }); let _: _ = v.containers; }
fn demo_DemoArgs__Field_image() { let v = (match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() }); let _: Option<String> = v.image; }
fn demo_DemoArgs__Field_deadline() { let v = (match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() }); let _: u64 = v.deadline; }
fn demo_DemoArgs__Field_log() { let v = (match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() }); let _: String = v.log; }
fn demo_DemoArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Demo { 0: v, .. } => v, _ => any() })); }
async fn SealArgs__execute(a0: SealArgs) -> anyhow_Result<()> { <SealArgs>::execute(a0).await }
fn SealArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<SealArgs>(); }
fn issue_KubeconfigArgs__Field_user() { let v = (match any() { cli_Command::Kubeconfig { 0: v, .. } => v, _ => any() }); let _: Option<String> = v.user; }
fn issue_KubeconfigArgs__Field_secret() { let v = (match any() { cli_Command::Kubeconfig { 0: v, .. } => v, _ => any() }); let _: SecretSource = v.secret; }
fn issue_KubeconfigArgs__Field_server() { let v = (match any() { cli_Command::Kubeconfig { 0: v, .. } => v, _ => any() }); let _: String = v.server; }
fn issue_KubeconfigArgs__Field_groups() { let v = (match any() { cli_Command::Kubeconfig { 0: v, .. } => v, _ => any() }); let _: Vec<String> = v.groups; }
fn issue_KubeconfigArgs__Field_validity() { let v = (match any() { cli_Command::Kubeconfig { 0: v, .. } => v, _ => any() }); let _: Duration = v.validity; }
fn issue_KubeconfigArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Kubeconfig { 0: v, .. } => v, _ => any() })); }
fn issue_TokenArgs__Field_name() { let v = (match any() { cli_Command::Token { 0: v, .. } => v, _ => any() }); let _: String = v.name; }
fn issue_TokenArgs__Field_nodes() { let v = (match any() { cli_Command::Token { 0: v, .. } => v, _ => any() }); let _: Vec<String> = v.nodes; }
fn issue_TokenArgs__Field_labels() { let v = (match any() { cli_Command::Token { 0: v, .. } => v, _ => any() }); let _: Vec<(String, String)> = v.labels; }
fn issue_TokenArgs__Field_serve_ingresses() { let v = (match any() { cli_Command::Token { 0: v, .. } => v, _ => any() }); let _: bool = v.serve_ingresses; }
fn issue_TokenArgs__Field_validity() { let v = (match any() { cli_Command::Token { 0: v, .. } => v, _ => any() }); let _: Option<Duration> = v.validity; }
fn issue_TokenArgs__Field_secret() { let v = (match any() { cli_Command::Token { 0: v, .. } => v, _ => any() }); let _: SecretSource = v.secret; }
fn issue_TokenArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Token { 0: v, .. } => v, _ => any() })); }
fn RevokeArgs__Fields(v: RevokeArgs) { let _: revoke_Subject = v.whose; let _: ApiChoice = v.cluster; }
fn RevokeArgs__Literal(v: RevokeArgs) { let _: RevokeArgs = RevokeArgs { whose: any(), cluster: any() }; }
async fn RevokeArgs__execute(a0: RevokeArgs) -> anyhow_Result<()> { <RevokeArgs>::execute(a0).await }
fn RevokeArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin + DerefMut + Deref<Target = ApiChoice>>() {} has::<RevokeArgs>(); }
fn StatusArgs__Fields(v: StatusArgs) { let _: ClusterChoice = v.cluster; let _: OutputFormat = v.output; let _: bool = v.cost; }
fn StatusArgs__Literal(v: StatusArgs) { let _: StatusArgs = StatusArgs { cluster: any(), output: any(), cost: any() }; }
async fn StatusArgs__execute(a0: StatusArgs) -> anyhow_Result<()> { <StatusArgs>::execute(a0).await }
fn StatusArgs__choose_cluster(a0: &mut StatusArgs, a1: &ArgMatches) -> result_Result<(), clap_Error> { <StatusArgs>::choose_cluster(a0, a1) }
fn StatusArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin + DerefMut + Deref<Target = ClusterChoice>>() {} has::<StatusArgs>(); }
fn UiArgs__Fields(v: UiArgs) { let _: ClusterChoice = v.cluster; }
async fn UiArgs__execute(a0: UiArgs) -> anyhow_Result<()> { <UiArgs>::execute(a0).await }
fn UiArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<UiArgs>(); }
fn TenantArgs__Fields(v: TenantArgs) { let _: ClusterChoice = v.cluster; }
async fn TenantArgs__execute(a0: TenantArgs, a1: &dyn kagero_tenant_Program) -> anyhow_Result<()> { <TenantArgs>::execute(a0, a1).await }
fn TenantArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<TenantArgs>(); }
fn EvictArgs__Fields(v: EvictArgs) { let _: String = v.node; let _: Duration = v.within; let _: ApiChoice = v.cluster; let _: OutputFormat = v.output; }
fn EvictArgs__Literal(v: EvictArgs) { let _: EvictArgs = EvictArgs { node: any(), within: any(), cluster: any(), output: any() }; }
async fn EvictArgs__execute(a0: EvictArgs) -> anyhow_Result<()> { <EvictArgs>::execute(a0).await }
fn EvictArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin + DerefMut + Deref<Target = ApiChoice>>() {} has::<EvictArgs>(); }
fn RollArgs__Fields(v: RollArgs) { let _: String = v.command; let _: Vec<String> = v.nodes; let _: bool = v.drain; let _: bool = v.no_drain; let _: ApiChoice = v.cluster; }
fn RollArgs__Literal(v: RollArgs) { let _: RollArgs = RollArgs { command: any(), nodes: any(), drain: any(), no_drain: any(), cluster: any() }; }
async fn RollArgs__execute(a0: RollArgs) -> anyhow_Result<()> { <RollArgs>::execute(a0).await }
fn RollArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin + DerefMut + Deref<Target = ApiChoice>>() {} has::<RollArgs>(); }
fn image_ImageArgs__Field_image_dir() { let v = (match any() { cli_Command::Image { 0: v, .. } => v, _ => any() }); let _: PathBuf = v.image_dir; }
fn image_ImageArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Image { 0: v, .. } => v, _ => any() })); }
fn RecoverArgs__Fields(v: RecoverArgs) { let _: ApiChoice = v.cluster; let _: Vec<String> = v.dead; let _: bool = v.yes; let _: bool = v.dry_run; let _: OutputFormat = v.output; }
fn RecoverArgs__Literal(v: RecoverArgs) { let _: RecoverArgs = RecoverArgs { cluster: any(), dead: any(), yes: any(), dry_run: any(), output: any() }; }
fn RecoverArgs__check(a0: &RecoverArgs) -> result_Result<(), String> { <RecoverArgs>::check(a0) }
async fn RecoverArgs__execute(a0: RecoverArgs) -> anyhow_Result<()> { <RecoverArgs>::execute(a0).await }
fn RecoverArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin + DerefMut + Deref<Target = ApiChoice>>() {} has::<RecoverArgs>(); }
fn BackupArgs__Fields(v: BackupArgs) { let _: BackupCommand = v.command; let _: ClusterChoice = v.cluster; let _: Duration = v.timeout; let _: OutputFormat = v.output; }
fn BackupArgs__Literal(v: BackupArgs) { let _: BackupArgs = BackupArgs { command: any(), cluster: any(), timeout: any(), output: any() }; }
async fn BackupArgs__execute(a0: BackupArgs) -> anyhow_Result<()> { <BackupArgs>::execute(a0).await }
fn BackupArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<BackupArgs>(); }
fn ComposeArgs__Fields(v: ComposeArgs) { let _: ClusterChoice = v.cluster; }
async fn ComposeArgs__execute(a0: ComposeArgs) -> anyhow_Result<()> { <ComposeArgs>::execute(a0).await }
fn ComposeArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<ComposeArgs>(); }
fn BatchArgs__choose_cluster(a0: &mut BatchArgs, a1: &ArgMatches) -> result_Result<(), clap_Error> { <BatchArgs>::choose_cluster(a0, a1) }
async fn BatchArgs__execute(a0: BatchArgs) -> result_Result<(), BatchError> { <BatchArgs>::execute(a0).await }
fn BatchArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<BatchArgs>(); }
fn doctor_DoctorArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has(({ fn inner<U>(_: &Box<U>) -> U { any() } inner(&(match any() { cli_Command::Doctor { 0: v, .. } => v, _ => any() })) })); }
fn reset_ResetArgs__Field_data_dir() { let v = (match any() { cli_Command::Reset { 0: v, .. } => v, _ => any() }); let _: Option<PathBuf> = v.data_dir; }
fn reset_ResetArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Reset { 0: v, .. } => v, _ => any() })); }
fn uninstall_UninstallArgs__Field_yes() { let v = (match any() { cli_Command::Uninstall { 0: v, .. } => v, _ => any() }); let _: bool = v.yes; }
fn uninstall_UninstallArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Uninstall { 0: v, .. } => v, _ => any() })); }
fn inside_HelperArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Helper { 0: v, .. } => v, _ => any() })); }
fn RotateArgs__Fields(v: RotateArgs) { let _: SecretSource = v.secret; let _: String = v.api; let _: bool = v.finish; }
fn RotateArgs__Literal(v: RotateArgs) { let _: RotateArgs = RotateArgs { secret: any(), api: any(), finish: any() }; }
async fn RotateArgs__execute(a0: RotateArgs) -> anyhow_Result<()> { <RotateArgs>::execute(a0).await }
fn RotateArgs__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Debug + Send + Sync + Unpin>() {} has::<RotateArgs>(); }
fn quorum_VoteResult__Traits() { fn has<U: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>(_: U) {} has(<Configuration>::tally(any(), any())); }
fn Observer__on_response<This>(a0: &This, a1: u16, a2: Duration) where This: Observer { <This as Observer>::on_response(a0, a1, a2) }
fn Observer__Impl() { struct Own<T>(T); impl<This> Observer for Own<(This,)> where Self: Debug + Send + Sync { fn on_response(self: &Self, _: u16, _: Duration) { any() } } }
fn Observer__Dyn(_: &dyn Observer) {}
fn Observer__Supertraits<This: Observer>() { fn has<U: Debug + Send + Sync>() {} has::<This>(); }
fn kagero_epochs_recovery_Dependencies__Fields(v: kagero_epochs_recovery_Dependencies) { let _: PeerId = v.id; let _: Contact = v.contact; let _: Vec<String> = v.seeds; let _: Addr<RaftPeer> = v.peer; let _: Recipient<GetCurrentLeader> = v.leader_session; let _: Addr<Joiner> = v.joiner; let _: Addr<RpcClient> = v.rpc_client; let _: Option<ArchiveOwner> = v.archive_owner; let _: watch_Receiver<Option<ClusterView>> = v.cluster_view; let _: Rc<dyn Clock> = v.clock; let _: Entropy = v.entropy; let _: Rc<dyn Cloud> = v.cloud; let _: bool = v.unattended; }
fn kagero_epochs_recovery_Dependencies__Literal(v: kagero_epochs_recovery_Dependencies) { let _: kagero_epochs_recovery_Dependencies = kagero_epochs_recovery_Dependencies { id: any(), contact: any(), seeds: any(), peer: any(), leader_session: any(), joiner: any(), rpc_client: any(), archive_owner: any(), cluster_view: any(), clock: any(), entropy: any(), cloud: any(), unattended: any() }; }
fn kagero_epochs_recovery_Dependencies__Traits() { fn has<U: ?Sized + Clone + Unpin>() {} has::<kagero_epochs_recovery_Dependencies>(); }
fn Blobs__Fields(v: Blobs) { let _: PathBuf = v.0; }
fn Blobs__Literal(v: Blobs) { let _: Blobs = Blobs(any()); }
fn Blobs__read(a0: &Blobs, a1: &Digest, a2: u64, a3: u64) -> io_Result<(u64, Vec<u8>)> { <Blobs>::read(a0, a1, a2, a3) }
fn Blobs__renew(a0: &Blobs, a1: &Digest, a2: SystemTime) -> io_Result<u64> { <Blobs>::renew(a0, a1, a2) }
fn Blobs__begin(a0: &Blobs, a1: u64) -> io_Result<()> { <Blobs>::begin(a0, a1) }
fn Blobs__append(a0: &Blobs, a1: u64, a2: &[u8]) -> io_Result<u64> { <Blobs>::append(a0, a1, a2) }
fn Blobs__finish(a0: &Blobs, a1: u64, a2: &Digest) -> io_Result<()> { <Blobs>::finish(a0, a1, a2) }
fn Blobs__cancel(a0: &Blobs, a1: u64) -> io_Result<()> { <Blobs>::cancel(a0, a1) }
fn Blobs__list(a0: &Blobs) -> Vec<Digest> { <Blobs>::list(a0) }
fn Blobs__sweep(a0: &Blobs, a1: &[Digest], a2: SystemTime) -> io_Result<()> { <Blobs>::sweep(a0, a1, a2) }
fn Blobs__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Blobs>(); }
fn Digest__of(a0: &[u8]) -> Digest { <Digest>::of(a0) }
fn Digest__hex<'this>(a0: &'this Digest) -> &'this str { <Digest>::hex(a0) }
fn Digest__as_str<'this>(a0: &'this Digest) -> &'this str { <Digest>::as_str(a0) }
fn Digest__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + Ord + PartialEq + PartialOrd + TryFrom<String, Error = DigestError> + Debug + Display + Send + Sync + Unpin + FromStr<Err = DigestError>>() {} has::<Digest>(); }
fn Digest__Traits1() { fn has<U: ?Sized + From<Digest>>() {} has::<String>(); }
fn ClusterSecret__parse(a0: &str) -> result_Result<ClusterSecret, SecretError> { <ClusterSecret>::parse(a0) }
fn ClusterSecret__has_byte_order_mark(a0: &ClusterSecret) -> bool { <ClusterSecret>::has_byte_order_mark(a0) }
fn ClusterSecret__generate(a0: [u8; 32]) -> String { <ClusterSecret>::generate(a0) }
fn ClusterSecret__derive(a0: &ClusterSecret, a1: &str) -> [u8; 32] { <ClusterSecret>::derive(a0, a1) }
fn ClusterSecret__derive_all(a0: &ClusterSecret, a1: &str) -> Vec<[u8; 32]> { <ClusterSecret>::derive_all(a0, a1) }
fn ClusterSecret__fingerprint(a0: &ClusterSecret) -> String { <ClusterSecret>::fingerprint(a0) }
fn ClusterSecret__split(a0: &ClusterSecret) -> Vec<ClusterSecret> { <ClusterSecret>::split(a0) }
fn ClusterSecret__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<ClusterSecret>(); }
fn Api__get<'life0, 'life1, 'life2, 'life3, 'async_trait, This>(a0: &'life0 This, a1: &'life1 ResourceName, a2: &'life2 str, a3: &'life3 str) -> Pin<Box<dyn Future<Output = result_Result<Option<Value>, resource_Status>> + 'async_trait>> where This: Api, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait, 'life3: 'async_trait { <This as Api>::get(a0, a1, a2, a3) }
fn Api__list<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 ResourceName, a2: &'life2 str) -> Pin<Box<dyn Future<Output = result_Result<Vec<Value>, resource_Status>> + 'async_trait>> where This: Api, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as Api>::list(a0, a1, a2) }
fn Api__find_kind<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str, a2: &'life2 str) -> Pin<Box<dyn Future<Output = result_Result<Vec<kagero_apply_Resource>, resource_Status>> + 'async_trait>> where This: Api, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as Api>::find_kind(a0, a1, a2) }
fn Api__write<'life0, 'async_trait, This>(a0: &'life0 This, a1: resource_Request) -> Pin<Box<dyn Future<Output = result_Result<Written, resource_Status>> + 'async_trait>> where This: Api, This: 'async_trait, 'life0: 'async_trait { <This as Api>::write(a0, a1) }
fn Api__Impl() { struct Own<T>(T); impl<This> Api for Own<(This,)> { fn get<'life0, 'life1, 'life2, 'life3, 'async_trait>(self: &'life0 Self, _: &'life1 ResourceName, _: &'life2 str, _: &'life3 str) -> Pin<Box<dyn Future<Output = result_Result<Option<Value>, resource_Status>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait, 'life3: 'async_trait { any() } fn list<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 ResourceName, _: &'life2 str) -> Pin<Box<dyn Future<Output = result_Result<Vec<Value>, resource_Status>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn find_kind<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: &'life2 str) -> Pin<Box<dyn Future<Output = result_Result<Vec<kagero_apply_Resource>, resource_Status>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } fn write<'life0, 'async_trait>(self: &'life0 Self, _: resource_Request) -> Pin<Box<dyn Future<Output = result_Result<Written, resource_Status>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } } }
fn Api__Dyn(_: &dyn Api) {}
fn jobs_Shell__run<'life0, 'life1, 'life2, 'async_trait, This>(a0: &'life0 This, a1: &'life1 Value, a2: Vec<String>, a3: Vec<u8>, a4: &'life2 mut Output) -> Pin<Box<dyn Future<Output = result_Result<i32, String>> + 'async_trait>> where This: jobs_Shell, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { <This as jobs_Shell>::run(a0, a1, a2, a3, a4) }
fn jobs_Shell__Impl() { struct Own<T>(T); impl<This> jobs_Shell for Own<(This,)> { fn run<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 Value, _: Vec<String>, _: Vec<u8>, _: &'life2 mut Output) -> Pin<Box<dyn Future<Output = result_Result<i32, String>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() } } }
fn jobs_Shell__Dyn(_: &dyn jobs_Shell) {}
fn secret_SecretArgs__Field_secret() { let v = any::<RunArgs>().secret; let _: Option<SecretSource> = v.secret; }
fn secret_SecretArgs__Field_token() { let v = any::<RunArgs>().secret; let _: Option<PathBuf> = v.token; }
fn secret_SecretArgs__Field_audit() { let v = any::<RunArgs>().secret; let _: _ = v.audit; }
fn secret_SecretArgs__Field_open_snapshots() { let v = any::<RunArgs>().secret; let _: bool = v.open_snapshots; }
fn secret_SecretArgs__Field_insecure_listen() { let v = any::<RunArgs>().secret; let _: bool = v.insecure_listen; }
fn secret_SecretArgs__Field_login() { let v = any::<RunArgs>().secret; let _: _ = v.login; }
fn secret_SecretArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().secret); }
fn runtime_RunsPods__Field_0() { let v = any::<RunArgs>().runs_pods; let _: bool = v.0; }
fn runtime_RunsPods__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Copy + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().runs_pods); }
fn network_NetworkArgs__Field_pod_cidr() { let v = any::<RunArgs>().network; let _: Vec<String> = v.pod_cidr; }
fn network_NetworkArgs__Field_service_cidr() { let v = any::<RunArgs>().network; let _: Vec<String> = v.service_cidr; }
fn network_NetworkArgs__Field_node_ip() { let v = any::<RunArgs>().network; let _: Vec<IpAddr> = v.node_ip; }
fn network_NetworkArgs__Field_public_address() { let v = any::<RunArgs>().network; let _: Vec<_> = v.public_address; }
fn network_NetworkArgs__Field_pod_network() { let v = any::<RunArgs>().network; let _: PodNetworkMode = v.pod_network; }
fn network_NetworkArgs__Field_moving() { let v = any::<RunArgs>().network; let _: _ = v.moving; }
fn network_NetworkArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().network); }
fn containers_ContainersArgs__Field_image_dir() { let v = any::<RunArgs>().containers; let _: PathBuf = v.image_dir; }
fn containers_ContainersArgs__Field_registry_mirrors() { let v = any::<RunArgs>().containers; let _: Vec<(String, String)> = v.registry_mirrors; }
fn containers_ContainersArgs__Field_registry_port() { let v = any::<RunArgs>().containers; let _: Option<u16> = v.registry_port; }
fn containers_ContainersArgs__Field_oci_runtime() { let v = any::<RunArgs>().containers; let _: Option<PathBuf> = v.oci_runtime; }
fn containers_ContainersArgs__Field_user_namespaces() { let v = any::<RunArgs>().containers; let _: _ = v.user_namespaces; }
fn containers_ContainersArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().containers); }
fn manifests_FollowArgs__Field_manifests_token() { let v = any::<RunArgs>().following; let _: Option<SecretSource> = v.manifests_token; }
fn manifests_FollowArgs__Field_manifests_interval() { let v = any::<RunArgs>().following; let _: Duration = v.manifests_interval; }
fn manifests_FollowArgs__Traits() { fn has<U: Args + FromArgMatches + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().following); }
fn ingress_IngressArgs__Field_ingress() { let v = any::<RunArgs>().ingress; let _: _ = v.ingress; }
fn ingress_IngressArgs__Field_ingress_trusted_proxies() { let v = any::<RunArgs>().ingress; let _: Vec<String> = v.ingress_trusted_proxies; }
fn ingress_IngressArgs__Field_acme_email() { let v = any::<RunArgs>().ingress; let _: Option<String> = v.acme_email; }
fn ingress_IngressArgs__Field_acme_server() { let v = any::<RunArgs>().ingress; let _: String = v.acme_server; }
fn ingress_IngressArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().ingress); }
fn cloud_CloudArgs__Field_cloud() { let v = any::<RunArgs>().cloud; let _: _ = v.cloud; }
fn cloud_CloudArgs__Field_machines() { let v = any::<RunArgs>().cloud; let _: Vec<(String, PoolSize)> = v.machines; }
fn cloud_CloudArgs__Field_machine_idle_time() { let v = any::<RunArgs>().cloud; let _: Duration = v.machine_idle_time; }
fn cloud_CloudArgs__Field_machine_prices() { let v = any::<RunArgs>().cloud; let _: Vec<(String, f64)> = v.machine_prices; }
fn cloud_CloudArgs__Field_machine_budget() { let v = any::<RunArgs>().cloud; let _: Option<f64> = v.machine_budget; }
fn cloud_CloudArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().cloud); }
fn Keyring__read_with_text<'life0, 'async_trait, This>(a0: &'life0 This) -> Pin<Box<dyn Future<Output = anyhow_Result<(ClusterSecret, String)>> + 'async_trait>> where This: Keyring, This: 'async_trait, 'life0: 'async_trait { <This as Keyring>::read_with_text(a0) }
fn Keyring__write<'life0, 'life1, 'async_trait, This>(a0: &'life0 This, a1: &'life1 str) -> Pin<Box<dyn Future<Output = anyhow_Result<()>> + 'async_trait>> where This: Keyring, This: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { <This as Keyring>::write(a0, a1) }
fn Keyring__explain<This>(a0: &This, a1: &BTreeMap<String, Contact>) where This: Keyring { <This as Keyring>::explain(a0, a1) }
fn Keyring__argument<This>(a0: &This) -> String where This: Keyring { <This as Keyring>::argument(a0) }
fn Keyring__finishing_command<This>(a0: &This, a1: &str) -> String where This: Keyring { <This as Keyring>::finishing_command(a0, a1) }
fn Keyring__vouches_for<This>(a0: &This, a1: &Contact) -> bool where This: Keyring { <This as Keyring>::vouches_for(a0, a1) }
fn Keyring__Impl() { struct Own<T>(T); impl<This> Keyring for Own<(This,)> where Self: Display { fn read_with_text<'life0, 'async_trait>(self: &'life0 Self) -> Pin<Box<dyn Future<Output = anyhow_Result<(ClusterSecret, String)>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() } fn write<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> Pin<Box<dyn Future<Output = anyhow_Result<()>> + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() } fn explain(self: &Self, _: &BTreeMap<String, Contact>) { any() } fn argument(self: &Self) -> String { any() } fn finishing_command(self: &Self, _: &str) -> String { any() } } }
fn Keyring__Dyn(_: &dyn Keyring) {}
fn Keyring__Supertraits<This: Keyring>() { fn has<U: Display>() {} has::<This>(); }
fn Endpoint__Alias(v: Endpoint) { let _: (IpAddr, u16) = v; }
fn Restrictions__Alias(v: Restrictions) { let _: BTreeMap<data_plane_Binding, Sources> = v; }
fn NameUpdate__Variants(v: NameUpdate) { [v, NameUpdate::Endpoints(any::<ServiceName>(), any::<Vec<DnsEndpoint>>()), NameUpdate::Node(any::<String>(), any::<Vec<IpAddr>>()), NameUpdate::Own(any::<Option<Arc<dyn OwnNames>>>()), NameUpdate::Aliases(any::<ServiceName>(), any::<i64>(), any::<Vec<String>>())]; }
fn NameUpdate__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<NameUpdate>(); }
fn DnsRecords__new(a0: &str) -> result_Result<DnsRecords, ZoneError> { <DnsRecords>::new(a0) }
fn DnsRecords__set(a0: &mut DnsRecords, a1: &ServiceName, a2: Option<DnsService>) { <DnsRecords>::set(a0, a1, a2) }
fn DnsRecords__replace(a0: &mut DnsRecords, a1: BTreeMap<ServiceName, DnsService>) { <DnsRecords>::replace(a0, a1) }
fn DnsRecords__update(a0: &mut DnsRecords, a1: NameUpdate) { <DnsRecords>::update(a0, a1) }
fn DnsRecords__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<DnsRecords>(); }
const fn Ranges__first(a0: Ranges) -> kagero_pod_network_Range { <Ranges>::first(a0) }
fn Ranges__all(a0: Ranges) -> impl Iterator<Item = kagero_pod_network_Range> { <Ranges>::all(a0) }
fn Ranges__families(a0: Ranges) -> impl Iterator<Item = IpFamily> { <Ranges>::families(a0) }
fn Ranges__of(a0: Ranges, a1: IpFamily) -> Option<kagero_pod_network_Range> { <Ranges>::of(a0, a1) }
fn Ranges__addresses(a0: Ranges, a1: IpAddr) -> impl Iterator<Item = IpAddr> { <Ranges>::addresses(a0, a1) }
fn Ranges__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Display + Copy + Send + Sync + Unpin + FromStr<Err = RangeError>>() {} has::<Ranges>(); }
fn RouteOptions__Fields(v: RouteOptions) { let _: u16 = v.overlay_port; let _: u16 = v.wireguard_port; let _: Option<WireGuardKey> = v.key; let _: Option<Ranges> = v.always_encrypted; let _: Option<Ipv6Addr> = v.own_ipv6; }
fn RouteOptions__Literal(v: RouteOptions) { let _: RouteOptions = RouteOptions { overlay_port: any(), wireguard_port: any(), key: any(), always_encrypted: any(), own_ipv6: any() }; }
fn RouteOptions__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<RouteOptions>(); }
fn Upstream__Variants(v: Upstream) { [v, Upstream::ResolvConf(any::<PathBuf>()), Upstream::Servers(any::<Vec<SocketAddr>>())]; }
fn Upstream__Match(v: Upstream) { let (Upstream::ResolvConf { .. } | Upstream::Servers { .. }) = v; }
async fn Upstream__ask(a0: &Upstream, a1: IpAddr, a2: &[u8]) -> Option<Vec<u8>> { <Upstream>::ask(a0, a1, a2, any::<_>()).await }
fn Upstream__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Upstream>(); }
fn PeerRanges__Alias(v: PeerRanges) { let _: BTreeMap<kagero_pod_network_Range, (IpAddr, Transport)> = v; }
fn ServiceName__Fields(v: ServiceName) { let _: String = v.namespace; let _: String = v.service; }
fn ServiceName__Literal(v: ServiceName) { let _: ServiceName = ServiceName { namespace: any(), service: any() }; }
fn ServiceName__new(a0: &str, a1: &str) -> ServiceName { <ServiceName>::new(a0, a1) }
fn ServiceName__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Send + Sync + Unpin>() {} has::<ServiceName>(); }
fn DnsService__Variants(v: DnsService) { [v, DnsService::ClusterIp { addresses: any::<Vec<IpAddr>>(), ports: any::<Vec<DnsPort>>() }, DnsService::Headless(any::<Vec<DnsEndpoint>>()), DnsService::ExternalName(any::<String>())]; }
fn DnsService__Match(v: DnsService) { let (DnsService::ClusterIp { .. } | DnsService::Headless { .. } | DnsService::ExternalName { .. }) = v; }
fn DnsService__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<DnsService>(); }
fn kagero_pod_network_Range__whole_family(a0: IpFamily) -> kagero_pod_network_Range { <kagero_pod_network_Range>::whole_family(a0) }
const fn kagero_pod_network_Range__single(a0: IpAddr) -> kagero_pod_network_Range { <kagero_pod_network_Range>::single(a0) }
fn kagero_pod_network_Range__new(a0: IpAddr, a1: u8) -> Option<kagero_pod_network_Range> { <kagero_pod_network_Range>::new(a0, a1) }
fn kagero_pod_network_Range__around(a0: IpAddr, a1: u8) -> Option<kagero_pod_network_Range> { <kagero_pod_network_Range>::around(a0, a1) }
const fn kagero_pod_network_Range__family(a0: kagero_pod_network_Range) -> IpFamily { <kagero_pod_network_Range>::family(a0) }
const fn kagero_pod_network_Range__first(a0: kagero_pod_network_Range) -> IpAddr { <kagero_pod_network_Range>::first(a0) }
const fn kagero_pod_network_Range__prefix(a0: kagero_pod_network_Range) -> u8 { <kagero_pod_network_Range>::prefix(a0) }
const fn kagero_pod_network_Range__host_bits(a0: kagero_pod_network_Range) -> u8 { <kagero_pod_network_Range>::host_bits(a0) }
fn kagero_pod_network_Range__at(a0: kagero_pod_network_Range, a1: u128) -> IpAddr { <kagero_pod_network_Range>::at(a0, a1) }
fn kagero_pod_network_Range__contains(a0: kagero_pod_network_Range, a1: IpAddr) -> bool { <kagero_pod_network_Range>::contains(a0, a1) }
fn kagero_pod_network_Range__overlaps(a0: kagero_pod_network_Range, a1: kagero_pod_network_Range) -> bool { <kagero_pod_network_Range>::overlaps(a0, a1) }
fn kagero_pod_network_Range__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Display + Copy + Send + Sync + Unpin + FromStr<Err = RangeError>>() {} has::<kagero_pod_network_Range>(); }
fn Package__Fields(v: Package) { let _: Option<String> = v.name; let _: Vec<String> = v.architectures; let _: Digest = v.digest; }
fn Package__of_archive(a0: impl Read) -> result_Result<Package, ImageError> { <Package>::of_archive(a0) }
fn Package__of_files(a0: &[(PathBuf, PathBuf)], a1: &str) -> result_Result<Package, ImageError> { <Package>::of_files(a0, a1) }
fn Package__sizes(a0: &Package) -> BTreeMap<Digest, u64> { <Package>::sizes(a0) }
fn Package__read(a0: &Package, a1: &Digest, a2: u64, a3: u64) -> io_Result<Vec<u8>> { <Package>::read(a0, a1, a2, a3) }
fn Package__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<Package>(); }
fn ImageError__Variants(v: ImageError) { [v, ImageError::Name(any::<String>()), ImageError::NotFound(any::<String>()), ImageError::Unauthorized(any::<String>()), ImageError::NoPlatform(any::<String>()), ImageError::Unavailable(any::<String>()), ImageError::DiskFull(any::<String>()), ImageError::Corrupt(any::<String>()), ImageError::Store(any::<String>())]; }
fn ImageError__Match(v: ImageError) { let (ImageError::Name { .. } | ImageError::NotFound { .. } | ImageError::Unauthorized { .. } | ImageError::NoPlatform { .. } | ImageError::Unavailable { .. } | ImageError::DiskFull { .. } | ImageError::Corrupt { .. } | ImageError::Store { .. }) = v; }
fn ImageError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ImageError>(); }
fn ImageStore__acquire(a0: &ImageStore, a1: &str, a2: &str) -> result_Result<Option<Image>, StoreError> { <ImageStore>::acquire(a0, a1, a2) }
fn ImageStore__release(a0: &ImageStore, a1: &str) -> result_Result<(), StoreError> { <ImageStore>::release(a0, a1) }
fn ImageStore__users(a0: &ImageStore) -> result_Result<BTreeMap<String, BTreeSet<ImageId>>, StoreError> { <ImageStore>::users(a0) }
fn ImageStore__remove(a0: &ImageStore, a1: &str) -> result_Result<(), kagero_images_RemoveError> { <ImageStore>::remove(a0, a1) }
fn ImageStore__collect(a0: &ImageStore, a1: kagero_images_Limits, a2: SystemTime) -> result_Result<CollectionReport, StoreError> { <ImageStore>::collect(a0, a1, a2) }
fn ImageStore__import(a0: &ImageStore, a1: impl Read, a2: Option<&str>) -> result_Result<Vec<Image>, ImageError> { <ImageStore>::import(a0, a1, a2) }
fn ImageStore__import_root(a0: &ImageStore, a1: impl Read, a2: &Value, a3: &str) -> result_Result<Image, ImageError> { <ImageStore>::import_root(a0, a1, a2, a3) }
async fn ImageStore__pull(a0: &ImageStore, a1: &str, a2: &kagero_images_Credentials, a3: &watch_Sender<Progress>) -> result_Result<Image, ImageError> { <ImageStore>::pull(a0, a1, a2, a3).await }
async fn ImageStore__pull_through(a0: &ImageStore, a1: SocketAddr, a2: &str) -> result_Result<Image, ImageError> { <ImageStore>::pull_through(a0, a1, a2).await }
async fn ImageStore__pull_on_other_thread(a0: &ImageStore, a1: &str, a2: kagero_images_Credentials) -> result_Result<Image, ImageError> { <ImageStore>::pull_on_other_thread(a0, a1, a2).await }
fn ImageStore__open(a0: &Path, a1: kagero_images_Options) -> result_Result<ImageStore, StoreError> { <ImageStore>::open(a0, a1) }
fn ImageStore__find(a0: &ImageStore, a1: &str) -> result_Result<Option<Image>, StoreError> { <ImageStore>::find(a0, a1) }
fn ImageStore__list(a0: &ImageStore) -> result_Result<Vec<Image>, StoreError> { <ImageStore>::list(a0) }
fn ImageStore__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<ImageStore>(); }
fn WorkerCertificate__Fields(v: WorkerCertificate) { let _: String = v.node; let _: String = v.token; let _: String = v.process; let _: BTreeMap<String, String> = v.labels; let _: SystemTime = v.valid_from; let _: SystemTime = v.valid_until; }
fn WorkerCertificate__Literal(v: WorkerCertificate) { let _: WorkerCertificate = WorkerCertificate { node: any(), token: any(), process: any(), labels: any(), valid_from: any(), valid_until: any() }; }
fn WorkerCertificate__parse(a0: &[u8]) -> Option<WorkerCertificate> { <WorkerCertificate>::parse(a0) }
fn WorkerCertificate__may_serve_ingresses(a0: &WorkerCertificate) -> bool { <WorkerCertificate>::may_serve_ingresses(a0) }
fn WorkerCertificate__is_valid(a0: &WorkerCertificate, a1: SystemTime) -> bool { <WorkerCertificate>::is_valid(a0, a1) }
fn WorkerCertificate__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<WorkerCertificate>(); }
fn WorkerCertificate__Traits1() { fn has<U: ?Sized + From<&'static WorkerCertificate>>() {} has::<TokenScope>(); }
fn PodKey__Fields(v: PodKey) { let _: Vec<u8> = v.key; let _: Vec<u8> = v.stub; }
fn PodKey__p256(a0: [u8; 32]) -> PodKey { <PodKey>::p256(a0) }
fn PodKey__ed25519(a0: [u8; 32]) -> PodKey { <PodKey>::ed25519(a0) }
fn PodKey__p384(a0: &dyn SecureRandom) -> Option<PodKey> { <PodKey>::p384(a0) }
fn PodKey__is_in_certificate(a0: &PodKey, a1: &[u8]) -> bool { <PodKey>::is_in_certificate(a0, a1) }
fn PodKey__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<PodKey>(); }
fn kagero_images_Credentials__from_secret(a0: &[u8]) -> result_Result<kagero_images_Credentials, CredentialsError> { <kagero_images_Credentials>::from_secret(a0) }
fn kagero_images_Credentials__from_docker_config(a0: &Path) -> result_Result<kagero_images_Credentials, CredentialsError> { <kagero_images_Credentials>::from_docker_config(a0) }
fn kagero_images_Credentials__and(a0: kagero_images_Credentials, a1: kagero_images_Credentials) -> kagero_images_Credentials { <kagero_images_Credentials>::and(a0, a1) }
fn kagero_images_Credentials__password(a0: &kagero_images_Credentials, a1: &str) -> Option<(String, String)> { <kagero_images_Credentials>::password(a0, a1) }
fn kagero_images_Credentials__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<kagero_images_Credentials>(); }
fn TokenKeys__new(a0: &ClusterSecret) -> TokenKeys { <TokenKeys>::new(a0) }
fn TokenKeys__sign(a0: &TokenKeys, a1: &[u8]) -> String { <TokenKeys>::sign(a0, a1) }
fn TokenKeys__claims(a0: &TokenKeys, a1: &str) -> Option<Vec<u8>> { <TokenKeys>::claims(a0, a1) }
fn TokenKeys__public_keys<'this>(a0: &'this TokenKeys) -> &'this [kagero_trust_PublicKey] { <TokenKeys>::public_keys(a0) }
fn TokenKeys__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<TokenKeys>(); }
fn ChainAndKey__Fields(v: ChainAndKey) { let _: Vec<Vec<u8>> = v.chain; let _: Vec<u8> = v.key; }
fn ChainAndKey__Literal(v: ChainAndKey) { let _: ChainAndKey = ChainAndKey { chain: any(), key: any() }; }
fn ChainAndKey__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin>() {} has::<ChainAndKey>(); }
fn authz_value_Principal__Traits() { fn has<U: Clone + Debug + Unpin>(_: U) {} has((match any() { AuthzValue::Authorizer { 0: v, .. } => v, _ => any() })); }
fn authz_value_Resource__Traits() { fn has<U: Clone + Debug + Unpin>(_: U) {} has((match any() { AuthzValue::Resource { 1: v, .. } => v, _ => any() })); }
fn definition_Scale__Field_spec_replicas() { let v = ({ fn inner<U>(_: &Option<U>) -> U { any() } inner(&any::<Version>().scale) }); let _: String = v.spec_replicas; }
fn definition_Scale__Field_status_replicas() { let v = ({ fn inner<U>(_: &Option<U>) -> U { any() } inner(&any::<Version>().scale) }); let _: String = v.status_replicas; }
fn definition_Scale__Field_selector() { let v = ({ fn inner<U>(_: &Option<U>) -> U { any() } inner(&any::<Version>().scale) }); let _: Option<String> = v.selector; }
fn definition_Scale__Traits() { fn has<U: Debug + Send + Sync + Unpin>(_: U) {} has(({ fn inner<U>(_: &Option<U>) -> U { any() } inner(&any::<Version>().scale) })); }
fn GetCache__Literal(v: GetCache) { let _: GetCache = GetCache; }
fn GetCache__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<Cache>> + Send + Sync + Unpin>() {} has::<GetCache>(); }
fn DescribeFleet__Literal(v: DescribeFleet) { let _: DescribeFleet = DescribeFleet; }
fn DescribeFleet__Traits() { fn has<U: ?Sized + actix_Message<Result = kagero_problems_Fleet> + Send + Sync + Unpin>() {} has::<DescribeFleet>(); }
fn JoinToken__Fields(v: JoinToken) { let _: String = v.text; let _: Vec<u8> = v.authority; }
fn JoinToken__Literal(v: JoinToken) { let _: JoinToken = JoinToken { text: any(), authority: any() }; }
fn JoinToken__parse(a0: &str) -> result_Result<JoinToken, TokenError> { <JoinToken>::parse(a0) }
fn JoinToken__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin>() {} has::<JoinToken>(); }
fn JoinRequest__Fields(v: JoinRequest) { let _: String = v.node; let _: BTreeMap<String, String> = v.labels; }
fn JoinRequest__Literal(v: JoinRequest) { let _: JoinRequest = JoinRequest { node: any(), labels: any() }; }
fn JoinRequest__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<JoinRequest>(); }
fn InquiryError__Variants(v: InquiryError) { [v, InquiryError::Unreachable(any::<DialError>()), InquiryError::Outdated, InquiryError::Refused(any::<resource_Status>())]; }
fn InquiryError__Match(v: InquiryError) { let (InquiryError::Unreachable { .. } | InquiryError::Outdated { .. } | InquiryError::Refused { .. }) = v; }
fn InquiryError__Traits() { fn has<U: ?Sized + Clone + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<InquiryError>(); }
fn GetWholeLog__Literal(v: GetWholeLog) { let _: GetWholeLog = GetWholeLog; }
fn GetWholeLog__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<WholeLog>> + Send + Sync + Unpin>() {} has::<GetWholeLog>(); }
fn GetWarning__Literal(v: GetWarning) { let _: GetWarning = GetWarning; }
fn GetWarning__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<String>> + Send + Sync + Unpin>() {} has::<GetWarning>(); }
fn Receipt__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<Receipt>(); }
fn HaltPods__Fields(v: HaltPods) { let _: Duration = v.0; }
fn HaltPods__Literal(v: HaltPods) { let _: HaltPods = HaltPods(any()); }
fn HaltPods__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<HaltPods>(); }
fn GetUnfinishedHalt__Literal(v: GetUnfinishedHalt) { let _: GetUnfinishedHalt = GetUnfinishedHalt; }
fn GetUnfinishedHalt__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<Duration>> + Send + Sync + Unpin>() {} has::<GetUnfinishedHalt>(); }
fn MeasureSpace__Literal(v: MeasureSpace) { let _: MeasureSpace = MeasureSpace; }
fn MeasureSpace__Traits() { fn has<U: ?Sized + actix_Message<Result = (Option<Supply>, Vec<VolumeSpace>)> + Send + Sync + Unpin>() {} has::<MeasureSpace>(); }
fn ReportDrivers__Fields(v: ReportDrivers) { let _: Recipient<Submit> = v.submit; let _: Arc<AtomicBool> = v.has_disks; }
fn ReportDrivers__Literal(v: ReportDrivers) { let _: ReportDrivers = ReportDrivers { submit: any(), has_disks: any() }; }
fn ReportDrivers__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<ReportDrivers>(); }
fn Shutdown__Variants(v: Shutdown) { [v, Shutdown::Planned(any::<Option<Instant>>()), Shutdown::Begun(any::<Instant>())]; }
fn Shutdown__Match(v: Shutdown) { let (Shutdown::Planned { .. } | Shutdown::Begun { .. }) = v; }
fn Shutdown__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Clone + Debug + Copy + Send + Sync + Unpin>() {} has::<Shutdown>(); }
fn GetCloudDeadline__Literal(v: GetCloudDeadline) { let _: GetCloudDeadline = GetCloudDeadline; }
fn GetCloudDeadline__Traits() { fn has<U: ?Sized + actix_Message<Result = Option<Instant>> + Send + Sync + Unpin>() {} has::<GetCloudDeadline>(); }
fn SessionSlowed__Fields(v: SessionSlowed) { let _: SessionId = v.0; let _: u32 = v.1; }
fn SessionSlowed__Literal(v: SessionSlowed) { let _: SessionSlowed = SessionSlowed(any(), any()); }
fn SessionSlowed__Traits() { fn has<U: ?Sized + actix_Message<Result = ()> + Send + Sync + Unpin>() {} has::<SessionSlowed>(); }
fn kagero_pod_network_PublicKey__Alias(v: kagero_pod_network_PublicKey) { let _: [u8; 32] = v; }
fn Transport__Variants(v: Transport) { [v, Transport::Overlay, Transport::Direct, Transport::WireGuard(any::<Option<kagero_pod_network_PublicKey>>())]; }
fn Transport__Match(v: Transport) { let (Transport::Overlay { .. } | Transport::Direct { .. } | Transport::WireGuard { .. }) = v; }
fn Transport__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<Transport>(); }
fn KernelError__Fields(v: KernelError) { let _: &'static str = v.step; let _: Errno = v.reason; }
fn KernelError__Literal(v: KernelError) { let _: KernelError = KernelError { step: any(), reason: any() }; }
fn KernelError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<KernelError>(); }
fn KernelError__Traits1() { fn has<U: ?Sized + From<KernelError>>() {} has::<OpenError>(); }
fn KernelError__Traits2() { fn has<U: ?Sized + From<KernelError>>() {} has::<AttachError>(); }
fn KernelError__Traits3() { fn has<U: ?Sized + From<KernelError>>() {} has::<PublishError>(); }
fn KernelError__Traits4() { fn has<U: ?Sized + From<KernelError>>() {} has::<SubnetError>(); }
fn Subnet__Fields(v: Subnet) { let _: kagero_pod_network_Range = v.range; }
fn Subnet__of(a0: IpAddr, a1: IpAddr) -> result_Result<Subnet, SubnetError> { <Subnet>::of(a0, a1) }
fn Subnet__usable(a0: &Subnet) -> (IpAddr, IpAddr) { <Subnet>::usable(a0) }
fn Subnet__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Subnet>(); }
fn Folder__Fields(v: Folder) { let _: String = v.path; let _: String = v.commit; let _: String = v.time; let _: usize = v.objects; let _: String = v.problem; let _: bool = v.rendering; let _: bool = v.was_sound; }
fn Folder__Literal(v: Folder) { let _: Folder = Folder { path: any(), commit: any(), time: any(), objects: any(), problem: any(), rendering: any(), was_sound: any() }; }
fn Folder__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Folder>(); }
fn Folder__Traits1<'de>() where Folder: Default { fn has<'de>() where Folder: Deserialize<'de>, Folder: Default {} has(); }
fn Images__Fields(v: Images) { let _: String = v.kustomize; let _: String = v.helm; }
fn Images__Literal(v: Images) { let _: Images = Images { kustomize: any(), helm: any() }; }
fn Images__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<Images>(); }
fn Mode__Variants(v: Mode) { [v, Mode::Whole, Mode::Folders]; }
fn Mode__Match(v: Mode) { let (Mode::Whole { .. } | Mode::Folders { .. }) = v; }
fn Mode__name(a0: Mode) -> &'static str { <Mode>::name(a0) }
fn Mode__Traits() { fn has<U: ?Sized + Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + FromStr<Err = &'static str>>() {} has::<Mode>(); }
fn Set__new(a0: SetId, a1: &str, a2: Vec<kagero_apply_Object>) -> result_Result<Set, kagero_apply_Error> { <Set>::new(a0, a1, a2) }
fn Set__with_account_uids(a0: Set, a1: &ClusterSecret) -> Set { <Set>::with_account_uids(a0, a1) }
fn Set__sparing(a0: Set, a1: impl Fn(&kagero_apply_Reference) -> bool + Send + Sync + 'static) -> Set { <Set>::sparing(a0, a1) }
fn Set__objects<'this>(a0: &'this Set) -> &'this [kagero_apply_Object] { <Set>::objects(a0) }
fn Set__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<Set>(); }
fn helper_RuntimeArgs__Field_runtime() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }).containers; let _: RuntimeChoice = v.runtime; }
fn helper_RuntimeArgs__Field_no_helper() { let v = (match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }).containers; let _: bool = v.no_helper; }
fn helper_RuntimeArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Copy + Send + Sync + Unpin>(_: U) {} has((match any() { cli_Command::Dev { 0: v, .. } => v, _ => any() }).containers); }
fn revoke_Subject__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + FromStr<Err = String>>() {} has::<revoke_Subject>(); }
fn ApiChoice__Fields(v: ApiChoice) { let _: Option<String> = v.api; let _: Option<PathBuf> = v.kubeconfig; let _: Option<String> = v.context; let _: Option<SecretSource> = v.secret; }
fn ApiChoice__Literal(v: ApiChoice) { let _: ApiChoice = ApiChoice { api: any(), kubeconfig: any(), context: any(), secret: any() }; }
fn ApiChoice__decide(a0: &mut ApiChoice, a1: &ArgMatches) -> result_Result<(), clap_Error> { <ApiChoice>::decide(a0, a1) }
async fn ApiChoice__client(a0: &ApiChoice) -> anyhow_Result<Client> { <ApiChoice>::client(a0).await }
fn ApiChoice__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<ApiChoice>(); }
fn ClusterChoice__Fields(v: ClusterChoice) { let _: Option<String> = v.server; let _: Option<PathBuf> = v.kubeconfig; let _: Option<String> = v.context; let _: Option<SecretSource> = v.secret; }
fn ClusterChoice__Literal(v: ClusterChoice) { let _: ClusterChoice = ClusterChoice { server: any(), kubeconfig: any(), context: any(), secret: any() }; }
fn ClusterChoice__decide(a0: &mut ClusterChoice, a1: &ArgMatches) -> result_Result<(), clap_Error> { <ClusterChoice>::decide(a0, a1) }
async fn ClusterChoice__client(a0: &ClusterChoice) -> anyhow_Result<Client> { <ClusterChoice>::client(a0).await }
fn ClusterChoice__Traits() { fn has<U: ?Sized + Args + FromArgMatches + Default + Debug + Send + Sync + Unpin>() {} has::<ClusterChoice>(); }
fn OutputFormat__Variants(v: OutputFormat) { [v, OutputFormat::Table, OutputFormat::Json]; }
fn OutputFormat__Match(v: OutputFormat) { let (OutputFormat::Table { .. } | OutputFormat::Json { .. }) = v; }
fn OutputFormat__Traits() { fn has<U: ?Sized + ValueEnum + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>() {} has::<OutputFormat>(); }
fn kagero_tenant_Program__package<This>(a0: &This) -> anyhow_Result<Package> where This: kagero_tenant_Program { <This as kagero_tenant_Program>::package(a0) }
fn kagero_tenant_Program__check_settings<This>(a0: &This, a1: &Map<String, Value>) -> result_Result<(), String> where This: kagero_tenant_Program { <This as kagero_tenant_Program>::check_settings(a0, a1) }
fn kagero_tenant_Program__Impl() { struct Own<T>(T); impl<This> kagero_tenant_Program for Own<(This,)> { fn package(self: &Self) -> anyhow_Result<Package> { any() } fn check_settings(self: &Self, _: &Map<String, Value>) -> result_Result<(), String> { any() } } }
fn kagero_tenant_Program__Dyn(_: &dyn kagero_tenant_Program) {}
fn BackupCommand__Variants(v: BackupCommand) { [v, BackupCommand::Save, BackupCommand::List, BackupCommand::Show { snapshot: any::<Option<String>>(), namespace: any::<Option<String>>() }, BackupCommand::Restore { from: any::<Option<String>>(), namespace: any::<Option<String>>(), allow_empty_volumes: any::<bool>(), dry_run: any::<bool>() }]; }
fn BackupCommand__Match(v: BackupCommand) { let (BackupCommand::Save { .. } | BackupCommand::List { .. } | BackupCommand::Show { .. } | BackupCommand::Restore { .. }) = v; }
fn BackupCommand__Traits() { fn has<U: ?Sized + FromArgMatches + Subcommand + Debug + Send + Sync + Unpin>() {} has::<BackupCommand>(); }
fn BatchError__Variants(v: BatchError) { [v, BatchError::Usage(any::<anyhow_Error>()), BatchError::Failed(any::<anyhow_Error>())]; }
fn BatchError__Match(v: BatchError) { let (BatchError::Usage { .. } | BatchError::Failed { .. }) = v; }
fn BatchError__Traits() { fn has<U: ?Sized + Debug + Send + Sync + Unpin>() {} has::<BatchError>(); }
fn DigestError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<DigestError>(); }
fn SecretError__Variants(v: SecretError) { [v, SecretError::Empty, SecretError::Lines(any::<usize>()), SecretError::Length { line: any::<usize>(), characters: any::<usize>() }, SecretError::TooFewDistinct(any::<usize>()), SecretError::ByteOrderMark]; }
fn SecretError__Match(v: SecretError) { let (SecretError::Empty { .. } | SecretError::Lines { .. } | SecretError::Length { .. } | SecretError::TooFewDistinct { .. } | SecretError::ByteOrderMark { .. }) = v; }
fn SecretError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<SecretError>(); }
fn kagero_apply_Resource__Fields(v: kagero_apply_Resource) { let _: ResourceName = v.name; let _: bool = v.is_namespaced; }
fn kagero_apply_Resource__Literal(v: kagero_apply_Resource) { let _: kagero_apply_Resource = kagero_apply_Resource { name: any(), is_namespaced: any() }; }
fn kagero_apply_Resource__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<kagero_apply_Resource>(); }
fn Written__Fields(v: Written) { let _: Value = v.object; let _: Vec<String> = v.warnings; }
fn Written__Literal(v: Written) { let _: Written = Written { object: any(), warnings: any() }; }
fn Written__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<Written>(); }
fn Output__add(a0: &mut Output, a1: bool, a2: &[u8]) -> result_Result<(), String> { <Output>::add(a0, a1, a2) }
fn Output__Traits() { fn has<U: ?Sized + Default + Send + Sync + Unpin>() {} has::<Output>(); }
fn secret_AuditChoice__Traits() { fn has<U: ValueEnum + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().secret.audit); }
fn login_LoginArgs__Field_oidc_issuer_url() { let v = any::<RunArgs>().secret.login; let _: Option<String> = v.oidc_issuer_url; }
fn login_LoginArgs__Field_oidc_client_id() { let v = any::<RunArgs>().secret.login; let _: Option<String> = v.oidc_client_id; }
fn login_LoginArgs__Field_oidc_username_claim() { let v = any::<RunArgs>().secret.login; let _: String = v.oidc_username_claim; }
fn login_LoginArgs__Field_oidc_username_prefix() { let v = any::<RunArgs>().secret.login; let _: Option<String> = v.oidc_username_prefix; }
fn login_LoginArgs__Field_oidc_groups_claim() { let v = any::<RunArgs>().secret.login; let _: Option<String> = v.oidc_groups_claim; }
fn login_LoginArgs__Field_oidc_groups_prefix() { let v = any::<RunArgs>().secret.login; let _: Option<String> = v.oidc_groups_prefix; }
fn login_LoginArgs__Field_oidc_required_claim() { let v = any::<RunArgs>().secret.login; let _: Vec<(String, String)> = v.oidc_required_claim; }
fn login_LoginArgs__Field_oidc_ca_file() { let v = any::<RunArgs>().secret.login; let _: Option<PathBuf> = v.oidc_ca_file; }
fn login_LoginArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().secret.login); }
fn network_PublicAddress__Traits() { fn has<U: Clone + Debug + Copy + Send + Sync + Unpin>(_: U) {} has(({ fn inner<U>(_: &Vec<U>) -> U { any() } inner(&any::<RunArgs>().network.public_address) })); }
fn addresses_AddressArgs__Field_load_balancer_range() { let v = any::<RunArgs>().network.moving; let _: Vec<Span> = v.load_balancer_range; }
fn addresses_AddressArgs__Field_api_address() { let v = any::<RunArgs>().network.moving; let _: Vec<IpAddr> = v.api_address; }
fn addresses_AddressArgs__Traits() { fn has<U: Args + FromArgMatches + Clone + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().network.moving); }
fn containers_UserNamespaces__Traits() { fn has<U: ValueEnum + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().containers.user_namespaces); }
fn ingress_ListenAddresses__Traits() { fn has<U: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().ingress.ingress); }
fn cloud_CloudChoice__Traits() { fn has<U: ValueEnum + Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin>(_: U) {} has(any::<RunArgs>().cloud.cloud); }
fn Sources__Fields(v: Sources) { let _: Arc<[kagero_pod_network_Range]> = v.ranges; let _: bool = v.admits_itself; }
fn Sources__Literal(v: Sources) { let _: Sources = Sources { ranges: any(), admits_itself: any() }; }
fn Sources__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Sources>(); }
fn DnsEndpoint__Fields(v: DnsEndpoint) { let _: IpAddr = v.address; let _: Option<String> = v.hostname; let _: Vec<Arc<[DnsPort]>> = v.ports; }
fn DnsEndpoint__Literal(v: DnsEndpoint) { let _: DnsEndpoint = DnsEndpoint { address: any(), hostname: any(), ports: any() }; }
fn DnsEndpoint__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<DnsEndpoint>(); }
fn OwnNames__find<This>(a0: &This, a1: &str) -> (Option<String>, NameSource) where This: OwnNames { <This as OwnNames>::find(a0, a1) }
fn OwnNames__names_of<This>(a0: &This, a1: IpAddr) -> Vec<String> where This: OwnNames { <This as OwnNames>::names_of(a0, a1) }
fn OwnNames__Impl() { struct Own<T>(T); impl<This> OwnNames for Own<(This,)> where Self: Debug + Send + Sync + RefUnwindSafe { fn find(self: &Self, _: &str) -> (Option<String>, NameSource) { any() } fn names_of(self: &Self, _: IpAddr) -> Vec<String> { any() } } }
fn OwnNames__Dyn(_: &dyn OwnNames) {}
fn OwnNames__Supertraits<This: OwnNames>() { fn has<U: Debug + Send + Sync + RefUnwindSafe>() {} has::<This>(); }
fn ZoneError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<ZoneError>(); }
fn IpFamily__Variants(v: IpFamily) { [v, IpFamily::V4, IpFamily::V6]; }
fn IpFamily__Match(v: IpFamily) { let (IpFamily::V4 { .. } | IpFamily::V6 { .. }) = v; }
const fn IpFamily__of(a0: IpAddr) -> IpFamily { <IpFamily>::of(a0) }
fn IpFamily__has(a0: IpFamily, a1: IpAddr) -> bool { <IpFamily>::has(a0, a1) }
fn IpFamily__Traits() { fn has<U: ?Sized + Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<IpFamily>(); }
fn RangeError__Variants(v: RangeError) { [v, RangeError::Malformed(any::<String>()), RangeError::SameFamily(any::<String>())]; }
fn RangeError__Match(v: RangeError) { let (RangeError::Malformed { .. } | RangeError::SameFamily { .. }) = v; }
fn RangeError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<RangeError>(); }
fn WireGuardKey__Fields(v: WireGuardKey) { let _: kagero_pod_network_PublicKey = v.public; }
fn WireGuardKey__of_machine() -> io_Result<Option<WireGuardKey>> { <WireGuardKey>::of_machine() }
fn WireGuardKey__remove_unused() -> io_Result<()> { <WireGuardKey>::remove_unused() }
fn WireGuardKey__Traits() { fn has<U: ?Sized + Clone + Debug + Send + Sync + Unpin>() {} has::<WireGuardKey>(); }
fn DnsPort__Fields(v: DnsPort) { let _: String = v.name; let _: Protocol = v.protocol; let _: u16 = v.port; }
fn DnsPort__Literal(v: DnsPort) { let _: DnsPort = DnsPort { name: any(), protocol: any(), port: any() }; }
fn DnsPort__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<DnsPort>(); }
fn Image__Fields(v: Image) { let _: ImageId = v.id; let _: Digest = v.digest; let _: Vec<String> = v.names; let _: Vec<PathBuf> = v.layers; let _: ImageConfig = v.config; let _: u64 = v.bytes; }
fn Image__Literal(v: Image) { let _: Image = Image { id: any(), digest: any(), names: any(), layers: any(), config: any(), bytes: any() }; }
fn Image__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<Image>(); }
fn StoreError__is_full(a0: &StoreError) -> bool { <StoreError>::is_full(a0) }
fn StoreError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<StoreError>(); }
fn StoreError__Traits1() { fn has<U: ?Sized + From<StoreError>>() {} has::<kagero_images_RemoveError>(); }
fn StoreError__Traits2() { fn has<U: ?Sized + From<StoreError>>() {} has::<ImageError>(); }
fn ImageId__Alias(v: ImageId) { let _: Digest = v; }
fn kagero_images_RemoveError__Variants(v: kagero_images_RemoveError) { [v, kagero_images_RemoveError::NotFound(any::<String>()), kagero_images_RemoveError::InUse { name: any::<String>(), users: any::<Vec<String>>() }, kagero_images_RemoveError::Store(any::<StoreError>())]; }
fn kagero_images_RemoveError__Match(v: kagero_images_RemoveError) { let (kagero_images_RemoveError::NotFound { .. } | kagero_images_RemoveError::InUse { .. } | kagero_images_RemoveError::Store { .. }) = v; }
fn kagero_images_RemoveError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<kagero_images_RemoveError>(); }
fn kagero_images_Limits__Fields(v: kagero_images_Limits) { let _: u8 = v.high_percent; let _: u8 = v.low_percent; let _: Duration = v.unused_duration_min; }
fn kagero_images_Limits__Literal(v: kagero_images_Limits) { let _: kagero_images_Limits = kagero_images_Limits { high_percent: any(), low_percent: any(), unused_duration_min: any() }; }
fn kagero_images_Limits__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<kagero_images_Limits>(); }
fn CollectionReport__Fields(v: CollectionReport) { let _: Vec<String> = v.removed; let _: u8 = v.percent; let _: bool = v.is_still_full; }
fn CollectionReport__Literal(v: CollectionReport) { let _: CollectionReport = CollectionReport { removed: any(), percent: any(), is_still_full: any() }; }
fn CollectionReport__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<CollectionReport>(); }
fn Progress__Fields(v: Progress) { let _: u64 = v.received; let _: u64 = v.total; }
fn Progress__Literal(v: Progress) { let _: Progress = Progress { received: any(), total: any() }; }
fn Progress__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<Progress>(); }
fn kagero_images_Options__Fields(v: kagero_images_Options) { let _: BTreeMap<String, Vec<String>> = v.mirrors; let _: Platform = v.platform; let _: kagero_images_Timeouts = v.timeouts; }
fn kagero_images_Options__Literal(v: kagero_images_Options) { let _: kagero_images_Options = kagero_images_Options { mirrors: any(), platform: any(), timeouts: any() }; }
fn kagero_images_Options__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<kagero_images_Options>(); }
fn TokenScope__Fields(v: TokenScope) { let _: String = v.token; let _: Vec<String> = v.nodes; let _: BTreeMap<String, String> = v.labels; let _: Option<u64> = v.expires_at; }
fn TokenScope__Literal(v: TokenScope) { let _: TokenScope = TokenScope { token: any(), nodes: any(), labels: any(), expires_at: any() }; }
fn TokenScope__allows_node(a0: &TokenScope, a1: &str) -> bool { <TokenScope>::allows_node(a0, a1) }
fn TokenScope__allow_ingresses(a0: &mut TokenScope) { <TokenScope>::allow_ingresses(a0) }
fn TokenScope__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<TokenScope>(); }
fn CredentialsError__Variants(v: CredentialsError) { [v, CredentialsError::Format(any::<String>()), CredentialsError::File { path: any::<String>(), reason: any::<String>() }]; }
fn CredentialsError__Match(v: CredentialsError) { let (CredentialsError::Format { .. } | CredentialsError::File { .. }) = v; }
fn CredentialsError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<CredentialsError>(); }
fn kagero_trust_PublicKey__Fields(v: kagero_trust_PublicKey) { let _: String = v.id; let _: String = v.x; let _: String = v.y; }
fn kagero_trust_PublicKey__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<kagero_trust_PublicKey>(); }
fn kagero_problems_Fleet__Fields(v: kagero_problems_Fleet) { let _: MachineOptions = v.options; let _: Option<Vec<machines_Machine>> = v.machines; let _: Option<String> = v.failure; }
fn kagero_problems_Fleet__Literal(v: kagero_problems_Fleet) { let _: kagero_problems_Fleet = kagero_problems_Fleet { options: any(), machines: any(), failure: any() }; }
fn kagero_problems_Fleet__Traits() { fn has<U: ?Sized + Clone + Default + Debug + Send + Sync + Unpin>() {} has::<kagero_problems_Fleet>(); }
fn TokenError__Literal(v: TokenError) { let _: TokenError = TokenError; }
fn TokenError__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Copy + Send + Sync + Unpin>() {} has::<TokenError>(); }
fn WholeLog__Fields(v: WholeLog) { let _: StateCopy = v.committed; let _: Vec<Entry> = v.uncommitted; let _: bool = v.is_synced; let _: bool = v.has_new_voters; let _: Option<Receipt> = v.receipt; }
fn WholeLog__Literal(v: WholeLog) { let _: WholeLog = WholeLog { committed: any(), uncommitted: any(), is_synced: any(), has_new_voters: any(), receipt: any() }; }
fn WholeLog__Traits() { fn has<U: ?Sized + Send + Sync + Unpin>() {} has::<WholeLog>(); }
fn VolumeSpace__Fields(v: VolumeSpace) { let _: ObjectKey = v.claim; let _: Supply = v.bytes; let _: Supply = v.inodes; }
fn VolumeSpace__Literal(v: VolumeSpace) { let _: VolumeSpace = VolumeSpace { claim: any(), bytes: any(), inodes: any() }; }
fn VolumeSpace__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<VolumeSpace>(); }
fn OpenError__Variants(v: OpenError) { [v, OpenError::Name(any::<String>()), OpenError::Range(any::<kagero_pod_network_Range>()), OpenError::NoIpv6, OpenError::Mtu { found: any::<u32>(), needed: any::<u32>() }, OpenError::Overlaps { range: any::<kagero_pod_network_Range>(), route: any::<kagero_pod_network_Range>(), device: any::<String>() }, OpenError::Kernel(any::<KernelError>())]; }
fn OpenError__Match(v: OpenError) { let (OpenError::Name { .. } | OpenError::Range { .. } | OpenError::NoIpv6 { .. } | OpenError::Mtu { .. } | OpenError::Overlaps { .. } | OpenError::Kernel { .. }) = v; }
fn OpenError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<OpenError>(); }
fn AttachError__Variants(v: AttachError) { [v, AttachError::Id(any::<String>()), AttachError::Namespace { path: any::<PathBuf>(), source: any::<io_Error>() }, AttachError::HostNamespace(any::<PathBuf>()), AttachError::NotFree { address: any::<IpAddr>(), range: any::<kagero_pod_network_Range>() }, AttachError::Full(any::<kagero_pod_network_Range>()), AttachError::Kernel(any::<KernelError>())]; }
fn AttachError__Match(v: AttachError) { let (AttachError::Id { .. } | AttachError::Namespace { .. } | AttachError::HostNamespace { .. } | AttachError::NotFree { .. } | AttachError::Full { .. } | AttachError::Kernel { .. }) = v; }
fn AttachError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<AttachError>(); }
fn PublishError__Variants(v: PublishError) { [v, PublishError::NotAttached(any::<String>()), PublishError::PortInUse(any::<data_plane_Binding>()), PublishError::NoSuchAddress(any::<data_plane_Binding>()), PublishError::OtherFamily(any::<data_plane_Binding>()), PublishError::Ipv6Loopback(any::<data_plane_Binding>()), PublishError::Kernel(any::<KernelError>())]; }
fn PublishError__Match(v: PublishError) { let (PublishError::NotAttached { .. } | PublishError::PortInUse { .. } | PublishError::NoSuchAddress { .. } | PublishError::OtherFamily { .. } | PublishError::Ipv6Loopback { .. } | PublishError::Kernel { .. }) = v; }
fn PublishError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<PublishError>(); }
fn SubnetError__Variants(v: SubnetError) { [v, SubnetError::OffLink, SubnetError::Overlaps(any::<IpAddr>(), any::<&'static str>()), SubnetError::Kernel(any::<KernelError>())]; }
fn SubnetError__Match(v: SubnetError) { let (SubnetError::OffLink { .. } | SubnetError::Overlaps { .. } | SubnetError::Kernel { .. }) = v; }
fn SubnetError__Traits() { fn has<U: ?Sized + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<SubnetError>(); }
fn SetId__Fields(v: SetId) { let _: String = v.namespace; let _: String = v.name; }
fn SetId__Literal(v: SetId) { let _: SetId = SetId { namespace: any(), name: any() }; }
fn SetId__new(a0: impl Into<String>, a1: impl Into<String>) -> SetId { <SetId>::new(a0, a1) }
fn SetId__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin>() {} has::<SetId>(); }
fn kagero_apply_Object__new(a0: impl Into<String>, a1: Value) -> result_Result<kagero_apply_Object, kagero_apply_Problem> { <kagero_apply_Object>::new(a0, a1) }
fn kagero_apply_Object__origin<'this>(a0: &'this kagero_apply_Object) -> &'this str { <kagero_apply_Object>::origin(a0) }
fn kagero_apply_Object__value<'this>(a0: &'this kagero_apply_Object) -> &'this Value { <kagero_apply_Object>::value(a0) }
fn kagero_apply_Object__Traits() { fn has<U: ?Sized + Clone + Debug + Display + Send + Sync + Unpin>() {} has::<kagero_apply_Object>(); }
fn kagero_apply_Error__Variants(v: kagero_apply_Error) { [v, kagero_apply_Error::Refused(any::<Vec<kagero_apply_Problem>>()), kagero_apply_Error::Incomplete(any::<Vec<kagero_apply_Problem>>())]; }
fn kagero_apply_Error__Match(v: kagero_apply_Error) { let (kagero_apply_Error::Refused { .. } | kagero_apply_Error::Incomplete { .. }) = v; }
fn kagero_apply_Error__problems<'this>(a0: &'this kagero_apply_Error) -> &'this [kagero_apply_Problem] { <kagero_apply_Error>::problems(a0) }
fn kagero_apply_Error__is_temporary(a0: &kagero_apply_Error) -> bool { <kagero_apply_Error>::is_temporary(a0) }
fn kagero_apply_Error__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<kagero_apply_Error>(); }
fn kagero_apply_Reference__Fields(v: kagero_apply_Reference) { let _: String = v.api_version; let _: String = v.kind; let _: String = v.namespace; let _: String = v.name; }
fn kagero_apply_Reference__Literal(v: kagero_apply_Reference) { let _: kagero_apply_Reference = kagero_apply_Reference { api_version: any(), kind: any(), namespace: any(), name: any() }; }
fn kagero_apply_Reference__Traits() { fn has<U: ?Sized + for<'de> Deserialize<'de> + Serialize + Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin>() {} has::<kagero_apply_Reference>(); }
fn NameSource__Variants(v: NameSource) { [v, NameSource::Addresses(any::<Vec<IpAddr>>(), any::<Option<u32>>()), NameSource::Servers(any::<Vec<SocketAddr>>()), NameSource::ClusterOnly]; }
fn NameSource__Match(v: NameSource) { let (NameSource::Addresses { .. } | NameSource::Servers { .. } | NameSource::ClusterOnly { .. }) = v; }
fn NameSource__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Send + Sync + Unpin>() {} has::<NameSource>(); }
fn ImageConfig__Fields(v: ImageConfig) { let _: String = v.user; let _: Vec<String> = v.env; let _: Vec<String> = v.entrypoint; let _: Vec<String> = v.cmd; let _: String = v.working_dir; let _: String = v.stop_signal; let _: BTreeSet<String> = v.volumes; let _: BTreeMap<String, String> = v.labels; }
fn ImageConfig__Literal(v: ImageConfig) { let _: ImageConfig = ImageConfig { user: any(), env: any(), entrypoint: any(), cmd: any(), working_dir: any(), stop_signal: any(), volumes: any(), labels: any() }; }
fn ImageConfig__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin>() {} has::<ImageConfig>(); }
fn ImageConfig__Traits1<'de>() where ImageConfig: Default { fn has<'de>() where ImageConfig: Deserialize<'de>, ImageConfig: Default {} has(); }
fn Platform__Fields(v: Platform) { let _: String = v.architecture; let _: Option<u8> = v.variant; }
fn Platform__Literal(v: Platform) { let _: Platform = Platform { architecture: any(), variant: any() }; }
fn Platform__of_this_machine() -> Platform { <Platform>::of_this_machine() }
fn Platform__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin>() {} has::<Platform>(); }
fn kagero_images_Timeouts__Fields(v: kagero_images_Timeouts) { let _: Duration = v.connect; let _: Duration = v.response; let _: Duration = v.stall; }
fn kagero_images_Timeouts__Literal(v: kagero_images_Timeouts) { let _: kagero_images_Timeouts = kagero_images_Timeouts { connect: any(), response: any(), stall: any() }; }
fn kagero_images_Timeouts__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin>() {} has::<kagero_images_Timeouts>(); }
fn kagero_apply_Problem__Fields(v: kagero_apply_Problem) { let _: String = v.origin; let _: Option<kagero_apply_Reference> = v.object; let _: String = v.message; let _: bool = v.is_temporary; }
fn kagero_apply_Problem__Literal(v: kagero_apply_Problem) { let _: kagero_apply_Problem = kagero_apply_Problem { origin: any(), object: any(), message: any(), is_temporary: any() }; }
fn kagero_apply_Problem__Traits() { fn has<U: ?Sized + Clone + Eq + PartialEq + error_Error + Debug + Display + Send + Sync + Unpin>() {} has::<kagero_apply_Problem>(); }
