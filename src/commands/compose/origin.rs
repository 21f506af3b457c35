//! [`Origins`]: the folders and the files that a project comes from. A folder's name is the project's by default, so two
//! projects easily have the same.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::ensure;
use kagero_client::output::print_stderr;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::{is_workload, service};
use crate::namespace::Namespace;
use crate::state::State;
use crate::{Options, program};

/// A CI system may have a new folder for each run.
const FOLDERS_MAX: usize = 100;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origins {
    /// The first has made the project. Empty until an `up` records one.
    folders: Vec<String>,
    /// The files that each service was last applied from.
    files: BTreeMap<String, Vec<String>>,
}

/// Where a command's files are.
pub struct Origin {
    folder: String,
    /// Relative to the folder, if they are in it.
    pub files: Vec<String>,
}

impl Origin {
    pub fn of(options: &Options) -> anyhow::Result<Self> {
        let folder = program::folder_of(options)?;
        let shown = |file: &Path| {
            let inner = file.strip_prefix(&folder).unwrap_or(file);
            inner.display().to_string()
        };
        let files = program::files_of(options)?;
        let real = folder.canonicalize().unwrap_or(folder.clone());
        Ok(Self {
            files: files.iter().map(|file| shown(file)).collect(),
            folder: real.display().to_string(),
        })
    }
}

impl Origins {
    pub fn has_folder(&self, origin: &Origin) -> bool {
        self.folders.contains(&origin.folder)
    }

    /// The service's files, if the origin has none of them, and they have not just been renamed.
    pub fn other_files(&self, service: &str, origin: &Origin) -> Option<String> {
        let files = self.files.get(service)?;
        let exists = |file: &String| Path::new(&origin.folder).join(file).exists();
        let is_other =
            !files.iter().any(|it| origin.files.contains(it)) && files.iter().any(exists);
        is_other.then(|| files.join(" and "))
    }

    /// Records that these services are about to be applied from an origin that has been admitted.
    pub fn note(&mut self, origin: &Origin, services: &[&str], contents: &[Value]) {
        if !self.has_folder(origin) {
            self.folders = vec![origin.folder.clone()];
        }
        let runs = |name: &str| {
            let mut workloads = contents.iter().filter(|it| is_workload(it));
            workloads.any(|it| service(it) == name)
        };
        self.files.retain(|name, _| runs(name));
        for &name in services {
            if let Some(files) = self.other_files(name, origin) {
                print_stderr(format_args!(
                    "warning: this replaces the service {name} of {files}. To run both, rename one, or use -p"
                ));
            }
            self.files.insert(name.to_owned(), origin.files.clone());
        }
    }

    fn add_folder(&mut self, origin: &Origin) {
        if self.folders.len() >= FOLDERS_MAX {
            self.folders.remove(1);
        }
        self.folders.push(origin.folder.clone());
    }
}

/// The namespace's objects, for a command that reads files and changes something. Fails if the project is another
/// folder's.
pub async fn admit(namespace: &Namespace, options: &Options) -> anyhow::Result<Vec<Value>> {
    let (contents, origin) = (namespace.contents().await?, Origin::of(options)?);
    let mut state = State::read(&contents)?;
    let exists = state.has_paths || contents.iter().any(|it| namespace.owns(it));
    let Some(first) = state.origins.folders.first() else {
        return Ok(contents);
    };
    if !exists || state.origins.has_folder(&origin) {
        return Ok(contents);
    }
    let (project, folder) = (&namespace.project, &origin.folder);
    ensure!(
        options.same_project,
        "the cluster's project {project} comes from the folder {first}, and this is {folder}. Nothing has changed.\n\
         If this is another project, give it another name: -p NAME, or `name:` in the file.\n\
         If it is the same, as on a second laptop, after a move or in CI, add --same-project once"
    );
    if options.dry_run {
        return Ok(contents);
    }
    state.origins.add_folder(&origin);
    state.write(namespace, &contents).await?;
    print_stderr(format_args!("{folder} is a folder of {project} now"));
    namespace.contents().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(folder: &str, files: &[&str]) -> Origin {
        Origin {
            folder: folder.to_owned(),
            files: files.iter().map(|&it| it.to_owned()).collect(),
        }
    }

    #[test]
    fn many_folders_do_not_displace_the_first() {
        let (mut origins, first) = (Origins::default(), origin("/laptop", &[]));
        origins.note(&first, &[], &[]);
        for run in 0..=FOLDERS_MAX {
            origins.add_folder(&origin(&format!("/ci/{run}"), &[]));
        }
        assert_eq!(origins.folders.len(), FOLDERS_MAX);
        assert!(origins.has_folder(&first));
        assert!(origins.has_folder(&origin(&format!("/ci/{FOLDERS_MAX}"), &[])));
    }

    #[test]
    fn neither_an_override_nor_a_renamed_file_is_another() {
        let folder = tempfile::tempdir().unwrap();
        let (wiki, path) = (folder.path().join("wiki.yml"), folder.path().to_str());
        let from = |files: &[&str]| origin(path.unwrap(), files);
        let mut origins = Origins::default();
        origins.note(&from(&["wiki.yml"]), &["wiki"], &[]);
        let other = |files: &[&str]| origins.other_files("wiki", &from(files));
        assert_eq!(other(&["chat.yml"]), None);
        std::fs::write(wiki, "").unwrap();
        assert_eq!(other(&["chat.yml"]).unwrap(), "wiki.yml");
        assert_eq!(other(&["wiki.yml", "production.yml"]), None);
    }
}
