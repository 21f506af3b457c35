//! [`Compose`]: calls Docker's Compose, which resolves the files and builds the images.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::json::entries;
use crate::{Options, download};

/// The plugin, and the program on its own.
const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
const REMEDY: &str = "install Compose 2 or later (https://docs.docker.com/compose/install/). \
    Its single file `docker-compose` on the PATH is enough; only `build` needs Docker";
/// What Compose looks for, in the working folder and then in those above it.
const FILE_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const STANDARD_INPUT: &str = "-";

pub struct Compose<'a> {
    program: Vec<String>,
    options: &'a Options,
    /// The content of `-f -`, which each call needs again.
    input: String,
    /// Enabled besides those of the options.
    profiles: Vec<String>,
}

impl<'a> Compose<'a> {
    pub fn find(options: &'a Options) -> anyhow::Result<Self> {
        let program = find_program()?;
        let input = if options
            .files
            .iter()
            .any(|file| file == Path::new(STANDARD_INPUT))
        {
            io::read_to_string(io::stdin()).context("reading standard input")?
        } else {
            String::new()
        };
        Ok(Self {
            program,
            options,
            input,
            profiles: Vec::new(),
        })
    }

    /// The project with the enabled services, in the long form of each key.
    pub fn config(&self) -> anyhow::Result<Value> {
        self.resolve(self.command(&self.options.files), &self.input)
    }

    /// The names of the services of all profiles.
    pub fn all_services(&self) -> anyhow::Result<BTreeSet<String>> {
        let mut command = self.command(&self.options.files);
        command.args(["--profile", "*", "config", "--services"]);
        let names = self.run("config", command, &self.input)?;
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// Enables a profile for each of these services that has some.
    pub fn enable(&mut self, keys: &[String]) -> anyhow::Result<()> {
        let mut command = self.command(&self.options.files);
        command.args(["--profile", "*"]);
        let all = self.resolve(command, &self.input)?;
        for key in keys {
            let service = &all["services"][key];
            let known = entries(&all["services"])
                .map(|(key, _)| key.as_str())
                .collect::<Vec<_>>();
            ensure!(
                service.is_object(),
                "the file has no service {key}, only {}",
                known.join(", ")
            );
            self.profiles
                .extend(service["profiles"][0].as_str().map(str::to_owned));
        }
        Ok(())
    }

    /// The variables that secrets and configs are made of. They may be in `.env`, and `config` has only their names.
    /// So Compose resolves a second file, in which a service inherits them.
    pub fn variables(&self, config: &Value) -> anyhow::Result<BTreeMap<String, String>> {
        let sources = entries(&config["secrets"]).chain(entries(&config["configs"]));
        let names: BTreeSet<_> = sources
            .filter_map(|(_, source)| source["environment"].as_str())
            .collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let file = json!({"name": config["name"], "services": {"heir": {"image": "none", "environment": names}}});
        let mut command = self.command(&[STANDARD_INPUT.into()]);
        command.arg("--project-directory").arg(self.folder()?);
        let resolved = self.resolve(command, &file.to_string())?;
        Ok(entries(&resolved["services"]["heir"]["environment"])
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.replace("$$", "$"))))
            .collect())
    }

    /// Builds the images of these services. `platform` is for those that name none.
    pub fn build(&self, keys: &[&str], platform: Option<&str>) -> anyhow::Result<()> {
        let mut command = self.command(&self.options.files);
        command
            .args(["build", "--"])
            .args(keys)
            .stdout(io::stderr());
        command.envs(platform.map(|platform| ("DOCKER_DEFAULT_PLATFORM", platform)));
        self.run("build", command, &self.input).map(drop)
    }

    /// The project's folder, which Compose does not print.
    pub fn folder(&self) -> anyhow::Result<PathBuf> {
        let here = std::env::current_dir().context("reading the working folder")?;
        let listed = std::env::var_os("COMPOSE_FILE").filter(|list| !list.is_empty());
        let listed = listed.and_then(|list| std::env::split_paths(&list).next());
        let first_file = self.options.files.first().or(listed.as_ref());
        let has_file = |folder: &&Path| FILE_NAMES.iter().any(|name| folder.join(name).exists());
        let folder = match (&self.options.project_directory, first_file) {
            (Some(folder), _) => Some(folder.as_path()),
            (None, Some(file)) => file.parent(),
            (None, None) => here.ancestors().find(has_file),
        };
        Ok(cleaned(&here.join(folder.unwrap_or(&here))))
    }

    fn command(&self, files: &[PathBuf]) -> Command {
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).stdout(Stdio::piped());
        // Go prefers this variable, whose path may have links. The paths in `config` must begin with `folder`.
        command.env_remove("PWD");
        for (flag, paths) in [
            ("--file", files),
            ("--env-file", &self.options.env_files),
            (
                "--project-directory",
                self.options.project_directory.as_slice(),
            ),
        ] {
            for path in paths {
                command.arg(flag).arg(path);
            }
        }
        if let Some(name) = &self.options.project_name {
            command.args(["--project-name", name]);
        }
        for profile in self.options.profiles.iter().chain(&self.profiles) {
            command.args(["--profile", profile]);
        }
        command
    }

    fn resolve(&self, mut command: Command, input: &str) -> anyhow::Result<Value> {
        command.args(["config", "--format", "json"]);
        serde_json::from_str(&self.run("config", command, input)?).with_context(|| {
            format!(
                "`{} config` printed no JSON: {REMEDY}",
                self.program.join(" ")
            )
        })
    }

    /// Returns the standard output. Compose's own errors and warnings go straight to the user.
    fn run(&self, verb: &str, mut command: Command, input: &str) -> anyhow::Result<String> {
        let shown = format!("`{} {verb}`", self.program.join(" "));
        let mut child = command
            .stdin(Stdio::piped())
            .spawn()
            .context(shown.clone())?;
        let written = child
            .stdin
            .take()
            .expect("it is piped")
            .write_all(input.as_bytes());
        let output = child.wait_with_output().context(shown.clone())?;
        ensure!(
            output.status.success(),
            "{shown} failed ({}): see its message above",
            output.status
        );
        written.context(shown.clone())?;
        String::from_utf8(output.stdout).context(shown)
    }
}

fn find_program() -> anyhow::Result<Vec<String>> {
    let mut problem = "neither `docker compose` nor `docker-compose` runs here".to_owned();
    for program in PROGRAMS {
        let answer = Command::new(program[0])
            .args(&program[1..])
            .args(["version", "--short"])
            .output();
        let Some(answer) = answer.ok().filter(|answer| answer.status.success()) else {
            continue;
        };
        // Not always a number: some distributions' builds say `dev`.
        let version = String::from_utf8_lossy(&answer.stdout);
        if !version.starts_with("1.") {
            return Ok(program.iter().map(|&word| word.to_owned()).collect());
        }
        problem = format!("`{}` is version {}", program.join(" "), version.trim());
    }
    let fetched = download::find_or_offer(&problem)
        .with_context(|| format!("Compose reads the file, but {problem}: {REMEDY}"))?;
    Ok(vec![fetched])
}

/// Removes `.` and `..` as Compose does, which follows no links.
fn cleaned(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            clean.pop();
        } else {
            clean.push(part);
        }
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_keeps_its_links() {
        let options = Options {
            files: vec!["/proc/self/./a/../compose.yaml".into()],
            ..Options::default()
        };
        let compose = Compose {
            program: Vec::new(),
            options: &options,
            input: String::new(),
            profiles: Vec::new(),
        };
        assert_eq!(compose.folder().unwrap(), Path::new("/proc/self"));
    }
}
