//! Tests the choice of a member against scripted members, in simulated time.

use std::collections::BTreeMap;
use std::future::pending;

use async_trait::async_trait;
use kagero_transport::network::{BoxStream, Listener, Network};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio::task::LocalSet;

use super::*;
use crate::client::Client;

const A: &str = "192.0.2.1:6443";
const B: &str = "192.0.2.2:6443";
const C: &str = "192.0.2.3:6443";
const FEW_SECONDS: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Healthy,
    Refusing,
    WithoutPower,
    Frozen,
    CutOff,
    DiesWhileWriting,
    InOtherCluster,
}

#[derive(Clone, Default)]
struct Cluster {
    members: Rc<RefCell<BTreeMap<String, State>>>,
    probes: Rc<Cell<usize>>,
    /// The member that received each POST.
    writes: Rc<RefCell<Vec<String>>>,
}

impl Cluster {
    fn set(&self, address: &str, state: State) {
        self.members.borrow_mut().insert(address.to_owned(), state);
    }

    fn client(&self, hints: Hints) -> Client {
        Client::new(Rc::new(self.clone()), A).with_failover(hints)
    }

    async fn serve(self, address: String, state: State, mut pipe: DuplexStream) -> io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(pipe.read_u8().await?.into());
        }
        if head.starts_with("GET /readyz") {
            self.probes.set(self.probes.get() + 1);
        }
        if head.starts_with("POST") {
            self.writes.borrow_mut().push(address.clone());
        }
        let answer = |code: u16, body: serde_json::Value| {
            format!(
                "HTTP/1.1 {code} X\r\ncontent-length: {}\r\n\r\n{body}",
                body.to_string().len()
            )
        };
        let text = match (state, head.split(' ').nth(1).unwrap()) {
            (State::Frozen, _) => pending().await,
            (State::CutOff, _) => answer(503, json!({"message": "no leader"})),
            (State::DiesWhileWriting, "/write") => {
                self.set(&address, State::Refusing);
                return Ok(());
            }
            (_, "/watch") => "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n".to_owned(),
            (_, "/echo") => {
                "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n".to_owned()
            }
            (_, crate::status::PATH) => answer(403, json!({})),
            (_, path) if path == Source::Endpoints.path() => {
                let members = self.members.borrow();
                let ips: Vec<_> = members
                    .keys()
                    .map(|one| json!({"ip": crate::addresses::host(one)}))
                    .collect();
                let uid = if state == State::InOtherCluster {
                    "other"
                } else {
                    "ours"
                };
                let subset = json!({"addresses": ips, "ports": [{"port": 6443}]});
                answer(200, json!({"metadata": {"uid": uid}, "subsets": [subset]}))
            }
            _ => answer(200, json!(address)),
        };
        pipe.write_all(text.as_bytes()).await?;
        if !text.contains("content-length") {
            let (mut reader, mut writer) = split(pipe);
            copy(&mut reader, &mut writer).await?;
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Network for Cluster {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let state = self.members.borrow()[address];
        match state {
            State::Refusing => Err(io::ErrorKind::ConnectionRefused.into()),
            State::WithoutPower => pending().await,
            _ => {
                let (near_end, far_end) = duplex(4 << 10);
                spawn(self.clone().serve(address.to_owned(), state, far_end));
                Ok(Box::new(near_end))
            }
        }
    }
}

/// Runs a test with the members `A` and `B`, and a client that has had one answer from `A`.
async fn with_cluster(test: impl AsyncFnOnce(Cluster, Client)) {
    let test = async {
        let cluster = Cluster::default();
        cluster.set(A, State::Healthy);
        cluster.set(B, State::Healthy);
        let client = cluster.client(Hints::default());
        assert_eq!(client.get("/who").await.unwrap(), A);
        test(cluster, client).await;
    };
    LocalSet::new().run_until(Box::pin(test)).await;
}

#[tokio::test(start_paused = true)]
async fn reads_and_writes_reach_another_member_within_seconds() {
    for fault in [
        State::Refusing,
        State::WithoutPower,
        State::Frozen,
        State::CutOff,
    ] {
        with_cluster(async |cluster, client| {
            cluster.set(A, fault);
            let (started_at, clone, body) = (Instant::now(), client.clone(), json!({}));
            let (read, write) = tokio::join!(clone.get("/who"), clone.post("/write", &body));
            assert_eq!([read.unwrap(), write.unwrap()], [B, B], "{fault:?}");
            assert!(started_at.elapsed() < FEW_SECONDS, "{fault:?}");
            assert_eq!(*cluster.writes.borrow(), [B], "{fault:?}");
            assert_eq!(client.current_address(), B);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_may_have_been_carried_out_is_not_repeated() {
    with_cluster(async |cluster, client| {
        cluster.set(A, State::DiesWhileWriting);
        let error = client.post("/write", &json!({})).await.unwrap_err();
        assert!(matches!(error, ClientError::Broken { .. }), "{error}");
        assert_eq!(client.get("/who").await.unwrap(), B);
        assert_eq!(*cluster.writes.borrow(), [A]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn streams_survive_an_election_and_break_soon_after_a_power_cut() {
    with_cluster(async |cluster, client| {
        let headers = [("connection", "upgrade"), ("upgrade", "echo")];
        assert_eq!(
            client.upgrade("/who", &headers).await.unwrap_err().code(),
            Some(200)
        );
        let mut echo = client.upgrade("/echo", &headers).await.unwrap();
        let mut watch = client.watch("/watch").await.unwrap();
        cluster.set(A, State::CutOff);
        sleep(Duration::from_secs(2)).await;
        cluster.set(A, State::Healthy);
        sleep(FEW_SECONDS).await;
        echo.write_u8(7).await.unwrap();
        assert_eq!(echo.read_u8().await.unwrap(), 7);

        cluster.set(A, State::WithoutPower);
        let error = watch.next(FEW_SECONDS).await.unwrap_err();
        assert!(matches!(error, ClientError::Broken { .. }), "{error}");
        assert!(
            timeout(CHECK_INTERVAL, echo.read_u8())
                .await
                .unwrap()
                .is_err()
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_long_run_outlives_all_of_its_first_members() {
    with_cluster(async |cluster, client| {
        cluster.set(C, State::Healthy);
        sleep(2 * REFRESH_INTERVAL).await;
        cluster.set(A, State::WithoutPower);
        cluster.set(B, State::WithoutPower);
        assert_eq!(client.get("/who").await.unwrap(), C);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn without_a_ready_member_of_the_same_cluster_the_own_error_is_reported() {
    for other in [State::InOtherCluster, State::CutOff, State::WithoutPower] {
        with_cluster(async |cluster, client| {
            cluster.set(A, State::CutOff);
            cluster.set(B, other);
            assert_eq!(client.get("/who").await.unwrap_err().code(), Some(503));
            assert_eq!(client.current_address(), A, "{other:?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_of_one_node_asks_no_other() {
    with_cluster(async |cluster, client| {
        cluster.set(A, State::Refusing);
        assert_eq!(client.get("/who").await.unwrap(), B);
        let pinned = client.of_node(A).unwrap();
        assert!(pinned.get("/who").await.is_err());
        assert!(pinned.of_node(B).is_none());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_cache_is_replaced_and_helps_the_next_command() {
    with_cluster(async |cluster, _| {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("members");
        std::fs::write(&file, "{").unwrap();
        let command = || {
            cluster.client(Hints {
                addresses: Vec::new(),
                cache_file: Some(file.clone()),
            })
        };
        assert_eq!(command().get("/who").await.unwrap(), A);
        cluster.set(A, State::WithoutPower);
        assert_eq!(command().post("/write", &json!({})).await.unwrap(), B);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn without_a_roster_no_other_server_is_asked() {
    with_cluster(async |cluster, _| {
        cluster.set(A, State::Refusing);
        let client = cluster.client(Hints {
            addresses: vec![B.to_owned()],
            cache_file: None,
        });
        assert!(client.post("/write", &json!({})).await.is_err());
        assert_eq!(client.current_address(), A);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_probed_only_while_something_is_open() {
    with_cluster(async |cluster, client| {
        let watch = client.watch("/watch").await.unwrap();
        sleep(FEW_SECONDS).await;
        drop(watch);
        sleep(CHECK_INTERVAL).await;
        assert!(cluster.probes.take() >= 5);
        sleep(REFRESH_INTERVAL).await;
        // One may coincide with the request for the roster.
        assert!(cluster.probes.get() <= 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_the_last_to_learn_of_a_new_leader_is_kept() {
    for election_ms in (1000..9000).step_by(200) {
        with_cluster(async |cluster, client| {
            let _watch = client.watch("/watch").await.unwrap();
            cluster.set(A, State::CutOff);
            cluster.set(B, State::CutOff);
            sleep(Duration::from_millis(election_ms)).await;
            cluster.set(B, State::Healthy);
            sleep(Duration::from_millis(600)).await;
            cluster.set(A, State::Healthy);
            sleep(FEW_SECONDS).await;
            assert_eq!(client.current_address(), A, "{election_ms}");
        })
        .await;
    }
}
