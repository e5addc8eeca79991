package ship_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// A worker's pod signs in with a projected token, as docs/operate/signon.md sets it up, and outlasts its first token.
func TestKubernetesSignOn(t *testing.T) {
	// Kubernetes issues no token for less than ten minutes, and nodes accept it for another 30 seconds.
	const firstTokenEnds = 10*time.Minute + 30*time.Second
	o := newOperator(t)
	run, step := o.run, o.step
	step("install", func(t *testing.T) {
		run(t, `prepare`)
		run(t, `kubectl create secret generic writ-issuers --from-file=issuers.json="$TREE/examples/signon/kubernetes-issuers.json"
			echo 'issuers: {enabled: true, kubernetes: true}' >>shop.yaml; upgrade`)
	})
	step("the worker connects", func(t *testing.T) {
		run(t, `writ deploy --min-workers 0 -- "$KUBE/worker/worker"
			kubectl apply -f "$TREE/examples/signon/worker.yaml"; kubectl rollout status --timeout 5m deployment/worker
			writ apps list; writ security status`, "1 on writ-0, 1 on writ-1, 1 on writ-2", "kubernetes")
	})
	connected := time.Now()
	step("other accounts and audiences are refused", func(t *testing.T) {
		run(t, `whoami() { kubectl create token "$@" >account.token; WRIT_TOKEN_FILE=account.token writ security whoami; }
			whoami worker --audience writ; fails whoami default --audience writ; fails whoami worker`,
			"kubernetes:system:serviceaccount:shop:worker", "no rule in the issuers file matches", "audience")
	})
	step("its connections outlast the first token", func(t *testing.T) {
		for sent, last := 1, false; !last; sent++ {
			<-time.After(10 * time.Second)
			last = time.Since(connected) > firstTokenEnds
			run(t, fmt.Sprintf(`writ submit --kind order --id o --key k%d --command writ.account.v1.Deposit --data '{"amount_minor": 1}'`, sent),
				fmt.Sprintf(`"%d"`, sent))
		}
		logs := run(t, `kubectl logs --tail -1 -l $nodes`)
		if strings.Count(logs, "a worker has connected") != 3 || strings.Contains(logs, "a worker was lost") {
			t.Errorf("the worker has not kept one connection to each node:\n%s", logs)
		}
	})
}
