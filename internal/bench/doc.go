// Package bench is the load generator behind "writ bench".
//
// The load is a closed loop: each client sends its next command when the previous one has been
// answered, and no sooner than its share of the rate allows. Every command is a deposit, which
// changes one account and emits one event. A run ends with an audit of the cluster.
package bench
