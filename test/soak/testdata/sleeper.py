"""The worker of the row behind-events. Its kind is like the compiled kind sleeper."""

import time
from dataclasses import dataclass
from typing import Annotated

from writ import App, Context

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


app.run()
