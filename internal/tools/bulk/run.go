package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"writ/actors/client"
	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// Config describes one run. The fields match the flags of "writ submit --file".
type Config struct {
	// File is the path of the commands, or "-" for standard input.
	File string
	// Results is the path of a file that receives one JSON object per command. It is optional.
	Results string
	// From is the first line to send.
	From int
	// Clients is the number of commands in flight.
	Clients int
	// Rate is the highest number of commands per second, or 0 for no limit. Retries do not count.
	Rate float64
	// Pace replaces Rate if it is set. It blocks until the next of a regular file's commands may be sent.
	Pace func(ctx context.Context, commands int)
	// IssuedAt is the time of the lines that have no "issued_at". If it is zero, they are refused.
	IssuedAt time.Time
	// CSV is set if the file is CSV.
	CSV *CSV
	// Check validates the file without sending it.
	Check bool
	// KeepGoing sends an entity's later commands even after one was refused or rejected.
	KeepGoing bool
	// Timeout bounds the retries of one command.
	Timeout time.Duration
	// Log receives warnings, and a line for each command that failed or whose outcome is unknown.
	Log io.Writer
	// NewMeter starts a progress display, and may be nil. Its argument total is less than 1 if the total is
	// unknown.
	NewMeter func(total int, what string) Meter
}

// Meter displays progress.
type Meter interface {
	// Add counts one command.
	Add()
	// Aside clears the progress display and then calls the given function, so that the function can print to
	// the same terminal.
	Aside(write func())
	End()
}

type noMeter struct{}

func (noMeter) Add()               {}
func (noMeter) Aside(write func()) { write() }
func (noMeter) End()               {}

// Run checks and sends a file. Unless every command was executed or replayed, the error is an
// [exitcode.StatusError] that says what to do. The summary is valid in either case.
func Run(ctx context.Context, cluster *adminclient.Cluster, config Config) (Summary, error) {
	if config.NewMeter == nil {
		config.NewMeter = func(int, string) Meter { return noMeter{} }
	}
	r := &fileRun{Config: config, cluster: cluster}
	start := time.Now()
	err := r.run(ctx)
	r.sum.Seconds = time.Since(start).Seconds()
	if err == nil {
		err = r.sum.err()
	}
	if err != nil {
		r.sum.Message = err.Error()
		err = &exitcode.StatusError{Err: err, Status: max(r.sum.status, exitcode.ResultOf(err).Status)}
	}
	return r.sum, err
}

// fileRun is the state of one run.
type fileRun struct {
	Config
	cluster *adminclient.Cluster
	file    *commandFile
	check   *fileCheck
	results *resultsFile
	sum     Summary
	shown   int
}

func (r *fileRun) run(ctx context.Context) (err error) {
	if r.file, err = openCommandFile(r.File); err != nil {
		return err
	}
	defer r.file.Close()
	if r.CSV != nil {
		r.file.csv = &csvLayout{CSV: *r.CSV, log: r.Log}
	}
	if r.results, err = openResults(r.Results, r.file, r.From > 1); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.results.close()) }()
	cl, err := r.cluster.Client()
	if err != nil {
		return err
	}
	r.check = newFileCheck(r.cluster.Schemas(ctx), cl, r.Timeout)
	r.check.private, r.check.issuedAt = r.cluster.Private, r.IssuedAt
	if r.file.pipe && !r.Check {
		return r.send(ctx, cl)
	}
	if err := r.checkFile(ctx); err != nil || r.Check || r.check.lines == 0 {
		return err
	}
	return r.send(ctx, cl)
}

// checkFile validates the whole file. If it returns an error, nothing is sent.
func (r *fileRun) checkFile(ctx context.Context) error {
	c := r.check
	m := r.NewMeter(-1, "checked")
	var ahead *forecaster
	if r.Check {
		ahead = newForecaster(ctx, c.client, r.Config)
		c.valid = ahead.add
	}
	err := c.file(ctx, r.file, m.Add)
	if ahead != nil {
		r.sum.Forecast = ahead.finish(&c.warnings)
	}
	m.End()
	c.keys, c.accents = keyFilter{}, nil // free their memory
	c.warnings.print(r.Log, "warning: ")
	c.faults.print(r.Log, "")
	r.sum.Checked = int64(c.lines)
	if ctx.Err() != nil {
		err = errInterrupted()
	}
	switch {
	case err != nil:
		return fmt.Errorf("the file could not be checked to its end, so nothing was sent: %w", adminclient.Readable(err))
	case c.lines == 0:
		fmt.Fprintln(r.Log, emptyFile)
		return nil
	case c.faults.all == 0:
		return nil
	}
	r.sum.Refused, r.sum.Failed, r.sum.status = int64(c.faults.all), int64(c.lines), exitcode.Refused
	r.sum.Held = r.sum.Failed - r.sum.Refused
	fault := fmt.Errorf("%s of %d invalid, so nothing was sent: fix the file and send it again", textutil.Count(c.faults.all, "command"), c.lines)
	return errors.Join(fault, r.refuseAll(ctx))
}

const emptyFile = "warning: the file contains no commands"

// refuseAll writes a result for every line of a file that failed validation.
func (r *fileRun) refuseAll(ctx context.Context) error {
	if r.results == nil {
		return nil
	}
	return r.file.each(func(o fileObject) error {
		l, err := r.check.parse(o)
		if l == nil {
			l = &commandLine{position: o.position}
		} else if known := r.check.known[[2]string{l.kind, l.commandType()}]; known != nil {
			err = known
		} else if again := r.check.repeated[o.position]; again != "" {
			return r.results.add(&sending{commandLine: l, result: exitcode.ResultOf(&exitcode.RefusedError{Err: errors.New(again)})})
		}
		if l.command != nil {
			err = r.check.unlessRetry(ctx, l, err)
		}
		w := &sending{commandLine: l, result: heldBack("not sent, because other lines of the file are invalid")}
		if err != nil {
			w.result = exitcode.ResultOf(&exitcode.RefusedError{Err: err})
		}
		return r.results.add(w)
	})
}

// send sends the file, and reports the lines in file order.
func (r *fileRun) send(whole context.Context, cl *client.Client) error {
	ctx, stop := context.WithCancelCause(whole)
	defer stop(nil)
	s := newSender(cl, r.cluster, r.Config)
	s.stop = stop
	if r.Pace != nil {
		s.pace = func(ctx context.Context) { r.Pace(ctx, r.check.lines) }
	}
	fed := make(chan error, 1)
	go func() {
		fed <- r.feed(ctx, s)
		close(s.order)
	}()
	m := r.NewMeter(r.check.lines, "sent")
	// cutOff collects the input lines that were not sent because the run was interrupted. Normally they are
	// left out of the results. If a later line was sent, they are reported, so that the results have no gaps.
	var cutOff []*sending
	for w := range s.outcomes(ctx) {
		cutOff = append(cutOff, w)
		if w.cutOff {
			continue
		}
		for _, w := range cutOff {
			m.Add()
			if err := r.report(m, w); err != nil { // stop sending if the results cannot be written
				stop(err)
			}
		}
		cutOff = cutOff[:0]
	}
	m.End()
	if s.arrivals.guessed.Load() {
		fmt.Fprintf(r.Log, "note: lines waited %v for the events of earlier lines, without a check that those had arrived: that needs the permission \"view\"\n", arrivalsGrace)
	}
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
		fmt.Fprintln(r.Log, emptyFile)
	}
	return nil
}

func (r *fileRun) report(m Meter, w *sending) error {
	r.sum.add(w, r.KeepGoing)
	if w.result.Executed != "yes" {
		m.Aside(func() { r.show(w) })
	}
	return r.results.add(w)
}

// errInterrupted returns the error for a run that the user has interrupted.
func errInterrupted() error {
	return &exitcode.StatusError{Err: errors.New("interrupted"), Status: exitcode.NotExecuted}
}

// feed passes the input's lines to the sender. If the input is a pipe, feed fully validates each line. A
// regular file has already been validated, so feed only parses each line again, which also catches lines that
// have become malformed since.
func (r *fileRun) feed(ctx context.Context, s *sender) error {
	return r.file.each(func(o fileObject) error {
		if o.line < r.From {
			return nil
		}
		l, err := r.check.parse(o)
		if l != nil && !r.file.pipe {
			err = r.check.unlessRetry(ctx, l, err)
		} else if r.file.pipe {
			l, err = r.check.line(ctx, o)
			r.check.warnings.printNew(r.Log, "warning: ")
		}
		if ask, ok := errors.AsType[*askError](err); ok {
			return fmt.Errorf("%v could not be checked, and nothing from there on was sent: %w", o.position, adminclient.Readable(ask.error))
		}
		if err == nil {
			return s.take(ctx, l)
		}
		if l == nil {
			l = &commandLine{position: o.position}
		}
		s.refuse(ctx, l, err)
		if r.KeepGoing {
			return nil
		}
		return fmt.Errorf("%v is invalid, and nothing after it was sent", o.position)
	})
}

// cutShort adds to err the number of the input line from which the interrupted run can be resumed.
func (r *fileRun) cutShort(err error) error {
	r.sum.GoOnFrom = cmp.Or(r.sum.failedFirst, r.sum.last, r.From, 1)
	err = fmt.Errorf("%w: continue with --from %d, or send the whole file again; commands that were executed are replayed", err, r.sum.GoOnFrom)
	return errors.Join(r.sum.err(), err, r.results.end(r.sum.GoOnFrom, err))
}

// maxShown limits the number of failed lines that are printed.
const maxShown = 1000

// show logs an input line whose command failed or has an unknown outcome. It stops after maxShown lines.
func (r *fileRun) show(w *sending) {
	r.shown++
	switch {
	case r.shown <= maxShown:
		fmt.Fprintln(r.Log, w)
	case r.shown == maxShown+1:
		fmt.Fprintln(r.Log, "and more lines that failed or whose outcome is unknown: --results FILE names them all")
	}
}
