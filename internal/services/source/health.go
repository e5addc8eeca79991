package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// Listings, checks, the console and the metrics all take a source's health from this file.

// healthTimeout limits how long Health waits to read a source's stored state. It is short because the console
// makes two such reads for one request. Both must time out before that request does, so that the console can
// show their error.
const healthTimeout = 2 * time.Second

// localFault returns the reason why this node cannot serve a source, or nil. It makes no network calls.
func (s *Sources) localFault(state *nodev1.MetaState, name string) error {
	d, err := s.definition(state, name)
	if err != nil {
		return err
	}
	if d.verifier != nil {
		return errors.Join(d.verifier.Check(), s.checkWindows(d, state.GetContract()))
	}
	_, secrets := d.reader.Describe()
	for _, secret := range secrets {
		if _, err := s.cfg.Secrets(secret); err != nil {
			return err
		}
	}
	return nil
}

// currentFailure returns the failure that the intake has stored for the source's reader, which fetches
// records from Kafka or PostgreSQL. For a webhook source or a paused source it returns "", because no reader
// is running and a stored failure would be out of date. As an exception, a failure that only an operator can
// clear (see record.SourceStopped) is returned for a paused source too.
func currentFailure(d *definition, stored *nodev1.Definition, in *sourcev1.Intake) string {
	if d.verifier != nil || stored.GetPaused() && !record.SourceStopped(in) {
		return ""
	}
	return in.GetFailure()
}

// Health implements definitions.Monitor.
func (s *Sources) Health(ctx context.Context, info *nodev1.DefinitionInfo) {
	state, name := s.cfg.Meta(), info.GetName()
	if state == nil {
		info.Problems = append(info.Problems, errStarting().Error())
		return
	}
	if err := s.localFault(state, name); err != nil {
		info.Problems = append(info.Problems, short(err.Error()))
		return
	}
	info.RemainingRecords = s.RemainingRecords(name)
	d, _ := s.definition(state, name)
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	in, err := s.readIntake(ctx, d.intake)
	if err != nil {
		info.Problems = append(info.Problems, short("its stored state cannot be read: "+err.Error()))
	} else if failure := currentFailure(d, info.GetDefinition(), in); failure != "" {
		info.Problems = append(info.Problems, failure)
	}
	if warning := s.recordsWarning(name, in); warning != "" {
		info.Warnings = append(info.Warnings, warning)
	}
	info.Warnings = append(info.Warnings, s.refusals.warnings(name)...)
	if risks := d.legacyRisks(); risks != nil {
		info.Warnings = append(info.Warnings, fmt.Sprintf(`it has the defaults of version 1, by which %s. To change that, add "version": 2 to its definition`, strings.Join(risks, "; ")))
	}
}

// RemainingRecords returns how many records a source has yet to read. It returns nil if this node does not read the
// source, or does not know the number.
func (s *Sources) RemainingRecords(name string) *uint64 {
	if behind := s.backlogOf(name); behind != nil {
		return behind.remaining.Load()
	}
	return nil
}

// StatusAdvice returns the end of the warnings that refer to a source's status. The subcommand that prints the
// status leaves those warnings out.
func StatusAdvice(name string) string { return fmt.Sprintf(`see "writ sources status %s"`, name) }

// recordsWarning describes the records of a source that have had no effect, or returns "" if there are none.
func (s *Sources) recordsWarning(name string, in *sourcev1.Intake) string {
	status := StatusAdvice(name)
	if open := in.GetList().GetOpen(); open > 0 {
		return fmt.Sprintf("open problems: %d; %s", open, status)
	}
	if in.GetList() == nil && s.cfg.Clock().Sub(in.GetLastProblemAt().AsTime()) < time.Hour {
		return "records were unreadable or rejected in the last hour; " + status
	}
	return ""
}

// Check implements definitions.Class. It tests that the reader can continue from the stored position.
func (s *Sources) Check(ctx context.Context, name string) error {
	state, err := s.find(name)
	if err != nil {
		return err
	}
	d, _ := s.definition(state, name)
	if err := s.localFault(state, name); err != nil || d.verifier != nil {
		return err
	}
	in, err := s.readIntake(ctx, d.intake)
	if err != nil {
		return fmt.Errorf("its stored state cannot be read: %w", err)
	}
	if record.SourceStopped(in) {
		return errors.New(in.GetFailure())
	}
	if err := d.reader.Verify(ctx, in.GetPositions()); err != nil {
		return errors.New(failureOf(name, err))
	}
	return nil
}

// refusals holds the times at which this node recently refused each source's webhooks. Listings of sources
// use it to show a warning under the same condition as the Prometheus alert WritWebhooksRefused.
type refusals struct {
	mu    sync.Mutex
	times map[[2]string][]time.Time // by source and outcome
}

const toleratedRefusals = 3 // per hour

// refusalAlert is the warning for an outcome that has occurred more often in an hour than is tolerated.
type refusalAlert struct {
	outcome   string
	tolerated int
	text      string
}

func refusalAlerts() []refusalAlert {
	return []refusalAlert{
		{unsigned, toleratedRefusals, "webhooks with a wrong signature were refused in the last hour: compare the secret with the sender's"},
		{failed, toleratedRefusals, "webhooks could not be processed in the last hour: their sender must retry them"},
		{tooLarge, 0, "a webhook of more than 1 MiB was refused in the last hour: look for it in the sender's list of deliveries"},
		{unrecorded, 0, "a webhook could not be stored in the last hour, and its sender does not retry: redeliver it; the node's log has its id"},
	}
}

func (r *refusals) record(source, outcome string) {
	if !slices.ContainsFunc(refusalAlerts(), func(a refusalAlert) bool { return a.outcome == outcome }) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.times == nil {
		r.times = map[[2]string][]time.Time{}
	}
	key := [2]string{source, outcome}
	times := append(r.times[key], time.Now())
	r.times[key] = slices.Delete(times, 0, max(0, len(times)-toleratedRefusals-1))
}

func (r *refusals) warnings(source string) (list []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, alert := range refusalAlerts() {
		if times := r.times[[2]string{source, alert.outcome}]; len(times) > alert.tolerated && time.Since(times[len(times)-1-alert.tolerated]) < time.Hour {
			list = append(list, alert.text)
		}
	}
	return list
}
