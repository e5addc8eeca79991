"""A web server that is both a client and a worker. GET /name-N adds N to a new box, and returns the total."""

import asyncio
import os

import conformance as c
import writ

access = {"token": os.environ["CLIENT_TOKEN"], "tls": writ.TlsFiles(os.environ["WRIT_CA"])}
client, async_client = writ.Client(os.environ["WRIT_URL"], **access), writ.AsyncClient(os.environ["WRIT_URL"], **access)
client.count("box")  # leaves a connection for the forks to inherit
started = []


def post_fork(server, worker):
    started.append(c.app.start())


def worker_exit(server, worker):
    for running in started:
        running.stop()


def arguments(path):
    return c.add, path, c.Add(int(path.rpartition("-")[2]), "")


def wsgi(environ, respond):
    path = environ["PATH_INFO"]
    respond("200 OK", [])
    if path == "/ready":
        return [str(started[0].ready).encode()]
    total = client.call(*arguments(path)).total
    stored = asyncio.run(async_client.get(c.box, path)).total  # a new event loop for each request
    return [str(total if total == stored else None).encode()]


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        with c.app.start() as worker:
            started.append(worker)
            await send({"type": "lifespan.startup.complete"})
            await receive()
        return await send({"type": "lifespan.shutdown.complete"})
    path = scope["path"]
    answer = started[0].ready if path == "/ready" else (await async_client.call(*arguments(path))).total
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": str(answer).encode()})
