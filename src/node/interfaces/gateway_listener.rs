//! [`GatewayListener`]: makes the API also listen at the pods' gateway, which is the node's address in the pod network.
//!
//! Pods need this second listener in two cases: if the API listens on loopback (as with `kagero dev`), or if the API's
//! address is not in the pods' primary IP family.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;

use super::network::{BoxStream, Listener, Network, Remote};
use super::runtime::Gateway;

/// The delay before binding the gateway's port is retried.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Accepts connections at the API's primary address, and also at the gateway once the node has a pod network.
pub struct GatewayListener {
    primary: Box<dyn Listener>,
    network: Rc<dyn Network>,
    /// Reports changes of the gateway. Set to `None` once the container runtime has dropped the sender.
    gateway: Option<watch::Receiver<Option<Gateway>>>,
    port: u16,
    /// The listener at the gateway; `None` while there is no gateway, or if binding has failed.
    listener_at_gateway: Option<Box<dyn Listener>>,
    /// Whether the gateway has changed since `listener_at_gateway` was bound.
    should_rebind: bool,
}

impl GatewayListener {
    /// Wraps the listener `primary`, and listens on the same port at the pods' gateway.
    pub fn new(
        primary: Box<dyn Listener>,
        network: Rc<dyn Network>,
        gateway: watch::Receiver<Option<Gateway>>,
    ) -> io::Result<Self> {
        Ok(Self {
            port: primary.local_addr()?.port(),
            primary,
            network,
            gateway: Some(gateway),
            listener_at_gateway: None,
            should_rebind: true,
        })
    }

    /// Listens at the current gateway.
    async fn rebind(&mut self) {
        let gateway = self.gateway.as_mut();
        let Some(gateway) = gateway.and_then(|gateway| *gateway.borrow_and_update()) else {
            (self.listener_at_gateway, self.should_rebind) = (None, false);
            return;
        };
        let address = SocketAddr::from((gateway.address, self.port)).to_string();
        // Close the old listener first, because the address may be the same.
        self.listener_at_gateway = None;
        match self.network.listen_for_clients(&address).await {
            Ok(listener) => {
                (self.listener_at_gateway, self.should_rebind) = (Some(listener), false);
            }
            Err(error) => tracing::warn!(address, %error, "pods do not reach the API"),
        }
    }
}

#[async_trait(?Send)]
impl Listener for GatewayListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.primary.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        loop {
            if self.should_rebind {
                self.rebind().await;
            }
            let should_retry = self.should_rebind;
            let Self {
                primary,
                listener_at_gateway,
                gateway,
                ..
            } = self;
            let gateway_connection = async {
                match listener_at_gateway {
                    Some(listener_at_gateway) => listener_at_gateway.accept().await,
                    None => std::future::pending().await,
                }
            };
            let gateway_change = async {
                match gateway {
                    Some(gateway) => gateway.changed().await.is_ok(),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                accepted = primary.accept() => return accepted,
                accepted = gateway_connection => return accepted,
                is_runtime_alive = gateway_change => {
                    self.should_rebind = true;
                    if !is_runtime_alive {
                        self.gateway = None;
                    }
                }
                () = tokio::time::sleep(BIND_RETRY_DELAY), if should_retry => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::tcp::Tcp;

    #[actix::test]
    async fn pods_can_connect_at_the_current_gateway() {
        let network: Rc<dyn Network> = Rc::new(Tcp);
        let primary = network.listen("127.0.0.1:0").await.unwrap();
        let port = primary.local_addr().unwrap().port();
        let gateway_sender = watch::Sender::new(None);
        let mut listener =
            GatewayListener::new(primary, network.clone(), gateway_sender.subscribe()).unwrap();
        // 127.0.0.1 is the primary address. The other addresses become the gateway, one after the other.
        for last_octet in [1, 2, 3, 2] {
            let address = Ipv4Addr::new(127, 0, 0, last_octet);
            if last_octet > 1 {
                gateway_sender.send_replace(Some(Gateway {
                    address: address.into(),
                    second_address: None,
                    mtu: 1_500,
                }));
            }
            let dial = async {
                loop {
                    if network.connect(&format!("{address}:{port}")).await.is_ok() {
                        break;
                    }
                    tokio::task::yield_now().await;
                }
            };
            let (accepted, ()) = tokio::join!(listener.accept(), dial);
            accepted.unwrap();
        }
    }
}
