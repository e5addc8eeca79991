package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// Config describes one run. The fields match the flags of "writ bench".
type Config struct {
	// Load is "commands", "transfers", "events", "reads", "stale-reads" or "file".
	Load                              string
	Lines, Clients, Entities, Payload int
	Duration, Warmup, Every           time.Duration
	Rate, Duplicates                  float64
	// Open selects an open loop: commands are scheduled at a fixed Rate, and each one's latency counts from
	// its scheduled time, even if it is sent later.
	Open bool
	// OnInterval is called at the end of each interval of length Every. It is optional.
	OnInterval func(Interval)
}

// Run generates the load, waits until all its events are applied, and audits the cluster.
func Run(ctx context.Context, cluster *adminclient.Cluster, config Config) (*Report, error) {
	admin := cluster.Admin()
	before, err := probeDisk(ctx, admin)
	if err != nil {
		return nil, err
	}
	l := &load{config: config, cluster: cluster, run: rand.Text()[:8], latency: newLatency(), interval: newLatency()}
	report, err := l.measure(ctx, admin)
	if err != nil {
		return nil, err
	}
	after, err := probeDisk(ctx, admin)
	if err != nil {
		return nil, err
	}
	report.Fdatasync = newFdatasync(report.LatencyMS.P50, before.busy, after.busy)
	report.LoneFdatasync = newFdatasync(report.LatencyMS.P50, before.lone, after.lone)
	report.Audit, err = adminclient.Audit(ctx, admin, 30*time.Second)
	return report, err
}

// Report is the result of a run.
type Report struct {
	Load        string  `json:"load"`
	Clients     int     `json:"clients"`
	Entities    int     `json:"entities"`
	Payload     int     `json:"payload"`
	Seconds     float64 `json:"seconds"`
	Commands    int64   `json:"commands"`
	AckedPerS   float64 `json:"acked_per_s"`
	AppliedPerS float64 `json:"applied_per_s"`
	DrainS      float64 `json:"drain_s"`
	LatencyMS   struct {
		P50 float64 `json:"p50"`
		P90 float64 `json:"p90"`
		P99 float64 `json:"p99"`
		Max float64 `json:"max"`
	} `json:"latency_ms"`
	// ProcessorS is the CPU time that all nodes spend on 1,000 calls and their events, in seconds. It is
	// omitted unless --addr names every node.
	ProcessorS float64 `json:"processor_s_per_1000,omitempty"`
	// Fdatasync is the result for back-to-back disk syncs. LoneFdatasync is the result for syncs with a short
	// pause between them, as a single client would cause. The two differ because an idle disk or CPU responds
	// more slowly. Both are measured before and after the load.
	Fdatasync          fdatasync                `json:"fdatasync"`
	LoneFdatasync      fdatasync                `json:"lone_fdatasync"`
	Retries            int64                    `json:"retries"`
	DuplicatesSent     int64                    `json:"duplicates_sent"`
	DuplicatesMismatch int64                    `json:"duplicates_mismatched"`
	Failed             int64                    `json:"failed"`
	Audit              *adminclient.AuditReport `json:"audit"`
	// Backlog holds the numbers of unacknowledged events at the start and end of the measurement. It is omitted
	// if they could not be counted in time, if the load is read-only, or if its commands come from a file.
	Backlog *Backlog `json:"backlog,omitempty"`
	// Intervals holds the results of each full interval of the run. The flag --every sets their length.
	Intervals []Interval `json:"intervals,omitempty"`
}

// Interval holds the results of one interval of a run.
type Interval struct {
	EndS      float64 `json:"end_s"` // since measuring began
	AckedPerS float64 `json:"acked_per_s"`
	P50MS     float64 `json:"p50_ms"`
	P99MS     float64 `json:"p99_ms"`
}

// fdatasync compares the latency of calls with that of the disk. It holds the median time of a 4 KiB sync,
// and the median latency of a call divided by that time.
type fdatasync struct {
	P50MS       float64 `json:"p50_ms"`
	AnswerRatio float64 `json:"answer_ratio"`
}

// newFdatasync compares answerMS, the median latency of a call, with the time of a disk sync. That time is
// the average of two medians, one measured before the load and one after it.
func newFdatasync(answerMS float64, before, after time.Duration) fdatasync {
	p50 := float64(before+after) / 2 / float64(time.Millisecond)
	return fdatasync{P50MS: p50, AnswerRatio: answerMS / max(p50, 0.001)}
}

const (
	probeSamples = 200
	lonePause    = time.Millisecond
)

// diskProbe holds two median times of a disk sync: one for syncs that run back to back, and one for syncs
// with a pause between them.
type diskProbe struct{ busy, lone time.Duration }

// probeDisk asks the node to measure the sync time of its disk.
func probeDisk(ctx context.Context, admin nodev1.AdminServiceClient) (diskProbe, error) {
	busy, err := admin.DiskProbe(ctx, &nodev1.DiskProbeRequest{Samples: probeSamples})
	if err != nil {
		return diskProbe{}, fmt.Errorf("disk probe: %w", err)
	}
	lone, err := admin.DiskProbe(ctx, &nodev1.DiskProbeRequest{Samples: probeSamples, Pause: int64(lonePause)})
	if err != nil {
		return diskProbe{}, fmt.Errorf("disk probe: %w", err)
	}
	return diskProbe{time.Duration(busy.GetFdatasyncP50()), time.Duration(lone.GetFdatasyncP50())}, nil
}

// load holds the state of one run.
type load struct {
	config                        Config
	cluster                       *adminclient.Cluster
	run                           string
	measuring                     atomic.Bool
	acked                         atomic.Int64
	counted                       atomic.Int64
	retries                       atomic.Int64
	sentTwice, mismatched, failed atomic.Int64

	schedule schedule // of an open load
	backlog  *Backlog

	refuse context.CancelCauseFunc // stops the clients at the first refused command

	mu        sync.Mutex
	failure   error                   // error of the first command that timed out
	latency   *hdrhistogram.Histogram // microseconds
	interval  *hdrhistogram.Histogram // latencies of the current interval
	intervals []Interval
}

// maxLatency is the highest latency that a histogram holds. Higher ones count as this.
const maxLatency = time.Minute

func newLatency() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, maxLatency.Microseconds(), 3)
}

// milliseconds returns the percentile q, from 0 to 100, of a histogram of microseconds.
func milliseconds(h *hdrhistogram.Histogram, q float64) float64 {
	return float64(h.ValueAtQuantile(q)) / 1e3
}

// measure generates the load for the configured time, waits until all events are applied, and returns the
// results.
func (l *load) measure(ctx context.Context, admin nodev1.AdminServiceClient) (*Report, error) {
	cl, err := l.cluster.Client()
	if err != nil {
		return nil, err
	}
	if ReadsOnly(l.config.Load) || l.transfers() {
		if err := cmp.Or(l.fill(ctx, cl), adminclient.AwaitDelivery(ctx, admin, 2*time.Minute)); err != nil {
			return nil, err
		}
	}
	used := cpuTimesOf(ctx, l.cluster)
	begin, seconds, err := l.send(ctx, cl, admin)
	if err != nil {
		return nil, err
	}
	answered := time.Now()
	if err := adminclient.AwaitDelivery(ctx, admin, 2*time.Minute); err != nil {
		return nil, err
	}
	drained := time.Now()

	r := &Report{
		Load: l.config.Load, Clients: l.config.Clients, Entities: l.config.Entities, Payload: l.config.Payload, Seconds: seconds,
		Commands: l.counted.Load(), Retries: l.retries.Load(), Failed: l.failed.Load(),
		DuplicatesSent: l.sentTwice.Load(), DuplicatesMismatch: l.mismatched.Load(),
	}
	r.AckedPerS = float64(r.Commands) / seconds
	r.ProcessorS = 1000 * cpuTimesOf(ctx, l.cluster).since(used).Seconds() / float64(max(1, l.acked.Load()))
	if !ReadsOnly(r.Load) {
		r.AppliedPerS = float64(l.acked.Load()) / drained.Sub(begin).Seconds()
	}
	r.DrainS = drained.Sub(answered).Seconds()
	r.LatencyMS.P50, r.LatencyMS.P90, r.LatencyMS.P99 = milliseconds(l.latency, 50), milliseconds(l.latency, 90), milliseconds(l.latency, 99)
	r.LatencyMS.Max = float64(l.latency.Max()) / 1e3
	r.Intervals, r.Backlog = l.intervals, l.backlog
	return r, nil
}

// send generates the load. It returns the time at which the load began, including the warmup, and the number
// of seconds that were measured.
func (l *load) send(ctx context.Context, cl *client.Client, admin nodev1.AdminServiceClient) (begin time.Time, seconds float64, err error) {
	if l.config.Load == "file" {
		return l.sendFile(ctx)
	}
	sending, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	l.refuse = refuse
	sendCtx, stop := context.WithCancel(sending)
	defer stop()
	var wg sync.WaitGroup
	begin = time.Now()
	l.schedule.begin = begin
	for range l.config.Clients {
		wg.Go(func() { l.client(ctx, sendCtx, cl) })
	}
	syncutil.Sleep(sendCtx, l.config.Warmup)
	before, known := l.pending(sendCtx, admin)
	measured, cancel := context.WithTimeout(sendCtx, l.config.Duration)
	defer cancel()
	l.measuring.Store(true)
	start := time.Now()
	l.watch(measured, start)
	l.measuring.Store(false)
	seconds = time.Since(start).Seconds()
	if known {
		if after, known := l.pending(sendCtx, admin); known { // the clients are still sending
			l.backlog = newBacklog(before, after, l.eventsPerCommand()*float64(l.counted.Load())/seconds)
		}
	}
	stop()
	wg.Wait()
	if ctx.Err() == nil {
		err = cmp.Or(context.Cause(sending), l.checkMeasured())
	}
	return begin, seconds, err
}

// recordFailure counts a command that has no outcome. If the error is one that the client does not retry,
// recordFailure ends the run, because every other command would get the same error.
func (l *load) recordFailure(ctx context.Context, err error) {
	l.failed.Add(1)
	if ctx.Err() != nil {
		return
	}
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Err == nil {
		l.refuse(fmt.Errorf("a command was refused: %w", adminclient.Readable(err)))
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failure = cmp.Or(l.failure, err)
}

// checkMeasured returns an error if the run has measured no command, instead of letting it report zeros.
func (l *load) checkMeasured() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.counted.Load() > 0:
		return nil
	case l.failure != nil:
		return fmt.Errorf("no command was executed: %w", adminclient.Readable(l.failure))
	}
	return errors.New("no command was answered while measuring: give a longer --duration or a higher --rate")
}

// watch records the results of each interval, and returns when the context ends.
func (l *load) watch(ctx context.Context, start time.Time) {
	if l.config.Every <= 0 {
		<-ctx.Done()
		return
	}
	tick := time.NewTicker(l.config.Every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		l.mu.Lock()
		h := l.interval
		in := Interval{
			EndS: time.Since(start).Seconds(), AckedPerS: float64(h.TotalCount()) / l.config.Every.Seconds(),
			P50MS: milliseconds(h, 50), P99MS: milliseconds(h, 99),
		}
		h.Reset()
		l.intervals = append(l.intervals, in)
		l.mu.Unlock()
		if l.config.OnInterval != nil {
			l.config.OnInterval(in)
		}
	}
}

func (l *load) account(i int) string { return "bench-" + l.run + "-" + strconv.Itoa(i) }

// answered counts a call that has been answered. While the run is being measured, it also records the time
// since start as the call's latency.
func (l *load) answered(start time.Time) {
	l.acked.Add(1)
	if !l.measuring.Load() {
		return
	}
	took := min(time.Since(start), maxLatency).Microseconds()
	l.counted.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.latency.RecordValue(took)
	if l.config.Every > 0 {
		_ = l.interval.RecordValue(took)
	}
}

// client sends commands one after another until sendCtx ends. It always finishes a command that it has begun.
func (l *load) client(ctx, sendCtx context.Context, cl *client.Client) {
	wait := l.pacer()
	text := strings.Repeat("x", l.config.Payload)
	for {
		start := wait(sendCtx)
		if sendCtx.Err() != nil {
			return
		}
		number := mrand.IntN(l.config.Entities)
		id := l.account(number)
		if ReadsOnly(l.config.Load) {
			l.read(ctx, cl, id, start)
			continue
		}
		key := client.NewKey()
		command := l.command(number, key, text)
		out, err := cl.Submit(ctx, "account", id, key, command, client.SubmitOptions{})
		if err == nil && l.config.Load == "events" {
			_, err = cl.Read(ctx, "account", l.newAccount(key), client.ReadOptions{MinVersion: 1})
		}
		if err != nil {
			l.recordFailure(ctx, err)
			continue
		}
		l.answered(start)
		l.retries.Add(int64(out.Attempts - 1))
		if mrand.Float64() < l.config.Duplicates {
			l.sendAgain(ctx, cl, id, key, command, out)
		}
	}
}

// sendAgain repeats a command, and checks that it gets the first outcome, marked as replayed.
func (l *load) sendAgain(ctx context.Context, cl *client.Client, id, key string, command proto.Message, first *client.Outcome) {
	l.sentTwice.Add(1)
	again, err := cl.Submit(ctx, "account", id, key, command, client.SubmitOptions{})
	if err != nil {
		l.recordFailure(ctx, err)
		return
	}
	if !again.Replayed || !proto.Equal(first.Reply, again.Reply) || !first.AcceptedAt.Equal(again.AcceptedAt) || first.Version != again.Version {
		l.mismatched.Add(1)
	}
}
