//! The default seccomp profile, and the compiler from a profile to the kernel's filter (BPF).
//!
//! The default profile refuses the same system calls as Docker (docs.docker.com/engine/security/seccomp). A call that
//! belongs to a capability is allowed if the container has that capability. The seccomp actions for notifications,
//! tracing and logging are not supported.

use std::collections::{BTreeMap, BTreeSet};

use kagero_system_calls::Instruction;

use crate::oci::{Seccomp, SeccompAction, SeccompArgument, SeccompOperator, SeccompRule};

/// Linux's system call table for each architecture. Each line holds a call's number and its name.
const X86_64: &str = include_str!("seccomp/x86_64.txt");
const X86: &str = include_str!("seccomp/x86.txt");
const AARCH64: &str = include_str!("seccomp/aarch64.txt");

/// "Operation not permitted" and "Function not implemented".
const EPERM: u32 = 1;
const ENOSYS: u32 = 38;

/// System calls that no container may use.
const REFUSED_CALLS: &str = "_sysctl add_key afs_syscall create_module epoll_ctl_old epoll_wait_old get_kernel_syms getpmsg \
    io_uring_enter io_uring_register io_uring_setup kexec_file_load kexec_load keyctl listmount lsm_get_self_attr \
    lsm_list_modules lsm_set_self_attr migrate_pages move_pages nfsservctl pivot_root putpmsg query_module request_key \
    security statmount swapoff swapon sysfs tuxcall userfaultfd uselib ustat vm86 vm86old vserver";

/// Pairs of (capabilities, system calls). A container may use the calls only if it has one of the capabilities.
const CALLS_BY_CAPABILITY: [(&[&str], &str); 14] = [
    (&["CAP_DAC_READ_SEARCH"], "open_by_handle_at"),
    (
        &["CAP_SYS_ADMIN"],
        "fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie mount mount_setattr move_mount open_tree \
         open_tree_attr quotactl quotactl_fd setdomainname sethostname setns umount umount2 unshare",
    ),
    (&["CAP_SYS_ADMIN", "CAP_BPF"], "bpf"),
    (&["CAP_SYS_ADMIN", "CAP_PERFMON"], "perf_event_open"),
    (&["CAP_SYS_ADMIN", "CAP_SYSLOG"], "syslog"),
    (&["CAP_SYS_BOOT"], "reboot"),
    (&["CAP_SYS_CHROOT"], "chroot"),
    (
        &["CAP_SYS_MODULE"],
        "delete_module finit_module init_module",
    ),
    (
        &["CAP_SYS_NICE"],
        "get_mempolicy mbind set_mempolicy set_mempolicy_home_node",
    ),
    (&["CAP_SYS_PACCT"], "acct"),
    (&["CAP_SYS_PTRACE"], "kcmp pidfd_getfd process_madvise"),
    (&["CAP_SYS_RAWIO"], "ioperm iopl"),
    (
        &["CAP_SYS_TIME"],
        "clock_settime clock_settime64 settimeofday stime",
    ),
    (&["CAP_SYS_TTY_CONFIG"], "vhangup"),
];

/// All `CLONE_NEW…` flags of `clone`, which create namespaces.
const CLONE_NAMESPACE_FLAGS: u64 = 0x7E02_0000;
/// The socket family for connections from a virtual machine to its hypervisor.
const AF_VSOCK: u64 = 40;
/// The number of families of sockets in Linux 6.12.
const AF_MAX: u64 = 46;
/// The harmless arguments of `personality`: Linux, its 32-bit variants, and the query for the current value.
const PERSONALITIES: [u64; 5] = [0x0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

fn parse_table(text: &str) -> impl Iterator<Item = (u32, &str)> {
    text.lines().filter_map(|line| {
        let (number, name) = line.split_once(' ')?;
        Some((number.parse().ok()?, name))
    })
}

fn rule(names: &[&str], action: SeccompAction, args: Vec<SeccompArgument>) -> SeccompRule {
    SeccompRule {
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        action,
        errno_ret: None,
        args,
    }
}

fn first_argument_condition(value: u64, op: SeccompOperator) -> SeccompArgument {
    SeccompArgument {
        index: 0,
        value,
        value_two: 0,
        op,
    }
}

/// The default profile for a container with these capabilities (`CAP_…`).
pub(crate) fn default_profile(capabilities: &[String]) -> Seccomp {
    let has_any = |wanted: &[&str]| {
        capabilities
            .iter()
            .any(|granted| wanted.contains(&granted.as_str()))
    };
    let (architectures, tables): (&[&str], &[&str]) = if cfg!(target_arch = "aarch64") {
        (&["SCMP_ARCH_AARCH64"], &[AARCH64])
    } else {
        (&["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"], &[X86_64, X86])
    };
    let mut allowed_calls: Vec<&str> = tables
        .iter()
        .flat_map(|text| parse_table(text))
        .map(|(_, name)| name)
        .collect();
    allowed_calls.sort_unstable();
    allowed_calls.dedup();
    let without_capability = CALLS_BY_CAPABILITY
        .iter()
        .filter(|(required, _)| !has_any(required))
        .flat_map(|(_, names)| names.split_whitespace());
    let refused_calls: BTreeSet<&str> = REFUSED_CALLS
        .split_whitespace()
        .chain(without_capability)
        .collect();
    let has_own_rule = |name: &str| {
        matches!(name, "socket" | "personality")
            || (matches!(name, "clone" | "clone3") && !has_any(&["CAP_SYS_ADMIN"]))
    };
    allowed_calls.retain(|name| !refused_calls.contains(name) && !has_own_rule(name));

    let allow = SeccompAction::Allow;
    let mut rules = vec![rule(&allowed_calls, allow, Vec::new())];
    // Allow each socket family except `AF_VSOCK` with its own rule. A single "not equal" rule could be bypassed by
    // setting the argument's upper bits: the filter compares 64 bits, but the kernel reads only 32.
    for family in (0..AF_MAX).filter(|family| *family != AF_VSOCK) {
        let condition = first_argument_condition(family, SeccompOperator::Equal);
        rules.push(rule(&["socket"], allow, vec![condition]));
    }
    for personality in PERSONALITIES {
        let condition = first_argument_condition(personality, SeccompOperator::Equal);
        rules.push(rule(&["personality"], allow, vec![condition]));
    }
    if !has_any(&["CAP_SYS_ADMIN"]) {
        let no_namespaces =
            first_argument_condition(CLONE_NAMESPACE_FLAGS, SeccompOperator::MaskedEqual);
        rules.push(rule(&["clone"], allow, vec![no_namespaces]));
        // A filter cannot read the flags of `clone3`, which are in memory. On ENOSYS, C libraries fall back to `clone`.
        let mut clone3 = rule(&["clone3"], SeccompAction::Errno, Vec::new());
        clone3.errno_ret = Some(ENOSYS);
        rules.push(clone3);
    }
    Seccomp {
        default_action: SeccompAction::Errno,
        default_errno_ret: Some(EPERM),
        architectures: architectures
            .iter()
            .map(|name| (*name).to_owned())
            .collect(),
        syscalls: rules,
    }
}

/// Why a profile cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeccompError {
    /// The architecture is unknown, or is not this processor's.
    #[error("the seccomp profile is for {0:?}, which this binary does not know")]
    Architecture(String),
    /// The profile has so many rules that a jump in the filter would be longer than BPF allows.
    #[error("the seccomp profile has too many rules for {0:?}")]
    Rules(String),
}

// The opcodes, input offsets and return values of a filter (`linux/bpf_common.h`, `linux/seccomp.h`, `linux/audit.h`).
const LOAD: u16 = 0x20;
const AND: u16 = 0x54;
const JUMP: u16 = 0x05;
const IF_EQUAL: u16 = 0x15;
const IF_GREATER: u16 = 0x25;
const IF_AT_LEAST: u16 = 0x35;
const RETURN: u16 = 0x06;
const CALL_NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;
const ARGUMENTS_OFFSET: u32 = 16;
const KILL_PROCESS: u32 = 0x8000_0000;
const RETURN_ERROR: u32 = 0x0005_0000;
const ALLOW: u32 = 0x7fff_0000;

/// Builds a BPF instruction. A conditional jump skips `jump_true` instructions if its condition is true, and
/// `jump_false` otherwise.
fn instruction(code: u16, operand: u32, jump_true: u8, jump_false: u8) -> Instruction {
    Instruction {
        code,
        jump_true,
        jump_false,
        operand,
    }
}

fn return_instruction(action: SeccompAction, errno: Option<u32>) -> Instruction {
    let value = match action {
        SeccompAction::Allow => ALLOW,
        SeccompAction::Errno => RETURN_ERROR | (errno.unwrap_or(EPERM) & 0xffff),
    };
    instruction(RETURN, value, 0, 0)
}

/// Compiles a profile into a filter. The filter kills programs whose architecture the profile does not name.
pub(crate) fn compile(profile: &Seccomp) -> Result<Vec<Instruction>, SeccompError> {
    let mut program = vec![instruction(LOAD, ARCHITECTURE_OFFSET, 0, 0)];
    for architecture in &profile.architectures {
        // The numbers are the kernel's `AUDIT_ARCH_…` constants.
        let (audit_arch, table_text) = match architecture.as_str() {
            "SCMP_ARCH_X86_64" => (0xc000_003e, X86_64),
            "SCMP_ARCH_X86" => (0x4000_0003, X86),
            "SCMP_ARCH_AARCH64" => (0xc000_00b7, AARCH64),
            other => return Err(SeccompError::Architecture(other.to_owned())),
        };
        let block = compile_architecture(profile, table_text, architecture)?;
        let length =
            u32::try_from(block.len()).map_err(|_| SeccompError::Rules(architecture.clone()))?;
        program.push(instruction(IF_EQUAL, audit_arch, 1, 0));
        program.push(instruction(JUMP, length, 0, 0));
        program.extend(block);
    }
    program.push(instruction(RETURN, KILL_PROCESS, 0, 0));
    Ok(program)
}

fn compile_architecture(
    profile: &Seccomp,
    table_text: &str,
    architecture: &str,
) -> Result<Vec<Instruction>, SeccompError> {
    let mut rules: BTreeMap<&str, Vec<&SeccompRule>> = BTreeMap::new();
    for rule in &profile.syscalls {
        for name in &rule.names {
            rules.entry(name).or_default().push(rule);
        }
    }
    let mut program = vec![instruction(LOAD, CALL_NUMBER_OFFSET, 0, 0)];
    let mut allowed_calls = Vec::new();
    let mut last_number = 0;
    for (number, name) in parse_table(table_text) {
        last_number = last_number.max(number);
        match rules.get(name).map(Vec::as_slice) {
            None => {}
            Some([first, ..]) if first.args.is_empty() && first.action == SeccompAction::Allow => {
                allowed_calls.push(number);
            }
            Some(call_rules) => {
                let block = compile_call(profile, call_rules);
                let length = block.len().try_into();
                let length = length.map_err(|_| SeccompError::Rules(architecture.to_owned()))?;
                program.push(instruction(IF_EQUAL, number, 0, length));
                program.extend(block);
            }
        }
    }
    allowed_calls.sort_unstable();
    // Allow each range of consecutive call numbers with one pair of comparisons. One of them suffices to pass a range:
    // the kernel runs the filter for every call number when it loads it.
    for range in allowed_calls.chunk_by(|previous, next| next - previous == 1) {
        let (low, high) = (range[0], range[range.len() - 1]);
        program.push(instruction(IF_GREATER, high, 2, 0));
        program.push(instruction(IF_AT_LEAST, low, 0, 1));
        program.push(instruction(RETURN, ALLOW, 0, 0));
    }
    // Calls that are newer than the tables return ENOSYS, so that programs fall back to older calls.
    program.push(instruction(IF_GREATER, last_number, 0, 1));
    program.push(return_instruction(SeccompAction::Errno, Some(ENOSYS)));
    program.push(return_instruction(
        profile.default_action,
        profile.default_errno_ret,
    ));
    Ok(program)
}

/// Compiles the rules of one system call. The filter tries them in order.
fn compile_call(profile: &Seccomp, rules: &[&SeccompRule]) -> Vec<Instruction> {
    let mut program = Vec::new();
    for rule in rules {
        let mut checks = Vec::new();
        for argument in &rule.args {
            checks.extend(compile_argument(argument));
        }
        // A failed check jumps past the rule's last instruction, which returns the rule's action.
        let length = checks.len();
        for (index, check) in checks.iter_mut().enumerate() {
            let skip_count = u8::try_from(length - index).unwrap_or(u8::MAX);
            if check.jump_false == JUMP_ON_MISMATCH {
                check.jump_false = skip_count;
            }
            if check.jump_true == JUMP_ON_MISMATCH {
                check.jump_true = skip_count;
            }
        }
        program.extend(checks);
        program.push(return_instruction(rule.action, rule.errno_ret));
    }
    program.push(return_instruction(
        profile.default_action,
        profile.default_errno_ret,
    ));
    program
}

/// A placeholder for the distance of a jump past the end of a rule. [`compile_call`] replaces it with the real
/// distance.
const JUMP_ON_MISMATCH: u8 = u8::MAX;

/// Compiles a condition on a 64-bit argument. BPF works on 32 bits, so the two halves are compared separately.
fn compile_argument(argument: &SeccompArgument) -> Vec<Instruction> {
    let lower_offset = ARGUMENTS_OFFSET + 8 * argument.index;
    let upper_offset = lower_offset + 4;
    let halves = |value: u64| ((value >> 32) as u32, (value & 0xffff_ffff) as u32);
    let load = |offset| instruction(LOAD, offset, 0, 0);
    match argument.op {
        SeccompOperator::Equal => {
            let (upper, lower) = halves(argument.value);
            vec![
                load(upper_offset),
                instruction(IF_EQUAL, upper, 0, JUMP_ON_MISMATCH),
                load(lower_offset),
                instruction(IF_EQUAL, lower, 0, JUMP_ON_MISMATCH),
            ]
        }
        SeccompOperator::NotEqual => {
            let (upper, lower) = halves(argument.value);
            vec![
                load(upper_offset),
                instruction(IF_EQUAL, upper, 0, 2),
                load(lower_offset),
                instruction(IF_EQUAL, lower, JUMP_ON_MISMATCH, 0),
            ]
        }
        SeccompOperator::MaskedEqual => {
            let ((mask_upper, mask_lower), (upper, lower)) =
                (halves(argument.value), halves(argument.value_two));
            vec![
                load(upper_offset),
                instruction(AND, mask_upper, 0, 0),
                instruction(IF_EQUAL, upper, 0, JUMP_ON_MISMATCH),
                load(lower_offset),
                instruction(AND, mask_lower, 0, 0),
                instruction(IF_EQUAL, lower, 0, JUMP_ON_MISMATCH),
            ]
        }
    }
}

#[cfg(test)]
mod tests;
