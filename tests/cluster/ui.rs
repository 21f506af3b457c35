//! Tests the server of the live page without a browser. `tests/manual/ui` tests the page itself.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Map, Value};

use crate::fixtures::dev::{Dev, STEP_TIMEOUT, until};

/// The URL that `dev` printed, and the header with its key.
fn link(dev: &Dev) -> (String, String) {
    until("dev prints the link", STEP_TIMEOUT, || {
        let printed = dev.output("stderr");
        let rest = printed
            .split_once("Watch it live at ")
            .unwrap_or_default()
            .1;
        let link = rest.split_once('\n').unwrap_or_default().0;
        let (url, key) = link.split_once('#').ok_or_else(|| printed.clone())?;
        Ok((url.to_owned(), format!("kagero-key: {key}")))
    })
}

fn curl(url: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("curl");
    command.args(["--silent", "--noproxy", "*", "--max-time", "90", url]);
    command.args(arguments).stdout(Stdio::piped());
    command
}

#[test]
fn only_the_page_itself_may_read_and_only_with_its_key() {
    let dev = Dev::start(1, "process");
    let (url, key) = link(&dev);
    let (node, key) = ("api/nodes/n1", key.as_str());
    let cases: [(&str, &[&str], u16, &str); 11] = [
        ("", &[], 200, "content-security-policy: default-src 'none'"),
        (node, &["-H", key], 200, "kind: Node"),
        (node, &["-H", key, "-H", "Host: localhost:1"], 200, "Node"),
        (node, &[], 401, "the whole link"),
        ("api/key", &[], 401, "the whole link"),
        ("api/feed", &["-H", "kagero-key: 0"], 401, "the whole link"),
        (
            node,
            &["-H", key, "-H", "Origin: http://127.0.0.1:1"],
            403,
            "origins",
        ),
        (node, &["-H", key, "-H", "Origin: null"], 403, "origins"),
        (
            node,
            &["-H", key, "-H", "Host: localhost.test"],
            403,
            "host",
        ),
        (node, &["-H", key, "-X", "DELETE"], 405, "read-only"),
        ("api/v1/secrets", &["-H", key], 404, "no such route"),
    ];
    for (path, arguments, code, text) in cases {
        let output = curl(&format!("{url}{path}"), arguments).arg("-i").output();
        let answer = String::from_utf8(output.unwrap().stdout).unwrap();
        let has_code = answer.starts_with(&format!("HTTP/1.1 {code}"));
        assert!(
            has_code && answer.contains(text),
            "{path} {arguments:?}: {answer}"
        );
    }
    dev.stop();
}

#[test]
fn the_feed_follows_a_pod_and_leaves_out_its_environment() {
    let dev = Dev::start(1, "process");
    let (url, key) = link(&dev);
    let mut feed = curl(&format!("{url}api/feed"), &["-N", "-H", &key])
        .spawn()
        .unwrap();
    let mut rows = BufReader::new(feed.stdout.take().unwrap())
        .lines()
        .flat_map(|line| serde_json::from_str::<Map<_, Value>>(&line.unwrap()).unwrap());
    assert!(rows.any(|(id, row)| id == "sources/pods" && row["problem"].is_null()));

    let nowhere = r#"--overrides={"spec":{"nodeSelector":{"no":"where"}}}"#;
    dev.kubectl_ok(&["run", "late", "--image=none", "--env=A=hunter2", nowhere]);
    let (pod_id, pod) = rows.find(|(id, _)| id.starts_with("pods/")).unwrap();
    assert_eq!(pod["metadata"]["name"], "late");
    assert!(!pod.to_string().contains("hunter2"), "{pod}");

    dev.kubectl_ok(&["delete", "pod", "late"]);
    assert!(rows.any(|(id, row)| id == pod_id && row.is_null()));
    feed.kill().unwrap();
    feed.wait().unwrap();
    dev.stop();
}
