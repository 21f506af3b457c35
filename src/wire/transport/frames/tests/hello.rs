//! Tests the handshake over in-memory pipes.

use super::*;
use crate::network::BoxStream;

fn connected_streams() -> (BoxStream, DuplexStream) {
    let (local, peer) = duplex(PIPE_BYTES);
    (Box::new(local), peer)
}

async fn read_text_hello(stream: &mut BoxStream) -> Result<String, ConnectionError> {
    read_hello(stream).await
}

#[tokio::test(start_paused = true)]
async fn bytes_after_the_handshake_stay_in_the_stream() {
    let (mut local, peer) = connected_streams();
    let mut peer: BoxStream = Box::new(peer);
    write_hello(&mut local, &"it is me").await.unwrap();
    local.write_all(b"and then").await.unwrap();
    drop(local);
    assert_eq!(read_text_hello(&mut peer).await, Ok("it is me".into()));
    let mut rest = String::new();
    peer.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, "and then");
}

#[tokio::test(start_paused = true)]
async fn http_and_tls_are_refused_as_the_wrong_protocol() {
    for foreign_bytes in [
        "GET / HTTP/1.1\r\nHost: kagero\r\n\r\n",
        "\x16\x03\x01\x02\x00\x01\x00\x01",
    ] {
        let (mut local, mut peer) = connected_streams();
        peer.write_all(foreign_bytes.as_bytes()).await.unwrap();
        assert_eq!(
            read_text_hello(&mut local).await,
            Err(ConnectionError::WrongProtocol)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn both_sides_learn_that_their_versions_differ() {
    in_local_set(async {
        let (mut listener, dialler) = connected_streams();
        let mut dialler: BoxStream = Box::new(dialler);
        let written = crate::frames::hello::write_hello_as(3, &mut dialler, &"it is me").await;
        written.unwrap();
        let (outbox, mut inbox): TextConnection = open(dialler);
        outbox.send(&"a question".to_owned()).unwrap();
        let at_listener = read_text_hello(&mut listener).await.unwrap_err();
        let at_dialler = inbox.next().await.unwrap().unwrap_err();
        for (error, theirs, ours) in [(at_listener, 3, 2), (at_dialler, 2, 3)] {
            assert!(error.is_incompatible(), "{error}");
            let text = error.to_string();
            assert!(
                text.contains(&format!("it speaks version {theirs} ")),
                "{text}"
            );
            assert!(
                text.contains(&format!("this node version {ours};")),
                "{text}"
            );
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn handshakes_are_bounded_in_size_and_time() {
    let (mut local, mut peer) = connected_streams();
    let refused = write_hello(&mut local, &"x".repeat(HELLO_BYTES_MAX)).await;
    assert!(matches!(refused, Err(ConnectionError::TooLarge { .. })));

    write_hello(&mut local, &"").await.unwrap();
    // The empty message has 13 bytes: an 8-byte preamble, a 4-byte length and a 1-byte body. The peer sends the
    // preamble back, followed by a huge length.
    let mut written = [0; 13];
    peer.read_exact(&mut written).await.unwrap();
    let (preamble, _) = written.split_at(8);
    peer.write_all(preamble).await.unwrap();
    peer.write_all(&u32::MAX.to_be_bytes()).await.unwrap();
    let refused = read_text_hello(&mut local).await;
    assert!(matches!(refused, Err(ConnectionError::TooLarge { .. })));

    let start = Instant::now();
    let error = read_text_hello(&mut local).await.unwrap_err();
    let hello_timeout = Duration::from_millis(HELLO_MS_MAX);
    assert_eq!(error, ConnectionError::Silent(hello_timeout));
    assert_eq!(start.elapsed(), hello_timeout);

    drop(peer);
    assert!(read_text_hello(&mut local).await.unwrap_err().is_gone());
}
