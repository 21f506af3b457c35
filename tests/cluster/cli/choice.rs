//! Tests which cluster each command chooses, and that a command that changes something names it first.
//!
//! Each script has a network, an `/etc` and a `/var/lib` of its own. No server listens on port 2, the current context's, so the
//! error shows which address was chosen.

use std::fs;
use std::process::Command;

use crate::fixtures::dev::KAGERO;

const KUBECONFIG: &str = "current-context: staging
contexts: [{name: staging, context: {cluster: two}}, {name: other, context: {cluster: three}}]
clusters:
- {name: two, cluster: {server: 'http://127.0.0.1:2'}}
- {name: three, cluster: {server: 'http://127.0.0.1:3'}}";
const PRELUDE: &str = r#"
ip link set lo up
mount -t tmpfs none /etc
mount -t tmpfs none /var/lib
# As after installing the package, which makes no node.
mkdir /etc/kagero
touch /etc/kagero/config.yaml
kagero() { "$PROGRAM" "$@"; }
kagero secret > secret
start_node() {
    "$PROGRAM" run --init --name n1 --machine-id m1 --cloud none --runtime process --run-dir "$PWD/run" --data-dir "$PWD/data" "$@" 2> log &
    for _ in $(seq 600); do
        kagero gate n1 --api 127.0.0.1:6443 "$@" > /dev/null 2>&1 && return
        sleep 0.1
    done
    cat log
    exit 1
}
"#;
const STOPPING: [&str; 4] = ["evict n1", "gate n1", "roll true", "recover --dry-run"];
const CHANGING: [&str; 8] = [
    "evict n1",
    "roll true",
    "recover --yes",
    "revoke user/a",
    "backup save",
    "backup restore",
    "backup discard -n a",
    "image push ./missing.tar",
];
const READING: [&str; 5] = [
    "status",
    "status --check",
    "gate n1",
    "backup list",
    "backup restore --dry-run",
];

/// Returns all that the script has printed.
fn run(script: &str) -> String {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join(".kube")).unwrap();
    fs::write(home.path().join(".kube/config"), KUBECONFIG).unwrap();
    let output = Command::new("unshare")
        .args(["--net", "--pid", "--mount-proc", "--kill-child"])
        .args(["sh", "-ec", &format!("exec 2>&1\n{PRELUDE}{script}")])
        .current_dir(&home)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("HOME", home.path())
        .env("PROGRAM", KAGERO)
        .output()
        .unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_says(script: &str, expected: &str) {
    let said = run(script);
    assert!(said.contains(expected), "{script}: {said}");
}

#[test]
fn a_command_that_changes_something_first_names_the_current_context() {
    for command in CHANGING {
        let said = run(&format!("kagero {command}"));
        let first_line = said.lines().next();
        assert_eq!(first_line, Some("cluster: staging (127.0.0.1:2)"), "{said}");
    }
    for command in READING {
        let said = run(&format!("kagero {command}"));
        assert!(said.contains("connect to 127.0.0.1:2:"), "{said}");
        assert!(!said.contains("cluster: "), "{said}");
    }
}

#[test]
fn each_command_takes_each_spelling_and_a_flag_precedes_a_variable() {
    let others = ["status", "revoke user/a", "backup list", "notify"];
    for command in STOPPING.iter().chain(&others) {
        for (variables, flags) in [
            ("", "--server http://127.0.0.1:3"),
            ("", "--api 127.0.0.1:3"),
            ("KAGERO_API=127.0.0.1:4", "--server http://127.0.0.1:3"),
            ("KAGERO_SERVER=http://127.0.0.1:4", "--api 127.0.0.1:3"),
            ("KAGERO_API=127.0.0.1:4", "--context other"),
        ] {
            let script = format!("{variables} $PROGRAM {command} {flags}");
            assert_says(&script, "connect to 127.0.0.1:3:");
        }
        let both = format!("kagero {command} --server 127.0.0.1:3 --api 127.0.0.1:4");
        assert_says(&both, "use only one of them");
    }
}

#[test]
fn a_command_reads_only_the_variable_of_its_kind() {
    let (server, api) = ("KAGERO_SERVER=http://127.0.0.1", "KAGERO_API=127.0.0.1");
    let near_node = STOPPING.iter().chain(&["revoke user/a"]);
    let others = ["status", "backup list", "notify", "tenant list"];
    let commands = near_node.map(|it| (it, api, server));
    for (command, own, other) in commands.chain(others.iter().map(|it| (it, server, api))) {
        let script = format!("{other}:4 $PROGRAM {command}");
        assert_says(&script, "connect to 127.0.0.1:2:");
        assert_says(&format!("{own}:3 {script}"), "connect to 127.0.0.1:3:");
    }
}

#[test]
fn on_a_node_the_commands_that_stop_nodes_leave_kubectls_cluster_alone() {
    let enabled = "cd /etc; mkdir -p systemd/system/multi-user.target.wants; touch systemd/system/multi-user.target.wants/kagero.service;";
    for command in STOPPING {
        for node in [enabled, "export KAGERO_SECRET=secret;"] {
            let script = format!("{node} kagero {command}");
            assert_says(&script, "connect to 127.0.0.1:6443:");
            assert_says(&(script + " --context other"), "connect to 127.0.0.1:3:");
        }
    }
    // This node notes who it is, and has ended when the command runs.
    let stopped = "$PROGRAM run --init --cloud none --runtime process --run-dir $PWD/run 2> log &
        for _ in $(seq 600); do kagero status --api 127.0.0.1:6443 > /dev/null 2>&1 && break; sleep 0.1; done
        kill $!; wait; kagero evict n9";
    assert_says(stopped, "connect to 127.0.0.1:6443:");
    for flags in ["", "--secret secret"] {
        let script = format!("start_node {flags}; kagero evict n9");
        assert_says(&script, "cluster: 127.0.0.1:6443\n");
    }
}

/// Makes the context `shop.kagero` as `kagero up` leaves it, for the node of `start_node --secret secret`.
const MANAGED: &str = r#"
mkdir -p .config/kagero/shop
cp secret .config/kagero/shop/
echo '{"settings": {}, "environment": {}, "machines": [{"destination": "me@alias", "address": "127.0.0.1", "api": "127.0.0.1:6443"}]}' \
    > .config/kagero/shop/cluster.json
kagero kubeconfig --secret secret --server 127.0.0.1:6443 | sed -E 's/kagero-[0-9a-z]+$/shop.kagero/' > shop
export KUBECONFIG=.kube/config:shop
"#;

#[test]
fn the_commands_that_need_the_secret_take_that_of_the_chosen_context() {
    for command in [
        "kubeconfig",
        "token a --nodes a",
        "seal missing.yaml",
        "secret rotate",
    ] {
        let script = format!("{MANAGED} kagero {command}");
        assert_says(&script, "keeps no secret for the context staging");
        assert_says(&(script + " --context shop.kagero"), "kagero/shop/secret");
    }
    let script = format!("{MANAGED} kagero secret rotate --context shop.kagero");
    assert_says(&script, "cluster: shop.kagero (127.0.0.1:6443)");
}

#[test]
fn a_strangers_context_of_the_same_name_does_not_get_the_secret() {
    let named = "| sed -E 's/kagero-[0-9a-z]+$/shop.kagero/' > copy; kagero token a --nodes a --kubeconfig copy";
    let issue = |secret: &str, server: &str| {
        format!(
            "{MANAGED} kagero secret > theirs; kagero kubeconfig --secret {secret} --server {server} {named}"
        )
    };
    assert_says(&issue("theirs", "192.0.2.1"), "another cluster than");
    assert_says(&issue("secret", "192.0.2.1"), "using the secret in");
    assert_says(&issue("theirs", "127.0.0.1"), "using the secret in");
}

#[test]
fn roll_gives_its_command_the_destination_that_up_has_recorded() {
    let roll = "kagero roll 'echo \"to $SSH\"; kill $PPID'";
    let script = format!(
        "{MANAGED} start_node --secret secret; {roll} --context shop.kagero || {roll} --secret secret"
    );
    let said = run(&script);
    let told: Vec<_> = said.lines().filter(|it| it.starts_with("to ")).collect();
    assert_eq!(told, ["to me@alias", "to 127.0.0.1"], "{said}");
}
