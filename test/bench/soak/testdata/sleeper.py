"""The worker of the rows behind-events and trouble. Its kind is like the compiled kinds sleeper and errand."""

import time
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

from writ import App, Context, Next

app = App("soak.v1")


@dataclass
class Count:
    value: Annotated[int, 1]


@dataclass
class Broadcast:
    value: Annotated[int, 1]


@dataclass
class Sleep:
    pass


@dataclass
class Errand:
    value: Annotated[int, 1]


@dataclass
class Work:
    pass


kind = app.kind("remote", Count)


@kind.command
def broadcast(c: Context, state: Count, events: Broadcast) -> Count:
    for i in range(events.value):
        c.emit("remote", f"{c.id}-{i}", Sleep())
    return state


@kind.event
def sleep(c: Context, state: Count, event: Sleep) -> None:
    time.sleep(0.01)
    state.value += 1


@kind.command
def work(c: Context, state: Count, command: Work) -> Count:
    time.sleep(0.01)
    return state


@kind.saga(deadline=timedelta(seconds=10))
def errand(c: Context, state: Count, command: Errand) -> Next[Count]:
    return work.call(f"first-{c.id}", Work(), undo=work.call(f"first-{c.id}", Work())).then(second)


@errand.step
def second(c: Context, state: Count, reply: Count) -> Next[Count]:
    return work.call(f"second-{c.id}", Work(), undo=work.call(f"second-{c.id}", Work())).then(done)


@errand.step
def done(c: Context, state: Count, reply: Count) -> Next[Count]:
    return errand.finish(state)


app.run()
