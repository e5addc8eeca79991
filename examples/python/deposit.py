"""Deposits 5 EUR for an order over gRPC, once, however often it is run for that order.

    deposit.py ORDER [TARGET [ISSUED_AT]]

It needs grpcio, protobuf and the stubs that docs/guides/grpc.md generates.
"""

import pathlib
import sys

import grpc

from writ.account.v1 import account_pb2
from writ.v1 import entity_pb2, entity_pb2_grpc

# [START channel]
NODES = "ipv4:127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420"
CONFIG = pathlib.Path(__file__).resolve().parents[2] / "deploy/grpc/service_config.json"
OPTIONS = [
    ("grpc.service_config", CONFIG.read_text()),
    ("grpc.keepalive_time_ms", 6000),
    ("grpc.keepalive_timeout_ms", 2000),
    ("grpc.http2.ping_timeout_ms", 2000),  # newer releases of grpcio use this timeout
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", 16 << 20),
    ("grpc.per_rpc_retry_buffer_size", 16 << 20),
    ("grpc.max_reconnect_backoff_ms", 2000),
]


def connect(target: str = NODES) -> entity_pb2_grpc.EntityServiceStub:
    return entity_pb2_grpc.EntityServiceStub(grpc.insecure_channel(target, OPTIONS))


def connect_with_tls(target: str, host: str, ca: bytes, token: str) -> entity_pb2_grpc.EntityServiceStub:
    """host is a name that the certificates of all nodes have."""
    tls, bearer = grpc.ssl_channel_credentials(ca), grpc.access_token_call_credentials(token)
    options = [*OPTIONS, ("grpc.default_authority", host)]
    channel = grpc.secure_channel(target, grpc.composite_channel_credentials(tls, bearer), options)
    return entity_pb2_grpc.EntityServiceStub(channel)


# [END channel]


# [START submit]
def deposit(entities: entity_pb2_grpc.EntityServiceStub, order: str, issued_at: str = "") -> None:
    request = entity_pb2.SubmitRequest(entity={"kind": "account", "id": "alice"}, idempotency_key=order)
    request.command.Pack(account_pb2.Deposit(amount_minor=500, currency="EUR"))
    if issued_at:  # if retries may come after a day, store the first attempt's time with the order
        request.issued_at.FromJsonString(issued_at)
    else:
        request.issued_at.GetCurrentTime()
    response = entities.Submit(request)
    balance = account_pb2.Balance()
    response.reply.Unpack(balance)
    print("replayed:" if response.replayed else "executed:", balance.amount_minor, balance.currency)


# [END submit]


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    deposit(connect(*sys.argv[2:3]), sys.argv[1], *sys.argv[3:])
