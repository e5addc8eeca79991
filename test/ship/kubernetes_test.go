package ship_test

import (
	"cmp"
	"os"
	"testing"
)

// operator runs scripts against the cluster of kubernetes/with-cluster, with the functions of kubernetes/operator.sh.
type operator struct {
	t  *testing.T
	sh *shell
}

func newOperator(t *testing.T) operator {
	t.Helper()
	if os.Getenv("KUBE") == "" {
		t.Skip("SKIP: no Kubernetes:", cmp.Or(os.Getenv("KUBE_MISSING"), `"scripts/stage/kubernetes" starts one`))
	}
	return operator{t, newShell(t)}
}

func (o operator) run(t *testing.T, script string, wanted ...string) string {
	t.Helper()
	return o.sh.run(t, `for file in common operator; do source "$TREE/test/ship/kubernetes/$file.sh"; done; `+script, wanted...)
}

// step runs a subtest. If that fails, it ends the test with the state of all pods.
func (o operator) step(name string, do func(t *testing.T)) {
	if !o.t.Run(name, do) {
		o.t.Fatal(o.sh.run(o.t, `set +e; kubectl get pod -o wide; helm history writ
			for pod in $(kubectl get pod -o name); do kubectl logs --prefix --tail 8 $pod; done; true`))
	}
}

// One cluster goes through the procedures of docs/operate/kubernetes.md.
func TestKubernetes(t *testing.T) {
	o := newOperator(t)
	run, step := o.run, o.step
	run(t, "prepare")
	l := newLoad(t, o.sh)
	underLoad := func(name, script string, wanted ...string) {
		step(name, func(t *testing.T) { l.during(t, func() { run(t, script, wanted...) }) })
	}

	step("a corrected upgrade repairs an installation", func(t *testing.T) {
		run(t, `fails upgrade --set 'extraArgs={--mistyped}' --set rollout.wait=1s
			upgrade & writ cluster init --wait 10m --addr writ-0.writ-nodes:7400; wait $!
			kubectl logs job/writ-guard; kubectl logs job/writ-rollout; writ cluster nodes`, "formed cluster", "not checked", "whose node does not run", "zone-2")
	})
	step("Prometheus verifies the certificate", func(t *testing.T) {
		need(t, "curl")
		name := podMonitor(t).Spec.PodMetricsEndpoints[0].TLSConfig.ServerName
		run(t, "curl -sSf --cacert ca.crt --connect-to ::writ-0.writ-nodes: https://"+name+":7401/metrics", "writ_build_info")
	})
	underLoad("nothing is evicted out of turn", `writ cluster can-stop writ-1 --reserve 1h --holder alice --wait 1m
		refused upgrade --set image.tag=next,rollout.wait=1s; kubectl logs job/writ-rollout
		writ cluster can-stop writ-1 --release --holder alice`, "alice has reserved")
	underLoad("upgrade", `upgrade --set image.tag=next; kubectl logs job/writ-rollout`, "evicted writ-0", "all 3 pods")
	underLoad("roll a bad flag back", `fails upgrade --set 'extraArgs={--mistyped}' --set rollout.wait=10s,rollout.secretName=absent
		kubectl logs job/writ-guard; helm rollback writ; kubectl logs job/writ-rollout`, "there is no token", "all 3 pods")
	underLoad("the script replaces pods", `upgrade --set 'extraArgs={--mistyped}' --set rollout.enabled=false
		kubectl delete pod writ-0; upgrade --set rollout.enabled=false
		WRIT_ADDR= "$TREE/deploy/kubernetes/rollout" shop writ`, "writ-1 can stop", "all 3 pods")
	underLoad("grow", `upgrade --set nodes=4; writ cluster nodes | grep -E '^writ-3 +active'`)
	underLoad("a member keeps its pod", `refused helm rollback writ; forget_rollback
		refused upgrade; kubectl logs job/writ-guard`, "no pod for writ-3")
	underLoad("shrink", `writ cluster remove writ-3; upgrade; kubectl delete pvc data-writ-3`)
	underLoad("change the size of new claims", `before=$(pod_ids); kubectl delete statefulset writ --cascade=orphan
		upgrade --set storage.size=40Gi; [ "$(pod_ids)" = "$before" ]`)
	step("restore", func(t *testing.T) {
		run(t, `kubectl exec deployment/writ-backup -- writ backup create --addr=writ:7400 --ca=/etc/writ/tls/ca.crt --key-file=/etc/writ/backup/backup.pub
			kubectl create job verify --from=cronjob/writ-verify; await_job verify
			use_claim restored; upgrade --set restore.enabled=true; await_job writ-restore
			bucket second; kubectl wait --for=delete --timeout=2m pod -l $nodes
			upgrade; writ cluster resume; writ audit; kubectl get pvc data-writ-0`, "OK")
		l.verify(t)
	})
	underLoad("a restored cluster stays", `refused helm rollback writ; kubectl logs job/writ-guard; forget_rollback
		refused upgrade --set restore.enabled=true`, "a rollback to it would stop the cluster", "restore.enabled would stop it")
	step("recover from one claim", func(t *testing.T) {
		run(t, `kubectl delete statefulset writ --cascade=foreground
			use_claim recovered; upgrade --set 'restore.enabled=true,restore.recoverFrom={restored-writ-2}'; await_job writ-restore
			bucket third; upgrade; writ cluster resume; writ audit`, "/old/restored-writ-2/node", "OK")
		l.verify(t)
	})
	step("workers find all pods", func(t *testing.T) {
		need(t, "python3", "node", "tsc")
		run(t, `cp "$TREE"/test/sdk/testdata/conformance.* .
			tsc -p "$TREE/sdk/typescript" --outDir node_modules/writ/dist; cp "$TREE/sdk/typescript/package.json" node_modules/writ
			export PYTHONPATH=$TREE/sdk/python PYTHONDONTWRITEBYTECODE=1
			serve_with python3 conformance.py; serve_with node conformance.mjs`)
	})
	step("empty volumes form no cluster in its place", func(t *testing.T) {
		run(t, `kubectl delete statefulset writ --cascade=foreground; use_claim pruned; upgrade --no-hooks
			await sh -c 'kubectl logs writ-0 | grep "no initial node has data"'`)
	})
	step("an installation forms one", func(t *testing.T) {
		run(t, `helm uninstall writ --cascade foreground --wait; bucket fourth; upgrade; writ cluster nodes`, "formed cluster", "zone-2")
	})
}
