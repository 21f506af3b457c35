//! The flags of `kagero run` about containers and their images.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use kagero_env::runtime::RuntimeOptions;
use kagero_node::RegistryOptions;
use url::Url;

use crate::cli::{RuntimeChoice, real_env};

/// The flags for the image directory, the registries and the OCI runtime.
#[derive(Args, Clone, Debug)]
pub struct ContainersArgs {
    /// Directory for the images of --runtime kagero; all nodes of a machine share it
    #[arg(long, env = "KAGERO_IMAGE_DIR", value_name = "DIR", default_value = real_env::IMAGE_DIR)]
    pub image_dir: PathBuf,
    /// With --runtime kagero: mirrors to try, in order, before the registry itself, e.g.
    /// `docker.io=https://mirror.example`. For a registry without TLS, list it as its own mirror:
    /// `10.0.0.2:5000=http://10.0.0.2:5000`
    #[arg(long, env = "KAGERO_REGISTRY_MIRRORS", value_name = "REGISTRY=URL,…", value_delimiter = ',', value_parser = parse_mirror)]
    pub registry_mirrors: Vec<(String, String)>,
    /// Serve a registry on this loopback port: after `docker push localhost:PORT/app` on one node, pods on all nodes can
    /// run that image. All nodes need the same value
    #[arg(long, env = "KAGERO_REGISTRY_PORT", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub registry_port: Option<u16>,
    /// With --runtime kagero: OCI runtime to use instead of the built-in one: /usr/sbin/runc, /usr/bin/crun or a program
    /// with a compatible command line
    #[arg(long, env = "KAGERO_OCI_RUNTIME", value_name = "PATH")]
    pub oci_runtime: Option<PathBuf>,
    /// With --runtime kagero: which pods get a user namespace, so that their root is not the machine's
    #[arg(long, env = "KAGERO_USER_NAMESPACES", value_enum, value_name = "PODS", default_value_t = UserNamespaces::Requested)]
    pub user_namespaces: UserNamespaces,
}

/// The folder of pushed images, in `--data-dir`.
pub(super) const REGISTRY_FOLDER: &str = "registry";

/// Values of `--user-namespaces`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum UserNamespaces {
    /// Pods with `hostUsers: false`, as in Kubernetes
    Requested,
    /// Also pods without `hostUsers` that need nothing of the machine
    Auto,
}

impl ContainersArgs {
    /// The runtime options that these flags set. The caller replaces the others, such as the node's directories.
    pub(super) fn runtime_options(&self) -> RuntimeOptions {
        RuntimeOptions {
            image_dir: self.image_dir.clone(),
            registry_mirrors: mirrors_by_registry(&self.registry_mirrors),
            oci_runtime: self.oci_runtime.clone(),
            automatic_user_namespaces: self.user_namespaces == UserNamespaces::Auto,
            ..RuntimeOptions::in_directory(Path::new(""))
        }
    }

    /// The options of the built-in registry; `None` without `--registry-port`.
    pub(super) fn registry(&self, data_dir: &Path) -> Option<RegistryOptions> {
        Some(RegistryOptions {
            port: self.registry_port?,
            directory: data_dir.join(REGISTRY_FOLDER),
        })
    }

    /// Checks that these flags can be used with `runtime`.
    pub(super) fn check(&self, runtime: RuntimeChoice) -> Result<(), String> {
        let other_runtimes = [RuntimeChoice::Docker, RuntimeChoice::Process];
        if !self.registry_mirrors.is_empty() && other_runtimes.contains(&runtime) {
            return Err(
                "--registry-mirrors needs --runtime kagero. Docker has its own setting for them in /etc/docker/daemon.json"
                    .into(),
            );
        }
        if self.user_namespaces == UserNamespaces::Auto && other_runtimes.contains(&runtime) {
            return Err("--user-namespaces auto needs --runtime kagero".into());
        }
        let Some(program) = &self.oci_runtime else {
            return Ok(());
        };
        let path_text = program.display();
        if runtime != RuntimeChoice::Kagero {
            return Err(format!("--oci-runtime {path_text} needs --runtime kagero"));
        }
        if !program.is_absolute() || !program.is_file() {
            return Err(format!(
                "--oci-runtime {path_text}: expected the absolute path of a program"
            ));
        }
        Ok(())
    }
}

/// Groups `(registry, mirror URL)` pairs by registry. The mirrors of a registry keep their order.
pub(in crate::cli) fn mirrors_by_registry(
    mirrors: &[(String, String)],
) -> BTreeMap<String, Vec<String>> {
    let mut urls_by_registry = BTreeMap::<String, Vec<String>>::new();
    for (registry, url) in mirrors {
        urls_by_registry
            .entry(registry.clone())
            .or_default()
            .push(url.clone());
    }
    urls_by_registry
}

/// Parses `REGISTRY=URL` into a registry and the URL of its mirror.
pub(in crate::cli) fn parse_mirror(text: &str) -> Result<(String, String), String> {
    let invalid = || {
        format!("`{text}` is not a registry and its mirror, like docker.io=https://mirror.example")
    };
    let (registry, url) = text.split_once('=').ok_or_else(invalid)?;
    let parsed_url: Url = url.parse().map_err(|_| invalid())?;
    let is_valid_url =
        matches!(parsed_url.scheme(), "http" | "https") && parsed_url.username().is_empty();
    if registry.is_empty() || registry.contains('/') || !is_valid_url {
        return Err(invalid());
    }
    Ok((registry.to_owned(), url.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_keep_their_order() {
        let texts = [
            "docker.io=https://b",
            "10.0.0.2:5000=http://10.0.0.2:5000",
            "docker.io=https://a/hub",
        ];
        let mirrors: Vec<_> = texts
            .iter()
            .map(|text| parse_mirror(text).unwrap())
            .collect();
        let mirrors = mirrors_by_registry(&mirrors);
        assert_eq!(mirrors["docker.io"], ["https://b", "https://a/hub"]);
        assert_eq!(mirrors["10.0.0.2:5000"], ["http://10.0.0.2:5000"]);
        for bad in [
            "docker.io",
            "=https://a",
            "docker.io=mirror:5000",
            "docker.io/library=https://a",
            "docker.io=ftp://a",
        ] {
            assert!(parse_mirror(bad).unwrap_err().contains(bad));
        }
    }
}
