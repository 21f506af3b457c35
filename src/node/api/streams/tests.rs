//! Tests of a stream between a client and a command on another node: slow readers, disconnects and the end of input.

use std::time::Duration;

use kagero_interfaces::frames;
use kagero_interfaces::testing::network::TestNet;
use tokio::time::timeout;

use super::*;

/// The command's ends of the channels.
struct Command {
    stdin: mpsc::Receiver<Bytes>,
    size: watch::Receiver<TerminalSize>,
    output: mpsc::Sender<ExecOutput>,
}

/// Connects a client to a command through two nodes. Returns the client's channels and the command's channels.
async fn connect_client_and_command() -> (Exec, Command) {
    let network = TestNet::default().network();
    let mut listener = network.listen("[::1]:1").await.unwrap();
    let (outbox, mut inbox) = frames::open(network.connect("[::1]:1").await.unwrap());
    let (pod_outbox, mut pod_inbox) = frames::open(listener.accept().await.unwrap().0);
    let (stdin, stdin_receiver) = mpsc::channel(1);
    let (size, size_receiver) = watch::channel(TerminalSize::default());
    let (output_sender, output) = mpsc::channel(1);
    let exec = Exec {
        stdin: Some(stdin),
        size: Some(size),
        output,
    };
    tokio::task::spawn_local(async move {
        if let Some(final_output) = PodEnd::new(exec)
            .relay_until_end(&pod_outbox, &mut pod_inbox)
            .await
        {
            let last_frame = FromListener::Stream(FromPod::Output(final_output));
            pod_outbox.send_when_ready(&last_frame).await.unwrap();
        }
    });
    let first_frame = inbox.next().await;
    let expected_frame = FromPod::Opened {
        stdin: true,
        terminal: true,
    };
    let expected_text = format!("{expected_frame:?}");
    assert!(
        matches!(&first_frame, Some(Ok(FromListener::Stream(frame))) if format!("{frame:?}") == expected_text),
        "{first_frame:?}"
    );
    let command = Command {
        stdin: stdin_receiver,
        size: size_receiver,
        output: output_sender,
    };
    let (has_stdin, has_terminal) = (true, true);
    (start_relay(outbox, inbox, has_stdin, has_terminal), command)
}

fn chunk(number: usize) -> Bytes {
    Bytes::from(vec![number as u8; 16 << 10])
}

#[actix::test]
async fn all_chunks_arrive_in_order_even_if_client_and_command_are_slow() {
    const CHUNK_COUNT: usize = 100;
    tokio::time::pause();
    let (mut client, mut command) = connect_client_and_command().await;
    let stdin = client.stdin.take().unwrap();
    tokio::task::spawn_local(async move {
        for number in 0..CHUNK_COUNT {
            stdin.send(chunk(number)).await.unwrap();
        }
    });
    tokio::task::spawn_local(async move {
        tokio::time::sleep(Duration::from_secs(3_600)).await;
        for number in 0..CHUNK_COUNT {
            assert_eq!(command.stdin.recv().await, Some(chunk(number)));
        }
        // The client has closed its input, and still receives the output.
        assert_eq!(command.stdin.recv().await, None);
        for number in 0..CHUNK_COUNT {
            let output = ExecOutput::Stderr(chunk(number));
            command.output.send(output).await.unwrap();
        }
        let final_output = ExecOutput::Ended(Ok(7));
        command.output.send(final_output).await.unwrap();
    });
    tokio::time::sleep(Duration::from_secs(7_200)).await;
    for number in 0..CHUNK_COUNT {
        let output = client.output.recv().await;
        assert_eq!(output, Some(ExecOutput::Stderr(chunk(number))));
    }
    assert_eq!(client.output.recv().await, Some(ExecOutput::Ended(Ok(7))));
    assert_eq!(client.output.recv().await, None);
}

#[actix::test]
async fn the_stream_ends_on_one_side_when_the_other_side_disconnects() {
    let (client, command) = connect_client_and_command().await;
    drop(client);
    let closed = timeout(Duration::from_secs(10), command.output.closed());
    closed
        .await
        .expect("the command's output should be closed when the client disconnects");

    let (mut client, command) = connect_client_and_command().await;
    drop(command);
    let final_output = client.output.recv().await;
    assert!(
        matches!(final_output, Some(ExecOutput::Ended(Err(_)))),
        "{final_output:?}"
    );
}

#[actix::test]
async fn the_terminal_is_resized_when_the_clients_window_changes() {
    let (client, mut command) = connect_client_and_command().await;
    for columns in [80, 120] {
        let size = TerminalSize { rows: 24, columns };
        client.size.as_ref().unwrap().send(size).unwrap();
        command.size.changed().await.unwrap();
        assert_eq!(*command.size.borrow_and_update(), size);
    }
}
