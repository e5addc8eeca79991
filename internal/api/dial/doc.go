// Package dial holds what every gRPC client of a node needs: dialing a host name that stands for
// several nodes, such as a Kubernetes headless service, and knowing whether a failed request left
// this process.
package dial
