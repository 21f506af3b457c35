//! Runs the same commands in a Docker container and in a Kagero container. The two outputs must be the same.
//!
//! Kagero is deliberately stricter in one way, which this test does not compare: `/sys/fs/cgroup` is read-only.

use std::process::Command;

use crate::common::{Node, shell};

const IMAGE: &str = "kagero-test-containers";

/// The script whose output is compared. Each section first prints a label that says what it checks.
const CHECKS: &str = r#"
echo rights; grep -E '^(Cap|NoNewPrivs|Seccomp:)' /proc/self/status
echo user; id; pwd; umask; echo "$PATH $HOME"
echo devices; cd /dev; for name in *; do [ $name = console ] || echo "$name $(stat -c '%F %a %t:%T' $name)"; done; cd /
echo mounts; for path in /proc /sys /dev/pts /dev/shm /dev/mqueue; do
    grep -o " $path [a-z0-9]* r[ow],*[a-z,]*" /proc/mounts | sed 's/,relatime//; s/,seclabel//' | head -n 1; done
echo hidden; for path in /proc/kcore /proc/keys /proc/timer_list /proc/acpi /proc/scsi /sys/firmware; do
    [ -e $path ] && echo "$path $(ls -A $path 2>/dev/null | grep -v ^$path | wc -l) $(head -c 9 $path 2>/dev/null | wc -c)"; done
echo changes; for path in /proc/sys/kernel/panic /proc/sysrq-trigger /proc/irq/default_smp_affinity /sys/power/state; do
    (: >>$path) 2>/dev/null && echo "$path can be written"; done
echo calls; for call in "unshare -U true" "unshare -m true" "mount -t tmpfs x /tmp" "hostname x" "chroot / true" \
    "mknod /tmp/x c 1 3" "mknod /tmp/y b 8 0" "ping -c 1 127.0.0.1" "dmesg" "nice -n -5 true" "setarch i686 true" \
    "head -c 1 /tmp/y" "chattr +i /tmp/x" "swapoff -a" "ip link set lo down" "ip link add x type dummy" "pivot_root / /"; do
    if $call >/dev/null 2>&1; then echo "$call: yes"; else echo "$call: no"; fi; done
"#;

#[test]
fn docker_and_kagero_restrict_a_container_in_the_same_way() {
    let mut node = Node::new();
    node.import_to_docker(IMAGE);
    let docker = |args: &[&str]| Command::new("docker").args(args).output().unwrap();
    let run_args = [
        "run",
        "--rm",
        "--network",
        "none",
        IMAGE,
        "/bin/sh",
        "-c",
        CHECKS,
    ];
    let expected = docker(&run_args);
    docker(&["rmi", IMAGE]);
    // Docker's image has only the busybox layer.
    node.layers.truncate(1);
    let (_, actual) = node.run("same", &shell(CHECKS));
    let expected = String::from_utf8(expected.stdout).unwrap();
    assert!(expected.contains("calls"), "{expected}");
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let (expected, actual) = (lines(&expected), lines(&actual));
    let extra_lines = |output: &[String], other_output: &[String]| {
        let extra = output.iter().filter(|line| !other_output.contains(line));
        extra.cloned().collect::<Vec<_>>()
    };
    let differences = (
        extra_lines(&expected, &actual),
        extra_lines(&actual, &expected),
    );
    assert_eq!(
        differences,
        (Vec::new(), Vec::new()),
        "the lines that only Docker printed, and those that only Kagero printed"
    );
}
