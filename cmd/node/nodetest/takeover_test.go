package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	film entity.Name[*v1.Told] = "film"

	renderTimeout = 40 * time.Second
)

// studio has sagas that each call a function, which cannot be repeated. An entity's text becomes the reply, which is its id.
type studio struct {
	*secured.Cluster
	t    *testing.T
	done chan struct{} // ends the functions
	deaf bool          // set if the functions do not notice that they are unwanted

	mu            sync.Mutex
	runs          map[string]int
	running, most int
}

func startStudio(t *testing.T, nodes int, limits string) *studio {
	t.Helper()
	s, k := &studio{t: t, done: make(chan struct{}), runs: map[string]int{}}, film.Kind()
	render := entity.NewSink[*v1.Told, *v1.Told](film, "render", fmt.Sprintf(`{"worker": {"unknown": "park", "timeout": %q}}`, renderTimeout))
	render.OnAnswer(k, func(*entity.Context, *v1.Told, entity.Answer[*v1.Told, *v1.Told]) error { return nil }) // it does not limit sagas
	saga := entity.NewCommand[*v1.Told, *v1.Told](film).Saga(k, 0)
	rendered := entity.NewStep[*v1.Told](saga, "rendered")
	saga.Start(func(c *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
		return saga.Reply(state, render.Request(c.ID(), cmd).Key("shared").Harmless().Then(rendered).Label(c.ID())), nil
	})
	rendered.Handle(func(_ *entity.Context, state, reply *v1.Told) (*entity.Next, error) {
		state.Text = strings.TrimSpace(reply.GetText())
		return saga.Finish(state), nil
	})
	entity.Handle(k, func(c *entity.Context, state *v1.Told, _ *v1.Touch) (*v1.Told, error) {
		saga.Cancel(c, c.ID())
		return state, nil
	})
	s.Cluster = startApp(t, nodes, worker.App{Name: "studio", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{worker.Function(render, s.render)}})
	s.DefineSinks(`{"render": {` + limits + `}}`)
	<-time.After(5 * time.Second) // the worker has reached all nodes
	return s
}

func (s *studio) render(_ context.Context, call worker.SinkCall, request *v1.Told) (*v1.Told, error) {
	s.mu.Lock()
	s.runs[call.ID]++
	s.running++
	s.most = max(s.most, s.running)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running--
	}()
	if s.deaf {
		call.Unwanted = nil
	}
	select {
	case <-s.done:
	case <-s.t.Context().Done():
	case <-call.Unwanted:
		return nil, errors.New("stopped")
	}
	return &v1.Told{Text: call.ID + request.GetText()}, nil
}

// each sends a command to the films 0 to n-1, and lets it take effect.
func (s *studio) each(n int, command func(i int) proto.Message) {
	s.t.Helper()
	for i := range n {
		if _, err := s.Client().Submit(s.t.Context(), string(film), fmt.Sprint(i), time.Now().String(), command(i), client.SubmitOptions{}); err != nil {
			s.t.Fatal(err)
		}
	}
	<-time.After(700 * time.Millisecond)
}

// begin starts n calls. Every second one is large, so it is not direct, and its reply waits at the worker.
func (s *studio) begin(n int) {
	s.each(n, func(i int) proto.Message { return &v1.Told{Text: strings.Repeat(" ", i%2*70_000)} })
}

func (s *studio) stop(n int) { s.each(n, func(int) proto.Message { return &v1.Touch{} }) }

func (s *studio) wantRunning(n int) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != n {
		s.t.Errorf("%d functions run, want %d", s.running, n)
	}
}

func (s *studio) wantRendered(n int) {
	s.t.Helper()
	<-time.After(10 * time.Second)
	for i := range n {
		id := fmt.Sprint(i)
		state, _, err := client.Get(s.t.Context(), s.Client(), film, id)
		s.mu.Lock()
		if err != nil || state.GetText() != id || s.runs[id] != 1 {
			s.t.Errorf("film %s has the reply %q after %d runs: %v", id, state.GetText(), s.runs[id], err)
		}
		s.mu.Unlock()
	}
}

func (s *studio) wantParked(n int) {
	s.t.Helper()
	if listed := writ(s.t, s.Cluster, "sinks", "settle", "render", "--json"); strings.Count(listed, `"UNKNOWN"`) != n {
		s.t.Errorf("want %d unknown calls, got %s", n, listed)
	}
}

func TestResultsWaitForTheirNode(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		s := startStudio(t, 1, "")
		s.begin(6)
		s.Kill("n1")
		close(s.done)
		<-time.After(5 * time.Minute)
		s.Restart("n1")
		s.wantRendered(6)
	})
}

func TestCallsThatNoWorkerHasAreUnknown(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		s := startStudio(t, 1, "")
		s.begin(2)
		s.Kill("n1")
		<-time.After(25 * time.Second)
		s.wantRunning(2)
		<-time.After(5 * time.Second)
		s.wantRunning(0)
		<-time.After(11 * time.Minute)
		s.Restart("n1")
		<-time.After(10 * time.Second)
		s.wantParked(2)
		if listed := writ(t, s.Cluster, "lanes", "list", "--json"); strings.Count(listed, "no worker has the call") < 2 {
			t.Error(listed)
		}
	})
}

func TestTakeoverContinuesTheTimeout(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		s := startStudio(t, 1, "")
		end := time.Now().Add(renderTimeout)
		s.begin(2)
		s.Kill("n1")
		<-time.After(15 * time.Second)
		s.Restart("n1")
		<-time.After(time.Until(end) - 2*time.Second)
		s.wantParked(0)
		<-time.After(4 * time.Second)
		s.wantParked(2)
		close(s.done)
		s.wantRendered(2)
	})
}

func TestTakeoversCountTowardConcurrency(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		virtual.Run(t, fmt.Sprint(nodes), func(t *testing.T) {
			const films = 16
			s := startStudio(t, nodes, `"concurrency": 3`)
			s.begin(films)
			s.Kill("n1")
			s.Restart("n1")
			writ(t, s.Cluster, "cluster", "split", "0")
			for shard := range 4 { // so that a node loses its function while it has waiting calls
				for _, to := range threeNodes()[:nodes] {
					writ(t, s.Cluster, "cluster", "move", fmt.Sprint(shard), "--to", to, "--wait", "30s")
				}
			}
			<-time.After(10 * time.Second)
			s.wantRunning(3)
			close(s.done)
			s.wantRendered(films)
			if s.most != 3 {
				t.Errorf("%d functions have run at once", s.most)
			}
		})
	}
}

func TestHungFunctionsCountTowardConcurrencyAcrossRestarts(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		s := startStudio(t, 3, `"concurrency": 3`)
		s.deaf = true
		s.begin(36)
		<-time.After(renderTimeout + 5*time.Second)
		for _, name := range []string{"n2", "n3"} {
			s.Kill(name)
			s.Restart(name)
			<-time.After(30 * time.Second)
			s.wantRunning(3)
		}
		close(s.done)
	})
}

func TestStopArrivesAgainAndAfterAMove(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const films = 12
		s := startStudio(t, 3, "")
		for round := range 3 {
			s.begin(films)
			if round == 2 {
				writ(t, s.Cluster, "cluster", "drain", "n2")
			}
			s.wantRunning(films)
			s.stop(films)
			s.wantRunning(0)
		}
	})
}
