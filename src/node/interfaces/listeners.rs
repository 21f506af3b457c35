//! [`Listeners`]: several listeners as one.

use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use futures::future::{Either, select};

use super::network::{BoxStream, Listener, Remote};

/// Accepts from two listeners, and has the address of the first.
pub struct Listeners {
    address: SocketAddr,
    both: [Box<dyn Listener>; 2],
}

impl Listeners {
    /// Joins two listeners.
    pub fn new(first: Box<dyn Listener>, second: Box<dyn Listener>) -> io::Result<Self> {
        Ok(Self {
            address: first.local_addr()?,
            both: [first, second],
        })
    }
}

#[async_trait(?Send)]
impl Listener for Listeners {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        self.both.reverse(); // so that neither starves the other
        let [one, other] = &mut self.both;
        let (Either::Left((accepted, _)) | Either::Right((accepted, _))) =
            select(one.accept(), other.accept()).await;
        accepted
    }
}
