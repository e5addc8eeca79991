package bulk

import (
	"encoding/csv"
	"math/big"
	"strings"
	"testing"

	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
)

func TestLocalSpellings(t *testing.T) {
	t.Parallel()
	const decimal, date = schemav1.Type_DECIMAL, schemav1.Type_DATE
	for _, tt := range []struct {
		of          schemav1.Type
		delimiter   rune
		flag, cells string
		want        string // empty if the cell is refused, or "=" if it keeps its spelling
	}{
		{decimal, ';', "", "1234,50|1.234,50|1,234.50|1 234,50|1\u202f234,50|1'234.50|+1234,50", "1234.50"},
		{decimal, ';', "", "1.234.567|1,234,567|12,34,567", "1234567"},
		{decimal, ';', "", "1.250|-1,250|+1.250|1,2,3|12.34,5|5 €|(5)|1 2|NaN", ""},
		{decimal, ';', "", "12.50|0.125|1234.567|+5|007|1e3", "="},
		{decimal, ',', "", "1.250|+1.250", "="},
		{decimal, ',', "", "1,250|12,50", ""},
		{decimal, ',', ",", "1.250", "1250"},
		{decimal, ';', ",", "−1,250", "-1.250"},
		{decimal, ';', ",", "12.50|0.125", ""},
		{decimal, ';', ".", "1,250", "1250"},
		{decimal, ';', ".", "12,50", ""},
		{date, ';', "", "13.1.2026|01/13/2026|2026/1/13|13-Jan-2026|January 13, 2026|2026-01-13 00:00:00|1/13/2026 12:00 AM", "2026-01-13"},
		{date, ';', "", "01/02/2026|13/01/26|31.02.2026|46035|2026-01-13 10:00", ""},
		{date, ';', "dmy", "01/02/2026|2026-02-01", "2026-02-01"},
		{date, ';', "mdy", "01/02/2026", "2026-01-02"},
		{date, ';', "mdy", "13/01/2026", ""},
	} {
		r := &csvReader{csvLayout: &csvLayout{DecimalSeparator: tt.flag, DateOrder: tt.flag}, rows: &csv.Reader{Comma: tt.delimiter}}
		declared := fieldtype.Type{Field: &schemav1.Field{Type: tt.of}}
		for cell := range strings.SplitSeq(tt.cells, "|") {
			got, err := r.typedText(cell, declared)
			if err == nil {
				_, err = declared.Read(got)
			}
			if (err != nil) != (tt.want == "") || (err == nil && got != strings.Replace(tt.want, "=", cell, 1)) {
				t.Errorf("%q with %q and %q gives %q (%v), want %q", cell, tt.delimiter, tt.flag, got, err, tt.want)
			}
		}
	}
}

// FuzzLocalNumber checks that a number that needs no flag has the same value under either flag that accepts it.
func FuzzLocalNumber(f *testing.F) {
	f.Add("1.234,5")
	f.Add("-1 250")
	f.Fuzz(func(t *testing.T, cell string) {
		read := func(separator string) string {
			r := &csvReader{csvLayout: &csvLayout{DecimalSeparator: separator}, rows: &csv.Reader{Comma: ';'}}
			number, _ := r.number(cell)
			return number
		}
		number := read("")
		mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
		_, valid := new(big.Rat).SetString(mantissa)
		for _, other := range []string{read("."), read(",")} {
			if number != "" && (!valid || (other != "" && other != number)) {
				t.Errorf("%q reads as %q, and with a flag as %q", cell, number, other)
			}
		}
	})
}
