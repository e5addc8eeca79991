// Package backup backs up a running cluster to an archive, which is a directory or an S3 bucket, and
// archives its log for point-in-time recovery. Package restore, below it, creates a cluster from an
// archive.
//
// A cut is one log index for each shard, such that no shard knows of something that another
// has not done yet (cut.go). The archive holds each shard as a copy of its file and the log
// from there to the cut. That one form serves a full backup, an increment, which takes over
// the files of the cut before it, and a point of the archived log.
//
//	ID/backup.json    a backup's manifest, which names all that it needs; written last
//	ID/point-ID.json  a later cut: it names the one before, and the log between them
//	ID/shard-*.zst    a shard file; with a key this and the next two end in .age
//	ID/log-*.zst      entries of several shards
//	ID/meta-*.zst     the state of the meta group
//	ID/running        the backup is being made
//
// Manifests are plain text, so that an archive is extended, listed and pruned without the
// secret key. Their checksums find damage, not forgery.
//
// The program that makes a backup has all of its state. Nodes ([Server]) only answer, and
// keep their logs for a minute when asked: nothing is left to undo when the program dies.
package backup
