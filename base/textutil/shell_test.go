package textutil

import "testing"

// TestShellWord in cmd/node/cli gives the words for POSIX to a real shell, and test/platforms those for cmd.
func TestWordsForWindows(t *testing.T) {
	for text, want := range map[string]string{
		"account/alice": "account/alice",
		"":              `""`,
		"a b&c,@d":      `"a b&c,@d"`,
		`C:\shop`:       `"C:\shop"`,
		`" & calc`:      `"$([char]::ConvertFromUtf32(34)) & calc"`,
		"$x\n":          `"$([char]::ConvertFromUtf32(36))x$([char]::ConvertFromUtf32(10))"`,
	} {
		if got := WindowsShell.Word(text); got != want {
			t.Errorf("%q is quoted as %s, want %s", text, got, want)
		}
	}
}
