package remote

import (
	"errors"
	"net"
	"testing"
	"time"

	"writ/base/workerproto"
)

// A sink repeats a refused attempt as soon as its demand is met.
func TestNoCallIsRefusedWhileItsDemandIsMet(t *testing.T) {
	for atLimit := range 2 {
		withRig(t, func(t *testing.T, r rig) {
			for range 2 {
				r.connect(func(net.Conn, *workerproto.Frame) {}, withFunctions)
			}
			r.mu.Lock()
			r.conns[atLimit].places = []workerproto.Places{{}}
			for range maxCalls {
				r.conns[1-atLimit].addCall(&functionCall{sent: true})
			}
			r.mu.Unlock()
			demand := &Demand{Pool: r.Pool, Kind: func() *Kind { return r.kind }}
			if err := demand.Obstacle(); err != nil {
				t.Fatal(err)
			}
			if err := r.call("a", time.Second); !errors.Is(err, errTooManyCalls) {
				t.Errorf("with worker %d at its limit, the call ended with %v", atLimit, err)
			}
		})
	}
}
