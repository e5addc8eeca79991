"""Stand-ins for a language model, a search engine and a mail service. Replace them with your vendors' libraries."""

import time
from collections.abc import Generator
from dataclasses import dataclass
from typing import Annotated, Literal

SECONDS_PER_WORD = 0.1
sent_mails: dict[str, str] = {}


@dataclass
class Message:
    role: Annotated[Literal["user", "model", "tool"], 1]
    text: Annotated[str, 2]
    tool: Annotated[str, 3] = ""
    """The tool to which the model passes the text, or "" if the text is its answer."""


def stream_model(messages: list[Message]) -> Generator[Message]:
    """Yields the next message in pieces. It searches, mails the result if the user asks for that, and answers."""
    start = max(i for i, message in enumerate(messages) if message.role == "user")
    question = messages[start].text
    used = {message.tool for message in messages[start:]}
    if "novel" in question:
        tool, text = "", "and then " * 3000
    elif "search" not in used:
        tool, text = "search", question
    elif "mail" in question and "mail" not in used:
        tool, text = "mail", messages[-1].text
    else:
        tool, text = "", messages[-1].text
    for i, word in enumerate(text.split()):
        time.sleep(SECONDS_PER_WORD)
        yield Message("model", f" {word}" if i else word, tool)


def search(query: str) -> str:
    return "The ferry leaves at nine." if "ferry" in query else "Nothing was found."


def send_mail(text: str, idempotency_key: str) -> None:
    sent_mails.setdefault(idempotency_key, text)
