package ship_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

// pods runs the manifests' containers as processes. Secrets and claims are directories of the
// shell, and each node's name stands for a loopback address.
type pods struct {
	*shell
	all       manifests
	set       *appsv1.StatefulSet
	addresses map[string]string
}

func (p *pods) directory(t *testing.T, v corev1.Volume) string {
	t.Helper()
	switch {
	case v.PersistentVolumeClaim != nil:
		return filepath.Join(p.dir, find[*corev1.PersistentVolumeClaim](t, p.all, v.PersistentVolumeClaim.ClaimName).Name)
	case v.Secret != nil && v.Secret.Items == nil:
		return filepath.Join(p.dir, v.Secret.SecretName)
	}
	dir := t.TempDir()
	if v.Secret != nil {
		for _, item := range v.Secret.Items {
			check(t, os.Symlink(filepath.Join(p.dir, v.Secret.SecretName, item.Key), filepath.Join(dir, item.Path)))
		}
	}
	return dir
}

func (p *pods) command(t *testing.T, name string, spec corev1.PodSpec) *exec.Cmd {
	t.Helper()
	c, claim := spec.Containers[0], p.set.Spec.VolumeClaimTemplates[0].Name
	directories := map[string]string{claim: filepath.Join(p.dir, claim+"-"+name)}
	for _, v := range spec.Volumes {
		directories[v.Name] = p.directory(t, v)
	}
	var pairs []string
	for _, m := range c.VolumeMounts {
		check(t, os.MkdirAll(directories[m.Name], 0o700))
		pairs = append(pairs, "="+m.MountPath+"/", "="+directories[m.Name]+"/")
	}
	for pod, addr := range p.addresses {
		pairs = append(pairs, pod+"."+p.set.Spec.ServiceName+":", addr+":")
	}
	fill := func(text string) string {
		filled := strings.NewReplacer(pairs...).Replace(text)
		if filled == text && strings.Contains(text, "=/") || regexp.MustCompile(`[a-z]:\d`).MatchString(filled) {
			t.Fatalf("%s names a path on no volume, or a host that is no pod", text)
		}
		return filled
	}
	cmd := exec.Command(program)
	cmd.Env = []string{"TMPDIR=" + filepath.Join(p.dir, "read-only")}
	if dir, ok := directories["tmp"]; ok {
		cmd.Env[0] = "TMPDIR=" + dir
	}
	for _, from := range c.EnvFrom {
		cmd.Env = append(cmd.Env, p.run(t, "cat "+from.SecretRef.Name+"/*"))
	}
	for _, v := range c.Env {
		if v.ValueFrom != nil {
			v.Value = map[string]string{"metadata.name": name, "status.podIP": p.addresses[name]}[v.ValueFrom.FieldRef.FieldPath]
		}
		cmd.Env, pairs = append(cmd.Env, fill(v.Name+"="+v.Value)), append(pairs, "$("+v.Name+")", v.Value)
	}
	for _, arg := range c.Args {
		cmd.Args = append(cmd.Args, fill(arg))
	}
	for _, port := range c.Ports { // those of the defaults or the environment, but not on all addresses
		if !slices.Contains(cmd.Env, fmt.Sprintf("WRIT_%s=:%d", strings.ToUpper(strings.ReplaceAll(port.Name, "-", "_")), port.ContainerPort)) {
			p.run(t, `"$PROGRAM" serve --help`, fmt.Sprintf(`--%s=":%d"`, port.Name, port.ContainerPort))
		}
		cmd.Args = append(cmd.Args, fmt.Sprintf("--%s=%s:%d", port.Name, p.addresses[name], port.ContainerPort))
	}
	return cmd
}

func (p *pods) probe(t *testing.T, name string, probe *corev1.Probe) string {
	t.Helper()
	return fmt.Sprintf("curl -sS --noproxy '*' --fail-with-body http://%s:%d%s", p.addresses[name],
		port(t, p.set.Spec.Template.Spec.Containers[0], probe.HTTPGet.Port.StrVal), probe.HTTPGet.Path)
}

// start starts the nodes, and waits until their probes pass.
func (p *pods) start(t *testing.T, fresh bool) (stops []func()) {
	t.Helper()
	const patiently = " --retry 90 --retry-delay 1 --retry-all-errors"
	spec := p.set.Spec.Template.Spec
	c := spec.Containers[0]
	for name := range p.addresses {
		stops = append(stops, serve(t, p.command(t, name, spec)))
		p.run(t, p.probe(t, name, c.StartupProbe)+patiently)
		p.run(t, p.probe(t, name, c.LivenessProbe))
		if fresh && len(stops) == 1 {
			p.run(t, "! "+p.probe(t, name, c.ReadinessProbe), "503")
		}
	}
	for name := range p.addresses {
		p.run(t, p.probe(t, name, c.ReadinessProbe)+patiently)
	}
	return stops
}

func (p *pods) job(t *testing.T, job batchv1.JobSpec) {
	t.Helper()
	cmd := p.command(t, "job", job.Template.Spec)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", cmd, err, out)
	}
}

// The cluster forms, is backed up, loses all its volumes, and is restored.
func TestPodsRun(t *testing.T) {
	t.Parallel()
	need(t, "openssl", "curl")
	p := &pods{shell: newShell(t), all: readManifests(t), addresses: map[string]string{}}
	p.set = find[*appsv1.StatefulSet](t, p.all, "writ")
	names := []string{"DNS:writ-node"}
	for i := range *p.set.Spec.Replicas {
		addr := ownAddress()
		p.addresses[fmt.Sprintf("%s-%d", p.set.Name, i)], names = addr, append(names, "IP:"+addr)
	}
	p.run(t, `new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
		$new -subj /CN=ca -keyout ca.key -out ca.crt
		$new -subj /CN=writ -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=`+strings.Join(names, ",")+`
		"$PROGRAM" backup key backup.key >backup.pub
		for file in gossip.key backup.token admin.token; do openssl rand -base64 32 >$file; done
		echo "WRIT_BACKUPS=$HERE/bucket" >bucket.env
		notes=$TREE/deploy/kubernetes/kustomization.yaml
		printf '{"%s": %s, "%s": {"tenant": "default", "admin": true}}' $(<backup.token) "$(grep -o '{"name".*}' "$notes")" $(<admin.token) >tokens.json
		sed -n 's/--from-[a-z-]*=//g; s/.*create secret generic//p' "$notes" | while read -r secret files; do mkdir $secret; cp $files $secret; done`)
	p.env = append(p.env, "WRIT_CA=ca.crt", "WRIT_TOKEN_FILE=admin.token", "WRIT_ADDR="+p.addresses["writ-1"]+":7400")

	stops := p.start(t, true)
	p.run(t, deposit, "executed")
	stopBackups := serve(t, p.command(t, "backups", find[*appsv1.Deployment](t, p.all, "writ-backup").Spec.Template.Spec))
	p.run(t, awaitFile("bucket/*/point-*.json")+"; ls bucket/*", "point-")
	stopBackups()
	p.job(t, find[*batchv1.CronJob](t, p.all, "writ-verify").Spec.JobTemplate.Spec)
	for _, stop := range stops {
		stop()
	}
	p.run(t, "rm -r data-writ-*")
	p.job(t, find[*batchv1.Job](t, p.all, "writ-restore").Spec)
	p.start(t, false)
	p.run(t, deposit, "replayed")
}
