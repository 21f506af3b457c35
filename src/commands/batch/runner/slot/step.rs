//! The steps of a run: the build, and for each case the solver and the scorer, in a clean working directory.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use tokio::process::Command;
use tokio::time::sleep;

use super::launch::Launcher;
use super::machine::unnamed_file;
use super::supervise::{Ended, Stdout, supervise};
use crate::bundle::{self, FILES};
use crate::protocol::{Case, End, KEPT_BYTES_MAX, Outcome};
use crate::results::explain;
use crate::runner::KILLED_DELAY;
use crate::runner::workspace::Workspace;
use crate::score::{self, Decision, ScorePattern};
use crate::{pipes, shell};

/// What `{}` stands for. The case's own name would need quoting in a shell's line.
const INPUT_FILE: &str = "kagero-input";
/// These end an endless loop. The build's is shorter than a run waits for its first runner.
const SCORER_TIME_MAX: Duration = Duration::from_secs(5 * 60);
const BUILD_TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// Of a failed build's output: compilers put the first error first, and a summary last.
const BUILD_LINES_MAX: usize = 20;

/// Runs the setup's build among the sent files. Returns why it failed.
pub async fn build(launcher: &Launcher) -> anyhow::Result<Option<String>> {
    let Some(line) = &launcher.setup.build else {
        return Ok(None);
    };
    let files = launcher.work.join(FILES);
    for folder in &launcher.setup.writable.folders {
        fs::create_dir_all(files.join(folder))?;
    }
    bundle::set_writable(&files, true)?;
    let mut command = Command::new("sh");
    let line = pipes::trapped(line).unwrap_or_else(|| line.clone());
    command.args(["-c", &format!("exec 2>&1; {line}")]);
    command.current_dir(&files).stdin(Stdio::null());
    let codes = launcher.work.join(pipes::VARIABLE);
    let ended = finish(launcher, command, &codes, BUILD_TIME_MAX, Stdout::Log, None).await?;
    bundle::set_writable(&files, false)?;
    Ok(failure(&ended.end, BUILD_TIME_MAX).map(|reason| {
        let output = [ended.stdout.finish(), ended.stderr.finish()].concat();
        let output = String::from_utf8_lossy(&output);
        let mut lines: Vec<_> = output.lines().map(|line| format!("{line:.300}")).collect();
        if lines.len() > 2 * BUILD_LINES_MAX {
            let middle = BUILD_LINES_MAX..lines.len() - BUILD_LINES_MAX;
            lines.splice(middle, ["…".to_owned()]);
        }
        format!("{reason}\n{}", lines.join("\n"))
    }))
}

/// `pipe_codes` is the file for the traps of [`pipes`].
async fn finish<'a>(
    launcher: &Launcher,
    mut command: Command,
    pipe_codes: &Path,
    limit: Duration,
    kind: Stdout,
    pattern: Option<&'a ScorePattern>,
) -> io::Result<Ended<'a>> {
    command.env(pipes::VARIABLE, pipe_codes);
    let mut ended = supervise(command, limit, kind, pattern).await?;
    let before_pipe = pipes::take_failure(pipe_codes)?;
    let is_end = |signal: &Signal| {
        let code = 128 + signal.as_raw();
        ended.end == End::Exited(code) || before_pipe == Some(code)
    };
    if !launcher.setup.is_local && [Signal::KILL, Signal::TERM].iter().any(is_end) {
        sleep(KILLED_DELAY).await;
    }
    if let (End::Exited(0), Some(code)) = (&ended.end, before_pipe) {
        ended.end = End::Failed(format!(
            "a command before a | or in $(…) ended with exit code {code}{}. If it may fail, write {{ COMMAND || true; }}",
            explain(code)
        ));
    }
    Ok(ended)
}

fn failure(end: &End, limit: Duration) -> Option<String> {
    match end {
        End::Exited(0) => None,
        End::Exited(code) => Some(format!("exit code {code}{}", explain(*code))),
        End::TimedOut => Some(format!("killed after {limit:?}")),
        End::Failed(text) => Some(text.clone()),
    }
}

/// Where a slot runs its cases.
pub struct Bench<'a> {
    launcher: &'a Launcher,
    directory: PathBuf,
    workspace: Workspace,
    pattern: Option<ScorePattern>,
}

impl<'a> Bench<'a> {
    pub fn new(launcher: &'a Launcher, number: usize) -> anyhow::Result<Self> {
        let Launcher { setup, work, .. } = launcher;
        Ok(Self {
            launcher,
            directory: work.join(format!("slot-{number}")),
            workspace: Workspace::new(work.join(FILES), &setup.writable)?,
            pattern: setup.score.as_deref().map(ScorePattern::new).transpose()?,
        })
    }

    /// An error is the slot's trouble, not the case's.
    pub async fn run(&self, case: Case) -> anyhow::Result<Outcome> {
        let setup = &self.launcher.setup;
        let restored = self.workspace.restore(&self.directory);
        restored.context("cleaning the working directory")?;
        let solver = self.solver(&case).context("saving the input")?;
        let pattern = self.pattern.as_ref();
        let codes = self.directory.with_extension(pipes::VARIABLE);
        let finish =
            |command, limit, kind| finish(self.launcher, command, &codes, limit, kind, pattern);
        let solved = finish(solver, setup.timeout, Stdout::Answer).await?;
        let (own, mut of_scorer) = (solved.scores(), None);
        let Ended {
            mut end,
            seconds,
            usage,
            stdout,
            mut stderr,
        } = solved;
        let stdout = stdout.finish();
        if let Some(line) = &setup.scorer
            && end == End::Exited(0)
        {
            let scorer = self.scorer(line, &case, &stdout);
            let scorer = scorer.context("saving the answer for the scorer")?;
            let scored = finish(scorer, SCORER_TIME_MAX, Stdout::Log).await?;
            of_scorer = Some(scored.scores());
            stderr.push(&scored.stdout.finish());
            stderr.push(&scored.stderr.finish());
            if let Some(reason) = failure(&scored.end, SCORER_TIME_MAX) {
                end = End::Failed(format!("the scorer failed: {reason}"));
            }
        }
        let mut decision = Decision::default();
        if end == End::Exited(0) {
            match score::decide(&own, of_scorer.as_ref()) {
                Ok(decided) => decision = decided,
                Err(disagreement) => end = End::Failed(disagreement.to_string()),
            }
        }
        Ok(Outcome {
            index: case.index,
            end,
            seconds,
            usage,
            score: decision.score,
            overruled: decision.overruled,
            superseded: decision.superseded,
            place: own.place().filter(|_| of_scorer.is_none()),
            stdout: stdout.into(),
            stderr: stderr.finish().into(),
            kept: self.kept_files(),
        })
    }

    fn kept_files(&self) -> Vec<Result<Bytes, String>> {
        let mut room = KEPT_BYTES_MAX as u64;
        let mut read = |name: &PathBuf| {
            let path = self.directory.join(name);
            let metadata = fs::metadata(&path)?;
            // To read a named pipe would never end.
            ensure!(metadata.is_file(), "it is no plain file");
            room = room
                .checked_sub(metadata.len())
                .with_context(|| format!("a case keeps at most {} MiB", KEPT_BYTES_MAX >> 20))?;
            Ok(Bytes::from(fs::read(path)?))
        };
        let names = self.launcher.setup.keep.iter();
        names
            .map(|name| read(name).map_err(|error| error.to_string()))
            .collect()
    }

    fn solver(&self, case: &Case) -> anyhow::Result<Command> {
        let words = &self.launcher.setup.command;
        let program = words.first().context("the command is empty")?;
        let mut command = self.command(program, case, in_memory(&case.input)?);
        for (index, word) in words.iter().enumerate().skip(1) {
            let word = self.filled(word, case)?;
            let is_line = shell::line_follows(&words[..index]);
            let trapped = is_line.then(|| pipes::trapped(&word)).flatten();
            command.arg(trapped.unwrap_or(word));
        }
        Ok(command)
    }

    fn scorer(&self, line: &str, case: &Case, answer: &[u8]) -> io::Result<Command> {
        let line = self.filled(line, case)?;
        let mut files = Vec::new();
        for (mark, variable, bytes) in [
            ("{in}", "KAGERO_IN", &*case.input),
            ("{out}", "KAGERO_OUT", answer),
        ] {
            if line.contains(mark) {
                let path = self.directory.with_extension(variable);
                overwrite(&path, bytes)?;
                files.push((mark, variable, path));
            }
        }
        let path_of = |word: &str| files.iter().find(|(mark, ..)| *mark == word);
        let input = match path_of("{out}") {
            Some((.., path)) => File::open(path)?,
            None => in_memory(answer)?,
        };
        let is_plain = |word: &&str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "./_-".contains(c);
            path_of(word).is_some() || word.chars().all(is_plain)
        };
        // A shell takes as long to start as many a scorer to run.
        let words: Vec<_> = line.split(' ').filter(|word| !word.is_empty()).collect();
        if let [program, arguments @ ..] = &words[..]
            && program.contains('/')
            && words.iter().all(is_plain)
        {
            let argument = |word: &&str| match path_of(word) {
                Some((.., path)) => OsString::from(path),
                None => word.into(),
            };
            let mut command = self.command(program, case, input);
            command.args(arguments.iter().map(argument));
            return Ok(command);
        }
        // As variables, paths stay text whatever they contain.
        let (mut command, mut script) = (self.command("sh", case, input), line.clone());
        for (mark, variable, path) in &files {
            script = script.replace(mark, &format!("\"${variable}\""));
            command.env(variable, path);
        }
        command.args(["-c", &pipes::trapped(&script).unwrap_or(script)]);
        Ok(command)
    }

    /// Replaces `{}`, and provides the file that it then names.
    fn filled(&self, word: &str, case: &Case) -> io::Result<String> {
        if self.launcher.setup.has_seeds {
            return Ok(word.replace("{}", &case.name));
        }
        if word.contains("{}") {
            write_anew(&self.directory.join(INPUT_FILE), &case.input)?;
        }
        Ok(word.replace("{}", INPUT_FILE))
    }

    fn command(&self, program: &str, case: &Case, input: File) -> Command {
        let mut command = self.launcher.command(program);
        command.env("KAGERO_CASE", &case.name);
        command.current_dir(&self.directory).stdin(input);
        command
    }
}

/// A file, as with `< input`: fast solvers map their input, or ask for its size.
fn in_memory(bytes: &[u8]) -> io::Result<File> {
    let file = unnamed_file()?;
    file.write_all_at(bytes, 0)?;
    Ok(file)
}

/// Reuses the last case's file, which costs no more than one in memory. A scorer may have replaced or protected it.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let Ok(file) = rustix::fs::open(path, flags, Mode::empty()).map(File::from) else {
        return write_anew(path, bytes);
    };
    file.write_all_at(bytes, 0)?;
    file.set_len(bytes.len() as u64)
}

/// ext4 writes a file to the disk at once if it was truncated, so the old one is removed.
fn write_anew(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::write(path, bytes),
    }
}
