package entity

import (
	"google.golang.org/protobuf/proto"

	"writ/base/model"
)

// Upgrade lets a kind read states that were stored as the message type Old, by converting them with fn. The
// type New is either the kind's state or the input of another Upgrade. Handlers, reads and lists see only the
// converted state, which is stored with the entity's next change. Until then fn runs at every read, on any
// replica, so it must depend on nothing but its argument. Keep the call of Upgrade for as long as any entity
// may still have a state of type Old.
//
// Once an entity is stored with the new type, a node whose binary lacks that type refuses the entity.
func Upgrade[S, Old, New proto.Message](k *Kind[S], fn func(Old) New) {
	var old Old
	var next New
	h := &Handler{Type: model.TypeOf(old), Func: func(_ *model.Run, state, _ proto.Message) (proto.Message, error) {
		return fn(state.(Old)), nil
	}}
	k.def.AddUpgrade(h, fn == nil, next)
}

// UpgradeTable is like [Upgrade], but for the entries of a table, which the kind must declare with
// [Table.Keep]. Whenever a handler or a query reads an entry that was stored as the message type Old, fn
// converts it. The stored entry changes to the new type only when a handler puts it, or when you run "writ
// entities rewrite". If a table has had several earlier types, call UpgradeTable for each. The function fn
// must depend on nothing but its argument.
func UpgradeTable[Old, V proto.Message](k Definer, table Table[V], fn func(Old) V) {
	d := k.Definition()
	d.MustBeOpen("the upgrade of table %q", table)
	var old Old
	var current V
	from := model.TypeOf(old)
	if fn == nil || !model.Linked(from) {
		d.Wrong("the upgrade of table %q needs a function, whose argument is a generated message that is linked into the program", table)
		return
	}
	convert := func(m proto.Message) proto.Message { return fn(m.(Old)) }
	d.AddTableUpgrade(string(table), model.TableUpgrade{From: from, To: model.TypeOf(current), Convert: convert})
}
