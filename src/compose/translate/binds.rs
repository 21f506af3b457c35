//! Bind mounts. The user's files are copied to the cluster, and a folder that a service may write to becomes a claim.
//! A path of the system means that path on the node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;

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
    /// Those of them that become claims.
    data: BTreeSet<&'a Path>,
}

impl<'a> Binds<'a> {
    pub fn read(input: &Input<'a>, services: &[Service<'a>]) -> Self {
        let home = input.variables.get("HOME").map(Path::new);
        let folders = [
            (".", Some(input.folder)),
            ("..", input.folder.parent()),
            ("~", home),
        ];
        let folders: Vec<_> = folders
            .into_iter()
            .filter_map(|(name, folder)| Some((name, folder?)))
            .filter(|(_, folder)| folder.parent().is_some())
            .collect();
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
                let name = self.claim_name(path);
                let start = if tree.is_empty() { "does not exist, and becomes" } else { "is copied to" };
                mount.warn(format!("{shown} {start} the claim {name} on one node; what services write stays there"));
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

    /// A service that mounts a folder must see what others write to the claims of folders inside it.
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
                if !pod.has_mount_at(&target.path) {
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
        let (relative, metadata) = (self.relative(path), json!({"name": self.claim_name(path)}));
        let volume = pod.volume(volumes::claim(&target.origin, &relative, metadata, output));
        if !tree.is_empty() {
            Files::mounted(&relative, tree).unpack_into(&volume, &target.origin, pod, output);
        }
        pod.mount(target, &volume, Some(ROOT));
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
