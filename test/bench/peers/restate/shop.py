"""The order of examples/sagas on Restate. It has no index and no deadline, and stores its status once."""

import functools
import os
from typing import TypedDict

import aiohttp
import restate


class Stock(TypedDict):
    count: int
    price: int


class Place(TypedDict):
    sku: str
    quantity: int
    card: str
    address: str


stocks, orders = restate.VirtualObject("stock"), restate.VirtualObject("order")


@stocks.handler("Stock")
async def fill(ctx: restate.ObjectContext, stock: dict[str, str]) -> None:
    ctx.set("stock", Stock(count=int(stock["count"]), price=int(stock["price"])))


@stocks.handler("Read")
async def read(ctx: restate.ObjectContext) -> dict[str, dict[str, str]]:
    stock: Stock = await ctx.get("stock")
    return {"state": {"count": str(stock["count"])}}


@stocks.handler("Reserve")
async def reserve(ctx: restate.ObjectContext, quantity: int) -> int:
    """Returns the total price. A negative quantity releases."""
    stock: Stock = await ctx.get("stock")
    if stock["count"] < quantity:
        raise restate.TerminalError("SOLD_OUT")
    stock["count"] -= quantity
    ctx.set("stock", stock)
    return stock["price"] * quantity


@functools.cache
def vendor() -> aiohttp.ClientSession:
    return aiohttp.ClientSession(os.environ["VENDOR_URL"])


async def post(key: str, booking: dict[str, str | int]) -> str:
    """Returns the id of a receipt, which is empty if the vendor has refused."""
    async with vendor().post("/", json=booking, headers={"Idempotency-Key": key}) as response:
        if response.status != 402:
            response.raise_for_status()
        return str((await response.json())["id"])


@orders.handler("Place")
async def place(ctx: restate.ObjectContext, order: Place) -> str:
    async def book(**booking: str | int) -> str:
        return await ctx.run_typed("book", post, key=str(ctx.uuid()), booking=booking)

    cents = await ctx.object_call(reserve, order["sku"], order["quantity"])
    charge = await book(cents=cents, card=order["card"])
    shipped = charge and await book(address=order["address"])
    if not shipped:
        if charge:
            await book(charge=charge)
        await ctx.object_call(reserve, order["sku"], -order["quantity"])
    status = "shipped" if shipped else "REQUEST_DECLINED"
    ctx.set("status", status)
    return status


app = restate.app([stocks, orders])
