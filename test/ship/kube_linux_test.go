package ship_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
)

// kube stands in for Kubernetes. It runs pods as Docker containers, with Secrets as directories and
// claims as volumes. It models the StatefulSet controller for the policy Parallel, and answers the
// few kubectl commands and API calls that a rollout uses.
type kube struct {
	*shell
	t      *testing.T
	id     string // the prefix of all Docker objects
	subnet string // the first three bytes of the pods' addresses
	// account holds the flags of "docker run" that give a pod a service account.
	account []string

	mu        sync.Mutex
	addresses int
	all       manifests
	set       *appsv1.StatefulSet
	pods      map[string]pod
	wasReady  map[string]bool // by address
	// minReady is the lowest number of ready pods that the deletion of a pod has left.
	minReady int
}

type pod struct{ ip, revision string }

func newKube(t *testing.T) *kube {
	t.Helper()
	if exec.Command("docker", "info").Run() != nil {
		t.Skip("no Docker engine answers")
	}
	k := &kube{shell: newShell(t), t: t, pods: map[string]pod{}, wasReady: map[string]bool{}, addresses: 1}
	k.id, k.subnet = fmt.Sprintf("writ-ship-%d", rand.Uint32()), fmt.Sprintf("10.%d.%d.", 200+rand.N(50), rand.N(256))
	t.Cleanup(k.cleanUp)
	server := httptest.NewServer(http.HandlerFunc(k.kubectl))
	t.Cleanup(server.Close)
	k.env = append(k.env, "ID="+k.id, "PATH="+k.dir+"/bin:"+os.Getenv("PATH"))
	// The volume for backups gets its owner from the image's /data. The image "next" counts as another build,
	// because its binary names another commit, and differs in a spare byte of its header.
	k.run(t, `mkdir bin; cp "$PROGRAM" bin/writ; "$TREE/scripts/image" bin/writ $ID:dev
		cp bin/writ next; LC_ALL=C sed -i -E 's/(vcs.revision=)[0-9a-f]{4}/\1next/g' next; printf 1 | dd of=next bs=1 seek=15 conv=notrunc
		"$TREE/scripts/image" ./next $ID:next
		printf '#!/bin/sh\nexec curl -sSN --noproxy "*" --fail-with-body --data-raw "$*" `+server.URL+`\n' >bin/kubectl; chmod +x bin/kubectl
		docker network create --internal --subnet `+k.subnet+`0/24 $ID
		docker run --rm --network none -v $ID-bucket:/data $ID:dev version`)
	return k
}

func (k *kube) cleanUp() {
	script := `for c in $(docker ps -aq -f name=$0-); do docker logs --tail 15 $c; docker rm -fv $c; done
		docker volume rm $(docker volume ls -q -f name=$0-); docker network rm $0; docker rmi $0:dev $0:next`
	if out, err := exec.Command("sh", "-c", script, k.id).CombinedOutput(); err != nil || k.t.Failed() {
		k.t.Errorf("cleaning up: %v\n%s", err, out)
	}
}

// docker reports a failure without ending the test, because kubectl calls it from other goroutines.
func (k *kube) docker(args ...string) {
	if out, err := exec.Command("docker", args...).CombinedOutput(); err != nil {
		k.t.Errorf("docker %q: %v: %s", args, err, out)
	}
}

func ordinal(name string) int {
	n, _ := strconv.Atoi(name[strings.LastIndex(name, "-")+1:]) // 0 for a pod of no StatefulSet
	return n
}

// mount returns the source of a volume as "docker run" takes it.
func (k *kube) mount(name, volume string, spec corev1.PodSpec) string {
	i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == volume })
	if i < 0 {
		if claim := k.set.Spec.VolumeClaimTemplates[0].Name; claim != volume {
			k.t.Errorf("%s mounts %s, which is neither a volume nor the claim %s", name, volume, claim)
		}
		return "type=volume,src=" + k.id + "-" + volume + "-" + name
	}
	v := spec.Volumes[i]
	switch {
	case v.PersistentVolumeClaim != nil:
		return "type=volume,src=" + k.id + "-" + v.PersistentVolumeClaim.ClaimName
	case v.EmptyDir != nil:
		return "type=tmpfs"
	}
	dir := filepath.Join(k.dir, v.Secret.SecretName)
	var err error
	if v.Secret.Optional != nil && *v.Secret.Optional {
		err = os.MkdirAll(dir, 0o755)
	}
	if v.Secret.Items != nil {
		secret := dir
		dir = filepath.Join(k.dir, fmt.Sprintf("items-%d-%s", k.addresses, volume))
		err = os.Mkdir(dir, 0o755)
		for _, item := range v.Secret.Items {
			if err == nil {
				err = os.Link(filepath.Join(secret, item.Key), filepath.Join(dir, item.Path))
			}
		}
	}
	if err != nil {
		k.t.Error(err)
	}
	return "type=bind,readonly,src=" + dir
}

// start runs a pod at a new address, which it returns.
func (k *kube) start(name string, spec corev1.PodSpec, flags ...string) string {
	args, ip := k.runArgs(name, spec, flags...)
	k.docker(args...)
	return ip
}

// runArgs returns the arguments with which Docker runs a pod. Pods 0, 1 and 2 are in three zones, and so on.
func (k *kube) runArgs(name string, spec corev1.PodSpec, flags ...string) (args []string, ip string) {
	k.addresses++
	ip, c := k.subnet+strconv.Itoa(k.addresses), spec.Containers[0]
	args = append([]string{
		"run", "--name", k.id + "-" + name, "--network", k.id, "--ip", ip, "--no-healthcheck", "--cap-drop", "ALL",
		fmt.Sprintf("--user=%d:%d", *spec.SecurityContext.RunAsUser, *spec.SecurityContext.RunAsGroup),
		fmt.Sprintf("--read-only=%v", *c.SecurityContext.ReadOnlyRootFilesystem),
		fmt.Sprintf("--memory=%d", c.Resources.Limits.Memory().Value()), "-v", k.id + "-bucket:/bucket",
	}, flags...)
	if spec.AutomountServiceAccountToken == nil {
		args = append(args, k.account...)
	}
	for _, m := range c.VolumeMounts {
		args = append(args, "--mount", k.mount(name, m.Name, spec)+",dst="+m.MountPath)
	}
	for _, from := range c.EnvFrom {
		args = append(args, "--env-file", filepath.Join(k.dir, from.SecretRef.Name, "bucket.env"))
	}
	fields := map[string]string{
		"metadata.name": name, "status.podIP": ip,
		"metadata.labels['topology.kubernetes.io/zone']": fmt.Sprintf("zone-%d", ordinal(name)%3),
	}
	var references []string
	for _, v := range c.Env {
		if v.ValueFrom != nil {
			v.Value = fields[v.ValueFrom.FieldRef.FieldPath]
		}
		args, references = append(args, "-e", v.Name+"="+v.Value), append(references, "$("+v.Name+")", v.Value)
	}
	args = append(args, k.id+strings.TrimPrefix(c.Image, "writ"))
	for _, arg := range c.Args {
		args = append(args, strings.NewReplacer(references...).Replace(arg))
	}
	return args, ip
}

// stop ends a pod with SIGTERM, and removes it. Its claims stay.
func (k *kube) stop(name string) {
	k.docker("stop", "-t", strconv.FormatInt(*k.set.Spec.Template.Spec.TerminationGracePeriodSeconds, 10), k.id+"-"+name)
	k.docker("rm", "-v", k.id+"-"+name)
	delete(k.pods, name)
}

func (k *kube) revision() string {
	template, _ := json.Marshal(k.set.Spec.Template) // an API type always encodes
	return fmt.Sprintf("%.5x", sha256.Sum256(template))
}

func (k *kube) probe(name string, probe *corev1.Probe) bool {
	p, exists := k.pods[name]
	if !exists {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	url := fmt.Sprintf("http://%s:%d%s", p.ip, port(k.t, k.container(), probe.HTTPGet.Port.StrVal), probe.HTTPGet.Path)
	out, err := exec.CommandContext(ctx, "curl", "-s", "--fail-with-body", "--noproxy", "*", url).Output()
	if err != nil {
		k.t.Logf("%s of %s: %v %.200s", probe.HTTPGet.Path, name, err, bytes.TrimSpace(out))
	}
	return err == nil
}

func (k *kube) container() corev1.Container { return k.set.Spec.Template.Spec.Containers[0] }

// ready returns a pod's condition Ready. As with a kubelet, a ready pod must fail several probes in a row to lose
// it. One probe would not do, because a node is not ready for a moment whenever a shard changes its leader.
func (k *kube) ready(name string) bool {
	probe, ip := k.container().ReadinessProbe, k.pods[name].ip
	period := time.NewTicker(time.Duration(probe.PeriodSeconds) * time.Second)
	defer period.Stop()
	for failures := int32(1); !k.probe(name, probe); failures++ {
		if !k.wasReady[ip] || failures == cmp.Or(probe.FailureThreshold, 3) {
			delete(k.wasReady, ip)
			return false
		}
		<-period.C
	}
	k.wasReady[ip] = true
	return true
}

// replace deletes a pod, notes how many are ready without it, and creates the pod again with the current spec.
func (k *kube) replace(name string) {
	k.stop(name)
	k.minReady = min(k.minReady, k.readyBesides(name))
	k.scale()
}

func (k *kube) readyBesides(name string) (ready int) {
	for other := range k.pods {
		if other != name && k.ready(other) {
			ready++
		}
	}
	return ready
}

// evict replaces a pod if the disruption budget allows that.
func (k *kube) evict(w http.ResponseWriter, name string) {
	if k.readyBesides(name) < int(*k.set.Spec.Replicas)-find[*policyv1.PodDisruptionBudget](k.t, k.all, "writ").Spec.MaxUnavailable.IntValue() {
		http.Error(w, `{"message": "it would violate the disruption budget"}`, http.StatusTooManyRequests)
		return
	}
	k.replace(name)
}

// scale creates the missing pods, and deletes those beyond the number of replicas.
func (k *kube) scale() {
	for name := range k.pods {
		if ordinal(name) >= int(*k.set.Spec.Replicas) {
			k.stop(name)
		}
	}
	for i := range *k.set.Spec.Replicas {
		name := fmt.Sprintf("%s-%d", k.set.Name, i)
		if _, exists := k.pods[name]; !exists {
			ip := k.start(name, k.set.Spec.Template.Spec, "-d", "--network-alias", name+"."+k.set.Spec.ServiceName)
			k.pods[name] = pod{ip, k.revision()}
		}
	}
}

// apply stores the manifests, and runs the controller once. Under RollingUpdate, which is the
// default, the controller deletes the highest outdated pod if the pods above it are ready. It does
// not look at the pods below.
func (k *kube) apply(all manifests) {
	k.mu.Lock()
	defer k.mu.Unlock()
	set := find[*appsv1.StatefulSet](k.t, all, "writ")
	set.Spec.MinReadySeconds = 1 // to save time
	k.all, k.set, k.minReady = all, set, int(*set.Spec.Replicas)
	k.scale()
	if set.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType {
		return
	}
	for i := *set.Spec.Replicas - 1; i >= 0; i-- {
		name := fmt.Sprintf("%s-%d", set.Name, i)
		if k.pods[name].revision != k.revision() {
			k.replace(name)
			return
		}
		if !k.ready(name) {
			return
		}
	}
}

// kubectl answers one command line. It refuses every command that it does not know exactly.
func (k *kube) kubectl(w http.ResponseWriter, r *http.Request) {
	line, _ := io.ReadAll(r.Body) // a truncated line is refused below
	args := strings.Fields(strings.TrimPrefix(string(line), "-n shop "))
	k.mu.Lock()
	if len(args) == 3 && args[0] == "port-forward" && strings.HasPrefix(args[2], ":") {
		ip := k.pods[strings.TrimPrefix(args[1], "pod/")].ip
		k.mu.Unlock()
		forward(w, r, ip+args[2])
		return
	}
	defer k.mu.Unlock()
	args = append(args, "", "", "")
	name := args[2]
	switch strings.TrimSpace(strings.Join(slices.Delete(args, 2, 3), " ")) {
	case "get statefulset --ignore-not-found -o jsonpath={.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updateRevision} {.spec.minReadySeconds}":
		_, _ = fmt.Fprintf(w, "1 1 %d %s %d", *k.set.Spec.Replicas, k.revision(), k.set.Spec.MinReadySeconds)
	case `get pod --ignore-not-found -o jsonpath={.status.conditions[?(@.type=="Ready")].lastTransitionTime}`:
		_, _ = fmt.Fprint(w, k.pods[name].ip) // the script only compares it
	case "get pod --ignore-not-found -o jsonpath={.metadata.labels.controller-revision-hash}":
		_, _ = fmt.Fprint(w, k.pods[name].revision)
	case `get pod --ignore-not-found -o jsonpath={.status.conditions[?(@.type=="Ready")].status}`:
		_, _ = fmt.Fprint(w, map[bool]string{true: "True", false: "False"}[k.ready(name)])
	case "create --raw -f -":
		k.evict(w, path.Base(path.Dir(name)))
	case "delete pod --ignore-not-found":
		k.replace(name)
	default:
		k.t.Errorf("unknown command: kubectl %s", line)
		w.WriteHeader(http.StatusBadRequest)
	}
}

// forward connects a local port to addr until the request ends.
func forward(w http.ResponseWriter, r *http.Request, addr string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	context.AfterFunc(r.Context(), func() { _ = listener.Close() })
	_, _ = fmt.Fprintf(w, "Forwarding from %s -> %s\n", listener.Addr(), addr[strings.LastIndex(addr, ":")+1:])
	_ = http.NewResponseController(w).Flush() // if it fails, the request has ended
	for {
		local, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer func() { _ = local.Close() }()
			remote, err := net.Dial("tcp", addr)
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(remote, local); _ = remote.Close() }()
			_, _ = io.Copy(local, remote)
		}()
	}
}
