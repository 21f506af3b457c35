//! Compares `docker pull` with this crate. Both pull the same image, one after the other, from a local registry
//! (Debian's `docker-registry`).
//!
//! Run `cargo bench -p kagero-images -- DIRECTORY…`. The benchmark then builds an image with one layer per directory.
//! To use an image in a running registry, pass `127.0.0.1:PORT/NAME:TAG` instead.
//!
//! The benchmark needs root, a running dockerd and the package `docker-registry`. It cleans up after itself. Docker's
//! store should be on the same disk as `/var/tmp`, where this crate's store is created.

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use kagero_images::{Credentials, ImageStore, Options, Progress, docker_registry};
use tempfile::TempDir;
use tokio::sync::watch;

const ROUNDS: usize = 3;
/// The kernel reports processor time in ticks.
const TICKS_PER_SECOND: f64 = 100.0;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .collect();
    match &arguments[..] {
        [] => Err("usage: cargo bench -p kagero-images -- DIRECTORY…".into()),
        [image] if image.starts_with("127.0.0.1:") => compare(image),
        directories => {
            let registry = docker_registry::DockerRegistry::start();
            let image = format!("{}/benchmark:1", registry.address);
            build_and_push(&image, directories)?;
            compare(&image)
        }
    }
}

/// Pulls the image several times with Docker and with this crate, and prints the times.
fn compare(image: &str) -> Result<()> {
    let (mut docker_seconds, mut kagero_seconds) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        run("sync", &[])?;
        let docker_pull = measure(&docker_pids()?, || {
            run("docker", &["pull", "--quiet", image])
        })?;
        run("docker", &["image", "rm", image])?;
        run("sync", &[])?;
        let store = TempDir::new_in("/var/tmp")?;
        fs::write("/proc/self/clear_refs", "5")?; // resets the process's peak memory usage
        let kagero_pull = measure(&["self".to_owned()], || pull(image, store.path()))?;
        println!(
            "{round}: docker pull {docker_pull}, kagero-images {kagero_pull}, {} MB at most",
            peak_megabytes()?
        );
        docker_seconds.push(docker_pull.seconds);
        kagero_seconds.push(kagero_pull.seconds);
    }
    println!(
        "median: docker pull {:.1} s, kagero-images {:.1} s",
        median(docker_seconds),
        median(kagero_seconds)
    );
    Ok(())
}

/// Builds an image, pushes it and removes it from Docker's store.
fn build_and_push(image: &str, directories: &[String]) -> Result<()> {
    let build_context = TempDir::new_in("/var/tmp")?;
    let mut dockerfile = "FROM scratch\n".to_owned();
    for (number, directory) in directories.iter().enumerate() {
        let archive = format!("{number}.tar");
        let path = build_context.path().join(&archive);
        let path = path.display().to_string();
        run(
            "tar",
            &["-C", directory, "--one-file-system", "-cf", &path, "."],
        )?;
        println!(
            "layer {number}: {directory}, {} MB",
            fs::metadata(&path)?.len() / 1_000_000
        );
        writeln!(dockerfile, "ADD {archive} /")?;
    }
    fs::write(build_context.path().join("Dockerfile"), dockerfile)?;
    run(
        "docker",
        &[
            "build",
            "--quiet",
            "--tag",
            image,
            &build_context.path().display().to_string(),
        ],
    )?;
    run("docker", &["push", "--quiet", image])?;
    run("docker", &["image", "rm", image])
}

fn pull(image: &str, store: &Path) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let store = ImageStore::open(store, Options::default())?;
    let progress = watch::Sender::new(Progress::default());
    runtime.block_on(store.pull(image, &Credentials::default(), &progress))?;
    Ok(())
}

struct Measurement {
    seconds: f64,
    cpu_seconds: f64,
}

impl std::fmt::Display for Measurement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.1} s ({:.1} s CPU)", self.seconds, self.cpu_seconds)
    }
}

/// Runs `work`. Measures the elapsed time, and the processor time that the processes `pids` use meanwhile.
#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn measure(pids: &[String], work: impl FnOnce() -> Result<()>) -> Result<Measurement> {
    let cpu_used = || -> Result<f64> { pids.iter().map(|pid| cpu_seconds_of(pid)).sum() };
    let (cpu_before, started_at) = (cpu_used()?, Instant::now());
    work()?;
    let elapsed: Duration = started_at.elapsed();
    Ok(Measurement {
        seconds: elapsed.as_secs_f64(),
        cpu_seconds: cpu_used()? - cpu_before,
    })
}

/// The processor time of a process, including its threads and its exited children.
fn cpu_seconds_of(pid: &str) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = text
        .rsplit_once(") ")
        .ok_or("/proc/PID/stat is malformed")?;
    // After the command's name come 11 other fields, and then utime, stime, cutime and cstime (see proc(5)).
    let ticks = fields.split(' ').skip(11).take(4).map(str::parse::<f64>);
    Ok(ticks.sum::<std::result::Result<f64, _>>()? / TICKS_PER_SECOND)
}

/// Docker's processes that take part in a pull.
fn docker_pids() -> Result<Vec<String>> {
    let output = Command::new("pidof")
        .args(["dockerd", "containerd"])
        .output()?;
    let output = String::from_utf8(output.stdout)?;
    Ok(output.split_whitespace().map(str::to_owned).collect())
}

/// The peak resident memory of this process.
fn peak_megabytes() -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes: u64 = line
        .ok_or("/proc/self/status has no VmHWM line")?
        .trim()
        .trim_end_matches(" kB")
        .parse()?;
    Ok(kilobytes / 1000)
}

fn median(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    seconds[seconds.len() / 2]
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} {}: {stderr}", arguments.join(" ")).into());
    }
    Ok(())
}
