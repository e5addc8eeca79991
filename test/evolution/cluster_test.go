package evolution

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/base/testutil"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// cluster is one node, as its users reach it.
type cluster struct {
	*testing.T
	grpc, url string
}

func startCluster(t *testing.T) cluster {
	t.Helper()
	at := nodetest.Start(t, 1, account.Kinds, func(c *node.Config) { c.Web.API = "on" }).Addresses("n1")
	return cluster{t, at.GRPC, "http://" + at.HTTP}
}

// writ runs a subcommand, whose first arguments are separated by spaces.
func (c cluster) writ(line string, more ...string) (status int, output string) {
	var out, errs bytes.Buffer
	status = cli.Run(c.Context(), slices.Concat(strings.Fields(line), []string{"--addr", c.grpc}, more), &out, &errs, account.Kinds()...)
	return status, out.String() + errs.String()
}

func (c cluster) deploy(flags string, worker []string) (status int, output string) {
	return c.writ("deploy "+flags, append([]string{"--"}, worker...)...)
}

// start runs a worker until stop is called or the test ends.
func (c cluster) start(worker []string) (stop func()) {
	return processtest.Start(c.T, process.Command{Args: worker, Env: []string{"WRIT_URL=" + c.url}}).Kill
}

// call sends a request, which is a POST if it has a body. Like a client, it retries while the cluster asks for that.
// The body is also the idempotency key.
func (c cluster) call(path, body string) (status int, response string) {
	method := map[bool]string{true: http.MethodGet, false: http.MethodPost}[body == ""]
	response = testutil.WaitFor(c.T, func(ctx context.Context) (string, error) {
		req, err := http.NewRequestWithContext(ctx, method, c.url+"/v1/"+path, strings.NewReader(body))
		if err != nil {
			return "", err
		}
		if body != "" && !strings.HasSuffix(path, "/query") {
			req.Header.Set("Idempotency-Key", fmt.Sprintf("%x", body))
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return "", err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		status = res.StatusCode
		if status > http.StatusInternalServerError || status == http.StatusConflict || status == http.StatusTooManyRequests {
			err = fmt.Errorf("%s: %s", path, text)
		}
		return string(text), err
	})
	return status, response
}

func toJSON[T any](value T) string {
	text, _ := json.Marshal(value)
	return string(text)
}

// fromJSON returns the zero value for a text that does not fit.
func fromJSON[T any](text string) (value T) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	_ = d.Decode(&value)
	return value
}
