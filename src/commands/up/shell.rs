//! [`Shell`]: one connection to root's shell on a machine, so that `ssh` and `sudo` ask at most once.
//!
//! Scripts and files travel on standard input, in lockstep: the shell reads ahead, so nothing is sent until it has
//! answered. Each answer ends with a line that begins with a random mark.

use std::io::IsTerminal;
use std::process::Stdio;

use anyhow::{Context, bail, ensure};
use kagero_client::output::print_stderr;
use kagero_transport::entropy::Entropy;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

const SSH_OPTIONS: [&str; 5] = [
    "-T",
    "-C",
    "-oConnectTimeout=15",
    "-oServerAliveInterval=10",
    "-oServerAliveCountMax=3",
];

/// What [`Shell::pipe`] reads at once.
const PIECE_BYTES: usize = 256 << 10;
/// It tells its progress after so many bytes.
const PROGRESS_BYTES: u64 = 256 << 20;

pub struct Shell {
    destination: String,
    _ssh: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    mark: String,
    /// The machine's own address on which the connection has arrived; "" if `sshd` does not tell.
    pub arrival: String,
}

/// The connection has ended. Only a login shows the `last_words`, because later they may be part of a file with secrets.
#[derive(Debug, Default, thiserror::Error)]
#[error("the connection is lost. When the machine answers again, repeat the command")]
struct Lost {
    last_words: String,
}

/// The text as one word of a shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The command that has these words.
pub fn command_line(words: &[&str]) -> String {
    words
        .iter()
        .map(|it| quoted(it))
        .collect::<Vec<_>>()
        .join(" ")
}

impl Shell {
    pub async fn open(destination: &str) -> anyhow::Result<Self> {
        let mut ssh = Command::new("ssh");
        ssh.kill_on_drop(true)
            .args(SSH_OPTIONS)
            .args(["--", destination, "sh"]);
        let ssh = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut ssh = ssh.context("cannot start `ssh`: install OpenSSH's client")?;
        let mut shell = Self {
            destination: destination.to_owned(),
            input: ssh.stdin.take().expect("it is piped"),
            output: BufReader::new(ssh.stdout.take().expect("it is piped")),
            _ssh: ssh,
            mark: format!(
                "kagero-{:x}",
                u128::from_ne_bytes(Entropy::from_system().bytes())
            ),
            arrival: String::new(),
        };
        // With a locale that the machine lacks, bash would begin each answer with a warning.
        let greeting = shell
            .ask(r#"exec 2>&1; export LC_ALL=C; echo; echo "$(id -u) ${SSH_CONNECTION:-}""#)
            .await;
        let (greeting, _) = match greeting {
            Ok(answer) => answer,
            Err(Lost { last_words }) if last_words.is_empty() => bail!(
                "cannot log in; ssh's message is above. Check that the machine is on, and that `ssh {destination}` works"
            ),
            Err(Lost { last_words }) => bail!("cannot log in; the machine says: {last_words}"),
        };
        // A login script may have printed the earlier lines.
        let words: Vec<_> = greeting
            .lines()
            .last()
            .unwrap_or_default()
            .split(' ')
            .collect();
        words
            .get(3)
            .copied()
            .unwrap_or_default()
            .clone_into(&mut shell.arrival);
        if words[0] != "0" {
            shell.become_root().await?;
        }
        shell.require(include_str!("stage.sh")).await?;
        Ok(shell)
    }

    /// Runs a script, and returns what it has printed. Arguments are visible to the machine's users; secrets go by [`Self::put`].
    pub async fn run(&mut self, script: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let arguments: Vec<_> = arguments.iter().map(|it| quoted(it)).collect();
        self.require(&format!(
            "sh -ec {} sh {} </dev/null",
            quoted(script),
            arguments.join(" ")
        ))
        .await
    }

    /// Like [`Self::run`]. It first waits for such a script of a run whose connection has broken.
    pub async fn change(&mut self, script: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let locked =
            "flock -w 300 9 || { echo 'another `kagero up` is changing this machine'; exit 1; }";
        // The script goes on without a reader.
        let script = format!(
            "exec 9>/run/kagero-up.lock; {locked}\n(\n{script}\n) >log 2>&1 9>&- & wait $! || {{ cat log; exit 1; }}"
        );
        self.run(&script, arguments).await
    }

    /// The text of a file; `None` if there is none.
    pub async fn read(&mut self, path: &str) -> anyhow::Result<Option<String>> {
        let text = self
            .run(r#"[ ! -e "$1" ] || { printf +; cat "$1"; }"#, &[path])
            .await?;
        ensure!(
            text.is_empty() || text.starts_with('+'),
            "its shell prints a text of its own: try `sh -c true` there"
        );
        Ok(text.strip_prefix('+').map(str::to_owned))
    }

    /// Writes a file into the scripts' folder, which only root can enter.
    pub async fn put(&mut self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let (length, mark) = (content.len(), self.mark.clone());
        // Through `cat`, a full disk leaves no rest for the shell to run.
        let receive = format!(
            "head -c {length} | {{ cat >{} || {{ cat >/dev/null; false; }}; }}",
            quoted(name)
        );
        self.send(
            format!("printf '\\n{mark} 0\\n'; {receive}; printf '\\n{mark} %s\\n' $?\n").as_bytes(),
        )
        .await?;
        self.answer().await?;
        self.send(content).await?;
        let (text, code) = self.answer().await?;
        ensure!(
            code == "0",
            "cannot store {name} in /usr/local: {}",
            text.trim()
        );
        Ok(())
    }

    /// Gives the output of `send` here to `receive` on `target`, in pieces that each begin with their length. The last is
    /// empty. After a failure, neither connection can be used.
    pub async fn pipe(
        &mut self,
        send: &str,
        target: &mut Self,
        receive: &str,
    ) -> anyhow::Result<()> {
        // The shell must not outlive a failed receiver, or it would run the rest of the data.
        let mark = target.mark.clone();
        let start =
            format!("printf '\\n{mark} 0\\n'; {receive} || exit; printf '\\n{mark} 0\\n'\n");
        target.send(start.as_bytes()).await?;
        target.answer().await?;
        let end = format!("\n{} end\n", self.mark);
        let start = format!(
            "{send} </dev/null 2>error; sent=$?; printf %s {}\n",
            quoted(&end)
        );
        self.send(start.as_bytes()).await?;
        let (mut held, mut sent) = (Vec::new(), 0);
        let mut is_taken = true;
        while is_taken && !held.ends_with(end.as_bytes()) {
            held.reserve(PIECE_BYTES);
            if !matches!(self.output.read_buf(&mut held).await, Ok(1..)) {
                return Err(Lost::default()).context(self.destination.clone());
            }
            // The last bytes may be the end mark, or its beginning.
            let length = held.len().saturating_sub(end.len());
            if length > 0 {
                is_taken = target.send_piece(&held[..length]).await;
                held.drain(..length);
            }
            let before = sent;
            sent += length as u64;
            if sent / PROGRESS_BYTES > before / PROGRESS_BYTES {
                print_stderr(format_args!("sent {} MiB, compressed", sent >> 20));
            }
        }
        if is_taken {
            let result = self.require(r#"cat error; [ "$sent" = 0 ]"#).await;
            result.context(self.destination.clone())?;
            is_taken = target.send_piece(&[]).await;
        }
        let why = match target.answer().await {
            Ok((_, code)) if is_taken && code == "0" => return Ok(()),
            Ok((text, _)) | Err(Lost { last_words: text }) => text,
        };
        let why = why.trim().trim_start_matches("error: ");
        ensure!(why.is_empty(), "{}: {why}", target.destination);
        Err(Lost::default()).context(target.destination.clone())
    }

    /// False if the connection has ended.
    async fn send_piece(&mut self, piece: &[u8]) -> bool {
        let length = u32::try_from(piece.len()).expect("a piece is one read");
        let framed = [&length.to_be_bytes()[..], piece].concat();
        self.input.write_all(&framed).await.is_ok()
    }

    async fn become_root(&mut self) -> anyhow::Result<()> {
        let mark = self.mark.clone();
        let (prompt, start) = (
            format!("\n{mark} password\n"),
            format!("printf '\\n{mark} root\\n'; exec sh"),
        );
        self.send(
            format!(
                "sudo -S -p {} sh -c {}; printf '\\n{mark} refused\\n'; exit\n",
                quoted(&prompt),
                quoted(&start)
            )
            .as_bytes(),
        )
        .await?;
        loop {
            let (text, word) = self.answer().await?;
            match word.as_str() {
                "root" => return Ok(()),
                "password" => {
                    let password = ask_password(&self.destination)?;
                    self.send(password.as_bytes()).await?;
                }
                _ => bail!(
                    "cannot become root: {}. Log in as root, or as a user who may use sudo",
                    text.trim()
                ),
            }
        }
    }

    async fn require(&mut self, command: &str) -> anyhow::Result<String> {
        let (text, code) = self.ask(command).await?;
        ensure!(code == "0", "{}", text.trim());
        Ok(text)
    }

    async fn ask(&mut self, command: &str) -> Result<(String, String), Lost> {
        self.send(format!("{command}\nprintf '\\n{} %s\\n' $?\n", self.mark).as_bytes())
            .await?;
        self.answer().await
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), Lost> {
        if self.input.write_all(bytes).await.is_ok() {
            return Ok(());
        }
        // The machine may have said why it has hung up.
        Err(self.answer().await.err().unwrap_or_default())
    }

    /// The output up to the next mark, and the word after that.
    async fn answer(&mut self) -> Result<(String, String), Lost> {
        let mut text = String::new();
        loop {
            let mut line = Vec::new();
            if !matches!(self.output.read_until(b'\n', &mut line).await, Ok(1..)) {
                let last_words = text.trim().replace(char::is_control, " ");
                return Err(Lost { last_words });
            }
            let line = String::from_utf8_lossy(&line);
            if let Some(word) = line.strip_prefix(&self.mark) {
                // This line break precedes each mark.
                text.pop();
                return Ok((text, word.trim().to_owned()));
            }
            text += &line;
        }
    }
}

/// One line from the terminal, with its line break.
fn ask_password(destination: &str) -> anyhow::Result<String> {
    ensure!(
        std::io::stdin().is_terminal(),
        "sudo wants a password, and there is no terminal. Use one, or log in as root"
    );
    print_stderr(format_args!("{destination}: the password for sudo:"));
    // The shell turns the echo on again after Ctrl-C, too.
    let script = r#"trap 'stty echo' EXIT; trap 'exit 1' INT; stty -echo && IFS= read -r line && printf '%s\n' "$line""#;
    let mut reader = std::process::Command::new("sh");
    let output = reader
        .args(["-c", script])
        .stdin(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "no password for sudo was given");
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_text_stays_text() {
        let text = "it's $(false) `false` \\ \"\n*";
        let script = format!("printf %s {}", quoted(text));
        let output = std::process::Command::new("sh")
            .args(["-c", &script])
            .output()
            .unwrap();
        assert_eq!(output.stdout, text.as_bytes());
    }
}
