package textutil_test

import (
	"testing"

	"writ/base/textutil"
)

func TestUTF8(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text string
		n    int
		want string
	}{
		{"", 0, ""}, {"abc", 3, "abc"}, {"abcd", 3, "abc"}, {"aä", 2, "a"}, {"aä", 3, "aä"}, {"a€b", 3, "a"}, {"a\xff", 2, "a?"},
	} {
		if got := textutil.Truncate(tt.text, tt.n); got != tt.want {
			t.Errorf("UTF8(%q, %d) = %q, want %q", tt.text, tt.n, got, tt.want)
		}
	}
}
