package auth

import (
	"strings"
	"sync"
	"time"

	"writ/base/model"
	"writ/internal/api/oidc"
)

const (
	// These limit the memory for the verdicts on accepted and on refused tokens.
	maxAcceptedBytes = 32 << 20
	maxRefusedBytes  = 4 << 20
	// verdictBytes is about the size of a verdict and its place in a map, without its texts.
	verdictBytes = 400
	// refusalLifetime is how long a refusal is remembered. It outlasts the fetch that settles an unknown key.
	refusalLifetime = 2 * oidc.RefreshInterval
)

// verdict is the result of checking a JSON Web Token. It does not change once it is in the cache.
type verdict struct {
	arrived  time.Time // when the node first saw the token
	version  uint64    // of the policy under which the verdict holds; 0 if the token must be checked again
	id       Identity
	validity oidc.Validity // zero unless the signature is good
	err      *model.Error
}

func (v *verdict) refuse(reason error) *verdict {
	v.err = errRefused(reason)
	return v
}

// provisional marks a verdict that can change without a change of the policy.
func (v *verdict) provisional() *verdict {
	v.version = 0
	return v
}

// at returns the answer to a call at the given time.
func (v *verdict) at(now time.Time) (Identity, error) {
	// A genuine token that has expired is refused as such, even if no rule matches it.
	if !v.validity.Expiry.IsZero() {
		if err := v.validity.Check(now); err != nil {
			return Identity{}, errRefused(err)
		}
	}
	if v.err != nil {
		own := *v.err // callers may add to an error
		return v.id, &own
	}
	return v.id, nil
}

func errRefused(reason error) *model.Error {
	return model.Errorf(model.Unauthenticated, "the token is refused: %v", reason)
}

func (v *verdict) size(token string) int {
	size := verdictBytes + len(token) + len(v.id.Name) + len(v.id.subject)
	if v.err != nil {
		size += len(v.err.Message)
	}
	return size
}

// verdictCache remembers verdicts by their token, because a call asks several times and a signature takes longer to
// check than a command to execute. Even a SHA-256 of the token would be a noticeable part of a command. Refused tokens
// have a limit of their own, so that they cannot displace accepted ones.
type verdictCache struct {
	mu                sync.RWMutex
	accepted, refused verdictMap
}

// get returns the verdict on a token, or nil.
func (c *verdictCache) get(token string) *verdict {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if v := c.accepted.byToken[token]; v != nil {
		return v
	}
	return c.refused.byToken[token]
}

func (c *verdictCache) put(token string, v *verdict) {
	token = strings.Clone(token) // it may be part of a larger text
	c.mu.Lock()
	defer c.mu.Unlock()
	c.accepted.remove(token)
	c.refused.remove(token)
	if v.err == nil {
		c.accepted.add(token, v, maxAcceptedBytes)
	} else {
		c.refused.add(token, v, maxRefusedBytes)
	}
}

// sweep forgets expired tokens and old refusals.
func (c *verdictCache) sweep(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.accepted.removeIf(func(v *verdict) bool { return !now.Before(v.validity.End()) })
	c.refused.removeIf(func(v *verdict) bool { return time.Since(v.arrived) > refusalLifetime })
}

// verdictMap is a map that knows its size.
type verdictMap struct {
	byToken map[string]*verdict
	bytes   int
}

// add inserts a new token, and removes arbitrary others to stay within the limit.
func (m *verdictMap) add(token string, v *verdict, limit int) {
	m.bytes += v.size(token)
	for other := range m.byToken {
		if m.bytes <= limit {
			break
		}
		m.remove(other)
	}
	if m.byToken == nil {
		m.byToken = map[string]*verdict{}
	}
	m.byToken[token] = v
}

func (m *verdictMap) remove(token string) {
	if v := m.byToken[token]; v != nil {
		m.bytes -= v.size(token)
		delete(m.byToken, token)
	}
}

func (m *verdictMap) removeIf(outdated func(*verdict) bool) {
	for token, v := range m.byToken {
		if outdated(v) {
			m.remove(token)
		}
	}
}
