// Command items is a node that also has a kind with an index, for the measurements of queries.
package main

import (
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/cmd/node/cli"
)

func main() { cli.Main(append(account.Kinds(), item())...) }

// item keeps the name of the shelf that it was put on, and is found by it.
func item() entity.Definer {
	k := entity.NewKind[*wrapperspb.StringValue]("item")
	entity.Handle(k, func(_ *entity.Context, s, shelf *wrapperspb.StringValue) (*wrapperspb.StringValue, error) {
		s.Value = shelf.GetValue()
		return s, nil
	})
	entity.Index(k, "shelf", (*wrapperspb.StringValue).GetValue)
	return k
}
