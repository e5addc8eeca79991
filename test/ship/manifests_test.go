package ship_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"sigs.k8s.io/yaml"
)

// decode is as strict as an API server can be.
func decode(text string) (runtime.Object, error) {
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(corev1.AddToScheme, appsv1.AddToScheme, batchv1.AddToScheme, policyv1.AddToScheme, networkingv1.AddToScheme)
	if err := groups.AddToScheme(scheme); err != nil {
		return nil, err
	}
	return runtime.Decode(json.NewSerializerWithOptions(json.DefaultMetaFactory, scheme, scheme, json.SerializerOptions{Yaml: true, Strict: true}), []byte(text))
}

type manifests []runtime.Object

func readManifests(t *testing.T) (all manifests) {
	t.Helper()
	for _, dir := range []string{root + "/deploy/kubernetes", root + "/deploy/kubernetes/restore"} {
		text, err := os.ReadFile(dir + "/kustomization.yaml")
		check(t, err)
		var listed struct{ Resources []string }
		check(t, yaml.Unmarshal(text, &listed))
		if files, _ := filepath.Glob(dir + "/*.yaml"); len(files) != len(listed.Resources)+1 {
			t.Errorf("of %v only %v are applied", files, listed.Resources)
		}
		for _, name := range listed.Resources {
			text, err := os.ReadFile(filepath.Join(dir, name))
			check(t, err)
			for document := range strings.SplitSeq(string(text), "\n---\n") {
				object, err := decode(document)
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				all = append(all, object)
			}
		}
	}
	return all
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

func TestManifestsFitTogether(t *testing.T) {
	t.Parallel()
	all := readManifests(t)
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
		if got := port(t, node, p.TargetPort.StrVal); got != p.Port && p.TargetPort.StrVal != "http-api" || p.TargetPort.StrVal == "http" {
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
