//! Compares the speed of this crate's proxy with Debian's nginx. The two proxies are measured in turns, and forward to
//! the same backend.
//!
//! `cargo bench -p kagero-ingress` needs the packages `nginx-light` and `wrk`, and two idle processors. Processor 0
//! runs the proxies. Processor 1 runs the backend (an nginx that returns a short text) and the load generator `wrk`.

#![expect(
    clippy::disallowed_methods,
    reason = "real processes need time to start"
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

/// The same allocator that the program `kagero` uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often each proxy is measured.
const ROUNDS: usize = 5;
const ROUND_SECONDS: u32 = 4;
const CONNECTIONS: u32 = 64;
const PROXY_PROCESSOR: &str = "0";
/// The processor for the backend and for `wrk`.
const LOAD_PROCESSOR: &str = "1";
const BACKEND_ADDRESS: &str = "127.0.0.1:18090";
const NGINX_ADDRESS: &str = "127.0.0.1:18091";
const KAGERO_ADDRESS: &str = "127.0.0.1:18092";

/// An observer that ignores all responses.
#[derive(Debug)]
struct NoObserver;

impl Observer for NoObserver {
    fn on_response(&self, _: u16, _: Duration) {}
}

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Kills its child process when the guard is dropped.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // Ignore errors: the process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn main() -> Result<()> {
    if std::env::args().any(|argument| argument == "serve") {
        return serve();
    }
    let config_dir = TempDir::new()?;
    let own_executable = std::env::current_exe()?.display().to_string();
    let backend_config = "keepalive_requests 1000000000; location / { return 200 hello; }";
    let proxy_config = "keepalive_requests 1000000000; location / { proxy_pass http://web; proxy_http_version 1.1; \
        proxy_set_header Connection ''; proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr; }";
    let _backend = start_nginx(
        config_dir.path(),
        "backend",
        BACKEND_ADDRESS,
        backend_config,
        LOAD_PROCESSOR,
    )?;
    let _nginx = start_nginx(
        config_dir.path(),
        "proxy",
        NGINX_ADDRESS,
        proxy_config,
        PROXY_PROCESSOR,
    )?;
    let _kagero = spawn_on_processor(PROXY_PROCESSOR, &[&own_executable, "serve"])?;
    thread::sleep(Duration::from_secs(1));
    let (mut nginx_results, mut kagero_results) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        nginx_results.push(run_load(NGINX_ADDRESS)?);
        kagero_results.push(run_load(KAGERO_ADDRESS)?);
    }
    for (name, results) in [
        ("nginx", &mut nginx_results),
        ("kagero-ingress", &mut kagero_results),
    ] {
        let rate = median(results.iter().map(|(rate, _)| *rate).collect());
        let p99_latency = median(
            results
                .iter()
                .map(|(_, p99_latency)| *p99_latency)
                .collect(),
        );
        println!(
            "{name:15} {rate:8.0} requests/s, 99 % within {p99_latency:.2} ms (medians of {ROUNDS})"
        );
    }
    Ok(())
}

/// Runs this crate's proxy. The benchmark starts itself a second time with the argument `serve`, and that process calls
/// this function.
fn serve() -> Result<()> {
    let route = Route {
        name: "backend".to_owned(),
        endpoints: [BACKEND_ADDRESS.to_owned()].into(),
        read_timeout: Duration::from_secs(60),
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
        http: bind(KAGERO_ADDRESS.parse()?)?,
        https: bind("127.0.0.1:0".parse()?)?,
    };
    let settings = Settings {
        threads: 1,
        connections_max: 1_000,
        memory: kagero_ingress::MemoryCheck::NONE,
        catch_panics: |task| task,
        observer: Arc::new(NoObserver),
    };
    let _proxy = Proxy::start(&listeners, state, settings)?;
    loop {
        thread::park();
    }
}

fn start_nginx(
    config_dir: &Path,
    name: &str,
    address: &str,
    server_config: &str,
    processor: &str,
) -> Result<ChildGuard> {
    let directory = config_dir.join(name);
    fs::create_dir_all(&directory)?;
    let directory = directory.display();
    let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temp_paths = temp_paths.map(|kind| format!("{kind}_temp_path {directory}/{kind};"));
    let configuration = format!(
        "worker_processes 1; daemon off; master_process off; pid {directory}/pid; error_log stderr crit;\n\
         events {{ worker_connections 4096; }}\n\
         http {{ access_log off; {}\n\
         upstream web {{ server {BACKEND_ADDRESS}; keepalive 64; keepalive_requests 1000000000; }}\n\
         server {{ listen {address}; {server_config} }} }}\n",
        temp_paths.join(" ")
    );
    let path = format!("{directory}/nginx.conf");
    fs::write(&path, configuration)?;
    spawn_on_processor(
        processor,
        &["nginx", "-p", &directory.to_string(), "-c", &path],
    )
}

fn spawn_on_processor(processor: &str, command: &[&str]) -> Result<ChildGuard> {
    let mut taskset = Command::new("taskset");
    let child = taskset.args(["-c", processor]).args(command).spawn();
    Ok(ChildGuard(
        child.map_err(|error| format!("taskset: {error}"))?,
    ))
}

/// Runs `wrk`. Returns the requests per second and the 99th percentile of the latency in milliseconds.
fn run_load(address: &str) -> Result<(f64, f64)> {
    let (connections, seconds) = (format!("-c{CONNECTIONS}"), format!("-d{ROUND_SECONDS}s"));
    let url = format!("http://{address}/");
    let output = Command::new("taskset")
        .args([
            "-c",
            LOAD_PROCESSOR,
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
    let value_after = |name: &str| -> Result<&str> {
        let line = text.lines().find_map(|line| line.trim().strip_prefix(name));
        Ok(line
            .ok_or_else(|| format!("the output of wrk has no {name}:\n{text}"))?
            .trim())
    };
    let p99_latency = value_after("99%")?;
    let (number, ms_per_unit) = match p99_latency.strip_suffix("us") {
        Some(number) => (number, 0.001),
        None => match p99_latency.strip_suffix("ms") {
            Some(number) => (number, 1.0),
            None => (p99_latency.trim_end_matches('s'), 1_000.0),
        },
    };
    Ok((
        value_after("Requests/sec:")?.parse()?,
        number.parse::<f64>()? * ms_per_unit,
    ))
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers[numbers.len() / 2]
}
