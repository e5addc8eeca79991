"""Charges a card with Stripe's library."""

import os
from datetime import timedelta

import requests
import stripe
import writ
from shop import Payment, Receipt, orders
from urllib3.exceptions import ConnectTimeoutError, NewConnectionError

# [START recipe]
sink = orders.sink("payments", Payment, Receipt, {"worker": {"key_window": "24h"}})

session = requests.Session()  # the threads of all calls share its connections
session.max_redirects = 0
client = stripe.StripeClient(
    os.environ["STRIPE_KEY"],
    base_addresses={"api": os.environ["STRIPE_URL"]},
    max_network_retries=0,
    http_client=stripe.RequestsClient(session=session, timeout=(5, 20)),
)


@sink.function
def charge(call: writ.SinkCall, payment: Payment) -> Receipt:
    try:
        intent = client.v1.payment_intents.create(
            {
                "amount": payment.amount_minor,
                "currency": "eur",
                "payment_method": payment.card,
                "confirm": True,
                "off_session": True,
            },
            {"idempotency_key": call.key},
        )
        return Receipt(intent.id)
    except stripe.CardError:
        raise writ.Reject("CARD_DECLINED")
    except stripe.RateLimitError:
        raise writ.NotYet(timedelta(seconds=2), "RATE_LIMIT")
    except stripe.APIConnectionError as error:  # a lost reply raises it too
        cause = error.__cause__
        reason = isinstance(cause, requests.ConnectionError) and getattr(cause.args[0], "reason", None)
        if isinstance(reason, (NewConnectionError, ConnectTimeoutError)):
            raise writ.NoConnection("Stripe")
        raise
    # [END recipe]
