//! [`Tree`]: the files of one commit, and which of them are manifests.

use std::collections::BTreeMap;

use kagero_resource::kinds::registry;
use kagero_resource::schema::document::yaml;
use kagero_trust::ClusterSecret;
use serde_json::Value;

use super::{MARKER_NAMESPACE, NAMESPACE_DEFAULT, file};
use crate::{Object, Set, SetId, sealed};

/// The memory for the parsed objects of a commit. Whatever is pushed, a small leader must survive it.
#[doc(hidden)]
pub const PARSED_BYTES_MAX: usize = 64 << 20;
const LEAVE_OUT: &str = "If the file is not meant for the cluster, end the URL with #FOLDER, or mark the file export-ignore in .gitattributes";

pub(super) const NO_OBJECT: &str =
    "no *.yaml, *.yml or *.json file has an object: check the branch and the folder";

/// The files that may be manifests. Paths are relative to the followed folder.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tree {
    /// The commit's id; "" if the source has none.
    pub commit: String,
    /// The content of each file.
    pub files: BTreeMap<String, Vec<u8>>,
    /// Links and hidden files, which were not read.
    pub unread: Vec<String>,
}

/// What a [`Tree`] holds.
pub struct Contents {
    /// The objects, with Secrets opened.
    pub set: Set,
    /// The files that are manifests.
    pub manifests: Vec<String>,
    /// The other files.
    pub skipped: Vec<String>,
}

impl Tree {
    /// Parses all files, which may take seconds. The error names the first wrong one.
    pub fn parse(&self, secret: Option<&ClusterSecret>) -> Result<Contents, String> {
        self.files
            .keys()
            .try_for_each(|path| refuse_templates(path))?;
        let (mut objects, mut manifests, mut skipped) =
            (Vec::new(), Vec::new(), self.unread.clone());
        let mut bytes_left = PARSED_BYTES_MAX;
        for (path, bytes) in &self.files {
            let values = values_of(path, bytes, &mut bytes_left);
            let Some(values) = values.map_err(|error| format!("{path}: {error}. {LEAVE_OUT}"))?
            else {
                skipped.push(path.clone());
                continue;
            };
            manifests.push(path.clone());
            for (number, value) in values {
                let origin = format!("{path}, document {number}");
                objects.push(object_of(origin, value, secret)?);
            }
        }
        if objects.is_empty() {
            return Err(NO_OBJECT.into());
        }
        let set = Set::new(set_id(), NAMESPACE_DEFAULT, objects);
        let mut set = set.map_err(|error| error.to_string())?;
        if let Some(secret) = secret {
            set = set.with_account_uids(secret);
        }
        Ok(Contents {
            set,
            manifests,
            skipped,
        })
    }
}

impl Contents {
    /// The set for a client, which may not choose UIDs.
    #[doc(hidden)]
    pub fn into_preview(mut self) -> Set {
        self.set.secret = None;
        self.set
    }
}

/// Whether a file of this name may hold objects.
pub fn has_manifest_name(path: &str) -> bool {
    let (_, ending) = path.rsplit_once('.').unwrap_or_default();
    ["yaml", "yml", "json", "sealed"].contains(&&*ending.to_ascii_lowercase())
}

/// The error for a path that a record has among its manifests, and that is none any more.
#[doc(hidden)]
pub fn held_objects(path: &str) -> String {
    format!(
        "{path} held objects, but would be skipped. Repair it, or delete it to prune its objects"
    )
}

pub(super) fn set_id() -> SetId {
    SetId::new(MARKER_NAMESPACE, "kagero-manifests-inventory")
}

pub(super) fn object_of(
    origin: String,
    value: Value,
    secret: Option<&ClusterSecret>,
) -> Result<Object, String> {
    let value = opened(value, secret).map_err(|error| format!("{origin}: {error}"))?;
    if !value["metadata"]["ownerReferences"][0].is_null() {
        return Err(format!(
            "{origin}: remove metadata.ownerReferences, or commit only the owner. In a rebuilt cluster the owner has another UID, so the object would be deleted"
        ));
    }
    if value["sops"].is_object() {
        return Err(format!(
            "{origin}: Kagero has no key of SOPS; decrypt it, and commit what `kagero seal` makes of it"
        ));
    }
    Object::new(origin, value).map_err(|error| format!("{error}. {LEAVE_OUT}"))
}

/// The Secret in a sealed one, or any other object as it is.
pub fn opened(value: Value, secret: Option<&ClusterSecret>) -> Result<Value, String> {
    if !sealed::is_sealed(&value) {
        return Ok(value);
    }
    let secret = secret.ok_or("a sealed Secret needs a node with --secret")?;
    sealed::open(&value, secret).map_err(|error| error.to_string())
}

/// The files beside these are patches and templates, which would be wrong as they are.
fn refuse_templates(path: &str) -> Result<(), String> {
    let tool = match path.rsplit('/').next() {
        Some("kustomization.yaml" | "kustomization.yml") => "Kustomize",
        Some("Chart.yaml") => "Helm",
        _ => return Ok(()),
    };
    Err(format!(
        "{path}: {tool} needs the setting `manifests-mode: folders`. Or commit its output to another folder, and follow only that"
    ))
}

/// The documents of a file with their numbers; `None` for an empty file, and for another tool's,
/// which has no `apiVersion` and no `kind`.
fn values_of(
    path: &str,
    bytes: &[u8],
    bytes_left: &mut usize,
) -> Result<Option<Vec<(usize, Value)>>, String> {
    let text = yaml::decode(bytes).map_err(|error| error.to_string())?;
    // A failed `helm template > app.yaml` leaves such a file.
    if text.trim().is_empty() {
        return Ok(None);
    }
    // Many tools allow comments in their JSON.
    if path.rsplit('.').next() == Some("json")
        && !text.contains("apiVersion")
        && !text.contains("\"kind\"")
    {
        return Ok(None);
    }
    let file = file::parse(&text, bytes_left)?;
    let is_foreign =
        |(_, value): &(usize, Value)| value["apiVersion"].is_null() && value["kind"].is_null();
    if !file.objects.is_empty() && file.objects.iter().all(is_foreign) {
        return Ok(None);
    }
    // Two objects without `---` between them would count as one, and the first would be pruned.
    if let Some(duplicate) = file.duplicate_keys.first() {
        return Err(format!(
            "{duplicate}; remove one, or put `---` between two objects"
        ));
    }
    Ok(Some(file.objects))
}

/// What a file beside others of any kind is.
pub(super) enum Reading {
    /// Its documents with their numbers, or its mistake.
    Manifest(Result<Vec<(usize, Value)>, String>),
    /// No document names an object.
    Foreign,
    /// No YAML, and without the keys that any object has.
    Unparsed(String),
}

impl Reading {
    pub(super) fn of(path: &str, bytes: &[u8], bytes_left: &mut usize) -> Self {
        // The settings of other tools may have an `apiVersion` or a `kind`, but no name of an object.
        let is_object = |(_, it): &(usize, Value)| {
            let is_built_in = registry::served()
                .any(|kind| it["kind"] == kind.kind && it["apiVersion"] == *kind.api_version());
            is_built_in
                || !(it["metadata"].is_null() || it["apiVersion"].is_null() && it["kind"].is_null())
        };
        let lacks_keys = || {
            yaml::decode(bytes)
                .is_ok_and(|it| !it.contains("apiVersion") && !it.contains("metadata"))
        };
        let values = values_of(path, bytes, bytes_left);
        match values.map_err(|error| format!("{path}: {error}. {LEAVE_OUT}")) {
            Ok(Some(values)) if values.is_empty() || values.iter().any(is_object) => {
                Self::Manifest(Ok(values))
            }
            Ok(_) => Self::Foreign,
            Err(error) if lacks_keys() => Self::Unparsed(error),
            Err(error) => Self::Manifest(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";

    fn parse(files: &[(&str, &str)]) -> Result<Contents, String> {
        let files = files
            .iter()
            .map(|&(path, text)| (path.into(), text.into()))
            .collect();
        Tree {
            files,
            ..Tree::default()
        }
        .parse(None)
    }

    #[test]
    fn files_of_other_tools_are_skipped_and_named() {
        let from_windows = format!("\u{feff}{}", MAP.replace('\n', "\r\n"));
        let contents = parse(&[
            ("apps/a.yaml", &from_windows),
            ("apps/off.yaml", "# kind: Pod\n"),
            ("empty.yaml", ""),
            ("line.yaml", "\r\n"),
            ("playbook.yml", "- hosts: all\n"),
            ("renovate.json", "// weekly\n{\"extends\": []}"),
        ])
        .unwrap();
        assert_eq!(contents.set.objects().len(), 1);
        assert_eq!(
            contents.skipped,
            ["empty.yaml", "line.yaml", "playbook.yml", "renovate.json"]
        );
    }

    #[test]
    fn a_wrong_file_is_named() {
        let repeated = format!(
            "a: &a {}\nb: [{}]",
            "x".repeat(100_000),
            "*a,".repeat(1_000)
        );
        for (path, text, reason) in [
            ("b.yaml", "a: [", "line 1"),
            ("b.yaml", MAP, "a.yaml"),
            ("b.yaml", &MAP.repeat(2), "`---`"),
            ("b.yaml", "kind: Pod\nmetadata: {name: a}", "apiVersion"),
            (
                "b.yaml",
                &MAP.replace("name: a", "name: b, ownerReferences: [{uid: u}]"),
                "remove metadata.ownerReferences",
            ),
            ("b.yaml", &repeated, "too much memory"),
            (
                "b.sealed",
                "{apiVersion: kagero.dev/v1, kind: SealedSecret}",
                "--secret",
            ),
            ("b/kustomization.yaml", "resources: []", "Kustomize"),
            ("b/Chart.yaml", "apiVersion: v2", "Helm"),
        ] {
            let error = parse(&[("a.yaml", MAP), (path, text)]).err().unwrap();
            assert!(error.contains(path) && error.contains(reason), "{error}");
        }
        assert!(
            parse(&[("a.yaml", "")])
                .err()
                .unwrap()
                .contains("has an object")
        );
    }
}
