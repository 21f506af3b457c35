//! Reads a file that a person wrote or saved.

use std::io::Read;
use std::path::Path;
use std::{fs, io};

use kagero_resource::schema::document::yaml;

/// The text of a file in UTF-8 or UTF-16. A byte order mark in UTF-8 stays, because it may be part of a cluster's secret.
pub fn read(path: &Path) -> io::Result<String> {
    read_at_most(path, u64::MAX)
}

/// Like [`read`], but refuses a larger file without reading it whole.
#[doc(hidden)]
pub fn read_at_most(path: &Path, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)?
        .take(bytes_max.saturating_add(1))
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let message =
            format!("it has more than {bytes_max} bytes; check that it is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    let text =
        yaml::decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(text.into_owned())
}
