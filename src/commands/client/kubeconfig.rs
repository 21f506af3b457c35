//! Reads the current server and user from a kubeconfig, and adds or removes the contexts of a development cluster.
//!
//! The kubeconfig file is replaced atomically, and only its owner can read it (mode 0600). Entries of other clusters
//! are kept.

pub(crate) mod install;
pub(crate) mod profile;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kagero_resource::schema::document::yaml::{Scalars, file as parse_yaml};
use serde_json::{Value, json};

use super::credentials::Credentials;
use super::{text_file, yaml};
pub use install::{Contexts, Current, current_name, install, servers_of};
use profile::Profile;

/// The keys of a kubeconfig whose values are lists of named entries.
const ENTRY_LISTS: [&str; 3] = ["clusters", "contexts", "users"];

/// The file that kubectl would use: the first one in `$KUBECONFIG`, or else `~/.kube/config`.
pub fn default_path() -> Option<PathBuf> {
    let from_env =
        std::env::var_os("KUBECONFIG").and_then(|list| std::env::split_paths(&list).next());
    let from_env = from_env.filter(|path| !path.as_os_str().is_empty());
    from_env.or_else(|| std::env::home_dir().map(|home| home.join(".kube/config")))
}

/// The files that kubectl would merge: those of `$KUBECONFIG` that exist, or else `~/.kube/config`.
#[doc(hidden)]
pub fn default_paths() -> Vec<PathBuf> {
    let mut paths: Vec<_> = match std::env::var_os("KUBECONFIG") {
        Some(list) if !list.is_empty() => std::env::split_paths(&list).collect(),
        _ => default_path().into_iter().collect(),
    };
    paths.retain(|path| path.exists());
    paths
}

/// The server of a kubeconfig's current context, and the credentials for it.
#[derive(Debug, PartialEq, Eq)]
pub struct CurrentContext {
    /// The server's `host:port`.
    pub address: String,
    /// `None` for plain HTTP.
    pub credentials: Option<Credentials>,
}

/// Reads the current context, whose user must have a client certificate.
pub fn current_context(path: &Path) -> anyhow::Result<CurrentContext> {
    let profile = Profile::load(&[path.to_owned()], None)?;
    let origin = &profile.origin;
    let credentials = profile.credentials().context(origin.clone())?;
    if credentials
        .as_ref()
        .is_some_and(|found| found.user.is_none() || found.authorities.is_empty())
    {
        bail!(
            "{origin}: expected a certificate-authority and a client certificate; `kagero kubeconfig` makes them"
        );
    }
    if !profile.server.prefix.is_empty() {
        bail!("{origin}: expected a server without a path");
    }
    Ok(CurrentContext {
        address: profile.server.address,
        credentials,
    })
}

/// Converts `https://host:port` or `http://host:port` to `host:port`.
pub fn host_and_port(url: &str) -> anyhow::Result<String> {
    let (rest, default_port) = match (url.strip_prefix("https://"), url.strip_prefix("http://")) {
        (Some(rest), _) => (rest, 443),
        (None, Some(rest)) => (rest, 80),
        (None, None) => bail!("server {url}: expected https://HOST:PORT"),
    };
    let address = rest.trim_end_matches('/');
    // The colons of an IPv6 address, as in `[::1]`, do not start a port.
    let after_brackets = address.rsplit(']').next();
    let has_port = after_brackets.is_some_and(|text| text.contains(':'));
    let address_with_port = if has_port {
        address.to_owned()
    } else {
        format!("{address}:{default_port}")
    };
    crate::addresses::parse_address(&address_with_port)
        .map_err(|error| anyhow::anyhow!("server {url}: {error}"))
}

/// The `host:port` of the server of the cluster `name`; `None` if that cluster entry or the file does not exist.
pub fn server_of(path: &Path, name: &str) -> anyhow::Result<Option<String>> {
    if !path.exists() {
        return Ok(None);
    }
    let config = read(path)?;
    let cluster = find_entry(&config, "clusters", name);
    let url = cluster.and_then(|cluster| cluster["cluster"]["server"].as_str());
    // A URL that this program cannot parse was written by another tool, so ignore the URL.
    Ok(url.and_then(|url| host_and_port(url).ok()))
}

/// What [`add`] has changed. [`remove`] needs this record to undo the changes.
#[derive(Debug)]
pub struct AddedEntries {
    path: PathBuf,
    /// Each added entry, as its name and its server's `host:port`.
    entries: Vec<(String, String)>,
    /// Directories that were created for the file, the deepest first.
    created_directories: Vec<PathBuf>,
    /// The value of `current-context` before [`add`] changed it.
    previous_context: Value,
}

/// The text of a kubeconfig with one context.
pub fn render(name: &str, server: &str, credentials: &Credentials) -> String {
    render_with_spares(name, &[server], credentials)
}

/// The text of a kubeconfig with a context for each server of one cluster. The first is `name`, and current.
#[doc(hidden)]
pub fn render_with_spares(name: &str, servers: &[&str], credentials: &Credentials) -> String {
    let mut config = empty_config();
    for (index, server) in servers.iter().enumerate() {
        let entries = entries_of(&spare_name(name, index), server, credentials);
        push(&mut config, entries);
    }
    config["current-context"] = json!(name);
    yaml::to_text(&config)
}

fn spare_name(name: &str, index: usize) -> String {
    match index {
        0 => name.to_owned(),
        _ => format!("{name}/{}", index + 1),
    }
}

/// A cluster, a context and a user, all three with the name `name`.
fn entries_of(name: &str, server: &str, credentials: &Credentials) -> [Value; 3] {
    let to_base64 = |text: &str| json!(STANDARD.encode(text));
    let mut cluster = json!({
        "server": url(server),
        "certificate-authority-data": to_base64(&credentials.authorities),
    });
    if let Some(name) = &credentials.server_name {
        cluster["tls-server-name"] = json!(name);
    }
    let mut user = json!({});
    if let Some((certificate, key)) = &credentials.user {
        user["client-certificate-data"] = to_base64(certificate);
        user["client-key-data"] = to_base64(key);
    }
    [
        json!({"name": name, "cluster": cluster}),
        json!({"name": name, "context": {"cluster": name, "user": name, "namespace": "default"}}),
        json!({"name": name, "user": user}),
    ]
}

fn push(config: &mut Value, new_entries: [Value; 3]) {
    for (list, entry) in ENTRY_LISTS.iter().zip(new_entries) {
        if let Value::Array(entries) = &mut config[list] {
            entries.push(entry);
        }
    }
}

/// Adds a context for each of `entries`, which are pairs of a name and a server's `host:port`. The first context
/// becomes the current one. Existing entries with the same names are replaced.
pub fn add(
    path: &Path,
    entries: &[(String, String)],
    credentials: &Credentials,
) -> anyhow::Result<AddedEntries> {
    let names: Vec<_> = entries.iter().map(|(name, _)| name.as_str()).collect();
    let mut config = if path.exists() {
        without_entries(read(path)?, &names)
    } else {
        empty_config()
    };
    for (name, server) in entries {
        push(&mut config, entries_of(name, server, credentials));
    }
    let previous_context = std::mem::replace(&mut config["current-context"], json!(names.first()));
    let parents = path.ancestors().skip(1);
    let created_directories: Vec<_> = parents
        .take_while(|parent| !parent.as_os_str().is_empty() && !parent.exists())
        .map(Path::to_owned)
        .collect();
    let write_result = write(path, &config);
    if write_result.is_err() {
        remove_empty_directories(&created_directories);
    }
    write_result?;
    Ok(AddedEntries {
        path: path.to_owned(),
        entries: entries.to_vec(),
        created_directories,
        previous_context,
    })
}

/// Removes the directories in the given order. Stops at the first directory that is not empty.
fn remove_empty_directories(directories: &[PathBuf]) {
    for directory in directories {
        if fs::remove_dir(directory).is_err() {
            return; // the directory is in use
        }
    }
}

/// Removes the entries that [`add`] added. Removes the file too if no other entries are left. The previous context
/// becomes the current context again, unless the user has chosen another context in the meantime.
pub fn remove(added: &AddedEntries) -> anyhow::Result<()> {
    let path = &added.path;
    if !path.exists() {
        return Ok(());
    }
    let config = read(path)?;
    // Another development cluster may have replaced an entry in the meantime. Such an entry must stay.
    let is_unchanged = |(name, server): &&(String, String)| {
        let cluster = find_entry(&config, "clusters", name);
        cluster.is_some_and(|cluster| cluster["cluster"]["server"] == url(server))
    };
    let own_entries: Vec<_> = added.entries.iter().filter(is_unchanged).collect();
    let names: Vec<_> = own_entries.iter().map(|(name, _)| name.as_str()).collect();
    let mut config = without_entries(config.clone(), &names);
    let is_empty_list = |list: &str| config[list].as_array().is_none_or(Vec::is_empty);
    if ENTRY_LISTS.iter().all(|list| is_empty_list(list)) {
        fs::remove_file(path).with_context(|| format!("removing {}", path.display()))?;
        remove_empty_directories(&added.created_directories);
        return Ok(());
    }
    let previous = added.previous_context.as_str().unwrap_or_default();
    if config["current-context"] == "" && find_entry(&config, "contexts", previous).is_some() {
        config["current-context"] = json!(previous);
    }
    write(path, &config)
}

fn url(server: &str) -> String {
    format!("https://{server}")
}

fn empty_config() -> Value {
    json!({"apiVersion": "v1", "kind": "Config", "preferences": {},
        "clusters": [], "contexts": [], "users": [], "current-context": ""})
}

/// Removes the entries with these names.
fn without_entries(mut config: Value, names: &[&str]) -> Value {
    let is_listed = |name: &Value| name.as_str().is_some_and(|name| names.contains(&name));
    for list in ENTRY_LISTS {
        match &mut config[list] {
            Value::Array(entries) => entries.retain(|entry| !is_listed(&entry["name"])),
            not_a_list => *not_a_list = json!([]),
        }
    }
    if is_listed(&config["current-context"]) {
        config["current-context"] = json!("");
    }
    config
}

fn find_entry<'a>(config: &'a Value, list: &str, name: &str) -> Option<&'a Value> {
    let entries = config[list].as_array()?;
    entries.iter().find(|entry| entry["name"] == name)
}

fn read(path: &Path) -> anyhow::Result<Value> {
    let path_text = path.display();
    let text = text_file::read(path).with_context(|| format!("reading {path_text}"))?;
    let config = parse_yaml(&text, Scalars::Typed)
        .with_context(|| format!("{path_text} is not YAML"))?
        .value;
    match config {
        Value::Null => Ok(empty_config()),
        Value::Object(_) => Ok(config),
        _ => anyhow::bail!("{path_text} is not a kubeconfig: expected a mapping"),
    }
}

fn write(path: &Path, config: &Value) -> anyhow::Result<()> {
    let text = yaml::to_text(config);
    write_private(path, text.as_bytes()).with_context(|| format!("writing {}", path.display()))
}

/// Replaces a file atomically and for good. Only the owner can read the new file, even while it is being written.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    kagero_durable::write(&target, content, 0o600)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn credentials() -> Credentials {
        Credentials {
            authorities: "an authority".into(),
            server_name: Some("kagero".into()),
            user: Some(("a certificate".into(), "a key".into())),
        }
    }

    fn add(path: &Path, entries: &[(String, String)]) -> anyhow::Result<AddedEntries> {
        super::add(path, entries, &credentials())
    }

    fn current_server(path: &Path) -> anyhow::Result<String> {
        Ok(current_context(path)?.address)
    }

    #[test]
    fn a_written_kubeconfig_can_be_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        fs::write(&path, render("mine", "[::1]:6443", &credentials())).unwrap();
        let expected = CurrentContext {
            address: "[::1]:6443".into(),
            credentials: Some(credentials()),
        };
        assert_eq!(current_context(&path).unwrap(), expected);
        // Other tools write certificates as separate files next to the kubeconfig.
        fs::write(directory.path().join("ca.pem"), "theirs").unwrap();
        let data = STANDARD.encode("an authority");
        let yaml_with_file_path = fs::read_to_string(&path).unwrap().replace(
            &format!("certificate-authority-data: {data}"),
            "certificate-authority: ca.pem",
        );
        fs::write(&path, yaml_with_file_path).unwrap();
        let credentials = current_context(&path).unwrap().credentials.unwrap();
        assert_eq!(credentials.authorities, "theirs");
    }

    fn entries() -> Vec<(String, String)> {
        vec![
            ("kagero-dev".into(), "127.0.0.1:6443".into()),
            ("kagero-dev-n2".into(), "127.0.0.1:6444".into()),
        ]
    }

    #[test]
    fn a_new_file_is_private_and_is_removed_with_its_entries() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/config");
        let added = add(&path, &entries()).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(current_server(&path).unwrap(), "127.0.0.1:6443");
        let file_count = fs::read_dir(path.parent().unwrap()).unwrap().count();
        assert_eq!(file_count, 1, "no temporary file should be left");
        remove(&added).unwrap();
        assert!(!path.exists());
        assert!(
            !path.parent().unwrap().exists(),
            "the new directory should be removed"
        );
    }

    #[test]
    fn a_failed_write_leaves_no_new_directory() {
        let directory = tempfile::tempdir().unwrap();
        // The write fails because a file name can have at most 255 bytes.
        let too_long_name = "x".repeat(300);
        let path = directory.path().join("nope/deeper").join(too_long_name);
        assert!(add(&path, &entries()).is_err());
        assert!(!directory.path().join("nope").exists());
    }

    #[test]
    fn an_entry_that_another_cluster_has_replaced_is_not_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let first = add(&path, &entries()).unwrap();
        let second = add(&path, &[("kagero-dev".into(), "127.0.0.1:1".into())]).unwrap();
        remove(&first).unwrap();
        assert_eq!(current_server(&path).unwrap(), "127.0.0.1:1");
        let server_named = |name| server_of(&path, name).unwrap();
        assert_eq!(server_named("kagero-dev").as_deref(), Some("127.0.0.1:1"));
        assert_eq!(server_named("kagero-dev-n2"), None);
        remove(&second).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn entries_of_other_clusters_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let existing_yaml = "clusters: [{name: work, cluster: {server: 'http://work:1', extra: 1}}]\ncontexts: [{name: work, context: {cluster: work}}]\nusers: [{name: work, user: {token: t}}]\ncurrent-context: work\n";
        fs::write(&path, existing_yaml).unwrap();
        let added = add(&path, &entries()).unwrap();
        let after_add = read(&path).unwrap();
        assert_eq!(after_add["clusters"].as_array().unwrap().len(), 3);
        assert_eq!(after_add["current-context"], "kagero-dev");
        remove(&added).unwrap();
        let after_remove = read(&path).unwrap();
        assert_eq!(after_remove["clusters"][0]["cluster"]["extra"], 1);
        assert_eq!(after_remove["users"][0]["user"]["token"], "t");
        assert_eq!(after_remove["contexts"].as_array().unwrap().len(), 1);
        assert_eq!(after_remove["current-context"], "work");
    }

    #[test]
    fn entries_left_by_a_killed_cluster_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let existing_yaml = "contexts: [{name: work, context: {cluster: work}}, {name: home}]\n";
        fs::write(&path, existing_yaml).unwrap();
        let _never_removed = add(&path, &entries()).unwrap();
        let added = add(&path, &entries()).unwrap();
        let after_add = read(&path).unwrap();
        assert_eq!(after_add["contexts"].as_array().unwrap().len(), 4);
        // As if the user had run `kubectl config use-context` in the meantime.
        let mut switched_config = after_add;
        switched_config["current-context"] = json!("home");
        write(&path, &switched_config).unwrap();
        remove(&added).unwrap();
        let after_remove = read(&path).unwrap();
        assert_eq!(after_remove["contexts"].as_array().unwrap().len(), 2);
        assert_eq!(after_remove["current-context"], "home");
    }

    #[test]
    fn a_server_url_is_converted_to_host_and_port_or_refused() {
        assert_eq!(host_and_port("http://a:1/").unwrap(), "a:1");
        assert_eq!(host_and_port("http://[::1]:2").unwrap(), "[::1]:2");
        assert_eq!(host_and_port("http://a").unwrap(), "a:80");
        assert_eq!(host_and_port("https://a").unwrap(), "a:443");
        for bad in ["ftp://a:1", "a:1", "http://", "https://a:b"] {
            assert!(host_and_port(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_file_without_a_context_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        fs::write(&path, "clusters: []\n").unwrap();
        let error = current_server(&path).unwrap_err().to_string();
        assert!(error.contains("no current-context"), "{error}");
        fs::write(&path, "[1]").unwrap();
        assert!(
            current_server(&path)
                .unwrap_err()
                .to_string()
                .contains("not a kubeconfig")
        );
    }
}
