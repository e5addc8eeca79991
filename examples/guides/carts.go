package guides

import (
	"time"

	"writ/actors/entity"
	v1 "writ/examples/guides/proto/store/v1"
)

// [START define]

// Carts is the kind's name, with the type of its state.
const Carts entity.Name[*v1.Cart] = "cart"

// Add is a command of that kind. Its reply is a Cart.
var Add = entity.NewCommand[*v1.Add, *v1.Cart](Carts)

func carts() entity.Definer {
	k := Carts.Kind()
	Add.Handle(k, func(c *entity.Context, s *v1.Cart, cmd *v1.Add) (*v1.Cart, error) {
		if cmd.Count <= 0 {
			return nil, c.Invalid("count", "must be positive")
		}
		if cmd.Count > 100-s.Items {
			return nil, c.Reject(entity.FailedPrecondition, "CART_FULL", "a cart holds 100 items")
		}
		s.Items += cmd.Count
		return s, nil
	})
	// [END define]
	CheckOut.Handle(k, checkOut)
	// [START define]
	return k
}

// [END define]

// Members collect points, and keep a wish list.
const Members entity.Name[*v1.Member] = "member"

// The other commands of carts and members.
var (
	CheckOut = entity.NewCommand[*v1.CheckOut, *v1.Cart](Carts)
	Join     = entity.NewCommand[*v1.Join, *v1.Member](Members)
	Wish     = entity.NewCommand[*v1.Wish, *v1.Wish](Members)
	Grant    = entity.NewCommand[*v1.Grant, *v1.Member](Members)
)

// [START event]

// Earned is an event that members receive.
var Earned = entity.NewEvent[*v1.Earned](Members)

// checkOut handles a command of Carts.
func checkOut(c *entity.Context, s *v1.Cart, cmd *v1.CheckOut) (*v1.Cart, error) {
	if cmd.Member != "" {
		Earned.Emit(c, cmd.Member, &v1.Earned{Points: s.Items})
	}
	s.Items = 0
	return s, nil
}

// [END event]

// [START query]

// ListWishes is a query of the kind Members.
var ListWishes = entity.NewQuery[*v1.ListWishes, *v1.Wishes](Members)

// [END query]

func members() entity.Definer {
	// [START options]
	k := Members.Kind(entity.PurgeDeleted(), entity.ExpireIdle(400*24*time.Hour))
	// [END options]
	// [START create]
	Join.Handle(k, func(c *entity.Context, s *v1.Member, _ *v1.Join) (*v1.Member, error) {
		if c.Exists() {
			return nil, c.Reject(entity.AlreadyExists, "MEMBER_EXISTS", "this member has joined already")
		}
		return s, nil
	})
	// [END create]

	// [START event]
	// In the definition of Members:
	Earned.On(k, func(c *entity.Context, s *v1.Member, event *v1.Earned) error {
		if !c.Exists() {
			return c.Ignore()
		}
		s.Points += event.Points
		return nil
	})
	// [END event]

	// [START table]
	const wishes entity.Table[*v1.Wish] = "wishes"
	wishes.Keep(k) // declares the table, so that deploys check its type

	Wish.Handle(k, func(c *entity.Context, _ *v1.Member, cmd *v1.Wish) (*v1.Wish, error) {
		entry, ok := wishes.Get(c, cmd.Product)
		if !ok {
			entry = &v1.Wish{Product: cmd.Product}
		}
		entry.Count += cmd.Count
		if entry.Count > 0 {
			wishes.Put(c, cmd.Product, entry)
		} else {
			wishes.Delete(c, cmd.Product)
		}
		return entry, nil
	})
	// [END table]

	// [START query]
	ListWishes.Read(k, func(c *entity.Context, _ *v1.Member, query *v1.ListWishes) (*v1.Wishes, error) {
		page := &v1.Wishes{}
		for _, entry := range wishes.Range(c, query.Start, "") {
			page.Wishes = append(page.Wishes, entry)
			if len(page.Wishes) == 50 {
				break
			}
		}
		return page, nil
	})
	// [END query]

	// [START private]
	Grant.Handle(k, func(_ *entity.Context, s *v1.Member, cmd *v1.Grant) (*v1.Member, error) {
		s.Points += cmd.Points
		return s, nil
	}, entity.Private())
	// [END private]
	return k
}
