//! [`Mailbox`] gives an actor its address before the actor exists, so that actors of different lanes can know each other.

use actix::dev::channel::{AddressReceiver, channel};
use actix::{Actor, Addr, Context};

/// The default of actix.
const CAPACITY: usize = 16;

/// Keeps the messages for an actor until it starts. Unlike the actor, it can be sent to another lane.
pub struct Mailbox<A: Actor>(AddressReceiver<A>);

impl<A: Actor<Context = Context<A>>> Mailbox<A> {
    /// An empty mailbox and its address.
    pub fn open() -> (Addr<A>, Self) {
        let (sender, receiver) = channel(CAPACITY);
        (Addr::new(sender), Self(receiver))
    }

    /// Starts the actor on the current lane.
    pub fn start(self, actor: A) -> Addr<A> {
        Context::with_receiver(self.0).run(actor)
    }
}
