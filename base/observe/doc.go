// Package observe records what an application does: traces, metrics, and the latest failures of its code.
package observe
