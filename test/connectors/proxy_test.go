package connectors_test

import (
	"bytes"
	"net"
	"sync/atomic"
)

// answerFault is what becomes of the answer to a request that has taken effect.
type answerFault int

const (
	answered answerFault = iota
	broken               // the connection ends in its place
	withheld             // nothing comes
)

// proxy stands between a connector and a server, and asks which fault to inject for each request
// that holds the marker.
func proxy(listener net.Listener, target, marker string, next func() answerFault) (addr string) {
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			var asked atomic.Bool
			go pump(server, client, func(request []byte) answerFault {
				if bytes.Contains(request, []byte(marker)) {
					asked.Store(true)
				}
				return answered
			})
			go pump(client, server, func([]byte) answerFault {
				if asked.Swap(false) {
					return next()
				}
				return answered
			})
		}
	}()
	return listener.Addr().String()
}

func pump(to, from net.Conn, judge func([]byte) answerFault) {
	defer func() { _, _ = to.Close(), from.Close() }()
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		switch judge(buffer[:n]) {
		case answered:
			_, _ = to.Write(buffer[:n]) // the other pump notices
		case broken:
			return
		case withheld:
		}
	}
}
