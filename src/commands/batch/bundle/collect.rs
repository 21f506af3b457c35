//! Decides which local files a run sends, and refuses programs that no runner could start.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use kagero_client::output::print_stderr;

use super::words::Words;
use super::{BIN, FILES, LIB, elf};
use crate::plan::{PLAN_FILE, Plan};
use crate::protocol::Writable;
use crate::shell::is_shell;

/// These need more than their libraries, so they come from an image.
const INTERPRETERS: [&str; 9] = [
    "python", "pypy", "java", "node", "ruby", "dotnet", "julia", "php", "cargo",
];
/// A small file that the command names may be the output of a local trial, as in `-o out.txt`, so cases get copies.
const COPIED_BYTES_MAX: u64 = 1 << 20;
const IMAGE_HINT: &str = "name an image that has it, as in --image python:3";

pub struct Contents<'a> {
    plan: &'a Plan,
    /// The local file for each path in the bundle.
    pub files: BTreeMap<PathBuf, PathBuf>,
    /// The command as a runner starts it.
    pub command: Vec<String>,
    pub writable: Writable,
    pub architecture: Option<&'static str>,
    /// What the command writes. A local file of such a name is left from a local run.
    outputs: BTreeSet<PathBuf>,
}

impl<'a> Contents<'a> {
    pub fn of(plan: &'a Plan) -> anyhow::Result<Self> {
        let mut contents = Self {
            plan,
            files: BTreeMap::new(),
            command: plan.command.clone(),
            writable: Writable::default(),
            architecture: None,
            outputs: plan.keep.iter().cloned().collect(),
        };
        let folders = plan.keep.iter().filter_map(|file| file.parent());
        contents
            .writable
            .folders
            .extend(folders.map(Path::to_owned));
        if let Some(line) = &plan.build {
            contents.add_line(line).context("--build")?;
            // Only the build needs its sources.
            contents.writable.files.clear();
        }
        contents.add_command()?;
        if let Some(line) = &plan.scorer {
            let missing = contents.add_line(line).context("--scorer")?;
            contents
                .refuse_missing(&missing, line)
                .context("--scorer")?;
        }
        for path in &plan.send {
            contents
                .send(path)
                .with_context(|| format!("--send {}", path.display()))?;
        }
        // For `system()` and `popen()`.
        let shell = Path::new("/bin/sh");
        if contents.sends_system()
            && elf::architecture(&elf::read_head(shell)?) == contents.architecture
        {
            contents.add_installed(shell)?;
        }
        Ok(contents)
    }

    /// Whether the shell, installed programs and libraries are sent too.
    fn sends_system(&self) -> bool {
        self.plan.image.is_none() && !self.plan.local
    }

    /// Whether the file is a program that `--build` makes anew. A stale one, or a Mac's, must not stand in for that.
    fn is_left_to_build(&self, local: &Path) -> anyhow::Result<bool> {
        Ok(self.plan.build.is_some()
            && is_executable(local)
            && elf::is_compiled(&elf::read_head(local)?))
    }

    /// Adds what a line for `sh` needs. Returns the programs that were not found.
    fn add_line(&mut self, line: &str) -> anyhow::Result<Vec<String>> {
        ensure!(!line.trim().is_empty(), "the line is empty");
        check_syntax(line)?;
        let mut words = Words::default();
        words.add_script(line);
        self.add_words(words)
    }

    fn refuse_missing(&self, programs: &[String], line: &str) -> anyhow::Result<()> {
        // A line that changes its folder may find a program there.
        for program in programs.iter().filter(|_| !line.contains("cd ")) {
            let first_part = program.split('/').next().unwrap_or_default();
            // Other words may be wrong guesses, such as the arithmetic `n/2`.
            ensure!(
                !self.plan.directory.join(first_part).exists(),
                "there is no program {program}: build it or link it below this folder, and write it as ./NAME"
            );
        }
        Ok(())
    }

    fn add_command(&mut self) -> anyhow::Result<()> {
        let first = self
            .command
            .first()
            .filter(|first| !first.trim().is_empty());
        let first = first.context("the command after -- is empty")?.clone();
        let local = self.plan.directory.join(&first);
        let is_line = self.command.len() == 1
            && first.contains([' ', '\n', '|', ';', '&', '<', '>', '$'])
            && !local.exists();
        if is_line {
            check_syntax(&first)?;
            self.command.splice(..0, ["sh", "-c"].map(str::to_owned));
        } else if inside(first.as_ref()).is_none()
            && (self.sends_system() || self.plan.local && Path::new(&first).is_relative())
        {
            self.command[0] = self.add_installed(&local)?;
        }
        let program = self.command[0].clone();
        ensure!(
            local.exists() || !program.contains('='),
            "to set a variable, quote the whole command: '{}'",
            self.command.join(" ")
        );
        let is_found = self.add_program(&program)?;
        ensure!(
            is_found,
            "there is no program {program}: build it, write ./NAME for one in this folder, or {IMAGE_HINT}"
        );
        let mut words = Words::default();
        words.add_command(&self.command);
        let arguments = words.arguments.clone();
        let missing = self.add_words(words)?;
        self.refuse_missing(&missing, &first)?;
        // A tester's argument is often a program, but only the user knows.
        for word in arguments {
            let (local, place) = (self.plan.directory.join(&word), inside(word.as_ref()));
            let is_absent = match place {
                Some(place) if word.starts_with("./") => {
                    !local.exists()
                        && !self.outputs.contains(&place)
                        && !word.contains("{}")
                        && self.plan.build.is_none()
                }
                Some(_) => is_interpreter(&word) && self.sends_system(),
                None if self.plan.local => local.is_file() && Path::new(&word).is_relative(),
                None => local.is_file() && self.plan.image.is_none() && !word.starts_with("/proc/"),
            };
            if is_absent {
                print_stderr(format_args!(
                    "warning: the runners will not have {word}: put it below this folder, or {IMAGE_HINT}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the programs that were not found.
    fn add_words(&mut self, words: Words) -> anyhow::Result<Vec<String>> {
        if self.plan.searches_widely {
            for (folder, moved) in words.after_cd() {
                if self.plan.directory.join(&folder).is_dir() {
                    self.writable.folders.push(folder);
                    // Each program is in only one of the folders.
                    self.add_words(moved)?;
                }
            }
            if words.programs.iter().any(|program| program == "java") {
                self.add_classes()?;
            }
        }
        let places =
            |words: Vec<String>| words.into_iter().filter_map(|word| inside(word.as_ref()));
        let directory = &self.plan.directory;
        let folder_of = |path: &Path| {
            let is_local =
                |folder: &&Path| *folder != Path::new("") && directory.join(folder).is_dir();
            path.parent().filter(is_local).map(Path::to_owned)
        };
        for path in places(words.outputs) {
            self.writable.folders.extend(folder_of(&path));
            self.outputs.insert(path);
        }
        let mut missing = Vec::new();
        for program in words.programs {
            if !self.add_program(&program)? {
                missing.push(program);
            }
        }
        for path in places(words.arguments) {
            let local = directory.join(&path);
            if self.outputs.contains(&path) || self.is_left_to_build(&local)? {
                continue;
            }
            if local.is_file() {
                self.add_file(Path::new(FILES).join(&path), &local)?;
                if !is_executable(&local) && fs::metadata(local)?.len() <= COPIED_BYTES_MAX {
                    self.writable.files.push(path);
                }
            } else if let Some(folder) = folder_of(&path) {
                if path.to_string_lossy().contains("{}") {
                    self.add_tree(&folder)?;
                }
                self.writable.folders.push(folder);
            }
        }
        Ok(missing)
    }

    /// `java Main` names no file, and needs the classes that `Main` uses too.
    fn add_classes(&mut self) -> anyhow::Result<()> {
        for entry in fs::read_dir(&self.plan.directory)? {
            let name = PathBuf::from(entry?.file_name());
            if name.extension() == Some("class".as_ref()) && self.plan.build.is_none() {
                self.add_tree(&name)?;
            }
        }
        Ok(())
    }

    /// Returns whether a runner will find the program.
    fn add_program(&mut self, word: &str) -> anyhow::Result<bool> {
        let path = Path::new(word);
        if let Some(path) = inside(path).filter(|_| word.contains('/')) {
            let local = self.plan.directory.join(&path);
            if local.is_file() && !self.is_left_to_build(&local)? {
                self.check_program(&local)?;
                self.add_tree(&path)?;
            }
            return Ok(local.is_file() || self.plan.build.is_some());
        }
        if self.plan.local {
            let is_sent = self.files.contains_key(&Path::new(BIN).join(path));
            return Ok(is_sent
                || installed(path).is_some()
                || path.is_absolute() && is_executable(path));
        }
        let name = word.trim_start_matches("/usr").trim_start_matches("/bin/");
        if self.plan.image.is_some() || self.files.contains_key(&Path::new(BIN).join(name)) {
            return Ok(true);
        }
        ensure!(!is_interpreter(name), "{name} cannot be sent: {IMAGE_HINT}");
        let added = installed(name.as_ref()).map(|local| self.add_installed(&local));
        Ok(added.transpose()?.is_some())
    }

    fn check_program(&self, local: &Path) -> anyhow::Result<()> {
        let shown = local.display();
        let head = elf::read_head(local).with_context(|| format!("reading the program {shown}"))?;
        if let Some(interpreter) = interpreter(&head) {
            let first_line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
            ensure!(
                !first_line.ends_with(b"\r"),
                "{shown} has the line ends of Windows, so Linux cannot start it: convert it with dos2unix"
            );
            ensure!(
                is_shell(&interpreter) || !self.sends_system(),
                "{shown} needs {interpreter}, which cannot be sent: {IMAGE_HINT}"
            );
        } else if elf::architecture(&head).is_none()
            && !(self.plan.local && elf::is_compiled(&head))
        {
            bail!(
                "{shown} is neither a 64-bit Linux program nor a script that begins with #!: build it for the nodes, or there with --build"
            );
        }
        ensure!(
            is_executable(local),
            "{shown} is not executable: chmod +x it"
        );
        Ok(())
    }

    /// Adds a program to the runners' `PATH`, and returns its name.
    fn add_installed(&mut self, local: &Path) -> anyhow::Result<String> {
        let name = local.file_name().unwrap_or_default().to_string_lossy();
        ensure!(
            !is_interpreter(&name),
            "{name} cannot be sent: {IMAGE_HINT}"
        );
        self.check_program(local)?;
        self.add_file(Path::new(BIN).join(&*name), local)?;
        Ok(name.into_owned())
    }

    fn send(&mut self, path: &Path) -> anyhow::Result<()> {
        let local = self.plan.directory.join(path);
        match (inside(path), installed(path)) {
            (Some(path), _) if local.exists() => self.add_tree(&path),
            (_, Some(_)) if self.plan.local => Ok(()),
            (_, Some(program)) => self.add_installed(&program).map(drop),
            _ if is_executable(&local) => self.add_installed(&local).map(drop),
            _ if local.exists() => {
                bail!("write it as a path below this folder; a link to it will do")
            }
            _ => bail!("there is no such file, folder or installed program"),
        }
    }

    /// Adds a file or folder below the run's directory. Links are followed.
    fn add_tree(&mut self, path: &Path) -> anyhow::Result<()> {
        let local = self.plan.directory.join(path);
        let reading = || format!("reading {}", local.display());
        let metadata = fs::metadata(&local).with_context(reading)?;
        if self.outputs.contains(path) || path.ends_with(".git") || is_run(&local) {
            return Ok(());
        }
        if metadata.is_file() {
            return self.add_file(Path::new(FILES).join(path), &local);
        }
        for entry in fs::read_dir(&local).with_context(reading)? {
            self.add_tree(&path.join(entry?.file_name()))?;
        }
        Ok(())
    }

    /// Adds a file, and what it needs if it is a program.
    fn add_file(&mut self, place: PathBuf, local: &Path) -> anyhow::Result<()> {
        if self.files.insert(place, local.to_owned()).is_some() {
            return Ok(());
        }
        let shown = local.display();
        let head = elf::read_head(local).with_context(|| format!("reading {shown}"))?;
        if let Some(architecture) = elf::architecture(&head) {
            let others = *self.architecture.get_or_insert(architecture);
            ensure!(
                others == architecture,
                "{shown} is for {architecture}, but another program of the run is for {others}: build all for the nodes, and take the shell from an --image"
            );
            if self.sends_system() {
                self.add_libraries(local)
                    .with_context(|| format!("finding the libraries of {shown}"))?;
            }
        } else if interpreter(&head).map_or(local.extension() == Some("sh".as_ref()), |one| {
            is_shell(&one)
        }) {
            let mut words = Words::default();
            let script = String::from_utf8_lossy(&head).replacen("#!/usr/bin/", "#!", 1);
            words.add_script(script.trim_start_matches("#!"));
            // A sent script may never run, or only in part.
            words.programs.retain(|program| !is_interpreter(program));
            self.add_words(words)
                .with_context(|| format!("in the script {shown}"))?;
        }
        Ok(())
    }

    fn add_libraries(&mut self, program: &Path) -> anyhow::Result<()> {
        let Some(loader) = elf::loader(program)? else {
            return Ok(());
        };
        // This is what `ldd` does, with the program's own loader.
        let listing = Command::new(&loader)
            .arg("--list")
            .arg(program.canonicalize()?)
            .output();
        let listing = listing.with_context(|| {
            format!(
                "link it statically; this machine cannot run its loader {}",
                loader.display()
            )
        })?;
        let problem = String::from_utf8_lossy(&listing.stderr);
        ensure!(
            listing.status.success(),
            "{}; install that, or set LD_LIBRARY_PATH",
            problem.trim()
        );
        for line in String::from_utf8_lossy(&listing.stdout).lines() {
            let without_address = line.rsplit_once(" (").map(|(rest, _)| rest.trim());
            if let Some((name, path)) = without_address.and_then(|rest| rest.split_once(" => ")) {
                self.add_library(name.as_ref(), path.as_ref())?;
            }
        }
        self.add_library(&loader, &loader)
    }

    fn add_library(&mut self, name: &Path, local: &Path) -> anyhow::Result<()> {
        let place = Path::new(LIB).join(name.file_name().unwrap_or_default());
        let local = local.canonicalize()?;
        let other = self.files.entry(place).or_insert_with(|| local.clone());
        ensure!(
            *other == local,
            "it needs {}, but another program needs {}: link one of them statically",
            local.display(),
            other.display()
        );
        Ok(())
    }
}

fn check_syntax(line: &str) -> anyhow::Result<()> {
    let check = Command::new("/bin/sh").args(["-n", "-c", line]).output()?;
    let problem = String::from_utf8_lossy(&check.stderr);
    ensure!(
        check.status.success(),
        "sh cannot read the command: {}",
        problem.trim()
    );
    Ok(())
}

/// The path without `.`; `None` if it is absolute or has `..`.
pub fn inside(path: &Path) -> Option<PathBuf> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    parts
        .map(|part| matches!(part, Component::Normal(_)).then_some(part))
        .collect()
}

fn is_run(folder: &Path) -> bool {
    folder.join(PLAN_FILE).exists() && Plan::read(folder).is_ok()
}

pub fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn is_interpreter(name: &str) -> bool {
    INTERPRETERS.contains(&name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
}

/// Looks for a bare name in `PATH`.
fn installed(name: &Path) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").filter(|_| name.components().count() == 1)?;
    let mut candidates = std::env::split_paths(&folders).map(|folder| folder.join(name));
    candidates.find(|path| is_executable(path))
}

/// The program that a script's first line names.
fn interpreter(head: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(head.strip_prefix(b"#!")?);
    let mut words = text.lines().next()?.split_whitespace();
    words
        .find(|word| !word.ends_with("/env") && !word.starts_with('-'))
        .map(str::to_owned)
}
