#!/usr/bin/env python3
"""Records the documented Rust API of a release, and its flags, gateway routes and metrics.

Usage: record_api.py COMMIT DETCD, where DETCD is the binary of that commit. See docs/rust-api.md.
Written for version 61 of rustdoc's JSON format (Rust 1.100).
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from itertools import takewhile
from pathlib import Path
from typing import Any

Json = Any
RELEASES = Path(__file__).resolve().parent
REPOSITORY = RELEASES.parents[2]
MAIN_CRATES = {"detcd_engine": "engine", "detcd": "detcd"}
SUPPORTING_CRATES = [
    "detcd_cli", "detcd_codec", "detcd_embed", "detcd_flags", "detcd_frontend", "detcd_member", "detcd_net", "detcd_proptests",
    "detcd_proto", "detcd_sim", "detcd_source_edits", "detcd_telemetry", "detcd_testkit", "engine_sim", "server_sim",
]
# The directory of each consumer's files, and the names under which the consumer imports the crates.
CONSUMERS = {
    RELEASES: MAIN_CRATES,
    RELEASES.parent / "released-crates/src": MAIN_CRATES | {name: name for name in SUPPORTING_CRATES},
    REPOSITORY / "sim/harness/examples/tests/harness/releases": {
        "detcd_harness": "detcd_harness",
        "detcd_etcd_client": "etcd_client",
    },
}
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}
# Standard names that a consumer has in scope.
IN_SCOPE = ["Arc", "Box", "BTreeMap", "BTreeSet", "Duration", "Option", "Path", "PathBuf", "Result", "String", "Vec"]
# Traits that `implements!` checks.
COMMON_TRAITS = ["Clone", "Copy", "Debug", "Default", "Display", "Eq", "Error", "Hash", "Ord", "PartialEq", "Send", "Sync"]
# Traits that users cannot name, or that follow from those above.
IGNORED_TRAITS = ["Drop", "Freeze", "PartialOrd", "RefUnwindSafe", "StructuralPartialEq", "Unpin", "UnsafeUnpin", "UnwindSafe"]
# rustdoc gives the module that defines a foreign item. The first matching prefix gives the module that exports it.
EXPORTED_FROM = {
    "bytes::bytes::": "",
    "bytes::bytes_mut::": "bytes::",
    "core::sync::atomic::": "std::sync::atomic::",
    "etcd_client::client::": "real_etcd_client::",
    "etcd_client::": "etcd_client::",
    "prometheus::registry::": "prometheus::",
    "std::io::": "io::",
    "tonic::metadata::": "tonic::metadata::",
    "tonic::transport::": "tonic::transport::",
    "tonic::status::": "tonic::",
    "tonic::request::": "tonic::",
    "tonic::response::": "tonic::",
}


def parts(tagged: Json) -> tuple[str, Json]:
    """Splits a serialized enum into its variant and its content."""
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def shared_length(first: list[str], second: list[str]) -> int:
    """Returns the length of the common prefix."""
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(first, second, strict=False)))


def angled(arguments: Iterable[str]) -> str:
    return f"<{text}>" if (text := ", ".join(arguments)) else ""


def has_type_parameters(content: Json) -> bool:
    return any("lifetime" not in parameter["kind"] for parameter in content["generics"]["params"])


class Api:
    """The items that are reachable from some crates by documented paths."""

    def __init__(self, directory: Path, roots: dict[str, str]) -> None:
        self.crates = {file.stem: json.loads(file.read_text()) for file in directory.glob("*.json")}
        self.definitions: dict[tuple[str, ...], Json] = {}
        for name, crate in self.crates.items():
            for number, item in crate["index"].items():
                item["crate"], item["paths"] = name, []
                if (summary := crate["paths"].get(number)) and summary["crate_id"] == 0:
                    item["defined"] = summary["path"]
                    self.definitions[summary["kind"], *summary["path"]] = item
        self.items: list[Json] = []
        for name, path in roots.items():
            self.visit(self.find(name, self.crates[name]["root"]), path)
        for item in self.items:
            # Types are rendered by the path that is closest to their definition.
            defined = item["defined"][1:]
            item["paths"].sort(key=lambda path: -shared_length(path.split("::")[1:], defined))
        # The item whose types are being rendered, and the type that `T` stands for.
        self.item: Json = None
        self.owner: Json = None

    def find(self, crate: str, number: int) -> Json:
        """Returns an item of any workspace crate, or None."""
        summary = self.crates[crate]["paths"].get(str(number))
        if summary and (item := self.definitions.get((summary["kind"], *summary["path"]))):
            return item
        item = self.crates[crate]["index"].get(str(number))
        return item if item and item["crate_id"] == 0 else None

    def children(self, parent: Json, numbers: Iterable[int]) -> list[Json]:
        found = (self.find(parent["crate"], number) for number in numbers)
        return [item for item in found if item and not is_hidden(item)]

    def visit(self, item: Json, path: str) -> None:
        kind, _ = parts(item["inner"])
        if kind != "module":
            if not item["paths"]:
                self.items.append(item)
            item["paths"].append(path)
            return
        for (name, _), child in self.exports(item).items():
            self.visit(child, f"{path}::{name}")

    def exports(self, module: Json) -> dict[tuple[str, str], Json]:
        """The items of a module or an enum, by name and namespace. An item that is named explicitly shadows a glob's."""
        content = parts(module["inner"])[1]
        named, globbed = {}, {}
        for child in self.children(module, content["items"] if "items" in content else content["variants"]):
            use = child["inner"].get("use")
            for target in self.children(child, [use["id"]]) if use else [child]:
                if use and use["is_glob"]:
                    globbed.update(self.exports(target))
                else:
                    named[(use or child)["name"], NAMESPACES.get(parts(target["inner"])[0], "type")] = target
        return globbed | named

    def path(self, path: Json) -> str:
        """Renders a type or trait, as `_` if the consumer cannot name it."""
        if item := self.find(self.item["crate"], path["id"]):
            if item is self.owner:
                return "T"
            name = item["paths"][0] if item["paths"] else None
        else:
            defined = self.crates[self.item["crate"]]["paths"][str(path["id"])]["path"]
            module = next((to for at, to in EXPORTED_FROM.items() if "::".join(defined).startswith(at)), None)
            if module is None and defined[0] in ("std", "core", "alloc"):
                module = "" if defined[-1] in IN_SCOPE and defined[1] != "fmt" else f"std::{defined[1]}::"
            name = None if module is None else module + defined[-1]
        return name + self.arguments(path["args"]) if name else "_"

    def arguments(self, arguments: Json) -> str:
        match parts(arguments or "none"):
            case "parenthesized", it:
                output = f" -> {self.type(it['output'])}" if it["output"] else ""
                return f"({', '.join(map(self.type, it['inputs']))}){output}"
            case "angle_bracketed", it:
                words = [self.type(each.get("type", each)) for each in it["args"]]
                for each in it["constraints"]:
                    kind, binding = parts(each["binding"])
                    value = f" = {self.type(binding['type'])}" if kind == "equality" else f": {self.bounds(binding)}"
                    words.append(each["name"] + value)
                return angled(words)
        return ""

    def bounds(self, bounds: Json) -> str:
        def bound(kind: str, it: Json) -> str:
            return str(it) if kind == "outlives" else "?" * (it["modifier"] == "maybe") + self.path(it["trait"])

        return " + ".join(bound(*parts(each)) for each in bounds if "use" not in each)

    def type(self, type_: Json) -> str:
        match parts(type_):
            case "resolved_path", it:
                return self.path(it)
            case "generic", "Self":
                return "T"
            case "generic", name:
                return f"{name}_"
            case "primitive" | "lifetime", name:
                return "!" if name == "never" else str(name)
            case "tuple", items:
                return f"({', '.join(map(self.type, items))}{',' * (len(items) == 1)})"
            case "slice", it:
                return f"[{self.type(it)}]"
            case "array", it:
                return f"[{self.type(it['type'])}; {it['len'] if it['len'].isdigit() else '_'}]"
            case "borrowed_ref", it:
                target = self.type(it["type"])
                target = f"({target})" if re.match(r"(dyn|impl) .* \+ ", target) else target
                return f"&{it['lifetime'] + ' ' if it['lifetime'] else ''}{'mut ' * it['is_mutable']}{target}"
            case "dyn_trait", it:
                words = [self.path(each["trait"]) for each in it["traits"]] + [it["lifetime"]] * bool(it["lifetime"])
                return "_" if "_" in words else "dyn " + " + ".join(words)
            case "impl_trait", bounds:
                return "impl " + self.bounds(bounds)
            case "function_pointer", it:
                inputs = [type_ for _, type_ in it["sig"]["inputs"]]
                return "fn" + self.arguments({"parenthesized": {"inputs": inputs, "output": it["sig"]["output"]}})
        return "_"

    def signature(self, function: Json) -> tuple[list[str], str]:
        signature = function["inner"]["function"]["sig"]
        output = self.type(signature["output"]) if signature["output"] else "()"
        return [self.type(type_) for _, type_ in signature["inputs"]], "_" if "impl " in output else output

    def call(self, path: str, function: Json, receiver: str = "T") -> str:
        content = function["inner"]["function"]
        inputs, output = self.signature(function)
        inputs = [re.sub(r"\bT\b", receiver, type_) for type_ in inputs]
        wait = ".await" * content["header"]["is_async"]
        if not has_type_parameters(content):
            return elide(f"call!({path}({', '.join(inputs)}){wait} => {output});")
        # A generic function is called from one with the released bounds, so that stricter bounds fail to compile.
        names, clauses = [], []
        for parameter in content["generics"]["params"]:
            kind, it = parts(parameter["kind"])
            if kind == "lifetime":
                names.append(parameter["name"])
            elif kind == "const":
                return f"{{ use {self.item['paths'][0]}; }}"
            elif not it["is_synthetic"]:
                names.append(f"{parameter['name']}_{': ' * bool(it['bounds'])}{self.bounds(it['bounds'])}")
        for predicate in content["generics"]["where_predicates"]:
            it = predicate["bound_predicate"]
            clauses.append(f"{self.type(it['type'])}: {self.bounds(it['bounds'])}")
        head = f"fn check{angled(names)}({', '.join(f'a{n}: {type_}' for n, type_ in enumerate(inputs))})"
        head += " where " * bool(clauses) + ", ".join(clauses)
        if has_placeholder(head):
            print(f"not checked: {self.item['paths'][0]}: {path}", file=sys.stderr)
            return f"// {path} has a type that the consumer cannot name."
        arguments = ", ".join(f"a{n}" for n in range(len(inputs)))
        return f"{{ {'async ' * bool(wait)}{head} {{ let _: {output} = {path}({arguments}){wait}; }} }}"

    def fields(self, path: str, item: Json, shape: Json) -> Iterator[str]:
        _, it = parts(shape)
        numbers = it["fields"] if isinstance(it, dict) else it or []
        fields = {f["name"]: self.type(f["inner"]["struct_field"]) for f in self.children(item, numbers)}
        is_partial = len(fields) < len(numbers) or isinstance(it, dict) and it["has_stripped_fields"]
        if not is_partial and "non_exhaustive" not in item["attrs"]:
            listed = ", ".join(f"{name}: {type_}" for name, type_ in fields.items())
            yield elide(f"build!({path} {{ {listed} }});") if fields else f"let _ = {path} {{}};"
        elif path == "T":
            yield from (elide(f"let _: {type_} = any::<T>().{name};") for name, type_ in fields.items())
        else:
            yield f"if let {path} {{ .. }} = any::<T>() {{}}"
            for name, type_ in fields.items():
                yield elide(f"if let {path} {{ {name}: field, .. }} = any::<T>() {{ let _: {type_} = field; }}")

    def type_checks(self, item: Json) -> Iterator[str]:
        kind, content = parts(item["inner"])
        if kind == "struct":
            yield from self.fields("T", item, content["kind"])
        else:
            variants = self.children(item, content["variants"])
            is_closed = len(variants) == len(content["variants"]) and "non_exhaustive" not in item["attrs"]
            if is_closed and variants:
                yield f"variants!(T: {' '.join(variant['name'] for variant in variants)});"
            for variant in variants:
                shape = variant["inner"]["variant"]["kind"]
                if shape != "plain" or not is_closed:
                    yield from self.fields(f"T::{variant['name']}", variant, shape)
        for block in self.children(item, content["impls"]):
            it = block["inner"]["impl"]
            if it["blanket_impl"] or it["is_negative"] or has_type_parameters(it):
                continue
            if not it["trait"]:
                for member in self.children(block, it["items"]):
                    if constant := member["inner"].get("assoc_const"):
                        yield f"let _: {self.type(constant['type'])} = T::{member['name']};"
                    else:
                        yield self.call(f"T::{member['name']}", member)
                continue
            trait, target = self.path(it["trait"]), self.type(it["for"])
            name = trait.removeprefix("std::").split("::")[-1]
            if name in COMMON_TRAITS and target == "T":
                yield f"implements!(T: {name});"
            elif trait == "std::convert::From<T>" and target.startswith(("engine::", "detcd")) and "::pb::" not in target:
                continue  # The conversion is listed with its target.
            elif name not in IGNORED_TRAITS and not has_placeholder(f"{target}: {trait}"):
                yield re.sub(r"&('\w+ )?", "&'static ", f"{{ fn check() where {target}: {trait} {{}} }}")

    def trait_checks(self, item: Json) -> Iterator[str]:
        path, methods = item["paths"][0], self.children(item, item["inner"]["trait"]["items"])
        required, calls = "", []
        for method in methods:
            if method["inner"]["function"]["has_body"]:
                calls.append(self.call(f"{path}::{method['name']}", method, "Consumer"))
            else:
                inputs, output = self.signature(method)
                receivers = {"T": "self", "&T": "&self", "&mut T": "&mut self"}
                listed = ", ".join(receivers.get(type_, f"_: {type_}") for type_ in inputs)
                body = "{}" if output == "()" else f"-> {output} {{ any() }}"
                required += f"        fn {method['name']}({listed}) {body}\n"
        is_nameable = not has_placeholder(required.replace("_: ", ""))
        yield f"impl {path} for Consumer {{\n{required}    }}" if is_nameable else f"use {path};"
        if is_nameable:
            yield from calls

    def checks(self) -> Iterator[tuple[str, str]]:
        """Yields each statement with the type that it calls `T`, if any."""
        for item in self.items:
            self.item, self.owner = item, None
            (kind, content), (path, *aliases) = parts(item["inner"]), item["paths"]
            is_generated = re.search(r"::pb::", path)
            if is_generated or kind in ("struct", "enum", "trait", "type_alias") and has_type_parameters(content):
                aliases.append(path)
            elif kind in ("struct", "enum"):
                self.owner = item
                owner = path + angled("'static" for _ in content["generics"]["params"])
                yield owner, ""
                yield from ((owner, statement) for statement in self.type_checks(item))
            elif kind == "trait" and all("function" in it["inner"] for it in self.children(item, content["items"])):
                yield from (("", statement) for statement in self.trait_checks(item))
            elif kind == "function":
                yield "", self.call(path, item)
            elif kind in ("constant", "static"):
                yield "", f"let _: {self.type(content['type'])} = {path};"
            else:
                aliases.append(path)
            yield from (("", f"use {alias};") for alias in aliases)


def elide(statement: str) -> str:
    """Leaves a function's lifetime parameters to inference."""
    return re.sub(r"'(?!static\b)\w+", "'_", statement).replace("&'_ ", "&")


def has_placeholder(text: str) -> bool:
    return re.search(r"(?<![\w'])_(?!\w)", text) is not None


def identity(owner: str, statement: str) -> tuple[str, str]:
    """A trait can be implemented only once, whatever its methods are."""
    return owner, statement.split("\n")[0]


def recorded(files: Iterable[Path]) -> set[tuple[str, str]]:
    """Reads consumer files back into the statements of `Api.checks`."""
    found, owner = set(), ""
    for line in (line.strip() for file in files for line in file.read_text().splitlines()):
        if match := re.fullmatch(r"\{ +type T = (.*);", line):
            owner = match[1]
            found |= {(owner, ""), ("", f"use {owner};")}
        elif line == "}":
            owner = ""
        elif match := re.fullmatch(r"implements!\(T: (.*)\);", line):
            found |= {(owner, f"implements!(T: {name});") for name in match[1].split()}
        elif match := re.fullmatch(r"\{ use (.*)::\{(.*)\}; \}", line):
            found |= {("", f"use {match[1]}::{name};") for name in match[2].split(", ")}
        else:
            found.add((owner, line))
    return found


def consumer(api: Api, earlier: Iterable[Path]) -> str:
    known = recorded(earlier)
    blocks: dict[str, list[str]] = {}
    for owner, statement in api.checks():
        if identity(owner, statement) not in known:
            blocks.setdefault(owner, []).append(statement)
    lines = ["{"]
    imports: dict[str, list[str]] = {}
    for statement in blocks.pop("", []):
        if match := re.fullmatch(r"use (.*)::(\w+);", statement):
            imports.setdefault(match[1], []).append(match[2])
        else:
            lines.append(f"    {statement}")
    for owner, statements in blocks.items():
        lines.append(f"    {{   type T = {owner};")
        if traits := re.findall(r"implements!\(T: (\w+)", "".join(statements)):
            lines.append(f"        implements!(T: {' '.join(sorted(traits))});")
        lines += [f"        {line}" for line in statements if line and not line.startswith("implements!")]
        lines.append("    }")
    lines += [f"    {{ use {module}::{{{', '.join(names)}}}; }}" for module, names in imports.items()]
    return "\n".join([*lines, "}\n"])


def output(*command: str | Path, cwd: Path = REPOSITORY) -> str:
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def flags(detcd: Path, command: list[str]) -> Iterator[tuple[str, list[str]]]:
    """Yields a command and its subcommands, each with the flags that its help lists as working."""
    text = output(detcd, *command, "--help")
    listed = re.search(r"^Commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL)
    # The flags of a group of commands are repeated by each of them.
    yield " ".join(["flags", *command]), [] if listed else re.findall(r"^ {2,6}(?:-\w, )?(--[\w-]+)", text, re.MULTILINE)
    names = re.findall(r"^  ([\w-]+)", listed[1], re.MULTILINE) if listed else []
    names += re.findall(rf"^ +{' '.join(['detcd', *command])} ([a-z][\w-]+) .*   ", text, re.MULTILINE)
    for name in dict.fromkeys(names):
        if name != "help":
            yield from flags(detcd, [*command, name])


def names(commit: str, tree: Path, detcd: Path, earlier: Iterable[Path]) -> str:
    known = [line for file in earlier for line in file.read_text().splitlines()]
    lines = [f"# The flags, routes and metrics that release {commit} added. Never remove a name."]
    for command, listed in flags(detcd, []):
        old = [line.split() for line in known if line.split(" --")[0] == command]
        new = [flag for flag in listed if flag != "--help" and not any(flag in words for words in old)]
        if new or not old:
            lines.append(" ".join([command, *new]))
    bindings = (tree / "server/frontend/src/http/gateway/bindings.rs").read_text()
    lines += [f"route {path}" for path in re.findall(r'of\("(/v3/[^"]+)"', bindings)]
    lines += [f"metric {name}" for name in re.findall(r"^\| `(\w+)` ", (tree / "docs/metrics.md").read_text(), re.MULTILINE)]
    return "".join(f"{line}\n" for line in dict.fromkeys(lines) if line not in known)


def document(tree: Path) -> Path:
    """Runs rustdoc on every library. Hidden items are included because documented paths re-export some of them."""
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1", cwd=tree))["packages"]
    selected = [f"--package={package['name']}" for package in [*packages, {"name": "detcd-etcd-client"}]]
    # The build is private: Cargo would mistake the artifacts of one checkout for those of another.
    environment = os.environ | {
        "CARGO_TARGET_DIR": str(tree / "target"),
        "RUSTC_BOOTSTRAP": "1",
        "RUSTDOCFLAGS": "--cfg madsim -Z unstable-options --output-format json --document-hidden-items",
    }
    command = ["cargo", "doc", "--locked", "--lib", "--no-deps", "--features=detcd-harness-examples/etcd-client"]
    subprocess.run(command + selected, cwd=tree, env=environment, check=True)
    return tree / "target/doc"


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    commit, detcd = sys.argv[1], Path(sys.argv[2]).resolve(strict=True)
    if (RELEASES / f"{commit}.api").exists():
        sys.exit(f"{commit} is already recorded")
    with tempfile.TemporaryDirectory() as temporary:
        tree = Path(temporary)
        output("git", "archive", f"--output={tree}/tree.tar", commit)
        output("tar", "-xf", "tree.tar", cwd=tree)
        files = {RELEASES / f"{commit}.names": names(commit, tree, detcd, RELEASES.glob("*.names"))}
        documentation = document(tree)
        for directory, roots in CONSUMERS.items():
            earlier = {*RELEASES.glob("*.api"), *directory.glob("*.api")}
            files[directory / f"{commit}.api"] = consumer(Api(documentation, roots), earlier)
    for file, text in files.items():
        file.write_text(text)
        print(file.relative_to(REPOSITORY))


if __name__ == "__main__":
    main()
