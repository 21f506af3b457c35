"""Reads rustdoc's JSON of all crates of a release, and finds the paths by which a user names each item."""

import json
import sys
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any

FORMAT_VERSION = 61
Json = dict[str, Any]
# An item's kind and the path of its definition. Unlike rustdoc's ids, it is the same in all crates.
Key = tuple[str, str]
# Internal paths of 0.2.0, and where they are. A user of `kagero` reaches their types only through other types.
MOVED = {
    "kagero_apply::manifests::record::Folder": "kagero_apply::manifests::retired::Folder",
    "kagero_cluster::raft::peer::keeping::": "kagero_replica::raft::peer::durability::",
    "kagero_keeping::recovery::": "kagero_epochs::recovery::",
    "kagero_machine::": "kagero_local_pods::",
}


def moved(path: str) -> str:
    return next((new + path.removeprefix(old) for old, new in MOVED.items() if path.startswith(old)), path)


def tagged(value: Json | str) -> tuple[str, Any]:
    """The variant and the content of an enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def children(item: Json, ids: list[int]) -> list[Json]:
    return [item["index"][str(child)] for child in ids]


def is_public(item: Json) -> bool:
    return bool(item["visibility"] == "public")


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


class Release:
    def __init__(self, folder: Path) -> None:
        self.items: dict[Key, Json] = {}
        crates = sorted(file.stem for file in folder.glob("kagero*.json"))
        if "kagero" not in crates:
            sys.exit(f"{folder} has no kagero.json: see tests/released/README.md")
        for crate in crates:
            self.read(folder / f"{crate}.json")
        # The shortest path in `kagero`, or else in the crate that defines the item.
        self.paths: dict[Key, str] = {}
        for crate in crates:
            for path, key in self.exports(crate):
                if key in self.items and crate in ("kagero", key[1].split("::")[0]):
                    self.paths.setdefault(key, moved(path))

    def read(self, file: Path) -> None:
        with_id: list[Json] = []

        def collect(value: Json) -> Json:
            if "id" in value:
                with_id.append(value)
            return value

        crate = json.loads(file.read_text(), object_hook=collect)
        if crate["format_version"] != FORMAT_VERSION:
            sys.exit(f"{file} has format {crate['format_version']}: use Rust 1.100, or adapt this tool")
        for value in with_id:
            if summary := crate["paths"].get(str(value["id"])):
                value["key"] = (summary["kind"], "::".join(summary["path"]))
        for item in crate["index"].values():
            item["index"] = crate["index"]
            if "key" in item and item["crate_id"] == 0:
                self.items[item["key"]] = item

    def members(self, module: Key) -> list[tuple[str, Key]]:
        """The public names of a module."""
        parent = self.items[module]
        named, globbed = [], []
        for item in filter(is_public, children(parent, parent["inner"]["module"]["items"])):
            target = item["inner"].get("use", item)
            if target.get("is_glob"):
                globbed += self.members(target["key"])
            else:
                named.append((target["name"], target["key"]))
        return sorted({*named, *(member for member in globbed if member[0] not in dict(named))})

    def exports(self, crate: str) -> Iterator[tuple[str, Key]]:
        """All public paths of a crate, the shortest first."""
        modules = deque([(crate, ("module", crate))])
        while modules:
            path, module = modules.popleft()
            for name, key in self.members(module):
                yield f"{path}::{name}", key
                if key[0] == "module":
                    modules.append((f"{path}::{name}", key))
