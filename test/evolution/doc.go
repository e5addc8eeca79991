// Package evolution tests that a deploy keeps the meaning of stored values. It generates two versions of an app's
// source code for each library, and uses only the command line and the HTTP API.
package evolution
