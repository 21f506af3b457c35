//! Compares the speed of this crate's proxy with Debian's nginx. The two proxies are measured in turns, and forward to
//! the same backend. Their clients speak plain HTTP first, and then HTTPS.
//!
//! `cargo bench -p kagero-ingress` needs the packages `nginx-light`, `openssl` and `wrk`, and two idle processors. Processor 0
//! runs the proxies. Processor 1 runs the backend (an nginx that returns a short text) and the load generator `wrk`.

#![expect(
    clippy::disallowed_methods,
    reason = "real processes need time to start"
)]

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use kagero_ingress::{
    Certificates, ConnectionTask, Listeners, Observer, PathMatch, Proxy, Route, Rule, Settings,
    State, Table, bind, self_signed,
};
use prometheus::{Histogram, HistogramOpts, IntCounterVec, Opts};
use tempfile::TempDir;

/// The same allocator that the program `kagero` uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often each proxy is measured.
const ROUNDS: usize = 9;
const ROUND_SECONDS: u32 = 2;
/// The benchmark fails below this share of nginx's requests a second, or above this multiple of its 99th percentile.
const RATE_RATIO_MIN: f64 = 0.85;
const TLS_RATE_RATIO_MIN: f64 = 1.0;
const P99_RATIO_MAX: f64 = 1.25;
const HOST: &str = "web.example.com";
const CONNECTIONS: u32 = 64;
const PROXY_PROCESSOR: &str = "0";
/// The processor for the backend and for `wrk`.
const LOAD_PROCESSOR: &str = "1";
const BACKEND_ADDRESS: &str = "127.0.0.1:18090";
const NGINX_ADDRESS: &str = "127.0.0.1:18091";
const KAGERO_ADDRESS: &str = "127.0.0.1:18092";
const NGINX_TLS_ADDRESS: &str = "127.0.0.1:18093";
const KAGERO_TLS_ADDRESS: &str = "127.0.0.1:18094";

/// Does the work of a node's `IngressMetrics`, whose crate depends on this one.
#[derive(Debug)]
struct Metrics(IntCounterVec, Histogram);

impl Observer for Metrics {
    fn on_response(&self, code: u16, latency: Duration) {
        self.0.with_label_values(&[code.to_string()]).inc();
        self.1.observe(latency.as_secs_f64());
    }
}

/// Wraps each poll, as a node does.
fn catch_panics(mut task: ConnectionTask) -> ConnectionTask {
    Box::pin(poll_fn(move |cx| {
        catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))).unwrap_or(Poll::Ready(()))
    }))
}

/// What one round has measured of one proxy.
struct Round {
    requests_per_second: f64,
    p99_ms: f64,
    /// The proxy's processor time for each request. Unlike the rate, it does not depend on whether `wrk` keeps up.
    processor_us: f64,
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

fn main() -> Result<ExitCode> {
    if std::env::args().any(|argument| argument == "serve") {
        return serve();
    }
    let config_dir = TempDir::new()?;
    let own_executable = std::env::current_exe()?.display().to_string();
    let backend_config = "keepalive_requests 1000000000; location / { return 200 hello; }";
    let proxy_config = "keepalive_requests 1000000000; location / { proxy_pass http://web; proxy_http_version 1.1; \
        proxy_set_header Connection ''; proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $remote_addr; \
        proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-Host $http_host; \
        proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Port $server_port; }";
    let pem = config_dir.path().join("pem").display().to_string();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=web";
    let mut openssl = Command::new("openssl");
    openssl
        .args(request.split(' '))
        .args(["-keyout", &pem, "-out", &pem]);
    if !openssl.stderr(Stdio::null()).status()?.success() {
        return Err("openssl has made no certificate".into());
    }
    let proxy_config = format!(
        "listen {NGINX_TLS_ADDRESS} ssl; ssl_protocols TLSv1.3; ssl_certificate {pem}; ssl_certificate_key {pem}; {proxy_config}"
    );
    let _backend = start_nginx(
        config_dir.path(),
        "backend",
        BACKEND_ADDRESS,
        backend_config,
        LOAD_PROCESSOR,
    )?;
    let nginx = start_nginx(
        config_dir.path(),
        "proxy",
        NGINX_ADDRESS,
        &proxy_config,
        PROXY_PROCESSOR,
    )?;
    let kagero = spawn_on_processor(PROXY_PROCESSOR, &[&own_executable, "serve"])?;
    thread::sleep(Duration::from_secs(1));
    let plain = [(NGINX_ADDRESS, &nginx), (KAGERO_ADDRESS, &kagero)];
    let with_tls = [(NGINX_TLS_ADDRESS, &nginx), (KAGERO_TLS_ADDRESS, &kagero)];
    let (rate, p99) = compare("http", plain)?;
    // With TLS, the slowest requests of a round are its handshakes.
    let (tls_rate, _) = compare("https", with_tls)?;
    let misses = [
        rate < RATE_RATIO_MIN,
        p99 > P99_RATIO_MAX,
        tls_rate < TLS_RATE_RATIO_MIN,
    ];
    let failed: u8 = misses.map(u8::from).iter().sum();
    println!(
        "limits: http {RATE_RATIO_MIN} x with p99 {P99_RATIO_MAX} x, https {TLS_RATE_RATIO_MIN} x"
    );
    println!("{} passed, {failed} failed", 3 - failed);
    Ok(ExitCode::from(failed))
}

/// Measures both proxies, each at its address. Returns the ratios of their requests a second and of their 99th percentiles.
fn compare(scheme: &str, [nginx, kagero]: [(&str, &ChildGuard); 2]) -> Result<(f64, f64)> {
    let mut proxies = [
        ("nginx", nginx.0, nginx.1, Vec::new()),
        ("kagero-ingress", kagero.0, kagero.1, Vec::new()),
    ];
    for round in 0..ROUNDS {
        // Each proxy goes first in every second round.
        for index in [round % 2, 1 - round % 2] {
            let (_, address, process, rounds) = &mut proxies[index];
            rounds.push(run_load(&format!("{scheme}://{address}/"), process)?);
        }
    }
    let [theirs, ours] = proxies.map(|(name, _, _, rounds)| {
        let median_of = |figure: fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
        let rate = median_of(|round| round.requests_per_second);
        let p99 = median_of(|round| round.p99_ms);
        let time = median_of(|round| round.processor_us);
        println!("{name:15} {rate:8.0} requests/s, 99 % within {p99:.2} ms, {time:.1} µs each (medians of {ROUNDS})");
        [rate, p99, time]
    });
    let [rate, p99, time] = [0, 1, 2].map(|figure| ours[figure] / theirs[figure]);
    println!(
        "{scheme} beside nginx: requests/s {rate:.2} x, p99 {p99:.2} x, processor time {time:.2} x"
    );
    Ok((rate, p99))
}

/// Runs this crate's proxy. The benchmark starts itself a second time with the argument `serve`, and that process calls
/// this function.
fn serve() -> Result<ExitCode> {
    let route = Route {
        name: "backend".to_owned(),
        endpoints: [BACKEND_ADDRESS.to_owned()].into(),
        read_timeout: Duration::from_secs(60),
        ..Route::default()
    };
    let rule = Rule {
        host: HOST.to_owned(),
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
        https: bind(KAGERO_TLS_ADDRESS.parse()?)?,
    };
    let settings = Settings {
        threads: 1,
        connections_max: 1_000,
        memory: kagero_ingress::MemoryCheck::NONE,
        catch_panics,
        access_log: None,
        spool: None,
        suspects: kagero_ingress::Suspects::default(),
        inside: kagero_ingress::AddressRanges::default(),
        observer: Arc::new(Metrics(
            IntCounterVec::new(Opts::new("requests", "by code"), &["code"])?,
            Histogram::with_opts(HistogramOpts::new("seconds", "latency"))?,
        )),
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

/// The processor time that all threads of a process have used, in microseconds.
fn processor_us(process: &ChildGuard) -> Result<f64> {
    let mut nanoseconds = 0.0;
    for thread in fs::read_dir(format!("/proc/{}/task", process.0.id()))? {
        let figures = fs::read_to_string(thread?.path().join("schedstat"))?;
        nanoseconds += figures
            .split(' ')
            .next()
            .unwrap_or_default()
            .parse::<f64>()?;
    }
    Ok(nanoseconds / 1_000.0)
}

/// Runs `wrk` against a proxy.
fn run_load(url: &str, proxy: &ChildGuard) -> Result<Round> {
    let used_before = processor_us(proxy)?;
    let (connections, seconds) = (format!("-c{CONNECTIONS}"), format!("-d{ROUND_SECONDS}s"));
    let output = Command::new("taskset")
        .args([
            "-c",
            LOAD_PROCESSOR,
            "wrk",
            "-t1",
            &connections,
            &seconds,
            "--latency",
            "-H",
            &format!("Host: {HOST}"),
            url,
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
    let count = text
        .lines()
        .find_map(|line| line.split_once(" requests in "));
    let (count, _) = count.ok_or("the output of wrk has no number of requests")?;
    Ok(Round {
        requests_per_second: value_after("Requests/sec:")?.parse()?,
        p99_ms: number.parse::<f64>()? * ms_per_unit,
        processor_us: (processor_us(proxy)? - used_before) / count.trim().parse::<f64>()?,
    })
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers[numbers.len() / 2]
}
