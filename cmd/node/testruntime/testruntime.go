// Package testruntime lets a test in Python or TypeScript drive an entitytest.World, which is the real runtime
// in virtual time. The test's process runs the handlers.
//
// The two processes take turns, and send frames as in the worker protocol. The test sends a request. Until its
// "done" frame, the runtime may send "tasks", "sink" and "call" frames, each of which the test answers. The
// virtual clock stands still during the test's turn, because a goroutine that waits for a pipe does not count as idle.
//
// With the option "explore", each run of entitytest.ExploreFailures has two parts, in which the test begins its sagas
// and checks them. The option "setup" adds a part before those. Each part starts with a "done" frame, and the test ends
// it with "close".
package testruntime

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors"
	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/actors/apps/remote"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/commandjson"
	"writ/base/model"
	"writ/base/workerproto"
	"writ/connectors"
	sinkv1 "writ/proto/writ/sink/v1"
)

// seedOffset turns a positive number into a seed for which entitytest injects random crashes and delays.
const seedOffset = 999_999

// header is the JSON part of a frame in either direction.
type header struct {
	workerproto.Header
	options
	Manifest string               `json:"manifest,omitempty"`
	Kind     string               `json:"kind,omitempty"`
	ID       string               `json:"id,omitempty"`
	Key      string               `json:"idempotency_key,omitempty"`
	Message  *workerproto.Message `json:"message,omitempty"`
	Status   uint32               `json:"status,omitempty"`
	Micros   int64                `json:"micros,omitempty"`
	Select   *selection           `json:"select,omitempty"`
	IDs      []string             `json:"ids,omitempty"`
	Request  string               `json:"request,omitempty"`
	NoWait   bool                 `json:"no_wait,omitempty"`
	Pending  bool                 `json:"pending,omitempty"`
	Error    *callError           `json:"error,omitempty"`
}

// options is a part of the test's first frame. Each "done" frame repeats it, to show that this binary knows them.
type options struct {
	SinkFunctions bool `json:"sink_functions,omitempty"`
	Explore       bool `json:"explore,omitempty"`
	Setup         bool `json:"setup,omitempty"`
	MustFinish    bool `json:"must_finish,omitempty"`
}

type selection struct{ Prefix, Index, Value, Start, End string }

// callError describes the error that a client would get. Class is "rejected", "not_executed" or "unknown".
type callError struct {
	Class    string            `json:"class"`
	Reason   string            `json:"reason"`
	Detail   string            `json:"detail"`
	Metadata map[string]string `json:"metadata,omitempty"`
}

type frame struct {
	header
	data []byte
}

func (f *frame) payload() ([]byte, error) {
	return (&workerproto.Frame{Data: f.data}).Bytes(f.Message.Data)
}

func (f *frame) setMessage(m proto.Message) (err error) {
	if m != nil {
		f.data, err = proto.Marshal(m)
		f.Message = &workerproto.Message{Type: string(proto.MessageName(m)), Data: workerproto.Span{0, uint32(len(f.data))}}
	}
	return err
}

type session struct {
	options
	app      *manifest.App
	releases map[string]func() // of the holds, by the test's keys

	turn sync.Mutex
	in   io.Reader
	out  io.Writer
}

// Main serves one test. Unless the test's first frame is invalid, it ends the process, with status 1 if the
// world has found a fault.
func Main(in io.Reader, out io.Writer, seed uint32) error {
	s := &session{in: bufio.NewReader(in), out: out}
	first, err := s.receive()
	if err != nil {
		return fmt.Errorf("this subcommand is for the class Runtime of the Python and TypeScript libraries: %w", err)
	}
	if s.app, err = manifest.Parse([]byte(first.Manifest)); err != nil {
		return err
	}
	for name, t := range s.app.Messages { // the world's client and sinks look for types there
		if _, err := protoregistry.GlobalTypes.FindMessageByName(name); err != nil {
			if err := protoregistry.GlobalTypes.RegisterMessage(t); err != nil {
				return err
			}
		}
	}
	s.options = first.options
	run := entitytest.Run
	if s.Explore {
		run = func(t *testing.T, kinds func() []model.Definer, begin func(*testing.T, *entitytest.World)) {
			t.Helper()
			options := entitytest.ExploreOptions{MustFinish: s.MustFinish}
			if s.Setup {
				options.Setup, begin = begin, s.serve
			}
			entitytest.ExploreFailuresWith(t, kinds, begin, s.serve, options)
		}
	} else if seed > 0 {
		run, err = entitytest.Shuffle, os.Setenv("ENTITYTEST_SEED", strconv.FormatUint(seedOffset+uint64(seed), 10))
	}
	testing.Init()
	if err := cmp.Or(err, flag.CommandLine.Parse(nil)); err != nil {
		return err
	}
	os.Stdout = os.Stderr //nolint:reassign // package testing reports there, and the frames must stay intact
	testing.Main(func(_, _ string) (bool, error) { return true, nil },
		[]testing.InternalTest{{Name: "Runtime", F: func(t *testing.T) { run(t, s.kinds, s.begin) }}}, nil, nil) //nolint:thelper // it is the test
	return nil
}

func (s *session) receive() (f *frame, err error) {
	f = &frame{}
	f.data, err = workerproto.ReadAs(s.in, &f.header)
	return f, err
}

// exchange gives the turn to the test, and returns the frame with which it gives the turn back.
func (s *session) exchange(f *frame) (*frame, error) {
	encoded, err := workerproto.Encode(&f.header, f.data)
	if err != nil {
		return nil, err
	}
	s.turn.Lock()
	defer s.turn.Unlock()
	if _, err := s.out.Write(encoded); err != nil {
		return nil, err
	}
	return s.receive()
}

func (s *session) kinds() []model.Definer {
	return s.app.Kinds(apps.Runner{Pool: remote.NewPool(remote.Config{
		Limits: actors.DefaultLimits().OfResults(),
		Logger: slog.New(slog.DiscardHandler),
		Direct: func(tasks *workerproto.Frame) (*workerproto.Frame, error) {
			f, err := s.exchange(&frame{header{Header: tasks.Header}, tasks.Data})
			if err != nil {
				return nil, err
			}
			return &workerproto.Frame{Header: f.Header, Data: f.data}, nil
		},
	})})
}

// begin prepares a new world, and serves it.
func (s *session) begin(t *testing.T, w *entitytest.World) {
	t.Helper()
	s.releases = map[string]func(){}
	if s.SinkFunctions {
		w.RunFunctions(s.functions(t, false, func(f manifest.Function) bool { return slices.Contains(s.app.Functions, f) })...)
	}
	s.serve(t, w)
}

func (s *session) serve(t *testing.T, w *entitytest.World) {
	t.Helper()
	for done := (&frame{}); ; {
		done.Type, done.Micros, done.options = "done", time.Now().UnixMicro(), s.options
		req, err := s.exchange(done)
		if errors.Is(err, io.EOF) { // the test has failed, and reads the report
			t.FailNow()
		} else if err != nil {
			t.Fatal(err)
		}
		if req.Type == "close" {
			return
		}
		done = &frame{}
		done.Error = describe(s.handle(t, w, req, done))
	}
}

func (s *session) handle(t *testing.T, w *entitytest.World, req, done *frame) error {
	t.Helper()
	message, err := s.message(req)
	if err != nil {
		return err
	}
	switch string(req.Type) {
	case "call":
		return s.submit(t, w, req, message, done)
	case "read":
		state, err := w.Client().Read(t.Context(), req.Kind, req.ID, client.ReadOptions{Query: message})
		if err != nil {
			return err
		}
		return done.setMessage(state.State)
	case "ids":
		sel := *cmp.Or(req.Select, &selection{})
		options := client.ListOptions{Prefix: sel.Prefix, Index: sel.Index, Value: sel.Value, From: sel.Start, To: sel.End}
		options.AnyValue = sel.Index != "" && sel.Value+sel.Start+sel.End == ""
		for e, err := range client.List(t.Context(), w.Client(), entity.Name[proto.Message](req.Kind), options) {
			if err != nil {
				return err
			}
			done.IDs = append(done.IDs, e.ID)
		}
	case "answer":
		s.playReceiver(t, w, req)
	case "hold":
		s.releases[req.Key] = w.Hold(req.Kind)
	case "release":
		if release := s.releases[req.Key]; release != nil {
			release()
		}
	case "finish_sagas":
		w.FinishSagas()
	case "advance":
		w.Advance(time.Duration(req.Micros) * time.Microsecond)
	case "outage":
		w.Outage(time.Duration(req.Micros) * time.Microsecond)
	default:
		return fmt.Errorf("this binary does not know the request %q: use the library of the same version", req.Type)
	}
	return nil
}

// submit sends a command. If the request says when the command was first sent, submit waits for a deferred reply for as
// long as that takes, or with NoWait not at all. Otherwise it gives up when a client would.
func (s *session) submit(t *testing.T, w *entitytest.World, req *frame, command proto.Message, done *frame) error {
	t.Helper()
	key, options := cmp.Or(req.Key, client.NewKey()), client.SubmitOptions{NoWait: req.NoWait}
	if req.Micros != 0 {
		options.IssuedAt = time.UnixMicro(req.Micros)
	}
	for began := time.Now(); ; {
		outcome, err := w.Client().Submit(t.Context(), req.Kind, req.ID, key, command, options)
		switch e, failed := errors.AsType[*client.Error](err); {
		case err == nil:
			return done.setMessage(outcome.Reply)
		case !failed || req.Micros == 0 || time.Since(began) > 2*model.MaxReplyDelay:
			return err
		case req.NoWait && e.Details[model.PendingUntil] != "":
			done.Pending = true
			return nil
		case req.NoWait && e.Reason == client.ReasonInFlight: // an earlier attempt is being committed
			time.Sleep(e.RetryAfter)
		case !e.Unknown || !errors.Is(err, context.DeadlineExceeded):
			return err
		case t.Failed(): // the fault explains why there is no reply
			t.FailNow()
		default:
			w.Quiesce()
		}
	}
}

func (s *session) playReceiver(t *testing.T, w *entitytest.World, req *frame) {
	t.Helper()
	if s.SinkFunctions {
		w.RunFunctions(s.functions(t, true, func(f manifest.Function) bool { return f.Sink == req.Kind && f.Request == req.Request })...)
		return
	}
	w.Sink(req.Kind, func(e connectors.Event) *sinkv1.Answer {
		answer, err := s.callSink(e)
		if err != nil {
			t.Errorf("sink %s: %v", e.Sink, err)
		}
		return answer
	})
}

// message decodes a frame's message. It returns nil if there is none.
func (s *session) message(f *frame) (proto.Message, error) {
	if f.Message == nil {
		return nil, nil
	}
	m, err := s.newMessage(f.Message.Type)
	if err != nil {
		return nil, err
	}
	data, err := f.payload()
	return m, cmp.Or(err, proto.Unmarshal(data, m))
}

func (s *session) newMessage(name string) (proto.Message, error) {
	of := s.app.Message(name)
	if of == nil {
		return nil, fmt.Errorf("the app has no message %s", name)
	}
	return of.New().Interface(), nil
}

// callSink lets the test play a sink's receiver.
func (s *session) callSink(e connectors.Event) (*sinkv1.Answer, error) {
	request, err := s.newMessage(e.Type)
	if err != nil {
		return nil, err
	}
	if raw, ok := request.(*sinkv1.Request); ok {
		raw.Method, raw.Path, raw.Headers, raw.Body = e.Method, e.Path, e.Headers, e.Body
	} else {
		err = commandjson.Unmarshal(protojson.UnmarshalOptions{}, e.Body, request)
	}
	call := &frame{Type: "sink", Kind: e.Sink}
	if err := cmp.Or(err, call.setMessage(request)); err != nil {
		return nil, err
	}
	res, err := s.exchange(call)
	if err != nil {
		return nil, err
	}
	answer := &sinkv1.Answer{Taken: res.Status/100 == 2, Status: res.Status}
	reply, err := s.message(res)
	if reply != nil && err == nil {
		answer.Body, err = commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true}, reply)
	}
	return answer, err
}

func describe(err error) *callError {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*client.RejectedError](err); ok {
		return &callError{"rejected", e.Reason, e.Message, e.Details()}
	}
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case !ok:
		return &callError{Class: "unknown", Detail: err.Error()}
	case e.Unknown:
		return &callError{"unknown", e.Reason, e.Message, e.Details}
	}
	return &callError{"not_executed", e.Reason, e.Message, e.Details}
}
