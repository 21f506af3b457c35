//! [`Lab`]: a cluster of machines that each have their own network, connected by a router. As in a cloud, the router
//! drops packets whose source address is not that of the sending machine.
//!
//! The machines are network namespaces; they share the host's files and processes. Pods run in Kagero's own
//! container runtime. Their image contains the host's `curl`, `openssl`, `perl` and `busybox`.

#![allow(
    dead_code,
    reason = "each suite is a crate of its own and uses a part of this"
)]
#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use kagero::env::clock::SystemClock;
use kagero::env::native::NativeRuntime;
use kagero::env::runtime::{ContainerRuntime, RuntimeOptions};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::dev::{KAGERO, STEP_TIMEOUT, signal, until};

/// Time between two attempts to stop a keeper, which is the parent process of a runtime's containers. An attempt fails
/// while the keeper is still starting.
const KEEPER_STOP_INTERVAL: Duration = Duration::from_millis(100);
/// How many times the lab tries to stop a keeper.
const KEEPER_STOP_ATTEMPTS_MAX: u32 = 50;
/// The name of the router, for methods that take the name of a machine. The router runs no node, and can reach every
/// machine.
pub const ROUTER: &str = "router";
/// The image of all pods.
pub const IMAGE: &str = "kagero.test/network:1";
const BUSYBOX_PATH: &str = "/bin/busybox";
/// The Perl program that each pod runs. It answers each HTTP request and each UDP packet at port 80 with the pod's
/// name. `/client` returns the client's address, `/large` returns a million bytes, `/slow` takes 20 s, and a WebSocket
/// echoes its first bytes.
const POD_SERVER: &str = r#"
use IO::Socket::IP;
chomp(my $name = `hostname`);
my @everywhere = (LocalHost => "::", LocalPort => 80, V6Only => 0, GetAddrInfoFlags => 0);
my $udp = IO::Socket::IP->new(@everywhere, Proto => "udp") or die $!;
my $tcp = IO::Socket::IP->new(@everywhere, Listen => 99, ReuseAddr => 1) or die $!;
if (!fork) {
    while (1) { $udp->recv(my $asked, 99); $udp->send($name) }
}
while (my $client = $tcp->accept) {
    sysread $client, my $asked, 4000;
    if ($asked =~ /upgrade: websocket/i) {
        print $client "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        sysread $client, $asked, 99;
        print $client $asked;
        next;
    }
    my $is_slow = $asked =~ m{^GET /slow };
    next if $is_slow and fork;
    sleep 20 if $is_slow;
    my $page = $asked =~ m{^GET /client } ? $client->peerhost : $asked =~ m{^GET /large } ? "x" x 999999 : $name;
    print $client "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n$page\n";
    exit if $is_slow;
    close $client;
}"#;
/// A shell command that sends a UDP packet to port 80 of an address, and prints the answer.
pub fn udp_request_command(address: &str) -> String {
    let program = r#"
        my $server = IO::Socket::IP->new(Proto => "udp", PeerAddr => $ARGV[0], PeerPort => 80) or die $!;
        alarm 3;
        $server->send("?");
        $server->recv(my $answer, 99) // die $!;
        print "$answer\n""#;
    format!("perl -MIO::Socket::IP -e '{program}' {address}")
}

/// The host's programs and the libraries that they need, as a tar archive.
fn image_files() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for applet in [
        "busybox", "sh", "hostname", "nslookup", "cat", "sed", "seq", "sleep",
    ] {
        let name = format!("bin/{applet}");
        tar.append_path_with_name(BUSYBOX_PATH, name).unwrap();
    }
    let mut files = BTreeSet::new();
    for program in ["/usr/bin/curl", "/usr/bin/openssl", "/usr/bin/perl"] {
        let libraries = run(Command::new("ldd").arg(program));
        let paths = libraries
            .split_whitespace()
            .filter(|word| word.starts_with('/'));
        files.extend(paths.map(str::to_owned));
        files.insert(program.to_owned());
    }
    for file in files {
        tar.append_path_with_name(&file, file.trim_start_matches('/'))
            .unwrap();
    }
    let perl_modules_dir =
        run(Command::new("perl").args(["-e", "print grep { /perl-base/ } @INC"]));
    tar.append_dir_all(perl_modules_dir.trim_start_matches('/'), &perl_modules_dir)
        .unwrap();
    tar.into_inner().unwrap()
}

/// An address family. Its methods return the lab's addresses in that family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    /// An address on the link between a machine and the router. `end` is 1 for the router and 2 for the machine.
    pub fn link_address(self, machine: usize, end: u8) -> IpAddr {
        let text = match self {
            Self::V4 => format!("10.77.{machine}.{end}"),
            Self::V6 => format!("fd77:{machine}::{end}"),
        };
        text.parse().unwrap()
    }

    /// The socket address of a port of a machine.
    pub fn machine_address(self, machine: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.link_address(machine, 2), port)
    }

    /// The address range for pods, and the address range for Services.
    fn ranges(self) -> [&'static str; 2] {
        match self {
            Self::V4 => ["10.42.0.0/16", "10.43.0.0/16"],
            Self::V6 => ["fd00:42::/56", "fd00:43::/112"],
        }
    }
}

/// The configuration of a lab.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The address families of the machines. Nodes listen on the first one.
    pub machine_families: &'static [Family],
    /// The families of pods and Services, in order.
    pub pod_families: &'static [Family],
    /// The number of the machine whose pods run in Docker.
    pub docker_machine: Option<usize>,
}

impl Setup {
    /// The default cluster, which needs no flags.
    pub const IPV4: Self = Self {
        machine_families: &[Family::V4],
        pod_families: &[Family::V4],
        docker_machine: None,
    };
}

/// The machines, numbered from 1. Dropping the lab removes the machines and their pods.
pub struct Lab {
    pub setup: Setup,
    /// The path of the executable for the nodes that are started from now on.
    pub program: String,
    /// Environment variables of the nodes that are started from now on. `KAGERO_…` variables set further options.
    pub variables: Vec<(&'static str, String)>,
    temp_dir: TempDir,
    /// The node process of each machine; `None` if the node does not run.
    nodes: Vec<Option<Child>>,
}

impl Lab {
    /// Creates the router and the machines, and imports the pods' image. Starts no nodes. Needs root.
    pub fn new(machines: usize, setup: Setup) -> Self {
        let lab = Self {
            setup,
            program: KAGERO.to_owned(),
            variables: Vec::new(),
            temp_dir: tempfile::tempdir().unwrap(),
            nodes: (0..machines).map(|_| None).collect(),
        };
        let secret = lab.temp_dir.path().join("secret");
        fs::write(&secret, run(Command::new(KAGERO).arg("secret"))).unwrap();
        let mut make_kubeconfig = Command::new(KAGERO);
        make_kubeconfig
            .args([
                "kubeconfig",
                "--server",
                &lab.machine_address(1, 6443),
                "--secret",
            ])
            .arg(&secret);
        fs::write(lab.kubeconfig(), run(&mut make_kubeconfig)).unwrap();
        Self::run_on_host(&format!("ip netns add {}", Self::namespace_name(ROUTER)));
        lab.run_on(
            ROUTER,
            "ip link set lo up; cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding",
        );
        lab.run_on(ROUTER, "nft add table inet cloud; nft add chain inet cloud c '{ type filter hook forward priority 0; }'");
        (1..=machines).for_each(|number| lab.add_machine(number));
        if setup.docker_machine.is_some() {
            let file = lab.temp_dir.path().join("image.tar");
            fs::write(&file, image_files()).unwrap();
            let command = format!("CMD {}", json!(["/usr/bin/perl", "-e", POD_SERVER]));
            run(Command::new("docker")
                .args(["import", "--change", &command])
                .arg(file)
                .arg(IMAGE));
        }
        lab.with_runtime(0, async |runtime| {
            let config = json!({"Cmd": ["/usr/bin/perl", "-e", POD_SERVER]});
            let files = image_files();
            let imported = runtime.images().import_root(&*files, &config, IMAGE);
            imported.unwrap();
        });
        lab
    }

    /// Makes a machine, and connects it to the router.
    fn add_machine(&self, number: usize) {
        let name = format!("n{number}");
        let (machine, router) = (Self::namespace_name(&name), Self::namespace_name(ROUTER));
        Self::run_on_host(&format!("ip netns add {machine}"));
        // Turn off duplicate address detection, which makes a new IPv6 address unusable for a second.
        for end in [&name, ROUTER] {
            self.run_on(end, "echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad");
        }
        Self::run_on_host(&format!(
            "ip link add r{number} netns {router} type veth peer name eth0 netns {machine}"
        ));
        self.run_on(ROUTER, &format!("ip link set r{number} up"));
        self.run_on(&name, "ip link set eth0 up; ip link set lo up");
        for family in self.setup.machine_families {
            let [gateway, address] = [1, 2].map(|end| family.link_address(number, end));
            let (ip, bits) = if address.is_ipv4() {
                ("ip", 24)
            } else {
                ("ip6", 64)
            };
            let rule = format!("iifname r{number} {ip} saddr != {address} counter drop");
            self.run_on(
                ROUTER,
                &format!(
                    "ip addr add {gateway}/{bits} dev r{number}; nft add rule inet cloud c {rule}"
                ),
            );
            self.run_on(
                &name,
                &format!(
                    "ip addr add {address}/{bits} dev eth0; ip route add default via {gateway}"
                ),
            );
        }
    }

    /// The address of a port on a machine, in the address family in which the nodes listen.
    fn machine_address(&self, number: usize, port: u16) -> String {
        self.setup.machine_families[0]
            .machine_address(number, port)
            .to_string()
    }

    /// The flags that set the address ranges of pods and Services. The default setup needs none.
    fn range_flags(&self) -> Vec<String> {
        if self.setup.pod_families == Setup::IPV4.pod_families {
            return Vec::new();
        }
        let flag = |(index, name): (usize, &str)| {
            let ranges: Vec<_> = self
                .setup
                .pod_families
                .iter()
                .map(|family| family.ranges()[index])
                .collect();
            format!("--{name}-cidr={}", ranges.join(","))
        };
        ["pod", "service"]
            .into_iter()
            .enumerate()
            .map(flag)
            .collect()
    }

    /// The name of the network namespace of a machine such as `n1`. The process id makes the name unique to this lab.
    fn namespace_name(machine: &str) -> String {
        format!("kagero-{}-{machine}", std::process::id())
    }

    fn run_on_host(command: &str) -> String {
        run(Command::new("sh").args(["-ec", command]))
    }

    /// Runs a shell command on a machine, and returns its output. Panics if the command fails.
    pub fn run_on(&self, machine: &str, command: &str) -> String {
        let printed = self.try_run_on(machine, command);
        printed.unwrap_or_else(|error| panic!("{machine}: {command}: {error}"))
    }

    /// Runs a script on a machine; returns its output, or its error output if it fails.
    pub fn try_run_on(&self, machine: &str, script: &str) -> Result<String, String> {
        output_of(self.command(machine, "sh").args(["-ec", script]))
    }

    /// The command that runs a program on a machine.
    pub fn command(&self, machine: &str, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args([&format!("--net={}", self.namespace(machine)), program]);
        command
    }

    /// The file of a machine's network namespace.
    #[expect(clippy::unused_self, reason = "the machine lives as long as the lab")]
    pub fn namespace(&self, machine: &str) -> String {
        format!("/run/netns/{}", Self::namespace_name(machine))
    }

    /// The path of an administrator's kubeconfig. Its server is the first node.
    pub fn kubeconfig(&self) -> PathBuf {
        self.temp_dir.path().join("kubeconfig")
    }

    /// The process id of a node that runs.
    pub fn pid(&self, number: usize) -> u32 {
        self.nodes[number - 1].as_ref().unwrap().id()
    }

    /// A node's log, if its process has exited with an error.
    pub fn log_if_failed(&mut self, number: usize) -> Option<String> {
        let exit_status = self.nodes[number - 1].as_mut()?.try_wait().unwrap()?;
        self.nodes[number - 1] = None;
        let log = fs::read_to_string(self.file(&format!("n{number}"), "log"));
        (!exit_status.success()).then(|| log.unwrap())
    }

    /// How many packets the router has dropped.
    pub fn dropped_packets(&self) -> u64 {
        let rules = self.run_on(ROUTER, "nft list chain inet cloud c");
        let counts = rules.split("counter packets ").skip(1);
        let count = |text: &str| text.split(' ').next().unwrap().parse::<u64>().unwrap();
        counts.map(count).sum()
    }

    /// Starts the node of a machine.
    pub fn start(&mut self, number: usize) {
        let name = format!("n{number}");
        let seeds = (1..=self.nodes.len()).map(|seed| self.machine_address(seed, 7443));
        let seeds = seeds.collect::<Vec<_>>().join(",");
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.file(&name, "log"));
        let runtime_options = self.runtime_options(number);
        let child = self
            .command(&name, &self.program)
            .envs(self.variables.iter().cloned())
            .args([
                "run",
                "--runtime",
                if self.setup.docker_machine == Some(number) {
                    "docker"
                } else {
                    "kagero"
                },
                "--die-with-parent",
                "--pod-security=privileged",
                "--secret",
            ])
            .arg(self.temp_dir.path().join("secret"))
            .args(["--name", &name, "--machine-id", &name, "--seeds", &seeds])
            .args([
                "--listen",
                &self.machine_address(number, 7443),
                "--api",
                &self.machine_address(number, 6443),
            ])
            .args(self.range_flags())
            .arg("--run-dir")
            .arg(runtime_options.run_dir)
            .arg("--data-dir")
            .arg(runtime_options.data_dir)
            .arg("--image-dir")
            .arg(runtime_options.image_dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.unwrap())
            .spawn();
        self.nodes[number - 1] = Some(child.unwrap());
    }

    /// Kills the node's process. Its pods keep running.
    pub fn kill(&mut self, number: usize) {
        if let Some(mut child) = self.nodes[number - 1].take() {
            signal(child.id(), Signal::KILL);
            child.wait().unwrap();
        }
    }

    /// Runs `kubectl` against the first node, and returns its output. The arguments may contain spaces.
    pub fn kubectl_args(&self, arguments: &[&str]) -> Result<String, String> {
        output_of(self.kubectl_command(1).args(arguments))
    }

    fn kubectl_command(&self, number: usize) -> Command {
        let server = format!("https://{}", self.machine_address(number, 6443));
        let mut command = self.command(ROUTER, "kubectl");
        command
            .args(["--server", &server])
            .env("HOME", self.temp_dir.path())
            .env("KUBECONFIG", self.kubeconfig());
        command
    }

    /// Runs `kubectl` against a machine's API; returns its output, or its error message.
    pub fn kubectl(&self, number: usize, arguments: &str) -> Result<String, String> {
        output_of(self.kubectl_command(number).args(arguments.split(' ')))
    }

    /// Creates objects, or changes them.
    pub fn apply(&self, objects: &[Value]) {
        let file = self.temp_dir.path().join("objects.json");
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        fs::write(&file, list.to_string()).unwrap();
        let applied = self.kubectl(1, &format!("apply -f {}", file.display()));
        applied.unwrap();
    }

    /// Gets an object, or a list of objects.
    pub fn get(&self, number: usize, what: &str) -> Result<Value, String> {
        let text = self.kubectl(number, &format!("get -o json {what}"))?;
        serde_json::from_str(&text).map_err(|error| error.to_string())
    }

    /// Creates a pod on the given machine, waits until the pod runs, and returns the pod's address. The pod answers
    /// requests with its name. `overrides` is merged into the pod's spec.
    pub fn start_pod(
        &self,
        name: &str,
        number: usize,
        labels: &Value,
        overrides: &Value,
    ) -> String {
        let mut spec = json!({
            "nodeName": format!("n{number}"), "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "c", "image": IMAGE, "imagePullPolicy": "Never"}],
        });
        json_patch::merge(&mut spec, overrides);
        let metadata = json!({"name": name, "labels": labels});
        self.apply(&[
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
        ]);
        until(&format!("{name} runs"), STEP_TIMEOUT, || {
            let status = self.get(1, &format!("pod {name}"))?["status"].clone();
            let address = status["podIP"]
                .as_str()
                .filter(|_| status["phase"] == "Running");
            address.map(str::to_owned).ok_or_else(|| status.to_string())
        })
    }

    /// Runs a shell script in a pod; returns its output, or its error output if it fails.
    pub fn run_in(&self, pod: &str, script: &str) -> Result<String, String> {
        let mut command = self.kubectl_command(1);
        command.args(["exec", pod, "--", "/bin/sh", "-ec", script]);
        output_of(&mut command)
    }

    /// Requests `http://ADDRESS/` from inside a pod, and returns the response.
    pub fn http_get_from(&self, pod: &str, address: &str) -> Result<String, String> {
        let answer = self.run_in(pod, &format!("curl -sS -m 5 http://{address}/"))?;
        Ok(answer.trim().to_owned())
    }

    /// Removes a machine's containers.
    fn remove_containers(&self, number: usize) {
        if self.setup.docker_machine == Some(number) {
            let scope = self.runtime_options(number).run_dir;
            let list_containers = format!(
                "docker ps -aq --filter label=kagero.dev/scope={}",
                scope.display()
            );
            Self::run_on_host(&format!(
                "{list_containers} | xargs -r docker rm -f; docker rmi {IMAGE}"
            ));
        }
        self.with_runtime(number, async |runtime| {
            for container in runtime.list().await.unwrap().containers {
                runtime.remove_container(&container.id).await.unwrap();
            }
            for sandbox in runtime.list().await.unwrap().sandboxes {
                runtime.remove_sandbox(&sandbox.id).await.unwrap();
            }
        });
    }

    fn file(&self, node: &str, extension: &str) -> PathBuf {
        self.temp_dir.path().join(format!("{node}.{extension}"))
    }

    /// The runtime options of a machine. All machines share one image directory. The number 0 belongs to no machine,
    /// and is used only to import the image.
    fn runtime_options(&self, number: usize) -> RuntimeOptions {
        let name = format!("n{number}");
        RuntimeOptions {
            run_dir: self.file(&name, "run"),
            data_dir: self.file(&name, "data"),
            image_dir: self.temp_dir.path().join("images"),
            registry_mirrors: std::collections::BTreeMap::new(),
            oci_runtime: None,
            over_ipv6: false,
            reserved_memory_bytes: 0,
        }
    }

    /// Runs a closure with a machine's container runtime. The machine's node must not be running.
    fn with_runtime(&self, number: usize, work: impl AsyncFnOnce(&NativeRuntime) + Send) {
        let runtime_options = self.runtime_options(number);
        let run_work = || {
            actix::System::new().block_on(async {
                let clock = Rc::new(SystemClock::new());
                let runtime = NativeRuntime::open_with(KAGERO.into(), runtime_options, clock).await;
                let runtime = runtime.expect("the test runs as root");
                work(&runtime).await;
                // Retry, because the runtime's keeper process may still be starting.
                for attempt in 1.. {
                    match runtime.clean_up_after_node().await {
                        Ok(()) => break,
                        Err(error) => assert!(attempt < KEEPER_STOP_ATTEMPTS_MAX, "{error}"),
                    }
                    tokio::time::sleep(KEEPER_STOP_INTERVAL).await;
                }
            });
        };
        std::thread::scope(|scope| scope.spawn(run_work).join().unwrap());
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let has_panicked = std::thread::panicking();
        for number in 1..=self.nodes.len() {
            self.kill(number);
            if has_panicked {
                let log = fs::read_to_string(self.file(&format!("n{number}"), "log"));
                let log = log.unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(30)..];
                eprintln!("n{number}:\n{}", last.join("\n"));
            }
            // Without the file `pod-range`, the runtime does not try to remove the pods' network devices. That attempt
            // would fail, because this code runs in another network namespace. The devices disappear with the machine.
            let _ = fs::remove_file(self.runtime_options(number).run_dir.join("pod-range"));
            let removal = catch_unwind(AssertUnwindSafe(|| self.remove_containers(number)));
            assert!(has_panicked || removal.is_ok(), "n{number} left containers");
        }
        let machines = (1..=self.nodes.len()).map(|number| format!("n{number}"));
        for machine in machines.chain([ROUTER.to_owned()]) {
            // The namespace may be missing if the lab's setup failed.
            let _ = Command::new("ip")
                .args(["netns", "del", &Self::namespace_name(&machine)])
                .status();
        }
    }
}

/// Runs a command; returns its standard output. If the command fails, the error has both output streams.
fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        let all = [output.stdout, output.stderr].concat();
        Err(String::from_utf8_lossy(&all).into_owned())
    }
}

fn run(command: &mut Command) -> String {
    output_of(command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
}
