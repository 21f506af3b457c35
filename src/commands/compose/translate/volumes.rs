//! A service's mounts: named and anonymous volumes, tmpfs and images. Bind mounts go to `binds`.

use std::path::Path;

use serde_json::{Value, json};

use super::binds::Binds;
use super::output::{annotate, dns_label, quantity, short_hash};
use super::pod::Target;
use super::workload::Kind;
use super::{Field, Output, Pod, Service, home};
use crate::init_words;

const CLAIM: &str = "PersistentVolumeClaim";
/// A claim must name a size. The default StorageClass does not enforce it.
const CLAIM_SIZE: &str = "10Gi";
/// Names what a claim stands for, so that two volumes with similar names never become one.
pub const SOURCE_ANNOTATION: &str = "compose.kagero.dev/source";
/// The source of an anonymous volume is this, the service, a colon and the path. No volume's name has a colon.
const ANONYMOUS: &str = "anonymous:";

pub fn translate(service: &Service<'_>, binds: &Binds<'_>, pod: &mut Pod<'_>, output: &mut Output) {
    for mount in service.field.get("volumes").items() {
        self::mount(service, &Target::of(&mount), binds, pod, output);
    }
    for item in service.field.get("tmpfs").items() {
        tmpfs(&item, pod);
    }
    let shared_memory = service.field.get("shm_size");
    if let Some(bytes) = shared_memory.number()
        && !pod.has_mount_at("/dev/shm")
    {
        in_memory(
            &Target::new(&shared_memory, "/dev/shm", false),
            Some(bytes),
            pod,
        );
    }
    binds.mount_inner_folders(service, pod, output);
}

/// An item of the service's `volumes`.
pub fn mount(
    service: &Service<'_>,
    target: &Target<'_>,
    binds: &Binds<'_>,
    pod: &mut Pod<'_>,
    output: &mut Output,
) {
    let mount = &target.origin;
    // Compose puts the options `z` and `Z` there for each type of mount.
    mount.get("bind");
    match mount.get("type").text() {
        Some("volume") => volume(service, target, pod, output),
        Some("bind") => binds.mount(service, target, pod, output),
        Some("tmpfs") => in_memory(target, mount.get("tmpfs").get("size").number(), pod),
        Some("image") => {
            let volume = pod.volume(json!({"image": {"reference": mount.get("source").text()}}));
            pod.mount(target, &volume, mount.get("image").get("subpath").text());
        }
        _ => mount.refuse(
            "a cluster has no mounts of this type; use `volume`, `bind`, `tmpfs` or `image`",
        ),
    }
}

/// Whether its anonymous volumes outlive a pod.
pub fn has_anonymous_claims(service: &Service<'_>) -> bool {
    !service.spreads() && service.is_single() && service.kind != Kind::Job
}

fn volume(service: &Service<'_>, target: &Target<'_>, pod: &mut Pod<'_>, output: &mut Output) {
    let mount = &target.origin;
    let source = if let Some(key) = mount.get("source").text() {
        let definition = mount.top("volumes").get(key);
        match bound_folder(&definition) {
            Some(path) => home::node_path(service, mount, Path::new(path), Some("Directory"), pod),
            None => named(key, &definition, output),
        }
    } else if !has_anonymous_claims(service) {
        // Each of its containers has its own.
        json!({"emptyDir": {}})
    } else {
        let source = format!("{ANONYMOUS}{}:{}", service.name, target.path);
        let name = dns_label(&format!(
            "{}-anonymous-{}",
            service.name,
            short_hash(&source)
        ));
        claim(mount, &source, json!({"name": name}), output)
    };
    let volume = pod.volume(source);
    let options = mount.get("volume");
    let sub_path = options.get("subpath").text();
    if !options.get("nocopy").is_true() && sub_path.is_none() {
        let image = json!({"reference": pod.container["image"], "pullPolicy": pod.container["imagePullPolicy"]});
        let image = pod.volume(json!({"image": image}));
        pod.fill(init_words::FROM_IMAGE, &image, &target.path, &volume);
    }
    pod.mount(target, &volume, sub_path);
}

/// What a claim stands for, or "".
pub fn claim_source(claim: &Value) -> &str {
    crate::json::text(&claim["metadata"]["annotations"][SOURCE_ANNOTATION])
}

/// The path, if a claim with this source is an anonymous volume of the service.
pub fn anonymous_path<'a>(source: &'a str, service: &str) -> Option<&'a str> {
    source.strip_prefix(&format!("{ANONYMOUS}{service}:"))
}

/// The folder of a volume with the options `o: bind` and `device: FOLDER`.
fn bound_folder<'a>(definition: &Field<'a>) -> Option<&'a str> {
    let options = definition.peek("driver_opts").value;
    let is_bind = matches!(options["o"].as_str(), Some("bind" | "bind,rw" | "rw,bind"));
    let folder = options["device"].as_str();
    let folder = folder.filter(|folder| is_bind && folder.starts_with('/'))?;
    definition.get("driver").one_of(&["local"]);
    definition.get("name");
    definition.get("driver_opts").entries();
    Some(folder)
}

fn named(key: &str, definition: &Field<'_>, output: &mut Output) -> Value {
    definition.get("driver").one_of(&["local"]);
    let full_name = definition.get("name").text().unwrap_or(key);
    let prefix = format!("{}_", definition.top("name").text().unwrap_or_default());
    let name = dns_label(full_name.strip_prefix(&prefix).unwrap_or(full_name));
    if definition.get("external").is_true() {
        output.add_external(definition, CLAIM, &name);
        return json!({"persistentVolumeClaim": {"claimName": name}});
    }
    let mut metadata = json!({"name": name});
    annotate(&mut metadata, &definition.get("labels"));
    claim(definition, full_name, metadata, output)
}

/// Adds a claim for `source`, and returns it as the source of a pod's volume.
pub fn claim(origin: &Field<'_>, source: &str, mut metadata: Value, output: &mut Output) -> Value {
    metadata["annotations"][SOURCE_ANNOTATION] = source.into();
    let name = metadata["name"].as_str().unwrap_or_default();
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": CLAIM_SIZE}}});
    output.add(
        origin,
        CLAIM,
        name,
        json!({"metadata": metadata, "spec": spec}),
    );
    json!({"persistentVolumeClaim": {"claimName": name}})
}

/// `PATH[:OPTION,…]`
fn tmpfs(item: &Field<'_>, pod: &mut Pod<'_>) {
    let text = item.text().unwrap_or_default();
    let (path, options) = text.split_once(':').unwrap_or((text, "rw"));
    let (mut target, mut size) = (Target::new(item, path, false), None);
    for option in options.split(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", text) => size = item.typed("a size such as 64m", |_| bytes(text)),
            ("ro", _) => target.is_read_only = true,
            ("rw" | "exec", _) => {}
            _ => item.warn(format!("`{option}` has no effect in a cluster: all users of the container can use a tmpfs freely")),
        }
    }
    in_memory(&target, size, pod);
}

fn bytes(size: &str) -> Option<u64> {
    let digits = size.trim_end_matches(char::is_alphabetic);
    let power = ["", "k", "m", "g"]
        .iter()
        .position(|unit| unit.eq_ignore_ascii_case(&size[digits.len()..]))?;
    digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

fn in_memory(target: &Target<'_>, bytes: Option<u64>, pod: &mut Pod<'_>) {
    let limit = bytes.filter(|bytes| *bytes > 0).map(quantity);
    let volume = pod.volume(json!({"emptyDir": {"medium": "Memory", "sizeLimit": limit}}));
    pod.mount(target, &volume, None);
}
