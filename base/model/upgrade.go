package model

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

// AddUpgrade adds a handler that converts a former state, and returns the result as its reply. The other parameters
// are as in [Definition.AddCommand].
func (d *Definition) AddUpgrade(h *Handler, missing bool, result proto.Message) {
	d.add("former state", d.upgrades, h, missing, result)
}

// FormerStates returns the full names of the state messages that entity.Upgrade converts, sorted.
func (d *Definition) FormerStates() []string { return namesOf(d.upgrades) }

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
// entity.Upgrade converts.
type OtherStateError struct{ Stored, Defined string }

func (e *OtherStateError) Error() string {
	return fmt.Sprintf("its stored state is a %s, and the kind is defined here with a %s: keep the state message, or convert the former one with entity.Upgrade", e.Stored, e.Defined)
}

// DecodeState decodes a stored state of the named message type, and upgrades it if necessary.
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
			state, err = nil, fmt.Errorf("the upgrade of %s panicked: %v", h.Name(), p)
		}
	}()
	for ; h != nil; h = d.upgrades[proto.MessageName(state)] {
		state, _ = h.Call(nil, state, nil)
		if !state.ProtoReflect().IsValid() {
			return nil, fmt.Errorf("the upgrade of %s returned nil", h.Name())
		}
	}
	return state, nil
}

// TableUpgrade converts the entries of a table from a former message type to the current one.
type TableUpgrade struct {
	From, To protoreflect.MessageType
	Convert  func(proto.Message) proto.Message
}

// Apply converts an encoded entry. It turns a panic of the application's function into an error.
func (u TableUpgrade) Apply(data []byte) (converted []byte, err error) {
	name, old := u.From.Descriptor().FullName(), u.From.New().Interface()
	if err := proto.Unmarshal(data, old); err != nil {
		return nil, fmt.Errorf("decode %s: %w", name, err)
	}
	defer func() {
		if p := recover(); p != nil {
			converted, err = nil, fmt.Errorf("the upgrade of %s panicked: %v", name, p)
		}
	}()
	fieldtype.Normalize(old)
	current := u.Convert(old)
	if !current.ProtoReflect().IsValid() {
		return nil, fmt.Errorf("the upgrade of %s returned nil", name)
	}
	return proto.MarshalOptions{Deterministic: true}.Marshal(current)
}

// AddTableUpgrade adds the conversion of a table's entries from one former type.
func (d *Definition) AddTableUpgrade(table string, u TableUpgrade) {
	name := NameOf(u.From)
	if d.TableUpgrades[table] == nil {
		d.TableUpgrades[table] = map[string]TableUpgrade{}
	}
	if _, twice := d.TableUpgrades[table][name]; twice {
		d.Wrong("table %q has two upgrades of %s", table, name)
	}
	d.TableUpgrades[table][name] = u
}

// checkTableUpgrades checks that every table upgrade converts to the table's declared message type, and that
// it converts from a different type.
func (d *Definition) checkTableUpgrades() (errs []error) {
	for _, table := range slices.Sorted(maps.Keys(d.TableUpgrades)) {
		for _, name := range slices.Sorted(maps.Keys(d.TableUpgrades[table])) {
			switch u := d.TableUpgrades[table][name]; {
			case len(d.projections) > 0:
				errs = append(errs, fmt.Errorf("table %q of a read model cannot be upgraded: rebuild it with a new revision", table))
			case u.To == nil || u.To != d.Tables[table]:
				errs = append(errs, fmt.Errorf("the upgrade of %s does not lead to the declared type of table %q: call the table's Keep", name, table))
			case u.From == u.To:
				errs = append(errs, fmt.Errorf("%s is the current message of table %q and cannot be upgraded", name, table))
			}
		}
	}
	return errs
}
