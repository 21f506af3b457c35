//! A service's user and rights.

use kagero_resource::PodSecurity;
use kagero_resource::admission::required_level;
use serde_json::{Value, json};

use super::output::push;
use super::{Field, Pod, Service};

pub const ALL_RIGHTS: &str = "all rights and devices of the machine";

pub fn translate(service: &Service<'_>, pod: &mut Pod<'_>) {
    let field = &service.field;
    user(&field.get("user"), &mut pod.container, &mut pod.metadata);
    let context = &mut pod.container["securityContext"];
    context["readOnlyRootFilesystem"] = field.get("read_only").flag().into();
    if field.get("privileged").is_true() {
        field.get("privileged").needs_privilege(ALL_RIGHTS);
        context["privileged"] = true.into();
    }
    context["capabilities"] = capabilities(field);
    for option in field.get("security_opt").items() {
        security_option(&option, context);
    }
    let context = &mut pod.spec["securityContext"];
    for group in field.get("group_add").items() {
        let name = group.value.as_str();
        if name.is_some_and(|name| name.parse::<u32>().is_err()) {
            group
                .warn("has no effect, because a node adds groups only by number; write the number");
            continue;
        }
        push(
            &mut context["supplementalGroups"],
            group.number::<u32>().into(),
        );
    }
    for (name, value) in field.get("sysctls").entries() {
        let sysctl = json!({"name": name, "value": value.text()});
        let spec = json!({"securityContext": {"sysctls": [sysctl]}});
        check_level(&value, &spec, "this setting of the kernel");
        push(&mut context["sysctls"], sysctl);
    }
    let namespaces = [
        ("pid", "hostPID", &["host"][..]),
        ("ipc", "hostIPC", &["host", "private", "shareable"]),
    ];
    for (key, setting, words) in namespaces {
        if field.get(key).one_of(words) == Some("host") {
            field
                .get(key)
                .needs_privilege(format!("the machine's {key} namespace"));
            pod.spec[setting] = true.into();
        }
    }
    // These values say what every pod gets.
    field.get("cgroup").one_of(&["private"]);
    field.get("userns_mode").one_of(&["host"]);
    field.get("runtime").one_of(&["runc"]);
}

/// `metadata` is that of the container's pod.
pub fn user(field: &Field<'_>, container: &mut Value, metadata: &mut Value) {
    let Some(setting) = field.text() else {
        return;
    };
    let (user, group) = setting.split_once(':').unwrap_or((setting, ""));
    let ids = [user, group].map(|name| match name {
        "" => Ok(None),
        "root" => Ok(Some(0)),
        number => number.parse::<u32>().map(Some),
    });
    if let [Ok(user), Ok(group)] = ids {
        container["securityContext"] = json!({"runAsUser": user, "runAsGroup": group});
    } else {
        // Only the node can look a name up in the image.
        let name = crate::json::text(&container["name"]);
        metadata["annotations"][format!("user.kagero.dev/{name}")] = setting.into();
    }
}

fn capabilities(service: &Field<'_>) -> Value {
    let [mut add, drop] = ["cap_add", "cap_drop"].map(|key| {
        let plain = |name: &str| {
            name.to_ascii_uppercase()
                .trim_start_matches("CAP_")
                .to_owned()
        };
        service
            .get(key)
            .texts()
            .into_iter()
            .map(plain)
            .collect::<Vec<_>>()
    });
    // Every container has this one, and yet `baseline` forbids asking for it.
    add.retain(|name| name != "NET_RAW" || drop.iter().any(|name| name == "ALL"));
    let capabilities = json!({"add": add, "drop": drop});
    check_level(
        &service.get("cap_add"),
        &json!({"containers": [{"securityContext": {"capabilities": capabilities}}]}),
        &format!("the capabilities {}", add.join(", ")),
    );
    capabilities
}

fn security_option(option: &Field<'_>, context: &mut Value) {
    let text = option.text().unwrap_or_default();
    match text.split_once([':', '=']).unwrap_or((text, "true")) {
        ("no-new-privileges", "true") if context["privileged"] == true => {
            option.warn("has no effect beside `privileged`");
        }
        ("no-new-privileges", "true") => context["allowPrivilegeEscalation"] = false.into(),
        ("no-new-privileges", "false") | ("label", "disable") | ("apparmor", "docker-default") => {}
        (module @ ("seccomp" | "apparmor"), "unconfined") => {
            option.needs_privilege(format!("no {module} profile"));
            let profile = if module == "seccomp" {
                "seccompProfile"
            } else {
                "appArmorProfile"
            };
            context[profile]["type"] = "Unconfined".into();
        }
        _ => option.refuse("nodes enforce only their default profiles; remove the option"),
    }
}

/// Asks Pod Security about the part of a pod's spec that `origin` becomes.
fn check_level(origin: &Field<'_>, spec: &Value, what: &str) {
    if required_level(spec, &Value::Null) == PodSecurity::Privileged {
        origin.needs_privilege(what);
    }
}
