"""Tests what Runtime offers for whole flows. examples/recipes has the ordinary uses."""

import asyncio
import contextlib
import io
import unittest
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Annotated
from unittest import mock

import writ
from writ.testing import Runtime, explore_failures

HOUR = timedelta(hours=1)


@dataclass
class Note:
    proto_name = "notes.v1.Note"
    text: Annotated[str, 1] = ""


@dataclass
class Run:
    pass


@dataclass
class Stop:
    pass


def shop(version=1, step="woken", settings={"worker": {"key_window": "24h"}}):
    @dataclass
    class Box:
        notes: Annotated[list[str], 1]
        if version > 1:
            extra: Annotated[int, 2] = 0

    app = writ.App("shop.v1", emits_to=["inbox"])
    boxes = app.kind("box", Box)
    history, vendor = boxes.journal("history", Note), boxes.sink("vendor", Note, Note, settings)
    hooks = writ.Source("hooks", {"webhook": {"retry_horizon": "1h"}, "routes": {"*": "ignore"}})
    inbox = boxes.requester(app.foreign_command("inbox", Stop, writ.Empty))
    made = SimpleNamespace(calls=[], during_call=lambda: None)

    @vendor.function
    def serve(call: writ.SinkCall, note: Note) -> Note:
        made.calls.append(call)
        made.during_call()
        return Note(f"v{version}")

    @inbox.on_answer
    def answered(c: writ.Context, s: Box, answer: writ.Answer[Stop, writ.Empty]) -> None:
        pass

    @boxes.command_with(routes=[hooks.route("noted", {"id": "/box", "fields": "/data"})])
    def note(c: writ.Context, s: Box, cmd: Note) -> Box:
        match cmd.text:
            case "bad":
                raise writ.Reject("BAD")
            case "early" if c.time.year == 2000:
                raise writ.NotYet(timedelta(seconds=5), "EARLY")
            case "request":
                inbox.emit(c, c.id, Stop())
        s.notes.append(cmd.text)
        if version > 1:
            s.extra += 1
        history.append(c, cmd)
        c.emit("inbox", c.id, cmd)
        return s

    @boxes.event
    def told(c: writ.Context, s: Box, event: Note) -> None:
        s.notes.append(f"{event.text} from {c.source.kind}/{c.source.id}")

    @boxes.saga()
    def run(c: writ.Context, s: Box, cmd: Run) -> writ.Next[None]:
        return run.reply_now(None, writ.sleep(HOUR, woken))

    def woken(c: writ.Context, s: Box, _: writ.Empty) -> writ.Next[None]:
        return vendor.call(c.id, Note(), harmless=True).then(served).otherwise(refused)

    woken.__name__ = step
    woken = run.step(woken)

    @run.recovery
    def refused(c: writ.Context, s: Box, why: writ.Rejection) -> writ.Next[None]:
        return writ.sleep(HOUR, woken)

    @run.step
    def served(c: writ.Context, s: Box, reply: Note) -> writ.Next[None]:
        s.notes.append(f"{reply.text} in v{version}")
        return run.finish(None)

    @boxes.command
    def stop(c: writ.Context, s: Box, cmd: Stop) -> Note:
        if running := run.running(c):
            run.cancel(c)
        return Note(str(running))

    @boxes.query
    def peek(c: writ.Context, s: Box, query: Stop) -> Note:
        return Note(str(run.running(c)))

    vars(made).update(locals())
    return made


def mail():
    app = writ.App("mail.v1")
    inboxes = app.kind("inbox", Note)

    @inboxes.event
    def arrived(c: writ.Context, s: Note, event: Note) -> None:
        s.text += event.text

    return app, inboxes


class Flows(unittest.TestCase):
    def setUp(self):
        self.v1 = shop()

    def notes(self, runtime):
        return runtime.get(self.v1.boxes, "a").notes

    def test_webhooks(self):
        with Runtime(self.v1.app) as runtime:

            def send(data, type="noted", **options):
                runtime.webhook(self.v1.hooks, {"type": type, "box": "a", "data": data}, **options)

            for id in ("1", "1", None, None):
                send({"text": "x"}, id=id)
            send({}, "other")
            runtime.webhook("hooks", '{"type": "noted", "box": "a", "data": {"text": "raw"}}', headers={"X-A": "b"})
            self.assertRaisesRegex(writ.RejectedError, "BAD", send, {"text": "bad"})
            self.assertEqual(self.notes(runtime), ["x", "x", "x", "raw"])
            self.assertEqual(runtime.journal(self.v1.boxes, "a", self.v1.history), list(map(Note, self.notes(runtime))))
            self.assertEqual(runtime.journal(self.v1.boxes, "b", self.v1.history), [])

    def test_injected_events(self):
        with Runtime(self.v1.app, seed=1) as runtime:
            runtime.emit(self.v1.boxes, "a", Note("x"))
            runtime.emit(self.v1.boxes, "a", Note("y"), source=("order", "7"))
            self.assertEqual(self.notes(runtime), ["x from test/test", "y from order/7"])
            self.assertRaisesRegex(writ.WritError, "no app", runtime.emit, mail()[1], "a", Note())

    def test_events_leave_until_their_app_is_deployed(self):
        app, inboxes = mail()
        with Runtime(self.v1.app, seed=2) as runtime:
            runtime.call(self.v1.note, "a", Note("x"))
            runtime.quiesce()
            runtime.deploy(app)
            runtime.call(self.v1.note, "a", Note("y"))
            runtime.quiesce()
            self.assertEqual(runtime.sent("inbox", Note), [Note("x"), Note("y")])
            self.assertEqual((runtime.sent("inbox", Stop), runtime.sent("box", Note)), ([], []))
            self.assertEqual(runtime.get(inboxes, "a").text, "y")

    def test_a_request_needs_its_app(self):
        with self.assertRaisesRegex(AssertionError, "no loaded app has inbox"), Runtime(self.v1.app) as runtime:
            runtime.call(self.v1.note, "a", Note("request"))

    def test_bad_starts(self):
        self.assertRaisesRegex(AssertionError, "given twice", Runtime, self.v1.app, shop(2).app)
        self.assertRaisesRegex(AssertionError, "from 2000", Runtime, self.v1.app, now=datetime(1970, 1, 1, tzinfo=UTC))
        wrong = shop(settings={"worker": {"key_window": "a day"}})
        self.assertRaisesRegex(AssertionError, "key_window.*24h", Runtime, wrong.app)

    def test_deploy(self):
        v2 = shop(2)
        with Runtime(self.v1.app, sink_functions=True, seed=3) as runtime:
            runtime.call(self.v1.note, "a", Note("old"))
            runtime.call(self.v1.run, "a", Run())
            self.assertRaisesRegex(writ.WritError, "woken.*Affects 1 open saga", runtime.deploy, shop(3, "other").app)
            runtime.deploy(v2.app)
            self.assertEqual(runtime.call(v2.note, "a", Note("new")), v2.Box(["old", "new"], 1))
            runtime.finish_sagas()
            self.assertEqual((self.notes(runtime)[-1], self.v1.calls), ("v2 in v2", []))
            runtime.deploy(self.v1.app, force=True)
            runtime.call(self.v1.note, "a", Note("back"))
            self.assertEqual(runtime.get(v2.boxes, "a").extra, 1)

    def test_running(self):
        with Runtime(self.v1.app, sink_functions=True) as runtime:

            def stop():
                return runtime.call(self.v1.stop, "a", Stop()).text

            self.assertEqual(stop(), "False")
            runtime.call(self.v1.run, "a", Run())
            self.assertEqual([stop(), stop()], ["True", "False"])
            runtime.call(self.v1.run, "a", Run())
            runtime.finish_sagas()
            self.assertEqual((stop(), self.notes(runtime)), ("False", ["v1 in v1"]))
        with self.assertRaisesRegex(AssertionError, "a query cannot ask"), Runtime(self.v1.app) as runtime:
            self.assertRaises(writ.WritError, runtime.ask, self.v1.peek, "a", Stop())

    def test_a_hold_starts_no_attempt(self):
        for seed in range(1, 6):
            with self.subTest(seed=seed), Runtime(self.v1.app, sink_functions=True, seed=seed) as runtime:
                release = runtime.hold(self.v1.vendor)
                runtime.call(self.v1.run, "a", Run())
                runtime.advance(30 * HOUR)
                release()
                runtime.quiesce()
                self.assertEqual(self.notes(runtime), ["v1 in v1"])

    def test_a_failure_names_its_seed(self):
        with self.assertRaisesRegex(AssertionError, "seed=7") as failure, Runtime(self.v1.app, seed=7) as runtime:
            runtime.call(self.v1.note, "a", Note("request"))
        self.assertNotIn("go test", str(failure.exception))

    def test_clients(self):
        v1 = self.v1
        with Runtime(v1.app) as runtime, runtime.client() as client:
            self.assertEqual(client.call(v1.note, "a", Note("x"), key="k").notes, ["x"])
            self.assertTrue(client.submit("box", "a", "Note", {"text": "x"}, key="k").replayed)
            self.assertRaisesRegex(writ.RejectedError, "BAD", client.call, v1.note, "a", Note("bad"))
            self.assertRaises(writ.NotExecutedError, client.call, v1.note, "a", Note(), if_version=9)
            began = runtime.time
            self.assertRaisesRegex(writ.NotExecutedError, "NOT_YET", client.call, v1.note, "a", Note("early"))
            self.assertAlmostEqual((runtime.time - began).total_seconds(), 55, delta=5)
            runtime.advance(3 * 24 * HOUR)

            async def together():
                await asyncio.gather(*(runtime.async_client().call(v1.note, str(n), Note()) for n in range(50)))

            asyncio.run(together())
            runtime.deploy(shop(2).app)
            self.assertEqual((client.count("box"), list(client.journal(v1.boxes, "a", v1.history))), (51, [Note("x")]))

    def test_batches_are_retried_in_virtual_time(self):
        with Runtime(self.v1.app) as runtime:
            client = runtime.client()
            with self.assertRaises(writ.BatchError) as failed:
                client.call_many(self.v1.note, [("a", Note("x")), ("b", Note("early")), ("c", Note("bad"))])
            self.assertEqual({i: e.reason for i, e in failed.exception.errors.items()}, {1: "NOT_YET", 2: "BAD"})
            self.assertEqual((self.notes(runtime), client.find(self.v1.boxes, "c")), (["x"], None))
        with Runtime(self.v1.app, now=datetime(2000, 12, 31, 23, 59, 40, tzinfo=UTC)) as runtime:
            self.assertEqual(runtime.client().call_many(self.v1.note, [("a", Note("early"))])[0].notes, ["early"])

    def test_what_a_client_cannot_do_fails_the_test(self):
        with self.assertRaisesRegex(writ.WritError, "cannot watch"), Runtime(self.v1.app) as runtime:
            with contextlib.suppress(writ.WritError):
                next(runtime.client().watch("box"))
        with self.assertLogs("writ") as logs, self.assertRaises(AssertionError):
            with Runtime(self.v1.app, sink_functions=True) as runtime:
                self.v1.during_call = lambda: runtime.client().get(self.v1.boxes, "a")
                runtime.call(self.v1.run, "a", Run())
                runtime.advance(HOUR + timedelta(seconds=1))
        self.assertIn("cannot call its own Runtime", logs.output[0])

    def test_exploring_is_bounded_and_shows_progress(self):
        now, v2 = datetime(2031, 5, 6, tzinfo=UTC), shop(2)

        def setup(runtime):
            self.assertEqual(runtime.time.date(), now.date())
            self.assertEqual(runtime.call(self.v1.note, "a", Note()).notes, [""])
            runtime.deploy(v2.app)
            self.assertEqual(runtime.get(v2.boxes, "a").extra, 0)

        def check(runtime):
            self.assertEqual(self.notes(runtime), ["", "v2 in v2"])
            requests.append(len(runtime.sent("vendor", Note)))

        requests, apps = [], [self.v1.app, mail()[0]]
        with mock.patch("writ._runtime._PROGRESS_SECONDS", 0), contextlib.redirect_stderr(io.StringIO()) as shown:
            explore_failures(apps, lambda r: r.start(v2.run, "a", Run()), check, setup=setup, max_failures=1, now=now)
        self.assertEqual(max(requests), 2)
        self.assertIn("1 runs have passed, and at least 4 more follow", shown.getvalue())
        self.assertRaisesRegex(ValueError, "positive", explore_failures, apps, print, print, max_failures=0)

    def test_calls_that_are_given_up(self):
        @dataclass
        class Log:
            lines: Annotated[list[str], 1]

        app = writ.App("hooks.v1")
        logs = app.kind("log", Log)
        settings = {"worker": {"key_window": "24h", "receivers": "by_id", "give_up_after": "10m"}}
        hooks = logs.sink("hooks", Note, writ.Empty, settings)

        @logs.command
        def notify(c: writ.Context, s: Log, cmd: Note) -> None:
            hooks.emit(c, cmd.text, cmd)

        @hooks.function
        def send(call: writ.SinkCall, note: Note) -> None:
            if call.id == "dead":
                raise writ.NoConnection(call.id)
            if call.id == "broken":
                raise RuntimeError("status 500")

        @hooks.on_answer
        def answered(c: writ.Context, s: Log, answer: writ.Answer[Note, writ.Empty]) -> None:
            s.lines.append(f"{answer.request.text} {'expired' if answer.expired else 'taken'}")

        self.assertRaisesRegex(AssertionError, "on_unknown", Runtime, app)

        @hooks.on_unknown
        def unknown(c: writ.Context, s: Log, answer: writ.UnknownAnswer[Note]) -> None:
            s.lines.append(f"{answer.request.text} {answer.reason}")

        with Runtime(app, sink_functions=True) as runtime:
            for receiver in ("fine", "dead", "broken"):
                runtime.call(notify, "a", Note(receiver))
            runtime.advance(HOUR)
            self.assertCountEqual(runtime.get(logs, "a").lines, ["fine taken", "dead expired", "broken GIVEN_UP"])


if __name__ == "__main__":
    unittest.main()
