package source

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/wire"
	sourcev1 "writ/proto/writ/source/v1"
)

// execute handles the event that wraps a source's command, by running that command's handler in the
// destination entity. If the handler rejects the command or finds a field invalid, execute reports that to
// the source's intake as a problem. An error that a deploy could fix, such as an unknown command, parks the
// lane instead, as it does for any event.
func execute(def *model.Definition, c *model.Run, state, event proto.Message) error {
	carried := event.(*sourcev1.Command)
	if c.Source().Kind != intakeKind {
		return model.Reject(model.PermissionDenied, "NO_SOURCE", "only sources send commands as events")
	}
	name := string(carried.GetCommand().MessageName())
	h := def.Command(name)
	if h == nil {
		return model.Reject(model.NotFound, "UNKNOWN_COMMAND", "this node does not know the command %s", name)
	}
	// Decode into the handler's own message type instead of looking the type up by name. The command may have
	// been sent under a former name, for which this binary has no type.
	command, err := wire.DecodeStored(h.Type, carried.GetCommand().GetValue())
	if err != nil {
		return model.Reject(model.NotFound, "UNKNOWN_COMMAND", "this node cannot decode the command %s", name)
	}
	if path, found := model.DropReserved(command); found {
		switch known, err := c.Env().DropRemoved(def.Name(), command); {
		case err != nil:
			c.Abort(err)
			return err
		case !known:
			return model.Reject(model.NotFound, "UNKNOWN_COMMAND", "this node does not know the field %s of %s", path, name)
		}
	}
	from := model.Caller{Source: c.Source().ID}
	if err := h.Admit(from); err != nil {
		return model.Reject(model.PermissionDenied, "PRIVATE_COMMAND", "source %s may not send the private command %s", from.Source, name)
	}
	c.SetCaller(&from)
	for _, v := range fieldtype.CheckInput(command) {
		err = errors.Join(err, &model.FieldError{Field: v.Path, Problem: v.Problem})
	}
	if err == nil {
		err = c.Try(h, state, command)
	}
	if key := carried.GetHistoryKey(); err == nil && key != "" {
		c.SetRetry(model.Retry{Command: h.KeyName, Key: key})
	}
	intake := model.To(intakeKind, c.Source().ID)
	switch rejection, isRejection := errors.AsType[*model.Rejection](err); {
	case len(model.Fields(err)) > 0:
		c.Emit(intake, refusal(carried, err))
	case isRejection:
		c.Emit(intake, rejected(carried, rejection))
	case err != nil:
		return err
	case c.DeferCarried(carried):
	case carried.GetProblem() != 0:
		c.Emit(intake, concluded(carried, nil))
	}
	return nil
}

// concluded returns the event that tells a source's intake how one of its commands ended, or nil if the
// intake need not know. Pass a nil rejection if the command was executed.
func concluded(event proto.Message, rejection *model.Rejection) proto.Message {
	switch carried := event.(*sourcev1.Command); {
	case rejection != nil:
		return rejected(carried, rejection)
	case carried.GetProblem() != 0:
		return &sourcev1.Resolved{Number: carried.GetProblem()}
	}
	return nil
}

func rejected(c *sourcev1.Command, rejection *model.Rejection) *sourcev1.Problem {
	why := error(rejection)
	if details := rejection.Details(); details != nil {
		why = fmt.Errorf("%w %s", why, strings.TrimPrefix(fmt.Sprintf("%q", details), "map"))
	}
	return markRejected(refusal(c, why), rejection)
}

// refusal describes a command that was not executed, as an entry for the source's list of problems.
func refusal(c *sourcev1.Command, why error) *sourcev1.Problem {
	content, _ := commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true}, c.GetCommand()) // cannot fail: the command was parsed from JSON
	p := problem(c.GetRecord(), content, fmt.Errorf("%s/%s: %w", c.GetKind(), c.GetId(), why))
	p.Number, p.Original, p.Key, p.Identity = c.GetProblem(), c.GetOriginal(), c.GetKey(), c.GetIdentity()
	return p
}
