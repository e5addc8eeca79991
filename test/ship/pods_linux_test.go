package ship_test

import (
	"fmt"
	"maps"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
)

// createSecrets runs the manual's commands that create the Secrets, which become directories.
func (k *kube) createSecrets(t *testing.T) {
	t.Helper()
	k.run(t, `echo WRIT_BACKUPS=/bucket/first >bucket.env
		kubectl() { shift 5; secret=$1; shift; mkdir $secret; cp "${@#*=}" $secret; }
		eval "$(sed -n '/^ *new="openssl/,/secret generic writ-bucket/p' "$TREE/docs/operate/kubernetes.md" | sed -n '/^ *[0-9]\. /d; /`+"```"+`/d; p')"
		chmod -R a+rX .`)
	k.env = append(k.env, "WRIT_CA=ca.crt", "WRIT_TOKEN_FILE=admin.token")
}

// writ runs a script whose writ commands reach the pod writ-1, as they would through a port forward.
func (k *kube) writ(t *testing.T, script string, wanted ...string) string {
	t.Helper()
	return k.run(t, `mkfifo port; kubectl port-forward pod/writ-1 :7400 >port 2>/dev/null & trap "kill $!" EXIT
		exec 3<port; rm port; read -r _ _ WRIT_ADDR _ <&3; export WRIT_ADDR; `+script, wanted...)
}

func (k *kube) awaitReady(t *testing.T) {
	t.Helper()
	for name, p := range k.pods {
		k.run(t, "writ health --wait 120s --http "+p.ip+":7401")
		k.wasReady[p.ip] = true
		if c := k.container(); !k.probe(name, c.StartupProbe) || !k.probe(name, c.LivenessProbe) {
			t.Fatalf("a probe of %s fails", name)
		}
	}
}

// One cluster of rendered pods goes through the procedures of docs/operate/kubernetes.md.
func TestPodsRun(t *testing.T) {
	t.Parallel()
	need(t, "openssl", "curl")
	k := newKube(t)
	k.createSecrets(t)
	k.serveAPI(t)
	nodes := func(values ...string) manifests { return render(t, values...) }
	keptMajority := func(t *testing.T) {
		t.Helper()
		if k.minReady < 2 {
			t.Errorf("only %d pods stayed ready", k.minReady)
		}
	}
	step := func(name string, run func(t *testing.T)) {
		if !t.Run(name, run) {
			t.FailNow()
		}
	}
	curl := func(port int, path string) string {
		name := podMonitor(t).Spec.PodMetricsEndpoints[0].TLSConfig.ServerName
		return fmt.Sprintf("curl -sSf --noproxy '*' --cacert ca.crt --resolve %s:%d:%s https://%[1]s:%[2]d%[4]s", name, port, k.pods["writ-0"].ip, path)
	}
	const rollout = `"$TREE/deploy/kubernetes/rollout" `
	// A frozen pod stays down, because the controller replaces only pods that have ended.
	freeze, thaw := "docker pause $ID-writ-0", "docker unpause $ID-writ-0"

	step("install", func(t *testing.T) {
		k.apply(nodes())
		k.start("image", find[*batchv1.Job](t, k.all, "writ-image").Spec.Template.Spec, "--rm")
		k.hook(t, k.all, true, "all 3 pods")
		k.awaitReady(t)
		k.writ(t, deposit+"; writ cluster nodes", "executed", "zone-0", "zone-2")
	})
	step("Prometheus verifies the certificate", func(t *testing.T) { k.run(t, curl(7401, "/metrics"), "writ_build_info") })
	step("RollingUpdate loses the majority while a pod is down", func(t *testing.T) {
		k.run(t, freeze)
		all := nodes("extraArgs={--heap-floor-mb=64}")
		find[*appsv1.StatefulSet](t, all, "writ").Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{}
		k.apply(all)
		if k.minReady >= 2 {
			t.Errorf("%d pods stayed ready, so the next step proves nothing", k.minReady)
		}
		k.run(t, thaw)
		k.awaitReady(t)
	})
	step("the hook keeps the majority while a pod is down", func(t *testing.T) {
		k.run(t, freeze)
		k.apply(nodes("image.tag=next"))
		k.hook(t, k.all, true, "evicted writ-1")
		keptMajority(t)
	})
	step("nothing is evicted out of turn", func(t *testing.T) {
		earlier := nodes("image.tag=next", "rollout.wait=1s")
		k.apply(nodes("extraArgs={--heap-floor-mb=48}", "rollout.wait=1s"))
		k.run(t, "kubectl delete pod writ-0 --ignore-not-found")
		k.awaitReady(t)
		for _, view := range []string{
			"writ cluster status", curl(7401, "/metrics"), curl(7404, `/console/api/overview -H 'Writ-Console: 1' --oauth2-bearer $(cat admin.token)`),
		} {
			k.writ(t, "for _ in {1..30}; do "+view+" >view || true; grep mixed_builds view && exit; sleep 1; done; cat view; exit 1")
		}
		before := maps.Clone(k.pods)
		k.hook(t, earlier, false, "does not have the spec of this release")
		k.writ(t, "writ cluster can-stop writ-1 --reserve 1h --holder alice --wait 1m")
		k.hook(t, k.all, false, "alice has reserved the stop of writ-1")
		k.writ(t, "writ cluster can-stop writ-1 --release --holder alice")
		k.run(t, freeze)
		k.hook(t, k.all, false, "writ-0 is not ready")
		k.run(t, "! WAIT=1 "+rollout+"shop writ", "writ-0 is not ready")
		if !maps.Equal(k.pods, before) {
			t.Errorf("the pods were %v, and are %v", before, k.pods)
		}
		k.writ(t, deposit+"; ! writ cluster can-stop writ-2", "replayed", "cannot stop now")
	})
	step("the script keeps the majority while a pod is down", func(t *testing.T) {
		k.apply(nodes("extraArgs={--heap-floor-mb=40}"))
		k.run(t, rollout+"shop writ", "writ-0 can stop", "writ-2 can stop", "writ-1 can stop", "all 3 pods")
		keptMajority(t)
	})
	step("both can go by readiness alone", func(t *testing.T) {
		k.apply(nodes("extraArgs={--heap-floor-mb=56}", "rollout.secretName=absent"))
		k.hook(t, k.all, true, "there is no token")
		keptMajority(t)
		k.apply(nodes())
		k.run(t, rollout+"--readiness-only shop writ", "all 3 pods")
		keptMajority(t)
	})
	step("scale up, down and up again", func(t *testing.T) {
		k.apply(nodes("nodes=4"))
		k.awaitReady(t)
		k.writ(t, "writ cluster remove writ-3")
		k.apply(nodes())
		k.run(t, "docker volume rm $ID-data-writ-3")
		k.apply(nodes("nodes=4"))
		k.awaitReady(t)
		k.writ(t, `writ cluster nodes | grep -E '^writ-3 +active +yes +zone-0'; `+deposit, "replayed")
	})
	step("back up and restore", func(t *testing.T) {
		all := render(t)
		k.start("backup", find[*appsv1.Deployment](t, all, "writ-backup").Spec.Template.Spec, "-d")
		k.run(t, `for _ in {1..120}; do docker cp $ID-backup:/bucket - | tar -t | grep /point- && exit; sleep 1; done; exit 1`)
		k.stop("backup")
		k.start("verify", find[*batchv1.CronJob](t, all, "writ-verify").Spec.JobTemplate.Spec.Template.Spec)
		for name := range k.pods {
			k.stop(name)
		}
		job := find[*batchv1.Job](t, render(t, "restore.enabled=true", "storage.claim=restored"), "writ-restore")
		k.start("restore", job.Spec.Template.Spec)
		k.apply(nodes("storage.claim=restored"))
		k.awaitReady(t)
		k.writ(t, deposit+"; writ cluster resume; writ audit; docker volume inspect $ID-data-writ-0", "replayed", "OK")
	})
	// A port forward stands in for the Service. The certificate is valid for its address, but not for the pods'.
	step("workers find all pods from one address", func(t *testing.T) {
		need(t, "python3", "node", "tsc")
		k.writ(t, `cp "$TREE"/test/sdk/testdata/conformance.* .
			tsc -p "$TREE/sdk/typescript" --outDir node_modules/writ/dist; cp "$TREE/sdk/typescript/package.json" node_modules/writ
			mkfifo api; kubectl port-forward pod/writ-1 :7404 >api 2>/dev/null & trap 'kill $(jobs -p) || true' EXIT
			exec 4<api; read -r _ _ api _ <&4
			export PYTHONPATH=$TREE/sdk/python PYTHONDONTWRITEBYTECODE=1
			probe=`+ownAddress()+`:8080
			for worker in "python3 conformance.py" "node conformance.mjs"; do
				writ deploy --min-workers 0 --force -- $worker
				writ sinks set -f - <<<'{"vendor": {}}'
				WRIT_URL=https://$api WRIT_TOKEN=$(cat admin.token) WRIT_READY_ADDR=$probe $worker &
				curl -sSf --noproxy '*' --retry 60 --retry-delay 1 --retry-connrefused http://$probe
				writ apps list | grep '1 on writ-0, 1 on writ-1, 1 on writ-2'
				for id in ${worker%% *}-{1..6}; do writ submit --kind box --id $id --key k --command Charge --data '{"n": 200}'; done
				for id in ${worker%% *}-{1..6}; do
					timeout 60 sh -c "until writ entities show --kind box --id $id | grep charge-200; do sleep 0.2; done"
				done
				kill $!; wait $!
			done`)
	})
	step("empty volumes form no cluster in its place", func(t *testing.T) {
		for name := range k.pods {
			k.stop(name)
		}
		k.apply(nodes("storage.claim=pruned"))
		k.run(t, `[ "$(timeout 120 docker wait $ID-writ-0)" = 1 ]; docker logs --tail 1 $ID-writ-0`, "--join-only")
		if k.readyBesides("") > 0 {
			t.Error("a pod is ready")
		}
	})
}
