"""Prints a file of commands for "writ submit --file"."""

# [START write]
import json
from datetime import datetime, UTC

now = datetime.now(UTC).isoformat()
for employee, cents in {"anna": 300, "ben": 250}.items():
    command = {"@type": "writ.account.v1.Deposit", "amount_minor": cents, "currency": "EUR"}
    print(json.dumps({"kind": "account", "id": employee, "key": "wage-2026-05", "issued_at": now, "command": command}))
# [END write]
