//! Every command that waits, with a forbidden user, a wrong name, and a result that never comes. None may succeed, and
//! the first two must not wait.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::scope;
use std::time::Duration;

use kagero::env::test_ports::reserve_address;
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use tokio::time::Instant;

use self::Case::{Frozen, Impossible, Run};
use self::Stage::{Laptop, Node, Project, Tenants};
use crate::compose::{COMPOSE, idle};
use crate::fixtures::dev::{Dev, FORMATION_TIMEOUT, KAGERO, signal, until};
use crate::fixtures::machines::Machines;

/// For a forbidden user and a wrong name, whose `--timeout` is ten minutes.
const AT_ONCE: Duration = Duration::from_secs(5);
/// For a `--timeout` of a second. A command may clean up after it.
const SOON: Duration = Duration::from_secs(20);
/// The seconds of `--timeout` for a result that never comes. The next applies if the time has ended at an earlier step.
const TIMEOUTS: [u64; 4] = [1, 4, 16, 50];

/// What a command works on. The rows of one stage run in the table's order, beside those of the others.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// The project `shop`. Its `web` gets no further pod, and its `slow` does not stop.
    Project,
    /// The tenant `shop`, which nobody reaches, and whose namespace cannot go.
    Tenants,
    /// A cluster with a store, a silent receiver, a budget that allows nothing, and the deleted namespace `gone`.
    Node,
    /// No kubeconfig, and a script in the place of ssh. The cluster `old` is that of [`Node`], with two more machines.
    Laptop,
}

#[derive(Clone, Copy)]
enum Case {
    /// The command's arguments, and a part of its message.
    Run(&'static str, &'static str),
    /// The same, while the node's process is stopped. It is for a result that no healthy cluster withholds.
    Frozen(&'static str, &'static str),
    Impossible(#[expect(dead_code, reason = "it is for the reader")] &'static str),
}

const FORBIDDEN: &str = "forbidden";
const WAITED: &str = "waited 1s";
const NO_SERVICE: &str = "no service wob";
const NO_TENANT: &str = "there is no tenant shpo";
const UNREACHABLE: &str = "does not answer this machine";
const NO_ADMINISTRATOR: &str = "only an administrator";
const NO_SSH: &str = "refusing.test: cannot log in";
const BACKUP: &str = "backups/volumes/goen/data/20270101T000000Z_1";
const NO_NAME: Case = Impossible("it takes no name");
const NO_LOGIN: Case = Impossible("it makes its own cluster, and its user");

/// The command, its stage, and its cases: a forbidden user, a wrong name, and a result that never comes.
type Row = (&'static str, Stage, [Case; 3]);

#[rustfmt::skip]
const TABLE: &[Row] = &[
    ("compose restart", Project, [Run("", FORBIDDEN), Run("wob", NO_SERVICE), Run("web", "the services are not ready")]),
    ("compose start", Project, [Run("", FORBIDDEN), Run("-p shpo", "no services of a project shpo"), Run("web", "the services are not ready")]),
    ("compose up", Project, [Run("", FORBIDDEN), Run("wob", NO_SERVICE), Run("web", WAITED)]),
    ("compose run", Project, [Run("web", FORBIDDEN), Run("wob", NO_SERVICE), Run("web", WAITED)]),
    ("compose pull", Project, [Run("", FORBIDDEN), Run("wob", NO_SERVICE), Run("web", "waiting for a node")]),
    ("compose create", Project, [Run("", FORBIDDEN), Run("wob", NO_SERVICE), Run("web --pull always", "waiting for a node")]),
    ("compose scale", Project, [Run("web=2", FORBIDDEN), Run("wob=2", NO_SERVICE), Run("web=2", WAITED)]),
    ("compose rollback", Project, [Run("", FORBIDDEN), Run("9", "there is no version 9"), Run("1", WAITED)]),
    ("compose stop", Project, [Run("", FORBIDDEN), Run("wob", NO_SERVICE), Run("slow", "not gone yet: Pod slow")]),
    ("compose down", Project, [Run("", FORBIDDEN), Run("-p shpo", "of a project shpo"), Run("", "not gone yet: Pod slow")]),
    ("batch run", Project, [
        Run("--seeds 1 --out a -- true", "you may not"),
        Run("--resume shpo", "cannot read shpo/run.json"),
        Run("--seeds 1-999 --out b --runners 1 --slots 999 --wait-timeout 1s -- true", "no runner has worked"),
    ]),
    ("tenant kubeconfig", Tenants, [Run("shop", FORBIDDEN), Run("shpo", NO_TENANT), Run("shop", UNREACHABLE)]),
    ("tenant revoke", Tenants, [Run("shop user/admin", FORBIDDEN), Run("shpo user/admin", NO_TENANT), Run("shop user/admin", UNREACHABLE)]),
    ("tenant rotate", Tenants, [Run("shop", FORBIDDEN), Run("shpo", NO_TENANT), Run("shop", UNREACHABLE)]),
    ("tenant set", Tenants, [Run("shop", FORBIDDEN), Run("shpo", NO_TENANT), Run("shop --image kagero.internal/a/none:1", "after 1 s (--timeout)")]),
    ("tenant upgrade", Tenants, [Run("shop", FORBIDDEN), Run("shpo", NO_TENANT), Run("shop --image kagero.internal/a/none:2", "after 1 s (--timeout)")]),
    ("tenant create", Tenants, [
        Run("bank", FORBIDDEN),
        Run("shop --replace member-3", "the tenant has no member-3"),
        Run("bank --image kagero.internal/a/none:3", "after 1 s (--timeout)"),
    ]),
    ("tenant delete", Tenants, [Run("shop --yes", FORBIDDEN), Run("shpo --yes", NO_TENANT), Run("shop --yes", "still being deleted")]),
    ("tenant restore", Tenants, [Run("shop", FORBIDDEN), Run("shpo", "no deleted tenant shpo"), Run("shop", "still being deleted")]),
    ("gate", Node, [Run("n1", FORBIDDEN), Run("n9", "no node \"n9\""), Run("n1", "budget")]),
    ("revoke", Node, [Run("user/ann", FORBIDDEN), Run("user/nan", "nan"), Run("user/ann", WAITED)]),
    ("notify", Node, [Run("", FORBIDDEN), NO_NAME, Run("", WAITED)]),
    ("backup restore", Node, [Run("", NO_ADMINISTRATOR), Run("--namespace goen", "goen"), Run("--namespace gone", WAITED)]),
    ("backup save", Node, [Run("", NO_ADMINISTRATOR), NO_NAME, Frozen("", WAITED)]),
    ("backup list", Node, [Run("", NO_ADMINISTRATOR), NO_NAME, Frozen("", WAITED)]),
    ("backup show", Node, [Run("", NO_ADMINISTRATOR), Run("--namespace goen", "goen"), Frozen("", WAITED)]),
    ("backup verify", Node, [Run("", NO_ADMINISTRATOR), Run("--namespace goen", "goen"), Frozen("", WAITED)]),
    ("backup key", Node, [Run(BACKUP, NO_ADMINISTRATOR), Run(BACKUP, "no such backup"), Frozen(BACKUP, WAITED)]),
    ("backup discard", Node, [Run("--namespace gone", NO_ADMINISTRATOR), Run("--namespace goen", "goen"), Frozen("--namespace gone", WAITED)]),
    ("image push", Node, [Run("./app.tar", FORBIDDEN), Run("./app.tar --namespace goen", "goen"), Frozen("./app.tar", WAITED)]),
    ("diff", Node, [Run("manifests", FORBIDDEN), Run("manifest", "manifest"), Frozen("manifests", WAITED)]),
    ("recover", Node, [Run("--yes", FORBIDDEN), Run("--yes --dead n9", "nothing to recover"), Frozen("--yes", WAITED)]),
    ("roll", Node, [Run("true", FORBIDDEN), Run("--nodes n9 true", "n9"), Run("--no-drain true", WAITED)]),
    ("secret rotate", Node, [
        Run("--api $(cat api) --secret other-secret", "the secret is this cluster's"),
        Run("--api $(cat api) --secret secert", "secert"),
        Run("--api $(cat api) --secret unread-copy", WAITED),
    ]),
    ("up", Laptop, [Run("--name new root@refusing.test", NO_SSH), Run("--name new root@typo.test", "typo.test: cannot log in"), Run("--name new root@silent.test", WAITED)]),
    ("remove", Laptop, [Run("--name old root@refusing.test", NO_SSH), Run("--name old root@typo.test", "typo.test"), Run("--name old root@silent.test", WAITED)]),
    ("dev", Laptop, [NO_LOGIN, NO_NAME, Impossible("nothing outside can hold its cluster back; `dev_gives_up…` gives it no time")]),
    ("demo", Laptop, [NO_LOGIN, NO_NAME, Run("--runtime process --pods 1", WAITED)]),
];

const SSH: &str = r#"case "$*" in
  *-G*) echo hostname 127.0.0.1 ;;
  *-O*) ;;
  *refusing*) echo 'root@refusing.test: Permission denied (publickey).' >&2; exit 255 ;;
  *silent*) exec sleep 30 ;;
  *) echo 'ssh: Could not resolve hostname typo.test' >&2; exit 255 ;;
esac"#;

const OBJECTS: &str = "---
{apiVersion: v1, kind: Namespace, metadata: {name: gone}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: gone}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {nodeSelector: {none: none}, containers: [{name: a, image: a}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: guarded, labels: {app: guarded}}, spec: {containers: [{name: a, image: a, command: [sleep, '300']}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: all}, spec: {minAvailable: 1, selector: {matchLabels: {app: guarded}}}}
";

/// The user's folder. It has the kubeconfigs `admin` and `ann`, who has no rights, for `dev` and for `node`.
struct Desk(TempDir);

impl Desk {
    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        path
    }

    /// Returns the exit code and the output of a line for sh.
    fn run(&self, stage: Stage, user: &str, line: &str) -> (Option<i32>, String) {
        let folder = self.0.path();
        let cluster = match stage {
            Project | Tenants => "dev",
            Node => "node",
            Laptop => "none",
        };
        // A file, since a child of the command may keep a pipe open.
        let output = tempfile::NamedTempFile::new().unwrap();
        let status = Command::new("sh")
            .args(["-ec", line])
            .env(
                "PATH",
                format!(
                    "{}/bin:{}",
                    folder.display(),
                    std::env::var("PATH").unwrap()
                ),
            )
            .env("HOME", folder)
            .env_remove("XDG_CONFIG_HOME")
            .env("KUBECONFIG", folder.join(format!("{cluster}-{user}")))
            .current_dir(folder)
            .stdin(Stdio::null())
            .stdout(output.as_file().try_clone().unwrap())
            .stderr(output.as_file().try_clone().unwrap())
            .status();
        (status.unwrap().code(), fs::read_to_string(output).unwrap())
    }

    fn prepare(&self, stage: Stage, lines: &str) {
        let (code, said) = self.run(stage, "admin", lines);
        assert_eq!(code, Some(0), "{lines}\n{said}");
    }

    fn issue_kubeconfigs(&self, cluster: &str, secret: &str, api: &str) {
        let issue = format!("kagero kubeconfig --secret {secret} --server {api}");
        self.prepare(
            Laptop,
            &format!("{issue} >{cluster}-admin; {issue} ann >{cluster}-ann"),
        );
    }

    /// Returns what is wrong with the command's end.
    fn judge(&self, (command, stage): (&str, Stage), column: usize, case: Case) -> Option<String> {
        let (Run(arguments, cause) | Frozen(arguments, cause)) = case else {
            return None;
        };
        let (user, timeouts) = [
            ("ann", &[600][..]),
            ("admin", &[600][..]),
            ("admin", &TIMEOUTS[..]),
        ][column];
        let mut faults = String::new();
        for seconds in timeouts {
            let (limit, end) = if column < 2 {
                (AT_ONCE, SOON)
            } else {
                let limit = SOON + Duration::from_secs(seconds - 1);
                (limit, limit)
            };
            let waited = format!("waited {seconds}s");
            let cause = cause
                .replace(WAITED, &waited)
                .replace("after 1 s", &format!("after {seconds} s"));
            let line = format!("kagero {command} --timeout {seconds}s {arguments}");
            let (began, end) = (Instant::now(), end.as_secs());
            let (code, said) = self.run(stage, user, &format!("timeout -k 5 {end} {line}"));
            let (time, error) = (
                began.elapsed(),
                said.split_once("error: ").unwrap_or_default().1,
            );
            let has_failed =
                matches!(code, Some(1 | 2)) && time < limit && !error.contains("try '--help'");
            if has_failed && error.contains(&cause) {
                return None;
            }
            writeln!(faults, "== {user}: {line}\nexpected {cause:?} within {limit:?}; {code:?} after {time:.1?}:\n{said}").unwrap();
            if !has_failed || !error.contains(&waited) {
                break;
            }
        }
        Some(faults)
    }

    /// Judges the results that never come. Each list runs in a thread of its own.
    fn wait_out(&self, lists: &[Vec<&Row>]) -> Vec<String> {
        let judge = |row: &&Row| self.judge((row.0, row.1), 2, row.2[2]);
        scope(|threads| {
            let mut spawned = Vec::new();
            for rows in lists {
                spawned
                    .push(threads.spawn(move || rows.iter().filter_map(judge).collect::<Vec<_>>()));
            }
            spawned
                .into_iter()
                .flat_map(|thread| thread.join().unwrap())
                .collect()
        })
    }

    fn set_up_laptop(&self) {
        std::os::unix::fs::symlink(
            KAGERO,
            self.write("bin/ssh", &format!("#!/bin/sh\n{SSH}"))
                .with_file_name("kagero"),
        )
        .unwrap();
        self.write("bin/docker", "#!/bin/sh\nexit 1");
        self.write("bin/docker-compose", &format!("#!/bin/sh\n{COMPOSE}"));
    }

    fn set_up_project(&self) {
        let (mut web, mut slow) = (idle(), idle());
        web["deploy"] = json!({"placement": {"constraints": ["node.labels.open == yes"]}});
        slow["pre_stop"] = json!([{"command": ["/kagero", "pause"]}]);
        slow["stop_grace_period"] = "10m".into();
        let config = json!({"name": "shop", "services": {"web": web, "slow": slow}, "networks": {"default": {"name": "shop_default"}}});
        self.write("config.json", &config.to_string());
        self.prepare(
            Project,
            "kubectl label node n1 open=yes; kagero compose up; kubectl label node n1 open-",
        );
    }

    fn set_up_tenants(&self) {
        self.prepare(
            Tenants,
            r#"kagero tenant create shop
            kubectl -n tenant-shop label pods --all kagero.dev/tenant-role-
            kubectl patch namespace tenant-shop -p '{"metadata": {"finalizers": ["kagero.test/held"]}}'"#,
        );
    }

    fn set_up_node(&self, receiver: SocketAddr) -> Machines {
        let folder = self.0.path().display();
        self.write("objects.yaml", OBJECTS);
        self.write(
            "manifests/a.yaml",
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}",
        );
        let image_of = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/image-of");
        self.prepare(Laptop, &format!("umask 077; mkdir store; {image_of} manifests app:1 >app.tar; kagero secret >secret; kagero secret >other-secret; cp secret unread-copy"));
        let peer = reserve_address().to_string();
        let mut machines = Machines::new(std::slice::from_ref(&peer));
        let flags = [
            format!("--secret={folder}/secret"),
            format!("--snapshots=file://{folder}/store"),
            format!("--image-dir={folder}/images"),
            format!("--notify=http://{receiver}/"),
            "--init".to_owned(),
        ];
        machines.start("n1", &peer, &flags.each_ref().map(String::as_str));
        let api = &machines.get("n1").api;
        self.issue_kubeconfigs("node", "secret", api);
        self.write("api", api);
        let entries = [("n1", 1), ("refusing", 2), ("silent", 3)].map(|(name, number)| {
            json!({"destination": format!("root@{name}.test"), "address": format!("127.0.0.{number}"), "api": api})
        });
        let record = json!({"machines": entries, "settings": {}, "environment": {}});
        self.write(".config/kagero/old/cluster.json", &record.to_string());
        self.prepare(Laptop, "cp secret .config/kagero/old");
        until("the node serves", FORMATION_TIMEOUT, || {
            let (code, said) =
                self.run(Node, "admin", "kubectl get node/n1 serviceaccount/default");
            (code == Some(0)).then_some(()).ok_or(said)
        });
        self.prepare(
            Node,
            "kubectl apply -f objects.yaml; kubectl create rolebinding ann --role none --user ann
            kubectl wait --for condition=Ready pod/guarded; kagero backup save; kubectl delete namespace gone",
        );
        machines
    }
}

#[test]
fn no_command_succeeds_without_its_result_or_waits_in_vain() {
    let (desk, dev) = (&Desk(tempfile::tempdir().unwrap()), Dev::start(1, "kagero"));
    #[expect(clippy::disallowed_types, reason = "a real port that never answers")]
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    desk.set_up_laptop();
    desk.issue_kubeconfigs("dev", dev.secret().to_str().unwrap(), &dev.node("n1").api);
    let machines = scope(|threads| {
        threads.spawn(|| desk.set_up_project());
        threads.spawn(|| desk.set_up_tenants());
        desk.set_up_node(receiver.local_addr().unwrap())
    });

    let mut faults = Vec::new();
    for &(command, stage, cases) in TABLE {
        faults.extend(
            (0..2).filter_map(|column| desk.judge((command, stage), column, cases[column])),
        );
    }
    let (frozen, others): (Vec<&Row>, Vec<&Row>) =
        TABLE.iter().partition(|row| matches!(row.2[2], Frozen(..)));
    let of_stage = |stage| {
        others
            .iter()
            .copied()
            .filter(|row| row.1 == stage)
            .collect()
    };
    faults.extend(desk.wait_out(&[Project, Tenants, Node, Laptop].map(of_stage)));
    let node = machines.get("n1").node_process().pid;
    signal(node, Signal::STOP);
    faults.extend(desk.wait_out(&frozen.into_iter().map(|row| vec![row]).collect::<Vec<_>>()));
    signal(node, Signal::CONT);
    desk.prepare(Node, "kubectl delete pod guarded");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    dev.stop();
}

#[test]
fn dev_gives_up_when_its_time_is_over() {
    let arguments = [
        "20",
        KAGERO,
        "dev",
        "--runtime",
        "process",
        "--timeout",
        "0",
    ];
    let output = Command::new("timeout").args(arguments).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("the cluster is not ready"), "{said}");
}

/// Adds the commands below `words` that have `--timeout` in their help.
fn find_waiting(words: &[&str], found: &mut BTreeSet<String>) {
    let output = Command::new(KAGERO).args(words).arg("--help").output();
    let help = String::from_utf8(output.unwrap().stdout).unwrap();
    let subcommands = help.split("\n\n").filter(|part| {
        let heading = part.lines().next().unwrap_or_default();
        heading == "Commands:"
            || words.is_empty()
                && heading.ends_with(':')
                && !["Options:", "Examples:"].contains(&heading)
    });
    let lines = subcommands.flat_map(|part| part.lines().skip(1));
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names: Vec<_> = names.filter(|name| !["", "help"].contains(name)).collect();
    for name in &names {
        find_waiting(&[words, &[name]].concat(), found);
    }
    if names.is_empty()
        && help
            .lines()
            .any(|line| line.trim_start().starts_with("--timeout "))
    {
        found.insert(words.join(" "));
    }
}

#[test]
fn each_command_with_a_timeout_has_a_row() {
    let mut waiting = BTreeSet::new();
    find_waiting(&[], &mut waiting);
    let rows: BTreeSet<_> = TABLE.iter().map(|row| row.0.to_owned()).collect();
    assert_eq!(waiting, rows);
}
