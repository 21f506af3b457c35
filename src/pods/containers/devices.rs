//! The devices of a container: which files it has in `/dev`, and which devices it may open.
//!
//! A container may create any device file, and its file systems are not mounted with `nodev`. Only its cgroup keeps it
//! from opening a disk of the host. The cgroup allows the same devices as runc does, and those that were granted.

pub(crate) mod granted;

use std::fs;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::oci::{Device, DeviceRule};

/// The character devices that every container has in `/dev`, as (name, major number, minor number).
const USUAL_DEVICES: [(&str, u32, u32); 6] = [
    ("full", 1, 7),
    ("null", 1, 3),
    ("random", 1, 8),
    ("tty", 5, 0),
    ("urandom", 1, 9),
    ("zero", 1, 5),
];
/// The entries of the host's `/dev` that a privileged container does not get, because it has its own, or because they
/// belong to the host's managers of devices and containers.
const HOST_ONLY_NAMES: [&str; 9] = [
    ".lxc",
    ".lxd-mounts",
    ".udev",
    "console",
    "fd",
    "mqueue",
    "ptmx",
    "pts",
    "shm",
];
/// The allowed character devices, as (major number, minor numbers). The devices with major number 1 are `null`, `zero`,
/// `full`, `random` and `urandom`. Those with major number 5 are `tty`, `console` and `ptmx`. The last is `net/tun`,
/// which VPN clients open; it does nothing without `CAP_NET_ADMIN`.
const ALLOWED_DEVICES: [(u32, &[u32]); 3] = [(1, &[3, 5, 7, 8, 9]), (5, &[0, 1, 2]), (10, &[200])];
/// The major number of all terminals of `/dev/pts`.
const TERMINALS_MAJOR: u32 = 136;

/// The devices that every container has. They belong to `root_id`, the host id of the container's root.
pub(crate) fn usual(root_id: u32) -> impl Iterator<Item = Device> {
    USUAL_DEVICES
        .into_iter()
        .map(move |(name, major, minor)| Device {
            path: Path::new("/dev").join(name),
            kind: 'c',
            major,
            minor,
            file_mode: 0o666,
            uid: root_id,
            gid: root_id,
        })
}

/// The other devices that the host has now, for a privileged container.
pub(crate) fn of_host() -> io::Result<Vec<Device>> {
    let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    let (mut devices, mut pending) = (Vec::new(), vec![PathBuf::from("/dev")]);
    while let Some(directory) = pending.pop() {
        let entries = match fs::read_dir(&directory) {
            Err(error) if is_gone(&error) => continue,
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            let usual_names = USUAL_DEVICES.iter().map(|(name, ..)| name);
            let mut skipped_names = HOST_ONLY_NAMES.iter().chain(usual_names);
            if skipped_names.any(|name| path == Path::new("/dev").join(name)) {
                continue;
            }
            let file = match path.symlink_metadata() {
                Err(error) if is_gone(&error) => continue,
                file => file?,
            };
            let is_block_device = file.file_type().is_block_device();
            if file.is_dir() {
                pending.push(path);
            } else if is_block_device || file.file_type().is_char_device() {
                devices.push(Device {
                    path,
                    kind: if is_block_device { 'b' } else { 'c' },
                    major: rustix::fs::major(file.rdev()),
                    minor: rustix::fs::minor(file.rdev()),
                    file_mode: file.mode() & 0o7777,
                    uid: file.uid(),
                    gid: file.gid(),
                });
            }
        }
    }
    Ok(devices)
}

/// The rules that allow one device each, as (type, major number, minor number, access).
fn single_devices(rules: &[DeviceRule]) -> impl Iterator<Item = (char, u32, u32, &str)> {
    let allowing = rules.iter().filter(|rule| rule.allow);
    allowing.filter_map(|rule| Some((rule.kind?, rule.major?, rule.minor?, rule.access.as_str())))
}

/// Restricts devices with cgroup v1, by writing rules to `devices.deny` and `devices.allow`.
pub(crate) fn limit_v1(cgroup: &Path, granted: &[DeviceRule]) -> io::Result<()> {
    // A rule is `TYPE MAJOR:MINOR ACCESS`. The types are `a` (all), `b` (block) and `c` (character). The kinds of
    // access are `r` (read), `w` (write) and `m` (mknod).
    // Never create the file: if the controller is not mounted, an ordinary file would restrict nothing.
    let mut denied = fs::File::options()
        .write(true)
        .open(cgroup.join("devices.deny"))?;
    denied.write_all(b"a")?;
    let minor_rules = ALLOWED_DEVICES.iter().flat_map(|(major, minors)| {
        minors
            .iter()
            .map(move |minor| format!("c {major}:{minor} rwm"))
    });
    let rules = [
        "c *:* m".to_owned(),
        "b *:* m".to_owned(),
        format!("c {TERMINALS_MAJOR}:* rwm"),
    ];
    let mut allowed = fs::File::options()
        .write(true)
        .open(cgroup.join("devices.allow"))?;
    let granted = single_devices(granted)
        .map(|(kind, major, minor, access)| format!("{kind} {major}:{minor} {access}"));
    for rule in rules.into_iter().chain(minor_rules).chain(granted) {
        allowed.write_all(rule.as_bytes())?;
    }
    Ok(())
}

/// Restricts devices with cgroup v2, by attaching a BPF program that allows or denies each access.
pub(crate) fn limit_v2(cgroup: &Path, granted: &[DeviceRule]) -> io::Result<()> {
    let cgroup = fs::File::open(cgroup)?;
    kagero_system_calls::filter_devices(cgroup.as_fd(), &build_program(granted))
}

// BPF opcodes (`linux/bpf.h`, `linux/bpf_common.h`).
const LOAD: u64 = 0x61;
const COPY: u64 = 0xbf;
const SHIFT_RIGHT: u64 = 0x77;
const AND: u64 = 0x57;
const SET_CONSTANT: u64 = 0xb7;
const JUMP_IF_EQUAL: u64 = 0x15;
const JUMP_IF_NOT_EQUAL: u64 = 0x55;
const JUMP_IF_ANY_BIT: u64 = 0x45;
const EXIT: u64 = 0x95;

// Register numbers. The kernel sets `CONTEXT` to the address of three 32-bit numbers. The first number has the device
// type in its low 16 bits and the access type in its high 16 bits. The others are the major and the minor number.
const RESULT: u64 = 0;
const CONTEXT: u64 = 1;
const DEVICE_TYPE: u64 = 2;
const MAJOR: u64 = 3;
const MINOR: u64 = 4;
const ACCESS_TYPE: u64 = 5;

// The access types, which are bits. The first is for creating a device file.
const MKNOD: u64 = 1;
const READ: u64 = 2;
const WRITE: u64 = 4;
// The device types.
const BLOCK_DEVICE: u64 = 1;
const CHARACTER_DEVICE: u64 = 2;

/// Encodes one BPF instruction. For [`LOAD`], `offset` is in bytes. For a jump, it is the number of instructions to skip.
const fn instruction(
    opcode: u64,
    register: u64,
    source_register: u64,
    offset: u64,
    value: u64,
) -> u64 {
    opcode | register << 8 | source_register << 12 | offset << 16 | value << 32
}

/// Builds the BPF program. The program returns 1 to allow an access, and 0 to deny it.
fn build_program(granted: &[DeviceRule]) -> Vec<u64> {
    let return_value = |value| {
        [
            instruction(SET_CONSTANT, RESULT, 0, 0, value),
            instruction(EXIT, 0, 0, 0, 0),
        ]
    };
    let allow_if = |register, value| {
        let [set, exit] = return_value(1);
        [
            instruction(JUMP_IF_NOT_EQUAL, register, 0, 2, value),
            set,
            exit,
        ]
    };
    let mut program = vec![
        instruction(LOAD, DEVICE_TYPE, CONTEXT, 0, 0),
        instruction(LOAD, MAJOR, CONTEXT, 4, 0),
        instruction(LOAD, MINOR, CONTEXT, 8, 0),
        instruction(COPY, ACCESS_TYPE, DEVICE_TYPE, 0, 0),
        instruction(SHIFT_RIGHT, ACCESS_TYPE, 0, 0, 16),
        instruction(AND, DEVICE_TYPE, 0, 0, 0xffff),
    ];
    program.extend(allow_if(ACCESS_TYPE, MKNOD));
    for (kind, major, minor, access) in single_devices(granted) {
        let device_type = if kind == 'b' {
            BLOCK_DEVICE
        } else {
            CHARACTER_DEVICE
        };
        let missing = [('r', READ), ('w', WRITE)]
            .into_iter()
            .filter(|(letter, _)| !access.contains(*letter));
        // Each jump leads behind the two instructions that allow the access.
        program.extend([
            instruction(JUMP_IF_NOT_EQUAL, DEVICE_TYPE, 0, 5, device_type),
            instruction(JUMP_IF_NOT_EQUAL, MAJOR, 0, 4, major.into()),
            instruction(JUMP_IF_NOT_EQUAL, MINOR, 0, 3, minor.into()),
            instruction(
                JUMP_IF_ANY_BIT,
                ACCESS_TYPE,
                0,
                2,
                missing.map(|(_, bit)| bit).sum(),
            ),
        ]);
        program.extend(return_value(1));
    }
    // For a character device, skip the two instructions that deny the access.
    program.push(instruction(
        JUMP_IF_EQUAL,
        DEVICE_TYPE,
        0,
        2,
        CHARACTER_DEVICE,
    ));
    program.extend(return_value(0));
    program.extend(allow_if(MAJOR, TERMINALS_MAJOR.into()));
    for (major, minors) in ALLOWED_DEVICES {
        let minor_rules: Vec<u64> = minors
            .iter()
            .flat_map(|minor| allow_if(MINOR, (*minor).into()))
            .collect();
        program.push(instruction(
            JUMP_IF_NOT_EQUAL,
            MAJOR,
            0,
            minor_rules.len() as u64,
            major.into(),
        ));
        program.extend(minor_rules);
    }
    program.extend(return_value(0));
    program
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk that may be read, and a card that may also be written.
    fn granted() -> [DeviceRule; 2] {
        [('b', 7, 1, "r"), ('c', 226, 128, "rw")].map(|(kind, major, minor, access)| DeviceRule {
            allow: true,
            kind: Some(kind),
            major: Some(major),
            minor: Some(minor),
            access: access.to_owned(),
        })
    }

    /// Whether the BPF program allows an access. Interprets the program as the kernel would.
    fn allows(device_type: u64, access: u64, major: u64, minor: u64) -> bool {
        let program = build_program(&granted());
        let mut registers = [0; 6];
        let (mut position, context) = (0, [device_type | access << 16, major, minor]);
        loop {
            let word = program[position];
            position += 1;
            let (register, source_register) =
                ((word >> 8 & 0xf) as usize, (word >> 12 & 0xf) as usize);
            let (offset, value) = ((word >> 16 & 0xffff) as usize, word >> 32);
            match word & 0xff {
                LOAD => registers[register] = context[offset / 4],
                COPY => registers[register] = registers[source_register],
                SHIFT_RIGHT => registers[register] >>= value,
                AND => registers[register] &= value,
                SET_CONSTANT => registers[register] = value,
                JUMP_IF_EQUAL if registers[register] == value => position += offset,
                JUMP_IF_NOT_EQUAL if registers[register] != value => position += offset,
                JUMP_IF_ANY_BIT if registers[register] & value != 0 => position += offset,
                JUMP_IF_EQUAL | JUMP_IF_NOT_EQUAL | JUMP_IF_ANY_BIT => {}
                EXIT => return registers[0] == 1,
                other => panic!("{other:#x}"),
            }
        }
    }

    #[test]
    fn only_the_allowed_devices_can_be_opened() {
        let (block_device, read_access) = (1, 2);
        assert!(allows(CHARACTER_DEVICE, read_access, 1, 3), "/dev/null");
        assert!(allows(CHARACTER_DEVICE, read_access, 5, 2), "/dev/ptmx");
        assert!(allows(CHARACTER_DEVICE, read_access, 136, 7), "/dev/pts/7");
        assert!(!allows(CHARACTER_DEVICE, read_access, 1, 1), "/dev/mem");
        assert!(
            !allows(CHARACTER_DEVICE, read_access, 5, 3),
            "/dev/ttyprintk"
        );
        assert!(
            allows(CHARACTER_DEVICE, read_access, 10, 200),
            "/dev/net/tun"
        );
        assert!(!allows(CHARACTER_DEVICE, read_access, 10, 229), "/dev/fuse");
        assert!(!allows(block_device, read_access, 1, 3), "a disk");
        assert!(allows(block_device, MKNOD, 8, 0), "creating /dev/sda");
    }

    #[test]
    fn a_granted_device_can_be_opened_as_granted_and_its_neighbours_cannot() {
        assert!(
            allows(BLOCK_DEVICE, READ, 7, 1) && allows(CHARACTER_DEVICE, READ | WRITE, 226, 128)
        );
        assert!(!allows(BLOCK_DEVICE, WRITE, 7, 1) && !allows(BLOCK_DEVICE, READ | WRITE, 7, 1));
        assert!(!allows(CHARACTER_DEVICE, READ, 7, 1));
        assert!(!allows(BLOCK_DEVICE, READ, 7, 2) && !allows(BLOCK_DEVICE, READ, 8, 1));
    }

    /// Runs the kernel's BPF verifier, using the cgroup v2 tree of this machine.
    #[test]
    fn the_kernel_accepts_the_program() {
        let roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(Path::new);
        let root = roots
            .into_iter()
            .find(|root| root.join("cgroup.procs").exists());
        let cgroup = root
            .expect("this test needs mounted cgroups")
            .join("kagero-test-devices");
        fs::create_dir_all(&cgroup).expect("this test needs root");
        let result = limit_v2(&cgroup, &granted());
        fs::remove_dir(&cgroup).unwrap();
        result.unwrap();
    }
}
