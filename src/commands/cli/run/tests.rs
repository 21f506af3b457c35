//! Tests for the parsing and validation of the arguments of `kagero run`.

use super::*;
use kagero_replica::raft::state_quota::QUOTA_BYTES_MIN;
use std::time::Duration;

fn parse(flags: &str) -> Result<Run, clap::Error> {
    let command = Run::augment_args(Command::new("run").no_binary_name(true));
    Run::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)
}

#[test]
fn the_table_agrees_with_the_released_constants() {
    let image_dir = Settings::default().image_dir;
    assert_eq!(image_dir, Path::new(real_env::IMAGE_DIR));
    assert_eq!(
        kagero_settings::values::STATE_QUOTA_BYTES_MIN,
        QUOTA_BYTES_MIN
    );
}

#[test]
fn the_help_has_groups_and_begins_with_a_first_cluster() {
    let help = Run::augment_args(Command::new("run"))
        .render_help()
        .to_string();
    let is_heading = |line: &&str| line.ends_with(':') && !line.starts_with(' ');
    let headings: Vec<_> = help.lines().filter(is_heading).collect();
    assert_eq!(headings[..2], ["A first cluster:", "Sites:"]);
    let (first, _) = help.split_once("Sites:").unwrap();
    for flag in [
        "--config", "--secret", "--listen", "--api", "--seeds", "--init",
    ] {
        assert!(first.contains(&format!("  {flag} ")), "{flag}");
    }
}

#[test]
fn a_worker_refuses_what_needs_the_secret_and_ignores_other_settings_of_members() {
    let check = |flags: &str| {
        parse(&format!("--seeds a:1 --token t {flags}"))
            .unwrap()
            .check()
    };
    assert_eq!(check("--pod-security restricted --voters 5"), Ok(()));
    for flag in ["--init", "--image-quota=1Gi", "--notify=https://a/hunter2"] {
        let error = check(flag).unwrap_err();
        assert!(
            error.starts_with(flag.split('=').next().unwrap()),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn the_idle_time_is_a_minute_unless_it_is_set() {
    let idle_seconds = |flags| Some(parse(flags).ok()?.machine_options().idle_timeout.as_secs());
    assert_eq!(idle_seconds(""), Some(60));
    assert_eq!(idle_seconds("--machine-idle-time 10m"), Some(600));
    assert_eq!(idle_seconds("--machine-idle-time 10"), None);
}

#[test]
fn the_error_for_an_invalid_value_names_the_flag_and_the_value() {
    for (flags, value) in [
        ("--voters 2", "'2'"),
        ("--name N_1", "'N_1'"),
        ("--listen 7443", "'7443'"),
        ("--seeds a:1,b", "'b'"),
        ("--node-labels zone", "'zone'"),
        ("--node-labels a=b=c", "'a=b=c'"),
        ("--node-labels a=b,!=x", "'!=x'"),
        ("--node-labels /zone=x", "'/zone=x'"),
        ("--node-labels a=-", "'a=-'"),
        ("--advertise-api n1:6443", "'n1:6443'"),
        ("--advertise-api 0.0.0.0:6443", "'0.0.0.0:6443'"),
        ("--advertise n1:0", "'n1:0'"),
        ("--seeds a:1,b:0", "'b:0'"),
        ("--listen n_1/x:1", "'n_1/x:1'"),
        ("--reserved-memory lots", "'lots'"),
        ("--state-quota 15Mi", "'15Mi'"),
        ("--runtime podman", "'podman'"),
        ("--pod-cidr 10.42.0.0/16,fd00::/80", "'fd00::/80'"),
        ("--pod-cidr fe80::/56", "'fe80::/56'"),
        ("--service-cidr fd00::1/112", "'fd00::1/112'"),
        ("--service-cidr fd00::/126", "'fd00::/126'"),
        ("--node-ip ::1", "'::1'"),
        ("--snapshots /var/k", "'/var/k'"),
        ("--snapshots http://b/p", "'http://b/p'"),
        ("--backup-volumes often", "'often'"),
        ("--ingress-trusted-proxies proxy", "'proxy'"),
        ("--secret vault://a", "'vault://a'"),
        ("--manifests-token vault://a", "'vault://a'"),
        ("--snapshot-interval 0s", "'0s'"),
        ("--snapshot-interval 25h", "'25h'"),
        ("--snapshot-interval 10", "'10'"),
        ("--snapshot-interval ss", "'ss'"),
    ] {
        let error = parse(flags).unwrap_err().to_string();
        let flag = flags.split(' ').next().unwrap();
        assert!(error.contains(flag) && error.contains(value), "{error}");
    }
}

#[test]
fn moving_addresses_must_fit_the_other_flags() {
    for (flags, expected) in [
        (
            "none --load-balancer-range 10.42.9.0/28",
            "overlaps --pod-cidr",
        ),
        ("none --api-address 10.43.0.9", "overlaps --service-cidr"),
        (
            "none --load-balancer-range 192.0.2.0/28 --api-address 192.0.2.9",
            "overlaps --load-balancer-range",
        ),
        ("none --api-address 192.0.2.9", "is loopback"),
        ("none --load-balancer-range 240.0.0.0/28", "off the link"),
        ("aws --load-balancer-range 192.0.2.0/28", "--dns-command"),
    ] {
        let arguments = parse(&format!("--init --cloud {flags}")).unwrap();
        let error = arguments.check().unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_node_without_a_runtime_names_ranges_and_refuses_the_flags_of_machines() {
    let member =
        |flags: &str| parse(&format!("--seeds a:1 --cloud none --runtime none {flags}")).unwrap();
    let with_range = member("--load-balancer-range 240.0.0.0/28 --registry-mirrors a=https://b");
    assert_eq!(
        (with_range.runs_pods(), with_range.check()),
        (false, Ok(()))
    );
    assert_eq!(with_range.addresses_of_others().ranges.len(), 1);
    assert!(with_range.open_moving_addresses("n1").unwrap().is_none());
    for flags in [
        "--token t",
        "--api-address 192.0.2.9",
        "--node-labels kagero.dev/runtime=x",
    ] {
        let error = member(flags).check().unwrap_err();
        assert!(error.contains("--runtime none"), "{error}");
    }
    for flags in ["", "--runtime process"] {
        assert!(parse(flags).unwrap().runs_pods());
    }
}

#[test]
fn a_node_needs_seeds_or_init() {
    assert!(parse("").unwrap().check().unwrap_err().contains("--seeds"));
    assert_eq!(parse("--init").unwrap().check(), Ok(()));
    assert_eq!(parse("--seeds a:1").unwrap().check(), Ok(()));
}

#[test]
fn the_oci_runtime_flag_needs_the_kagero_runtime_and_an_existing_program() {
    let check_flags = |flags: &str| parse(&format!("--init {flags}")).unwrap().check();
    assert_eq!(
        check_flags("--runtime kagero --oci-runtime /bin/sh"),
        Ok(())
    );
    for (flags, expected) in [
        ("--oci-runtime /bin/sh", "--runtime kagero"),
        (
            "--runtime docker --registry-mirrors docker.io=https://a",
            "daemon.json",
        ),
        ("--runtime kagero --oci-runtime runc", "absolute path"),
        ("--runtime kagero --oci-runtime /bin/none", "/bin/none"),
    ] {
        let problem = check_flags(flags).unwrap_err();
        assert!(problem.contains(expected), "{problem}");
    }
}

#[test]
fn a_node_without_a_secret_listens_only_on_loopback_unless_told_otherwise() {
    for non_loopback_flag in ["--api 0.0.0.0:6443", "--listen [::]:7443", "--api n1:1"] {
        let flags = format!("--init {non_loopback_flag}");
        let problem = parse(&flags).unwrap().check().unwrap_err();
        assert!(problem.contains(non_loopback_flag), "{problem}");
        assert!(problem.contains("kagero secret"), "{problem}");
        let flags_with_secret = format!("{flags} --secret /etc/kagero/secret");
        assert_eq!(parse(&flags_with_secret).unwrap().check(), Ok(()));
        let insecure_arguments = parse(&format!("{flags} --insecure-listen")).unwrap();
        assert_eq!(insecure_arguments.check(), Ok(()));
    }
    let loopback_flags = "--init --api localhost:1 --listen [::1]:0";
    assert_eq!(parse(loopback_flags).unwrap().check(), Ok(()));
}

#[test]
fn conflicting_ranges_and_node_addresses_are_refused() {
    let check = |flags: &str| {
        parse(&format!("--init --secret s {flags}"))
            .unwrap()
            .check()
    };
    for flags in [
        "--pod-cidr fd00:42::/56 --service-cidr fd00:43::/112",
        "--pod-cidr fd00:42::/56,10.42.0.0/16 --service-cidr fd00:43::/112,10.43.0.0/16",
        "--node-ip 10.0.0.1,fd00::1 --listen 10.0.0.1:7443",
    ] {
        assert_eq!(check(flags), Ok(()), "{flags}");
    }
    for (flags, expected) in [
        (
            "--pod-cidr 10.42.0.0/16,10.44.0.0/16",
            "two ranges of one family",
        ),
        ("--pod-cidr fd00:42::/56", "same families"),
        (
            "--service-cidr fd00:43::/112,10.43.0.0/16 --pod-cidr 10.42.0.0/16,fd00:42::/56",
            "same order",
        ),
        ("--pod-cidr fd00::/56 --service-cidr fd00::/112", "overlaps"),
        ("--node-ip 10.0.0.2 --listen 10.0.0.1:7443", "has 10.0.0.1"),
        ("--node-ip fd00::1,fd00::2", "has fd00::2"),
    ] {
        let problem = check(flags).unwrap_err();
        let flag = flags.split(' ').next().unwrap();
        assert!(
            problem.contains(flag) && problem.contains(expected),
            "{problem}"
        );
    }
}

#[test]
fn an_unspecified_address_cannot_be_advertised() {
    let check = |flags: &str| {
        let flags = format!("--secret s --seeds a:7443,b:7443 {flags}");
        parse(&flags).unwrap().check()
    };
    for flags_with_unspecified_address in [
        "--listen 0.0.0.0:7443",
        "--listen [::]:7443",
        "--listen 10.0.0.1:7443 --advertise 0.0.0.0:7443",
    ] {
        let problem = check(flags_with_unspecified_address).unwrap_err();
        for flag in ["--advertise", "--listen"] {
            assert!(problem.contains(flag), "{problem}");
        }
    }
    assert_eq!(check("--listen 0.0.0.0:7443 --advertise a:7443"), Ok(()));
    assert_eq!(check("--listen 10.0.0.1:7443"), Ok(()));
    let single_node = parse("--secret s --listen 0.0.0.0:1 --seeds 0.0.0.0:1 --init");
    assert_eq!(single_node.unwrap().check(), Ok(()));
}

#[test]
fn node_options_are_taken_from_the_arguments() {
    let arguments =
        parse("--init --voter never --node-labels zone=a,disk= --max-pods 7 --machine-id m");
    let options = arguments
        .unwrap()
        .node_options("n1".into(), Some("m".into()), Some("t3.small"));
    let options = options.unwrap();
    assert_eq!(options.name, "n1");
    assert!(!options.may_vote && options.init);
    assert_eq!(options.seeds, ["127.0.0.1:7443"]);
    assert_eq!(options.labels["zone"], "a");
    assert_eq!(options.labels["disk"], "");
    assert_eq!(
        options.labels["node.kubernetes.io/instance-type"],
        "t3.small"
    );
    assert_eq!((options.pods_max, options.machine_id.as_str()), (7, "m"));
    assert!(options.cpu_millis > 0 && options.memory_bytes > 0);
}

#[test]
fn snapshots_and_manifests_must_exist_at_the_start() {
    let arguments = parse("--init --snapshots file:///nowhere/k").unwrap();
    let problem = arguments.read_startup_input().err().unwrap();
    assert_eq!(
        problem,
        "--snapshots file:///nowhere/k: no such folder: /nowhere/k"
    );
    let arguments = parse("--init --manifests /nowhere").unwrap();
    let problem = arguments.read_startup_input().err().unwrap();
    assert!(problem.contains("--manifests /nowhere"), "{problem}");
    let arguments = parse("--init --manifests deploy/manifests --snapshot-interval 5m").unwrap();
    assert!(!arguments.read_startup_input().unwrap().manifests.is_empty());
    let options = arguments.node_options("n1".into(), None, None).unwrap();
    assert_eq!(options.snapshot_interval, Duration::from_secs(300));
}

#[test]
fn the_state_quota_comes_from_the_flag_or_has_a_default() {
    let quota = |flags: &str| {
        let arguments = parse(&format!("--init {flags}")).unwrap();
        arguments
            .node_options("n1".into(), None, None)
            .unwrap()
            .state_quota
    };
    assert_eq!(quota("--state-quota 1Gi"), 1 << 30);
    assert!((QUOTA_BYTES_MIN..=2 << 30).contains(&quota("")));
}

/// A known weakness, which the manual lists.
#[test]
fn the_image_quota_has_no_default() {
    let quota = |flags: &str| parse(flags).unwrap().image_quota;
    assert_eq!(quota("--init --image-quota 1Gi"), Some(1 << 30));
    assert_eq!(quota("--init"), None);
}

#[test]
fn reserving_all_cpu_is_refused() {
    let arguments = parse("--init --reserved-cpu 100000").unwrap();
    let error = arguments
        .node_options("n1".into(), None, None)
        .unwrap_err()
        .to_string();
    assert!(error.contains("--reserved-cpu"), "{error}");
}
