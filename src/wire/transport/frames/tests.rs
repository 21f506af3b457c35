//! Tests for connections: heartbeats, timeouts, closing, limits and bad input. The tests use in-memory pipes and paused
//! time.
//!
//! A "farewell" is the last frame of a connection that is closed on purpose.

mod hello;

use std::io;
use std::time::Duration;

use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

use super::*;

const SILENCE_TIMEOUT: Duration = Duration::from_millis(SILENCE_MS_MAX);

/// The capacity of an in-memory pipe. It is similar to a socket's buffer.
const PIPE_BYTES: usize = 64 << 10;

type TextConnection = (Outbox<String>, Inbox<String>);

async fn in_local_set<T>(test: impl Future<Output = T>) -> T {
    LocalSet::new().run_until(test).await
}

fn connected_pair() -> (TextConnection, TextConnection) {
    let (stream, peer_stream) = duplex(PIPE_BYTES);
    (open(Box::new(stream)), open(Box::new(peer_stream)))
}

/// A connection, and the raw stream of its peer.
fn connection_with_raw_peer() -> (TextConnection, DuplexStream) {
    let (stream, peer_stream) = duplex(PIPE_BYTES);
    (open(Box::new(stream)), peer_stream)
}

fn frame(message: &str) -> Vec<u8> {
    let body = rmp_serde::to_vec_named(message).unwrap();
    let mut frame = (body.len() as u32).to_be_bytes().to_vec();
    frame.extend(body);
    frame
}

#[tokio::test(start_paused = true)]
async fn messages_arrive_in_order_both_ways() {
    in_local_set(async {
        let ((outbox_a, mut inbox_a), (outbox_b, mut inbox_b)) = connected_pair();
        for n in 0..100 {
            outbox_a.send(&format!("to {n}")).unwrap();
            outbox_b.send(&format!("back {n}")).unwrap();
        }
        for n in 0..100 {
            assert_eq!(inbox_b.next().await, Some(Ok(format!("to {n}"))));
            assert_eq!(inbox_a.next().await, Some(Ok(format!("back {n}"))));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn queued_messages_go_out_in_one_write() {
    in_local_set(async {
        let ((outbox, _inbox), mut peer) = connection_with_raw_peer();
        for message in ["a", "b", "c"] {
            outbox.send(&message.into()).unwrap();
        }
        let mut buffer = vec![0; PIPE_BYTES];
        let length = peer.read(&mut buffer).await.unwrap();
        assert_eq!(
            buffer[..length],
            [frame("a"), frame("b"), frame("c")].concat()
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn heartbeats_keep_an_idle_connection_open() {
    in_local_set(async {
        let ((outbox_a, mut inbox_a), (outbox_b, mut inbox_b)) = connected_pair();
        let start = Instant::now();
        let hour = Duration::from_secs(3_600);
        tokio::task::spawn_local(async move {
            sleep(hour).await;
            outbox_a.send(&"still there".into()).unwrap();
        });
        assert_eq!(inbox_b.next().await, Some(Ok("still there".into())));
        assert_eq!(start.elapsed(), hour);
        assert_eq!(
            inbox_b.next().await,
            None,
            "the inbox should end when the sender's outbox is dropped"
        );
        drop(outbox_b);
        assert_eq!(inbox_a.next().await, None);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_stays_open_while_it_slows_down_and_speeds_up() {
    in_local_set(async {
        let ((outbox_a, mut inbox_a), (outbox_b, mut inbox_b)) = connected_pair();
        outbox_a.relax();
        outbox_b.allow_slowdown();
        outbox_b.relax();
        let changing = async {
            sleep(Duration::from_secs(1)).await;
            for factor in [5, 1, 3, 2] {
                outbox_a.slow_down(factor);
                sleep(Duration::from_secs(101)).await;
                assert_eq!(outbox_b.slowdown(), factor);
            }
        };
        tokio::select! {
            () = changing => {}
            ended = inbox_a.next() => panic!("{ended:?}"),
            ended = inbox_b.next() => panic!("{ended:?}"),
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_of_an_earlier_version_gets_no_slowdown() {
    in_local_set(async {
        let ((outbox, _inbox), mut peer) = connection_with_raw_peer();
        let start = Instant::now();
        outbox.slow_down(5);
        assert_eq!(peer.read_u32().await.unwrap(), HEARTBEAT_HEADER);
        assert!(start.elapsed() < SILENCE_TIMEOUT);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_reported_once() {
    in_local_set(async {
        let ((outbox, mut inbox), _peer) = connection_with_raw_peer();
        let start = Instant::now();
        assert_eq!(
            inbox.next().await,
            Some(Err(ConnectionError::Silent(SILENCE_TIMEOUT)))
        );
        assert_eq!(start.elapsed(), SILENCE_TIMEOUT);
        assert_eq!(inbox.next().await, None);
        assert_eq!(outbox.send(&String::new()), Err(SendError::Closed));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_reported_even_if_the_inbox_is_polled_often() {
    in_local_set(async {
        let ((_outbox, mut inbox), _peer) = connection_with_raw_peer();
        let start = Instant::now();
        let step = Duration::from_millis(100);
        let result = loop {
            if let Ok(received) = tokio::time::timeout(step, inbox.next()).await {
                break received;
            }
        };
        assert_eq!(result, Some(Err(ConnectionError::Silent(SILENCE_TIMEOUT))));
        assert!(start.elapsed() <= SILENCE_TIMEOUT + step);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_polls_late_does_not_report_its_peer_as_silent() {
    in_local_set(async {
        let ((_outbox_a, mut inbox_a), (outbox_b, _inbox_b)) = connected_pair();
        let early_poll = tokio::time::timeout(Duration::from_millis(1), inbox_a.next()).await;
        assert!(early_poll.is_err(), "no message should have arrived yet");
        sleep(3 * SILENCE_TIMEOUT).await;
        outbox_b.send(&"alive".into()).unwrap();
        assert_eq!(inbox_a.next().await, Some(Ok("alive".into())));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_slowly_arriving_frame_does_not_count_as_silence() {
    in_local_set(async {
        let ((_outbox, mut inbox), mut peer) = connection_with_raw_peer();
        let message = "slow".repeat(5);
        let bytes = frame(&message);
        tokio::task::spawn_local(async move {
            for byte in bytes {
                sleep(SILENCE_TIMEOUT / 2).await;
                peer.write_all(&[byte]).await.unwrap();
            }
            sleep(SILENCE_TIMEOUT / 2).await;
        });
        let mut reports = 0;
        let received = inbox.next_with_progress(|| reports += 1).await;
        assert_eq!(reports, frame(&message).len() - 1);
        assert_eq!(received, Some(Ok(message)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn eof_without_farewell_reports_the_peer_as_gone() {
    // The stream ends: at once, inside a header, inside a body, and after a heartbeat.
    for last_bytes in [&[][..], &[0, 0], &[0, 0, 0, 9, 1], &[0, 0, 0, 0]] {
        in_local_set(async {
            let ((outbox, mut inbox), mut peer) = connection_with_raw_peer();
            peer.write_all(last_bytes).await.unwrap();
            drop(peer);
            let error = inbox.next().await.unwrap().unwrap_err();
            assert_eq!(error, ConnectionError::Gone(io::ErrorKind::UnexpectedEof));
            assert!(error.is_gone());
            assert!(outbox.is_closed());
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn messages_queued_before_closing_are_delivered() {
    in_local_set(async {
        let ((outbox_a, inbox_a), (_outbox_b, mut inbox_b)) = connected_pair();
        let large = "x".repeat(3 * PIPE_BYTES);
        outbox_a.send(&large).unwrap();
        outbox_a.send(&"last words".into()).unwrap();
        drop((outbox_a, inbox_a));
        assert_eq!(inbox_b.next().await, Some(Ok(large)));
        assert_eq!(inbox_b.next().await, Some(Ok("last words".into())));
        assert_eq!(inbox_b.next().await, None);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn dropping_either_half_closes_the_other_half() {
    in_local_set(async {
        let ((outbox_a, mut inbox_a), (outbox_b, inbox_b)) = connected_pair();
        drop(inbox_b);
        assert_eq!(outbox_b.send(&String::new()), Err(SendError::Closed));
        assert_eq!(inbox_a.next().await, None);
        assert_eq!(outbox_a.send(&String::new()), Err(SendError::Closed));

        let ((outbox_a, mut inbox_a), _other) = connected_pair();
        let reader_task = tokio::task::spawn_local(async move { inbox_a.next().await });
        sleep(HEARTBEAT_INTERVAL).await;
        drop(outbox_a);
        assert_eq!(reader_task.await.unwrap(), None);
    })
    .await;
}

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(HEARTBEAT_MS);

#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_read_fills_the_outbox_and_then_counts_as_silent() {
    in_local_set(async {
        let ((outbox, mut inbox), mut peer) = connection_with_raw_peer();
        let megabyte = "x".repeat(1 << 20);
        let accepted_sends = (0..100).take_while(|_| outbox.send(&megabyte).is_ok());
        assert_eq!(
            accepted_sends.count(),
            OUTBOX_BYTES_MAX / frame(&megabyte).len()
        );
        assert_eq!(outbox.send(&megabyte), Err(SendError::Full));
        outbox.send(&"a small one still fits".into()).unwrap();
        tokio::task::spawn_local(async move {
            while peer
                .write_all(&HEARTBEAT_HEADER.to_be_bytes())
                .await
                .is_ok()
            {
                sleep(HEARTBEAT_INTERVAL).await;
            }
        });
        assert_eq!(
            inbox.next().await,
            Some(Err(ConnectionError::Silent(WRITE_BLOCKED_MAX)))
        );
        assert_eq!(outbox.send(&megabyte), Err(SendError::Closed));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_a_slow_link_while_the_peer_is_heard() {
    in_local_set(async {
        let ((outbox, mut inbox), mut peer) = connection_with_raw_peer();
        outbox.send(&"x".repeat(4 * PIPE_BYTES)).unwrap();
        let reading = async {
            for _ in 0..4 {
                for _ in 0..3 * SILENCE_MS_MAX / HEARTBEAT_MS {
                    peer.write_u32(HEARTBEAT_HEADER).await.unwrap();
                    sleep(HEARTBEAT_INTERVAL).await;
                }
                assert!(outbox.backlog_age().is_some());
                peer.read_exact(&mut vec![0; PIPE_BYTES]).await.unwrap();
            }
            sleep(HEARTBEAT_INTERVAL).await;
        };
        tokio::select! {
            () = reading => assert_eq!(outbox.backlog_age(), None),
            ended = inbox.next() => panic!("{ended:?}"),
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_full_outbox_accepts_messages_again_after_it_is_drained() {
    in_local_set(async {
        let ((outbox, _inbox), (_outbox_b, mut inbox_b)) = connected_pair();
        let accepted_sends = (0..).take_while(|_| outbox.send(&String::new()).is_ok());
        assert_eq!(accepted_sends.count(), OUTBOX_MESSAGES_MAX);
        assert_eq!(inbox_b.next().await, Some(Ok(String::new())));
        outbox.send(&String::new()).unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_oversized_message_leaves_the_queue_unchanged() {
    in_local_set(async {
        let ((outbox, _inbox), (_outbox_b, mut inbox_b)) = connected_pair();
        let refused = outbox.send(&"x".repeat(FRAME_BYTES_MAX)).unwrap_err();
        // MessagePack puts a header of 5 bytes before a long string.
        let bytes = FRAME_BYTES_MAX + 5;
        assert_eq!(refused, SendError::TooLarge { bytes });
        let largest = "x".repeat(FRAME_BYTES_MAX - 5);
        outbox.send(&largest).unwrap();
        assert_eq!(inbox_b.next().await, Some(Ok(largest)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn bad_frames_are_errors_and_end_the_connection() {
    let too_large = (FRAME_BYTES_MAX as u32 + 1).to_be_bytes();
    let not_a_string = [0, 0, 0, 1, 0xc0];
    for bad_frame in [&too_large[..], &not_a_string] {
        in_local_set(async {
            let ((_outbox, mut inbox), mut peer) = connection_with_raw_peer();
            peer.write_all(&frame("good")).await.unwrap();
            peer.write_all(bad_frame).await.unwrap();
            peer.write_all(&frame("never delivered")).await.unwrap();
            assert_eq!(inbox.next().await, Some(Ok("good".into())));
            let error = inbox.next().await.unwrap().unwrap_err();
            assert!(
                matches!(
                    error,
                    ConnectionError::TooLarge { .. } | ConnectionError::Decode(_)
                ),
                "{error}"
            );
            assert_eq!(inbox.next().await, None);
        })
        .await;
    }
}

/// The test sends two messages that serde alone would accept. The first message is nested deeper than any API object.
/// The second message would need 32 times its encoded size in memory.
#[tokio::test(start_paused = true)]
async fn messages_are_bounded_in_depth_and_count() {
    // In MessagePack, 0x91 begins an array of one value, 0xdd begins a long array, and 0xc0 is `nil`.
    let mut deep = vec![0x91; MESSAGE_DEPTH_MAX + 1];
    deep.push(0xc0);
    let mut wide = [&[0xdd][..], &(MESSAGE_VALUES_MAX as u32).to_be_bytes()].concat();
    wide.resize(wide.len() + MESSAGE_VALUES_MAX, 0xc0);
    for (message, reason) in [
        (deep, "deeper than 144"),
        (wide, "more than 1048576 values"),
    ] {
        in_local_set(async {
            let (stream, mut peer) = duplex(FRAME_BYTES_MAX);
            let (_outbox, mut inbox) = open::<(), serde_json::Value>(Box::new(stream));
            peer.write_u32(message.len() as u32).await.unwrap();
            peer.write_all(&message).await.unwrap();
            let error = inbox.next().await.unwrap().unwrap_err();
            assert!(error.is_protocol_error(), "{error}");
            assert!(error.to_string().contains(reason), "{error}");
            assert_eq!(inbox.next().await, None);
        })
        .await;
    }
}

proptest! {
    #[test]
    fn garbage_never_panics(garbage: Vec<u8>, body in prop::collection::vec(any::<u8>(), 1..40)) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true);
        let test = in_local_set(async {
            let mut framed = (body.len() as u32).to_be_bytes().to_vec();
            framed.extend(&body);
            for bytes in [garbage, framed] {
                let (stream, mut peer) = duplex(PIPE_BYTES);
                let (_outbox, mut inbox) = open::<(), Vec<Option<(u8, String)>>>(Box::new(stream));
                peer.write_all(&bytes).await.unwrap();
                drop(peer);
                while inbox.next().await.is_some() {}
            }
        });
        runtime.build().unwrap().block_on(test);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_above_a_lowered_value_limit_is_refused() {
    in_local_set(async {
        let (stream, mut peer) = duplex(FRAME_BYTES_MAX);
        let (_outbox, mut inbox) = open::<(), serde_json::Value>(Box::new(stream));
        inbox.limit_values(3);
        // The arrays `[1, 2]` and `[1, 2, 3]`. The array itself also counts as a value.
        for (message, fits) in [
            (&[0x92_u8, 1, 2][..], true),
            (&[0x93_u8, 1, 2, 3][..], false),
        ] {
            peer.write_u32(message.len() as u32).await.unwrap();
            peer.write_all(message).await.unwrap();
            assert_eq!(inbox.next().await.unwrap().is_ok(), fits);
        }
    })
    .await;
}
