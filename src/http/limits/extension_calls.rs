//! [`ExtensionCalls`]: limits the number of open requests to extension API servers. This limit is separate from the
//! limits for requests that Kagero answers itself, and for connections to pods.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use kagero_resource::Status;

/// The most open requests and watches to all extension servers together. Each may buffer about 200 KiB that its client
/// has not read: 50 MiB in total.
const TOTAL_CALLS_MAX: usize = 256;
/// The most open requests to one server, so that a server that hangs does not block the others.
const SERVER_CALLS_MAX: usize = 128;

/// The number of open requests to each server, by the name of its APIService.
#[derive(Clone, Default)]
pub(crate) struct ExtensionCalls(Rc<RefCell<BTreeMap<String, usize>>>);

/// A guard that counts one request as open until the guard is dropped.
pub(crate) struct CallGuard {
    calls: ExtensionCalls,
    server: String,
}

impl ExtensionCalls {
    /// Counts a new request. Fails if a limit is reached.
    pub(crate) fn begin(&self, server: &str) -> Result<CallGuard, Status> {
        let mut calls = self.0.borrow_mut();
        let count = calls.get(server).copied().unwrap_or(0);
        if count >= SERVER_CALLS_MAX || calls.values().sum::<usize>() >= TOTAL_CALLS_MAX {
            let why = format!("{server}: too many requests of this node wait for its API server");
            return Err(Status::too_many_requests(why, 1));
        }
        calls.insert(server.to_owned(), count + 1);
        Ok(CallGuard {
            calls: self.clone(),
            server: server.to_owned(),
        })
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let mut calls = self.calls.0.borrow_mut();
        match calls.get_mut(&self.server) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                calls.remove(&self.server);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_hangs_does_not_block_others() {
        let calls = ExtensionCalls::default();
        let open_until_refused = |server: &str| {
            let guards = std::iter::from_fn(|| calls.begin(server).ok());
            guards.collect::<Vec<_>>()
        };
        let (hung_calls, other_calls) = (open_until_refused("hung"), open_until_refused("other"));
        assert_eq!([hung_calls.len(), other_calls.len()], [SERVER_CALLS_MAX; 2]);
        assert_eq!(calls.begin("hung").err().unwrap().code, 429);
        let (third, fourth) = (open_until_refused("third"), open_until_refused("fourth"));
        assert_eq!(
            third.len() + fourth.len() + 2 * SERVER_CALLS_MAX,
            TOTAL_CALLS_MAX
        );
        assert!(calls.begin("fifth").is_err());
        drop((hung_calls, other_calls, third, fourth));
        assert!(calls.0.borrow().is_empty());
    }
}
