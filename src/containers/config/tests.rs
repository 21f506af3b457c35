//! Tests of the `config.json` that is generated for a container.

use super::*;
use crate::users;

fn config_of(wanted: &ContainerDescription) -> Result<Config, ConfigError> {
    let user = users::find("", "", "").unwrap();
    let place = ContainerPaths {
        directory: Path::new("/state/one"),
        cgroup: "/kagero/one",
    };
    config(&ImageConfig::default(), wanted, &user, place)
}

fn of(command: &str) -> ContainerDescription {
    ContainerDescription {
        command: vec![command.to_owned()],
        ..ContainerDescription::default()
    }
}

#[test]
fn a_configuration_reads_as_it_was_written() {
    let config = config_of(&of("nginx")).unwrap();
    let text = serde_json::to_string(&config).unwrap();
    assert_eq!(serde_json::from_str::<Config>(&text).unwrap(), config);
    let more = text.replacen('{', r#"{"hooks":{},"#, 1);
    let refused = serde_json::from_str::<Config>(&more).unwrap_err();
    assert!(refused.to_string().contains("hooks"), "{refused}");
}

#[test]
fn image_arguments_are_used_only_with_the_image_entrypoint() {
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
        let wanted = ContainerDescription {
            command: words(program),
            args: words(args),
            ..ContainerDescription::default()
        };
        super::command(&image, &wanted).unwrap().join(" ")
    };
    assert_eq!(command("", ""), "/entry -x serve");
    assert_eq!(command("", "check"), "/entry -x check");
    assert_eq!(command("sh", ""), "sh");
    assert_eq!(command("sh", "-l"), "sh -l");
}

#[test]
fn sysctl_that_would_change_the_host_is_refused() {
    let with = |name: &str, network: NamespaceChoice| {
        let mut wanted = of("true");
        wanted.sysctls.insert(name.to_owned(), "1".to_owned());
        wanted.namespaces.network = network;
        config_of(&wanted)
    };
    let refused = |name: &str| Err(ConfigError::Sysctl(name.to_owned()));
    let name = "net.core.somaxconn";
    assert!(with(name, NamespaceChoice::New).is_ok());
    assert_eq!(with(name, NamespaceChoice::Host), refused(name));
    for name in [
        "kernel.panic",
        "vm.swappiness",
        "net./../kernel.panic",
        "net.x/y",
    ] {
        assert_eq!(with(name, NamespaceChoice::New), refused(name));
    }
    let mut wanted = of("true");
    wanted.mounts.push(crate::description::Mount {
        destination: "/proc/sys".to_owned(),
        source: MountSource::Memory { bytes: None },
        read_only: false,
    });
    assert_eq!(
        config_of(&wanted),
        Err(ConfigError::Proc("/proc/sys".to_owned()))
    );
}

#[test]
fn a_volume_at_dev_shm_replaces_the_default_mount() {
    let mut wanted = of("postgres");
    let places = |wanted: &ContainerDescription| {
        let mounts = config_of(wanted).unwrap().mounts.into_iter();
        let there = mounts.filter(|mount| mount.destination == SHARED_MEMORY);
        there.map(|mount| mount.kind).collect::<Vec<_>>()
    };
    assert_eq!(places(&wanted), ["tmpfs"]);
    wanted.mounts.push(crate::description::Mount {
        destination: SHARED_MEMORY.to_owned(),
        source: MountSource::Host("/volume".into()),
        read_only: false,
    });
    assert_eq!(places(&wanted), ["bind"]);
}

#[test]
fn all_but_privileged_containers_get_the_app_armor_profile() {
    for (privileged, expected) in [(false, Some("strict")), (true, None)] {
        let wanted = ContainerDescription {
            privileged,
            app_armor: Some("strict".to_owned()),
            ..of("nginx")
        };
        let config = serde_json::to_value(config_of(&wanted).unwrap()).unwrap();
        assert_eq!(config["process"]["apparmorProfile"].as_str(), expected);
    }
}
