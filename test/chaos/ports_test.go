package chaos

import (
	"slices"
	"testing"
)

func TestPortsAreHeld(t *testing.T) {
	var a, b Ports
	first, err := a.Take(20)
	must(t, err)
	second, err := b.Take(20)
	must(t, err)
	for _, port := range first {
		if slices.Contains(second, port) {
			t.Errorf("port %d was given out twice", port)
		}
	}
	must(t, a.Release())
	must(t, b.Release())
}
