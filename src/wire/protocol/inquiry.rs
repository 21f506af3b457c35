//! A member's questions for the list of problems. Each has a connection of its own, whose hello holds the question.

use actix::prelude::*;
use bytes::Bytes;
use kagero_resource::Status;
use kagero_resource::rbac::User;
use kagero_transport::frames::{self, Inbox, Outbox};
use kagero_transport::network::{BoxStream, Network, PeerRole};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::dial::{DialError, dial_for_inquiry};
use super::errors::stopping;
use super::wire::Call;

/// The most that a worker may answer: the vitals of some hundred claims and sites.
const WORKER_BYTES_MAX: usize = 512 << 10;

/// What is asked for. The answer is JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inquiry {
    /// The node's `Vitals`.
    Vitals,
    /// The `Overview` of problems. Only the leader answers.
    Problems,
    /// Sends a trial message, and gives the `Trial`. Only the leader answers.
    Trial,
    /// A question of a later release.
    #[serde(other)]
    Unknown,
}

/// A question to this node.
#[derive(Message, Clone, Debug)]
#[rtype(result = "Result<Bytes, Status>")]
pub struct Question {
    /// What is asked for.
    pub inquiry: Inquiry,
    /// A list that is too long is first restricted to this user's rights. Release c41cf81e ignores this.
    pub reader: Option<User>,
}

impl From<Inquiry> for Question {
    fn from(inquiry: Inquiry) -> Self {
        let reader = None;
        Self { inquiry, reader }
    }
}

/// Lets this node bring a question to the leader.
#[derive(Message, Clone, Debug)]
#[rtype(result = "Result<Bytes, Status>")]
pub struct AskLeader(pub Question);

/// The asker's only frame. Earlier releases read it as `FromDialler::Call`. A user may be too large for the hello.
#[derive(Serialize, Deserialize)]
enum Asked {
    Call {
        id: u64,
        call: Call,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reader: Option<User>,
    },
}

#[derive(Serialize)]
enum Sent {
    Inquired(Result<Bytes, Status>),
}

#[derive(Deserialize)]
enum Received {
    Inquired(Result<Bytes, Status>),
    /// Release 617c2f7c ignores the question, and answers the call after it.
    Answer(IgnoredAny),
}

/// Why a question has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum InquiryError {
    /// The node cannot be reached.
    #[error(transparent)]
    Unreachable(#[from] DialError),
    /// It does not know such questions.
    #[error("it runs an earlier release")]
    Outdated,
    /// It has refused.
    #[error("{}", .0.message)]
    Refused(Status),
}

/// Asks the node with this name and join token at `address`. The caller sets the time limit.
pub async fn inquire(
    network: &dyn Network,
    (address, node, token): (&str, &str, Option<&str>),
    question: impl Into<Question>,
) -> Result<Bytes, InquiryError> {
    let Question { inquiry, reader } = question.into();
    let stream = dial_for_inquiry(network, address, node, token, inquiry).await?;
    let (outbox, mut inbox): (Outbox<Asked>, Inbox<Received>) = frames::open(stream);
    if token.is_some() {
        inbox.limit_frame_size(WORKER_BYTES_MAX);
    }
    let (id, call) = (1, Call::GetIdentity);
    // If the connection is broken, the inbox says so.
    drop(outbox.send(&Asked::Call { id, call, reader }));
    match inbox.next().await {
        Some(Ok(Received::Inquired(answer))) => answer.map_err(InquiryError::Refused),
        Some(Ok(Received::Answer(_))) => Err(InquiryError::Outdated),
        Some(Err(error)) => Err(DialError::from(error).into()),
        None => Err(InquiryError::Refused(Status::unavailable(
            "it has closed the connection",
        ))),
    }
}

/// Answers a question that has come on `stream`. Only members may ask.
pub async fn serve(
    stream: BoxStream,
    asker: &PeerRole,
    inquiry: Inquiry,
    answerer: Option<Recipient<Question>>,
) {
    if *asker != PeerRole::Member {
        return;
    }
    let (outbox, mut inbox): (Outbox<Sent>, Inbox<Asked>) = frames::open(stream);
    let Some(Ok(Asked::Call { reader, .. })) = inbox.next().await else {
        return;
    };
    let answering = async {
        let answer = match answerer {
            Some(answerer) => answerer
                .send(Question { inquiry, reader })
                .await
                .unwrap_or_else(|_| Err(stopping())),
            None => Err(Status::unavailable("it keeps no list of problems")),
        };
        // If this fails, the asker has left, or reaches its time limit.
        drop(outbox.send_when_ready(&Sent::Inquired(answer)).await);
        std::future::pending::<()>().await;
    };
    // The asker closes the connection.
    let closed = async { while let Some(Ok(_)) = inbox.next().await {} };
    tokio::select! {
        biased;
        () = closed => {}
        () = answering => {}
    }
}
