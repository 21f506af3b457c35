//! [`MemberClient`]: a client of one member of Kagero's replicated store (the server is in `member.rs`). It sends
//! requests as length-prefixed frames, and can have many requests in flight on one connection.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use kagero::env::frames::{self, Inbox, Outbox};
use kagero::env::network::Network;
use kagero::env::tcp::Tcp;
use tokio::sync::oneshot;

use super::load::{LocalFuture, Store};
use super::member::{Answer, Reply, Request, RequestKind};

/// One connection to a member.
pub struct MemberClient {
    outbox: Outbox<Request>,
    state: Rc<RefCell<SharedState>>,
}

/// The state that a client shares with the task that receives its replies.
#[derive(Default)]
struct SharedState {
    last_request_id: u64,
    /// One sender for each request that has no answer yet, by request id.
    answer_senders: BTreeMap<u64, oneshot::Sender<Answer>>,
    /// Counts the changes that the watches of this connection receive.
    event_count: Option<Rc<Cell<u64>>>,
}

impl MemberClient {
    /// Connects to a member's client address.
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = Tcp.connect(address).await?;
        let (outbox, inbox) = frames::open(stream);
        let state = Rc::new(RefCell::new(SharedState::default()));
        tokio::task::spawn_local(receive_replies(inbox, state.clone()));
        Ok(Self { outbox, state })
    }

    async fn send_request(&self, kind: RequestKind) -> Result<Answer> {
        let (sender, answer) = oneshot::channel();
        let id = {
            let mut state = self.state.borrow_mut();
            state.last_request_id += 1;
            let id = state.last_request_id;
            state.answer_senders.insert(id, sender);
            id
        };
        self.outbox.send(&Request { id, ask: kind })?;
        match answer.await.context("the member went away")? {
            Answer::Failed(reason) => Err(anyhow!(reason)),
            answer => Ok(answer),
        }
    }

    /// Whether this member is the leader.
    pub async fn is_leader(&self) -> Result<bool> {
        match self.send_request(RequestKind::Leads).await? {
            Answer::Leads(is_leading) => Ok(is_leading),
            other => bail!("unexpected {other:?}"),
        }
    }
}

async fn receive_replies(mut inbox: Inbox<Reply>, state: Rc<RefCell<SharedState>>) {
    while let Some(Ok(Reply { id, answer })) = inbox.next().await {
        if matches!(answer, Answer::Changed(..)) {
            if let Some(event_count) = &state.borrow().event_count {
                event_count.set(event_count.get() + 1);
            }
        } else if let Some(sender) = state.borrow_mut().answer_senders.remove(&id) {
            // The receiver is gone if the measurement has already ended.
            drop(sender.send(answer));
        }
    }
    // Dropping the senders tells all pending requests that no answer will come.
    state.borrow_mut().answer_senders.clear();
}

impl Store for MemberClient {
    fn put(&self, key: String, value: Bytes) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            match self.send_request(RequestKind::Put(key, value)).await? {
                Answer::Put(_) => Ok(()),
                other => bail!("unexpected {other:?}"),
            }
        })
    }

    fn get(&self, key: String) -> LocalFuture<'_, usize> {
        Box::pin(async move {
            match self.send_request(RequestKind::Get(key)).await? {
                Answer::Found(value) => Ok(value.map_or(0, |value| value.len())),
                other => bail!("unexpected {other:?}"),
            }
        })
    }

    fn watch(&self, watches: usize, event_count: Rc<Cell<u64>>) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            self.state.borrow_mut().event_count = Some(event_count);
            for _ in 0..watches {
                match self.send_request(RequestKind::Watch).await? {
                    Answer::Watching => {}
                    other => bail!("unexpected {other:?}"),
                }
            }
            Ok(())
        })
    }
}
