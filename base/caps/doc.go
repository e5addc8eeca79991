// Package caps reports whether a node has reached a memory or disk cap that its operator set.
package caps
