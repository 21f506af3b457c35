//! System calls that a container needs and that neither std nor rustix offers as safe functions.
//!
//! This is the workspace's only `unsafe` code. Each function is safe to call with any arguments. The crate
//! `kagero-containers` decides what to close, filter or mount.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::mount::MountPropagationFlags;
use rustix::thread::UnshareFlags;

/// The first file descriptor that is not standard input, output or error.
const FIRST_NON_STDIO_FD: libc::c_uint = 3;

fn to_io_result(result: libc::c_long) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Marks all file descriptors except standard input, output and error as close-on-exec (`close_range`, Linux 5.11).
///
/// An inherited open directory is a way out of a container (CVE-2024-21626).
pub fn close_other_files_on_exec() -> io::Result<()> {
    // SAFETY: the arguments are plain numbers. The call closes no file now, so all owned descriptors stay valid.
    to_io_result(unsafe {
        libc::syscall(
            libc::SYS_close_range,
            FIRST_NON_STDIO_FD,
            libc::c_uint::MAX,
            libc::CLOSE_RANGE_CLOEXEC,
        )
    })
}

/// One instruction of a filter for system calls: the kernel's `struct sock_filter`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instruction {
    /// The opcode.
    pub code: u16,
    /// Instructions to skip if a condition is true.
    pub jump_true: u8,
    /// Instructions to skip if it is false.
    pub jump_false: u8,
    /// Its operand.
    pub operand: u32,
}

/// The kernel's `struct sock_fprog`.
#[repr(C)]
struct Program {
    length: libc::c_ushort,
    instructions: *const Instruction,
}

/// Filters all further system calls of this thread and of the programs that it executes (`seccomp`, Linux 3.17).
///
/// Crates with a safe seccomp API also set `no_new_privs`, which breaks `sudo` and `ping` in an image. This function
/// does not set it. The caller needs `CAP_SYS_ADMIN`, or must set `no_new_privs` itself.
pub fn filter_system_calls(program: &[Instruction]) -> io::Result<()> {
    let Ok(length) = program.len().try_into() else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let program = Program {
        length,
        instructions: program.as_ptr(),
    };
    // SAFETY: the kernel copies `length` instructions, which outlive the call, and checks them.
    to_io_result(unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            0 as libc::c_uint,
            &raw const program,
        )
    })
}

/// The arguments of the [`libc::SYS_bpf`] command that loads a program: the first fields of the kernel's `union
/// bpf_attr`.
#[repr(C)]
struct BpfLoadArgs {
    kind: u32,
    length: u32,
    instructions: u64,
    licence: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
}

/// The arguments of the [`libc::SYS_bpf`] command that attaches a program.
#[repr(C)]
struct BpfAttachArgs {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

/// Attaches a BPF program to a cgroup (version 2). The program decides which devices the cgroup's processes may open
/// and create (`bpf`, Linux 4.15). Each instruction is the kernel's `struct bpf_insn` as a number.
pub fn filter_devices(cgroup: BorrowedFd<'_>, program: &[u64]) -> io::Result<()> {
    const LOAD: libc::c_int = 5; // BPF_PROG_LOAD
    const ATTACH: libc::c_int = 8; // BPF_PROG_ATTACH
    const PROGRAM_TYPE: u32 = 15; // BPF_PROG_TYPE_CGROUP_DEVICE
    const ATTACH_TYPE: u32 = 6; // BPF_CGROUP_DEVICE
    const ALLOW_MULTI: u32 = 2; // BPF_F_ALLOW_MULTI: parent cgroups may have programs too
    let load = BpfLoadArgs {
        kind: PROGRAM_TYPE,
        length: u32::try_from(program.len()).map_err(io::Error::other)?,
        instructions: program.as_ptr() as u64,
        licence: c"Apache-2.0".as_ptr() as u64,
        log_level: 0,
        log_size: 0,
        log: 0,
        kernel_version: 0,
        flags: 0,
    };
    // SAFETY: the kernel reads `load`, and the instructions and the licence string that `load` points to.
    // All of them outlive the call. The kernel verifies the program before it accepts it.
    let program_fd = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            LOAD,
            &raw const load,
            size_of::<BpfLoadArgs>(),
        )
    };
    let Some(program_fd) = i32::try_from(program_fd).ok().filter(|file| *file >= 0) else {
        return Err(io::Error::last_os_error());
    };
    // SAFETY: the kernel has just created this file descriptor, and nothing else owns it.
    let program_fd = unsafe { OwnedFd::from_raw_fd(program_fd) };
    let attach = BpfAttachArgs {
        target: cgroup.as_raw_fd().unsigned_abs(),
        program: program_fd.as_raw_fd().unsigned_abs(),
        kind: ATTACH_TYPE,
        flags: ALLOW_MULTI,
    };
    // SAFETY: the kernel reads only `attach`, which outlives the call.
    to_io_result(unsafe {
        libc::syscall(
            libc::SYS_bpf,
            ATTACH,
            &raw const attach,
            size_of::<BpfAttachArgs>(),
        )
    })
}

/// The `MOUNT_ATTR_…` attributes to set on a mount.
#[derive(Clone, Copy, Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the attributes are independent of each other"
)]
pub struct MountChange<'a> {
    /// The mount is read-only.
    pub read_only: bool,
    /// Devices on it cannot be opened.
    pub no_devices: bool,
    /// The set-user-id bit of its programs is ignored.
    pub no_set_user_id: bool,
    /// Nothing on it can be executed.
    pub no_execute: bool,
    /// File owners are mapped through this user namespace. This can be set only before the mount is attached.
    pub idmap_namespace: Option<BorrowedFd<'a>>,
    /// Its new propagation type: private, downstream (slave) or shared. `None` keeps the type.
    pub propagation: Option<MountPropagationFlags>,
    /// The mounts below it change too.
    pub recursive: bool,
}

/// Changes the attributes of the mount that the file descriptor refers to (`mount_setattr`, Linux 5.12).
pub fn change_mount(mount: BorrowedFd<'_>, change: MountChange<'_>) -> io::Result<()> {
    let flag = |on: bool, flag: u64| if on { flag } else { 0 };
    let attributes = libc::mount_attr {
        attr_set: flag(change.read_only, libc::MOUNT_ATTR_RDONLY)
            | flag(change.no_devices, libc::MOUNT_ATTR_NODEV)
            | flag(change.no_set_user_id, libc::MOUNT_ATTR_NOSUID)
            | flag(change.no_execute, libc::MOUNT_ATTR_NOEXEC)
            | flag(change.idmap_namespace.is_some(), libc::MOUNT_ATTR_IDMAP),
        attr_clr: 0,
        propagation: change.propagation.map_or(0, |kind| kind.bits().into()),
        userns_fd: change
            .idmap_namespace
            .map_or(0, |namespace| namespace.as_raw_fd().unsigned_abs().into()),
    };
    let recursive = if change.recursive {
        libc::AT_RECURSIVE
    } else {
        0
    };
    // SAFETY: the kernel reads an empty path and the attributes, both of which outlive the call.
    to_io_result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | recursive,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    })
}

/// Moves this thread into new namespaces (`unshare`); flags that are not namespaces are refused.
pub fn enter_new_namespaces(namespaces: UnshareFlags) -> io::Result<()> {
    let namespace_flags = UnshareFlags::NEWCGROUP
        | UnshareFlags::NEWIPC
        | UnshareFlags::NEWNET
        | UnshareFlags::NEWNS
        | UnshareFlags::NEWPID
        | UnshareFlags::NEWUSER
        | UnshareFlags::NEWUTS;
    if !namespace_flags.contains(namespaces) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: only the flag CLONE_FILES is unsafe, and the check above refuses that flag.
    Ok(unsafe { rustix::thread::unshare_unsafe(namespaces) }?)
}

/// Makes the kernel reap the children of this process automatically, so that they do not become zombies.
pub fn auto_reap_children() -> io::Result<()> {
    // SAFETY: the signal gets no handler; the kernel only ignores it.
    if unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) } == libc::SIG_ERR {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Gives every signal its default action. A signal that a process ignores stays ignored in the programs that it
/// executes, and a shell cannot even trap it.
pub fn reset_signals() {
    /// The size of the kernel's `sigset_t` in bytes.
    const SET_BYTES: usize = 8;
    // The kernel's `struct sigaction` with the default action. The C library's function would refuse the two signals
    // that the library reserves, and ignores in each process that it spawns.
    let action = [0_u64; 4];
    let no_old_action = std::ptr::null_mut::<u64>();
    for signal in 1..=libc::SIGRTMAX() {
        // SAFETY: the kernel only reads `action`, which outlives the call and names no handler. The call fails only for
        // signals whose action cannot be changed.
        unsafe {
            libc::syscall(
                libc::SYS_rt_sigaction,
                signal,
                action.as_ptr(),
                no_old_action,
                SET_BYTES,
            )
        };
    }
}

/// Sends a signal to the process of a pidfd. Unlike rustix's function, this also sends real-time signals.
pub fn send_signal(process: BorrowedFd<'_>, signal: i32) -> io::Result<()> {
    let (details, flags) = (std::ptr::null::<libc::siginfo_t>(), 0);
    // SAFETY: the file descriptor is open, the kernel checks the signal's number, and the only pointer is null.
    to_io_result(unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            process.as_raw_fd(),
            signal,
            details,
            flags,
        )
    })
}

/// Makes the command start a new session, with its standard input as the controlling terminal.
pub fn give_terminal(command: &mut Command) {
    // SAFETY: between fork and exec, the closure only makes two system calls and allocates nothing.
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
            Ok(())
        });
    }
}

/// Makes the command start a new session, without a controlling terminal.
pub fn give_session(command: &mut Command) {
    // SAFETY: between fork and exec, the closure only makes one system call and allocates nothing.
    unsafe {
        command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?));
    }
}

/// Makes the kernel kill the command's process when the thread that started it ends.
pub fn kill_on_parent_exit(command: &mut Command) {
    // SAFETY: between fork and exec, the closure only makes one system call and allocates nothing.
    unsafe {
        command.pre_exec(|| {
            let kill = Some(rustix::process::Signal::KILL);
            Ok(rustix::process::set_parent_process_death_signal(kill)?)
        });
    }
}
