package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/nodetest"
	"writ/internal/services/source"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/helpers/virtual"
)

// hubSecret suits every signature scheme.
const hubSecret = "whsec_dGhlIHNlY3JldCBvZiB0aGUgaHViJ3Mgc291cmNl"

const hubDefinition = `{"webhook": {"secret": "secret:hub", "signature": "github", "retry_horizon": "1h"},
	"routes": {"ping": "ignore", "*": {"kind": "fund", "command": "Deposit", "id": "/id", "fields": "/data"}}}`

// hub is a cluster whose source takes GitHub's webhooks. Each deposits 1 into a fund of its own.
type hub struct {
	*nodetest.Cluster
	t    *testing.T
	writ caller
	// definition is that of the source.
	definition string
	// repaired makes the handler accept what it has postponed or failed at.
	repaired atomic.Bool
}

func (h *hub) app() worker.App {
	const funds entity.Name[*accountv1.Balance] = "fund"
	k, deposit := funds.Kind(), entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](funds)
	deposit.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		switch how := cmd.GetReference(); {
		case how == "postponed" && !h.repaired.Load():
			return nil, c.NotYet(time.Second, "CLOSED", "the fund is closed")
		case how == "second" && s.GetAmountMinor() == 0:
			return nil, c.NotYet(time.Second, "EMPTY", "the fund is empty")
		case len(how) == 1: // a digit, which shows the order
			s.AmountMinor = 10*s.GetAmountMinor() + int64(how[0]-'0')
			return s, nil
		case how == "failing" && !h.repaired.Load():
			return nil, errors.New("a bug")
		case strings.HasPrefix(how, "slow"):
			c.SetTimer("end", entity.Timer{After: 12 * time.Minute, Command: &accountv1.Withdraw{Reference: how}})
			return nil, c.ReplyLater(time.Hour)
		}
		s.AmountMinor++
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, end *accountv1.Withdraw) (*accountv1.Balance, error) {
		if end.GetReference() == "slowly declined" {
			deposit.Pending(c).Reject(entity.FailedPrecondition, "DECLINED", "no")
			return s, nil
		}
		s.AmountMinor++
		deposit.Pending(c).Reply(s)
		return s, nil
	})
	return worker.App{Name: "funds.v1", Kinds: []entity.Definer{k}}
}

func newHub(t *testing.T, nodes int) *hub {
	t.Helper()
	return newHubWith(t, nodes, hubDefinition)
}

func newHubWith(t *testing.T, nodes int, definition string) *hub {
	t.Helper()
	secure(t, "fund")
	h := &hub{Cluster: startCluster(t, nodes, account.Kinds, withAPI), t: t, definition: definition}
	h.writ = func(t *testing.T, args ...string) result {
		t.Helper()
		return towards("--addr", h.Addresses("n1").GRPC)(t, args...)
	}
	h.SetSecret("hub", hubSecret)
	expectOutput(t, h.writ(t, "deploy", "--min-workers", "0", "--file", manifestFileOf(t, h.app())), 0, "is at version")
	h.DefineSources(credentialsOf(t).Sources(t, `{"hub": `+definition+`}`))
	return h
}

// send posts a webhook once, and waits ten seconds, as GitHub does. The status is 0 without an answer. The id
// names the fund, up to a hyphen.
func (h *hub) send(address, id, reference string, headers ...string) (status int, answer string, _ error) {
	fund, _, _ := strings.Cut(id, "-")
	body := fmt.Sprintf(`{"id": %q, "data": {"reference": %q}}`, fund, reference)
	ctx, cancel := context.WithTimeout(h.t.Context(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, credentialsOf(h.t).URL(address+"/in/hub"), strings.NewReader(body))
	if err == nil {
		secret := func(string) (string, error) { return hubSecret, nil }
		req.Header, err = source.Sign(h.definition, secret, id, []byte(body), append(headers, "X-GitHub-Event: push"))
	}
	if err != nil {
		h.t.Error(err)
		return 0, "", err
	}
	res, err := (&http.Client{Transport: credentialsOf(h.t).Transport()}).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return res.StatusCode, string(text), err
}

func (h *hub) balance(id string) int64 {
	h.t.Helper()
	res, err := h.Client().Read(h.t.Context(), "fund", id, client.ReadOptions{})
	noError(h.t, err)
	balance, _ := res.State.(*accountv1.Balance)
	return balance.GetAmountMinor()
}

// status returns the source's status, with single spaces.
func (h *hub) status() string {
	return strings.Join(strings.Fields(h.writ(h.t, "sources", "status", "hub", "--from", "1").out), " ")
}

func (h *hub) expect(texts ...string) {
	h.t.Helper()
	awaitSuccess(h.t, func() error {
		status := h.status()
		for _, text := range texts {
			if absent, negated := strings.CutPrefix(text, "no "); strings.Contains(status, absent) == negated {
				return fmt.Errorf("want %q in the status: %s", text, status)
			}
		}
		return nil
	})
}

func TestUnfinishedWebhooks(t *testing.T) { virtual.Test(t, testUnfinishedWebhooks) }

func testUnfinishedWebhooks(t *testing.T) {
	h := newHub(t, 1)
	address := h.Addresses("n1").HTTP
	send := func(id, reference string, want int) {
		t.Helper()
		if status, answer, err := h.send(address, id, reference); status != want {
			t.Errorf("webhook %s: %d %s %v, want %d", id, status, answer, err, want)
		}
	}

	t.Log("a webhook waits for the worker")
	_, _, _ = h.send(address, "early", "")
	h.expect("1 webhook not finished yet")
	runWorker(t, address, h.app())
	h.expect("0 ignored, 1 command", "no not finished yet", "no PROBLEM")
	send("early", "", http.StatusOK)

	t.Log("a running saga is no problem, but its rejection is")
	send("slow", "slow", 0)
	send("declined", "slowly declined", 0)
	<-time.After(11 * time.Minute)
	h.expect("2 webhooks not finished yet", "no PROBLEM")
	<-time.After(90 * time.Second)
	h.expect("webhook declined rejected open", "1 rejected, 0 unreadable, 0 ignored, 3 commands", "no not finished yet")

	t.Log("what stays unfinished is listed, and can be retried")
	send("failing", "failing", http.StatusInternalServerError)
	send("postponed", "postponed", http.StatusServiceUnavailable)
	h.expect("webhook failing unreadable open", "1 webhook not finished yet")
	<-time.After(5 * time.Minute)
	h.expect("webhook postponed unreadable open", "no not finished yet")
	expectOutput(t, h.writ(t, "sources", "pause", "hub"), 0, "")
	send("paused", "", http.StatusServiceUnavailable)
	send("early", "", http.StatusServiceUnavailable)
	h.expect("webhook paused unreadable open", "no webhook early")
	h.repaired.Store(true)
	<-time.After(time.Minute)
	if h.balance("paused") != 0 {
		t.Error("a paused source has executed a webhook")
	}
	expectOutput(t, h.writ(t, "sources", "resume", "hub"), 0, "")
	send("paused", "", http.StatusOK)
	expectOutput(t, h.writ(t, "sources", "retry", "hub", "--all"), 0, "executed")
	for _, id := range []string{"early", "slow", "failing", "postponed", "paused"} {
		send(id, map[bool]string{true: id}[id != "early" && id != "paused"], http.StatusOK)
		if got := h.balance(id); got != 1 {
			t.Errorf("webhook %s has had %d effects", id, got)
		}
	}

	t.Log("a refusal before the verification is counted")
	send("large", strings.Repeat("x", 1<<20), http.StatusRequestEntityTooLarge)
	expectOutput(t, h.writ(t, "sources", "list"), 0, "more than 1 MiB")
}

func TestHeldWebhooksKeepTheirOrder(t *testing.T) { virtual.Test(t, testHeldWebhooksKeepTheirOrder) }

func testHeldWebhooksKeepTheirOrder(t *testing.T) {
	h, sent := newHub(t, 3), 0
	send := func(fund, reference string, want int) (id string) {
		t.Helper()
		sent++
		id = fmt.Sprint(fund, "-", sent)
		if status, answer, err := h.send(h.Addresses(fmt.Sprint("n", sent%3+1)).HTTP, id, reference); status != want {
			t.Errorf("webhook %s: %d %s %v, want %d", id, status, answer, err, want)
		}
		return id
	}
	want := func(fund string, balance int64) {
		t.Helper()
		if got := h.balance(fund); got != balance {
			t.Errorf("fund %s has %d, want %d", fund, got, balance)
		}
	}
	address := h.Addresses("n1").HTTP
	stopWorker := runReadyWorker(t, address, h.app())
	executed := send("new", "1", http.StatusOK)
	stopWorker()

	t.Log("without a worker, all are held, and only a redelivery is answered")
	for _, digit := range []string{"2", "3", "4", "5"} {
		send("new", digit, http.StatusServiceUnavailable)
		send("quiet", digit, http.StatusServiceUnavailable)
		<-time.After(20 * time.Second) // each gets another pause between its attempts
	}
	if status, answer, _ := h.send(address, executed, "1"); status != http.StatusOK {
		t.Errorf("a redelivery: %d %s", status, answer)
	}

	t.Log("they run before a new one, and in the background")
	runReadyWorker(t, address, h.app())
	send("new", "6", http.StatusOK)
	want("new", 123456)
	h.expect("no not finished yet", " 10 commands")
	want("quiet", 2345)

	t.Log("one that has reached its handler is passed")
	send("waits", "second", http.StatusServiceUnavailable)
	send("waits", "7", http.StatusOK)
	send("fails", "failing", http.StatusInternalServerError)
	send("fails", "7", http.StatusOK)
	send("runs", "slow", 0)
	send("runs", "7", http.StatusOK)
	h.expect("1 webhook not finished yet")
	want("waits", 8)
	want("fails", 7)
	want("runs", 7)
}

func TestWebhooksOfSendersThatRetryAreHeld(t *testing.T) {
	virtual.Test(t, testWebhooksOfSendersThatRetryAreHeld)
}

func testWebhooksOfSendersThatRetryAreHeld(t *testing.T) {
	h := newHubWith(t, 1, `{"webhook": {"secret": "secret:hub", "retry_horizon": "1h"},
		"routes": {"*": {"kind": "fund", "command": "Deposit", "id": "/id", "fields": "/data"}}}`)
	address := h.Addresses("n1").HTTP
	send := func(id, reference string, want int) {
		t.Helper()
		if status, answer, err := h.send(address, id, reference); status != want {
			t.Errorf("webhook %s: %d %s %v, want %d", id, status, answer, err, want)
		}
	}
	send("a-1", "1", http.StatusServiceUnavailable)
	send("a-2", "2", http.StatusServiceUnavailable)
	send("quiet", "", http.StatusServiceUnavailable)
	h.expect("3 webhooks not finished yet")
	runReadyWorker(t, address, h.app())
	send("a-3", "3", http.StatusOK)
	send("a-1", "1", http.StatusOK)
	h.expect("no not finished yet", "no PROBLEM")
	if a, quiet := h.balance("a"), h.balance("quiet"); a != 123 || quiet != 1 {
		t.Errorf("the funds have %d and %d", a, quiet)
	}

	t.Log("what the handler or a pause refuses is left to the sender")
	send("failing", "failing", http.StatusInternalServerError)
	send("postponed", "postponed", http.StatusServiceUnavailable)
	expectOutput(t, h.writ(t, "sources", "pause", "hub"), 0, "")
	send("paused", "", http.StatusServiceUnavailable)
	h.expect("no not finished yet", "no PROBLEM")
}

func TestWebhooksThroughRestarts(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	virtual.Test(t, testWebhooksThroughRestarts)
}

func testWebhooksThroughRestarts(t *testing.T) {
	const webhooks = 1000
	h, names := newHub(t, 3), []string{"n1", "n2", "n3"}
	var addresses [3]atomic.Pointer[string]
	for i, name := range names {
		addresses[i].Store(new(h.Addresses(name).HTTP))
	}
	stopWorker := runWorker(t, *addresses[0].Load(), h.app())

	var verified [webhooks]bool
	var sending sync.WaitGroup
	for i := range webhooks {
		sending.Go(func() {
			<-time.After(time.Duration(i) * 150 * time.Millisecond)
			status, answer, err := h.send(*addresses[i%3].Load(), fmt.Sprint("w", i), "")
			verified[i] = status != 0 && !strings.Contains(answer, "the node is starting") || errors.Is(err, context.DeadlineExceeded)
		})
	}
	for round := range 6 {
		i := round % 3
		<-time.After(5 * time.Second)
		stopWorker()
		<-time.After(12 * time.Second)
		h.Kill(names[i])
		<-time.After(3 * time.Second)
		h.Restart(names[i])
		addresses[i].Store(new(h.Addresses(names[i]).HTTP))
		stopWorker = runWorker(t, *addresses[(i+2)%3].Load(), h.app())
	}
	sending.Wait()
	<-time.After(time.Minute)
	h.expect("no not finished yet")

	status, counts := h.status(), map[string]int{}
	for i := range webhooks {
		id := fmt.Sprint("w", i)
		switch effects := h.balance(id); {
		case effects == 1:
			counts["executed"]++
		case effects == 0 && strings.Contains(status, "webhook "+id+" "):
			counts["listed"]++
		case effects == 0 && !verified[i]:
			counts["sent to a node that was down, or that died or started before it answered"]++
		default:
			t.Errorf("webhook %s has had %d effects, and is not listed", id, effects)
		}
	}
	t.Log(counts)
}
