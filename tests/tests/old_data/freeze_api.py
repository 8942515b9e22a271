#!/usr/bin/env python3
"""Prints an API table for `programs.rs`, without the lines that the tables of other releases have.

`cargo xtask fixtures api` passes the table's path, and then the rustdoc JSON of each crate.
"""

import json
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]
KEYWORDS = {"type", "match", "ref", "in"}
# The types of other crates that the table names, by the path of their definition. The rest is left to inference.
FOREIGN_TYPES = {
    "alloc::boxed::Box": "Box",
    "alloc::collections::btree::map::BTreeMap": "std::collections::BTreeMap",
    "alloc::collections::btree::set::BTreeSet": "std::collections::BTreeSet",
    "alloc::string::String": "String",
    "alloc::sync::Arc": "std::sync::Arc",
    "alloc::vec::Vec": "Vec",
    "bytes::bytes::Bytes": "bytes::Bytes",
    "core::option::Option": "Option",
    "core::result::Result": "Result",
    "core::time::Duration": "std::time::Duration",
    "std::io::error::Result": "std::io::Result",
    "std::path::Path": "std::path::Path",
    "std::path::PathBuf": "std::path::PathBuf",
}
# `programs.rs` imports these.
TRAITS = {"Clone", "Copy", "Debug", "Default", "Display", "Eq", "Error", "From", "FromStr", "Hash", "Ord", "PartialEq"}
TRAITS |= {"PartialOrd", "Serialize", "TryFrom"}


def public_items(crate: Json, internal: dict[str, tuple[Json, Json]]) -> Iterator[tuple[str, Json, Json | None]]:
    """Every public path, shortest first, with its crate and item if this crate or an `internal` one defines it."""
    root = crate["index"][str(crate["root"])]
    queue = deque([(root["name"], crate, root)])
    while queue:
        path, crate, item = queue.popleft()
        # The injected bugs are for the project's own tests.
        if path == "logstore::plant":
            continue
        yield path, crate, item
        numbers = item["inner"].get("module", {}).get("items", []) if item else []
        for child in (crate["index"][str(number)] for number in numbers):
            use = child["inner"].get("use")
            is_hidden = "doc(hidden)" in str(child["attrs"]) and (path, child["name"]) != ("chat_wire", "latest")
            if child["visibility"] == "public" and not is_hidden and not (use and use["is_glob"]):
                named = use or child
                local = (crate, crate["index"].get(str(named["id"])))
                owner, target = internal.get(definition(crate, named["id"]), local)
                queue.append((f"{path}::{named['name']}", owner, target))


def definition(crate: Json, number: int) -> str:
    """The path at which an item is defined, which identifies it across crates."""
    return "::".join(crate["paths"].get(str(number), {}).get("path", []))


def is_generic(inner: Json) -> bool:
    """Whether an item has a named type parameter, which the table cannot fill in."""
    kinds = (it["kind"] for it in inner["generics"]["params"])
    return any("lifetime" not in kind and not kind.get("type", {}).get("is_synthetic") for kind in kinds)


@dataclass
class Table:
    """Writes the lines of one crate."""

    crate: Json
    # The public path of each type, by its definition.
    names: dict[str, str]

    def items(self, numbers: list[int]) -> list[Json]:
        return [self.crate["index"][str(number)] for number in numbers]

    def arguments(self, path: Json) -> str:
        listed = (path["args"] or {}).get("angle_bracketed", {}).get("args", [])
        types = ["'_" if "lifetime" in it else self.type(it.get("type", {})) for it in listed]
        return f"<{', '.join(types)}>" if types else ""

    def type(self, kind: Json) -> str:
        """A type as Rust code, with `_` for each part that cannot be named."""
        match kind:
            case {"primitive": str(name)}:
                return name
            case {"generic": "Self"}:
                return "T"
            case {"borrowed_ref": it}:
                return "&" + "mut " * bool(it["is_mutable"]) + self.type(it["type"])
            case {"slice": it}:
                return f"[{self.type(it)}]"
            case {"array": it}:
                return f"[{self.type(it['type'])}; {it['len'] if it['len'].isdigit() else '_'}]"
            case {"tuple": parts}:
                return f"({''.join(self.type(it) + ',' for it in parts)})"
            case {"resolved_path": it} if definition(self.crate, it["id"]) in self.names:
                return self.names[definition(self.crate, it["id"])] + self.arguments(it)
        return "_"

    def call(self, owner: str, name: str, function: Json) -> Iterator[str]:
        inputs = []
        for _, kind in function["sig"]["inputs"]:
            match kind:
                case {"impl_trait": [{"trait_bound": {"trait": {"path": "Into"} as to}}]} if self.arguments(to) != "<_>":
                    inputs.append(self.arguments(to)[1:-1])
                case _ if "impl_trait" not in str(kind):
                    inputs.append(self.type(kind))
        if is_generic(function) or len(inputs) < len(function["sig"]["inputs"]):
            return
        wait = " await" * function["header"]["is_async"]
        output = self.type(function["sig"]["output"] or {"tuple": []})
        yield f"call!{{ {owner}, {name}({', '.join(inputs)}){wait} -> {output} }}"

    def member(self, owner: str, name: str, inner: Json) -> Iterator[str]:
        """The line for a function or a constant of a module or a type."""
        if "function" in inner:
            yield from self.call(owner, name, inner["function"])
        elif constant := inner.get("constant") or inner.get("assoc_const"):
            yield f"constant!{{ {owner}, {name}: {self.type(constant['type'])} }}"

    def fields(self, shape: Json | str) -> str | None:
        """The fields of a struct or a variant as `{ name: Type }`, or None if one is private."""
        if isinstance(shape, str):
            return "{}"
        named = shape.get("plain") or shape.get("struct")
        fields = self.items(named["fields"] if named else shape["tuple"])
        if any(it["visibility"] not in ("public", "default") for it in fields):
            return None
        listed = (
            f"{'r#' * (it['name'] in KEYWORDS)}{it['name']}: {self.type(it['inner']['struct_field'])}" for it in fields
        )
        return f"{{ {', '.join(listed)} }}"

    def describe(self, path: str, item: Json) -> Iterator[str]:
        owner, _, name = path.rpartition("::")
        yield from self.member(owner, name, item["inner"])
        struct, enum = item["inner"].get("struct"), item["inner"].get("enum")
        if not (struct or enum) or is_generic(struct or enum):
            return
        is_open = "non_exhaustive" in item["attrs"]
        if struct and not is_open and (listed := self.fields(struct["kind"])):
            yield f"literal!{{ {path} {listed} }}"
        if enum:
            variants = [it for it in self.items(enum["variants"]) if "non_exhaustive" not in it["attrs"]]
            arms = [f"{it['name']} {self.fields(it['inner']['variant']['kind'])}" for it in variants]
            yield f"arms!{{ {path} {{ {' '.join(arms)} }}{' _' * is_open} }}"
        traits = []
        for block in (it["inner"]["impl"] for it in self.items((struct or enum)["impls"])):
            trait = block["trait"]
            if not trait:
                for it in self.items(block["items"]):
                    if it["visibility"] == "public":
                        yield from self.member(path, it["name"], it["inner"])
            elif not block["generics"]["params"] and block["for"].get("resolved_path", {}).get("id") == item["id"]:
                traits += [trait["path"] + self.arguments(trait)] * (trait["path"] in TRAITS)
        # A bound cannot name a conversion from an internal type.
        traits = [it for it in traits if "<_>" not in it]
        # cargo-semver-checks covers the traits of the other crates, but does not follow the re-exports of this one.
        if traits and path.startswith("chat_wire::"):
            yield f"implements!{{ {path}, {' + '.join(sorted(traits))} }}"


def main() -> None:
    crates = [json.loads(Path(file).read_text()) for file in sys.argv[2:]]
    # chat-wire re-exports items of chat-proto, whose JSON is in the same folder if the release has that crate.
    protos = [json.loads(file.read_text()) for file in Path(sys.argv[2]).parent.glob("chat_proto.json")]
    internal = {
        name: (it, item) for it in protos for item in it["index"].values() if (name := definition(it, item["id"]))
    }
    listings = [list(public_items(crate, internal)) for crate in crates]
    names = dict(FOREIGN_TYPES)
    for listing in listings:
        for path, crate, item in listing:
            if item and definition(crate, item["id"]):
                names.setdefault(definition(crate, item["id"]), path)
    table = Path(sys.argv[1])
    known = {line for file in table.parents[1].glob(f"*/{table.name}") for line in file.read_text().splitlines()}
    print("// Generated by freeze_api.py from the release that names this folder. Never edit it.")
    for listing in listings:
        for path, crate, item in sorted(listing, key=lambda entry: entry[0]):
            is_shortest = item and names.get(definition(crate, item["id"])) == path
            lines = list(Table(crate, names).describe(path, item)) if item and is_shortest else []
            for line in lines or [f"use {path} as _;"]:
                if line not in known:
                    print(line)


if __name__ == "__main__":
    main()
