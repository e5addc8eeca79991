package main

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/mail"
	"net/textproto"
	"slices"
	"strconv"
	"sync"
)

// processor is a card processor that loses its first answer to every request, after it has
// moved the money. Only the idempotency key keeps it from moving the money again.
type processor struct {
	meanwhile func(order string) // called after the charge and before its response

	mu       sync.Mutex
	statuses map[string]int // by key
	totals
}

type totals struct{ requests, charges, refunds, cents int }

func (p *processor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	amount, err := strconv.Atoi(r.FormValue("amount"))
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	status, replayed := p.execute(r, amount)
	if !replayed {
		p.meanwhile(r.FormValue("order"))
		panic(http.ErrAbortHandler) // breaks the connection
	}
	w.Header().Set("Idempotent-Replayed", "true")
	w.WriteHeader(status)
	if status == http.StatusOK {
		_, _ = io.WriteString(w, `{"status": "succeeded"}`)
	}
}

func (p *processor) execute(r *http.Request, amount int) (status int, replayed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests++
	key := r.Header.Get("Idempotency-Key")
	if status, known := p.statuses[key]; known {
		return status, true
	}
	status = http.StatusOK
	switch {
	case r.URL.Path == "/refunds":
		p.refunds++
		p.cents -= amount
	case r.FormValue("card") == "expired":
		status = http.StatusPaymentRequired
	default:
		p.charges++
		p.cents += amount
	}
	p.statuses[key] = status
	return status, false
}

func (p *processor) sum() totals {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.totals
}

// mailbox is an SMTP server that records the Message-ID of each mail, and delivers nothing.
type mailbox struct {
	mu  sync.Mutex
	ids []string
}

func (m *mailbox) serve(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go m.session(textproto.NewConn(conn))
	}
}

func (m *mailbox) session(c *textproto.Conn) {
	defer func() { _ = c.Close() }()
	for reply := "220 ready"; c.PrintfLine("%s", reply) == nil; reply = "250 ok" {
		switch line, err := c.ReadLine(); {
		case err != nil || line == "QUIT":
			return
		case line == "DATA":
			_ = c.PrintfLine("354 go on")
			text, cut := c.ReadDotBytes()
			message, err := mail.ReadMessage(bytes.NewReader(text))
			if cut != nil || err != nil {
				return
			}
			m.mu.Lock()
			m.ids = append(m.ids, message.Header.Get("Message-ID"))
			m.mu.Unlock()
		}
	}
}

func (m *mailbox) received() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.ids)
}
