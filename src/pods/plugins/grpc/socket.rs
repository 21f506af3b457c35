//! Unix sockets at paths of any length.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};

/// A socket's address holds 108 bytes, with a zero at the end.
const ADDRESS_BYTES_MAX: usize = 107;

/// A path to the same place that fits into an address. It is valid while the returned folder is open.
fn shortened(path: &Path) -> io::Result<(PathBuf, Option<File>)> {
    match (path.parent(), path.file_name()) {
        (Some(folder), Some(name)) if path.as_os_str().len() > ADDRESS_BYTES_MAX => {
            let folder = File::open(folder)?;
            let link = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
            Ok((link.join(name), Some(folder)))
        }
        _ => Ok((path.to_owned(), None)),
    }
}

pub(super) async fn connect(path: &Path) -> io::Result<UnixStream> {
    let (address, _folder) = shortened(path)?;
    UnixStream::connect(address).await
}

/// Makes a socket at `path`. Fails with `AddrInUse` if a file is there, whether or not anything listens at it.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let (address, _folder) = shortened(path)?;
    UnixListener::bind(address)
}

/// Whether a process listens at `path`. True if that cannot be ruled out.
pub async fn is_served(path: &Path) -> bool {
    let kind = connect(path).await.err().map(|error| error.kind());
    !matches!(
        kind,
        Some(io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
    )
}
