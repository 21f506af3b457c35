//! [`Class`]: what a node's memory is for, and the share of each purpose.

/// The share of the program, the cluster's state and its decoded copies. They are not reserved: the leader lets the
/// state grow only while its whole process takes less than this.
pub const STATE_PERCENT: u64 = 50;
/// A flow may hold this many times what it leaves free in a class: alone, three quarters.
pub(super) const HELD_PER_FREE: usize = 3;
/// The most for [`Class::OldViews`]. With it, a client that reads 100 MB/s can list 1 GB while the state changes at 25 MB/s.
pub const OLD_BYTES_MAX: usize = 256 << 20;
/// About what a connection to the API takes.
pub const CONNECTION_BYTES: usize = 32 << 10;
/// About what a stream buffers if its client does not read: 20 pieces of 16 KiB.
pub const STREAM_BYTES: usize = 320 << 10;

/// A purpose of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The heads and bodies of requests, from their first byte until the response.
    Bodies,
    /// Decoded bodies and objects. Two bytes of a body may become 700.
    Decoded,
    /// Planned writes that wait for the leader.
    Plans,
    /// Requests to webhooks, and their decoded answers.
    Webhooks,
    /// The answers of webhooks while they arrive.
    WebhookTexts,
    /// Responses that their clients have not read yet.
    Responses,
    /// Clients' streams to pods and extension API servers.
    Streams,
    /// Connections to the API. Here and in the following classes nothing is reserved: the owner ends what exceeds the limit.
    Connections,
    /// Logs and streams of this node's own pods.
    PodStreams,
    /// Replaced objects that the views of waiting requests keep.
    OldViews,
    /// Partly received messages of other nodes.
    Peers,
}

impl Class {
    pub(super) const ALL: [Self; 11] = [
        Self::Bodies,
        Self::Decoded,
        Self::Plans,
        Self::Webhooks,
        Self::WebhookTexts,
        Self::Responses,
        Self::Streams,
        Self::Connections,
        Self::PodStreams,
        Self::OldViews,
        Self::Peers,
    ];

    /// The percentage of the process's limit, and the most bytes on any machine.
    pub(super) const fn share(self) -> (u64, usize) {
        const fn leaving_one_flow(bytes: usize) -> usize {
            (bytes + bytes / HELD_PER_FREE).next_multiple_of(1 << 10)
        }
        match self {
            Self::Bodies => (3, leaving_one_flow(96 << 20)),
            Self::Decoded => (5, leaving_one_flow(128 << 20)),
            Self::Plans => (3, leaving_one_flow(64 << 20)),
            Self::Webhooks => (4, leaving_one_flow(192 << 20)),
            Self::WebhookTexts => (2, leaving_one_flow(32 << 20)),
            Self::Responses => (5, leaving_one_flow(256 << 20)),
            Self::Streams => (6, leaving_one_flow(1_024 * STREAM_BYTES)),
            Self::Connections => (9, 4_096 * CONNECTION_BYTES),
            Self::PodStreams => (4, 1_024 * STREAM_BYTES),
            Self::OldViews => (4, OLD_BYTES_MAX),
            Self::Peers => (4, crate::frames::UNFINISHED_BYTES_MAX),
        }
    }

    /// This much of each reservation is not counted, so a request of the usual size is never refused. The limit on
    /// connections bounds the sum.
    pub const fn uncounted_bytes(self) -> usize {
        match self {
            Self::Bodies | Self::WebhookTexts => 16 << 10,
            Self::Plans => 32 << 10,
            Self::Decoded | Self::Webhooks => 64 << 10,
            Self::Responses => 96 << 10,
            _ => 0,
        }
    }

    /// Whether another limit bounds how far a reservation grows. One write may collect any number of webhooks' answers.
    pub(super) fn has_bounded_items(self) -> bool {
        self != Self::Webhooks
    }

    pub(super) fn refusal(self) -> &'static str {
        match self {
            Self::Bodies => "this node has too many unfinished requests: send fewer at once",
            Self::Decoded => "this node is busy with other writes as large as this one",
            Self::Plans => "too many writes of large objects are in progress on this node",
            Self::Webhooks => {
                "the requests to admission webhooks and their answers take too much memory on this node"
            }
            Self::Responses => {
                "too many large answers of this node were not read by their clients yet"
            }
            Self::Streams => {
                "too many clients are connected to pods or API servers through this node: use another node"
            }
            Self::WebhookTexts => "this node has no memory left for large responses",
            _ => "this node is short of memory: use another node",
        }
    }
}
