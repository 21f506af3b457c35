"""The user's computer, which runs the public commands and keeps a transcript."""

import json
import os
import re
import shlex
import signal
import subprocess
import textwrap
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from model import Cluster

# For a command that only reads.
QUESTION_SECONDS = 20
# How long a command may take to end after Ctrl-C.
INTERRUPT_SECONDS = 20
BEGAN = time.monotonic()


def log(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}", flush=True)


def within(seconds: float, condition: Callable[[], object]) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(1)
    return True


@dataclass
class Result:
    line: str
    # None after Ctrl-C.
    code: int | None
    output: str
    errors: str

    @property
    def text(self) -> str:
        return self.output + self.errors

    def json(self) -> Any:
        """None if the command has printed nothing."""
        return json.loads(self.output) if self.output.strip() else None

    def __str__(self) -> str:
        end = "does not end" if self.code is None else f"exits with {self.code}"
        return f"`{self.line}` {end}: {' '.join(self.text.split())[-600:]}"


class Laptop:
    def __init__(self, files: Path) -> None:
        self.files, self.home = files, files / "laptop"
        self.home.mkdir()
        path = f"{files / 'laptop-bin'}:{os.environ['PATH']}"
        self.environment = {"HOME": str(self.home), "PATH": path, "TMPDIR": os.environ["TMPDIR"]}
        # The commands of the present action that may have changed something.
        self.commands: list[str] = []
        self.release = "tested"
        self.install("tested")

    def install(self, release: str) -> None:
        program = self.files / "laptop-bin/kagero"
        program.unlink(missing_ok=True)
        program.symlink_to(os.environ[{"tested": "KAGERO", "last": "OLD_KAGERO"}[release]])
        self.release = release

    def folder(self, cluster: Cluster, project: str) -> Path:
        folder = self.home / cluster.name / project
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    def current_context(self) -> str | None:
        path = self.home / ".kube/config"
        found = path.exists() and re.search(r'current-context"?: "?([\w.-]+)', path.read_text())
        return found[1] if found else None

    def use_context(self, cluster: Cluster) -> None:
        if self.current_context() != cluster.context:
            result = self.run(["kubectl", "config", "use-context", cluster.context], QUESTION_SECONDS)
            assert result.code == 0, result

    def has(self, *command: str) -> bool:
        return self.ask("kagero", *command, "--help").code == 0

    def note(self, event: str) -> None:
        log(f"({event})")
        self.commands.append(f"({event})")

    def run(self, words: list[str], seconds: float, folder: Path | None = None) -> Result:
        """Runs a command that may change something. After `seconds`, the user presses Ctrl-C."""
        line = self.line(words)
        shown = f"cd {folder.relative_to(self.home)} && {line}" if folder else line
        log(f"$ {shown}")
        result = self.execute(words, seconds, folder, subprocess.STDOUT)
        print(textwrap.indent(result.text, " " * 10), end="")
        end = "Ctrl-C" if result.code is None else f"exit code {result.code}"
        log(end)
        self.commands.append(shown if result.code == 0 else f"{shown}  ({end})")
        return result

    def ask(self, *words: str, folder: Path | None = None) -> Result:
        """Runs a command that only reads."""
        return self.execute(list(words), QUESTION_SECONDS, folder, subprocess.PIPE)

    def ask_cluster(self, cluster: Cluster, *words: str) -> Result:
        return self.ask(*words, "--context", cluster.context)

    def line(self, words: list[str]) -> str:
        return shlex.join(words).replace(str(self.files), "")

    def execute(self, words: list[str], seconds: float, folder: Path | None, stderr: int) -> Result:
        with subprocess.Popen(
            words,
            cwd=folder or self.home,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=stderr,
            errors="replace",
            process_group=0,
        ) as process:
            for end, patience in ((None, seconds), (signal.SIGINT, INTERRUPT_SECONDS), (signal.SIGKILL, None)):
                if end:
                    os.killpg(process.pid, end)
                try:
                    output, errors = process.communicate(timeout=patience)
                    break
                except subprocess.TimeoutExpired:
                    continue
        code = None if end and process.returncode else process.returncode
        return Result(self.line(words), code, output, errors or "")
