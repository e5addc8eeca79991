package sdk

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"writ/actors/apps/definitions"
	"writ/internal/node/workersink"
)

// The libraries refuse a setting that they do not know, so they must know all that a node takes.
func TestLibrariesKnowTheSettingsOfSinks(t *testing.T) {
	find := func(path, pattern string) (found []string) {
		text, err := os.ReadFile("../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		joined := regexp.MustCompile(`"\s+"`).ReplaceAllString(string(text), "") // Python continues long strings
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(joined, -1) {
			found = append(found, match[1])
		}
		return found
	}
	want := map[string]string{`GENERAL =`: strings.Join(find("actors/sink/definition.go", `take\("(\w+)"`), " ")}
	for name, open := range (workersink.Node{}).Connectors() {
		_, err := open([]byte(`{"?": 1}`), definitions.Secrets(""))
		if err == nil {
			t.Fatalf("the connector %s takes any setting", name)
		}
		_, fields, _ := strings.Cut(err.Error(), "the fields are ")
		want[`"`+name+`"[:,]`] = strings.ReplaceAll(fields, ",", "")
	}
	for _, path := range []string{"sdk/python/writ/_settings.py", "sdk/typescript/src/settings.ts"} {
		for key, names := range want {
			got := strings.Fields(strings.Join(find(path, key+` "(.*?)"`), " "))
			if names == "" || slices.ContainsFunc(strings.Fields(names), func(name string) bool { return !slices.Contains(got, name) }) {
				t.Errorf("%s must have %s %q", path, key, names)
			}
		}
	}
}
