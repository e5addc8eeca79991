package zones

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestTheNewerRulesApply(t *testing.T) {
	own := open(fstest.MapFS{})
	tokyo, err := fs.ReadFile(own.builtIn, "Asia/Tokyo")
	if err != nil {
		t.Fatal(err)
	}
	for version, hours := range map[string]int{"2025b": 1, own.version: 1, "unknown": 1, "2099a": 9} {
		d := open(fstest.MapFS{
			"tzdata.zi":     {Data: []byte("# version " + version + "\n")},
			"Europe/Berlin": {Data: tokyo}, "Asia/Atlantis": {Data: tokyo},
		})
		zone, err := d.load("Europe/Berlin")
		if err != nil {
			t.Fatal(err)
		}
		if _, offset := time.Date(2027, time.January, 5, 0, 0, 0, 0, zone).Zone(); offset != hours*3600 || (d.version == "2099a") != (hours == 9) {
			t.Errorf("beside %s: version %s, offset %d", version, d.version, offset)
		}
		for name, exists := range map[string]bool{"Asia/Calcutta": true, "Asia/Atlantis": false, "PST": false, "Local": false, "Asia": false, "europe/berlin": false} {
			if _, err := d.load(name); (err == nil) != exists {
				t.Errorf("beside %s: %s: %v", version, name, err)
			}
		}
	}
}

func TestLibrariesKnowTheSameNames(t *testing.T) {
	d := open(fstest.MapFS{})
	var names []string
	for _, f := range d.builtIn.File {
		if _, err := d.load(f.Name); err != nil {
			t.Error(err)
		}
		names = append(names, f.Name)
	}
	for file, quote := range map[string]string{"python/writ/_zones.py": `"""`, "typescript/src/zones.ts": "`"} {
		text, err := os.ReadFile("../../sdk/" + file)
		_, list, _ := strings.Cut(string(text), "= "+quote)
		list, _, _ = strings.Cut(list, quote)
		if err != nil || !slices.Equal(strings.Fields(list), names) {
			t.Errorf("%s has other names: run scripts/update-zones (%v)", file, err)
		}
	}
}
