package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/schema"
	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
)

// maxName is the length in bytes at which PostgreSQL truncates a name.
const maxName = 63

// sqlType is a column's type, as PostgreSQL's format_type prints it.
type sqlType string

const (
	typeText      sqlType = "text"
	typeBoolean   sqlType = "boolean"
	typeBigint    sqlType = "bigint"
	typeNumeric   sqlType = "numeric"
	typeDouble    sqlType = "double precision"
	typeBytea     sqlType = "bytea"
	typeDate      sqlType = "date"
	typeUUID      sqlType = "uuid"
	typeTimestamp sqlType = "timestamp with time zone"
	typeInterval  sqlType = "interval"
	typeJSON      sqlType = "jsonb"
)

// column is a column that the mirror has created for a field. A column is never dropped, because users' views,
// indexes and grants may refer to it.
type column struct {
	Name   string                   `json:"name"`
	Type   sqlType                  `json:"type"`
	Field  string                   `json:"field"`
	Number protoreflect.FieldNumber `json:"number"`
	// Removed is set if the state no longer has the field. The column is then NULL.
	Removed bool `json:"removed,omitempty"`
	// Former is set if the field has a new column of another type. This one gets the values that fit it.
	Former bool `json:"former,omitempty"`
}

// layout is the columns of a table, and the message to which their numbers belong.
type layout struct {
	Message protoreflect.FullName `json:"message"`
	Columns []column              `json:"columns"`
}

// wholeField is the only field of a state whose JSON form is not an object of its fields.
const wholeField = "value"

func isWellKnown(m protoreflect.MessageDescriptor) bool {
	return m.FullName().Parent() == "google.protobuf"
}

// columnsOf returns a column without a name for each field of a state.
func columnsOf(state protoreflect.MessageDescriptor) (columns []column) {
	if isWellKnown(state) {
		return []column{{Type: typeJSON, Field: wholeField, Number: 1}}
	}
	for i := range state.Fields().Len() {
		if f := state.Fields().Get(i); !schema.IsRemoved(f) {
			columns = append(columns, column{Type: typeOf(f), Field: string(f.Name()), Number: f.Number()})
		}
	}
	return columns
}

func typeOf(f protoreflect.FieldDescriptor) sqlType {
	if f.Cardinality() == protoreflect.Repeated || fieldtype.Of(f).IsJSON() {
		return typeJSON
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		declared := map[schemav1.Type]sqlType{schemav1.Type_DECIMAL: typeNumeric, schemav1.Type_DATE: typeDate, schemav1.Type_UUID: typeUUID}
		return cmp.Or(declared[fieldtype.Of(f).GetType()], typeText)
	case protoreflect.MessageKind, protoreflect.GroupKind:
		times := map[protoreflect.FullName]sqlType{"google.protobuf.Timestamp": typeTimestamp, "google.protobuf.Duration": typeInterval}
		return cmp.Or(times[f.Message().FullName()], typeJSON)
	case protoreflect.EnumKind:
		return typeText
	case protoreflect.BoolKind:
		return typeBoolean
	case protoreflect.BytesKind:
		return typeBytea
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return typeDouble
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return typeNumeric
	}
	return typeBigint
}

// shorten fits a name into PostgreSQL's limit, and keeps different names apart.
func shorten(name string) string {
	if len(name) <= maxName {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s_%x", strings.ToValidUTF8(name[:maxName-9], ""), sum[:4])
}

func quote(parts ...string) string { return pgx.Identifier(parts).Sanitize() }

// literal quotes a text for the statements that take no parameters.
func literal(text string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(text) + "'"
}

// alteration changes the columns of a table in a transaction.
type alteration struct {
	tx       pgx.Tx
	table    string
	existing shape
	log      *slog.Logger
}

// match returns the existing columns of a layout. Each is either Removed, or a Former column of one of the fields.
func (a alteration) match(old layout, state protoreflect.MessageDescriptor) (columns []column) {
	types := a.existing.types()
	for _, c := range old.Columns {
		if types[c.Name] == "" { // the user has dropped or renamed it
			continue
		}
		c.Type, c.Removed = types[c.Name], true
		if old.Message != state.FullName() {
			c.Number = 0
		}
		columns = append(columns, c)
	}
	wanted := columnsOf(state)
	// A field keeps its columns if it keeps its number, or else its name.
	for _, same := range []func(c, field column) bool{
		func(c, field column) bool { return c.Number == field.Number },
		func(c, field column) bool { return c.Field == field.Field },
	} {
		for _, field := range wanted {
			for i, c := range columns {
				if c.Removed && same(c, field) {
					columns[i] = column{Name: c.Name, Type: c.Type, Field: field.Field, Number: field.Number, Former: true}
				}
			}
		}
	}
	return columns
}

// without returns the layout for a state if the table cannot be altered. New fields have no column in it.
func (a alteration) without(old layout, state protoreflect.MessageDescriptor) layout {
	columns, wanted := a.match(old, state), columnsOf(state)
	for i, c := range columns {
		columns[i].Former = !slices.ContainsFunc(wanted, func(field column) bool { return field.Number == c.Number && field.Type == c.Type })
	}
	return layout{state.FullName(), columns}
}

// apply gives the table a column for each field of a state, and returns the new layout.
func (a alteration) apply(ctx context.Context, old layout, state protoreflect.MessageDescriptor) (layout, error) {
	taken := map[string]bool{"tableoid": true, "xmin": true, "cmin": true, "xmax": true, "cmax": true, "ctid": true}
	for _, existing := range a.existing.Columns {
		taken[existing.Name] = true
	}
	columns := a.match(old, state)
	for _, c := range columns {
		delete(taken, c.Name)
	}
	for _, field := range columnsOf(state) {
		own := func(c column) bool { return !c.Removed && c.Number == field.Number }
		at := slices.IndexFunc(columns, func(c column) bool { return own(c) && c.Type == field.Type })
		if first := slices.IndexFunc(columns, own); at < 0 && first >= 0 {
			converted, err := a.convert(ctx, columns[first].Name, field.Type)
			if err != nil {
				return layout{}, err
			}
			if converted {
				at = first
			}
		}
		if at < 0 {
			columns = append(columns, field)
		} else {
			columns[at].Type, columns[at].Former = field.Type, false
		}
	}
	if err := a.allowNull(ctx, columns); err != nil {
		return layout{}, err
	}
	return layout{state.FullName(), columns}, a.name(ctx, columns, chooseNames(columns, taken))
}

// allowNull removes NOT NULL from the columns that have lost their field, because it would refuse every row.
func (a alteration) allowNull(ctx context.Context, columns []column) error {
	for _, existing := range a.existing.Columns {
		retired := func(c column) bool { return c.Name == existing.Name && (c.Removed || c.Former) }
		if !existing.NotNull || !slices.ContainsFunc(columns, retired) {
			continue
		}
		if _, err := a.tx.Exec(ctx, fmt.Sprintf("ALTER TABLE %s ALTER %s DROP NOT NULL", a.table, quote(existing.Name))); err != nil {
			return err
		}
		a.log.Warn("a column now allows NULL, because a deploy has removed or replaced its field", slog.String("column", existing.Name))
	}
	return nil
}

// convert changes a column's type, unless a view, an index or a stored value prevents that.
func (a alteration) convert(ctx context.Context, name string, to sqlType) (converted bool, err error) {
	err = savepoint(ctx, a.tx, func() error {
		_, err := a.tx.Exec(ctx, fmt.Sprintf("ALTER TABLE %s ALTER %s TYPE %s USING %[2]s::text::%[3]s", a.table, quote(name), to))
		return err
	})
	if isRefusal(err) || hasCode(err, "0A", "42") {
		return false, nil
	}
	return err == nil, err
}

// chooseNames returns the name that each column should have. Current fields come first, and get the prefix
// "state_" if their own name is taken. Other columns get the suffix "_old" if theirs is.
func chooseNames(columns []column, taken map[string]bool) []string {
	names := make([]string, len(columns))
	assign := func(i int, name string) {
		name = shorten(name)
		if names[i] == "" && !taken[name] {
			names[i], taken[name] = name, true
		}
	}
	for prefix, left := "", true; left; prefix += "state_" {
		left = false
		for i, c := range columns {
			if !c.Removed && !c.Former {
				assign(i, prefix+c.Field)
				left = left || names[i] == ""
			}
		}
	}
	for i, c := range columns {
		for name := c.Name; names[i] == ""; name += "_old" {
			assign(i, name)
		}
	}
	return names
}

// name renames the columns, and adds those that have no name yet. It renames in two steps, because fields can
// exchange their names.
func (a alteration) name(ctx context.Context, columns []column, names []string) error {
	var first, second []string
	for i, c := range columns {
		switch aside := quote(fmt.Sprint("writ renames ", i)); c.Name {
		case names[i]:
		case "":
			second = append(second, fmt.Sprintf("ADD %s %s", quote(names[i]), c.Type))
		default:
			first = append(first, fmt.Sprintf("RENAME %s TO %s", quote(c.Name), aside))
			second = append(second, fmt.Sprintf("RENAME %s TO %s", aside, quote(names[i])))
		}
		columns[i].Name = names[i]
	}
	for _, change := range append(first, second...) {
		if _, err := a.tx.Exec(ctx, "ALTER TABLE "+a.table+" "+change); err != nil {
			return err
		}
	}
	return nil
}
