"""Writes the .proto files of a manifest.

The options of writ.schema.v1 stand in comments that begin with "writ", whose content a node compiles. Another spelling
would change the hash of every deployed manifest.
"""

import enum
import re
from collections.abc import Iterable

from ._declarations import former_names
from ._schema import Field, Type, fields, full_name

_WELL_KNOWN = {"timestamp": "google.protobuf.Timestamp", "duration": "google.protobuf.Duration"}
_HEADER = '/*writ import "writ/schema/v1/options.proto"; option (.writ.schema.v1.declares_types) = true; */'


def proto_files(package: str, classes: dict[str, type]) -> dict[str, str]:
    """Returns the .proto files, by path, that declare the classes."""
    bodies: dict[str, list[str]] = {}
    imports: dict[str, set[str]] = {}
    for name, cls in sorted(classes.items()):
        if not _file_of(name).startswith(("writ/sink/", "google/protobuf/")):
            home, _, short = name.rpartition(".")
            used: set[str] = set()
            bodies.setdefault(home, []).append(_declaration(short, cls, package, used))
            imports.setdefault(home, set()).update({_file_of(n) for n in used} - {_file_of(name)})
    return {
        _file_of(home + "."): f'syntax = "proto3";\n\npackage {home};{_HEADER}\n'
        + "".join(f'import "{path}";\n' for path in sorted(imports[home]))
        + "".join(body)
        for home, body in bodies.items()
    }


def _file_of(name: str) -> str:
    if name.startswith("writ.sink.v1."):
        return "writ/sink/v1/sink.proto"
    if name.startswith("google.protobuf."):
        return name.lower().replace(".", "/") + ".proto"
    return name.rpartition(".")[0].replace(".", "/") + "/app.proto"


def _declaration(name: str, cls: type, package: str, used: set[str]) -> str:
    if issubclass(cls, enum.IntEnum):
        members = sorted((m.value != 0, m.value, m.name) for m in cls)
        if keyword := next((member for _, _, member in members if member in ("reserved", "option")), None):
            raise TypeError(f"{name}.{keyword}: protobuf reserves this name, so write {keyword.upper()}")
        renamed = former_names(cls, (), list(cls.__members__))
        values = (f"  {member} = {n}{_value_options(member, renamed)};\n" for _, n, member in members)
        return f"\nenum {name} {{\n" + "".join(values) + "}\n"
    lines: list[str] = []
    unions: dict[str, str] = {}
    for f in fields(cls).values():
        text = "string" if f.type.name == "text" else f.type.name
        if is_message := text == "message" or text in _WELL_KNOWN:
            text = _WELL_KNOWN.get(text) or full_name(f.type.cls, package)
        elif text == "enum":
            text = full_name(f.type.cls, package)
        if "." in text:
            used.add(text)
            text = "." + text
        if f.key:
            text = f"map<{f.key.name}, {text}>"
        elif f.shape == "repeated":
            text = f"repeated {text}"
        elif (f.shape == "optional" or f.shape == "plain" and f.required) and not is_message:
            text = f"optional {text}"
        elif _empty_is_no_default(f):
            text = f"/*writ optional */{text}"
        line = f"  {text} {f.proto_name()} = {f.number}{_options(f)};\n"
        if f.shape == "variant":
            unions[f.name] = unions.get(f.name, "") + "  " + line
        else:
            lines.append(line)
    lines += (f"  oneof {union} {{\n{variants}  }}\n" for union, variants in unions.items())
    return f"\nmessage {name} {{\n" + "".join(lines) + "}\n"


def _value_options(member: str, renamed: Iterable[tuple[str, str]]) -> str:
    parts = [f"former_names: {_quoted(former)}" for former, current in renamed if current == member]
    return f"/*writ [(.writ.schema.v1.value) = {{{', '.join(parts)}}}] */" if parts else ""


def _options(f: Field) -> str:
    parts: list[str] = []
    if f.json:
        parts.append("type: JSON")
    elif f.type.members:
        parts += (_member(f.type, member) for member in sorted(f.type.members, key=f.type.to_text))
    elif f.type.name == "text":
        parts.append(f"type: {f.type.cls.__name__.upper()}")
    if f.type.name == "text":
        parts.append(f"default: {_quoted(f.type.to_text(f.type.zero()))}")
    if f.required:
        parts.append("required: true")
    if f.given:
        parts.append("given: true")
    if f.shape == "plain" and (f.required or f.type.name == "duration" or _empty_is_no_default(f)):
        parts.append("default_if_unset: true")
    parts += (f"former_names: {_quoted(former)}" for former in f.former_names)
    return f"/*writ [(.writ.schema.v1.field) = {{{', '.join(parts)}}}] */" if parts else ""


def _empty_is_no_default(f: Field) -> bool:
    """Reports whether an empty string stands for another member than an unset field does."""
    return f.shape == "plain" and bool(f.type.members) and f.type.from_text("") != f.zero()


def _member(of: Type, member: object) -> str:
    parts = [("value", of.to_text(member))]
    parts += (("former_names", former) for former, value in of.former_names if value == of.to_text(member))
    if isinstance(member, enum.Enum):
        parts.append(("identifier", member.name))
    return "members: {" + ", ".join(f"{name}: {_quoted(text)}" for name, text in parts) + "}"


def _quoted(text: str) -> str:
    return '"' + re.sub(rb"[^-\w .]", lambda found: b"\\%03o" % found[0][0], text.encode()).decode() + '"'
