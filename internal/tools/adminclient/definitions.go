package adminclient

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
)

// Definitions lists the sinks or the sources. Each one includes the problems and warnings that the nodes
// report for it.
func Definitions(ctx context.Context, admin nodev1.AdminServiceClient, class nodev1.Definition_Class, name string, check bool) ([]*nodev1.DefinitionInfo, error) {
	own, err := admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: class, Name: name})
	if err != nil || len(own.GetDefinitions()) == 0 {
		return nil, err
	}
	status, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	nodes := NodeNames(status)
	views := make([]*nodev1.ListDefinitionsResponse, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		// Ignore errors here. If a node does not answer, views[i] stays nil, which is reported as a problem
		// below.
		wg.Go(func() {
			views[i], _ = admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: class, Name: name, Node: node, Check: check})
		})
	}
	wg.Wait()
	for _, info := range own.GetDefinitions() {
		info.RunningCalls = 0
		having := map[string][]string{} // nodes by problem
		for i, node := range nodes {
			for _, problem := range problemsIn(views[i], info) {
				having[problem] = append(having[problem], node)
			}
			for _, seen := range views[i].GetDefinitions() {
				if seen.GetName() == info.GetName() {
					info.Warnings = append(info.Warnings, seen.GetWarnings()...)
					info.RunningCalls += seen.GetRunningCalls()
					if seen.GetEffectiveJson() != info.GetEffectiveJson() && seen.GetDefinition().GetRevision() == info.GetDefinition().GetRevision() {
						info.Warnings = append(info.Warnings, "the nodes' binaries declare different settings for it: finish the deploy")
					}
				}
			}
		}
		slices.Sort(info.Warnings)
		info.Warnings = slices.Compact(info.Warnings)
		info.Problems = nil
		for _, problem := range slices.Sorted(maps.Keys(having)) {
			info.Problems = append(info.Problems, "on "+strings.Join(having[problem], ", ")+": "+problem)
		}
	}
	return own.GetDefinitions(), nil
}

const noAnswer = `no answer: see "writ cluster status"`

func problemsIn(view *nodev1.ListDefinitionsResponse, of *nodev1.DefinitionInfo) []string {
	if view == nil {
		return []string{noAnswer}
	}
	for _, info := range view.GetDefinitions() {
		if info.GetName() == of.GetName() && info.GetDefinition().GetRevision() == of.GetDefinition().GetRevision() {
			return info.GetProblems()
		}
	}
	if of.GetMissing() { // that node's binary does not declare it
		return nil
	}
	return []string{"another revision of the definition is in use"}
}

// EffectiveJSON returns the definition of a sink or source as the nodes use it: the operator's definition
// merged with the declaration in the nodes' binary. It returns "" if no operator has defined it.
func EffectiveJSON(info *nodev1.DefinitionInfo) string {
	return cmp.Or(info.GetEffectiveJson(), info.GetDefinition().GetJson())
}

// DefinitionState describes the state of a sink or source in a few words. The Survey is a sample of the
// cluster's lanes. A sink does not count as ready if the sample shows a lane to it that is blocked, such as a
// parked one. For a source, pass an empty Survey.
func DefinitionState(info *nodev1.DefinitionInfo, lanes Survey) string {
	var words []string
	if info.GetMissing() {
		words = append(words, "missing")
	} else if info.GetDefinition().GetPaused() {
		words = append(words, "paused")
	} else if len(info.GetProblems()) > 0 {
		words = append(words, "not ready")
	}
	blocked := map[State]int{}
	for _, l := range lanes.Lanes {
		if l.Info.GetDestination().GetKind() == info.GetName() && l.State() != Waiting {
			blocked[l.State()]++
		}
	}
	for _, state := range slices.SortedFunc(maps.Keys(blocked), State.compare) {
		noun := "lane"
		if state == Unknown {
			noun = "call"
		}
		words = append(words, lanes.atLeast()+count(blocked[state], noun)+" "+string(state))
	}
	if len(lanes.Missed) > 0 || lanes.Cut && len(words) == 0 {
		words = append(words, "not all lanes were read")
	}
	return cmp.Or(strings.Join(words, ", "), "ready")
}

// PlanDefinitions plans a change of sinks or sources. Its one item gets the node's answer.
func PlanDefinitions(admin nodev1.AdminServiceClient, req *nodev1.ChangeDefinitionsRequest) *Plan {
	item := &Item{Name: strings.Join(req.GetResume(), " ")}
	item.send = func(ctx context.Context, dryRun bool) (err error) {
		item.Definition, err = PlanRequest(admin.ChangeDefinitions, req).Run(ctx, dryRun)
		return err
	}
	p := &Plan{Items: []*Item{item}, Permissions: []auth.Permission{auth.ManageDefinitions}, DryRuns: true}
	if item.Name != "" { // the console offers only this change
		item.Revision, item.command = item.Name, "writ "+strings.ToLower(req.GetClass().String())+"s resume "+item.Name
		p.Follows, p.Permissions = "It continues with the work that has been waiting.", append(p.Permissions, auth.Pause)
	}
	return p.nameItems()
}
