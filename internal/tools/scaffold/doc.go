// Package scaffold writes the projects that "writ new" creates, from the templates in _project, _python and
// _typescript, and updates their copies of Writ's library. It needs neither Go nor the network.
package scaffold
