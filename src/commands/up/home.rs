//! [`Home`]: what the laptop keeps of a cluster, in `~/.config/kagero/NAME`, and the cluster's contexts in kubectl's file.

use std::fs::File;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use kagero_client::access::Credentials;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::kubeconfig::{Contexts, Current};
use kagero_client::output::print_stderr;
use kagero_client::ssh::Server;
use kagero_client::{kubeconfig, status, text_file};
use kagero_trust::{ADMINS, ClusterSecret};
use serde::{Deserialize, Serialize};

use crate::settings::{Environment, PEER_PORT, Settings};

pub const CONTEXT_SUFFIX: &str = ".kagero";
const KUBECONFIG_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3_600);

pub struct Home {
    pub name: String,
    folder: PathBuf,
    /// The file that the user has named in place of kubectl's.
    kubeconfig: Option<PathBuf>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub machines: Vec<Entry>,
    /// What the machines had in common. It counts only when none has a node, and the store overrules it.
    pub settings: Settings,
    pub environment: Environment,
    /// The addresses of the machines that were given up while no cluster answered, until `up` has made one again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<IpAddr>,
    /// Whether `up` has begun to create the cluster, and has not yet made it the current one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub destination: String,
    /// Its node's address.
    pub address: IpAddr,
    /// How the laptop reaches its API.
    #[serde(flatten)]
    pub server: Server,
}

impl Entry {
    pub fn peer_address(&self) -> String {
        SocketAddr::new(self.address, PEER_PORT).to_string()
    }
}

/// A destination without its user.
pub fn host(destination: &str) -> &str {
    destination.rsplit('@').next().unwrap_or_default()
}

impl Home {
    pub fn named(name: &str, kubeconfig: Option<PathBuf>) -> anyhow::Result<Self> {
        let chosen = std::env::var_os("XDG_CONFIG_HOME")
            .map(PathBuf::from)
            .filter(|path| path.is_absolute());
        let root = chosen.or_else(|| Some(std::env::home_dir()?.join(".config")));
        let root = root.context("there is no home folder: set HOME")?;
        Ok(Self {
            name: name.to_owned(),
            folder: root.join("kagero").join(name),
            kubeconfig,
        })
    }

    /// Whether this computer has the secret of no other cluster.
    pub fn is_the_only_one(&self) -> anyhow::Result<bool> {
        let root = self.folder.parent().expect("the folder has a name");
        if !root.exists() {
            return Ok(true);
        }
        for entry in root
            .read_dir()
            .with_context(|| root.display().to_string())?
        {
            let folder = entry?.path();
            if folder != self.folder && folder.join("secret").exists() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The file that gets the contexts. kubectl prefers it to its others.
    pub fn kubeconfig_path(&self) -> anyhow::Result<PathBuf> {
        let path = self.kubeconfig.clone().or_else(kubeconfig::default_path);
        path.context("there is no home folder: set KUBECONFIG")
    }

    /// That of the first file that has one, as for all commands.
    pub fn current_context(&self) -> anyhow::Result<Option<String>> {
        let paths = self
            .kubeconfig
            .clone()
            .map_or_else(kubeconfig::default_paths, |it| vec![it]);
        let mut names = paths.iter().map(|path| kubeconfig::current_name(path));
        names.find_map(Result::transpose).transpose()
    }

    pub fn secret_path(&self) -> PathBuf {
        self.folder.join("secret")
    }

    pub fn context(&self) -> String {
        format!("{}{CONTEXT_SUFFIX}", self.name)
    }

    /// Keeps other commands from changing this cluster until the result is dropped.
    pub fn lock(&self) -> anyhow::Result<File> {
        let describe = || self.folder.display().to_string();
        kagero_durable::create_folders(&self.folder, 0o700).with_context(describe)?;
        let folder = File::open(&self.folder).with_context(describe)?;
        let outcome = folder.try_lock();
        ensure!(
            !matches!(outcome, Err(std::fs::TryLockError::WouldBlock)),
            "another command is changing the cluster `{}`",
            self.name
        );
        outcome.with_context(describe)?;
        Ok(folder)
    }

    pub fn secret(&self) -> anyhow::Result<Option<String>> {
        read(&self.secret_path())
    }

    pub fn record(&self) -> anyhow::Result<Record> {
        let path = self.folder.join("cluster.json");
        let record = read(&path)?
            .map(|text| serde_json::from_str(&text))
            .transpose();
        let remedy = || {
            format!(
                "{} is damaged: delete it, and name all machines again",
                path.display()
            )
        };
        Ok(record.with_context(remedy)?.unwrap_or_default())
    }

    pub fn save_secret(&self, secret: &str) -> anyhow::Result<()> {
        write(&self.secret_path(), secret)
    }

    pub fn save(&self, record: &Record) -> anyhow::Result<()> {
        write(
            &self.folder.join("cluster.json"),
            &(serde_json::to_string_pretty(record)? + "\n"),
        )
    }

    pub fn choice(&self) -> ClusterChoice {
        ClusterChoice {
            context: Some(self.context()),
            kubeconfig: self.kubeconfig.clone(),
            ..ClusterChoice::default()
        }
    }

    /// Gives the cluster its contexts, with a login that works. Only a new cluster replaces another as the current one.
    pub async fn provide_kubeconfig(
        &self,
        secret: &ClusterSecret,
        record: &Record,
    ) -> anyhow::Result<()> {
        let (path, name) = (self.kubeconfig_path()?, self.context());
        let servers: Vec<_> = record.machines.iter().map(|it| it.server.clone()).collect();
        let log_in = async || anyhow::Ok(self.choice().client().await?.get(status::PATH).await?);
        let before = self.current_context()?;
        let switches = before
            .as_ref()
            .is_none_or(|it| record.is_new && *it != name);
        // A context through ssh has this program's path, which may have changed.
        let is_written = servers.iter().all(|it| it.ssh.is_none())
            && kubeconfig::servers_of(&path, &name)? == servers;
        if is_written && !switches && log_in().await.is_ok() {
            return Ok(());
        }
        let user = Credentials::new_administrator_name();
        let contexts = Contexts {
            name: &name,
            servers: &servers,
            credentials: &Credentials::issue(
                secret,
                &user,
                &[ADMINS.to_owned()],
                KUBECONFIG_VALIDITY,
            )?,
            folder: &self.folder,
        };
        let current = if switches {
            Current::Switch
        } else {
            Current::Keep
        };
        kubeconfig::install(&path, &contexts, current)?;
        log_in()
            .await
            .with_context(|| format!("trying {}", path.display()))?;
        if switches {
            print_stderr(format_args!(
                "{}: the current context is {name}",
                path.display()
            ));
        }
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match text_file::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => Ok(Some(
            text.with_context(|| format!("reading {}", path.display()))?,
        )),
    }
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if read(path)?.as_deref() == Some(text) {
        return Ok(());
    }
    kagero_durable::write(path, text.as_bytes(), 0o600)
        .with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
impl Home {
    pub fn in_folder(folder: &Path) -> Self {
        Self {
            name: "test".to_owned(),
            folder: folder.to_owned(),
            kubeconfig: None,
        }
    }
}
