//! A runner's side of one stream. When the session ends, its cases are killed.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::Context;
use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kagero_client::output::print_stderr;
use kagero_transport::task::run_blocking;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::net::unix::ReadHalf;
use tokio::signal::unix::Signal;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::channel::receive;
use super::{Duty, KILLED_DELAY, Killed, SlotProcess, mounted, physical_cores};
use crate::bundle::{self, BIN};
use crate::protocol::{HEARTBEAT_INTERVAL, Order, REVISION, Report, VERSION, encode};

/// Slots wait when so many reports are not yet sent.
const REPORTS_MAX: usize = 4;
const PACKED: &str = "bundle.tar.zst";
const UNPACKED_MARK: &str = "unpacked";
const BUILT_MARK: &str = "built";

pub enum Ended {
    Dismissed,
    Terminated,
    Disconnected,
    /// The runner dies too, so that the command finds the case that is to blame, and no process of it stays.
    SlotKilled,
}

pub async fn serve(mut stream: UnixStream, work: &Path, terminate: &mut Signal) -> Ended {
    let (reader, mut writer) = stream.split();
    let (reports, mut outbox) = mpsc::channel(REPORTS_MAX);
    let working = async move {
        let obeying = async {
            match obey(reader, &reports, work).await {
                Err(error) if error.is::<Killed>() => {
                    sleep(KILLED_DELAY).await;
                    Ok(Ended::SlotKilled)
                }
                ended => ended,
            }
        };
        let (last_report, ended) = tokio::select! {
            biased;
            _ = terminate.recv() => (Report::Leaving, Ended::Terminated),
            () = reports.closed() => return Ended::Disconnected,
            ended = obeying => match ended {
                Ok(ended) => return ended,
                Err(_) if reports.is_closed() => return Ended::Disconnected,
                // A runner that cannot work shall not keep its machine.
                Err(error) => (Report::Broken(format!("{error:#}")), Ended::Dismissed),
            },
        };
        if let Err(unsent) = reports.send(last_report).await {
            print_stderr(format_args!(
                "the command is gone, and missed {:?}",
                unsent.0
            ));
        }
        ended
    };
    let sending = async move {
        loop {
            let next = timeout(HEARTBEAT_INTERVAL, outbox.recv()).await;
            let Some(report) = next.unwrap_or(Some(Report::Alive)) else {
                return;
            };
            let mut bytes = Vec::new();
            encode(&report, &mut bytes);
            if let Err(error) = writer.write_all(&bytes).await {
                return print_stderr(format_args!("the stream broke: {error}"));
            }
        }
    };
    tokio::join!(working, sending).0
}

async fn obey(
    mut reader: ReadHalf<'_>,
    reports: &mpsc::Sender<Report>,
    work: &Path,
) -> anyhow::Result<Ended> {
    // All runs that use a pod have the same bundle and build.
    let has_bundle = work.join(UNPACKED_MARK).exists();
    reports
        .send(Report::Hello {
            version: VERSION,
            has_bundle,
            revision: REVISION,
            cores: physical_cores(),
        })
        .await?;
    let mut packed = File::create(work.join(PACKED))?;
    let (mut free, mut waiting) = (Vec::<SlotProcess>::new(), VecDeque::new());
    let mut buffer = BytesMut::new();
    let mut running = FuturesUnordered::new();
    loop {
        while !free.is_empty()
            && let Some(case) = waiting.pop_front()
        {
            let mut slot = free.swap_remove(0);
            running.push(async move {
                reports
                    .send(Report::Finished(Box::new(slot.run(case).await?)))
                    .await?;
                anyhow::Ok(slot)
            });
        }
        tokio::select! {
            Some(slot) = running.next() => free.push(slot?),
            order = receive(&mut reader, &mut buffer) => match order? {
                None => return Ok(Ended::Disconnected),
                Some(Order::Quit) => return Ok(Ended::Dismissed),
                Some(Order::Case(case)) => waiting.push_back(case),
                Some(Order::BundlePiece(piece)) => packed.write_all(&piece).context("saving the bundle")?,
                Some(Order::Start(setup)) => {
                    if !has_bundle {
                        let (work, has_image) = (work.to_owned(), setup.has_image);
                        run_blocking(move || unpack(&work, has_image)).await.context("unpacking the bundle")?;
                    }
                    if setup.build.is_some() && !work.join(BUILT_MARK).exists() {
                        let mut builder = SlotProcess::start(&setup, work, Duty::Build).await?;
                        if let Some(failure) = builder.build().await? {
                            reports.send(Report::BuildFailed(failure)).await?;
                            return Ok(Ended::Dismissed);
                        }
                        fs::write(work.join(BUILT_MARK), "")?;
                    }
                    for number in 0..setup.slots {
                        free.push(SlotProcess::start(&setup, work, Duty::Cases(number)).await?);
                    }
                    reports.send(Report::Ready).await?;
                }
            },
        }
    }
}

fn unpack(work: &Path, has_image: bool) -> std::io::Result<()> {
    bundle::unpack(File::open(work.join(PACKED))?, work)?;
    fs::remove_file(work.join(PACKED))?;
    if !has_image {
        // Scripts and `system()` name their shell by its path.
        for program in fs::read_dir(work.join(BIN))? {
            let program = program?;
            let link = mounted("/bin").join(program.file_name());
            if !link.exists() {
                symlink(program.path(), link)?;
            }
        }
    }
    fs::write(work.join(UNPACKED_MARK), "")
}
