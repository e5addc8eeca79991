"""An agent that calls a model and its tools in a loop. Each conversation is an entity, and each turn is a saga."""

import os
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Literal

import vendors
import writ
from vendors import Message
from writ import Context, Empty, Next

MAX_ROUNDS = 20  # of one turn, because a model can ask for tools without end
MAX_PROMPT_BYTES = 900_000  # a request may have 1 MiB
MAX_PROMPT_MESSAGES = 1000
REPORT_SECONDS = 0.5  # each report is a commit


@dataclass
class Conversation:
    status: Annotated[Literal["idle", "working", "approval", "stopped"], 1]
    text: Annotated[str, 2]
    """Depending on the status: the answer, the model's draft, the mail to approve, or why the turn has stopped."""
    round: Annotated[int, 3]
    """Grows with each prompt and decision. Reports and decisions name it, so that late ones have no effect."""
    rounds_left: Annotated[int, 4]
    messages: Annotated[int, 5]


@dataclass
class Ask:
    text: Annotated[str, 1]


@dataclass
class Decide:
    round: Annotated[int, 1]
    approved: Annotated[bool, 2]


@dataclass
class Stop:
    pass


@dataclass
class Report:
    round: Annotated[int, 1]
    draft: Annotated[str, 2]


@dataclass
class Prompt:
    round: Annotated[int, 1]
    messages: Annotated[list[Message], 2]


@dataclass
class Text:
    text: Annotated[str, 1]


app = writ.App("agent.v1", reuse_threads=True)
conversations = app.kind("conversation", Conversation)
transcript = conversations.table("transcript", Message)
search = conversations.sink("search", Text, Text, {"worker": {"key_window": "24h"}})
mail = conversations.sink("mail", Text, Empty, {"worker": {"key_window": "24h"}})
# [START function]
model = conversations.sink("model", Prompt, Message, {"worker": {"key_window": "24h", "timeout": "15m"}})

# [END function]
NODES = os.environ.get("WRIT_URL", "http://localhost:7401").split(",")
reporter = writ.Client(NODES, token=os.environ.get("WRIT_TOKEN"), timeout=1)


def remember(c: Context, s: Conversation, message: Message) -> None:
    transcript.put(c, f"{s.messages:010}", message)
    s.messages += 1


def recent_messages(c: Context) -> list[Message]:
    """Returns as much of the transcript's end as fits into a prompt."""
    messages: list[Message] = []
    size = 0
    for _, message in transcript.range(c, reverse=True):
        size += len(message.text.encode())
        if size > MAX_PROMPT_BYTES or len(messages) == MAX_PROMPT_MESSAGES:
            break
        messages.append(message)
    return messages[::-1]


def think(c: Context, s: Conversation, message: Message) -> Next[Conversation]:
    """Adds a message to the transcript, and asks the model what to do next."""
    remember(c, s, message)
    s.status, s.text = "working", ""
    s.round += 1
    s.rounds_left -= 1
    prompt = Prompt(s.round, recent_messages(c))
    if not prompt.messages:
        raise writ.Reject("MESSAGE_TOO_LONG")
    return model.call(c.id, prompt, harmless=True, timeout=timedelta(hours=1), give_up=True).then(act)


@conversations.saga()
def ask(c: Context, s: Conversation, cmd: Ask) -> Next[Conversation]:
    if s.status in ("working", "approval"):
        raise writ.Reject("BUSY", "wait for the answer, or send Stop")
    s.rounds_left = MAX_ROUNDS
    thinking = think(c, s, Message("user", cmd.text))
    return ask.reply_now(s, then=thinking)


@ask.step
def act(c: Context, s: Conversation, message: Message) -> Next[Conversation]:
    remember(c, s, message)
    if not message.tool:
        s.status, s.text = "idle", message.text
        return ask.finish(s)
    if s.rounds_left == 0:
        raise writ.Reject("TOO_MANY_ROUNDS")
    if message.tool == "search":
        request = search.call(c.id, Text(message.text), harmless=True, timeout=timedelta(minutes=1), give_up=True)
        return request.then(found).otherwise(tool_failed)
    if message.tool == "mail":
        s.status, s.text = "approval", message.text
        return writ.wait(decided, timeout=timedelta(days=1)).otherwise(tool_failed)
    return think(c, s, Message("tool", "There is no such tool."))


@ask.step
def found(c: Context, s: Conversation, result: Text) -> Next[Conversation]:
    return think(c, s, Message("tool", result.text))


@ask.step
def decided(c: Context, s: Conversation, decision: Decide) -> Next[Conversation]:
    if not decision.approved:
        return think(c, s, Message("tool", "The mail was not approved."))
    mail.emit(c, c.id, Text(s.text))  # not a request of the saga, so Stop neither drops it nor waits for it
    return think(c, s, Message("tool", "The mail is on its way."))


@ask.recovery
def tool_failed(c: Context, s: Conversation, why: writ.Rejection) -> Next[Conversation]:
    return think(c, s, Message("tool", f"The tool has failed: {why.reason}"))


@ask.on_undone
def stopped(c: Context, s: Conversation, why: writ.Rejection) -> None:
    s.status, s.text = "stopped", why.reason


@ask.on_abandoned
def abandoned(c: Context, s: Conversation, why: writ.Rejection) -> None:
    s.status, s.text = "stopped", why.reason


@conversations.command
def decide(c: Context, s: Conversation, cmd: Decide) -> Empty:
    if s.status != "approval" or s.round != cmd.round:
        raise writ.Reject("NOT_WAITING", "that mail needs no decision")
    s.status = "working"
    s.round += 1  # a late report must not replace the text that was approved
    decided.signal(c, cmd)
    return Empty()


@conversations.command
def stop(c: Context, s: Conversation, cmd: Stop) -> Empty:
    ask.cancel(c)
    return Empty()


@conversations.command_with(at_least_once=True)
def report(c: Context, s: Conversation, cmd: Report) -> Empty:
    if s.status == "working" and s.round == cmd.round:
        s.text = cmd.draft
    return Empty()


# [START function]
@model.function
def complete(call: writ.SinkCall, prompt: Prompt) -> Message:
    message = Message("model", "")
    next_report = time.monotonic()
    with closing(vendors.stream_model(prompt.messages)) as pieces:
        for piece in pieces:
            if call.unwanted.is_set():
                raise InterruptedError("nobody waits for this answer")
            message.text += piece.text
            message.tool = piece.tool
            if time.monotonic() >= next_report:
                with suppress(writ.WritError):  # a lost report must not fail the call
                    reporter.call(report, call.source.id, Report(prompt.round, message.text))
                next_report = time.monotonic() + REPORT_SECONDS
    return message
    # [END function]


@search.function
def run_search(call: writ.SinkCall, query: Text) -> Text:
    return Text(vendors.search(query.text))


@mail.function
def send_mail(call: writ.SinkCall, body: Text) -> Empty:
    vendors.send_mail(body.text, idempotency_key=call.key)
    return Empty()


if __name__ == "__main__":
    app.run()
