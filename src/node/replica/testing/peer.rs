//! A Raft peer that belongs to no cluster, for tests of actors that need the address of a peer.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use actix::prelude::*;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::entropy::Entropy;
use kagero_raft::{ClusterId, Config, Message, PeerId};
use prometheus::Registry;

use crate::metrics::RaftMetrics;
use crate::raft::peer::{PeerListeners, Published, RaftPeer, SendEnvelopes};

/// A record of what a peer has sent.
#[derive(Debug, Default)]
pub struct SendRecord {
    /// The number of envelopes (addressed Raft messages) that the peer has sent.
    pub envelopes: Cell<usize>,
    /// Whether the peer has sent [`Message::Idle`].
    pub has_sent_idle: Cell<bool>,
    /// The other peers whose addresses the peer knew when it last sent envelopes.
    pub reachable: RefCell<Vec<PeerId>>,
    /// The cluster id in the peer's latest [`Published`] message.
    pub published: RefCell<Option<ClusterId>>,
}

/// An actor that receives what a peer sends, and updates the [`SendRecord`].
struct Recorder(Rc<SendRecord>);

impl Actor for Recorder {
    type Context = Context<Self>;
}

impl Handler<SendEnvelopes> for Recorder {
    type Result = ();

    fn handle(&mut self, sent: SendEnvelopes, _: &mut Self::Context) {
        let SendRecord {
            envelopes,
            reachable,
            ..
        } = &*self.0;
        envelopes.set(envelopes.get() + sent.envelopes.len());
        let mut messages = sent.envelopes.iter().map(|envelope| &envelope.message);
        if messages.any(|message| matches!(message, Message::Idle)) {
            self.0.has_sent_idle.set(true);
        }
        reachable.replace(sent.contacts.keys().copied().collect());
    }
}

impl Handler<Published> for Recorder {
    type Result = ();

    fn handle(&mut self, published: Published, _: &mut Self::Context) {
        self.0.published.replace(Some(published.soft_state.cluster));
    }
}

/// Starts a peer whose messages are discarded.
pub fn silent_peer() -> Addr<RaftPeer> {
    recorded_peer().0
}

/// Like [`silent_peer`], and also returns a record of what the peer sends.
pub fn recorded_peer() -> (Addr<RaftPeer>, Rc<SendRecord>) {
    let record = Rc::default();
    let recorder = Recorder(Rc::clone(&record)).start();
    let listeners = PeerListeners {
        send: recorder.clone().recipient(),
        published: recorder.recipient(),
        leader_listeners: Vec::new(),
    };
    let (clock, entropy) = (Rc::new(SystemClock::new()), Entropy::from_seed(1));
    let metrics = RaftMetrics::new(&Registry::new()).unwrap();
    let peer = RaftPeer::new(
        PeerId(1),
        Config::default(),
        clock,
        entropy,
        listeners,
        metrics,
    );
    (peer.start(), record)
}
