//! Runs compiled filters in a small BPF interpreter that behaves like the kernel's.

use super::*;

const X86_64_AUDIT: u32 = 0xc000_003e;
const ERROR: fn(u32) -> u32 = |errno| RETURN_ERROR | errno;

/// The filter's answer to a system call.
fn run(program: &[Instruction], audit: u32, number: u32, arguments: [u64; 2]) -> u32 {
    let load = |at: u32| match at {
        NUMBER_AT => number,
        ARCHITECTURE_AT => audit,
        at => {
            let argument = arguments[((at - ARGUMENTS_AT) / 8) as usize];
            (if at % 8 == 0 {
                argument
            } else {
                argument >> 32
            }) as u32
        }
    };
    let (mut at, mut value) = (0, 0);
    loop {
        let step = program[at];
        at += 1;
        let jump = |holds: bool| {
            usize::from(if holds {
                step.jump_true
            } else {
                step.jump_false
            })
        };
        match step.code {
            LOAD => value = load(step.operand),
            AND => value &= step.operand,
            JUMP => at += step.operand as usize,
            IF_EQUAL => at += jump(value == step.operand),
            IF_GREATER => at += jump(value > step.operand),
            IF_AT_LEAST => at += jump(value >= step.operand),
            RETURN => return step.operand,
            other => panic!("{other:#x}"),
        }
    }
}

fn number(name: &str) -> u32 {
    table(X86_64).find(|(_, known)| *known == name).unwrap().0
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
        "no random addresses"
    );
    assert_eq!(run(&program, X86_64_AUDIT, 9_999, [0, 0]), ERROR(ENOSYS));
    assert_eq!(
        run(&program, 0x4000_0003, 3, [0, 0]),
        ALLOW,
        "a 32-bit program reads"
    );
    assert_eq!(
        run(&program, 0x4000_0003, 21, [0, 0]),
        ERROR(EPERM),
        "and mounts nothing"
    );
    assert_eq!(run(&program, 0x8000_0016, 0, [0, 0]), KILL_PROCESS);
}

#[test]
fn capabilities_allow_their_system_calls() {
    let with = |capability: &str| compile(&default_profile(&[capability.to_owned()])).unwrap();
    let admin = with("CAP_SYS_ADMIN");
    let call = |name| run(&admin, X86_64_AUDIT, number(name), [0x1000_0000, 0]);
    for name in ["mount", "clone", "clone3", "bpf"] {
        assert_eq!(call(name), ALLOW, "{name}");
    }
    assert_eq!(call("keyctl"), ERROR(EPERM));
    let clock = with("CAP_SYS_TIME");
    assert_eq!(
        run(&clock, X86_64_AUDIT, number("settimeofday"), [0, 0]),
        ALLOW
    );
}
