"""The app and the messages that the recipes share."""

from dataclasses import dataclass
from typing import Annotated

import writ


@dataclass
class Payment:
    card: Annotated[str, 1]
    amount_minor: Annotated[int, 2]


@dataclass
class Mail:
    to: Annotated[str, 1]
    text: Annotated[str, 2]


@dataclass
class Text:
    text: Annotated[str, 1]


@dataclass
class Receipt:
    id: Annotated[str, 1]


app = writ.App("shop.v1", reuse_threads=True)
orders = app.kind("order", Receipt)
