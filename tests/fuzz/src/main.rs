//! Runs one target under libFuzzer: `KAGERO_FUZZ=body fuzz FOLDER… | FILE`. The script `run` in this directory builds
//! and starts it.
//!
//! An input fails if it causes a panic, or needs more processor time or memory than allowed. `run` sets two more
//! variables. `KAGERO_FUZZ_SECONDS` ends the run after that much processor time, unless it is 0. With
//! `KAGERO_FUZZ_FOLDER` the run continues after a panic, so that one long run finds several bugs. The first input for
//! each panicking line of code is saved in that folder's `failures`.

#![no_main]

use std::alloc::System;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;
use std::{env, fs, panic};

use cap::Cap;
use fuzz::mutate::Mutator;
use fuzz::{TARGETS, Target};
use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use rustix::process::{Signal, getpid, kill_process};
use rustix::time::{ClockId, clock_gettime};

/// Additional memory in bytes that any input may cause, for tables that are created once and for buffers.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Additional memory for each byte of the input. A JSON value takes 32 bytes, and there may be several copies.
const MEMORY_PER_BYTE_MAX: usize = 1 << 10;
/// An input must not block a node, because its other clients would wait. This build is five times slower than a node.
const INPUT_TIME_MAX: Duration = Duration::from_secs(10);

#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, usize::MAX);

static RUN: LazyLock<Run> = LazyLock::new(Run::from_environment);
/// The input that is being tried.
static INPUT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Run {
    target: Target,
    time_max: Option<Duration>,
    mutator: Mutator,
}

impl Run {
    fn from_environment() -> Self {
        let name = env::var("KAGERO_FUZZ").unwrap_or_default();
        let Some((_, target)) = TARGETS.into_iter().find(|(other, _)| *other == name) else {
            let names = TARGETS.map(|(name, _)| name).join(", ");
            panic!("KAGERO_FUZZ must be one of {names}");
        };
        let seconds = env::var("KAGERO_FUZZ_SECONDS").map_or(Ok(0), |text| text.parse());
        let seconds = seconds.expect("KAGERO_FUZZ_SECONDS must be a number");
        let mut texts = String::new();
        if let Some(folder) = env::var_os("KAGERO_FUZZ_FOLDER").map(PathBuf::from) {
            texts = fs::read_to_string(folder.join("texts")).expect("`run` writes this file");
            save_inputs_on_panic(folder.join("failures"), name);
        }
        Self {
            target,
            time_max: (seconds > 0).then(|| Duration::from_secs(seconds)),
            mutator: Mutator::new(&texts),
        }
    }
}

/// Replaces libFuzzer's panic hook, which ends the process.
fn save_inputs_on_panic(folder: PathBuf, target: String) {
    let places = Mutex::new(BTreeSet::new());
    panic::set_hook(Box::new(move |panic| {
        let place = panic.location().expect("a panic has a location");
        let place = format!("{}-{}", place.file(), place.line()).replace(['/', '.'], "_");
        let file = folder.join(format!("{target}-{place}"));
        if places.lock().expect("no panic here").insert(place) {
            fs::write(&file, &*INPUT.lock().expect("no panic here"))
                .expect("`run` made the folder");
            // `run` looks for these words, which libFuzzer uses too.
            eprintln!("{panic}\nTest unit written to {}", file.display());
        }
    }));
}

fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).expect("processor time is not negative")
}

fuzz_target!(|data: &[u8]| {
    let run = &*RUN;
    data.clone_into(&mut INPUT.lock().expect("no panic here"));
    let allowed_bytes = MEMORY_BYTES_MAX + MEMORY_PER_BYTE_MAX * data.len();
    // Setting the limit cannot fail, because it is never below the allocated size.
    let _ = MEMORY.set_limit(MEMORY.allocated() + allowed_bytes);
    // The panic hook has already reported a panic.
    let _ = panic::catch_unwind(|| {
        let began = processor_time();
        (run.target)(data);
        let time = processor_time().saturating_sub(began);
        assert!(time < INPUT_TIME_MAX, "the input took {time:?}");
    });
    let _ = MEMORY.set_limit(usize::MAX);
    if run.time_max.is_some_and(|max| processor_time() > max) {
        // On this signal, libFuzzer prints its figures and exits with 0.
        kill_process(getpid(), Signal::USR1).expect("a process may signal itself");
    }
});

fuzz_mutator!(|data: &mut [u8], size: usize, size_max: usize, seed: u32| {
    match RUN.mutator.mutate(&data[..size], seed.into()) {
        Some(changed) if changed.len() <= size_max => {
            data[..changed.len()].copy_from_slice(&changed);
            changed.len()
        }
        _ => fuzzer_mutate(data, size, size_max),
    }
});
