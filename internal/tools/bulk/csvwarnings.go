package bulk

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
)

// rewritten matches the cells that a spreadsheet reads as something other than text, and may save differently.
var rewritten = regexp.MustCompile(`(?i)^(` + strings.Join([]string{
	`-?0\d+`, `\+[\d ]+`, `-?\d{12,}`, `\(\d+\)`, // integers
	`[-+]?[\d.,]*[.,]\d+`, `[-+]?[\d.,]+(e[-+]?\d+| ?%|\.)`, `\d+ \d+/\d+`, // other numbers
	`-?\p{Sc} ?[\d.,]+`, `-?[\d.,]+ ?\p{Sc}`, // amounts
	`\d{1,4}[-/.]\d{1,4}([-/.]\d{1,4})?([ T]\d\d?:[\d:.]+( ?[ap]m)?)?`, `\d\d?:[\d:.]+( ?[ap]m)?`, // dates and times
	`(\d{1,4}[-/. ]?)?` + monthName + `[-/. ]?\d{1,4}(,? \d{4})?`, `\d{1,4}[-/. ]?` + monthName,
	`true|false|=[^"].*`,
}, "|") + `)$`)

const monthName = `(jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sep(t|tember)?|oct(ober)?|nov(ember)?|dec(ember)?)`

// warnings says what may be unintended in a valid row, or would make it unsafe to edit the file and send it
// again. It must be called for the rows in their order.
func (r *csvReader) warnings(cells []string) (all []string) {
	for _, column := range []int{r.id, r.key} {
		if column >= 0 && rewritten.MatchString(cells[column]) {
			all = append(all, fmt.Sprintf("a spreadsheet may rewrite the value in column %q as a number or date, and the row would then be executed again: "+
				"edit this file only with a text editor, or open the column as text", r.header[column]))
		}
	}
	if r.key >= 0 && r.numbersRows(cells[r.key]) {
		all = append(all, fmt.Sprintf("column %q numbers the rows: if they are sorted or numbered again, they would be executed again", r.header[r.key]))
	}
	for i := range r.fields {
		f := &r.fields[i]
		field := f.path[len(f.path)-1]
		decimal := fieldtype.Of(field).GetType() == schemav1.Type_DECIMAL
		if (!isInteger(field) && !decimal) || f.column == r.id || f.column == r.key {
			continue
		}
		value, _ := r.cellJSON(cells[f.column], *f) // an empty cell counts as 0
		amount, _ := strconv.ParseInt(strings.Trim(string(value), `"`), 10, 64)
		if decimal {
			number, _ := strconv.ParseFloat(strings.Trim(string(value), `"`), 64)
			amount = int64(math.Round(number * 1e4))
		}
		if f.sums.isTotal(amount) {
			all = append(all, fmt.Sprintf("column %q is the sum of the rows above: if this row is a total, delete it", r.header[f.column]))
		}
	}
	return all
}

// numbersRows takes the next key. It returns true once, if the first three keys count up from 0, from 1, or from
// the number of their line.
func (r *csvReader) numbersRows(key string) bool {
	n, err := strconv.Atoi(key)
	if r.numbered == 0 {
		r.firstKey = n
	}
	if err != nil || r.numbered < 0 || n != r.firstKey+r.numbered || r.firstKey > r.headerLine+1 {
		r.numbered = -1
		return false
	}
	r.numbered++
	return r.numbered == 3
}

// runningSums recognizes the totals and subtotals of a column by their amounts, whatever their rows are called.
type runningSums struct {
	all, group int64
	rows       int // since the last total
}

// isTotal takes the next amount, and reports whether it is the sum of the earlier ones, or of those since the
// last total.
func (s *runningSums) isTotal(amount int64) bool {
	if amount != 0 && (s.rows > 1 && amount == s.group || s.all != s.group && amount == s.all) {
		s.group, s.rows = 0, 0
		return true
	}
	if amount != 0 {
		s.all, s.group, s.rows = s.all+amount, s.group+amount, s.rows+1
	}
	return false
}
