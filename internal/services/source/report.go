package source

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	clusterproblem "writ/base/problem"
	"writ/base/record"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// laggingAfter is how long a reader may stay behind before that is a problem.
const laggingAfter = time.Minute

// Problems returns the sources' entries in the cluster's list of problems, as the given node sees them. The
// function stateIfLed returns an entity's stored state if that node leads it.
func (s *Sources) Problems(node string, stateIfLed func(model.Ref) []byte) (list []*writv1.Problem) {
	state := s.cfg.Meta()
	for _, name := range s.Declarations().Missing(state, nodev1.Definition_SOURCE) {
		list = append(list, clusterproblem.New(clusterproblem.SourceFailing, &writv1.Subject{Source: name}, `source %s is declared, but not defined: see "writ sources set --help"`, name))
	}
	for name, stored := range state.GetSources() {
		report := func(code, node, text string) {
			list = append(list, clusterproblem.New(code, &writv1.Subject{Node: node, Source: name}, "source %s: %s", name, text))
		}
		if err := s.localFault(state, name); err != nil {
			report(clusterproblem.SourceFailing, node, err.Error())
			continue
		}
		if refused := s.refusals.warnings(name); len(refused) > 0 {
			report(clusterproblem.WebhooksRefused, node, strings.Join(refused, "; "))
		}
		d, _ := s.definition(state, name)
		if exposure := connectors.ExposureOf(d.reader); exposure != "" {
			report(clusterproblem.CredentialsExposed, "", exposure)
		}
		in := &sourcev1.Intake{}
		if err := proto.Unmarshal(stateIfLed(d.intake), in); err != nil {
			report(clusterproblem.SourceFailing, "", "its stored state cannot be read: "+err.Error())
		}
		behind := s.backlogOf(name)
		switch failure := currentFailure(d, stored, in); {
		case failure != "" && record.SourceStopped(in):
			report(clusterproblem.SourceStopped, "", failure)
		case failure != "":
			report(clusterproblem.SourceFailing, "", failure)
		case behind != nil && !stored.GetPaused() && behind.lag() > laggingAfter:
			report(clusterproblem.SourceLagging, "", "it has not caught up for "+behind.lag().Round(time.Second).String())
		}
		if warning := s.recordsWarning(name, in); warning != "" {
			report(clusterproblem.SourceRecords, "", warning)
		}
	}
	return list
}
