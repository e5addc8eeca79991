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
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/manifest"
	"writ/actors/entitytest"
	"writ/base/workerproto"
)

// header is the JSON part of a frame in either direction.
type header struct {
	workerproto.Header
	options
	// Manifests has the apps in the first frame, and one in a deploy. Version numbers all of them in their order, and
	// names the one that must answer a frame of tasks or a call.
	Manifests []string `json:"manifests,omitempty"`
	Version   int      `json:"version,omitempty"`
	Force     bool     `json:"force,omitempty"`
	// Manifest can replace Manifests in the first frame of a test with one app.
	Manifest string `json:"manifest,omitempty"`

	Kind     string                `json:"kind,omitempty"`
	ID       string                `json:"id,omitempty"`
	Key      string                `json:"idempotency_key,omitempty"`
	Source   workerproto.Address   `json:"source,omitzero"`
	Journal  string                `json:"journal,omitempty"`
	Message  *workerproto.Message  `json:"message,omitempty"`
	Messages []workerproto.Message `json:"messages,omitempty"`
	Micros   int64                 `json:"micros,omitempty"`
	Select   *selection            `json:"select,omitempty"`
	IDs      []string              `json:"ids,omitempty"`
	Request  string                `json:"request,omitempty"`
	NoWait   bool                  `json:"no_wait,omitempty"`
	Pending  bool                  `json:"pending,omitempty"`
	Error    *callError            `json:"error,omitempty"`
	// Left is the number of combinations of failures that an exploration has yet to try.
	Left int `json:"left,omitempty"`

	// These describe a webhook, or a request or response of the HTTP API.
	Method  string            `json:"method,omitempty"`
	Path    string            `json:"path,omitempty"`
	Status  int               `json:"status,omitempty"`
	Headers map[string]string `json:"headers,omitempty"`
	Body    workerproto.Span  `json:"body,omitzero"`
}

// options is a part of the test's first frame. Each "done" frame repeats it, because a project's copy of the library may
// check that this binary knows the options.
type options struct {
	SinkFunctions bool `json:"sink_functions,omitempty"`
	Explore       bool `json:"explore,omitempty"`
	Setup         bool `json:"setup,omitempty"`
	MustFinish    bool `json:"must_finish,omitempty"`
	MaxFailures   int  `json:"max_failures,omitempty"`
}

type frame struct {
	header
	data []byte
}

func (f *frame) bytes(s workerproto.Span) ([]byte, error) {
	return (&workerproto.Frame{Data: f.data}).Bytes(s)
}

func (f *frame) add(data []byte) workerproto.Span {
	f.data = append(f.data, data...)
	return workerproto.Span{uint32(len(f.data) - len(data)), uint32(len(data))}
}

// addMessage adds a message's bytes to the frame. The world leaves an app's messages encoded, as an Any.
func (f *frame) addMessage(m proto.Message) (workerproto.Message, error) {
	if packed, ok := m.(*anypb.Any); ok {
		return workerproto.Message{Type: string(packed.MessageName()), Data: f.add(packed.GetValue())}, nil
	}
	data, err := proto.Marshal(m)
	return workerproto.Message{Type: string(proto.MessageName(m)), Data: f.add(data)}, err
}

func (f *frame) setMessage(m proto.Message) error {
	if m == nil {
		return nil
	}
	added, err := f.addMessage(m)
	f.Message = &added
	return err
}

type session struct {
	options
	driver entitytest.Driver
	left   int // see header.Left

	// These belong to the current world.
	deployed  *deployment
	releases  map[string]func()          // of the holds, by the test's keys
	simulated map[manifest.Function]bool // the requests whose receivers the test plays, without their kinds

	initial *deployment

	turn sync.Mutex
	in   io.Reader
	out  io.Writer
}

// Main serves one test. Unless the test's first frame is invalid, it ends the process, with status 1 if the
// world has found a fault.
func Main(in io.Reader, out io.Writer, seed uint32) error {
	s := &session{in: bufio.NewReader(in), out: out}
	first, err := s.receive()
	switch {
	case err != nil:
		return fmt.Errorf("this subcommand is for the class Runtime of the Python and TypeScript libraries: %w", err)
	case first.Manifest != "":
		first.Manifests = []string{first.Manifest}
	case len(first.Manifests) == 0:
		return errors.New("the test has named no app: use the library of the same version as this binary")
	}
	s.options = first.options
	s.driver = entitytest.Driver{Start: time.UnixMicro(first.Micros), Progress: func(left int) { s.left = left }}
	if year := s.driver.Start.UTC().Year(); first.Micros != 0 && (year < 2000 || year >= 2200) {
		return fmt.Errorf("the clock cannot start in the year %d: give a time from 2000 to 2199", year)
	}
	s.initial, err = s.load(first.Manifests)
	testing.Init()
	if err := cmp.Or(err, flag.CommandLine.Parse(nil)); err != nil {
		return err
	}
	os.Stdout = os.Stderr //nolint:reassign // package testing reports there, and the frames must stay intact
	testing.Main(func(_, _ string) (bool, error) { return true, nil },
		[]testing.InternalTest{{Name: "Runtime", F: func(t *testing.T) { s.run(t, seed) }}}, nil, nil) //nolint:thelper // it is the test
	return nil
}

func (s *session) run(t *testing.T, seed uint32) {
	t.Helper()
	if !s.Explore {
		s.driver.Run(t, seed, s.initial.kinds, s.begin)
		return
	}
	begin, options := s.begin, entitytest.ExploreOptions{MustFinish: s.MustFinish, MaxFailures: s.MaxFailures}
	if s.Setup {
		options.Setup, begin = begin, s.serve
	}
	s.driver.ExploreFailures(t, s.initial.kinds, begin, s.serve, options)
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

// begin prepares a new world, and serves it.
func (s *session) begin(t *testing.T, w *entitytest.World) {
	t.Helper()
	s.deployed, s.releases, s.simulated = s.initial, map[string]func(){}, map[manifest.Function]bool{}
	t.Cleanup(func() {
		if outside := slices.Sorted(maps.Keys(s.deployed.outside())); t.Failed() && outside != nil {
			t.Logf("no loaded app has %s: such a kind accepts events, but a request needs its app in the Runtime", strings.Join(outside, " or "))
		}
	})
	if s.SinkFunctions {
		w.RunFunctions(s.functions(t, s.deployed)...)
	}
	s.serve(t, w)
}

func (s *session) serve(t *testing.T, w *entitytest.World) {
	t.Helper()
	for done := (&frame{}); ; {
		done.Type, done.Micros, done.Left, done.options = "done", time.Now().UnixMicro(), s.left, s.options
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
