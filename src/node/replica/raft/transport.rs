//! [`RaftTransport`] sends envelopes (Raft messages with their sender and receiver) to other peers. It has one outgoing
//! connection per peer, and dials when there is something to send.
//!
//! Raft tolerates lost envelopes, so nothing is queued beyond the connection's own bounded buffer. If a connection is
//! refused or reset, this actor reports to the local Raft peer that the remote process is gone. A timeout is not
//! reported, because the remote process may still be running.

mod commit_notices;
mod repeats;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use commit_notices::{DelayedNotices, NOTICE_DELAY_MS};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::frames::{Backoff, Inbox, Outbox, SendError};
use kagero_interfaces::network::Network;
use kagero_protocol::dial::{Connection, DialError, PeerIntroduction, dial};
use kagero_protocol::wire::{Contact, FromDialler, FromListener};
use kagero_raft::{Envelope, Message as RaftMessage, Payload, PeerId};
use repeats::Repeats;

use super::peer::{PeerGone, SendEnvelopes};

/// The longest delay between two attempts to dial. It is short, so that a leader reaches its peers soon after a network
/// partition ends.
const DIAL_DELAY_MS_MAX: u64 = 400;
/// Envelopes share a frame up to this many bytes of entries and chunks. A peer can use nothing of a frame until all has
/// arrived.
const FRAME_PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// The link to one peer: its address, and the current connection, if there is one.
struct Link {
    address: String,
    /// Identifies this link, so that late messages from an earlier link to the same peer can be ignored.
    id: u64,
    state: LinkState,
    backoff: Backoff,
}

enum LinkState {
    /// Dialling. Only the latest batch of envelopes is kept, and it is sent as soon as the connection is open.
    Connecting {
        latest_batch: Vec<Envelope>,
    },
    Open(OpenLink),
    /// Pausing before the next attempt to dial.
    BackingOff,
    /// Not connected. The actor dials when it has the next envelope to send.
    Idle,
}

struct OpenLink {
    outbox: Outbox<FromDialler>,
    repeats: Repeats,
}

/// The actor that owns the connections to other peers.
pub struct RaftTransport {
    introduction: PeerIntroduction,
    network: Rc<dyn Network>,
    entropy: Entropy,
    raft_peer: Recipient<PeerGone>,
    links: BTreeMap<PeerId, Link>,
    last_link_id: u64,
    /// Commit notices: messages that only carry a new commit index. They are delayed, because the next append usually
    /// carries the same index and makes the notice unnecessary.
    notices: DelayedNotices,
    /// Whether the timer that sends `notices` is set. It is never cancelled, so that not every write sets a new timer.
    is_notice_timer_set: bool,
}

/// A connection ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Disconnected {
    peer: PeerId,
    link_id: u64,
    /// Whether the connection was reset, which shows that the remote process is gone.
    is_gone: bool,
}

impl RaftTransport {
    /// Creates the actor without connections. `introduction` describes this node to the peers that it dials.
    pub fn new(
        introduction: PeerIntroduction,
        network: Rc<dyn Network>,
        entropy: Entropy,
        raft_peer: Recipient<PeerGone>,
    ) -> Self {
        Self {
            introduction,
            network,
            entropy,
            raft_peer,
            links: BTreeMap::new(),
            last_link_id: 0,
            notices: DelayedNotices::default(),
            is_notice_timer_set: false,
        }
    }

    fn dial(&mut self, peer: PeerId, link_id: u64, address: String, ctx: &mut Context<Self>) {
        let (network, introduction) = (self.network.clone(), self.introduction.clone());
        let dialling = async move { dial(network.as_ref(), &address, Some(introduction)).await };
        // A connection belongs to this thread and cannot be sent in a message, so the future calls a method instead.
        ctx.spawn(
            dialling
                .into_actor(self)
                .map(move |result, transport, ctx| {
                    transport.on_dialled(peer, link_id, result, ctx);
                }),
        );
    }

    fn on_dialled(
        &mut self,
        peer: PeerId,
        link_id: u64,
        result: Result<Connection, DialError>,
        ctx: &mut Context<Self>,
    ) {
        let Some(link) = self.link(peer, link_id) else {
            return;
        };
        match result {
            Ok((outbox, inbox)) => {
                link.backoff = Backoff::default();
                let mut open = OpenLink::new(outbox);
                if let LinkState::Connecting { latest_batch } = &mut link.state {
                    open.transmit(peer, std::mem::take(latest_batch));
                }
                link.state = LinkState::Open(open);
                ctx.spawn(
                    wait_for_disconnect(inbox, peer, link_id, ctx.address()).into_actor(self),
                );
            }
            Err(error) => {
                tracing::debug!(%peer, %error, "cannot reach a peer");
                if error.is_gone() {
                    self.raft_peer.do_send(PeerGone(peer));
                }
                self.back_off(peer, link_id, ctx);
            }
        }
    }

    /// Returns the link to a peer, unless that link has been removed or replaced.
    fn link(&mut self, peer: PeerId, link_id: u64) -> Option<&mut Link> {
        let link = self.links.get_mut(&peer);
        link.filter(|link| link.id == link_id)
    }

    /// Pauses before the next attempt to dial. The pause grows with each failure.
    fn back_off(&mut self, peer: PeerId, link_id: u64, ctx: &mut Context<Self>) {
        let mut entropy = self.entropy.clone();
        let Some(link) = self.link(peer, link_id) else {
            return;
        };
        link.state = LinkState::BackingOff;
        let delay = link
            .backoff
            .next_delay(&mut entropy)
            .min(Duration::from_millis(DIAL_DELAY_MS_MAX));
        ctx.run_later(delay, move |transport, _| {
            if let Some(link) = transport.link(peer, link_id) {
                link.state = LinkState::Idle;
            }
        });
    }

    /// Sends the notices that were held back, but only over open connections.
    fn send_notices(&mut self) {
        self.is_notice_timer_set = false;
        for (peer, notice) in self.notices.take() {
            let state = self.links.get_mut(&peer).map(|link| &mut link.state);
            if let Some(LinkState::Open(open)) = state {
                open.transmit(peer, vec![notice]);
            }
        }
    }

    /// Returns the link to a peer, and creates the link if needed. `contact` is the peer's encoded name and addresses.
    /// It is decoded only for a new link, because it never changes for a peer id.
    fn get_or_create_link(
        &mut self,
        peer: PeerId,
        contact: &[u8],
    ) -> Result<&mut Link, serde_json::Error> {
        match self.links.entry(peer) {
            Entry::Occupied(link) => Ok(link.into_mut()),
            Entry::Vacant(vacant) => {
                let address = Contact::decode(contact)?.address;
                self.last_link_id += 1;
                Ok(vacant.insert(Link {
                    address,
                    id: self.last_link_id,
                    state: LinkState::Idle,
                    backoff: Backoff::default(),
                }))
            }
        }
    }

    fn send(
        &mut self,
        peer: PeerId,
        contact: &[u8],
        envelopes: Vec<Envelope>,
        ctx: &mut Context<Self>,
    ) {
        let link = match self.get_or_create_link(peer, contact) {
            Ok(link) => link,
            Err(error) => return tracing::warn!(%peer, %error, "a member's contact cannot be read"),
        };
        match &mut link.state {
            LinkState::Open(open) => open.transmit(peer, envelopes),
            LinkState::Connecting { latest_batch } => *latest_batch = envelopes,
            LinkState::BackingOff => {}
            LinkState::Idle => {
                link.state = LinkState::Connecting {
                    latest_batch: envelopes,
                };
                let (link_id, address) = (link.id, link.address.clone());
                self.dial(peer, link_id, address, ctx);
            }
        }
    }
}

impl Actor for RaftTransport {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1_024);
    }
}

impl Handler<SendEnvelopes> for RaftTransport {
    type Result = ();

    fn handle(
        &mut self,
        SendEnvelopes {
            envelopes,
            contacts,
        }: SendEnvelopes,
        ctx: &mut Self::Context,
    ) {
        // Drop the links to peers that left the configuration. Their processes are dead, or have joined again with
        // another peer id.
        self.links.retain(|peer, _| contacts.contains_key(peer));
        let mut by_peer: BTreeMap<PeerId, Vec<Envelope>> = BTreeMap::new();
        for envelope in envelopes {
            by_peer.entry(envelope.to).or_default().push(envelope);
        }
        for (peer, envelopes) in by_peer {
            let envelopes = self.notices.delay_notices(peer, envelopes);
            if envelopes.is_empty() {
                continue;
            }
            let Some(contact) = contacts.get(&peer) else {
                tracing::debug!(%peer, "dropped a message to a peer that is no longer a member");
                continue;
            };
            self.send(peer, contact, envelopes, ctx);
        }
        if !self.notices.is_empty() && !std::mem::replace(&mut self.is_notice_timer_set, true) {
            ctx.run_later(Duration::from_millis(NOTICE_DELAY_MS), |transport, _| {
                transport.send_notices();
            });
        }
    }
}

impl OpenLink {
    fn new(outbox: Outbox<FromDialler>) -> Self {
        Self {
            outbox,
            repeats: Repeats::default(),
        }
    }

    /// Sends what is not on its way already.
    fn transmit(&mut self, peer: PeerId, mut envelopes: Vec<Envelope>) {
        let backlog_age = self.outbox.backlog_age();
        envelopes.retain_mut(|envelope| self.repeats.admit(envelope, backlog_age));
        while !envelopes.is_empty() {
            let mut bytes = 0;
            let fitting = envelopes.iter().take_while(|envelope| {
                bytes += payload_bytes(envelope);
                bytes <= FRAME_PAYLOAD_BYTES_MAX
            });
            let count = fitting.count().max(1);
            let rest = envelopes.split_off(count);
            let frame = FromDialler::Raft(std::mem::replace(&mut envelopes, rest));
            // A full or closed buffer may drop envelopes, because Raft resends them.
            if let Err(error @ SendError::TooLarge { .. }) = self.outbox.send(&frame) {
                tracing::error!(%peer, %error, "an entry is too large to be replicated");
            }
        }
    }
}

fn payload_bytes(envelope: &Envelope) -> usize {
    match &envelope.message {
        RaftMessage::Chunk(chunk) => chunk.data.len(),
        RaftMessage::Append { entries, .. } => {
            let sizes = entries.iter().map(|entry| match &entry.payload {
                Payload::Command(bytes) => bytes.len(),
                Payload::Empty | Payload::Configuration(_) => 0,
            });
            sizes.sum()
        }
        _ => 0,
    }
}

/// Reads a connection only to detect when and how it ends. Peers never send anything on it.
async fn wait_for_disconnect(
    mut inbox: Inbox<FromListener>,
    peer: PeerId,
    link_id: u64,
    transport: Addr<RaftTransport>,
) {
    let is_gone = loop {
        match inbox.next().await {
            Some(Ok(_)) => {}
            Some(Err(error)) => break error.is_gone(),
            None => break false,
        }
    };
    transport.do_send(Disconnected {
        peer,
        link_id,
        is_gone,
    });
}

impl Handler<Disconnected> for RaftTransport {
    type Result = ();

    fn handle(
        &mut self,
        Disconnected {
            peer,
            link_id,
            is_gone,
        }: Disconnected,
        ctx: &mut Self::Context,
    ) {
        if is_gone {
            self.raft_peer.do_send(PeerGone(peer));
        }
        self.back_off(peer, link_id, ctx);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kagero_interfaces::frames;
    use kagero_interfaces::testing::network::TestNet;
    use kagero_protocol::dial::receive_hello;
    use kagero_protocol::testing::contact;
    use kagero_raft::{ClusterId, Entry, Message};

    use super::*;

    /// An envelope of this size fits into a frame, but two such envelopes do not.
    const LARGE_BYTES: usize = 5 << 20;

    /// An append with one entry of this size.
    fn envelope(bytes: usize) -> Envelope {
        let payload = Payload::Command(vec![0; bytes].into());
        let entry = Entry {
            index: 1,
            term: 1,
            payload,
        };
        Envelope {
            cluster: ClusterId { id: 1, epoch: 0 },
            from: PeerId(1),
            to: PeerId(2),
            term: 1,
            message: Message::Append {
                prev: 0,
                prev_term: 0,
                commit: 0,
                round: 0,
                entries: vec![entry],
            },
        }
    }

    #[actix::test]
    async fn envelopes_that_do_not_fit_into_one_frame_are_sent_separately() {
        let network = TestNet::default().network();
        let mut listener = network.listen("[::1]:1").await.unwrap();
        let stream = network.connect("[::1]:1").await.unwrap();
        let (outbox, _sender_inbox) = frames::open::<_, FromListener>(stream);
        let (stream, _) = listener.accept().await.unwrap();
        let (_receiver_outbox, mut inbox) = frames::open::<FromListener, FromDialler>(stream);
        let sent = [envelope(LARGE_BYTES), envelope(LARGE_BYTES), envelope(1)];
        let mut link = OpenLink::new(outbox);
        link.transmit(PeerId(2), sent.to_vec());
        let mut received = Vec::new();
        while received.len() < sent.len() {
            match inbox.next().await {
                Some(Ok(FromDialler::Raft(envelopes))) => received.extend(envelopes),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(received, sent);
    }

    struct PanicIfPeerGone;

    impl Actor for PanicIfPeerGone {
        type Context = Context<Self>;
    }

    impl Handler<PeerGone> for PanicIfPeerGone {
        type Result = ();

        fn handle(&mut self, message: PeerGone, _: &mut Self::Context) {
            panic!("{message:?}");
        }
    }

    #[actix::test]
    async fn a_delayed_commit_notice_is_sent_if_no_append_follows() {
        let network = TestNet::default().network();
        let to = contact(2);
        let mut listener = network.listen(&to.address).await.unwrap();
        let introduction = PeerIntroduction {
            id: PeerId(1),
            contact: contact(1).encode(),
        };
        let raft_peer = PanicIfPeerGone.start().recipient();
        let transport =
            RaftTransport::new(introduction, network, Entropy::from_seed(1), raft_peer).start();
        let contacts = Arc::new(BTreeMap::from([(PeerId(2), to.encode())]));
        let send = |envelope| {
            transport.do_send(SendEnvelopes {
                envelopes: vec![envelope],
                contacts: contacts.clone(),
            });
        };
        let append = envelope(1);
        send(append.clone());
        let stream = listener.accept().await.unwrap().0;
        let mut connection = receive_hello(stream).await.unwrap();
        let mut next = async || match connection.inbox.next().await {
            Some(Ok(FromDialler::Raft(envelopes))) => envelopes,
            other => panic!("{other:?}"),
        };
        assert_eq!(next().await, std::slice::from_ref(&append));
        let notice = Envelope {
            message: Message::Committed { index: 1 },
            ..append
        };
        send(notice.clone());
        assert_eq!(next().await, [notice]);
    }
}
