package cli

import (
	"fmt"
	"io"
	"sync"
	"unicode"
	"unicode/utf8"
)

// escaping is a writer that replaces control characters with \uXXXX, so that users' ids, reasons and payloads
// cannot control the terminal. JSON output stays valid, because JSON strings use the same escape. Newlines
// are not replaced, so callers must also pass each value through oneLine.
type escaping struct {
	to io.Writer

	mu      sync.Mutex
	partial []byte // the first bytes of a character that was split across writes
}

func controlsTerminal(r rune) bool {
	return r != '\n' && r != '\t' && (unicode.IsControl(r) || r > 0xff && unicode.Is(unicode.Bidi_Control, r))
}

func (e *escaping) Write(p []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	text := p
	if len(e.partial) > 0 {
		text, e.partial = append(e.partial, p...), nil
	}
	out := make([]byte, 0, len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case !utf8.FullRune(text):
			e.partial, size = append(e.partial, text...), len(text)
		case controlsTerminal(r), r == utf8.RuneError && size == 1:
			out = fmt.Appendf(out, `\u%04x`, r)
		default:
			out = append(out, text[:size]...)
		}
		text = text[size:]
	}
	if _, err := e.to.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// unescaped returns the underlying writer if w is an *escaping, and otherwise w. Progress bars write to it
// directly, because they need control characters to move the cursor, and they print no text from users.
func unescaped(w io.Writer) io.Writer {
	if e, ok := w.(*escaping); ok {
		return e.to
	}
	return w
}
