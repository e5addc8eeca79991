package auth

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/api/oidc"
)

// identify returns the identity of a JSON Web Token whose verdict is missing or outdated. It waits only for a token that
// is new to this node, and not at all if ctx has ended.
func (c *Credentials) identify(ctx context.Context, p *policy, text string, earlier *verdict) (Identity, error) {
	if earlier == nil {
		earlier = &verdict{arrived: time.Now()}
		if !c.newTokens.wait(ctx) {
			return Identity{}, model.Errorf(model.NotExecuted, "the call ended before its token was checked")
		}
	}
	v := c.verify(ctx, p, text, earlier.arrived)
	if len(text) <= oidc.MaxTokenBytes {
		c.verdicts.put(text, v)
	}
	return v.at(c.now())
}

// verify checks a token in full. The signature comes after the checks that need no key, so that a token which would be
// refused anyway causes no fetch.
func (c *Credentials) verify(ctx context.Context, p *policy, text string, arrived time.Time) *verdict {
	v := &verdict{arrived: arrived, version: p.version}
	token, err := oidc.Parse(text)
	if err != nil {
		return v.refuse(err)
	}
	from := p.issuers.find(token.Issuer)
	if from == nil {
		return v.refuse(fmt.Errorf(`its issuer %.100q is not in the issuers file: compare it with "writ security status"`, token.Issuer))
	}
	if err := from.checkAudience(token); err != nil {
		return v.refuse(err)
	}
	if err := token.Validity.Check(c.now()); err != nil {
		return v.provisional().refuse(err)
	}
	switch err := from.keys.Verify(ctx, token, arrived); {
	case errors.Is(err, oidc.ErrKeyPending):
		v.err = model.Errorf(model.NotExecuted, `%v: retry, and if this lasts, see the issuer %q in "writ security status"`, err, from.name).Retry(time.Second)
		return v.provisional()
	case errors.Is(err, oidc.ErrUnknownKey):
		return v.provisional().refuse(err)
	case err != nil:
		return v.refuse(err)
	}
	v.validity = token.Validity
	if v.id, err = from.grant(token); err != nil {
		v.err = model.Errorf(model.Denied, "%v", err)
	}
	v.id.version = p.version
	return v
}

// These constants pace the checks of new tokens.
const (
	newTokensPerCPU = 200 // per second
	newTokenBurst   = time.Second
	maxNewTokenWait = 100 * time.Millisecond
)

// pacer slows down callers that present many new tokens, so that checking signatures leaves the CPU to other calls. It
// refuses nobody, because a flood of bad tokens could then keep good ones out.
type pacer struct {
	mu   sync.Mutex
	next time.Time // of the next free turn
}

// wait waits for a turn, but no longer than maxNewTokenWait. It returns false if ctx ends first.
func (p *pacer) wait(ctx context.Context) bool {
	p.mu.Lock()
	now := time.Now()
	delay := min(max(p.next.Sub(now), -newTokenBurst), maxNewTokenWait)
	if delay <= 0 || ctx.Err() == nil {
		p.next = now.Add(delay + time.Second/time.Duration(newTokensPerCPU*runtime.GOMAXPROCS(0)))
	}
	p.mu.Unlock()
	return delay <= 0 || syncutil.Sleep(ctx, delay)
}
