package bulk

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/bits-and-blooms/bloom/v3"
	"golang.org/x/text/unicode/norm"

	"writ/actors/client"
	"writ/internal/tools/adminclient"
)

// fileCheck validates lines against each other and against the cluster, in bounded memory.
type fileCheck struct {
	types  *adminclient.Schemas
	client *client.Client
	// private is set if the file is allowed to contain commands declared entity.Private (the flag --private).
	private bool
	// issuedAt is the time of the lines that have none.
	issuedAt time.Time
	// timeout bounds one request to the cluster.
	timeout time.Duration
	// known caches whether the cluster accepts each pair of kind and command type. A nil error means that it
	// does.
	known map[[2]string]error
	keys  keyFilter
	// accents holds the first spelling seen of each text with accented characters, keyed by its Unicode NFC
	// form. It detects names that look the same but are encoded differently.
	accents map[string]fieldText

	lines    int
	faults   remarks
	warnings remarks
	// repeated holds the errors of lines that reuse an earlier line's key.
	repeated map[position]string
	// valid, if not nil, is called for each valid line.
	valid func(*commandLine)
}

func newFileCheck(types *adminclient.Schemas, cl *client.Client, timeout time.Duration) *fileCheck {
	return &fileCheck{types: types, client: cl, timeout: timeout, known: map[[2]string]error{}, accents: map[string]fieldText{}, repeated: map[position]string{}}
}

// askError means that the cluster did not answer while a line of the file was being checked. The check stops
// at that line.
type askError struct{ error }

func (e *askError) Unwrap() error { return e.error }

// file validates a whole file before any line is sent. It calls the given function after each line, valid or
// not, to report progress.
func (c *fileCheck) file(ctx context.Context, f *commandFile, passed func()) error {
	twice := map[string]position{}
	err := f.each(func(o fileObject) error {
		l, err := c.line(ctx, o)
		if ask, ok := errors.AsType[*askError](err); ok {
			return ask
		}
		if errors.Is(err, errKeyTwice) && len(twice) < maxRepeatedKeys {
			twice[string(l.scope())] = position{}
		} else if err != nil {
			c.faults.add(o.position, err.Error())
		} else if c.valid != nil {
			c.valid(l)
		}
		passed()
		return ctx.Err()
	})
	if err != nil || len(twice) == 0 {
		return err
	}
	// Read the file a second time, to find the lines that first used the repeated keys.
	return f.each(func(o fileObject) error {
		l, _ := c.parse(o) // its error has been reported
		if l == nil {
			return ctx.Err()
		}
		scope := string(l.scope())
		switch first, found := twice[scope]; {
		case found && first.line == 0:
			twice[scope] = l.position
		case found:
			fault := fmt.Sprintf("it has the key of %v, for the same entity and command: give each command a key of its own", first)
			c.faults.add(l.position, fault)
			if len(c.repeated) < maxRemembered {
				c.repeated[l.position] = fault
			}
		}
		return ctx.Err()
	})
}

// maxRepeatedKeys limits how many duplicate idempotency keys in a file are traced back to the line on which
// they first appeared.
const maxRepeatedKeys = 1000

// maxRemembered limits how many errors of each sort are kept for the results file. Further invalid lines are
// counted, but that file lists them as held.
const maxRemembered = 10_000

// line parses and validates one line of the file. If the cluster could not be asked about the line, the error
// is an *askError. Any other error describes what is wrong with the line.
func (c *fileCheck) line(ctx context.Context, o fileObject) (*commandLine, error) {
	c.lines++
	l, err := c.parse(o)
	if err != nil && adminclient.Unavailable(err) {
		return nil, &askError{err}
	}
	if l == nil {
		return nil, err
	}
	if err == nil || adminclient.IsUnknownType(err) {
		err = cmp.Or(c.registered(ctx, l), err) // prefer the node's error, which lists the kind's commands
	}
	if err = c.unlessRetry(ctx, l, err); err != nil {
		return nil, err
	}
	c.warn(l)
	for _, warning := range o.warnings {
		c.warnings.add(l.position, warning)
	}
	if c.keys.again(l.scope()) {
		return l, errKeyTwice
	}
	return l, nil
}

// maxLookedUp is the number of invalid lines after which a file's check stops looking up the keys of further ones.
const maxLookedUp = 1000

// unlessRetry returns a line's error unless its key has been used. An earlier version of the kind may have
// executed a line that the current one refuses.
func (c *fileCheck) unlessRetry(ctx context.Context, l *commandLine, refusal error) error {
	if _, unanswered := errors.AsType[*askError](refusal); refusal == nil || unanswered || c.faults.all >= maxLookedUp {
		return refusal
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	switch used, err := KeyUsed(ctx, c.client, l.kind, l.id, l.key, l.command, l.issuedAt); {
	case err != nil:
		return &askError{err}
	case used:
		return nil
	}
	return refusal
}

var errKeyTwice = errors.New("it has the key of an earlier line, for the same entity and command: give each command a key of its own")

// scope returns bytes that uniquely identify the line's combination of entity, command type and idempotency
// key.
func (l *commandLine) scope() []byte {
	var b []byte
	for _, part := range []string{l.kind, l.id, l.commandType(), l.key} {
		b = binary.AppendUvarint(b, uint64(len(part)))
		b = append(b, part...)
	}
	return b
}

// registered asks the cluster whether it knows a line's kind and command type, and caches the answer. It asks
// by looking up the command's outcome, which has no side effects.
func (c *fileCheck) registered(ctx context.Context, l *commandLine) error {
	// An id or key that is longer than this may exceed one of the cluster's limits. For such a line, ask the
	// cluster even if it has already accepted the kind and command type.
	const short = 255
	about := [2]string{l.kind, l.commandType()}
	if len(about[0])+len(about[1]) > 4*short {
		return errors.New("the name of its kind or command is too long")
	}
	if len(c.known) >= maxRemembered {
		clear(c.known)
	}
	if err, asked := c.known[about]; asked && (err != nil || len(l.id) <= short && len(l.key) <= short) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	_, err := c.client.Outcome(ctx, l.kind, l.id, l.key, l.commandType())
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case err == nil, ok && keepsNoOutcome(e):
		c.known[about] = nil
		return nil
	case ok && e.Details["private"] != "":
		c.known[about] = nil
		if !c.private {
			c.known[about] = errors.New(e.Message + "; an operator can send it with --private")
		}
		return c.known[about]
	case ok && e.Reason == client.ReasonTooLarge:
		return errors.New(e.Message)
	case ok && e.Reason == client.ReasonInvalid:
		c.known[about] = errors.New(e.Message)
		return c.known[about]
	}
	return &askError{err}
}

// keepsNoOutcome reports whether an outcome lookup was refused only because the command is declared
// AtLeastOnce, and so has no stored outcome.
func keepsNoOutcome(e *client.Error) bool {
	return e.Reason == client.ReasonInvalid && e.Details["at_least_once"] != ""
}

// warn records a warning for each id, key or string field of a line that is valid but probably unintended.
func (c *fileCheck) warn(l *commandLine) {
	for _, t := range append([]fieldText{{"id", l.id}, {"key", l.key}}, l.texts...) {
		for _, warning := range t.suspicious() {
			c.warnings.add(l.position, warning)
		}
		c.compareAccents(l.position, t)
	}
}

// maxAccents limits how many non-ASCII texts are remembered in order to detect texts that look the same but
// are encoded differently.
const maxAccents = 100_000

func (c *fileCheck) compareAccents(at position, t fieldText) {
	if len(t.text) > 255 || strings.IndexFunc(t.text, func(r rune) bool { return r >= utf8.RuneSelf }) < 0 {
		return
	}
	form := norm.NFC.String(t.text)
	other, seen := c.accents[form]
	if seen && other.text != t.text {
		c.warnings.add(at, fmt.Sprintf("%q is %q, which appeared earlier (%s) in another Unicode normalization form: these are two different names", t.field, t.text, other.field))
	} else if form != t.text {
		c.warnings.add(at, fmt.Sprintf("%q is not in Unicode normalization form NFC: the same text typed on a keyboard is a different name", t.field))
	}
	if !seen && len(c.accents) < maxAccents && !norm.NFD.IsNormalString(form) {
		c.accents[form] = fieldText{fmt.Sprintf("%v, %q", at, t.field), t.text}
	}
}

// keyFilter remembers keys in seven bytes each, with a false positive rate of 1 in 10^12.
type keyFilter struct {
	all []*bloom.BloomFilter
	n   int
}

const (
	keyFilterSize = 1_000_000
	// keyFilters is the maximum number of Bloom filters. It bounds memory use when the input is a pipe, whose
	// length is unlimited.
	keyFilters = 16
)

// again reports whether a combination of entity, command type and idempotency key (see commandLine.scope) has
// been seen before, and remembers it.
func (f *keyFilter) again(scope []byte) bool {
	for _, filter := range f.all {
		if filter.Test(scope) {
			return true
		}
	}
	if f.n%keyFilterSize == 0 {
		f.begin()
	}
	f.n++
	f.all[0].Add(scope)
	return false
}

// begin adds an empty Bloom filter for new keys, and drops the oldest filter if there are too many.
func (f *keyFilter) begin() {
	f.all = slices.Insert(f.all, 0, bloom.NewWithEstimates(keyFilterSize, 1e-12))
	f.all = f.all[:min(len(f.all), keyFilters)]
}
