package transport

import (
	"io"
	"testing"
	"testing/synctest"
)

func TestProgressTellsASlowLinkFromABlockedOne(t *testing.T) {
	// Each character is the time between two keepalives: data arrives (d), none arrives (-), or the receiver is busy (b).
	for intervals, want := range map[string]bool{"dddddd": true, "d-d-d-": true, "dbbbbbbb": true, "dddd----": false, "dd--": false, "": false} {
		synctest.Test(t, func(t *testing.T) {
			far, near := io.Pipe()
			defer func() { _ = near.Close() }()
			in, reading := &arrivals{Reader: far}, false
			var p progress
			for _, interval := range intervals {
				if interval != 'b' && !reading {
					reading = true
					go func() { _, _ = in.Read(make([]byte, 1)) }()
				}
				if interval == 'd' {
					_, _ = near.Write([]byte{0})
					reading = false
				}
				synctest.Wait()
				_, _ = p.Write([]byte{in.keepalive()})
			}
			if p.steady() != want {
				t.Errorf("after %q, steady is %v", intervals, !want)
			}
		})
	}
}
