"""Tests the agent in virtual time, without a cluster."""

import unittest
from datetime import timedelta
from unittest.mock import patch

import agent
import vendors
import writ
from agent import Ask, Decide, Prompt, Report, Stop, ask, conversations, decide, report, stop
from vendors import Message
from writ.testing import Runtime

FERRY = "The ferry leaves at nine."


class AgentTest(unittest.TestCase):
    def setUp(self) -> None:
        vendors.SECONDS_PER_WORD = 0
        vendors.sent_mails.clear()
        self.reporter = patch.object(agent, "reporter").start()
        self.addCleanup(patch.stopall)
        self.runtime = Runtime(agent.app, sink_functions=True)
        self.addCleanup(self.runtime.close)

    def expect(self, status: str, text: str) -> int:
        """Lets the agent work, checks what the user sees, and returns the round."""
        self.runtime.advance(timedelta(seconds=10))
        s = self.runtime.get(conversations, "ann")
        self.assertEqual((s.status, s.text), (status, text))
        return s.round

    def propose_mail(self) -> int:
        self.runtime.call(ask, "ann", Ask("mail me the time of the ferry"))
        return self.expect("approval", FERRY)

    def test_only_an_approved_mail_is_sent(self) -> None:
        self.runtime.call(decide, "ann", Decide(self.propose_mail(), approved=False))
        self.expect("idle", "The mail was not approved.")

        expired = self.propose_mail()
        self.runtime.advance(timedelta(days=1))
        self.expect("idle", "The tool has failed: WAIT_TIMEOUT")

        current = self.propose_mail()
        self.runtime.crash()
        with self.assertRaisesRegex(writ.RejectedError, "NOT_WAITING"):
            self.runtime.call(decide, "ann", Decide(expired, approved=True))
        self.runtime.call(decide, "ann", Decide(current, approved=True))
        self.expect("idle", "The mail is on its way.")
        self.assertEqual(list(vendors.sent_mails.values()), [FERRY])

    def test_stop_ends_the_turn_but_not_an_approved_mail(self) -> None:
        earlier = self.propose_mail()
        releases = self.runtime.hold(agent.model), self.runtime.hold(agent.mail)
        self.runtime.call(decide, "ann", Decide(earlier, approved=True))
        current = self.expect("working", "")
        self.runtime.call(report, "ann", Report(current, "The mail"))
        self.runtime.call(report, "ann", Report(earlier, "late"))
        self.expect("working", "The mail")

        self.runtime.call(stop, "ann", Stop())
        self.expect("stopped", "SAGA_CANCELLED")
        for release in releases:
            release()
        self.runtime.call(ask, "ann", Ask("ferry"))
        self.expect("idle", FERRY)
        self.assertEqual(list(vendors.sent_mails.values()), [FERRY])

    def test_the_function_reports_until_it_is_unwanted(self) -> None:
        call = writ.SinkCall("key", source=writ.Address("conversation", "ann"))
        self.reporter.call.side_effect = lambda *_: call.unwanted.set()
        with self.assertRaises(InterruptedError):
            agent.complete(call, Prompt(1, [Message("user", "write a novel")]))
        self.reporter.call.assert_called_once_with(report, "ann", Report(1, "and"))

    def test_an_endless_loop_with_large_results_is_stopped(self) -> None:
        self.runtime.answer(agent.model, lambda _: Message("model", "more", tool="search"))
        self.runtime.answer(agent.search, lambda _: agent.Text("x" * 80_000))
        self.runtime.call(ask, "ann", Ask("read everything"))
        self.assertEqual(self.expect("stopped", "TOO_MANY_ROUNDS"), agent.MAX_ROUNDS)
