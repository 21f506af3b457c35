//! Runs `install.sh`, the script of `cloud-init.yaml` and `package.sh` with a folder in place of the machine.
//!
//! `tests/manual/installs bare` installs the real program on a real Debian.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "curl needs a real server, which runs in a thread"
)]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;

/// A program whose `doctor` always finds a fault.
const PROGRAM: &str = "#!/bin/sh\necho \"kagero 1.0 $*\"\n[ \"$1\" != doctor ]\n";
/// What the scripts learn about the machine. A long pause ends a script that would repeat a failure for ever.
const COMMANDS: &str = "id() { echo 0; }
hostname() { echo 10.0.0.7 2001:db8::7 2001:db8::a; }
sleep() { [ $1 -lt 60 ] || exit 9; }
sync() { [ ! -f \"${1:-}\" ] || echo synced $1; }
";
const SYSCTL_FILE: &str = "etc/sysctl.d/99-zz-kagero.conf";
const NEEDRESTART_FILE: &str = "etc/needrestart/conf.d/kagero.conf";
const TROUBLE_FILE: &str = "run/kagero-install-trouble";

/// A root folder with a secret, and an unpacked archive in `new`.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        machine.run("mkdir -p new run etc/kagero");
        machine.write("etc/kagero/secret", "secret");
        machine.write("etc/kagero/settings", "voters: 1");
        machine.write("new/kagero", PROGRAM);
        let script = fs::read_to_string("deploy/install.sh").unwrap();
        machine.write_script("new/install.sh", script);
        machine
    }

    fn write(&self, path: &str, text: &str) {
        fs::write(self.0.path().join(path), text).unwrap();
    }

    fn read(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.0.path().join(path)).ok()
    }

    fn write_script(&self, path: &str, mut script: String) {
        for folder in ["/etc/", "/usr/local/", "/opt/", "/run/"] {
            script = script.replace(folder, &format!("@ROOT{folder}"));
        }
        let script = script.replace("@ROOT", self.0.path().to_str().unwrap());
        self.write(path, &format!("{COMMANDS}{script}"));
    }

    fn try_run(&self, command: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-ec", command]).current_dir(self.0.path());
        shell.env("CHECKOUT", std::env::current_dir().unwrap());
        shell.env("no_proxy", "*").output().unwrap()
    }

    fn run(&self, command: &str) -> String {
        let output = self.try_run(command);
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn config(&self) -> Value {
        serde_saphyr::from_str(&self.read("etc/kagero/config.yaml").unwrap()).unwrap()
    }

    /// Packs `new`. Returns a server's answer with the archive, and the archive's checksum.
    fn pack(&self) -> (Vec<u8>, String) {
        let sum = self.run("tar -C new -czf archive .; sha256sum archive");
        let archive = fs::read(self.0.path().join("archive")).unwrap();
        let length = archive.len();
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
        ([head.into_bytes(), archive].concat(), sum[..64].to_owned())
    }

    /// Runs the script of the first boot against a server that gives these answers in turn.
    fn boot(&self, url_suffix: &str, answers: Vec<Vec<u8>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/a{url_suffix}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for answer in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let mut lines = BufReader::new(&stream).lines();
                assert!(lines.any(|line| line.unwrap().is_empty()));
                stream.write_all(&answer).unwrap();
            }
        });
        let text = fs::read_to_string("deploy/cloud-init.yaml").unwrap();
        let text = text.replace("ARCHIVE_URL", &url);
        let data: Value = serde_saphyr::from_str(&text.replace("SEEDS", "10.0.0.7")).unwrap();
        let script = data["write_files"][3]["content"].as_str().unwrap();
        self.write_script("boot", script.to_owned());
        self.run("sh \"$PWD/boot\"");
        assert_eq!(self.read("usr/local/bin/kagero").unwrap(), PROGRAM);
        assert_eq!(self.config()["voters"], 1);
        assert_eq!(self.read("boot"), None, "the next boot would install again");
    }
}

#[test]
fn addresses_of_both_families_are_configured() {
    let machine = Machine::new();
    // The pattern `[2001:db8::1]` matches this name.
    machine.write("d", "");
    for (arguments, own, seeds) in [
        (
            "10.0.0.1:1,n2",
            "10.0.0.7",
            json!(["10.0.0.1:1", "n2:7443"]),
        ),
        (
            "'[2001:db8::1]'",
            "[2001:db8::7]",
            json!(["[2001:db8::1]:7443"]),
        ),
        (
            "'[::1]:1,2001:DB8::A'",
            "[2001:db8::a]",
            json!(["[::1]:1", "[2001:DB8::A]:7443"]),
        ),
        ("::1 --address ::2", "[::2]", json!(["[::1]:7443"])),
        ("::1 --address '[::3]'", "[::3]", json!(["[::1]:7443"])),
    ] {
        machine.run(&format!("sh new/install.sh --seeds {arguments}"));
        let config = machine.config();
        assert_eq!(config["seeds"], seeds);
        assert_eq!(config["listen"], format!("{own}:7443"));
        assert_eq!(config["api"], format!("{own}:6443"));
    }
}

#[test]
fn the_findings_of_the_doctor_are_printed_and_do_not_fail_the_installation() {
    let machine = Machine::new();
    let output = machine.run("sh new/install.sh --seeds n1");
    assert!(output.contains("kagero 1.0 doctor"), "{output}");
    let output = machine.run("sh new/install.sh --seeds n1 --no-doctor");
    assert!(!output.contains("doctor"), "{output}");
}

#[test]
fn a_joined_node_is_noticed_although_the_program_is_not_in_the_path() {
    let machine = Machine::new();
    let output = machine.run(
        "mkdir -p run/systemd/system bin; ln -s /bin/true bin/systemctl
        PATH=$PWD/bin:/usr/bin:/bin sh new/install.sh --seeds n1 --restart",
    );
    assert!(
        output.contains("joined after 1 s:\nkagero 1.0 status"),
        "{output}"
    );
}

#[test]
fn a_program_that_cannot_run_does_not_replace_the_installed_one() {
    let machine = Machine::new();
    machine.run("sh new/install.sh --seeds n1");
    machine.write("new/kagero", "\x7fELF\0(");
    let output = machine.try_run("sh new/install.sh --seeds n1");
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("use the archive for"));
    assert_eq!(machine.read("usr/local/bin/kagero").unwrap(), PROGRAM);
}

#[test]
fn upgrades_of_packages_neither_restart_the_node_nor_end_forwarding() {
    let machine = Machine::new();
    machine.run("sh new/install.sh --seeds n1");
    let sysctl = machine.read(SYSCTL_FILE).unwrap();
    assert!(sysctl.ends_with("\nnet.ipv4.ip_forward = 1\n"));
    // As needrestart reads the file.
    let restarts = machine.run(&format!(
        "perl -e 'do \"./{NEEDRESTART_FILE}\"; %r = %{{$nrconf{{override_rc}}}};
            print @r{{grep {{ \"kagero.service\" =~ $_ }} keys %r}}'"
    ));
    assert_eq!(restarts, "0");

    machine.run(
        "KAGERO=$PWD/usr/local/bin/kagero KAGERO_PACKAGES=$PWD \"$CHECKOUT/deploy/package.sh\"
        dpkg-deb --raw-extract *.deb package",
    );
    for file in [SYSCTL_FILE, NEEDRESTART_FILE] {
        assert_eq!(machine.read(&format!("package/{file}")), machine.read(file));
    }
    machine.write_script("postinst", machine.read("package/DEBIAN/postinst").unwrap());
    machine.run("mkdir -p run/systemd/system; systemctl() { echo $1 >>orders; }; . ./postinst");
    assert_eq!(
        machine.read("orders").unwrap(),
        "daemon-reload\nis-active\n"
    );
}

#[test]
fn a_file_is_on_the_disk_before_it_gets_its_name() {
    let machine = Machine::new();
    machine.write("new/kagero.service", "unit");
    machine.write("other", "another secret");
    let output = machine.run("sh new/install.sh --seeds n1 --secret other");
    for file in ["bin/kagero", "secret", "config.yaml", "kagero.service"] {
        assert!(
            output.contains(&format!("/{file}.new\ninstalled ")),
            "{output}"
        );
    }
}

#[test]
fn the_packages_hold_the_licences_and_leave_the_working_folder_as_it_is() {
    let machine = Machine::new();
    let modes = machine.run(
        "chmod +x new/kagero; umask 077
        KAGERO=$PWD/new/kagero KAGERO_PACKAGES=$PWD \"$CHECKOUT/deploy/package.sh\" >&2
        dpkg-deb --extract *.deb package
        mkdir -m 1777 tmp; cd tmp; tar xpzf ../*.tar.gz
        stat -c %a . kagero config.yaml ../package/etc/kagero",
    );
    assert_eq!(modes, "1777\n755\n644\n755\n");
    for file in [
        "tmp/kagero-licenses.txt",
        "package/usr/share/doc/kagero/copyright",
    ] {
        let text = machine.read(file).unwrap();
        assert!(text.starts_with(&fs::read_to_string("LICENSE").unwrap()));
        for part in [
            "Tokio Contributors",
            "Mozilla Public License",
            "/zstd/LICENSE",
        ] {
            assert!(text.contains(part), "{file} lacks {part}");
        }
    }
}

#[test]
fn a_broken_download_is_repeated_and_told_in_one_line() {
    let machine = Machine::new();
    let (whole, _) = machine.pack();
    let answers = vec![
        b"HTTP/1.1 429 Too Many Requests\r\n\r\n".to_vec(),
        b"HTTP/1.1 200 OK\r\n\r\nno archive".to_vec(),
        whole[..whole.len() / 2].to_vec(),
        whole,
    ];
    machine.boot("?signature=private", answers);
    let trouble = machine.read(TROUBLE_FILE).unwrap();
    assert!(trouble.starts_with("Attempt 3 "), "{trouble}");
    assert!(trouble.contains("curl: (18)"), "{trouble}");
    assert!(!trouble.contains("private"), "{trouble}");
    assert_eq!(trouble.lines().count(), 1);
}

#[test]
fn an_archive_with_another_checksum_is_not_installed() {
    let machine = Machine::new();
    let (right, sum) = machine.pack();
    machine.write("new/kagero", "#!/bin/sh\n");
    machine.boot(&format!("#sha256={sum}"), vec![machine.pack().0, right]);
    assert!(machine.read(TROUBLE_FILE).unwrap().contains("sha256sum"));
}

#[test]
fn a_worker_boots_with_its_token_and_tells_of_no_trouble() {
    let machine = Machine::new();
    machine.run("mv etc/kagero/secret etc/kagero/token");
    machine.boot("", vec![machine.pack().0]);
    assert!(machine.config()["token"].is_string());
    assert_eq!(machine.read(TROUBLE_FILE), None);
}
