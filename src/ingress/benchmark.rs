//! Benchmarks this proxy and Debian's nginx alternately, each pinned to one processor, in front of the same backend.
//!
//! `cargo bench -p kagero-ingress` needs the packages `nginx-light` and `wrk`, and two processors on which nothing else
//! runs: one has the proxy, the other the backend (nginx with a short text) and the load.

#![expect(
    clippy::disallowed_methods,
    reason = "real processes need time to begin"
)]

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kagero_ingress::{
    Certificates, Listeners, Observer, PathMatch, Proxy, Route, Rule, Settings, State, Table, bind,
    self_signed,
};
use tempfile::TempDir;

/// The same as in the program `kagero`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 5;
const SECONDS: u32 = 4;
const CONNECTIONS: u32 = 64;
const BACKEND: &str = "127.0.0.1:18090";
const NGINX: &str = "127.0.0.1:18091";
const OURS: &str = "127.0.0.1:18092";

/// An observer that ignores all answers.
#[derive(Debug)]
struct NoObserver;

impl Observer for NoObserver {
    fn on_answer(&self, _: u16, _: Duration) {}
}

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A child process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn main() -> Result<()> {
    if std::env::args().any(|argument| argument == "serve") {
        return serve();
    }
    let files = TempDir::new()?;
    let own = std::env::current_exe()?.display().to_string();
    let backend = "keepalive_requests 1000000000; location / { return 200 hello; }";
    let proxy = "keepalive_requests 1000000000; location / { proxy_pass http://web; proxy_http_version 1.1; \
        proxy_set_header Connection ''; proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr; }";
    let _backend = nginx(files.path(), "backend", BACKEND, backend, "1")?;
    let _nginx = nginx(files.path(), "proxy", NGINX, proxy, "0")?;
    let _ours = on_processor("0", &[&own, "serve"])?;
    thread::sleep(Duration::from_secs(1));
    let (mut nginx, mut ours) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        nginx.push(load(NGINX)?);
        ours.push(load(OURS)?);
    }
    for (name, found) in [("nginx", &mut nginx), ("kagero-ingress", &mut ours)] {
        let rates = median(found.iter().map(|(rate, _)| *rate).collect());
        let late = median(found.iter().map(|(_, late)| *late).collect());
        println!(
            "{name:15} {rates:8.0} requests/s, 99 % within {late:.2} ms (medians of {ROUNDS})"
        );
    }
    Ok(())
}

/// This crate's proxy, in a process of its own.
fn serve() -> Result<()> {
    let route = Route {
        name: "backend".to_owned(),
        endpoints: [BACKEND.to_owned()].into(),
        silence_max: Duration::from_secs(60),
        ..Route::default()
    };
    let rule = Rule {
        host: String::new(),
        path: PathMatch::Prefix("/".to_owned()),
        rewrite: None,
        route: Arc::new(route),
    };
    let state = State {
        table: Table::new(vec![rule]).0,
        certificates: Certificates::new(BTreeMap::new(), self_signed()?),
        challenges: BTreeMap::new(),
    };
    let listeners = Listeners {
        http: bind(OURS.parse()?)?,
        https: bind("127.0.0.1:0".parse()?)?,
    };
    let settings = Settings {
        threads: 1,
        connections_max: 1_000,
        guard: |work| work,
        observer: Arc::new(NoObserver),
    };
    let _proxy = Proxy::start(&listeners, state, settings)?;
    loop {
        thread::park();
    }
}

fn nginx(
    files: &Path,
    name: &str,
    address: &str,
    server: &str,
    processor: &str,
) -> Result<Running> {
    let directory = files.join(name);
    fs::create_dir_all(&directory)?;
    let directory = directory.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {directory}/{kind};"));
    let configuration = format!(
        "worker_processes 1; daemon off; master_process off; pid {directory}/pid; error_log stderr crit;\n\
         events {{ worker_connections 4096; }}\n\
         http {{ access_log off; {}\n\
         upstream web {{ server {BACKEND}; keepalive 64; keepalive_requests 1000000000; }}\n\
         server {{ listen {address}; {server} }} }}\n",
        temporary.join(" ")
    );
    let path = format!("{directory}/nginx.conf");
    fs::write(&path, configuration)?;
    on_processor(
        processor,
        &["nginx", "-p", &directory.to_string(), "-c", &path],
    )
}

fn on_processor(number: &str, command: &[&str]) -> Result<Running> {
    let mut taskset = Command::new("taskset");
    let child = taskset.args(["-c", number]).args(command).spawn();
    Ok(Running(child.map_err(|error| format!("taskset: {error}"))?))
}

/// Runs `wrk`. Returns the requests per second and the 99th percentile of the latency in milliseconds.
fn load(address: &str) -> Result<(f64, f64)> {
    let (connections, seconds) = (format!("-c{CONNECTIONS}"), format!("-d{SECONDS}s"));
    let url = format!("http://{address}/");
    let output = Command::new("taskset")
        .args([
            "-c",
            "1",
            "wrk",
            "-t1",
            &connections,
            &seconds,
            "--latency",
            &url,
        ])
        .stderr(Stdio::inherit())
        .output()?;
    let text = String::from_utf8(output.stdout)?;
    if text.contains("Non-2xx") || text.contains("Socket errors") {
        return Err(format!("requests failed:\n{text}").into());
    }
    let field = |name: &str| -> Result<&str> {
        let line = text.lines().find_map(|line| line.trim().strip_prefix(name));
        Ok(line
            .ok_or_else(|| format!("wrk says no {name}:\n{text}"))?
            .trim())
    };
    let late = field("99%")?;
    let (number, factor) = match late.strip_suffix("us") {
        Some(number) => (number, 0.001),
        None => match late.strip_suffix("ms") {
            Some(number) => (number, 1.0),
            None => (late.trim_end_matches('s'), 1_000.0),
        },
    };
    Ok((
        field("Requests/sec:")?.parse()?,
        number.parse::<f64>()? * factor,
    ))
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers[numbers.len() / 2]
}
