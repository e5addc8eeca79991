// Package ship tests what users install: the Helm chart, the manifests, the packages and the released
// modules. It is a separate module, so that Writ does not depend on the Kubernetes API types.
// Run it with "scripts/stage/ship" and "scripts/stage/kubernetes".
package ship
