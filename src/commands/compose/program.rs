//! [`Compose`]: calls Docker's Compose, which resolves the files and builds the images.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use kagero_client::output::print_stderr;
use serde_json::{Value, json};

use crate::json::{entries, text};
use crate::translate::unescaped;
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
const PLATFORM_VARIABLE: &str = "DOCKER_DEFAULT_PLATFORM";
/// Services that never run together, such as those of two profiles, may contradict each other.
const UNCHECKED: &str = "--no-consistency";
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
        let command = || self.command(&self.options.files);
        self.resolve(command(), &[], &self.input).or_else(|error| {
            let mut quiet = command();
            quiet.stderr(Stdio::null());
            let unchecked = self.resolve(quiet, &[UNCHECKED], &self.input).ok();
            let config = unchecked.filter(has_namesakes).ok_or(error)?;
            print_stderr("going on, since that matters only to an `up` of both services");
            Ok(config)
        })
    }

    /// Fails if two of the `named` services, or else of all, have one `container_name`.
    pub fn check_container_names(&self, config: &Value, named: &[String]) -> anyhow::Result<()> {
        if has_namesakes(config) {
            let mut command = self.command(&self.options.files);
            command.args(["config", "--quiet", "--"]).args(named);
            self.run("config", command, &self.input)?;
        }
        Ok(())
    }

    /// The names of the services of all profiles.
    pub fn all_services(&self) -> anyhow::Result<BTreeSet<String>> {
        let mut command = self.command(&self.options.files);
        command.args(["--profile", "*", "config", UNCHECKED, "--services"]);
        let names = self.run("config", command, &self.input)?;
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// Enables a profile for each of these services that has some.
    pub fn enable(&mut self, keys: &[String]) -> anyhow::Result<()> {
        let mut command = self.command(&self.options.files);
        command.args(["--profile", "*"]);
        let all = self.resolve(command, &[UNCHECKED], &self.input)?;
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
    pub fn variables(&self, config: &Value) -> anyhow::Result<BTreeMap<String, String>> {
        let names: BTreeSet<_> = sources(config)
            .filter_map(|source| source["environment"].as_str())
            .collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let mut found = self.environment(text(&config["name"]), json!({"environment": names}))?;
        if names.iter().any(|name| !found.contains_key(*name)) {
            // An `include` has variables of its own, which only this form shows.
            let mut command = self.command(&self.options.files);
            command.args(["config", "--no-interpolate", "--format", "json"]);
            // If it fails, the translation names the variable that is missing.
            let printed = self.run("config", command, &self.input);
            let raw = printed.ok().and_then(|it| serde_json::from_str(&it).ok());
            for source in sources(&raw.unwrap_or_default()) {
                let value = source["x-#value"].as_str().or(source["content"].as_str());
                if let (Some(name), Some(value)) = (source["environment"].as_str(), value) {
                    let known = found.entry(name.to_owned()).or_insert(value.to_owned());
                    ensure!(
                        known == value,
                        "the included files give {name} different values; rename one of these variables"
                    );
                }
            }
        }
        Ok(found)
    }

    /// The variables of a service with these keys, `environment` and `env_file`.
    pub fn environment(
        &self,
        project: &str,
        keys: Value,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        Ok(entries(&self.service(project, keys)?["environment"])
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect())
    }

    /// The long form of these keys of a service, by Compose's own rules and with the project's variables.
    pub fn service(&self, project: &str, mut keys: Value) -> anyhow::Result<Value> {
        keys["image"] = "none".into();
        let file = json!({"name": project, "services": {"successor": keys}});
        let mut command = self.command(&[STANDARD_INPUT.into()]);
        command.arg("--project-directory").arg(self.folder()?);
        let resolved = self.resolve(command, &[], &file.to_string().replace('$', "$$"))?;
        Ok(unescaped(&resolved["services"]["successor"]))
    }

    /// Runs a verb with the user's own arguments and output. `platform` is for the services that name none.
    pub fn pass(
        &self,
        verb: &str,
        arguments: &[OsString],
        platform: Option<&str>,
    ) -> anyhow::Result<()> {
        let mut command = self.command(&self.options.files);
        command.arg(verb).args(arguments).stdout(Stdio::inherit());
        command.envs(platform.map(|platform| (PLATFORM_VARIABLE, platform)));
        self.run(verb, command, &self.input).map(drop)
    }

    /// Builds the images of these services. `platform` is for those that name none.
    pub fn build(&self, keys: &[&str], platform: Option<&str>) -> anyhow::Result<()> {
        let mut command = self.command(&self.options.files);
        command
            .args(["build", "--"])
            .args(keys)
            .stdout(io::stderr());
        command.envs(platform.map(|platform| (PLATFORM_VARIABLE, platform)));
        self.run("build", command, &self.input).map(drop)
    }

    /// The project's folder, which Compose does not print.
    pub fn folder(&self) -> anyhow::Result<PathBuf> {
        folder_of(self.options)
    }

    pub fn options(&self) -> &'a Options {
        self.options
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
        if let Some(when) = &self.options.ansi {
            command.args(["--ansi", when]);
        }
        for profile in self.options.profiles.iter().chain(&self.profiles) {
            command.args(["--profile", profile]);
        }
        command
    }

    fn resolve(&self, mut command: Command, flags: &[&str], input: &str) -> anyhow::Result<Value> {
        command.args(["config", "--format", "json"]).args(flags);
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

/// Those of `-f`, or else of the variable.
pub fn named_files(options: &Options) -> Vec<PathBuf> {
    let listed = std::env::var_os("COMPOSE_FILE").filter(|list| !list.is_empty());
    match listed.filter(|_| options.files.is_empty()) {
        Some(list) => std::env::split_paths(&list).collect(),
        None => options.files.clone(),
    }
}

/// The named files, or else the one that Compose would find, without its override.
pub fn files_of(options: &Options) -> anyhow::Result<Vec<PathBuf>> {
    let (here, mut files) = (working_folder()?, named_files(options));
    if files.is_empty() {
        let folder = folder_of(options)?;
        files.extend(
            FILE_NAMES
                .iter()
                .map(|it| folder.join(it))
                .find(|it| it.exists()),
        );
    }
    Ok(files.iter().map(|file| cleaned(&here.join(file))).collect())
}

pub fn folder_of(options: &Options) -> anyhow::Result<PathBuf> {
    let (here, files) = (working_folder()?, named_files(options));
    let has_file = |folder: &&Path| FILE_NAMES.iter().any(|name| folder.join(name).exists());
    let folder = match (&options.project_directory, files.first()) {
        (Some(folder), _) => Some(folder.as_path()),
        (None, Some(file)) => file.parent(),
        (None, None) => here.ancestors().find(has_file),
    };
    Ok(cleaned(&here.join(folder.unwrap_or(&here))))
}

fn working_folder() -> anyhow::Result<PathBuf> {
    std::env::current_dir().context("reading the working folder")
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

/// Whether two services have one `container_name`.
fn has_namesakes(config: &Value) -> bool {
    let mut names =
        entries(&config["services"]).filter_map(|(_, it)| it["container_name"].as_str());
    let mut seen = BTreeSet::new();
    names.any(|name| !seen.insert(name))
}

/// The secrets and the configs.
fn sources(config: &Value) -> impl Iterator<Item = &Value> {
    let both = entries(&config["secrets"]).chain(entries(&config["configs"]));
    both.map(|(_, source)| source)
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
