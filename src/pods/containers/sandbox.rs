//! Pod sandboxes: the network, IPC, UTS and user namespaces and the `/dev/shm` that a pod's containers share. The
//! *agent* (the node's process) creates them on a short-lived thread. A user or pid namespace needs a
//! *helper* process instead, whose start takes longer than all the rest. Bind mounts in the
//! sandbox's directory then keep the namespaces alive. If the containers also share a pid namespace, an idle [`pause`]
//! process is its first process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount};
use rustix::process::{Gid, Uid};
use rustix::thread::{UnshareFlags, set_thread_res_gid, set_thread_res_uid};
use serde::{Deserialize, Serialize};

use crate::bundle::id_of;
use crate::description::{NamespaceChoice, Namespaces, UserNamespace};
use crate::error::ignore_absence;
use crate::wire::Wire;
use crate::{cgroup, pause, processes};

/// The directory with a sandbox's `/dev/shm`. Its size is limited to 64 MB, as in containerd, because no memory limit
/// applies to the files that an ended container has left there. A pod that needs more can mount an `emptyDir` there.
const SHARED_MEMORY_DIR: &str = "shm";
/// The host's shared memory directory.
const HOST_SHARED_MEMORY: &str = "/dev/shm";
const DESCRIPTION_FILE: &str = "sandbox.json";
/// The OOM score of a pause process, as in containerd. It is low because the pod ends if this process is killed.
const PAUSE_OOM_SCORE: i32 = -998;
/// If a sandbox has its own network namespace, every user may ping and listen on low ports such as 80, as in
/// containerd 2.
const DEFAULT_SYSCTLS: [(&str, &str); 2] = [
    ("net.ipv4.ip_unprivileged_port_start", "0"),
    (PING_GROUPS_SYSCTL, "0 2147483647"),
];
/// The range of groups that may ping.
const PING_GROUPS_SYSCTL: &str = "net.ipv4.ping_group_range";

/// A sandbox to make.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each switch is independent of the others"
)]
pub struct SandboxDescription {
    /// The host name.
    pub hostname: String,
    /// Whether the sandbox uses the host's network namespace.
    pub host_network: bool,
    /// Whether the sandbox's containers use the host's UTS namespace, and so the host's name instead of `hostname`.
    #[serde(default)]
    pub host_uts: bool,
    /// Whether the sandbox uses the host's IPC namespace.
    pub host_ipc: bool,
    /// Whether the sandbox's containers see each other's processes.
    #[serde(default)]
    pub share_processes: bool,
    /// The sysctls to set in the sandbox's network and IPC namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// If set, the sandbox gets a user namespace, and this is the host uid of root in that namespace. No other sandbox
    /// may use the `id_count` ids that start at this uid.
    #[serde(rename = "first_user")]
    pub first_host_id: Option<u32>,
    /// The number of user ids, and of group ids, in the user namespace.
    #[serde(rename = "users", default)]
    pub id_count: u32,
    /// Arbitrary metadata of the caller.
    pub labels: BTreeMap<String, String>,
}

/// A sandbox that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    /// Its name.
    pub id: String,
    /// The description that it was created from.
    pub description: SandboxDescription,
    pub(crate) directory: PathBuf,
}

/// Messages between the agent and the helper that creates the namespaces, in this order.
#[derive(Debug, Serialize, Deserialize)]
enum HelperMessage {
    /// The agent asks for the namespaces of this sandbox.
    Make(SandboxDescription),
    /// The user namespace exists, but has no id mappings yet.
    #[serde(rename = "Users")]
    UserNamespaceMade,
    /// The agent has written the id mappings.
    UsersMapped,
    /// The namespaces exist. Contains the pid of the pause process, if the sandbox has one.
    Made(Option<i32>),
    /// The agent has recorded the pause process. Without this message the helper ends that process.
    #[serde(rename = "Kept")]
    PauseRecorded,
    Failed(String),
}

impl Sandbox {
    /// The file of the sandbox's network namespace; `None` if the sandbox uses the host's network.
    pub fn network(&self) -> Option<PathBuf> {
        (!self.description.host_network).then_some(self.directory.join("net"))
    }

    /// The value for `ContainerDescription::namespaces` that makes a container join this sandbox.
    pub fn namespaces(&self) -> Namespaces {
        let join_or_host = |name: &str, uses_host: bool| {
            if uses_host {
                NamespaceChoice::Host
            } else {
                NamespaceChoice::Join(self.directory.join(name))
            }
        };
        Namespaces {
            network: join_or_host("net", self.description.host_network),
            ipc: join_or_host("ipc", self.description.host_ipc),
            uts: join_or_host("uts", self.description.host_uts),
            pid: if self.description.share_processes {
                NamespaceChoice::Join(self.directory.join("pid"))
            } else {
                NamespaceChoice::New
            },
            users: self
                .description
                .first_host_id
                .map(|first_host_id| UserNamespace {
                    file: self.directory.join("user"),
                    first_host_id,
                }),
            shared_memory: Some(if self.description.host_ipc {
                HOST_SHARED_MEMORY.into()
            } else {
                self.directory.join(SHARED_MEMORY_DIR)
            }),
        }
    }

    /// Creates a sandbox. `start_helper` starts the helper process with the given standard input.
    pub(crate) fn create(
        directory: PathBuf,
        description: &SandboxDescription,
        start_helper: impl FnOnce(Stdio) -> io::Result<Child>,
    ) -> io::Result<Self> {
        fs::create_dir(&directory)?;
        let sandbox = Self {
            id: id_of(&directory),
            description: description.clone(),
            directory,
        };
        let result = if description.first_host_id.is_some() || description.share_processes {
            let (connection, remote_end) = Wire::pair()?;
            let mut helper = start_helper(Stdio::from(std::os::fd::OwnedFd::from(remote_end)))?;
            let result = sandbox.set_up(&connection, helper.id());
            drop(connection);
            helper.wait()?;
            result
        } else {
            sandbox.set_up_on_thread()
        };
        match result {
            Ok(()) => Ok(sandbox),
            Err(error) => {
                remove(&sandbox.directory)?;
                Err(error)
            }
        }
    }

    /// The thread ends afterwards, because it cannot leave the namespaces.
    fn set_up_on_thread(&self) -> io::Result<()> {
        let set_up = || {
            create_namespaces(&self.description)?;
            self.record("/proc/thread-self", None)
        };
        std::thread::scope(|scope| {
            let result = std::thread::Builder::new()
                .spawn_scoped(scope, set_up)?
                .join();
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Asks the helper to create the namespaces, then mounts them in the sandbox's directory.
    fn set_up(&self, connection: &Wire, helper_pid: u32) -> io::Result<()> {
        connection.send(&HelperMessage::Make(self.description.clone()), &[])?;
        let pause_pid = loop {
            match connection.receive()? {
                Some((HelperMessage::UserNamespaceMade, _)) => {
                    let first_host_id = self.description.first_host_id.unwrap_or_default();
                    let id_count = self.description.id_count;
                    for map in ["uid_map", "gid_map"] {
                        fs::write(
                            format!("/proc/{helper_pid}/{map}"),
                            format!("0 {first_host_id} {id_count}"),
                        )?;
                    }
                    connection.send(&HelperMessage::UsersMapped, &[])?;
                }
                Some((HelperMessage::Made(pause_pid), _)) => break pause_pid,
                Some((HelperMessage::Failed(error), _)) => return Err(io::Error::other(error)),
                other => return Err(io::Error::other(format!("the helper ended: {other:?}"))),
            }
        };
        self.record(&format!("/proc/{helper_pid}"), pause_pid)?;
        connection.send(&HelperMessage::PauseRecorded, &[])
    }

    /// Mounts the namespaces of the task with this directory in `/proc`, and writes the sandbox's files.
    fn record(&self, task_dir: &str, pause_pid: Option<i32>) -> io::Result<()> {
        for name in self.namespace_files() {
            let file = self.directory.join(name);
            File::create(&file)?;
            // The helper itself is not in the new pid namespace, only its child.
            let proc_name = if name == "pid" {
                "pid_for_children"
            } else {
                name
            };
            mount_bind(format!("{task_dir}/ns/{proc_name}"), &file)?;
        }
        if !self.description.host_ipc {
            let shm_path = self.directory.join(SHARED_MEMORY_DIR);
            fs::create_dir(&shm_path)?;
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            mount("shm", &shm_path, "tmpfs", flags, c"mode=1777,size=65536k")?;
        }
        if let Some(pause_pid) = pause_pid {
            pause::record(&self.directory, pause_pid)?;
        }
        crate::bundle::write(&self.directory, DESCRIPTION_FILE, &self.description)
    }

    fn namespace_files(&self) -> impl Iterator<Item = &'static str> {
        let namespaces = [
            ("net", !self.description.host_network),
            ("ipc", !self.description.host_ipc),
            ("uts", true),
            ("pid", self.description.share_processes),
            ("user", self.description.first_host_id.is_some()),
        ];
        namespaces
            .into_iter()
            .filter(|(_, is_private)| *is_private)
            .map(|(name, _)| name)
    }

    /// Reads an existing sandbox. Returns `None` if its creation was not completed.
    pub(crate) fn find(directory: PathBuf) -> io::Result<Option<Self>> {
        let description = crate::bundle::read(&directory, DESCRIPTION_FILE)?;
        Ok(description.map(|description| Self {
            id: id_of(&directory),
            description,
            directory,
        }))
    }

    /// Whether containers can start in this sandbox. They cannot if its pause process was killed.
    pub fn is_alive(&self) -> bool {
        !self.description.share_processes || pause::is_alive(&self.directory)
    }
}

/// Whether a sandbox was fully created and still has its namespaces. A reboot destroys them.
pub(crate) fn is_alive(directory: &Path) -> io::Result<bool> {
    let uts = directory.join("uts");
    Ok(uts.exists() && is_namespace(&uts)? && Sandbox::find(directory.to_owned())?.is_some())
}

/// Whether a namespace is mounted on this file.
fn is_namespace(file: &Path) -> io::Result<bool> {
    const NSFS_MAGIC: u64 = 0x6e73_6673;
    Ok(rustix::fs::statfs(file)?.f_type as u64 == NSFS_MAGIC)
}

/// Removes the directory of a sandbox, even if its creation was not completed.
/// Its namespaces end with the last process in them.
pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    // After a reboot, the namespace is gone and the recorded pid may belong to another process.
    if is_namespace(&directory.join("pid")).unwrap_or(false) {
        pause::kill(directory)?;
    }
    // Unmount `uts` first. If the agent is killed after that, `is_alive` is false, and the next agent removes the rest.
    for name in ["uts", "net", "ipc", "pid", "user", SHARED_MEMORY_DIR] {
        match unmount(directory.join(name), UnmountFlags::DETACH) {
            // These errors mean that the file was never created or never mounted.
            Ok(()) | Err(rustix::io::Errno::NOENT | rustix::io::Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    ignore_absence(fs::remove_dir_all(directory))
}

/// The sandbox helper: creates the namespaces, and keeps them alive until the agent has mounted them as files.
/// `cgroup` is the parent cgroup of all containers.
pub(crate) fn hold_namespaces(cgroup: &str) -> io::Result<()> {
    // Standard input is the connection to the agent. Duplicate it to a number above the standard streams (0 to 2).
    let connection: Wire = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?.into();
    let Some((HelperMessage::Make(description), _)) = connection.receive()? else {
        return Ok(());
    };
    let create = || -> io::Result<Option<Child>> {
        if description.share_processes {
            // The pause process inherits the cgroup and the OOM score. It must survive a stop of the agent's service.
            cgroup::leave_service_cgroup(cgroup)?;
            processes::set_oom_score(PAUSE_OOM_SCORE)?;
            // Create the pid namespace before the user namespace. Then the host's root user owns the pid namespace,
            // just as it owns the pid namespace of a single container.
            kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWPID)?;
        }
        if description.first_host_id.is_some() {
            // Create the user namespace first, so that it owns the other namespaces. The sandbox's root user may then
            // configure the sandbox's network.
            kagero_system_calls::enter_new_namespaces(UnshareFlags::NEWUSER)?;
            connection.send(&HelperMessage::UserNamespaceMade, &[])?;
            connection.receive::<HelperMessage>()?;
        }
        create_namespaces(&description)?;
        let pause = description.share_processes.then(pause::start);
        pause.transpose()
    };
    let (message, pause) = match create() {
        Ok(pause) => {
            let pid = pause.as_ref().map(|pause| pause.id().cast_signed());
            (HelperMessage::Made(pid), pause)
        }
        Err(error) => (HelperMessage::Failed(error.to_string()), None),
    };
    // The agent answers or closes the connection when it has mounted the namespaces.
    let answer = connection
        .send(&message, &[])
        .and_then(|()| connection.receive::<HelperMessage>());
    if let Some(mut pause) = pause
        && !matches!(answer, Ok(Some((HelperMessage::PauseRecorded, _))))
    {
        pause.kill()?;
        pause.wait()?;
    }
    answer.map(drop)
}

fn create_namespaces(description: &SandboxDescription) -> io::Result<()> {
    let mut flags = UnshareFlags::NEWUTS;
    flags.set(UnshareFlags::NEWNET, !description.host_network);
    flags.set(UnshareFlags::NEWIPC, !description.host_ipc);
    kagero_system_calls::enter_new_namespaces(flags)?;
    if !description.host_network {
        crate::loopback::bring_up()?;
    }
    if description.first_host_id.is_some() {
        // The kernel lets only root of the user namespace change the `kernel.*` sysctls, so become that user.
        set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
        set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    }
    rustix::system::sethostname(description.hostname.as_bytes())?;
    let defaults = DEFAULT_SYSCTLS.iter().filter(|_| !description.host_network);
    let requested = description
        .sysctls
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    for (name, value) in defaults.copied().chain(requested) {
        let file = format!("/proc/sys/{}", name.replace('.', "/"));
        let value = match description.first_host_id {
            Some(_) if name == PING_GROUPS_SYSCTL => cap_range(value, description.id_count - 1),
            _ => value.to_owned(),
        };
        fs::write(&file, &value).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot set sysctl {name} = {value}: {error}"),
            )
        })?;
    }
    Ok(())
}

/// Lowers the end of a range `FIRST LAST` to `id_max`. The kernel refuses an id that the user namespace does not have.
fn cap_range(range: &str, id_max: u32) -> String {
    match range.split_whitespace().collect::<Vec<_>>()[..] {
        [first, last] if last.parse().is_ok_and(|last: u32| last > id_max) => {
            format!("{first} {id_max}")
        }
        _ => range.to_owned(),
    }
}
