//! Runs compiled seccomp filters in a small BPF interpreter that behaves like the kernel's.

use super::*;

// The kernel's `AUDIT_ARCH_…` values, which tell a filter the architecture of a system call.
const AUDIT_ARCH_X86_64: u32 = 0xc000_003e;
const AUDIT_ARCH_I386: u32 = 0x4000_0003;
/// An architecture that no profile names.
const AUDIT_ARCH_S390X: u32 = 0x8000_0016;
const AF_INET: u64 = 2;
const SIGCHLD: u64 = 0x11;
const CLONE_NEWUSER: u64 = 0x1000_0000;
const PER_LINUX32: u64 = 0x8;
const ADDR_NO_RANDOMIZE: u64 = 0x4_0000;
/// The filter's answer that makes a system call fail with an errno.
const ERROR: fn(u32) -> u32 = |errno| RETURN_ERROR | errno;

/// Runs the filter `program` for the system call with this `number`, and returns the filter's answer.
fn run(program: &[Instruction], audit_arch: u32, number: u32, arguments: [u64; 2]) -> u32 {
    let load = |offset: u32| match offset {
        CALL_NUMBER_OFFSET => number,
        ARCHITECTURE_OFFSET => audit_arch,
        offset => {
            let argument = arguments[((offset - ARGUMENTS_OFFSET) / 8) as usize];
            (if offset % 8 == 0 {
                argument
            } else {
                argument >> 32
            }) as u32
        }
    };
    let (mut program_counter, mut accumulator) = (0, 0);
    loop {
        let current = program[program_counter];
        program_counter += 1;
        let jump = |is_true: bool| {
            usize::from(if is_true {
                current.jump_true
            } else {
                current.jump_false
            })
        };
        match current.code {
            LOAD => accumulator = load(current.operand),
            AND => accumulator &= current.operand,
            JUMP => program_counter += current.operand as usize,
            IF_EQUAL => program_counter += jump(accumulator == current.operand),
            IF_GREATER => program_counter += jump(accumulator > current.operand),
            IF_AT_LEAST => program_counter += jump(accumulator >= current.operand),
            RETURN => return current.operand,
            other => panic!("{other:#x}"),
        }
    }
}

fn call_number(name: &str) -> u32 {
    parse_table(X86_64)
        .find(|(_, listed_name)| *listed_name == name)
        .unwrap()
        .0
}

#[test]
fn the_default_profile_refuses_dangerous_calls() {
    let privileged = false;
    let capabilities = crate::capabilities::granted(privileged, &[], &[]).unwrap();
    let mut profile = default_profile(&capabilities);
    profile.architectures = vec!["SCMP_ARCH_X86_64".to_owned(), "SCMP_ARCH_X86".to_owned()];
    let program = compile(&profile).unwrap();
    let call = |name, argument| {
        run(
            &program,
            AUDIT_ARCH_X86_64,
            call_number(name),
            [argument, 0],
        )
    };
    for name in [
        "read", "execve", "openat", "futex", "chroot", "ptrace", "mseal",
    ] {
        assert_eq!(call(name, 0), ALLOW, "{name}");
    }
    for name in [
        "mount",
        "keyctl",
        "bpf",
        "unshare",
        "setns",
        "io_uring_setup",
        "kexec_load",
    ] {
        assert_eq!(call(name, 0), ERROR(EPERM), "{name}");
    }
    assert_eq!(call("clone", SIGCHLD), ALLOW);
    assert_eq!(call("clone", CLONE_NEWUSER | SIGCHLD), ERROR(EPERM));
    assert_eq!(call("clone3", 0), ERROR(ENOSYS));
    assert_eq!(call("socket", AF_INET), ALLOW);
    assert_eq!(call("socket", AF_VSOCK), ERROR(EPERM));
    // The kernel ignores the upper 32 bits of this argument, so they must not get a call past the filter.
    assert_eq!(call("socket", (1 << 32) + AF_VSOCK), ERROR(EPERM));
    assert_eq!(call("personality", PER_LINUX32), ALLOW);
    assert_eq!(
        call("personality", ADDR_NO_RANDOMIZE),
        ERROR(EPERM),
        "address randomization cannot be disabled"
    );
    let unknown_call = 9_999;
    assert_eq!(
        run(&program, AUDIT_ARCH_X86_64, unknown_call, [0, 0]),
        ERROR(ENOSYS)
    );
    let (i386_read, i386_mount) = (3, 21);
    assert_eq!(
        run(&program, AUDIT_ARCH_I386, i386_read, [0, 0]),
        ALLOW,
        "a 32-bit program may call read"
    );
    assert_eq!(
        run(&program, AUDIT_ARCH_I386, i386_mount, [0, 0]),
        ERROR(EPERM),
        "a 32-bit program may not call mount"
    );
    assert_eq!(run(&program, AUDIT_ARCH_S390X, 0, [0, 0]), KILL_PROCESS);
}

#[test]
fn capabilities_allow_their_system_calls() {
    let compile_with =
        |capability: &str| compile(&default_profile(&[capability.to_owned()])).unwrap();
    let admin_filter = compile_with("CAP_SYS_ADMIN");
    let call = |name| {
        run(
            &admin_filter,
            AUDIT_ARCH_X86_64,
            call_number(name),
            [CLONE_NEWUSER, 0],
        )
    };
    for name in ["mount", "clone", "clone3", "bpf"] {
        assert_eq!(call(name), ALLOW, "{name}");
    }
    assert_eq!(call("keyctl"), ERROR(EPERM));
    let time_filter = compile_with("CAP_SYS_TIME");
    assert_eq!(
        run(
            &time_filter,
            AUDIT_ARCH_X86_64,
            call_number("settimeofday"),
            [0, 0]
        ),
        ALLOW
    );
}
