package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"writ/base/testutil"
	"writ/internal/tools/process"
	"writ/test/bench/peers/aged"
	"writ/test/bench/peers/volume"
)

// onOldData is the subcommand "aged". It starts the emulators of its volumes as "aged emulate".
func onOldData(args []string) error {
	if len(args) > 0 && args[0] == "emulate" {
		return volume.Emulate(args[1:])
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	self := fmt.Sprintf("/proc/%d/exe", os.Getpid())
	found, err := aged.Run(ctx, aged.Config{Emulator: []string{self, "aged", "emulate"}, OpenShop: openAgedShop}, args, os.Stdout)
	var targets []target
	for _, t := range found {
		targets = append(targets, target{t.Name, t.Value, t.Sign, t.Bound})
	}
	verdicts, _ := judge(targets)
	_, writeErr := io.WriteString(os.Stdout, verdicts)
	return errors.Join(err, writeErr)
}

// agedShop is the shop on a cluster that may have sold items before.
type agedShop struct {
	caller *shopCaller
	vendor *vendor
	worker *process.Process // or nil
}

func openAgedShop(ctx context.Context, binary string, grpc, web []string, inWorker bool) (_ aged.Shop, err error) {
	s := &agedShop{
		caller: &shopCaller{routes: writRoutes(), scheme: "http", client: pooledClient(), addresses: web, placed: map[string]order{}},
		vendor: startVendor(false),
	}
	sink := fmt.Sprintf(`{"http": {"url": %q, "key_window": "24h"}}`, s.vendor.server.URL)
	if inWorker {
		sink = "{}"
		err = s.deployWorker(ctx, binary, grpc[0])
	}
	if err == nil {
		sinks := strings.NewReader(fmt.Sprintf(`{"payments": %s, "carrier": %[1]s}`, sink))
		_, err = process.Run(ctx, process.Command{Args: []string{binary, "sinks", "set", "--yes", "--addr", grpc[0], "-f", "-"}, Input: sinks})
	}
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		err = testutil.Poll(ctx, "stock the items", s.restock)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *agedShop) deployWorker(ctx context.Context, binary, address string) (err error) {
	args := []string{binary, "worker", s.vendor.server.URL}
	env := []string{"WRIT_URL=http://" + strings.Join(s.caller.addresses, ",http://")}
	if s.worker, err = process.Start(process.Command{Args: args, Env: env, Log: os.DevNull}); err != nil {
		return err
	}
	_, err = process.Run(ctx, process.Command{Args: append([]string{binary, "deploy", "--addr", address, "--"}, args...)})
	return err
}

// restock brings every item back to the initial stock, which the audit expects.
func (s *agedShop) restock(ctx context.Context) error {
	for item := range items {
		url := s.caller.url(fmt.Sprint("stock/", item, "/Stock"))
		add := func(count int64) error {
			status, body, err := postJSON(ctx, s.caller.client, url, rand.Text(), stock{count, priceCents})
			if err == nil && status != http.StatusOK {
				return fmt.Errorf("stock item %d: status %d: %s", item, status, body)
			}
			return err
		}
		if err := add(0); err != nil { // the item must exist to be read
			return err
		}
		left, err := s.caller.read(ctx, item)
		if err != nil {
			return err
		}
		if err := add(initialStock - left.Count); err != nil {
			return err
		}
	}
	return nil
}

func (s *agedShop) Place(ctx context.Context) error {
	c := make(command, commandHead)
	rand.Read(c)
	_, err := s.caller.execute(ctx, c)
	return err
}

func (s *agedShop) Audit(ctx context.Context) error { return s.caller.audit(ctx, s.vendor) }

func (s *agedShop) Close() {
	s.worker.Kill()
	s.caller.client.CloseIdleConnections()
	s.vendor.server.Close()
}
