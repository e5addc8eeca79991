package format

import (
	"fmt"
	"strings"
	"testing"

	"writ/base/model"
)

func TestRequire(t *testing.T) {
	for active := range Max + 1 {
		err := RequireAs(model.NotExecuted, active, FullRequests, "a job")
		want := fmt.Sprintf("a job needs format 12, and the active format is %d: ", max(active, Oldest))
		if (err == nil) != (active >= 12) || err != nil && (model.ReasonOf(err) != model.NotExecuted || !strings.Contains(err.Error(), want)) {
			t.Errorf("format %d: %v", active, err)
		}
	}
}
