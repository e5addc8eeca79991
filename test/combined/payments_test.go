package combined

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"time"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/check"
)

const (
	replyDeadline = 3 * time.Second
	sinkName      = "processor"
	sourceName    = "shop"
	webhookSecret = "the-secret-of-the-webhooks"
)

// setUpPayments defines the sink that calls the processor, and the source of the webhooks.
func (a *application) setUpPayments() {
	w := a.w
	a.processor.start()
	w.credentials.Expect("the signature is not accepted: its time") // sendWebhook allows that only while a clock is wrong
	w.writeFile("secrets/"+sourceName, base64.StdEncoding.EncodeToString([]byte(webhookSecret)))
	sinks := fmt.Sprintf(`{%q: {"tenants": ["*"], "http": {"url": "http://%s/charges", "key_window": %q}}}`, sinkName, processorAddress, a.processor.keyWindow)
	sources := fmt.Sprintf(`{%q: {"tenant": %q, "webhook": {"secret": "secret:%s"}}}`, sourceName, tenants()[0], sourceName)
	w.insist("sinks", "set", "-f", w.writeFile("sinks.json", sinks))
	if a.all[0].webhooks {
		w.insist("sources", "set", "-f", w.writeFile("sources.json", sources))
	}
}

// sendWebhook posts a webhook until it is acknowledged, and sometimes once more.
func (a *application) sendWebhook(u *user) {
	w, q := a.w, a.newCommand(entity.Ref{Tenant: tenants()[0], Kind: a.all[0].name, ID: idOf(u.IntN(busyEntities))}, webhookPrefix, 0)
	q.once = true
	for again := true; again && time.Since(q.issuedAt) < time.Minute; {
		began := time.Now()
		status, err := postWebhook(w, pick(u.Rand, w.addresses(httpPort)...), q.ID, q.cause)
		if status == http.StatusOK {
			w.learn(q, check.Executed, "", nil)
		} else {
			a.webhookFailed = true
			w.learn(q, check.Unknown, fmt.Sprint("webhook ", status, " ", err), nil)
		}
		if status/100 == 4 && status != http.StatusTooManyRequests && !w.timeMayBeWrong(began, time.Now()) {
			w.report(violated("a webhook is not refused for a passing condition", "%v: status %d", q, status))
		}
		again = (status != http.StatusOK || u.IntN(4) == 0) && u.wait(2*time.Second)
	}
	a.send(q, 0)
	u.wait(10 * time.Second)
}

func postWebhook(w *world, address, id, cause string) (status int, err error) {
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	body, now := fmt.Sprintf(`{"type": "do", "id": %q, "cause": %q}`, id, cause), fmt.Sprint(time.Now().Unix())
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.credentials.URL(address+"/in/"+sourceName), strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	mac := hmac.New(sha256.New, []byte(webhookSecret))
	mac.Write([]byte(cause + "." + now + "." + body))
	req.Header.Set("Webhook-Id", cause)
	req.Header.Set("Webhook-Timestamp", now)
	req.Header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	res, err := w.credentials.Transport().RoundTrip(req)
	if err != nil {
		return 0, err
	}
	return res.StatusCode, res.Body.Close()
}

// repairPayments retries the source's rejected records, and settles each unknown call after asking the processor.
func (a *application) repairPayments(lanes []*nodev1.LaneInfo) {
	w := a.w
	if a.all[0].webhooks && a.all[0].defers {
		w.writ("sources", "retry", sourceName, "--all", "--rejected")
	}
	if stuckFor(lanes, "UNKNOWN_EFFECT") && strings.Contains(w.writ("sinks", "settle", sinkName).stderr, "whose record is lost") {
		w.writ("lanes", "replay", "--destination", sinkName, "--reason", "UNKNOWN_EFFECT", "--yes")
	}
	// After a restore, the calls of one lane are parked one after the other.
	for round := 0; round < 10 && stuckFor(lanes, "UNKNOWN_EFFECT") && a.settleCalls(); round++ {
		w.pass(time.Second)
	}
}

// settleCalls reports whether it has found any unknown calls.
func (a *application) settleCalls() bool {
	w, p := a.w, a.processor
	calls, _ := list[sinkv1.Call](w, "sinks", "settle", sinkName) // the next repair lists them again
	for _, call := range calls {
		w.count(callSettled)
		if since := p.firstAttempt(call.GetEventId()); p.keyWindow > time.Hour && !w.was(rolledBack|clockBelieved|clockHeld|sinkUndeclared, since, time.Now()) {
			w.report(violated("a call is parked only if it cannot be repeated", "%v", call))
		}
		w.writ("sinks", "settle", sinkName, call.GetEventId(), p.verdict(call.GetEventId()))
	}
	return len(calls) > 0
}

func (a *application) explains(_ *world, lane *nodev1.LaneInfo) bool {
	return lane.GetSource().GetKind() == sinkName && a.processor.behavior(lane.GetSource().GetId()) == answerUnreadably &&
		strings.Contains(lane.GetLane().GetReason()+lane.GetTrouble(), "UNREADABLE_ANSWER")
}
