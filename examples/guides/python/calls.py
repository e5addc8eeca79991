"""Uses the guides' kinds on the cluster of "writ dev", and prints the results."""

import uuid
from datetime import datetime, UTC

import writ
from carts import Add, ListWishes, Wish, add, list_wishes, members, wish
from orders import Order, Pay, Place, orders, pay, place
from tills import Sale, sales, sell, tills

# [START call]
client = writ.Client(["http://localhost:7401", "http://localhost:7411", "http://localhost:7421"])

cart = client.call(add, "c1", Add(count=2), key="request-1")
print("items:", cart.items)
# [END call]

# [START errors]
key, issued_at = uuid.uuid4(), datetime.now(UTC)  # store both before the first attempt

try:
    client.call(add, "c1", Add(count=500), key=key, issued_at=issued_at)
    print("executed")
except writ.OutcomeUnknownError:
    print("retry later with", key, issued_at)
except writ.RejectedError as error:
    print("rejected:", error.reason)
except writ.NotExecutedError as error:
    print("not executed:", error)
# [END errors]

# [START many]
events = [("event-1", "c2", 1), ("event-2", "c3", 2), ("event-3", "c4", 500)]
items = [(cart_id, Add(count), event_id) for event_id, cart_id, count in events]  # id, message, key
try:
    replies = client.call_many(add, items)
except writ.BatchError as error:  # the other commands were executed
    for i, failure in error.errors.items():
        print("failed:", items[i][0], failure.reason)
# [END many]

client.call(wish, "ann", Wish("tea", 1), key="wish-1")
# [START read]
member = client.get(members, "ann")
page = client.ask(list_wishes, "ann", ListWishes())
print("points:", member.points, "wishes:", len(page.wishes))
# [END read]

# [START find]
if client.find(members, "nobody") is None:
    print("no such member")
# [END find]

# [START untyped]
outcome = client.submit("account", "carol", "Deposit", {"amount_minor": 500, "currency": "EUR"}, key="order-1")
print("version:", outcome.version)
# [END untyped]

for order_id, card in ("o1", "visa"), ("o2", "expired"):
    client.call(place, order_id, Place(500), key="place")
    client.call(pay, order_id, Pay(card), key="pay")

# [START watch]
for batch in client.watch("order", "o2", existing=True):
    states = [writ.decode(Order, entity.state) for entity in batch.entities if not entity.deleted]
    if states and states[-1].status in ("paid", "declined"):
        print("o2:", states[-1].status)
        break
# [END watch]

# [START list]
for order_id, order in client.states(orders, writ.Selection(index="by_status", value="paid")):
    print("paid:", order_id, order.receipt)
# [END list]

client.call(sell, "main", Sale(800), key="sale-1")
# [START journal]
for sale in client.journal(tills, "main", sales):
    print("sale:", sale.amount_minor)
# [END journal]
client.close()
