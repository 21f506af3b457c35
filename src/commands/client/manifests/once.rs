//! `--manifests DIR`: reads the objects that the leader creates once, after a cluster has formed.
//!
//! All files are parsed when the node starts. So a typing error is found at once. Otherwise it might stay hidden until
//! the cluster has to form again after a disaster. Subfolders may hold old copies, so they only get a warning.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use kagero_apply::manifests::tree::has_manifest_name;
use kagero_apply::manifests::{Manifest, file};

use super::TOTAL_BYTES_MAX;
use crate::output::print_stderr;
use crate::text_file;

/// Reads the objects of all files in `directory`, in the order of the files' names.
pub fn read(directory: &Path) -> anyhow::Result<Vec<Manifest>> {
    let path_text = directory.display();
    let files = list(directory).with_context(|| format!("--manifests {path_text}"))?;
    let (mut objects, mut total_bytes, mut no_limit) = (Vec::new(), 0, usize::MAX);
    for path in &files {
        let flag_and_path = || format!("--manifests {}", path.display());
        total_bytes += path.metadata().with_context(flag_and_path)?.len();
        if total_bytes > TOTAL_BYTES_MAX {
            bail!("--manifests {path_text}: more than {TOTAL_BYTES_MAX} bytes in all");
        }
        let text = text_file::read(path).with_context(flag_and_path)?;
        let file = file::parse(&text, &mut no_limit).map_err(anyhow::Error::msg);
        let file = file.with_context(flag_and_path)?;
        let name = path.file_name().unwrap_or_default().display();
        for duplicate in file.duplicate_keys {
            print_stderr(format_args!(
                "warning: --manifests {name}: {duplicate}; the last one counts"
            ));
        }
        for (number, object) in file.objects {
            let place = format!("{}: document {number}", flag_and_path());
            objects.push((place, format!("{name}, document {number}"), object));
        }
    }
    let values = objects.iter().map(|(.., object)| object);
    let definitions: Vec<_> = values
        .filter(|object| object["kind"] == "CustomResourceDefinition")
        .cloned()
        .collect();
    objects
        .into_iter()
        .map(|(place, origin, object)| {
            Manifest::with_definitions(origin, object, &definitions).context(place)
        })
        .collect()
}

fn list(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_read = path.is_file()
            && match path.extension().and_then(|suffix| suffix.to_str()) {
                Some("yaml" | "yml" | "json") => true,
                // Other tools use this ending too.
                Some("sealed") => {
                    text_file::read(&path).is_ok_and(|text| text.contains("kagero.dev/v1"))
                }
                _ => false,
            };
        if is_read {
            files.push(path);
        } else if !name.starts_with('.') && (path.is_dir() || has_manifest_name(&name)) {
            print_stderr(format_args!(
                "warning: --manifests: {} is skipped. Only the folder's own *.yaml, *.yml and *.json are read; \
                 to follow it with its subfolders, write file://{}",
                path.display(),
                std::path::absolute(directory)?.display()
            ));
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `files` (name and content) to a directory and reads it. Returns the origin of each manifest: its file
    /// name and document number.
    fn read_files(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let manifests = read(directory.path()).map_err(|error| format!("{error:#}"))?;
        Ok(manifests
            .into_iter()
            .map(|manifest| manifest.origin)
            .collect())
    }

    const NAMESPACE_YAML: &str = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n";

    #[test]
    fn manifests_are_ordered_by_file_name_then_by_document() {
        let two_objects = format!("---\n{NAMESPACE_YAML}---\n# nothing\n---\n{NAMESPACE_YAML}");
        let list = r#"{"apiVersion":"v1","kind":"List","items":[
            {"apiVersion":"v1","kind":"Namespace","metadata":{"name":"b"}},
            {"apiVersion":"v1","kind":"Secret","metadata":{"name":"c"}}]}"#;
        let files = [
            ("b.yaml", two_objects.as_str()),
            ("a.json", list),
            ("c.txt", "{"),
            ("d.yml", ""),
        ];
        let origins = read_files(&files).unwrap();
        let expected = [
            "a.json, document 1",
            "a.json, document 1",
            "b.yaml, document 1",
            "b.yaml, document 3",
        ];
        assert_eq!(origins, expected);
    }

    #[test]
    fn junk_in_a_subfolder_does_no_harm() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("old")).unwrap();
        for (name, text) in [
            ("a.yaml", NAMESPACE_YAML),
            ("a.sealed", "["),
            ("old/a.yaml", NAMESPACE_YAML),
            ("old/b.yaml", "["),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        assert_eq!(read(directory.path()).unwrap().len(), 1);
    }

    #[test]
    fn the_error_for_an_invalid_manifest_names_its_file_and_document() {
        let as_second_document = |text: &str| format!("{NAMESPACE_YAML}---\n{text}");
        for (text, reason) in [
            ("a: [", "document 2"),
            ("kind: Pod\nmetadata: {name: a}\n", "apiVersion is missing"),
            ("apiVersion: v1\nkind: Pod\n", "metadata.name is missing"),
            ("just words\n", "apiVersion is missing"),
            (
                "apiVersion: example.com/v1\nkind: Gadget\nmetadata: {name: a}\n",
                "Gadget of example.com/v1 is not served",
            ),
        ] {
            let error = read_files(&[("web.yaml", &as_second_document(text))]).unwrap_err();
            for part in ["--manifests", "web.yaml", "document 2", reason] {
                assert!(error.contains(part), "{part} is missing in: {error}");
            }
        }
        let error = format!("{:#}", read(Path::new("/nowhere")).unwrap_err());
        assert!(error.contains("--manifests /nowhere"), "{error}");
    }
}
