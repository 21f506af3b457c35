//! Tests of the `config.json` that is generated for a container.

use super::*;
use crate::description::{Mount, MountSource, Propagation};
use crate::users;

const DEV_SHM: &str = "/dev/shm";

fn config_of(description: &ContainerDescription) -> Result<Config, ConfigError> {
    // An empty user name means root.
    let (user_name, passwd_file, group_file) = ("", "", "");
    let user = users::find(user_name, passwd_file, group_file).unwrap();
    let paths = ContainerPaths {
        directory: Path::new("/state/one"),
        cgroup: "/kagero/one",
        is_cgroup_v2: true,
    };
    generate(&ImageConfig::default(), description, &user, paths)
}

fn container_with_command(command: &str) -> ContainerDescription {
    ContainerDescription {
        command: vec![command.to_owned()],
        ..ContainerDescription::default()
    }
}

#[test]
fn a_configuration_round_trips_and_unknown_fields_are_refused() {
    let config = config_of(&container_with_command("nginx")).unwrap();
    let text = serde_json::to_string(&config).unwrap();
    assert_eq!(serde_json::from_str::<Config>(&text).unwrap(), config);
    // `solaris` is a field of the OCI specification that `Config` does not have.
    let with_unknown = text.replacen('{', r#"{"solaris":{},"#, 1);
    let error = serde_json::from_str::<Config>(&with_unknown).unwrap_err();
    assert!(error.to_string().contains("solaris"), "{error}");
}

#[test]
fn image_arguments_are_used_only_if_no_command_and_no_arguments_are_given() {
    let words = |text: &str| {
        text.split_whitespace()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let image = ImageConfig {
        entrypoint: words("/entry -x"),
        cmd: words("serve"),
        ..ImageConfig::default()
    };
    let command = |program: &str, args: &str| {
        let description = ContainerDescription {
            command: words(program),
            args: words(args),
            ..ContainerDescription::default()
        };
        super::command(&image, &description).unwrap().join(" ")
    };
    assert_eq!(command("", ""), "/entry -x serve");
    assert_eq!(command("", "check"), "/entry -x check");
    assert_eq!(command("sh", ""), "sh");
    assert_eq!(command("sh", "-l"), "sh -l");
}

#[test]
fn sysctl_that_would_change_the_host_is_refused() {
    let config_with_sysctl = |name: &str, network: NamespaceChoice| {
        let mut description = container_with_command("true");
        description.sysctls.insert(name.to_owned(), "1".to_owned());
        description.namespaces.network = network;
        config_of(&description)
    };
    let sysctl_error = |name: &str| Err(ConfigError::Sysctl(name.to_owned()));
    let name = "net.core.somaxconn";
    assert!(config_with_sysctl(name, NamespaceChoice::New).is_ok());
    assert_eq!(
        config_with_sysctl(name, NamespaceChoice::Host),
        sysctl_error(name)
    );
    for name in [
        "kernel.panic",
        "vm.swappiness",
        "net./../kernel.panic",
        "net.x/y",
    ] {
        assert_eq!(
            config_with_sysctl(name, NamespaceChoice::New),
            sysctl_error(name)
        );
    }
}

#[test]
fn a_mount_inside_proc_is_refused() {
    let mut description = container_with_command("true");
    description.mounts.push(Mount::new(
        "/proc/sys",
        MountSource::Memory { bytes: None },
        false,
    ));
    assert_eq!(
        config_of(&description),
        Err(ConfigError::Proc("/proc/sys".to_owned()))
    );
}

#[test]
fn a_volume_at_dev_shm_replaces_the_default_mount() {
    let mut description = container_with_command("postgres");
    let shm_mount_types = |description: &ContainerDescription| {
        let mounts = config_of(description).unwrap().mounts.into_iter();
        let at_dev_shm = mounts.filter(|mount| mount.destination == DEV_SHM);
        at_dev_shm.map(|mount| mount.kind).collect::<Vec<_>>()
    };
    assert_eq!(shm_mount_types(&description), ["tmpfs"]);
    description.mounts.push(Mount::new(
        DEV_SHM,
        MountSource::Host("/volume".into()),
        false,
    ));
    assert_eq!(shm_mount_types(&description), ["bind"]);
}

#[test]
fn only_unprivileged_containers_get_the_app_armor_profile() {
    for (privileged, expected) in [(false, Some("strict")), (true, None)] {
        let description = ContainerDescription {
            privileged,
            app_armor: Some("strict".to_owned()),
            ..container_with_command("nginx")
        };
        let config = serde_json::to_value(config_of(&description).unwrap()).unwrap();
        assert_eq!(config["process"]["apparmorProfile"].as_str(), expected);
    }
}

#[test]
fn an_empty_home_is_replaced_by_the_users_home() {
    let mut description = container_with_command("env");
    description.env.push(("HOME".to_owned(), String::new()));
    let variables = config_of(&description).unwrap().process.env;
    assert!(variables.contains(&"HOME=/".to_owned()), "{variables:?}");
}

#[test]
fn only_a_privileged_container_sees_the_hosts_cgroups() {
    for privileged in [false, true] {
        let description = ContainerDescription {
            privileged,
            ..container_with_command("cadvisor")
        };
        let config = config_of(&description).unwrap();
        assert_eq!(
            config.namespace(NamespaceKind::Cgroup).is_none(),
            privileged
        );
    }
}

#[test]
fn the_pods_shared_memory_is_not_passed_to_the_hosts_dev() {
    for (propagation, expected) in [(Propagation::FromHost, true), (Propagation::Shared, false)] {
        let mut description = container_with_command("csi-node");
        description.namespaces.shared_memory = Some("/pod/shm".into());
        description.mounts.push(Mount {
            propagation,
            ..Mount::new("/dev", MountSource::Host("/dev".into()), false)
        });
        let mounts = config_of(&description).unwrap().mounts;
        assert_eq!(
            mounts.iter().any(|mount| mount.destination == DEV_SHM),
            expected
        );
    }
}
