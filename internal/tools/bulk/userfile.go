package bulk

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"

	"writ/base/textutil"
)

// This file reads other files than those of commands, in the same encodings and layouts.

// Item is a JSON object in a file, or else a line of text.
type Item struct {
	// Place locates the item, as in "line 3".
	Place string
	Text  []byte
}

// IsObject reports whether the item begins like a JSON object.
func (i Item) IsObject() bool { return bytes.HasPrefix(i.Text, []byte("{")) }

// EachItem calls visit for each item of a file that has at most limit bytes of text. The path "-" means standard input.
// It adds the item's place to an error.
func EachItem(path string, limit int64, visit func(Item) error) error {
	return readText(path, limit, func(text io.Reader) error {
		objects := &objectReader{in: bufio.NewReaderSize(text, 64<<10), line: 1, lines: true}
		for {
			o, err := objects.next()
			switch {
			case errors.Is(err, io.EOF):
				return nil
			case err != nil:
				return err
			case o.err == nil:
				o.err = visit(Item{o.String(), bytes.TrimSpace(o.text)})
			}
			if o.err != nil {
				return fmt.Errorf("%v: %w", o.position, o.err)
			}
		}
	})
}

// commentLine cannot match within a JSON value, whose strings have no line breaks.
var commentLine = regexp.MustCompile("(?m)^[ \t]*(#|//|```)[^\r\n]*")

// ReadJSON returns the text of a file that has at most limit bytes of it. It blanks the lines that are comments or
// Markdown code fences. The path "-" means standard input.
func ReadJSON(path string, limit int64) (text []byte, err error) {
	err = readText(path, limit, func(r io.Reader) (err error) {
		text, err = io.ReadAll(r)
		return err
	})
	return commentLine.ReplaceAll(text, nil), err
}

func readText(path string, limit int64, read func(io.Reader) error) error {
	file := os.Stdin
	if path != "-" {
		opened, err := os.Open(path)
		if err != nil {
			return err
		}
		defer func() { _ = opened.Close() }() // it was only read
		file = opened
	}
	text, err := decode(file)
	if err != nil {
		return err
	}
	return read(textutil.LimitReader(text, limit))
}
