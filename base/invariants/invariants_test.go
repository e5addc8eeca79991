package invariants

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func TestCheckLogsBeforeItPanics(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	Check(logger, nil)
	defer func() {
		if p := recover(); p == nil || strings.Count(log.String(), Violated) != 1 || !strings.Contains(log.String(), "broken") {
			t.Errorf("the panic is %v, and the log %q", p, log.String())
		}
	}()
	Check(logger, errors.New("broken"))
}
