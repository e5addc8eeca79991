package remote

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/model"
	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

var boxType = BytesType((&v1.Box{}).ProtoReflect().Descriptor())

func boxKind() *Kind {
	return &Kind{
		App: "app", Manifest: "hash", Name: "box", Types: protoregistry.GlobalTypes, Emits: []string{"box"},
		Replies:  map[protoreflect.FullName]protoreflect.MessageDescriptor{"writ.conformance.v1.Add": boxType.Descriptor()},
		Tables:   map[string]protoreflect.FullName{"items": "writ.conformance.v1.Item"},
		Journals: map[string]protoreflect.FullName{"history": "writ.conformance.v1.Added"},
	}
}

// rig is a pool whose workers are functions at the other end of a pipe.
type rig struct {
	*Pool
	kind *Kind
}

func withRig(t *testing.T, test func(*testing.T, rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := rig{NewPool(Config{Node: "n1", Logger: slog.New(slog.DiscardHandler)}), boxKind()}
		defer r.Close()
		test(t, r)
	})
}

// connect adds a worker. answer gets each frame of tasks, and writes to the connection or closes it.
func (r rig) connect(answer func(net.Conn, *workerproto.Frame), changes ...func(*Peer)) {
	node, worker := net.Pipe()
	peer := Peer{App: "app", Manifest: "hash", Name: "w", MayKind: func(string) bool { return true }}
	for _, change := range changes {
		change(&peer)
	}
	go r.Serve(node, node, peer)
	frames := make(chan *workerproto.Frame, 16) // a pipe has no buffer of its own
	go func() {
		defer close(frames)
		for {
			f, err := workerproto.Read(worker, func() int { return workerproto.MaxFrame })
			if err != nil {
				return
			}
			frames <- f
		}
	}()
	go func() {
		for f := range frames {
			if f.Type == workerproto.Confirm {
				continue
			}
			if f.Type != workerproto.Ping && f.Type != workerproto.Bye {
				answer(worker, f)
			} else {
				send(worker, workerproto.Pong)
			}
		}
	}()
	synctest.Wait()
}

func send(c net.Conn, kind workerproto.FrameType) {
	_ = (&workerproto.Frame{Type: kind}).Write(c)
}

// adding answers each step with the state plus its Add.
func adding(c net.Conn, in *workerproto.Frame) {
	out := &workerproto.Frame{Type: workerproto.Results}
	for _, task := range in.Tasks {
		box := decodeSpan(in, task.State, &v1.Box{})
		var results []workerproto.Result
		for _, s := range task.Steps {
			box.Total += decodeSpan(in, s.Message.Data, &v1.Add{}).GetN()
			data, _ := proto.Marshal(box)
			results = append(results, workerproto.Result{State: new(out.Add(data))})
		}
		out.Results = append(out.Results, results)
	}
	_ = out.Write(c)
}

func decodeSpan[M proto.Message](f *workerproto.Frame, s workerproto.Span, m M) M {
	data, _ := f.Bytes(s)
	_ = proto.Unmarshal(data, m)
	return m
}

func newContext() *model.Run {
	return model.NewRun(model.Ref{Tenant: "t", Kind: "box", ID: "a"}, model.Ref{}, time.Now())
}

// add runs a command on a new entity, and returns the error with which the handler was aborted.
func (r rig) add(n int64) error {
	c := newContext()
	_, _ = r.Handler(r.kind, Command)(c, boxType.New().Interface(), &v1.Add{N: n})
	return c.Failure()
}

func wantWaiting(t *testing.T, err error) {
	t.Helper()
	if e, ok := errors.AsType[*model.Error](err); !ok || e.Reason != model.NotYet || e.Details[model.WaitsFor] != model.WaitsForWorker {
		t.Fatalf("got %v, want NOT_YET that waits for a worker", err)
	}
}

func TestOnlyAWorkerWithTheManifestAndATokenForTheKindGetsTasks(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(adding, func(p *Peer) { p.Manifest = "other" })
		r.connect(adding, func(p *Peer) { p.MayKind = func(kind string) bool { return kind != "box" } })
		wantWaiting(t, r.add(1))
		timer := newContext()
		timer.SetCaller(&model.Caller{Timer: "x"})
		if _, err := r.Handler(r.kind, Command)(timer, boxType.New().Interface(), &v1.Add{}); model.ReasonOf(err) != model.NotExecuted {
			t.Errorf("a timer got %v, want NOT_EXECUTED", err)
		}
		if n := r.Count("app", "hash", "box"); n != 0 || r.Failures()[Failure{"app", NoWorker}] != 2 {
			t.Errorf("%d workers, failures %v", n, r.Failures())
		}
		r.connect(adding)
		if err := r.add(1); err != nil {
			t.Error(err)
		}
	})
}

func TestARevokedTokenEndsTheConnection(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		var revoked atomic.Bool
		r.connect(adding, func(p *Peer) {
			p.Recheck = func() (func(string) bool, error) {
				if revoked.Load() {
					return nil, errors.New("revoked")
				}
				return p.MayKind, nil
			}
		})
		<-time.After(time.Minute)
		if err := r.add(1); err != nil {
			t.Fatalf("an idle worker was dropped: %v", err)
		}
		revoked.Store(true)
		<-time.After(workerproto.PingInterval + time.Millisecond)
		wantWaiting(t, r.add(1))
	})
}

func TestASilentWorkerIsDroppedEvenIfItAnswersPings(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(func(net.Conn, *workerproto.Frame) {})
		began := time.Now()
		wantWaiting(t, r.add(1))
		if took := time.Since(began); took != workerproto.AnswerTimeout || len(r.Workers()) != 0 || r.Bytes() != 0 {
			t.Errorf("after %v: workers %v, %d bytes", took, r.Workers(), r.Bytes())
		}
	})
}

func TestALeavingWorkerFinishesItsTasks(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(func(c net.Conn, f *workerproto.Frame) {
			send(c, workerproto.Leave)
			<-time.After(time.Second)
			adding(c, f)
		})
		err := r.add(1)
		synctest.Wait()
		if err != nil || len(r.Workers()) != 0 || r.Failures()[Failure{"app", Lost}] != 0 {
			t.Errorf("error %v, workers %v, failures %v", err, r.Workers(), r.Failures())
		}
	})
}

// connectFragile adds a worker that dies of every negative Add, and reports that on the channel.
func (r rig) connectFragile(name string, died chan<- string) {
	r.connect(func(c net.Conn, f *workerproto.Frame) {
		if f.Announce {
			send(c, workerproto.Started)
		}
		for _, task := range f.Tasks {
			if decodeSpan(f, task.Steps[0].Message.Data, &v1.Add{}).GetN() < 0 && c.SetDeadline(time.Time{}) == nil {
				died <- name // first, because the caller goes on as soon as the connection closes
				_ = c.Close()
			}
		}
		adding(c, f)
	})
}

func TestOnlyTheMessageThatKillsWorkersIsRefused(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		died := make(chan string, 100)
		for range 10 {
			r.connectFragile("original", died)
		}
		<-time.After(time.Second)
		var calls sync.WaitGroup
		for n := range int64(100) {
			calls.Go(func() {
				c := newContext()
				if n > 0 {
					c = model.NewRun(model.Ref{Tenant: "t", Kind: "box", ID: "innocent"}, model.Ref{}, time.Now())
				}
				_, err := r.Handler(r.kind, Command)(c, boxType.New().Interface(), &v1.Add{N: n - 1})
				if (err != nil) != (n == 0) {
					t.Errorf("message %d: %v", n-1, err)
				}
			})
		}
		calls.Wait()
		// Each retry kills the replacement of its last victim, and a message with other fields gets one attempt.
		for _, test := range []struct {
			n             int64
			kills         int
			refusedAtLast bool
		}{{-1, 1, false}, {-1, 1, true}, {-1, 0, true}, {-2, 1, true}, {-3, 1, true}, {-4, 1, true}, {-5, 0, true}} {
			before := len(died)
			<-time.After(time.Second)
			r.connectFragile("replacement", died)
			<-time.After(time.Second)
			err := r.add(test.n)
			if err == nil || (model.ReasonOf(err) == "") != test.refusedAtLast || len(died)-before != test.kills {
				t.Fatalf("%+v: %d workers died, and the error is %v", test, len(died)-before, err)
			}
		}
		close(died)
		originals := 0
		for name := range died {
			if name == "original" {
				originals++
			}
		}
		if originals != 2 {
			t.Errorf("%d of the original workers died, want the first victim and one more", originals)
		}
	})
}

func TestAMessageThatHangsIsRetriedOnce(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		// The second message is a suspect from the start, because it has the first one's type and entity.
		for i, test := range []struct {
			n       int64
			refused bool
		}{{1, false}, {1, false}, {1, true}, {2, false}, {2, true}} {
			<-time.After(time.Second)
			r.connect(func(c net.Conn, f *workerproto.Frame) {
				if f.Announce {
					send(c, workerproto.Started)
				}
			})
			if err := r.add(test.n); err == nil || (model.ReasonOf(err) == "") != test.refused {
				t.Fatalf("attempt %d: %v", i, err)
			}
		}
	})
}

func TestSkippedTasksAreSentAgain(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.connect(func(c net.Conn, f *workerproto.Frame) {
			<-time.After(10 * time.Millisecond)
			out := &workerproto.Frame{Type: workerproto.Results, Results: make([][]workerproto.Result, len(f.Tasks))}
			out.Results[0] = []workerproto.Result{{}}
			_ = out.Write(c)
		})
		var calls sync.WaitGroup
		for n := range int64(20) {
			calls.Go(func() {
				if err := r.add(n); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if w := r.Workers(); len(w) != 1 || w[0].Waiting != 0 || w[0].Steps != 20 {
			t.Errorf("the workers are %+v", w)
		}
	})
}

func TestOneResultDoesNotEndTheConnection(t *testing.T) {
	for result, want := range map[string]string{
		`{"timers":[{"name":"t","set":{"months":1.5}}]}`:      "its result is malformed",
		`{"error":"\"` + strings.Repeat("1,", 300_000) + `"}`: "1,1,",
	} {
		withRig(t, func(t *testing.T, r rig) {
			r.connect(answering(result, nil))
			defer func() {
				if failure := fmt.Sprint(recover()); !strings.Contains(failure, want) || len(r.Workers()) != 1 {
					t.Errorf("the handler failed with %.80q, and %d workers are left", failure, len(r.Workers()))
				}
			}()
			_ = r.add(1)
		})
	}
}

func TestWaitingTasksAreBounded(t *testing.T) {
	withRig(t, func(t *testing.T, r rig) {
		r.cfg.MaxBytes = 3 * taskOverhead
		r.connect(func(c net.Conn, f *workerproto.Frame) {
			<-time.After(time.Second)
			adding(c, f)
		})
		var calls sync.WaitGroup
		for range 2 {
			calls.Go(func() { _ = r.add(1) })
		}
		synctest.Wait()
		wantWaiting(t, r.add(1))
		calls.Wait()
		if r.Failures()[Failure{"app", Overloaded}] != 1 {
			t.Errorf("failures: %v", r.Failures())
		}
	})
}

func TestBadFramesEndTheConnection(t *testing.T) {
	frame := func(header string) string {
		return "\x00\x00\x00" + string(rune(len(header))) + "\x00\x00\x00\x00" + header
	}
	for name, text := range map[string]string{
		"oversized":        "\x00\x00\x00\x02\x7f\x00\x00\x00",
		"not JSON":         frame("{"),
		"no result":        frame(`{"type":"results","results":[[]]}`),
		"too many results": frame(`{"type":"results","results":[[{},{}]]}`),
		"too many tasks":   frame(`{"type":"results","results":[[{}],[{}]]}`),
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r rig) {
				r.connect(func(c net.Conn, _ *workerproto.Frame) { _, _ = c.Write([]byte(text)) })
				began := time.Now()
				wantWaiting(t, r.add(1))
				if len(r.Workers()) != 0 || time.Since(began) > time.Second {
					t.Error("the worker was not dropped at once")
				}
			})
		})
	}
}

// answering returns a worker whose only result is the given JSON text.
func answering(result string, data []byte) func(net.Conn, *workerproto.Frame) {
	return func(c net.Conn, _ *workerproto.Frame) {
		header := `{"type":"results","results":[[` + result + `]]}`
		size := func(n int) string { return string([]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}) }
		_, _ = c.Write([]byte(size(len(header)) + size(len(data)) + header + string(data)))
	}
}

// badData holds an Added at [0,2], and a Box whose label is not UTF-8 at [2,3].
const badData = "\x08\x01\x12\x01\xff"

func badResults() map[string]string {
	const added = `{"type":"writ.conformance.v1.Added","data":[0,2]}`
	return map[string]string{
		`{"state":[2,3]}`:          "not UTF-8",
		`{"state":[0,1]}`:          "malformed",
		`{"reply":[4294967295,2]}`: "outside",
		`{"events":[{"to":{"kind":"other","id":"1"},"message":` + added + `}]}`:                          "does not declare",
		`{"timers":[{"name":"t","set":{"to":{"kind":"other","id":"1"},"event":` + added + `}}]}`:         "does not declare",
		`{"events":[{"to":{"kind":"box","id":"1"},"message":{"type":"x.Y"}}]}`:                           "no message",
		`{"entries":[{"table":"items","value":` + added + `}]}`:                                          "holds a",
		`{"entries":[{"table":"\u0001journal"}]}`:                                                        "the name must",
		`{"journal":[{"journal":"other"}]}`:                                                              "no journal",
		`{"completions":[{"name":"some timer"}]}`:                                                        "not pending",
		`{"state":[0,2],"reply":[0,2],"journal":[{"journal":"history","event":` + added + `}]}`:          "overlap",
		`{"need":{"table":"items"}}`:                                                                     "had got",
		`{"need":{"pending":true}}`:                                                                      "had got",
		`{"invalid":[]}`:                                                                                 "no field",
		`{"timers":[{"name":"t","set":{"after":1,"catch_up":"x","command":{"type":"x","data":[0,0]}}}]}`: "catch_up",
	}
}

func TestBadResultsFailTheHandler(t *testing.T) {
	for result, want := range badResults() {
		withRig(t, func(t *testing.T, r rig) {
			r.connect(answering(result, []byte(badData)))
			if err := r.add(1); err == nil || model.ReasonOf(err) != "" || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want a failure with %q", result, err, want)
			}
		})
	}
}

// FuzzResult checks that no answer of a worker makes the node panic or hang, or stores an unreadable state.
func FuzzResult(f *testing.F) {
	for result := range badResults() {
		f.Add(result, []byte(badData))
	}
	f.Add(`{"state":[0,2],"logs":[{"level":"warn","message":"m","attrs":{"a":"b"}}],"reply_later":5}`, []byte(badData))
	f.Fuzz(func(t *testing.T, result string, data []byte) {
		withRig(t, func(t *testing.T, r rig) {
			defer func() {
				if p := recover(); p != nil && r.Failures()[Failure{"app", Exception}] == 0 {
					panic(p)
				}
			}()
			r.connect(answering(result, data))
			state := boxType.New().Interface()
			_, _ = r.Handler(r.kind, Command)(newContext(), state, &v1.Add{})
			if stored, _ := proto.Marshal(state); proto.Unmarshal(stored, &v1.Box{}) != nil {
				t.Errorf("the state %x cannot be decoded", stored)
			}
		})
	})
}

func TestAWildcardDoesNotAllowInternalKinds(t *testing.T) {
	for kind, allowed := range map[string]bool{"other": true, "writ.jobs": false} {
		withRig(t, func(t *testing.T, r rig) {
			r.kind.Emits = []string{"*"}
			r.connect(answering(`{"events":[{"to":{"kind":"`+kind+`","id":"1"},"message":{"type":"writ.conformance.v1.Added"}}]}`, nil))
			if err := r.add(1); (err == nil) != allowed {
				t.Errorf("an event for %s: %v", kind, err)
			}
		})
	}
}

// mailbox is a model.Lookahead over a list of commands.
type mailbox struct {
	waiting  []proto.Message
	prepared any
}

func (*mailbox) First(string, string) (*model.Entry, error) { return nil, nil }
func (m *mailbox) Prepared() *any                           { return &m.prepared }

func (m *mailbox) Upcoming(limit int) (list []model.Upcoming) {
	for _, message := range m.waiting[:min(limit, len(m.waiting))] {
		list = append(list, model.Upcoming{Message: message})
	}
	return list
}

func TestAPreparedResultIsUsedOnlyOnTheStateThatItWasComputedFrom(t *testing.T) {
	for _, test := range []struct {
		name          string
		skip, discard int // the command whose handler does not run, and the one whose commit is refused
		total, frames int64
	}{
		{"undisturbed", -1, -1, 1 + 2 + 4 + 8, 1},
		{"a duplicate", 1, -1, 1 + 4 + 8, 2},
		{"a refused commit", -1, 1, 1 + 4 + 8, 2},
	} {
		withRig(t, func(t *testing.T, r rig) {
			var frames atomic.Int64
			r.connect(func(c net.Conn, f *workerproto.Frame) {
				frames.Add(1)
				adding(c, f)
			})
			commands := []proto.Message{&v1.Add{N: 1}, &v1.Add{N: 2}, &v1.Add{N: 4}, &v1.Add{N: 8}}
			state, box, began := boxType.New().Interface(), &mailbox{}, time.Now()
			for i, command := range commands {
				if box.waiting = commands[i+1:]; i == test.skip {
					continue
				}
				c, next := newContext(), proto.Clone(state)
				c.SetTables(box)
				if _, err := r.Handler(r.kind, Command)(c, next, command); err != nil {
					t.Fatal(err)
				}
				if frames.Load() == 1 && !c.Time().Equal(began) {
					t.Errorf("%s: command %d does not have the time that the worker saw", test.name, i)
				}
				if i != test.discard {
					state = next
				}
				<-time.After(time.Millisecond)
			}
			total := state.ProtoReflect().Get(boxType.Descriptor().Fields().ByName("total")).Int()
			if total != test.total || frames.Load() != test.frames {
				t.Errorf("%s: total %d in %d frames, want %d in %d", test.name, total, frames.Load(), test.total, test.frames)
			}
		})
	}
}
