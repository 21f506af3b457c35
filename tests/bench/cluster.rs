//! [`Cluster`]: starts and stops the clusters that the benchmark compares, and measures their CPU time and memory. Each
//! cluster has three processes, called members.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kagero::env::network::Network;
use kagero::env::tcp::Tcp;
use kagero::env::test_ports::reserve_addresses;
use kagero::env::tls::TlsClient;
use kagero_trust::SERVER_NAME;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::api::Api;
use super::etcd::Etcd;
use super::frames::MemberClient;

/// A new cluster must have a leader within this time.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of members of a cluster.
const MEMBERS: usize = 3;
/// The unit of the CPU times in `/proc`: Linux's `_SC_CLK_TCK`, which is the same on all current architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// The running processes of one cluster. They are killed when the `Cluster` is dropped.
pub struct Cluster {
    members: Vec<Child>,
    /// The client address of each member.
    pub client_addresses: Vec<String>,
    /// How clients connect.
    network: Rc<dyn Network>,
    _temp_dir: TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            // The process may have ended by itself.
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

/// A command for the program that is measured: the executable in the variable `KAGERO`, or else the one that Cargo
/// built.
fn kagero() -> Command {
    let cargo_executable = env!("CARGO_BIN_EXE_kagero").into();
    Command::new(std::env::var_os("KAGERO").unwrap_or(cargo_executable))
}

/// Runs a command, which must succeed, and returns its standard output.
fn checked_stdout(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(output.stdout)
}

/// Starts a command, and redirects all its output to the file `log`.
fn spawn(command: &mut Command, log: &Path) -> Result<Child> {
    let log = fs::File::create(log)?;
    command
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .with_context(|| format!("cannot start {}", command.get_program().display()))
}

impl Cluster {
    /// Starts three members that run only the replicated store. Each member is a process of this benchmark's
    /// executable.
    pub fn start_store_only() -> Result<Self> {
        let (peers, client_addresses, temp_dir) = (
            reserve_addresses::<MEMBERS>(),
            reserve_addresses::<MEMBERS>(),
            tmpfs_dir()?,
        );
        let members = (0..MEMBERS).map(|index| {
            let mut command = Command::new(std::env::current_exe()?);
            // `--door` is the member's client address, and `--contacts` lists the peer addresses of all members.
            command
                .args([
                    "--member",
                    &(index + 1).to_string(),
                    "--door",
                    &client_addresses[index],
                ])
                .args(["--contacts", &peers.join(",")]);
            spawn(&mut command, &temp_dir.path().join(format!("m{index}.log")))
        });
        Ok(Self {
            members: members.collect::<Result<_>>()?,
            client_addresses: client_addresses.into(),
            network: Rc::new(Tcp),
            _temp_dir: temp_dir,
        })
    }

    /// Starts three complete Kagero nodes. The environment variable `KAGERO` can name a different executable.
    pub fn start_nodes() -> Result<Self> {
        Self::start_nodes_with(None)
    }

    /// Starts three complete nodes with a cluster secret, so that all connections have TLS. Clients are administrators.
    pub fn start_secure_nodes() -> Result<Self> {
        let secret = tempfile::NamedTempFile::new()?;
        fs::write(&secret, checked_stdout(kagero().arg("secret"))?)?;
        let mut cluster = Self::start_nodes_with(Some(secret.path()))?;
        let mut command = kagero();
        command.args(["kubeconfig", "--server", &cluster.client_addresses[0]]);
        let config = checked_stdout(command.arg("--secret").arg(secret.path()))?;
        let config: serde_json::Value = serde_saphyr::from_slice(&config)?;
        let pem = |path: &str| -> Result<Vec<u8>> {
            let text = config.pointer(path).and_then(|text| text.as_str());
            Ok(STANDARD.decode(text.with_context(|| format!("the kubeconfig lacks {path}"))?)?)
        };
        let authority = pem("/clusters/0/cluster/certificate-authority-data")?;
        let certificate = pem("/users/0/user/client-certificate-data")?;
        let key = pem("/users/0/user/client-key-data")?;
        let tls_client = TlsClient::new(
            Rc::new(Tcp),
            &authority,
            Some((&certificate, &key)),
            SERVER_NAME,
        )?;
        cluster.network = Rc::new(tls_client);
        Ok(cluster)
    }

    /// A client of the API at this address.
    pub fn api(&self, address: &str) -> Api {
        Api::new(address, self.network.clone())
    }

    fn start_nodes_with(secret: Option<&Path>) -> Result<Self> {
        let (peers, client_addresses, temp_dir) = (
            reserve_addresses::<MEMBERS>(),
            reserve_addresses::<MEMBERS>(),
            tmpfs_dir()?,
        );
        let members = (0..MEMBERS).map(|index| {
            let name = format!("n{}", index + 1);
            let mut command = kagero();
            command
                .args(["run", "--name", &name, "--runtime", "process"])
                .args(["--listen", &peers[index], "--api", &client_addresses[index]])
                .args(["--seeds", &peers.join(",")])
                .arg("--run-dir")
                .arg(temp_dir.path().join(format!("{name}.run")))
                .arg("--data-dir")
                .arg(temp_dir.path().join(format!("{name}.data")));
            if let Some(secret) = secret {
                let secret_copy = temp_dir.path().join(format!("{name}.secret"));
                fs::copy(secret, &secret_copy)?;
                command.arg("--secret").arg(secret_copy);
            }
            spawn(&mut command, &temp_dir.path().join(format!("{name}.log")))
        });
        Ok(Self {
            members: members.collect::<Result<_>>()?,
            client_addresses: client_addresses.into(),
            network: Rc::new(Tcp),
            _temp_dir: temp_dir,
        })
    }

    /// Starts three members of etcd, with their data in memory.
    pub fn start_etcd() -> Result<Self> {
        let (peers, client_addresses, temp_dir) = (
            reserve_addresses::<MEMBERS>(),
            reserve_addresses::<MEMBERS>(),
            tmpfs_dir()?,
        );
        let initial_cluster: Vec<String> = (0..MEMBERS)
            .map(|index| format!("e{index}=http://{}", peers[index]))
            .collect();
        let members = (0..MEMBERS).map(|index| {
            let (peer, client_address) = (
                format!("http://{}", peers[index]),
                format!("http://{}", client_addresses[index]),
            );
            let mut command = Command::new("etcd");
            command
                .args(["--name", &format!("e{index}"), "--data-dir"])
                .arg(temp_dir.path().join(format!("e{index}")))
                .args([
                    "--listen-peer-urls",
                    &peer,
                    "--initial-advertise-peer-urls",
                    &peer,
                ])
                .args([
                    "--listen-client-urls",
                    &client_address,
                    "--advertise-client-urls",
                    &client_address,
                ])
                .args([
                    "--initial-cluster",
                    &initial_cluster.join(","),
                    "--log-level",
                    "warn",
                ])
                .args(["--quota-backend-bytes", &(8_u64 << 30).to_string()]);
            spawn(&mut command, &temp_dir.path().join(format!("e{index}.log")))
        });
        Ok(Self {
            members: members.collect::<Result<_>>()?,
            client_addresses: client_addresses.into(),
            network: Rc::new(Tcp),
            _temp_dir: temp_dir,
        })
    }

    /// CPU time of all members so far, user and system, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let mut ticks = 0;
        for member in &self.members {
            let stat = fs::read_to_string(format!("/proc/{}/stat", member.id()))
                .context("a member has ended; did another process kill it?")?;
            // Skip the command's name, which may contain spaces. After the name, utime has index 11 and stime index 12.
            let after_name = stat
                .rsplit_once(')')
                .context("/proc/PID/stat has no command name")?
                .1;
            let fields: Vec<&str> = after_name.split_whitespace().collect();
            ticks += fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
        }
        Ok(ticks as f64 / TICKS_PER_SECOND)
    }

    /// Resident memory of all members together, in bytes.
    pub fn resident_bytes(&self) -> Result<u64> {
        Ok(self.resident_bytes_of_each()?.iter().sum())
    }

    /// Resident memory of each member, in bytes.
    pub fn resident_bytes_of_each(&self) -> Result<Vec<u64>> {
        let resident = |member: &Child| {
            let status = fs::read_to_string(format!("/proc/{}/status", member.id()))?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            let kib = line
                .context("/proc/PID/status has no VmRSS")?
                .trim()
                .trim_end_matches(" kB");
            Ok(kib.parse::<u64>()? * 1_024)
        };
        self.members.iter().map(resident).collect()
    }

    /// Waits for a leader; returns its client address.
    pub async fn wait_for_leader(&self, kind: ClusterKind) -> Result<String> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while Instant::now() < deadline {
            for client_address in &self.client_addresses {
                let is_leader = match kind {
                    ClusterKind::StoreOnly => {
                        async {
                            MemberClient::connect(client_address)
                                .await?
                                .is_leader()
                                .await
                        }
                        .await
                    }
                    ClusterKind::Etcd => {
                        async { Etcd::connect(client_address).await?.is_leader().await }.await
                    }
                    ClusterKind::Nodes => self.api(client_address).is_leader().await,
                };
                // An error means that this member is not ready yet.
                if is_leader.unwrap_or(false) {
                    return Ok(client_address.clone());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        bail!("no {kind:?} leads after {READY_TIMEOUT:?}")
    }
}

/// The kind of cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterKind {
    /// Kagero's replicated store alone: see `member.rs`.
    StoreOnly,
    /// Complete Kagero nodes.
    Nodes,
    /// etcd.
    Etcd,
}

/// Creates a temporary directory in memory.
fn tmpfs_dir() -> Result<TempDir> {
    tempfile::Builder::new()
        .prefix("kagero-bench-")
        .tempdir_in("/dev/shm")
        .context("no directory in /dev/shm, which must be a tmpfs")
}
