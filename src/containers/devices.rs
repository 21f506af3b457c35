//! Which devices a container may open: Docker's list, enforced by the container's cgroup.
//!
//! Mounting with `nodev` is not enough, because a container with `CAP_SYS_ADMIN` can mount a file system of its own.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

/// Character devices by major and minor number: null, zero, full, random, urandom; tty, console, ptmx.
const ALLOWED_DEVICES: [(u32, &[u32]); 2] = [(1, &[3, 5, 7, 8, 9]), (5, &[0, 1, 2])];
/// The major number of all terminals of `/dev/pts`.
const TERMINALS_MAJOR: u32 = 136;

/// Restricts devices with cgroup v1, by writing rules to `devices.deny` and `devices.allow`.
pub(crate) fn limit_v1(group: &Path) -> io::Result<()> {
    fs::write(group.join("devices.deny"), "a")?;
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
    for rule in rules.into_iter().chain(minor_rules) {
        fs::write(group.join("devices.allow"), rule)?;
    }
    Ok(())
}

/// Restricts devices with cgroup v2, by attaching a BPF program that allows or denies each access.
pub(crate) fn limit_v2(group: &Path) -> io::Result<()> {
    let group = fs::File::open(group)?;
    kagero_system_calls::filter_devices(group.as_fd(), &program())
}

// BPF opcodes (`linux/bpf.h`, `linux/bpf_common.h`), register numbers, and two values to compare with.
//
// Register 1 (`CONTEXT`) points to three 32-bit numbers: the types, the major number and the minor number. The first
// number has the device type in its low 16 bits and the access type in its high 16 bits.
const LOAD: u64 = 0x61;
const COPY: u64 = 0xbf;
const SHIFT_RIGHT: u64 = 0x77;
const AND: u64 = 0x57;
const SET: u64 = 0xb7;
const IF_EQUAL: u64 = 0x15;
const IF_NOT_EQUAL: u64 = 0x55;
const EXIT: u64 = 0x95;
const RESULT: u64 = 0;
const CONTEXT: u64 = 1;
const KIND: u64 = 2;
const MAJOR: u64 = 3;
const MINOR: u64 = 4;
const ACCESS: u64 = 5;
const MKNOD: u64 = 1;
const CHARACTER: u64 = 2;

/// Encodes one BPF instruction. For [`LOAD`], `offset` is in bytes. For a jump, it is the number of instructions to skip.
const fn instruction(code: u64, register: u64, from: u64, offset: u64, value: u64) -> u64 {
    code | register << 8 | from << 12 | offset << 16 | value << 32
}

fn program() -> Vec<u64> {
    let return_value = |value| {
        [
            instruction(SET, RESULT, 0, 0, value),
            instruction(EXIT, 0, 0, 0, 0),
        ]
    };
    let allow_if = |register, value| {
        let [set, exit] = return_value(1);
        [instruction(IF_NOT_EQUAL, register, 0, 2, value), set, exit]
    };
    let mut program = vec![
        instruction(LOAD, KIND, CONTEXT, 0, 0),
        instruction(LOAD, MAJOR, CONTEXT, 4, 0),
        instruction(LOAD, MINOR, CONTEXT, 8, 0),
        instruction(COPY, ACCESS, KIND, 0, 0),
        instruction(SHIFT_RIGHT, ACCESS, 0, 0, 16),
        instruction(AND, KIND, 0, 0, 0xffff),
    ];
    program.extend(allow_if(ACCESS, MKNOD));
    program.push(instruction(IF_EQUAL, KIND, 0, 2, CHARACTER));
    program.extend(return_value(0));
    program.extend(allow_if(MAJOR, TERMINALS_MAJOR.into()));
    for (major, minors) in ALLOWED_DEVICES {
        let minor_rules: Vec<u64> = minors
            .iter()
            .flat_map(|minor| allow_if(MINOR, (*minor).into()))
            .collect();
        program.push(instruction(
            IF_NOT_EQUAL,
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

    /// Whether the BPF program allows an access. Interprets the program as the kernel would.
    fn allows(kind: u64, access: u64, major: u64, minor: u64) -> bool {
        let program = program();
        let mut registers = [0; 6];
        let (mut position, context) = (0, [kind | access << 16, major, minor]);
        loop {
            let step = program[position];
            position += 1;
            let (register, from) = ((step >> 8 & 0xf) as usize, (step >> 12 & 0xf) as usize);
            let (offset, value) = ((step >> 16 & 0xffff) as usize, step >> 32);
            match step & 0xff {
                LOAD => registers[register] = context[offset / 4],
                COPY => registers[register] = registers[from],
                SHIFT_RIGHT => registers[register] >>= value,
                AND => registers[register] &= value,
                SET => registers[register] = value,
                IF_EQUAL if registers[register] == value => position += offset,
                IF_NOT_EQUAL if registers[register] != value => position += offset,
                IF_EQUAL | IF_NOT_EQUAL => {}
                EXIT => return registers[0] == 1,
                other => panic!("{other:#x}"),
            }
        }
    }

    #[test]
    fn only_the_allowed_devices_can_be_opened() {
        let (block, read) = (1, 2);
        assert!(allows(CHARACTER, read, 1, 3), "/dev/null");
        assert!(allows(CHARACTER, read, 5, 2), "/dev/ptmx");
        assert!(allows(CHARACTER, read, 136, 7), "/dev/pts/7");
        assert!(!allows(CHARACTER, read, 1, 1), "/dev/mem");
        assert!(!allows(CHARACTER, read, 5, 3));
        assert!(!allows(CHARACTER, read, 10, 200), "/dev/net/tun");
        assert!(!allows(block, read, 1, 3), "a disk");
        assert!(allows(block, MKNOD, 8, 0));
    }

    /// Runs the kernel's BPF verifier, using the cgroup v2 tree of this machine.
    #[test]
    fn the_kernel_accepts_the_program() {
        let roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(Path::new);
        let root = roots
            .into_iter()
            .find(|root| root.join("cgroup.procs").exists());
        let group = root
            .expect("this test needs mounted cgroups")
            .join("kagero-test-devices");
        fs::create_dir_all(&group).expect("this test needs root");
        let limited = limit_v2(&group);
        fs::remove_dir(&group).unwrap();
        limited.unwrap();
    }
}
