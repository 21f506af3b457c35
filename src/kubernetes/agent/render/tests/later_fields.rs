//! Tests `hostnameOverride` and `fileKeyRef`.

use super::*;
use crate::ContainerSpec;

#[test]
fn an_override_is_the_whole_host_name() {
    let spec = json!({"containers": [], "hostname": "h", "subdomain": "s", "hostnameOverride": "mail.example.com"});
    let context = Context {
        assignment: &assignment(spec),
        node: &node(),
        ips: &[],
    };
    let spec = sandbox(&context, &pod_ref(), 0);
    assert_eq!((&*spec.hostname, &*spec.domain), ("mail.example.com", ""));
}

fn from_file(name: &str, path: &str, optional: bool) -> Value {
    let reference = json!({"volumeName": "v", "path": path, "key": name, "optional": optional});
    json!({"name": name, "valueFrom": {"fileKeyRef": reference}})
}

/// Renders a container, whose volume has the file `env` with this text.
fn with_file(mut container: Value, text: &str) -> Result<ContainerSpec, String> {
    container["name"] = json!("c");
    let volumes = json!([{"name": "v", "emptyDir": {}}]);
    let mut spec = render(json!({"containers": [container], "volumes": volumes})).unwrap();
    env_files::fill(&mut spec, |it| {
        Ok((it.path == "env").then(|| text.to_owned()))
    })?;
    Ok(spec)
}

#[test]
fn a_variable_from_a_file_is_used_like_any_other() {
    let env = json!([
        from_file("A", "env", false),
        {"name": "B", "value": "<$(A)>"},
        from_file("B", "env", true),
        from_file("C", "absent", true),
    ]);
    let mounts = json!([{"name": "v", "mountPath": "/v", "subPathExpr": "x/$(A)"}]);
    let container = json!({"env": env, "args": ["$(A)$(B)$(C)"], "volumeMounts": mounts});
    let spec = with_file(container.clone(), "A='a'").unwrap();
    assert_eq!(json!(spec.env), json!([["A", "a"], ["B", "<a>"]]));
    assert_eq!(spec.args, ["a<a>$(C)"]);
    assert_eq!(spec.mounts[0].sub_path, "x/a");
    for (text, cause) in [
        (
            "Z='z'",
            "variable A: file \"env\" of volume \"v\": it has no key A",
        ),
        ("A=a", "line 1"),
        ("A='../..'", "leads out"),
        ("A=''", "has no value"),
        (
            format!("A='{}'", "a".repeat(100_000)).as_str(),
            "longer than",
        ),
    ] {
        let error = with_file(container.clone(), text).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    let error = with_file(json!({"env": [from_file("A", "absent", false)]}), "");
    assert!(error.unwrap_err().ends_with("it does not exist"));
}
