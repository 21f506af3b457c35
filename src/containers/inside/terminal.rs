//! Terminals for containers. They are created in the container's own `/dev/pts`, so that `tty` and `screen` find them.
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

/// Creates a terminal that belongs to the uid `owner`. Returns its master side and its slave side, which the program
/// uses. `root_user` is the id of root in the container as this process sees it, and is added to the `tty` group's id.
pub(super) fn open(owner: u32, root_user: u32) -> io::Result<(OwnedFd, OwnedFd)> {
    let flags = OFlags::RDWR | OFlags::NOCTTY;
    let master = open_without_links("/dev/pts/ptmx", flags, Mode::empty())?;
    unlockpt(&master)?;
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let slave = ioctl_tiocgptpeer(&master, flags)?;
    let group = Gid::from_raw(TTY_GROUP + root_user);
    rustix::fs::fchown(&slave, Some(Uid::from_raw(owner)), Some(group))?;
    Ok((master, slave))
}

/// Creates a terminal and makes it this process's controlling terminal and its standard input, output and error. Sends
/// the master side to the keeper.
pub(super) fn make_controlling(owner: u32, root_user: u32, wire: &Wire) -> Result<(), Failure> {
    let set_up = || -> io::Result<()> {
        let (master, slave) = open(owner, root_user)?;
        rustix::process::setsid()?;
        rustix::process::ioctl_tiocsctty(&slave)?;
        rustix::stdio::dup2_stdin(&slave)?;
        rustix::stdio::dup2_stdout(&slave)?;
        rustix::stdio::dup2_stderr(&slave)?;
        mount_as_console(&slave)?;
        wire.send(&Report::Terminal, &[master.as_fd()])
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
