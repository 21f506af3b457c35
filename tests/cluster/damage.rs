//! Tests a node whose data directory is damaged: it starts with its objects, or names the file and the remedy.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kagero::env::test_ports::reserve_addresses;
use serde_json::{Value, json};

use crate::fixtures::dev::{FORMATION_TIMEOUT, STEP_TIMEOUT, until};
use crate::fixtures::machines::Machines;

const NAME: &str = "n1";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// Each refusal ends with the last resort.
const REMEDY: &str = "kagero reset";

/// A cluster of one, with `--init` in its settings since the first day.
struct Server {
    machines: Machines,
    address: String,
    data_dir: PathBuf,
    run_dir: PathBuf,
}

impl Server {
    /// Leaves a data directory with a used volume, and as its last write the ConfigMap `kept`. The node still runs.
    fn used() -> Self {
        let [address]: [String; 1] = reserve_addresses();
        let machines = Machines::new(std::slice::from_ref(&address));
        let mut server = Self {
            data_dir: machines.file(NAME, "data"),
            run_dir: machines.file(NAME, "run"),
            machines,
            address,
        };
        server.start().unwrap();
        let claim = json!({"metadata": {"name": "rows"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
        server.create("/api/v1/namespaces/default/persistentvolumeclaims", &claim);
        let pod = json!({"metadata": {"name": "once"}, "spec": {"restartPolicy": "Never",
            "volumes": [{"name": "rows", "persistentVolumeClaim": {"claimName": "rows"}}],
            "containers": [{"name": "main", "image": "any", "command": ["true"], "volumeMounts": [{"name": "rows", "mountPath": "/rows"}]}]}});
        server.create(PODS, &pod);
        until("the pod has run", STEP_TIMEOUT, || {
            let pods = server.request(PODS, &[]);
            pods.contains("Succeeded").then_some(()).ok_or(pods)
        });
        until("the cluster is recorded", STEP_TIMEOUT, || {
            let record = fs::read_to_string(server.data_dir.join("node_identity.json")).unwrap();
            record
                .contains(r#""cluster": ""#)
                .then_some(())
                .ok_or(record)
        });
        server.create(CONFIG_MAPS, &json!({"metadata": {"name": "kept"}}));
        server
    }

    /// The answer's body; empty without one. kubectl would cost more processor time than the node.
    fn request(&self, path: &str, arguments: &[&str]) -> String {
        let url = format!("http://{}{path}", self.machines.get(NAME).api);
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", "20", &url]);
        String::from_utf8(curl.args(arguments).output().unwrap().stdout).unwrap()
    }

    fn create(&self, path: &str, object: &Value) {
        until("the object is created", STEP_TIMEOUT, || {
            let answer = self.request(path, &["--json", &object.to_string()]);
            answer
                .contains("creationTimestamp")
                .then_some(())
                .ok_or(answer)
        });
    }

    /// Returns the list of ConfigMaps, or the line with which the node refuses.
    fn start(&mut self) -> Result<String, String> {
        self.machines
            .start(NAME, &self.address, &["--init", "--ingress=off"]);
        until("the node serves or refuses", FORMATION_TIMEOUT, || {
            let log = self.machines.log(NAME);
            if let Some(refusal) = log.lines().find(|line| line.contains(REMEDY)) {
                return Ok(Err(refusal.to_owned()));
            }
            if !log.contains("listening") || self.request("/readyz", &[]).trim() != "ok" {
                return Err(log);
            }
            let list = self.request(CONFIG_MAPS, &[]);
            list.contains("ConfigMapList")
                .then_some(Ok(list))
                .ok_or(log)
        })
    }

    /// Damages each file of the stopped node in each way, and boots it. Returns what went wrong.
    fn try_each_damage(&mut self) -> Vec<String> {
        let intact = self.machines.file(NAME, "intact");
        replace_folder(&intact, &self.data_dir);
        let files = files_in(&self.data_dir);
        assert!(files.len() >= 4, "{files:?}");
        let mut faults = Vec::new();
        for file in &files {
            for damage in ["emptied", "halved", "removed"] {
                replace_folder(&self.data_dir, &intact);
                fs::remove_dir_all(&self.run_dir).unwrap();
                let open = fs::File::options().write(true).open(file).unwrap();
                match damage {
                    "emptied" => open.set_len(0).unwrap(),
                    "halved" => open.set_len(open.metadata().unwrap().len() / 2).unwrap(),
                    _ => fs::remove_file(file).unwrap(),
                }
                // Of a file that is gone, the node knows only the part of the data directory.
                let is_part =
                    |path: &&Path| damage != "removed" || path.parent() == Some(&self.data_dir);
                let culprit = file.ancestors().find(is_part).unwrap().to_str().unwrap();
                let case = format!("{} {damage}", file.display());
                match self.start() {
                    Ok(list) if list.contains(r#""kept""#) => println!("{case}: starts"),
                    Ok(_) => {
                        faults.push(format!("{case}: it serves a cluster without its objects"));
                    }
                    Err(refusal) if refusal.contains(culprit) => println!("{case}: {refusal}"),
                    Err(refusal) => {
                        faults.push(format!("{case}: it does not name the file: {refusal}"));
                    }
                }
                self.machines.kill(NAME, &[]);
            }
        }
        faults
    }
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            files.extend(files_in(&entry.path()));
        } else if kind.is_file() {
            files.push(entry.path());
        }
    }
    files.sort();
    files
}

fn replace_folder(folder: &Path, source: &Path) {
    if folder.exists() {
        fs::remove_dir_all(folder).unwrap();
    }
    let copied = Command::new("cp").arg("-a").args([source, folder]).status();
    assert!(copied.unwrap().success());
}

#[test]
fn no_damaged_file_empties_the_cluster_after_a_power_cut() {
    let mut server = Server::used();
    server.machines.kill(NAME, &[]);
    let faults = server.try_each_damage();
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn no_damaged_file_empties_the_cluster_after_a_clean_stop() {
    let mut server = Server::used();
    assert_eq!(server.machines.stop(NAME), Some(0));
    let faults = server.try_each_damage();
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn only_a_reset_gives_an_empty_cluster() {
    let mut server = Server::used();
    let reset = |server: &Server| {
        let data_dir = server.data_dir.to_str().unwrap();
        server.machines.kagero(&["reset", "--data-dir", data_dir])
    };
    assert!(reset(&server).2.contains("the node is running"));
    server.machines.kill(NAME, &[]);
    // The run directory stays, with its journal.
    assert_eq!(reset(&server).0, 0);
    assert!(!server.start().unwrap().contains(r#""kept""#));

    server = Server::used();
    let state = server.data_dir.join("state");
    for is_blocked in [false, true] {
        server.machines.kill(NAME, &[]);
        fs::remove_dir_all(&server.run_dir).unwrap();
        fs::remove_dir_all(&state).unwrap();
        if is_blocked {
            fs::write(&state, "no folder can be made here").unwrap();
        }
        let refusal = server.start().unwrap_err();
        assert!(refusal.contains(state.to_str().unwrap()), "{refusal}");
    }
    server.machines.kill(NAME, &[]);
    assert_eq!(reset(&server).0, 0);
    server.start().unwrap();
}
