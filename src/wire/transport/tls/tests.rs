//! Tests TLS connections. The tests use real sockets on loopback, because the kernel affects which errors a client
//! sees.

use std::collections::BTreeMap;

use kagero_trust::{
    Authorities, CertificateUsage, ChainAndKey, JoinRequest, JoinToken, JoinTokenIssuer, LeafSpec,
    Realm, SERVER_NAME, TokenScope, WorkerKey, certificate_pem, key_pem,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::LocalSet;

use super::*;
use crate::clock::SystemClock;
use crate::network::Remote;
use crate::tcp::Tcp;

/// Builds a cluster secret from names. A secret has two lines while it is being replaced, the newest first. Each name
/// becomes one line, padded to a valid length.
fn secret(lines: &[&str]) -> ClusterSecret {
    let pad = |line: &&str| format!("{line} 0123456789abcdefghijklmnopqrstuv");
    ClusterSecret::parse(&lines.iter().map(pad).collect::<Vec<_>>().join("\n")).unwrap()
}

/// A member (a node that has the cluster's secret) whose secret has these lines.
fn member(lines: &[&str]) -> TlsNetwork {
    let (clock, entropy) = (Rc::new(SystemClock::new()), Entropy::from_system());
    let names = ServerNames::default();
    TlsNetwork::new(Rc::new(Tcp), &secret(lines), names, clock, entropy).unwrap()
}

fn now() -> SystemTime {
    SystemClock::new().wall_time().into()
}

/// Connects `from` to `listener`, and sends a few bytes each way. Returns the client as the listener sees it.
async fn exchange_bytes(from: &dyn Network, mut listener: Box<dyn Listener>) -> io::Result<Remote> {
    let address = listener.local_addr()?.to_string();
    let sending = async {
        let mut stream = from.connect(&address).await?;
        stream.write_all(b"word").await?;
        stream.flush().await?;
        // Waits until the other side has refused the connection or read the data.
        stream.read_u8().await
    };
    let receiving = async {
        let (mut stream, remote) = listener.accept().await?;
        let mut received = [0; 4];
        stream.read_exact(&mut received).await?;
        assert_eq!(&received, b"word");
        stream.write_all(b"!").await?;
        stream.shutdown().await?;
        Ok(remote)
    };
    tokio::select! {
        Err(error) = sending => Err(error),
        remote = receiving => remote,
    }
}

async fn connect_members(from: &[&str], to: &[&str]) -> io::Result<Remote> {
    let listener = member(to).listen("127.0.0.1:0").await?;
    exchange_bytes(&member(from), listener).await
}

#[tokio::test]
async fn a_secret_is_replaced_node_by_node_in_any_order() {
    let steps: [&[&str]; 3] = [&["old"], &["new", "old"], &["new"]];
    // Two nodes can connect if they are at most one step apart.
    for (from_step, from) in steps.iter().enumerate() {
        for (to_step, to) in steps.iter().enumerate() {
            let result = connect_members(from, to).await;
            assert_eq!(
                result.is_ok(),
                from_step.abs_diff(to_step) < 2,
                "{from:?} {to:?}"
            );
        }
    }
}

#[tokio::test]
async fn the_error_for_another_secret_names_both_fingerprints_and_the_remedy() {
    let error = connect_members(&["ours"], &["theirs"]).await.unwrap_err();
    let error = error.to_string();
    let fingerprints = [secret(&["ours"]), secret(&["theirs"])].map(|secret| secret.fingerprint());
    for part in [&*fingerprints[0], &*fingerprints[1], "--secret"] {
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn a_new_secret_is_used_without_a_restart() {
    let node = member(&["old"]);
    assert!(node.refresh(&secret(&["new", "old"])).unwrap());
    assert!(!node.refresh(&secret(&["new", "old"])).unwrap());
    let listener = node.listen("127.0.0.1:0").await.unwrap();
    exchange_bytes(&member(&["new"]), listener).await.unwrap();
}

/// An API client. Its certificate, if it has one, comes from the secret "one". It trusts an API server that has the
/// secret named `trusted`.
fn user(trusted: &str, has_certificate: bool) -> TlsClient {
    user_trusting(trusted, has_certificate, (Realm::Api, SERVER_NAME))
}

/// Like [`user`], but the client expects a server with this `name`. `realm` selects which of the secret's certificate
/// authorities the client trusts.
fn user_trusting(trusted: &str, has_certificate: bool, (realm, name): (Realm, &str)) -> TlsClient {
    let authorities = Authorities::new(&secret(&["one"]), Realm::Api);
    let groups = ["dev".to_owned()];
    let leaf = LeafSpec {
        user: "alice",
        groups: &groups,
        names: &[],
        addresses: &[],
        usage: CertificateUsage::Client,
        validity_period: None,
    };
    let pair = authorities.issue(&leaf, [3; 32]).unwrap();
    let (chain, key) = (certificate_pem(&pair.chain[0]), key_pem(&pair.key));
    let trusted = Authorities::new(&secret(&[trusted]), realm);
    let roots: String = trusted.roots().map(certificate_pem).collect();
    let credentials = has_certificate.then_some((chain.as_bytes(), key.as_bytes()));
    TlsClient::new(Rc::new(Tcp), roots.as_bytes(), credentials, name).unwrap()
}

async fn api_listener(secret_name: &str) -> Box<dyn Listener> {
    let member = member(&[secret_name]);
    let listener = member.listen_for_clients("127.0.0.1:0").await.unwrap();
    member.with_client_handshake(listener)
}

#[tokio::test]
async fn the_api_reads_the_user_from_a_client_certificate_and_checks_its_validity() {
    let remote = exchange_bytes(&user("one", true), api_listener("one").await)
        .await
        .unwrap();
    let certificate = remote.certificate.unwrap();
    assert_eq!((&*certificate.user, &certificate.problem), ("alice", &None));
    assert_eq!(certificate.groups, ["dev"]);
    let remote = exchange_bytes(&user("one", false), api_listener("one").await)
        .await
        .unwrap();
    assert_eq!(remote.certificate, None);
    let remote = exchange_bytes(&user("two", true), api_listener("two").await)
        .await
        .unwrap();
    let problem = remote.certificate.unwrap().problem.clone().unwrap();
    assert!(problem.contains("another cluster"), "{problem}");
}

#[tokio::test]
async fn a_user_certificate_is_refused_on_a_connection_between_nodes() {
    let listener = member(&["one"]).listen("127.0.0.1:0").await.unwrap();
    let user = user_trusting("one", true, (Realm::Members, NODE_SERVER_NAME));
    let error = exchange_bytes(&user, listener)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("fatal alert"), "{error}");
}

/// A worker (a node without the secret) of the cluster whose secret is "one". Its certificate was issued `seconds_ago`
/// seconds ago.
fn worker(seconds_ago: u64) -> TlsNetwork {
    let secret = secret(&["one"]);
    let (issuer, key) = (JoinTokenIssuer::new(&secret), WorkerKey::new([4; 32]));
    let token_text = issuer.sign(&TokenScope {
        token: "spot".to_owned(),
        nodes: vec!["spot-*".to_owned()],
        labels: BTreeMap::new(),
        expires_at: None,
    });
    let request = JoinRequest {
        node: "spot-1".to_owned(),
        labels: BTreeMap::new(),
    };
    let scope = issuer.verify(&token_text).unwrap();
    let issued_at = now() - Duration::from_secs(seconds_ago);
    let chain = issuer.certify((&scope, &request), (&key.public, None), issued_at, [5; 32]);
    let own_certificate = ChainAndKey {
        chain: chain.unwrap(),
        key: key.private,
    };
    worker_with_token(&token_text, Some(own_certificate))
}

fn worker_with_token(token: &str, own_certificate: Option<ChainAndKey>) -> TlsNetwork {
    let authorities = vec![JoinToken::parse(token).unwrap().authority];
    let (clock, entropy) = (Rc::new(SystemClock::new()), Entropy::from_system());
    TlsNetwork::for_worker(
        Rc::new(Tcp),
        &WorkerCredentials {
            own: own_certificate,
            authorities,
        },
        clock,
        entropy,
    )
    .unwrap()
}

#[tokio::test]
async fn members_learn_the_peers_role_and_workers_accept_only_members() {
    let role_seen_by_member = async |from: &TlsNetwork| {
        let listener = member(&["one"]).listen("127.0.0.1:0").await.unwrap();
        exchange_bytes(from, listener).await.unwrap().peer_role
    };
    assert_eq!(
        role_seen_by_member(&member(&["one"])).await,
        PeerRole::Member
    );
    let PeerRole::Worker(certificate) = role_seen_by_member(&worker(0)).await else {
        panic!("a worker with a valid certificate was not recognised");
    };
    assert_eq!(
        (&*certificate.node, &*certificate.token),
        ("spot-1", "spot")
    );
    assert_eq!(
        role_seen_by_member(&worker(2 * 86_400)).await,
        PeerRole::Unauthenticated,
        "a worker with an expired certificate should count as unauthenticated"
    );
    let token = JoinTokenIssuer::new(&secret(&["one"])).sign(&TokenScope::from(&*certificate));
    assert_eq!(
        role_seen_by_member(&worker_with_token(&token, None)).await,
        PeerRole::Unauthenticated
    );

    // `connect` accepts only members, so a member needs `connect_to_any` to reach a worker.
    let listener = worker(0).listen("127.0.0.1:0").await.unwrap();
    exchange_bytes(&member(&["one"]), listener)
        .await
        .map(drop)
        .unwrap_err();
    let mut listener = worker(0).listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let leader = member(&["one"]);
    let (connected, accepted) = tokio::join!(leader.connect_to_any(&address), listener.accept());
    assert!(
        matches!(connected.unwrap().1, PeerRole::Worker(found) if found.node == certificate.node)
    );
    assert_eq!(accepted.unwrap().1.peer_role, PeerRole::Member);
    // A worker refuses everyone except the members of its own cluster.
    for other in [worker(0), worker_with_token(&token, None), member(&["two"])] {
        let listener = worker(0).listen("127.0.0.1:0").await.unwrap();
        exchange_bytes(&other, listener)
            .await
            .map(drop)
            .unwrap_err();
    }
    let foreign_token = JoinTokenIssuer::new(&secret(&["two"])).sign(&TokenScope {
        token: "spot".to_owned(),
        nodes: Vec::new(),
        labels: BTreeMap::new(),
        expires_at: None,
    });
    let listener = member(&["one"]).listen("127.0.0.1:0").await.unwrap();
    let error = exchange_bytes(&worker_with_token(&foreign_token, None), listener)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("kagero token"), "{error}");
}

#[test]
fn a_workers_certificate_is_not_valid_for_the_api() {
    let chain = JoinTokenIssuer::new(&secret(&["one"]))
        .certify(
            (
                &TokenScope {
                    token: "t".to_owned(),
                    nodes: vec!["*".to_owned()],
                    labels: BTreeMap::new(),
                    expires_at: None,
                },
                &JoinRequest {
                    node: "admin".to_owned(),
                    labels: BTreeMap::new(),
                },
            ),
            (&WorkerKey::new([4; 32]).public, None),
            now(),
            [5; 32],
        )
        .unwrap();
    let certificate =
        Authorities::new(&secret(&["one"]), Realm::Api).verify_client(&chain[0], now());
    assert!(certificate.problem.unwrap().contains("another cluster"));
}

#[tokio::test]
async fn a_plain_http_client_is_told_to_use_https_and_a_silent_client_blocks_nobody() {
    let mut listener = api_listener("one").await;
    let address = listener.local_addr().unwrap().to_string();
    let _silent = Tcp.connect(&address).await.unwrap();
    let mut plain = Tcp.connect(&address).await.unwrap();
    plain
        .write_all(b"GET /api HTTP/1.1\r\nHost: a\r\n\r\n")
        .await
        .unwrap();
    let mut answer = String::new();
    tokio::select! {
        _ = listener.accept() => panic!("neither client should finish a handshake"),
        read = plain.read_to_string(&mut answer) => drop(read.unwrap()),
    }
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    assert!(answer.contains("speaks https"), "{answer}");
    LocalSet::new()
        .run_until(exchange_bytes(&user("one", true), listener))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_handshake_in_hundreds_of_tiny_records_is_refused() {
    let config = member(&["one"]).keys.borrow().api_server.clone();
    let hello = [1, 0, 0xff, 0].into_iter().chain([0; 200]);
    let records: Vec<u8> = hello.flat_map(|byte| [0x16, 3, 1, 0, 1, byte]).collect();
    let result = accept_tls(config, None, Box::new(io::Cursor::new(records))).await;
    assert!(result.is_err_and(|error| error.to_string().contains("128 records")));
}

async fn can_transfer(from: &mut BoxStream, to: &mut BoxStream) -> bool {
    from.write_u8(1).await.is_ok() && from.flush().await.is_ok() && to.read_u8().await.is_ok()
}

#[tokio::test]
async fn a_users_connection_closes_when_its_secret_is_removed() {
    for has_certificate in [true, false] {
        let (node, user) = (member(&["one"]), user("one", has_certificate));
        let listener = node.listen_for_clients("127.0.0.1:0").await.unwrap();
        let mut listener = node.with_client_handshake(listener);
        let address = listener.local_addr().unwrap().to_string();
        let (client, server) = tokio::join!(user.connect(&address), listener.accept());
        let (mut client, mut server) = (client.unwrap(), server.unwrap().0);
        for (secrets, stays_open) in [(&["two", "one"][..], true), (&["two"], !has_certificate)] {
            node.refresh(&secret(secrets)).unwrap();
            assert_eq!(can_transfer(&mut client, &mut server).await, stays_open);
            assert_eq!(can_transfer(&mut server, &mut client).await, stays_open);
        }
    }
}

#[tokio::test]
async fn a_nodes_connection_closes_when_its_secret_is_removed() {
    for (secrets, stays_open) in [(&["one"][..], false), (&["two", "one"][..], true)] {
        for node_listens in [true, false] {
            let (node, other) = (member(&["one"]), member(secrets));
            let (from, to) = if node_listens {
                (&other, &node)
            } else {
                (&node, &other)
            };
            let mut listener = to.listen("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let (client, server) = tokio::join!(from.connect(&address), listener.accept());
            let (mut client, mut server) = (client.unwrap(), server.unwrap().0);
            node.refresh(&secret(&["two", "one"])).unwrap();
            assert!(can_transfer(&mut client, &mut server).await);
            node.refresh(&secret(&["two"])).unwrap();
            assert_eq!(can_transfer(&mut client, &mut server).await, stays_open);
        }
    }
}
