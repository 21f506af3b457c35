//! Tests of endpoints that neither answer nor refuse.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use kagero_suspicion::{Echo, Machine};
use socket2::{Domain, Socket, Type};

use super::framing::{GET, Peer, soon};
use super::*;

const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx";

#[tokio::test]
async fn requests_leave_a_silent_machine_unless_they_may_have_acted_there() {
    let (silent, is_up) = (IpAddr::from([127, 0, 0, 2]), AtomicBool::new(true));
    let listener = TcpListener::bind((silent, 0)).await.unwrap();
    let (there, here) = (listener.local_addr().unwrap(), start_echo_backend().await);
    let patient = |endpoints: &[SocketAddr]| Route {
        read_timeout: Duration::from_secs(60),
        ..route(endpoints)
    };
    let proxy = start_proxy(vec![
        ("/", patient(&[there, here])),
        ("/only", patient(&[there])),
    ]);
    proxy.suspects.set_machines([Machine {
        probed: silent,
        addresses: vec![silent..=silent],
    }]);
    let has_answered = tokio::sync::Notify::new();
    let probe = async |_| {
        has_answered.notify_one();
        if is_up.load(Ordering::Relaxed) {
            Echo::Answer
        } else {
            Echo::Silence
        }
    };
    let story = async {
        // The endpoints take turns.
        let mut reading = Peer::client(&proxy, GET).await;
        let mut first = Peer::accept(&listener).await;
        first.head().await;
        Peer::client(&proxy, GET).await.head().await;
        let mut writing = Peer::client(&proxy, POST).await;
        let mut second = Peer::accept(&listener).await;
        second.head().await;
        has_answered.notified().await;
        is_up.store(false, Ordering::Relaxed);
        assert!(reading.head().await.starts_with("HTTP/1.1 200"));
        for _ in 0..4 {
            let head = Peer::client(&proxy, POST).await.head().await;
            assert!(head.starts_with("HTTP/1.1 200"));
        }
        second
            .send("HTTP/1.1 201 Created\r\nConnection: close\r\n\r\n")
            .await;
        assert!(writing.head().await.starts_with("HTTP/1.1 201"));
        let _client = Peer::client(&proxy, &GET.replacen('/', "/only", 1)).await;
        assert!(Peer::accept(&listener).await.head().await.contains("/only"));
    };
    tokio::select! {
        () = proxy.suspects.watch(probe) => {}
        () = story => {}
    }
}

#[tokio::test]
async fn a_connection_that_is_slow_to_open_races_with_the_next_endpoint() {
    // With a full queue, the kernel drops the first packet of further connections.
    let full = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    full.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into())
        .unwrap();
    full.listen(0).unwrap();
    let slow = full.local_addr().unwrap().as_socket().unwrap();
    let _waiting = TcpStream::connect(slow).await.unwrap();
    // Waiting for the first endpoint would end this request with 504.
    let hasty = Route {
        read_timeout: Duration::from_millis(1_900),
        ..route(&[slow, start_echo_backend().await])
    };
    let proxy = start_proxy(vec![("/", hasty)]);
    let head = soon(Peer::client(&proxy, POST).await.head()).await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
}
