package sdk

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/syncutil"
	"writ/base/testutil"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/testing/v1"
)

const studioSinks = `{"go-render": {}, "go-pay": {}, "python-render": {}, "python-pay": {}, "typescript-render": {}, "typescript-pay": {}}`

// goStudio is the app of testdata/studio.py.
func goStudio(vendor string) worker.App {
	const studio entity.Name[*v1.Told] = "go"
	k := studio.Kind()
	render := entity.NewSink[*v1.Told, *v1.Told](studio, "go-render", `{"worker": {"unknown": "park", "timeout": "1h"}}`)
	pay := entity.NewSink[*v1.Told, *v1.Told](studio, "go-pay", `{"worker": {"key_window": "24h"}}`)
	render.ForSagas(k)
	pay.ForSagas(k)
	work := entity.NewCommand[*v1.Told, *v1.Told](studio).Saga(k, 0)
	done := entity.NewStep[*v1.Told](work, "done")
	work.Start(func(c *entity.Context, s, cmd *v1.Told) (*entity.Next, error) {
		if strings.HasPrefix(c.ID(), "film") {
			return work.Reply(s, render.Request(c.ID(), cmd).Harmless().Then(done)), nil
		}
		return work.Reply(s, pay.Request(c.ID(), cmd).Harmless().Then(done).Deadline(10*time.Second)), nil
	})
	done.Handle(func(_ *entity.Context, s, reply *v1.Told) (*entity.Next, error) {
		s.Text = reply.GetText()
		return work.Finish(s), nil
	})
	askVendor := func(ctx context.Context, call worker.SinkCall, _ *v1.Told) (*v1.Told, error) {
		text, err := get(ctx, vendor+"/go/"+call.ID)
		select {
		case <-call.Unwanted:
			text = "unwanted"
		default:
		}
		return &v1.Told{Text: text}, err
	}
	return worker.App{Name: "go.v1", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{worker.Function(render, askVendor), worker.Function(pay, askVendor)}}
}

func get(ctx context.Context, url string) (string, error) {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	response, err := worker.SendHTTP(http.DefaultClient, request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// startStudios starts three nodes, and the studio of each language.
func (s *shop) startStudios(vendor string) {
	t := s.t
	s.startCluster("3", "go", "go-render", "go-pay", "python", "python-render", "python-pay", "typescript", "typescript-render", "typescript-pay")
	config, app := s.credentials.Worker(s.nodes.Addrs("n1").HTTP), goStudio(vendor)
	config.Logger = slog.New(slog.DiscardHandler)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := worker.Run(t.Context(), config, app); err != nil {
			t.Error(err)
		}
	})
	manifest, err := app.Manifest()
	s.must(err)
	file := filepath.Join(t.TempDir(), "manifest.json")
	s.must(os.WriteFile(file, manifest, 0o600))
	s.writ("", "deploy", "--file", file)
	for program, script := range map[string]string{filepath.Join(s.dir, "python"): "studio.py", "node": "studio.mjs"} {
		script = filepath.Join(s.dir, script)
		processtest.Start(t, process.Command{Args: []string{program, script}, Env: append(s.workerEnv(vendor), "no_proxy=*")})
		s.writ("", "deploy", "--", program, script)
	}
	s.writ(s.credentials.Sinks(t, studioSinks), "sinks", "set", "-f", "-")
}

// operateBesideLongCalls restarts, kills, drains and splits a cluster while functions in all three languages run, and
// while orders pay through other sinks.
func operateBesideLongCalls(t *testing.T, dir string) {
	t.Helper()
	const films = 8
	languages := []string{"go", "python", "typescript"}
	rendering, finish := context.WithCancel(t.Context())
	defer finish()
	runs := make(chan string, 100*films)
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "film") {
			runs <- r.URL.Path
			<-rendering.Done()
		}
		_, _ = io.WriteString(w, "done "+r.URL.Path[1:])
	}))
	t.Cleanup(vendor.Close)
	s := &shop{t: t, dir: dir}
	s.startStudios(vendor.URL)
	var begun []string
	begin := func(id string) {
		for _, language := range languages {
			begun = append(begun, language+"/"+id)
			s.post(language+"/"+id+"/Told", "{}")
		}
	}
	for n := range films {
		begin(fmt.Sprint("film", n))
	}
	testutil.WaitUntil(t, "all functions run", func() bool { return len(runs) >= len(begun) })
	var ordering sync.WaitGroup
	t.Cleanup(ordering.Wait)
	ordering.Go(func() {
		for n := 0; syncutil.Sleep(rendering, 250*time.Millisecond); n++ {
			begin(fmt.Sprint("order", n))
		}
	})

	var leader struct{ Shards []struct{ Leader string } }
	s.must(json.Unmarshal([]byte(s.writ("", "cluster", "status", "--json")), &leader))
	s.must(s.nodes.Kill(leader.Shards[0].Leader))
	s.startNodes([]string{leader.Shards[0].Leader})
	restarted := s.nodes.Nodes()
	if os.Getenv("WRIT_LONG") == "" { // each stop waits 31 seconds for the films
		restarted = restarted[1:2]
	}
	for _, node := range restarted {
		s.writ("", "cluster", "can-stop", node, "--wait", "1m")
		_, _, err := s.nodes.Stop(t.Context(), node)
		s.must(err)
		s.startNodes([]string{node})
	}
	s.writ("", "cluster", "drain", "n2", "--wait", "1m")
	s.writ("", "cluster", "drain", "--undo", "n2")
	s.writ("", "cluster", "split", "--to", "6", "--wait", "2m")

	finish()
	ordering.Wait()
	for _, path := range begun {
		testutil.WaitFor(t, func(ctx context.Context) (string, error) {
			state, err := process.Get(ctx, s.credentials.HTTP(secured.Read), s.url("n1")+"/v1/"+path)
			if err == nil && !strings.Contains(state, `"done `+path+`"`) {
				err = fmt.Errorf("%s is %s", path, state)
			}
			return state, err
		})
	}
	if len(runs) != films*len(languages) {
		t.Errorf("%d long calls have run %d times", films*len(languages), len(runs))
	}
	t.Logf("%d long calls and %d orders have ended", len(runs), len(begun)-len(runs))
}
