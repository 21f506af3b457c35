//! `sim mutants`: builds each mutant, runs its seeds, and prints which checker found it, and what each property finds
//! alone.
//!
//! It uses the machine's cargo and the crates that are already downloaded, and writes only to `target/mutants`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;

use super::alone::{
    EXEMPT_PROPERTIES, FindingsByProperty, Found, format_cell, parse_probe_output,
    targeted_properties,
};
use super::{Mutant, all};
use crate::core::checkers::PROPERTIES;

/// Root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Directories that are copied: the code to be changed, and the tests that find the bugs.
const COPIED_DIRECTORIES: [&str; 3] = ["src/raft", "src/store", "sim/src/core"];
const MANIFEST: &str = include_str!("Cargo.toml.in");
const PROBE: &str = include_str!("probe.rs");
const LIBRARY: &str = include_str!("library.rs.in");
/// The unchanged code must pass this many seeds first; otherwise the results would mean nothing.
const UNMUTATED_SEEDS: u64 = 300;
/// Number of seeds that are played to their ends, to see what each property finds alone. More seeds follow, up to the
/// mutant's budget, if a property that must find the mutant has not found it yet.
const ALONE_SEEDS: u64 = 30;
/// Time limit of a probe, for mutants that loop within one step.
const PROBE_TIMEOUT: Duration = Duration::from_secs(300);

/// Put known bugs into the core and the store, one at a time; the core tier must find each within its budget.
#[derive(Args)]
pub struct MutantsArgs {
    /// Only mutants whose name contains this.
    #[arg(long)]
    only: Option<String>,
    /// Check only this property, with the assertions of core and store off, and show which mutants it finds.
    #[arg(long, value_parser = clap::builder::PossibleValuesParser::new(PROPERTIES))]
    property: Option<String>,
}

enum Verdict {
    Caught {
        seeds: u64,
        by: String,
        text: String,
    },
    Held,
    Broken(String),
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long a mutant took is told to a human"
)]
fn wall() -> Instant {
    Instant::now()
}

/// Runs the mutants. Returns true if each mutant was found within its budget, and each property found a mutant alone.
pub fn run(args: &MutantsArgs) -> Result<bool> {
    let is_selected = |mutant: &&Mutant| {
        let only = args.only.as_ref();
        only.is_none_or(|only| mutant.name.contains(only.as_str()))
    };
    let mutants: Vec<&Mutant> = all().filter(is_selected).collect();
    let build = MutantBuild::prepare()?;
    let began = wall();
    build.check_unmutated()?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "without a mutant {UNMUTATED_SEEDS} seeds held\n")?;
    writeln!(
        out,
        "| mutant | what is wrong | found by | after seeds | budget | each alone | s |"
    )?;
    writeln!(out, "|---|---|---|---|---|---|---|")?;
    let (mut caught, mut findings) = (0, FindingsByProperty::default());
    for mutant in &mutants {
        let started_at = wall();
        build.write_sources(Some(mutant))?;
        let verdict = build.build_and_probe(mutant.budget, args.property.as_deref())?;
        caught += usize::from(matches!(verdict, Verdict::Caught { .. }));
        let built = !matches!(verdict, Verdict::Broken(_));
        let found = if built && args.property.is_none() {
            build.probe_alone(mutant)?
        } else {
            Found::new()
        };
        if args.property.is_none() {
            findings.add(mutant.name, &found);
        }
        let took = started_at.elapsed().as_secs_f64();
        writeln!(out, "{}", row(mutant, verdict, &found, took))?;
    }
    build.write_sources(None)?;
    let took = began.elapsed().as_secs_f64();
    let count = mutants.len();
    if let Some(property) = &args.property {
        writeln!(
            out,
            "\n{property} finds {caught} of {count} alone, in {took:.0} s"
        )?;
        return Ok(caught > 0);
    }
    writeln!(out, "\n{}", findings.table().join("\n"))?;
    for (property, reason) in EXEMPT_PROPERTIES {
        writeln!(out, "{property} finds none alone: {reason}")?;
    }
    let failures = findings.failures(args.only.is_none());
    for failure in &failures {
        writeln!(out, "FAILED: {failure}")?;
    }
    writeln!(out, "\n{caught} of {count} caught, in {took:.0} s")?;
    Ok(caught == count && failures.is_empty())
}

/// A mutant's line in the table.
fn row(mutant: &Mutant, verdict: Verdict, found: &Found, took: f64) -> String {
    let (by, seeds) = match verdict {
        Verdict::Caught { seeds, by, .. } => (by, seeds.to_string()),
        Verdict::Held => ("NOTHING".into(), "–".into()),
        Verdict::Broken(text) => (format!("BROKEN: {text}"), "–".into()),
    };
    let Mutant {
        name,
        about,
        budget,
        ..
    } = mutant;
    let by_property = format_cell(found);
    format!("| {name} | {about} | {by} | {seeds} | {budget} | {by_property} | {took:.0} |")
}

/// The small crate in which mutants are built, with its sources.
struct MutantBuild {
    directory: PathBuf,
    /// Path below the repository's root, and content.
    sources: Vec<(String, String)>,
}

impl MutantBuild {
    fn prepare() -> Result<Self> {
        let root = Path::new(ROOT);
        let directory = root.join("target/mutants");
        let mut sources = Vec::new();
        for relative_path in COPIED_DIRECTORIES {
            read_rust_files(root, relative_path, &mut sources)?;
        }
        let build = Self { directory, sources };
        build.write("Cargo.toml", MANIFEST)?;
        build.write("probe.rs", PROBE)?;
        build.write("src/lib.rs", LIBRARY)?;
        // Use the shipped versions of all crates; cargo removes the entries that are not needed.
        let lock = build.directory.join("Cargo.lock");
        if !lock.exists() {
            fs::copy(root.join("Cargo.lock"), &lock).context("Cargo.lock")?;
        }
        Ok(build)
    }

    /// Writes the sources, with a mutant's changes if there is one. Unchanged files are not written again.
    fn write_sources(&self, mutant: Option<&Mutant>) -> Result<()> {
        for (path, text) in &self.sources {
            let patched = match mutant {
                Some(mutant) => mutant.patched(path, text).map_err(|error| anyhow!(error))?,
                None => text.clone(),
            };
            self.write(path, &patched)?;
        }
        Ok(())
    }

    fn write(&self, relative_path: &str, text: &str) -> Result<()> {
        let path = self.directory.join(relative_path);
        if fs::read_to_string(&path).is_ok_and(|known| known == text) {
            return Ok(());
        }
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)
                .with_context(|| format!("cannot make {}", parent.display()))?;
        }
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Checks that the unchanged code passes, with its assertions and without.
    fn check_unmutated(&self) -> Result<()> {
        self.write_sources(None)?;
        match self.build_and_probe(UNMUTATED_SEEDS, None)? {
            Verdict::Held => {}
            Verdict::Caught { seeds, by, text } => {
                bail!("without any mutant, seed {seeds} fails: {by}: {text}")
            }
            Verdict::Broken(text) => bail!("without any mutant: {text}"),
        }
        let seeds = UNMUTATED_SEEDS.to_string();
        let output = self.run_probe(&[&seeds, "--alone", &seeds])?;
        match parse_probe_output(&output) {
            Some(found) if found.is_empty() => Ok(()),
            Some(found) => bail!("without any mutant: {}", format_cell(&found)),
            None => bail!("without any mutant the probe died: {output}"),
        }
    }

    /// Builds the crate and runs it: with all properties and assertions, or with one property alone.
    fn build_and_probe(&self, budget: u64, only: Option<&str>) -> Result<Verdict> {
        let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
        let built = Command::new(cargo)
            .args([
                "build",
                "--offline",
                "--quiet",
                "--bin",
                "probe",
                "--target-dir",
                "target",
            ])
            .current_dir(&self.directory)
            .output()
            .context("cannot run cargo")?;
        if !built.status.success() {
            let output = String::from_utf8_lossy(&built.stderr);
            let error = output.lines().find(|line| line.starts_with("error"));
            return Ok(Verdict::Broken(error.unwrap_or("it does not build").into()));
        }
        let budget = budget.to_string();
        let output = match only {
            Some(property) => self.run_probe(&[&budget, "--only", property])?,
            None => self.run_probe(&[&budget])?,
        };
        Ok(parse_verdict(&output))
    }

    /// Runs the built probe again with assertions off; returns which property finds the mutant, after how many seeds.
    fn probe_alone(&self, mutant: &Mutant) -> Result<Found> {
        let (budget, seeds_min) = (
            mutant.budget.max(ALONE_SEEDS).to_string(),
            ALONE_SEEDS.to_string(),
        );
        let mut arguments = vec![budget.as_str(), "--alone", &seeds_min];
        for property in targeted_properties(mutant.name) {
            arguments.push(property);
        }
        // A probe that died has found nothing.
        Ok(parse_probe_output(&self.run_probe(&arguments)?).unwrap_or_default())
    }

    /// Runs the probe; returns its output.
    fn run_probe(&self, arguments: &[&str]) -> Result<String> {
        let child = Command::new(self.directory.join("target/debug/probe"))
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot run the probe")?;
        read_output(child)
    }
}

/// The output of a process, up to its end or to the time limit, when it is killed.
fn read_output(mut child: Child) -> Result<String> {
    let mut stdout = child.stdout.take().context("the probe's output is piped")?;
    std::thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        scope.spawn(move || {
            let mut text = String::new();
            let read = stdout.read_to_string(&mut text).map(|_| text);
            // Sending fails only if the caller has stopped waiting for this thread.
            let _ = sender.send(read);
        });
        let read = if let Ok(read) = receiver.recv_timeout(PROBE_TIMEOUT) {
            read
        } else {
            child.kill().context("cannot end the probe")?;
            receiver.recv().context("the reader ends with the probe")?
        };
        child.wait().context("cannot wait for the probe")?;
        read.context("cannot read the probe")
    })
}

fn parse_verdict(output: &str) -> Verdict {
    let mut words = output.trim().splitn(4, ' ');
    match (words.next(), words.next(), words.next()) {
        (Some("held"), None, None) => Verdict::Held,
        (Some("caught"), Some(seeds), Some(by)) => match seeds.parse() {
            Ok(seeds) => Verdict::Caught {
                seeds,
                by: by.into(),
                text: words.next().unwrap_or_default().into(),
            },
            Err(_) => Verdict::Broken(output.into()),
        },
        _ => Verdict::Broken("the probe died or took too long".into()),
    }
}

/// Reads every Rust file below a directory, as pairs of path and content.
fn read_rust_files(
    root: &Path,
    relative_path: &str,
    into: &mut Vec<(String, String)>,
) -> Result<()> {
    let directory = root.join(relative_path);
    let entries = fs::read_dir(&directory).with_context(|| directory.display().to_string())?;
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let path = format!("{relative_path}/{}", name.to_string_lossy());
        if entry.file_type()?.is_dir() {
            read_rust_files(root, &path, into)?;
        } else if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "rs")
        {
            let text = fs::read_to_string(entry.path()).with_context(|| path.clone())?;
            into.push((path, text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The product code changes over time, and a mutant whose text no longer matches would test nothing.
    #[test]
    fn every_mutant_still_applies() {
        let mut sources = Vec::new();
        for relative_path in COPIED_DIRECTORIES {
            read_rust_files(Path::new(ROOT), relative_path, &mut sources).unwrap();
        }
        let mut names = BTreeSet::new();
        for mutant in all() {
            assert!(
                names.insert(mutant.name),
                "two mutants are named {}",
                mutant.name
            );
            let files: BTreeSet<&str> = mutant.patches.iter().map(|patch| patch.0).collect();
            for file in files {
                let source = sources.iter().find(|(path, _)| path == file);
                let (_, text) = source.unwrap_or_else(|| panic!("{}: no {file}", mutant.name));
                let patched = mutant.patched(file, text).unwrap();
                assert_ne!(patched, *text, "{} changes nothing", mutant.name);
            }
        }
        assert!(names.len() >= 25, "only {} mutants", names.len());
    }

    #[test]
    fn a_missing_or_repeated_text_is_refused() {
        let mutant = Mutant {
            name: "m",
            about: "",
            budget: 1,
            patches: &[("f", "a", "b")],
        };
        assert_eq!(mutant.patched("f", "xay").unwrap(), "xby");
        assert_eq!(mutant.patched("other", "aa").unwrap(), "aa");
        assert!(mutant.patched("f", "xy").is_err());
        assert!(mutant.patched("f", "aa").is_err());
    }
}
