// Serve runs the toy payment processor.
package main

import (
	"flag"
	"log"
	"net/http"
	"time"

	"writ/examples/billing/processor"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:8090", "address to listen on")
	flag.Parse()
	server := &http.Server{Addr: *listen, Handler: &processor.Processor{}, ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}
