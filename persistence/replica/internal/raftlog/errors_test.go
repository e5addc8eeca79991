package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"writ/base/format"
	"writ/base/syncutil"
)

func TestDamageIsToldFromTrouble(t *testing.T) {
	t.Parallel()
	missing := &fs.PathError{Op: "open", Path: "000004.sst", Err: syscall.ENOENT}
	for name, x := range map[string]struct {
		err            error
		opening, later bool // damage while the log is opened, and later
	}{
		"checksum":            {fmt.Errorf("read: %w", pebble.ErrCorruption), true, true},
		"foreign key":         {fmt.Errorf("%w: foreign key", ErrCorrupt), true, true},
		"entry":               {fmt.Errorf("read log: %w", errEntry), true, true},
		"votes are lost":      {Quarantinef("votes are lost"), true, false},
		"panic of a library":  {syncutil.Recover(func() error { panic("index out of range") }), true, false},
		"panic elsewhere":     {syncutil.Isolate(func() error { panic("index out of range") }), false, false},
		"a part is missing":   {missing, true, false},
		"table missing":       {fmt.Errorf("%w table: %w", ErrCorrupt, missing), true, false},
		"table cut off":       {errors.New("L0: 000004: object size mismatch (000004.sst): 10 (disk) != 900 (MANIFEST)"), true, false},
		"no error":            {nil, false, false},
		"locked":              {fmt.Errorf("%w: %w", errLocked, syscall.EAGAIN), false, false},
		"not readable":        {&fs.PathError{Op: "open", Path: "x", Err: syscall.EACCES}, false, false},
		"disk fails":          {fmt.Errorf("%w: %w", pebble.ErrCorruption, syscall.EIO), false, false},
		"disk full":           {syscall.ENOSPC, false, false},
		"panic of a bad disk": {syncutil.Recover(func() error { panic(syscall.EIO) }), false, false},
		"newer format":        {&format.NewerError{What: "the log entry", Format: 9}, false, false},
		"newer pebble":        {errors.New("pebble: database written in unknown format major version 99"), false, false},
	} {
		if got := IsCorruptAtOpen(x.err); got != x.opening {
			t.Errorf("%s: damage while opening is %v", name, got)
		}
		if got := IsCorrupt(x.err); got != x.later {
			t.Errorf("%s: damage later is %v", name, got)
		}
	}
}
