"""Generates values for JSON Schemas. As a program, it reads a list of schemas, and prints a list of values for each."""

import json
import random
import sys

SEED = 1
CANDIDATES = 20
FORMATS = {
    "date-time": "2026-01-05T09:30:00.123Z",
    "date": "2026-01-05",
    "uri": "https://example.com/a?b=1",
    "uuid": "123e4567-e89b-12d3-a456-426614174000",
    "email": "a@example.com",
    "base64": "QQ==",
}
ANYTHING = [None, True, 7, -0.25, "12", [1, "a", None], {"b": {}, "a": [0.1]}]


def candidates(root: dict) -> list[object]:
    """Returns values that follow a schema's structure. Its other rules may refuse some."""
    rng = random.Random(SEED)

    def draw(schema: dict | bool, depth: int) -> object:
        if not isinstance(schema, dict) or depth > 20:
            return rng.choice(ANYTHING)
        if "$ref" in schema:
            return draw(root.get("$defs", {}).get(schema["$ref"].rpartition("/")[2], root), depth)
        if "const" in schema or "enum" in schema:
            return rng.choice(schema.get("enum") or [schema["const"]])
        if options := schema.get("anyOf") or schema.get("oneOf") or schema.get("allOf"):
            return draw(rng.choice(options), depth)
        types, size = schema.get("type"), rng.randrange(3) if depth < 5 else 0
        match rng.choice(types) if isinstance(types, list) else types:
            case "object":
                known, extra = schema.get("properties", {}), schema.get("additionalProperties", False)
                names = [name for name in known if name in schema.get("required", ()) or size > rng.random() * 2]
                others = {f"other-{i}": draw(extra, depth + 1) for i in range(size) if extra is not False}
                return {name: draw(known[name], depth + 1) for name in names} | others
            case "array":
                items = schema.get("prefixItems") or [schema.get("items", {})] * max(size, schema.get("minItems", 0))
                return [draw(item, depth + 1) for item in items]
            case "string":
                return FORMATS.get(schema.get("format")) or rng.choice(["", "12", 'R&D "é" \\ 😀\n', "file:///a"])
            case "integer" | "number" as name:
                number = rng.choice([0, 1, -3, 2**53 - 1] + [0.1, 1.5e300] * (name == "number"))
                return min(max(number, schema.get("minimum", number)), schema.get("maximum", number))
            case "boolean":
                return rng.random() < 0.5
            case "null":
                return None
        return rng.choice(ANYTHING)

    return [draw(root, 0) for _ in range(CANDIDATES)]


if __name__ == "__main__":
    print("seed", SEED, file=sys.stderr)
    json.dump(list(map(candidates, json.load(sys.stdin))), sys.stdout)
