package cli

import "writ/cmd/node/node"

// browserFlags say which web pages may use the HTTP API.
type browserFlags struct {
	Origins []string `name:"http-origins" env:"WRIT_HTTP_ORIGINS" placeholder:"ORIGIN" help:"Web pages that may call the HTTP API, e.g. http://localhost:3000. Default: none."`
	Hosts   []string `name:"http-hosts" env:"WRIT_HTTP_HOSTS" placeholder:"NAME" help:"Names under which a node without tokens serves the HTTP API, besides localhost, its host name and IP addresses."`
}

// webFlags say where a node takes commands over HTTP.
type webFlags struct {
	API   string `name:"http-api" type:"word" env:"WRIT_HTTP_API" placeholder:"on|off|ADDR" help:"Commands as HTTP and JSON: on the port of --http, off, or at an address of their own. Default: on with --tokens, else off."`
	Hooks string `type:"word" env:"WRIT_HOOKS" placeholder:"ADDR" help:"Address that serves nothing but signed webhooks. Default: they come to the port of --http."`
}

func (b browserFlags) web(w webFlags) node.WebConfig {
	return node.WebConfig{API: w.API, Hooks: w.Hooks, Origins: b.Origins, Hosts: b.Hosts}
}
