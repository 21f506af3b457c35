//! [`Advised`]: adds the next step to an error of a connection, whichever command meets it.

use std::io;
use std::rc::Rc;

use async_trait::async_trait;
use kagero_transport::network::{BoxStream, Listener, Network};

pub(crate) struct Advised {
    network: Rc<dyn Network>,
    kind: io::ErrorKind,
    advice: &'static str,
}

impl Advised {
    pub(crate) fn on(
        network: Rc<dyn Network>,
        kind: io::ErrorKind,
        advice: &'static str,
    ) -> Rc<Self> {
        Rc::new(Self {
            network,
            kind,
            advice,
        })
    }
}

#[async_trait(?Send)]
impl Network for Advised {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.network.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect(address).await.map_err(|error| {
            if error.kind() == self.kind {
                io::Error::new(self.kind, format!("{error}. {}", self.advice))
            } else {
                error
            }
        })
    }
}
