package format

import (
	"fmt"
	"strings"
	"testing"

	"writ/actors/entity"
)

func TestRequire(t *testing.T) {
	for active := range Max + 1 {
		err := RequireAs(entity.NotExecuted, active, Jobs, "a job")
		want := fmt.Sprintf("a job needs format 5, and the active format is %d: ", max(active, 1))
		if (err == nil) != (active >= 5) || err != nil && (entity.ReasonOf(err) != entity.NotExecuted || !strings.Contains(err.Error(), want)) {
			t.Errorf("format %d: %v", active, err)
		}
	}
}
