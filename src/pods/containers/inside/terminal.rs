//! Terminals for containers. They are created in the container's own `/dev/pts`, so that programs such as `tty` and
//! `screen` find them.
//!
//! `/dev` may be a volume that another container changes at the same time. So this module follows no link in `/dev`,
//! and mounts the console by file descriptors, not by paths. If a path were used, an attacker could redirect it so that
//! a part of `/proc` is mounted instead (CVE-2025-52565).

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{CWD, Gid, Mode, OFlags, ResolveFlags, Uid, openat2};
use rustix::io::Errno;
use rustix::mount::{OpenTreeFlags, open_tree};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};

use super::root::attach;
use super::{Context, Failure, Report};
use crate::wire::Wire;

/// The group that may write to terminals (`tty`). It matches the `gid` mount option of `/dev/pts`.
const TTY_GROUP: u32 = 5;

/// Creates a terminal that belongs to the uid `owner`. Returns (master, slave). The container's program uses the slave
/// side. `id_offset` converts an id in the container to the id that this process sees. It is 0 unless the container has
/// a user namespace that this process has not entered yet.
pub(super) fn open(owner: u32, id_offset: u32) -> io::Result<(OwnedFd, OwnedFd)> {
    let flags = OFlags::RDWR | OFlags::NOCTTY;
    let master = open_without_links("/dev/pts/ptmx", flags, Mode::empty())?;
    unlockpt(&master)?;
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let slave = ioctl_tiocgptpeer(&master, flags)?;
    let group = Gid::from_raw(TTY_GROUP + id_offset);
    rustix::fs::fchown(&slave, Some(Uid::from_raw(owner)), Some(group))?;
    Ok((master, slave))
}

/// Creates a terminal and makes it this process's controlling terminal and its standard input, output and error. Sends
/// the master side to the keeper, the parent process of all containers. This process must lead a session.
pub(super) fn make_controlling(owner: u32, id_offset: u32, keeper: &Wire) -> Result<(), Failure> {
    let set_up = || -> io::Result<()> {
        let (master, slave) = open(owner, id_offset)?;
        rustix::process::ioctl_tiocsctty(&slave)?;
        rustix::stdio::dup2_stdin(&slave)?;
        rustix::stdio::dup2_stdout(&slave)?;
        rustix::stdio::dup2_stderr(&slave)?;
        mount_as_console(&slave)?;
        keeper.send(&Report::Terminal, &[master.as_fd()])
    };
    set_up().context(|| "cannot make a terminal".to_owned())
}

/// Mounts a terminal at `/dev/console`.
fn mount_as_console(terminal: &OwnedFd) -> Result<(), Errno> {
    const CONSOLE: &str = "/dev/console";
    let create_flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY;
    let target = match open_without_links(CONSOLE, create_flags, Mode::from(0o644)) {
        Err(Errno::EXIST) => open_without_links(CONSOLE, OFlags::PATH, Mode::empty())?,
        created => created?,
    };
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    attach(open_tree(terminal, "", flags)?, target)
}

fn open_without_links(path: &str, flags: OFlags, mode: Mode) -> Result<OwnedFd, Errno> {
    let flags = flags | OFlags::CLOEXEC;
    openat2(CWD, path, flags, mode, ResolveFlags::NO_SYMLINKS)
}
