//! Runs one target under libFuzzer: `KAGERO_FUZZ=body fuzz FOLDER… | FILE`. The script `run` in this directory builds
//! and starts this program.
//!
//! An input fails if it causes a panic, or needs more processor time or memory than allowed. The script sets more
//! environment variables:
//!
//! - `KAGERO_FUZZ_SECONDS` stops the fuzzer after that much processor time. 0 means no limit.
//! - With `KAGERO_FUZZ_FOLDER`, the fuzzer continues after a panic, so that it can find several bugs. For each line of
//!   code that panics, the first input is saved in the subfolder `failures`.
//! - `KAGERO_FUZZ_UNGUIDED` lists folders of inputs, separated by `:`. It is for a build that does not measure code
//!   coverage, in which libFuzzer keeps no input. Each series of changes then begins with one of these inputs.

#![no_main]

use std::alloc::System;
use std::collections::BTreeSet;
use std::ffi::OsStr;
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

/// The memory in bytes that every input may allocate. It covers buffers, and static data that is built on first use.
const BASE_MEMORY_BYTES_MAX: usize = 64 << 20;
/// Additional memory for each byte of the input. A JSON value takes 32 bytes, and there may be several copies.
const MEMORY_PER_INPUT_BYTE_MAX: usize = 1 << 10;
/// The maximum processor time for one input. A slow input would block the other clients of a real node. The limit is
/// generous, because the fuzzing build is five times slower than a normal build.
const INPUT_TIME_MAX: Duration = Duration::from_secs(10);
/// What libFuzzer begins each series of changes with, if it has kept no input.
const PLACEHOLDER_INPUT: &[u8] = b"\n";

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

static SETTINGS: LazyLock<Settings> = LazyLock::new(Settings::from_environment);
/// The input that is being tried.
static CURRENT_INPUT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Settings {
    target: Target,
    total_time_max: Option<Duration>,
    mutator: Mutator,
    /// The inputs that replace [`PLACEHOLDER_INPUT`]. Empty if code coverage guides the fuzzer.
    unguided_inputs: Vec<Vec<u8>>,
}

impl Settings {
    fn from_environment() -> Self {
        let name = env::var("KAGERO_FUZZ").unwrap_or_default();
        let Some((_, target)) = TARGETS.into_iter().find(|(other, _)| *other == name) else {
            let names = TARGETS.map(|(name, _)| name).join(", ");
            panic!("KAGERO_FUZZ must be one of {names}");
        };
        let seconds = env::var("KAGERO_FUZZ_SECONDS").map_or(Ok(0), |text| text.parse());
        let seconds = seconds.expect("KAGERO_FUZZ_SECONDS must be a number");
        let mut string_values = String::new();
        if let Some(folder) = env::var_os("KAGERO_FUZZ_FOLDER").map(PathBuf::from) {
            // Each line of this file is a value that the mutator may put into string fields.
            string_values = fs::read_to_string(folder.join("texts"))
                .expect("the script `run` should have written this file");
            save_inputs_on_panic(folder.join("failures"), name);
        }
        Self {
            target,
            total_time_max: (seconds > 0).then(|| Duration::from_secs(seconds)),
            mutator: Mutator::new(&string_values),
            unguided_inputs: env::var_os("KAGERO_FUZZ_UNGUIDED")
                .map(|folders| read_inputs(&folders))
                .unwrap_or_default(),
        }
    }
}

/// Reads all files in these folders. They are sorted, so that a seed always chooses the same inputs.
fn read_inputs(folders: &OsStr) -> Vec<Vec<u8>> {
    let mut inputs: Vec<_> = env::split_paths(folders)
        .flat_map(|folder| fs::read_dir(folder).expect("KAGERO_FUZZ_UNGUIDED must list folders"))
        .map(|file| fs::read(file?.path()))
        .collect::<Result<_, _>>()
        .expect("the folders of KAGERO_FUZZ_UNGUIDED must have only readable files");
    assert!(
        !inputs.is_empty(),
        "the folders of KAGERO_FUZZ_UNGUIDED are empty"
    );
    inputs.sort();
    inputs
}

/// Installs a panic hook that saves the current input in `folder`. It replaces libFuzzer's hook, which would end the
/// process.
fn save_inputs_on_panic(folder: PathBuf, target: String) {
    let seen_locations = Mutex::new(BTreeSet::new());
    panic::set_hook(Box::new(move |panic| {
        let location = panic.location().expect("a panic has a location");
        let location = format!("{}-{}", location.file(), location.line()).replace(['/', '.'], "_");
        let file = folder.join(format!("{target}-{location}"));
        if seen_locations
            .lock()
            .expect("the lock is not poisoned")
            .insert(location)
        {
            fs::write(
                &file,
                &*CURRENT_INPUT.lock().expect("the lock is not poisoned"),
            )
            .expect("the script `run` should have created the folder");
            // The script `run` searches the log for `Test unit written to`. libFuzzer prints the same words.
            eprintln!("{panic}\nTest unit written to {}", file.display());
        }
    }));
}

fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).expect("processor time is not negative")
}

fuzz_target!(|data: &[u8]| {
    let settings = &*SETTINGS;
    data.clone_into(&mut CURRENT_INPUT.lock().expect("the lock is not poisoned"));
    let allowed_bytes = BASE_MEMORY_BYTES_MAX + MEMORY_PER_INPUT_BYTE_MAX * data.len();
    // Setting the limit cannot fail, because it is never below the allocated size.
    let _ = ALLOCATOR.set_limit(ALLOCATOR.allocated() + allowed_bytes);
    // The result is ignored, because the panic hook reports each panic.
    let _ = panic::catch_unwind(|| {
        let started_at = processor_time();
        (settings.target)(data);
        let time = processor_time().saturating_sub(started_at);
        assert!(time < INPUT_TIME_MAX, "the input took {time:?}");
    });
    let _ = ALLOCATOR.set_limit(usize::MAX);
    if settings
        .total_time_max
        .is_some_and(|max| processor_time() > max)
    {
        // On this signal, libFuzzer prints its statistics and exits with 0.
        kill_process(getpid(), Signal::USR1).expect("a process may signal itself");
    }
});

fuzz_mutator!(|data: &mut [u8], size: usize, size_max: usize, seed: u32| {
    let (inputs, mut size) = (&SETTINGS.unguided_inputs, size);
    if &data[..size] == PLACEHOLDER_INPUT && !inputs.is_empty() {
        let input = &inputs[seed as usize % inputs.len()];
        size = input.len().min(size_max);
        data[..size].copy_from_slice(&input[..size]);
    }
    match SETTINGS.mutator.mutate(&data[..size], seed.into()) {
        Some(changed) if changed.len() <= size_max => {
            data[..changed.len()].copy_from_slice(&changed);
            changed.len()
        }
        _ => fuzzer_mutate(data, size, size_max),
    }
});
