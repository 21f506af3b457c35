//! [`Cases`]: the names and inputs of a run's cases. Elsewhere a case is its index.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use bytes::Bytes;
use ring::digest;
use serde::{Deserialize, Serialize};

use crate::plan::short_hex;
use crate::protocol::INPUT_BYTES_MAX;
use crate::seeds::{self, Range, Seeds};

/// Where the cases come from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// Patterns, or the files that a shell has made of them.
    Each(Vec<String>),
    /// The only form of seeds that releases up to 0.2.0 write and read.
    Seeds(Range),
    SeedList(Vec<Range>),
}

pub fn parse_seeds(text: &str) -> Result<Source, String> {
    let ranges = seeds::parse(text)?;
    Ok(match ranges[..] {
        [range] => Source::Seeds(range),
        _ => Source::SeedList(ranges),
    })
}

#[derive(Debug)]
pub enum Cases {
    /// The names are sorted, and relative to the deepest folder that holds all files.
    Files {
        folder: PathBuf,
        names: Vec<String>,
    },
    Seeds(Seeds),
}

impl Cases {
    pub fn find(source: &Source, directory: &Path) -> anyhow::Result<Self> {
        let ranges = match source {
            Source::Each(patterns) => return Self::files(patterns, directory),
            Source::Seeds(range) => std::slice::from_ref(range),
            Source::SeedList(ranges) => ranges,
        };
        let seeds = Seeds::new(ranges).map_err(anyhow::Error::msg);
        Ok(Self::Seeds(seeds.context("--seeds")?))
    }

    fn files(patterns: &[String], directory: &Path) -> anyhow::Result<Self> {
        let mut paths = Vec::new();
        for pattern in patterns {
            let found = matching_files(pattern, directory);
            paths.extend(found.with_context(|| format!("--each {pattern}"))?);
        }
        let first = paths.first().context("--each names no file")?;
        let holds_all = |folder: &&Path| paths.iter().all(|path| path.starts_with(folder));
        let folder = first.ancestors().skip(1).find(holds_all);
        let folder = folder.expect("the root holds every path").to_owned();
        let mut names = Vec::new();
        for path in paths {
            let name = path.strip_prefix(&folder)?.to_str();
            let problem = || format!("the name {} is not UTF-8: rename it", path.display());
            names.push(name.with_context(problem)?.to_owned());
        }
        names.sort_unstable();
        names.dedup();
        Ok(Self::Files { folder, names })
    }

    pub fn count(&self) -> u32 {
        match self {
            Self::Files { names, .. } => names.len() as u32,
            Self::Seeds(seeds) => seeds.count(),
        }
    }

    /// A relative path without `..`.
    pub fn name(&self, case: u32) -> String {
        match self {
            Self::Files { names, .. } => names[case as usize].clone(),
            Self::Seeds(seeds) => {
                let (seed, width) = seeds.at(case);
                format!("{seed:0width$}")
            }
        }
    }

    pub fn named(&self, name: &str) -> Option<u32> {
        match self {
            Self::Files { names, .. } => {
                Some(names.binary_search_by(|one| (**one).cmp(name)).ok()? as u32)
            }
            Self::Seeds(seeds) => seeds.case_of(name.parse().ok()?),
        }
    }

    pub fn input(&self, case: u32) -> anyhow::Result<Bytes> {
        let folder = match self {
            Self::Files { folder, .. } => folder,
            Self::Seeds(seeds) => return Ok(format!("{}\n", seeds.at(case).0).into()),
        };
        let path = folder.join(self.name(case));
        let read = || {
            let limit = INPUT_BYTES_MAX >> 20;
            ensure!(
                fs::metadata(&path)?.len() <= INPUT_BYTES_MAX as u64,
                "an input has at most {limit} MiB; send data that cases share with --send"
            );
            Ok(fs::read(&path)?.into())
        };
        read().with_context(|| format!("reading {}", path.display()))
    }

    /// Reads every input. Returns a digest of all names and inputs, and the size of the largest input.
    pub fn survey(&self) -> anyhow::Result<(String, usize)> {
        let (mut digest, mut largest) = (digest::Context::new(&digest::SHA256), 0);
        for case in 0..self.count() {
            let input = self.input(case)?;
            digest.update(format!("{}\0{}\0", self.name(case), input.len()).as_bytes());
            digest.update(&input);
            largest = largest.max(input.len());
        }
        Ok((short_hex(digest.finish().as_ref()), largest))
    }
}

/// Absolute paths without `..`.
fn matching_files(pattern: &str, directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths = vec![directory.join(pattern)];
    if !paths[0].is_file() {
        let options = glob::MatchOptions {
            require_literal_leading_dot: true,
            ..glob::MatchOptions::new()
        };
        glob::Pattern::new(pattern)?;
        let escaped = PathBuf::from(glob::Pattern::escape(&directory.to_string_lossy()));
        let found = glob::glob_with(&escaped.join(pattern).to_string_lossy(), options)?;
        paths = found.collect::<Result<_, _>>()?;
        paths.retain(|path| !path.is_dir());
    }
    ensure!(
        !paths.is_empty(),
        "no file matches, seen from {}; a pattern looks like 'in/*.txt'",
        directory.display()
    );
    for path in &mut paths {
        if let (Some(folder), Some(name)) = (path.parent(), path.file_name()) {
            *path = folder.canonicalize()?.join(name);
        }
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_different_folders_get_different_names_inside_the_run() {
        let home = tempfile::tempdir().unwrap();
        for name in ["[a]/in/1.txt", "[a]/in/.1.txt", "b/1.txt", "b/[2].txt"] {
            let path = home.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        let names = |patterns: &[&str]| {
            let source = Source::Each(patterns.iter().map(ToString::to_string).collect());
            let cases = Cases::find(&source, &home.path().join("[a]")).unwrap();
            (0..cases.count())
                .map(|case| cases.name(case))
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&["in/*.txt", "./in/1.txt"]), ["1.txt"]);
        assert_eq!(names(&["in/*", "../b/1*"]), ["[a]/in/1.txt", "b/1.txt"]);
        assert_eq!(names(&["../b/[2].txt"]), ["[2].txt"]);
    }
}
