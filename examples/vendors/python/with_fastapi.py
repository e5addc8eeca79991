"""Runs a worker on FastAPI's event loop, so that routes and sink functions can share an HTTP client."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx
from fastapi import FastAPI
from shop import app


# [START lifespan]
@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncIterator[None]:
    async with httpx.AsyncClient() as api.state.http:  # for routes and sink functions
        async with app.start(loop=asyncio.get_running_loop()) as api.state.worker:
            yield


api = FastAPI(lifespan=lifespan)
# [END lifespan]


@api.get("/ready")
def ready() -> bool:
    return bool(api.state.worker.ready)
