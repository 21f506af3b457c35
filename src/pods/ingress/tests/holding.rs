//! Tests that requests wait for the next pod, and that none is carried out twice or for a client that has left.

use tokio::time::sleep;

use super::framing::{GET, OK, Peer, soon};
use super::*;
use crate::{Affinity, Pods, Prospect, WaitingRoom};

const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody";

fn pods(prospect: Prospect, endpoints: &[SocketAddr]) -> Pods {
    Pods {
        wake_time: None,
        endpoints: route(endpoints).endpoints,
        prospect,
        fingerprint: 0,
    }
}

/// A site whose next pod is on its way. `endpoints` are those that the table still has.
fn start(
    endpoints: &[SocketAddr],
    change: impl FnOnce(&mut Route),
) -> (TestProxy, Arc<WaitingRoom>) {
    let room = Arc::new(WaitingRoom::new(pods(Prospect::Coming, endpoints)));
    let mut route = route(endpoints);
    route.waiting_room = Some(room.clone());
    change(&mut route);
    (start_proxy(vec![("/", route)]), room)
}

/// Until so many requests are at the proxy. The test and the table have the room too.
async fn until_held(room: &Arc<WaitingRoom>, count: usize) {
    soon(async {
        while Arc::strong_count(room) != count + 2 {
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn requests_of_each_kind_reach_the_next_pod() {
    let cookie = Affinity {
        name: "pod".into(),
        is_persistent: true,
        ..Affinity::default()
    };
    for (protocol, endpoints) in [
        (Protocol::Http, vec![]),
        (Protocol::Http, vec![closed_address().await]),
        (Protocol::Grpc, vec![closed_address().await]),
    ] {
        let (proxy, room) = start(&endpoints, |route| {
            (route.protocol, route.affinity) = (protocol, Some(Arc::new(cookie.clone())));
        });
        let large = POST.replace('4', "50004") + &"a".repeat(50_000);
        let mut clients = Vec::new();
        for (request, bytes) in [(GET, 0), (POST, 4), (&large, 50_004)] {
            clients.push((Peer::client(&proxy, request).await, bytes));
        }
        let stream = TcpStream::connect(proxy.http).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = Request::post("http://a/").body(()).unwrap();
        let (response, mut upload) = sender.send_request(request, false).unwrap();
        upload.send_data(Bytes::from("{}"), true).unwrap();
        until_held(&room, 4).await;
        room.update(pods(Prospect::Ready, &[start_echo_backend().await]));
        for (mut client, bytes) in clients {
            let response = client.until(&format!("bytes: {bytes}\n")).await;
            assert!(response.contains("Set-Cookie: pod="), "{response}");
        }
        assert_eq!(soon(response).await.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn of_the_requests_that_an_ending_pod_has_read_only_harmless_ones_wait() {
    for (request, end, code) in [(GET, "\r\n\r\n", "200"), (POST, "body", "502")] {
        let ending = bind_any_port().await;
        let (proxy, room) = start(&[ending.local_addr().unwrap()], |_| {});
        let mut client = Peer::client(&proxy, request).await;
        let mut backend = Peer::accept(&ending).await;
        backend.until(end).await;
        room.update(pods(Prospect::Ready, &[start_echo_backend().await]));
        drop((backend, ending));
        assert_eq!(&client.head().await[9..12], code);
    }
}

#[tokio::test]
async fn a_harmless_request_leaves_a_replaced_pod_only_if_that_has_vanished() {
    // With a full queue, the kernel ignores further connections.
    let one_connection = || {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket.listen(0).unwrap()
    };
    let mut visits = Vec::new();
    for (request, vanishes) in [(GET, false), (POST, true), (GET, true)] {
        let pod = one_connection();
        let address = pod.local_addr().unwrap();
        let (proxy, room) = start(&[address], |it| it.read_timeout = Duration::from_secs(60));
        let client = Peer::client(&proxy, request).await;
        let mut backend = Peer::accept(&pod).await;
        backend.head().await;
        let filler = TcpStream::connect(address).await.unwrap();
        let queue = vanishes.then_some((pod, filler));
        room.update(pods(Prospect::Ready, &[start_echo_backend().await]));
        visits.push((client, backend, (proxy, queue)));
    }
    let (mut client, _backend, _rest) = visits.pop().unwrap();
    client.until("bytes: 0\n").await;
    for (mut client, mut backend, _rest) in visits {
        backend.send(OK).await;
        client.until("done").await;
    }
}

#[tokio::test]
async fn a_held_request_ends_only_one_more_pod() {
    let (proxy, room) = start(&[], |_| {});
    let mut client = Peer::client(&proxy, GET).await;
    let pod = bind_any_port().await;
    room.update(pods(Prospect::Ready, &[pod.local_addr().unwrap()]));
    let mut backend = Peer::accept(&pod).await;
    backend.head().await;
    drop((pod, backend));
    assert!(client.head().await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn a_held_client_that_leaves_is_forgotten() {
    let (proxy, room) = start(&[], |_| {});
    let leaving = Peer::client(&proxy, POST).await;
    until_held(&room, 1).await;
    let mut staying = Peer::client(&proxy, GET).await;
    until_held(&room, 2).await;
    drop(leaving);
    until_held(&room, 1).await;
    let pod = bind_any_port().await;
    room.update(pods(Prospect::Ready, &[pod.local_addr().unwrap()]));
    let mut backend = Peer::accept(&pod).await;
    assert!(backend.head().await.starts_with("GET "));
    backend.send(OK).await;
    staying.until("done").await;
}

#[tokio::test]
async fn held_requests_do_not_lock_their_client_out() {
    let room = Arc::new(WaitingRoom::new(pods(Prospect::Coming, &[])));
    let updated = Route {
        waiting_room: Some(room.clone()),
        ..route(&[])
    };
    let other = route(&[start_echo_backend().await]);
    let proxy = start_proxy(vec![("/", updated), ("/other", other)]);
    // Both a client's share and a site's seats.
    let mut held = Vec::new();
    for _ in 0..25 {
        held.push(Peer::client(&proxy, GET).await);
    }
    until_held(&room, held.len()).await;
    assert!(get(proxy.http, "/other").await.starts_with("HTTP/1.1 200"));
    assert!(get(proxy.http, "/").await.starts_with("HTTP/1.1 503"));
    room.update(pods(Prospect::Ready, &[start_echo_backend().await]));
    for mut client in held {
        assert!(client.head().await.starts_with("HTTP/1.1 200"));
    }
}
