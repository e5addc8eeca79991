package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	recordv1 "writ/proto/writ/record/v1"
)

// newTable returns a writer that aligns its input in columns. Flush it at the end.
func newTable(out io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(out, 0, 4, 2, ' ', 0) }

// row writes one row of a table.
func row(table io.Writer, cells ...any) error {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = oneLine(fmt.Sprint(cell))
	}
	_, err := fmt.Fprintln(table, strings.Join(texts, "\t"))
	return err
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

// printMessage writes a message as indented JSON.
func printMessage(w io.Writer, m proto.Message) error {
	return printJSON(w, adminclient.MessageJSON(m))
}

// printJSON writes v as indented JSON with a newline.
func printJSON(w io.Writer, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(w, string(text))
	return err
}

// printLine writes a message as one line of JSON.
func printLine(out io.Writer, m proto.Message) error {
	text, err := protojson.Marshal(m)
	if err == nil {
		_, err = fmt.Fprintln(out, string(text))
	}
	return err
}

func count[N textutil.Integer](n N, noun string) string { return textutil.Count(n, noun) }

func number(n uint64, one, many string) string { return textutil.Plural(n, one, many) }
