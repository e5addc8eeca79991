package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
)

// changeProduct lets the test shrink some limits, see the reserved memory, the commits of sagas and the batches that
// nodes send, and act at fault points.
func (o *overlay) changeProduct() {
	for _, l := range []struct {
		dir, name, typ string
		lowest         int
	}{
		{"persistence", "defaultFlushRecords", "int", 2},
		{"persistence", "defaultExtentBytes", "int", 2048},
		{"persistence/replica", "deferBytes", "int", 128},
		{"persistence/replica", "deferEntries", "int", 2},
		{"persistence/replica", "quickOpenBytes", "int64", 1},
		{"persistence/replica", "snapshotThreshold", "uint64", 8},
		{"persistence/replica", "trailingLogs", "uint64", 64},
		{"actors/internal/purge", "maxSwept", "int", 16},
		{"actors/internal/purge", "maxPage", "int", 2},
		{"actors/internal/purge", "maxExpiring", "int", 1},
		{"actors/internal/purge", "maxReviewed", "int", 2},
		{"actors/internal/purge", "maxFinished", "int", 1},
		{"actors/internal/timerqueue", "waveSize", "int", 1},
		{"actors/internal/timerqueue", "minGap", "int", 1},
		{"actors/internal/relay", "maxPage", "int", 2},
		{"actors/internal/relay", "maxBatchBytes", "int64", 512},
		{"actors/internal/relay", "maxLaneEvents", "int", 1},
		{"internal/services/jobs", "parallel", "int", 1},
	} {
		o.shrink(l.dir, l.name, l.typ, l.lowest)
	}
	o.replace("actors/internal/relay/backlog.go", `min\(b\.roomToResume\(d\), maxPage\)`, "min(b.roomToResume(d), int64(maxPage))")
	o.replace("actors/internal/relay/records.go", `< maxLaneEvents`, "< uint64(maxLaneEvents)")
	o.replace("actors/internal/relay/sender.go", `, maxBatchBytes$`, ", int(maxBatchBytes)")

	// No valid budget is small enough for this test's load to fill it.
	const heap = "base/heap"
	o.declare(heap, "//go:linkname workBytes writ/test/combined.workBytes\nvar workBytes int64")
	o.prepend(heap+"/budget.go", "(b *Budget) essential", "if share == workShare && workBytes > 0 { return workBytes }")
	o.declare("cmd/node/node", "func (n *Node) ReservedBytes() int64 { return n.local.WorkBytes() }")

	// The kernel's page cache differs from run to run, so the seed decides which reads miss it.
	const system = "base/system"
	o.declare(system, "import \"math/rand/v2\"\nfunc drawMiss() bool { return rand.N(32) == 0 }")
	o.prepend(system+"/disk_linux.go", "(d *Disk) ReadCached", "if true { return !drawMiss() && d.Read(b, at) == nil }")
	o.prepend(system+"/disk_linux.go", "(d *Disk) ReadUncached", "if true { return d.Read(b, at) }")
	o.replace(system+"/disk_linux.go", `unix\.Pread\(`, "syscall.Pread(") // which the test can make fail
	o.prepend(system+"/linux.go", "ReadUncached", "if true { return f.ReadAt(b, at) }")

	// The id of the process is drawn before the seed is set.
	o.replace("internal/node/server/admin.go", `^var process = rand\.Text\(\)`, "var process = rand.Text()[:0]")

	const cluster = "sharding/cluster"
	o.declare(cluster, "//go:linkname firstFormat writ/test/combined.firstFormat\nvar firstFormat uint32")
	o.replace(cluster+"/controller.go", `s\.ActiveFormat = max\(activeFormat\(s\), readByAll\(s\)\)$`, "$0; if firstFormat != 0 { s.ActiveFormat = firstFormat }")

	// A cluster that begins in the previous format, to which a restore can return, runs the manifests of the previous library.
	const manifest = "actors/apps/manifest"
	o.declare(manifest, `
		import ("google.golang.org/protobuf/proto"; appv1 "writ/proto/writ/app/v1")
		//go:linkname firstFormat writ/test/combined.firstFormat
		var firstFormat uint32
		func ofFirstFormat(m *appv1.Manifest) *appv1.Manifest {
			if firstFormat == 0 { return m }
			m = proto.CloneOf(m)
			m.FullRequests = false
			for _, k := range m.Kinds { for _, r := range k.Requests { r.Unknown = appv1.Request_ANSWER } }
			return m
		}`)
	o.replace(manifest+"/describe.go", `sortDeclarations\(m\)$`, "m = ofFirstFormat(m); $0")

	const fault = "base/fault"
	o.declare(fault, "//go:linkname atPoint writ/test/combined.atPoint\nvar atPoint func(Name) error")
	o.replace(fault+"/off.go", `^func Point\(Name\) error \{ return nil \}$`, "func Point(name Name) error { return atPoint(name) }")

	const route = "internal/api/route"
	o.declare(route, "import nodev1 \"writ/proto/writ/node/v1\"\n//go:linkname sentBatch writ/test/combined.sentBatch\nvar sentBatch func(*Router, *nodev1.DeliverBatchRequest)")
	o.prepend(route+"/deliver.go", "(r *Router) deliverBatch", "if sentBatch != nil { sentBatch(r, req) }")

	const activation = "actors/internal/activation"
	o.declare(activation, `
		import ("writ/base/model"; nodev1 "writ/proto/writ/node/v1"; recordv1 "writ/proto/writ/record/v1")
		//go:linkname storedSaga writ/test/combined.storedSaga
		var storedSaga func(*recordv1.Timer, *recordv1.Commit, []*recordv1.Timer, *nodev1.Restore)
		func (a *activation) showSagas(p *proposal) {
			if storedSaga == nil || p.timers == nil { return }
			for _, name := range p.timers.names {
				timer := p.timers.byName[name]
				if _, changed := p.timers.byName[model.OpenSagaPrefix+timer.GetSaga().GetId()]; !changed { continue }
				var replies []*recordv1.Timer
				pending, _ := a.replies.all()
				for _, r := range pending { replies = append(replies, r.timer) }
				storedSaga(timer, p.commit, replies, a.cfg.Restore())
			}
		}`)
	o.replace(activation+"/decision.go", `^\ta\.timers\.proposed\(p\)$`, "$0; a.showSagas(p)")
}

// shrink turns a constant into a variable, and adds it to the list "shrinkable" in the test's limits_test.go.
func (o *overlay) shrink(dir, name, typ string, lowest int) {
	pattern := `^(const |\t)` + name + ` += `
	files, _ := filepath.Glob(o.abs(dir + "/*.go")) // the pattern is valid
	for _, file := range files {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(o.read(file)) {
			continue
		}
		o.replace(file, pattern, "${1}usual_"+name+" = ")
		if !strings.Contains(o.texts[o.abs(filepath.Join(dir, addedFile))], "var shrinkable") {
			o.declare(dir, "//go:linkname shrinkable writ/test/combined.shrinkable\nvar shrinkable []func(draw func(string, int, int) int)")
		}
		o.declare(dir, fmt.Sprintf(`
			var %[1]s %[2]s = usual_%[1]s
			func init() {
				shrinkable = append(shrinkable, func(draw func(string, int, int) int) { %[1]s = %[2]s(draw(%[3]q, usual_%[1]s, %[4]d)) })
			}`, name, typ, filepath.Base(dir)+"."+name, lowest))
		return
	}
	o.fail(fmt.Errorf("%s has no constant %s: adapt test/combined/overlay", dir, name))
}
