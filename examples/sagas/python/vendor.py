"""Calls the vendor that charges cards and ships parcels. VENDOR_URL names it."""

import json
import os
from collections.abc import Mapping
from datetime import timedelta
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request

import writ


def post(book: str, key: str, order: str, fields: Mapping[str, object]) -> str:
    """Books a charge, a refund or a parcel, once for each key, and returns its id."""
    url = f"{os.environ['VENDOR_URL']}/{book}?order={quote(order)}"
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    try:
        with writ.send_http(Request(url, json.dumps(fields).encode(), headers), timeout=20) as response:
            return str(json.load(response)["id"])
    except HTTPError as error:
        if error.code == 402:
            raise writ.Reject(json.load(error)["reason"]) from error
        if error.code == 429:
            raise writ.NotYet(timedelta(seconds=1), "BUSY") from error
        raise  # the money may have moved, so Writ repeats the call with the same key
