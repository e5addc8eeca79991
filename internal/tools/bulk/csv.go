package bulk

import (
	"bufio"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// CSV describes how the rows of a CSV file become commands. Columns are named by their headers.
type CSV struct {
	Kind    string
	Command protoreflect.MessageDescriptor
	// ID and Key, if set, are the entity id and the idempotency key of every row. If one of them is empty,
	// its value is read from the column that IDColumn or KeyColumn names.
	ID, Key             string
	IDColumn, KeyColumn string
	// Multiline allows cells that span lines.
	Multiline bool
	// Columns maps a command's field, such as "address.city", to the header of the column that sets it. A
	// column that is not mapped here must be named after a field, or be listed in Skip.
	Columns map[string]string
	Skip    []string
	// Constants holds field values that are set in every row's command, as a JSON object. It may be nil.
	Constants *commandjson.Value
	// Decimals maps an integer field to the number of decimal places of its cells. With 2, "15.00" means 1500.
	Decimals map[string]int
	// Zone, if not nil, is the time zone of the times that have none.
	Zone *time.Location
	// DecimalSeparator is "." or ",", and DateOrder is "dmy" or "mdy". If one is empty, a cell that depends on it is
	// refused.
	DecimalSeparator, DateOrder string
}

// csvLayout holds the settings for reading a CSV file, and the state that is kept when the file is read more
// than once.
type csvLayout struct {
	CSV
	log io.Writer
}

// csvReader converts each row of a CSV file to a JSON object that describes one command, in the same form as
// in a JSON input file.
type csvReader struct {
	*csvLayout
	rows       *csv.Reader
	limit      *rowLimit
	header     []string
	names      []string // the header's names, as bareName returns them
	headerLine int
	id, key    int // the columns of the entity id and the idempotency key; -1 if all rows share one value
	fields     []csvField
	numbered   int // how many rows have had their own number as their key, or -1 after one that has not
	firstKey   int // the number of the first row
}

// csvField maps a CSV column to the command field that it sets. Its path leads through any nested messages
// and ends with that field.
type csvField struct {
	column int
	path   []protoreflect.FieldDescriptor
	// decimals is the value from CSV.Decimals, or 0.
	decimals int
	sums     runningSums
}

// maxColumns is the number of columns that a spreadsheet has.
const maxColumns = 16_384

// sameName reports whether two names are equal apart from case, spaces, underscores, hyphens and byte order
// marks.
func sameName(a, b string) bool { return bareName(a) == bareName(b) }

func bareName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || strings.ContainsRune("_-\ufeff", r) {
			return -1
		}
		return unicode.ToLower(unicode.ToUpper(r))
	}, name)
}

func newRowReader(r io.Reader, delimiter rune) *csv.Reader {
	rows := csv.NewReader(r)
	rows.Comma, rows.FieldsPerRecord, rows.TrimLeadingSpace = delimiter, -1, delimiter != '\t'
	return rows
}

// open reads a CSV file's header, and returns a reader for its rows. The header is the first row, after the line "sep="
// that Excel may write. The delimiter is the one with which it has the id column, or the key column if one id was given for all rows.
func (l *csvLayout) open(text *bufio.Reader) (*csvReader, error) {
	r := &csvReader{csvLayout: l, limit: &rowLimit{in: &newlines{in: &joinedFiles{in: text}}}}
	wanted, flag := l.IDColumn, "--id-column"
	if l.ID != "" {
		wanted, flag = l.KeyColumn, "--key-column"
	}
	in := bufio.NewReader(r.limit)
	var header string
	for header == "" || strings.Count(header, `"`)%2 == 1 { // a quoted name may span lines
		line, err := in.ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		r.headerLine++
		if header != "" || strings.TrimSpace(line) != "" && !strings.HasPrefix(line, "sep=") {
			header += line
		}
		if err != nil {
			break
		}
	}
	for _, delimiter := range ",;\t|" {
		if r.parseHeader(header, delimiter, wanted) {
			r.rows, r.limit.delimiter = newRowReader(in, delimiter), byte(delimiter)
			return r, r.mapColumns()
		}
	}
	return nil, headerError("its first row, %.200q, has no column %q: remove any lines above the header, name the column with %s, "+
		`and separate columns with ",", ";", "|" or tabs`, strings.TrimSpace(header), wanted, flag)
}

// parseHeader sets r.header, and reports whether the text is one row that has the wanted column.
func (r *csvReader) parseHeader(text string, delimiter rune, wanted string) bool {
	if strings.Count(text, string(delimiter)) >= maxColumns {
		return false
	}
	rows := newRowReader(strings.NewReader(text), delimiter)
	var err error
	r.header, err = rows.Read()
	return err == nil && rows.InputOffset() == int64(len(text)) &&
		slices.ContainsFunc(r.header, func(name string) bool { return sameName(name, wanted) })
}

func headerError(format string, args ...any) error {
	return &exitcode.RefusedError{Err: fmt.Errorf("the CSV file: "+format, args...)}
}

// mapColumns assigns each column of the header to the id, the key or a field. A column that matches none of
// them is an error, because its name may be misspelled.
func (r *csvReader) mapColumns() error {
	used, missing := make([]bool, len(r.header)), error(nil)
	for i, name := range r.header {
		r.header[i] = strings.TrimSpace(name)
		r.names = append(r.names, bareName(name))
	}
	find := func(name, flag string) int {
		is := func(column string) bool { return sameName(column, name) }
		at := slices.IndexFunc(r.header, is)
		switch {
		case at < 0:
			missing = cmp.Or(missing, headerError("it has no column %q (see %s); its columns are %q", name, flag, r.header))
		case slices.ContainsFunc(r.header[at+1:], is):
			missing = cmp.Or(missing, headerError("it has more than one column %q: rename one", name))
		default:
			used[at] = true
		}
		return at
	}
	r.id, r.key = -1, -1
	if r.ID == "" {
		r.id = find(r.IDColumn, "--id-column")
	}
	if r.Key == "" {
		r.key = find(r.KeyColumn, "--key-column")
	}
	for _, name := range slices.Sorted(maps.Keys(r.Columns)) {
		path := fieldPath(r.Command, name)
		if path == nil {
			return headerError("--column %s=%s: %s has no such field", name, r.Columns[name], r.Command.FullName())
		}
		r.fields = append(r.fields, csvField{column: find(r.Columns[name], "--column"), path: path})
	}
	if missing != nil {
		return missing
	}
	for i, name := range r.header {
		if name == "" || slices.ContainsFunc(r.Skip, func(skip string) bool { return sameName(skip, name) }) {
			continue
		}
		path := fieldPath(r.Command, name)
		mapped := slices.ContainsFunc(r.fields, func(f csvField) bool { return slices.Equal(f.path, path) })
		switch {
		case path != nil && (!used[i] || (i == r.id || i == r.key) && !mapped):
			r.fields = append(r.fields, csvField{column: i, path: path})
		case !used[i]:
			return headerError("its column %q is no field of %s: add --column FIELD=%s, or --skip-column=%[3]s",
				name, r.Command.FullName(), adminclient.ShellWord(name))
		}
	}
	return cmp.Or(r.checkOverlaps(), r.mapDecimals())
}

// mapDecimals gives the fields their numbers of decimal places.
func (r *csvReader) mapDecimals() error {
	for _, name := range slices.Sorted(maps.Keys(r.Decimals)) {
		path := fieldPath(r.Command, name)
		at := slices.IndexFunc(r.fields, func(f csvField) bool { return slices.Equal(f.path, path) })
		if at < 0 || !isInteger(path[len(path)-1]) {
			return headerError("--decimals %s: no column sets an integer field of that name", name)
		}
		r.fields[at].decimals = r.Decimals[name]
	}
	return nil
}

// checkOverlaps returns an error if two columns, or a column and --data, set the same field of the command.
func (r *csvReader) checkOverlaps() error {
	for i, f := range r.fields {
		for _, other := range r.fields[:i] {
			if n := min(len(f.path), len(other.path)); slices.Equal(f.path[:n], other.path[:n]) {
				return headerError("its columns %q and %q both set the field %s: add --skip-column for one, or rename it",
					r.header[other.column], r.header[f.column], f.path[n-1].TextName())
			}
		}
		if top := f.path[0]; r.Constants != nil && (r.Constants.Get(top.TextName()) != nil || r.Constants.Get(top.JSONName()) != nil) {
			return headerError("its column %q and --data both set the field %s", r.header[f.column], top.TextName())
		}
	}
	return nil
}

// fieldPath resolves a name such as "address.city". It returns nil if there is no such field.
func fieldPath(message protoreflect.MessageDescriptor, name string) (path []protoreflect.FieldDescriptor) {
	for part := range strings.SplitSeq(name, ".") {
		if message == nil {
			return nil
		}
		field := commandjson.Field(message, part)
		for i := 0; field == nil && i < message.Fields().Len(); i++ {
			if other := message.Fields().Get(i); sameName(other.TextName(), part) {
				field = other
			}
		}
		if field == nil {
			return nil
		}
		path, message = append(path, field), field.Message()
		if field.Cardinality() == protoreflect.Repeated {
			message = nil
		}
	}
	return path
}

// next returns the next row as an object, and io.EOF at the end. It skips blank rows and repetitions
// of the header.
func (r *csvReader) next() (fileObject, error) {
	for {
		r.limit.bytes, r.limit.delimiters = 0, 0
		cells, err := r.rows.Read()
		if r.limit.exceeded != nil {
			return fileObject{}, r.limit.exceeded
		}
		if malformed, ok := errors.AsType[*csv.ParseError](err); ok {
			why := errors.New(`a quotation mark is misplaced or not closed: enclose the cell in them, and write each one inside it as ""`)
			return fileObject{line: r.headerLine + malformed.StartLine, err: why}, nil
		}
		if err != nil {
			return fileObject{}, err
		}
		spansLines := slices.ContainsFunc(cells, func(cell string) bool { return strings.Contains(cell, "\n") })
		for i, cell := range cells {
			cells[i] = strings.TrimSpace(cell)
		}
		if strings.Join(cells, "") == "" || slices.Equal(cells, r.header) {
			continue
		}
		line, _ := r.rows.FieldPos(0)
		o := fileObject{line: r.headerLine + line}
		if slices.EqualFunc(cells, r.names, func(cell, name string) bool { return bareName(cell) == name }) {
			if len(cells) > 1 {
				continue
			}
			// A single cell may as well be data, such as the country ID under the header id.
			return o, headerError("line %d, %.40q, may be a second header: delete it if it is one, and otherwise rename the column", o.line, cells[0])
		}
		if r.isHeader(cells) { // it ends the reading, because the later rows would be misread
			return o, headerError("line %d is a second header, with other columns or another order than the first: send each part as a file of its own", o.line)
		}
		o.text, o.err = r.object(cells)
		if spansLines && !r.Multiline {
			o.err = errors.New("a cell spans several lines, so misplaced quotation marks may hide rows: correct them, or give --multiline-cells")
		}
		if o.err == nil {
			o.warnings = r.warnings(cells)
		}
		return o, nil
	}
}

// isHeader reports whether a row is a header: it has the names of the columns that identify a command, and at least
// half of its cells are names of columns. A row of data may well have one such cell.
func (r *csvReader) isHeader(cells []string) bool {
	names := make([]string, len(cells))
	for i, cell := range cells {
		names[i] = bareName(cell)
	}
	for _, column := range []int{r.id, r.key} {
		if column >= 0 && !slices.Contains(names, r.names[column]) {
			return false
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	slices.Sort(names)
	known := 0
	for _, name := range r.names {
		if _, found := slices.BinarySearch(names, name); found {
			known++
		}
	}
	return known == len(names) || known > 1 && 2*known >= len(names)
}

// object converts one row.
func (r *csvReader) object(cells []string) ([]byte, error) {
	if len(cells) != len(r.header) {
		return nil, fmt.Errorf("it has %d cells, but the header has %d: enclose a cell that contains %q in quotation marks", len(cells), len(r.header), r.rows.Comma)
	}
	for i, cell := range cells {
		if r.header[i] == "" && cell != "" && !slices.Contains(r.Skip, "") {
			return nil, fmt.Errorf(`column %d has a value but no header: name it, or add --skip-column ""`, i+1)
		}
	}
	id, noID := r.name(cells, r.id, r.ID)
	key, noKey := r.name(cells, r.key, r.Key)
	if err := cmp.Or(noID, noKey); err != nil {
		return nil, err
	}
	if r.key < 0 && slices.ContainsFunc([]string{"total", "totals", "grand total", "sum"}, func(name string) bool { return sameName(name, id) }) {
		return nil, fmt.Errorf("the row %q looks like a total: delete it", id)
	}
	command := &jsonTree{}
	command.member("@type").value = jsonText(string(r.Command.FullName()))
	for i := 0; r.Constants != nil && i < len(r.Constants.Names); i++ {
		command.member(r.Constants.Names[i]).value = r.Constants.Members[i].Raw
	}
	for _, f := range r.fields {
		if cells[f.column] == "" && !f.takesEmptyText() {
			continue
		}
		at := command
		for _, field := range f.path {
			at = at.member(field.TextName())
		}
		var err error
		if at.value, err = r.cellJSON(cells[f.column], f); err != nil {
			return nil, fmt.Errorf("column %q: %w", r.header[f.column], err)
		}
	}
	return json.Marshal(struct {
		Kind    string    `json:"kind"`
		ID      string    `json:"id"`
		Key     string    `json:"key"`
		Command *jsonTree `json:"command"`
	}{r.Kind, id, key, command})
}

// takesEmptyText reports whether an empty cell stands for an empty text, because its field cannot be left out.
func (f csvField) takesEmptyText() bool {
	last := f.path[len(f.path)-1]
	mayBeOmitted := func(field protoreflect.FieldDescriptor) bool { return !fieldtype.MustBeGiven(field) }
	return last.Kind() == protoreflect.StringKind && !fieldtype.Of(last).IsText() && !slices.ContainsFunc(f.path, mayBeOmitted)
}

// name returns a row's id or key.
func (r *csvReader) name(cells []string, column int, forAllRows string) (string, error) {
	if column < 0 {
		return forAllRows, nil
	}
	text, err := cellText(cells[column])
	if err == nil && text == "" {
		err = errors.New("it is empty")
	}
	if err != nil {
		return "", fmt.Errorf("column %q: %w", r.header[column], err)
	}
	return text, nil
}

// rowLimit fails once too much has been read for one row. It also counts delimiters, because an empty cell
// takes one byte in the file, but many in memory.
type rowLimit struct {
	in                io.Reader
	delimiter         byte
	bytes, delimiters int
	quoted            bool // whether the text that was read ends within quotation marks
	exceeded          error
}

func (l *rowLimit) Read(p []byte) (int, error) {
	switch {
	case l.bytes >= maxObject:
		l.exceeded = fmt.Errorf("a row is longer than %d MiB: is a quotation mark not closed?", maxObject>>20)
	case l.delimiters > maxValues:
		l.exceeded = fmt.Errorf("a row contains %q more than %d times", l.delimiter, maxValues)
	}
	if l.exceeded != nil {
		return 0, l.exceeded
	}
	n, err := l.in.Read(p)
	l.bytes += n
	for _, b := range p[:n] {
		if b == '"' {
			l.quoted = !l.quoted
		} else if b == l.delimiter && !l.quoted {
			l.delimiters++
		}
	}
	return n, err
}

// joinedFiles drops the byte order mark at the start of a line, which remains where two files were joined. It would
// hide a quotation mark from encoding/csv.
type joinedFiles struct {
	in   *bufio.Reader
	last byte
}

func (j *joinedFiles) Read(p []byte) (n int, err error) {
	for ; n < len(p) && (n == 0 || j.in.Buffered() > 0); n++ {
		if j.last == '\n' || j.last == '\r' {
			if mark, _ := j.in.Peek(len("\ufeff")); string(mark) == "\ufeff" {
				_, _ = j.in.Discard(len(mark)) // they are buffered
			}
		}
		if j.last, err = j.in.ReadByte(); err != nil {
			break
		}
		p[n] = j.last
	}
	return n, err
}

// newlines converts the line endings CRLF and CR to LF, because encoding/csv does not know CR.
type newlines struct {
	in      io.Reader
	afterCR bool
}

func (l *newlines) Read(p []byte) (kept int, err error) {
	n, err := l.in.Read(p)
	for _, b := range p[:n] {
		skip := b == '\n' && l.afterCR
		l.afterCR = b == '\r'
		if l.afterCR {
			b = '\n'
		}
		if !skip {
			p[kept] = b
			kept++
		}
	}
	return kept, err
}
