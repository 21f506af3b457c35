//! Turns the ConfigMap's lines into a [`Corefile`], and into warnings about the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use super::rewrite::{NAME_BYTES_MAX, Rewrite};
use super::syntax::{self, Line};
use super::{Block, Corefile, Forward, ROOT, is_in, is_in_any, normalized};

/// The number of `rewrite`, `forward` and `hosts` directives. A query may be compared with each of them.
const DIRECTIVES_MAX: usize = 1_000;
/// The zones of one server block, which each of its `hosts` directives goes through.
const ZONES_MAX: usize = 256;
/// The DNS server tries no more name servers for one query.
const SERVERS_MAX: usize = 3;
/// The API sends 32 warnings at most.
const WARNINGS_MAX: usize = 30;
const QUOTED_LETTERS_MAX: usize = 80;
const LABEL_BYTES_MAX: usize = 63;
const DNS_PORT: u16 = 53;
const CLUSTER_ZONE: &str = "cluster.local.";
const HOST_SERVERS: &str = "/etc/resolv.conf";

type Zones = BTreeSet<String>;

struct Reader<'a> {
    corefile: Corefile,
    /// The ConfigMap's key that is being read.
    key: &'a str,
    directive_count: usize,
    /// The first [`WARNINGS_MAX`] of `warning_count`.
    warnings: Vec<String>,
    warning_count: usize,
}

pub(super) fn read(config_map: &Value) -> (Corefile, Vec<String>) {
    let mut reader = Reader {
        corefile: Corefile {
            zones: [(ROOT.to_owned(), 0)].into(),
            blocks: vec![Block::default()],
            names_by_address: BTreeMap::new(),
        },
        key: "",
        directive_count: 0,
        warnings: Vec::new(),
        warning_count: 0,
    };
    let entries = |field: &str| config_map[field].as_object().into_iter().flatten();
    for (key, text) in entries("data") {
        reader.key = key;
        reader.file(text.as_str().unwrap_or_default());
    }
    for (key, _) in entries("binaryData") {
        reader.warn(format!(
            "binaryData[{key}] has no effect: save the file as UTF-8, and put it into data"
        ));
    }
    let unshown = reader.warning_count - reader.warnings.len();
    if unshown > 0 {
        reader
            .warnings
            .push(format!("{unshown} more lines have no effect"));
    }
    (reader.corefile, reader.warnings)
}

impl Reader<'_> {
    fn warn(&mut self, warning: String) {
        self.warning_count += 1;
        if self.warning_count <= WARNINGS_MAX {
            self.warnings.push(warning);
        }
    }

    /// Reads each line with `read`, and warns about those that it refuses.
    fn each(
        &mut self,
        lines: &[Line<'_>],
        mut read: impl FnMut(&mut Self, &Line<'_>) -> Result<(), String>,
    ) {
        for line in lines {
            if let Err(reason) = read(self, line) {
                let (key, number, text) = (self.key, line.number, line.words.join(" "));
                self.warn(format!("data[{key}], line {number}: `{text:.QUOTED_LETTERS_MAX$}` has no effect: {reason}"));
            }
        }
    }

    fn file(&mut self, text: &str) {
        let key = self.key;
        match (key.rsplit_once('.'), syntax::parse(text)) {
            (Some((_, "server")), Ok(lines)) => self.each(&lines, Self::server),
            (Some((_, "override")), Ok(lines)) => {
                let zones = [ROOT.to_owned()].into();
                self.each(&lines, |reader, line| reader.directive(line, 0, &zones));
            }
            (Some((_, "server" | "override")), Err((number, mistake))) => {
                self.warn(format!(
                    "data[{key}], line {number}: {mistake}. The whole key has no effect"
                ));
            }
            _ => self.warn(format!(
                "data[{key}] has no effect: a key must end with .server or .override"
            )),
        }
    }

    fn server(&mut self, line: &Line<'_>) -> Result<(), String> {
        if line.block.is_empty() || ["hosts", "forward", "rewrite"].contains(&line.words[0]) {
            return Err(
                "expected ZONE { DIRECTIVES }; a directive alone belongs under a key NAME.override"
                    .to_owned(),
            );
        }
        let zones = line.words.iter().map(|word| server_zone(word));
        let zones = zones.collect::<Result<Zones, _>>()?;
        if zones.len() > ZONES_MAX {
            return Err(format!("a block may have {ZONES_MAX} zones"));
        }
        let Corefile {
            zones: known,
            blocks,
            ..
        } = &mut self.corefile;
        let index = if zones.contains(ROOT) {
            0
        } else if let Some(zone) = zones.iter().find(|zone| known.contains_key(*zone)) {
            return Err(format!("{zone} has a block already; merge the two"));
        } else {
            known.extend(zones.iter().map(|zone| (zone.clone(), blocks.len())));
            blocks.push(Block::default());
            blocks.len() - 1
        };
        self.each(&line.block, |reader, line| {
            reader.directive(line, index, &zones)
        });
        Ok(())
    }

    /// Adds a directive to the block at `index`, which serves `zones`.
    fn directive(&mut self, line: &Line<'_>, index: usize, zones: &Zones) -> Result<(), String> {
        match line.words[0] {
            _ if self.directive_count == DIRECTIVES_MAX => {
                return Err(format!("only {DIRECTIVES_MAX} directives are served"));
            }
            "hosts" => self.hosts(line, index, zones)?,
            "forward" => self.forward(line, index, zones)?,
            "rewrite" => {
                let in_block = line.block.iter().flat_map(|line| &line.words);
                let words: Vec<_> = line.words[1..].iter().chain(in_block).copied().collect();
                self.corefile.blocks[index]
                    .rewrites
                    .push(Rewrite::parse(&words)?);
            }
            "cache" | "errors" | "health" | "loadbalance" | "log" | "loop" | "prometheus"
            | "ready" | "reload" => {
                return Err("names resolve without it, so remove it".to_owned());
            }
            word if word.contains(['.', ':']) && !line.block.is_empty() => {
                return Err(
                    "the block of a zone belongs at the top of a key NAME.server".to_owned(),
                );
            }
            "kubernetes" => {
                return Err(
                    "every block knows the names under cluster.local, and only those".to_owned(),
                );
            }
            _ => {
                return Err("only hosts, forward and rewrite name are served; for more, run CoreDNS behind a Service, and forward the zone to it".to_owned());
            }
        }
        self.directive_count += 1;
        Ok(())
    }

    /// `hosts [FILE [ZONES]] { ADDRESS NAMES }`. Beside a block, a file is only a placeholder before the zones.
    fn hosts(&mut self, line: &Line<'_>, index: usize, block_zones: &Zones) -> Result<(), String> {
        if line.block.is_empty() {
            return Err("no file is read; write hosts { ADDRESS NAME }".to_owned());
        }
        let own_zones = names(line.words.get(2..).unwrap_or_default())?;
        let zones = if own_zones.is_empty() {
            block_zones
        } else {
            &own_zones
        };
        let (mut entries, mut ttl, mut has_reverse) = (Vec::new(), None, true);
        self.each(&line.block, |reader, line| {
            let fallthrough = &mut reader.corefile.blocks[index].fallthrough;
            match (line.words[0], &line.words[1..]) {
                ("fallthrough", []) => fallthrough.extend([ROOT.to_owned()]),
                ("fallthrough", zones) => fallthrough.extend(names(zones)?),
                ("ttl", [seconds]) => {
                    ttl = Some(
                        seconds
                            .parse::<u16>()
                            .or(Err("expected at most 65535 seconds"))?,
                    );
                }
                ("no_reverse", []) => has_reverse = false,
                ("reload", _) => {} // changes always apply at once
                (address, hosts) => {
                    let address = address.parse::<IpAddr>().ok().filter(|_| !hosts.is_empty());
                    let address = address.ok_or("expected an IP address and its names")?;
                    names(hosts)?;
                    let count = entries.len();
                    let hosts = hosts.iter().map(|host| (address, normalized(host)));
                    entries.extend(hosts.filter(|(_, host)| is_in_any(host, zones)));
                    if entries.len() == count {
                        return Err("the name is outside the zones of its block".to_owned());
                    }
                }
            }
            Ok(())
        });
        let Corefile {
            blocks,
            names_by_address,
            ..
        } = &mut self.corefile;
        // A forgotten `fallthrough` must not hide the whole internet.
        blocks[index]
            .closed
            .extend(zones.iter().filter(|zone| *zone != ROOT).cloned());
        for (address, name) in entries {
            let host = blocks[index].hosts.entry(name.clone()).or_default();
            host.ttl = ttl.map(u32::from);
            if host.addresses.insert(address) && has_reverse {
                names_by_address.entry(address).or_default().push(name);
            }
        }
        Ok(())
    }

    /// `forward ZONE SERVERS { except ZONES }`.
    fn forward(
        &mut self,
        line: &Line<'_>,
        index: usize,
        block_zones: &Zones,
    ) -> Result<(), String> {
        let [_, zone, _, ..] = line.words[..] else {
            return Err("expected forward ZONE ADDRESS".to_owned());
        };
        let zone = name(zone)?;
        if is_in(&zone, CLUSTER_ZONE) || block_zones.iter().all(|zone| is_in(zone, CLUSTER_ZONE)) {
            return Err("names under cluster.local are never forwarded".to_owned());
        }
        let mut servers: Vec<_> = match &line.words[2..] {
            [HOST_SERVERS] => Vec::new(),
            words => words
                .iter()
                .map(|word| name_server(word))
                .collect::<Result<_, _>>()?,
        };
        // In a Corefile, this address means the cluster's DNS server itself.
        servers.retain(|server| !(server.ip().is_loopback() && server.port() == DNS_PORT));
        if servers.len() > SERVERS_MAX {
            let (key, number) = (self.key, line.number);
            self.warn(format!(
                "data[{key}], line {number}: only the first {SERVERS_MAX} servers are asked"
            ));
            servers.truncate(SERVERS_MAX);
        }
        let mut except = Zones::new();
        self.each(&line.block, |_, line| {
            match &line.words[..] {
                ["except", zones @ ..] => except.extend(names(zones)?),
                ["policy", "sequential"] => {}
                _ => {
                    return Err(
                        "the servers are asked in order, by the protocol that the pod used"
                            .to_owned(),
                    );
                }
            }
            Ok(())
        });
        self.corefile.blocks[index].forwards.push(Forward {
            zone,
            except,
            servers,
        });
        Ok(())
    }
}

/// A word before a server block, such as `corp.example:53`.
fn server_zone(word: &str) -> Result<String, String> {
    let zone = word.trim_start_matches("dns://").trim_end_matches(',');
    let zone = zone.trim_end_matches(":53");
    if zone.contains(':') {
        return Err("only plain DNS at port 53 is served".to_owned());
    }
    name(zone)
}

fn name(word: &str) -> Result<String, String> {
    let name = normalized(word);
    let is_letter = |letter: u8| letter.is_ascii_alphanumeric() || b"-_".contains(&letter);
    let is_label =
        |label: &str| (1..=LABEL_BYTES_MAX).contains(&label.len()) && label.bytes().all(is_letter);
    if name == ROOT || (name.len() <= NAME_BYTES_MAX && name.split_terminator('.').all(is_label)) {
        return Ok(name);
    }
    Err(format!(
        "{word:.QUOTED_LETTERS_MAX$} is not a DNS name; a wildcard needs rewrite name regex, and a range its zone under in-addr.arpa"
    ))
}

fn names(words: &[&str]) -> Result<Zones, String> {
    words.iter().map(|word| name(word)).collect()
}

fn name_server(word: &str) -> Result<SocketAddr, String> {
    let address = word.trim_start_matches("dns://");
    let without_port = address.parse::<IpAddr>().map(|ip| (ip, DNS_PORT).into());
    let server = without_port.or_else(|_| address.parse());
    server.map_err(|_| {
        format!("expected IP addresses of servers for plain DNS, or {HOST_SERVERS} alone")
    })
}
