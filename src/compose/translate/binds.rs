//! Bind mounts. The user's files are copied to the cluster, and a folder that a service may write to becomes a claim.
//! A path of the system means that path on the node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde_json::{Value, json};

use super::files::Files;
use super::output::{dns_label, short_hash};
use super::pod::Target;
use super::tree::ROOT;
use super::{Content, Field, Input, Output, Pod, Service, Tree, volumes};

/// Paths of the system that say where the user is, not what a node has.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

pub struct Binds<'a> {
    /// The user's folders, each with the name by which a file refers to it.
    folders: Vec<(&'static str, &'a Path)>,
    /// What is at each mounted path of the user's.
    local: BTreeMap<&'a Path, io::Result<Tree>>,
    /// Those of them that are in claims. Only the outermost has one, which those inside it share.
    data: BTreeSet<&'a Path>,
}

impl<'a> Binds<'a> {
    pub fn read(input: &Input<'a>, services: &[Service<'a>]) -> Self {
        let folders = folders(input.folder, input.variables);
        let mut own: Vec<_> = folders.iter().map(|(_, folder)| *folder).collect();
        own.extend(TIME_ZONE_FILES.map(Path::new));
        let (mut local, mut written) = (BTreeMap::new(), Vec::new());
        for mount in services.iter().flat_map(mounts) {
            let path = source(&mount);
            if own.iter().any(|own| path.starts_with(own)) {
                local
                    .entry(path)
                    .or_insert_with(|| input.machine.read(path));
                written.extend((!Target::of(&mount).is_read_only).then_some(path));
            }
        }
        let data = local.iter().filter(|(path, tree)| {
            tree.as_ref().is_ok_and(may_hold_data)
                && written.iter().any(|written| path.starts_with(written))
        });
        let data = data.map(|(path, _)| *path).collect();
        Self {
            folders,
            local,
            data,
        }
    }

    pub fn mount(&self, target: &Target<'_>, pod: &mut Pod<'_>, output: &mut Output) {
        let (mount, path) = (&target.origin, source(&target.origin));
        let must_exist = mount.get("bind").get("create_host_path").flag() == Some(false);
        let shown = path.display();
        match self.local.get(path) {
            _ if path.ends_with("docker.sock") || target.path.ends_with("/docker.sock") => mount.refuse(
                "a cluster has no Docker socket; remove the service: the label `kagero.dev/host` replaces a proxy, and \
                 `kagero ui` shows what runs",
            ),
            None => on_node(target, must_exist, pod),
            Some(Err(error)) => mount.refuse(format!("cannot copy {shown}: {error}; {}", Files::REMEDY)),
            Some(Ok(tree)) if tree.is_empty() && TIME_ZONE_FILES.map(Path::new).contains(&path) => {
                mount.warn(format!("{shown} does not exist here, so the image's stays"));
            }
            Some(Ok(tree)) if tree.is_empty() && (must_exist || !self.data.contains(path)) => {
                mount.refuse(format!("{shown} does not exist; create it, or correct the path"));
            }
            Some(Ok(tree)) if self.data.contains(path) => {
                let name = self.claim_name(self.outermost(path).0);
                let start = if tree.is_empty() { "does not exist, and starts empty in" } else { "is copied to" };
                mount.warn(format!("{shown} {start} the claim {name} on one node; what services write, or you delete here, stays there"));
                self.mount_data(path, tree, target, pod, output);
            }
            Some(Ok(tree)) => {
                if !target.is_read_only {
                    mount.warn("the file's copy is read-only; add `:ro`, or mount its folder if the service writes to it");
                }
                Files::mounted(&self.relative(path), tree).mount(target, pod, output);
            }
        }
    }

    /// A service that mounts the copy of a folder must see what others write to the claims of folders inside it.
    pub fn mount_inner_folders(
        &self,
        service: &Service<'_>,
        pod: &mut Pod<'_>,
        output: &mut Output,
    ) {
        for mount in mounts(service).filter(|mount| self.local.contains_key(source(mount))) {
            let outer = Target::of(&mount);
            for path in self.data.iter().filter(|path| **path != source(&mount)) {
                let (Ok(inner), Ok(tree)) = (path.strip_prefix(source(&mount)), &self.local[path])
                else {
                    continue;
                };
                let place = Path::new(&outer.path).join(inner);
                let target = Target::new(&mount, &place.to_string_lossy(), outer.is_read_only);
                if self.outermost(path).0 == *path && !pod.has_mount_at(&target.path) {
                    self.mount_data(path, tree, &target, pod, output);
                }
            }
        }
    }

    fn mount_data(
        &self,
        path: &Path,
        tree: &Tree,
        target: &Target<'_>,
        pod: &mut Pod<'_>,
        output: &mut Output,
    ) {
        let (outer, whole) = self.outermost(path);
        let inner = path.iter().skip(outer.iter().count());
        let sub_path: PathBuf = Path::new(ROOT).iter().chain(inner).collect();
        let sub_path = sub_path.display().to_string();
        if whole.get(&sub_path) != tree.get(ROOT) {
            target.origin.refuse(format!(
                "is part of the claim for {}, whose copy follows no link and lacks .git; mount the real path, or remove the mount",
                outer.display()
            ));
        }
        let (relative, metadata) = (
            self.relative(outer),
            json!({"name": self.claim_name(outer)}),
        );
        let volume = pod.volume(volumes::claim(&target.origin, &relative, metadata, output));
        if !whole.is_empty() {
            Files::mounted(&relative, whole).unpack_into(&volume, &target.origin, pod, output);
        }
        pod.mount(target, &volume, Some(sub_path.as_str()));
    }

    /// The path whose claim holds this path of `data`, and its files. A folder sorts before what is in it.
    fn outermost(&self, path: &Path) -> (&'a Path, &Tree) {
        let outer = self.data.iter().find(|outer| path.starts_with(outer));
        let outer = outer.expect("a path starts with itself");
        let tree = self.local[outer].as_ref();
        (*outer, tree.expect("only what was read is data"))
    }

    fn claim_name(&self, path: &Path) -> String {
        let relative = self.relative(path);
        dns_label(&format!("bind-{relative}-{}", short_hash(&relative)))
    }

    /// The path as it names objects, which is the same in each checkout.
    fn relative(&self, path: &Path) -> String {
        let relative = self
            .folders
            .iter()
            .find_map(|(name, folder)| Some(Path::new(name).join(path.strip_prefix(folder).ok()?)));
        let path: PathBuf = relative.as_deref().unwrap_or(path).components().collect();
        path.display().to_string()
    }
}

/// The path whose data a claim holds; `None` for the claim of a named volume, whose name may also begin with `bind-`.
pub fn bound_path(claim: &Value) -> Option<&str> {
    let source = claim["metadata"]["annotations"][volumes::SOURCE_ANNOTATION].as_str()?;
    let mut roots = [".", "..", "~", "/"].into_iter();
    roots
        .any(|root| Path::new(source).starts_with(root))
        .then_some(source)
}

/// Fails if a path would move from an existing claim to that of a folder inside or around it, which lacks its data.
pub fn check_claims(
    folder: &Path,
    variables: &BTreeMap<String, String>,
    existing: &[Value],
    wanted: &[Value],
) -> anyhow::Result<()> {
    let folders = folders(folder, variables);
    let claim = |object: &Value| {
        let metadata = &object["metadata"];
        let source = Path::new(metadata["annotations"][volumes::SOURCE_ANNOTATION].as_str()?);
        let path = folders
            .iter()
            .find_map(|(name, folder)| Some(folder.join(source.strip_prefix(name).ok()?)))?;
        Some((metadata["name"].as_str()?.to_owned(), path))
    };
    let wanted: BTreeMap<_, _> = wanted.iter().filter_map(claim).collect();
    for (name, old) in existing.iter().filter_map(claim) {
        for new in wanted.values() {
            ensure!(
                wanted.contains_key(&name) || !(new.starts_with(&old) || old.starts_with(new)),
                "{} would get a claim without the data of {}, which is in the claim {name}: keep the latter as the \
                 outermost writable mount, or save the data with `kubectl cp`, run `down` and delete that claim",
                new.display(),
                old.display()
            );
        }
    }
    Ok(())
}

fn folders<'a>(
    project: &'a Path,
    variables: &'a BTreeMap<String, String>,
) -> Vec<(&'static str, &'a Path)> {
    let home = variables.get("HOME").map(Path::new);
    [(".", Some(project)), ("..", project.parent()), ("~", home)]
        .into_iter()
        .filter_map(|(name, folder)| Some((name, folder?)))
        .filter(|(_, folder)| folder.parent().is_some())
        .collect()
}

fn mounts<'a>(service: &Service<'a>) -> impl Iterator<Item = Field<'a>> {
    let mounts = service.field.get("volumes").items().into_iter();
    mounts.filter(|mount| mount.get("type").text() == Some("bind"))
}

fn source<'a>(mount: &Field<'a>) -> &'a Path {
    Path::new(mount.get("source").text().unwrap_or_default())
}

/// A file with content is configuration. An empty one, such as `acme.json`, was made for the service to fill.
fn may_hold_data(tree: &Tree) -> bool {
    !matches!(tree.get(ROOT).map(|root| &root.content), Some(Content::File(bytes)) if !bytes.is_empty())
}

fn on_node(target: &Target<'_>, must_exist: bool, pod: &mut Pod<'_>) {
    let (mount, path) = (&target.origin, source(&target.origin));
    mount.needs_privilege();
    mount.warn(format!(
        "is {} of whichever node runs the pod; for data, use a named volume",
        path.display()
    ));
    if must_exist {
        mount
            .get("bind")
            .get("create_host_path")
            .warn("has no effect on a path of the node");
    }
    let volume = pod.volume(json!({"hostPath": {"path": path}}));
    let modes = ["private", "rprivate", "slave", "rslave"];
    let follows = mount
        .get("bind")
        .get("propagation")
        .one_of(&modes)
        .is_some_and(|mode| mode.ends_with("slave"));
    pod.mount(target, &volume, None);
    if follows
        && let Some(added) = pod.container["volumeMounts"]
            .as_array_mut()
            .and_then(|mounts| mounts.last_mut())
    {
        added["mountPropagation"] = "HostToContainer".into();
    }
}
