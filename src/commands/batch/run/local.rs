//! `--local`: runs the cases in slots on this machine. As on a runner, they see only the sent files.

use std::num::NonZeroUsize;
use std::path::Path;
use std::{fs, io};

use anyhow::{Context, anyhow};
use futures::future::{join_all, try_join, try_join_all};
use kagero_client::output::print_stderr;
use tokio::time::sleep;

use super::course::{BuildFailed, Course};
use super::queue::Hand;
use super::{SHOW_INTERVAL, Undone, stop_signal};
use crate::bundle;
use crate::protocol::{Outcome, Setup};
use crate::runner::{Duty, Killed, SlotProcess, physical_cores};

/// In the run's folder, whose lock protects it.
const WORK_FOLDER: &str = ".work";
/// What the results name as their node.
const NODE: &str = "local";

pub async fn work(course: &Course, undone: &mut Undone) -> anyhow::Result<()> {
    let (plan, cores) = (&course.prepared.plan, cores());
    let slots = plan.settings.slots.map_or(cores, |one| one.get().into());
    let setup = course.setup(slots.min(course.cases_left() as usize));
    print_stderr(format_args!(
        "cases {}, slots {}, on this machine",
        course.cases_left(),
        setup.slots
    ));
    if setup.slots > cores {
        print_stderr(format_args!(
            "warning: {} cases at once share {cores} cores; lower --slots if time matters",
            setup.slots
        ));
    }
    let stopped = stop_signal()?;
    let folder = course.prepared.folder.join(WORK_FOLDER);
    let remove = || match fs::remove_dir_all(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("removing {}", folder.display())),
    };
    remove()?;
    let mut processes = Vec::new();
    let showing = async {
        loop {
            sleep(SHOW_INTERVAL).await;
            course.screen.show(&course.progress(1, None));
        }
    };
    let outcome = tokio::select! {
        outcome = run_all(course, &setup, &folder, &mut processes) => outcome,
        error = stopped => Err(error),
        never = showing => never,
    };
    course.screen.finish();
    let stops = join_all(processes.into_iter().map(SlotProcess::stop)).await;
    let stopped = stops.into_iter().collect::<io::Result<()>>();
    let removed = stopped.context("ending the slots").and_then(|()| remove());
    let what = format!("{} is left", folder.display());
    undone.check(what, removed, "Delete it; the results do not need it");
    outcome
}

/// The caller owns the slots' processes, so that it can wait for their end also when it cancels this.
async fn run_all(
    course: &Course,
    setup: &Setup,
    folder: &Path,
    processes: &mut Vec<SlotProcess>,
) -> anyhow::Result<()> {
    bundle::unpack(&*course.prepared.bundle.packed, folder).context("copying the files")?;
    if setup.build.is_some() {
        processes.push(SlotProcess::start(setup, folder, Duty::Build).await?);
        if let Some(failure) = processes[0].build().await.context("--build")? {
            return Err(anyhow!(BuildFailed(failure)));
        }
    }
    let first = processes.len();
    for number in 0..setup.slots {
        processes.push(SlotProcess::start(setup, folder, Duty::Cases(number)).await?);
    }
    let next = || course.queue.borrow_mut().deal(&mut Hand::new(), 1);
    let feed = async |(number, process): (usize, &mut SlotProcess)| {
        let mut run_next = async || {
            let Some(index) = next() else {
                return Ok(None);
            };
            match process.run(course.case(index)?).await {
                Err(error) if error.is::<Killed>() => {
                    *process = SlotProcess::start(setup, folder, Duty::Cases(number)).await?;
                    Ok(Some(Outcome::lost(index, Killed.to_string())))
                }
                outcome => outcome.map(Some),
            }
        };
        let mut finished = run_next().await?;
        while let Some(outcome) = finished {
            // The slot gets its next case first. If that fails, this result is still saved.
            let running = async { Ok(run_next().await) };
            let saving = async move { course.record(NODE, &outcome) };
            finished = try_join(running, saving).await?.0?;
        }
        anyhow::Ok(())
    };
    let slots = processes[first..].iter_mut().enumerate().map(feed);
    try_join_all(slots).await.map(drop)
}

/// The cores that this process may use.
fn cores() -> usize {
    let allowed = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    physical_cores().map_or(allowed, |cores| cores.min(allowed))
}
