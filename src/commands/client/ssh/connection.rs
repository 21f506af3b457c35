//! [`Connection`]: the `ssh` that runs in the background for one machine, and forwards a socket file to its API.
//!
//! The file is in a folder that only this user can enter. Whether it accepts connections is all the state there is, so
//! nothing is left to fix after a crash or a reboot.

use std::ffi::OsString;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, IsTerminal};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use kagero_transport::task::spawn;
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::{NO_SSH, Server};
use crate::client::roster::cache_path;
use crate::wait::{Deadline, Wait, not_yet};

/// How long `ssh` and the relay stay without work. A pause between two commands then costs no new login.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(600);
/// A connection that died without a word, as when a laptop sleeps, ends within this time. See `LOGIN_OPTIONS`.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(16);
/// The command line precedes the user's configuration, whose own forwardings must not be taken from the user's own `ssh`.
const LOGIN_OPTIONS: [&str; 9] = [
    "-NTax",
    "-oControlMaster=yes",
    "-oClearAllForwardings=yes",
    "-oPermitLocalCommand=no",
    "-oStreamLocalBindMask=0177",
    "-oLogLevel=INFO",
    "-oConnectTimeout=15",
    "-oServerAliveInterval=4",
    "-oServerAliveCountMax=3",
];
/// The pause after a failed login. Clients retry several times a second, and a server may ban who does that.
const LOGIN_PAUSE: Duration = Duration::from_secs(10);
/// How long the machine may take to allow or forbid forwarding. It needs one round trip.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How `ssh` logs the reason code 1 of RFC 4254, section 5.1. It has no other way to tell it.
const FORBIDDEN: &str = "open failed: administratively prohibited";
/// A socket's path has at most 103 bytes on macOS, and `ssh` adds 17 to it while it starts.
const PATH_BYTES_MAX: usize = 103 - 17;
/// The end of the log has the cause.
const LOG_LINES_SHOWN_MAX: usize = 3;

/// Whether `ssh` may ask the user for a passphrase, a password or a host's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    Asking,
    Quiet,
}

impl Manner {
    pub(super) fn of_this_process() -> Self {
        if File::open("/dev/tty").is_ok() || std::env::var_os("SSH_ASKPASS").is_some() {
            Self::Asking
        } else {
            Self::Quiet
        }
    }

    fn time_limit(self) -> Duration {
        Duration::from_secs(match self {
            Self::Asking => 600,
            Self::Quiet => 40,
        })
    }
}

pub(super) struct Connection {
    pub(super) destination: String,
    api: String,
    socket: PathBuf,
    /// The last failure to log in. Locked during a login.
    failure: Mutex<Option<(Instant, String)>>,
}

impl Connection {
    /// `None` for a direct server. Starts nothing.
    pub(super) fn to(server: &Server) -> anyhow::Result<Option<Rc<Self>>> {
        let Some(destination) = server.ssh.clone() else {
            return Ok(None);
        };
        let socket = cache_path("ssh", (&destination, &server.api));
        Ok(Some(Rc::new(Self {
            socket: socket.context("there is no home folder for ssh's sockets: set HOME")?,
            destination,
            api: server.api.clone(),
            failure: Mutex::new(None),
        })))
    }

    pub(super) async fn is_open(&self) -> bool {
        UnixStream::connect(&self.socket).await.is_ok()
    }

    /// A stream to the API. It ends without a byte if no node listens there.
    pub(super) async fn connect(self: &Rc<Self>) -> io::Result<UnixStream> {
        if let Ok(stream) = UnixStream::connect(&self.socket).await {
            return Ok(stream);
        }
        self.open(Manner::Quiet).await?;
        UnixStream::connect(&self.socket).await
    }

    /// Logs in, in a task of its own: a slow login must outlast the request that began it.
    pub(super) async fn open(self: &Rc<Self>, manner: Manner) -> io::Result<()> {
        let this = self.clone();
        let login = spawn(async move {
            let mut failure = this.failure.lock().await;
            failure.take_if(|(time, _)| manner == Manner::Asking || time.elapsed() >= LOGIN_PAUSE);
            if failure.is_none()
                && let Err(error) = this.open_alone(manner).await
            {
                *failure = Some((Instant::now(), format!("{error:#}")));
            }
            match &*failure {
                Some((_, message)) => Err(io::Error::other(message.clone())),
                None => Ok(()),
            }
        });
        login.await?
    }

    /// Of several commands that start at once, one logs in, and the others use its connection.
    async fn open_alone(&self, manner: Manner) -> anyhow::Result<()> {
        let log = self.open_log()?;
        let wait = Wait::new(Deadline::after(manner.time_limit()));
        let lock = wait.until(async || match log.try_lock() {
            Err(TryLockError::WouldBlock) => not_yet(format_args!(
                "another command is logging in to {}",
                self.destination
            )),
            outcome => Ok(outcome?),
        });
        lock.await?;
        if self.is_open().await {
            return Ok(());
        }
        log.set_len(0)?;
        for stale in [self.socket.clone(), self.control_socket()] {
            match fs::remove_file(&stale) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                outcome => outcome.with_context(|| stale.display().to_string())?,
            }
        }
        self.log_in(manner).await?;
        let forwarding = self.forward().await;
        if forwarding.is_err() {
            // The connection would keep the settings that sshd had at its start.
            self.tell(["exit".into()]).await?;
        }
        forwarding
    }

    /// The log is the lock, too.
    fn open_log(&self) -> anyhow::Result<File> {
        let folder = self.socket.parent().expect("the socket is in a folder");
        ensure!(
            self.control_socket().as_os_str().len() <= PATH_BYTES_MAX,
            "the path {} is too long for ssh's sockets: set XDG_CACHE_HOME to a shorter one",
            folder.display()
        );
        let open = || {
            kagero_durable::create_folders(folder, 0o700)?;
            fs::set_permissions(folder, Permissions::from_mode(0o700))?;
            File::options().create(true).append(true).open(self.log())
        };
        open().with_context(|| format!("preparing {} for ssh's sockets", folder.display()))
    }

    /// `ssh` goes into the background when it has logged in.
    async fn log_in(&self, manner: Manner) -> anyhow::Result<()> {
        let destination = &self.destination;
        let mut ssh = self.command();
        ssh.args(LOGIN_OPTIONS)
            .arg(format!("-oControlPersist={}", IDLE_TIME.as_secs()))
            .arg("-E")
            .arg(self.log())
            .stdout(Stdio::null());
        // Whoever reads a pipe would wait for the end of an `ssh` that holds it.
        if manner == Manner::Quiet || !io::stderr().is_terminal() {
            ssh.stderr(Stdio::null());
        }
        if manner == Manner::Quiet {
            // A jump host's `ssh` gets the variables, but not the option.
            ssh.arg("-oBatchMode=yes")
                .envs([("SSH_ASKPASS", "false"), ("SSH_ASKPASS_REQUIRE", "force")])
                .process_group(0);
        }
        let status = timeout(manner.time_limit(), ssh.args(["--", destination]).status()).await;
        let status =
            status.map_err(|_| anyhow!("`ssh {destination}` does not finish its login"))?;
        if status.context(NO_SSH)?.success() {
            return Ok(());
        }
        let log = self.read_log()?;
        let lines: Vec<_> = log.lines().map(|it| it.trim_end_matches('.')).collect();
        let cause = lines[lines.len().saturating_sub(LOG_LINES_SHOWN_MAX)..].join("; ");
        let passphrase = match manner {
            Manner::Asking => "",
            Manner::Quiet => " without asking: `ssh-add` keeps a key's passphrase",
        };
        bail!(
            "cannot log in to {destination}: {cause}. Check that the machine is on, and that `ssh {destination}` works{passphrase}"
        )
    }

    /// Makes the socket, and tries it.
    async fn forward(&self) -> anyhow::Result<()> {
        let mut rule = OsString::from("-L[");
        rule.extend([self.socket.as_os_str(), "]:".as_ref(), self.api.as_ref()]);
        self.tell(["forward".into(), rule]).await?;
        let mut stream = UnixStream::connect(&self.socket).await?;
        let trial = async {
            stream.shutdown().await?;
            copy(&mut stream, &mut sink()).await
        };
        // However the stream ends, only the log tells why.
        let _ = timeout(TRIAL_TIMEOUT, trial).await;
        ensure!(
            !self.read_log()?.contains(FORBIDDEN),
            "the sshd of {} forbids forwarding to {}. Set `AllowTcpForwarding local` in its sshd_config, and see that neither `PermitOpen` nor the key's options in authorized_keys forbid it. Or open that port to this computer, and run `kagero up`",
            self.destination,
            self.api
        );
        Ok(())
    }

    /// Gives an order to the `ssh` in the background.
    async fn tell(&self, order: impl IntoIterator<Item = OsString>) -> anyhow::Result<()> {
        let mut ssh = self.command();
        ssh.args(["-F", "/dev/null", "-O"]).args(order);
        let output = ssh.args(["--", &self.destination]).output().await;
        let output = output.context(NO_SSH)?;
        ensure!(
            output.status.success(),
            "the connection to {} does not forward: {} {}",
            self.destination,
            String::from_utf8_lossy(&output.stderr).trim(),
            self.read_log()?.trim()
        );
        Ok(())
    }

    fn command(&self) -> Command {
        let control_socket = self.control_socket().to_string_lossy().replace('%', "%%");
        let mut ssh = Command::new("ssh");
        ssh.args(["-S", &control_socket])
            .stdin(Stdio::null())
            .kill_on_drop(true);
        ssh
    }

    fn control_socket(&self) -> PathBuf {
        self.socket.with_extension("c")
    }

    fn log(&self) -> PathBuf {
        self.socket.with_extension("log")
    }

    fn read_log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.log())?).into_owned())
    }
}
