//! [`Members`] finds a member that can answer, and a [`Link`] is the connection to it.

use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::frames::{self, Inbox, Outbox};
use kagero_interfaces::network::Network;
use kagero_interfaces::repositories::Failure;
use kagero_protocol::dial::dial_for_backups;
use rand::seq::SliceRandom;
use tokio::time::timeout;

use super::{Ask, Outdated, Replied, Reply, TRANSFER_TIMEOUT, in_pieces};
use kagero_epochs::membership::joiner::apis::FindReplicas;

/// For what needs only the state. A member waits 10 s for a leader. Heartbeats show a dead member within 6 s.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);
/// For what may wait behind the transfers of others.
const STORE_TIMEOUT: Duration = TRANSFER_TIMEOUT.saturating_mul(3);
/// For what may wait behind whole restores or prunings.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3 * 3_600);

const NO_STORE: &str = "backups need an object store, and the cluster has none: give the nodes with the secret the \
                        setting `snapshots: URL`, or a tenant `kagero tenant set NAME --snapshots URL`";
const OUTDATED: &str = "the nodes with the secret run a release without backups for this node: upgrade them, or a \
                        tenant with `kagero tenant upgrade`";

/// Why no member has done the work.
pub(super) enum Unserved {
    /// The leader itself has said that it offers no backups. The text has the remedy.
    NotOffered(&'static str),
    Failed(Failure),
}

impl From<Unserved> for Failure {
    fn from(unserved: Unserved) -> Self {
        match unserved {
            Unserved::NotOffered(remedy) => Self::Refused(remedy.to_owned()),
            Unserved::Failed(failure) => failure,
        }
    }
}

/// Requests on a new link, which may be repeated with another member. Gives the link back.
pub(super) type Work<'a> =
    dyn Fn(Link) -> LocalBoxFuture<'a, Result<(Link, Replied), Failure>> + 'a;

/// A node's way to the members.
pub struct Members {
    /// This node's name.
    pub node: String,
    /// Connects to them.
    pub network: Rc<dyn Network>,
    /// Knows their addresses.
    pub find: Recipient<FindReplicas>,
    /// Spreads the nodes over them.
    pub entropy: Entropy,
    /// The address of the one that has answered last.
    pub last: RefCell<Option<String>>,
}

impl Members {
    /// Sends one request that may be repeated.
    pub(super) async fn ask(&self, ask: &Ask) -> Result<(Link, Reply), Unserved> {
        let work: &Work<'_> = &|mut link| {
            Box::pin(async move {
                let replied = link.ask(ask, &[]).await?;
                Ok((link, replied))
            })
        };
        let (link, (reply, _)) = self.with_any(work).await?;
        Ok((link, reply))
    }

    /// Tries the members in turn, until one does the work, or names a cause that all would name.
    pub(super) async fn with_any(&self, work: &Work<'_>) -> Result<(Link, Replied), Unserved> {
        // The joiner fails to answer only while the node stops.
        let mut addresses = self.find.send(FindReplicas).await.unwrap_or_default();
        addresses.shuffle(&mut self.entropy.clone());
        addresses.sort_by_key(|address| self.last.borrow().as_ref() != Some(address));
        let (mut of_work, mut of_link, mut not_offered) = (None, None, None);
        for address in addresses {
            match self.connect(&address).await {
                Ok((link, Reply::Done)) => match work(link).await {
                    Err(failure @ Failure::Store(_)) => of_work = Some(failure),
                    result => {
                        self.last.replace(Some(address));
                        return result.map_err(Unserved::Failed);
                    }
                },
                Ok((_, Reply::NoStore { is_leading: true })) => {
                    self.last.replace(Some(address));
                    not_offered = Some(NO_STORE);
                    break;
                }
                Ok((
                    _,
                    Reply::Outdated {
                        answer: Ok(Outdated::Who { members }),
                    },
                )) if !members.is_empty() => {
                    not_offered = Some(OUTDATED);
                }
                // The others may have their setting or their upgrade already.
                Ok(_) => {}
                Err(failure) => of_link = Some(failure),
            }
        }
        Err(match (of_work, not_offered, of_link) {
            (Some(failure), ..) | (None, None, Some(failure)) => Unserved::Failed(failure),
            (None, Some(remedy), _) => Unserved::NotOffered(remedy),
            (None, None, None) => Unserved::Failed(Failure::Store(
                "no member answers about backups: this node reaches none, or they have no leader; see `kagero status`".to_owned(),
            )),
        })
    }

    /// Also returns the reply to the greeting.
    async fn connect(&self, address: &str) -> Result<(Link, Reply), Failure> {
        let stream = dial_for_backups(&*self.network, address, &self.node).await;
        let (outbox, inbox) = frames::open(stream.map_err(|error| lost(address, &error))?);
        outbox.relax();
        let address = address.to_owned();
        let mut link = Link {
            address,
            outbox,
            inbox,
            is_usable: true,
        };
        let call = "Who".to_owned();
        let (reply, _) = link.ask(&Ask::Greet { id: 1, call }, &[]).await?;
        Ok((link, reply))
    }
}

/// A connection to a member. It must not be used again after a request has failed or was dropped.
pub(super) struct Link {
    address: String,
    outbox: Outbox<Ask>,
    inbox: Inbox<Reply>,
    /// Whether each request so far has succeeded.
    is_usable: bool,
}

impl Link {
    /// Sends a request. `file` is the content for [`Ask::Write`].
    pub(super) async fn ask(&mut self, ask: &Ask, file: &[Bytes]) -> Result<Replied, Failure> {
        assert!(
            std::mem::take(&mut self.is_usable),
            "the next reply could be that of a request which has failed or was dropped"
        );
        let limit = match ask {
            Ask::Greet { .. } | Ask::Source(_) | Ask::NoteFailure(..) => STATE_TIMEOUT,
            Ask::Fetch(..) | Ask::Commit(..) => QUEUE_TIMEOUT,
            _ => STORE_TIMEOUT,
        };
        let exchange = async {
            if matches!(ask, Ask::Write(_)) {
                self.send(&Ask::Reserve).await?;
                self.receive().await?;
                for piece in in_pieces(file) {
                    self.send(&Ask::Piece(piece)).await?;
                }
            }
            self.send(ask).await?;
            self.receive().await
        };
        let replied = timeout(limit, exchange).await;
        self.is_usable = matches!(replied, Ok(Ok(_)));
        replied.map_err(|_| {
            lost(
                &self.address,
                &format!("no answer within {} s", limit.as_secs()),
            )
        })?
    }

    async fn send(&self, ask: &Ask) -> Result<(), Failure> {
        let sent = self.outbox.send_when_ready(ask).await;
        sent.map_err(|error| lost(&self.address, &error))
    }

    async fn receive(&mut self) -> Result<Replied, Failure> {
        let mut pieces = Vec::new();
        loop {
            match self.inbox.next().await {
                Some(Ok(Reply::Piece(piece))) => pieces.push(piece),
                Some(Ok(Reply::Failed(Failure::Machine(cause)))) => {
                    return Err(lost(&self.address, &cause));
                }
                Some(Ok(Reply::Failed(failure))) => return Err(failure),
                Some(Ok(reply)) => return Ok((reply, pieces)),
                Some(Err(error)) => return Err(lost(&self.address, &error)),
                None => return Err(lost(&self.address, &"it has closed the connection")),
            }
        }
    }
}

fn lost(address: &str, cause: &dyn Display) -> Failure {
    Failure::Store(format!(
        "cannot use the backups through the member {address}: {cause}"
    ))
}
