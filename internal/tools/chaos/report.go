package chaos

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"writ/base/fault/boundary"
	"writ/base/textutil"
	"writ/internal/tools/adminclient"
)

// Target is a place to kill at. If App is set, the victim is that app's worker, and otherwise a node.
type Target struct {
	Boundary boundary.Name `json:"boundary"`
	App      string        `json:"app,omitempty"`
	// Sink and Request name a sink function.
	Sink    string `json:"sink,omitempty"`
	Request string `json:"request,omitempty"`
}

// where completes the sentence "It was killed".
func (t Target) where() string {
	return map[boundary.Name]string{
		boundary.BeforeCommit: "before the commit",
		boundary.BeforeSend:   "between commit and send",
		boundary.BeforeAck:    "between send and acknowledgement",
		boundary.DuringApply:  "during the consumer's apply",
		boundary.Handler:      "in a handler of " + t.App,
		boundary.Function:     "in " + t.function(),
	}[t.Boundary]
}

func (t Target) function() string {
	return fmt.Sprintf("sink function %s (%s)", t.Sink, t.Request[strings.LastIndexByte(t.Request, '.')+1:])
}

func (t Target) victim() string {
	if t.App != "" {
		return "worker"
	}
	return "node"
}

// Tally says how often work has reached a target, and how often a process was killed there.
type Tally struct {
	Target
	Reached int `json:"reached"`
	Kills   int `json:"kills"`
}

// Result is the result of a step.
type Result string

// These are the results.
const (
	Passed Result = "passed"
	Failed Result = "failed"
	NotRun Result = "not run"
	// Interrupted means that the run ended during the step, for a reason that the report's failures give.
	Interrupted Result = "interrupted"
)

// resultOf returns the result of a step that has ended with err.
func resultOf(ctx context.Context, err error) Result {
	switch {
	case err == nil:
		return Passed
	case ctx.Err() != nil:
		return Interrupted
	default:
		return Failed
	}
}

// Report is the result of a run.
type Report struct {
	OK         bool    `json:"ok"`
	Seconds    float64 `json:"seconds"`
	Boundaries []Tally `json:"boundaries"`

	RetriesReplayed uint64 `json:"retries_replayed"`
	// EventsSentAgain is the events sent minus the events emitted. It is nil without an audit, which counts those.
	EventsSentAgain     *uint64 `json:"events_sent_again"`
	DuplicatesDiscarded uint64  `json:"duplicates_discarded"`
	CallsRepeated       uint64  `json:"sink_calls_repeated"`

	Load     Result                   `json:"load"`
	Audit    *adminclient.AuditReport `json:"audit"`
	Check    Result                   `json:"check"`
	Failures []string                 `json:"failures,omitempty"`
	Warnings []string                 `json:"warnings,omitempty"`
	// Dir has the logs and the nodes' data. It is empty if they were removed.
	Dir string `json:"dir,omitempty"`

	// succeeded is the number of answers that were not rejections.
	succeeded uint64
}

// NotStarted returns the report of a run that err has prevented.
func NotStarted(err error) *Report {
	return &Report{Boundaries: []Tally{}, Load: NotRun, Check: NotRun, Failures: []string{err.Error()}}
}

// record lists err as a failure, unless it is nil.
func (r *Report) record(err error) {
	if err != nil {
		r.Failures = append(r.Failures, err.Error())
	}
}

func (r *Report) kills() (n int) {
	for _, t := range r.Boundaries {
		n += t.Kills
	}
	return n
}

// judgeCoverage warns of each target without a kill. A run without a kill or an effect has tested nothing, and fails.
func (r *Report) judgeCoverage() {
	if r.kills() == 0 {
		r.Failures = append(r.Failures, "no command was executed, so nothing was tested: the load must send commands to the nodes in WRIT_URL or WRIT_ADDR")
		return
	}
	if a := r.Audit; a != nil && a.Keys == 0 && a.Applied == 0 {
		r.Failures = append(r.Failures, "no command was committed, so nothing was tested: after an error, the load must retry with the same key")
		return
	}
	if a := r.Audit; a != nil && a.Totals != nil && a.Totals.Emitted == 0 && r.succeeded == 0 && len(r.Failures) == 0 {
		r.Failures = append(r.Failures, "the handlers rejected every command, so nothing was tested: let the load print the reasons")
		return
	}
	for _, t := range r.Boundaries {
		why := "the load ended too soon, so send more commands that get there"
		if t.Reached == 0 {
			why = "the load never reached that boundary"
		}
		if t.Kills == 0 {
			r.Warnings = append(r.Warnings, fmt.Sprintf("no %s was killed %s: %s", t.victim(), t.where(), why))
		}
	}
}

// Print writes the report for a person.
func (r *Report) Print(out io.Writer) error {
	var text strings.Builder
	if r.kills() > 0 || r.Load == Passed {
		table := tabwriter.NewWriter(&text, 0, 4, 3, ' ', 0)
		_, _ = io.WriteString(table, r.rows()) // a Builder never fails
		_ = table.Flush()
	}
	text.WriteString("\n")
	for _, warning := range r.Warnings {
		fmt.Fprintf(&text, "warning: %s\n", warning)
	}
	for _, failure := range r.Failures {
		fmt.Fprintf(&text, "error: %s\n", strings.ReplaceAll(failure, "\n", "\n    "))
	}
	if r.Dir != "" {
		fmt.Fprintf(&text, "The logs and the nodes' data are in %s\n", r.Dir)
	}
	verdict := "FAILED"
	if r.OK {
		verdict = "PASSED"
	}
	fmt.Fprintf(&text, "%s after %s in %.0f s\n", verdict, textutil.Count(r.kills(), "kill"), r.Seconds)
	for line := range strings.Lines(text.String()) {
		if _, err := fmt.Fprintln(out, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

// rows returns the table, with a tab between its two columns.
func (r *Report) rows() string {
	var text strings.Builder
	text.WriteString("\nBOUNDARY\tKILLS\n")
	for _, t := range r.Boundaries {
		kills := fmt.Sprint(t.Kills)
		if t.Reached == 0 {
			kills = "never reached"
		}
		fmt.Fprintf(&text, "%s, %s\t%s\n", t.victim(), t.where(), kills)
	}
	again, audit := "unknown", string(NotRun)
	if r.EventsSentAgain != nil {
		again = fmt.Sprint(*r.EventsSentAgain)
	}
	fmt.Fprintf(&text, "\t\nretries replayed\t%d\nevents sent again\t%s\nduplicates discarded\t%d\n", r.RetriesReplayed, again, r.DuplicatesDiscarded)
	if slices.ContainsFunc(r.Boundaries, func(t Tally) bool { return t.Sink != "" }) {
		fmt.Fprintf(&text, "sink calls repeated\t%d\n", r.CallsRepeated)
	}
	if a := r.Audit; a != nil && a.OK {
		audit = fmt.Sprintf("%s: %s, %s", Passed, textutil.Count(a.Keys, "command"), textutil.Count(a.Applied, "event"))
	} else if a != nil {
		audit = string(Failed)
	}
	fmt.Fprintf(&text, "\t\nload\t%s\naudit\t%s\ncheck\t%s\n", r.Load, audit, r.Check)
	return text.String()
}
