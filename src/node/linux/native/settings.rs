//! What can be said of a node's runtime without opening it.

use std::fs;
use std::io::{self, ErrorKind};

use kagero_interfaces::runtime::RuntimeOptions;
use kagero_interfaces::volumes::CLOSED_MODE;

/// The folder of containers and sandboxes, in the data directory.
pub(super) const STATE_DIR: &str = "c";
/// A socket's path has at most 108 bytes, and the keeper's ends in `/c/keeper.sock`.
const DATA_DIR_BYTES_MAX: usize = 94;

/// Fails if the runtime can never work with these settings, however long one waits. Creates their folders.
pub fn check_settings(options: &RuntimeOptions) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(io::Error::other(
            "--runtime kagero needs root; other users can run pods with --runtime docker or --runtime process",
        ));
    }
    if options.data_dir.as_os_str().len() > DATA_DIR_BYTES_MAX {
        return Err(io::Error::other(format!(
            "--data-dir {}: choose a path of at most {DATA_DIR_BYTES_MAX} bytes",
            options.data_dir.display()
        )));
    }
    for (flag, folder) in [
        ("--data-dir", &options.data_dir),
        ("--image-dir", &options.image_dir),
    ] {
        if let Err(error) = kagero_durable::create_folders(folder, CLOSED_MODE)
            && !matches!(
                error.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded
            )
        {
            let text = format!(
                "{flag} {}: cannot make this folder: {error}",
                folder.display()
            );
            return Err(io::Error::new(error.kind(), text));
        }
    }
    Ok(())
}

/// How many containers this runtime has records of; `None` if the node has never used it.
pub fn container_count(options: &RuntimeOptions) -> Option<usize> {
    let folder = options.data_dir.join(STATE_DIR).join("containers");
    fs::read_dir(folder).ok().map(Iterator::count)
}
