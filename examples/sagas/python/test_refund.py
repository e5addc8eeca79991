import unittest
from datetime import timedelta

import writ
from refund import Budget, Claim, Decide, app, bank, budgets, claim, decide, fund, refunds
from writ.testing import Runtime, explore_failures


class RefundTest(unittest.TestCase):
    def open_bank(self, runtime: Runtime) -> None:
        self.paid = 0

        def pay(request: Claim) -> writ.Empty:
            self.paid += request.cents
            return writ.Empty()

        runtime.answer(bank, pay)
        runtime.call(fund, "support", Budget(9000))

    def test_paid_or_returned_to_the_budget(self) -> None:
        def begin(runtime: Runtime) -> None:
            runtime.start(claim, "r1", Claim("ann", 5000))
            runtime.advance(timedelta(hours=1))
            runtime.start(decide, "r1", Decide(approved=True))

        def check(runtime: Runtime) -> None:
            outcome = runtime.get(refunds, "r1").status, self.paid, runtime.get(budgets, "support").cents
            self.assertIn(outcome, [("paid", 5000, 4000), ("denied", 0, 9000)])

        explore_failures(app, begin, check, setup=self.open_bank, must_finish=True)

    def test_only_small_claims_are_paid_without_approval(self) -> None:
        with Runtime(app, sink_functions=True) as runtime:
            self.open_bank(runtime)
            for cents in (1000, 5000):
                self.assertEqual(runtime.call(claim, str(cents), Claim("ann", cents)).status, "waiting")
            runtime.advance(timedelta(hours=73))
            self.assertEqual((self.paid, runtime.get(budgets, "support").cents), (1000, 8000))

    def test_a_denial_withdraws_a_payment_that_waits(self) -> None:
        with Runtime(app, sink_functions=True) as runtime:
            self.open_bank(runtime)
            release = runtime.hold(bank)
            runtime.call(claim, "r1", Claim("ann", 1000))
            runtime.advance(timedelta(hours=73))
            runtime.call(decide, "r1", Decide(approved=False))
            runtime.quiesce()
            release()
            runtime.finish_sagas()
            self.assertEqual((runtime.get(refunds, "r1").status, self.paid), ("denied", 0))
