// Package chaos is "writ chaos". It runs an application on three node processes, kills nodes and workers at exact
// boundaries while a load runs, and then checks the result.
//
// [Run] is the parent process. It starts its own binary three times, and each of those processes calls [Attach]
// before it runs a node. A node reports every boundary that it reaches over a pipe, and waits. The parent's
// schedule decides whether the node may go on, or whether the parent kills it or its worker.
package chaos
