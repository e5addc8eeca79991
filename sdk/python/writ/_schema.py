"""Derives protobuf schemas from classes whose fields carry their numbers."""

import dataclasses
import enum
import re
import types
import typing
from collections.abc import Iterable, Iterator
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Literal, NamedTuple, cast
from uuid import UUID

from ._classes import Attribute, annotated_default, attributes, build, is_model, is_record, resolve, unwrap
from ._declarations import AsJson, FormerNames, Required, former_field_names, former_names
from ._hints import expanded, walk
from ._jsonfield import JsonField

INTEGERS = {
    **dict.fromkeys(("int32", "sint32", "sfixed32"), range(-(2**31), 2**31)),
    **dict.fromkeys(("int64", "sint64", "sfixed64"), range(-(2**63), 2**63)),
    **dict.fromkeys(("uint32", "fixed32"), range(2**32)),
    **dict.fromkeys(("uint64", "fixed64"), range(2**64)),
}
_SCALARS: dict[object, str] = {int: "int64", float: "double", bool: "bool", str: "string", bytes: "bytes"}
_ZEROS: dict[str, object] = {"double": 0.0, "float": 0.0, "bool": False, "string": "", "bytes": b""}
_TEXT_ZEROS: dict[object, object] = {Decimal: Decimal(0), date: date.min, UUID: UUID(int=0)}
_ALTERNATIVES = {
    **dict.fromkeys(("set", "frozenset", "tuple", "Sequence", "deque"), "use a list"),
    **dict.fromkeys(
        ("list", "dict", "frozendict"), "name the type of its items, and wrap it in a message to nest it or allow None"
    ),
    **dict.fromkeys(("AnyUrl", "AnyHttpUrl", "HttpUrl", "Url", "SecretStr"), "use str, with a validator"),
    "NaiveDatetime": "use datetime, with a time zone",
}
_USE_JSON = "or store it in a JSON field, as in Annotated[T | None, 1, writ.AsJson]"
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


class Type(NamedTuple):
    """The type of one value: a scalar's protobuf name, "enum", "message", "timestamp", "duration" or "text".

    A text is stored as a string: a Decimal, a date, a UUID, or one of the members of a Literal or a string enum.
    """

    name: str
    cls: type
    members: tuple[object, ...] = ()
    default: int = 0  # an index into members
    former_names: tuple[tuple[str, str], ...] = ()  # pairs of a former and a current value

    def zero(self) -> object:
        if self.name in _ZEROS:
            return _ZEROS[self.name]
        if self.name == "message":
            return new(self.cls)
        if self.name == "text":
            return self.members[self.default] if self.members else _TEXT_ZEROS[self.cls]
        if self.name == "timestamp":
            return datetime.fromisoformat("1970-01-01T00:00:00+00:00")
        return self.cls(0)

    def to_text(self, value: object) -> str:
        """Converts a text. Any str passes for a member, because a newer version may have declared it."""
        if self.members and (isinstance(value, str) or value in self.members):
            return str(value.value if isinstance(value, enum.Enum) else value)
        if self.cls is Decimal and type(value) is int:
            return str(value)
        if not isinstance(value, self.cls) or isinstance(value, datetime):
            raise ValueError(f"it is a {type(value).__name__}, not a {self.cls.__name__}")
        if isinstance(value, Decimal) and not value.is_finite():
            raise ValueError(f"{value} is not a finite number")
        return str(value)

    def from_text(self, text: str) -> object:
        if text in self.members and type(self.members[0]) is str and not self.former_names:
            return text
        if self.members:
            text = next((value for former, value in self.former_names if former == text), text)
            return next((m for m in self.members if self.to_text(m) == text), text or self.zero())
        if not text:
            return self.zero()
        try:
            value: object = date.fromisoformat(text) if self.cls is date else self.cls(text)
            self.to_text(value)
        except ValueError, ArithmeticError:
            raise ValueError(f"{text[:40]!r} is not a {self.cls.__name__}") from None
        return value


class Field(NamedTuple):
    """A protobuf field. The variants of a union share the name of their attribute."""

    name: str
    number: int
    shape: Literal["plain", "optional", "repeated", "map", "variant"]
    type: Type
    key: Type | None = None
    required: bool = False
    json: JsonField | None = None  # it converts the attribute to the field's string
    given: bool = False  # JSON must give it. Protobuf cannot, because it omits zeros.
    former_names: tuple[str, ...] = ()
    frozen: bool = False  # the map is a frozendict

    def zero(self) -> object:
        if self.shape == "plain":
            return self.type.zero()
        if self.json:
            return self.json.absent()
        if self.frozen:
            return frozendict()
        return [] if self.shape == "repeated" else {} if self.shape == "map" else None

    def proto_name(self) -> str:
        if self.shape != "variant":
            return self.name
        return self.name + "_" + re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", self.type.cls.__name__).lower()


def new[T](cls: type[T]) -> T:
    """Returns the empty message of a class."""
    return build(cls, {f.name: f.zero() for f in fields(cls).values()})


def full_name(cls: type, package: str) -> str:
    """Returns the protobuf name of a class. The attribute proto_name places it in another package."""
    return str(vars(cls).get("proto_name") or f"{package}.{cls.__name__}")


_FIELDS: dict[type, dict[int, Field]] = {}


def fields(cls: type) -> dict[int, Field]:
    """Returns the fields of a message class by number. It raises TypeError for an invalid declaration."""
    if cls in _FIELDS:
        return _FIELDS[cls]
    if cls in (types.NoneType,):
        raise TypeError("None is not a message: for one that says nothing, use writ.Empty")
    if not is_record(cls):
        advice = "declare a class with @dataclass, or a BaseModel of pydantic 2"
        raise TypeError(f"{cls!r} is not a message: {advice}; {_USE_JSON}")
    if hasattr(cls, "__pydantic_model__"):
        raise TypeError(f"{cls.__name__} is a dataclass of pydantic 1: upgrade to pydantic 2")
    if is_model(cls) and getattr(cls, "model_config").get("extra") == "allow":
        advice = 'replace extra="allow" with a field that is a dict'
        raise TypeError(f"{cls.__name__} cannot store extra fields: {advice}; {_USE_JSON}")
    found: dict[int, Field] = {}
    for declared in attributes(cls):
        try:
            for field in _json_field(declared, cls) or _mapped_fields(declared, cls):
                if field.number in found:
                    raise TypeError(f"its number {field.number} also belongs to {found[field.number].name}")
                former = former_field_names(_notes(field, declared.hint, cls))
                found[field.number] = field._replace(given=_must_be_given(field, declared, cls), former_names=former)
        except TypeError as error:
            raise TypeError(f"{cls.__name__}.{declared.name}: {error}") from None
    return _FIELDS.setdefault(cls, dict(sorted(found.items())))


def _notes(field: Field, hint: object, owner: type) -> list[object]:
    """Returns the notes beside a field's number."""
    found = (unwrap(option, owner)[1] for option in _options(hint, owner))
    return next(notes for notes in found if field.number in (note for note in notes if type(note) is int))


def _must_be_given(field: Field, declared: Attribute, owner: type) -> bool:
    """Reports whether a field's class needs a value for it, and its zero does not mean that there is none."""
    if field.required or not declared.init or declared.default or annotated_default(declared.hint, owner):
        return False
    if field.json:
        return field.json.needs_value or is_record(field.json.absent().__class__)
    if field.shape != "plain":
        return False
    zero = field.zero()
    return not str(zero.name if isinstance(zero, enum.Enum) else zero).endswith("UNSPECIFIED")


def _marks_json(note: object) -> bool:
    return note is AsJson or isinstance(note, AsJson)


def _json_field(declared: Attribute, owner: type) -> list[Field]:
    """Returns an attribute's one field if it is marked with AsJson, and otherwise none."""
    outer = resolve(declared.hint, owner)
    hint = expanded(resolve(without_none(outer) or outer, owner))
    inner, *notes = typing.get_args(hint) if typing.get_origin(hint) is typing.Annotated else [hint]
    if not (marks := list(filter(_marks_json, notes))):
        return []
    _, number, _ = _annotation(declared.name, hint, owner)
    if variable := next((part for part in walk(inner) if isinstance(part, typing.TypeVar)), None):
        raise TypeError(f"the type variable {variable} has no value: give the alias or the class its arguments")
    rules = [note for note in notes if not (type(note) in (int, FormerNames) or _marks_json(note) or _required([note]))]
    inner = cast(type, inner) | None if without_none(outer) else inner
    default = declared.default or annotated_default(hint, owner)
    options = marks[-1] if isinstance(marks[-1], AsJson) else AsJson()
    json = JsonField(inner, rules, default, options._removed_keys, options._partial)
    return [Field(declared.name, number, "optional", Type("string", str), None, _required(notes), json)]


def _mapped_fields(declared: Attribute, owner: type) -> Iterator[Field]:
    """Yields the fields of an attribute whose type has a counterpart in protobuf."""
    try:
        default = declared.default() if declared.default else dataclasses.MISSING
        for field in _fields(declared.name, declared.hint, owner):
            if field.shape == "plain" and default in field.type.members:
                field = field._replace(type=field.type._replace(default=field.type.members.index(default)))
            if default is not dataclasses.MISSING and default != field.zero():
                break
            yield field
        else:
            return
    except TypeError as error:
        raise TypeError(f"{str(error).removesuffix('; ' + _USE_JSON)}; {_USE_JSON}") from None
    optional = f"declare {field.type.cls.__name__} | None = None, or " if field.shape == "plain" else ""
    advice = f"{optional}use {field.zero()!r}, and apply the default in the handler"
    raise TypeError(f"a stored message cannot keep the default {default!r}: {advice}")


def _fields(name: str, hint: object, owner: type) -> list[Field]:
    """Returns the variants of a union, or else the one field of an attribute."""
    hint = resolve(hint, owner)
    all_options = _options(hint, owner)
    options = [option for option in all_options if option not in (types.NoneType,)]
    if len(options) < 2:
        return [_field(name, hint, owner)]
    variants = []
    for option in options:
        inner, number, notes = _annotation(name, option, owner)
        variants.append(Field(name, number, "variant", _annotated_type(inner, notes, owner), None, _required(notes)))
    if len({variant.type.cls for variant in variants}) < len(variants):
        raise TypeError("the variants of a union need different classes")
    if types.NoneType not in all_options:
        raise TypeError("a union can be absent, so add | None")
    required = any(v.required for v in variants) or _required(unwrap(hint, owner)[1])
    return [variant._replace(required=required) for variant in variants]


def _options(hint: object, owner: type) -> list[object]:
    """Returns the members of a union. It looks through an Annotated without a number, as for a discriminator."""
    inner, notes = unwrap(hint, owner)
    if not _is_union(inner) or any(type(note) is int for note in notes):
        return [hint]
    return [option for arg in typing.get_args(inner) for option in _options(arg, owner)]


def _annotation(name: str, hint: object, owner: type) -> tuple[object, int, list[object]]:
    """Returns the type, the field number and all the notes of an Annotated."""
    inner, notes = unwrap(hint, owner)
    number = next((n for n in notes if type(n) is int), 0)
    if not 1 <= number < 2**29 or 19000 <= number <= 19999 or not _NAME.fullmatch(name):
        raise TypeError("give it an ASCII name and a protobuf field number, as in Annotated[int, 1]")
    return inner, number, notes + unwrap(without_none(inner), owner)[1]


def _required(notes: list[object]) -> bool:
    return any(note is Required or isinstance(note, Required) for note in notes)


def _annotated_type(hint: object, notes: list[object], owner: type) -> Type:
    hint, own_notes = unwrap(hint, owner)
    notes = notes + own_notes
    if any(map(_marks_json, notes)):
        raise TypeError("writ.AsJson belongs to a whole attribute: remove it from this part")
    of = _type(hint, next((n for n in notes if isinstance(n, str)), None), owner)
    if of.name == "enum":  # protobuf declares its members once, for all fields
        if former_names(object, notes, list(getattr(of.cls, "__members__"))):
            raise TypeError(f"the former names of its members belong to {of.cls.__name__}: decorate that class")
        return of
    return of._replace(former_names=former_names(of.cls, notes, [of.to_text(member) for member in of.members]))


def _field(name: str, hint: object, owner: type) -> Field:
    if without_none(hint) is not None:
        hint = without_none(hint)
        inner, notes = unwrap(hint, owner)
        if notes and without_none(inner) is None:
            raise TypeError("put None inside the annotation, as in Annotated[int | None, 1]")
    inner, number, notes = _annotation(name, hint, owner)
    origin, args = typing.get_origin(inner), typing.get_args(inner)
    if origin in (list, dict, frozendict) and _required(notes):
        raise TypeError(
            "a list or a dict cannot be required, because an empty one is not sent: check it in the handler"
        )
    if origin is list and args:
        return Field(name, number, "repeated", _annotated_type(args[0], notes, owner))
    if origin in (dict, frozendict) and args:
        key = _type(args[0], None, owner)
        if key.name not in ("string", "int64"):
            raise TypeError("the keys of a dict must be str or int")
        return Field(name, number, "map", _annotated_type(args[1], notes, owner), key, frozen=origin is frozendict)
    value = _annotated_type(without_none(inner) or inner, notes, owner)
    if without_none(inner) is None and value.name in ("message", "timestamp") and not _required(notes):
        raise TypeError(f"it can be absent, so declare it as {value.cls.__name__} | None")
    return Field(name, number, "plain" if without_none(inner) is None else "optional", value, None, _required(notes))


def _is_union(hint: object) -> bool:
    return isinstance(hint, types.UnionType)


def without_none(hint: object) -> object:
    args = typing.get_args(hint)
    if _is_union(hint) and len(args) == 2 and types.NoneType in args:
        return next(arg for arg in args if arg not in (types.NoneType,))
    return None


def _type(hint: object, scalar: str | None, owner: type) -> Type:
    hint, _ = unwrap(hint, owner)
    if typing.get_origin(hint) is Literal and all(type(arg) is str for arg in typing.get_args(hint)):
        return Type("text", str, typing.get_args(hint))
    if _is_union(hint):
        raise TypeError("give each variant of a union a number, as in Annotated[Card, 1] | Annotated[Cash, 2] | None")
    if isinstance(hint, type):
        if scalar is not None:
            if hint is int and scalar in INTEGERS or hint is float and scalar in ("float", "double"):
                return Type(scalar, hint)
            raise TypeError(f"{scalar!r} is not a protobuf type for {hint.__name__}")
        if hint in _SCALARS:
            return Type(_SCALARS[hint], hint)
        if hint in _TEXT_ZEROS:
            return Type("text", hint)
        if hint in (datetime, timedelta):
            return Type("timestamp" if hint is datetime else "duration", hint)
        if is_record(hint):
            return Type("message", hint)
        if issubclass(hint, enum.IntEnum):
            if not any(member == 0 for member in hint):
                raise TypeError(f"the enum {hint.__name__} needs a member with the value 0, which is the default")
            return Type("enum", hint)
        if issubclass(hint, enum.Enum) and {type(member.value) for member in hint} == {str}:
            return Type("text", hint, tuple(hint))
    if alternative := _ALTERNATIVES.get(getattr(typing.get_origin(hint) or hint, "__name__", "")):
        raise TypeError(f"{hint} cannot be stored: {alternative}")
    raise TypeError(
        f"{hint} cannot be stored: use int, float, bool, str, bytes, Decimal, UUID, date, datetime, timedelta,"
        " an enum, a dataclass or a BaseModel"
    )


def declared_types(package: str, roots: Iterable[type]) -> dict[str, type]:
    """Returns the classes and all that their fields refer to, by their protobuf names."""
    classes: dict[str, type] = {}
    waiting = list(roots)
    while waiting:
        cls = waiting.pop()
        name = full_name(cls, package)
        if name not in classes:
            classes[name] = cls
            if not issubclass(cls, enum.IntEnum):
                waiting += (f.type.cls for f in fields(cls).values() if f.type.name in ("message", "enum"))
        elif classes[name] is not cls:
            raise TypeError(f"two classes are named {name}: rename one of them")
    return classes
