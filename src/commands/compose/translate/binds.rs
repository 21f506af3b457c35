//! Bind mounts. Each is a path on the project's home.
//!
//! A path of the system is that path there. So is a path of the user's, if the home has the user's folders. Otherwise a
//! claim stands for it, which starts with a copy. What nobody writes to needs no claim, if an object can hold it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde_json::{Value, json};

use super::files::Files;
use super::output::{dns_label, short_hash};
use super::pod::Target;
use super::tree::ROOT;
use super::workload::Kind;
use super::{Content, Field, Input, Output, Pod, Service, Transfer, Tree, home, volumes};

/// Paths of the system that say where the user is, not what a node has.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// What is at a path of this machine.
enum Local {
    Small(Tree),
    /// No object can hold it.
    Large,
    Unreadable(io::Error),
}

impl Local {
    fn of(read: io::Result<Tree>) -> Self {
        use ErrorKind::{FileTooLarge, PermissionDenied, Unsupported};
        match read {
            Ok(tree) if Files::fit(&tree) => Self::Small(tree),
            // A folder that is already in its claim need not be readable.
            Err(error)
                if !matches!(error.kind(), FileTooLarge | Unsupported | PermissionDenied) =>
            {
                Self::Unreadable(error)
            }
            _ => Self::Large,
        }
    }
}

pub struct Binds<'a> {
    input: &'a Input<'a>,
    folders: Vec<(&'static str, &'a Path)>,
    /// The mounted paths that are copied from this machine.
    local: BTreeMap<&'a Path, Local>,
    /// Those of them that are in claims. Only the outermost has one, which those inside it share.
    data: BTreeSet<&'a Path>,
    /// Those of `local` that a service may write to.
    written: Vec<&'a Path>,
}

impl<'a> Binds<'a> {
    pub fn read(input: &'a Input<'a>, services: &[Service<'a>]) -> Self {
        let mut binds = Self {
            input,
            folders: folders(input.folder, input.variables),
            local: BTreeMap::new(),
            data: BTreeSet::new(),
            written: Vec::new(),
        };
        let (mut claimed, mut written) = (Vec::new(), Vec::new());
        for service in services {
            for mount in mounts(service) {
                let (path, target) = (source(&mount), Target::of(&mount));
                if binds.path_on_node(service, &target).is_some() {
                    continue;
                }
                let has_claim = input.claims.contains_key(&binds.claim_name(path));
                let local = binds.local.entry(path);
                let local = local.or_insert_with(|| Local::of(input.machine.read(path)));
                let is_written = !target.is_read_only && !is_time_zone(path);
                if has_claim
                    || matches!(local, Local::Large)
                    || is_written && !service.spreads() && is_file_with_content(local)
                {
                    claimed.push(path);
                }
                if is_written {
                    written.push(path);
                }
            }
        }
        let is_in = |path: &Path, outer: &[&Path]| outer.iter().any(|it| path.starts_with(it));
        let data = binds.local.iter().filter(|(path, local)| {
            !matches!(local, Local::Unreadable(_))
                && (is_in(path, &claimed) || is_in(path, &written) && !is_file_with_content(local))
        });
        binds.data = data.map(|(path, _)| *path).collect();
        binds.written = written;
        for (path, local) in binds.local.iter_mut().filter(|_| input.leaves_folders) {
            // Only a stream has all of a folder, and has arrived before the project forgets that folder.
            if binds.data.contains(path) && matches!(local, Local::Small(it) if !it.is_empty()) {
                *local = Local::Large;
            }
        }
        binds
    }

    /// `None` if the mount gets a copy of this machine's files.
    fn path_on_node(&self, service: &Service<'_>, target: &Target<'_>) -> Option<PathBuf> {
        let path = source(&target.origin);
        let home = self.input.home;
        let on_home = |(name, folder): &(&str, &Path)| {
            let inner = path.strip_prefix(folder).ok()?;
            let there = home.folders.get(*name).map(|folder| folder.join(inner));
            Some(there.as_deref().unwrap_or(path).components().collect())
        };
        let readings: Vec<PathBuf> = self.folders.iter().filter_map(on_home).collect();
        let Some(there) = readings.first() else {
            return (!is_time_zone(path)).then(|| path.to_owned());
        };
        let goes_elsewhere = service.kind == Kind::DaemonSet
            || service.chooses_nodes() && target.is_read_only
            || home.strays.contains_key(&service.pod_name);
        if home.folders.is_empty() || self.input.leaves_folders || goes_elsewhere {
            return None;
        }
        // Compose does not tell `../a` from `~/a`.
        if !path.starts_with(self.input.folder) && readings.iter().any(|other| other != there) {
            target.origin.refuse(
                "may mean two different folders of the home; run the command there, or write the home's whole path",
            );
        }
        Some(there.clone())
    }

    pub fn mount(
        &self,
        service: &Service<'_>,
        target: &Target<'_>,
        pod: &mut Pod<'_>,
        output: &mut Output,
    ) {
        let (mount, path) = (&target.origin, source(&target.origin));
        let must_exist = mount.get("bind").get("create_host_path").flag() == Some(false);
        let shown = path.display();
        if path.ends_with("docker.sock") || target.path.ends_with("/docker.sock") {
            return mount.refuse(format!(
                "a cluster has no Docker socket. If the service runs without it, add `--leave-out {shown}`; otherwise \
                 `--leave-out {}`. The cluster itself serves Traefik's labels, and `kagero ui` shows what runs",
                service.key
            ));
        }
        if let Some(there) = self.path_on_node(service, target) {
            let is_users = self.folders.iter().any(|(_, own)| path.starts_with(own));
            pod.needs_home |= is_users;
            return on_node(service, target, &there, must_exist, pod);
        }
        match &self.local[path] {
            Local::Unreadable(error) => {
                mount.refuse(format!("cannot copy {shown}: {error}; correct the path"));
            }
            Local::Small(tree) if tree.is_empty() && is_time_zone(path) => {
                mount.warn(format!("{shown} does not exist here, so the image's stays"));
            }
            Local::Small(tree) if tree.is_empty() && must_exist => {
                mount.refuse(format!(
                    "{shown} does not exist; create it, or correct the path"
                ));
            }
            Local::Small(tree) if !self.data.contains(path) => self.copy(tree, target, pod, output),
            local => {
                let name = self.claim_name(self.outermost(path));
                let start = match local {
                    Local::Small(tree) if tree.is_empty() => "does not exist, and starts empty in",
                    _ => "is copied to",
                };
                if !self.input.claims.contains_key(&name) {
                    mount.warn(format!("{shown} {start} the claim {name}; what services write, or you delete here, stays there"));
                }
                self.mount_data(path, target, pod, output);
            }
        }
    }

    fn copy(&self, tree: &Tree, target: &Target<'_>, pod: &mut Pod<'_>, output: &mut Output) {
        let (mount, path) = (&target.origin, source(&target.origin));
        if tree.is_empty() {
            mount.warn(format!(
                "{} does not exist, so the service gets an empty folder",
                path.display()
            ));
            let volume = pod.volume(json!({"emptyDir": {}}));
            return pod.mount(target, &volume, None);
        }
        if !target.is_read_only && !is_time_zone(path) {
            mount.warn("the file's copy is read-only, because the service may run on several nodes; add `:ro`");
        }
        Files::mounted(&self.relative(path), tree).mount(target, pod, output);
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
                let Ok(inner) = path.strip_prefix(source(&mount)) else {
                    continue;
                };
                let place = Path::new(&outer.path).join(inner);
                let target = Target::new(&mount, &place.to_string_lossy(), outer.is_read_only);
                if self.outermost(path) == *path && !pod.has_mount_at(&target.path) {
                    self.mount_data(path, &target, pod, output);
                }
            }
        }
    }

    fn mount_data(&self, path: &Path, target: &Target<'_>, pod: &mut Pod<'_>, output: &mut Output) {
        let outer = self.outermost(path);
        let inner = path.iter().skip(outer.iter().count());
        let sub_path: PathBuf = Path::new(ROOT).iter().chain(inner).collect();
        let sub_path = sub_path.display().to_string();
        let (relative, metadata) = (
            self.relative(outer),
            json!({"name": self.claim_name(outer)}),
        );
        let volume = pod.volume(volumes::claim(&target.origin, &relative, metadata, output));
        if let Local::Small(whole) = &self.local[outer] {
            let part = whole.get(&sub_path);
            if !matches!(&self.local[path], Local::Small(tree) if tree.get(ROOT) == part) {
                target.origin.refuse(format!(
                    "is part of the claim for {}, whose copy follows no link and lacks .git; mount the real path, or remove the mount",
                    outer.display()
                ));
            }
            if !whole.is_empty() {
                Files::mounted(&relative, whole).unpack_into(&volume, &target.origin, pod, output);
            }
        }
        pod.has_bind_claim = true;
        pod.mount(target, &volume, Some(sub_path.as_str()));
    }

    /// Backups cover only claims. One warning names all of the user's folders to which a service may write.
    pub fn warn_of_own_folders(&self, services: &[Service<'_>], origin: &Field<'_>) {
        let mut paths = BTreeSet::new();
        for mount in services.iter().flat_map(mounts) {
            let path = source(&mount);
            let is_users = self.folders.iter().any(|(_, own)| path.starts_with(own));
            if is_users && !self.local.contains_key(path) && !Target::of(&mount).is_read_only {
                paths.insert(self.relative(path));
            }
        }
        if !paths.is_empty() {
            origin.warn(format!(
                "the cluster's backups do not cover your own folders on the home: {}. To move their data into claims, which can have backups: `down`, and then `up --in-claims`",
                Vec::from_iter(paths).join(", ")
            ));
        }
    }

    pub fn transfers(&self) -> Vec<Transfer> {
        let is_streamed = |path: &&&Path| {
            self.outermost(path) == **path && matches!(self.local[**path], Local::Large)
        };
        let transfer = |path: &&Path| Transfer {
            path: path.to_path_buf(),
            claim: self.claim_name(path),
            is_written: self.written.iter().any(|it| it.starts_with(path)),
        };
        self.data.iter().filter(is_streamed).map(transfer).collect()
    }

    /// The path whose claim holds this path of `data`. A folder sorts before what is in it.
    fn outermost(&self, path: &Path) -> &'a Path {
        let outer = self.data.iter().find(|outer| path.starts_with(outer));
        outer.expect("a path starts with itself")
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
                 outermost writable mount, or save the data with `kagero compose cp`, run `down` and delete that claim",
                new.display(),
                old.display()
            );
        }
    }
    Ok(())
}

/// The user's folders, each with the name by which a file refers to it.
pub fn folders<'a>(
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

fn is_time_zone(path: &Path) -> bool {
    TIME_ZONE_FILES.map(Path::new).contains(&path)
}

/// Such a file is configuration. An empty one, such as `acme.json`, was made for the service to fill.
fn is_file_with_content(local: &Local) -> bool {
    let Local::Small(tree) = local else {
        return false;
    };
    matches!(tree.get(ROOT).map(|root| &root.content), Some(Content::File(bytes)) if !bytes.is_empty())
}

fn on_node(
    service: &Service<'_>,
    target: &Target<'_>,
    path: &Path,
    must_exist: bool,
    pod: &mut Pod<'_>,
) {
    let mount = &target.origin;
    if must_exist {
        mount
            .get("bind")
            .get("create_host_path")
            .warn("has no effect on a path of the node");
    }
    let source = home::node_path(service, mount, path, None, pod);
    let volume = pod.volume(source);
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
