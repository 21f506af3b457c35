//! Brings files to a pod: `secrets`, `configs`, and the copies of bind mounts.
//!
//! An object's name has the hash of its content, so a change replaces the pods that use it.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::output::{dns_label, short_hash};
use super::pod::Target;
use super::tree::{self, ROOT};
use super::{Content, Entry, Field, Input, Output, Pod, Tree};
use crate::init_words;

/// What fits into a ConfigMap or a Secret of 1 MiB, beside the keys.
const OBJECT_BYTES_MAX: usize = 1_000_000;
/// More files are packed, because each is listed in every pod.
const LISTED_FILES_MAX: usize = 64;
const ARCHIVE_KEY: &str = "files.tar.gz";
/// The specification's default for secrets and configs.
const MODE: u32 = 0o444;

/// Mounts the service's `secrets` and `configs`.
pub fn translate(input: &Input<'_>, service: &Field<'_>, pod: &mut Pod<'_>, output: &mut Output) {
    for (section, folder, is_secret) in [("secrets", "/run/secrets", true), ("configs", "/", false)]
    {
        for grant in service.get(section).items() {
            let name = grant.get("source").text().unwrap_or_default();
            let path = Path::new(folder).join(grant.get("target").text().unwrap_or(name));
            let target = Target::new(&grant, &path.to_string_lossy(), true);
            let [uid, gid] = ["uid", "gid"].map(|key| grant.get(key).number().unwrap_or(0));
            let mode = grant.get("mode").mode();
            let definition = service.top(section).get(name);
            if definition.get("external").is_true() {
                let mode = mode.unwrap_or(MODE);
                if (uid, gid) != (0, 0) && mode & 0o004 == 0 {
                    grant.refuse("an external file belongs to root, so this user could not read it; remove `mode`");
                }
                let key = definition.get("name").text().unwrap_or(name);
                let name = dns_label(key);
                definition.warn(format!(
                    "is the key {key:?} of the {} {name}",
                    kind(is_secret)
                ));
                output.add_external(&definition, kind(is_secret), &name);
                let volume = pod.volume(source(
                    is_secret,
                    &name,
                    json!([{"key": key, "path": ROOT, "mode": mode}]),
                ));
                pod.mount(&target, &volume, Some(ROOT));
                continue;
            }
            let mut tree = content(input, &definition).unwrap_or_else(|reason| {
                definition.refuse(reason);
                Tree::new()
            });
            for entry in tree.values_mut() {
                let default = if entry.mode & 0o100 == 0 {
                    MODE
                } else {
                    MODE | 0o111
                };
                let mode = mode.filter(|_| entry.content != Content::Folder);
                (entry.mode, entry.uid, entry.gid) = (mode.unwrap_or(default), uid, gid);
            }
            let files = Files {
                name,
                tree: &tree,
                is_secret,
                needs_owners: (uid, gid) != (0, 0),
            };
            // Compose mounts a file, but copies a text into the container.
            if is_secret || definition.get("file").is_set() || service.get("read_only").is_true() {
                files.mount(&target, pod, output);
            } else {
                files.mount_writable(&target, pod, output);
            }
        }
    }
}

fn content(input: &Input<'_>, definition: &Field<'_>) -> Result<Tree, String> {
    let text = match ["file", "content", "environment"].map(|key| definition.get(key).text()) {
        [Some(file), ..] => {
            return match input.machine.read(Path::new(file)) {
                Ok(tree) if tree.is_empty() => Err(format!(
                    "{file} does not exist; create it, or correct the path"
                )),
                read => read.map_err(|error| format!("cannot read {file}: {error}")),
            };
        }
        [_, None, Some(name)] => {
            let value = input.variables.get(name);
            value.ok_or_else(|| {
                format!("the variable {name} is not set; export it, or add it to .env")
            })?
        }
        [_, text, _] => text.unwrap_or_default(),
    };
    let entry = Entry {
        content: Content::File(text.into()),
        mode: MODE,
        uid: 0,
        gid: 0,
    };
    Ok([(ROOT.to_owned(), entry)].into())
}

/// A file or a folder on its way to a pod.
pub struct Files<'a> {
    name: &'a str,
    tree: &'a Tree,
    is_secret: bool,
    needs_owners: bool,
}

impl<'a> Files<'a> {
    const REMEDY: &'static str = "use a bind mount instead";

    /// The source of a bind mount. Any file may hold a password, whatever its mode, as `.env` does.
    pub fn mounted(name: &'a str, tree: &'a Tree) -> Self {
        Self {
            name,
            tree,
            is_secret: true,
            needs_owners: tree.values().any(|entry| entry.mode & 0o004 == 0),
        }
    }

    /// Whether an object can hold these files, however they are mounted.
    pub fn fit(tree: &Tree) -> bool {
        tree::pack(tree).is_ok_and(|archive| archive.len() <= OBJECT_BYTES_MAX)
    }

    /// Mounts a read-only copy. The `subPath` hides the links and the `..data` of a ConfigMap's volume.
    pub fn mount(&self, target: &Target<'_>, pod: &mut Pod<'_>, output: &mut Output) {
        let volume = if let Some(files) = self.plain_files() {
            let (mut data, mut items) = (Vec::new(), Vec::new());
            for (index, (path, bytes)) in files.into_iter().enumerate() {
                let key = format!("{}-{index}", dns_label(path));
                items.push(json!({"key": key, "path": path, "mode": self.tree[path].mode & 0o777}));
                data.push((key, bytes));
            }
            let name = self.store(&data, &target.origin, output);
            pod.volume(source(self.is_secret, &name, items.into()))
        } else {
            self.unpacked(&target.origin, pod, output)
        };
        pod.mount(
            &Target::new(&target.origin, &target.path, true),
            &volume,
            Some(ROOT),
        );
    }

    /// Mounts a copy that ends with the pod.
    fn mount_writable(&self, target: &Target<'_>, pod: &mut Pod<'_>, output: &mut Output) {
        let volume = self.unpacked(&target.origin, pod, output);
        let target = Target::new(&target.origin, &target.path, false);
        pod.mount(&target, &volume, Some(ROOT));
    }

    /// A new volume of the pod with the files.
    fn unpacked(&self, origin: &Field<'_>, pod: &mut Pod<'_>, output: &mut Output) -> String {
        let volume =
            pod.volume(json!({"emptyDir": {"medium": self.is_secret.then_some("Memory")}}));
        self.unpack_into(&volume, origin, pod, output);
        volume
    }

    /// Has the files written to one of the pod's volumes before the service starts.
    pub fn unpack_into(
        &self,
        volume: &str,
        origin: &Field<'_>,
        pod: &mut Pod<'_>,
        output: &mut Output,
    ) {
        match tree::pack(self.tree) {
            Ok(archive) if archive.len() <= OBJECT_BYTES_MAX => {
                let name = self.store(&[(ARCHIVE_KEY.to_owned(), &archive)], origin, output);
                let from = pod.volume(source(self.is_secret, &name, Value::Null));
                pod.fill(init_words::FROM_ARCHIVE, &from, ARCHIVE_KEY, volume);
            }
            Ok(archive) => origin.refuse(format!(
                "{} has {} bytes when compressed, and the cluster stores {OBJECT_BYTES_MAX}; {}",
                self.name,
                archive.len(),
                Self::REMEDY
            )),
            Err(error) => origin.refuse(format!(
                "cannot pack {}: {error}; {}",
                self.name,
                Self::REMEDY
            )),
        }
    }

    /// The files by path, if a ConfigMap's volume can show the tree. It has no owners, links or empty folders.
    fn plain_files(&self) -> Option<Vec<(&str, &[u8])>> {
        if self.needs_owners || self.tree.len() > LISTED_FILES_MAX {
            return None;
        }
        let mut files = Vec::new();
        for (path, entry) in self.tree {
            let is_inside = |other: &String| Path::new(other).parent() == Some(Path::new(path));
            match &entry.content {
                Content::File(bytes) => files.push((path.as_str(), bytes.as_slice())),
                Content::Folder if self.tree.keys().any(is_inside) => {}
                _ => return None,
            }
        }
        let size: usize = files.iter().map(|(_, bytes)| bytes.len()).sum();
        (size <= OBJECT_BYTES_MAX).then_some(files)
    }

    /// Adds the object, and returns its name.
    fn store(&self, data: &[(String, &[u8])], origin: &Field<'_>, output: &mut Output) -> String {
        // JSON needs six bytes for a control character.
        let is_readable = |text: &str| {
            text.chars()
                .all(|letter| !letter.is_control() || letter.is_ascii_whitespace())
        };
        let mut object = json!({});
        for (key, bytes) in data {
            let (section, value) = match str::from_utf8(bytes) {
                _ if self.is_secret => ("data", BASE64_STANDARD.encode(bytes)),
                Ok(text) if is_readable(text) => ("data", text.to_owned()),
                _ => ("binaryData", BASE64_STANDARD.encode(bytes)),
            };
            object[section][key] = value.into();
        }
        let name = dns_label(&format!(
            "{}-{}",
            self.name,
            short_hash(&object.to_string())
        ));
        output.add(origin, kind(self.is_secret), &name, object);
        name
    }
}

fn kind(is_secret: bool) -> &'static str {
    if is_secret { "Secret" } else { "ConfigMap" }
}

fn source(is_secret: bool, name: &str, items: Value) -> Value {
    if is_secret {
        json!({"secret": {"secretName": name, "items": items}})
    } else {
        json!({"configMap": {"name": name, "items": items}})
    }
}
