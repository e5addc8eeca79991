package worker_test

import (
	"writ/actors/entity"
	"writ/actors/worker"
	v1 "writ/examples/guides/proto/store/v1"
)

// This is the main function of a worker. Build it, and start it with "writ dev -- ./worker".
func ExampleMain() {
	const carts entity.Name[*v1.Cart] = "cart"
	add := entity.NewCommand[*v1.Add, *v1.Cart](carts)

	k := carts.Kind()
	add.Handle(k, func(_ *entity.Context, s *v1.Cart, cmd *v1.Add) (*v1.Cart, error) {
		s.Items += cmd.GetCount()
		return s, nil
	})
	worker.Main(worker.App{Name: "store.v1", Kinds: []entity.Definer{k}})
}
