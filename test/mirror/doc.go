// Package mirror tests "writ mirror" as a process of its own, with real nodes, a Python app and PostgreSQL.
package mirror
