package cli

import (
	"errors"
	"strings"

	"writ/actors/client"
	"writ/base/rpc"
)

// fullName finds the full name of a command or query from its short name, even if this binary does not know
// the type. When a node refuses a call that uses a short name, its error gives the full name. fullName reads
// it from that error.
func fullName(name string, refusal error) (full string, ok bool) {
	e, ok := errors.AsType[*client.Error](refusal)
	if !ok || e.Reason != client.ReasonInvalid || strings.Contains(name, ".") {
		return "", false
	}
	full = e.Details[rpc.FullNameDetail]
	return full, full != ""
}
