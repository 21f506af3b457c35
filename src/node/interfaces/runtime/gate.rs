//! [`Gate`]: sees who visits a pod that may sleep, and holds its connections while it does (`src/docs/sleep.md`).

use std::io;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_agent::{GateOrder, GateReport};
use tokio::sync::watch;

use crate::network::Network;

/// The gate of one sandbox. Its last state stays in force when it is dropped, or when the node's process ends.
#[async_trait(?Send)]
pub trait Gate {
    /// Follows the orders until their sender is dropped. It reports each change at once, and each second while it is open.
    async fn keep(
        &self,
        orders: &mut watch::Receiver<GateOrder>,
        report: &dyn Fn(GateReport),
    ) -> io::Result<()>;

    /// For probes and hooks: its connections to the pod pass the gate, and are no visits.
    fn inside(&self) -> Rc<dyn Network>;
}

/// Why a sandbox has no gate.
#[derive(Debug, thiserror::Error)]
pub enum GateError {
    /// It never will.
    #[error(
        "only a pod with an address of Kagero's pod network can sleep, so none with hostNetwork or the runtime `process`"
    )]
    Unsupported,
    /// A later attempt may work.
    #[error("cannot watch its connections: {0}")]
    Failed(#[from] io::Error),
}
