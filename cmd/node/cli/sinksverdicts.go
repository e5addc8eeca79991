package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/internal/tools/adminclient"
	sinkv1 "writ/proto/writ/sink/v1"
)

// callVerdict is an operator's verdict, with the name of its call.
type callVerdict struct {
	adminclient.Verdict
	id string
	// sourceKind and sourceID tell apart the calls that share an id. They may be empty.
	sourceKind, sourceID string
	attempts             uint32 // if not 0, the verdict does not apply after a further attempt
	place                string // the prefix for messages about a line of a file
}

func verdictNames() map[sinkv1.Call_State]string {
	return map[sinkv1.Call_State]string{sinkv1.Call_TAKEN: "happened", sinkv1.Call_OPEN: "not-happened", sinkv1.Call_REFUSED: "failed"}
}

func (v callVerdict) concerns(u adminclient.UnknownCall) bool {
	return isNamed(u.Call, v.id) && (v.sourceKind == "" || v.sourceKind == u.GetSourceKind()) && (v.sourceID == "" || v.sourceID == u.GetSourceId()) &&
		(v.attempts == 0 || v.attempts == u.GetAttempts())
}

// locate adds the verdict's line to an error, which may be nil.
func (v callVerdict) locate(err error) error {
	if err == nil || v.place == "" {
		return err
	}
	return fmt.Errorf("%s%w", v.place, adminclient.Readable(err))
}

// readVerdicts reads a file of verdicts. flag is the outcome that a flag has given for all of them, or 0.
func readVerdicts(name string, flag sinkv1.Call_State) ([]callVerdict, error) {
	read := os.ReadFile
	if name == "-" {
		name, read = "standard input", func(string) ([]byte, error) { return io.ReadAll(os.Stdin) }
	}
	file, err := read(name)
	if err != nil {
		return nil, err
	}
	verdicts, err := parseVerdicts(string(file), flag)
	if err != nil {
		return nil, usage("%s: %w", name, err)
	}
	return verdicts, nil
}

func parseVerdicts(file string, flag sinkv1.Call_State) (verdicts []callVerdict, _ error) {
	if !utf8.ValidString(file) {
		return nil, errors.New("save it as UTF-8")
	}
	lineOf := map[[3]string]int{}
	for i, line := range strings.Split(strings.TrimPrefix(file, "\ufeff"), "\n") {
		v := callVerdict{id: strings.TrimSpace(line), place: fmt.Sprintf("line %d: ", i+1)}
		if v.id == "" {
			continue
		}
		if v.id[0] == '{' {
			if err := v.decode([]byte(v.id)); err != nil {
				return nil, v.locate(err)
			}
		}
		v.Outcome = cmp.Or(v.Outcome, flag)
		name := [3]string{v.id, v.sourceKind, v.sourceID}
		switch {
		case v.id == "" || strings.ContainsAny(v.id, " \t,;\"["):
			return nil, v.locate(errors.New(`write one id, or one object such as {"event_id": "charge/7", "verdict": "happened"}`))
		case v.Outcome == 0:
			return nil, v.locate(errors.New(`it has no "verdict": add one, or give --happened, --not-happened or --failed for all lines`))
		case flag != 0 && v.Outcome != flag:
			return nil, v.locate(fmt.Errorf("its verdict contradicts --%s", verdictNames()[flag]))
		case lineOf[name] != 0:
			return nil, v.locate(fmt.Errorf("line %d names the same call", lineOf[name]))
		}
		lineOf[name], verdicts = i+1, append(verdicts, v)
	}
	if len(verdicts) == 0 {
		return nil, errors.New("it lists no calls")
	}
	return verdicts, nil
}

// decode reads a call as "writ sinks settle --json" prints it, with the further fields "verdict" and "reply".
func (v *callVerdict) decode(line []byte) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(line, &fields); err != nil {
		return fmt.Errorf("each object must be valid JSON on one line: %w", err)
	}
	for outcome, name := range verdictNames() {
		if string(fields["verdict"]) == strconv.Quote(name) {
			v.Outcome = outcome
		}
	}
	if fields["verdict"] != nil && v.Outcome == 0 {
		return errors.New(`"verdict" must be "happened", "not-happened" or "failed"`)
	}
	if reply := string(fields["reply"]); reply != "null" && reply != `""` {
		v.Reply = fields["reply"]
	}
	delete(fields, "verdict")
	delete(fields, "reply")
	rest, _ := json.Marshal(fields) // they were just decoded
	call := &sinkv1.Call{}
	err := protojson.Unmarshal(rest, call)
	v.id, v.sourceKind, v.sourceID, v.attempts = call.GetEventId(), call.GetSourceKind(), call.GetSourceId(), call.GetAttempts()
	return err
}
