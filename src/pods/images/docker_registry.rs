//! Runs a real image registry (Debian's `docker-registry`) on loopback, for the tests and the benchmark.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// A running registry that starts empty. Dropping this value stops the registry and deletes its storage.
pub struct DockerRegistry {
    process: Child,
    /// `127.0.0.1:PORT`.
    pub address: String,
    _storage: TempDir,
}

impl DockerRegistry {
    pub fn start() -> Self {
        Self::start_with_settings("")
    }

    /// Starts a registry. `settings` is appended to its one-line YAML configuration, so it must begin with a comma, as
    /// in `, auth: {…}`.
    pub fn start_with_settings(settings: &str) -> Self {
        let storage = TempDir::new().expect("cannot create a temporary directory");
        let root_directory = storage.path().display();
        let config = storage.path().join("config.yml");
        let config_text = format!(
            "{{version: 0.1, log: {{level: info, formatter: json}}, http: {{addr: '127.0.0.1:0'}}, \
             storage: {{filesystem: {{rootdirectory: '{root_directory}'}}}}{settings}}}"
        );
        std::fs::write(&config, config_text).expect("cannot write the registry's configuration");
        let mut process = Command::new("docker-registry")
            .arg("serve")
            .arg(&config)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("docker-registry does not start: apt-get install docker-registry");
        let mut log = BufReader::new(process.stderr.take().expect("stderr is piped"));
        let address = loop {
            let mut line = String::new();
            let bytes_read = log.read_line(&mut line).expect("the log is UTF-8");
            assert!(bytes_read > 0, "docker-registry exited before it listened");
            if let Some((_, rest)) = line.split_once("listening on ") {
                break rest
                    .split(['"', ' ', '\n'])
                    .next()
                    .unwrap_or(rest)
                    .to_owned();
            }
        };
        #[expect(
            clippy::disallowed_methods,
            reason = "a thread must read the log, or the registry blocks when the pipe is full"
        )]
        std::thread::spawn(move || std::io::copy(&mut log, &mut std::io::sink()));
        Self {
            process,
            address,
            _storage: storage,
        }
    }
}

impl Drop for DockerRegistry {
    fn drop(&mut self) {
        let exit_status = self.process.kill().and_then(|()| self.process.wait());
        exit_status.expect("cannot kill docker-registry");
    }
}
