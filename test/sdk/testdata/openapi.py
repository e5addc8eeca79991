"""Validates the OpenAPI document of the node at a URL, and compares some of its schemas with what the node accepts."""

import json
import sys
import urllib.error
import urllib.request
import uuid

from openapi_schema_validator import OAS30Validator
from openapi_spec_validator import validate

opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def accepted(path, body=None):
    data = None if body is None else json.dumps(body).encode()
    try:
        opener.open(urllib.request.Request(sys.argv[1] + path, data, {"Idempotency-Key": str(uuid.uuid4())})).close()
    except urllib.error.HTTPError as refusal:
        assert refusal.code == 400, (path, body, refusal.read())
        return False
    return True


document = json.load(opener.open(sys.argv[1] + "/v1/openapi.json"))
validate(document)
assert any(path.endswith(":projection") for path in document["paths"]), "no kind is a read model"
for path, methods in document["paths"].items():
    for operation in methods.values():
        assert "Writ-Tenant" in [p["name"] for p in operation["parameters"]], path


def parameter(path, name):
    return next(p["schema"] for p in document["paths"][path]["get"]["parameters"] if p["name"] == name)


def compare(schema, values, send):
    verdicts = {value: OAS30Validator(schema).is_valid(value) for value in values}
    assert verdicts == {value: send(value) for value in values}, (schema, verdicts)
    assert set(verdicts.values()) == {True, False}, verdicts


for path, name, values in [
    (
        "/v1/meter/{id}",
        "wait",
        ["99ms", "100ms", "0.05s", "0.1s", "1.5s", "30s", "30000ms", "30.5s", "31s", "5", "soon"],
    ),
    ("/v1/meter/{id}", "encoding", ["json", "protobuf", "xml"]),
    ("/v1/meter/{id}", "min_version", [0, -1]),
    ("/v1/meter", "encoding", ["json", "xml"]),
    ("/v1/meter", "page_size", [0, 2**32 - 1, 2**32, -1]),
]:
    compare(parameter(path, name), values, lambda value: accepted(f"{path.replace('{id}', 'a')}?{name}={value}"))

fee = document["components"]["schemas"]["store.v1.Delivery"]["properties"]["fee"]
compare(
    fee,
    ["12.50", "-1", ".5", "1e3", "", ".", "abc", "1,5"],
    lambda value: accepted("/v1/delivery/a/Delivery", {"fee": value}),
)
