//! The last step of a folder that `kagero remove` has brought to this machine.

use std::io;

use super::{VolumeStore, folder, run_blocking, sized};

impl VolumeStore {
    /// Renames the unused folder of a PersistentVolume, with its file system if it has one.
    #[doc(hidden)]
    pub async fn rename_folder(&self, from: &str, to: &str) -> io::Result<()> {
        let dir = self.data_dir.join(folder::STORAGE_DIR);
        let from = dir.join(folder::validate_name(from)?);
        let to = dir.join(folder::validate_name(to)?);
        run_blocking(move || {
            // The folder comes last, because its name says that it is complete.
            sized::rename(&from, &to)?;
            kagero_durable::rename(&from, &to)
        })
        .await
    }
}
