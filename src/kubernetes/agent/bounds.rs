//! Limits on the resources that one pod may use on its node. A small pod definition can expand to gigabytes.
//!
//! The number of containers, volumes and ports is checked when a pod is written (`kubernetes/resource/validate/pod_counts.rs`).
//! The limits here can only be checked on the node, where the pod is rendered: its arguments, variables and files are
//! computed from its definition.

/// The longest argument or environment variable that Linux accepts, in bytes including the terminating NUL. This is
/// `MAX_ARG_STRLEN`: 32 pages of 4 KiB (execve(2), "Limits on size of arguments and environment").
pub const STRING_BYTES_MAX: usize = 32 * 4_096;

/// The maximum total size of a program's arguments and environment, in bytes: a quarter of the usual stack limit of 8
/// MiB (execve(2)). The variables that the image defines count too. If the total is too large, the kernel refuses to
/// start the program.
pub const PROGRAM_BYTES_MAX: usize = 2 << 20;

/// The bytes that the kernel counts for each string in addition to its content: one pointer.
pub const POINTER_BYTES: usize = 8;

/// The longest path that Linux accepts, in bytes including the terminating NUL (`PATH_MAX`).
pub const PATH_BYTES_MAX: usize = 4_096;

/// The maximum number of components of a path in a volume or a container. Each directory on the path is looked up or
/// created separately.
pub const PATH_PARTS_MAX: usize = 64;

/// The maximum total size of a pod's rendered files, in bytes. Sixteen ConfigMaps of the maximum size fit. The files
/// are held in the node's memory, and any number of volumes may name the same ConfigMap.
pub const FILES_BYTES_MAX: usize = 16 << 20;

/// The minimum memory that a file uses on the node, in bytes: one page.
pub const FILE_BYTES_MIN: usize = 4_096;

/// The maximum size of the rendered data of all pods that the container runtime has not used yet, in bytes. At this
/// limit, rendering waits. Without the limit, a hundred replicas of the largest possible pod would take gigabytes. An
/// ordinary pod takes a few KB.
pub const RENDERED_BYTES_MAX: usize = 64 << 20;

/// The share of [`RENDERED_BYTES_MAX`] that one pod may use. When a pod reaches this limit, only that pod's rendering
/// waits. So a pod whose operations hang does not block other pods.
pub const POD_RENDERED_BYTES_MAX: usize = 8 << 20;

/// The maximum number of bytes rendered between two ticks (the agent's periodic timer inputs). This is about ten
/// milliseconds of work for the lane, which also renews the leases. If work remains, the agent requests another tick
/// at once.
pub const BYTES_PER_TICK_MAX: usize = 2 << 20;

/// The extra bytes that each variable or argument counts towards [`BYTES_PER_TICK_MAX`]. Allocating and inserting a string
/// takes as long as copying this many bytes.
pub const STRING_WORK_BYTES: usize = 64;

/// The maximum number of containers that the agent checks between two ticks. This is about ten milliseconds of work.
/// The agent checks a whole pod whenever one of its operations ends, so without this limit the work would grow with the
/// square of the pod's container count. If work remains, the agent requests another tick at once.
pub const CONTAINERS_PER_TICK_MAX: u64 = 1_024;

/// The maximum number of containers of ended pods that one step checks. This is about ten milliseconds of work. If pods
/// remain, the agent requests another tick at once.
pub const ENDED_CONTAINERS_PER_STEP_MAX: u64 = 4_096;

/// The longest message in the status of one container, in bytes. It equals the kubelet's limit for a termination
/// message (`MaxContainerTerminationMessageLength`). The limit is needed because an error from the runtime may quote a
/// whole command line.
pub const MESSAGE_BYTES_MAX: usize = 4_096;

/// The maximum total size of all containers' messages, in bytes (the kubelet's `MaxPodTerminationMessageLogLength`).
/// The limit ensures that the pod, with all messages in its status, can still be stored.
pub const ALL_MESSAGES_BYTES_MAX: usize = 12 << 10;

/// The longest image name in a status, in bytes. A valid name has at most 255 bytes of repository, 128 bytes of tag,
/// and a digest. An image with a longer name cannot be pulled, but without this limit the whole name would appear in
/// the status three times.
pub const IMAGE_NAME_BYTES_MAX: usize = 600;

/// The bytes that each container's message may always use, even if many containers share [`ALL_MESSAGES_BYTES_MAX`].
pub const MESSAGE_BYTES_MIN: usize = 256;

/// The allowed average number of containers per pod: a node accepts at most `--max-pods` times this many containers in
/// total. The limit exists because each step of the agent builds the status of all containers, and each container takes
/// about 10 KB of memory.
pub const CONTAINERS_PER_POD: u64 = 8;

/// How many containers a node accepts even with a low `--max-pods`. This is enough for the largest valid pod.
pub const NODE_CONTAINERS_MIN: u64 = 1_024;

/// The allowed average memory for the decoded definition of a pod, in bytes: a node accepts at most `--max-pods` times
/// this much in total. A usual pod takes 10 to 50 KB, and the largest valid pod takes about 10 MB.
pub const DEFINITION_BYTES_PER_POD: u64 = 512 << 10;

/// How many bytes of decoded definitions a node accepts even with a low `--max-pods`.
pub const NODE_DEFINITION_BYTES_MIN: u64 = 64 << 20;
