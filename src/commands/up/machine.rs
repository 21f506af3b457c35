//! [`Machine`]: a server that is logged in to, and the [`Facts`] that it has shown.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, bail, ensure};
use kagero_client::keys_file::{self, Dialect};
use kagero_client::secret_source::SecretSource;

use crate::network::{Family, Links};
use crate::settings::{self, API_PORT, Environment, SECRET_PATH, Settings};
use crate::shell::Shell;

pub const CONFIG_PATH: &str = "/etc/kagero/config.yaml";
const ENVIRONMENT_PATH: &str = "/etc/kagero/environment";
const SURVEY: &str = include_str!("survey.sh");
/// Prints `yes` if a node has been in a cluster here. `$1` is its data directory. The first releases keep no identity.
const REMEMBERS: &str = r#"if grep -qsE '"cluster": *"' /etc/kagero/node_identity.json /var/lib/kagero/node_identity.json ||
  [ -n "$(find /var/lib/kagero/*/state/snapshots "$1/state/snapshots" -type f 2>/dev/null)" ]; then printf yes; fi"#;

pub struct Machine {
    pub shell: Shell,
    pub facts: Facts,
    /// Whether this run has sent its program.
    pub has_program: bool,
}

/// What a machine was like before this run changed it. It has secrets, so it is never printed.
#[derive(Clone)]
pub struct Facts {
    /// What `ssh` takes.
    pub destination: String,
    /// Where other nodes reach it.
    pub address: IpAddr,
    /// Its node's address, if the machine has lost that.
    pub former_address: Option<IpAddr>,
    pub links: Links,
    pub host_name: String,
    /// The same for two destinations that lead to one machine.
    pub boot: String,
    /// As in the names of archives.
    pub architecture: &'static str,
    /// The SHA-256 of the installed program, or "".
    pub program: String,
    /// The same of the systemd unit.
    pub unit: String,
    /// Of the installed program, or "".
    pub version: String,
    pub process: Process,
    /// `None` if no node is installed.
    pub settings: Option<Settings>,
    pub environment: Environment,
    pub secret: Option<String>,
    /// Whether its node has been in a cluster.
    pub remembers: bool,
    pub restoring: Option<Restoring>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// None runs, or it is in no cluster, so no gate can be asked.
    Absent,
    Current,
    /// It started before its files were last replaced or edited.
    Stale,
}

/// The mark of a restore that `up` has not finished, in `/etc/kagero/restoring`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restoring {
    /// Nobody has been told that the cluster is back, so any machine may still found it anew.
    State,
    /// The cluster has served, and is as precious as any.
    Volumes,
}

impl Restoring {
    pub fn word(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Volumes => "volumes",
        }
    }

    fn parse(word: &str) -> Option<Self> {
        [Self::State, Self::Volumes]
            .into_iter()
            .find(|it| it.word() == word)
    }
}

impl Machine {
    pub async fn connect(destination: &str) -> anyhow::Result<Self> {
        let connect = async {
            let mut shell = Shell::open(destination).await?;
            let facts = survey(&mut shell, destination).await?;
            anyhow::Ok(Self {
                shell,
                facts,
                has_program: false,
            })
        };
        connect.await.context(destination.to_owned())
    }

    /// The folders of volumes on its disk, also those that the cluster does not know.
    pub async fn volume_folders(&mut self) -> anyhow::Result<Vec<String>> {
        let script = r#"for it in /var/lib/kagero/*/storage/*/ "$1"/storage/*/; do [ ! -d "$it" ] || echo "$it"; done | sort -u"#;
        let text = self
            .shell
            .run(script, &[data_dir(self.facts.settings.as_ref())])
            .await?;
        Ok(text.lines().map(str::to_owned).collect())
    }
}

impl Facts {
    pub fn is_running(&self) -> bool {
        self.process != Process::Absent
    }

    /// Where its node reads the secret, if that is no file.
    pub fn vault(&self) -> Option<&str> {
        self.settings.as_ref().and_then(vault)
    }

    /// The data directory of its node, which has this name.
    pub fn data_dir(&self, node: &str) -> String {
        let own = self
            .settings
            .as_ref()
            .and_then(|it| settings::text(it, "data-dir"));
        own.map_or_else(|| format!("{}/{node}", data_dir(None)), str::to_owned)
    }

    pub fn at(&self, port: u16) -> String {
        SocketAddr::new(self.address, port).to_string()
    }
}

fn vault(settings: &Settings) -> Option<&str> {
    settings::text(settings, "secret").filter(|it| matches!(it.parse(), Ok(SecretSource::Vault(_))))
}

fn data_dir(settings: Option<&Settings>) -> &str {
    let own = settings.and_then(|it| settings::text(it, "data-dir"));
    own.unwrap_or("/var/lib/kagero")
}

/// The output of [`SURVEY`] by name, unless the machine cannot take a node yet.
fn read_survey(text: &str) -> anyhow::Result<BTreeMap<&str, &str>> {
    let found: BTreeMap<_, _> = text
        .lines()
        .filter_map(|line| line.split_once('='))
        .collect();
    let fact = |name: &str| found.get(name).copied().unwrap_or_default();
    ensure!(
        fact("system") == "Linux" && fact("systemd") == "yes",
        "a node needs Linux with systemd"
    );
    // A node that `up` installed now would lack the module's settings, and have the secret on its disk despite a vault.
    ensure!(
        fact("booting").is_empty(),
        "its first boot has not installed its node yet. Wait for that; `cloud-init status --long` there says how it goes. To install \
         it with `up` instead, remove /etc/kagero/settings there"
    );
    Ok(found)
}

async fn survey(shell: &mut Shell, destination: &str) -> anyhow::Result<Facts> {
    let text = shell.run(SURVEY, &[]).await?;
    let found = read_survey(&text)?;
    let fact = |name: &str| found.get(name).copied().unwrap_or_default();
    let architecture = match fact("architecture") {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("there is no binary for {other}, only for x86_64 and aarch64"),
    };
    let settings = shell.read(CONFIG_PATH).await?;
    let settings = settings
        .map(|text| settings::parse(&text).context(CONFIG_PATH))
        .transpose()?;
    let environment = shell.read(ENVIRONMENT_PATH).await?.unwrap_or_default();
    let by_hand = "so `kagero up` leaves it alone. Change it as manual/docs/guides/upgrade.md says, or run `kagero uninstall` there";
    ensure!(
        fact("package").is_empty(),
        "it has Kagero's Debian package, {by_hand}"
    );
    ensure!(
        fact("user").is_empty(),
        "its node runs without root, {by_hand}"
    );
    let routes = [("route4", Family::V4), ("route6", Family::V6)].into_iter();
    let links = Links {
        arrival: addresses(&shell.arrival).pop(),
        addresses: addresses(fact("addresses")),
        ways_out: routes
            .filter(|(name, _)| fact(name) == "yes")
            .map(|(_, it)| it)
            .collect(),
    };
    let remembers = shell.run(REMEMBERS, &[data_dir(settings.as_ref())]).await?;
    let address = match &settings {
        Some(settings) => {
            installed_address(settings).map_err(|why| anyhow::anyhow!("{why}, {by_hand}"))?
        }
        None => links
            .all()
            .next()
            .context("it has no address but loopback")?,
    };
    // A file that was left beside a vault may be out of date.
    let has_vault = settings.as_ref().and_then(vault).is_some();
    Ok(Facts {
        destination: destination.to_owned(),
        address,
        former_address: None,
        links,
        remembers: remembers == "yes",
        restoring: Restoring::parse(fact("restoring")).filter(|_| settings.is_some()),
        host_name: fact("host").to_owned(),
        boot: fact("boot").to_owned(),
        architecture,
        program: fact("program").to_owned(),
        unit: fact("unit").to_owned(),
        version: fact("version").to_owned(),
        process: match ["running", "stale", "replaced", "edited"].map(fact) {
            ["", ..] => Process::Absent,
            [_, "", "", ""] => Process::Current,
            _ => Process::Stale,
        },
        settings,
        environment: keys_file::parse(&environment, Dialect::Systemd).context(ENVIRONMENT_PATH)?,
        secret: shell.read(SECRET_PATH).await?.filter(|_| !has_vault),
    })
}

/// The address of a node that is set up as by `install.sh`.
fn installed_address(settings: &Settings) -> Result<IpAddr, String> {
    if settings::text(settings, "secret") != Some(SECRET_PATH) && vault(settings).is_none() {
        return Err(format!(
            "its node has a join token, or a secret that is neither in {SECRET_PATH} nor in a vault"
        ));
    }
    let socket = |key| settings::text(settings, key)?.parse::<SocketAddr>().ok();
    match (socket("listen"), socket("api")) {
        (Some(listen), Some(api))
            if listen.port() == settings::PEER_PORT
                && api.port() == API_PORT
                && !listen.ip().is_unspecified()
                && !settings.contains_key("advertise") =>
        {
            Ok(listen.ip())
        }
        _ => Err(
            "its settings `listen` and `api` are not one address with the usual ports".to_owned(),
        ),
    }
}

/// The addresses in a list of words, except loopback.
fn addresses(text: &str) -> Vec<IpAddr> {
    let all = text.split_whitespace().filter_map(|it| it.parse().ok());
    all.map(|ip: IpAddr| ip.to_canonical())
        .filter(|ip| !ip.is_loopback())
        .collect()
}

#[cfg(test)]
impl Facts {
    /// A machine without a node, at 10.0.0.`number`.
    pub fn empty(number: u8) -> Self {
        Self {
            destination: format!("root@m{number}"),
            address: [10, 0, 0, number].into(),
            former_address: None,
            links: Links::default(),
            host_name: format!("m{number}"),
            boot: number.to_string(),
            architecture: "amd64",
            program: String::new(),
            unit: String::new(),
            version: String::new(),
            process: Process::Absent,
            settings: None,
            environment: Environment::new(),
            secret: None,
            remembers: false,
            restoring: None,
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_machine_is_refused_until_its_first_boot_has_installed_the_node() {
        let root = tempfile::tempdir().unwrap();
        for folder in ["etc/kagero", "run/systemd/system"] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
        }
        // The script sees the temporary folder in place of this machine's files, and no services.
        let mut script = format!("systemctl() {{ false; }}; ip() {{ false; }}\n{SURVEY}");
        for folder in ["/etc/", "/run/", "/usr/local/"] {
            script = script.replace(folder, &format!(".{folder}"));
        }
        let refusal = || {
            let mut shell = Command::new("sh");
            let output = shell.args(["-ec", &script]).current_dir(&root).output();
            let output = output.unwrap();
            assert!(output.status.success(), "{output:?}");
            let text = String::from_utf8(output.stdout).unwrap();
            read_survey(&text).err().map(|error| error.to_string())
        };
        assert_eq!(refusal(), None);
        fs::write(root.path().join("etc/kagero/settings"), "").unwrap();
        let error = refusal().unwrap();
        assert!(error.starts_with("its first boot has not"), "{error}");
        fs::write(root.path().join("etc/kagero/config.yaml"), "").unwrap();
        assert_eq!(refusal(), None);
    }
}
