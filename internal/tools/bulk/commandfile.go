package bulk

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"

	"writ/base/textutil"
)

const (
	// maxObject limits the size of one object or row of a command file, in bytes.
	maxObject = 8 << 20
	// maxValues limits the commas and brackets of one object or row, because each value costs memory.
	maxValues = 400_000
	// maxLine limits a line that is no object, in bytes.
	maxLine = 1024
)

// commandFile is the input: a regular file, which can be read more than once, or a pipe.
type commandFile struct {
	file *os.File
	// from is the offset at which reading starts, and size is the number of bytes to read. Both are set once,
	// when the file is opened, and only for a regular file.
	from, size int64
	pipe       bool
	// csv converts the rows of a CSV file. It is nil for a file of JSON objects.
	csv *csvLayout
}

// openCommandFile opens a file of commands. The path "-" means standard input.
func openCommandFile(path string) (*commandFile, error) {
	f := &commandFile{file: os.Stdin}
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("command file: %w", err)
		}
		f.file = file
	}
	info, err := f.file.Stat()
	switch {
	case err != nil:
		return nil, fmt.Errorf("command file: %w", err)
	case info.IsDir():
		return nil, fmt.Errorf("--file %s is a directory: give a file, or - for standard input", path)
	case !info.Mode().IsRegular():
		f.pipe = true
		return f, nil
	}
	f.from, err = f.file.Seek(0, io.SeekCurrent) // a shell may already have read the beginning of standard input
	f.size = max(0, info.Size()-f.from)
	return f, err
}

// Close closes the file.
func (f *commandFile) Close() { _ = f.file.Close() }

// read returns a function that yields the file's objects. A regular file is read from its start again.
func (f *commandFile) read() (next func() (fileObject, error), err error) {
	var raw io.Reader = f.file
	if !f.pipe {
		raw = io.NewSectionReader(f.file, f.from, f.size)
	}
	text, err := decode(raw)
	if err != nil {
		return nil, err
	}
	if f.csv == nil {
		return (&objectReader{in: text, line: 1}).next, nil
	}
	rows, err := f.csv.open(text)
	return rows.next, err
}

// each calls visit for every object, from the start. It returns the first error from reading or from visit.
func (f *commandFile) each(visit func(fileObject) error) error {
	next, err := f.read()
	for err == nil {
		var o fileObject
		if o, err = next(); err == nil {
			err = visit(o)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// fileObject is one object of a command file.
type fileObject struct {
	position
	text []byte
	// err says why the text is not an object.
	err error
	// warnings says what is valid but probably unintended.
	warnings []string
}

// objectReader splits a text into JSON objects: usually one per line, but also the elements of
// a JSON array, or objects that span lines. It yields each as soon as it is complete, because a
// pipe may stay open.
type objectReader struct {
	in   *bufio.Reader
	line int
	// nth counts the objects that begin in the current line. The field afterObject is set once an object has
	// ended in that line.
	nth         int
	afterObject bool
	// list is the line on which the currently open JSON array began, or 0 if none is open.
	list int
	// afterCR is set if the last byte was a carriage return. A CR ends a line by itself, so an LF that
	// follows it must not count as another line.
	afterCR bool
	// lines is set if a line that is no object is yielded as it is, instead of as an error.
	lines bool
}

// decode returns a file's text as UTF-8. The file may be UTF-8, or UTF-16 with a byte order mark, optionally compressed
// with gzip.
func decode(r io.Reader) (*bufio.Reader, error) {
	packed := bufio.NewReader(r)
	r = packed
	if magic, _ := packed.Peek(2); string(magic) == "\x1f\x8b" { // an error comes again with the next read
		var err error
		if r, err = gzip.NewReader(packed); err != nil {
			return nil, fmt.Errorf("the file looks like gzip, but cannot be decompressed: %w", err)
		}
	}
	text := bufio.NewReaderSize(textutil.Decode(r), 64<<10)
	if _, err := text.Peek(1); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	// A pipe may stay open, so look only at what has arrived. Each line is checked for UTF-8 later.
	if start, _ := text.Peek(text.Buffered()); bytes.IndexByte(start, 0) >= 0 {
		return nil, textutil.ErrNotText
	}
	return text, nil
}

// next returns the next object, or io.EOF at the end of the file. Any other error is a read error.
func (r *objectReader) next() (fileObject, error) {
	for {
		b, err := r.byte()
		switch {
		case errors.Is(err, io.EOF) && r.list > 0:
			o := fileObject{line: r.list, err: errors.New("the list that starts here is not closed: is the file complete?")}
			r.list = 0
			return o, nil
		case err != nil:
			return fileObject{}, err
		case b == '{':
			return r.object()
		case b == ' ' || b == '\t' || b == '\n' || b == '\r':
		case b == ',' && (r.afterObject || r.list > 0): // a comma between objects, or after the last one
		case b == '[' && r.list == 0:
			r.list = r.line
		case b == ']' && r.list > 0:
			r.list = 0
		default:
			o, err := r.other(b)
			if err != nil || o.text != nil {
				return o, err
			}
		}
	}
}

// byte reads one byte and counts lines, which may end in LF, CRLF or CR.
func (r *objectReader) byte() (byte, error) {
	b, err := r.in.ReadByte()
	if err != nil {
		return 0, err
	}
	if b == '\r' || b == '\n' && !r.afterCR {
		r.line++
		r.nth, r.afterObject = 0, false
	}
	r.afterCR = b == '\r'
	return b, nil
}

// object reads to the end of the current object. If the object is still open at a line break and cannot
// continue on the next line, it stops there, so that the syntax error is reported for the right line.
func (r *objectReader) object() (fileObject, error) {
	r.nth++
	o := fileObject{line: r.line, text: append(make([]byte, 0, 256), '{')}
	if r.nth > 1 {
		o.nth = r.nth
	}
	open := []byte{'{'} // the open brackets, outermost first
	text, escaped := false, false
	last := byte('{') // the last byte that is not white space
	for len(open) > 0 {
		b, err := r.byte()
		switch {
		case errors.Is(err, io.EOF):
			return o, nil // the parser reports the incomplete object
		case err != nil:
			return o, err
		case len(o.text) == maxObject:
			o.text, o.err = nil, fmt.Errorf("an object may be at most %d MiB", maxObject>>20)
			return o, r.skipLine(b)
		}
		o.text = append(o.text, b)
		newline := b == '\n' || b == '\r'
		switch {
		case text && newline:
			return o, nil
		case escaped:
			escaped = false
		case text:
			escaped, text = b == '\\', b != '"'
		case newline && !r.continues(last, open[len(open)-1]):
			return o, nil
		case b == ' ' || b == '\t' || newline:
			continue
		case b == '"':
			text = true
		case b == '{' || b == '[':
			open = append(open, b)
		case b == '}' || b == ']':
			open = open[:len(open)-1]
		}
		last = b
	}
	r.afterObject = true
	return o, nil
}

// continues reports whether a JSON object that is still unclosed at the end of a line goes on in the next
// line. It is given the last byte that was not white space, and the innermost unclosed bracket.
func (r *objectReader) continues(last, open byte) bool {
	if last == ':' || last == '[' || last == ',' && open == '[' {
		return true
	}
	for n := 1; ; n++ {
		ahead, err := r.in.Peek(n)
		if err != nil {
			return false
		}
		switch b := ahead[n-1]; b {
		case ' ', '\t', '\n', '\r':
		default:
			return b != '{'
		}
	}
}

// other reads the rest of a line that does not start with a JSON object, given its first byte. The returned
// fileObject has no text if the line is a comment or a Markdown code fence.
func (r *objectReader) other(first byte) (fileObject, error) {
	o := fileObject{line: r.line, text: []byte{first}}
	afterObject := r.afterObject
	for {
		b, err := r.byte()
		if err != nil && !errors.Is(err, io.EOF) {
			return o, err
		}
		if err != nil || b == '\n' || b == '\r' {
			break
		}
		if len(o.text) < 80 || (r.lines && len(o.text) <= maxLine) {
			o.text = append(o.text, b)
		}
	}
	shown := textutil.OneLine(string(bytes.ToValidUTF8(o.text, []byte("?"))))
	switch {
	case afterObject:
		o.err = fmt.Errorf("unexpected %s after the object: write one object per line", shown)
	case first == '#', bytes.HasPrefix(o.text, []byte("//")), bytes.HasPrefix(o.text, []byte("```")):
		o.text = nil
	case r.lines && len(o.text) > maxLine:
		o.err = fmt.Errorf("it is no JSON object, and has more than %d bytes", maxLine)
	case r.lines:
	default:
		o.err = errors.New("no JSON object begins here; " + lineForm)
	}
	return o, nil
}

// skipLine discards the rest of a line. b is the byte that was read last.
func (r *objectReader) skipLine(b byte) (err error) {
	for err == nil && b != '\n' && b != '\r' {
		b, err = r.byte()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// lineForm is the example that is shown with the error for a line that is not a command.
const lineForm = `a line looks like this: {"kind":"account","id":"alice","key":"order-1","command":{"@type":"type.googleapis.com/writ.account.v1.Deposit","amount_minor":500,"currency":"EUR"}}` +
	" (for a CSV file, add --csv)"
