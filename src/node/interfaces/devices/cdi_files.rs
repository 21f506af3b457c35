//! Reads the machine's CDI files. They are read for each start, so that a change needs no watch.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use kagero_agent::devices::cdi::SpecFile;

/// The longest file. That of a machine with eight GPUs has some 50 KB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The files `*.json` and `*.yaml` in these folders.
pub(super) fn read(folders: &[PathBuf]) -> Vec<SpecFile> {
    let mut files = Vec::new();
    for (priority, folder) in folders.iter().enumerate() {
        let mut add = |path: &Path, content: io::Result<Vec<u8>>| {
            files.push(SpecFile {
                path: path.display().to_string(),
                priority,
                content: content.map_err(|error| error.to_string()),
            });
        };
        match list(folder) {
            Ok(paths) => {
                for path in &paths {
                    add(path, content(path));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => add(folder, Err(error)),
        }
    }
    files
}

fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| {
        path.extension()
            .is_some_and(|end| end == "json" || end == "yaml")
            && path.is_file()
    });
    paths.sort();
    Ok(paths)
}

fn content(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it has more than {FILE_BYTES_MAX} bytes"
        )));
    }
    Ok(bytes)
}
