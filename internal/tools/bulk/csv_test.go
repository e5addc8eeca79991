package bulk

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/commandjson"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
	writv1 "writ/proto/writ/v1"
)

func layoutFor(command proto.Message) CSV {
	return CSV{Kind: "k", Command: command.ProtoReflect().Descriptor(), IDColumn: "id", KeyColumn: "key"}
}

// readCSV returns "LINE ID KEY COMMAND" for each row, or its error.
func readCSV(tb testing.TB, layout CSV, text string) string {
	tb.Helper()
	types := adminclient.NewCluster(adminclient.Config{}).Schemas(tb.Context())
	r, err := (&csvLayout{CSV: layout, log: io.Discard}).open(bufio.NewReader(strings.NewReader(text)))
	var rows []string
	for err == nil {
		var o fileObject
		if o, err = r.next(); err != nil {
			break
		}
		l, wrong := parseLine(types, o)
		if wrong != nil {
			rows = append(rows, fmt.Sprint(o.line, " ", wrong))
			continue
		}
		command, _ := l.command.UnmarshalNew()
		rows = append(rows, strings.Join(strings.Fields(fmt.Sprint(l.line, " ", l.id, " ", l.key, " ", command, " ", strings.Join(o.warnings, "; "))), " "))
	}
	if !errors.Is(err, io.EOF) {
		rows = append(rows, err.Error())
	}
	return strings.Join(rows, "|")
}

func TestCellsSpanLinesOnlyIfAllowed(t *testing.T) {
	t.Parallel()
	layout := layoutFor(&accountv1.Deposit{})
	layout.Multiline = true
	const want = `2 007 k reference:"two\nlines"|4 b k`
	if got := readCSV(t, layout, "id,key,reference\n\"=\"\"007\"\"\",k,\"two\nlines\"\nb,k,"); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestCSVAsSpreadsheetsSaveIt(t *testing.T) {
	t.Parallel()
	const row = ` ann k1 amount_minor:500 reference:"a, b"`
	for text, want := range map[string]string{
		"id,key,amount_minor,reference\nann,k1,500,\"a, b\"":                                         "2" + row,
		"sep=;\r\nID;Key;Amount Minor;Reference;\r\n;;;;\r\nann;k1;500;a, b;\r\n":                    "4" + row,
		"\r\rreference\tamountMinor\tkey\tid\ra, b\t 500 \tk1\tann\u00a0\r":                          "4" + row,
		"id, key, amount_minor, reference\nid, key, amount_minor, reference\nann, k1, 500, \"a, b\"": "3" + row,
		"id,key,reference\n\"=\"\"007\"\"\",k,\"two\nlines\"\nb,k,":                                  "2 a cell spans several lines",
		"\nid,key,\"amount\nminor\",reference\nann,k1,500,\"a, b\"":                                  "4" + row,
		"id,key,amount_minor\na,k,2\nb,k,3\nSumme,k,5":                                               `2 a k amount_minor:2|3 b k amount_minor:3|4 Summe k amount_minor:5 column "amount_minor" is the sum`,
		"id,key\na,1\nb,2\nc,3": `2 a 1|3 b 2|4 c 3 column "key" numbers the rows`,

		"id,key,amount_minor,reference\nann,k1,1,500,":              "2 it has 5 cells, but the header has 4",
		"id,key,amount_minor\nann,k1,\"1,500\"":                     "--decimal-separator",
		"id;key;amount_minor\nann;k1;1.500.000":                     "amount_minor:1500000",
		"id,key,amount_minor\nann,k1,5.00":                          "whole number",
		"id,key\n1.23457E+15,k":                                     "a spreadsheet has rounded",
		"id,key,reference\na,k,#N/A":                                "an error of the spreadsheet",
		"id,key\nJos\xe9,k":                                         "CSV UTF-8",
		"id,key\na,":                                                `column "key": it is empty`,
		"id,key,\na,k,x":                                            "column 3 has a value but no header",
		"id,key\na,k\n\"b,k\nc,k":                                   "3 a quotation mark",
		"id,key,amount\n":                                           "--column FIELD=amount,",
		"id,key,Key\n":                                              "more than one column",
		"id,key,currency,Currency\n":                                "both set the field currency",
		"id,amount_minor\n":                                         `no column "key"`,
		"id,key\n" + strings.Repeat(",", 2*maxValues):               "a row contains ',' more than",
		"id,key,reference\na,k," + strings.Repeat("[", 2*maxValues): `2 a k reference:"[[[`,
		"ann,k1,500\n":                                              `its first row, "ann,k1,500", has no column "id"`,
		"Wages\nid,key\n":                                           "remove any lines above the header",
	} {
		if got := readCSV(t, layoutFor(&accountv1.Deposit{}), text); !strings.Contains(got, want) {
			t.Errorf("%.200q gives %s, want %s", text, got, want)
		}
	}
}

func TestCommasInACellCountForNothing(t *testing.T) {
	t.Parallel()
	text := "id,key,reference\na,k,\"" + strings.Repeat("1,", 2*maxValues) + `"`
	if got := readCSV(t, layoutFor(&accountv1.Deposit{}), text); !strings.HasPrefix(got, `2 a k reference:"1,1,`) {
		t.Errorf("got %.200s", got)
	}
}

func TestSecondHeadersAreNeverCommands(t *testing.T) {
	t.Parallel()
	const first, skipped, refused = `2 a k currency:"EUR" reference:"r"|`, `4 b k currency:"USD"`, "the CSV file: line 3 is a second header"
	for header, want := range map[string]string{
		"ID,Key,Currency,Reference":                       skipped,
		"\ufeffid,key,currency,reference":                 skipped,
		"\ufeff\"id\",\"key\",\"currency\",\"reference\"": skipped,
		"id,key,reference,currency":                       refused,
		"KEY,ID,currency,reference":                       refused,
		"id,key,currency,note":                            refused,
		"id,key,currency":                                 refused,
		"id,k,currency,reference":                         `3 id k currency:"currency"`,
	} {
		text := "id,key,currency,reference\na,k,EUR,r\n" + header + "\nb,k,USD,"
		if got := readCSV(t, layoutFor(&accountv1.Deposit{}), text); !strings.HasPrefix(got, first+want) {
			t.Errorf("%q gives %s, want %s", header, got, want)
		}
	}
}

func TestAnIDThatResemblesItsHeaderIsNotSkipped(t *testing.T) {
	t.Parallel()
	layout := layoutFor(&accountv1.Deposit{})
	layout.Key = "k"
	if got := readCSV(t, layout, "id\nDE\nid\nID\nUS"); !strings.HasPrefix(got, `2 DE k|the CSV file: line 4, "ID", may be a second header`) {
		t.Errorf("got %s", got)
	}
}

func TestCSVAsDatabasesWriteIt(t *testing.T) {
	t.Parallel()
	for cell := range strings.SplitSeq("1970-01-01 00:01:00+00|1970-01-01 01:01:00+01|1970-01-01 05:31:00+0530|1969-12-31 19:01:00 -05:00|"+
		"1970-01-01 00:01:00 UTC|1970-01-01T00:01Z|1970-01-01 01:01:00.000 +0100|1970-01-01T00:01:00Z", "|") {
		if got := readCSV(t, layoutFor(&writv1.OutcomeRequest{}), "id,key,issued_at\na,k,"+cell); got != "2 a k issued_at:{seconds:60}" {
			t.Errorf("%s gives %s", cell, got)
		}
	}
	layout := layoutFor(&descriptorpb.FieldOptions{})
	layout.Skip = []string{""}
	if got := readCSV(t, layout, ",id,key,lazy\n0,a,k,t\n1,b,k,f"); got != "2 a k lazy:true|3 b k lazy:false" {
		t.Errorf("booleans beside an unnamed column give %s", got)
	}
}

func TestAFailureIsOneLineOfTheReport(t *testing.T) {
	t.Parallel()
	w := &sending{commandLine: &commandLine{kind: "k", id: "a\nb"}}
	w.result.Message = "there is no tea\nexecuted 1"
	if got := w.String(); strings.Contains(got, "\n") || !strings.Contains(got, `tea\nexecuted`) {
		t.Errorf("got %q", got)
	}
}

func TestCSVColumnsAndTypes(t *testing.T) {
	t.Parallel()
	mapped := layoutFor(&accountv1.Deposit{})
	mapped.IDColumn, mapped.Key, mapped.Columns, mapped.Skip = "Customer", "may", map[string]string{"amount_minor": "Cents"}, []string{"Note"}
	mapped.Constants, _ = commandjson.Parse([]byte(`{"currency": "EUR"}`))
	nested, decimal := layoutFor(&descriptorpb.FieldDescriptorProto{}), layoutFor(&descriptorpb.UninterpretedOption{})
	euros, times, berlin := layoutFor(&accountv1.Deposit{}), layoutFor(&writv1.OutcomeRequest{}), layoutFor(&writv1.OutcomeRequest{})
	euros.Decimals = map[string]int{"amount_minor": 2}
	berlin.Zone, _ = time.LoadLocation("Europe/Berlin")
	for _, tt := range []struct {
		layout     CSV
		text, want string
	}{
		{mapped, "Note,Customer,Cents\nx,ann,5\n,Total,5", `2 ann may amount_minor:5 currency:"EUR"|3 the row "Total" looks like a total`},
		{euros, "id;key;amount_minor\na;k;15\nb;k;15,5\nc;k;-0.07\nd;k;0.00", "minor:1500|3 b k amount_minor:1550|4 c k amount_minor:-7|5 d k"},
		{euros, "id,key,amount_minor\na,k,1.2345", "at most 2 decimal places"},
		{euros, "id,key,amount_minor\na,k,1.500", "at most 2 decimal places"},
		{euros, "id,key,currency\n", "no column sets an integer field"},
		{times, "id,key,issued_at\na,k,1970-01-02", "add --time-zone"},
		{berlin, "id,key,issued_at\na,k,1970-01-02\nb,k,1970-01-01 01:01", "{seconds:82800}|3 b k issued_at:{seconds:60}"},
		{berlin, "id,key,issued_at\na,k,1/1/1970 1:01 PM\nb,k,01.01.1970 1:01", "{seconds:43260}|3 b k issued_at:{seconds:60}"},
		{berlin, "id,key,issued_at\na,k,2026-10-25 02:30", "skip or repeat"},
		{berlin, "id,key,issued_at\na,k,2026-03-29 02:30:00", "skip or repeat"},
		{mapped, "Customer,Cents,currency\n", "--data both set"},
		{nested, "id,key,type,options.packed\na,k,type_bool,TRUE", "type:TYPE_BOOL options:{packed:true}"},
		{nested, "id,key,options\na,k,\"{\"\"lazy\"\": true}\"", "options:{lazy:true}"},
		{nested, "id,key,options,options.packed\n", "both set the field options"},
		{nested, "id,key,options.packed\na,k,maybe", "write true or false"},
		{decimal, "id;key;double_value\na;k;1,5\nb;k;1.234", `double_value:1.5|3 column "double_value": "1.234" may be a fraction or thousands`},
		{decimal, "id,key,double_value\na,k,1.234\nb,k,\"1,234\"", `double_value:1.234|3 column "double_value": "1,234" may be a fraction or thousands`},
	} {
		if got := readCSV(t, tt.layout, tt.text); !strings.Contains(got, tt.want) {
			t.Errorf("%q gives %s, want %s", tt.text, got, tt.want)
		}
	}
}

func TestNamesThatASpreadsheetRewrites(t *testing.T) {
	t.Parallel()
	for names, want := range map[string]bool{
		"0002 123456789012 1.50 12E3 +4930 5% 2026-01-05 2026-01 1/2 5.1.2026 10:30 MARCH1 Jan-26 TRUE =1+1 $5 5€ 12. 1/5/2026_9:00_AM 1_1/2": true,
		"2 10500 anna wage-2026-01 INV-0002 may market1 4f1c-77a0":                                                                            false,
	} {
		for name := range strings.FieldsSeq(names) {
			name = strings.ReplaceAll(name, "_", " ")
			for _, row := range []string{name + ",k", "a," + name} {
				if got := readCSV(t, layoutFor(&accountv1.Deposit{}), "id,key\n"+row); strings.Contains(got, "may rewrite") != want {
					t.Errorf("%s gives %s", row, got)
				}
			}
		}
	}
}

func TestKeysThatNumberTheRows(t *testing.T) {
	t.Parallel()
	for first, want := range map[int]bool{0: true, 1: true, 2: true, 1001: false} {
		got := readCSV(t, layoutFor(&accountv1.Deposit{}), fmt.Sprintf("id,key\na,%d\nb,%d\nc,%d", first, first+1, first+2))
		if strings.Contains(got, "numbers the rows") != want {
			t.Errorf("keys from %d give %s", first, got)
		}
	}
}

// A line that has been answered stays in the sender for a while, so it must not hold its large values.
func TestSenderForgetsLargeValues(t *testing.T) {
	t.Parallel()
	s, large := newSender(nil, adminclient.NewCluster(adminclient.Config{}), Config{}), strings.Repeat("x", 3<<20)
	l := &commandLine{command: &anypb.Any{Value: []byte(large)}, texts: []fieldText{{"to", "anna"}, {"note", large}}}
	if err := s.take(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	s.finish(t.Context(), <-s.ready)
	if kept := s.naming[0]; len(kept.command.GetValue()) > 0 || len(kept.texts) != 1 || len(s.named) != 1 {
		t.Errorf("it keeps %d bytes and %d texts", len(kept.command.GetValue()), len(kept.texts))
	}
}

func FuzzCSV(f *testing.F) {
	f.Add("id;key;options.packed;type\r\na;\"k\";1;TYPE_BOOL\n")
	f.Fuzz(func(t *testing.T, text string) {
		layout := layoutFor(&descriptorpb.FieldDescriptorProto{})
		lf := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
		if got, want := readCSV(t, layout, text), readCSV(t, layout, lf); got != want {
			t.Errorf("line endings change the result from %s to %s", want, got)
		}
	})
}

func TestPacerAllowsNoBurst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPacer(10)
		p.wait(t.Context())
		<-time.After(time.Hour) // virtual time
		start := time.Now()
		var senders sync.WaitGroup
		for range 21 {
			senders.Go(func() { p.wait(t.Context()) })
		}
		senders.Wait()
		if took := time.Since(start); took != 2*time.Second {
			t.Errorf("21 commands at 10 per second took %v", took)
		}
	})
}
