//! The little that a bundle needs to know of 64-bit little-endian ELF files (elf(5)).

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Linkers put the program headers and the loader's name into the first pages.
const HEAD_BYTES: u64 = 64 << 10;
const PT_INTERP: usize = 3;

pub fn read_head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

fn number(head: &[u8], offset: usize, bytes: usize) -> Option<usize> {
    let mut padded = [0; 8];
    padded[..bytes].copy_from_slice(head.get(offset..)?.get(..bytes)?);
    usize::try_from(u64::from_le_bytes(padded)).ok()
}

/// As in the label `kubernetes.io/arch`; `None` if no node can run the file.
pub fn architecture(head: &[u8]) -> Option<&'static str> {
    let machine = number(head, 18, 2).filter(|_| head.starts_with(b"\x7fELF\x02\x01"))?;
    match machine {
        62 => Some("amd64"),
        183 => Some("arm64"),
        243 => Some("riscv64"),
        _ => None,
    }
}

/// Whether the file has machine code for Linux or macOS.
pub fn is_compiled(head: &[u8]) -> bool {
    let magics = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe"];
    magics.iter().any(|magic| head.starts_with(*magic))
}

/// Whether the file has machine code, an archive of such, LLVM's bitcode, or a precompiled header.
pub fn is_from_compiler(head: &[u8]) -> bool {
    let magics: [&[u8]; 5] = [
        b"!<arch>\n",
        b"BC\xc0\xde",
        b"\xde\xc0\x17\x0b",
        b"gpch",
        b"CPCH",
    ];
    is_compiled(head) || magics.iter().any(|magic| head.starts_with(magic))
}

/// Where the program header is that names the dynamic loader.
fn loader_header(head: &[u8]) -> Option<usize> {
    architecture(head)?;
    let (table, size, count) = (
        number(head, 32, 8)?,
        number(head, 54, 2)?,
        number(head, 56, 2)?,
    );
    let mut headers = (0..count).map(|index| table.saturating_add(index * size));
    headers.find(|header| number(head, *header, 4) == Some(PT_INTERP))
}

/// The dynamic loader; `None` for any file but a dynamically linked program.
pub fn loader(program: &Path) -> io::Result<Option<PathBuf>> {
    let head = read_head(program)?;
    let place = |header: usize| number(&head, header + 8, 8).zip(number(&head, header + 32, 2));
    let Some((offset, length)) = loader_header(&head).and_then(place) else {
        return Ok(None);
    };
    let mut name = vec![0; length.saturating_sub(1)];
    File::open(program)?.read_exact_at(&mut name, offset as u64)?;
    Ok(Some(
        String::from_utf8_lossy(&name).trim_end_matches('\0').into(),
    ))
}

/// Gives a dynamically linked program another loader. The kernel reads the name from the file, not from the program's
/// memory, so the name can be appended.
pub fn set_loader(program: &Path, loader: &Path) -> io::Result<()> {
    let header = loader_header(&read_head(program)?).ok_or(io::ErrorKind::InvalidData)? as u64;
    let file = File::options().write(true).open(program)?;
    let name = [loader.as_os_str().as_encoded_bytes(), b"\0"].concat();
    let end = file.metadata()?.len();
    file.write_all_at(&name, end)?;
    file.write_all_at(&end.to_le_bytes(), header + 8)?;
    file.write_all_at(&(name.len() as u64).to_le_bytes(), header + 32)
}
