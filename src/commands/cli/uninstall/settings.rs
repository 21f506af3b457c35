//! Finds the directories that a node's configuration names, and removes the node's files from them.
//!
//! A configured directory may contain files from before the node was installed. So the directory is removed only if
//! every entry in it has a name that a node would create.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use anyhow::Context;
use kagero_client::keys_file;
use kagero_client::output::print_stderr;
use kagero_interfaces::runtime::RuntimeOptions;

use crate::cli::identity::{Identity, record};
use crate::cli::reset::JOURNAL_FOLDER;
use crate::cli::run::local_snapshots;
use crate::cli::settings;

pub(in crate::cli) const CONFIG_FILE: &str = "/etc/kagero/config.yaml";
/// The environment file, which the systemd unit also reads.
const ENVIRONMENT_FILE: &str = "/etc/kagero/environment";
/// The settings that determine a node's directories. Each pair is a variable and its flag.
const DIRECTORY_SETTINGS: [(&str, &str); 4] = [
    ("KAGERO_NAME", "--name"),
    ("KAGERO_RUN_DIR", "--run-dir"),
    ("KAGERO_DATA_DIR", "--data-dir"),
    ("KAGERO_IMAGE_DIR", "--image-dir"),
];
/// The node's folders whose entries all have generated names (see [`is_generated_name`]).
const FOLDERS_WITH_GENERATED_NAMES: [&str; 4] = ["configurations", "layers", "pods", "users"];
/// The entries that a node creates directly in its directories. Only their names are checked, not their content.
const NODE_FILES: [&str; 13] = [
    "device-plugins",
    "devices.json",
    "devices.tmp",
    "fence",
    "former-devices.json",
    "images.json",
    "leases",
    "leases.tmp",
    "locks",
    "pod-range",
    "sleepers",
    "sleepers.tmp",
    "storage-drivers.json",
];
/// The folder with the state of Kagero's own container runtime. `RUNTIME_FOLDER_ENTRIES` lists the names in that folder.
const RUNTIME_FOLDER: &str = "c";
const RUNTIME_FOLDER_ENTRIES: [&str; 8] = [
    "boot",
    "containers",
    "keeper.log",
    "keeper.sock",
    "lock",
    "program",
    "runtime",
    "sandboxes",
];
const LOST_AND_FOUND: &str = "lost+found";

/// The runtime options of the node that the service runs; `None` if there is no configuration.
pub(in crate::cli) fn configured_node() -> anyhow::Result<Option<RuntimeOptions>> {
    if !Path::new(CONFIG_FILE).exists() {
        return Ok(None);
    }
    let environment = fs::read_to_string(ENVIRONMENT_FILE).unwrap_or_default();
    resolve_runtime_options(Path::new(CONFIG_FILE), &environment)
        .map(Some)
        .with_context(|| {
            format!(
                "cannot find out where the node has its files: repair {CONFIG_FILE} or delete it"
            )
        })
}

/// Finds the node's runtime options, including its directories, as `kagero run` would. `environment` is the content of
/// the environment file.
fn resolve_runtime_options(config: &Path, environment: &str) -> anyhow::Result<RuntimeOptions> {
    let mut arguments: Vec<OsString> = ["kagero", "run", "--config"].map(Into::into).into();
    arguments.push(config.into());
    let variables = keys_file::of_service(environment);
    for (name, flag) in DIRECTORY_SETTINGS {
        arguments.extend(variables.get(name).map(|it| format!("{flag}={it}").into()));
    }
    runtime_options_of(arguments)
}

/// The runtime options of a node without any setting.
pub(in crate::cli) fn default_node() -> anyhow::Result<RuntimeOptions> {
    runtime_options_of(vec!["kagero".into(), "run".into()])
}

fn runtime_options_of(arguments: Vec<OsString>) -> anyhow::Result<RuntimeOptions> {
    let run = settings::parse_run(arguments)?;
    run.runtime_options(&Identity::of(&run)?.own.name)
}

/// Removes a directory if it contains only a node's files. Otherwise keeps everything and returns why.
pub(super) fn remove_if_node_owned(directory: &Path) -> anyhow::Result<Option<String>> {
    let path_text = directory.display();
    let context = || format!("removing {path_text}");
    // If the path is a link, use the folder that it points to.
    let directory = match directory.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        result => result.with_context(context)?,
    };
    let (mut node_entries, mut other_entries) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(&directory).with_context(context)? {
        let path = entry.with_context(context)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if is_made_by_node(&path, &name).with_context(context)? {
            node_entries.push(path);
        } else if name != LOST_AND_FOUND {
            other_entries.push(name.into_owned());
        }
    }
    if !other_entries.is_empty() {
        return Ok(Some(format!(
            "not everything in it is the node's: {}",
            other_entries.join(", ")
        )));
    }
    for path in node_entries {
        super::remove_path(&path)?;
    }
    match fs::remove_dir(&directory) {
        // A mount point cannot be removed, so the emptied directory stays.
        Err(error) if is_mount_point_error(&error) => {
            print_stderr(format_args!("emptied {path_text}"));
        }
        removed => {
            removed.with_context(context)?;
            print_stderr(format_args!("removed {path_text}"));
        }
    }
    Ok(None)
}

/// Whether `remove_dir` failed because the directory is a mount point, or because it still contains `lost+found`.
fn is_mount_point_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ResourceBusy | ErrorKind::DirectoryNotEmpty
    )
}

/// Whether a node has created this entry and everything in it.
fn is_made_by_node(path: &Path, name: &str) -> io::Result<bool> {
    let is_expected_name: fn(&str) -> bool = match name {
        // The folder `keeper` belongs to the parent process of pods that run without containers.
        RUNTIME_FOLDER | "keeper" => {
            |name| RUNTIME_FOLDER_ENTRIES.contains(&name) || name.starts_with("discarded-")
        }
        "registry" => {
            |name| name.starts_with("upload-") || name.parse::<kagero_images::Digest>().is_ok()
        }
        // The copies of the cluster's state, and those that `kagero reset` has set aside.
        _ if name.split('.').next() == Some(local_snapshots::FOLDER) => {
            |name| ["changes", "members", "snapshots"].contains(&name)
        }
        JOURNAL_FOLDER => |name| {
            ["members", "snapshots"].contains(&name)
                || name.starts_with(|first: char| first.is_ascii_digit())
        },
        "cache" => |name| name.parse::<kagero_images::Digest>().is_ok(),
        "askers" => |name| name.parse::<std::net::IpAddr>().is_ok(),
        "troubles" => |name| name.starts_with(|first: char| first.is_ascii_uppercase()),
        record::FILE => return Ok(true),
        _ if name.starts_with(kagero_durable::DRAFT_PREFIX) => return Ok(true),
        "storage" => |name| name == ".records" || is_generated_name(name),
        _ if FOLDERS_WITH_GENERATED_NAMES.contains(&name) => is_generated_name,
        _ => return Ok(NODE_FILES.contains(&name)),
    };
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !is_expected_name(&name) && !name.starts_with(kagero_durable::DRAFT_PREFIX) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a name begins with an id: a UUID (folders of pods and volumes) or a hash (layers and images).
fn is_generated_name(name: &str) -> bool {
    let id = name.strip_prefix("pvc-").unwrap_or(name).as_bytes();
    let is_hex = |bytes: &[u8]| bytes.iter().all(u8::is_ascii_hexdigit);
    let is_uuid = |id: &[u8]| {
        let is_valid_byte = |(index, byte): (usize, &u8)| match index {
            8 | 13 | 18 | 23 => *byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        };
        id.iter().enumerate().all(is_valid_byte)
    };
    // A UUID has 36 characters. A name counts as a hash if it begins with 16 hexadecimal digits.
    id.get(..36).is_some_and(is_uuid) || id.get(..16).is_some_and(is_hex)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "45e3bf97-4c06-4bca-83a9-94e2cfc76057";

    #[test]
    fn directories_come_from_the_configuration_and_the_environment() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("config.yaml");
        let text = "name: n7\ninit: true\ndata-dir: /srv/pods\nimage-dir: /srv/images\n";
        fs::write(&config, text).unwrap();
        let options =
            resolve_runtime_options(&config, "AWS_REGION=x\nKAGERO_IMAGE_DIR=\"/mnt/i\"\n")
                .unwrap();
        let paths = [&options.run_dir, &options.data_dir, &options.image_dir];
        let expected = ["/run/kagero/n7", "/srv/pods", "/mnt/i"];
        assert_eq!(paths.map(|path| path.to_str().unwrap()), expected);
        fs::write(&config, "data-dirs: /srv\n").unwrap();
        assert!(resolve_runtime_options(&config, "").is_err());
    }

    #[test]
    fn a_directory_is_removed_only_if_the_node_made_everything_in_it() {
        let folder = tempfile::tempdir().unwrap();
        let data_path = |path: &str| folder.path().join("data").join(path);
        let create_node_files = || {
            fs::create_dir_all(data_path("storage").join(format!("pvc-{UUID}_default_db")))
                .unwrap();
            fs::create_dir_all(data_path("pods").join(UUID)).unwrap();
            fs::create_dir_all(data_path("c/sandboxes")).unwrap();
            fs::create_dir_all(data_path("c/discarded-1")).unwrap();
            fs::create_dir_all(data_path("configurations/.kagero-draft-0")).unwrap();
            fs::create_dir_all(data_path("registry/upload-1")).unwrap();
            fs::create_dir_all(data_path("state.1/changes")).unwrap();
            fs::create_dir_all(data_path("journal")).unwrap();
            fs::create_dir_all(data_path("cache").join(kagero_images::Digest::of(b"").as_str()))
                .unwrap();
            fs::create_dir_all(data_path("askers/10.42.0.2")).unwrap();
            fs::write(data_path("sleepers"), "").unwrap();
            fs::write(data_path(record::FILE), "").unwrap();
        };
        for foreign_path in [
            "photos",
            "storage/20231224-family-photos",
            "users/ada",
            "journal/monday",
            "c/main.c",
            "registry/docker",
            "cache/thumbnails",
        ] {
            create_node_files();
            fs::create_dir_all(data_path(foreign_path)).unwrap();
            let advice = remove_if_node_owned(&data_path("")).unwrap().unwrap();
            let name = foreign_path.split('/').next().unwrap();
            assert!(advice.contains(name), "{advice}");
            assert!(data_path(foreign_path).exists() && data_path("pods").join(UUID).exists());
            fs::remove_dir_all(data_path("")).unwrap();
        }
        create_node_files();
        assert_eq!(remove_if_node_owned(&data_path("")).unwrap(), None);
        assert!(!data_path("").exists());
        assert_eq!(
            remove_if_node_owned(&data_path("")).unwrap(),
            None,
            "a missing folder should not be an error"
        );
    }

    #[test]
    fn a_symlinked_directory_is_emptied_except_for_lost_and_found() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, link) = (folder.path().join("disk"), folder.path().join("link"));
        fs::create_dir_all(disk.join(LOST_AND_FOUND)).unwrap();
        fs::create_dir_all(disk.join("pods").join(UUID)).unwrap();
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        assert_eq!(remove_if_node_owned(&link).unwrap(), None);
        assert!(disk.join(LOST_AND_FOUND).exists() && !disk.join("pods").exists());
    }
}
