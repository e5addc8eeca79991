// Package problem defines the list of a cluster's problems, which the status, the console and the metrics all
// show. Programs decide by a problem's code and subject. Its message is for display only.
package problem

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/base/textutil"
	writv1 "writ/proto/writ/v1"
)

const (
	runbook         = "docs/operate/alerts.md#"
	maxMessageBytes = 600
	// maxPerCode limits the problems with one code in a node's list. It allows one for each shard of the
	// largest cluster.
	maxPerCode = 4096
)

// New returns a problem with the severity and the runbook entry of its code. The subject may be nil.
func New(code string, subject *writv1.Subject, format string, args ...any) *writv1.Problem {
	c := catalog[code]
	return &writv1.Problem{
		Code: code, Severity: c.severity, Subject: subject, Runbook: runbook + c.entry,
		Message: textutil.Truncate(fmt.Sprintf(format, args...), maxMessageBytes),
	}
}

// Codes returns all codes, sorted.
func Codes() []string { return slices.Sorted(maps.Keys(catalog)) }

// Has reports whether the list has a problem with one of the codes.
func Has(list []*writv1.Problem, codes ...string) bool {
	return slices.ContainsFunc(list, func(p *writv1.Problem) bool { return slices.Contains(codes, p.GetCode()) })
}

// Private reports whether a problem's message may quote customers' data. That is assumed for an unknown code.
func Private(p *writv1.Problem) bool {
	c, known := catalog[p.GetCode()]
	return !known || c.audience == private
}

// Key is the same for two reports of the same problem.
type Key struct {
	code, node, kind, lane, job, app, sink, source, tenant, id string
	shard                                                      int64 // -1 for none
}

// KeyOf returns the key of a problem.
func KeyOf(p *writv1.Problem) Key {
	s := p.GetSubject()
	k := Key{p.GetCode(), s.GetNode(), s.GetKind(), s.GetLane(), s.GetJob(), s.GetApp(), s.GetSink(), s.GetSource(), s.GetTenant(), s.GetId(), -1}
	if shard, ok := Shard(p); ok {
		k.shard = int64(shard)
	}
	return k
}

// Shard returns the shard that a problem is about, if there is one.
func Shard(p *writv1.Problem) (shard uint32, ok bool) {
	s := p.GetSubject()
	return s.GetShard(), s != nil && s.Shard != nil
}

func compare(a, b *writv1.Problem) int {
	x, y := KeyOf(a), KeyOf(b)
	return cmp.Or(cmp.Compare(b.GetSeverity(), a.GetSeverity()), cmp.Compare(x.code, y.code),
		slices.Compare([]string{x.node, x.lane, x.job, x.app, x.sink, x.source}, []string{y.node, y.lane, y.job, y.app, y.sink, y.source}),
		cmp.Compare(x.shard, y.shard), slices.Compare([]string{x.kind, x.tenant, x.id}, []string{y.kind, y.tenant, y.id}))
}

// Merge returns a sorted copy of the list, the most severe problem first, in which each problem occurs once.
// It keeps the message and the count of the first report.
func Merge(list []*writv1.Problem) (merged []*writv1.Problem) {
	byKey := map[Key]*writv1.Problem{}
	for _, p := range list {
		first := byKey[KeyOf(p)]
		if first == nil {
			first = proto.CloneOf(p)
			byKey[KeyOf(p)], merged = first, append(merged, first)
			continue
		}
		first.ReportedBy = slices.Compact(slices.Sorted(slices.Values(slices.Concat(first.GetReportedBy(), p.GetReportedBy()))))
		if p.GetSince().AsTime().Before(first.GetSince().AsTime()) {
			first.Since = p.GetSince()
		}
	}
	slices.SortFunc(merged, compare)
	return merged
}

// Limit shortens a node's merged list, so that it fits in a response. A problem without a subject takes the
// place of those that are left out.
func Limit(list []*writv1.Problem) (kept []*writv1.Problem) {
	counts := map[string]int{}
	for _, p := range list {
		counts[p.GetCode()]++
		if n := counts[p.GetCode()]; n <= maxPerCode {
			kept = append(kept, p)
		} else if n == maxPerCode+1 {
			kept = append(kept, New(p.GetCode(), nil, "only the first %d problems with this code are listed", maxPerCode))
		}
	}
	return kept
}

// Group holds the problems that have the same title, such as the parked lanes to one sink from all shards.
type Group []*writv1.Problem

// Groups divides a list into groups, and keeps its order.
func Groups(list []*writv1.Problem) (groups []Group) {
	at := map[[2]string]int{}
	for _, p := range list {
		key := [2]string{p.GetCode(), title(p, 0)}
		if _, known := at[key]; !known {
			at[key], groups = len(groups), append(groups, nil)
		}
		groups[at[key]] = append(groups[at[key]], p)
	}
	return groups
}

// Title sums up the group in a few words.
func (g Group) Title() string {
	var count uint64
	for _, p := range g {
		count += max(p.GetCount(), 1)
	}
	return title(g[0], count)
}

var placeholder = regexp.MustCompile(`\{[a-z ]+\}`)

func title(p *writv1.Problem, count uint64) string {
	s := p.GetSubject()
	names := map[string]string{
		"node": s.GetNode(), "kind": s.GetKind(), "job": s.GetJob(), "app": s.GetApp(), "sink": s.GetSink(), "source": s.GetSource(), "lane": Destination(s),
	}
	return placeholder.ReplaceAllStringFunc(cmp.Or(catalog[p.GetCode()].title, p.GetCode()), func(name string) string {
		name = strings.Trim(name, "{}")
		if noun, counted := strings.CutPrefix(name, "n "); counted {
			return textutil.Count(count, noun)
		}
		return cmp.Or(names[name], "others")
	})
}

// Destination returns where the lanes of a subject lead, as KIND or KIND/ID.
func Destination(s *writv1.Subject) string {
	if s.GetId() == "" {
		return s.GetLane()
	}
	return s.GetLane() + "/" + s.GetId()
}

// Text returns a problem's message, preceded by its node if it has one.
func Text(p *writv1.Problem) string {
	if node := p.GetSubject().GetNode(); node != "" {
		return node + ": " + p.GetMessage()
	}
	return p.GetMessage()
}

// Topic returns one word for the part of the cluster that has the problem.
func Topic(p *writv1.Problem) string { return cmp.Or(catalog[p.GetCode()].topic, p.GetCode()) }

// Severity returns a problem's severity in lower case.
func Severity(p *writv1.Problem) string { return strings.ToLower(p.GetSeverity().String()) }

// Label names a problem's subject for the metrics, which anybody can read. It leaves out entities and jobs,
// whose names may be customers' data.
func Label(p *writv1.Problem) string {
	s := p.GetSubject()
	var parts []string
	for _, part := range [][2]string{{"node", s.GetNode()}, {"kind", s.GetKind()}, {"lanes to", s.GetLane()}, {"app", s.GetApp()}, {"sink", s.GetSink()}, {"source", s.GetSource()}} {
		if part[1] != "" {
			parts = append(parts, part[0]+" "+part[1])
		}
	}
	if shard, ok := Shard(p); ok {
		parts = append(parts, fmt.Sprint("shard ", shard))
	}
	return cmp.Or(strings.Join(parts, ", "), "cluster")
}
