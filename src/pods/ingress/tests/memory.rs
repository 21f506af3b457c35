//! Tests of what a request keeps in memory while its backend or its client is slow.

use hyper::client::conn::http2;

use super::*;

/// Regression test: each waiting request kept a whole old routing table.
#[tokio::test]
async fn a_waiting_request_keeps_no_old_routes() {
    for waits_for_authentication in [false, true] {
        let silent_backend = bind_any_port().await;
        let mut route = route(&[silent_backend.local_addr().unwrap()]);
        let endpoints = Arc::downgrade(&route.endpoints);
        if waits_for_authentication {
            let auth = ExternalAuth::new("http://auth/", None, "", |_, _| Some(route.clone()));
            route.external_auth = Some(Arc::new(auth.unwrap()));
        }
        let proxy = start_proxy(vec![("/", route)]);
        tokio::spawn(get(proxy.http, "/"));
        let _waiting = silent_backend.accept().await.unwrap();
        proxy.inner.set(state(Vec::new()));
        assert_eq!(endpoints.strong_count(), 0, "{waits_for_authentication}");
    }
}

/// Regression test: a response no longer counted once its last chunk was queued, so a client could pile up responses.
#[tokio::test]
async fn an_http2_response_counts_until_the_client_has_taken_it() {
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    let stream = TokioIo::new(TcpStream::connect(proxy.http).await.unwrap());
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let handshake = builder.initial_stream_window_size(1).handshake(stream);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let mut send = || {
        sender.send_request(
            Request::get("http://a/")
                .body(Empty::<Bytes>::new())
                .unwrap(),
        )
    };
    // One client may have 25 requests at once.
    let mut unread = Vec::new();
    for _ in 0..25 {
        unread.push(send().await.unwrap());
    }
    assert!(send().await.is_err());
    for response in unread {
        response.into_body().collect().await.unwrap();
    }
    assert_eq!(send().await.unwrap().status(), 200);
}
