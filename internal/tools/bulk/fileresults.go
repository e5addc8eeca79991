package bulk

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"writ/actors/client"
	"writ/base/textutil"
	"writ/internal/tools/exitcode"
)

// LineResult is the JSON object that --results writes for each line.
type LineResult struct {
	Line    int    `json:"line"`
	Object  int    `json:"object,omitempty"` // set if several objects begin in the line
	Kind    string `json:"kind"`
	ID      string `json:"id"`
	Key     string `json:"key"`
	Command string `json:"command"`
	exitcode.Result
	// NeedsNewKey is set if the cluster has stored this outcome under the line's key. A corrected line then
	// needs a new key.
	NeedsNewKey bool      `json:"needs_new_key,omitempty"`
	AcceptedAt  time.Time `json:"accepted_at,omitzero"`
	Version     uint64    `json:"version,omitempty"`
}

// needsNewKey reports whether the cluster has stored an outcome under the line's idempotency key. If so, a
// corrected command needs a new key, or it would fail again.
func needsNewKey(v exitcode.Result) bool {
	return v.Status == exitcode.Rejected && v.Reason != reasonHeld || v.Reason == client.ReasonKeyReused || v.Reason == client.ReasonCancelled
}

// String describes a line that failed or whose outcome is unknown.
func (w *sending) String() string {
	text := fmt.Sprintf("%v, ", w.position)
	if w.id != "" {
		text += fmt.Sprintf("%s/%s, key %q: ", w.kind, w.id, w.key)
	}
	if w.result.Status == exitcode.Rejected && w.result.Reason != reasonHeld {
		text += "rejected: "
	}
	if w.result.Unfinished {
		text += "may have taken effect: "
	}
	text += w.result.Reason + ": " + w.result.Message
	if w.result.Status == exitcode.Rejected {
		text += exitcode.DetailsText(w.result.Details)
	}
	if w.result.Replayed {
		text += " (replayed: decided " + w.accepted.Format(time.RFC3339) + ")"
	}
	if needsNewKey(w.result) && w.result.Reason != client.ReasonKeyReused { // that message has its own advice
		text += "; a fixed line needs a new key"
	}
	if w.result.Unfinished {
		text += "; " + exitcode.UnfinishedAdvice
	}
	return textutil.OneLine(text)
}

// resultsFile is the file that --results names, which gets one JSON object per line. It is unbuffered, so it
// is accurate even after a crash.
type resultsFile struct {
	file *os.File
	json *json.Encoder
}

// openResults opens the file that --results names. It returns nil if path is empty.
func openResults(path string, commands *commandFile, resume bool) (*resultsFile, error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("--results: %w", err)
	}
	info, err := file.Stat()
	if err == nil {
		var from os.FileInfo
		if from, err = commands.file.Stat(); err == nil && os.SameFile(info, from) {
			err = errors.New("this is the input file: give another one")
		}
	}
	if err == nil && !resume && info.Mode().IsRegular() {
		err = os.Truncate(path, 0) // Windows does not truncate through a handle that appends
	}
	if err != nil {
		_ = file.Close()
		return nil, fmt.Errorf("--results %s: %w", path, err)
	}
	out := json.NewEncoder(file)
	out.SetEscapeHTML(false)
	return &resultsFile{file, out}, nil
}

func (r *resultsFile) add(w *sending) error {
	if r == nil {
		return nil
	}
	return r.write(LineResult{
		Line: w.line, Object: w.nth, Kind: w.kind, ID: w.id, Key: w.key, Command: w.commandType(),
		Result: w.result, NeedsNewKey: needsNewKey(w.result), AcceptedAt: w.accepted, Version: w.version,
	})
}

// end records in the results file why a run was interrupted, and at which input line it can resume.
func (r *resultsFile) end(line int, why error) error {
	if r == nil {
		return nil
	}
	return r.write(struct {
		GoOnFrom int    `json:"go_on_from"`
		Message  string `json:"message"`
	}{line, why.Error()})
}

func (r *resultsFile) write(v any) error {
	if err := r.json.Encode(v); err != nil {
		return fmt.Errorf("--results: %w", err)
	}
	return nil
}

func (r *resultsFile) close() error {
	if r == nil {
		return nil
	}
	return r.file.Close()
}
