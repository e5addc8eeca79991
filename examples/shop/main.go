// Shop is the writ binary with the kinds of a shop and one extra flag, --pay-within. Start it, and then run a
// customer in another terminal:
//
//	go run ./examples/shop dev --pay-within 10s
//	go run ./examples/shop/customer
//
// The shop remains because programs may import its kinds. For an order of your own, follow examples/sagas.
package main

import (
	"fmt"

	"writ/actors/entity"
	"writ/cmd/node/cli"
	"writ/examples/shop/kinds"
)

func main() {
	var shop kinds.Shop
	cli.MainWith(&shop, func() ([]entity.Definer, error) {
		if shop.PayWithin <= 0 {
			return nil, fmt.Errorf("--pay-within is %v: it must be above 0", shop.PayWithin)
		}
		return shop.Kinds(), nil
	})
}
