"""A "type" alias stands for its type everywhere, and an annotation that Writ does not need may be undefined."""

import json
import unittest
from dataclasses import InitVar, dataclass, make_dataclass
from decimal import Decimal
from typing import TYPE_CHECKING, Annotated, ClassVar

import writ
from writ._validation import validated
from writ.testing import World

if TYPE_CHECKING:
    from logging import Logger

    from writ import Context, Next


@dataclass
class Tag:
    name: Annotated[str, 1] = ""


@dataclass
class Other:
    pass


type Same[T] = T
type Many[T] = list[T]
type Maybe[T = int] = T | None
type Swapped[V, K = str] = dict[K, V]
type First[T] = Annotated[T, 1]
type Json[T] = Annotated[T, writ.AsJson]
type Stored[T] = Annotated[T | None, 1, writ.AsJson]
type Tree[T] = T | list[Tree[T]]
type Named = Same[Tag]
type Either = Named | Other
type Continued[R] = writ.Next[R]


def holder(hint):
    return make_dataclass("Holder", [("v", hint)])


def manifest(hint):
    app = writ.App("a.v1")
    app.message(holder(hint))
    return app.manifest()


def declare(tag, either, following, several):
    app = writ.App("a.v1")
    tags = app.kind("tag", tag)
    tags.table("t", tag)
    tags.journal("j", tag)
    tags.sink("s", tag, tag)
    app.foreign_command("far", tag, tag)

    @tags.command
    def put(c: Context, s: Logger, cmd: tag) -> tag | None:
        s.name = cmd.name
        return s

    @tags.query
    def look(c: Context, s: tag, query: tag) -> tag:
        return s

    @tags.event
    def notice(c: Context, s: tag, event: tag) -> Logger: ...

    @tags.saga()
    def begin(c: Context, s: tag, cmd: Other) -> following: ...

    @begin.step
    def step(c: Context, s: tag, reply: either) -> Next[tag]: ...

    @begin.join
    def join(c: Context, s: tag, replies: several) -> Next[tag]: ...

    return app, put


class Aliases(unittest.TestCase):
    def test_fields(self):
        for alias, written_out in [
            (Annotated[Many[str], 1], Annotated[list[str], 1]),
            (First[Many[Named]], Annotated[list[Tag], 1]),
            (First[Maybe], Annotated[int | None, 1]),
            (First[Maybe[Same[Decimal]]], Annotated[Decimal | None, 1]),
            (First[Swapped[Tag]], Annotated[dict[str, Tag], 1]),
            (First[Swapped[str, int]], Annotated[dict[int, str], 1]),
            (First[Json[Many[int]]], Annotated[list[int], 1, writ.AsJson]),
            (Maybe[First[Tag] | Annotated[Other, 2]], Annotated[Tag, 1] | Annotated[Other, 2] | None),
        ]:
            with self.subTest(alias):
                self.assertEqual(manifest(alias), manifest(written_out))

    def test_a_json_field_checks_the_arguments(self):
        for hint, good, bad in [
            (Stored[Many[int]], [1], ["1"]),
            (Stored[Swapped[Maybe]], {"a": None}, 17),
            (Annotated[Json[Tree[str]], 1], ["a", ["b"]], ["a", [1]]),
        ]:
            with self.subTest(hint):
                self.assertEqual(validated(holder(hint), writ.marshal(Tag(json.dumps(good)))).v, good)
                self.assertRaises(writ.Invalid, validated, holder(hint), writ.marshal(Tag(json.dumps(bad))))

    def test_a_type_variable_without_a_value_is_refused(self):
        for hint in Stored, Stored[list[Many]], Annotated[Many, 1]:
            self.assertRaisesRegex(TypeError, r"Holder\.v: .*\bT\b", manifest, hint)

    def test_declarations(self):
        app, put = declare(Named, Either, Continued[Named], Many[Either])
        self.assertEqual(app.manifest(), declare(Tag, Tag | Other, writ.Next[Tag], list[Tag | Other])[0].manifest())
        self.assertEqual(World(app).call(put, "a", Tag("x")), writ.decode(Named, {"name": "x"}))

    def test_only_the_needed_annotations_must_be_defined(self):
        @dataclass
        class Logged:
            log: ClassVar[Logger]
            n: Annotated[int, 1] = 0
            parent: InitVar[Logger | None] = None

            def __post_init__(self, parent: Logger | None):
                self.n = abs(self.n)

        def put(c: writ.Context, s: Tag, cmd: Logger) -> Tag: ...

        self.assertEqual(validated(Logged, writ.marshal(holder(Annotated[int, 1])(-2))).n, 2)
        self.assertRaisesRegex(NameError, "Logger .*TYPE_CHECKING", writ.App("a.v1").kind("tag", Tag).command, put)
