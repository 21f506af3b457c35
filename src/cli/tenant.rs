//! What `kagero tenant` needs to know about this program.

use kagero_client::push::Package;
use serde_json::{Map, Value};

/// Stand in for the flags that each member gets in its pod.
#[cfg(target_os = "linux")]
const MEMBER_FLAGS: [&str; 5] = [
    "--runtime=none",
    "--secret=/etc/kagero/secret",
    "--listen=127.0.0.1:7443",
    "--api=127.0.0.1:6443",
    "--seeds=127.0.0.1:7443",
];

pub(super) struct ThisProgram;

#[cfg(target_os = "linux")]
impl kagero_tenant::Program for ThisProgram {
    fn package(&self) -> anyhow::Result<Package> {
        Ok(pack_program()?)
    }

    fn check_settings(&self, settings: &Map<String, Value>) -> Result<(), String> {
        super::settings::parse_node(&MEMBER_FLAGS, settings)?.check()
    }
}

#[cfg(not(target_os = "linux"))]
impl kagero_tenant::Program for ThisProgram {
    fn package(&self) -> anyhow::Result<Package> {
        anyhow::bail!("it is no program for Linux: leave out --local")
    }

    /// This program has no node to parse them. The host's leader checks them before it changes anything.
    fn check_settings(&self, _: &Map<String, Value>) -> Result<(), String> {
        Ok(())
    }
}

#[cfg(target_os = "linux")]
pub(super) fn pack_program() -> Result<Package, kagero_images::ImageError> {
    let program = kagero_host::docker::Program::current();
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
    fn each_setting_says_whom_it_is_for() {
        let command =
            <super::super::run::RunArgs as clap::Args>::augment_args(clap::Command::new("run"));
        let flags = command.get_arguments().filter_map(clap::Arg::get_long);
        let open: Vec<_> = flags
            .filter(|flag| kagero_tenant::Scope::of(flag).is_none())
            .collect();
        assert_eq!(open, ["config"]);
    }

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
