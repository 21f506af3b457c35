//! Which bodies wait on the disk, and that all arrive whole. The clock is paused.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

use super::*;
use crate::tests::folder_on_disk;

const PIECE_BYTES: usize = 50_000;
const LARGE: usize = 120 * PIECE_BYTES;
const SLOW: Duration = Duration::from_millis(100);
const FAST: Duration = Duration::from_millis(1);

struct Pieces(mpsc::Receiver<Bytes>);

impl Body for Pieces {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let piece = self.0.poll_recv(cx);
        piece.map(|piece| piece.map(Frame::data).map(Ok))
    }
}

fn content() -> Bytes {
    (0..LARGE).map(|index| (index % 251) as u8).collect()
}

/// Awaits a body whose pieces come after a `pause` each.
async fn upload(pause: Duration, budget: &Budget, spool: &Spool) -> BoxedBody {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        for piece in content().chunks(PIECE_BYTES) {
            sleep(pause).await;
            sender.send(Bytes::copy_from_slice(piece)).await.unwrap();
        }
    });
    let route = Route {
        read_timeout: Duration::from_secs(60),
        ..Route::default()
    };
    let mut headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, LARGE.into())]);
    let body = Pieces(receiver).boxed();
    let body = await_body(&route, &mut headers, body, budget, Some(spool)).await;
    assert_eq!(headers[header::CONTENT_LENGTH], LARGE.to_string());
    body.unwrap()
}

/// Whether all of it was awaited.
async fn was_awaited(body: BoxedBody) -> bool {
    let is_whole = body.size_hint().exact() == Some(LARGE as u64);
    assert!(body.collect().await.unwrap().to_bytes() == content());
    is_whole
}

#[tokio::test(start_paused = true)]
async fn a_large_body_waits_on_the_disk_at_any_pace() {
    let (budget, spool) = (Budget::new(2 << 20), Spool::new(folder_on_disk()));
    let slow = upload(SLOW, &budget, &spool).await;
    assert!(budget.can_spare((1 << 20) - WRITE_BYTES));
    assert!(was_awaited(slow).await);
    // The second finds no memory to spare.
    let first = upload(FAST, &budget, &spool).await;
    assert!(was_awaited(upload(FAST, &budget, &spool).await).await);
    assert!(was_awaited(first).await);
    let (ample, nowhere) = (Budget::new(16 << 20), Spool::new("/absent".into()));
    assert!(was_awaited(upload(SLOW, &ample, &nowhere).await).await);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_the_disk_does_not_take_is_passed_on() {
    let budget = Budget::new(2 << 20);
    for spool in [
        Spool::new(PathBuf::from("/absent")),
        Spool::new(PathBuf::from("/dev/shm")),
        Spool::with_limit(folder_on_disk(), LARGE - 1),
    ] {
        let body = upload(SLOW, &budget, &spool).await;
        assert!(!was_awaited(body).await, "{spool:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn bodies_share_the_room_and_give_it_back() {
    let budget = Budget::new(2 << 20);
    let spool = Spool::with_limit(folder_on_disk(), 2 * LARGE - (1 << 20));
    let first = upload(SLOW, &budget, &spool).await;
    // The room ends in its middle.
    assert!(!was_awaited(upload(SLOW, &budget, &spool).await).await);
    drop(first);
    assert!(was_awaited(upload(SLOW, &budget, &spool).await).await);
}
