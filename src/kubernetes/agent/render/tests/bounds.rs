//! Tests pods that exceed the limits in `kubernetes/agent/bounds.rs` when they are rendered.

use super::*;

/// Each variable is twice as long as the previous one (`V1=$(V0)$(V0)`), so 1 KB of definitions becomes gigabytes.
#[test]
fn exponentially_growing_variables_fail_with_an_error_that_names_the_variable() {
    let mut env = vec![json!({"name": "V0", "value": "x".repeat(64)})];
    env.extend((1..=25).map(|n| {
        let before = n - 1;
        json!({"name": format!("V{n}"), "value": format!("$(V{before})$(V{before})")})
    }));
    let too_long = ConfigError::StringTooLong("environment variable \"V11\"".to_owned());
    assert_eq!(render_env(json!(env)), Err(too_long));
}

#[test]
fn arguments_and_environment_are_limited_as_in_linux() {
    let render_args = |text: String, times: usize| {
        let args = vec![text; times];
        let rendered = render(json!({"containers": [{"name": "c", "image": "i", "args": args}]}));
        rendered.map(|spec| spec.args.len())
    };
    // The total limit has room for 15 arguments of the maximum length, but not for 16.
    let longest = STRING_BYTES_MAX - 1;
    assert_eq!(render_args("x".repeat(longest), 15), Ok(15));
    let arg_name = |n: usize| format!("args[{n}]");
    assert_eq!(
        render_args("x".repeat(longest), 16),
        Err(ConfigError::TotalTooLong(arg_name(15)))
    );
    assert_eq!(
        render_args("x".repeat(longest + 1), 1),
        Err(ConfigError::StringTooLong(arg_name(0)))
    );
    // An empty string takes 9 bytes: its final zero byte and a pointer.
    assert_eq!(
        render_args(String::new(), 1 << 20),
        Err(ConfigError::TotalTooLong(arg_name(PROGRAM_BYTES_MAX / 9)))
    );
}

#[test]
fn each_reference_to_a_config_map_counts_towards_the_size_limit() {
    let mut assignment = assignment(json!({}));
    let data = json!({"data": {"a": "", "b": "", "big": "x".repeat(1_000_000), "c": ""}});
    let map: ConfigMap = serde_json::from_value(data).unwrap();
    let map = Arc::new(map.into());
    assignment.config_maps.insert("cfg".to_owned(), map);
    let render = |spec: Value| {
        let mut assignment = assignment.clone();
        assignment.pod.spec = serde_json::from_value(spec).unwrap();
        let context = Context {
            assignment: &assignment,
            node: &node(),
            ips: &[],
        };
        let first = main_containers(&assignment).next().unwrap();
        let (spec, _) = container(&context, &pod_ref(), "s1", first, 0);
        let (volumes, _) = volumes(&context);
        (spec.map(|_| ()), volumes.map(|rendered| rendered.len()))
    };
    // Each volume has a copy of the 1 MB ConfigMap. The files of one pod may have 16 MiB.
    let volumes = |number: usize| -> Vec<Value> {
        let volume = |n| json!({"name": format!("v{n}"), "configMap": {"name": "cfg"}});
        (0..number).map(volume).collect()
    };
    let spec_with_volumes = |volumes| {
        // Only the second container mounts them, because the first is rendered too.
        let mut spec = crate::tests::mounting_all(json!({"containers": [], "volumes": volumes}));
        let first = json!({"name": "first", "image": "i"});
        spec["containers"].as_array_mut().unwrap().insert(0, first);
        spec
    };
    assert_eq!(render(spec_with_volumes(volumes(16))), (Ok(()), Ok(16)));
    let expected_error = ConfigError::FilesTooLarge("v16".to_owned());
    assert_eq!(
        render(spec_with_volumes(volumes(10_000))),
        (Ok(()), Err(expected_error))
    );
    let env_from = json!([{"configMapRef": {"name": "cfg"}}]);
    let spec = json!({"containers": [{"name": "c", "image": "i", "envFrom": env_from}]});
    let too_long = ConfigError::StringTooLong("environment variable \"big\"".to_owned());
    assert_eq!(render(spec).0, Err(too_long));
}

/// Binary keys do not become variables, but reading them takes time. The pod refers 10,000 times to a ConfigMap with
/// 300 binary keys.
#[test]
fn binary_keys_count_towards_the_size_limit_of_the_environment() {
    let mut assignment = assignment(json!({}));
    let binary: serde_json::Map<String, Value> =
        (0..300).map(|n| (format!("k{n}"), json!(""))).collect();
    let map: ConfigMap = serde_json::from_value(json!({"binaryData": binary})).unwrap();
    let map = Arc::new(map.into());
    assignment.config_maps.insert("cfg".to_owned(), map);
    let env_from = vec![json!({"configMapRef": {"name": "cfg"}}); 10_000];
    let spec = json!({"containers": [{"name": "c", "image": "i", "envFrom": env_from}]});
    assignment.pod.spec = serde_json::from_value(spec).unwrap();
    let context = Context {
        assignment: &assignment,
        node: &node(),
        ips: &[],
    };
    let first = main_containers(&assignment).next().unwrap();
    let (result, rendered_bytes) = container(&context, &pod_ref(), "s1", first, 0);
    assert!(matches!(result, Err(ConfigError::TotalTooLong(_))));
    assert!(rendered_bytes >= PROGRAM_BYTES_MAX);
}

#[test]
fn paths_of_mounts_and_files_have_a_limited_depth() {
    for part_count in [PATH_PARTS_MAX, PATH_PARTS_MAX + 1] {
        let deep = &*vec!["a"; part_count].join("/");
        for [mount_path, sub_path, file] in [[deep, "a", "a"], ["a", deep, "a"], ["a", "a", deep]] {
            let mount =
                json!({"name": "v", "mountPath": format!("/{mount_path}"), "subPath": sub_path});
            let spec = json!({"containers": [{"name": "c", "image": "i", "volumeMounts": [mount]}],
                "volumes": [{"name": "v", "configMap": {"name": "cfg", "items": [{"key": "mode", "path": file}]}}]});
            let context = Context {
                assignment: &assignment(spec.clone()),
                node: &node(),
                ips: &[],
            };
            let error = volumes(&context).0.err().or(render(spec).err());
            if part_count == PATH_PARTS_MAX {
                assert_eq!(error, None);
            } else {
                assert!(
                    matches!(error, Some(ConfigError::PathTooDeep(_))),
                    "{error:?}"
                );
            }
        }
    }
}
