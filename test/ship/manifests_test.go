package ship_test

import (
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"sigs.k8s.io/yaml"
)

// decode is as strict as an API server can be.
func decode(text string) (runtime.Object, error) {
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(corev1.AddToScheme, appsv1.AddToScheme, batchv1.AddToScheme, policyv1.AddToScheme, networkingv1.AddToScheme, rbacv1.AddToScheme)
	if err := groups.AddToScheme(scheme); err != nil {
		return nil, err
	}
	return runtime.Decode(json.NewSerializerWithOptions(json.DefaultMetaFactory, scheme, scheme, json.SerializerOptions{Yaml: true, Strict: true}), []byte(text))
}

type manifests []runtime.Object

// helm runs the binary that "scripts/install-tool helm" installs. Each of values is a "name=value" for --set.
func helm(args []string, values ...string) (string, error) {
	for _, value := range values {
		args = append(args, "--set", value)
	}
	out, err := exec.Command(root+"/bin/helm", args...).CombinedOutput()
	return string(out), err
}

func template(flags ...string) []string {
	return append([]string{"template", "writ", root + "/deploy/helm/writ", "--kube-version", "1.35.0"}, flags...)
}

// render renders the chart as the release "writ", and decodes every object strictly.
func render(t *testing.T, values ...string) (all manifests) {
	t.Helper()
	text, err := helm(template(), values...)
	if err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	for document := range strings.SplitSeq(text, "\n---\n") {
		object, err := decode(document)
		if err != nil {
			t.Fatalf("%v in\n%s", err, document)
		}
		all = append(all, object)
	}
	return all
}

// monitor holds the fields of a PodMonitor that the tests check.
type monitor struct {
	Spec struct {
		PodMetricsEndpoints []struct {
			Port      string
			TLSConfig struct{ ServerName string }
		}
	}
}

func podMonitor(t *testing.T) (m monitor) {
	t.Helper()
	text, err := helm(template("--show-only", "templates/monitoring.yaml"), "monitoring.podMonitor=true")
	check(t, err)
	check(t, yaml.Unmarshal([]byte(text), &m))
	return m
}

func find[T metav1.Object](t *testing.T, all manifests, name string) (none T) {
	t.Helper()
	for _, object := range all {
		if found, ok := object.(T); ok && found.GetName() == name {
			return found
		}
	}
	t.Fatalf("there is no %T %s", none, name)
	return none
}

func port(t *testing.T, c corev1.Container, name string) int32 {
	t.Helper()
	for _, p := range c.Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	t.Fatalf("there is no port %q", name)
	return 0
}

func TestDecodingIsStrict(t *testing.T) {
	t.Parallel()
	for spec, sound := range map[string]bool{"clusterIP: None": true, "clusterIp: None": false, "ports: 1": false, "type: a, type: b": false} {
		if _, err := decode("{apiVersion: v1, kind: Service, spec: {" + spec + "}}"); (err == nil) != sound {
			t.Errorf("%s: %v", spec, err)
		}
	}
}

func TestChartFormsAClusterOnlyAtAnInstallation(t *testing.T) {
	t.Parallel()
	job := find[*batchv1.Job](t, render(t), "writ-init")
	// "helm template" renders for a sync.
	if hook := job.Annotations["helm.sh/hook"]; hook != "post-install" || job.Annotations["argocd.argoproj.io/hook"] != "Skip" || !*job.Spec.Suspend {
		t.Errorf("the Job could run at a sync: %v", job)
	}
	// The last release forms a cluster by itself, and runs under this chart if the values pin its image.
	if pod := find[*appsv1.StatefulSet](t, render(t), "writ").Spec.Template.Spec; !slices.Contains(pod.Containers[0].Env, corev1.EnvVar{Name: "WRIT_JOIN_ONLY", Value: "true"}) {
		t.Error("empty pods of the last release can form a cluster")
	}
	for _, flags := range []string{"--is-upgrade", "--set restore.enabled=true,storage.claim=restored", "--set joinOnly=true"} {
		text, err := helm(template(strings.Fields(flags)...))
		check(t, err)
		if strings.Contains(text, "writ-init") || strings.Contains(text, "--init\n") || strings.Contains(text, "WRIT_INIT") {
			t.Errorf("with %s, the chart can form a cluster", flags)
		}
	}
}

func TestChartLints(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.run(t, `cd "$TREE"; bin/helm lint --strict --kube-version 1.35.0 deploy/helm/writ; grep -x "appVersion: $(scripts/version)" deploy/helm/writ/Chart.yaml`)
}

func TestPlainManifestsAreCurrent(t *testing.T) {
	t.Parallel()
	newShell(t).run(t, `"$TREE/scripts/manifests" "$TREE/bin/helm" .
		diff -r -x kustomization.yaml -x rollout . "$TREE/deploy/kubernetes" || { echo 'run "make generate"'; exit 1; }`)
}

func TestChartTakesEveryValue(t *testing.T) {
	t.Parallel()
	all := render(t, "image.repository=registry.invalid/shop", "image.tag=v2", "image.pullSecrets[0].name=pull", "nodes=6", "clusterName=prod,noExamples=true",
		"extraArgs={--shards=24}", "extraEnv[0].name=GOGC,extraEnv[0].value=off", "resources.limits.memory=8Gi", "memoryMaxMB=4096",
		"storage.size=3Ti,storage.className=fast,storage.claim=restored,storage.diskMaxMB=1048576", "serviceAccountName=role",
		"scheduling.onePerMachine=false,scheduling.nodeSelector.pool=db,scheduling.tolerations[0].key=db",
		"tls.secretName=my-tls,tokens.secretName=my-keys,connectors.secretName=my-connectors", "service.legacyHTTPPort=true",
		"backups.schedule=30 2 * * *,backups.secretName=my-backup,backups.bucketSecretName=my-bucket", "monitoring.namespace=watch",
		"podAnnotations.owner=ops,podLabels.tier=db,podSecurityContext.runAsUser=1234,podSecurityContext.fsGroup=null,scheduling.priorityClassName=high",
		"extraVolumes[0].name=more,extraVolumeMounts[0].name=more,extraVolumeMounts[0].mountPath=/more", "rollout.wait=1h,rollout.secretName=my-rollout")
	text, err := yaml.Marshal(all)
	check(t, err)
	for _, want := range []string{
		"registry.invalid/shop:v2", "name: pull", "replicas: 6", "--cluster=prod", "--shards=24", "GOGC", "8Gi", "--memory-max-mb=4096",
		"3Ti", "storageClassName: fast", "name: restored", "--disk-max-mb=1048576", "serviceAccountName: role", "pool: db", "key: db",
		"my-tls", "my-keys", "my-connectors", "port: 7401", "--schedule=30 2 * * *", "my-backup", "my-bucket", "name: watch",
		"owner: ops", "tier: db", "runAsUser: 1234", "priorityClassName: high", "mountPath: /more", "--wait=1h", "my-rollout", "- writ-5",
		"WRIT_NO_EXAMPLES", "--check-pods=6",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the manifests lack %q", want)
		}
	}
	for _, unwanted := range []string{"writ-tls", "writ-keys", "writ-bucket", "podAntiAffinity", "fsGroup:"} {
		if strings.Contains(string(text), unwanted) {
			t.Errorf("the manifests still have %q", unwanted)
		}
	}
	if n := len(render(t, "backups.enabled=false", "networkPolicy.enabled=false", "rollout.enabled=false,rollout.guard=false")); n != 5 {
		t.Errorf("without backups, the policy and the rollout there are %d objects, want two Services, the budget, the StatefulSet and the Job that forms the cluster", n)
	}
	// A restore stops the old cluster, and its claim outlives the next upgrade of the release.
	restore := render(t, "restore.enabled=true", "storage.claim=restored", "networkPolicy.enabled=false")
	if claim := find[*corev1.PersistentVolumeClaim](t, restore, "restored-writ-0"); len(restore) != 3 || claim.Annotations["helm.sh/resource-policy"] != "keep" ||
		!strings.Contains(claim.Annotations["argocd.argoproj.io/sync-options"], "Prune=false") {
		t.Errorf("a restore has %d objects, and its claim has the annotations %v", len(restore), claim.Annotations)
	}
}

// With --reuse-values, Helm renders the new templates with the defaults of the installed chart.
func TestChartTakesTheValuesOfEarlierReleases(t *testing.T) {
	t.Parallel()
	newShell(t).run(t, `cp -r "$TREE/deploy/helm/writ" chart
		render() { "$TREE/bin/helm" template writ "$@" --is-upgrade --kube-version 1.35.0 >all; grep -v spec-id all; }
		for commit in $(awk '/^[0-9]/ && $2 >= 5 { print $3 }' "$TREE/test/releases/releases.txt"); do
			git -C "$TREE" show $commit:deploy/helm/writ/values.yaml >chart/values.yaml
			for set in nodes=3 rollout.enabled=false rollout.wait=1h,podSecurityContext.runAsUser=7 restore.enabled=true,storage.claim=new; do
				render "$TREE/deploy/helm/writ" --set $set >want; render chart --set $set >got; diff want got
			done
			echo compared
		done`, "compared")
}

func TestHooksEnd(t *testing.T) {
	t.Parallel()
	all := render(t, "rollout.wait=1h09m")
	for name, want := range map[string]string{"writ-image": "pre-upgrade 300", "writ-guard": "pre-upgrade,pre-rollback 360", "writ-rollout": "post-install,post-upgrade,post-rollback 16800"} {
		job := find[*batchv1.Job](t, all, name)
		if got := fmt.Sprint(job.Annotations["helm.sh/hook"], " ", *job.Spec.ActiveDeadlineSeconds); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	if len(render(t, "rollout.imageWait=0s")) != len(all)-1 {
		t.Error("the check of the image cannot be turned off")
	}
}

func TestAllPodsOfBackupsTakeAnAuthority(t *testing.T) {
	t.Parallel()
	const values = "backups.extraEnv[0].name=AWS_CA_BUNDLE,backups.extraVolumes[0].name=s3,backups.extraVolumes[0].configMap.name=s3-ca," +
		"backups.extraVolumeMounts[0].name=s3,backups.extraVolumeMounts[0].mountPath=/etc/s3"
	text, err := yaml.Marshal(append(render(t, values), render(t, values, "restore.enabled=true,storage.claim=new")...))
	check(t, err)
	for _, want := range []string{"AWS_CA_BUNDLE", "s3-ca", "/etc/s3"} {
		if n := strings.Count(string(text), want); n != 3 {
			t.Errorf("%d pods have %s, want those that back up, verify and restore", n, want)
		}
	}
}

func TestChartMountsOneTemporaryDirectory(t *testing.T) {
	t.Parallel()
	for _, own := range []string{"/more", "/tmp"} {
		text, err := helm(template("--show-only", "templates/nodes.yaml"), "extraVolumes[0].name=tmp,extraVolumeMounts[0].name=tmp,extraVolumeMounts[0].mountPath="+own)
		check(t, err)
		if n := strings.Count(text, "/tmp"); n != 1 {
			t.Errorf("with the user's volume at %s, a node has %d at /tmp", own, n)
		}
	}
}

func TestChartMountsIssuers(t *testing.T) {
	t.Parallel()
	parts := []string{
		"--issuers=/etc/writ/issuers/issuers.json", "mountPath: /etc/writ/issuers", "secretName: writ-issuers", "secretName: own",
		"mountPath: /etc/writ/kubernetes", "serviceAccountToken:", "name: kube-root-ca.crt",
	}
	for values, want := range map[string][]int{
		"issuers.enabled=false":                        {0, 0, 0, 0, 0, 0, 0},
		"issuers.enabled=true":                         {1, 1, 1, 0, 0, 0, 0},
		"issuers.enabled=true,issuers.secretName=own":  {1, 1, 0, 1, 0, 0, 0},
		"issuers.enabled=true,issuers.kubernetes=true": {1, 1, 1, 0, 1, 1, 1},
	} {
		text, err := yaml.Marshal(render(t, values))
		check(t, err)
		for i, part := range parts {
			if n := strings.Count(string(text), part); n != want[i] {
				t.Errorf("with %s, %d pods have %q, want %d", values, n, part, want[i])
			}
		}
	}
}

func TestChartRefusesBadValues(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"nodes=2": "nodes", "storage.sise=1Gi": "sise", "restore.enabled=true": "storage.claim", "issuers.kubernetes=true": "issuers.enabled",
	} {
		if out, err := helm(template(), value); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v: %s", value, err, out)
		}
	}
}

func TestChartCarriesTheAlertRules(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile(root + "/deploy/prometheus/rules.yml")
	check(t, err)
	text, err := helm(template("--show-only", "templates/monitoring.yaml"), "monitoring.alerts=true")
	check(t, err)
	var want, got map[string]any
	check(t, yaml.Unmarshal(source, &want))
	check(t, yaml.Unmarshal([]byte(text), &got))
	if got["kind"] != "PrometheusRule" || !reflect.DeepEqual(got["spec"], want) {
		t.Errorf("the chart has other rules; run \"make generate\":\n%s", text)
	}
	need(t, "promtool")
	newShell(t).run(t, `"$TREE/bin/helm" template writ "$TREE/deploy/helm/writ" -n shop --kube-version 1.35.0 --set monitoring.alerts=true -s templates/verify-alert.yaml |
		sed '1,/^spec:/d' >rules.yml
		cat >test.yml <<-'END'
		{rule_files: [rules.yml], tests: [{interval: 1m, input_series: [
		  {series: 'kube_cronjob_status_last_schedule_time{namespace="shop", cronjob="writ-verify"}', values: '1x300 3x300'},
		  {series: 'kube_cronjob_status_last_successful_time{namespace="shop", cronjob="writ-verify"}', values: '2x600'}],
		 promql_expr_test: [{expr: 'count(ALERTS)', eval_time: 5h}, {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 10h, exp_samples: [{labels: '{}', value: 1}]}]}]}
		END
		promtool test rules test.yml`)
}

func TestManifestsFitTogether(t *testing.T) {
	t.Parallel()
	all := render(t)
	set, budget := find[*appsv1.StatefulSet](t, all, "writ").Spec, find[*policyv1.PodDisruptionBudget](t, all, "writ").Spec
	inner, outer := find[*corev1.Service](t, all, set.ServiceName).Spec, find[*corev1.Service](t, all, "writ").Spec
	node, job := set.Template.Spec.Containers[0], find[*appsv1.Deployment](t, all, "writ-backup").Spec.Template
	policy := find[*networkingv1.NetworkPolicy](t, all, "writ").Spec
	for _, wanted := range []map[string]string{set.Selector.MatchLabels, budget.Selector.MatchLabels, inner.Selector, outer.Selector, policy.PodSelector.MatchLabels} {
		if s := labels.SelectorFromSet(wanted); !s.Matches(labels.Set(set.Template.Labels)) || s.Matches(labels.Set(job.Labels)) {
			t.Errorf("%v does not select just the nodes", s)
		}
	}
	for _, p := range append(inner.Ports, outer.Ports...) {
		if got := port(t, node, p.TargetPort.StrVal); got != p.Port || p.Name != p.TargetPort.StrVal || p.Name == "http" {
			t.Errorf("port %d of a service leads to %d", p.Port, got)
		}
	}
	var open []string // to everybody
	for _, rule := range policy.Ingress {
		for _, p := range rule.Ports {
			if p.Port.StrVal != "" && port(t, node, p.Port.StrVal) > 0 && len(rule.From) == 0 {
				open = append(open, p.Port.StrVal)
			}
		}
	}
	for _, v := range job.Spec.Volumes {
		if v.Secret != nil && (v.Secret.Items == nil || slices.ContainsFunc(v.Secret.Items, func(i corev1.KeyToPath) bool { return strings.HasSuffix(i.Key, ".key") })) {
			t.Errorf("the backups get a secret key from %s", v.Secret.SecretName)
		}
	}
	var memory, disk int64
	for _, arg := range node.Args {
		_, _ = fmt.Sscanf(arg, "--memory-max-mb=%d", &memory)
		_, _ = fmt.Sscanf(arg, "--disk-max-mb=%d", &disk)
	}
	for rule, holds := range map[string]bool{
		"only guarded ports are open":      slices.Equal(open, []string{"grpc", "http-api", "hooks"}),
		"profiles are closed":              slices.Contains(node.Args, "--profiles=off"),
		"only the rollout replaces pods":   set.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType,
		"no claim is deleted by itself":    set.PersistentVolumeClaimRetentionPolicy == nil,
		"a node has time to stop":          node.Lifecycle.PreStop.Sleep.Seconds+40 < *set.Template.Spec.TerminationGracePeriodSeconds,
		"Prometheus scrapes the metrics":   port(t, node, podMonitor(t).Spec.PodMetricsEndpoints[0].Port) == 7401,
		"nodes start at once":              set.PodManagementPolicy == appsv1.ParallelPodManagement,
		"unready nodes find each other":    inner.ClusterIP == corev1.ClusterIPNone && inner.PublishNotReadyAddresses,
		"clients reach ready nodes only":   !outer.PublishNotReadyAddresses,
		"evictions leave a majority":       budget.MaxUnavailable.IntValue() == 1 && *set.Replicas >= 3,
		"the cap comes before the limit":   memory > 0 && memory<<20 < node.Resources.Limits.Memory().Value(),
		"the volume holds all files twice": disk > 0 && 2*disk<<20+1e9 < set.VolumeClaimTemplates[0].Spec.Resources.Requests.Storage().Value(),
	} {
		if !holds {
			t.Errorf("not true: %s", rule)
		}
	}
}
