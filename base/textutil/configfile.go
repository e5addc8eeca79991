package textutil

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// This file reads the files that users name in flags and variables, so that a wrong name cannot exhaust the memory.

// MaxFileBytes is the limit of [ReadFile]. It is far above the size of real files.
const MaxFileBytes = 64 << 20

// ReadFile is like [os.ReadFile] for a file or pipe of at most [MaxFileBytes]. It applies [Decode]. Its errors name the file.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	content, err := io.ReadAll(Decode(LimitReader(file, MaxFileBytes)))
	if err == nil {
		return content, nil
	}
	if _, named := errors.AsType[*fs.PathError](err); !named {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return nil, err
}

// Decode removes a byte order mark, and converts the UTF-16 that one announces to UTF-8. It leaves other bytes alone.
func Decode(r io.Reader) io.Reader { return transform.NewReader(r, unicode.BOMOverride(transform.Nop)) }

// ErrNotText is the error for an archive, or for a text in an encoding that no byte order mark names.
var ErrNotText = errors.New("it is not UTF-8 text: unpack it, or save it as UTF-8")

// UTF8 is like [Decode] for bytes, but refuses what is not UTF-8 afterwards.
func UTF8(file []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), file)
	// The conversion replaces half a character, which could turn two different keys into one.
	if lossy := !utf8.Valid(file) && bytes.ContainsRune(text, utf8.RuneError); err != nil || lossy || bytes.IndexByte(text, 0) >= 0 {
		return nil, ErrNotText
	}
	return text, nil
}

// LimitReader returns a reader that fails once it has read more than limit bytes, whereas [io.LimitReader] would look
// like a complete file.
func LimitReader(r io.Reader, limit int64) io.Reader { return &limited{Reader: r, limit: limit} }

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
