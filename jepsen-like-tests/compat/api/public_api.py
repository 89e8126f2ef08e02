"""Compares the public Rust API with the lists of the releases in this folder.

Usage: public_api.py check DOC    fail on a break, or a new item of the store or the node
       public_api.py list DOC     print the list for a new release
       public_api.py self-test    require a report for each change in planted.rs

DOC is the folder into which `scripts/compat api` wrote rustdoc's JSON. A line of a
list is `PATH: FACT | FACT`. Only released facts are compared;
an exhaustive type has all its members in one fact, so that it cannot gain any.

Types in signatures are compared by their last path segment. Not compared: the values
of constants, and whether the future of an `async fn` is `Send`.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
Api = dict[str, list[str]]

HERE = Path(__file__).parent
# A blanket implementation gives the second bound to every type with the first; the evaluator tests that.
WIDENED = ("impl Into<Attribute>", "impl IntoAttribute")
# These may gain no visible item, because the next release would have to keep it.
CLOSED_CRATES = ("pennon_raft_store", "pennon_node")
# The items of the other crates count only under the paths where these re-export them.
PUBLIC_CRATES = (
    "pennon_evaluator",
    "pennon_client_core",
    "pennon_client",
    *CLOSED_CRATES,
)
# The changelog of 0.2.0 documents this break. The list of 0.2.0 has the enum frozen.
KNOWN_BREAKS = {
    ("0.1.0", "pennon_raft_store::command::ObjectKind"),
    ("0.1.0", "pennon_raft_store::command::ObjectKind::ALL"),
}
PLANTED_ADDITIONS = (
    "GainsVariant::New",
    "GainsField::new",
    "GainsTrait::method",
    "New",
    "Exported",
)
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass(frozen=True)
class Item:
    crate: str
    id: int


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and content of an enum as serde writes it."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def enclosed(left: str, parts: Iterable[str], right: str) -> str:
    text = ", ".join(part for part in parts if part)
    return f"{left}{text}{right}" if text else ""


class Crates:
    """The rustdoc JSON of crates that re-export each other's items.

    With `released`, it describes today's side of a comparison: hidden items count, and
    a type that was renamed keeps the name under which it was released.
    """

    def __init__(self, files: Iterable[Path], released: Api | None = None) -> None:
        self.docs = {file.stem: json.loads(file.read_text()) for file in files}
        self.with_hidden = released is not None
        self.definitions = {
            (*summary["path"], summary["kind"]): Item(crate, int(id))
            for crate, doc in self.docs.items()
            for id, summary in doc["paths"].items()
            if summary["crate_id"] == 0
        }
        self.exports = sorted(
            (
                export
                for crate, doc in self.docs.items()
                if crate in PUBLIC_CRATES
                for export in self.walk(crate, Item(crate, doc["root"]))
            ),
            key=lambda export: export[0],
        )
        self.names: dict[Item, str] = {}
        for path, item in self.exports:
            if isinstance(item, Item) and (released is None or path in released):
                self.names.setdefault(item, path.rpartition("::")[2])

    def get(self, item: Item) -> Json:
        return self.docs[item.crate]["index"][str(item.id)]

    def resolve(self, crate: str, id: int | None) -> Item | None:
        """Where an item is defined, unless that is in a library."""
        doc = self.docs[crate]
        if doc["index"].get(str(id), {}).get("crate_id") == 0 and id is not None:
            return Item(crate, id)
        summary = doc["paths"].get(str(id))
        if summary is None:
            return None
        return self.definitions.get((*summary["path"], summary["kind"]))

    def visible(self, crate: str, ids: Iterable[int | None]) -> Iterator[Json]:
        for id in ids:
            if id is not None:
                entry = self.get(Item(crate, id))
                if self.with_hidden or "#[doc(hidden)]" not in str(entry["attrs"]):
                    yield entry

    def walk(self, path: str, module: Item) -> Iterator[tuple[str, Item | str]]:
        """Each public path below a module, with its item or its source in a library."""
        children = self.get(module)["inner"]["module"]["items"]
        for entry in self.visible(module.crate, children):
            kind, inner = tagged(entry["inner"])
            item = self.resolve(module.crate, (inner if kind == "use" else entry)["id"])
            if kind == "use" and inner["is_glob"]:
                if item is None:
                    raise ValueError(f"cannot follow {inner['source']}::* in {path}")
                yield from self.walk(path, item)
                continue
            child = f"{path}::{(inner if kind == 'use' else entry)['name']}"
            yield child, item or inner["source"]
            if item and "module" in self.get(item)["inner"]:
                yield from self.walk(child, item)

    def api(self) -> Api:
        api: Api = {}
        described: set[Item] = set()
        for path, item in self.exports:
            if isinstance(item, str):
                api.setdefault(path, []).append(f"use {item}")
                continue
            facts = list(Describer(self, item.crate).item(path, self.get(item)))
            # A list has an item's members under one of its paths only.
            if item in described and not self.with_hidden:
                facts = facts[:1]
            described.add(item)
            for subject, fact in facts:
                api.setdefault(subject, []).append(fact)
        return api


@dataclass
class Describer:
    """Turns the items of one crate into (path, fact) pairs."""

    crates: Crates
    crate: str
    self_type: str | None = None

    def item(self, path: str, entry: Json) -> Iterator[tuple[str, str]]:
        kind, inner = tagged(entry["inner"])
        match kind:
            case "struct" | "variant":
                yield path, kind + self.generics(inner.get("generics"))
                yield from self.fields(path, entry)
            case "enum":
                yield path, kind + self.generics(inner["generics"])
                yield from self.variants(path, entry)
            case "trait":
                yield from self.trait(path, inner)
            case "function":
                yield path, self.function(inner)
                if inner["header"]["is_const"]:
                    yield path, "const"
            case "constant" | "assoc_const":
                yield path, f"const {self.type(inner['type'])}"
            case "static":
                yield path, f"static {self.type(inner['type'])}"
            case "type_alias" | "assoc_type":
                value = self.type(inner["type"]) if inner["type"] else "?"
                yield path, f"type{self.generics(inner['generics'])} = {value}"
            case "module" | "macro":
                yield path, kind
            case _:
                raise ValueError(f"{path}: unknown kind of item: {kind}")
        if kind in ("struct", "enum"):
            for block in self.crates.visible(self.crate, inner["impls"]):
                yield from self.impl(path, block["inner"]["impl"])

    def members(self, path: str, ids: list[int]) -> Iterator[tuple[str, str]]:
        for member in self.crates.visible(self.crate, ids):
            yield from self.item(f"{path}::{member['name']}", member)

    def fields(self, path: str, entry: Json) -> Iterator[tuple[str, str]]:
        shape, content = tagged(tagged(entry["inner"])[1]["kind"])
        ids = content["fields"] if isinstance(content, dict) else content or []
        has_private = isinstance(content, dict) and content["has_stripped_fields"]
        fields = list(self.crates.visible(self.crate, ids))
        for field in fields:
            yield path, f"{field['name']}: {self.type(field['inner']['struct_field'])}"
        is_open = has_private or "non_exhaustive" in entry["attrs"]
        if not is_open and len(fields) == len(ids):
            names = ", ".join(sorted(field["name"] for field in fields))
            yield (
                path,
                f"exhaustive ({names})"
                if shape == "tuple"
                else f"exhaustive {{{names}}}",
            )

    def variants(self, path: str, entry: Json) -> Iterator[tuple[str, str]]:
        ids = entry["inner"]["enum"]["variants"]
        names = [variant["name"] for variant in self.crates.visible(self.crate, ids)]
        if "non_exhaustive" not in entry["attrs"] and len(names) == len(ids):
            yield path, f"exhaustive {{{', '.join(sorted(names))}}}"
        yield from self.members(path, ids)

    def trait(self, path: str, inner: Json) -> Iterator[tuple[str, str]]:
        supertraits = f": {self.bounds(inner['bounds'])}" if inner["bounds"] else ""
        yield path, f"trait{self.generics(inner['generics'])}{supertraits}"
        if inner["is_dyn_compatible"]:
            yield path, "dyn-compatible"
        required = []
        for id in inner["items"]:
            member = self.crates.get(Item(self.crate, id))
            kind, content = tagged(member["inner"])
            default = {"function": "has_body", "assoc_const": "value"}.get(kind, "type")
            if not content[default]:
                required.append(member["name"])
        yield path, f"requires {{{', '.join(sorted(required))}}}"
        yield from self.members(path, inner["items"])

    def impl(self, path: str, block: Json) -> Iterator[tuple[str, str]]:
        if block["blanket_impl"] or block["is_negative"]:
            return
        implementor = self.type(block["for"])
        within = Describer(self.crates, self.crate, implementor)
        if block["trait"] is None:
            yield from within.members(path, block["items"])
            return
        trait = within.path(block["trait"])
        if trait in UNSTABLE_TRAITS:
            return
        # The compiler derives the bounds of auto traits, and rewords them over time.
        generics = "" if block["is_synthetic"] else within.generics(block["generics"])
        is_plain = implementor == path.rpartition("::")[2] or block["is_synthetic"]
        associated = (
            f"{member['name']} = {within.type(member['inner']['assoc_type']['type'])}"
            for member in self.crates.visible(self.crate, block["items"])
            if "assoc_type" in member["inner"]
        )
        fact = f"impl{generics} {trait}" + ("" if is_plain else f" for {implementor}")
        yield path, fact + enclosed(" {", sorted(associated), "}")

    def function(self, inner: Json) -> str:
        header = "async " if inner["header"]["is_async"] else ""
        header += "unsafe " if inner["header"]["is_unsafe"] else ""
        inputs = [type for _, type in inner["sig"]["inputs"]]
        signature = self.signature(inputs, inner["sig"]["output"])
        return f"{header}fn{self.generics(inner.get('generics'))}{signature}"

    def signature(self, inputs: list[Json], output: Json) -> str:
        result = f" -> {self.type(output)}" if output else ""
        return f"({', '.join(map(self.type, inputs))}){result}"

    def generics(self, generics: Json) -> str:
        """Parameters with their bounds, whether those stand inline or after `where`."""
        if generics is None:
            return ""
        bounds: dict[str, list[Json]] = {}
        for parameter in generics["params"]:
            kind, content = tagged(parameter["kind"])
            if not (kind == "type" and content["is_synthetic"]):
                bounds[parameter["name"]] = list(content.get("bounds", []))
        for predicate in generics["where_predicates"]:
            if content := predicate.get("bound_predicate"):
                subject = self.type(content["type"])
                bounds.setdefault(subject, []).extend(content["bounds"])
        parts = (f"{k}: {self.bounds(v)}" if v else k for k, v in bounds.items())
        return enclosed("<", parts, ">")

    def bounds(self, bounds: list[Json]) -> str:
        parts = []
        for kind, content in map(tagged, bounds):
            if kind == "trait_bound":
                maybe = "?" if content["modifier"] == "maybe" else ""
                parts.append(maybe + self.path(content["trait"]))
            elif kind == "outlives":
                parts.append(content)
            else:
                parts.append(f"use<{', '.join(tagged(one)[1] for one in content)}>")
        return " + ".join(sorted(parts))

    def path(self, path: Json) -> str:
        summary = self.crates.docs[self.crate]["paths"].get(str(path["id"]))
        name: str = summary["path"][-1] if summary else path["path"].split("::")[-1]
        if item := self.crates.resolve(self.crate, path["id"]):
            name = self.crates.names.get(item, name)
        if path["args"] is None:
            return name
        kind, arguments = tagged(path["args"])
        if kind == "parenthesized":
            return name + self.signature(arguments["inputs"], arguments["output"])
        parts = [self.argument(argument) for argument in arguments["args"]]
        for constraint in arguments["constraints"]:
            kind, content = tagged(constraint["binding"])
            value = (
                self.argument(content) if kind == "equality" else self.bounds(content)
            )
            parts.append(f"{constraint['name']} = {value}")
        return name + enclosed("<", parts, ">")

    def argument(self, argument: Json) -> str:
        kind, content = tagged(argument)
        if kind == "lifetime":
            return "" if content == "'_" else str(content)
        return self.type(content) if kind == "type" else str(content["expr"])

    def type(self, type: Json) -> str:
        text = self.spelled_out(type)
        return "Self" if text == self.self_type else text

    def spelled_out(self, type: Json) -> str:
        kind, content = tagged(type)
        match kind:
            case "resolved_path":
                return self.path(content)
            case "generic" | "primitive":
                return str(content)
            case "tuple":
                return f"({', '.join(map(self.type, content))})"
            case "slice":
                return f"[{self.type(content)}]"
            case "array":
                return f"[{self.type(content['type'])}; {content['len']}]"
            case "borrowed_ref":
                lifetime = content["lifetime"]
                prefix = "&" if lifetime in (None, "'_") else f"&{lifetime} "
                prefix += "mut " if content["is_mutable"] else ""
                return prefix + self.type(content["type"])
            case "impl_trait":
                return f"impl {self.bounds(content)}"
            case "dyn_trait":
                traits = sorted(self.path(one["trait"]) for one in content["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, content["lifetime"]]))
            case "qualified_path":
                return f"{self.type(content['self_type'])}::{content['name']}"
            case "function_pointer":
                return self.function(content)
        raise ValueError(f"unknown kind of type: {kind}")


def read_list(file: Path) -> Api:
    lines = (line.split(": ", 1) for line in file.read_text().splitlines())
    return {path: facts.split(" | ") for path, facts in lines}


def breaks(released: Api, files: list[Path]) -> dict[str, str]:
    """By path, what no longer holds."""
    today = Crates(files, released).api()
    found = {}
    for path, listed in released.items():
        facts = [fact.replace(*WIDENED) for fact in listed]
        if path not in today:
            found[path] = "is no longer public"
        elif lost := [fact for fact in facts if fact not in today[path]]:
            new = [fact for fact in today[path] if fact not in facts]
            found[path] = (
                f"changed\n  lost: {' | '.join(lost)}\n  new:  {' | '.join(new)}"
            )
    return found


def additions(released: Api, files: list[Path]) -> set[str]:
    """The visible items, methods, variants and fields that the closed crates gained."""

    def names(api: Api) -> set[str]:
        fields = (
            f"{path}::{field[1]}"
            for path, facts in api.items()
            for fact in facts
            if (field := re.match(r"(\w+): ", fact))
        )
        return {*api, *fields}

    new = names(Crates(files).api()) - names(released)
    return {
        path
        for path in new
        # A new type is reported once, without its members.
        if path.partition("::")[0] in CLOSED_CRATES
        and path.rpartition("::")[0] not in new
    }


def check(files: list[Path]) -> None:
    lists = sorted(
        HERE.glob("*.txt"), key=lambda file: [int(n) for n in file.stem.split(".")]
    )
    if not lists:
        sys.exit(f"error: {HERE} has no list of a released API")
    count = 0
    for file in lists:
        released = read_list(file)
        for path, why in breaks(released, files).items():
            if (file.stem, path) not in KNOWN_BREAKS:
                print(f"error: {path}, released in {file.stem}, {why}", file=sys.stderr)
                count += 1
        print(f"compared {len(released)} paths of {file.stem}")
    if count:
        print("keep the released items, and add new ones beside them", file=sys.stderr)
    added = additions(read_list(lists[-1]), files)
    for path in sorted(added):
        advice = "make it pub(crate) or #[doc(hidden)]"
        print(f"error: {path} is a new public item; {advice}", file=sys.stderr)
    if count or added:
        sys.exit(f"{count} breaking changes, {len(added)} new public items")


def self_test() -> None:
    with tempfile.TemporaryDirectory() as folder:
        files = [Path(folder, "pennon_node.json")]
        command = [
            str(HERE / "rustdoc-json"),
            str(HERE / "planted.rs"),
            "--crate-name=pennon_node",
            "--edition=2024",
        ]
        environment = os.environ | {"API_JSON": folder}
        subprocess.run(command, env=environment, check=True)
        before = Crates(files).api()
        subprocess.run([*command, "--cfg=after"], env=environment, check=True)
        broken = set(breaks(before, files))
        added = additions(before, files)
    breaking = "pennon_node::breaking"
    expect("breaks", {p for p in before if p.rpartition("::")[0] == breaking}, broken)
    expect(
        "additions",
        {f"pennon_node::compatible::{path}" for path in PLANTED_ADDITIONS},
        {path for path in added if not path.startswith(breaking)},
    )


def expect(what: str, planted: set[str], reported: set[str]) -> None:
    if not planted or reported != planted:
        sys.exit(
            f"error: missed {planted - reported}; wrongly reported {reported - planted}"
        )
    print(f"found all {len(planted)} planted {what}")


def main() -> None:
    match sys.argv[1:]:
        case ["self-test"]:
            self_test()
        case ["check", doc]:
            check(list(Path(doc).glob("pennon_*.json")))
        case ["list", doc]:
            api = Crates(Path(doc).glob("pennon_*.json")).api()
            for path, facts in sorted(api.items()):
                print(f"{path}: {' | '.join(dict.fromkeys(facts))}")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
