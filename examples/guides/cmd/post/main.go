// Post sends one command over HTTP, without a client library.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"strings"
)

func main() {
	// [START post]
	body := strings.NewReader(`{"amount_minor": 500, "currency": "EUR"}`)
	request, err := http.NewRequest(http.MethodPost, "http://localhost:7401/v1/account/alice/Deposit", body)
	if err != nil {
		log.Fatal(err)
	}
	request.Header.Set("Idempotency-Key", "order-7")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	var answer struct{ Executed string }
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		log.Fatal(err)
	}
	fmt.Println("executed:", answer.Executed)
	// [END post]
}
