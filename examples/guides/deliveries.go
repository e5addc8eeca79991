package guides

import (
	"writ/actors/entity"
	v1 "writ/examples/guides/proto/store/v1"
)

// Deliveries have fields with declared types.
const Deliveries entity.Name[*v1.Delivery] = "delivery"

// Arrange replaces a delivery's state.
var Arrange = entity.NewCommand[*v1.Delivery, *v1.Delivery](Deliveries)

func deliveries() entity.Definer {
	k := Deliveries.Kind()
	// [START rename]
	Arrange.Handle(k, func(_ *entity.Context, s, cmd *v1.Delivery) (*v1.Delivery, error) {
		s.Fee, s.DeliverOn, s.Status, s.Label = cmd.Fee, cmd.DeliverOn, cmd.Status, cmd.Label
		return s, nil
	}, entity.FormerName("store.v1.Shipment"))
	// [END rename]
	return k
}
