//! [`Port`] starts a lane that listens. A node needs its ports' addresses before it can build what serves them.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use kagero_interfaces::Env;
use kagero_interfaces::lanes::{Lane, LaneEnv, Lanes, OnLane};
use kagero_interfaces::network::Listener;

use super::StartError;
use super::contact::listen_error_mapper;

/// An open port that nothing serves yet.
pub(super) struct Port {
    pub address: SocketAddr,
    bound: OnLane<Bound>,
}

struct Bound {
    env: Rc<LaneEnv>,
    listener: Cell<Option<Box<dyn Listener>>>,
}

impl Port {
    /// Opens the API's port for [`Lane::Api`], and otherwise the port for other nodes.
    pub async fn open(
        lanes: &dyn Lanes,
        lane: Lane,
        env: &Env,
        address: String,
    ) -> Result<Self, StartError> {
        let open = async move |env: Rc<LaneEnv>| {
            let (flag, listener) = match lane {
                Lane::Api => ("--api", env.network.listen_for_clients(&address).await),
                _ => ("--listen", env.network.listen(&address).await),
            };
            let bound = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (address, listener) = bound.map_err(listen_error_mapper(flag, &address))?;
            let listener = Cell::new(Some(listener));
            Ok(Self {
                address,
                bound: OnLane::new(Rc::new(Bound { env, listener })),
            })
        };
        OnLane::start(lanes, lane, env.into())
            .map_err(StartError::Lane)?
            .call(open)
            .await?
    }

    /// Calls `start` on the port's lane.
    pub async fn serve(
        self,
        start: impl FnOnce(&LaneEnv, Box<dyn Listener>) -> Result<(), StartError> + Send + 'static,
    ) -> Result<(), StartError> {
        let start = async move |bound: Rc<Bound>| {
            start(
                &bound.env,
                bound.listener.take().expect("a port is served once"),
            )
        };
        self.bound.call(start).await?
    }
}
