package chaos

import (
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"sync"

	"writ/base/fault/boundary"
	"writ/internal/tools/process"
)

// nodeVariable is the environment variable that tells "writ chaos" that it was started as a node.
const nodeVariable = "WRIT_CHAOS_NODE"

// message goes from a node to the parent. It either adds N to a counter, or reports a boundary. The parent first sends
// the node's [process.NodeConfig], and then answers each boundary with a bool, which says whether the worker was killed.
type message struct {
	Counter boundary.Counter
	N       int

	Target Target
	// Call and Reply are hashes of a sink function's idempotency key, and of its reply.
	Call, Reply uint64
}

// IsNode reports whether [Run] has started this process as a node.
func IsNode() bool { return os.Getenv(nodeVariable) != "" }

// Attach makes the parent the observer of this process's boundaries, and returns the settings of the node to run.
// From then on, the process exits when the parent does.
func Attach() (config process.NodeConfig, _ error) {
	in, out := os.NewFile(3, "answers"), os.NewFile(4, "messages")
	if info, err := in.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return config, errors.New(nodeVariable + " is only for the nodes that writ chaos starts: unset it")
	}
	answers := gob.NewDecoder(in)
	if err := answers.Decode(&config); err != nil {
		return config, fmt.Errorf("read the node's settings: %w", err)
	}
	p := &parent{messages: gob.NewEncoder(out), answers: make(chan bool)}
	go func() {
		for workerKilled := false; answers.Decode(&workerKilled) == nil; {
			p.answers <- workerKilled
		}
		os.Exit(1)
	}()
	boundary.Observe(p)
	return config, nil
}

// parent is a node's [boundary.Observer]. It ignores write errors, which mean that the process is about to exit.
type parent struct {
	messages *gob.Encoder

	asking  sync.Mutex
	answers chan bool
}

func (p *parent) Reach(name boundary.Name, call boundary.Call) (workerKilled bool) {
	m := message{Target: Target{Boundary: name, App: call.App, Sink: call.Sink, Request: call.Request}}
	if name == boundary.Function {
		m.Call, m.Reply = hash(fmt.Appendf(nil, "%q %q %q", m.Target, call.Tenant, call.Key)), hash(call.Reply)
	}
	p.asking.Lock()
	defer p.asking.Unlock()
	_ = p.messages.Encode(m)
	return <-p.answers
}

func (p *parent) Count(counter boundary.Counter, n int) {
	if n > 0 {
		_ = p.messages.Encode(message{Counter: counter, N: n})
	}
}

func hash(data []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(data)
	return h.Sum64()
}
