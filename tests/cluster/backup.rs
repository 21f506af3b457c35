//! Backs up a volume under a writer, deletes its namespace, and restores it with `kagero backup`.

use std::fs;
use std::path::PathBuf;

use kagero::env::test_ports::reserve_addresses;
use serde_json::Value;

use crate::fixtures::dev::{FORMATION_TIMEOUT, STEP_TIMEOUT, is_running, until};
use crate::fixtures::machines::Machines;

/// The writer appends each number first to `a` and then to `z`, as fast as it can. Packing the other files takes a while, so only a
/// frozen writer leaves the two alike. On a volume that has data, it only records what it found.
const SHOP: &str = r#"apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: none
        volumeMounts: [{name: data, mountPath: /data}]
        command: [sh, -c]
        args:
        - |
          cd "$CONTAINER_SANDBOX_MOUNT_POINT/data"
          if [ -e a ]; then echo "found $(wc -l < a) $(wc -l < z)"; exec sleep 600; fi
          for name in b c d e f g h i j k l m; do head -c 500000 /dev/urandom > $name; done
          i=0; while [ $i -lt 9000000 ]; do i=$((i + 1)); echo $i >> a; echo $i >> z; done
  volumeClaimTemplates:
  - metadata: {name: data, annotations: {kagero.dev/backup: 1h, kagero.dev/backup-keep: "2"}}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

#[test]
fn a_deleted_namespace_comes_back_with_its_data_as_after_a_power_cut() {
    let seeds: [String; 1] = reserve_addresses();
    let (mut machines, store) = (Machines::new(&seeds), tempfile::tempdir().unwrap());
    let url = format!("file://{}", store.path().display());
    machines.start("n1", &seeds[0], &["--snapshots", &url]);
    let server = format!("http://{}", machines.get("n1").api);
    let backup = |arguments: &[&str]| {
        let arguments = [&["backup"], arguments, &["--server", &server]].concat();
        let (code, output, errors) = machines.kagero(&arguments);
        assert_eq!(code, 0, "{arguments:?}: {output}{errors}");
        output
    };
    let manifest = store.path().join("shop.yaml");
    fs::write(&manifest, SHOP).unwrap();
    until("the cluster takes writes", FORMATION_TIMEOUT, || {
        let applied = machines.kubectl("n1", &["apply", "-f", manifest.to_str().unwrap()]);
        let errors = String::from_utf8_lossy(&applied.stderr).into_owned();
        applied.status.success().then_some(()).ok_or(errors)
    });
    let await_pod = || {
        until("the pod runs", FORMATION_TIMEOUT, || {
            let pods = machines.list("n1", &["pods", "-n", "shop"]);
            let runs = pods.first().is_some_and(is_running);
            runs.then_some(()).ok_or_else(|| format!("{pods:?}"))
        });
    };
    await_pod();
    let volume = machines.list("n1", &["pv"]).remove(0);
    let file = PathBuf::from(volume["spec"]["local"]["path"].as_str().unwrap()).join("z");
    let lines = || {
        fs::read_to_string(&file)
            .unwrap_or_default()
            .lines()
            .count()
    };
    let await_more_than = |count: usize| {
        until("the writer writes", STEP_TIMEOUT, || {
            Some(lines())
                .filter(|now| *now > count)
                .ok_or_else(|| format!("{count} lines"))
        })
    };

    let mut written_before = 0;
    for _ in 0..3 {
        written_before = await_more_than(lines());
        let output = backup(&["save"]);
        assert!(
            output.contains("backups/volumes/shop/data-db-0/"),
            "{output}"
        );
    }
    await_more_than(lines());
    let list: Value = serde_json::from_str(&backup(&["list", "-o", "json"])).unwrap();
    let kinds: Vec<_> = list["kinds"].as_object().unwrap().values().collect();
    assert_eq!(kinds, ["saved"; 3], "{list}");
    let shown = backup(&["show", "--namespace", "shop"]);
    assert!(
        shown.contains(list["volumes"][2]["object"].as_str().unwrap()),
        "{shown}"
    );

    machines.kubectl_ok("n1", &["delete", "namespace", "shop"]);
    let output = backup(&["restore", "--namespace", "shop"]);
    assert!(output.contains("shop/data-db-0: with its data"), "{output}");
    await_pod();
    let found = until("the pod finds data", STEP_TIMEOUT, || {
        let log = machines.kubectl_ok("n1", &["logs", "-n", "shop", "db-0"]);
        let counts = log
            .strip_prefix("found ")
            .ok_or(log.clone())?
            .split_whitespace();
        Ok(counts
            .map(|count| count.parse::<usize>().unwrap())
            .collect::<Vec<_>>())
    });
    assert!(found[1] >= written_before, "{found:?}, {written_before}");
    assert!([found[1], found[1] + 1].contains(&found[0]), "{found:?}");
    let output = backup(&["restore", "--namespace", "shop"]);
    assert!(output.contains("0 restored"), "{output}");
}

#[test]
fn a_restore_is_undone_while_the_restored_pods_do_not_run() {
    let seeds: [String; 1] = reserve_addresses();
    let (mut machines, store) = (Machines::new(&seeds), tempfile::tempdir().unwrap());
    let url = format!("file://{}", store.path().display());
    machines.start("n1", &seeds[0], &["--snapshots", &url]);
    let api = machines.get("n1").api.clone();
    let backup =
        |arguments: &[&str]| machines.kagero(&[&["backup", "--api", &api], arguments].concat());
    let kubectl = |line: &str| machines.kubectl_ok("n1", &line.split(' ').collect::<Vec<_>>());
    until("the node is there", FORMATION_TIMEOUT, || {
        let output = machines.kubectl("n1", &["cordon", "n1"]);
        let is_done = output.status.success();
        is_done.then_some(()).ok_or_else(|| format!("{output:?}"))
    });
    kubectl("create deployment web --image none -- sleep 600");
    until("the state is saved", STEP_TIMEOUT, || {
        match backup(&["save"]) {
            (0, ..) => Ok(()),
            (_, _, errors) => Err(errors),
        }
    });
    let list: Value = serde_json::from_str(&backup(&["list", "-o", "json"]).1).unwrap();
    let snapshots = list["snapshots"].as_array().unwrap().iter();
    let id = snapshots.filter_map(|it| it["id"].as_str()).max().unwrap();

    kubectl("delete deployment web");
    let (code, output, errors) = backup(&["restore", "--from", id, "--timeout", "3s"]);
    assert_eq!(code, 1, "{output}{errors}");
    for part in [
        "left undone",
        "deployments.apps default/web has",
        "--timeout",
    ] {
        assert!(errors.contains(part), "{errors}");
    }

    kubectl("delete deployment web");
    kubectl("uncordon n1");
    let (code, output, errors) = backup(&["restore", "--from", id]);
    assert_eq!(code, 0, "{output}{errors}");
    let ready = kubectl("get deployment web -o jsonpath={.status.readyReplicas}");
    assert_eq!(ready, "1");
}
