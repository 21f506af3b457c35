//! Runs compiled filters in a small BPF interpreter that behaves like the kernel's.

use super::*;

const X86_64_AUDIT: u32 = 0xc000_003e;
const ERROR: fn(u32) -> u32 = |errno| RETURN_ERROR | errno;

/// The filter's answer to a system call.
fn run(program: &[Instruction], audit: u32, number: u32, arguments: [u64; 2]) -> u32 {
    let load = |offset: u32| match offset {
        NUMBER_OFFSET => number,
        ARCHITECTURE_OFFSET => audit,
        offset => {
            let argument = arguments[((offset - ARGUMENTS_OFFSET) / 8) as usize];
            (if offset % 8 == 0 {
                argument
            } else {
                argument >> 32
            }) as u32
        }
    };
    let (mut counter, mut value) = (0, 0);
    loop {
        let step = program[counter];
        counter += 1;
        let jump = |is_true: bool| {
            usize::from(if is_true {
                step.jump_true
            } else {
                step.jump_false
            })
        };
        match step.code {
            LOAD => value = load(step.operand),
            AND => value &= step.operand,
            JUMP => counter += step.operand as usize,
            IF_EQUAL => counter += jump(value == step.operand),
            IF_GREATER => counter += jump(value > step.operand),
            IF_AT_LEAST => counter += jump(value >= step.operand),
            RETURN => return step.operand,
            other => panic!("{other:#x}"),
        }
    }
}

fn number(name: &str) -> u32 {
    parse_table(X86_64)
        .find(|(_, known)| *known == name)
        .unwrap()
        .0
}

#[test]
fn the_default_profile_refuses_dangerous_calls() {
    let capabilities = crate::capabilities::granted(false, &[], &[]).unwrap();
    let mut profile = default_profile(&capabilities);
    profile.architectures = vec!["SCMP_ARCH_X86_64".to_owned(), "SCMP_ARCH_X86".to_owned()];
    let program = compile(&profile).unwrap();
    let call = |name, argument| run(&program, X86_64_AUDIT, number(name), [argument, 0]);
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
    assert_eq!(call("clone", 0x11), ALLOW);
    assert_eq!(call("clone", 0x1000_0011), ERROR(EPERM), "CLONE_NEWUSER");
    assert_eq!(call("clone3", 0), ERROR(ENOSYS));
    assert_eq!(call("socket", 2), ALLOW);
    assert_eq!(call("socket", AF_VSOCK), ERROR(EPERM));
    assert_eq!(call("socket", (1 << 32) + AF_VSOCK), ERROR(EPERM));
    assert_eq!(call("personality", 0x8), ALLOW);
    assert_eq!(
        call("personality", 0x004_0000),
        ERROR(EPERM),
        "address randomization cannot be disabled"
    );
    assert_eq!(run(&program, X86_64_AUDIT, 9_999, [0, 0]), ERROR(ENOSYS));
    assert_eq!(
        run(&program, 0x4000_0003, 3, [0, 0]),
        ALLOW,
        "a 32-bit program may call read"
    );
    assert_eq!(
        run(&program, 0x4000_0003, 21, [0, 0]),
        ERROR(EPERM),
        "a 32-bit program may not call mount"
    );
    assert_eq!(run(&program, 0x8000_0016, 0, [0, 0]), KILL_PROCESS);
}

#[test]
fn capabilities_allow_their_system_calls() {
    let compile_with =
        |capability: &str| compile(&default_profile(&[capability.to_owned()])).unwrap();
    let admin = compile_with("CAP_SYS_ADMIN");
    let call = |name| run(&admin, X86_64_AUDIT, number(name), [0x1000_0000, 0]);
    for name in ["mount", "clone", "clone3", "bpf"] {
        assert_eq!(call(name), ALLOW, "{name}");
    }
    assert_eq!(call("keyctl"), ERROR(EPERM));
    let clock = compile_with("CAP_SYS_TIME");
    assert_eq!(
        run(&clock, X86_64_AUDIT, number("settimeofday"), [0, 0]),
        ALLOW
    );
}
