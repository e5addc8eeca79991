import unittest

import writ
from trip import Book, Extend, Open, Travel, app, book, extend, flights, open_flight, travel, trips
from writ.testing import Runtime, explore_failures

FLIGHTS = ["out", "back", "onward"]


class TripTest(unittest.TestCase):
    def test_all_seats_or_none(self) -> None:
        outcomes = set()

        def begin(runtime: Runtime) -> None:
            for id in FLIGHTS:
                runtime.call(open_flight, id, Open(seats=1))
            runtime.start(book, "ann", Book(["out", "back"]))
            runtime.finish_sagas()
            runtime.start(extend, "ann", Extend("onward"))

        def check(runtime: Runtime) -> None:
            taken = [id for id in FLIGHTS if runtime.get(flights, id).trips]
            self.assertEqual(runtime.get(trips, "ann").flights, taken)
            outcomes.add(len(taken))

        explore_failures(app, begin, check)
        self.assertEqual(outcomes, {0, 2, 3})

    def test_group_without_enough_seats_keeps_none(self) -> None:
        with Runtime(app, sink_functions=True) as runtime:
            runtime.call(open_flight, "out", Open(seats=1))
            with self.assertRaisesRegex(writ.RejectedError, "NO_SEAT"):
                runtime.call(travel, "family", Travel(["ann", "bob"], ["out"]))
            self.assertEqual(runtime.get(flights, "out").trips, [])
            self.assertEqual(runtime.call(travel, "family", Travel(["ann"], ["out"])).travellers, ["ann"])
