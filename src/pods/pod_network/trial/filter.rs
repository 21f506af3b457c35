//! [`Filter`]: a copy of one table of the machine's firewall. The firewall's own programs write and read the copy, so
//! Kagero need not understand the rules.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::process::{Command, Stdio};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::netlink::nftables::Nftables;
use crate::{IpFamily, Opening, legacy_iptables};

/// The family of tables for both IPv4 and IPv6 (`NFPROTO_INET`).
const INET: u8 = 1;

/// A table of another program that filters the packets for this machine.
#[derive(Debug)]
pub struct Filter {
    /// The program that changes the table.
    program: Program,
    /// The rules, as that program prints them.
    rules: String,
}

#[derive(Debug)]
enum Program {
    /// With its name, such as `ip6tables-nft`.
    Iptables(String),
    /// With the table's family and name, and its chains for incoming packets.
    Nft { table: String, chains: Vec<String> },
}

impl Filter {
    /// Reads all tables that filter packets of this family.
    pub fn all(family: IpFamily) -> io::Result<Vec<Self>> {
        let ip = legacy_iptables::program_prefix(family);
        let mut filters = Vec::new();
        if legacy_iptables::has_filter_table(family) {
            filters.push(Self::of_iptables(format!("{ip}tables-legacy"))?);
        }
        let mut tables = BTreeMap::<_, Vec<_>>::new();
        for (number, name) in [(family.number(), ip), (INET, "inet")] {
            for (table, chain) in Nftables::open()?.input_filters(number)? {
                tables.entry((name, table)).or_default().push(chain);
            }
        }
        for ((family, name), chains) in tables {
            if family == ip && name == "filter" && chains == ["INPUT"] {
                filters.push(Self::of_iptables(format!("{ip}tables-nft"))?);
            } else if !name.starts_with("kagero") {
                let rules = run("nft", &["list", "table", family, &name], Stdio::null())?;
                let table = format!("{family} {name}");
                let program = Program::Nft { table, chains };
                filters.push(Self { program, rules });
            }
        }
        Ok(filters)
    }

    fn of_iptables(name: String) -> io::Result<Self> {
        let rules = run(&format!("{name}-save"), &["-t", "filter"], Stdio::null())?;
        // For rules that `nft` has added, the program may print only a comment, and succeed.
        if !rules.contains("*filter") {
            return Err(io::Error::other(format!("{name}-save: {rules}")));
        }
        let program = Program::Iptables(name);
        Ok(Self { program, rules })
    }

    /// Loads the rules into the calling thread's namespace, which must be a temporary one.
    pub(super) fn load(&self) -> io::Result<()> {
        let mut input = File::from(memfd_create("rules", MemfdFlags::CLOEXEC)?);
        // A table with an owner, as firewalld makes it, would vanish when `nft` ends.
        for line in self
            .rules
            .lines()
            .filter(|line| !line.trim().starts_with("flags owner"))
        {
            writeln!(input, "{line}")?;
        }
        input.rewind()?;
        match &self.program {
            Program::Iptables(name) => run(&format!("{name}-restore"), &["--wait"], input.into())?,
            Program::Nft { .. } => run("nft", &["-f", "-"], input.into())?,
        };
        Ok(())
    }

    /// The shell command that adds an opening to the machine's table.
    pub fn command(&self, opening: Opening) -> String {
        match &self.program {
            Program::Iptables(_) if self.rules.contains("-A ufw") => opening.ufw_command(),
            Program::Nft { table, .. } if table == "inet firewalld" => opening.firewalld_command(),
            Program::Iptables(name) => {
                let packets = match opening {
                    Opening::Tcp(port) => format!("-p tcp --dport {port}"),
                    Opening::Udp(port) => format!("-p udp --dport {port}"),
                    Opening::Pods(range) => format!("-s {range}"),
                };
                format!("{name} -I INPUT {packets} -j ACCEPT")
            }
            Program::Nft { table, chains } => {
                let packets = match opening {
                    Opening::Tcp(port) => format!("tcp dport {port}"),
                    Opening::Udp(port) => format!("udp dport {port}"),
                    Opening::Pods(range) => {
                        let ip = legacy_iptables::program_prefix(range.family());
                        format!("{ip} saddr {range}")
                    }
                };
                let insert = |chain| format!("nft insert rule {table} {chain} {packets} accept");
                chains.iter().map(insert).collect::<Vec<_>>().join(" && ")
            }
        }
    }
}

/// Returns the output of a program.
fn run(program: &str, arguments: &[&str], input: Stdio) -> io::Result<String> {
    let output = Command::new(program).args(arguments).stdin(input).output();
    let output = output.map_err(|error| io::Error::other(format!("{program}: {error}")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let reason = errors.lines().next().unwrap_or("it failed");
        return Err(io::Error::other(format!("{program}: {reason}")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
