package cli

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"writ/internal/userjson"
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

// shellWord quotes an argument of a command that a person is told to type.
func shellWord(text string) string {
	plain := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("@%+=:,./_-", r)
	}
	if text != "" && strings.IndexFunc(text, func(r rune) bool { return !plain(r) }) < 0 {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
