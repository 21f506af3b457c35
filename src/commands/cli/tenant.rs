//! What `kagero tenant` needs to know about this program.

use kagero_client::push::Package;
use kagero_settings::Settings;
use serde_json::{Map, Value};

/// Stand in for the settings that each member gets in its pod.
const MEMBER_SETTINGS: [(&str, &str); 3] = [
    ("runtime", "none"),
    ("secret", "/etc/kagero/secret"),
    ("seeds", "127.0.0.1:7443"),
];

fn members_settings(file: &Map<String, Value>) -> Result<Settings, String> {
    let mut given = kagero_settings::given_in_file(file).map_err(|error| error.to_string())?;
    given.extend(MEMBER_SETTINGS.map(|(name, text)| (name.to_owned(), text.to_owned())));
    Settings::from_given(&given).map_err(|error| error.to_string())
}

pub(super) struct ThisProgram;

#[cfg(target_os = "linux")]
impl kagero_tenant::Program for ThisProgram {
    fn package(&self) -> anyhow::Result<Package> {
        Ok(pack_program()?)
    }

    fn check_settings(&self, settings: &Map<String, Value>) -> Result<(), String> {
        super::run::Run::new(None, members_settings(settings)?)?.check()
    }
}

#[cfg(not(target_os = "linux"))]
impl kagero_tenant::Program for ThisProgram {
    fn package(&self) -> anyhow::Result<Package> {
        anyhow::bail!("it is no binary for Linux: leave out --local")
    }

    /// Only a node knows whether they fit each other. The host's leader checks that before it changes anything.
    fn check_settings(&self, settings: &Map<String, Value>) -> Result<(), String> {
        members_settings(settings).map(drop)
    }
}

#[cfg(target_os = "linux")]
pub(super) fn pack_program() -> Result<Package, kagero_images::ImageError> {
    let program = kagero_linux::docker::Program::current();
    program
        .map_err(|error| kagero_images::ImageError::Store(error.to_string()))?
        .package()
}

#[cfg(test)]
mod tests {
    use kagero_tenant::Program;
    use serde_json::json;

    use super::ThisProgram;

    #[test]
    fn a_members_settings_are_checked_as_a_node_would() {
        let check = |key: &str, value: &str| {
            ThisProgram.check_settings(json!({"cloud": "none", key: value}).as_object().unwrap())
        };
        assert_eq!(check("load-balancer-range", "192.0.2.16/28"), Ok(()));
        assert_eq!(check("sync-writes", "always"), Ok(()));
        for (key, value, cause) in [
            ("audti", "all", "unknown setting `audti`"),
            ("audit", "some", "invalid value 'some'"),
            ("backup-volumes", "6h", "needs --snapshots"),
            ("backup-volumes", "often", "1m to 365d"),
            ("kubernetes-version", "1.32", "from 1.33 to"),
            ("pod-cidr", "10.43.0.0/16", "overlaps"),
        ] {
            let error = check(key, value).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
