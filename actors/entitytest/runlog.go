package entitytest

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/apps/remote"
	"writ/base/model"
	"writ/base/record"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// stepsShown is the number of latest steps that a failed test prints.
const stepsShown = 60

// runLog records the steps, events and faults of a world.
type runLog struct {
	t        *testing.T
	epilogue string
	warnings *warnings

	mu         sync.Mutex
	steps      []string
	events     []*recordv1.Row
	eventTypes map[lanePosition]string
	logged     []string
	expected   map[string]bool // the texts passed to ExpectFault; true once such a fault has occurred
	reported   map[string]bool
}

func newRunLog(t *testing.T) *runLog {
	t.Helper()
	return &runLog{t: t, warnings: &warnings{}, eventTypes: map[lanePosition]string{}, expected: map[string]bool{}, reported: map[string]bool{}}
}

// ExpectFault tolerates later faults whose message contains the given text. The
// test fails if no such fault has occurred by its end.
func (w *World) ExpectFault(text string) {
	w.runLog.mu.Lock()
	defer w.runLog.mu.Unlock()
	w.runLog.expected[text] = false
}

// Strict has no effect, because every world is strict.
func (*World) Strict() {}

// Logged returns the lines that handlers have written with c.Log, as "LEVEL message name=value …". A crash
// just after a commit loses that commit's lines, so check them only in a test that uses [Run], which injects
// no crashes.
func (w *World) Logged() []string {
	w.scheduler.between(func() {})
	w.runLog.mu.Lock()
	defer w.runLog.mu.Unlock()
	return slices.Clone(w.runLog.logged)
}

func (j *runLog) fault(text string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	known := j.reported[text]
	for part := range j.expected {
		if strings.Contains(text, part) {
			j.expected[part], known = true, true
		}
	}
	if !known {
		j.reported[text] = true
		j.t.Error(text)
	}
}

func (j *runLog) conclude() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for part, came := range j.expected {
		if !came {
			j.t.Errorf("a fault with %q was expected, but none came", part)
		}
	}
}

func (j *runLog) note(step string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.steps = append(j.steps, time.Now().UTC().Format(time.StampMilli)+"  "+step)
}

func (j *runLog) committed(rec *recordv1.Record) {
	j.note(j.describe(rec))
	j.checkTimer(rec.GetCommit())
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, event := range rec.GetCommit().GetRows() {
		j.events = append(j.events, event)
		j.eventTypes[lanePosition{laneOf(event), event.GetLaneSequence()}] = event.GetEvent().GetType()
	}
}

// checkTimer reports a fault if commit stores the rejection of a timer's command. It
// examines the commit instead of relying on the runtime's warning, because a crash can lose that warning.
func (j *runLog) checkTimer(commit *recordv1.Commit) {
	for _, stored := range keysOf(commit) {
		command, byTimer := strings.CutPrefix(stored.GetKey().GetCommandType(), "timer ")
		if outcome := stored.GetOutcome(); byTimer && outcome.GetDecision() == recordv1.Outcome_REJECTED {
			j.fault(fmt.Sprintf("%s: %s of %v: %s: %s", actors.LogTimerRejected, command, model.RefOf(commit.GetEntity()), outcome.GetReason(), outcome.GetMessage()))
		}
	}
}

// keysOf returns the keys that a commit stores: its command's key, and the keys of the deferred replies that
// it completes.
func keysOf(commit *recordv1.Commit) (keys []*recordv1.KeyRecord) {
	if commit.GetKey() != nil {
		keys = append(keys, &recordv1.KeyRecord{Key: commit.GetKey(), Outcome: commit.GetOutcome()})
	}
	return append(keys, commit.GetCompleted()...)
}

func (j *runLog) emitted() []*recordv1.Row {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.events
}

func (j *runLog) describe(rec *recordv1.Record) string {
	if lane := rec.GetLane(); lane != nil {
		return fmt.Sprintf("%v notes the answer of %v", model.RefOf(lane.GetSource()), model.RefOf(lane.GetDestination()))
	}
	commit := rec.GetCommit()
	if commit == nil {
		return "housekeeping"
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	ref, did := model.RefOf(commit.GetEntity()), []string(nil)
	for _, stored := range keysOf(commit) {
		key, outcome := stored.GetKey(), stored.GetOutcome()
		did = append(did, strings.TrimSpace(fmt.Sprint(strings.ToLower(outcome.GetDecision().String()), " ", key.GetCommandType(), " ", outcome.GetReason())))
	}
	for _, mark := range commit.GetApplied() {
		lane := persistence.LaneName{Source: model.RefOf(mark.GetSource()), Destination: ref}
		did = append(did, fmt.Sprintf("applied %s from %v", j.eventTypes[lanePosition{lane, mark.GetLaneSequence()}], lane.Source))
	}
	if slices.ContainsFunc(commit.GetMutations(), func(m *recordv1.Mutation) bool {
		return !m.GetDelete() && record.RoleOf(string(m.GetSubkey()), nil) == record.PendingReply
	}) {
		did = append(did, "deferred a reply")
	}
	if did == nil {
		did = []string{"changed"}
	}
	return fmt.Sprint(ref, " ", strings.Join(did, ", "))
}

// print logs the latest steps of a failed test, and all earlier crashes.
func (j *runLog) print() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.t.Failed() || len(j.steps) == 0 && j.epilogue == "" {
		return
	}
	var shown []string
	for i, step := range j.steps {
		if i >= len(j.steps)-stepsShown || strings.Contains(step, "  CRASH ") {
			shown = append(shown, step)
		}
	}
	j.t.Logf("what happened, %d of %d steps:\n%s\n%s", len(shown), len(j.steps), strings.Join(shown, "\n"), j.epilogue)
}

// logHandler receives the node's log. It treats every warning of the runtime as a fault, so the test kit
// automatically gains each check that is added to the runtime.
type logHandler struct {
	runLog *runLog
	attrs  []slog.Attr
}

func (logHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h logHandler) WithGroup(string) slog.Handler          { return h }

func (h logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return logHandler{h.runLog, slices.Concat(h.attrs, attrs)}
}

func (h logHandler) Handle(_ context.Context, r slog.Record) error {
	words, byHandler := []string{r.Message}, false
	for _, attr := range slices.Concat(h.attrs, slices.Collect(r.Attrs)) {
		if attr.Equal(slog.Attr{}) {
			continue
		}
		if attr.Key == "stack" && strings.HasPrefix(words[len(words)-1], "panic="+remote.PanicPrefix) {
			continue // the node's own stack would bury the worker's traceback
		}
		words = append(words, attr.String())
		byHandler = byHandler || attr.Key == "handler"
	}
	switch line := strings.Join(words, " "); {
	case r.Message == actors.LogChildRepliedEarly:
		h.runLog.warnings.print(line)
	case byHandler:
		h.runLog.mu.Lock()
		defer h.runLog.mu.Unlock()
		h.runLog.logged = append(h.runLog.logged, r.Level.String()+" "+line)
	case r.Level >= slog.LevelWarn && r.Message != actors.LogTimerRejected: // see checkTimer
		h.runLog.fault(line)
	}
	return nil
}

// warnings prints each warning once. It uses the standard error, because a test's log is shown only with -v. The Python
// and TypeScript libraries read these lines too.
type warnings struct{ printed sync.Map }

func (w *warnings) print(text string) {
	if _, printed := w.printed.LoadOrStore(text, true); !printed {
		fmt.Fprintf(os.Stderr, "writ: warning: %s\n", text)
	}
}

// lanePosition identifies an event by its place in its lane.
type lanePosition struct {
	lane     persistence.LaneName
	position uint64
}
