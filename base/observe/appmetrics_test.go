package observe

import (
	"fmt"
	"slices"
	"testing"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

func rejection(reason string) Key {
	return Key{Metric: nodev1.Series_MESSAGES, Kind: "order", Name: "shop.Pay", Part: Command, Outcome: Rejected, Reason: reason}
}

func TestReasonsHoldNoIDs(t *testing.T) {
	for reason, want := range map[string]string{
		"": "", "CARD_DECLINED": "CARD_DECLINED", "HTTP_402": "HTTP_402", "HTTP_40212": "HTTP_#", "ORDER_1234_MISSING": "ORDER_#_MISSING",
		"NO_SKU42": "NO_#", "GONE_0B9E_4C1F_A7": "GONE_#", "card of Ann declined": Other,
	} {
		if got := NewMetricTable().Series(rejection(reason)).Reason; got != want {
			t.Errorf("%q has the label %q, want %q", reason, got, want)
		}
	}
}

func TestSeriesAreLimitedAndNothingIsLost(t *testing.T) {
	table := NewMetricTable()
	for i := range 26 * 26 {
		table.Series(rejection(fmt.Sprintf("NO_%c%c", 'A'+i/26, 'A'+i%26))).Add(1)
	}
	if n, other := len(table.All()), table.All()[rejection(Other)].Counts()[0]; n != MaxReasons+1 || other != 26*26-MaxReasons {
		t.Errorf("%d series, and %d other reasons", n, other)
	}

	table = NewMetricTable()
	for i := range 2 * MaxCounters {
		table.Series(Key{Metric: nodev1.Series_COMMITS, Kind: fmt.Sprint(i)}).Add(1)
		table.Series(Key{Metric: nodev1.Series_COMMAND_TIMES, Kind: fmt.Sprint(i)}).Observe(time.Second)
	}
	var total uint64
	for _, s := range table.All() {
		for _, n := range s.Counts() {
			total += n
		}
	}
	if n := len(table.All()); n != MaxCounters+MaxHistograms+2 || total != 4*MaxCounters {
		t.Errorf("%d series count %d", n, total)
	}
}

func TestBucketsHoldTheirDurations(t *testing.T) {
	for took := 100 * time.Microsecond; took < 100*time.Hour; took += took / 7 {
		if b := bucketOf(took); took.Seconds() > UpperBound(b) || took.Seconds() < 0.999*UpperBound(b-1) {
			t.Fatalf("%v is in the bucket from %v to %v s", took, UpperBound(b-1), UpperBound(b))
		}
	}
	if bucketOf(-time.Second) != 0 || bucketOf(1<<62) != buckets-1 {
		t.Error("extreme durations are not in the outer buckets")
	}
}

func TestReportDividesAPeriod(t *testing.T) {
	table, now := NewMetricTable(), time.Unix(0, 0)
	h := NewHistory(table, now)
	for i := range 100 {
		table.Series(rejection("NO")).Add(uint64(i))
		table.Series(Key{Metric: nodev1.Series_COMMITS, Kind: "cart"}).Add(1)
		now = now.Add(10 * time.Second)
		h.Sample(now)
	}
	table.Series(rejection("NO")).Add(1000)
	report := h.Report(now.Add(3*time.Second), 5*time.Minute, "order")
	if len(report.GetSeries()) != 1 {
		t.Fatalf("the report of one kind has the series %v", report.GetSeries())
	}
	counts := report.GetSeries()[0].GetCounts()
	if len(counts) != 31 || counts[0] != 1000 || counts[1] != 99 || counts[30] != 70 || !slices.Equal(report.GetSeconds()[:2], []float32{3, 10}) {
		t.Errorf("counts %v in %v seconds", counts, report.GetSeconds())
	}
	for _, s := range h.Report(now, time.Hour, "").GetSeries() {
		if s.GetKind() == "cart" && !slices.Equal(s.GetCounts(), []float64{100}) {
			t.Errorf("the totals are %v", s)
		}
	}
}

func TestHistoryIsBoundedAndIdleSeriesGo(t *testing.T) {
	table, now := NewMetricTable(), time.Unix(0, 0)
	h := NewHistory(table, now)
	for range 200 {
		for i := range MaxCounters {
			table.Series(Key{Metric: nodev1.Series_COMMITS, Kind: fmt.Sprint(i)}).Add(1)
		}
		now = now.Add(10 * time.Second)
		h.Sample(now)
	}
	if h.increases > maxIncreases || len(h.samples) < 100 {
		t.Errorf("%d samples hold %d increases", len(h.samples), h.increases)
	}
	h.Sample(now.Add(maxIdle + time.Second))
	if len(table.All())+len(h.seen)+h.increases > 0 || table.Series(rejection("NO")).Kind != "order" {
		t.Errorf("after a day, %d series and %d increases are left", len(table.All()), h.increases)
	}
}
