package source

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/entity"
	sourcev1 "writ/proto/writ/source/v1"
)

const (
	// An intake's id is the name of its source.
	intakeKind = "writ.intake"
	// Problems stand in entities of their own, so that all of them can be kept without
	// being written again with each batch.
	problemsKind = "writ.problems"
	pageSize     = 20
)

// NewRegistry is [entity.NewRegistry] with what sources need: their own kinds, and for all
// others the event that carries a command.
func NewRegistry(kinds ...entity.Definer) (*entity.Registry, error) {
	// The shortest window of all kinds bounds what clocks may differ by: it is not to be this one.
	options := []entity.KindOption{entity.Internal(), entity.Window(365 * 24 * time.Hour)}
	intake := entity.NewKind[*sourcev1.Intake](intakeKind, options...)
	entity.Handle(intake, takeBatch, entity.AtLeastOnce())
	entity.Handle(intake, func(c *entity.Context, s *sourcev1.Intake, p *sourcev1.Problem) (*emptypb.Empty, error) {
		noteProblem(c, s, p)
		return &emptypb.Empty{}, nil
	})
	entity.On(intake, func(c *entity.Context, s *sourcev1.Intake, p *sourcev1.Problem) error {
		noteProblem(c, s, p)
		return nil
	})
	page := entity.NewKind[*sourcev1.Problems](problemsKind, options...)
	entity.On(page, func(_ *entity.Context, s *sourcev1.Problems, p *sourcev1.Problem) error {
		s.Problems = append(s.Problems, p)
		return nil
	})
	registry, err := entity.NewRegistry(append(slices.Clip(kinds), intake, page)...)
	if err == nil {
		registry.Carry(&sourcev1.Command{}, execute)
	}
	return registry, err
}

// takeBatch commits positions and commands together. A batch counts only if it follows the
// state from which it was read. That stops a second copy, and a reader at a deposed leader,
// for ever and without a key.
func takeBatch(c *entity.Context, s *sourcev1.Intake, b *sourcev1.Batch) (*emptypb.Empty, error) {
	if b.GetAfter() != s.GetBatches() {
		return nil, c.Reject(entity.FailedPrecondition, "OVERTAKEN", "the batch follows number %d, but %d were taken", b.GetAfter(), s.GetBatches())
	}
	if s.Positions == nil {
		s.Positions = map[string]string{}
	}
	maps.Copy(s.Positions, b.GetPositions())
	s.Batches++
	s.Commands += uint64(len(b.GetCommands()))
	s.Ignored += b.GetIgnored()
	s.Failure = b.GetFailure()
	for _, command := range b.GetCommands() {
		c.Emit(entity.To(command.GetKind(), command.GetId()), command)
	}
	for _, p := range b.GetProblems() {
		noteProblem(c, s, p)
	}
	return &emptypb.Empty{}, nil
}

func noteProblem(c *entity.Context, s *sourcev1.Intake, p *sourcev1.Problem) {
	if p.GetRejected() {
		s.Rejected++
	} else {
		s.Unreadable++
	}
	s.LastProblemAt = timestamppb.New(c.Time())
	p = proto.CloneOf(p)
	p.Number, p.At = problemCount(s), s.GetLastProblemAt()
	c.Emit(entity.To(problemsKind, pageOf(c.ID(), p.GetNumber())), p)
}

func problemCount(s *sourcev1.Intake) uint64 { return s.GetUnreadable() + s.GetRejected() }

func pageOf(source string, problem uint64) string {
	return fmt.Sprintf("%s/%d", source, (problem-1)/pageSize)
}

// execute runs a carried command at its entity. A rejection or an invalid field goes
// back to the intake. What a new program could fix parks the lane instead, as for any event.
func execute(def *entity.Definition, c *entity.Context, state, event proto.Message) error {
	carried := event.(*sourcev1.Command)
	if c.Source().Kind != intakeKind {
		return c.Reject(entity.PermissionDenied, "NO_SOURCE", "only sources send commands as events")
	}
	name := string(carried.GetCommand().MessageName())
	h := def.Command(name)
	command, err := carried.GetCommand().UnmarshalNew()
	if h == nil || err != nil {
		return c.Reject(entity.NotFound, "UNKNOWN_COMMAND", "this node does not know the command %s", name)
	}
	if path, found := entity.UnknownField(command); found {
		return c.Reject(entity.NotFound, "UNKNOWN_COMMAND", "this node does not know the field %s of %s", path, name)
	}
	err = c.Try(h, state, command)
	if len(entity.Fields(err)) > 0 {
		c.Emit(entity.To(intakeKind, c.Source().ID), refused(carried, err))
		return nil
	}
	if rejection, ok := errors.AsType[*entity.Rejection](err); ok {
		c.Emit(entity.To(intakeKind, c.Source().ID), rejected(carried, rejection))
		return nil
	}
	return err
}

func rejected(c *sourcev1.Command, rejection *entity.Rejection) *sourcev1.Problem {
	why := error(rejection)
	if details := rejection.Details(); details != nil {
		why = fmt.Errorf("%w %s", why, strings.TrimPrefix(fmt.Sprintf("%q", details), "map"))
	}
	p := refused(c, why)
	p.Rejected = true
	return p
}

func refused(c *sourcev1.Command, why error) *sourcev1.Problem {
	content, _ := protojson.MarshalOptions{UseProtoNames: true}.Marshal(c.GetCommand()) // it was made from JSON
	return problem(c.GetRecord(), content, fmt.Errorf("%s/%s: %w", c.GetKind(), c.GetId(), why))
}

func problem(record string, content []byte, why error) *sourcev1.Problem {
	return &sourcev1.Problem{Record: short(record), Reason: short(why.Error()), Content: short(string(content))}
}

// short makes any bytes a text that can be stored.
func short(text string) string {
	const most = 1 << 10
	if len(text) > most {
		text = text[:most] + "…"
	}
	return strings.ToValidUTF8(text, "?")
}
