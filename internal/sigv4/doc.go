// Package sigv4 makes AWS's signature, version 4, for requests to S3.
package sigv4
