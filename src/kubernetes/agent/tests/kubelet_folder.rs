//! Tests who reads the kubelet's folder, and what is to be found there.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_resource::ObjectKey;
use kagero_resource::cache::reads::ReadTarget;

use super::*;

fn world_with(spec: &Value) -> World {
    let mut world = World::new();
    world.feed(world.inventory_input());
    let pod = json!({"metadata": {"name": "p", "namespace": "default", "uid": "p"}, "spec": spec});
    world.pods.insert("p".into(), pod);
    world.send_desired(true, &["p"], Vec::new());
    world
}

#[test]
fn only_a_mount_of_the_pods_folder_or_its_parent_reads_it() {
    for (path, sub_path, propagation, reads) in [
        ("/var/lib/kubelet/pods", "", "HostToContainer", true),
        ("/var/lib/kubelet/", "", "None", true),
        ("/var/lib", "kubelet/pods", "None", true),
        ("/var/lib/kubelet", "", "Bidirectional", false),
        ("/var/lib/kubelet", "plugins", "None", false),
        ("/var/lib/kubelet/pods/u/volumes/a/b", "", "None", false),
        ("/", "", "HostToContainer", false),
    ] {
        let mount = json!({"name": "v", "mountPath": "/m", "subPath": sub_path, "mountPropagation": propagation});
        let mut world = world_with(&json!({
            "volumes": [{"name": "v", "hostPath": {"path": path}}],
            "containers": [{"name": "a", "image": "i:1"}, {"name": "b", "image": "i:1", "volumeMounts": [mount]}],
        }));
        assert_eq!(world.agent.has_folder_reader(), reads, "{path} {sub_path}");
        let paths = ["a", "b"].map(|name| world.agent.folder_mount_path("p", name));
        assert_eq!(paths, [None, reads.then_some("/m")]);
        world.send_desired(false, &[], vec!["p".to_owned()]);
        assert!(!world.agent.has_folder_reader());
    }
}

#[test]
fn volumes_have_a_kubelets_paths() {
    let bound = [
        ("local", json!({"local": {"path": "/disk"}})),
        ("host", json!({"hostPath": {"path": "/host"}})),
        ("nfs", json!({"nfs": {"server": "s", "path": "/"}})),
        (
            "smb",
            json!({"csi": {"driver": "smb.csi.k8s.io", "volumeHandle": "h"}}),
        ),
        (
            "driver",
            json!({"csi": {"driver": "a.io", "volumeHandle": "h"}}),
        ),
    ];
    let mut volumes = vec![
        json!({"name": "scratch", "emptyDir": {}}),
        json!({"name": "fast", "emptyDir": {"medium": "Memory"}}),
        json!({"name": "map", "configMap": {"name": "m"}}),
        json!({"name": "logs", "hostPath": {"path": "/var/log"}}),
    ];
    let claims = bound.iter().map(|(name, _)| *name).chain(["unbound"]);
    volumes
        .extend(claims.map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}})));
    let spec = json!({"volumes": volumes, "containers": [{"name": "c", "image": "i:1"}]});
    let mut world = world_with(&mounting_all(spec));
    let maps = bound.map(|(name, spec)| {
        let volume = json!({"metadata": {"name": format!("pv-{name}")}, "spec": spec});
        let volume: PersistentVolume = serde_json::from_value(volume).unwrap();
        let claim = ReadTarget::Claim(ObjectKey::new("default", name));
        (claim, Some(Arc::new(Data::from(volume))))
    });
    world.feed(Input::Desired(Desired {
        leader_term: world.leader_term,
        maps: maps.into(),
        ..Desired::default()
    }));
    let links = &world.agent.volume_links(None)["p"];
    let line = |(path, place): (&std::path::PathBuf, _)| format!("{} {place:?}", path.display());
    assert_eq!(
        links.iter().map(line).collect::<Vec<_>>(),
        [
            r#"kagero.dev~csi/pv-smb/mount Memory("smb")"#,
            r#"kubernetes.io~configmap/map Memory("map")"#,
            r#"kubernetes.io~empty-dir/fast Memory("fast")"#,
            r#"kubernetes.io~empty-dir/scratch Disk("scratch")"#,
            r#"kubernetes.io~local-volume/pv-local Machine("/disk")"#,
            r#"kubernetes.io~nfs/pv-nfs Memory("nfs")"#,
        ]
    );
    assert!(world.agent.volume_links(Some("other")).is_empty());
}
