package process

import (
	"errors"
	"slices"
	"testing"
)

func TestPortsAreHeld(t *testing.T) {
	var a, b Ports
	first, errA := a.Take(20)
	second, errB := b.Take(20)
	if err := errors.Join(errA, errB, a.Release(), b.Release()); err != nil {
		t.Fatal(err)
	}
	for _, port := range first {
		if slices.Contains(second, port) {
			t.Errorf("port %d was given out twice", port)
		}
	}
}
