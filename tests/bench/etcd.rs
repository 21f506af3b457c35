//! [`Etcd`]: a client of etcd's v3 API, i.e. gRPC over one HTTP/2 connection, with four handwritten messages.
//!
//! This client shares the CPU cores with etcd. For a fair comparison, it must need about as much CPU time as the
//! benchmark's clients of Kagero, so it uses no gRPC library. The protobuf field numbers are from `rpc.proto` of etcd
//! 3.4.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::Request;

use super::load::{LocalFuture, Store};

/// Flow-control window; large, so that it does not limit etcd's throughput.
const WINDOW_BYTES: u32 = 16 << 20;
/// Size of the prefix of a gRPC message: one byte for the compression flag and four bytes for the length.
const PREFIX_BYTES: usize = 5;

/// One connection to a member of etcd.
pub struct Etcd {
    request_sender: SendRequest<Bytes>,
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
        #[expect(clippy::disallowed_methods, reason = "a test's own client")]
        let (request_sender, connection) = h2::client::Builder::new()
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
        Ok(Self {
            request_sender,
            address,
        })
    }

    /// Starts a gRPC call. Returns the future response, and the stream for the request's messages.
    async fn open_call(
        &self,
        path: &str,
    ) -> Result<(h2::client::ResponseFuture, SendStream<Bytes>)> {
        let request = Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut sender = self.request_sender.clone().ready().await?;
        let end_of_stream = false;
        Ok(sender.send_request(request, end_of_stream)?)
    }

    /// Sends one message and returns the answer.
    async fn call(&self, path: &str, message: &[u8]) -> Result<Bytes> {
        let (response, mut body) = self.open_call(path).await?;
        let end_of_stream = true;
        body.send_data(add_grpc_prefix(message), end_of_stream)?;
        let mut response_body = response.await?.into_body();
        let mut answer = BytesMut::new();
        while let Some(data) = response_body.data().await {
            let data = data?;
            response_body.flow_control().release_capacity(data.len())?;
            answer.extend_from_slice(&data);
        }
        let trailers = response_body
            .trailers()
            .await?
            .context("the gRPC response has no trailers")?;
        let status = trailers.get("grpc-status").map(http::HeaderValue::as_bytes);
        ensure!(status == Some(b"0"), "etcd refused: {trailers:?}");
        ensure!(answer.len() >= PREFIX_BYTES, "the gRPC response is empty");
        answer.advance(PREFIX_BYTES);
        Ok(answer.freeze())
    }

    /// Whether this member is the leader. In `StatusResponse`, field 4 is
    /// the leader's id and field 1 is the header. Field 2 of the header is the member's id.
    pub async fn is_leader(&self) -> Result<bool> {
        let answer = self.call("/etcdserverpb.Maintenance/Status", &[]).await?;
        let (mut own_id, mut leader_id) = (0, 0);
        for field in parse_fields(&answer)? {
            match field {
                (1, Field::Bytes(header)) => {
                    for inner_field in parse_fields(&header)? {
                        if let (2, Field::Number(id)) = inner_field {
                            own_id = id;
                        }
                    }
                }
                (4, Field::Number(id)) => leader_id = id,
                _ => {}
            }
        }
        Ok(leader_id != 0 && own_id == leader_id)
    }
}

impl Store for Etcd {
    /// In `PutRequest`, field 1 is the key and field 2 is the value.
    fn put(&self, key: String, value: Bytes) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let mut message = BytesMut::with_capacity(key.len() + value.len() + 16);
            append_bytes_field(&mut message, 1, key.as_bytes());
            append_bytes_field(&mut message, 2, &value);
            self.call("/etcdserverpb.KV/Put", &message).await.map(drop)
        })
    }

    /// In `RangeRequest`, field 1 is the key; reads are linearizable by default. In `RangeResponse`, field 2 is a
    /// key-value pair, whose field 5 is the value.
    fn get(&self, key: String) -> LocalFuture<'_, usize> {
        Box::pin(async move {
            let mut message = BytesMut::new();
            append_bytes_field(&mut message, 1, key.as_bytes());
            let answer = self.call("/etcdserverpb.KV/Range", &message).await?;
            for field in parse_fields(&answer)? {
                if let (2, Field::Bytes(pair)) = field {
                    for inner_field in parse_fields(&pair)? {
                        if let (5, Field::Bytes(value)) = inner_field {
                            return Ok(value.len());
                        }
                    }
                }
            }
            Ok(0)
        })
    }

    /// Opens all watches on one stream. Field 1 of each message is a `WatchCreateRequest`, in which field 1 is `key`
    /// and field 2 is `range_end`. In `WatchResponse`, field 11 holds the events.
    fn watch(&self, watch_count: usize, event_count: Rc<Cell<u64>>) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let (response, mut body) = self.open_call("/etcdserverpb.Watch/Watch").await?;
            let mut create_request = BytesMut::new();
            // `0` follows `/` in ASCII, so this range has all keys that begin with `bench/`.
            append_bytes_field(&mut create_request, 1, b"bench/");
            append_bytes_field(&mut create_request, 2, b"bench0");
            let mut message = BytesMut::new();
            append_bytes_field(&mut message, 1, &create_request);
            let end_of_stream = false;
            for _ in 0..watch_count {
                body.send_data(add_grpc_prefix(&message), end_of_stream)?;
            }
            let response_body = response.await?.into_body();
            tokio::task::spawn_local(async move {
                // The stream ends when its sending half is dropped.
                let _body = body;
                if let Err(error) = count_events(response_body, &event_count).await {
                    eprintln!("etcd's watch ended: {error}");
                }
            });
            Ok(())
        })
    }
}

/// Reads `WatchResponse` messages, and adds the number of their events (field 11) to `event_count`.
async fn count_events(mut response_body: RecvStream, event_count: &Cell<u64>) -> Result<()> {
    let mut buffer = BytesMut::new();
    while let Some(data) = response_body.data().await {
        let data = data?;
        response_body.flow_control().release_capacity(data.len())?;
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

/// Removes the first gRPC message from the buffer, if the message is complete.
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
    frame.put_u8(0); // not compressed
    frame.put_u32(message.len() as u32);
    frame.extend_from_slice(message);
    frame.freeze()
}

/// Appends a protobuf field of wire type 2 (length-delimited): the tag, the length as a varint, and the bytes.
fn append_bytes_field(out: &mut BytesMut, number: u8, bytes: &[u8]) {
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
    let mut fields = Vec::new();
    while rest.has_remaining() {
        let tag = read_varint(&mut rest)?;
        // The lowest three bits of a tag are the wire type. The other bits are the field's number.
        let value = match tag & 7 {
            0 => Field::Number(read_varint(&mut rest)?),
            2 => {
                let length = read_varint(&mut rest)? as usize;
                ensure!(length <= rest.len(), "a field is truncated");
                Field::Bytes(rest.split_to(length))
            }
            wire_type => anyhow::bail!("unsupported wire type {wire_type}"),
        };
        fields.push((tag >> 3, value));
    }
    Ok(fields)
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
