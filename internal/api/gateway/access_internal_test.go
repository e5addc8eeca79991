package gateway

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
)

func TestRefusalsAreLoggedWithinARate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := refusalLog{log: slog.New(slog.NewTextHandler(&out, nil))}
		refuse := func(host string) {
			l.note(WithPeer(t.Context(), host+":1"), "submit", model.Unauthenticated, "no token")
		}
		for i := range 1000 {
			refuse("noisy")
			refuse(fmt.Sprint("host", i/10))
		}
		if lines := strings.Count(out.String(), "\n"); lines != maxRefusalLines || strings.Count(out.String(), "from=noisy") != maxRefusalLinesPerHost || l.unauthenticated != 2000 {
			t.Errorf("%d lines for %d refusals:\n%s", lines, l.unauthenticated, &out)
		}
		<-time.After(time.Minute)
		out.Reset()
		refuse("noisy")
		if !strings.Contains(out.String(), "from=noisy") || strings.Contains(out.String(), "unlogged_before=0") {
			t.Errorf("a minute later: %s", &out)
		}
	})
}
