// Command node is the writ binary with the example kinds account and statement. A binary with other kinds
// needs only a main function like this one.
package main

import (
	"writ/actors/account"
	"writ/cmd/node/cli"
)

func main() { cli.Main(account.Kinds()...) }
