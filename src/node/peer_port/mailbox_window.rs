//! [`MailboxWindow`] passes messages to an actor without waiting for each one.
//!
//! To wait for the actor means to wait for all other ready tasks of the thread. A connection that did so for each frame
//! would read only a few frames a second on a busy node. A follower would then fall further and further behind.

use actix::prelude::*;

/// The maximum number of messages that one sender leaves in the actor's mailbox. On a node whose other tasks take 100 ms
/// in each pass, a connection still delivers 640 frames a second.
const UNHANDLED_MAX: usize = 64;

/// Counts the messages of one sender that the actor may not have handled yet.
#[derive(Default)]
pub(super) struct MailboxWindow {
    unhandled: usize,
}

impl MailboxWindow {
    /// Sends a message. After [`UNHANDLED_MAX`] messages, waits until the actor has handled them all, which slows down a
    /// sender that is too fast. Fails only then, if the actor has stopped.
    pub(super) async fn deliver<A, M>(
        &mut self,
        actor: &Addr<A>,
        message: M,
    ) -> Result<(), MailboxError>
    where
        A: Actor<Context = Context<A>> + Handler<M>,
        M: Message<Result = ()> + Send + 'static,
    {
        self.unhandled += 1;
        if self.unhandled < UNHANDLED_MAX {
            actor.do_send(message);
            return Ok(());
        }
        self.unhandled = 0;
        actor.send(message).await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use super::*;

    struct Recorder(Rc<RefCell<Vec<usize>>>);

    impl Actor for Recorder {
        type Context = Context<Self>;
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct Record(usize);

    impl Handler<Record> for Recorder {
        type Result = ();

        fn handle(&mut self, Record(number): Record, _: &mut Context<Self>) {
            self.0.borrow_mut().push(number);
        }
    }

    #[actix::test]
    async fn a_sender_waits_once_for_each_full_window() {
        let handled = Rc::new(RefCell::new(Vec::new()));
        let actor = Recorder(handled.clone()).start();
        let mut window = MailboxWindow::default();
        for number in 1..=3 * UNHANDLED_MAX {
            window.deliver(&actor, Record(number)).await.unwrap();
            let in_full_windows = 1..=number - number % UNHANDLED_MAX;
            assert_eq!(*handled.borrow(), in_full_windows.collect::<Vec<_>>());
        }
    }
}
