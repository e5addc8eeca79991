// Package base is the root of the packages that all of Writ's layers share, and has no code of its own.
//
// They are not for users: any release may change or remove them. Applications import the packages that
// docs/reference/compatibility.md lists.
package base
