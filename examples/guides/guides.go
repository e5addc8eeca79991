// Package guides has the kinds that the manual's guides show. The directories python and typescript have the
// same app in those languages, and README.md runs all three.
package guides

import "writ/actors/entity"

//go:generate go run writ/cmd/protogen proto

// Kinds returns the kinds that can run both in nodes and in a worker.
func Kinds() []entity.Definer {
	return []entity.Definer{carts(), members(), orders(), plans(), subscriptions(), tills(), deliveries(), catalogs()}
}
