package combined

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/cmd/node/cli"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// output is the result of a subcommand.
type output struct {
	args           []string
	status         int
	stdout, stderr string
}

func (o output) String() string {
	return fmt.Sprintf("writ %s: status %d: %s %s", strings.Join(o.args, " "), o.status, o.stdout, o.stderr)
}

func (o output) err() error {
	if o.status != 0 {
		return errors.New(o.String())
	}
	return nil
}

// writ runs a subcommand against the cluster, with the narrowest token.
func (w *world) writ(args ...string) output {
	return w.writOf(nil, args, w.connection()...)
}

func (w *world) connection() []string {
	return []string{"--addr", strings.Join(w.addresses(grpcPort), ",")}
}

// writOf runs a subcommand of a release's binary. The release may be nil if the subcommand needs no kinds.
func (w *world) writOf(r release, args []string, more ...string) output {
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	var stdout, stderr strings.Builder
	status := w.execute(ctx, r, slices.Concat(args, more), &stdout, &stderr)
	out := output{args, status, stdout.String(), stderr.String()}
	w.debugf("%v", out)
	return out
}

func (w *world) execute(ctx context.Context, r release, args []string, stdout, stderr io.Writer) int {
	args = w.credentials.Args(args...)
	if r == nil {
		return cli.Run(ctx, args, stdout, stderr)
	}
	return cli.Run(ctx, args, stdout, stderr, w.kinds(r)...)
}

// operate runs a subcommand in the background. It must succeed unless a fault or a deploy interferes.
func (w *world) operate(args ...string) { w.operateAs(0, args...) }

// operateAs is operate for a subcommand that the timeline must record.
func (w *world) operateAs(kind periodKind, args ...string) {
	w.describe("writ %s", strings.Join(args, " "))
	began, end := time.Now(), w.begin(kind)
	w.operations.Go(func() {
		defer end()
		out := w.writ(args...)
		if kind == splitting && w.countPeriods(splitting, began, time.Now()) > 1 && strings.Contains(out.stderr, "replaced by another order") {
			return // the latest target applies, and a command that waits for a higher one says so
		}
		if out.status != 0 && w.healthySince(began) && !w.was(restarting, began.Add(-recoveryTime), time.Now()) {
			w.report(violated("an operation succeeds in a healthy cluster", "%v", out))
		}
	})
}

// expect requires that a subcommand has succeeded if every group was available while it ran.
func (w *world) expect(out output, began time.Time) {
	if out.status != 0 && w.servesAll(began) {
		w.report(violated("a connected majority answers writ "+out.args[0], "%v", out))
	}
}

// insist repeats a subcommand that a fault has made fail.
func (w *world) insist(args ...string) (out output) {
	w.must(w.eventually(time.Second, func() error {
		began := time.Now()
		out = w.writ(args...)
		w.expect(out, began)
		return out.err()
	}))
	return out
}

// list runs a subcommand that prints one message of type M on each line.
func list[T any, M interface {
	*T
	proto.Message
}](w *world, args ...string) (messages []M, err error) {
	out := w.writ(append(args, "--json")...)
	for line := range strings.Lines(out.stdout) {
		m := M(new(T))
		err = errors.Join(err, protojson.Unmarshal([]byte(line), m))
		messages = append(messages, m)
	}
	return messages, errors.Join(err, out.err())
}

// shards returns the current shards with their replicas, or nil if the cluster does not answer.
func (w *world) shards() []*nodev1.ShardPlacement { return w.meta().GetShards() }

// meta returns the meta group's state, or nil if the cluster does not answer.
func (w *world) meta() *nodev1.MetaState {
	var status nodev1.StatusResponse
	if protojson.Unmarshal([]byte(w.writ("cluster", "shards", "--json").stdout), &status) != nil {
		return nil
	}
	return status.GetMeta()
}

// unexplained requires that each lane is stuck for a reason that a feature or a recovery's report confirms.
func (w *world) unexplained(lanes []*nodev1.LaneInfo) error {
	for _, lane := range lanes {
		if !w.parkedByRecovery(lane) && !slices.ContainsFunc(w.features, func(f feature) bool { return f.explains(w, lane) }) {
			return violated("whatever is stuck is listed with its true reason", "nothing explains the lane %v", lane)
		}
	}
	return nil
}

// stuckFor reports whether one of the lanes is parked for a reason that contains a text.
func stuckFor(lanes []*nodev1.LaneInfo, text string) bool {
	return slices.ContainsFunc(lanes, func(l *nodev1.LaneInfo) bool {
		return l.GetLane().GetStatus() == recordv1.Lane_PARKED && strings.Contains(l.GetLane().GetReason(), text)
	})
}

func laneOf(l *nodev1.LaneInfo) lane {
	return laneBetween(model.RefOf(l.GetSource()), model.RefOf(l.GetDestination()))
}
