package node

import (
	"context"
	"errors"
	"sync"
)

// Kill ends the node as the others see the end of its process: it hands no leadership over,
// finishes no call and says nothing to gossip. It is for tests. The files are then closed, so
// that this process can open the directory again.
func (n *Node) Kill() error {
	n.stopOnce.Do(func() {
		n.stopped = make(chan struct{})
		defer close(n.stopped)
		over, cancel := context.WithCancel(context.Background())
		cancel()
		// All at once: a part that lived on would tell the others of the rest.
		var silenced sync.WaitGroup
		var gossip, replicas error
		silenced.Go(func() { n.server.Shutdown(over) })
		silenced.Go(n.web.close)
		silenced.Go(func() { gossip = n.local.Gossip.Close() })
		if p := n.local.Parts(); p != nil {
			silenced.Go(func() { replicas = p.Host.Close(context.Background()) })
		}
		n.cancel()
		silenced.Wait()
		n.wg.Wait()
		n.stopErr = errors.Join(gossip, replicas, n.close(context.Background()))
	})
	<-n.stopped
	return n.stopErr
}
