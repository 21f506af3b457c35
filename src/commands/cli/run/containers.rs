//! Checks and converts the settings of containers and their images.

use std::collections::BTreeMap;
use std::path::Path;

use kagero_assembly::RegistryOptions;
use kagero_interfaces::runtime::RuntimeOptions;
pub(super) use kagero_interfaces::volumes::REGISTRY_FOLDER;
use kagero_settings::choices::UserNamespaces;

use super::Run;
use crate::cli::RuntimeChoice;

impl Run {
    /// The runtime options that these flags set. The caller replaces the others, such as the node's directories.
    pub(super) fn container_options(&self) -> RuntimeOptions {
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
    pub(super) fn check_containers(&self, runtime: RuntimeChoice) -> Result<(), String> {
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

#[cfg(test)]
mod tests {
    use kagero_settings::values::mirror;

    use super::*;

    #[test]
    fn mirrors_keep_their_order() {
        let texts = [
            "docker.io=https://b",
            "10.0.0.2:5000=http://10.0.0.2:5000",
            "docker.io=https://a/hub",
        ];
        let mirrors: Vec<_> = texts.iter().map(|text| mirror(text).unwrap()).collect();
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
            assert!(mirror(bad).unwrap_err().contains(bad));
        }
    }
}
