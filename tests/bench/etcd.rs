//! [`Etcd`]: a client of etcd's v3 API, i.e. gRPC over one HTTP/2 connection, with four handwritten messages.
//!
//! It uses no gRPC library, so that its CPU time, on the same cores as the store, is comparable with the other
//! clients'. The requests have only a few protobuf fields. Field numbers: etcd 3.4, `rpc.proto`.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::Request;

use super::load::{LocalFuture, Store};

/// Flow-control window; large, so that it does not limit the store.
const WINDOW_BYTES: u32 = 16 << 20;
/// A gRPC message's header: compression flag and length.
const PREFIX_BYTES: usize = 5;

/// One connection.
pub struct Etcd {
    requests: SendRequest<Bytes>,
    address: String,
}

impl Etcd {
    /// Connects to a member's client address.
    #[expect(
        clippy::disallowed_types,
        reason = "a benchmark's client of a real server"
    )]
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_concurrent_reset_streams(16)
            .handshake(stream)
            .await?;
        tokio::task::spawn_local(async move {
            if let Err(error) = connection.await {
                eprintln!("etcd's connection ended: {error}");
            }
        });
        let address = address.to_owned();
        Ok(Self { requests, address })
    }

    async fn open(&self, path: &str) -> Result<(h2::client::ResponseFuture, SendStream<Bytes>)> {
        let request = Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut ready = self.requests.clone().ready().await?;
        Ok(ready.send_request(request, false)?)
    }

    /// Sends one message and returns the answer.
    async fn call(&self, path: &str, message: &[u8]) -> Result<Bytes> {
        let (response, mut body) = self.open(path).await?;
        body.send_data(add_grpc_prefix(message), true)?;
        let mut received = response.await?.into_body();
        let mut answer = BytesMut::new();
        while let Some(data) = received.data().await {
            let data = data?;
            received.flow_control().release_capacity(data.len())?;
            answer.extend_from_slice(&data);
        }
        let trailers = received
            .trailers()
            .await?
            .context("the gRPC response has no trailers")?;
        let status = trailers.get("grpc-status").map(http::HeaderValue::as_bytes);
        ensure!(status == Some(b"0"), "etcd refused: {trailers:?}");
        ensure!(answer.len() >= PREFIX_BYTES, "the gRPC response is empty");
        answer.advance(PREFIX_BYTES);
        Ok(answer.freeze())
    }

    /// Whether this member leads, which is the case if its own id is the leader's id. In `StatusResponse`, field 4 is the
    /// leader's id and field 1 is the header. Field 2 of the header is the member's id.
    pub async fn is_leader(&self) -> Result<bool> {
        let answer = self.call("/etcdserverpb.Maintenance/Status", &[]).await?;
        let (mut own_id, mut leader) = (0, 0);
        for field in parse_fields(&answer)? {
            match field {
                (1, Field::Bytes(header)) => {
                    for inner in parse_fields(&header)? {
                        if let (2, Field::Number(id)) = inner {
                            own_id = id;
                        }
                    }
                }
                (4, Field::Number(id)) => leader = id,
                _ => {}
            }
        }
        Ok(leader != 0 && own_id == leader)
    }
}

impl Store for Etcd {
    /// In `PutRequest`, field 1 is the key and field 2 is the value.
    fn put(&self, key: String, value: Bytes) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let mut message = BytesMut::with_capacity(key.len() + value.len() + 16);
            put_bytes(&mut message, 1, key.as_bytes());
            put_bytes(&mut message, 2, &value);
            self.call("/etcdserverpb.KV/Put", &message).await.map(drop)
        })
    }

    /// In `RangeRequest`, field 1 is the key; reads are linearizable by default. In `RangeResponse`, field 2 is a
    /// key-value pair, whose field 5 is the value.
    fn get(&self, key: String) -> LocalFuture<'_, usize> {
        Box::pin(async move {
            let mut message = BytesMut::new();
            put_bytes(&mut message, 1, key.as_bytes());
            let answer = self.call("/etcdserverpb.KV/Range", &message).await?;
            for field in parse_fields(&answer)? {
                if let (2, Field::Bytes(pair)) = field {
                    for inner in parse_fields(&pair)? {
                        if let (5, Field::Bytes(value)) = inner {
                            return Ok(value.len());
                        }
                    }
                }
            }
            Ok(0)
        })
    }

    /// Opens all watches on one stream. Field 1 of each message is a `WatchCreateRequest`, in which field 1 is `key` and
    /// field 2 is `range_end`. In `WatchResponse`, field 11 holds the events.
    fn watch(&self, watches: usize, event_count: Rc<Cell<u64>>) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let (response, mut body) = self.open("/etcdserverpb.Watch/Watch").await?;
            let mut create = BytesMut::new();
            put_bytes(&mut create, 1, b"bench/");
            put_bytes(&mut create, 2, b"bench0");
            let mut message = BytesMut::new();
            put_bytes(&mut message, 1, &create);
            for _ in 0..watches {
                body.send_data(add_grpc_prefix(&message), false)?;
            }
            let received = response.await?.into_body();
            tokio::task::spawn_local(async move {
                // The stream ends when its sending half is dropped.
                let _body = body;
                if let Err(error) = count_events(received, &event_count).await {
                    eprintln!("etcd's watch ended: {error}");
                }
            });
            Ok(())
        })
    }
}

async fn count_events(mut received: RecvStream, event_count: &Cell<u64>) -> Result<()> {
    let mut buffer = BytesMut::new();
    while let Some(data) = received.data().await {
        let data = data?;
        received.flow_control().release_capacity(data.len())?;
        buffer.extend_from_slice(&data);
        while let Some(message) = next_message(&mut buffer) {
            let events = parse_fields(&message)?
                .into_iter()
                .filter(|(number, _)| *number == 11);
            event_count.set(event_count.get() + events.count() as u64);
        }
    }
    Ok(())
}

fn next_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let header = buffer.get(..PREFIX_BYTES)?;
    let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
    if buffer.len() < PREFIX_BYTES + length {
        return None;
    }
    buffer.advance(PREFIX_BYTES);
    Some(buffer.split_to(length).freeze())
}

fn add_grpc_prefix(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.extend_from_slice(message);
    frame.freeze()
}

fn put_bytes(out: &mut BytesMut, number: u8, bytes: &[u8]) {
    out.put_u8(number << 3 | 2);
    let mut length = bytes.len();
    while length >= 0x80 {
        out.put_u8(length as u8 | 0x80);
        length >>= 7;
    }
    out.put_u8(length as u8);
    out.extend_from_slice(bytes);
}

/// The value of a protobuf field.
enum Field {
    Number(u64),
    Bytes(Bytes),
}

/// All fields of a message, with their numbers.
fn parse_fields(message: &Bytes) -> Result<Vec<(u64, Field)>> {
    let mut rest = message.clone();
    let mut found = Vec::new();
    while rest.has_remaining() {
        let tag = read_varint(&mut rest)?;
        let value = match tag & 7 {
            0 => Field::Number(read_varint(&mut rest)?),
            2 => {
                let length = read_varint(&mut rest)? as usize;
                ensure!(length <= rest.len(), "a field is truncated");
                Field::Bytes(rest.split_to(length))
            }
            kind => anyhow::bail!("unsupported wire type {kind}"),
        };
        found.push((tag >> 3, value));
    }
    Ok(found)
}

fn read_varint(rest: &mut Bytes) -> Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        ensure!(rest.has_remaining(), "a number is truncated");
        let byte = rest.get_u8();
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    anyhow::bail!("a number of more than 64 bits")
}
