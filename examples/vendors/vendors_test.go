package vendors

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"writ/actors/apps/manifest"
	"writ/base/workerproto"
)

// attempt runs a sink function once.
type attempt func(workerproto.FunctionCall) workerproto.Result

func TestGoRecipe(t *testing.T) {
	check(t, "stripe", func(url string) attempt {
		function := manifest.SinkFunction(ChargeWithStripe(url, "sk_test_dummy")).Spec()
		return func(call workerproto.FunctionCall) workerproto.Result {
			result, _ := function.Run(t.Context(), call, nil)
			return result
		}
	})
}

func TestOtherRecipes(t *testing.T) {
	dir := os.Getenv("WRIT_RECIPES")
	if dir == "" {
		t.Skip(`SKIP: needs the vendors' libraries, which "scripts/stage/test-ecosystem" installs`)
	}
	for _, command := range []string{
		"python attempt.py stripe", "python attempt.py openai", "python attempt.py aws",
		"node attempt.mjs stripe", "node attempt.mjs openai", "node attempt.mjs aws",
		"bun attempt.mjs stripe", "bun attempt.mjs openai", "deno -A attempt.mjs stripe", "deno -A attempt.mjs openai",
	} {
		t.Run(command, func(t *testing.T) {
			args := strings.Fields(command)
			check(t, args[len(args)-1], func(url string) attempt { return startScript(t, dir, args, url) })
		})
	}
}

// check compares what a recipe reports with what the vendor has seen. A retry of the library would get the next answer.
func check(t *testing.T, api string, start func(url string) attempt) {
	t.Helper()
	v := &vendor{api: api, answers: make(chan string, 8), keys: make(chan string, 8)}
	v.server = httptest.NewServer(v)
	defer v.server.Close()
	run := start(v.server.URL)
	for _, c := range []struct{ answers, want string }{
		{"ok", "taken"},
		{"decline", "declined"},
		{"busy ok", "postponed"},
		{"fail ok", "unknown"},
		{"ok", "taken"}, // it leaves a connection to reuse
		{"lose busy busy", "unknown"},
		{"lose busy busy", "unknown"},
		{"ok", "taken"},
		{"die", "unknown"},
		{"", "no connection"},
	} {
		for answer := range strings.FieldsSeq(c.answers) {
			v.answers <- answer
		}
		wantRequests := min(1, len(v.answers))
		result := run(workerproto.FunctionCall{Key: "key", Timeout: time.Minute.Microseconds()})
		if got := verdict(result); got != c.want || len(v.keys) != wantRequests {
			text, _ := json.Marshal(result)
			t.Errorf("answers %q: %s after %d requests, want %s after %d: %s", c.answers, got, len(v.keys), c.want, wantRequests, text)
		}
		for len(v.keys) > 0 {
			if key := <-v.keys; api == "stripe" && key != "key" {
				t.Errorf("the vendor has got the key %q", key)
			}
		}
		for len(v.answers) > 0 {
			<-v.answers
		}
	}
}

func verdict(r workerproto.Result) string {
	switch {
	case r.Error != nil:
		return "unknown"
	case r.Reject != nil:
		return "declined"
	case r.NotYet == nil:
		return "taken"
	case r.NotYet.Unreachable:
		return "no connection"
	}
	return "postponed"
}

// vendor books the idempotency key of each request, and gives prepared answers that all three libraries understand.
type vendor struct {
	api           string
	server        *httptest.Server
	answers, keys chan string
}

func (v *vendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	v.keys <- r.Header.Get("Idempotency-Key")
	respond := func(status int, awsError, body string) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("X-Amzn-Errortype", awsError)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
	answer := "lose"
	if len(v.answers) > 0 {
		answer = <-v.answers
	}
	switch answer {
	case "ok":
		respond(http.StatusOK, "", `{"id": "r1", "MessageId": "r1", "object": "response", "output": []}`)
	case "decline":
		status := http.StatusBadRequest
		if v.api == "stripe" {
			status = http.StatusPaymentRequired
		}
		respond(status, "MessageRejected", `{"error": {"type": "card_error"}}`)
	case "busy":
		respond(http.StatusTooManyRequests, "TooManyRequestsException", `{"error": {"type": "invalid_request_error", "code": "rate_limit"}}`)
	case "fail":
		respond(http.StatusInternalServerError, "InternalFailure", `{"error": {"type": "api_error"}}`)
	case "die":
		_ = v.server.Listener.Close()
		v.server.Config.SetKeepAlivesEnabled(false) // closes the idle connections
		panic(http.ErrAbortHandler)
	case "lose":
		panic(http.ErrAbortHandler)
	}
}

// startScript runs a recipe in an environment of its own, so that no library finds real credentials or addresses.
func startScript(t *testing.T, dir string, args []string, url string) attempt {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	cmd.Env = []string{
		"HOME=" + dir, "PATH=" + os.Getenv("PATH"), "DO_NOT_TRACK=1", "DENO_NO_UPDATE_CHECK=1",
		"STRIPE_URL=" + url, "STRIPE_KEY=sk_test_dummy",
		"OPENAI_BASE_URL=" + url, "OPENAI_API_KEY=dummy", "MODEL=dummy",
		"AWS_ENDPOINT_URL=" + url, "AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=dummy",
		"AWS_REGION=eu-west-1", "AWS_DEFAULT_REGION=eu-west-1", "AWS_EC2_METADATA_DISABLED=true",
	}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = in.Close(), cmd.Wait() })
	results := json.NewDecoder(out)
	return func(call workerproto.FunctionCall) (result workerproto.Result) {
		if err := errors.Join(json.NewEncoder(in).Encode(call), results.Decode(&result)); err != nil {
			t.Fatal(err)
		}
		return result
	}
}
