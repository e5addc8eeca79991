// Package definitions implements the parts that sinks and sources share: the file format in which an operator
// defines them, their storage in the meta group, and their secrets.
package definitions
