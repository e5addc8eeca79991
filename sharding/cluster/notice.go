package cluster

import (
	"log/slog"
	"sync"
)

// notice holds the status text of a control loop, and logs the text whenever it changes. It is safe for
// concurrent use.
type notice struct {
	logger *slog.Logger

	mu   sync.Mutex
	last string
}

func newNotice(logger *slog.Logger) *notice { return &notice{logger: logger} }

// set replaces the control loop's status text, and logs the new text if it has changed and is not empty.
func (n *notice) set(text string) {
	n.mu.Lock()
	changed := n.last != text
	n.last = text
	n.mu.Unlock()
	if changed && text != "" {
		n.logger.Info(text)
	}
}

func (n *notice) text() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.last
}
