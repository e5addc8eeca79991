package entity

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/entityext"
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
	h := &Handler{Type: messageType(old), call: func(_ *Context, state, _ proto.Message) (proto.Message, error) {
		return fn(state.(Old)), nil
	}}
	k.def.add("former state", k.def.upgrades, h, fn == nil, next)
}

// checkUpgrades makes sure that every chain of upgrades ends at the kind's state.
func (d *Definition) checkUpgrades() (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(d.upgrades)) {
		h := d.upgrades[name]
		if h.Type == d.state {
			errs = append(errs, fmt.Errorf("%s is its current state message and cannot be upgraded", name))
			continue
		}
		for range d.upgrades {
			if h != nil && h.Reply != nil && h.Reply != d.state {
				h = d.upgrades[h.Reply.Descriptor().FullName()]
			}
		}
		if h == nil || h.Reply != d.state {
			errs = append(errs, fmt.Errorf("the upgrades of %s do not lead to its state", name))
		}
	}
	return errs
}

// OtherStateError reports that a stored state has neither the kind's current message type nor one that
// [Upgrade] converts.
//
// Deprecated: Only Writ's runtime uses this.
type OtherStateError struct{ Stored, Defined string }

func (e *OtherStateError) Error() string {
	return fmt.Sprintf("its stored state is a %s, and the kind is defined here with a %s: keep the state message, or convert the former one with entity.Upgrade", e.Stored, e.Defined)
}

// DecodeState decodes a stored state of the named message type, and upgrades it if necessary.
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) DecodeState(message string, data []byte) (state proto.Message, err error) {
	of, h := d.state, d.upgrades[protoreflect.FullName(message)]
	if h != nil {
		of = h.Type
	} else if defined := string(of.Descriptor().FullName()); message != defined {
		return nil, &OtherStateError{Stored: message, Defined: defined}
	}
	state = of.New().Interface()
	if err := proto.Unmarshal(data, state); err != nil {
		return nil, fmt.Errorf("decode state: %w", err)
	}
	defer func() {
		if p := recover(); p != nil {
			state, err = nil, fmt.Errorf("the upgrade of %s panicked: %v", h.name(), p)
		}
	}()
	for ; h != nil; h = d.upgrades[proto.MessageName(state)] {
		state, _ = h.Call(nil, state, nil)
		if !state.ProtoReflect().IsValid() {
			return nil, fmt.Errorf("the upgrade of %s returned nil", h.name())
		}
	}
	return state, nil
}

// UpgradeTable is like [Upgrade], but for the entries of a table, which the kind must declare with
// [Table.Keep]. Whenever a handler or a query reads an entry that was stored as the message type Old, fn
// converts it. The stored entry changes to the new type only when a handler puts it, or when you run "writ
// entities rewrite". If a table has had several earlier types, call UpgradeTable for each. The function fn
// must depend on nothing but its argument.
func UpgradeTable[Old, V proto.Message](k Definer, table Table[V], fn func(Old) V) {
	d := k.Definition()
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: table %q is upgraded after kind %q was registered: define all of a kind before NewRegistry", table, d.name))
	}
	var old Old
	var current V
	part, from := entityext.Of(d), messageType(old)
	if fn == nil || !linked(from) {
		d.wrong("the upgrade of table %q needs a function, whose argument is a generated message that is linked into the program", table)
		return
	}
	if part.TableUpgrades == nil {
		part.TableUpgrades = map[string]map[string]entityext.TableUpgrade{}
	}
	if part.TableUpgrades[string(table)] == nil {
		part.TableUpgrades[string(table)] = map[string]entityext.TableUpgrade{}
	}
	upgrades, name := part.TableUpgrades[string(table)], string(from.Descriptor().FullName())
	if _, twice := upgrades[name]; twice {
		d.wrong("table %q has two upgrades of %s", table, name)
	}
	upgrades[name] = entityext.TableUpgrade{From: from, To: messageType(current), Convert: func(m proto.Message) proto.Message { return fn(m.(Old)) }}
}

// checkTableUpgrades checks that every table upgrade converts to the table's declared message type, and that
// it converts from a different type.
func (d *Definition) checkTableUpgrades() (errs []error) {
	part := entityext.Of(d)
	for _, table := range slices.Sorted(maps.Keys(part.TableUpgrades)) {
		for _, name := range slices.Sorted(maps.Keys(part.TableUpgrades[table])) {
			switch u := part.TableUpgrades[table][name]; {
			case len(d.projections) > 0:
				errs = append(errs, fmt.Errorf("table %q of a read model cannot be upgraded: rebuild it with a new revision", table))
			case u.To == nil || u.To != part.Tables[table]:
				errs = append(errs, fmt.Errorf("the upgrade of %s does not lead to the declared type of table %q: call the table's Keep", name, table))
			case u.From == u.To:
				errs = append(errs, fmt.Errorf("%s is the current message of table %q and cannot be upgraded", name, table))
			}
		}
	}
	return errs
}
