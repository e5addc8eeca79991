package entity

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/entityext"
)

// FormerName declares the full name that a command had before its message was renamed or moved to another
// package:
//
//	Grant.Handle(k, grant, entity.FormerName("lab.v1.Grant"))
//
// Idempotency keys are scoped by the command's name. Without this option, a command that is sent before the
// rename is deployed and retried afterwards would be executed twice. With it, both names share their keys,
// and the handler also gets the commands and timers that have the former name. The message must keep its
// field numbers and types.
//
// Keys continue to be stored under the former name, which makes a rolling deploy and its rollback safe. Keep
// the option for good, like a reserved field number. If the command moves again, add a second FormerName
// after the first.
func FormerName(name string) HandleOption {
	return func(h *Handler) {
		part := entityext.Of(h)
		part.FormerNames = append(part.FormerNames, name)
		part.KeyName = part.FormerNames[0]
	}
}

// addFormerNames lets [Definition.Command] find a handler by its former names.
func (d *Definition) addFormerNames(h *Handler) {
	for _, former := range entityext.Of(h).FormerNames {
		switch name := protoreflect.FullName(former); {
		case !name.IsValid():
			d.wrong("the former name %q of command %s is not a full message name, such as shop.v1.Pay", former, h.name())
		case d.moved[name] != nil:
			d.wrong("the former name %s is declared twice", name)
		default:
			d.moved[name] = h
		}
	}
}

// checkFormerNames returns an error for each [FormerName] that is also the name of a current command, because
// the two commands would share their idempotency keys.
func (d *Definition) checkFormerNames() (errs []error) {
	for _, name := range namesOf(d.moved) {
		if d.commands[protoreflect.FullName(name)] != nil {
			errs = append(errs, fmt.Errorf("%s is both a command and a former name: remove its own handler", name))
		}
	}
	return errs
}
