"""Sends one command over HTTP, without a client library."""

# [START post]
import json
from urllib.request import Request, urlopen

body = json.dumps({"amount_minor": 500, "currency": "EUR"}).encode()
request = Request("http://localhost:7401/v1/account/alice/Deposit", body, {"Idempotency-Key": "order-7"})
with urlopen(request, timeout=35) as response:
    print("executed:", json.load(response)["executed"])
# [END post]
