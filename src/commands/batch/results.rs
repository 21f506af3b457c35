//! A run's folder: the outputs, and `results.jsonl` with one [`Record`] for each finished case.
//!
//! A case is finished once its line is complete. The outputs are written before it, so a killed command leaves at worst
//! outputs and half a line that the next one replaces.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::plan::Plan;
use crate::protocol::{End, Outcome, Usage};
use crate::rules;
use crate::score::{self, Place};

const RESULTS_FILE: &str = "results.jsonl";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub case: String,
    /// A failed case has none.
    pub score: Option<Number>,
    pub seconds: f64,
    pub exit: Option<i32>,
    pub node: String,
    /// Why the case failed.
    pub error: Option<String>,
    #[serde(flatten)]
    pub usage: Usage,
    /// A different score that the case printed too, and that does not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overruled: Option<String>,
    /// A different score that an output has before the one that counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<String>,
    /// Where the command printed the score, unless it is a scorer's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
    /// Why a file of `--keep` is missing, though the case did not fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unkept: Option<String>,
}

impl Record {
    pub fn new(case: String, node: &str, outcome: &Outcome, plan: &Plan) -> Self {
        let score = outcome.score.as_deref().and_then(score::parse);
        let error = match (&outcome.end, &outcome.score) {
            (End::Exited(0), _) if score.is_some() || plan.score.is_none() => None,
            (End::Exited(0), Some(text)) => Some(format!(
                "the score `{text:.40}` is no number: print it without separators, or say with --score where it ends"
            )),
            (End::Exited(0), None) => {
                Some("no score: print `Score = NUMBER`, or see --score and --no-score".to_owned())
            }
            (End::Exited(code), _) => Some(format!("exit code {code}{}", explain(*code))),
            (End::TimedOut, _) => Some(format!(
                "killed at the --timeout of {:?}",
                plan.settings.timeout()
            )),
            (End::Failed(text), _) => Some(text.clone()),
        };
        let is_good = error.is_none();
        let [overruled, superseded] = [&outcome.overruled, &outcome.superseded].map(|other| {
            let other = other.as_ref().filter(|_| is_good);
            other.map(|text| format!("{text:.40}"))
        });
        let mut kept = plan.keep.iter().zip(&outcome.kept).filter(|_| is_good);
        Self {
            case,
            score: score.filter(|_| is_good),
            seconds: (outcome.seconds * 1e4).round() / 1e4,
            exit: if let End::Exited(code) = outcome.end {
                Some(code)
            } else {
                None
            },
            node: node.to_owned(),
            error,
            usage: outcome.usage,
            overruled,
            superseded,
            place: outcome.place.filter(|_| is_good),
            unkept: kept.find_map(|(file, content)| {
                Some(format!("{}: {}", file.display(), content.as_ref().err()?))
            }),
        }
    }

    pub fn score(&self) -> Option<f64> {
        self.score.as_ref()?.as_f64()
    }

    /// The place of a score that may be a solver's claim. Nobody claims a wrong answer.
    pub fn claim_place(&self) -> Option<Place> {
        self.place
            .filter(|_| !self.score().is_some_and(rules::is_mark))
    }

    pub fn line(&self) -> String {
        serde_json::to_string(self).expect("a record is plain data") + "\n"
    }
}

/// What to add to "exit code N".
pub fn explain(exit_code: i32) -> &'static str {
    match exit_code {
        127 => ": a program was not found; add it with --send",
        132 => {
            " (SIGILL): the node's processor may lack an instruction; build without -march=native or target-cpu=native"
        }
        134 => " (SIGABRT): an assertion may have failed",
        136 => " (SIGFPE): probably a division by zero",
        137 => " (SIGKILL): probably out of memory",
        139 => " (SIGSEGV): a bad pointer, or a stack overflow",
        _ => "",
    }
}

/// Where a run has a case's standard error.
pub fn log_path(folder: &Path, case: &str) -> PathBuf {
    folder.join("err").join(case)
}

/// Where a run has a case's file of `--keep`.
pub fn kept_path(folder: &Path, case: &str, file: &Path) -> PathBuf {
    folder.join("kept").join(case).join(file)
}

/// Passes each record of a run to `take`.
pub fn read(
    folder: &Path,
    take: &mut dyn FnMut(Record) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let path = folder.join(RESULTS_FILE);
    let shown = path.display();
    let file = File::open(&path)
        .with_context(|| format!("name the --out folder of a run; cannot read {shown}"))?;
    let (mut reader, mut line, mut number) = (BufReader::new(file), Vec::new(), 0);
    while reader.read_until(b'\n', &mut line)? > 0 {
        number += 1;
        let text = line
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&line)
            .trim_ascii();
        // Line ends of CR alone make one line of all records.
        for record in serde_json::Deserializer::from_slice(text).into_iter() {
            match record {
                Ok(record) => take(record).with_context(|| format!("{shown}:{number}"))?,
                Err(error) if error.is_eof() && !line.ends_with(b"\n") => break,
                Err(error) => bail!(
                    "{shown}:{number} is no result ({error}): fix the line, or delete it and --resume"
                ),
            }
        }
        line.clear();
    }
    Ok(())
}

/// The right to write to a run's folder.
pub struct Results {
    folder: PathBuf,
    kept_files: Vec<PathBuf>,
    file: File,
    _lock: File,
}

impl Results {
    /// Keeps the earlier records for which `keep` returns true.
    pub fn open(
        folder: &Path,
        plan: &Plan,
        keep: &mut dyn FnMut(&Record) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Self> {
        let shown = folder.display();
        let lock = fs::create_dir_all(folder).and_then(|()| File::create(folder.join(".lock")));
        let lock = lock.with_context(|| format!("writing to {shown}"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another `kagero batch run` writes to {shown}: wait for it, or stop it")
            }
            locked => locked.with_context(|| format!("locking {shown}"))?,
        }
        let (draft, path) = (folder.join(".results.jsonl"), folder.join(RESULTS_FILE));
        let is_new = !path.exists();
        let mut writer = BufWriter::new(File::create(if is_new { &path } else { &draft })?);
        // This syncs the folder, and so the name of a new file of results.
        plan.write(folder)?;
        if !is_new {
            read(folder, &mut |record| {
                if keep(&record)? {
                    writer.write_all(record.line().as_bytes())?;
                }
                Ok(())
            })?;
            writer.flush()?;
            writer.get_ref().sync_all()?;
            kagero_durable::rename(&draft, &path)?;
        }
        Ok(Self {
            folder: folder.to_owned(),
            kept_files: plan.keep.clone(),
            file: writer.into_inner()?,
            _lock: lock,
        })
    }

    pub fn add(&self, record: &Record, outcome: &Outcome) -> anyhow::Result<()> {
        let (folder, case) = (&self.folder, &record.case);
        let write = || {
            save(&folder.join("out").join(case), Some(&outcome.stdout))?;
            let log = Some(&outcome.stderr).filter(|log| !log.is_empty());
            save(&log_path(folder, case), log)?;
            for (position, file) in self.kept_files.iter().enumerate() {
                let content = outcome.kept.get(position).and_then(|one| one.as_ref().ok());
                save(&kept_path(folder, case, file), content)?;
            }
            (&self.file).write_all(record.line().as_bytes())
        };
        write().with_context(|| format!("saving case {case} in {}", folder.display()))
    }
}

/// Without content, removes what an earlier attempt of the case has left.
fn save(path: &Path, content: Option<&Bytes>) -> io::Result<()> {
    let Some(bytes) = content else {
        return if path.exists() {
            fs::remove_file(path)
        } else {
            Ok(())
        };
    };
    match (fs::write(path, bytes), path.parent()) {
        (Err(error), Some(folder)) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(folder).and_then(|()| fs::write(path, bytes))
        }
        (written, _) => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cut_last_line_is_passed_over() {
        let folder = tempfile::tempdir().unwrap();
        let count = |text: String| {
            fs::write(folder.path().join(RESULTS_FILE), text).unwrap();
            let mut count = 0;
            let outcome = read(folder.path(), &mut |_| {
                count += 1;
                Ok(())
            });
            outcome.map(|()| count)
        };
        let line = Record::default().line();
        let (whole, half) = (line.trim(), &line[..20]);
        assert_eq!(count(format!("\u{feff}{whole}\r\n\r\n{whole}")).unwrap(), 2);
        assert_eq!(count(format!("{whole}\r{whole}\r")).unwrap(), 2);
        for length in 0..whole.len() {
            assert_eq!(count(format!("{line}{}", &whole[..length])).unwrap(), 1);
        }
        let error = count(format!("{line}{half}\n{line}"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("results.jsonl:2 is no result"), "{error}");
    }
}
