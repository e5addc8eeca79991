package raftlog

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"writ/base/format"
	"writ/base/syncutil"
	"writ/persistence"
)

// ErrCorrupt marks corruption that pebble itself does not detect.
var ErrCorrupt = errors.New("damaged")

// IsCorrupt reports whether an error means that the log's stored data differs from what was written. If in
// doubt it returns false, because a node that mistakes a healthy log for a corrupt one loses all its
// replicas.
func IsCorrupt(err error) bool {
	if _, transient := errors.AsType[syscall.Errno](err); transient || errors.Is(err, os.ErrNotExist) {
		return false // the file is unreadable for now, or the directory was moved away
	}
	return pebble.IsCorruptionError(err) || errors.Is(err, ErrCorrupt) || errors.Is(err, errEntry)
}

// IsCorruptAtOpen is like IsCorrupt, for errors from opening the log and the meta group in an existing
// directory. For those errors, it also counts a missing file, a missing pebble manifest and a panic in a
// library as corruption.
func IsCorruptAtOpen(err error) bool {
	if err == nil || errors.Is(err, errLocked) || IsNewer(err) {
		return false
	}
	if errors.Is(err, os.ErrNotExist) {
		return true
	}
	if _, transient := errors.AsType[syscall.Errno](err); transient {
		return false
	}
	_, corrupt := QuarantineReason(err)
	_, recovered := errors.AsType[*syncutil.PanicError](err)
	return corrupt || recovered || IsCorrupt(err) || errors.Is(err, pebble.ErrDBNotPristine) ||
		strings.Contains(err.Error(), "object size mismatch") // pebble has no error value for a truncated table
}

// quarantineError reports that a replica's stored state is inconsistent, so it must neither serve nor vote.
type quarantineError struct{ reason string }

func (q *quarantineError) Error() string { return q.reason }

// Quarantinef returns an error which says that a replica must be quarantined, and why.
func Quarantinef(text string, args ...any) error {
	return &quarantineError{fmt.Sprintf(text, args...)}
}

// QuarantineReason reports whether an error means that a replica's data is corrupt, and returns the reason.
func QuarantineReason(err error) (reason string, ok bool) {
	var q *quarantineError
	var d *persistence.CorruptionError
	switch {
	case errors.As(err, &q):
		return q.reason, true
	case errors.As(err, &d):
		return d.Error(), true
	}
	return "", false
}

// IsNewer reports whether an error says that data was written in a format that this binary cannot read.
func IsNewer(err error) bool {
	_, ok := errors.AsType[*format.NewerError](err)
	return ok
}
