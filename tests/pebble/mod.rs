//! [`Pebble`] runs Pebble, an ACME server that Let's Encrypt provides for tests, and the DNS server that Pebble
//! queries. Both programs are in the Debian package `pebble`.

#![allow(
    dead_code,
    reason = "each suite is a crate of its own and uses a part of this"
)]
#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use tempfile::TempDir;

use crate::dev::{STEP_TIMEOUT, until};

/// Pebble refuses to issue a certificate for this host.
pub const REFUSED_HOST: &str = "refused.example.com";

/// The ACME server and the DNS server. Dropping this value kills both.
pub struct Pebble {
    /// The URL of the ACME directory, for `--acme-server`.
    pub directory_url: String,
    /// The address of the DNS server. That server resolves every name to the same address.
    pub dns_address: SocketAddr,
    temp_dir: TempDir,
    servers: [Child; 2],
}

impl Pebble {
    /// Starts the servers. `addresses` are four free ports of one IP address: for ACME, ACME management, DNS and DNS
    /// management. Pebble sends the challenges for all hosts to `challenge_address`. `new_command` builds the command
    /// that runs a program.
    pub fn start(
        addresses: [SocketAddr; 4],
        challenge_address: SocketAddr,
        new_command: impl Fn(&str) -> Command,
    ) -> Self {
        let [acme_address, acme_management, dns_address, dns_management] = addresses;
        let temp_dir = TempDir::new().unwrap();
        write_certificates(temp_dir.path(), acme_address.ip());
        let file = |name: &str| temp_dir.path().join(name).display().to_string();
        let settings = json!({"pebble": {
            "listenAddress": acme_address, "managementListenAddress": acme_management,
            "certificate": file("server.crt"), "privateKey": file("server.key"),
            "httpPort": challenge_address.port(), "tlsPort": 443, "domainBlocklist": [REFUSED_HOST],
        }});
        fs::write(file("pebble.json"), settings.to_string()).unwrap();
        let mut resolved_ips = [String::new(), String::new()];
        resolved_ips[usize::from(challenge_address.is_ipv6())] = challenge_address.ip().to_string();
        let [ipv4, ipv6] = &resolved_ips;
        let mut dns_server = new_command("pebble-challtestsrv");
        dns_server
            .args(["-defaultIPv4", ipv4, "-defaultIPv6", ipv6])
            .args([
                "-dns01",
                &dns_address.to_string(),
                "-management",
                &dns_management.to_string(),
            ])
            .args(["-http01", "", "-https01", "", "-tlsalpn01", ""]);
        let mut acme_server = new_command("pebble");
        acme_server
            .args([
                "-config",
                &file("pebble.json"),
                "-dnsserver",
                &dns_address.to_string(),
            ])
            .env("PEBBLE_VA_NOSLEEP", "1");
        let spawn = |mut command: Command| {
            let spawned = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            spawned.expect("the package `pebble` is installed")
        };
        let pebble = Self {
            directory_url: format!("https://{acme_address}/dir"),
            dns_address,
            servers: [dns_server, acme_server].map(spawn),
            temp_dir,
        };
        // Pebble generates a new CA at each start, and serves the CA's certificate. Wait until that certificate is
        // served. An ACME order before that time would fail, and the node would retry only two minutes later.
        let ca_url = format!("https://{acme_management}/roots/0");
        until("Pebble answers", STEP_TIMEOUT, || {
            let mut curl = new_command("curl");
            curl.args(["-sS", "-m", "5", "--noproxy", "*", &ca_url]);
            let output = curl
                .args([
                    "--cacert",
                    &pebble.server_ca_file(),
                    "-o",
                    &pebble.issuer_ca_file(),
                ])
                .output()
                .unwrap();
            let errors = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(()).ok_or(errors)
        });
        pebble
    }

    /// The file with the CA certificate that nodes must trust to connect to Pebble.
    pub fn server_ca_file(&self) -> String {
        self.temp_dir.path().join("ca.crt").display().to_string()
    }

    /// The file with the CA certificate that clients must trust to accept the certificates that Pebble issues.
    pub fn issuer_ca_file(&self) -> String {
        self.temp_dir
            .path()
            .join("issuer.crt")
            .display()
            .to_string()
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // The server may have ended already.
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// Writes a CA certificate, and a server certificate for `address`. The CA signs the server certificate.
fn write_certificates(temp_dir: &Path, address: IpAddr) {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // The server's certificate has rcgen's default common name. If the CA had the same name, OpenSSL would treat the
    // server's certificate as self-signed.
    let name = &mut authority.distinguished_name;
    name.push(DnType::CommonName, "authority of this test");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let server = CertificateParams::new(vec![address.to_string()]).unwrap();
    let server = server.signed_by(&key, &authority).unwrap();
    fs::write(temp_dir.join("ca.crt"), authority.pem()).unwrap();
    fs::write(temp_dir.join("server.crt"), server.pem()).unwrap();
    fs::write(temp_dir.join("server.key"), key.serialize_pem()).unwrap();
}
