// Package objectstore keeps files that are written once, in a directory or an S3 bucket. Their
// names have the form FOLDER/FILE. A file appears whole and durable, or not at all.
package objectstore
