package actors_test

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors"
	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

const probes entity.Name[*told] = "probe"

const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// probe is one handler that a kind runs for every sort of message. A command's text names the path to it.
type probe struct {
	do func(c *entity.Context, s *told)

	mu       sync.Mutex
	contexts []string // what the handler has seen
	declined string   // the answer to a request
	log      strings.Builder
}

func (p *probe) Write(line []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(line)
}

func (p *probe) handle(c *entity.Context, s *told) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.contexts = append(p.contexts, fmt.Sprint(c.Self(), c.Exists(), s.GetText(), c.Traceparent(), c.Time().Location(), time.Since(c.Time())))
	c.Log().Info("probed")
	s.Text = "probed"
	p.do(c, s)
	return nil
}

func (p *probe) kind() entity.Definer {
	k := probes.Kind()
	run := entity.NewCommand[*flag, *told](probes)
	run.Handle(k, func(c *entity.Context, s *told, _ *flag) (*told, error) { return &told{}, p.handle(c, s) })
	entity.On(k, func(c *entity.Context, s *told, _ *flag) error { return p.handle(c, s) })

	ping := entity.NewCommand[*emptypb.Empty, *told](probes)
	ping.Handle(k, func(*entity.Context, *told, *emptypb.Empty) (*told, error) { return &told{}, nil })
	pings, runs := entity.NewRequester(probes, ping), entity.NewRequester(probes, run)
	pings.OnAnswer(k, func(c *entity.Context, s *told, _ entity.Answer[*emptypb.Empty, *told]) error { return p.handle(c, s) })
	runs.OnAnswer(k, func(_ *entity.Context, _ *told, a entity.Answer[*flag, *told]) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.declined = fmt.Sprint(a.Declined)
		return nil
	})

	start := entity.NewCommand[*text, *told](probes)
	start.Handle(k, func(c *entity.Context, s *told, path *text) (*told, error) {
		switch path.GetValue() {
		case "prepare":
			s.Text = "prepared"
		case "command":
			return &told{}, p.handle(c, s)
		case "timer":
			c.SetTimer("t", entity.Timer{After: time.Second, Command: &flag{}})
		case "deadline":
			return nil, c.ReplyLater(time.Second)
		case "event":
			c.Emit(entity.To("probe", c.ID()), &flag{})
		case "request":
			runs.Emit(c, c.ID(), &flag{})
		case "answer":
			pings.Emit(c, c.ID(), &emptypb.Empty{})
		}
		return &told{}, nil
	})
	start.OnDeadline(k, func(c *entity.Context, s *told, _ *entity.Pending[*text, *told]) error { return p.handle(c, s) })

	flow := entity.NewCommand[*told, *told](probes).Saga(k, 0)
	step := entity.NewStep[*emptypb.Empty](flow, "step")
	joined := entity.NewJoin[*told](flow, "joined")
	flow.Start(func(c *entity.Context, _ *told, path *told) (*entity.Next, error) {
		if path.GetText() == "step after a sleep" {
			return entity.Sleep(time.Second, step), nil
		}
		return entity.All([]entity.Request[*told]{ping.Request(c.ID(), &emptypb.Empty{}).Harmless()}, joined), nil
	})
	step.Handle(func(c *entity.Context, s *told, _ *emptypb.Empty) (*entity.Next, error) {
		return flow.Finish(&told{}), p.handle(c, s)
	})
	joined.Handle(func(c *entity.Context, s *told, _ []*told) (*entity.Next, error) {
		return flow.Finish(&told{}), p.handle(c, s)
	})
	return k
}

// send leads a traced message along a path. It returns the entity's state afterwards, and every reason of a failure that
// the caller or an operator gets to see.
func (p *probe) send(t *testing.T, path string) (state, reasons string) {
	t.Helper()
	t.Cleanup(func() { <-time.After(time.Minute) }) // the actor system's log of dead letters leaves a goroutine for a while
	w := newWorld(t, worldConfig{kinds: []entity.Definer{p.kind()}, generation: time.Minute, change: func(c *actors.Config) {
		c.Logger = slog.New(slog.NewTextHandler(p, nil))
		c.Limits = actors.DefaultLimits()
		c.Limits.State, c.Limits.Event, c.Limits.Reply, c.Limits.Record = 1000, 1000, 1000, 4000
		c.Limits.Rows, c.Limits.Timers = 8, 8
	}})
	self := ref("probe", "1")
	w.must(self, "prepare", &text{Value: "prepare"})
	s := submitted{ref: self, key: "k", command: &text{Value: path}}
	if strings.HasPrefix(path, "step") {
		s.command = &told{Text: path}
	}
	req := w.request(s)
	req.Trace, req.GetSubmit().NoWait = traceparent, true
	_, err := w.rt.Forward(t.Context(), req)
	<-time.After(10 * time.Second)
	synctest.Wait()

	reasons = fmt.Sprint(err, w.lane(self, self).GetReason(), p.declined)
	noError(t, w.stores[0].TimersAfter(self, "", 100, func(_ string, _ entity.Ref, _ string, timer *recordv1.Timer) {
		reasons += timer.GetReason()
	}))
	res, err := w.readWith(self, nil)
	noError(t, err)
	stored := &told{}
	noError(t, res.GetState().UnmarshalTo(stored))
	return stored.GetText(), reasons
}

func TestHandlerIsTreatedAlikeOnEveryPath(t *testing.T) {
	t.Parallel()
	emit := func(events, bytes int) func(*entity.Context, *told) {
		return func(c *entity.Context, _ *told) {
			for range events {
				c.Emit(entity.To("probe", "2"), &text{Value: strings.Repeat("x", bytes)})
			}
		}
	}
	exceeding := map[string]func(*entity.Context, *told){
		"":       func(*entity.Context, *told) {},
		"State":  func(_ *entity.Context, s *told) { s.Text = strings.Repeat("x", 1001) },
		"Event":  emit(1, 1001),
		"Rows":   emit(9, 1),
		"Record": emit(5, 900),
		"Timers": func(c *entity.Context, _ *told) {
			for i := range 9 {
				c.SetTimer(fmt.Sprint(i), entity.Timer{After: time.Hour, Command: &flag{}})
			}
		},
	}
	wantContext := fmt.Sprint(ref("probe", "1"), true, "prepared", traceparent, time.UTC, time.Duration(0))
	for _, path := range []string{"command", "timer", "deadline", "event", "request", "answer", "step after a sleep", "step after an answer"} {
		for limit, do := range exceeding {
			t.Run(path+"/"+limit, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					p := &probe{do: do}
					state, reasons := p.send(t, path)
					if len(p.contexts) == 0 || p.contexts[0] != wantContext {
						t.Errorf("the handler saw %q, want %q", p.contexts, wantContext)
					}
					_, line, logged := strings.Cut(p.log.String(), "msg=probed")
					line, _, _ = strings.Cut(line, "\n")
					if limit == "" && (state != "probed" || !strings.Contains(line, "trace="+traceparent[3:35])) {
						t.Errorf("the state is %q, and the handler's log line is %q", state, line)
					}
					if limit != "" && (state != "prepared" || logged || !strings.Contains(reasons, "entities."+limit)) {
						t.Errorf("the state is %.20q, the handler has logged: %v, and the reasons are %q", state, logged, reasons)
					}
				})
			})
		}
	}
}
