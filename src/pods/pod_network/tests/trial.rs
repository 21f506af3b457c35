//! Tests the trials of the kernel and of the machine's firewall.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use super::lab::Machine;
use crate::trial::{Filter, Sender, try_kernel};
use crate::{IpFamily, Opening, Transport};

/// The commands that let a node and a pod into the machine.
fn commands(machine: &Machine, family: IpFamily) -> Vec<String> {
    let [from, to, pods] = match family {
        IpFamily::V4 => ["10.1.0.2", "10.1.0.1", "10.42.0.0/16"],
        IpFamily::V6 => ["fd01::2", "fd01::1", "fd00:42::/56"],
    };
    let node = Sender {
        from: from.parse().unwrap(),
        to: to.parse().unwrap(),
        device: "eth0".to_owned(),
        openings: vec![Opening::Tcp(7443), Opening::Udp(7443)],
    };
    let mut commands = Vec::new();
    for filter in machine.run(|| Filter::all(family)).unwrap() {
        for sender in [&node, &Sender::pod(pods.parse().unwrap())] {
            let missing = sender.missing_openings(&filter).unwrap();
            commands.extend(missing.into_iter().map(|opening| filter.command(opening)));
        }
    }
    commands
}

#[test]
fn the_commands_open_each_kind_of_firewall() {
    const NFT: &str = "nft 'add table inet own; add chain inet own c { type filter hook input priority 0; policy drop; }'";
    for (family, firewall, missing) in [
        (IpFamily::V4, "iptables-nft -A INPUT -j REJECT", 3),
        (
            IpFamily::V4,
            "iptables-nft -A INPUT -i eth0 -s 10.1.0.2 -p udp -j DROP",
            1,
        ),
        (IpFamily::V4, "iptables-legacy -A INPUT -p tcp -j DROP", 1),
        (IpFamily::V6, "ip6tables-nft -P INPUT DROP", 3),
        (IpFamily::V6, "iptables-nft -P INPUT DROP", 0),
        (IpFamily::V4, NFT, 3),
        (IpFamily::V6, NFT, 3),
    ] {
        let machine = Machine::new();
        machine.sh(firewall);
        let found = commands(&machine, family);
        assert_eq!(found.len(), missing, "{firewall}: {found:?}");
        machine.sh(&found.join("\n"));
        assert_eq!(commands(&machine, family), [""; 0], "{firewall}");
    }
}

#[test]
fn ufw_and_firewalld_are_opened_with_their_own_commands() {
    let machine = Machine::new();
    machine.sh("iptables-nft -N ufw-user-input; iptables-nft -A INPUT -j ufw-user-input; iptables-nft -A ufw-user-input -p tcp -j DROP");
    machine.sh("nft 'add table inet firewalld; add chain inet firewalld c { type filter hook input priority 10; }; add rule inet firewalld c udp dport 7443 drop'");
    let expected = [
        "firewall-cmd --permanent --add-port=7443/udp && firewall-cmd --reload",
        "ufw allow 7443/tcp",
    ];
    assert_eq!(commands(&machine, IpFamily::V4), expected);
}

#[test]
fn a_trial_of_the_kernel_leaves_nothing() {
    let machine = Machine::new();
    let state = || machine.sh("ip address; nft list ruleset; cat /proc/sys/net/ipv4/ip_forward");
    let before = state();
    let result = machine.run(|| try_kernel(&[Transport::Overlay]));
    assert_eq!(result.unwrap(), Ok(()));
    assert_eq!(state(), before);
}
