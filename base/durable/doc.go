// Package durable creates files and directories so that they survive a power loss. A name that was
// created or renamed is durable only after its parent directory has been synced.
package durable
