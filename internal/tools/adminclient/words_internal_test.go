package adminclient

import (
	"strings"
	"testing"

	"writ/actors/client"
)

func TestUserTextStaysText(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{"tea": "--to tea", "-5": "--to=-5", "$(tea)": "--to " + ShellWord("$(tea)")} {
		if got := Flag("--to", value); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := Readable(&client.Error{Reason: "INVALID", Message: "no tea\nexecuted"}).Error(); strings.Contains(got, "\n") {
		t.Errorf("the error spans lines: %q", got)
	}
}
