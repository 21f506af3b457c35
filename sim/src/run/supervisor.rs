//! The life of a process on a machine with a disk. The process stops as `kagero run` does, on request or by itself.

use std::time::Duration;

use kagero_assembly::Node;
use tokio::time::sleep;

use crate::world::edges::EdgeBug;
use crate::world::machine::Stop;
use crate::world::{DriverAction, World};

/// How often the process looks for a request to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until the process must stop, stops the node, and asks the driver to end the process.
pub(super) async fn supervise(world: &World, name: &str, node: &mut Node) {
    let machine = world.machine(name);
    let request = loop {
        if let Some(reason) = node.exit_reason.borrow().as_ref() {
            world.record_self_exit(name, reason);
            break None;
        }
        if let Some(request) = machine.with(|contents| contents.stop_request) {
            break Some(request);
        }
        sleep(POLL_INTERVAL).await;
    };
    if request == Some(Stop::Machine) {
        node.stop_pods().await;
    }
    if world.plan().edge_bug == Some(EdgeBug::DropsLastCopy) {
        machine.disk().drop_changes();
    }
    node.stop().await;
    // A request may also have come while the process was stopping by itself.
    let is_requested = machine.with(|contents| contents.stop_request.is_some());
    world.ask_driver(if is_requested {
        DriverAction::EndProcess(name.to_owned())
    } else {
        DriverAction::StartNextProcess(name.to_owned())
    });
}
