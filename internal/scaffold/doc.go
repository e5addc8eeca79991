// Package scaffold writes the project of "writ new": the files of _project, and a go.mod
// that says where Writ comes from. It needs neither Go nor the network.
package scaffold
