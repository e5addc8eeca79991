package main

import (
	"slices"
	"testing"
	"time"

	"writ/actors/entitytest"
	"writ/examples/shop/kinds"
)

// Code that takes a client is tested as it is.
func TestVisit(t *testing.T) {
	t.Parallel()
	entitytest.Shuffle(t, kinds.Shop{PayWithin: time.Minute}.Kinds, func(t *testing.T, w *entitytest.World) {
		var said []string
		err := visit(t.Context(), w.Client(), "o", func(line string) { said = append(said, line) })
		if want := []string{"o-1 is paid", "waiting for the end of o-2", "o-2 is cancelled: not paid in time"}; err != nil || !slices.Equal(said, want) {
			t.Errorf("said %q, error %v", said, err)
		}
	})
}
