package bulk

import (
	"errors"
	"fmt"
	"strings"

	"writ/actors/client"
	"writ/base/textutil"
	"writ/internal/tools/exitcode"
)

// Summary is the result of a file of commands.
type Summary struct {
	Executed int64 `json:"executed"`
	Replayed int64 `json:"replayed"`
	// NotCompared counts the replays whose payloads could not be compared with the first ones. Replayed includes them.
	NotCompared int64 `json:"not_compared,omitempty"`
	Rejected    int64 `json:"rejected"`
	// Failed counts all commands without an outcome: Refused (invalid), Expired (key no longer
	// remembered), Unknown (may have been executed), Held (not sent), and those that timed out.
	Failed  int64 `json:"failed"`
	Refused int64 `json:"refused"`
	Expired int64 `json:"expired"`
	Unknown int64 `json:"unknown"`
	// Unfinished counts the commands whose deferred reply ended without a result. Unknown includes them.
	Unfinished int64   `json:"unfinished,omitempty"`
	Held       int64   `json:"held"`
	Retries    int64   `json:"retries"`
	Seconds    float64 `json:"seconds"`
	// Checked is the number of commands that were validated before anything was sent.
	Checked int64 `json:"checked,omitempty"`
	// Forecast is set if the file was only checked.
	Forecast *Forecast `json:"forecast,omitempty"`
	// Message tells the user what to do. It is empty if every command succeeded.
	Message string `json:"message,omitempty"`
	// GoOnFrom is the line at which to resume an interrupted run. All earlier lines are done.
	GoOnFrom int `json:"go_on_from,omitempty"`

	status int
	// failedFirst is the number of the first line that must be sent again, or 0. The field "last" is the
	// number of the line most recently added to the summary.
	failedFirst, last int
}

func (s *Summary) add(w *sending, keepGoing bool) {
	s.last = w.line
	s.status = max(s.status, w.result.Status)
	s.Retries += int64(max(0, w.attempts-1))
	if s.failedFirst == 0 && holds(w.result, keepGoing) {
		s.failedFirst = w.line
	}
	switch v := w.result; {
	case v.Executed == "yes" && v.Replayed:
		s.Replayed++
		if v.NotCompared {
			s.NotCompared++
		}
		return
	case v.Executed == "yes":
		s.Executed++
		return
	case v.Reason == reasonHeld:
		s.Held++
	case v.Status == exitcode.Rejected:
		s.Rejected++
		return
	case v.Reason == client.ReasonExpired:
		s.Expired++
	case v.Unfinished:
		s.Unfinished++
		s.Unknown++
	case v.Status == exitcode.Unknown:
		s.Unknown++
	case v.Status == exitcode.Refused:
		s.Refused++
	}
	s.Failed++
}

// err returns an error that says what to do about the commands that did not succeed, or nil if all did.
func (s *Summary) err() error {
	var texts []string
	if s.Refused > 0 {
		texts = append(texts, fmt.Sprintf("%d refused, and not executed: fix them, the same lines will be refused again", s.Refused))
	}
	if s.Expired > 0 {
		texts = append(texts, fmt.Sprintf("%d were issued so long ago that their keys may have been forgotten: whether they took effect is not known, and running the file again does not help; find out, then remove their lines", s.Expired))
	}
	if s.Unfinished > 0 {
		texts = append(texts, fmt.Sprintf("%d may have taken effect, because a deferred reply ended without a result: "+
			"keep their keys, since a new key could execute them twice, and find out with \"writ explain\"", s.Unfinished))
	}
	again := make([]string, 0, 3)
	if unknown := s.Unknown - s.Unfinished; unknown > 0 {
		again = append(again, fmt.Sprintf("%d may have been executed", unknown))
	}
	if late := s.Failed - s.Refused - s.Expired - s.Unknown - s.Held; late > 0 {
		again = append(again, fmt.Sprintf("%d not executed, they timed out", late))
	}
	then := "run the same file again, keys that took effect are replayed"
	if s.Held > 0 {
		if len(again) == 0 && s.Rejected+s.Refused > 0 {
			then = "fix that one, then " + then
		}
		if s.Unfinished > 0 {
			then = "once you know what happened, remove the unfinished lines; " + then
		}
		again = append(again, fmt.Sprintf("%d not sent, after one of those for the same entity", s.Held))
	}
	if len(again) > 0 {
		texts = append(texts, strings.Join(again, ", ")+": "+then)
	}
	var errs []error
	if s.Rejected > 0 {
		errs = append(errs, fmt.Errorf("%s rejected, and not executed: the rejection is stored under its key, so a fixed line needs a new key", textutil.Count(s.Rejected, "command")))
	}
	if len(texts) > 0 {
		have := "have"
		if s.Failed == 1 {
			have = "has"
		}
		errs = append(errs, fmt.Errorf("%s %s no outcome: %s", textutil.Count(s.Failed, "command"), have, strings.Join(texts, "; ")))
	}
	return errors.Join(errs...)
}
