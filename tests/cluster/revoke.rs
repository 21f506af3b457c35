//! Tests which names `kagero revoke` accepts, and that it ends only when the name is refused.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use kagero::env::test_ports::reserve_addresses;

use crate::fixtures::dev::{FORMATION_TIMEOUT, until};
use crate::fixtures::machines::Machines;

#[test]
fn a_name_without_a_trace_is_revoked_only_by_force() {
    let seeds: [String; 1] = reserve_addresses();
    let mut machines = Machines::new(&seeds);
    let path = |name: &str| machines.file(name, "key").display().to_string();
    let [secret, admin, alice] = ["secret", "admin", "alice"].map(path);
    fs::write(&secret, machines.kagero(&["secret"]).1).unwrap();
    machines.start("n1", &seeds[0], &["--secret", &secret]);
    let api = machines.get("n1").api.clone();
    for (file, user) in [(&admin, &[][..]), (&alice, &["alice"])] {
        let flags = ["kubeconfig", "--secret", &secret, "--server", &api];
        fs::write(file, machines.kagero(&[&flags, user].concat()).1).unwrap();
    }
    let kubectl = |file: &str, line: &str| {
        let mut command = Command::new("kubectl");
        command.env("KUBECONFIG", file).args(line.split(' '));
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let printed = output.status.success().then(|| text(output.stdout));
        printed.ok_or_else(|| text(output.stderr))
    };
    let revoke = |arguments: &[&str]| {
        machines.kagero(&[&["revoke", "--kubeconfig", &admin], arguments].concat())
    };
    until("alice has a role", FORMATION_TIMEOUT, || {
        kubectl(
            &admin,
            "create rolebinding a --clusterrole=view --user=alice",
        )
    });

    for subject in ["user/alcie", "token/spot", "node/n9"] {
        let (code, output, errors) = revoke(&[subject]);
        assert_eq!((code, output.as_str()), (1, ""), "{errors}");
        assert!(errors.contains("add --force"), "{errors}");
    }
    let list = "get configmap kagero-revoked -n kube-system -o jsonpath={.data}";
    assert!(kubectl(&admin, list).unwrap_err().contains("NotFound"));

    kubectl(&alice, "get pods").unwrap();
    // With this variable, Go logs the frames of HTTP/2.
    let mut watch = Command::new("kubectl")
        .envs([("KUBECONFIG", &*alice), ("GODEBUG", "http2debug=2")])
        .args(["get", "--raw", "/api/v1/namespaces/default/pods?watch=1"])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(watch.stderr.take().unwrap()).lines();
    let mut logs = |text: &str| log.any(|line| line.unwrap().contains(text));
    assert!(logs(r#"":status" = "200""#), "kubectl watches by HTTP/2");
    let (code, output, errors) = revoke(&["user/alice"]);
    assert_eq!((code, output.as_str()), (0, "revoked alice\n"), "{errors}");
    kubectl(&alice, "get pods").unwrap_err();
    assert!(logs("END_STREAM"), "her watch ends");
    watch.wait().unwrap();

    let (code, _, errors) = revoke(&["token/spot", "--force", "--timeout", "1s"]);
    assert_eq!(code, 1, "{errors}");
    assert!(errors.contains("is written, but"), "{errors}");
    assert!(kubectl(&admin, list).unwrap().contains("spot"));

    let (code, output, errors) = revoke(&["user/admin"]);
    assert_eq!((code, output.as_str()), (0, "revoked admin\n"), "{errors}");
}
