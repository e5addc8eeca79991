package format

import (
	"fmt"
	"strings"
	"testing"

	"writ/actors/entity"
)

func TestRequire(t *testing.T) {
	for active := range Max + 1 {
		err := RequireAs(entity.NotExecuted, active, FullRequests, "a job")
		want := fmt.Sprintf("a job needs format 12, and the active format is %d: ", max(active, Oldest))
		if (err == nil) != (active >= 12) || err != nil && (entity.ReasonOf(err) != entity.NotExecuted || !strings.Contains(err.Error(), want)) {
			t.Errorf("format %d: %v", active, err)
		}
	}
}
