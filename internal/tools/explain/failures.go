package explain

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// maxSuspects limits the entities whose failures an explanation asks for.
const maxSuspects = 16

// suspect notes an entity whose code may be why something has not happened.
func (e *Explanation) suspect(ref *recordv1.Ref) {
	if len(e.suspects) < maxSuspects && !slices.ContainsFunc(e.suspects, func(other *recordv1.Ref) bool { return proto.Equal(other, ref) }) {
		e.suspects = append(e.suspects, ref)
	}
}

// suspectLanes notes both ends of each lane with a waiting event. A sink function's failure belongs to its caller.
func (e *Explanation) suspectLanes(hop *Hop) {
	if hop.From != nil && hop.State != adminclient.Confirmed {
		e.suspect(hop.Entity)
		e.suspect(hop.From)
	}
	for _, next := range hop.Next {
		e.suspectLanes(next)
	}
}

// suspectSaga notes the entities for whose answers a saga waits.
func (e *Explanation) suspectSaga(s *Saga) {
	for _, step := range s.Steps {
		for _, request := range step.Requests {
			for _, call := range []*SagaCall{&request.SagaCall, request.Undo} {
				if call != nil && call.Waits != "" && call.To != "" && !call.Sink {
					kind, id, _ := strings.Cut(call.To, "/")
					e.suspect(&recordv1.Ref{Tenant: s.Tenant, Kind: kind, Id: id})
				}
			}
		}
	}
}

// addMissingWorkers names the suspects' apps for which a node has no worker. It leaves out a node with another problem,
// because one that does not answer counts no workers either.
func (e *Explanation) addMissingWorkers(ctx context.Context, admin nodev1.AdminServiceClient) {
	listed, _ := admin.ListApps(ctx, &nodev1.ListAppsRequest{}) // the explanation is still correct if this fails
	for _, name := range slices.Sorted(maps.Keys(listed.GetApps())) {
		app := listed.GetApps()[name]
		workers := app.GetCurrentWorkers()
		lacking := slices.DeleteFunc(slices.Sorted(maps.Keys(workers)), func(node string) bool { return workers[node] > 0 || app.GetProblems()[node] != "" })
		if len(lacking) > 0 && slices.ContainsFunc(e.suspects, func(ref *recordv1.Ref) bool { return slices.Contains(app.GetKinds(), ref.GetKind()) }) {
			e.findings = append(e.findings, newFinding(`No worker of app %s is connected to %s, so its handlers and sink functions cannot run there. See "writ apps list".`,
				name, strings.Join(lacking, ", ")))
		}
	}
}

// AddFailures adds the recent failures of user code for the entity in question, and for those that it waits for.
func (e *Explanation) AddFailures(ctx context.Context, monitor nodev1.MonitorServiceClient) {
	parts, errs := make([]*nodev1.FailuresResponse, len(e.suspects)), make([]error, len(e.suspects))
	var asking sync.WaitGroup
	for i, ref := range e.suspects {
		asking.Go(func() {
			parts[i], errs[i] = monitor.Failures(ctx, &nodev1.FailuresRequest{Tenant: ref.GetTenant(), Kind: ref.GetKind(), Id: ref.GetId()})
		})
	}
	asking.Wait()
	var missing []string
	for i, part := range parts {
		if errs[i] != nil {
			e.findings = append(e.findings, newFinding("The failures of user code cannot be read: %s.", adminclient.Plain(errs[i].Error())))
			return
		}
		e.Failures = append(e.Failures, part.GetFailures()...)
		missing = append(missing, part.GetMissingNodes()...)
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		e.findings = append(e.findings, newFinding("Failures of user code on %s are not known.", strings.Join(slices.Compact(missing), ", ")))
	}
}

func (p printer) failure(f *nodev1.CodeFailure) {
	code := "The handler of " + f.GetHandler()
	switch {
	case f.GetSink() != "":
		code = "The function of sink " + f.GetSink()
	case f.GetStep() != "":
		code = fmt.Sprintf("Step %s of %s", f.GetStep(), f.GetHandler())
	}
	where := "on node " + f.GetNode()
	if f.GetWorker() != "" {
		where += " in worker " + f.GetWorker()
	}
	p.line(0, "%s has failed %s for %s, last %s at %s:",
		code, textutil.Count(f.GetCount(), "time"), adminclient.NameOf(f.GetEntity()), where, ago(f.GetLastAt()))
	for depth, text := range []string{f.GetMessage(), f.GetStack()} {
		for line := range strings.Lines(text) {
			p.line(1+depth, "%s", strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "  "))
		}
	}
}
