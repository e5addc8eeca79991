package cli

import (
	"regexp"
	"runtime/debug"
	"testing"
)

func TestVersionNamesTheCommit(t *testing.T) {
	t.Parallel()
	shape := regexp.MustCompile(`^writ \d+\.\d+\.\d+\S* \(.+, \w+/\w+\), formats 1 to \d+\ncommit \S+$`)
	if text := versionText(); !shape.MatchString(text) {
		t.Errorf("the version is %q", text)
	}
	recorded := &debug.BuildInfo{Settings: []debug.BuildSetting{
		{Key: "vcs.revision", Value: "0123456789abcdef"}, {Key: "vcs.modified", Value: "true"},
	}}
	for want, got := range map[string]string{
		"e8d77c5":               commitOf("e8d77c5", recorded),
		"0123456789ab-modified": commitOf("", recorded),
		"unknown":               commitOf("", &debug.BuildInfo{}),
	} {
		if got != want {
			t.Errorf("the commit is %q, want %q", got, want)
		}
	}
}
