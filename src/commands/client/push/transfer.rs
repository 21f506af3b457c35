//! [`Transfer`]: the client's side of a push. It begins again if its member fails, which is safe because a name stands
//! for one content.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use kagero_backoff::Backoff;
use kagero_image_format::{Digest, Package};
use kagero_protocol::images::BLOB_CHUNK_BYTES;
use kagero_protocol::push;
use kagero_protocol::push::{Offer, PATH, PROTOCOL, Reply, STALL_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, split};
use tokio::time::{sleep, timeout};

use crate::client::{Client, ClientError};
use crate::output::print_stderr;

/// Together, the pauses outlast an election or the restart of a member.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));
const RETRIES_MAX: u32 = 4;
/// Before a member replies, it may copy gigabytes from or to other members.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(300);
const BYTES_PER_MB: f64 = 1e6;

pub(super) struct Transfer<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) package: &'a Package,
    /// Whether to refuse an image that no node can run.
    pub(super) needs_node: bool,
}

impl Transfer<'_> {
    /// Returns the name for pods.
    pub(super) async fn run(&self, client: &Client) -> anyhow::Result<String> {
        let (namespace, name) = (self.namespace, self.name);
        push::name_for_pods(namespace, name, &self.package.digest).with_context(|| {
            format!("{name:?} in the namespace {namespace:?} is not a short name like app:1")
        })?;
        let mut retries = 0;
        loop {
            match self.attempt(client).await {
                Err(error) if retries < RETRIES_MAX && is_temporary(&error, retries > 0) => {
                    print_stderr(format_args!("{name}: {error:#}; trying again"));
                    sleep(BACKOFF.delay(retries)).await;
                    retries += 1;
                }
                result => return result.with_context(|| format!("cannot push {name}")),
            }
        }
    }

    async fn attempt(&self, client: &Client) -> anyhow::Result<String> {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("namespace", self.namespace), ("name", self.name)])
            .finish();
        let (path, headers) = (
            format!("{PATH}?{query}"),
            [("connection", "Upgrade"), ("upgrade", PROTOCOL)],
        );
        let connection = client.upgrade_with(hyper::Method::POST, &path, &headers);
        let (mut input, mut output) = split(connection.await.map_err(explain)?);
        let mut offer = Offer {
            digest: self.package.digest.clone(),
            sizes: self.package.sizes(),
        };
        push::send(&mut output, &offer).await?;
        let reply = timeout(REPLY_TIMEOUT, next_reply(&mut input)).await;
        let Reply::Wanted {
            blobs,
            architectures,
        } = reply.map_err(io::Error::from)??
        else {
            bail!("the server did not say which layers it needs");
        };
        check_processors(&self.package.architectures, &architectures, self.needs_node)?;
        let megabytes = |offer: &Offer| offer.sizes.values().sum::<u64>() as f64 / BYTES_PER_MB;
        let all = megabytes(&offer);
        offer.sizes.retain(|digest, _| blobs.contains(digest));
        if !offer.sizes.is_empty() {
            let (name, missing) = (self.name, megabytes(&offer));
            print_stderr(format_args!("{name}: sending {missing:.1} of {all:.1} MB"));
        }
        let sending = async {
            self.send_blobs(&offer.sizes, &mut output).await?;
            sleep(REPLY_TIMEOUT).await;
            Err(io::Error::from(io::ErrorKind::TimedOut))
        };
        let reply = tokio::select! {
            biased;
            reply = next_reply(&mut input) => reply?,
            failure = sending => failure.context("the connection failed")?,
        };
        match reply {
            Reply::Stored(image) => Ok(image),
            _ => bail!("the server did not name the image"),
        }
    }

    async fn send_blobs(
        &self,
        sizes: &BTreeMap<Digest, u64>,
        output: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        push::send(output, &()).await?;
        for (digest, size) in sizes {
            for offset in (0..*size).step_by(BLOB_CHUNK_BYTES as usize) {
                let chunk = self.package.read(digest, offset, BLOB_CHUNK_BYTES)?;
                timeout(STALL_TIMEOUT, output.write_all(&chunk)).await??;
            }
        }
        output.flush().await
    }
}

pub(super) fn check_processors(
    of_image: &[String],
    of_nodes: &BTreeSet<String>,
    needs_node: bool,
) -> anyhow::Result<()> {
    let Some(other) = of_nodes.iter().find(|it| !of_image.contains(it)) else {
        return Ok(());
    };
    let problem = format!(
        "the image is for {}, and does not run on the nodes with {other}",
        of_image.join(" and ")
    );
    ensure!(
        !needs_node || of_image.iter().any(|it| of_nodes.contains(it)),
        "{problem}: build it for linux/{other}. If other nodes will join, use `kagero image push --any-architecture`"
    );
    print_stderr(format_args!(
        "warning: {problem}: give its pods a nodeSelector for kubernetes.io/arch"
    ));
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Failed {
    code: u16,
    message: String,
}

async fn next_reply(input: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<Reply> {
    match push::receive(input)
        .await
        .context("the connection failed")?
    {
        Reply::Failed { code, message } => Err(Failed { code, message }.into()),
        reply => Ok(reply),
    }
}

fn explain(error: ClientError) -> anyhow::Error {
    match error.code() {
        // An older server asks RBAC about the path before it looks for it.
        Some(code) if code == 404 || (code == 403 && error.to_string().contains(PATH)) => anyhow!(
            "this server takes no images: it is an older Kagero, or none. Upgrade all nodes, or use a registry"
        ),
        Some(403) => anyhow!("a push needs the right to create pods in its namespace: {error}"),
        _ => error.into(),
    }
}

fn is_temporary(error: &anyhow::Error, is_retry: bool) -> bool {
    let is_busy = |code| matches!(code, 429 | 502..=504);
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(ClientError::Refused { code, .. }), _) | (_, Some(Failed { code, .. })) => {
            is_busy(*code)
        }
        (Some(ClientError::Broken { .. } | ClientError::Timeout { .. }), _) => true,
        // The only member may be restarting. A wrong address fails at once.
        (Some(ClientError::Connect { .. }), _) => is_retry,
        _ => error.is::<io::Error>(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_explained_and_only_a_busy_server_is_asked_again() {
        for (code, message, expected) in [
            (404, "", "older Kagero"),
            (403, "cannot post path \"/kagero/v1/images\"", "older"),
            (403, "pods is forbidden", "the right to create pods"),
            (429, "later", "later"),
        ] {
            let error = explain(ClientError::Refused {
                code,
                reason: String::new(),
                message: message.to_owned(),
            });
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(is_temporary(&error, false), code == 429);
        }
    }

    #[actix::test]
    async fn a_closed_connection_is_tried_again() {
        assert!(is_temporary(
            &next_reply(&mut &b""[..]).await.unwrap_err(),
            false
        ));
        let (address, error) = (String::new(), io::ErrorKind::ConnectionRefused.into());
        let refused = explain(ClientError::Connect { address, error });
        assert!(is_temporary(&refused, true) && !is_temporary(&refused, false));
    }
}
