package configfile_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/base/configfile"
)

func TestReadHasALimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens.json")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, configfile.MaxBytes)); err != nil {
		t.Fatal(err)
	}
	if content, err := configfile.Read(path); len(content) != configfile.MaxBytes {
		t.Errorf("at the limit: %d bytes, %v", len(content), err)
	}
	if err := os.Truncate(path, 4*configfile.MaxBytes); err != nil {
		t.Fatal(err)
	}
	if _, err := configfile.Read(path); err == nil || !strings.Contains(err.Error(), "tokens.json: it has more than 64 MiB") {
		t.Errorf("above the limit: %v", err)
	}
}
