//! [`Pebble`]: Let's Encrypt's ACME server for testing clients, and a DNS server for it. Its Debian package is
//! `pebble`.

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

/// The two servers. They end when this is dropped.
pub struct Pebble {
    /// The URL for `--acme-server`.
    pub directory: String,
    /// The DNS server. It resolves every name to the same address.
    pub dns_address: SocketAddr,
    files: TempDir,
    servers: [Child; 2],
}

impl Pebble {
    /// Starts the servers at four free ports of one address. Pebble sends the challenges for all hosts to `challenge_address`.
    /// `command` builds the command that runs a program.
    pub fn start(
        addresses: [SocketAddr; 4],
        challenge_address: SocketAddr,
        command: impl Fn(&str) -> Command,
    ) -> Self {
        let [server, management, dns_address, dns_management] = addresses;
        let files = TempDir::new().unwrap();
        write_certificates(files.path(), server.ip());
        let file = |name: &str| files.path().join(name).display().to_string();
        let settings = json!({"pebble": {
            "listenAddress": server, "managementListenAddress": management,
            "certificate": file("server.crt"), "privateKey": file("server.key"),
            "httpPort": challenge_address.port(), "tlsPort": 443, "domainBlocklist": [REFUSED_HOST],
        }});
        fs::write(file("pebble.json"), settings.to_string()).unwrap();
        let mut answers = [String::new(), String::new()];
        answers[usize::from(challenge_address.is_ipv6())] = challenge_address.ip().to_string();
        let mut name_server = command("pebble-challtestsrv");
        name_server
            .args(["-defaultIPv4", &answers[0], "-defaultIPv6", &answers[1]])
            .args([
                "-dns01",
                &dns_address.to_string(),
                "-management",
                &dns_management.to_string(),
            ])
            .args(["-http01", "", "-https01", "", "-tlsalpn01", ""]);
        let mut acme = command("pebble");
        acme.args([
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
            directory: format!("https://{server}/dir"),
            dns_address,
            servers: [name_server, acme].map(spawn),
            files,
        };
        // Pebble generates a new CA at each start, and serves the CA's certificate. Wait until that certificate is
        // served. An earlier ACME order would fail, and the next attempt would come only two minutes later.
        let root = format!("https://{management}/roots/0");
        until("Pebble answers", STEP_TIMEOUT, || {
            let mut curl = command("curl");
            curl.args(["-sS", "-m", "5", "--noproxy", "*", &root]);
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
        self.files.path().join("ca.crt").display().to_string()
    }

    /// The file with the CA certificate of the certificates that Pebble issues.
    pub fn issuer_ca_file(&self) -> String {
        self.files.path().join("issuer.crt").display().to_string()
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // It may have ended already.
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// Writes a CA certificate, and a server certificate for this address that the CA signed.
fn write_certificates(files: &Path, address: IpAddr) {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // The server's certificate has the default name. If the CA had the same name, OpenSSL would treat the server's
    // certificate as self-signed.
    let name = &mut authority.distinguished_name;
    name.push(DnType::CommonName, "authority of this test");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let server = CertificateParams::new(vec![address.to_string()]).unwrap();
    let server = server.signed_by(&key, &authority).unwrap();
    fs::write(files.join("ca.crt"), authority.pem()).unwrap();
    fs::write(files.join("server.crt"), server.pem()).unwrap();
    fs::write(files.join("server.key"), key.serialize_pem()).unwrap();
}
