// Billing is writ with the kinds of a subscription business. README.md shows how to run it.
package main

import (
	"errors"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/cli"
	"writ/examples/billing/kinds"
)

//go:generate go run writ/cmd/protogen proto

func main() {
	var o kinds.Options
	cli.MainWith(&o, func() ([]entity.Definer, error) {
		if o.Month != 0 && o.Month < time.Second {
			return nil, errors.New("--month must be at least 1s")
		}
		return o.Kinds(), nil
	})
}
