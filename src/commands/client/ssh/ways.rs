//! [`Ways`]: which of a cluster's addresses go through which `ssh`, and how to find a server that answers.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use anyhow::anyhow;
use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_transport::network::{BoxStream, Listener, Network};
use kagero_transport::tcp::Tcp;
use tokio::time::timeout;

use super::Server;
use super::connection::{Connection, Manner, SILENCE_MAX};

/// How long a server is tried alone. A healthy one answers sooner, even across the world.
const HEAD_START: Duration = Duration::from_secs(1);
/// How long a server may take to answer. By then, a dead connection has ended, and can be opened again.
pub(super) const ANSWER_TIMEOUT: Duration = SILENCE_MAX.saturating_add(Duration::from_secs(2));

/// The servers of one cluster. The default has none.
#[derive(Default)]
pub(crate) struct Ways(Vec<Way>);

struct Way {
    server: Server,
    connection: Option<Rc<Connection>>,
}

impl Way {
    async fn needs_login(&self) -> bool {
        match &self.connection {
            Some(connection) => !connection.is_open().await,
            None => false,
        }
    }
}

impl Ways {
    pub(crate) fn new(servers: &[Server]) -> anyhow::Result<Self> {
        let way = |server: &Server| {
            Ok(Way {
                server: server.clone(),
                connection: Connection::to(server)?,
            })
        };
        servers.iter().map(way).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.0.iter().map(|way| &way.server)
    }

    /// Whether [`Self::connect`] takes `ssh` to this address.
    pub(crate) fn has_ssh(&self, address: &str) -> bool {
        self.connection(address).is_some()
    }

    fn connection(&self, address: &str) -> Option<&Rc<Connection>> {
        let way = self.0.iter().find(|way| way.server.api == address)?;
        way.connection.as_ref()
    }

    /// The true cause of an error in the first exchange on a stream: `ssh` passes a refusal on as the stream's end.
    pub(crate) fn explain(&self, address: &str, error: io::Error) -> io::Error {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        match (self.connection(address), error.kind()) {
            (Some(connection), UnexpectedEof | ConnectionReset | BrokenPipe) => {
                let problem = format!(
                    "ssh reaches {}, but no node answers there; `journalctl -u kagero` on it says why",
                    connection.destination
                );
                io::Error::new(ConnectionRefused, problem)
            }
            _ => error,
        }
    }

    /// Whether any server can be tried without a login.
    pub(crate) async fn is_any_open(&self) -> bool {
        for way in &self.0 {
            if !way.needs_login().await {
                return true;
            }
        }
        false
    }

    /// Finds a server whose address passes `test`. Logs in only if none of the open ways leads to one, and may then ask
    /// the user.
    pub(crate) async fn reach(
        &self,
        test: impl AsyncFn(&str) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let manner = Manner::of_this_process();
        let attempt = async |way: &Way| {
            let api = &way.server.api;
            if let Some(connection) = &way.connection
                && !connection.is_open().await
            {
                connection.open(manner).await?;
            }
            let answer = timeout(ANSWER_TIMEOUT, test(api)).await;
            let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            answer.map_err(|error| io::Error::other(format!("{api}: {error}")))
        };
        let Err(mut errors) = race(self.those(false).await.into_iter().map(&attempt), true).await
        else {
            return Ok(());
        };
        // Two questions at once would garble each other.
        let may_overlap = manner == Manner::Quiet;
        let closed = self.those(true).await;
        let Err(more) = race(closed.into_iter().map(&attempt), may_overlap).await else {
            return Ok(());
        };
        errors.extend(more);
        let causes: Vec<_> = errors.iter().map(ToString::to_string).collect();
        Err(anyhow!(causes.join("\n")))
    }

    async fn those(&self, needs_login: bool) -> Vec<&Way> {
        let mut found = Vec::new();
        for way in &self.0 {
            if way.needs_login().await == needs_login {
                found.push(way);
            }
        }
        found
    }
}

#[async_trait(?Send)]
impl Network for Ways {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        match self.connection(address) {
            Some(connection) => Ok(Box::new(connection.connect().await?)),
            None => Tcp.connect(address).await,
        }
    }
}

/// The first success, or all errors. An attempt begins when another has failed, or has used up its [`HEAD_START`].
pub(super) async fn race<T>(
    mut attempts: impl Iterator<Item = impl Future<Output = io::Result<T>>>,
    may_overlap: bool,
) -> Result<T, Vec<io::Error>> {
    let (mut running, mut errors) = (FuturesUnordered::new(), Vec::new());
    loop {
        if may_overlap || running.is_empty() {
            running.extend(attempts.next());
        }
        match timeout(HEAD_START, running.next()).await {
            Ok(Some(Ok(value))) => return Ok(value),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_) => {}
        }
    }
}
