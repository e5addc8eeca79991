package node_test

import (
	"testing"

	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func TestStopSucceedsWhileAHandlerHangs(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		acts := newActing()
		c := newCluster(t, 1, acts.conf)
		cl := writv1.NewEntityServiceClient(c.dial("n1"))
		answered := make(chan answer, 1)
		req := command(t, "actor", "a", "k", &testingv1.Act{What: "wait"})
		go func() { answered <- submit(t.Context(), cl, req) }()
		<-acts.began
		if err := c.nodes["n1"].Stop(t.Context()); err != nil {
			t.Errorf("stop: %v", err)
		}
		close(acts.finish)
		if got := <-answered; got.first() {
			t.Errorf("the stopped node has executed the command: %v", got)
		}
		c.restart("n1")
		if got := submit(t.Context(), writv1.NewEntityServiceClient(c.dial("n1")), req); !got.first() {
			t.Errorf("the retry after a restart: %v", got)
		}
	})
}
