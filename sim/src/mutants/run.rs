//! `sim mutants`: tests the simulation's checkers with mutants, which are bugs that are put in on purpose. For each
//! mutant, the command builds and runs the probe (`probe.rs`), a small program that runs one simulation per seed.
//!
//! Each checker verifies one property. The command prints which checker found each mutant first, and which mutants each
//! checker finds "alone", that is, without help from assertions or other checkers.
//!
//! The command uses the machine's cargo and the crates that are already downloaded, and writes only to
//! `target/mutants`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;

use super::alone::{
    EXEMPT_PROPERTIES, FindingsByProperty, SeedsByProperty, format_cell, parse_probe_output,
    targeted_properties,
};
use super::{Mutant, all};
use crate::core::checkers::PROPERTIES;

/// Root of the repository.
pub(super) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Directories that are copied: the code to be changed, and the tests that find the bugs.
const COPIED_DIRECTORIES: [&str; 3] = ["src/consensus/raft", "src/consensus/store", "sim/src/core"];
// The three files that turn the copied directories into a crate.
const MANIFEST: &str = include_str!("Cargo.toml.in");
const PROBE: &str = include_str!("probe.rs");
const LIBRARY: &str = include_str!("library.rs.in");
/// The unchanged code must pass this many seeds first; otherwise the results would mean nothing.
const UNMUTATED_SEEDS: u64 = 300;
/// Minimum number of seeds that are run to see which checkers find a mutant alone. More seeds follow if a checker that
/// must find the mutant has not found it yet. The mutant's `budget` is the maximum number of seeds.
const ALONE_SEEDS_MIN: u64 = 30;
/// Time limit of a probe, because a mutant may cause an endless loop.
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
    /// Instead, plant bugs in tenants, in pruning and in a departure; the scenario `mixed` must find and shrink each.
    #[arg(long, conflicts_with_all = ["only", "property"])]
    whole: bool,
}

/// The result of building and running the probe.
enum Verdict {
    /// A seed violated a property.
    Caught {
        /// The number of seeds that were needed.
        seeds: u64,
        property: String,
        text: String,
    },
    /// No seed failed.
    NotCaught,
    /// The probe did not build, crashed or timed out.
    ProbeFailed(String),
}

#[expect(
    clippy::disallowed_methods,
    reason = "the real time is only printed; no run depends on it"
)]
fn wall_clock_now() -> Instant {
    Instant::now()
}

/// Runs the mutants. Returns true if each mutant was found within its budget, and each checker found a mutant alone.
pub fn run(args: &MutantsArgs) -> Result<bool> {
    if args.whole {
        return super::whole::run();
    }
    let is_selected = |mutant: &&Mutant| {
        let only = args.only.as_ref();
        only.is_none_or(|only| mutant.name.contains(only.as_str()))
    };
    let mutants: Vec<&Mutant> = all().filter(is_selected).collect();
    let build = MutantBuild::prepare()?;
    let all_started_at = wall_clock_now();
    build.check_unmutated()?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "without a mutant {UNMUTATED_SEEDS} seeds held\n")?;
    writeln!(
        out,
        "| mutant | what is wrong | found by | after seeds | budget | each alone | s |"
    )?;
    writeln!(out, "|---|---|---|---|---|---|---|")?;
    let (mut caught_count, mut findings) = (0, FindingsByProperty::default());
    for mutant in &mutants {
        let started_at = wall_clock_now();
        build.write_sources(Some(mutant))?;
        let verdict = build.build_and_probe(mutant.budget, args.property.as_deref())?;
        caught_count += usize::from(matches!(verdict, Verdict::Caught { .. }));
        let has_probe_finished = !matches!(verdict, Verdict::ProbeFailed(_));
        let seeds_by_property = if has_probe_finished && args.property.is_none() {
            build.probe_alone(mutant)?
        } else {
            SeedsByProperty::new()
        };
        if args.property.is_none() {
            findings.add(mutant.name, &seeds_by_property);
        }
        let seconds = started_at.elapsed().as_secs_f64();
        writeln!(
            out,
            "{}",
            format_row(mutant, verdict, &seeds_by_property, seconds)
        )?;
    }
    build.write_sources(None)?;
    let seconds = all_started_at.elapsed().as_secs_f64();
    let mutant_count = mutants.len();
    if let Some(property) = &args.property {
        writeln!(
            out,
            "\n{property} finds {caught_count} of {mutant_count} alone, in {seconds:.0} s"
        )?;
        return Ok(caught_count > 0);
    }
    writeln!(out, "\n{}", findings.table().join("\n"))?;
    for (property, reason) in EXEMPT_PROPERTIES {
        writeln!(out, "{property} finds none alone: {reason}")?;
    }
    let ran_all_mutants = args.only.is_none();
    let failures = findings.failures(ran_all_mutants);
    for failure in &failures {
        writeln!(out, "FAILED: {failure}")?;
    }
    writeln!(
        out,
        "\n{caught_count} of {mutant_count} caught, in {seconds:.0} s"
    )?;
    Ok(caught_count == mutant_count && failures.is_empty())
}

/// Formats a mutant's row of the Markdown table that [`run`] prints.
fn format_row(
    mutant: &Mutant,
    verdict: Verdict,
    seeds_by_property: &SeedsByProperty,
    seconds: f64,
) -> String {
    let (found_by, seeds) = match verdict {
        Verdict::Caught {
            seeds, property, ..
        } => (property, seeds.to_string()),
        Verdict::NotCaught => ("NOTHING".into(), "–".into()),
        Verdict::ProbeFailed(text) => (format!("BROKEN: {text}"), "–".into()),
    };
    let Mutant {
        name,
        description,
        budget,
        ..
    } = mutant;
    let by_property = format_cell(seeds_by_property);
    format!(
        "| {name} | {description} | {found_by} | {seeds} | {budget} | {by_property} | {seconds:.0} |"
    )
}

/// A file's path and text in the small crate, where `kagero_raft` and `kagero_store` are modules, so that they share the
/// switch for their assertions.
fn as_module(path: &str, text: &str) -> (String, String) {
    let text = match path
        .strip_prefix("src/consensus/")
        .and_then(|rest| rest.split_once('/'))
    {
        Some((module, _)) => text.replace("crate::", &format!("crate::{module}::")),
        None => text.replace("kagero_", "kagero::"),
    };
    let path = path.replace("src/consensus/", "src/");
    (path.replace("/lib.rs", "/mod.rs"), text)
}

/// The small crate in which mutants are built, with its sources.
struct MutantBuild {
    directory: PathBuf,
    /// The unchanged source files, as pairs of a path relative to the repository's root and the file's content.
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
        // Use the same versions of all crates as the product. Cargo removes the lock file's unused entries.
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
            let (path, text) = as_module(path, &patched);
            self.write(&path, &text)?;
        }
        Ok(())
    }

    fn write(&self, relative_path: &str, text: &str) -> Result<()> {
        let path = self.directory.join(relative_path);
        if fs::read_to_string(&path).is_ok_and(|old_text| old_text == text) {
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
            Verdict::NotCaught => {}
            Verdict::Caught {
                seeds,
                property,
                text,
            } => {
                bail!("without any mutant, seed {seeds} fails: {property}: {text}")
            }
            Verdict::ProbeFailed(text) => bail!("without any mutant: {text}"),
        }
        let seeds = UNMUTATED_SEEDS.to_string();
        let output = self.run_probe(&[&seeds, "--alone", &seeds])?;
        match parse_probe_output(&output) {
            Some(seeds_by_property) if seeds_by_property.is_empty() => Ok(()),
            Some(seeds_by_property) => {
                bail!("without any mutant: {}", format_cell(&seeds_by_property))
            }
            None => bail!("without any mutant the probe died: {output}"),
        }
    }

    /// Builds and runs the probe. The probe checks all properties and assertions, unless `only_property` is set.
    fn build_and_probe(&self, budget: u64, only_property: Option<&str>) -> Result<Verdict> {
        let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
        let cargo_output = Command::new(cargo)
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
        if !cargo_output.status.success() {
            let output = String::from_utf8_lossy(&cargo_output.stderr);
            let error = output.lines().find(|line| line.starts_with("error"));
            return Ok(Verdict::ProbeFailed(
                error.unwrap_or("it does not build").into(),
            ));
        }
        let budget = budget.to_string();
        let output = match only_property {
            Some(property) => self.run_probe(&[&budget, "--only", property])?,
            None => self.run_probe(&[&budget])?,
        };
        Ok(parse_verdict(&output))
    }

    /// Runs the built probe again, with assertions off. Returns the violated properties, each with the number of seeds
    /// that were needed to find the violation.
    fn probe_alone(&self, mutant: &Mutant) -> Result<SeedsByProperty> {
        let (budget, seeds_min) = (
            mutant.budget.max(ALONE_SEEDS_MIN).to_string(),
            ALONE_SEEDS_MIN.to_string(),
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

/// Reads the output of a process until it ends. Kills the process after [`PROBE_TIMEOUT`].
fn read_output(mut child: Child) -> Result<String> {
    let mut stdout = child.stdout.take().context("the probe's output is piped")?;
    std::thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        scope.spawn(move || {
            let mut text = String::new();
            let read_result = stdout.read_to_string(&mut text).map(|_| text);
            // Sending fails only if the caller has stopped waiting for this thread.
            let _ = sender.send(read_result);
        });
        let read_result = if let Ok(read_result) = receiver.recv_timeout(PROBE_TIMEOUT) {
            read_result
        } else {
            child.kill().context("cannot end the probe")?;
            receiver.recv().context("the reader ends with the probe")?
        };
        child.wait().context("cannot wait for the probe")?;
        read_result.context("cannot read the probe")
    })
}

fn parse_verdict(output: &str) -> Verdict {
    let mut words = output.trim().splitn(4, ' ');
    match (words.next(), words.next(), words.next()) {
        (Some("held"), None, None) => Verdict::NotCaught,
        (Some("caught"), Some(seeds), Some(property)) => match seeds.parse() {
            Ok(seeds) => Verdict::Caught {
                seeds,
                property: property.into(),
                text: words.next().unwrap_or_default().into(),
            },
            Err(_) => Verdict::ProbeFailed(output.into()),
        },
        _ => Verdict::ProbeFailed("the probe died or took too long".into()),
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
            let files: BTreeSet<&str> = mutant.patches.iter().map(|(file, ..)| *file).collect();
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
    fn a_patch_fails_if_its_old_text_is_missing_or_repeated() {
        let mutant = Mutant {
            name: "m",
            description: "",
            budget: 1,
            patches: &[("f", "a", "b")],
        };
        assert_eq!(mutant.patched("f", "xay").unwrap(), "xby");
        assert_eq!(mutant.patched("other", "aa").unwrap(), "aa");
        assert!(mutant.patched("f", "xy").is_err());
        assert!(mutant.patched("f", "aa").is_err());
    }
}
