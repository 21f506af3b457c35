//! Tests of what ordinary backends and clients expect, because nginx does it.

use tokio::time::sleep;

use super::framing::{GET, OK, Peer, soon};
use super::*;
use crate::http2::server::PREFACE;

const CHUNKED_POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";

pub(super) async fn start(change: impl FnOnce(&mut Route)) -> (TestProxy, TcpListener) {
    let listener = bind_any_port().await;
    let mut route = route(&[listener.local_addr().unwrap()]);
    change(&mut route);
    (start_proxy(vec![("/", route)]), listener)
}

#[tokio::test]
async fn a_body_without_a_length_gets_one_unless_it_is_large() {
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    for (bytes, framing) in [
        (0, "content-length: 0\n"),
        (7, "content-length: 7\n"),
        (1 << 20, "content-length: 1048576\n"),
        (1 << 20, "content-length: 1048576\n"),
        (1 << 20, "content-length: 1048576\n"),
        ((1 << 20) + 1, "transfer-encoding: chunked\n"),
    ] {
        let mut client = Peer::client(&proxy, CHUNKED_POST).await;
        for part in [bytes / 2, bytes - bytes / 2]
            .into_iter()
            .filter(|it| *it > 0)
        {
            client
                .send(&format!("{part:x}\r\n{}\r\n", "x".repeat(part)))
                .await;
        }
        client.send("0\r\n\r\n").await;
        let echo = client.until(&format!("bytes: {bytes}\n")).await;
        assert!(echo.contains(framing), "{echo}");
    }
}

#[tokio::test]
async fn a_body_that_never_ends_or_is_too_large_reaches_no_backend() {
    let (proxy, _listener) = start(|route| {
        (route.read_timeout, route.body_bytes_max) = (Duration::from_millis(200), Some(2));
    })
    .await;
    for (chunk, code) in [
        ("1\r\na\r\n", "408"),
        ("3\r\nabc\r\n", "413"),
        ("z\r\n", "400"),
    ] {
        let mut client = Peer::client(&proxy, &[CHUNKED_POST, chunk].concat()).await;
        assert_eq!(&client.head().await[9..12], code);
    }
    let mut client = Peer::client(&proxy, &[CHUNKED_POST, "1\r\na\r\n"].concat()).await;
    client.0.shutdown().await.unwrap();
    assert_eq!(&client.head().await[9..12], "400");
}

#[tokio::test]
async fn header_names_have_their_usual_spelling() {
    let (proxy, listener) = start(|_| {}).await;
    let request = "POST / HTTP/1.1\r\nhost: a\r\nsec-websocket-key: k\r\nx-my-key: k\r\ncontent-length: 1\r\n\r\nx";
    let _client = Peer::client(&proxy, request).await;
    let head = Peer::accept(&listener).await.head().await;
    for name in ["Host", "Sec-WebSocket-Key", "X-My-Key", "Content-Length"] {
        assert!(head.contains(&format!("\n{name}: ")), "{head}");
    }
}

#[tokio::test]
async fn the_names_in_a_response_keep_their_spelling() {
    let (proxy, listener) = start(|_| {}).await;
    let mut client = Peer::client(&proxy, GET).await;
    let lines = "Content-Type: a\r\nETag: b\r\nx-my-KEY: c\r\nWww-Authenticate: d\r\n";
    let response = format!("HTTP/1.1 200 OK\r\n{lines}content-length: 0\r\n\r\n");
    Peer::accept(&listener).await.answer(&response).await;
    let head = client.head().await;
    for part in [lines, "\nDate: ", "\nContent-Length: 0"] {
        assert!(head.contains(part), "{head}");
    }
}

#[tokio::test]
async fn a_slow_upload_takes_no_connection_of_the_backend() {
    for bytes in [100, 12_000, 900_000] {
        let (proxy, listener) = start(|_| {}).await;
        let head = format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {bytes}\r\n\r\n");
        let mut slow = Peer::client(&proxy, &(head + &"x".repeat(bytes - 1))).await;
        let _other = Peer::client(&proxy, GET).await;
        let mut first = Peer::accept(&listener).await;
        assert!(first.head().await.starts_with("GET "));
        slow.send("!").await;
        let mut second = Peer::accept(&listener).await;
        assert!(second.head().await.contains(&format!("Length: {bytes}\r")));
        let mut body = vec![0; bytes];
        soon(second.0.read_exact(&mut body)).await.unwrap();
        assert!(body.ends_with(b"x!"));
    }
}

#[tokio::test]
async fn a_slow_upload_beyond_the_memory_takes_none_either() {
    const BYTES: usize = 40 << 20;
    let (proxy, listener) = start(|route| route.read_timeout = Duration::from_secs(60)).await;
    let head = format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {BYTES}\r\n");
    let mut slow = Peer::client(&proxy, &(head + "Expect: 100-continue\r\n\r\n")).await;
    slow.head().await;
    sleep(Duration::from_millis(300)).await;
    soon(slow.send(&"x".repeat(BYTES - 1))).await;
    let _other = Peer::client(&proxy, GET).await;
    let mut first = Peer::accept(&listener).await;
    assert!(first.head().await.starts_with("GET "));
    slow.send("!").await;
    let mut second = Peer::accept(&listener).await;
    assert!(second.head().await.contains(&format!("Length: {BYTES}\r")));
    let mut body = vec![0; BYTES];
    soon(second.0.read_exact(&mut body)).await.unwrap();
    assert!(body.ends_with(b"x!"));
    second.send(OK).await;
    slow.until("done").await;
}

#[tokio::test]
async fn an_upload_keeps_an_early_response_alive() {
    let (proxy, listener) = start(|route| {
        (route.read_timeout, route.streams_requests) = (Duration::from_secs(1), true);
    })
    .await;
    let request = "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 10000\r\n\r\n";
    let mut client = Peer::client(&proxy, request).await;
    let mut backend = Peer::accept(&listener).await;
    backend.answer(OK.strip_suffix("done").unwrap()).await;
    for _ in 0..20 {
        client.send(&"x".repeat(500)).await;
        sleep(Duration::from_millis(100)).await;
    }
    backend.send("done").await;
    client.until("done").await;
}

#[tokio::test]
async fn odd_heads_are_read_as_by_nginx() {
    let (proxy, listener) = start(|_| {}).await;
    let mut client = Peer::client(&proxy, "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n").await;
    assert!(client.head().await.starts_with("HTTP/1.1 400"));

    let mut client = Peer::client(&proxy, "").await;
    let latin1 = b"\r\nGET /?q=caf\xe9 HTTP/1.1\r\nHost: a\r\n\r\n";
    client.0.write_all(latin1).await.unwrap();
    let mut backend = Peer::accept(&listener).await;
    assert!(backend.head().await.starts_with("GET /?q=caf%E9 "));
    let cookies = "Set-Cookie: a=b\r\n".repeat(120);
    backend
        .send(&format!(
            "HTTP/1.1  200 OK\r\n{cookies}Content-Length: 0\r\n\r\n"
        ))
        .await;
    let head = client.head().await;
    assert!(
        head.starts_with("HTTP/1.1 200") && head.matches("a=b").count() == 120,
        "{head}"
    );
}

#[tokio::test]
async fn the_kernel_probes_silent_connections_on_both_sides() {
    let (proxy, listener) = start(|_| {}).await;
    let client = Peer::client(&proxy, GET).await;
    let mut backend = Peer::accept(&listener).await;
    backend.head().await;
    for peer in [&client, &backend] {
        let port =
            |address: std::io::Result<SocketAddr>| format!(":{:04X}", address.unwrap().port());
        let (near, far) = (port(peer.0.peer_addr()), port(peer.0.local_addr()));
        let has_keep_alive_timer = |line: &str| {
            let fields: Vec<_> = line.split_whitespace().collect();
            fields[1].ends_with(&near) && fields[2].ends_with(&far) && fields[5].starts_with("02:")
        };
        // Another timer is shown while bytes wait for their acknowledgement.
        soon(async {
            while !std::fs::read_to_string("/proc/net/tcp")
                .unwrap()
                .lines()
                .any(has_keep_alive_timer)
            {
                sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn uploads_for_a_busy_backend_leave_room_for_other_requests() {
    let (busy, echo) = (bind_any_port().await, start_echo_backend().await);
    let waiting = Route {
        read_timeout: Duration::from_secs(60),
        ..route(&[busy.local_addr().unwrap()])
    };
    let proxy = start_proxy(vec![("/busy", waiting), ("/", route(&[echo]))]);
    let stream = TcpStream::connect(proxy.http).await.unwrap();
    let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut post = |path: &str| {
        let request = Request::post(format!("http://a{path}")).body(()).unwrap();
        sender.send_request(request, false).unwrap()
    };
    let mut uploads = [post("/busy"), post("/busy")];
    for (_, upload) in &mut uploads {
        loop {
            upload.reserve_capacity(16 << 10);
            let room = std::future::poll_fn(|cx| upload.poll_capacity(cx));
            let Ok(room) = tokio::time::timeout(Duration::from_millis(500), room).await else {
                break upload.reserve_capacity(0);
            };
            let data = vec![0; room.unwrap().unwrap()];
            upload.send_data(data.into(), false).unwrap();
        }
    }
    let (response, mut small) = post("/");
    small.send_data(Bytes::from("{}"), true).unwrap();
    assert_eq!(soon(response).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_call_that_crosses_the_goaway_ends_no_other() {
    const POST: &[u8] = b"\x83\x86\x84\x01\x01a";
    let frame = |kind, flags, stream, payload: &[u8]| {
        [
            &[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream],
            payload,
        ]
        .concat()
    };
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    let mut client = TcpStream::connect(proxy.http).await.unwrap();
    let start = [PREFACE, &frame(4, 0, 0, b""), &frame(1, 4, 1, POST)].concat();
    client.write_all(&start).await.unwrap();
    loop {
        let mut head = [0; 9];
        soon(client.read_exact(&mut head)).await.unwrap();
        let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        client.read_exact(&mut payload).await.unwrap();
        match head[3] {
            0 => return assert!(payload.starts_with(b"POST /")),
            4 => proxy.inner.set_draining(true),
            6 => {
                let late = [frame(1, 4, 3, POST), frame(8, 0, 3, &[0, 0, 0, 5])].concat();
                let frames = [frame(6, 1, 0, &payload), late, frame(0, 1, 1, b"")].concat();
                client.write_all(&frames).await.unwrap();
            }
            7 => assert_eq!(payload[4..8], [0; 4], "the GOAWAY has an error"),
            _ => {}
        }
    }
}
