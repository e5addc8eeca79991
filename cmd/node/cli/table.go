package cli

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	adminclient "writ/internal/admin/client"
	"writ/internal/userjson"
	recordv1 "writ/proto/writ/record/v1"
)

// newTable aligns what is written to it in columns. Flush it at the end.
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

func oneLine(text string) string { return userjson.OneLine(text) }

func shellWord(text string) string { return adminclient.ShellWord(text) }

func nameOf(r *recordv1.Ref) string { return adminclient.NameOf(r) }
