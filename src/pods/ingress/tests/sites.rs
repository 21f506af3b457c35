//! Tests that each response is counted for its site, with who has made it.

use super::*;
use crate::{Responder, Site};

/// A backend that answers each request with these bytes.
pub(super) async fn start_fixed_backend(response: &'static str) -> SocketAddr {
    let listener = bind_any_port().await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn a_site_knows_who_has_made_its_last_failure() {
    let site = Arc::new(Site::new("default/web".to_owned(), String::new()));
    let to = |endpoints: &[SocketAddr]| Route {
        site: Some(site.clone()),
        ..route(endpoints)
    };
    let silent_backend = bind_any_port().await;
    let silent = Route {
        read_timeout: Duration::from_millis(20),
        ..to(&[silent_backend.local_addr().unwrap()])
    };
    let redirecting = Route {
        needs_tls: true,
        ..to(&[])
    };
    let failing = start_fixed_backend("HTTP/1.0 503 Busy\r\n\r\n").await;
    let (closed, good) = (closed_address().await, start_echo_backend().await);
    let proxy = start_proxy(vec![
        ("/empty", to(&[])),
        ("/closed", to(&[closed])),
        ("/silent", silent),
        ("/garbled", to(&[start_fixed_backend("SSH-2.0\r\n").await])),
        ("/failing", to(&[failing])),
        ("/redirecting", redirecting),
        ("/retried", to(&[closed, good])),
    ]);
    for (path, in_a_row, failure) in [
        ("/empty", 1, Some((503, Responder::Proxy))),
        ("/closed", 2, Some((502, Responder::Unreachable))),
        ("/silent", 3, Some((504, Responder::Timeout))),
        ("/garbled", 4, Some((502, Responder::BrokenAnswer))),
        ("/failing", 5, Some((503, Responder::Backend))),
        ("/redirecting", 5, Some((503, Responder::Backend))),
        ("/no-rule", 5, Some((503, Responder::Backend))),
        ("/retried", 0, None),
        ("/retried", 0, None),
    ] {
        get(proxy.http, path).await;
        let report = site.report(tokio::time::Instant::now()).unwrap();
        let last = report.last_failure.map(|(code, maker, _)| (code, maker));
        assert_eq!(
            (report.failures_in_a_row, last),
            (in_a_row, failure),
            "{path}"
        );
    }
    let report = site.report(tokio::time::Instant::now()).unwrap();
    assert_eq!((report.requests, report.errors), (8, 5));
}
