// Total adds up the balances in the output of "writ export --kind account --states".
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
)

func main() {
	// [START read]
	var total int64
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var line struct {
			Value struct {
				AmountMinor int64 `json:"amount_minor,string"`
			}
		}
		if err := in.Decode(&line); err != nil {
			log.Fatal(err)
		}
		total += line.Value.AmountMinor
	}
	fmt.Println("total:", total)
	// [END read]
}
