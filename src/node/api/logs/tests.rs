//! Tests of streaming a container's log from the pod's node (the *writer*) to the node that requested it (the
//! *reader*). The reader pauses or disconnects.

use kagero_interfaces::frames;
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::messages::LogOptions;

use super::*;

/// The connection's end on the node that requested the log.
type ReaderEnd = (Outbox<FromDialler>, Inbox<FromListener>);
/// The connection's end on the pod's node.
type WriterEnd = (Outbox<FromListener>, Inbox<FromDialler>);

/// Both ends of a connection on which a log was requested.
async fn connection_ends() -> (ReaderEnd, WriterEnd) {
    let network = TestNet::default().network();
    let mut listener = network.listen("[::1]:1").await.unwrap();
    let reader = frames::open(network.connect("[::1]:1").await.unwrap());
    let writer = frames::open(listener.accept().await.unwrap().0);
    (reader, writer)
}

#[actix::test]
async fn a_reader_that_pauses_for_an_hour_still_receives_every_chunk() {
    const CHUNK_COUNT: usize = 200;
    static CHUNK: [u8; 32 << 10] = [7; 32 << 10];
    tokio::time::pause();
    let ((reader_outbox, mut reader_inbox), (writer_outbox, mut writer_inbox)) =
        connection_ends().await;
    let (log_sender, stream) = mpsc::channel(1);
    tokio::task::spawn_local(async move {
        for _ in 0..CHUNK_COUNT {
            log_sender
                .send(Ok(Bytes::from_static(&CHUNK)))
                .await
                .unwrap();
        }
    });
    let send_task = tokio::task::spawn_local(async move {
        let log_end = send_chunks(stream, &writer_outbox, &mut writer_inbox).await;
        writer_outbox.send(&FromListener::LogEnded(
            log_end.expect("the reader is still connected"),
        ))
    });
    let first_frame = reader_inbox.next().await;
    assert!(matches!(first_frame, Some(Ok(FromListener::Log(chunk))) if chunk.is_empty()));
    let (chunk_sender, mut client_chunks) = mpsc::channel(CHUNKS_IN_FLIGHT_MAX);
    tokio::task::spawn_local(forward_chunks(reader_outbox, reader_inbox, chunk_sender));
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let mut count = 0;
    while let Some(chunk) = client_chunks.recv().await {
        count += usize::from(!chunk.unwrap().is_empty());
        if count == CHUNK_COUNT {
            break;
        }
    }
    assert_eq!(count, CHUNK_COUNT);
    send_task.await.unwrap().unwrap();
}

#[actix::test]
async fn a_readers_disconnect_is_noticed_before_the_log_opens() {
    /// A node agent (kubelet) that never answers.
    struct StuckAgent;

    impl Actor for StuckAgent {
        type Context = Context<Self>;
    }

    impl Handler<ReadLog> for StuckAgent {
        type Result = ResponseFuture<Result<LogStream, Status>>;

        fn handle(&mut self, _: ReadLog, _: &mut Self::Context) -> Self::Result {
            Box::pin(std::future::pending())
        }
    }

    tokio::time::pause();
    let ((reader_outbox, reader_inbox), (writer_outbox, mut writer_inbox)) =
        connection_ends().await;
    drop((reader_outbox, reader_inbox));
    let open = OpenLog {
        node: "n".into(),
        namespace: "default".into(),
        pod: "p".into(),
        uid: "u".into(),
        container: "c".into(),
        options: LogOptions::default(),
    };
    let agent = StuckAgent.start().recipient();
    let serving = serve_log(agent, open, &writer_outbox, &mut writer_inbox);
    let result = timeout(Duration::from_secs(60), serving).await;
    assert!(
        result.is_ok(),
        "`serve_log` should return although the agent hangs"
    );
}

#[actix::test]
async fn streaming_of_an_idle_log_stops_when_the_reader_disconnects() {
    tokio::time::pause();
    let ((reader_outbox, reader_inbox), (writer_outbox, mut writer_inbox)) =
        connection_ends().await;
    let (log_sender, stream) = mpsc::channel(1);
    let (chunk_sender, client_chunks) = mpsc::channel(CHUNKS_IN_FLIGHT_MAX);
    tokio::task::spawn_local(forward_chunks(reader_outbox, reader_inbox, chunk_sender));
    drop(client_chunks);
    let send_future = send_chunks(stream, &writer_outbox, &mut writer_inbox);
    let result = timeout(Duration::from_secs(60), send_future).await;
    assert_eq!(result.expect("`send_chunks` should return"), None);
    assert!(log_sender.is_closed());
}
