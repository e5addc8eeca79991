"""Stores generated instances of installed packages' models on a node, and counts the models that come back equal."""

import importlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import make_dataclass
from pathlib import Path
from typing import Annotated

import writ
from instances import SEED, candidates
from pydantic import BaseModel

MODULES = "openai.types openai.types.chat openai.types.responses anthropic.types mcp.types fastapi.openapi.models"
PER_MODULE, INSTANCES, PER_APP = 70, 5, 50


def models() -> Iterator[type[BaseModel]]:
    for module in map(importlib.import_module, sys.argv[1:] or MODULES.split()):
        members = [getattr(module, name) for name in dir(module)]
        found = [m for m in members if isinstance(m, type) and issubclass(m, BaseModel) and m.model_fields]
        yield from found[:: len(found) // PER_MODULE + 1]


def instances(model: type[BaseModel]) -> list[BaseModel]:
    valid = []
    for value in candidates(model.model_json_schema()):
        with suppress(ValueError):
            valid.append(model.model_validate_json(json.dumps(value)))
    return valid[:INSTANCES]


def declare(app: writ.App, number: int, model: type[BaseModel]) -> writ.Command:
    holder = make_dataclass(f"M{number}", [("value", Annotated[model | None, 1, writ.AsJson], None)])

    @app.kind(f"model{number}", holder).command
    def put(c: writ.Context, s: holder, cmd: holder) -> holder:
        s.value = cmd.value
        return s

    return put


def comes_back(client: writ.Client, put: writ.Command, value: BaseModel) -> bool:
    """Reports whether a value is accepted. It fails if an accepted one has changed."""
    try:
        reply = client.call(put, "a", put.message(value))
    except (ValueError, writ.NotExecutedError) as error:
        print(f"refused: {type(value).__name__}: {error}")
        return False
    shown = writ.decode(put.message, client.read(put.kind.name, "a").value)
    for read in reply, client.get(put.kind, "a"), shown:
        assert read.value == value, f"{value!r} has come back as {read.value!r}"
    return True


def main() -> None:
    samples = {model: instances(model) for model in models()}
    cases, equal = [(model, values) for model, values in samples.items() if values], 0
    for first in range(0, len(cases), PER_APP):
        app = writ.App(f"models{first}.v1")
        puts = [(declare(app, n, model), values) for n, (model, values) in enumerate(cases[first:][:PER_APP], first)]
        Path("manifest").write_text(app.manifest() + "\n")
        subprocess.run([os.environ["WRIT_NODE"], "deploy", "--", "cat", "manifest"], check=True, stdout=subprocess.PIPE)
        with app.start(), writ.Client([os.environ["WRIT_URL"]]) as client:
            equal += sum(all(comes_back(client, put, value) for value in values) for put, values in puts)
    print(f"seed {SEED}: {equal} of {len(cases)} models come back equal; {len(samples) - len(cases)} had no instance")
    assert len(cases) >= 100 and equal >= 0.95 * len(cases)


main()
