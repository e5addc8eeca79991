package definitions

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"writ/base/textutil"
)

const (
	// secretFresh is how long a secret is used before its file is read again.
	secretFresh = time.Second
	maxSecret   = 64 << 10
)

// Secrets returns a function that reads a secret from the file with that name in dir. The function is safe
// for concurrent use, and its errors never quote a file's content. The error for a missing secret wraps
// [fs.ErrNotExist].
func Secrets(dir string) func(name string) (string, error) {
	type reading struct {
		value string
		err   error
		at    time.Time
	}
	var latest sync.Map
	return func(name string) (string, error) {
		found, _ := latest.Load(name)
		r, ok := found.(reading)
		if !ok || time.Since(r.at) >= secretFresh {
			r.at = time.Now()
			r.value, r.err = readSecret(dir, name)
			if r.err != nil {
				r.err = fmt.Errorf("secret %.70q: %w", name, r.err)
			}
			latest.Store(name, r)
		}
		return r.value, r.err
	}
}

func readSecret(dir, name string) (string, error) {
	if !filepath.IsLocal(name) || filepath.Base(name) != name {
		return "", errors.New("its name must be that of a file, without a directory")
	}
	if dir == "" {
		return "", fmt.Errorf("%w: start the node with --secrets DIR", fs.ErrNotExist)
	}
	path := filepath.Join(dir, name)
	switch info, err := os.Stat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%w: write it to %s", fs.ErrNotExist, path)
	case err == nil && (!info.Mode().IsRegular() || info.Size() > maxSecret):
		return "", fmt.Errorf("%s must be a file of at most %d bytes", path, maxSecret)
	}
	file, err := textutil.ReadFile(path)
	if err != nil {
		return "", err
	}
	value := strings.TrimRight(string(file), "\r\n") // editors and shells add a newline
	if value == "" {
		return "", fmt.Errorf("%s holds no text", path)
	}
	return value, nil
}
