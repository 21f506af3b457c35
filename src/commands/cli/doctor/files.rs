//! Reads the configuration files of the distribution.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// Where systemd looks for configuration. A file hides those of the same name in later folders.
pub(super) const SYSTEMD_ROOTS: [&str; 5] = ["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"];

/// A file's text; `None` if there is no such file.
pub(super) fn read(path: impl AsRef<Path>) -> anyhow::Result<Option<String>> {
    match fs::read(&path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).context(path.as_ref().display().to_string()),
    }
}

/// The files `ROOT/folder/*.conf`, in the order in which they apply.
pub(super) fn drop_ins(roots: &[&str], folder: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut by_name = BTreeMap::new();
    for folder in roots.iter().map(|root| Path::new(root).join(folder)) {
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries.with_context(|| folder.display().to_string())?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.path().extension().is_some_and(|end| end == "conf") {
                by_name.entry(entry.file_name()).or_insert(entry.path());
            }
        }
    }
    Ok(by_name.into_values().collect())
}

/// The two sides of a line `KEY = VALUE`; `None` for a comment or another line.
pub(super) fn assignment(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.trim().split_once('=')?;
    (!key.starts_with(['#', ';'])).then(|| (key.trim(), value.trim()))
}
