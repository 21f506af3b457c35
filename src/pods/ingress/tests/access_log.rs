//! Tests that each request gets one line in the access log, however it ends.

use serde_json::{Value, json};

use super::*;
use crate::{AccessLog, AccessLogFormat, Site};

/// The lines that `visit` causes. Its proxy trusts the loopback address.
async fn lines_of(
    format: AccessLogFormat,
    routes: Vec<(&str, Route)>,
    visit: impl AsyncFnOnce(SocketAddr),
) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log");
    let log = AccessLog::to_file(&path, format).unwrap();
    let mut state = state(routes);
    let loopback = AddressRanges::parse("127.0.0.1").unwrap();
    state.table.trust_proxies(loopback);
    let proxy = start_proxy_with(state, Some(log.clone()));
    visit(proxy.http).await;
    proxy.inner.stop(Duration::from_secs(5)).await;
    log.flush().await;
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn each_request_has_a_line_however_it_ends() {
    let chunked = "HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n";
    let silent = bind_any_port().await;
    let routes = vec![
        ("/a", route(&[sites::start_fixed_backend(chunked).await])),
        ("/silent", route(&[silent.local_addr().unwrap()])),
    ];
    let visit = async |proxy| {
        let head = "Host: a\r\nConnection: close\r\nReferer: r\r\nUser-Agent: \"u\"\r\n\r\n";
        for first_line in ["GET /a?b HTTP/1.1", "HEAD /a HTTP/1.0", "no request"] {
            send_raw(proxy, &format!("{first_line}\r\n{head}")).await;
        }
        get(proxy, "/none").await;
        let mut impatient = TcpStream::connect(proxy).await.unwrap();
        let request = b"GET /silent HTTP/1.1\r\nHost: a\r\n\r\n";
        impatient.write_all(request).await.unwrap();
        let _connection = silent.accept().await.unwrap();
        impatient.shutdown().await.unwrap();
        assert_eq!(impatient.read(&mut [0]).await.unwrap(), 0);
    };
    let lines = lines_of(AccessLogFormat::Combined, routes, visit).await;
    let without_time = |line: &String| {
        let (before, rest) = line.split_once('[').unwrap();
        format!("{before}{}", rest.split_once(" +0000] ").unwrap().1)
    };
    let expected = [
        r#"127.0.0.1 - - "GET /a?b HTTP/1.1" 200 3 "r" "\x22u\x22""#,
        r#"127.0.0.1 - - "HEAD /a HTTP/1.0" 200 0 "r" "\x22u\x22""#,
        r#"127.0.0.1 - - "-" 400 28 "-" "-""#,
        r#"8.8.8.8 - - "GET /none HTTP/1.1" 404 22 "-" "-""#,
        r#"127.0.0.1 - - "GET /silent HTTP/1.1" 499 0 "-" "-""#,
    ];
    assert_eq!(lines.iter().map(without_time).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_line_in_json_names_the_ingress_and_the_endpoint_that_has_answered() {
    let backend = sites::start_fixed_backend("HTTP/1.0 201 Created\r\n\r\nabcd").await;
    let route = Route {
        site: Some(Arc::new(Site::new("default/web".to_owned(), String::new()))),
        ..route(&[closed_address().await, backend])
    };
    let visit = async |proxy| drop(get(proxy, "/a?b").await);
    let lines = lines_of(AccessLogFormat::Json, vec![("/", route)], visit).await;
    let line: Value = serde_json::from_str(&lines.concat()).unwrap();
    let expected = json!({
        "time": line["time"].as_str(), "request_time": line["request_time"].as_f64(), "remote_addr": "8.8.8.8",
        "remote_user": "", "scheme": "http", "server_protocol": "HTTP/1.1", "http_host": "A.example.com:8080",
        "request_method": "GET", "request_uri": "/a?b", "http_referer": "", "http_user_agent": "",
        "ingress": "default/web", "upstream_addr": backend, "status": 201, "body_bytes_sent": 4,
    });
    assert_eq!(line, expected);
}

#[tokio::test]
async fn the_cause_of_an_error_page_is_only_in_the_log() {
    let closed = Route {
        closed_reason: Some("closed: there is no Secret default/users".to_owned()),
        ..route(&[])
    };
    let refusing = sites::start_fixed_backend("HTTP/1.0 403 No\r\n\r\n").await;
    let guarded = |server: Route| Route {
        external_auth: ExternalAuth::new("http://auth/", None, "", |_, _| Some(server))
            .map(Arc::new),
        ..route(&[])
    };
    let routes = vec![
        ("/0", route(&[])),
        ("/1", route(&[closed_address().await])),
        ("/2", closed),
        ("/3", guarded(route(&[]))),
        ("/4", guarded(route(&[refusing]))),
    ];
    let visit = async |proxy| {
        for (path, code) in [503, 502, 503, 503, 403].into_iter().enumerate() {
            let page = get(proxy, &format!("/{path}")).await;
            assert!(page.starts_with(&format!("HTTP/1.1 {code}")), "{page}");
            assert!(
                !page.contains("default") && !page.contains("127."),
                "{page}"
            );
        }
    };
    let lines = lines_of(AccessLogFormat::Json, routes, visit).await;
    assert_eq!(lines.len(), 5);
    for line in lines {
        let line: Value = serde_json::from_str(&line).unwrap();
        assert!(line["error"].as_str().unwrap().contains(" default/"));
    }
}
