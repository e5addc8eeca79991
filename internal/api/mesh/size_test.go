package mesh

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestLossOfLargePacketsIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, "n2", "n3")
		for _, step := range []struct {
			lasts  time.Duration
			broken string
			want   []string
		}{
			{time.Minute, "any size n2:raft", nil}, // a frozen node
			{10 * time.Second, "", nil},
			{5 * time.Second, "large n2:raft", nil},
			{15 * time.Second, "large n2:raft", []string{"n2"}},
			{10 * time.Second, "", nil},
		} {
			n.hold(step.lasts, step.broken)
			if got := n.LosingLargePackets(); !slices.Equal(got, step.want) {
				t.Errorf("%+v: got %v", step, got)
			}
		}
	})
}
