//! Tests `kagero doctor` on machines with real faults. The cloud's line is tested in `src/commands/cli/doctor/cloud.rs`.

mod machine;

use machine::{Machine, ON_PEER};

const DOCTOR: &str = "kagero doctor";
/// The addresses of a machine and of its peer.
const FAMILIES: [(&str, &str); 2] = [("10.77.0.1", "10.77.0.2"), ("[fd77::1]", "[fd77::2]")];
/// Shows the cgroups as Raspberry Pi OS has them.
const HIDE_MEMORY_CONTROLLER: &str = "mount -t tmpfs cgroups /sys/fs/cgroup; echo cpuset cpu io pids >/sys/fs/cgroup/cgroup.controllers";

fn installed() -> Machine {
    Machine::installed(FAMILIES[0].0, FAMILIES[0].1)
}

/// Gives the service an S3 store on loopback that always gives this answer.
fn add_store(machine: &Machine, answer: &str) {
    machine.serve("", 9000, answer);
    machine.sh("printf '%s\\n' KAGERO_SNAPSHOTS=s3://bucket/a AWS_ENDPOINT=http://me:hush-1@127.0.0.1:9000 AWS_ALLOW_HTTP=true \
        AWS_ACCESS_KEY_ID=hush-2 'AWS_SECRET_ACCESS_KEY=\"hush-3\"' >/etc/kagero/environment");
}

#[test]
fn an_empty_machine_has_no_fault_and_neither_have_absent_peers() {
    let machine = Machine::new();
    assert_eq!(machine.sh(DOCTOR).lines().count(), 12);
    let report =
        machine.examine("kagero doctor --seeds 10.77.0.1:7443,10.77.0.2:7443,10.77.0.3:7443");
    report.assert_only("fault", &[]);
    report.assert_only(
        "unchecked",
        &[
            ("ports", "10.77.0.2 refuses"),
            ("ports", "10.77.0.3 is silent"),
            ("mtu", "10.77.0.3 answers no ping"),
            ("clocks", "does not tell"),
        ],
    );
}

#[test]
fn a_healthy_node_and_a_running_worker_are_fine() {
    for (own, peer) in FAMILIES {
        let machine = Machine::installed(own, peer);
        let flags =
            format!("--init --secret /etc/kagero/secret --listen {peer}:7443 --api {peer}:6443");
        machine.start_node(ON_PEER, "n2", &flags);
        let node = machine.examine("kagero doctor --snapshots file:///run/store");
        node.assert_only("unused", &[("cloud", "none")]);
        machine.sh("cd /etc/kagero; kagero token spot --nodes n1 --secret secret >token; sed -i s/secret/token/g config.yaml");
        machine.start_node("", "n1", "--config /etc/kagero/config.yaml");
        // From then on, the worker writes nothing that would count as the doctor's change.
        machine.sh(r#"timeout 60 sh -c 'until grep -q "cluster.: \"" /etc/kagero/node_identity.json; do sleep 0.1; done'"#);
        let worker = machine.examine(DOCTOR);
        assert!(worker.field("settings", "detail").starts_with("worker n1"));
        for report in [node, worker] {
            report.assert_only("fault", &[]);
            report.assert_only("unchecked", &[]);
        }
    }
}

#[test]
fn the_printed_commands_mend_their_faults() {
    for (own, peer) in FAMILIES {
        let machine = Machine::installed(own, peer);
        machine.sh(&format!(
            r#"mkdir -p /run/kagero/n1 /etc/needrestart /etc/dnf; echo 10.42.1.0/24 >/run/kagero/n1/pod-range
            echo net.ipv4.ip_forward=0 >/etc/sysctl.d/60-hardening.conf
            nft 'add table inet own; add chain inet own in {{ type filter hook input priority 0; }}; add rule inet own in udp dport 7443 drop'
            iptables-nft -A INPUT -s 10.42.0.0/16 -j DROP
            {ON_PEER} nft 'add table inet path; add chain inet path in {{ type filter hook input priority 0; }}; add rule inet path in meta length > 1400 drop'
            echo '# kagero = 0' >/etc/needrestart/needrestart.conf
            echo 'Unattended-Upgrade {{ Automatic-Reboot "yes"; }};' >/etc/apt/apt.conf.d/50unattended-upgrades
            echo 'reboot = when-needed' >/etc/dnf/automatic.conf"#
        ));
        let report = machine.examine(DOCTOR);
        report.assert_only(
            "fault",
            &[
                ("forwarding", "net.ipv4.ip_forward is off"),
                ("forwarding", "60-hardening.conf"),
                ("firewall", "drops UDP 7443"),
                ("firewall", "drops DNS queries"),
                ("mtu", "up to 1400 bytes"),
                ("restarts", "needrestart"),
                ("restarts", "unattended-upgrades"),
                ("restarts", "dnf-automatic"),
            ],
        );
        for name in ["forwarding", "firewall", "mtu", "restarts"] {
            machine.sh(report.field(name, "command"));
        }
        let report = machine.examine(DOCTOR);
        report.assert_only("fault", &[]);
        report.assert_only(
            "unchecked",
            &[("ports", "refuses"), ("clocks", "does not tell")],
        );
    }
}

#[test]
fn closed_ports_of_visitors_are_a_fault_only_while_a_site_needs_them() {
    const FLAGS: &str = "--config /etc/kagero/config.yaml --registry-port 5000";
    let machine = installed();
    machine.sh("nft 'add table inet own; add chain inet own in { type filter hook input priority 0; }
        add rule inet own in tcp dport { 80, 443 } drop; add rule inet own in ip saddr != 10.77.0.0/24 tcp dport 6443 drop'");
    let report = machine.examine(DOCTOR);
    report.assert_only("fault", &[]);
    assert_eq!(report.field("visitors", "status"), "unchecked");
    for text in [
        "TCP 80 before any site",
        "TCP 443 before",
        "TCP 6443 from other networks",
    ] {
        assert!(
            report.field("visitors", "detail").contains(text),
            "{}",
            report.0
        );
    }

    machine.start_node("", "n1", FLAGS);
    // This server stands for the node's, which listens once a site exists.
    machine.serve("", 80, "");
    machine.sh("nft add rule inet own in tcp dport 5000 drop");
    let report = machine.examine(&format!("{DOCTOR} {FLAGS}"));
    report.assert_only(
        "fault",
        &[
            ("visitors", "TCP 80 of the sites"),
            ("visitors", "TCP 5000 of the registry"),
        ],
    );
    machine.sh(report.field("visitors", "command"));
    machine
        .examine(&format!("{DOCTOR} {FLAGS}"))
        .assert_only("fault", &[]);
}

#[test]
fn a_node_does_not_start_before_its_disk_is_mounted() {
    for plan in [
        r"/bin/echo '/dev/late /var/lib/my\040disk ext4 nofail 0 2' >/etc/fstab",
        "cd /etc/systemd/system; mkdir a.target.wants; echo 'Where=/var/lib/my disk' >a.target.wants/my.mount",
    ] {
        const FLAGS: &str = "--init --data-dir /var/lib/link/node";
        let machine = Machine::new();
        machine.sh(&format!(
            "mkdir '/var/lib/my disk'; ln -s 'my disk' /var/lib/link; {plan}"
        ));
        let output = machine.output(&format!("timeout 20 kagero run --runtime process {FLAGS}"));
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains("/var/lib/my disk is not mounted"),
            "{output:?}"
        );
        assert_eq!(machine.sh("ls -A /var/lib/link/"), "");
        let report = machine.examine(&format!("{DOCTOR} {FLAGS}"));
        report.assert_only("fault", &[("settings", "is not mounted")]);
        machine.sh("mount -t tmpfs late /var/lib/link");
        machine.start_node("", "n1", FLAGS);
    }
}

#[test]
fn faults_that_need_a_person_are_named() {
    let machine = installed();
    machine.sh(HIDE_MEMORY_CONTROLLER);
    machine.sh(&format!("ip route add 10.42.7.0/24 dev eth0; {ON_PEER} iptables-nft -A INPUT -p tcp --dport 7443 -j DROP"));
    machine.serve("", 6443, "");
    machine.serve(
        ON_PEER,
        6443,
        "HTTP/1.1 400 Bad Request\r\nDate: Wed, 01 Jan 2020 00:00:00 GMT\r\n\r\n",
    );
    add_store(&machine, "HTTP/1.0 403 Forbidden\r\n\r\n");
    let report = machine.examine(
        "KAGERO_CLOUD=auto setarch --uname-2.6 kagero doctor --machine-id a --machines main=3",
    );
    report.assert_only(
        "fault",
        &[
            ("settings", "overlaps 10.42.7.0/24"),
            ("kernel", "older than 5.12"),
            ("cgroups", "cgroup_enable=memory"),
            ("ports", "cannot listen at 10.77.0.1:6443"),
            ("ports", "10.77.0.2 is up, but a firewall drops TCP 7443"),
            ("clocks", "behind this one"),
            ("store", "credentials"),
            ("cloud", "none is detected"),
        ],
    );
}

#[test]
fn a_node_names_the_missing_memory_controller_too() {
    let machine = Machine::new();
    machine.sh(HIDE_MEMORY_CONTROLLER);
    let output = machine.output("timeout 60 kagero run --init");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("cgroup_enable=memory"), "{errors}");
}

#[test]
fn no_secret_is_printed() {
    let machine = installed();
    add_store(
        &machine,
        "HTTP/1.0 403 Forbidden\r\n\r\nhush-2 hush-3 <Error><Code>Denied</Code><Token>hush-4</Token></Error>",
    );
    let secret = machine.sh("cat /etc/kagero/secret");
    let with_file = |line: &str| {
        format!("echo \"{line}\" >/run/bad.yaml; kagero doctor --init --config /run/bad.yaml")
    };
    for (command, code, expected) in [
        (DOCTOR.to_owned(), 1, "Denied"),
        (
            with_file("secret: $(cat /etc/kagero/secret)"),
            1,
            "--secret [hidden]",
        ),
        (
            with_file("token: hush-5-in-place-of-a-file"),
            1,
            "--token [hidden]",
        ),
        (
            with_file("snapshots: az://box/a?sig=hush-6"),
            1,
            "az://box/a",
        ),
        (with_file("snapshots: [hush-7"), 1, "not valid YAML"),
        (
            "KAGERO_SNAPSHOTS=ftp://me:hush-8@box kagero doctor".to_owned(),
            1,
            "@box",
        ),
        (
            "kagero doctor --snapshots ftp://me:hush-9@box".to_owned(),
            2,
            "@box",
        ),
    ] {
        for format in ["table", "json"] {
            let output = machine.output(&format!("{command} -o {format} 2>&1"));
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(
                output.status.code() == Some(code) && text.contains(expected),
                "{command}: {output:?}"
            );
            assert!(
                !text.contains("hush") && !text.contains(secret.trim()),
                "{text}"
            );
        }
    }
}

#[test]
fn another_user_is_told_to_use_sudo() {
    for (machine, name) in [(Machine::new(), "firewall"), (installed(), "settings")] {
        let report =
            machine.examine("setpriv --reuid 65534 --regid 65534 --clear-groups kagero doctor");
        report.assert_only("fault", &[]);
        for name in [name, "kernel"] {
            assert_eq!(report.field(name, "status"), "unchecked");
            assert_eq!(report.field(name, "command"), "sudo kagero doctor");
        }
    }
}
