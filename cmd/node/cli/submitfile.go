package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"writ/actors/client"
)

// fileFlags are those of submit that need --file.
type fileFlags struct {
	File      string `help:"Send each line of this file instead: {\"kind\",\"id\",\"key\",\"command\":{\"@type\":…}}. \"issued_at\" may be added. Lines of one entity keep their order. The file is checked whole first. Give - for standard input: a pipe is checked and sent line by line."`
	Check     bool   `help:"With --file: check the file, and send nothing."`
	Results   string `placeholder:"FILE" help:"With --file: write a JSON object for every line, in their order, with what became of it."`
	From      int    `placeholder:"LINE" help:"With --file: begin with this line, as an interrupted run has said. --results goes on in its file."`
	KeepGoing bool   `help:"With --file: go on with the later lines of an entity after one that was refused or rejected."`
	Clients   int    `default:"64" help:"Commands in flight with --file. With 1, all lines are sent in their order."`
}

// needsFile is a flag that is given though it needs --file, "" if there is none.
func (f *fileFlags) needsFile() string {
	switch {
	case f.Check:
		return "--check"
	case f.Results != "":
		return "--results"
	case f.From != 0:
		return "--from"
	case f.KeepGoing:
		return "--keep-going"
	}
	return ""
}

// submitSummary is the result of a file of commands.
type submitSummary struct {
	Executed int64 `json:"executed"`
	Replayed int64 `json:"replayed"`
	Rejected int64 `json:"rejected"`
	// Failed are all commands without an outcome: Refused, which the same file
	// never changes, Expired, whose keys are no longer remembered, Unknown, which
	// may have been executed, Held, which were not sent, most because one before them
	// for the same entity was not executed, and those that timed out.
	Failed  int64   `json:"failed"`
	Refused int64   `json:"refused"`
	Expired int64   `json:"expired"`
	Unknown int64   `json:"unknown"`
	Held    int64   `json:"held"`
	Retries int64   `json:"retries"`
	Seconds float64 `json:"seconds"`
	// Checked are the commands of a file that was checked before anything was sent.
	Checked int64 `json:"checked,omitempty"`
	// Message says what to do, "" if all went well.
	Message string `json:"message,omitempty"`
	// GoOnFrom is where a run goes on that was cut short: all lines before it are done.
	GoOnFrom int `json:"go_on_from,omitempty"`
	// SendAgainUntil is how long lines without "issued_at" are safe in another run.
	SendAgainUntil time.Time `json:"send_again_until,omitzero"`

	status int
	// failedFirst is the first line that has to be sent again, last the last one that
	// was reported.
	failedFirst, last int
}

func (s *submitSummary) add(w *sending, goOn bool) {
	s.last = w.line
	s.status = max(s.status, w.verdict.status)
	s.Retries += int64(max(0, w.attempts-1))
	if s.failedFirst == 0 && w.verdict.holds(goOn) {
		s.failedFirst = w.line
	}
	switch v := w.verdict; {
	case v.Executed == "yes" && v.Replayed:
		s.Replayed++
		return
	case v.Executed == "yes":
		s.Executed++
		return
	case v.Reason == reasonHeld:
		s.Held++
	case v.status == statusRejected:
		s.Rejected++
		return
	case v.Reason == client.ReasonExpired:
		s.Expired++
	case v.status == statusUnknown:
		s.Unknown++
	case v.status == statusRefused:
		s.Refused++
	}
	s.Failed++
}

// verdict says what to do about commands that were not executed; nil if there are none.
func (s *submitSummary) verdict() error {
	var texts []string
	if s.Refused > 0 {
		texts = append(texts, fmt.Sprintf("%d refused, and not executed: fix them, the same lines will be refused again", s.Refused))
	}
	if s.Expired > 0 {
		texts = append(texts, fmt.Sprintf("%d were issued so long ago that their keys may have been forgotten: whether they took effect is not known, and running the file again does not help; find out, then remove their lines", s.Expired))
	}
	again := make([]string, 0, 3)
	if s.Unknown > 0 {
		again = append(again, fmt.Sprintf("%d may have been executed", s.Unknown))
	}
	if late := s.Failed - s.Refused - s.Expired - s.Unknown - s.Held; late > 0 {
		again = append(again, fmt.Sprintf("%d not executed, they timed out", late))
	}
	then := "run the same file again, keys that took effect are replayed"
	if s.Held > 0 {
		if len(again) == 0 && s.Rejected+s.Refused > 0 {
			then = "mend that one, then " + then
		}
		again = append(again, fmt.Sprintf("%d not sent, after one of those for the same entity", s.Held))
	}
	if len(again) > 0 {
		texts = append(texts, strings.Join(again, ", ")+": "+then)
	}
	var errs []error
	if s.Rejected > 0 {
		errs = append(errs, fmt.Errorf("%s rejected, and not executed: a key keeps that answer, so a fixed line needs a new key", count(s.Rejected, "command")))
	}
	if len(texts) > 0 {
		have := "have"
		if s.Failed == 1 {
			have = "has"
		}
		errs = append(errs, fmt.Errorf("%s %s no outcome: %s", count(s.Failed, "command"), have, strings.Join(texts, "; ")))
	}
	return errors.Join(errs...)
}

// fileRun is one run over a file of commands.
type fileRun struct {
	*submitCommand
	std     streams
	file    *commandFile
	check   *fileCheck
	results *resultsFile
	sum     submitSummary
	shown   int
	untimed untimed
}

func (c *submitCommand) runFile(ctx context.Context, std streams) error {
	if c.Clients < 1 {
		return usage("--clients must be at least 1")
	}
	if c.From < 0 {
		return usage("--from must be a line of the file, from 1 on")
	}
	for _, other := range []struct{ flag, value string }{
		{"kind", c.Kind}, {"id", c.ID}, {"key", c.Key}, {"command", c.Command}, {"json '{...}'", c.JSON.body},
	} {
		if other.value != "" {
			return usage("--%s does not go with --file: each line of the file says it for itself", other.flag)
		}
	}
	if !time.Time(c.Issued).IsZero() {
		return usage("--issued-at does not go with --file: each line may have its own \"issued_at\"")
	}
	r := &fileRun{submitCommand: c, std: std}
	start := time.Now()
	err := r.run(ctx)
	r.sum.Seconds = time.Since(start).Seconds()
	if err == nil {
		err = r.sum.verdict()
	}
	if err != nil {
		r.sum.Message = err.Error()
		err = &statusError{err, max(r.sum.status, verdictOf(err).status)}
	}
	return errors.Join(r.print(), err)
}

func (r *fileRun) print() error {
	if r.JSON.output {
		return printJSON(r.std.out, r.sum)
	}
	if r.Check {
		return nil
	}
	_, err := fmt.Fprintf(r.std.out, "executed %d, replayed %d, rejected %d, failed %d, retries %d, %.1f s\n",
		r.sum.Executed, r.sum.Replayed, r.sum.Rejected, r.sum.Failed, r.sum.Retries, r.sum.Seconds)
	return err
}

func (r *fileRun) run(ctx context.Context) (err error) {
	if r.file, err = openCommandFile(r.File); err != nil {
		return err
	}
	defer r.file.Close()
	if r.results, err = openResults(r.Results, r.file, r.From > 1); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.results.close()) }()
	cl, closeClient, err := r.client()
	if err != nil {
		return err
	}
	defer closeClient()
	types := r.types(ctx)
	defer types.Close()
	r.check = newFileCheck(types, cl, r.Timeout)
	if r.file.pipe && !r.Check {
		return r.send(ctx, cl)
	}
	if err := r.checkFile(ctx); err != nil || r.Check || r.check.lines == 0 {
		return err
	}
	return r.send(ctx, cl)
}

// checkFile checks the file whole. Its error means that nothing is sent.
func (r *fileRun) checkFile(ctx context.Context) error {
	c := r.check
	m := newMeter(r.std.err, -1, "checked")
	err := c.file(ctx, r.file, m.add)
	m.end()
	c.keys, c.accents = keyFilter{}, nil // nobody asks for them again
	c.warnings.print(r.std.err, "warning: ")
	c.faults.print(r.std.err, "")
	r.sum.Checked = int64(c.lines)
	if ctx.Err() != nil {
		err = errInterrupted()
	}
	switch {
	case err != nil:
		return fmt.Errorf("the file could not be checked to its end, so nothing was sent: %w", inWords(err, ""))
	case c.lines == 0:
		fmt.Fprintln(r.std.err, emptyFile)
		return nil
	case c.faults.all == 0:
		if r.Check && !r.JSON.output {
			fmt.Fprintf(r.std.out, "%s checked, nothing is wrong; nothing was sent\n", count(c.lines, "command"))
		}
		return nil
	}
	r.sum.Refused, r.sum.Failed, r.sum.status = int64(c.faults.all), int64(c.lines), statusRefused
	r.sum.Held = r.sum.Failed - r.sum.Refused
	fault := fmt.Errorf("%s of %d wrong, so nothing was sent: fix the file, and send it then", count(c.faults.all, "command"), c.lines)
	return errors.Join(fault, r.refuseAll())
}

const emptyFile = "warning: the file holds no command"

// refuseAll writes the results of a file of which nothing is sent.
func (r *fileRun) refuseAll() error {
	if r.results == nil {
		return nil
	}
	return r.file.each(func(o fileObject) error {
		l, err := r.check.types.parseLine(o)
		if l == nil {
			l = &commandLine{position: o.position}
		} else if known := r.check.known[[2]string{l.kind, l.commandType()}]; known != nil {
			err = known
		} else if again := r.check.repeated[o.position]; again != "" {
			err = errors.New(again)
		}
		w := &sending{commandLine: l, verdict: heldBack("not sent, because other lines of the file are wrong")}
		if err != nil {
			w.verdict = verdictOf(&refusedError{err})
		}
		return r.results.add(w)
	})
}

// send sends the file, and reports each line in its turn.
func (r *fileRun) send(whole context.Context, cl *client.Client) error {
	ctx, stop := context.WithCancelCause(whole)
	defer stop(nil)
	s := newSender(cl, r.submitCommand)
	fed := make(chan error, 1)
	go func() {
		fed <- r.feed(ctx, s)
		close(s.order)
	}()
	m := newMeter(r.std.err, r.check.lines, "sent")
	var cutOff []*sending // by the end of the run: only those count behind which one was sent
	for w := range s.outcomes(ctx) {
		if cutOff = append(cutOff, w); w.cutOff {
			continue
		}
		for _, w := range cutOff {
			m.add()
			if err := r.report(m, w); err != nil { // nothing may happen without the record that was asked for
				stop(err)
			}
		}
		cutOff = cutOff[:0]
	}
	m.end()
	r.sayUntil(ctx)
	switch {
	case whole.Err() != nil:
		return r.cutShort(errInterrupted())
	case ctx.Err() != nil:
		return r.cutShort(context.Cause(ctx))
	}
	if err := <-fed; err != nil {
		return r.cutShort(err)
	}
	if r.check.lines == 0 {
		fmt.Fprintln(r.std.err, emptyFile)
	}
	return nil
}

func (r *fileRun) report(m *meter, w *sending) error {
	r.sum.add(w, r.KeepGoing)
	r.untimed.add(w)
	if w.verdict.Executed != "yes" {
		m.aside(func() { r.show(w) })
	}
	return r.results.add(w)
}

// errInterrupted is the error of a run that a person has ended.
func errInterrupted() error { return &statusError{errors.New("interrupted"), statusNotExecuted} }

// feed hands the lines over as there is room for them. Those of a pipe are checked here,
// and so are, for whoever changes a file meanwhile, the lines of a file by themselves.
func (r *fileRun) feed(ctx context.Context, s *sender) error {
	return r.file.each(func(o fileObject) error {
		if o.line < r.From {
			return nil
		}
		l, err := r.check.types.parseLine(o)
		if r.file.pipe {
			l, err = r.check.line(ctx, o)
			r.check.warnings.tell(r.std.err, "warning: ")
		}
		if ask, ok := errors.AsType[*askError](err); ok {
			return fmt.Errorf("%v could not be checked, and nothing from there on was sent: %w", o.position, inWords(ask.error, ""))
		}
		if err == nil {
			return s.take(ctx, l)
		}
		if l == nil {
			l = &commandLine{position: o.position}
		}
		s.refuse(l, err)
		if r.KeepGoing {
			return nil
		}
		return fmt.Errorf("%v is wrong, and nothing behind it was sent", o.position)
	})
}

// cutShort says where a run goes on that has not come to the end of its file.
func (r *fileRun) cutShort(err error) error {
	r.sum.GoOnFrom = cmp.Or(r.sum.failedFirst, r.sum.last, r.From, 1)
	err = fmt.Errorf("%w: go on with --from %d, or send the whole file again: what was executed is replayed", err, r.sum.GoOnFrom)
	return errors.Join(r.sum.verdict(), err, r.results.end(r.sum.GoOnFrom, err))
}

// shownMax bounds the lines that are named on the screen.
const shownMax = 1000

// show names a line that was not executed.
func (r *fileRun) show(w *sending) {
	r.shown++
	switch {
	case r.shown <= shownMax:
		fmt.Fprintln(r.std.err, w)
	case r.shown == shownMax+1:
		fmt.Fprintln(r.std.err, "and more lines that were not executed: --results FILE names them all")
	}
}
