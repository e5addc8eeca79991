package rollout

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"writ/base/socket"
)

const (
	accountDir     = "/var/run/secrets/kubernetes.io/serviceaccount/"
	callTimeout    = 15 * time.Second
	maxObjectBytes = 4 << 20
)

// Kube makes the four calls to the Kubernetes API that a rollout needs. The official client library would
// double the size of every binary that embeds Writ.
type Kube struct {
	server, namespace, tokenFile string
	client                       *http.Client
}

// InCluster returns a client that uses the service account of the pod in which it runs.
func InCluster() (*Kube, error) {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" {
		return nil, errors.New("this runs only in a pod: elsewhere, use the script deploy/kubernetes/rollout")
	}
	namespace, namespaceErr := os.ReadFile(accountDir + "namespace")
	authority, err := os.ReadFile(accountDir + "ca.crt")
	if err = cmp.Or(namespaceErr, err); err != nil {
		return nil, fmt.Errorf("the pod needs the token of a service account: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority) // without a certificate, each call fails and says so
	return &Kube{
		server: "https://" + net.JoinHostPort(host, port), namespace: strings.TrimSpace(string(namespace)), tokenFile: accountDir + "token",
		client: &http.Client{Timeout: callTimeout, Transport: &http.Transport{DialContext: socket.DialHTTP, TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, nil
}

// object holds the fields of a StatefulSet or a pod that a rollout reads.
type object struct {
	Metadata struct {
		UID, ResourceVersion, DeletionTimestamp string
		Generation                              int64
		Labels, Annotations                     map[string]string
	}
	Spec   struct{ Replicas, MinReadySeconds int }
	Status struct {
		ObservedGeneration int64
		UpdateRevision     string
		Conditions         []condition
		ContainerStatuses  []container
	}
}

type condition struct{ Type, Status, LastTransitionTime string }

func (o object) readiness() condition {
	if i := slices.IndexFunc(o.Status.Conditions, func(c condition) bool { return c.Type == "Ready" }); i >= 0 {
		return o.Status.Conditions[i]
	}
	return condition{}
}

// ready reports whether a pod is ready and not terminating.
func (o object) ready() bool {
	return o.Metadata.DeletionTimestamp == "" && o.readiness().Status == "True"
}

type container struct {
	Name  string
	State struct{ Running *struct{} }
}

// stopped reports whether a pod exists, but its node does not run. A sidecar may.
func (o object) stopped() bool {
	containers := o.Status.ContainerStatuses
	if i := slices.IndexFunc(containers, func(c container) bool { return c.Name == "writ" }); i >= 0 {
		containers = containers[i : i+1]
	}
	running := slices.ContainsFunc(containers, func(c container) bool { return c.State.Running != nil })
	return o.Metadata.UID != "" && o.Metadata.DeletionTimestamp == "" && !o.ready() && !running
}

// apiError is a response of the API server other than success.
type apiError struct {
	code    int
	message string
}

func (e *apiError) Error() string { return fmt.Sprintf("Kubernetes answers %d: %s", e.code, e.message) }

func statusOf(err error) int {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e.code
	}
	return 0
}

func (k *Kube) statefulSet(ctx context.Context, name string) (object, error) {
	return k.call(ctx, http.MethodGet, "/apis/apps/v1/namespaces/"+k.namespace+"/statefulsets/"+name, nil)
}

// pod returns an empty object for a pod that does not exist.
func (k *Kube) pod(ctx context.Context, name string) (object, error) {
	o, err := k.call(ctx, http.MethodGet, "/api/v1/namespaces/"+k.namespace+"/pods/"+name, nil)
	if statusOf(err) == http.StatusNotFound {
		err = nil
	}
	return o, err
}

// evict deletes a pod if its disruption budget allows that. The uid keeps it from deleting the pod's successor.
func (k *Kube) evict(ctx context.Context, name, uid string) error {
	body := fmt.Appendf(nil, `{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}, "deleteOptions": {"preconditions": {"uid": %q}}}`, name, uid)
	_, err := k.call(ctx, http.MethodPost, "/api/v1/namespaces/"+k.namespace+"/pods/"+name+"/eviction", body)
	return err
}

// delete deletes a pod regardless of its disruption budget, unless it has changed since it had the given version.
func (k *Kube) delete(ctx context.Context, name, version string) error {
	body := fmt.Appendf(nil, `{"preconditions": {"resourceVersion": %q}}`, version)
	_, err := k.call(ctx, http.MethodDelete, "/api/v1/namespaces/"+k.namespace+"/pods/"+name, body)
	return err
}

func (k *Kube) call(ctx context.Context, method, path string, body []byte) (o object, err error) {
	token, err := os.ReadFile(k.tokenFile) // Kubernetes replaces it while the pod runs
	if err != nil {
		return o, err
	}
	req, err := http.NewRequestWithContext(ctx, method, k.server+path, bytes.NewReader(body))
	if err != nil {
		return o, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/json")
	res, err := k.client.Do(req)
	if err != nil {
		return o, err
	}
	defer res.Body.Close()
	decoder := json.NewDecoder(io.LimitReader(res.Body, maxObjectBytes))
	if res.StatusCode >= http.StatusMultipleChoices {
		var status struct{ Message string }
		_ = decoder.Decode(&status) // a proxy may answer with other text
		return o, &apiError{res.StatusCode, cmp.Or(status.Message, res.Status)}
	}
	if method == http.MethodGet {
		err = decoder.Decode(&o)
	}
	return o, err
}
