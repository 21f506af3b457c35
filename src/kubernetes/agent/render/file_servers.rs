//! Volumes on file servers: NFS volumes, and PersistentVolumes for the drivers csi-driver-nfs and csi-driver-smb. A
//! volume's fields mean the same as in those drivers, but the drivers need not be installed: the kernel mounts the
//! volumes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, NFSVolumeSource};
use kagero_resource::cache::storage::{LOGIN_ATTRIBUTE_PREFIX, NFS_DRIVER, SMB_DRIVER};

use super::super::types::{Login, VolumeContent};
use super::ConfigError;

/// Renders an NFS volume. `options` are the mount options.
pub(super) fn nfs(source: &NFSVolumeSource, options: Vec<String>) -> VolumeContent {
    VolumeContent::Nfs {
        source: format!("{}:{}", source.server, source.path),
        options: with_read_only(options, source.read_only),
    }
}

fn with_read_only(mut options: Vec<String>, read_only: Option<bool>) -> Vec<String> {
    if read_only == Some(true) {
        options.push("ro".to_owned());
    }
    options
}

/// Renders a CSI volume; `None` if its driver is neither the NFS nor the SMB driver. `group` is the pod's `fsGroup`.
pub(super) fn csi(
    source: &CSIPersistentVolumeSource,
    options: Vec<String>,
    group: Option<u32>,
) -> Result<Option<VolumeContent>, ConfigError> {
    let attributes = source.volume_attributes.iter().flatten();
    // The drivers treat attribute names as case-insensitive.
    let attributes: BTreeMap<String, &String> = attributes
        .map(|(name, value)| (name.to_lowercase(), value))
        .collect();
    let attribute = |name: &str| {
        let value = attributes
            .get(&name.to_lowercase())
            .map(|value| value.as_str());
        let value = value.filter(|value| !value.is_empty());
        value.ok_or_else(|| ConfigError::MissingAttribute(name.to_owned()))
    };
    let is_nfs = source.driver == NFS_DRIVER;
    let mut remote_path = match source.driver.as_str() {
        NFS_DRIVER => format!("{}:{}", attribute("server")?, attribute("share")?),
        SMB_DRIVER => attribute("source")?.to_owned(),
        _ => return Ok(None),
    };
    if let Ok(sub_dir) = attribute("subDir") {
        remote_path = format!("{}/{sub_dir}", remote_path.trim_end_matches('/'));
    }
    if remote_path.split('/').any(|part| part == "..") {
        return Err(ConfigError::Path(remote_path));
    }
    let options = with_read_only(options, source.read_only);
    Ok(Some(if is_nfs {
        VolumeContent::Nfs {
            source: remote_path,
            options,
        }
    } else {
        VolumeContent::Smb {
            source: remote_path,
            options: with_group(options, group),
            login: login(source)?,
        }
    }))
}

/// Adds mount options that assign all files to the pod's group, because an SMB server does not report file owners.
/// Options that are already set stay unchanged.
fn with_group(mut options: Vec<String>, group: Option<u32>) -> Vec<String> {
    let Some(group) = group else { return options };
    for (name, value) in [
        ("gid", group.to_string()),
        ("file_mode", "0774".to_owned()),
        ("dir_mode", "0775".to_owned()),
    ] {
        let sets_this_option =
            |option: &str| option.split_once('=').is_some_and(|(key, _)| key == name);
        if !options
            .iter()
            .flat_map(|list| list.split(','))
            .any(sets_this_option)
        {
            options.push(format!("{name}={value}"));
        }
    }
    options
}

/// The login from the Secret in `nodeStageSecretRef`. It is read from the volume's attributes, because the leader has
/// copied it there from the Secret.
fn login(source: &CSIPersistentVolumeSource) -> Result<Option<Login>, ConfigError> {
    let Some(secret) = &source.node_stage_secret_ref else {
        return Ok(None);
    };
    let login_attribute = |name: &str| {
        let attributes = source.volume_attributes.as_ref()?;
        attributes
            .get(&format!("{LOGIN_ATTRIBUTE_PREFIX}{name}"))
            .cloned()
    };
    let missing = || ConfigError::Missing {
        kind: "username in secret",
        name: secret.name.clone().unwrap_or_default(),
    };
    Ok(Some(Login {
        username: login_attribute("username").ok_or_else(missing)?,
        password: login_attribute("password").unwrap_or_default(),
        domain: login_attribute("domain"),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Renders a read-only CSI volume as one line of text. For an unknown driver, the error is `"None"`.
    fn render(driver: &str, attributes: serde_json::Value) -> Result<String, String> {
        let source = serde_json::from_value(json!({
            "driver": driver, "volumeHandle": "any", "volumeAttributes": attributes, "readOnly": true,
            "nodeStageSecretRef": {"name": "s", "namespace": "n"},
        }));
        let options = vec!["vers=3.0,gid=5".to_owned()];
        match csi(&source.unwrap(), options, Some(7)) {
            Ok(Some(VolumeContent::Nfs { source, options })) => Ok(format!("{source} {options:?}")),
            Ok(Some(VolumeContent::Smb {
                source,
                options,
                login,
            })) => {
                let login = login.unwrap();
                let (user, password) = (login.username, login.password);
                Ok(format!("{source} {} {user}:{password}", options.join(",")))
            }
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn nfs_and_smb_csi_volumes_render_to_a_server_path_and_mount_options() {
        let nfs = json!({"server": "s", "share": "/a/", "subdir": "b"});
        assert_eq!(
            render(NFS_DRIVER, nfs).unwrap(),
            r#"s:/a/b ["vers=3.0,gid=5", "ro"]"#
        );
        let mut smb = json!({"source": "//s/a"});
        assert_eq!(
            render(SMB_DRIVER, smb.clone()).unwrap_err(),
            "username in secret \"s\" not found"
        );
        smb[format!("{LOGIN_ATTRIBUTE_PREFIX}username")] = json!("ann");
        smb[format!("{LOGIN_ATTRIBUTE_PREFIX}password")] = json!("p,w");
        assert_eq!(
            render(SMB_DRIVER, smb.clone()).unwrap(),
            "//s/a vers=3.0,gid=5,ro,file_mode=0774,dir_mode=0775 ann:p,w"
        );
        smb["subDir"] = json!("../b");
        assert!(render(SMB_DRIVER, smb).unwrap_err().contains("//s/a/../b"));
        assert!(
            render(SMB_DRIVER, json!({}))
                .unwrap_err()
                .contains("source")
        );
        assert_eq!(render("unknown-driver", json!({})).unwrap_err(), "None");
    }
}
