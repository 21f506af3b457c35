//! The words of the command lines that run in pods.

pub(crate) const WAIT_SUBCOMMAND: &str = "compose-wait";
pub(crate) const FILL_SUBCOMMAND: &str = "compose-fill";
pub(crate) const FROM_IMAGE: &str = "image";
pub(crate) const FROM_ARCHIVE: &str = "archive";

/// Takes one of the steps below, and a path.
pub(crate) const FILES_SUBCOMMAND: &str = "compose-files";
/// Prints the device and the inode.
pub(crate) const IDENTIFY: &str = "identify";
/// Prints the second at which the volume got the user's files, or nothing if it has no files.
pub(crate) const FILLED_AT: &str = "filled-at";
/// Reads an archive whose last entry is [`SENT`], and gives the volume all of it or nothing.
pub(crate) const RECEIVE: &str = "receive";
/// Reads lines of `[PATH, SIZE, SECOND]` in JSON, and prints the paths whose files in the volume differ.
pub(crate) const COMPARE: &str = "compare";
/// Reads an archive, and writes it over the files.
pub(crate) const OVERWRITE: &str = "overwrite";
/// In a volume, beside the files: the second at which their transfer began.
pub(crate) const SENT: &str = "sent";
