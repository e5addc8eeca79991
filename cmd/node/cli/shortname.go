package cli

import (
	"errors"
	"strings"

	"writ/actors/client"
	"writ/internal/commandjson"
)

// fullName resolves the short name of a command or query. refusal is a node's answer to a call
// with that name, which lists the kind's full names: this binary may know none of them.
func fullName(name string, refusal error) (full string, ok bool) {
	e, ok := errors.AsType[*client.Error](refusal)
	if !ok || e.Reason != client.ReasonInvalid || strings.Contains(name, ".") {
		return "", false
	}
	_, listed, _ := strings.Cut(e.Message, " is not registered for this kind; registered: ")
	full, err := commandjson.FullName(name, strings.Split(listed, ", "))
	return full, err == nil && full != name
}
