package cli

import "writ/cmd/node/node"

// browserFlags say which web pages may use the HTTP API.
type browserFlags struct {
	Origins []string `name:"http-origins" env:"WRIT_HTTP_ORIGINS" placeholder:"ORIGIN" help:"Origins that may call the HTTP API from a browser (CORS), e.g. http://localhost:3000. Default: none."`
	Hosts   []string `name:"http-hosts" env:"WRIT_HTTP_HOSTS" placeholder:"NAME" help:"Additional host names under which a node without tokens serves the HTTP API. localhost, the node's host name and IP addresses are always allowed."`
}

// webFlags configure the addresses on which a node accepts commands over HTTP.
type webFlags struct {
	API      string `name:"http-api" type:"word" env:"WRIT_HTTP_API" placeholder:"on|off|ADDR" help:"Serve the HTTP API and the console: on (at the --http address), off, or a separate listen address. Default: on with --tokens, otherwise off."`
	Hooks    string `type:"word" env:"WRIT_HOOKS" placeholder:"ADDR" help:"Separate listen address that serves only signed webhooks. Default: webhooks use the --http address."`
	Profiles string `type:"word" env:"WRIT_PROFILES" placeholder:"on|public|off" help:"Who may fetch /debug/pprof/ at the --http address. on (default): with --tokens, only tokens with the permission view. public: everybody. off: nobody."`
}

func (b browserFlags) web(w webFlags) node.WebConfig {
	return node.WebConfig{API: w.API, Hooks: w.Hooks, Profiles: w.Profiles, Origins: b.Origins, Hosts: b.Hosts}
}
