//! Reads a file that a person wrote or saved.

use std::path::Path;
use std::{fs, io};

use kagero_resource::schema::document::yaml;

/// The text of a file in UTF-8 or UTF-16. A byte order mark in UTF-8 stays, because it may be part of a cluster's secret.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    let text =
        yaml::decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(text.into_owned())
}
