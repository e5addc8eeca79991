// Package ship tries what others get of Writ: manifests, packages and released modules. It is
// a module of its own, so that the program does not depend on the types of Kubernetes.
// Run it by "make ship".
package ship
