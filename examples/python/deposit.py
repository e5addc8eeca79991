"""Deposits 5 EUR for an order, once, however often it is run for that order.

    deposit.py ORDER [ADDRESS [ISSUED_AT]]

It needs grpcio, protobuf and the messages as Python code. From the repository's root:

    protoc -I proto --python_out=examples/python google/rpc/status.proto \\
        writ/v1/entity.proto writ/account/v1/account.proto
"""

import pathlib
import sys

import grpc

from writ.account.v1 import account_pb2
from writ.v1 import entity_pb2

# With it gRPC sends the same request again, key and time included, up to five times in all.
# If that ends in UNAVAILABLE or DEADLINE_EXCEEDED, the outcome is unknown: call again.
CONFIG = pathlib.Path(__file__).resolve().parents[2] / "deploy/grpc/service_config.json"
OPTIONS = [
    ("grpc.service_config", CONFIG.read_text()),
    ("grpc.max_receive_message_length", 16 << 20),
]


def submit(channel, request):
    call = channel.unary_unary(
        "/writ.v1.EntityService/Submit",
        request_serializer=entity_pb2.SubmitRequest.SerializeToString,
        response_deserializer=entity_pb2.SubmitResponse.FromString,
    )
    return call(request)


request = entity_pb2.SubmitRequest(idempotency_key=sys.argv[1])
request.entity.kind = "account"
request.entity.id = "alice"
request.command.Pack(account_pb2.Deposit(amount_minor=500, currency="EUR"))
# If retries may come after a day, store this time with the order and send it again.
if len(sys.argv) > 3:
    request.issued_at.FromJsonString(sys.argv[3])
else:
    request.issued_at.GetCurrentTime()

with grpc.insecure_channel(sys.argv[2] if len(sys.argv) > 2 else "127.0.0.1:7400", OPTIONS) as channel:
    answer = submit(channel, request)
balance = account_pb2.Balance()
answer.reply.Unpack(balance)
print("replayed:" if answer.replayed else "executed:", balance.amount_minor, balance.currency)
