package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/syncutil"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	agentKind entity.Name[*v1.Sum] = "agent"

	// containerMiB is the memory that a node may use in the mode "calls". Its budget is half of that, as in a container.
	containerMiB = 1024
	// allowedGrowthMiB is by how much a node's memory may rise while it counts as flat.
	allowedGrowthMiB = 32
	// maxStarters limits the callers. With more, large commands would queue for longer than a client's attempt lasts.
	maxStarters = 8
	sampleEvery = time.Second
	// callsPatience is how long it may take to start all calls, and to finish their sagas.
	callsPatience = 2 * time.Minute
)

// longCalls is the mode "calls". Each saga calls a function that takes long, in a worker inside this process.
type longCalls struct {
	options
	cluster *cluster

	mu       sync.Mutex
	runs     map[string]int // by entity
	returned int
}

// memorySample is a node's memory in MiB. Anonymous memory excludes the mapped files, which the kernel can evict.
type memorySample struct{ heap, anonymous float64 }

func (l *longCalls) app() worker.App {
	k := agentKind.Kind()
	model := entity.NewSink[*v1.Told, *v1.Sum](agentKind, "model", fmt.Sprintf(`{"worker": {"key_window": "24h", "timeout": %q}}`, l.duration+callsPatience))
	model.ForSagas(k)
	saga := entity.NewCommand[*v1.Told, *v1.Sum](agentKind).Saga(k, 0)
	answered := entity.NewStep[*v1.Sum](saga, "answered")
	saga.Start(func(c *entity.Context, s *v1.Sum, prompt *v1.Told) (*entity.Next, error) {
		return saga.Reply(s, model.Request(c.ID(), prompt).Harmless().Then(answered)), nil
	})
	answered.Handle(func(_ *entity.Context, s, size *v1.Sum) (*entity.Next, error) {
		s.AmountMinor += size.GetAmountMinor()
		return saga.Finish(s), nil
	})
	return worker.App{Name: "calls", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{worker.Function(model, l.think)}}
}

// think is the function. It replies with the size of its request.
func (l *longCalls) think(_ context.Context, call worker.SinkCall, prompt *v1.Told) (*v1.Sum, error) {
	l.mu.Lock()
	l.runs[call.ID]++
	l.mu.Unlock()
	select {
	case <-time.After(l.duration):
	case <-call.Unwanted:
		return nil, errors.New("the call is unwanted")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.returned++
	return &v1.Sum{AmountMinor: int64(len(prompt.GetText()))}, nil
}

// prompt returns a request that compression cannot make small.
func (l *longCalls) prompt(int) proto.Message {
	data := make([]byte, l.size)
	_, _ = rand.Read(data) // it never fails
	return &v1.Told{Text: base64.StdEncoding.EncodeToString(data)[:l.size]}
}

// holdCalls fails unless all calls run at the same time and once, with flat memory and no problem listed.
func holdCalls(ctx context.Context, n *cluster, o options, report *log.Logger) error {
	l := &longCalls{options: o, cluster: n, runs: map[string]int{}}
	ctx, cancel := context.WithTimeout(ctx, o.duration+2*callsPatience)
	defer cancel()
	if err := l.deploy(ctx); err != nil {
		return err
	}
	n.callers = min(n.callers, maxStarters)
	var samples [][]memorySample
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return send(ctx, n, string(agentKind), 0, o.calls, l.prompt) })
	all.Go(func() (err error) {
		samples, err = l.watch(ctx, report)
		return err
	})
	err := all.Wait()
	if err != nil {
		return err
	}
	report.Print("each function ran once, each saga got its reply, and no problem was listed")
	for i, node := range n.Nodes {
		err = errors.Join(err, checkMemory(node, samples[i], report))
	}
	return err
}

// deploy starts the worker, which runs until ctx ends, and gives each node a slot for every call.
func (l *longCalls) deploy(ctx context.Context) error {
	n, app := l.cluster, l.app()
	manifest, err := app.Manifest()
	if err != nil {
		return err
	}
	go func() {
		config := worker.Config{URLs: []string{"http://" + n.Nodes[0].HTTP}, Logger: slog.New(slog.DiscardHandler)}
		if err := worker.Run(ctx, config, app); err != nil {
			log.Print(err)
		}
	}()
	if err := n.withFile(ctx, manifest, "deploy", "--file"); err != nil {
		return err
	}
	return n.withFile(ctx, fmt.Appendf(nil, `{"model": {"concurrency": %d}}`, l.calls*n.size), "sinks", "set", "-f")
}

// watch checks the cluster until all sagas have their replies. It returns each node's memory while all calls were running.
func (l *longCalls) watch(ctx context.Context, report *log.Logger) ([][]memorySample, error) {
	samples, began := make([][]memorySample, l.cluster.size), time.Now()
	for finished := 0; finished < l.calls; {
		over := !syncutil.Sleep(ctx, sampleEvery)
		started, returned, err := l.progress()
		if over {
			return nil, fmt.Errorf("%d calls have started, and %d have returned: %w", started, returned, ctx.Err())
		}
		if err := errors.Join(err, l.checkNoProblems(ctx)); err != nil {
			return nil, fmt.Errorf("after %v, with %d calls started: %w", time.Since(began).Round(time.Second), started, err)
		}
		switch {
		case returned > 0 && len(samples[0]) == 0:
			return nil, fmt.Errorf("the calls were never seen running together: %d have started, and %d have returned", started, returned)
		case returned == l.calls:
			finished, err = l.countFinished(ctx, finished)
		case started == l.calls && returned == 0:
			if len(samples[0]) == 0 {
				report.Printf("%d calls of %v with requests of %d bytes run after %v", l.calls, l.duration, l.size, time.Since(began).Round(time.Second))
			}
			err = l.sample(ctx, samples)
		}
		if err != nil {
			return nil, err
		}
	}
	return samples, nil
}

// progress counts the functions, and fails if one has run twice.
func (l *longCalls) progress() (started, returned int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, runs := range l.runs {
		if runs > 1 {
			err = fmt.Errorf("the function of %s has run %d times", id, runs)
		}
	}
	return len(l.runs), l.returned, err
}

// countFinished continues to count the sagas that have their reply, up to the first that does not.
func (l *longCalls) countFinished(ctx context.Context, finished int) (int, error) {
	for ; finished < l.calls; finished++ {
		state, _, err := client.Get(ctx, l.cluster.client, agentKind, orderID(finished+1))
		if err != nil || state.GetAmountMinor() != int64(l.size) {
			return finished, err
		}
	}
	return finished, nil
}

func (l *longCalls) checkNoProblems(ctx context.Context) error {
	out, err := l.cluster.writ(ctx, "cluster", "status", "--json")
	status := &nodev1.StatusResponse{}
	if err == nil {
		err = protojson.Unmarshal(out, status)
	}
	if problems := status.GetProblems(); len(problems) > 0 {
		return fmt.Errorf("problems are listed: %v", problems)
	}
	return err
}

// sample appends each node's memory to its samples.
func (l *longCalls) sample(ctx context.Context, samples [][]memorySample) error {
	heapLine := regexp.MustCompile(`(?m)^writ_memory_bytes\{.*part="heap".*\} (\S+)$`)
	for i, node := range l.cluster.Nodes {
		metrics, err := process.Get(ctx, process.DirectClient(), "http://"+node.HTTP+"/metrics")
		found := heapLine.FindStringSubmatch(metrics)
		if found == nil {
			return errors.Join(errors.New("the metrics lack the size of the heap"), err)
		}
		heap, parseErr := strconv.ParseFloat(found[1], 64)
		anonymous, err := process.Stat(node.PID(), "status", "RssAnon")
		if err := errors.Join(parseErr, err); err != nil {
			return err
		}
		samples[i] = append(samples[i], memorySample{heap / (1 << 20), anonymous / 1024})
	}
	return nil
}

// checkMemory compares a node's live heap in the two halves of its samples, and its peak with the container's size.
func checkMemory(node *process.Node, samples []memorySample, report *log.Logger) error {
	peak, err := process.Stat(node.PID(), "status", "VmHWM")
	peak /= 1024
	first, second := median(samples[:len(samples)/2+1]), median(samples[len(samples)/2:])
	report.Printf("%s: live heap %.0f then %.0f MiB, anonymous memory %.0f then %.0f MiB (medians of each half), peak with mapped files %.0f MiB",
		node.ID, first.heap, second.heap, first.anonymous, second.anonymous, peak)
	switch {
	case second.heap > first.heap+allowedGrowthMiB:
		return fmt.Errorf("the heap of %s has grown by more than %d MiB", node.ID, allowedGrowthMiB)
	case peak > containerMiB:
		return fmt.Errorf("%s has used more than %d MiB", node.ID, containerMiB)
	}
	return err
}

func median(samples []memorySample) memorySample {
	var heap, anonymous []float64
	for _, s := range samples {
		heap = append(heap, s.heap)
		anonymous = append(anonymous, s.anonymous)
	}
	slices.Sort(heap)
	slices.Sort(anonymous)
	return memorySample{heap[len(heap)/2], anonymous[len(anonymous)/2]}
}
