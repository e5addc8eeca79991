package cli

import (
	"errors"
	"io"
	"slices"
	"strings"

	"writ/actors/client"
)

// Exit statuses. Scripts rest on them: none changes its meaning.
const (
	statusFailed      = 1 // whatever has no status of its own
	statusUsage       = 2
	statusRejected    = 3
	statusRefused     = 4
	statusNotExecuted = 5
	statusUnknown     = 6
)

// statusHelp is what --help says of them.
const statusHelp = "Exit status: 0 success, 1 another failure, 2 a wrong command line. " +
	"Of submit, read, outcome and cancel also: " +
	"3 rejected by a rule of the entity, 4 refused (mend it; nothing was executed), " +
	"5 not executed (no node took it, or the entity said not yet: try again), 6 unknown (try again with the same key)."

// helpOfStatuses adds them to the help of a subcommand.
type helpOfStatuses struct{}

// Help implements kong.HelpProvider.
func (helpOfStatuses) Help() string { return statusHelp }

// refusedError is a command that is refused before it is sent.
type refusedError struct{ error }

func (e *refusedError) Unwrap() error { return e.error }

// statusError is a failure with an exit status of its own.
type statusError struct {
	error
	status int
}

func (e *statusError) Unwrap() error { return e.error }

// verdict is what scripts are told of a command, whatever has become of it.
type verdict struct {
	// Executed is "yes", "no", or "unknown": then only the same key is safe.
	Executed string `json:"executed"`
	// Replayed: an earlier call has decided it.
	Replayed bool              `json:"replayed"`
	Reason   string            `json:"reason,omitempty"`
	Message  string            `json:"message,omitempty"`
	Details  map[string]string `json:"details,omitempty"`

	status int
}

// verdictOf judges the error of a command, or of a question.
func verdictOf(err error) verdict {
	if err == nil {
		return verdict{Executed: "yes"}
	}
	if e, ok := errors.AsType[*statusError](err); ok {
		return verdict{Executed: "unknown", Message: err.Error(), status: e.status}
	}
	v := verdict{Executed: "no", Reason: "FAILED", Message: err.Error(), status: statusFailed}
	if _, ok := errors.AsType[*usageError](err); ok {
		v.Reason, v.status = "USAGE", statusUsage
	}
	if _, ok := errors.AsType[*refusedError](err); ok || isUnknownType(err) {
		v.Reason, v.status = client.ReasonInvalid, statusRefused
	}
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		v.Reason, v.Message, v.Replayed, v.status = r.Reason, r.Message, r.Replayed, statusRejected
		v.Details = r.Details()
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		v.Reason, v.Details = or(e.Reason, e.Code.String()), e.Details
		switch {
		case e.Unknown || e.Reason == client.ReasonExpired:
			v.Executed, v.status = "unknown", statusUnknown
		case e.Err == nil && e.Reason != "": // a node has said so, and does not take it back
			v.status = statusRefused
		default:
			v.status = statusNotExecuted
		}
	} else if silent(err) {
		v.Reason, v.status = client.ReasonNotExecuted, statusNotExecuted
	}
	v.Message = strings.TrimPrefix(v.Message, v.Reason+": ")
	return v
}

// single are the subcommands about one command or entity. Their failures have a
// status each, and are printed as an object where --json asks for one.
func single(action string) bool {
	return slices.Contains([]string{"submit", "read", "outcome", "cancel", "entities"}, action)
}

// wantsObject reports whether --json in these arguments asks for a result. In submit
// it may carry the command's fields instead.
func wantsObject(args []string) bool {
	for i, arg := range args {
		if arg == "--json" && (i+1 == len(args) || strings.HasPrefix(args[i+1], "-")) {
			return true
		}
	}
	return false
}

// written is an output that knows whether it was used.
type written struct {
	io.Writer
	any bool
}

func (w *written) Write(text []byte) (int, error) {
	w.any = true
	return w.Writer.Write(text)
}
