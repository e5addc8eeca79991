// Package configfile reads the files that users name in flags and variables, so that a wrong name cannot exhaust
// the memory.
package configfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// MaxBytes is the limit of [Read]. It is far above the size of real files.
const MaxBytes = 64 << 20

// Read is like [os.ReadFile] for a file or pipe of at most [MaxBytes]. Its errors name the file.
func Read(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	content, err := io.ReadAll(Limit(file, MaxBytes))
	if err == nil {
		return content, nil
	}
	if _, named := errors.AsType[*fs.PathError](err); !named {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return nil, err
}

// Limit returns a reader that fails once it has read more than limit bytes, whereas [io.LimitReader] would look
// like a complete file.
func Limit(r io.Reader, limit int64) io.Reader { return &limited{Reader: r, limit: limit} }

type limited struct {
	io.Reader
	read, limit int64
}

func (l *limited) Read(p []byte) (int, error) {
	n, err := l.Reader.Read(p)
	l.read += int64(n)
	if l.read > l.limit {
		return 0, fmt.Errorf("it has more than %d MiB: check that it is the right file, or split it", l.limit>>20)
	}
	return n, err
}
