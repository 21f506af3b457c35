//! Limits on the resources that one pod may use on its node. A small pod definition can expand to gigabytes.
//!
//! The number of containers, volumes and ports is checked when a pod is written (`resource/validate/pod_counts.rs`).
//! The limits here can only be checked on the node, where the pod is rendered: its arguments, variables and files are
//! computed from its definition.

/// The longest argument or environment variable that Linux accepts, in bytes including the terminating NUL. This is
/// `MAX_ARG_STRLEN`: 32 pages of 4 KiB (execve(2), "Limits on size of arguments and environment").
pub const STRING_BYTES_MAX: usize = 32 * 4_096;

/// The maximum total size of a program's arguments and environment, in bytes: a quarter of the usual stack limit of 8
/// MiB (execve(2)). The image's own variables count too. If the total is too large, the kernel refuses to start the
/// program.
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

/// The maximum number of bytes that are rendered for all pods but not yet consumed by the runtime. At this limit,
/// rendering waits. Without the limit, a hundred replicas of the largest possible pod would take gigabytes.
/// An ordinary pod takes a few KB.
pub const RENDERED_BYTES_MAX: usize = 64 << 20;

/// The share of [`RENDERED_BYTES_MAX`] that one pod may use. When a pod reaches this limit, only that pod's rendering
/// waits. So a pod whose operations hang does not block other pods.
pub const POD_RENDERED_BYTES_MAX: usize = 8 << 20;

/// The maximum number of bytes rendered between two ticks of the agent. This is about ten milliseconds of work for the
/// node's thread, which also runs Raft. If work remains, the agent requests another tick at once.
pub const STEP_BYTES_MAX: usize = 2 << 20;

/// The extra bytes that each variable or argument counts towards [`STEP_BYTES_MAX`]. Allocating and inserting a string
/// takes as long as copying this many bytes.
pub const STRING_WORK_BYTES: usize = 64;

/// How many containers the agent checks and reports between two ticks, for inputs other than ticks. This takes about
/// ten milliseconds. Each ended operation causes a check of its whole pod, so the work for one pod would otherwise grow
/// with the square of its containers. If work remains, the agent requests another tick at once.
pub const STEP_CONTAINERS_MAX: u64 = 1_024;

/// The longest message of a container in a pod's status, in bytes. It equals the kubelet's limit for a termination
/// message (`MaxContainerTerminationMessageLength`). A runtime's error may repeat a whole command line.
pub const MESSAGE_BYTES_MAX: usize = 4_096;

/// The maximum total size of all containers' messages, in bytes (the kubelet's `MaxPodTerminationMessageLogLength`).
/// The limit ensures that the pod, with all messages in its status, can still be stored.
pub const MESSAGES_BYTES_MAX: usize = 12 << 10;

/// The longest image name in a status, in bytes. A valid name has at most 255 bytes of repository, 128 bytes of tag,
/// and a digest. An image with a longer name cannot be pulled, but without this limit the whole name would appear in
/// the status three times.
pub const IMAGE_BYTES_MAX: usize = 600;

/// The bytes that each container's message may always use, even if many containers share [`MESSAGES_BYTES_MAX`].
pub const MESSAGE_BYTES_MIN: usize = 256;

/// A node accepts at most `--max-pods` times this many containers. One pod may have more containers if other pods have
/// fewer. The limit exists because each step of the agent builds the status of all containers, and each container takes
/// about 10 KB of memory.
pub const CONTAINERS_PER_POD: u64 = 32;

/// How many containers a node accepts even with a low `--max-pods`. The largest valid pod fits.
pub const NODE_CONTAINERS_MIN: u64 = 1_024;
