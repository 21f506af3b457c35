//! Reads the files from which a container takes variables (`fileKeyRef`), just before it starts.

use std::io::{self, Read};
use std::path::Path;

use kagero_agent::ContainerSpec;
use kagero_agent::render::env_files::{self, Reference};
use kagero_interfaces::runtime::ContainerRuntime;
use kagero_interfaces::volumes::{beneath, run_blocking};

/// The pod writes these files, so they may have any size.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The spec with the values from the files. An error says why the container cannot start.
pub(super) async fn with_values(
    runtime: &dyn ContainerRuntime,
    mut spec: Box<ContainerSpec>,
) -> Result<Box<ContainerSpec>, String> {
    if env_files::references(&spec).is_empty() {
        return Ok(spec);
    }
    let store = runtime.volume_store().cloned();
    let store = store.ok_or("fileKeyRef: this node's runtime keeps no volumes")?;
    run_blocking(move || {
        let uid = spec.pod.uid.clone();
        let read_file = |it: &Reference| read(&store.path(&uid, &it.volume_name), &it.path);
        env_files::fill(&mut spec, read_file).map(|()| spec)
    })
    .await
}

fn read(volume: &Path, path: &str) -> Result<Option<String>, String> {
    let file = match beneath::open_file(volume, Path::new(path.trim_start_matches('/'))) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("it cannot be opened inside of the volume: {error}")),
    };
    if !file.metadata().is_ok_and(|it| it.is_file()) {
        return Err("it is no regular file".to_owned());
    }
    let mut bytes = Vec::new();
    let read = file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    if read.map_err(|error| error.to_string())? > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
    }
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_small_regular_files_inside_of_the_volume_are_read() {
        let folder = tempfile::tempdir().unwrap();
        let volume = folder.path().join("volume");
        fs::create_dir_all(volume.join("folder")).unwrap();
        fs::write(volume.join("env"), "A='a'").unwrap();
        fs::write(volume.join("large"), vec![b'#'; FILE_BYTES_MAX + 1]).unwrap();
        fs::write(folder.path().join("outside"), "A='b'").unwrap();
        std::os::unix::fs::symlink("../outside", volume.join("link")).unwrap();
        assert_eq!(read(&volume, "env"), Ok(Some("A='a'".to_owned())));
        assert_eq!(read(&volume, "absent"), Ok(None));
        for path in ["folder", "large", "link"] {
            assert!(read(&volume, path).is_err(), "{path}");
        }
    }
}
