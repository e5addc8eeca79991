"""Adds up the balances in the output of "writ export --kind account --states"."""

# [START read]
import json
import sys

print("total:", sum(int(json.loads(line)["value"]["amount_minor"]) for line in sys.stdin))
# [END read]
