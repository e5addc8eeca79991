// Wages prints a file of commands for "writ submit --file".
package main

import (
	"encoding/json"
	"log"
	"os"
	"time"
)

func main() {
	// [START write]
	out, now := json.NewEncoder(os.Stdout), time.Now().UTC()
	for employee, cents := range map[string]int{"anna": 300, "ben": 250} {
		command := map[string]any{"@type": "writ.account.v1.Deposit", "amount_minor": cents, "currency": "EUR"}
		line := map[string]any{"kind": "account", "id": employee, "key": "wage-2026-05", "issued_at": now, "command": command}
		if err := out.Encode(line); err != nil {
			log.Fatal(err)
		}
	}
	// [END write]
}
