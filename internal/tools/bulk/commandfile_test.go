package bulk

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"writ/internal/tools/adminclient"
	_ "writ/proto/writ/account/v1"
)

func lineOf(id, key string) string {
	return fmt.Sprintf(`{"kind":"account","id":%q,"key":"%s","command":{"@type":"type.googleapis.com/writ.account.v1.Deposit","amount_minor":1,"currency":"EUR"}}`, id, key)
}

// linesIn reads a file of commands, of which each line is checked by itself.
func linesIn(t *testing.T, text string) (lines []*commandLine, faults remarks) {
	t.Helper()
	path := t.TempDir() + "/commands"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	types := adminclient.NewCluster(adminclient.Config{}).Schemas(t.Context())
	f, err := openCommandFile(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.each(func(o fileObject) error {
		l, err := parseLine(types, o)
		if err != nil {
			faults.add(o.position, err.Error())
		} else {
			lines = append(lines, l)
		}
		return nil
	}); err != nil {
		faults.add(position{}, err.Error())
	}
	return lines, faults
}

// TestFormsOfFiles covers how programs and people store the same two commands.
func TestFormsOfFiles(t *testing.T) {
	t.Parallel()
	one, two := lineOf("a", "1"), lineOf("a", "2")
	spread := func(line string) string {
		return strings.ReplaceAll(strings.ReplaceAll(line, "{", "{\n  "), ",", ",\n  ")
	}
	utf16 := func(order unicode.Endianness, mark unicode.BOMPolicy, text string) string {
		text, err := unicode.UTF16(order, mark).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	var packed bytes.Buffer
	pack := gzip.NewWriter(&packed)
	if _, err := pack.Write([]byte(utf16(unicode.LittleEndian, unicode.UseBOM, one+"\n"+two))); err != nil {
		t.Fatal(err)
	}
	if err := pack.Close(); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		text  string
		lines string // where the commands stand
	}{
		"plain":                  {one + "\n" + two, "line 1, line 2"},
		"byte order mark":        {"\ufeff" + one + "\n" + two + "\n", "line 1, line 2"},
		"Windows, blank lines":   {one + "\r\n\r\n  \r\n" + two + "\r\n", "line 1, line 4"},
		"old Mac":                {one + "\r" + two + "\r", "line 1, line 2"},
		"commas behind":          {one + ",\n" + two + ",\n", "line 1, line 2"},
		"a list":                 {"[" + one + "," + two + "]", "line 1, line 1, object 2"},
		"a list, a line each":    {"[\n" + one + ",\n" + two + "\n]\n", "line 2, line 3"},
		"a list, spread":         {"[" + spread(one) + ", " + spread(two) + "]", "line 1, line 8"},
		"objects, spread":        {spread(one) + "\n" + spread(two), "line 1, line 9"},
		"two objects on a line":  {one + " " + two, "line 1, line 1, object 2"},
		"fence and comments":     {"```json\n# first\n" + one + "\n// second\n" + two + "\n```\n", "line 3, line 5"},
		"UTF-16":                 {utf16(unicode.LittleEndian, unicode.UseBOM, one+"\r\n"+two), "line 1, line 2"},
		"UTF-16, big end first":  {utf16(unicode.BigEndian, unicode.UseBOM, one+"\n"+two), "line 1, line 2"},
		"UTF-16, packed by gzip": {packed.String(), "line 1, line 2"},
	} {
		lines, faults := linesIn(t, tt.text)
		slots := make([]string, 0, len(lines))
		for i, l := range lines {
			slots = append(slots, l.String())
			if l.id != "a" || l.key != fmt.Sprint(i+1) {
				t.Errorf("%s: command %d has id %q and key %q", name, i+1, l.id, l.key)
			}
		}
		if got := strings.Join(slots, ", "); got != tt.lines || faults.all > 0 {
			t.Errorf("%s: commands in %s, want %s; faults: %v", name, got, tt.lines, faults.texts)
		}
	}
}

// TestFaultyLines covers that no line is lost, and nothing read into it, without a
// word that names the line and what to write.
func TestFaultyLines(t *testing.T) {
	t.Parallel()
	good := lineOf("a", "1")
	with := func(old, changed string) string { return strings.Replace(good, old, changed, 1) }
	amount := func(text string) string { return with(`"amount_minor":1`, `"amount_minor":`+text) }
	const whole = `"amount_minor": it is a whole number: write digits alone`
	for name, tt := range map[string]struct {
		text string
		line int
		want string
	}{
		"garbage behind":               {good + "\n" + good + " garbage", 2, "unexpected garbage after the object"},
		"key is not UTF-8":             {lineOf("a", "k\xff"), 1, "invalid UTF-8"},
		"half a character":             {lineOf("a", `k\ud800`), 1, "invalid surrogate pair"},
		"a lost letter":                {lineOf("M\ufffdller", "k"), 1, `"id" contains the replacement character`},
		"key twice":                    {with(`"key"`, `"key":"2","key"`), 1, "duplicate object member name"},
		"field of the command twice":   {with(`"amount_minor":1`, `"amount_minor":1,"amount_minor":2`), 1, "duplicate object member name"},
		"field twice, by two names":    {with(`"amount_minor":1`, `"amount_minor":1,"amountMinor":2`), 1, `only one of "amount_minor" and "amountMinor"`},
		"unknown field":                {with(`"key"`, `"keys":"2","key"`), 1, `unknown field "keys"`},
		"unknown field of the command": {with(`"amount_minor"`, `"amount"`), 1, `unknown field "amount"; its fields: amount_minor, currency, reference`},
		"key in another case":          {with(`"key"`, `"KEY"`), 1, `unknown field "KEY"`},
		"no key":                       {lineOf("a", ""), 1, `"key" is missing`},
		"no type":                      {with(`"@type":"type.googleapis.com/writ.account.v1.Deposit",`, ""), 1, `its type is missing: add "@type"`},
		"id is a number":               {with(`"id":"a"`, `"id":3088`), 1, `"id" must be text: write "3088"`},
		"receiver is a number":         {with(`"currency":"EUR"`, `"reference":3088`), 1, `"reference": it must be text: write "3088"`},
		"thousands":                    {amount(`"1.000"`), 1, whole + `, without a point, a comma or a unit, not "1.000"`},
		"decimals":                     {amount("12.00"), 1, whole},
		"decimal comma as text":        {amount(`"12,50"`), 1, whole},
		"decimal comma":                {amount("12,50"), 1, "must be a string"},
		"exponent":                     {amount("1.2E+3"), 1, whole},
		"unit":                         {amount(`"5 EUR"`), 1, whole},
		"truth":                        {amount("true"), 1, whole},
		"too large":                    {amount("9223372036854775808"), 1, "out of range"},
		"leading zero":                 {amount("007"), 1, "invalid character '0'"},
		"curly quotes":                 {strings.ReplaceAll(good, `"`, "”"), 1, "invalid character '”'"},
		"single quotes":                {strings.ReplaceAll(good, `"`, "'"), 1, `invalid character '\''`},
		"no quotes":                    {strings.ReplaceAll(good, `"`, ""), 1, "invalid character 'k'"},
		"comma at the end":             {with("}}", ",}}"), 1, "invalid character ','"},
		"no comma":                     {with(`,"key"`, ` "key"`), 1, "expecting ',' or '}'"},
		"no break space":               {with(`,"key"`, ",\u00a0\"key\""), 1, `\u00a0`},
		"backslash":                    {with(`"id":"a"`, `"id":"a\b\c"`), 1, "invalid escape sequence"},
		"tab in a text":                {with("EUR", "E\tUR"), 1, `invalid character '\t' in string`},
		"brace missing":                {good + "\n" + strings.TrimSuffix(good, "}") + "\n" + good, 2, "ends too early"},
		"quotation mark missing":       {good + "\n" + with(`"EUR"`, `"EUR`) + "\n" + good, 2, "in string"},
		"half a line":                  {good + "\n" + good[:40], 2, "a quotation mark is missing"},
		"list without end":             {"[" + good + ",\n" + good, 1, "the list that starts here is not closed"},
		"a table":                      {"kind,id,key\naccount,a,1", 1, "no JSON object begins here; a line looks like this: {"},
		"a workbook":                   {"PK\x03\x04\x14\x00 and so on", 0, "unpack it"},
		"large":                        {"\n\n" + with("EUR", strings.Repeat("x", maxObject)) + "\n" + good, 3, "at most 8 MiB"},
		"no time":                      {with(`"key"`, `"issued_at":null,"key"`), 1, `"issued_at" must be a time`},
		"zero time":                    {with(`"key"`, `"issued_at":"0001-01-01T00:00:00Z","key"`), 1, `"issued_at": 0001-01-01T00:00:00Z cannot be`},
		"time without zone":            {with(`"key"`, `"issued_at":"2026-01-05 10:00","key"`), 1, "write it as 2026-01-05T10:00:00Z"},
	} {
		_, faults := linesIn(t, tt.text)
		if len(faults.texts) == 0 || !strings.Contains(faults.texts[0], tt.want) || faults.lines[faults.texts[0]].first[0].line != tt.line {
			t.Errorf("%s: %v; want %q of line %d", name, faults.texts, tt.want, tt.line)
			continue
		}
		for _, theirs := range []string{"proto", "json:", "parsing time", "unmarshal", "Go "} {
			if strings.Contains(faults.texts[0], theirs) {
				t.Errorf("%s: it shows a library's words: %s", name, faults.texts[0])
			}
		}
	}
}

// TestKeyFilter covers that a key is found again however many come in between.
func TestKeyFilter(t *testing.T) {
	t.Parallel()
	var f keyFilter
	key := func(i int) []byte { return fmt.Appendf(nil, "order-%d", i) }
	f.n = keyFilterSize - 100 // so that it goes on in a second filter soon
	f.begin()
	for i := range 200 {
		if f.again(key(i)) {
			t.Fatalf("%s is new", key(i))
		}
	}
	for i := range 200 {
		if !f.again(key(i)) {
			t.Errorf("%s is not new", key(i))
		}
	}
}
