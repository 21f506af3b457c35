//! The words of the init containers' command lines.

pub(crate) const WAIT_SUBCOMMAND: &str = "compose-wait";
pub(crate) const FROM_IMAGE: &str = "image";
pub(crate) const FROM_ARCHIVE: &str = "archive";
