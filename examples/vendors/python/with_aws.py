"""Sends mail through Amazon SES with boto3."""

from datetime import timedelta

import boto3
import writ
from botocore.config import Config
from botocore.exceptions import ConnectTimeoutError, EndpointConnectionError
from shop import Mail, Receipt, orders

# [START recipe]
sink = orders.sink("mail", Mail, Receipt, {"worker": {"unknown": "park"}})

# "max_attempts": 1 would still allow one retry.
ses = boto3.client("sesv2", config=Config(retries={"total_max_attempts": 1}, connect_timeout=5, read_timeout=20))


@sink.function
def send(call: writ.SinkCall, mail: Mail) -> Receipt:
    try:
        sent = ses.send_email(
            FromEmailAddress="shop@example.com",
            Destination={"ToAddresses": [mail.to]},
            Content={"Simple": {"Subject": {"Data": "Your order"}, "Body": {"Text": {"Data": mail.text}}}},
        )
        return Receipt(sent["MessageId"])
    except ses.exceptions.MessageRejected:
        raise writ.Reject("MAIL_REJECTED")
    except ses.exceptions.TooManyRequestsException:
        raise writ.NotYet(timedelta(seconds=2), "RATE_LIMIT")
    except EndpointConnectionError, ConnectTimeoutError:
        raise writ.NoConnection("Amazon SES")
    # [END recipe]
