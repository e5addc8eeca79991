package cli

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	"writ/base/zones"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/bulk"
)

// csvFlags are the flags of submit that describe a CSV file.
type csvFlags struct {
	CSV        bool     `name:"csv" requires:"file" help:"With --file: the file is CSV with a header, and each row is one --command for an entity of --kind. A column sets the field of the same name. --id, --key, --data and --issued-at apply to every row."`
	IDColumn   string   `name:"id-column" placeholder:"HEADER" requires:"file csv" help:"With --csv: the column that holds the entity's ID. Default: id."`
	KeyColumn  string   `placeholder:"HEADER" requires:"file csv" help:"With --csv: the column that holds the idempotency key. Default: key."`
	Column     []string `sep:"none" placeholder:"FIELD=HEADER" requires:"file csv" help:"With --csv: the column that sets a field, e.g. amount_minor=Cents or address.city=Town. Can be repeated."`
	SkipColumn []string `sep:"none" placeholder:"HEADER" requires:"file csv" help:"With --csv: a column to ignore, or an empty text for the columns without a header. Can be repeated."`
	Decimals   []string `sep:"none" placeholder:"FIELD=PLACES" requires:"file csv" help:"With --csv: an integer field whose cells are decimal amounts. With amount_minor=2, the cells 15 and 15.00 both mean 1500. Can be repeated."`
	TimeZone   string   `placeholder:"ZONE" requires:"file csv" help:"With --csv: the time zone of dates and times that have none, e.g. UTC or Europe/Berlin."`

	DecimalSeparator string `placeholder:"SIGN" requires:"file csv" help:"With --csv: \".\" or \",\". The other sign separates thousands. Needed for cells such as 1.250."`
	MultilineCells   bool   `requires:"file csv" help:"With --csv: allow cells that span several lines."`
	DateOrder        string `placeholder:"ORDER" requires:"file csv" help:"With --csv: dmy or mdy. Needed for cells such as 01/02/2026."`
}

// csvLayout validates the CSV flags, and returns the mapping from the file's columns to commands. Without
// --csv, the file holds JSON objects, and csvLayout returns nil.
func (c *submitCommand) csvLayout(ctx context.Context, types *adminclient.Types) (*bulk.CSV, error) {
	switch {
	case !c.CSV:
		return nil, c.checkJSONFlags()
	case c.Kind == "" || c.Command == "":
		return nil, usage("--csv requires --kind and --command")
	case c.ID != "" && (c.IDColumn != "" || c.Key != ""), c.Key != "" && c.KeyColumn != "":
		return nil, usage("give --id or --id-column, and --key or --key-column; at least one of the two must come from a column")
	case !slices.Contains([]string{"", ".", ","}, c.DecimalSeparator):
		return nil, usage(`--decimal-separator %q: write "." or ","`, c.DecimalSeparator)
	case !slices.Contains([]string{"", "dmy", "mdy"}, c.DateOrder):
		return nil, usage("--date-order %q: write dmy or mdy; dates that begin with the year need no flag", c.DateOrder)
	}
	layout := &bulk.CSV{
		Kind: c.Kind, ID: c.ID, Key: c.Key, IDColumn: cmp.Or(c.IDColumn, "id"), KeyColumn: cmp.Or(c.KeyColumn, "key"),
		Multiline: c.MultilineCells, Columns: map[string]string{}, Skip: c.SkipColumn, Decimals: map[string]int{},
		DecimalSeparator: c.DecimalSeparator, DateOrder: c.DateOrder,
	}
	for _, pair := range c.Column {
		field, column, _ := strings.Cut(pair, "=")
		if field == "" || column == "" || layout.Columns[field] != "" {
			return nil, usage("--column %q: write FIELD=HEADER, once for each field", pair)
		}
		layout.Columns[field] = column
	}
	for _, pair := range c.Decimals {
		field, number, _ := strings.Cut(pair, "=")
		places, _ := strconv.Atoi(number)
		if places < 1 || places > 18 || layout.Decimals[field] != 0 {
			return nil, usage("--decimals %q: write FIELD=PLACES with 1 to 18 places, once for each field", pair)
		}
		layout.Decimals[field] = places
	}
	var err error
	if c.TimeZone != "" {
		if layout.Zone, err = zones.Load(c.TimeZone); err != nil {
			return nil, usage("--time-zone %q is not known: give a name such as UTC or Europe/Berlin", c.TimeZone)
		}
	}
	if layout.Constants, err = commandjson.Parse([]byte(cmp.Or(c.JSON.body, "{}"))); err != nil {
		return nil, usage("--data: %w", err)
	}
	var command protoreflect.MessageType
	if err := c.withFullName(ctx, func() (err error) {
		command, err = types.FindMessageByURL(c.Command)
		return err
	}); err != nil {
		return nil, err
	}
	layout.Command = command.Descriptor()
	// Accept the column of a removed field, because the rows may be retries. The check refuses other rows.
	if d := types.History().Message(c.Kind, layout.Command.FullName()); d != nil && d.Fields().Len() > layout.Command.Fields().Len() {
		layout.Command = d
	}
	return layout, nil
}
