// Command writ is the writ binary with the example kinds account and statement. It is the same program as cmd/node,
// under the name that "go install" should give it.
package main

import (
	"writ/actors/account"
	"writ/cmd/node/cli"
)

func main() { cli.Main(account.Kinds()...) }
