"""Actions as data, and the script that plays a list of them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

SCRIPT_HEAD = "#!/usr/bin/env -S tests/operations/random/run"


@dataclass(frozen=True)
class Action:
    """One line of a script, such as `deploy cluster=default project=shop code=good`. `play.py` has the verbs."""

    verb: str
    words: dict[str, str]

    def __str__(self) -> str:
        return " ".join([self.verb, *(f"{key}={value}" for key, value in self.words.items())])


def parse(script: str) -> list[Action]:
    """Leaves out empty lines and comments."""
    lines = (line.partition("#")[0].split() for line in script.splitlines())
    return [Action(line[0], dict(word.split("=", 1) for word in line[1:])) for line in lines if line]


def render(actions: Sequence[Action], title: Iterable[str] = (), commands: Sequence[Sequence[str]] = ()) -> str:
    """A script that runs from the checkout. Under each action, comments show the commands that it has caused."""
    lines = [SCRIPT_HEAD, *(f"# {line}" for line in title)]
    for index in range(len(actions) + 1):
        caused = commands[index] if index < len(commands) else ()
        if index < len(actions):
            lines.append(str(actions[index]))
        elif caused:
            lines.append("# At the end, all faults stop.")
        lines += [f"    # {command}" for command in caused]
    return "\n".join(lines) + "\n"
