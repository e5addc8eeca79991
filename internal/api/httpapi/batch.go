package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"runtime"
	"strconv"
	"time"

	"writ/base/model"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
)

const (
	// batchPath follows /v1/. No kind's name contains a colon.
	batchPath = ":batch"
	jsonLines = "application/x-ndjson"
	// maxBatchCommands keeps a batch's work within callTimeout, and its answers in proportion to its request.
	maxBatchCommands = 10_000
)

func batchParameters() []string { return []string{"wait"} }

// batchAnswer is one line of a batch's response.
type batchAnswer struct {
	// Line is the number of the request's line, from 1. The next three fields repeat it, as far as it can be read.
	Line int    `json:"line"`
	Kind string `json:"kind,omitempty"`
	ID   string `json:"id,omitempty"`
	Key  string `json:"key,omitempty"`
	outcome
	RetryAfter int `json:"retry_after,omitempty"` // seconds
}

// batch executes one command for each line of the body, and streams a line for each result. It reads the whole body
// first. Many clients and proxies read no response before they have sent their request, so answering earlier could
// block both sides. It also means that a request that is cut off or refused has executed nothing.
func (a *API) batch(w http.ResponseWriter, r *http.Request, tenant string) error {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return invalid(http.StatusMethodNotAllowed, "this path takes POST, with one command in each line")
	}
	o, err := batchOptions(r)
	if err != nil {
		return err
	}
	body, err := a.body(r)
	if err != nil {
		return err
	}
	release, err := a.cfg.Service.HoldBatch(tenant, len(body))
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(r.Context(), o.timeout())
	defer cancel()
	b := &batch{api: a, ctx: ctx, answers: make(chan []byte)}
	commands, err := b.split(body)
	if err != nil {
		return err
	}
	go func() {
		defer close(b.answers)
		a.cfg.Service.RunBatch(ctx, tenant, commands)
	}()
	setStreamHeaders(w.Header(), jsonLines)
	writeLines(w, b.answers, cancel)
	return nil
}

// batchOptions refuses the headers that concern one command. Ignoring them would drop a key or a condition.
func batchOptions(r *http.Request) (options, error) {
	for _, name := range []string{keyHeader, "If-Match", "If-None-Match"} {
		if r.Header.Get(name) != "" {
			return options{}, model.Errorf(model.Invalid, `a batch has many commands: give "key" and "if_version" in each line, instead of the header %s`, name)
		}
	}
	return optionsOf(r.URL.RawQuery, batchParameters())
}

// writeLines writes lines until their channel is closed. It calls broken if the client no longer takes them.
func writeLines(w http.ResponseWriter, lines <-chan []byte, broken func()) {
	control := http.NewResponseController(w)
	for line := range lines {
		// Flush only when no further line is ready, because a packet for each would cost both sides more than the rest.
		var err error
		for ; line != nil && err == nil; line = readyLine(lines) {
			_, err = w.Write(line)
		}
		if err != nil || control.Flush() != nil {
			broken()
		}
	}
}

// readyLine returns the next line, or nil if it would have to wait for one.
func readyLine(lines <-chan []byte) []byte {
	runtime.Gosched() // the other commands of the same commit are about to answer
	select {
	case line := <-lines:
		return line
	default:
		return nil
	}
}

// batch is what the commands of one request share.
type batch struct {
	api     *API
	ctx     context.Context //nolint:containedctx // the lifetime of the request
	answers chan []byte
}

// split returns a command for each line that is not blank.
func (b *batch) split(body []byte) ([]gateway.BatchCommand, error) {
	var commands []gateway.BatchCommand
	number, count := 0, 0
	for text := range bytes.Lines(bytes.TrimPrefix(body, []byte("\ufeff"))) {
		number++
		if len(bytes.TrimSpace(text)) == 0 {
			continue
		}
		count++
		if count <= maxBatchCommands {
			commands = append(commands, &batched{batch: b, number: number, text: text})
		}
	}
	if count > maxBatchCommands {
		return nil, model.Errorf(model.TooLarge, "the batch has %d commands, and the limit is %d: send several requests", count, maxBatchCommands).
			With("limit", "of commands in a batch").With("size", strconv.Itoa(count)).With("max", strconv.Itoa(maxBatchCommands))
	}
	return commands, nil
}

// batched is a line of a batch. It implements [gateway.BatchCommand].
type batched struct {
	*batch
	number int
	text   []byte

	// Execute sets these fields, and Answer drops them, so that only the commands in the window hold memory.
	line    *line
	outcome *outcome
	began   time.Time
}

// Execute implements [gateway.BatchCommand].
func (b *batched) Execute(ctx context.Context, caller auth.Identity) error {
	b.began, b.line = time.Now(), new(line)
	if err := b.line.parse(b.text); err != nil {
		return model.Errorf(model.Invalid, "line %d: %.1000s", b.number, err)
	}
	if ctx.Err() != nil {
		return model.Errorf(model.NotExecuted, "the batch's time ended before this command's turn: retry with the same key")
	}
	if err := b.api.enter(); err != nil {
		return err
	}
	defer b.api.calls.Done()
	c, err := b.api.resolve(b.line, submitRoute(), []string{b.line.kind, b.line.id, b.line.command})
	if err != nil {
		return err
	}
	c.caller = caller
	if err := b.api.shed(ctx, c); err != nil {
		return err
	}
	o, err := b.api.execute(ctx, c, func() ([]byte, error) { return b.line.body, nil })
	b.outcome = &o
	return err
}

// Answer implements [gateway.BatchCommand].
func (b *batched) Answer(err error) {
	if b.line == nil { // the token was refused
		b.began, b.line = time.Now(), new(line)
		_ = b.line.parse(b.text) // only to name the command
	}
	answer := batchAnswer{Line: b.number, Kind: b.line.kind, ID: b.line.id, Key: b.line.idempotencyKey}
	var text []byte
	if err == nil {
		answer.outcome = *b.outcome
		text, err = json.Marshal(answer)
	}
	if err != nil {
		b.api.cfg.Service.NoteRefusal(b.ctx, "batch", err)
		answer.outcome, answer.RetryAfter = refusalFor(err)
		text, _ = json.Marshal(answer) // it has only texts and numbers
	}
	if observe := b.api.cfg.ObserveBatched; observe != nil {
		observe(answer.httpStatus(), time.Since(b.began))
	}
	defer b.outcome.written()
	b.line, b.outcome = nil, nil
	b.answers <- append(text, '\n')
}
