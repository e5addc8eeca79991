// Command node is the binary with which a release writes its fixture.
package main

import (
	"writ/cmd/node/cli"
	"writ/test/releases/sample"
)

func main() { cli.Main(sample.Kinds()...) }
