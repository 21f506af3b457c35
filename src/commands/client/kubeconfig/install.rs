//! The contexts of a cluster on servers: one for each server, plain or through `ssh`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::{Value, json};

use super::profile::{elements, text};
use super::{
    default_paths, empty_config, entries_of, find_entry, host_and_port, push, read, spare_name,
    without_entries, write,
};
use crate::credentials::Credentials;
use crate::ssh::Server;
use crate::ssh::ticket::{self, LocalProxy, Ticket};

pub(crate) const EXEC_VERSION: &str = "client.authentication.k8s.io/v1";
/// The extension with which a cluster's and a user's entry name their [`Ticket`].
const EXTENSION: &str = "kagero.dev/ssh";
/// Runs the program that wrote the entry, or else the one in the `PATH`: programs get moved, and upgrades replace them.
const LAUNCHER: &str = r#"for it in "$0" kagero; do command -v "$it" >/dev/null && exec "$it" tunnel "$1"; done; echo "$0 is gone: put kagero into the PATH, or run kagero up" >&2; exit 1"#;

/// What [`install`] writes.
pub struct Contexts<'a> {
    /// The first server's context. The others are `NAME/2` and so on.
    pub name: &'a str,
    /// If any has `ssh`, kubectl gets a proxy on loopback, and a login program that starts it.
    pub servers: &'a [Server],
    /// The user's.
    pub credentials: &'a Credentials,
    /// The cluster's private folder on this computer.
    pub folder: &'a Path,
}

/// What becomes of `current-context`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Current {
    /// It becomes this cluster's.
    Switch,
    /// It stays, also if it is empty: another of kubectl's files may have it.
    Keep,
}

/// Writes the contexts into the kubeconfig at `path`, in place of all that an earlier call with this name has written.
pub fn install(path: &Path, contexts: &Contexts<'_>, current: Current) -> anyhow::Result<()> {
    let &Contexts { name, servers, .. } = contexts;
    let old = read_if_any(path)?;
    let count = elements(&old["clusters"]).len() + servers.len();
    let names: Vec<_> = (0..count).map(|index| spare_name(name, index)).collect();
    let mut config = without_entries(
        old.clone(),
        &names.iter().map(String::as_str).collect::<Vec<_>>(),
    );
    let ticket_path = std::path::absolute(contexts.folder.join(ticket::FILE_NAME))?;
    let has_ssh = servers.iter().any(|server| server.ssh.is_some());
    let ticket = has_ssh.then(|| save_ticket(&ticket_path, path, contexts));
    let ticket = ticket.transpose()?;
    for (server, name) in servers.iter().zip(&names) {
        let [mut cluster, mut context, mut user] =
            entries_of(name, &server.api, contexts.credentials);
        if let Some(namespace) = find_entry(&old, "contexts", name)
            .and_then(|earlier| text(&earlier["context"]["namespace"]))
        {
            context["context"]["namespace"] = json!(namespace);
        }
        if let Some(ticket) = &ticket {
            let ticket_path = ticket_path.to_string_lossy();
            let extensions = json!([{"name": EXTENSION, "extension": {"file": ticket_path}}]);
            cluster["cluster"]["proxy-url"] = json!(ticket.proxy.url());
            cluster["cluster"]["extensions"] = extensions.clone();
            let program = std::env::current_exe().context("finding this binary")?;
            let exec = json!({
                "apiVersion": EXEC_VERSION,
                "command": "/bin/sh",
                "args": ["-c", LAUNCHER, program.to_string_lossy(), ticket_path],
                "interactiveMode": "Never",
                "provideClusterInfo": true,
            });
            user["user"] = json!({"exec": exec, "extensions": extensions});
        }
        push(&mut config, [cluster, context, user]);
    }
    let is_gone = |chosen: &String| names[servers.len()..].contains(chosen);
    let kept = text(&old["current-context"]).unwrap_or_default();
    let stays = current == Current::Keep && !is_gone(&kept);
    config["current-context"] = json!(if stays { &kept } else { name });
    write(path, &config)?;
    if ticket.is_none() && ticket_path.exists() {
        std::fs::remove_file(&ticket_path)
            .with_context(|| format!("removing {}", ticket_path.display()))?;
    }
    Ok(())
}

/// Keeps the proxy's port and password, which running programs have read.
fn save_ticket(path: &Path, kubeconfig: &Path, contexts: &Contexts<'_>) -> anyhow::Result<Ticket> {
    let credentials = contexts.credentials.clone();
    let ticket = Ticket {
        servers: contexts.servers.to_vec(),
        proxy: match Ticket::find(path)? {
            Some(earlier) => earlier.proxy,
            None => LocalProxy::choose()?,
        },
        kubeconfig: std::path::absolute(kubeconfig)?,
        authorities: credentials.authorities,
        server_name: credentials.server_name,
        user: credentials
            .user
            .context("a context through ssh needs a certificate")?,
    };
    ticket.save(path)?;
    Ok(ticket)
}

/// The servers that [`install`] has written for the context `name`. Empty if they, or their files, are not there.
pub fn servers_of(path: &Path, name: &str) -> anyhow::Result<Vec<Server>> {
    let config = read_if_any(path)?;
    let cluster =
        |index| Some(&find_entry(&config, "clusters", &spare_name(name, index))?["cluster"]);
    if let Some(ticket) = cluster(0).and_then(ticket_of) {
        return Ok(Ticket::find(&ticket)?.map_or_else(Vec::new, |it| it.servers));
    }
    let api = |index| host_and_port(cluster(index)?["server"].as_str()?).ok();
    let indexes = 0..elements(&config["clusters"]).len();
    Ok(indexes.map_while(api).map(Server::direct).collect())
}

/// The name of the current context; `None` if there is none, or no file.
pub fn current_name(path: &Path) -> anyhow::Result<Option<String>> {
    Ok(text(&read_if_any(path)?["current-context"]))
}

/// The file that the settings of a cluster or a user name.
pub(crate) fn ticket_of(settings: &Value) -> Option<PathBuf> {
    let mut extensions = elements(&settings["extensions"]).iter();
    let extension = extensions.find(|it| it["name"] == EXTENSION)?;
    text(&extension["extension"]["file"]).map(PathBuf::from)
}

/// The servers of the cluster with this secret, if a context of kubectl's reaches it through `ssh`. A command with a
/// secret needs no kubeconfig, so faults of those files do not count.
pub(crate) fn servers_with(credentials: &Credentials) -> Vec<Server> {
    let is_ours = |ticket: &Ticket| credentials.has_root_among(&ticket.authorities);
    let configs = default_paths()
        .into_iter()
        .filter_map(|path| read(&path).ok());
    let clusters = configs.flat_map(|config| elements(&config["clusters"]).to_vec());
    let paths = clusters.filter_map(|entry| ticket_of(&entry["cluster"]));
    let mut tickets = paths.filter_map(|path| Ticket::load(&path).ok());
    tickets.find(is_ours).map_or_else(Vec::new, |it| it.servers)
}

/// Gives the ticket's proxy to each cluster entry that names the ticket's file, also where the user has copied it to.
pub(crate) fn update_proxy(ticket_path: &Path, ticket: &Ticket) -> anyhow::Result<()> {
    for path in default_paths().iter().chain([&ticket.kubeconfig]) {
        let old = read_if_any(path)?;
        let mut config = old.clone();
        let clusters = config.get_mut("clusters").and_then(Value::as_array_mut);
        for entry in clusters.into_iter().flatten() {
            if ticket_of(&entry["cluster"]).as_deref() == Some(ticket_path) {
                entry["cluster"]["proxy-url"] = json!(ticket.proxy.url());
            }
        }
        if config != old {
            write(path, &config)?;
        }
    }
    Ok(())
}

fn read_if_any(path: &Path) -> anyhow::Result<Value> {
    if path.exists() {
        read(path)
    } else {
        Ok(empty_config())
    }
}
