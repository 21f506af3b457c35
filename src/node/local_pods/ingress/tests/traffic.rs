//! Tests what the server reports about the responses of each site.

use kagero_records::site_traffic::{Origin, SiteTraffic};

use super::*;

const SHOP_KEY: &str = "ingresses.networking.k8s.io/default/shop";
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// An Ingress that leads these hosts to the Service of [`TestNode::add_ingress`].
fn shop(hosts: &[&str]) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
    let rules = hosts.iter().map(|host| json!({"host": host, "http": http}));
    json!({"metadata": {"name": "shop", "namespace": "default"}, "spec": {"rules": rules.collect::<Value>()}})
}

async fn visit(node: &TestNode, host: &str) -> String {
    let mut stream = TcpStream::connect(node.http).await.unwrap();
    let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

fn site(node: &TestNode, host: &str) -> Option<SiteTraffic> {
    let mut sites = node.handle.traffic().into_iter();
    sites.find(|site| site.host == host)
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[actix::test]
async fn a_site_keeps_its_counts_until_it_is_removed() {
    let story = async {
        let mut node = TestNode::start(reserve_address());
        node.set(SHOP_KEY, Some(&shop(&["*.Example.com", "old", "unseen"])));
        node.add_ingress(reserve_address());
        node.wait_for_response("HTTP/1.1 502").await;
        for host in ["a.example.com", "b.example.com", "old", "stranger"] {
            assert!(visit(&node, host).await.starts_with("HTTP/1.1 502"));
        }
        let sites = node.handle.traffic().into_iter();
        let names: Vec<_> = sites.map(|site| site.ingress + " " + &site.host).collect();
        let expected = [
            "default/shop *.example.com",
            "default/shop old",
            "default/web ",
        ];
        assert_eq!(names, expected);

        node.set(SHOP_KEY, Some(&shop(&["*.example.com"])));
        until(|| site(&node, "old").is_none()).await;
        let wildcard = || site(&node, "*.example.com").unwrap();
        let (broken, failure) = (wildcard(), wildcard().last_failure.unwrap());
        assert_eq!((broken.errors, broken.failures_in_a_row), (2, 2));
        assert_eq!((failure.code, failure.origin), (502, Origin::Unreachable));

        node.add_ingress(start_backend("fixed").await);
        node.wait_for_response("fixed").await;
        let wildcard = || site(&node, "*.example.com").unwrap();
        until(|| wildcard().failures_in_a_row == 0).await;
        assert_eq!(wildcard().last_failure, None);
        assert_eq!(wildcard().success_age_ms, None);
        assert!(visit(&node, "a.example.com").await.contains("fixed"));
        assert_eq!((wildcard().requests, wildcard().errors), (3, 2));
        assert!(wildcard().success_age_ms.is_some() && wildcard().latency_micros > 0);

        node.set(INGRESS_KEY, None);
        node.set(SHOP_KEY, None);
        until(|| node.handle.traffic().is_empty()).await;
        node.set(SHOP_KEY, Some(&shop(&["*.example.com"])));
        node.wait_for_response("no Ingress leads here").await;
        assert_eq!(node.handle.traffic(), []);
    };
    tokio::time::timeout(TEST_TIMEOUT, story).await.unwrap();
}
