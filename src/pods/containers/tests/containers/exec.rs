//! Tests of `exec`, and of a container's own input and terminal.

#![allow(
    clippy::disallowed_methods,
    reason = "tests, with real processes that take real time"
)]

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;

use kagero_containers::{ContainerDescription, ExecDescription, StartError, resize};

use crate::common::{Node, TIMEOUT, shell};

/// Reads a file to its end. Ignores errors, because a terminal reports its end as an error.
fn read_all(file: Option<OwnedFd>) -> String {
    let mut bytes = Vec::new();
    let _ = File::from(file.unwrap()).read_to_end(&mut bytes);
    String::from_utf8(bytes).unwrap()
}

fn command(script: &str) -> ExecDescription {
    ExecDescription {
        command: ["/bin/sh", "-c", script].map(str::to_owned).to_vec(),
        ..ExecDescription::default()
    }
}

#[test]
fn commands_run_in_a_container() {
    let node = Node::new();
    let description = ContainerDescription {
        user: Some("ann".to_owned()),
        env: vec![("COLOUR".to_owned(), "red".to_owned())],
        working_dir: Some("/srv".to_owned()),
        command: ["/bin/sleep", "100"].map(str::to_owned).to_vec(),
        ..ContainerDescription::default()
    };
    node.start("web", &description);
    let mut exec = node
        .containers()
        .exec(
            "web",
            &command("id -u; id -G; pwd; echo $COLOUR; pidof sleep; echo oh >&2; exit 9"),
        )
        .unwrap();
    assert_eq!(
        read_all(exec.stdout.take()),
        "1000\n1000 10\n/srv\nred\n1\n"
    );
    assert_eq!(read_all(exec.stderr.take()), "oh\n");
    assert_eq!(exec.wait().unwrap(), 9);

    let with_stdin = ExecDescription {
        stdin: true,
        ..command("cat; echo end")
    };
    let mut exec = node.containers().exec("web", &with_stdin).unwrap();
    let mut input = File::from(exec.stdin.take().unwrap());
    input.write_all(b"typed\n").unwrap();
    drop(input);
    assert_eq!(read_all(exec.stdout.take()), "typed\nend\n");
    assert_eq!(exec.wait().unwrap(), 0);

    let missing_program = ExecDescription {
        command: vec!["bash".to_owned()],
        ..ExecDescription::default()
    };
    let result = node.containers().exec("web", &missing_program);
    assert!(
        matches!(&result, Err(StartError::Command(text)) if text.contains("bash")),
        "{result:?}"
    );
    let result = node
        .containers()
        .exec("no-such-container", &command("true"));
    assert!(result.is_err(), "{result:?}");
}

#[test]
fn a_command_ends_when_its_handle_is_dropped() {
    let node = Node::new();
    node.start("web", &shell("exec sleep 100"));
    let exec = node
        .containers()
        .exec("web", &command("exec sleep 1000"))
        .unwrap();
    drop(exec);
    // `pidof` separates pids with spaces, so the loop ends when only the container's own `sleep` is left.
    let wait_script = "while pidof sleep | grep -q ' '; do sleep 0.02; done; echo gone";
    let mut exec = node
        .containers()
        .exec("web", &command(wait_script))
        .unwrap();
    assert_eq!(read_all(exec.stdout.take()), "gone\n");
}

#[test]
fn a_command_can_run_with_a_terminal() {
    let node = Node::new();
    node.start("web", &shell("exec sleep 100"));
    let description = ExecDescription {
        terminal: true,
        ..command("read word; tty; stty size; echo $word; exit 4")
    };
    let mut exec = node.containers().exec("web", &description).unwrap();
    exec.resize(30, 100).unwrap();
    File::from(exec.stdin.take().unwrap())
        .write_all(b"hello\n")
        .unwrap();
    let output = read_all(exec.stdout.take());
    assert_eq!(output, "hello\r\n/dev/pts/0\r\n30 100\r\nhello\r\n");
    assert_eq!(exec.wait().unwrap(), 4);
}

#[test]
fn several_clients_attach_to_a_containers_terminal() {
    let node = Node::new();
    let description = ContainerDescription {
        terminal: true,
        stdin: true,
        ..shell("read word; tty; stty size; exit 6")
    };
    node.start("console", &description);
    let stdin_once = false;
    let first_client = node.containers().attach("console", stdin_once).unwrap();
    let second_client = node.containers().attach("console", stdin_once).unwrap();
    let terminal = first_client.stdin.unwrap();
    resize(&terminal, 40, 120).unwrap();
    rustix::io::write(&terminal, b"hello\n").unwrap();
    let expected = "hello\r\n/dev/pts/0\r\n40 120\r\n";
    assert_eq!(read_all(first_client.stdout), expected);
    assert_eq!(read_all(second_client.stdout), expected);
    let exit = node.containers().wait("console", TIMEOUT).unwrap().unwrap();
    assert_eq!(exit.code, Some(6));
}
