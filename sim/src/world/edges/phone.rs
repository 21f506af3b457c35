//! [`Phone`]: the receiver of all nodes' messages and heartbeats.

use std::cell::RefCell;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_interfaces::receiver::{Call, Receiver, Undelivered};

/// Accepts every call. Cheap to clone.
#[derive(Clone, Default)]
pub struct Phone(Rc<RefCell<Vec<Option<String>>>>);

impl Phone {
    /// The bodies of all messages so far.
    pub fn messages(&self) -> Vec<String> {
        self.0.borrow().iter().flatten().cloned().collect()
    }

    /// The number of heartbeats so far.
    pub fn heartbeat_count(&self) -> usize {
        self.0.borrow().iter().filter(|body| body.is_none()).count()
    }
}

#[async_trait(?Send)]
impl Receiver for Phone {
    fn host(&self) -> &'static str {
        "phone.test"
    }

    async fn call(&self, call: Call) -> Result<(), Undelivered> {
        self.0.borrow_mut().push(call.body);
        Ok(())
    }
}
