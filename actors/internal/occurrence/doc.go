// Package occurrence computes the times at which a stored repeating timer is due.
package occurrence
