"""A second app, which sends each customer's notices to that customer's URL."""

import json
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import httpx
import writ
from billing import Notice
from writ import Context


@dataclass
class Endpoint:
    url: Annotated[str, 1]
    secret: Annotated[str, 2]


@dataclass
class Post:
    url: Annotated[str, 1]
    secret: Annotated[str, 2]
    body: Annotated[str, 3]


app = writ.App("notify.v1")
endpoints = app.kind("endpoint", Endpoint)


@endpoints.command
def register(c: Context, endpoint: Endpoint, cmd: Endpoint) -> None:
    endpoint.url, endpoint.secret = cmd.url, cmd.secret


# [START notify]
settings = {"worker": {"key_window": "24h", "receivers": "by_id", "give_up_after": "12h"}}
hooks = endpoints.sink("hooks", Post, writ.Empty, settings)
http = httpx.Client(timeout=10)


@endpoints.event
def noticed(c: Context, endpoint: Endpoint, notice: Notice) -> None:
    if not endpoint.url:
        raise writ.Ignore
    body = json.dumps({"invoice": notice.invoice, "status": notice.status})
    hooks.emit(c, c.id, Post(endpoint.url, endpoint.secret, body), deadline=timedelta(days=1))


@hooks.function
def send_hook(call: writ.SinkCall, post: Post) -> None:
    body = post.body.encode()
    headers = {"Content-Type": "application/json", **writ.sign_webhook(post.secret, call.key, body)}
    try:
        http.post(post.url, content=body, headers=headers).raise_for_status()
    except httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout:
        raise writ.NoConnection(call.id) from None
    # [END notify]


if __name__ == "__main__":
    app.run()
