//! Tests TCP connections and framed messages on real loopback sockets. The tests cover addresses, handshakes, and the
//! detection of a peer whose process has died (a peer that is "gone").

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::LocalSet;

use super::*;
use crate::frames::{ConnectionError, SendError, open, read_hello, write_hello};
use crate::test_ports::{reserve_address, reserve_addresses};

async fn in_local_set<T>(test: impl Future<Output = T>) -> T {
    LocalSet::new().run_until(test).await
}

/// A listener on a free port, and its address as text.
async fn listen_on_free_port(host: &str) -> (Box<dyn Listener>, String) {
    let listener = Tcp.listen(&format!("{host}:0")).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, format!("{host}:{port}"))
}

/// Both ends of a connection.
async fn connected_pair() -> (BoxStream, BoxStream) {
    let (mut listener, address) = listen_on_free_port("127.0.0.1").await;
    let client_end = Tcp.connect(&address).await.unwrap();
    let (server_end, _) = listener.accept().await.unwrap();
    (client_end, server_end)
}

/// Regression test: webhooks whose names did not resolve took hundreds of threads.
#[tokio::test]
async fn a_lookup_counts_towards_the_limit_until_it_ends_even_if_its_caller_has_gone() {
    static QUEUE: Semaphore = Semaphore::const_new(1);
    let (sender, receiver) = std::sync::mpsc::channel::<()>();
    let lookup = limit_lookups(&QUEUE, move || Ok(receiver.recv()));
    assert!(futures::poll!(Box::pin(lookup)).is_pending());
    assert_eq!(QUEUE.available_permits(), 0);
    drop(sender);
    limit_lookups(&QUEUE, || Ok(())).await.unwrap();
}

#[tokio::test]
async fn only_a_backend_with_a_name_waits_for_the_other_lookups_of_its_host() {
    let (listener, address) = listen_on_free_port("127.0.0.1").await;
    let name = format!("localhost:{}", listener.local_addr().unwrap().port());
    let take_all = |host| lookup_queue(host).acquire_many(LOOKUPS_PER_QUEUE_MAX as u32);
    let permits = take_all("127.0.0.1:1").await.unwrap();
    Tcp.connect_to_backend(&address).await.unwrap();
    drop(permits);
    let permits = take_all("localhost:1").await.unwrap();
    let mut connecting = Tcp.connect_to_backend(&name);
    assert!(futures::poll!(&mut connecting).is_pending());
    Tcp.connect(&name).await.unwrap();
    drop(permits);
    let free_permits = lookup_queue(&name).available_permits();
    assert_eq!(
        free_permits,
        LOOKUPS_PER_QUEUE_MAX - 1,
        "one should go to the waiting lookup"
    );
    connecting.await.unwrap();
}

#[tokio::test]
async fn keep_alive_is_set_to_detect_a_dead_peer_after_30_seconds() {
    let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    configure(&stream).unwrap();
    assert!(sockopt::socket_keepalive(&stream).unwrap());
    let dead_after = sockopt::tcp_keepidle(&stream).unwrap()
        + sockopt::tcp_keepintvl(&stream).unwrap() * sockopt::tcp_keepcnt(&stream).unwrap();
    assert_eq!(dead_after, Duration::from_secs(30));
}

#[tokio::test]
async fn the_kernel_keeps_few_unsent_bytes_of_a_connection() {
    let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    configure(&stream).unwrap();
    let limit = SockRef::from(&stream).tcp_notsent_lowat().unwrap();
    assert_eq!(limit, UNSENT_BYTES_MAX);
}

#[tokio::test]
async fn connections_work_with_ipv4_ipv6_and_host_names() {
    for host in ["127.0.0.1", "[::1]", "localhost"] {
        let (mut listener, address) = listen_on_free_port(host).await;
        let mut client_end = Tcp.connect(&address).await.unwrap();
        let (mut server_end, from) = listener.accept().await.unwrap();
        assert!(from.address.ip().is_loopback());
        client_end.write_all(b"ping").await.unwrap();
        let mut received = [0; 4];
        server_end.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"ping");
    }
}

#[tokio::test]
async fn a_restarted_node_listens_at_its_address_at_once() {
    let (mut listener, address) = listen_on_free_port("127.0.0.1").await;
    let mut client_end = Tcp.connect(&address).await.unwrap();
    let (mut server_end, _) = listener.accept().await.unwrap();
    // The side that closes first keeps the port in TIME_WAIT.
    server_end.shutdown().await.unwrap();
    assert_eq!(client_end.read(&mut [0]).await.unwrap(), 0);
    drop((client_end, server_end, listener));
    Tcp.listen(&address).await.unwrap();
}

#[tokio::test]
async fn invalid_addresses_are_errors() {
    for address in ["", "nowhere", "127.0.0.1", "127.0.0.1:x", "::1:80:"] {
        assert!(Tcp.listen(address).await.is_err(), "{address}");
        assert!(Tcp.connect(address).await.is_err(), "{address}");
    }
}

#[tokio::test]
async fn client_and_server_exchange_a_handshake_and_then_messages() {
    in_local_set(async {
        let (mut listener, address) = listen_on_free_port("127.0.0.1").await;
        let server = tokio::task::spawn_local(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let name: String = read_hello(&mut stream).await.unwrap();
            write_hello(&mut stream, &format!("hello, {name}"))
                .await
                .unwrap();
            let (outbox, mut inbox) = open::<String, u64>(stream);
            let number = inbox.next().await.unwrap().unwrap();
            outbox.send(&number.to_string()).unwrap();
        });
        let mut stream = Tcp.connect(&address).await.unwrap();
        write_hello(&mut stream, &"n1").await.unwrap();
        let reply: String = read_hello(&mut stream).await.unwrap();
        assert_eq!(reply, "hello, n1");
        let (outbox, mut inbox) = open::<u64, String>(stream);
        outbox.send(&42).unwrap();
        assert_eq!(inbox.next().await, Some(Ok("42".into())));
        assert_eq!(inbox.next().await, None);
        server.await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_refused_connection_reports_the_peer_as_gone() {
    let address = reserve_address().to_string();
    let refused = Tcp.connect(&address).await.err().map(ConnectionError::from);
    let gone = ConnectionError::Gone(io::ErrorKind::ConnectionRefused);
    assert_eq!(refused, Some(gone));
}

/// Regression test: a test's node failed to start, probably because another node had got the same port. Without a
/// reservation, 300 ports nearly always include such a pair.
#[tokio::test]
async fn reserved_addresses_are_different_and_a_node_can_listen_on_them() {
    let addresses: [String; 300] = reserve_addresses();
    assert_eq!(std::collections::BTreeSet::from_iter(&addresses).len(), 300);
    Tcp.listen(&addresses[0]).await.unwrap();
}

#[tokio::test]
async fn a_killed_peer_is_reported_as_gone() {
    in_local_set(async {
        let (client_end, mut server_end) = connected_pair().await;
        let (outbox, mut inbox) = open::<String, String>(client_end);
        outbox.send(&"unread".into()).unwrap();
        server_end.read_u8().await.unwrap();
        // Close the socket as the kernel does when a process dies. Because bytes are unread, the kernel sends a reset.
        drop(server_end);
        let gone = inbox.next().await.unwrap().unwrap_err();
        assert!(gone.is_gone(), "{gone}");
    })
    .await;
}

/// The closing side must keep reading for a while (see `linger` in `frames/outbox.rs`). Otherwise its kernel would
/// answer unread bytes with a reset, and discard the data that is not sent yet.
#[tokio::test]
async fn an_orderly_close_under_load_is_not_reported_as_gone() {
    in_local_set(async {
        let (client_end, server_end) = connected_pair().await;
        let (outbox_a, mut inbox_a) = open::<String, String>(client_end);
        let (outbox_b, mut inbox_b) = open::<String, String>(server_end);
        let flood_task = tokio::task::spawn_local(async move {
            let chunk = "x".repeat(100_000);
            while outbox_a.send(&chunk) != Err(SendError::Closed) {
                tokio::task::yield_now().await;
            }
        });
        assert!(inbox_b.next().await.unwrap().is_ok());
        let last_message = "x".repeat(1 << 20);
        outbox_b.send(&last_message).unwrap();
        drop((outbox_b, inbox_b));
        // Side A reads late, so that a lot of B's data is still unsent when B closes.
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(inbox_a.next().await, Some(Ok(last_message)));
        assert_eq!(inbox_a.next().await, None);
        flood_task.await.unwrap();
    })
    .await;
}
