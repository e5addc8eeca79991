// Package zones loads time zones. Its built-in database decides which names exist, so that all nodes and libraries accept
// the same ones. The rules are the system's if those are newer.
package zones

import (
	"archive/zip"
	"bufio"
	"bytes"
	"cmp"
	_ "embed"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"time"
)

// builtIn has a file for each zone, and the release of the IANA database as its comment. scripts/update-zones writes it.
//
//go:embed zoneinfo.zip
var builtIn []byte

// database is the rules that a process uses.
type database struct {
	builtIn *zip.Reader
	// newer is the system's database, or nil if that is missing or not newer.
	newer   fs.FS
	version string
	loaded  sync.Map // by name; the built-in names limit it
}

var current = sync.OnceValue(func() *database { //nolint:gochecknoglobals // the rules must not change under a running node
	return open(os.DirFS(cmp.Or(os.Getenv("ZONEINFO"), "/usr/share/zoneinfo")))
})

func open(system fs.FS) *database {
	archive, err := zip.NewReader(bytes.NewReader(builtIn), int64(len(builtIn)))
	if err != nil {
		panic(err) // the tests read it
	}
	d := &database{builtIn: archive, version: archive.Comment}
	if version := versionOf(system); isNewer(version, d.version) {
		d.newer, d.version = system, version
	}
	return d
}

// versionOf returns the release of a system's database, or "".
func versionOf(system fs.FS) (version string) {
	f, err := system.Open("tzdata.zi")
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // it is only read
	_, _ = fmt.Fscanf(bufio.NewReader(f), "# version %s", &version)
	return version
}

// isNewer compares releases, which consist of a year and letters, such as "2026f".
func isNewer(a, b string) bool { return strings.HasPrefix(a, "2") && a > b }

// Version returns the release of the rules that [Load] uses, such as "2026f".
func Version() string { return current().version }

// Load returns the IANA time zone of a name. The empty name means UTC.
func Load(name string) (*time.Location, error) {
	if name == "" {
		return time.UTC, nil
	}
	return current().load(name)
}

func (d *database) load(name string) (*time.Location, error) {
	if zone, ok := d.loaded.Load(name); ok {
		return zone.(*time.Location), nil
	}
	zone, err := read(d.builtIn, name)
	if err != nil {
		return nil, fmt.Errorf("%.64q is not an IANA time zone, such as Europe/Berlin", name)
	}
	if d.newer != nil {
		if newer, err := read(d.newer, name); err == nil { // a system may lack the former names
			zone = newer
		}
	}
	d.loaded.Store(name, zone)
	return zone, nil
}

func read(from fs.FS, name string) (*time.Location, error) {
	data, err := fs.ReadFile(from, name)
	if err != nil {
		return nil, err
	}
	return time.LoadLocationFromTZData(name, data)
}
