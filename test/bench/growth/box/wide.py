"""Arguments: KINDS NAME. The worker of an app with many kinds, which the benchmark "features" deploys."""

import sys
from dataclasses import make_dataclass
from typing import Annotated, Any

import writ

kinds, name = sys.argv[1:]
app = writ.App(name)


def message(name: str) -> type:
    return make_dataclass(name, [(f"field{i}", Annotated[str, i], "") for i in range(1, 11)])


def declare(number: int) -> None:
    state, command = message(f"State{number}"), message(f"Set{number}")

    def handle(c: writ.Context, s: Any, cmd: Any) -> Any:
        return s

    handle.__annotations__ |= {"s": state, "cmd": command, "return": state}
    app.kind(f"{name}_{number}", state).command(handle)


for number in range(int(kinds)):
    declare(number)
app.run()
