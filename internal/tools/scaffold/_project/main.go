// Command PROJECT is Writ at the version in go.mod, with all its subcommands. The kinds run in ./worker.
package main

import "writ/cmd/node/cli"

//go:generate go tool protogen proto

func main() { cli.Main() }
