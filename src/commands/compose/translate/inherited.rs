//! `volumes_from`: a service gets the mounts of another, its *donor*.

use serde_json::Value;

use super::binds::Binds;
use super::pod::Target;
use super::{Output, Pod, Service, volumes};
use crate::json::{entries, items, text};

/// The keys of a service's donors.
pub fn donors(service: &Value) -> impl Iterator<Item = &str> {
    items(&service["volumes_from"]).filter_map(|item| text(item).split(':').next())
}

/// As in Docker, a donor's mount takes the place of an image's `VOLUME`. Both often run the same image.
pub fn drop_hidden_volumes(config: &mut Value) {
    let before = config["services"].clone();
    for (key, service) in entries(&before) {
        let is_hidden = |own: &Value| {
            let mut given = donors(service).flat_map(|donor| items(&before[donor]["volumes"]));
            is_anonymous(own) && given.any(|it| it["target"] == own["target"])
        };
        if let Some(Value::Array(mounts)) = config["services"][key].get_mut("volumes") {
            mounts.retain(|mount| !is_hidden(mount));
        }
    }
}

fn is_anonymous(mount: &Value) -> bool {
    mount["type"] == "volume" && mount["source"].is_null()
}

/// Call it after the service's own mounts, which win.
pub fn translate(
    service: &Service<'_>,
    all: &[Service<'_>],
    binds: &Binds<'_>,
    pod: &mut Pod<'_>,
    output: &mut Output,
) {
    for item in service.field.get("volumes_from").items() {
        let words = item.text().unwrap_or_default();
        let (key, mode) = words.split_once(':').unwrap_or((words, "rw"));
        let donor = all.iter().find(|it| it.key == key);
        let Some(donor) = donor.filter(|_| matches!(mode, "ro" | "rw")) else {
            item.refuse("names no service of this project; mount a named volume in both instead");
            continue;
        };
        if donors(donor.field.value).next().is_some() {
            item.refuse(format!(
                "{key} has `volumes_from` itself; mount a named volume in both instead"
            ));
        }
        let own_count = items(&pod.container["volumeMounts"]).len();
        for mount in donor.field.get("volumes").items() {
            let target = Target::of(&mount);
            if is_anonymous(mount.value) && !volumes::has_anonymous_claims(donor) {
                item.refuse(format!(
                    "{} of {key} ends with each of its pods; mount a named volume there",
                    target.path
                ));
            } else if mount.value["type"] != "tmpfs" && !pod.has_mount_at(&target.path) {
                volumes::mount(donor, &target, binds, pod, output);
            }
        }
        binds.mount_inner_folders(donor, pod, output);
        if let (Value::Array(mounts), "ro") = (&mut pod.container["volumeMounts"], mode) {
            for mount in &mut mounts[own_count..] {
                mount["readOnly"] = true.into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::attempt;
    use crate::json::{claims, containers, is_workload};

    #[test]
    fn the_donors_anonymous_volume_is_shared_or_refused() {
        let with = |count: u8| {
            let data = json!([{"type": "volume", "target": "/data"}]);
            let services = json!({"db": {"volumes": data, "scale": count}, "saver": {"volumes": data, "volumes_from": ["db:ro"]}});
            attempt(json!({"services": services}), &[])
        };
        let project = with(1).unwrap();
        let workloads: Vec<_> = project
            .objects
            .iter()
            .filter(|it| is_workload(it))
            .collect();
        let [db, saver] = [0, 1].map(|index| claims(workloads[index]).collect::<Vec<_>>());
        assert_eq!((db.len(), &db), (1, &saver));
        let objects = Vec::from_iter(&project.objects);
        let own = |name: &str| crate::anonymous::with_users(&objects, &[name.to_owned()]);
        assert_eq!(own("db")[0].1, workloads);
        assert!(own("saver").is_empty());
        let mounts = &containers(workloads[1]).next().unwrap()["volumeMounts"];
        assert_eq!(mounts[0]["readOnly"], true);
        assert_eq!(
            with(2).unwrap_err().0[0].path,
            "services.saver.volumes_from[0]"
        );
    }
}
