//! [`Network`]: connects the machines and injects network faults. Each machine is a network namespace, with a veth pair
//! to a shared bridge.
//!
//! Each test run is a process with its own namespaces (`mod.rs`), and the network exists only inside them. So the
//! network is invisible to the host, and disappears when the run ends.
//!
//! Partitions are nftables rules inside a machine. Slow and lossy links use `tc netem` at both ends of the veth pair.
//!
//! If the kernel has no netem, nftables drops random packets on a lossy link, and `tc tbf` limits the bandwidth of a
//! slow link. On such a slow link, packets wait in a queue for at most the fault's latency, and are dropped if the
//! queue is full.

use std::fmt::Write as _;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Address of the clients, on the bridge.
const CLIENT_ADDRESS: &str = "10.77.0.254/24";
/// The address range of the machines. It does not include [`CLIENT_ADDRESS`].
const MACHINE_ADDRESSES: &str = "10.77.0.1-10.77.0.99";
/// Bandwidth of a slow link if the kernel has no netem. A leader normally needs several times this bandwidth.
const SLOW_LINK_RATE: &str = "256kbit";
/// Burst size of a slow link if the kernel has no netem. It must be at least the size of one packet.
const SLOW_LINK_BURST: &str = "4k";
/// The jitter that netem adds is the delay divided by this number.
const JITTER_DIVISOR: u32 = 4;

/// The faults of a machine's network link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LinkFaults {
    /// The link is down, so all packets are dropped, including those of clients.
    pub(super) down: bool,
    /// Packets of this machine do not reach other machines.
    pub(super) drops_outgoing: bool,
    /// Packets of other machines do not reach this one.
    pub(super) drops_incoming: bool,
    /// Added latency in milliseconds; 0 for none.
    pub(super) latency_ms: u32,
    /// Percentage of lost packets; 0 for none.
    pub(super) loss_percent: u32,
}

/// The network of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    has_netem: bool,
}

/// The address of a machine. Machines are numbered from 1.
pub(super) fn address(number: usize) -> String {
    format!("10.77.0.{number}")
}

/// The name of a machine. The machine's node and its network namespace have the same name.
pub(super) fn machine_name(number: usize) -> String {
    format!("n{number}")
}

/// The name of the machine's veth interface on the side of the bridge.
fn veth_name(number: usize) -> String {
    format!("cable{number}")
}

impl Network {
    /// Creates a bridge with the name `hub`, and connects `machine_count` machines to it.
    pub(super) async fn create(machine_count: usize) -> Result<Self> {
        let ip = |arguments: String| async move { run_command("ip", &arguments).await };
        ip("link set lo up".to_owned()).await?;
        ip("link add hub type bridge".to_owned()).await?;
        ip(format!("address add {CLIENT_ADDRESS} dev hub")).await?;
        ip("link set hub up".to_owned()).await?;
        for number in 1..=machine_count {
            let (netns, veth_name, address) =
                (machine_name(number), veth_name(number), address(number));
            ip(format!("netns add {netns}")).await?;
            ip(format!(
                "link add {veth_name} type veth peer name eth0 netns {netns}"
            ))
            .await?;
            ip(format!("link set {veth_name} master hub up")).await?;
            ip(format!("-n {netns} address add {address}/24 dev eth0")).await?;
            ip(format!("-n {netns} link set eth0 up")).await?;
            ip(format!("-n {netns} link set lo up")).await?;
        }
        let trial_netem_command = "qdisc add dev lo root netem delay 1ms";
        let has_netem = run_command("tc", trial_netem_command).await.is_ok();
        if has_netem {
            run_command("tc", "qdisc del dev lo root").await?;
        }
        Ok(Self { has_netem })
    }

    /// The tools that slow down links and drop packets on this kernel.
    pub(super) fn fault_tools(self) -> &'static str {
        if self.has_netem {
            "tc netem"
        } else {
            "tc tbf and nft numgen, because this kernel has no netem"
        }
    }

    /// Applies these faults to a machine's link.
    pub(super) async fn set_faults(self, number: usize, faults: LinkFaults) -> Result<()> {
        let state = if faults.down { "down" } else { "up" };
        run_command("ip", &format!("link set {} {state}", veth_name(number))).await?;
        if faults.down {
            return Ok(());
        }
        // nftables simulates packet loss only if netem is not available.
        let nft_loss_percent = if self.has_netem {
            0
        } else {
            faults.loss_percent
        };
        apply_nft_rules(number, &nft_rules(faults, nft_loss_percent)).await?;
        let qdisc = self.qdisc(faults).unwrap_or_else(|| "pfifo".to_owned());
        let commands = [
            format!("qdisc replace dev {} root {qdisc}", veth_name(number)),
            format!(
                "-n {} qdisc replace dev eth0 root {qdisc}",
                machine_name(number)
            ),
        ];
        for arguments in commands {
            run_command("tc", &arguments).await?;
        }
        Ok(())
    }

    /// The `tc` queueing discipline for these faults; `None` if a plain queue (`pfifo`) is enough.
    fn qdisc(self, faults: LinkFaults) -> Option<String> {
        let LinkFaults {
            latency_ms,
            loss_percent,
            ..
        } = faults;
        match (latency_ms, loss_percent) {
            (0, 0) => None,
            (0, loss) if self.has_netem => Some(format!("netem loss {loss}%")),
            (0, _) => None,
            (ms, loss) if self.has_netem => Some(format!(
                "netem delay {ms}ms {}ms loss {loss}%",
                ms / JITTER_DIVISOR
            )),
            (ms, _) => Some(format!(
                "tbf rate {SLOW_LINK_RATE} burst {SLOW_LINK_BURST} latency {ms}ms"
            )),
        }
    }
}

/// The nftables rules of a machine whose link has these faults. The rules also drop `loss_percent` percent of the
/// packets at random.
fn nft_rules(faults: LinkFaults, loss_percent: u32) -> String {
    let mut rules = String::from("flush ruleset\ntable inet chaos {\n");
    for (hook, interface_match, address_match, blocks_other_machines) in [
        ("input", "iifname", "ip saddr", faults.drops_incoming),
        ("output", "oifname", "ip daddr", faults.drops_outgoing),
    ] {
        let mut chain = format!("type filter hook {hook} priority 0; {interface_match} lo accept;");
        if blocks_other_machines {
            write!(chain, " {address_match} {MACHINE_ADDRESSES} drop;")
                .expect("writing to a String cannot fail");
        }
        if loss_percent > 0 {
            write!(chain, " numgen random mod 100 < {loss_percent} drop;")
                .expect("writing to a String cannot fail");
        }
        writeln!(rules, "  chain {hook} {{ {chain} }}").expect("writing to a String cannot fail");
    }
    rules.push_str("}\n");
    rules
}

/// Runs a command, which must succeed.
async fn run_command(program: &str, arguments: &str) -> Result<()> {
    let mut command = Command::new(program);
    command.args(arguments.split(' '));
    let output = command.stdin(Stdio::null()).output().await;
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {arguments}: {errors}");
    Ok(())
}

async fn apply_nft_rules(number: usize, rules: &str) -> Result<()> {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &machine_name(number), "nft", "-f", "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let mut stdin = child.stdin.take().context("nft has no stdin pipe")?;
    stdin.write_all(rules.as_bytes()).await?;
    drop(stdin);
    let output = child.wait_with_output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "nft refused {rules}: {errors}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_outgoing_packets_does_not_block_incoming_packets() {
        let faults = LinkFaults {
            drops_outgoing: true,
            ..LinkFaults::default()
        };
        let rules = nft_rules(faults, 0);
        let chain = |hook: &str| rules.lines().find(|line| line.contains(hook)).unwrap();
        assert!(chain("hook output").contains("ip daddr 10.77.0.1-10.77.0.99 drop"));
        assert!(!chain("hook input").contains("drop"));
    }

    #[test]
    fn link_faults_use_netem_if_the_kernel_has_it() {
        let faults = LinkFaults {
            latency_ms: 100,
            loss_percent: 7,
            ..LinkFaults::default()
        };
        let with_netem = Network { has_netem: true };
        let without_netem = Network { has_netem: false };
        assert_eq!(
            with_netem.qdisc(faults).unwrap(),
            "netem delay 100ms 25ms loss 7%"
        );
        assert!(
            without_netem.qdisc(faults).unwrap().starts_with("tbf "),
            "without netem, a slow link should use tbf"
        );
        assert_eq!(with_netem.qdisc(LinkFaults::default()), None);
    }
}
