//! [`Program`]: builds images from this program's own executable, so that pause containers and the demo web server need
//! no registry.
//!
//! An image contains the executable. For a dynamically linked executable, it also contains the libraries and the
//! dynamic loader (`ld.so`). An image in which a node can run has the machine's trusted roots too.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kagero_agent::render::fingerprint;
use kagero_images::{ImageError, Package};

use super::tar_stream::TarStream;

/// How many bytes of an executable are read to find its loader. The headers and the loader's name are in the first
/// pages.
const HEADERS_BYTES_MAX: u64 = 64 << 10;

/// Where distributions keep their trusted roots. An image has them at the first path.
const TRUSTED_ROOTS: [&str; 4] = [
    "etc/ssl/certs/ca-certificates.crt",
    "etc/pki/tls/certs/ca-bundle.crt",
    "etc/ssl/ca-bundle.pem",
    "etc/ssl/cert.pem",
];

/// The program that an image is built from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    executable: PathBuf,
    /// The name in the image, if that is not the executable's own.
    name: Option<&'static str>,
    /// Shared libraries, including the loader.
    libraries: BTreeSet<PathBuf>,
    /// The path where the executable expects its loader; `None` if it is static.
    loader: Option<PathBuf>,
}

impl Program {
    /// The program of this process.
    pub fn current() -> io::Result<Self> {
        let executable = successor(std::env::current_exe()?);
        let maps = fs::read_to_string("/proc/self/maps")?;
        let libraries = mapped_libraries(&maps);
        let loader = loader_path(&read_headers(&executable)?);
        Ok(Self {
            executable,
            name: None,
            libraries,
            loader,
        })
    }

    /// A statically linked program.
    pub fn statically_linked(executable: impl Into<PathBuf>) -> Self {
        Self {
            executable: executable.into(),
            name: None,
            libraries: BTreeSet::new(),
            loader: None,
        }
    }

    pub(crate) fn named(self, name: &'static str) -> Self {
        let name = Some(name);
        Self { name, ..self }
    }

    /// The executable's path in the image, for example `/kagero`.
    pub fn path_in_image(&self) -> String {
        let name = self.executable.file_name().unwrap_or_default();
        format!("/{}", self.name.unwrap_or(&name.to_string_lossy()))
    }

    /// An image with the files of the built-in one, for a push to a cluster. Blocks.
    pub fn package(self) -> Result<Package, ImageError> {
        let program = self.named(crate::self_image::PROGRAM);
        Package::of_files(&program.files(), &program.path_in_image())
    }

    /// An image tag that changes whenever the executable file changes.
    pub(super) fn tag(&self, entrypoint: &[String]) -> io::Result<String> {
        let meta = fs::metadata(&self.executable)?;
        let file_version = (meta.len(), meta.mtime(), meta.mtime_nsec(), meta.ino());
        Ok(format!("{:016x}", fingerprint(&(file_version, entrypoint))))
    }

    /// A hash that depends only on the image's content. An executable that was rebuilt from the same sources has the
    /// same hash.
    pub(crate) fn content_hash(&self, entrypoint: &[String]) -> io::Result<String> {
        let mut entries = Vec::new();
        for (file, image_path) in self.files() {
            let mode = fs::metadata(&file)?.mode();
            entries.push((image_path, mode, file_hash(&file)?));
        }
        Ok(format!("{:016x}", fingerprint(&(entries, entrypoint))))
    }

    /// The image's file system, as a stream of a tar archive.
    pub(crate) fn tar(&self) -> TarStream {
        TarStream::new(self.files())
    }

    /// The folder of the C library, which its loader always searches. An image has all libraries there, because it lacks
    /// the machine's `ld.so.cache` and `LD_LIBRARY_PATH`, which may lead to others.
    fn searched_folder(&self) -> Option<&Path> {
        let is_c_library = |path: &&PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with("libc.so") || name.starts_with("libc-2.")
        };
        self.libraries.iter().find(is_c_library)?.parent()
    }

    /// The files of the image, each as (path on disk, path in the image).
    fn files(&self) -> Vec<(PathBuf, PathBuf)> {
        let executable_path = PathBuf::from(self.path_in_image().trim_start_matches('/'));
        let mut files = vec![(self.executable.clone(), executable_path)];
        let mut added_paths = BTreeSet::new();
        let searched = self.searched_folder();
        for library in self.libraries.iter().chain(&self.loader) {
            for mut path in path_and_symlinks(library) {
                if let Some((folder, name)) = searched.zip(path.file_name())
                    && Some(library) != self.loader.as_ref()
                {
                    path = folder.join(name);
                }
                let image_path = path.strip_prefix("/").unwrap_or(&path).to_path_buf();
                if added_paths.insert(image_path.clone()) {
                    files.push((library.clone(), image_path));
                }
            }
        }
        if self.name == Some(crate::self_image::PROGRAM) {
            let mut bundles = TRUSTED_ROOTS.iter().map(|path| Path::new("/").join(path));
            let bundle = bundles.find(|path| path.is_file());
            files.extend(bundle.map(|path| (path, TRUSTED_ROOTS[0].into())));
        }
        files
    }
}

/// Hashes a file with FNV-1a, eight bytes at a time, because hashing 100 MB byte by byte would be slow. The hash is not
/// cryptographic: it detects accidental changes, but not tampering.
fn file_hash(path: &Path) -> io::Result<u64> {
    const WORD_BYTES: usize = size_of::<u64>();
    const READ_BYTES: usize = 1 << 20;
    const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let mut file = fs::File::open(path)?;
    let mut hash = FNV_OFFSET_BASIS;
    let mut bytes = Vec::with_capacity(READ_BYTES);
    loop {
        bytes.clear();
        let bytes_read = file
            .by_ref()
            .take(READ_BYTES as u64)
            .read_to_end(&mut bytes)?;
        if bytes_read == 0 {
            return Ok(hash);
        }
        bytes.resize(bytes_read.next_multiple_of(WORD_BYTES), 0);
        for word in bytes.as_chunks::<WORD_BYTES>().0 {
            hash = (hash ^ u64::from_le_bytes(*word)).wrapping_mul(FNV_PRIME);
        }
        hash = (hash ^ bytes_read as u64).wrapping_mul(FNV_PRIME);
    }
}

/// A library's own path, and the symbolic links to it in the same directory (`libx.so.1` → `libx.so.1.2`).
fn path_and_symlinks(library: &Path) -> Vec<PathBuf> {
    let mut names = vec![library.to_path_buf()];
    let (Some(dir), Some(name)) = (library.parent(), library.file_name()) else {
        return names;
    };
    let name = name.to_string_lossy().into_owned();
    let stem = name.split(".so").next().unwrap_or_default().to_owned();
    let Ok(entries) = fs::read_dir(dir) else {
        return names;
    };
    for entry in entries.flatten() {
        let entry_name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        let has_similar_name = entry_name.starts_with(&stem) && entry_name.contains(".so");
        if has_similar_name && fs::canonicalize(&path).is_ok_and(|target| target == library) {
            names.push(path);
        }
    }
    names.sort();
    names.dedup();
    names
}

/// The shared libraries that are listed in the text of a `/proc/<pid>/maps` file.
fn mapped_libraries(maps: &str) -> BTreeSet<PathBuf> {
    let paths = maps
        .lines()
        .filter_map(|line| line.find('/').map(|offset| &line[offset..]));
    let is_shared_library = |path: &&str| {
        path.rsplit('/')
            .next()
            .is_some_and(|name| name.contains(".so"))
    };
    paths
        .filter(is_shared_library)
        .map(|path| successor(path.into()))
        .collect()
}

/// The kernel marks the name of a file that an upgrade has replaced under the running process. Returns the new file.
fn successor(path: PathBuf) -> PathBuf {
    let name = path
        .to_str()
        .and_then(|name| name.strip_suffix(" (deleted)"));
    name.map(PathBuf::from).unwrap_or(path)
}

/// The beginning of an executable, where linkers put the program headers and the loader's name.
fn read_headers(executable: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(executable)?
        .take(HEADERS_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The loader's path: `PT_INTERP` of a 64-bit little-endian ELF file (elf(5)).
fn loader_path(elf: &[u8]) -> Option<PathBuf> {
    const PT_INTERP: u64 = 3;
    let read_number = |offset: usize, bytes: usize| -> Option<usize> {
        let mut padded = [0; 8];
        padded[..bytes].copy_from_slice(elf.get(offset..offset + bytes)?);
        usize::try_from(u64::from_le_bytes(padded)).ok()
    };
    if elf.get(..5)? != b"\x7fELF\x02" {
        return None;
    }
    // The ELF header's fields `e_phoff`, `e_phentsize` and `e_phnum` locate the program headers.
    let (table_offset, header_size, header_count) = (
        read_number(32, 8)?,
        read_number(54, 2)?,
        read_number(56, 2)?,
    );
    for header in (0..header_count).map(|index| table_offset + index * header_size) {
        // A program header has `p_type` at byte 0, `p_offset` at byte 8 and `p_filesz` at byte 32.
        if read_number(header, 4)? as u64 == PT_INTERP {
            let (offset, length) = (read_number(header + 8, 8)?, read_number(header + 32, 8)?);
            let text = elf.get(offset..offset + length)?;
            let text = std::str::from_utf8(text).ok()?;
            return Some(PathBuf::from(text.trim_end_matches('\0')));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_upgraded_library_is_taken_from_its_new_file() {
        let libraries = mapped_libraries("7f00-7f10 r-xp 0 fe:00 7 /lib/libc.so.6 (deleted)");
        assert_eq!(libraries, ["/lib/libc.so.6".into()].into());
    }

    #[test]
    fn the_image_contains_the_executable_its_libraries_and_its_loader() {
        let program = Program::current().unwrap();
        let tar: Vec<u8> = program
            .tar()
            .flat_map(|piece| piece.unwrap().to_vec())
            .collect();
        let mut archive = tar::Archive::new(tar.as_slice());
        let names: BTreeSet<String> = archive
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().display().to_string())
            .collect();
        assert!(names.contains(program.path_in_image().trim_start_matches('/')));
        for library in &program.libraries {
            let is_loader = Some(library) == program.loader.as_ref();
            let folder = program.searched_folder().filter(|_| !is_loader);
            let folder = folder.or(library.parent()).unwrap();
            let path = folder.join(library.file_name().unwrap());
            assert!(names.contains(path.display().to_string().trim_start_matches('/')));
        }
        if let Some(loader) = &program.loader {
            assert!(names.contains(loader.display().to_string().trim_start_matches('/')));
        }
    }

    #[test]
    fn a_library_that_only_the_machine_finds_lies_beside_the_c_library() {
        let mut program = Program::current().unwrap();
        program.libraries.insert("/opt/own/libown.so.1".into());
        let files = program.files();
        let folder_of = |name| {
            let (_, path) = files.iter().find(|(_, it)| it.ends_with(name)).unwrap();
            path.parent()
        };
        assert_eq!(folder_of("libown.so.1"), folder_of("libc.so.6"));
    }

    #[test]
    fn the_image_of_a_node_has_trusted_roots() {
        let files = Program::current().unwrap().named("kagero").files();
        assert!(
            files
                .iter()
                .any(|(_, path)| path.ends_with(TRUSTED_ROOTS[0]))
        );
    }

    #[test]
    fn the_content_hash_depends_on_content_and_not_on_file_times() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("program");
        // Replaces the program's file. Returns the image's tag and content hash.
        let write = |content: &[u8]| {
            fs::remove_file(&path)
                .or_else(|_| fs::write(&path, ""))
                .unwrap();
            fs::write(&path, content).unwrap();
            let program = Program::statically_linked(&path);
            let entrypoint = ["/program".to_owned()];
            (
                program.tag(&entrypoint).unwrap(),
                program.content_hash(&entrypoint).unwrap(),
            )
        };
        let content = vec![7; (1 << 20) + 3];
        let (first_tag, first_hash) = write(&content);
        let (new_tag, new_hash) = write(&content);
        assert_ne!(first_tag, new_tag, "a rewritten file should have a new tag");
        assert_eq!(first_hash, new_hash);
        for offset in [0, 9, content.len() - 1] {
            let mut changed_content = content.clone();
            changed_content[offset] = 8;
            assert_ne!(write(&changed_content).1, first_hash, "byte {offset}");
        }
        let not_executable = fs::Permissions::from_mode(0o600);
        let before = write(&content).1;
        fs::set_permissions(&path, not_executable).unwrap();
        let program = Program::statically_linked(&path);
        let after = program.content_hash(&["/program".to_owned()]).unwrap();
        assert_ne!(before, after, "the file mode should be part of the hash");
        let mut longer_content = content;
        longer_content.push(0);
        assert_ne!(write(&longer_content).1, first_hash);
    }

    #[test]
    fn libraries_are_read_from_maps_and_a_non_elf_file_has_no_loader() {
        let maps = "7f00-7f01 r-xp 0 08:01 12   /usr/lib/libc.so.6\n7f02-7f03 rw-p 0 0 0 [heap]\n\
                    7f04-7f05 r--p 0 08:01 13   /usr/bin/kagero\n";
        let found = mapped_libraries(maps);
        assert_eq!(found, BTreeSet::from([PathBuf::from("/usr/lib/libc.so.6")]));
        assert_eq!(loader_path(b"#!/bin/sh"), None);
        assert_eq!(loader_path(b"\x7fELF\x02"), None);
    }
}
