"""Writes rustdoc's types as Rust. Paths stand in «», so that they can be shortened when all are known."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from rustdoc import Json, Key, Release, tagged

# rustdoc names a foreign item by its definition, which may be in a private module. All rules apply, in order.
PUBLIC_PATHS = [
    (r"^(core|alloc)::", "std::"),
    (r"^(std::(?!os|sync::(?:atomic|mpsc))\w+)::.*::", r"\1::"),
    (r"^(clap|futures|procfs|rand|serde)_(builder|core|util)::", r"\1::"),
    (r"^futures::abortable::", "futures::future::"),
    (r"^actix_web::service::", "actix_web::dev::"),
    (r"^(actix_web|hyper|k8s_openapi)(::(app|error|_\w+))+::", r"\1::"),
    (r"^archery::.*::ArcK", "imbl::shared_ptr::DefaultSharedPtr"),
    (r"^imbl::ord::map::", "imbl::"),
    (r"^rustix::backend::io::errno::", "rustix::io::"),
    (r"^tokio::runtime::task::", "tokio::task::"),
    (r"^tokio::sync::(mutex|semaphore)::", "tokio::sync::"),
    (r"^k8s_openapi::v1_\d+::(.*)::\w+::", r"k8s_openapi::\1::"),
    (r"^(actix|bytes|clap|clap_complete|http|http_body_util|instant_acme|jiff|prometheus|serde_json)::.*::", r"\1::"),
    (r"^(tokio::(?:io|net|runtime|time|task|sync::mpsc)|rand::rngs|actix_http::body|hyper_util::rt)::.*::", r"\1::"),
    (r"^jiff::TimeZone", "jiff::tz::TimeZone"),
]


def commas(parts: Iterable[str]) -> str:
    return ", ".join(parts)


def angled(parts: list[str]) -> str:
    return f"<{commas(parts)}>" if parts else ""


@dataclass
class Syntax:
    release: Release
    self_type: str = "Self"
    # What to write for a lifetime that the source leaves out.
    elided: str = "'_"
    # The release's own items that were written. One without a public path is written as `_`.
    seen: list[Key] = field(default_factory=list)

    def unnameable(self) -> list[Key]:
        return [key for key in self.seen if key not in self.release.paths]

    def path(self, path: Json, bindings: Iterable[str] = ()) -> str:
        key = path["key"]
        name = key[1]
        if name.startswith("kagero"):
            self.seen.append(key)
            if key not in self.release.paths:
                return "_"
            name = self.release.paths[key]
        for pattern, public in PUBLIC_PATHS:
            name = re.sub(pattern, public, name)
        kind, args = tagged(path["args"] or {"angle_bracketed": {"args": [], "constraints": []}})
        if kind == "parenthesized":
            return f"«{name}»{self.callable(args['inputs'], args['output'])}"
        parts = [self.type(arg) for arg in args["args"]]
        for constraint in args["constraints"]:
            kind, value = tagged(constraint["binding"])
            text = f" = {self.type(value)}" if kind == "equality" else f": {self.bounds(value)}"
            parts.append(constraint["name"] + text)
        return f"«{name}»{angled([*parts, *bindings])}"

    def callable(self, inputs: list[Json], output: Json | None) -> str:
        inner = replace(self, elided="'_")
        return f"({commas(map(inner.type, inputs))}){inner.output(output)}"

    def output(self, output: Json | None) -> str:
        return f" -> {self.type(output)}" if output else ""

    def lifetime(self, name: str | None) -> str:
        return name if name and name != "'_" else self.elided

    def binder(self, value: Json) -> str:
        names = [param["name"] for param in value["generic_params"]]
        return f"for{angled(names)} " if names else ""

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(map(self.type, bounds))

    def type(self, tree: Json) -> str:
        """A type, a generic argument or a bound."""
        kind, value = tagged(tree)
        match kind:
            case "type":
                return self.type(value)
            case "const":
                return str(value["expr"])
            case "lifetime" | "outlives":
                return self.lifetime(value)
            case "primitive" | "generic" | "param":
                return {"never": "!", "Self": self.self_type}.get(value, str(value))
            case "resolved_path":
                return self.path(value)
            case "tuple":
                return f"({commas(map(self.type, value))}{',' * (len(value) == 1)})"
            case "slice":
                return f"[{self.type(value)}]"
            case "array":
                return f"[{self.type(value['type'])}; {value['len']}]"
            case "borrowed_ref":
                target = self.type(value["type"])
                lifetime = f"{self.lifetime(value['lifetime'])} ".removeprefix("'_ ")
                return f"&{lifetime}{'mut ' * value['is_mutable']}" + (f"({target})" if " + " in target else target)
            case "function_pointer":
                inputs = [argument for _, argument in value["sig"]["inputs"]]
                return f"{self.binder(value)}fn{self.callable(inputs, value['sig']['output'])}"
            case "trait_bound":
                maybe = "?" if value.get("modifier") == "maybe" else ""
                return self.binder(value) + maybe + self.path(value["trait"])
            case "use":
                return f"use<{commas(map(self.type, value))}>"
            case "impl_trait":
                return f"impl {self.bounds(value)}"
            case "dyn_trait":
                lifetime_bound = [{"outlives": value["lifetime"]}] if value["lifetime"] else []
                return f"dyn {self.bounds([{'trait_bound': trait} for trait in value['traits']] + lifetime_bound)}"
            case "qualified_path":
                return f"<{self.type(value['self_type'])} as {self.path(value['trait'])}>::{value['name']}"
        raise ValueError(f"teach syntax.py to write a {kind}")

    def generics(self, *scopes: Json) -> tuple[list[str], list[str], list[str]]:
        """The parameters, the arguments that pass them on (without lifetimes), and the predicates."""
        lifetimes, params, arguments, predicates = [], [], [], []
        for scope in scopes:
            for param in scope["params"]:
                name, (kind, value) = param["name"], tagged(param["kind"])
                if kind == "lifetime":
                    lifetimes.append(name)
                    predicates += [f"{name}: {other}" for other in value["outlives"]]
                elif not value.get("is_synthetic"):
                    arguments.append(name)
                    params.append(f"const {name}: {self.type(value['type'])}" if kind == "const" else name)
                    if value.get("bounds"):
                        predicates.append(f"{name}: {self.bounds(value['bounds'])}")
            for kind, value in map(tagged, scope["where_predicates"]):
                if kind == "lifetime_predicate":
                    predicates += [f"{value['lifetime']}: {other}" for other in value["outlives"]]
                else:
                    predicates.append(f"{self.binder(value)}{self.type(value['type'])}: {self.bounds(value['bounds'])}")
        return lifetimes + params, arguments, predicates
