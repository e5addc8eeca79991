package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	recordv1 "writ/proto/writ/record/v1"
)

// table aligns its rows in columns. Flush it at the end, which also returns the first error of any row.
type table struct {
	*tabwriter.Writer
	lines io.Writer // set if items are printed as lines of JSON
	err   error
}

// newTable returns a table with a header, or without one if there are no columns.
func newTable(out io.Writer, columns ...string) *table {
	t := &table{Writer: tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)}
	if len(columns) > 0 {
		fmt.Fprintln(t, strings.Join(columns, "\t"))
	}
	return t
}

// newListing is like newTable, for a subcommand whose flag --json prints one object per line.
func newListing(out io.Writer, asJSON bool, columns ...string) *table {
	if !asJSON {
		return newTable(out, columns...)
	}
	t := newTable(out)
	t.lines = out
	return t
}

func (t *table) row(cells ...any) {
	_, err := fmt.Fprintln(t, rowText(cells...))
	t.err = cmp.Or(t.err, err)
}

// rowText joins cells with tabs.
func rowText(cells ...any) string {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = oneLine(fmt.Sprint(cell))
	}
	return strings.Join(texts, "\t")
}

// item prints an object of a listing as JSON, or else its cells.
func (t *table) item(object any, cells ...any) {
	if t.lines == nil {
		t.row(cells...)
	} else if t.err == nil {
		t.err = printLine(t.lines, object)
	}
}

// Flush writes the rows.
func (t *table) Flush() error {
	t.err = cmp.Or(t.err, t.Writer.Flush())
	return t.err
}

// end is like Flush, for the text that [printResult] checks.
func (t *table) end() { _ = t.Flush() }

// timeOr formats a time in Unix nanoseconds, or returns the text that stands for 0.
func timeOr(unixNano int64, none string) string {
	return cmp.Or(adminclient.FormatTime(unixNano, time.RFC3339), none)
}

func oneLine(text string) string { return textutil.OneLine(text) }

// printLines prints each text that is not empty on a line of its own.
func printLines(out io.Writer, texts []string) {
	for _, text := range texts {
		if text != "" {
			fmt.Fprintln(out, oneLine(text))
		}
	}
}

func shellWord(text string) string { return adminclient.ShellWord(text) }

func nameOf(r *recordv1.Ref) string { return adminclient.NameOf(r) }

// printJSON writes a message or another value as indented JSON with a newline.
func printJSON(w io.Writer, v any) error {
	if m, ok := v.(proto.Message); ok {
		v = adminclient.MessageJSON(m)
	}
	out := json.NewEncoder(w)
	out.SetIndent("", "  ")
	return out.Encode(v)
}

// printLine writes a message or another value as one line of JSON.
func printLine(out io.Writer, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return json.NewEncoder(out).Encode(v)
	}
	text, err := protojson.Marshal(m)
	if err == nil {
		_, err = fmt.Fprintln(out, string(text))
	}
	return err
}

func count[N textutil.Integer](n N, noun string) string { return textutil.Count(n, noun) }

func number(n uint64, one, many string) string { return textutil.Plural(n, one, many) }
