package textutil_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/base/textutil"
)

func TestReadHasALimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens.json")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, textutil.MaxFileBytes)); err != nil {
		t.Fatal(err)
	}
	if content, err := textutil.ReadFile(path); len(content) != textutil.MaxFileBytes {
		t.Errorf("at the limit: %d bytes, %v", len(content), err)
	}
	if err := os.Truncate(path, 4*textutil.MaxFileBytes); err != nil {
		t.Fatal(err)
	}
	if _, err := textutil.ReadFile(path); err == nil || !strings.Contains(err.Error(), "tokens.json: it has more than 64 MiB") {
		t.Errorf("above the limit: %v", err)
	}
}
