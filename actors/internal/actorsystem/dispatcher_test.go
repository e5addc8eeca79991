package actorsystem

import (
	"strings"
	"sync"
	"testing"
	"unicode/utf8"

	"writ/base/textutil"
)

type runFunc func()

func (f runFunc) run() { f() }

// A mailbox that blocks holds up no other, however many there are.
func TestDispatcher(t *testing.T) {
	t.Parallel()
	d := &dispatcher{}
	const n = 3 * maxIdle
	var begun, ended sync.WaitGroup
	release := make(chan struct{})
	for range n {
		begun.Add(1)
		ended.Add(1)
		d.schedule(runFunc(func() {
			begun.Done()
			<-release
			ended.Done()
		}))
	}
	begun.Wait()
	close(release)
	ended.Wait()
	for range n { // the kept ones take more
		ended.Add(1)
		d.schedule(runFunc(ended.Done))
	}
	ended.Wait()
	d.mu.Lock()
	if len(d.idle) > maxIdle {
		t.Errorf("%d idle", len(d.idle))
	}
	d.mu.Unlock()
	d.close()
	d.close()
	late := make(chan struct{})
	d.schedule(runFunc(func() { close(late) }))
	<-late
}

func TestCut(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text string
		n    int
		want string
	}{
		{"short", 10, "short"},
		{"exact", 5, "exact"},
		{"longer", 4, "long"},
		{"aüb", 2, "a"},
		{"aüb", 3, "aü"},
		{"", 0, ""},
		{"üü", 1, ""},
		{"a\xffb", 9, "a?b"},
	} {
		if got := textutil.Truncate(tt.text, tt.n); got != tt.want {
			t.Errorf("truncate.UTF8(%q, %d) = %q, want %q", tt.text, tt.n, got, tt.want)
		}
	}
	if s := textutil.Truncate(strings.Repeat("\xf0", 100), 10); !utf8.ValidString(s) || len(s) > 10 {
		t.Errorf("%q", s)
	}
}
