package remote

import (
	"fmt"
	"log/slog"
)

// renewal is a token that a worker has sent, and that has not been accepted yet.
type renewal struct {
	token   string
	refused bool
}

// authenticate checks the worker's token before a ping, and returns an error if the connection must end.
//
// It first tries a pending renewal. One that is refused stays pending, because the node may not know its key or its
// entry yet. The former token then remains in use, and the result says why.
func (c *conn) authenticate(peer Peer) (refusal string, _ error) {
	if peer.Recheck == nil {
		return "", nil
	}
	if err := c.renew(peer); err != nil {
		refusal = err.Error()
	}
	mayKind, err := peer.Recheck()
	if err != nil && refusal != "" {
		return "", fmt.Errorf("%w; its replacement is refused too: %s", err, refusal)
	}
	if err != nil {
		return "", err
	}
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.mayKind = mayKind
	return refusal, nil
}

// renew tries the pending renewal, if there is one. It logs only the first refusal of each.
func (c *conn) renew(peer Peer) error {
	c.pool.mu.Lock()
	pending := c.renewal
	c.pool.mu.Unlock()
	if pending.token == "" || peer.Renew == nil {
		return nil
	}
	var next renewal
	err := peer.Renew(pending.token)
	if err != nil {
		next = renewal{token: pending.token, refused: true}
	}
	if err != nil && !pending.refused {
		c.pool.cfg.Logger.Info("a worker's new token is not accepted yet", slog.String("app", peer.App), slog.String("worker", peer.Name), slog.Any("error", err))
	}
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.renewal == pending {
		c.renewal = next
	}
	return err
}
