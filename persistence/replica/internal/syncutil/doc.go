// Package syncutil holds the concurrency helpers that the Raft groups, their log and their transport share.
package syncutil
