"""The company's HTTP API."""

import functools
from datetime import datetime
from typing import Annotated

import writ
from billing import Customer, Use, customers, use
from fastapi import Depends, FastAPI, HTTPException
from pydantic import BaseModel

api = FastAPI()


# [START stream]
@functools.cache
def get_client() -> writ.AsyncClient:
    return writ.AsyncClient()  # it finds the nodes in WRIT_URL


type Client = Annotated[writ.AsyncClient, Depends(get_client)]


class Event(BaseModel):
    id: str
    at: datetime
    customer: str
    units: int


@api.post("/usage", status_code=204)
async def usage(events: list[Event], client: Client) -> None:
    await client.call_many(use, [writ.BatchItem(e.customer, Use(e.units), key=e.id, issued_at=e.at) for e in events])
    # [END stream]


# [START find]
@api.get("/customers/{id}")
async def customer(id: str, client: Client) -> Customer:
    found = await client.find(customers, id)
    if found is None:
        raise HTTPException(404)
    return found
    # [END find]
