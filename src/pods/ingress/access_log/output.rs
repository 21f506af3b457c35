//! Where the lines of the access log go: a file that is rotated by its size, or a stream.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::line::LINE_BYTES_MAX;

/// A file is rotated before it grows beyond this: about 100,000 lines.
const FILE_BYTES_MAX: u64 = 20 << 20;
/// `PATH.1` is the newest of these. With the current file, the log takes 100 MiB.
const ROTATED_FILES_MAX: u32 = 4;
/// Visitors' addresses and URLs are not for every user of the machine.
const FILE_MODE: u32 = 0o640;
const FOLDER_MODE: u32 = 0o750;

/// Why an access log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum AccessLogError {
    /// The file or its folder cannot be made or written.
    #[error("cannot write this file: {0}. Name a file in a folder that this process may write to")]
    Unwritable(#[from] io::Error),
    /// A folder, a pipe or a device has the path.
    #[error("this is not a regular file. Name a file, or `-` for standard output")]
    NotAFile,
    /// The writer did not start.
    #[error("cannot start a thread: {0}. Check the limit on tasks (TasksMax=, `ulimit -u`)")]
    Thread(io::Error),
}

pub(super) trait Output: Send + 'static {
    /// Writes whole lines. After an error, `lines` has those that are not written.
    fn append(&mut self, lines: &mut &[u8]) -> io::Result<()>;
}

/// The whole lines at the start of `lines` that fit into `bytes_max`.
fn first_lines(lines: &[u8], bytes_max: usize) -> &[u8] {
    let end = memchr::memrchr(b'\n', &lines[..lines.len().min(bytes_max)]);
    &lines[..end.map_or(0, |index| index + 1)]
}

/// Gets short writes, because the node's own log may go to the same pipe.
pub(super) struct Stream<W>(pub(super) W);

impl<W: Write + Send + 'static> Output for Stream<W> {
    fn append(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        while !lines.is_empty() {
            let piece = first_lines(lines, LINE_BYTES_MAX);
            assert!(!piece.is_empty(), "no line is longer than a piece");
            self.0.write_all(piece)?;
            *lines = &lines[piece.len()..];
        }
        self.0.flush()
    }
}

/// It is opened for each batch, so logrotate or an operator may move or remove it at any time.
pub(super) struct LogFile {
    /// Without links, so that a rotation moves the file itself.
    path: PathBuf,
    bytes_max: u64,
}

impl LogFile {
    pub(super) fn create(path: &Path) -> Result<Self, AccessLogError> {
        // Opening a pipe would wait for its reader, and a device must not be rotated.
        if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(AccessLogError::NotAFile);
        }
        open(path)?;
        Ok(Self {
            path: path.canonicalize()?,
            bytes_max: FILE_BYTES_MAX,
        })
    }

    fn numbered(&self, number: u32) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        if number > 0 {
            path.push(format!(".{number}"));
        }
        path.into()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the lines are not synced either: a power cut may take the newest"
    )]
    fn rotate(&self) -> io::Result<()> {
        for number in (0..ROTATED_FILES_MAX).rev() {
            match fs::rename(self.numbered(number), self.numbered(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(FILE_MODE);
    match (options.open(path), path.parent()) {
        (Err(error), Some(folder)) if error.kind() == io::ErrorKind::NotFound => {
            let mut builder = DirBuilder::new();
            builder.recursive(true).mode(FOLDER_MODE).create(folder)?;
            options.open(path)
        }
        (result, _) => result,
    }
}

impl Output for LogFile {
    fn append(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        while !lines.is_empty() {
            let mut file = open(&self.path)?;
            let length = file.metadata()?.len();
            let piece = first_lines(lines, self.bytes_max.saturating_sub(length) as usize);
            if piece.is_empty() {
                assert!(length > 0, "a line fits into an empty file");
                self.rotate()?;
            } else if let Err(error) = file.write_all(piece) {
                // A full disk may have taken half a line, which would spoil the next one.
                file.set_len(length)?;
                return Err(error);
            }
            *lines = &lines[piece.len()..];
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn the_oldest_lines_go_when_all_files_are_full() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/access.log");
        let mut file = LogFile::create(&path).unwrap();
        file.bytes_max = 5;
        for lines in ["a\n", "b\nc\nd\ne\nf\ng\nh\ni\nj\nk\nl\n", "m\n"] {
            file.append(&mut lines.as_bytes()).unwrap();
        }
        let content = |number| fs::read_to_string(file.numbered(number)).unwrap_or_default();
        let expected = ["m\n", "k\nl\n", "i\nj\n", "g\nh\n", "e\nf\n", ""];
        assert_eq!([0, 1, 2, 3, 4, 5].map(content), expected);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o007, 0);

        fs::remove_dir_all(path.parent().unwrap()).unwrap();
        file.append(&mut &b"n\n"[..]).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), "n\n");
    }

    #[test]
    fn a_link_stays_and_a_path_that_is_no_file_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (link, target) = (folder.path().join("link"), folder.path().join("target"));
        symlink(&target, &link).unwrap();
        let mut file = LogFile::create(&link).unwrap();
        file.bytes_max = 2;
        file.append(&mut &b"a\nb\n"[..]).unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&target).unwrap(), "b\n");

        let refusal = |path: &Path| LogFile::create(path).err().unwrap();
        assert!(matches!(refusal(folder.path()), AccessLogError::NotAFile));
        let below_a_file = refusal(&target.join("log"));
        assert!(matches!(below_a_file, AccessLogError::Unwritable(_)));
    }

    #[test]
    fn a_stream_gets_whole_lines_that_a_pipe_takes_at_once() {
        struct Lengths(Vec<usize>);
        impl Write for Lengths {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.push(bytes.len());
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let (mut stream, line) = (Stream(Lengths(Vec::new())), "x".repeat(1_499) + "\n");
        stream.append(&mut line.repeat(5).as_bytes()).unwrap();
        assert_eq!(stream.0.0, [3_000, 3_000, 1_500]);
    }
}
