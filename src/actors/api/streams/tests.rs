//! Tests of a command that is connected to a client across two nodes: slow sides, disconnects and the end of input.

use super::*;
use crate::actors::testing::network::Wires;
use crate::env::frames;

/// The pod's ends of the client's channels.
struct Command {
    stdin: mpsc::Receiver<Bytes>,
    size: watch::Receiver<TerminalSize>,
    output: mpsc::Sender<ExecOutput>,
}

/// A client's and a command's ends, with two nodes between them.
async fn connected() -> (Exec, Command) {
    let network = Wires::default().network();
    let mut listener = network.listen("[::1]:1").await.unwrap();
    let (outbox, mut inbox) = frames::open(network.connect("[::1]:1").await.unwrap());
    let (far_outbox, mut far_inbox) = frames::open(listener.accept().await.unwrap().0);
    let (stdin, inputs) = mpsc::channel(1);
    let (size, sizes) = watch::channel(TerminalSize::default());
    let (outputs, output) = mpsc::channel(1);
    let exec = Exec {
        stdin: Some(stdin),
        size: Some(size),
        output,
    };
    tokio::task::spawn_local(async move {
        if let Some(ended) = PodEnd::new(exec).pump(&far_outbox, &mut far_inbox).await {
            let last = FromListener::Stream(FromPod::Output(ended));
            far_outbox.send_when_ready(&last).await.unwrap();
        }
    });
    let first = inbox.next().await;
    let opened = FromPod::Opened {
        stdin: true,
        terminal: true,
    };
    assert!(
        matches!(&first, Some(Ok(FromListener::Stream(first))) if format!("{first:?}") == format!("{opened:?}")),
        "{first:?}"
    );
    let command = Command {
        stdin: inputs,
        size: sizes,
        output: outputs,
    };
    (relay(outbox, inbox, true, true), command)
}

fn chunk(number: usize) -> Bytes {
    Bytes::from(vec![number as u8; 16 << 10])
}

#[actix::test]
async fn everything_arrives_in_order_however_slow_a_side_is() {
    const CHUNKS: usize = 100;
    tokio::time::pause();
    let (mut client, mut command) = connected().await;
    let stdin = client.stdin.take().unwrap();
    tokio::task::spawn_local(async move {
        for number in 0..CHUNKS {
            stdin.send(chunk(number)).await.unwrap();
        }
    });
    tokio::task::spawn_local(async move {
        tokio::time::sleep(Duration::from_secs(3_600)).await;
        for number in 0..CHUNKS {
            assert_eq!(command.stdin.recv().await, Some(chunk(number)));
        }
        // The client has closed its input, and still receives the output.
        assert_eq!(command.stdin.recv().await, None);
        for number in 0..CHUNKS {
            let output = ExecOutput::Stderr(chunk(number));
            command.output.send(output).await.unwrap();
        }
        let ended = ExecOutput::Ended(Ok(7));
        command.output.send(ended).await.unwrap();
    });
    tokio::time::sleep(Duration::from_secs(7_200)).await;
    for number in 0..CHUNKS {
        let output = client.output.recv().await;
        assert_eq!(output, Some(ExecOutput::Stderr(chunk(number))));
    }
    assert_eq!(client.output.recv().await, Some(ExecOutput::Ended(Ok(7))));
    assert_eq!(client.output.recv().await, None);
}

#[actix::test]
async fn a_side_that_leaves_ends_the_other() {
    let (client, command) = connected().await;
    drop(client);
    let closed = timeout(Duration::from_secs(10), command.output.closed());
    closed
        .await
        .expect("the command's end is dropped, which kills it");

    let (mut client, command) = connected().await;
    drop(command);
    let ended = client.output.recv().await;
    assert!(
        matches!(ended, Some(ExecOutput::Ended(Err(_)))),
        "{ended:?}"
    );
}

#[actix::test]
async fn the_terminal_follows_the_clients_window() {
    let (client, mut command) = connected().await;
    for columns in [80, 120] {
        let size = TerminalSize { rows: 24, columns };
        client.size.as_ref().unwrap().send(size).unwrap();
        command.size.changed().await.unwrap();
        assert_eq!(*command.size.borrow_and_update(), size);
    }
}
