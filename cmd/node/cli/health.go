package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"writ/actors/client"
	"writ/base/rpc"
	"writ/base/socket"
	"writ/base/syncutil"
	"writ/base/textutil"
)

// healthCommand asks a node whether it is ready. It serves as the health check of containers, which have no
// curl.
type healthCommand struct {
	HTTP        string        `name:"http" env:"WRIT_HTTP" help:"HTTP address of the node. Default: the one in --address-file, else 127.0.0.1:7401."`
	AddressFile string        `env:"WRIT_ADDRESS_FILE" type:"path" help:"File to which \"writ serve\" has written its HTTP address."`
	Path        string        `default:"/readyz" enum:"/readyz,/healthz,/startupz" help:"Endpoint to check: /readyz, /healthz or /startupz."`
	Wait        time.Duration `help:"Wait up to this long for the node to become ready."`

	names socket.Resolver
}

// askTimeout limits one request, because a frozen node accepts the connection but never responds.
const askTimeout = 5 * time.Second

// Run implements the subcommand.
func (c *healthCommand) Run(ctx context.Context, std streams) error {
	if c.HTTP == "" {
		written, _ := textutil.ReadFile(c.AddressFile) // ignore the error and use the default address, because "writ dev" writes no address file
		c.HTTP = cmp.Or(strings.TrimSpace(string(written)), "127.0.0.1:7401")
	}
	if err := client.CheckAddress(c.HTTP); err != nil {
		return usage("--http: %w", err)
	}
	log.SetOutput(io.Discard) // silence net/http, which logs a line if a server sends data before the request
	ctx, cancel := context.WithTimeout(socket.WithResolver(ctx, &c.names), cmp.Or(c.Wait, socket.ConnectTimeout+askTimeout))
	defer cancel()
	var lastBody string // the body of the last response
	var lastErr error
	for first := true; ; first = false {
		ok, text, err := c.ask(ctx)
		if ok {
			fmt.Fprint(std.out, text)
			return nil
		}
		if first || ctx.Err() == nil { // keep the previous result if --wait ended during this request
			lastBody, lastErr = text, err
		}
		if c.Wait > 0 && syncutil.Sleep(ctx, 200*time.Millisecond) {
			continue
		}
		if lastErr != nil {
			return lastErr
		}
		fmt.Fprint(std.out, lastBody)
		return errSilent
	}
}

func (c *healthCommand) ask(ctx context.Context) (ok bool, text string, err error) {
	host, _, _ := net.SplitHostPort(loopback(c.HTTP))
	if _, err := c.names.Lookup(ctx, host); err != nil && socket.Replacement() == nil {
		return false, "", fmt.Errorf("no node answers at %s: %w", c.HTTP, err)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+loopback(c.HTTP)+c.Path, nil)
	if err != nil {
		return false, "", err
	}
	// Use a new transport, so that HTTP_PROXY is ignored.
	res, err := (&http.Client{Transport: &http.Transport{DialContext: socket.DialHTTP, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		if whole, ok := errors.AsType[*url.Error](err); ok { // unwrap the error, because its text repeats the URL
			err = whole.Err
		}
		return false, "", fmt.Errorf("no node answers at %s: %s", c.HTTP, strings.ReplaceAll(rpc.DialReason(err), context.DeadlineExceeded.Error(), "timed out"))
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, 64<<10))
	return res.StatusCode == http.StatusOK, string(body), err
}
