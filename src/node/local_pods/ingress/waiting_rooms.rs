//! [`WaitingRooms`] carries the held requests of each Service port from one routing table to the next. No I/O.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_ingress::{Pods, WaitingRoom};
use kagero_resource::ObjectKey;

/// A Service, and the name of one of its ports.
pub(super) type PortKey = (ObjectKey, String);

/// Each room, and whether the current build has used it.
#[derive(Default)]
pub(super) struct WaitingRooms(RefCell<BTreeMap<PortKey, (Arc<WaitingRoom>, bool)>>);

impl WaitingRooms {
    /// The room of a port, which learns of its pods.
    pub(super) fn update(&self, port: &PortKey, pods: Pods) -> Arc<WaitingRoom> {
        let mut rooms = self.0.borrow_mut();
        if let Some((room, is_used)) = rooms.get_mut(port) {
            room.update(pods);
            *is_used = true;
            return room.clone();
        }
        let room = Arc::new(WaitingRoom::new(pods));
        rooms.insert(port.clone(), (room.clone(), true));
        room
    }

    /// Ends a build. The requests in the rooms that it has not used wait no longer.
    pub(super) fn close_unused(&mut self) {
        self.0.get_mut().retain(|_, (room, is_used)| {
            if !*is_used {
                room.update(Pods::default());
            }
            std::mem::take(is_used)
        });
    }
}
