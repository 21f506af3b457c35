//! Brings the runner into a user's image: an init container copies it to the pod's volume, with its libraries.
//! An `image` volume would not do, because its files cannot be executed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::Context;

use super::WORK_DIR;
use crate::bundle::elf;

/// The command line that starts the copy, whatever C library the image has.
pub fn launcher() -> [String; 4] {
    let folder = format!("{WORK_DIR}/runner");
    let [loader, program] = ["loader", "kagero"].map(|name| format!("{folder}/{name}"));
    [loader, "--library-path".to_owned(), folder, program]
}

pub fn copy_program() -> anyhow::Result<()> {
    let [loader_copy, _, folder, program_copy] = launcher();
    let copy = |from: &Path, to: &Path| {
        let copied = fs::copy(from, to).map(drop);
        copied.with_context(|| format!("copying {} to {}", from.display(), to.display()))
    };
    fs::create_dir_all(&folder)?;
    let program = std::env::current_exe()?;
    let Some(loader) = elf::loader(&program)? else {
        return copy(&program, loader_copy.as_ref());
    };
    copy(&loader, loader_copy.as_ref())?;
    copy(&program, program_copy.as_ref())?;
    // The built-in image has no links, so each library is mapped under the name by which the program asks for it.
    let maps = fs::read_to_string("/proc/self/maps")?;
    let libraries: BTreeSet<_> = maps
        .split_whitespace()
        .filter(|word| word.contains(".so"))
        .collect();
    for library in libraries.into_iter().map(Path::new) {
        copy(
            library,
            &Path::new(&folder).join(library.file_name().unwrap_or_default()),
        )?;
    }
    Ok(())
}
