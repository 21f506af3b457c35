//! Tests that no request is lost, and none is carried out twice, when a backend or the proxy ends.

use super::framing::{GET, OK, Peer, soon, start};
use super::*;

const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody";

#[tokio::test]
async fn a_post_that_an_ending_pod_has_not_read_goes_to_another() {
    let ending = bind_any_port().await;
    let endpoints = [ending.local_addr().unwrap(), start_echo_backend().await];
    let proxy = start_proxy(vec![("/", route(&endpoints))]);
    let mut client = Peer::client(&proxy, POST).await;
    let backend = Peer::accept(&ending).await;
    backend.0.peek(&mut [0]).await.unwrap();
    drop((ending, backend));
    assert!(client.until("bytes: 4\n").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_post_that_crosses_the_end_of_a_kept_connection_is_sent_again() {
    let (proxy, listener) = start().await;
    let _client = Peer::client(&proxy, &format!("{GET}{POST}")).await;
    let mut backend = Peer::accept(&listener).await;
    backend.answer(OK).await;
    backend.0.peek(&mut [0]).await.unwrap();
    // The proxy sees the same as if the request had arrived after the end: FIN, and then RST.
    backend.0.shutdown().await.unwrap();
    drop(backend);
    let request = Peer::accept(&listener).await.until("body").await;
    assert!(request.starts_with("POST / "), "{request}");
}

#[tokio::test]
async fn a_post_that_an_ending_pod_has_read_in_part_is_not_sent_again() {
    let ending = bind_any_port().await;
    let endpoints = [ending.local_addr().unwrap(), start_echo_backend().await];
    let proxy = start_proxy(vec![("/", route(&endpoints))]);
    let request = POST.replace('4', "6004") + &"a".repeat(6_000);
    let mut client = Peer::client(&proxy, &request).await;
    let mut backend = Peer::accept(&ending).await;
    backend.0.read_exact(&mut [0; 4_096]).await.unwrap();
    drop((ending, backend));
    assert!(client.head().await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn a_post_that_a_backend_has_read_is_not_sent_again() {
    for resets in [false, true] {
        let (proxy, listener) = start().await;
        let mut client = Peer::client(&proxy, &format!("{GET}{POST}")).await;
        let mut backend = Peer::accept(&listener).await;
        backend.answer(OK).await;
        backend.until("body").await;
        socket2::SockRef::from(&backend.0)
            .set_linger(resets.then_some(Duration::ZERO))
            .unwrap();
        drop(backend);
        assert!(
            client
                .until("again later.\n")
                .await
                .contains("doneHTTP/1.1 502")
        );
    }
}

#[tokio::test]
async fn a_kept_connection_that_the_backend_closes_loses_no_request() {
    let (proxy, listener) = start().await;
    let mut client = Peer::client(&proxy, "").await;
    for (request, end) in [(POST, "body"), (GET, "\r\n\r\n")].repeat(20) {
        client.send(request).await;
        let mut backend = Peer::accept(&listener).await;
        backend.until(end).await;
        backend.send(OK).await;
        client.until("done").await;
    }
    // This time the request is already on its way.
    client.send(&GET.repeat(2)).await;
    let mut backend = Peer::accept(&listener).await;
    backend.answer(OK).await;
    backend.head().await;
    drop(backend);
    let mut backend = Peer::accept(&listener).await;
    backend.answer(OK).await;
    client.until("doneHTTP/1.1 200").await;
    // The proxy closes its end without waiting for another request.
    backend.0.shutdown().await.unwrap();
    assert_eq!(backend.rest().await, "");
}

#[tokio::test]
async fn a_draining_proxy_serves_but_keeps_no_connection() {
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    let mut idle = Peer::client(&proxy, GET).await;
    idle.until("bytes: 0\n").await;
    proxy.inner.set_draining(true);
    let response = Peer::client(&proxy, POST).await.rest().await;
    assert!(
        response.starts_with("HTTP/1.1 200 OK\r\nConnection: close\r\n"),
        "{response}"
    );

    let stream = TcpStream::connect(proxy.http).await.unwrap();
    let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
    let (response, _) = sender
        .send_request(Request::get("http://a/").body(()).unwrap(), true)
        .unwrap();
    soon(connection).await.unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
    assert!(sender.ready().await.unwrap_err().is_go_away());
    assert_eq!(idle.rest().await, "");

    proxy.inner.set_draining(false);
    assert!(
        !Peer::client(&proxy, GET)
            .await
            .head()
            .await
            .contains("close")
    );
}

#[tokio::test]
async fn a_stopping_proxy_frees_its_ports_and_finishes_its_requests() {
    let (proxy, listener) = start().await;
    let mut silent = Peer::client(&proxy, "").await;
    let mut client = Peer::client(&proxy, GET).await;
    let mut stopped = Box::pin(proxy.inner.stop(Duration::from_secs(60)));
    assert_eq!(silent.rest().await, "");
    bind(proxy.http).unwrap();
    assert!(
        tokio::time::timeout(Duration::ZERO, &mut stopped)
            .await
            .is_err()
    );
    Peer::accept(&listener).await.answer(OK).await;
    assert!(client.head().await.contains("Connection: close\r\n"));
    assert_eq!(client.rest().await, "done");
    soon(stopped).await;
}

#[tokio::test]
async fn a_request_cannot_delay_the_stop_beyond_its_time() {
    let (proxy, listener) = start().await;
    let mut client = Peer::client(&proxy, GET).await;
    let _backend = Peer::accept(&listener).await;
    soon(proxy.inner.stop(Duration::from_millis(10))).await;
    assert_eq!(client.rest().await, "");
}
