//! Runs containers with Debian's `runc` instead of Kagero's own OCI runtime.

use std::fs::File;
use std::time::Duration;

use kagero_containers::{
    ContainerDescription, ExecDescription, ImageConfig, SandboxDescription, State,
};

use crate::common::{Node, shell};

#[test]
fn runc_runs_the_bundles_that_kagero_writes() {
    let node = Node::with_runtime(Some("/usr/sbin/runc"));
    let description = SandboxDescription {
        hostname: "web-1".to_owned(),
        ..SandboxDescription::default()
    };
    let sandbox = node
        .containers()
        .create_sandbox("web", &description)
        .unwrap();
    let container = ContainerDescription {
        user: Some("ann".to_owned()),
        namespaces: sandbox.namespaces(),
        ..shell("hostname; id -u; grep -E '^(CapBnd|Seccomp):' /proc/self/status; exit 7")
    };
    let (exit, output) = node.run("one", &container);
    // `CapBnd` is the bit mask of the default capabilities. `Seccomp: 2` means that a filter is active.
    let rights = "CapBnd:\t00000000a80425fb\nSeccomp:\t2\n";
    assert_eq!(
        (exit.code, output),
        (Some(7), format!("web-1\n1000\n{rights}"))
    );

    let state = node.start("two", &shell("exec sleep 100"));
    assert!(matches!(state, State::Running { .. }), "{state:?}");
    let command = ["/bin/sh", "-c", "pidof sleep; exit 5"]
        .map(str::to_owned)
        .to_vec();
    let exec = ExecDescription {
        command,
        ..ExecDescription::default()
    };
    let mut exec = node.containers().exec("two", &exec).unwrap();
    assert_eq!(
        std::io::read_to_string(File::from(exec.stdout.take().unwrap())).unwrap(),
        "1\n"
    );
    assert_eq!(exec.wait().unwrap(), 5);
    assert!(node.containers().usage("two").unwrap().pids > 0);
    let exit = node.containers().stop("two", Duration::ZERO).unwrap();
    assert_eq!(exit.unwrap().code, Some(137));

    let missing_program = ContainerDescription {
        command: vec!["ngnix".to_owned()],
        ..ContainerDescription::default()
    };
    let failed = node.try_start("none", &ImageConfig::default(), &missing_program);
    let text = failed.expect_err("there is no such program").to_string();
    assert!(text.contains("executable file not found"), "{text}");
}
